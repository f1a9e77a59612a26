//! What a statement may ask of the catalog while it runs. Nothing can be fetched then, so it is read before.

use crate::descriptor::{TableDescriptor, TableKind};
use crate::function::{Function, Volatility};

/// How much; each has those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LooksUp {
    /// Nothing but what its plan has.
    #[default]
    Nothing,
    /// Which schemas there are.
    Schemas,
    /// Everything in its database.
    Objects,
    /// Also which databases there are.
    Databases,
}

/// How the names of functions begin that are PostgreSQL's `pg_…` and yet about no object.
const ABOUT_NONE: [&str; 9] = [
    "pg_advisory",
    "pg_try_advisory",
    "pg_sleep",
    "pg_notif",
    "pg_backend_pid",
    "pg_current_",
    "pg_export_snapshot",
    "pg_is_in_",
    "pg_trigger_depth",
];

/// Those that are about objects, and do not say so by how their names begin or end.
const ABOUT_SOME: [&str; 6] = [
    "acldefault",
    "aclexplode",
    "format_type",
    "makeaclitem",
    "oidvectortypes",
    "row_security_active",
];

impl LooksUp {
    /// For reading a table.
    pub fn of_table(table: &TableDescriptor) -> LooksUp {
        match table.kind {
            TableKind::Virtual if table.name.contains("database") => LooksUp::Databases,
            TableKind::Virtual => LooksUp::Objects,
            _ => LooksUp::Nothing,
        }
    }

    /// For calling a function. Errs on the side of more.
    pub fn of_call(function: &Function) -> LooksUp {
        match function.name {
            "current_schema" | "current_schemas" => LooksUp::Schemas,
            "has_database_privilege" | "pg_database_size" => LooksUp::Databases,
            name if ABOUT_SOME.contains(&name) => LooksUp::Objects,
            _ if function.volatility == Volatility::Immutable => LooksUp::Nothing,
            name if ABOUT_NONE.iter().any(|beginning| name.starts_with(beginning)) => {
                LooksUp::Nothing
            }
            name if name.starts_with("pg_") || name.starts_with("to_reg") => LooksUp::Objects,
            name if name.ends_with("_privilege") || name.ends_with("_description") => {
                LooksUp::Objects
            }
            _ => LooksUp::Nothing,
        }
    }
}
