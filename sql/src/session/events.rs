//! Records a session's committed DDL, role and privilege statements in the event log.

use sql_auth::redact;
use sql_parse::{Control, Ddl, Parsed, Statement};
use sql_schema::events::{CAPACITY, abbreviated};
use sql_statement::LoggedChange;
use sql_statement::context::transaction::State;

use super::{Session, audit};

/// A statement whose transaction is still open.
pub(super) struct PendingEvent {
    kind: &'static str,
    text: String,
    /// The number of savepoints that enclose it.
    depth: usize,
}

/// Notes a statement that has succeeded.
pub(super) fn end_statement(session: &mut Session, parsed: &Parsed) {
    let depth = match &session.state {
        State::Open(open) => open.depth(),
        _ => 0,
    };
    let pending = &mut session.events;
    match &parsed.statement {
        Statement::Ddl(Ddl::DoBlock(_)) => {}
        Statement::Ddl(ddl) if !ddl.makes_temporary() && pending.len() < CAPACITY => {
            let text = abbreviated(&redact::statement(&parsed.text));
            pending.push(PendingEvent { kind: audit::kind_of(ddl), text, depth });
            if matches!(session.state, State::Idle) {
                end_transaction(session, true);
            }
        }
        Statement::Control(Control::RollbackTo(_)) => pending.retain(|event| event.depth < depth),
        Statement::Control(Control::Release(_)) => {
            pending.iter_mut().for_each(|event| event.depth = event.depth.min(depth));
        }
        _ => {}
    }
}

/// Notes a statement that a function has run within `depth` savepoints.
pub(super) fn note_nested(session: &mut Session, change: &LoggedChange, depth: usize) {
    if !change.is_temporary && session.events.len() < CAPACITY {
        session.events.push(PendingEvent {
            kind: change.kind,
            text: abbreviated(&change.text),
            depth,
        });
    }
}

/// Records or discards the transaction's statements.
pub(super) fn end_transaction(session: &mut Session, is_committed: bool) {
    for event in std::mem::take(&mut session.events).into_iter().filter(|_| is_committed) {
        session.engine.events.record(event.kind, session.connected.name(), &event.text);
    }
}
