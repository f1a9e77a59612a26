//! Breaks the cycles of the wait-for graph, also those that pass through other nodes.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;

use super::ServerState;
use super::wait::{FIRST_ROUND, PUSH_TIMEOUT, alone};
use crate::api::{BreakWait, RequestKind, TxnMeta, Wait};
use crate::concurrency::Search;

/// Lifetime of a reported edge. Longer than two rounds, or a request and its resend.
const REPORT: Duration = Duration::from_secs(1);

impl ServerState {
    /// Breaks a deadlock through this transaction, if the whole cycle is known here.
    pub(super) fn break_cycle(&self, txn_id: &[u8]) {
        self.update_edges(txn_id);
        let search = self.waits.search(txn_id, self.env.clock.monotonic());
        let Search::Suspected { others, victim } = search else { return };
        let routing = self.routing.clone();
        let clock = self.env.clock.clone();
        let task = async move {
            let deadline = clock.monotonic() + PUSH_TIMEOUT;
            let routing = &routing;
            let clock = &clock;
            let send = |wait: BreakWait| async move {
                let range = routing.lookup(wait.key.clone(), deadline).await.ok()?;
                let request = Arc::new(alone(None, RequestKind::BreakWait(wait)));
                let (mut answer, _) = routing.send(range, request, true, deadline).await.ok()?;
                answer.responses.pop()
            };
            let confirm = |wait: BreakWait| async move {
                // A real wait is absent between a `Waiting` response and the resend. Distant
                // waiters might never all be present at one moment, so each is asked until it is.
                let mut pause = FIRST_ROUND;
                while send(wait.clone()).await.is_none_or(|answer| answer.is_missing) {
                    if clock.monotonic() + pause >= deadline {
                        return false;
                    }
                    clock.sleep(pause).await;
                    pause += FIRST_ROUND;
                }
                true
            };
            // If a message is lost, the next round finds the cycle again.
            if !join_all(others.into_iter().map(confirm)).await.contains(&false) {
                send(victim).await;
            }
        };
        self.env.tasks.spawn("break-deadlock", task.boxed());
    }

    /// Records an edge reported to the waiter's anchor, and checks for a cycle.
    pub(super) fn note_report(&self, txn: &TxnMeta, wait: &Wait) {
        let now = self.env.clock.monotonic();
        self.waits.report(txn, wait, now, now + REPORT);
        self.break_cycle(&txn.id);
    }

    /// Confirms a wait, or ends that of a deadlock's victim. Returns whether the wait existed.
    pub(super) fn note_break(&self, wait: &BreakWait) -> bool {
        self.update_edges(&wait.waiter);
        let is_waiting = self.waits.is_waiting(wait);
        if !wait.only_checks {
            self.waits.break_wait(wait);
        }
        is_waiting
    }

    fn update_edges(&self, txn_id: &[u8]) {
        self.waits.update(txn_id, |waiter, key| self.locks.awaited(waiter, key));
    }
}
