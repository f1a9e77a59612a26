//! Databases: each has schemas, names and keys of its own. Roles, and the ids of all that there is, are the cluster's.

use super::TableId;
use super::rights::BOOTSTRAP_ROLE;

/// A database's id, which is also its `oid` in `pg_database`. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseId(pub u32);

impl DatabaseId {
    /// The one that a cluster begins with. It is neither dropped nor renamed, so nothing has to be read to get into it.
    pub const FIRST: DatabaseId = DatabaseId(5);
}

impl Default for DatabaseId {
    fn default() -> Self {
        DatabaseId::FIRST
    }
}

/// What the first database is called.
pub const FIRST_NAME: &str = "defaultdb";

/// The database that PostgreSQL's tools connect to when they have no other. It is there until somebody drops it.
pub const MAINTENANCE: (DatabaseId, &str) = (DatabaseId(6), "postgres");

/// What new databases may be copies of. Nobody gets into them, so they stay empty.
pub const TEMPLATES: [(DatabaseId, &str); 2] =
    [(DatabaseId(1), "template1"), (DatabaseId(4), "template0")];

/// A database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    /// Its id.
    pub id: DatabaseId,
    /// Its name.
    pub name: String,
    /// Whose it is as long as the roles' descriptor says nothing of it ([`super::roles::Roles::of`]).
    pub first_owner: u32,
    /// ALLOW_CONNECTIONS.
    pub allows_connections: bool,
    /// IS_TEMPLATE: it cannot be dropped.
    pub is_template: bool,
}

impl Database {
    /// One of the first role's that everybody may connect to.
    pub fn new(id: DatabaseId, name: &str) -> Self {
        Database {
            id,
            name: name.to_owned(),
            first_owner: BOOTSTRAP_ROLE,
            allows_connections: true,
            is_template: false,
        }
    }

    /// It is as every cluster has it, and stays so: the first one, or a template.
    pub fn is_fixed(&self) -> bool {
        self.id == DatabaseId::FIRST || TEMPLATES.iter().any(|(id, _)| *id == self.id)
    }
}

/// All that says where a table's keys are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TablePlace {
    /// Its database.
    pub database: DatabaseId,
    /// Its id.
    pub id: TableId,
}

impl DatabaseId {
    /// The place of one of its tables.
    pub fn place(self, id: TableId) -> TablePlace {
        TablePlace { database: self, id }
    }
}
