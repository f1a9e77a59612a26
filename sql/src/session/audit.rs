//! Records a session's DDL, backup, role and privilege statements in the audit log.
//!
//! A statement that leaves its transaction open is recorded as `pending`. The transaction's later
//! savepoint commands and its end are then recorded too, so a reader can tell what took effect.
//!
//! Every session records, whether it serves a client, a schedule or a job. A statement that may have
//! changed something is recorded in full. Failures are abbreviated, and limited for each user.

use std::sync::{Arc, OnceLock};

use sql_auth::audit::{AuditEvent, AuditLog, Source};
use sql_auth::redact;
use sql_parse::{Control, Ddl, Parsed, Statement};
use sql_settings::settings::Settings;
use sql_statement::LoggedChange;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Clock;

use super::SqlEngine;
use super::client::Client;

/// A session's handle to the log. Clones share the session's label.
#[derive(Clone)]
pub(super) struct SessionLog {
    log: AuditLog,
    clock: Clock,
    /// The field `session` of a session without a connection.
    internal: Arc<OnceLock<String>>,
}

impl SessionLog {
    pub(super) fn new(engine: &SqlEngine) -> SessionLog {
        let log = engine.audit.get().cloned().unwrap_or_default();
        SessionLog { log, clock: engine.env.clock.clone(), internal: Arc::default() }
    }

    /// Starts an event with the session's connection ID, user, current role and database.
    pub(super) fn event(&self, kind: &'static str, number: i32, names: [&str; 3]) -> AuditEvent {
        let ([user, role, database], event) = (names, AuditEvent::new(kind));
        let event = match number {
            0 => event.with("session", self.internal.get_or_init(|| self.log.internal_session())),
            number => event.with("session", number),
        };
        event.with("user", user).with("role", role).with("database", database)
    }

    /// Fails while a user's earlier changes fill the log's queue, which never drops a change.
    pub(super) fn check_room(&self, user: &str) -> SqlResult<()> {
        if !self.log.is_full_for(user) {
            return Ok(());
        }
        let text = "the audit log has not written this user's earlier statements yet";
        Err(SqlError::new(SqlState::INSUFFICIENT_RESOURCES, text).hint("Try again later."))
    }

    /// Records a statement that has changed nothing, unless its user has reached the limit.
    pub(super) fn record_failure(&self, event: AuditEvent, text: &str, state: SqlState) {
        if self.log.admits_failure(Source::User(event.user().to_owned()), self.clock.monotonic()) {
            let event = event.with_failed_statement(text).with("outcome", "failure");
            self.log.record(event.with("sqlstate", state.as_str()));
        }
    }

    pub(super) fn record_statement(
        &self,
        event: &AuditEvent,
        text: &str,
        outcome: &[(&'static str, &str)],
    ) {
        self.log.report_omitted(self.clock.monotonic());
        self.log.record_statement(event, text, outcome);
    }
}

/// A statement that has not ended.
struct Running {
    event: AuditEvent,
    text: String,
    /// It commits apart from the session's transaction.
    is_setting: bool,
    /// Its transaction has committed, although the statement may still fail.
    has_committed: bool,
}

/// A session's unfinished audit events.
pub(super) struct SessionAudit {
    log: SessionLog,
    statement: Option<Running>,
    /// The event for the end of a transaction that has pending statements.
    transaction: Option<AuditEvent>,
    /// A commit was sent and may have taken effect.
    pub(super) may_have_committed: bool,
}

pub(super) fn kind_of(ddl: &Ddl) -> &'static str {
    match ddl {
        Ddl::CreateRole(_) | Ddl::AlterRole(_) | Ddl::AlterRoleSettings(_) | Ddl::DropRole(_) => {
            "role"
        }
        Ddl::Grant(_)
        | Ddl::Revoke(_)
        | Ddl::CreatePolicy(_)
        | Ddl::AlterPolicy(_)
        | Ddl::DropPolicy(_)
        | Ddl::DefaultPrivileges(_)
        | Ddl::ReassignOwned(_)
        | Ddl::DropOwned(_)
        | Ddl::SetHbaRules(_) => "privilege",
        _ => "ddl",
    }
}

impl SessionAudit {
    pub(super) fn new(log: SessionLog) -> SessionAudit {
        SessionAudit { log, statement: None, transaction: None, may_have_committed: false }
    }

    /// Remembers the start of a statement, if it is one that the log records.
    pub(super) fn begin_statement(
        &mut self,
        client: &Client,
        settings: &Settings,
        parsed: &Parsed,
    ) -> SqlResult<()> {
        let kind = match &parsed.statement {
            _ if !self.log.log.is_enabled() => return Ok(()),
            Statement::Ddl(Ddl::DoBlock(_)) => return Ok(()),
            Statement::Ddl(ddl) => kind_of(ddl),
            Statement::Control(Control::BackupCommand(_) | Control::RestoreTenant(_)) => "backup",
            Statement::Control(Control::DeleteTenant(_)) => "ddl",
            Statement::Control(Control::SetClusterSetting(_)) => "setting",
            Statement::Control(
                Control::Savepoint(_) | Control::Release(_) | Control::RollbackTo(_),
            ) if self.transaction.is_some() => "savepoint",
            _ => return Ok(()),
        };
        let event = self.event(client, settings, kind);
        let text = redact::statement(&parsed.text).into_owned();
        self.statement =
            Some(Running { event, text, is_setting: kind == "setting", has_committed: false });
        self.log.check_room(client.login.name())
    }

    /// Records the running statement's success.
    pub(super) fn end_statement(
        &mut self,
        client: &Client,
        settings: &Settings,
        is_committed: bool,
    ) {
        let Some(running) = self.statement.take() else { return };
        let is_committed = is_committed || running.is_setting;
        let outcome = if is_committed { "success" } else { "pending" };
        self.log.record_statement(&running.event, &running.text, &[("outcome", outcome)]);
        if !is_committed {
            self.transaction = Some(self.event(client, settings, "transaction"));
        }
    }

    /// Records a statement that a function has run.
    pub(super) fn record_nested(
        &mut self,
        client: &Client,
        settings: &Settings,
        change: &LoggedChange,
    ) {
        if self.log.log.is_enabled() {
            let statement = self.event_as(client, change.kind, &change.role);
            self.log.record_statement(&statement, &change.text, &[("outcome", "pending")]);
            self.transaction = Some(self.event(client, settings, "transaction"));
        }
    }

    fn event(&self, client: &Client, settings: &Settings, kind: &'static str) -> AuditEvent {
        self.event_as(client, kind, client.identity().name(settings.present()))
    }

    fn event_as(&self, client: &Client, kind: &'static str, role: &str) -> AuditEvent {
        let names = [client.login.name(), role, client.database.as_str()];
        self.log.event(kind, client.connection_id, names)
    }

    /// Records the running statement's failure. Omits the message, which may quote table data.
    pub(super) fn failed(&mut self, error: &SqlError) {
        let Some(Running { event, text, has_committed, .. }) = self.statement.take() else {
            return;
        };
        let outcome = match error.state {
            SqlState::STATEMENT_COMPLETION_UNKNOWN => "unknown",
            // A job that the statement has committed may have left changes behind.
            _ if has_committed => "failure",
            state => return self.log.record_failure(event, &text, state),
        };
        let outcome = [("outcome", outcome), ("sqlstate", error.state.as_str())];
        self.log.record_statement(&event, &text, &outcome);
    }

    /// Records the end of a transaction, if it has pending statements.
    pub(super) fn end_transaction(&mut self, is_committed: bool) {
        let outcome = match (is_committed, std::mem::take(&mut self.may_have_committed)) {
            (true, _) => "commit",
            (false, true) => "unknown",
            (false, false) => "rollback",
        };
        self.statement.iter_mut().for_each(|running| running.has_committed |= is_committed);
        if let Some(event) = self.transaction.take() {
            self.log.log.record_change(event.with("outcome", outcome));
        }
    }
}

/// A disconnect must not hide a statement that may have committed.
impl Drop for SessionAudit {
    fn drop(&mut self) {
        if let Some(Running { event, text, .. }) = self.statement.take() {
            self.log.record_statement(&event, &text, &[("outcome", "unknown")]);
        }
        self.end_transaction(false);
    }
}
