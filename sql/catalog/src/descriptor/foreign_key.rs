//! Foreign keys. Both the referencing and the referenced table record each key, so a writer finds
//! the required checks in its own table's descriptor.

use super::{ColumnId, Deferral, TableId};

/// A foreign key, as stored in the referencing table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignKeyDescriptor {
    /// Its oid in `pg_constraint`.
    pub oid: u32,
    /// The constraint name.
    pub name: String,
    /// The referencing columns.
    pub columns: Vec<ColumnId>,
    /// The referenced table.
    pub target: TableId,
    /// The referenced columns, in the order of `columns`.
    pub target_columns: Vec<ColumnId>,
    /// The OID of the unique index on the referenced columns.
    pub target_index: u32,
    /// MATCH FULL: either all columns are NULL or none.
    pub match_full: bool,
    /// The ON DELETE action.
    pub on_delete: ReferentialAction,
    /// The columns that `on_delete` sets, if not all of them.
    pub set_columns: Vec<ColumnId>,
    /// The ON UPDATE action.
    pub on_update: ReferentialAction,
    /// When it is checked.
    pub deferral: Deferral,
    /// True if existing rows have been validated.
    pub validated: bool,
    /// On a partition, the OID of the parent foreign key. Referenced tables record only the parent
    /// key.
    pub parent: Option<u32>,
}

/// A foreign key, as stored in the referenced table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReferenceDescriptor {
    /// The foreign key's oid.
    pub oid: u32,
    /// The referencing table.
    pub table: TableId,
    /// The referenced columns, in foreign key order.
    pub columns: Vec<ColumnId>,
}

/// The action taken when a referenced key is deleted or updated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReferentialAction {
    /// Fail, unless the key exists again when the constraint is checked.
    #[default]
    NoAction,
    /// Fail.
    Restrict,
    /// Delete or update the referencing rows.
    Cascade,
    /// Set the referencing columns to NULL.
    SetNull,
    /// Set the referencing columns to their defaults.
    SetDefault,
}

impl ReferentialAction {
    /// Returns the code used in `pg_constraint`.
    pub fn letter(self) -> char {
        match self {
            ReferentialAction::NoAction => 'a',
            ReferentialAction::Restrict => 'r',
            ReferentialAction::Cascade => 'c',
            ReferentialAction::SetNull => 'n',
            ReferentialAction::SetDefault => 'd',
        }
    }

    /// Returns the SQL keyword.
    pub fn keyword(self) -> &'static str {
        match self {
            ReferentialAction::NoAction => "NO ACTION",
            ReferentialAction::Restrict => "RESTRICT",
            ReferentialAction::Cascade => "CASCADE",
            ReferentialAction::SetNull => "SET NULL",
            ReferentialAction::SetDefault => "SET DEFAULT",
        }
    }
}
