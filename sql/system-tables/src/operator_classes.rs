//! `pg_opclass` and `pg_opfamily`.

use std::collections::BTreeSet;

use sql_settings::operator_classes::CLASSES;
use sql_values::types::Datum;

use super::{Builder, oids, text};

/// `pg_opclass`.
pub(super) fn classes(rows: &mut Builder<'_>) {
    for class in CLASSES.iter() {
        rows.add(&[
            ("oid", Datum::Oid(class.oid)),
            ("opcmethod", Datum::Oid(class.method.oid())),
            ("opcname", text(class.name.as_str())),
            ("opcnamespace", Datum::Oid(oids::PG_CATALOG)),
            ("opcowner", Datum::Oid(oids::OWNER)),
            ("opcfamily", Datum::Oid(class.family.map_or(class.oid, |(oid, _)| oid))),
            ("opcintype", Datum::Oid(class.input)),
            ("opcdefault", Datum::Bool(class.is_default)),
        ]);
    }
}

/// `pg_opfamily`.
pub(super) fn families(rows: &mut Builder<'_>) {
    let mut seen = BTreeSet::new();
    for class in CLASSES.iter() {
        let (oid, name) = class.family.unwrap_or((class.oid, &class.name));
        if seen.insert(oid) {
            rows.add(&[
                ("oid", Datum::Oid(oid)),
                ("opfmethod", Datum::Oid(class.method.oid())),
                ("opfname", text(name)),
                ("opfnamespace", Datum::Oid(oids::PG_CATALOG)),
                ("opfowner", Datum::Oid(oids::OWNER)),
            ]);
        }
    }
}
