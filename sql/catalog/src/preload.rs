//! The catalog data that a statement needs at run time. It cannot be fetched during execution, so
//! it is preloaded.

use crate::descriptor::{RelationKind, TableDescriptor};
use crate::function::{Function, Volatility};

/// How much of the catalog to preload. Each level includes the previous ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatalogPreload {
    /// Nothing beyond the plan's descriptors.
    #[default]
    Nothing,
    /// The list of schemas.
    Schemas,
    /// Everything in its database.
    Objects,
    /// The list of databases.
    Databases,
}

/// Name prefixes of `pg_` functions that do not read the catalog.
const ABOUT_NONE: [&str; 16] = [
    "pg_blocking_pids",
    "pg_cancel_backend",
    "pg_terminate_backend",
    "pg_advisory",
    "pg_try_advisory",
    "pg_sleep",
    "pg_notif",
    "pg_backend_pid",
    "pg_current_",
    "pg_export_snapshot",
    "pg_is_in_",
    "pg_trigger_depth",
    "pg_create_logical_replication_slot",
    "pg_drop_replication_slot",
    "pg_logical_slot_",
    "pg_replication_slot_",
];

/// Functions that read the catalog but match no name pattern.
const ABOUT_SOME: [&str; 6] = [
    "acldefault",
    "aclexplode",
    "format_type",
    "makeaclitem",
    "oidvectortypes",
    "row_security_active",
];

impl CatalogPreload {
    /// Returns the level needed to scan a table.
    pub fn of_table(table: &TableDescriptor) -> CatalogPreload {
        match table.kind {
            RelationKind::Virtual if table.name.contains("database") => CatalogPreload::Databases,
            RelationKind::Virtual if table.name == "pg_replication_slots" => {
                CatalogPreload::Databases
            }
            RelationKind::Virtual => CatalogPreload::Objects,
            _ => CatalogPreload::Nothing,
        }
    }

    /// Returns the level needed to call a function. May overestimate.
    pub fn of_call(function: &Function) -> CatalogPreload {
        match &*function.name {
            "current_schema" | "current_schemas" => CatalogPreload::Schemas,
            "has_database_privilege" | "pg_database_size" => CatalogPreload::Databases,
            name if ABOUT_SOME.contains(&name) => CatalogPreload::Objects,
            _ if function.volatility == Volatility::Immutable => CatalogPreload::Nothing,
            name if ABOUT_NONE.iter().any(|beginning| name.starts_with(beginning)) => {
                CatalogPreload::Nothing
            }
            name if name.starts_with("pg_") || name.starts_with("to_reg") => {
                CatalogPreload::Objects
            }
            name if name.ends_with("_privilege") || name.ends_with("_description") => {
                CatalogPreload::Objects
            }
            _ => CatalogPreload::Nothing,
        }
    }
}
