//! Remembers the roles whose clients receive serialization failures.
//!
//! An application that was written for READ COMMITTED may not retry, or may even ignore a failed
//! COMMIT. Its operator must learn of that without help from the application.

use std::collections::BTreeMap;

use sql_values::identifier::quoted_identifier;

/// The most roles that a node remembers. Each is a label of a metric.
const MAX_ROLES: usize = 100;
/// Seconds between two log messages about one role.
const LOG_INTERVAL: u64 = 600;

/// A role's serialization failures on one node.
#[derive(Clone, Debug, Default)]
pub struct RoleConflicts {
    /// The login role's name.
    pub role: String,
    /// The failures that reached its clients.
    pub failures: u64,
    /// When the last one did, in Unix seconds.
    pub last: u64,
    log_due: u64,
}

impl RoleConflicts {
    /// Returns the statement that makes the role's new sessions use READ COMMITTED.
    pub fn remedy(&self) -> String {
        let role = quoted_identifier(&self.role);
        format!("ALTER ROLE {role} SET default_transaction_isolation = 'read committed'")
    }
}

#[derive(Default)]
pub(crate) struct ConflictTable(pub(crate) BTreeMap<String, RoleConflicts>);

impl ConflictTable {
    /// Counts a failure. Returns the role's entry if a log message is due.
    pub(crate) fn count(&mut self, role: &str, now: u64) -> Option<RoleConflicts> {
        if self.0.len() >= MAX_ROLES && !self.0.contains_key(role) {
            let oldest = self.0.values().min_by_key(|entry| entry.last)?.role.clone();
            self.0.remove(&oldest);
        }
        let new = || RoleConflicts { role: role.to_owned(), ..RoleConflicts::default() };
        let entry = self.0.entry(role.to_owned()).or_insert_with(new);
        (entry.failures, entry.last) = (entry.failures + 1, now);
        (now >= entry.log_due).then(|| {
            entry.log_due = now + LOG_INTERVAL;
            entry.clone()
        })
    }
}
