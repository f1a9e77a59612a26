//! Records a session's DDL, backup, role and privilege statements in the audit log.
//!
//! A statement that leaves its transaction open is recorded as `pending`. The transaction's later
//! savepoint commands and its end are then recorded too, so a reader can tell what took effect.

use sql_auth::audit::{AuditEvent, AuditLog};
use sql_auth::redact;
use sql_parse::{Control, Ddl, Parsed, Statement};
use sql_statement::LoggedChange;
use sql_statement::context::authority::SessionIdentity;
use sql_values::error::{SqlError, SqlState};

use super::Session;

/// A session's unfinished audit events.
#[derive(Default)]
pub(super) struct SessionAudit {
    pub(super) log: AuditLog,
    /// The running statement's event.
    statement: Option<AuditEvent>,
    is_setting: bool,
    /// The event for the end of a transaction that has pending statements.
    transaction: Option<AuditEvent>,
    /// A commit was sent and may have taken effect.
    pub(super) may_have_committed: bool,
}

/// Notes the start of a statement, if it is one that the log records.
pub(super) fn begin_statement(session: &mut Session, parsed: &Parsed) {
    let kind = match &parsed.statement {
        _ if !session.audit.log.is_enabled() => return,
        Statement::Ddl(Ddl::DoBlock(_)) => return,
        Statement::Ddl(ddl) => kind_of(ddl),
        Statement::Control(Control::BackupCommand(_)) => "backup",
        Statement::Control(Control::SetClusterSetting(_)) => "setting",
        Statement::Control(
            Control::Savepoint(_) | Control::Release(_) | Control::RollbackTo(_),
        ) if session.audit.transaction.is_some() => "savepoint",
        _ => return,
    };
    let event = event(session, kind).with("statement", redact::statement(&parsed.text));
    session.audit.statement = Some(event);
    session.audit.is_setting = kind == "setting";
}

/// Records the running statement's success.
pub(super) fn end_statement(session: &mut Session, is_committed: bool) {
    let Some(statement) = session.audit.statement.take() else { return };
    // A cluster setting commits on its own.
    let is_committed = is_committed || session.audit.is_setting;
    let outcome = if is_committed { "success" } else { "pending" };
    session.audit.log.record(statement.with("outcome", outcome));
    if !is_committed {
        session.audit.transaction = Some(event(session, "transaction"));
    }
}

/// Records a statement that a function has run.
pub(super) fn record_nested(session: &mut Session, change: &LoggedChange) {
    if session.audit.log.is_enabled() {
        let statement =
            event_as(session, change.kind, &change.role).with("statement", &change.text);
        session.audit.log.record(statement.with("outcome", "pending"));
        session.audit.transaction = Some(event(session, "transaction"));
    }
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

fn event(session: &Session, kind: &'static str) -> AuditEvent {
    let identity = SessionIdentity { connected: &session.connected, definer: None };
    event_as(session, kind, identity.name(session.settings.present()))
}

fn event_as(session: &Session, kind: &'static str, role: &str) -> AuditEvent {
    AuditEvent::new(kind)
        .with("session", session.number)
        .with("user", session.connected.name())
        .with("role", role)
        .with("database", &session.database)
}

impl SessionAudit {
    /// Records the running statement's failure. Omits the message, which may quote table data.
    pub(super) fn failed(&mut self, error: &SqlError) {
        let Some(event) = self.statement.take() else { return };
        let is_unknown = error.state == SqlState::STATEMENT_COMPLETION_UNKNOWN;
        let outcome = if is_unknown { "unknown" } else { "failure" };
        self.log.record(event.with("outcome", outcome).with("sqlstate", error.state.0));
    }

    /// Records the end of a transaction, if it has pending statements.
    pub(super) fn end_transaction(&mut self, is_committed: bool) {
        let outcome = match (is_committed, std::mem::take(&mut self.may_have_committed)) {
            (true, _) => "commit",
            (false, true) => "unknown",
            (false, false) => "rollback",
        };
        if let Some(event) = self.transaction.take() {
            self.log.record(event.with("outcome", outcome));
        }
    }
}

/// A disconnect must not hide a statement that may have committed.
impl Drop for SessionAudit {
    fn drop(&mut self) {
        if let Some(event) = self.statement.take() {
            self.log.record(event.with("outcome", "unknown"));
        }
        self.end_transaction(false);
    }
}
