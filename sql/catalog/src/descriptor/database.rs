//! Databases. Each has its own schemas, names and key space. Roles and object IDs are cluster-wide.

use sql_values::types::DatabaseLocale;

use super::TableId;
use super::rights::BOOTSTRAP_ROLE;

/// A database's id, which is also its `oid` in `pg_database`. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseId(pub u32);

impl DatabaseId {
    /// The initial database. It cannot be dropped or renamed, so connecting needs no catalog read.
    pub const FIRST: DatabaseId = DatabaseId(5);
}

impl Default for DatabaseId {
    fn default() -> Self {
        DatabaseId::FIRST
    }
}

/// The name of the initial database.
pub const FIRST_NAME: &str = "defaultdb";

/// The default database of PostgreSQL's tools. It can be dropped.
pub const MAINTENANCE: (DatabaseId, &str) = (DatabaseId(6), "postgres");

/// The template databases. They accept no connections, so they stay empty.
pub const TEMPLATES: [(DatabaseId, &str); 2] =
    [(DatabaseId(1), "template1"), (DatabaseId(4), "template0")];

/// A database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    /// The database ID.
    pub id: DatabaseId,
    /// The database name.
    pub name: String,
    /// The owner, unless the roles descriptor overrides it ([`super::roles::Roles::of`]).
    pub first_owner: u32,
    /// ALLOW_CONNECTIONS.
    pub allows_connections: bool,
    /// IS_TEMPLATE: it cannot be dropped.
    pub is_template: bool,
    /// How it orders text and maps case.
    pub locale: DatabaseLocale,
}

impl Database {
    /// Creates a database that the bootstrap role owns and that accepts connections.
    pub fn new(id: DatabaseId, name: &str) -> Self {
        Database {
            id,
            name: name.to_owned(),
            first_owner: BOOTSTRAP_ROLE,
            allows_connections: true,
            is_template: false,
            locale: DatabaseLocale::default(),
        }
    }

    /// Returns whether this is the initial database or a built-in template, which cannot change.
    pub fn is_fixed(&self) -> bool {
        self.id == DatabaseId::FIRST || TEMPLATES.iter().any(|(id, _)| *id == self.id)
    }
}

/// The IDs that determine a table's key prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QualifiedTableId {
    /// The database ID.
    pub database: DatabaseId,
    /// The table ID.
    pub id: TableId,
}

impl DatabaseId {
    /// Returns the location of a table in this database.
    pub fn place(self, id: TableId) -> QualifiedTableId {
        QualifiedTableId { database: self, id }
    }
}
