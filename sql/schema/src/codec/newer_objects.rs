//! Recognizes the descriptors that need casts, text search objects or geometry.

use sql_catalog::descriptor::definition::map_provided;
use sql_catalog::descriptor::extension::{Provider, types_in};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition};
use sql_values::types::geometry;

/// A definition can use a cast or a text search object only after that has passed the gate.
pub(super) fn are_needed(table: &Descriptor) -> bool {
    let mut is_named = false;
    for (_, text) in table.definitions() {
        map_provided(text, |provider, label| {
            is_named |=
                provider == Provider::Core && geometry::has_name(label.trim_matches(['"', '_']));
            None
        });
    }
    is_named
        || types_in(table).any(|ty| geometry::TYPES.iter().any(|shape| ty.holds(shape.oid())))
        || matches!(
            table.definition(),
            Some(
                ObjectDefinition::Cast(_)
                    | ObjectDefinition::TextSearch(_)
                    | ObjectDefinition::Marker
            )
        )
}
