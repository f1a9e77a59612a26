//! The requests of the `pg_stat_get_…` functions, which read the statistics views.

use sql_values::types::Datum;

/// One value of a statistics view.
#[derive(Clone, Debug, PartialEq)]
pub struct Statistic {
    /// The view.
    pub view: &'static str,
    /// The columns and values that select its row.
    pub key: Vec<(&'static str, u32)>,
    /// The column of the value.
    pub column: &'static str,
    /// The result if there is no such row.
    pub otherwise: Datum,
}

impl Statistic {
    /// The view of tables. Its data also covers [`Self::INDEXES`].
    pub const TABLES: &str = "pg_stat_all_tables";
    /// The view of indexes.
    pub const INDEXES: &str = "pg_stat_all_indexes";
    /// The view of databases.
    pub const DATABASES: &str = "pg_stat_database";

    /// Returns the view whose data a statement must load before it calls a built-in function.
    pub fn view_behind(function: &str) -> Option<&'static str> {
        let about = function.strip_prefix("pg_stat_get_")?;
        Some(if about.starts_with("db_") { Self::DATABASES } else { Self::TABLES })
    }
}
