//! The session's part in the schema changes of functions: it runs them, logs them and adopts a
//! temporary schema that they have created.

use std::sync::OnceLock;

use futures::future::BoxFuture;
use sql_auth::redact;
use sql_catalog_store::temporary::TemporarySchema;
use sql_parse::{Control, Ddl, Discard, Parsed, Statement};
use sql_statement::LoggedChange;
use sql_statement::context::routines::schema_change::DdlRunner;
use sql_statement::context::transaction::State;
use sql_statement::context::{StatementContext, statistics};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::{Session, audit, event_triggers};

pub(super) struct NestedDdl {
    audit_log: audit::SessionLog,
    new_temporary: OnceLock<TemporarySchema>,
}

fn needs_own_transaction(what: &str) -> SqlError {
    SqlError::new(
        SqlState::ACTIVE_SQL_TRANSACTION,
        format!("{what} cannot be executed from a function"),
    )
}

impl DdlRunner for NestedDdl {
    fn run<'f>(
        &'f self,
        cx: &'f mut StatementContext<'_>,
        statement: &'f Parsed,
        parameters: (&'f [SqlType], &'f [Datum]),
    ) -> BoxFuture<'f, SqlResult<(u64, Vec<SqlError>)>> {
        Box::pin(async move {
            let change = match &statement.statement {
                Statement::Ddl(change) => change,
                Statement::Control(control) => return Ok((0, maintain(cx, control).await?)),
                _ => return Err(SqlError::internal("expected a schema change")),
            };
            if let Some(what) = sql_ddl::runs_alone(change) {
                return Err(needs_own_transaction(what));
            }
            self.audit_log.check_room(cx.session.identity.connected.name())?;
            super::return_reserves(cx.session.engine).await;
            let mut command = sql_ddl::events::command(&mut cx.editor(), change).await?;
            if let Some(command) = &mut command {
                Box::pin(event_triggers::before(cx, command, change)).await?;
            }
            let mut done = sql_ddl::run_nested(&mut cx.editor_with(), change, parameters).await;
            if let Some(command) = command {
                done = Box::pin(event_triggers::after(cx, command, change, done)).await;
            }
            self.log(cx, change, &statement.text, done.as_ref().err())?;
            let (tag, notices) = done.map_err(|error| redact::error(error, &statement.text))?;
            let count = tag.strip_prefix("SELECT ").and_then(|count| count.parse().ok());
            Ok((count.unwrap_or(0), notices))
        })
    }

    fn new_temporary(&self) -> &OnceLock<TemporarySchema> {
        &self.new_temporary
    }
}

impl NestedDdl {
    pub(super) fn new(audit_log: audit::SessionLog) -> NestedDdl {
        NestedDdl { audit_log, new_temporary: OnceLock::new() }
    }

    /// Records a failure at once. A success waits for the calling statement, which may undo it.
    fn log(
        &self,
        cx: &StatementContext<'_>,
        change: &Ddl,
        text: &str,
        error: Option<&SqlError>,
    ) -> SqlResult<()> {
        let session = &cx.session;
        let kind = audit::kind_of(change);
        let text = redact::statement(text).to_string();
        let role = session.identity.name(session.settings.present()).to_owned();
        if let Some(error) = error {
            let names = [session.identity.connected.name(), role.as_str(), session.database];
            let event = self.audit_log.event(kind, session.connection_id, names);
            self.audit_log.record_failure(event, &text, error.state);
            return Ok(());
        }
        let mut state = cx.open.call_state.lock();
        let held = state.schema_changes_held.get_or_insert_with(|| cx.memory().reserve());
        held.grow(size_of::<LoggedChange>() + text.len())?;
        let entry = LoggedChange { kind, text, role, is_temporary: change.makes_temporary() };
        state.schema_changes.push(entry);
        Ok(())
    }
}

/// Runs a statement on whole tables, and returns its warnings.
async fn maintain(cx: &mut StatementContext<'_>, control: &Control) -> SqlResult<Vec<SqlError>> {
    match control {
        Control::Analyze(analyze) => {
            return Box::pin(statistics::analyze(cx, &analyze.tables)).await;
        }
        Control::LockTable(lock) => cx.lock_tables(lock).await?,
        Control::Discard(Discard::Temp) => sql_ddl::drop_temporary(&mut cx.editor()).await?,
        Control::Vacuum(_) => return Err(needs_own_transaction("VACUUM")),
        _ => return Err(SqlError::internal("expected a maintenance statement")),
    }
    Ok(Vec::new())
}

/// Takes over a temporary schema that a function has created.
pub(super) fn adopt_temporary(session: &mut Session) {
    if let Some(schema) = session.nested_ddl.new_temporary.take() {
        session.settings.set_temporary(Some(schema.name().clone()));
        session.temporary = Some(schema);
    }
}

/// Applies the schema changes of a finished statement's functions to the session.
pub(super) fn end_statement(session: &mut Session) {
    let State::Open(open) = &session.state else { return };
    if open.assignments.take_schema_change() {
        adopt_temporary(session);
        if session.temporary.is_some() {
            session.settings.note_shadows();
        }
    }
    log_changes(session);
}

/// Logs the schema changes of functions. Every commit calls this too, because jobs and held cursors
/// run functions outside a statement.
pub(super) fn log_changes(session: &mut Session) {
    let State::Open(open) = &session.state else { return };
    let changes = std::mem::take(&mut open.call_state.lock().schema_changes);
    if changes.is_empty() {
        return;
    }
    open.call_state.lock().schema_changes_held = None;
    let depth = open.depth();
    session.has_changed_schemas = true;
    for change in changes {
        session.audit.record_nested(&session.client, &session.settings, &change);
        session.events.push_nested(&change, depth);
    }
}
