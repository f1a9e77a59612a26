//! Tells admission control about a session's statements.

use sql_parse::{QueryKind, Statement};
use sql_statement::context::transaction::State;

use super::Session;

/// Begins a statement. Only a client's queries may queue (Q3 of `sql_statement::admission`).
pub(super) fn begin_statement(session: &Session, statement: &Statement) {
    let is_query = match statement {
        // A procedure may have committed by the time that it would be shed.
        Statement::Query(query) => query.kind != QueryKind::Call,
        Statement::Execute { .. } => true,
        _ => false,
    };
    let has_written = matches!(&session.state, State::Open(open) if !open.txn.has_only_read());
    let may_queue = is_query && session.number != 0 && !has_written && session.advisory.is_empty();
    session.scheduler.begin(may_queue, session.settings.present().statement_timeout);
    if session.scheduler.was_long() {
        // Work left over from that statement must not make a short one queue.
        session.interrupt.begin_slice();
    }
}
