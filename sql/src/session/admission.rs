//! Tells admission control about a session's statements.

use sql_parse::{QueryKind, Statement};
use sql_statement::context::transaction::State;

use super::Session;

/// Begins a statement. Only a client's queries may queue (ADMISSION-3).
pub(super) fn begin_statement(session: &Session, statement: &Statement) {
    let is_query = match statement {
        // A procedure may have committed by the time that it would be shed.
        Statement::Query(query) => query.kind != QueryKind::Call,
        Statement::Execute { .. } => true,
        _ => false,
    };
    let has_written =
        matches!(&session.state, State::Open(open) if !open.txn.writes().has_only_read);
    let may_queue = is_query
        && session.client.connection_id != 0
        && !has_written
        && session.resources.advisory.is_empty();
    // Writers spend most of their time in commits, so many at once do not indicate overload.
    let is_select = matches!(statement, Statement::Query(query) if query.kind == QueryKind::Select);
    let query = session.recorder.query_id().filter(|_| is_select);
    let timeout = session.settings.present().statement_timeout;
    session.scheduler.begin(&session.interrupt, may_queue, query, timeout);
}
