//! Row-level TTL, which a table declares in its storage parameters.

use super::TableDescriptor;

/// The parameter that gives new rows a lifetime.
pub const EXPIRE_AFTER: &str = "ttl_expire_after";
/// The parameter that computes a row's expiration time. It overrides [`COLUMN`].
pub const EXPRESSION: &str = "ttl_expiration_expression";
/// The parameter that sets when expired rows are deleted.
pub const CRON: &str = "ttl_job_cron";
/// The parameter that limits the rows of one transaction.
pub const BATCH_SIZE: &str = "ttl_delete_batch_size";
/// All TTL parameters.
pub const PARAMETERS: [&str; 4] = [EXPIRE_AFTER, EXPRESSION, CRON, BATCH_SIZE];
/// The column that [`EXPIRE_AFTER`] adds.
pub const COLUMN: &str = "ttl_expires_at";

/// A table's TTL settings, with defaults applied.
pub struct Ttl<'t> {
    /// The SQL expression for a row's expiration time.
    pub expression: &'t str,
    /// The cron expression of the deletion job.
    pub cron: &'t str,
    /// The most rows that one transaction examines.
    pub batch_size: usize,
}

impl<'t> Ttl<'t> {
    /// Returns the settings of a table whose rows expire.
    pub fn of(table: &'t TableDescriptor) -> Option<Self> {
        let get = |name| parameter(&table.options, name);
        Some(Ttl {
            expression: get(EXPRESSION).or(get(EXPIRE_AFTER).map(|_| COLUMN))?,
            cron: get(CRON).unwrap_or("@hourly"),
            batch_size: get(BATCH_SIZE).and_then(|size| size.parse().ok()).unwrap_or(500),
        })
    }
}

/// Looks up a storage parameter.
pub fn parameter<'o>(options: &'o [(String, String)], name: &str) -> Option<&'o str> {
    options.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

/// Returns whether a storage parameter's name is reserved for TTL.
pub fn is_reserved(name: &str) -> bool {
    name == "ttl" || name.starts_with("ttl_")
}
