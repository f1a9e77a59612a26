//! Databases. Each has its own schemas, names and key space. Roles are cluster-wide.
//!
//! One counter issues the IDs of all objects, but a copy keeps those of its template, because its
//! rows may hold them in any form.
//!
//! - DATABASE-IDS-1. Two objects have the same ID only if they are in different databases, and at
//!   least one of those is a copy.
//! - DATABASE-IDS-2. A key or a cache that serves several databases names an object by its
//!   [`QualifiedTableId`] or its [`ClusterId`], never by its [`TableId`] alone.

use std::ops::Range;

use sql_values::types::DatabaseLocale;

use super::TableId;
use super::rights::BOOTSTRAP_ROLE;

/// The IDs of copies. The counter skips them, and each is an allocated ID plus the first of them.
pub const COPY_IDS: Range<u32> = 1 << 30..1 << 31;

/// A database's id, which is also its `oid` in `pg_database`. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseId(pub u32);

impl DatabaseId {
    /// The initial database. It cannot be dropped or renamed, so connecting needs no catalog read.
    pub const FIRST: DatabaseId = DatabaseId(5);

    /// Returns the ID that a copy gets in place of this newly allocated one, unless it is too high.
    pub fn for_copy(self) -> Option<DatabaseId> {
        self.0.checked_add(COPY_IDS.start).map(DatabaseId).filter(|id| id.is_copy())
    }

    /// Returns whether the database has kept the IDs of a template's objects (DATABASE-IDS-1).
    pub fn is_copy(self) -> bool {
        COPY_IDS.contains(&self.0)
    }

    /// Returns the number that the counter has issued for the database.
    pub fn allocated(self) -> u32 {
        if self.is_copy() { self.0 - COPY_IDS.start } else { self.0 }
    }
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

/// Names an object in the keys that all databases share, such as those of schema locks. These keys
/// omit the database unless it is a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId {
    /// The object's database, if that is a copy.
    pub copy: Option<DatabaseId>,
    /// The object's ID.
    pub id: TableId,
}

impl ClusterId {
    /// Names an object that belongs to no copy.
    pub const fn original(id: TableId) -> Self {
        ClusterId { copy: None, id }
    }
}
