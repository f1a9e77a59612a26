//! Who a session serves.

use sql_monitoring::activity::ActivityEntry;
use sql_statement::context::roles::authority::{LoginIdentity, SessionIdentity};

/// A session's login role, database and connection.
pub(super) struct Client {
    pub(super) login: LoginIdentity,
    pub(super) database: String,
    /// Zero for an internal session.
    pub(super) connection_id: i32,
    /// The `pg_stat_activity` entry, if the session has a connection ID.
    pub(super) activity: Option<ActivityEntry>,
}

impl Client {
    /// Returns the identity of statements outside any function.
    pub(super) fn identity(&self) -> SessionIdentity<'_> {
        SessionIdentity { connected: &self.login, definer: None }
    }
}
