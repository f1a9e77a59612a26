//! Recognizes the objects, types, functions and constraints that cluster version 4 added.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::definition::map_provided;
use sql_catalog::descriptor::extension::{Provider, installed_by, types_in};
use sql_catalog::descriptor::method::ExclusionOperator;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_catalog::function::newer;
use sql_values::extension::Extension;
use sql_values::types::SqlType;

const TYPES: [SqlType; 2] = [SqlType::Cid, SqlType::EventTrigger];

/// A definition can use an operator or an extension only after that has passed the gate.
pub(super) fn are_in(object: &Descriptor) -> bool {
    object.event_trigger().is_some()
        || object.is_operator_group()
        || object.columns().iter().any(|column| column.is_computed_on_read)
        || installed_by(object).is_some_and(Extension::is_of_version_4)
        || types_in(object).any(|ty| TYPES.iter().any(|added| ty.holds(added.oid())))
        || object.relation().is_some_and(|it| it.maintained().any(|index| is_added(it, index)))
        || object.definitions().iter().any(|(_, text)| names_addition(text))
}

/// An earlier binary would let duplicates or overlapping networks pass these constraints.
fn is_added(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    let is_network = |id| table.position(id).is_some_and(|at| table.columns[at].ty.is_network());
    let mut compared = index.exclusion.iter().zip(&index.key);
    index.nulls_equal && index.is_checked_late()
        || compared
            .any(|(operator, key)| *operator == ExclusionOperator::Overlaps && is_network(key.0))
}

fn names_addition(text: &str) -> bool {
    let mut is_named = false;
    map_provided(text, |provider, label| {
        let name = label.trim_matches(['"', '_']);
        is_named |= provider == Provider::Core
            && (newer::is_of_version_4(name) || TYPES.iter().any(|ty| ty.def().typname == name));
        None
    });
    is_named
}
