//! Records a session's committed DDL, role and privilege statements in the event log.

use std::sync::Arc;

use sql_auth::redact;
use sql_monitoring::events::{CAPACITY, EventLog, abbreviated};
use sql_parse::{Control, Ddl, Parsed, Statement};
use sql_statement::LoggedChange;
use sql_statement::context::transaction::State;

use super::audit;
use super::client::Client;

/// A statement whose transaction is still open.
struct PendingEvent {
    kind: &'static str,
    text: String,
    /// The number of savepoints that enclose it.
    depth: usize,
}

/// The transaction's entries for the event log.
#[derive(Default)]
pub(super) struct PendingEvents(Vec<PendingEvent>);

impl PendingEvents {
    /// Queues a statement that has succeeded.
    pub(super) fn end_statement(
        &mut self,
        log: &Arc<EventLog>,
        client: &Client,
        state: &State,
        parsed: &Parsed,
    ) {
        let depth = match state {
            State::Open(open) => open.depth(),
            _ => 0,
        };
        match &parsed.statement {
            Statement::Ddl(Ddl::DoBlock(_)) => {}
            Statement::Ddl(ddl) if !ddl.makes_temporary() && self.0.len() < CAPACITY => {
                let text = abbreviated(&redact::statement(&parsed.text));
                self.0.push(PendingEvent { kind: audit::kind_of(ddl), text, depth });
                if matches!(state, State::Idle) {
                    self.end_transaction(log, client, true);
                }
            }
            Statement::Control(Control::RollbackTo(_)) => {
                self.0.retain(|event| event.depth < depth)
            }
            Statement::Control(Control::Release(_)) => {
                self.0.iter_mut().for_each(|event| event.depth = event.depth.min(depth));
            }
            _ => {}
        }
    }

    /// Queues a statement that a function has run within `depth` savepoints.
    pub(super) fn push_nested(&mut self, change: &LoggedChange, depth: usize) {
        if !change.is_temporary && self.0.len() < CAPACITY {
            self.0.push(PendingEvent { kind: change.kind, text: abbreviated(&change.text), depth });
        }
    }

    /// Records or discards the transaction's statements.
    pub(super) fn end_transaction(
        &mut self,
        log: &Arc<EventLog>,
        client: &Client,
        is_committed: bool,
    ) {
        for event in std::mem::take(&mut self.0).into_iter().filter(|_| is_committed) {
            log.record(event.kind, client.login.name(), &event.text);
        }
    }
}
