//! User-defined casts. Each has a descriptor in [`NO_SCHEMA`](super::unscoped::NO_SCHEMA), named
//! after its two types.

use sql_values::extension::Extension;

use super::unscoped::NAME_SUFFIX;
use super::{Descriptor, ObjectDefinition, TableId, table_of_row_type};
use crate::function::{Callable, CastContext};

/// The OID of `pg_cast`.
pub const PG_CAST: u32 = 2_605;

/// How a user-defined cast converts a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conversion {
    /// WITH FUNCTION.
    Function(Callable),
    /// WITH INOUT.
    InOut,
    /// WITHOUT FUNCTION, which exists only between string types.
    Binary,
}

/// The definition that CREATE CAST stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserCast {
    /// The OIDs of the source and target types.
    pub types: [u32; 2],
    /// The most permissive context in which it applies.
    pub context: CastContext,
    /// The method.
    pub conversion: Conversion,
    /// Describes the cast in messages, with the names that the types had at its creation.
    pub label: String,
}

impl UserCast {
    /// Returns the function, if it has one.
    pub fn function(&self) -> Option<Callable> {
        match self.conversion {
            Conversion::Function(function) => Some(function),
            Conversion::InOut | Conversion::Binary => None,
        }
    }

    /// Returns the relations whose row types it converts.
    pub fn relations(&self) -> impl Iterator<Item = TableId> + use<> {
        self.types.into_iter().filter_map(table_of_row_type).map(|(id, _)| TableId(id))
    }

    /// Returns whether `object` defines one of the two types.
    pub fn converts(&self, object: &Descriptor) -> bool {
        self.types.iter().any(|oid| match object.definition() {
            Some(ObjectDefinition::Type(ty)) => [ty.oid(), ty.array_oid()].contains(oid),
            Some(ObjectDefinition::Extension(extension, _)) => {
                Extension::of_oid(*oid) == Some(*extension)
            }
            _ => table_of_row_type(*oid).is_some_and(|(id, _)| id == object.id.0),
        })
    }
}

/// Returns the descriptor name for the cast between the types with these OIDs.
pub fn descriptor_name([source, target]: [u32; 2]) -> String {
    format!("{source} {target}{NAME_SUFFIX}")
}

impl Descriptor {
    /// Returns the definition, if this is a cast.
    pub fn cast(&self) -> Option<&UserCast> {
        match self.definition()? {
            ObjectDefinition::Cast(cast) => Some(cast),
            _ => None,
        }
    }
}
