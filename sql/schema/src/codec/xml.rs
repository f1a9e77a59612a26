//! Finds the uses of `xml` in a descriptor, which need cluster version 3.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::definition::map_provided;
use sql_catalog::descriptor::extension::types_in;
use sql_values::types::{SqlType, xml};

pub(super) fn is_used(table: &Descriptor) -> bool {
    let mut is_used = types_in(table).any(|ty| ty.holds(SqlType::Xml.oid()));
    for (_, text) in table.definitions() {
        map_provided(text, |_, name| {
            is_used |= xml::is_member(name.trim_matches('"'));
            None
        });
    }
    is_used
}
