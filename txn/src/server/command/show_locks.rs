//! Lists lock holders and waiters in a span.

use super::{BatchContext, Command};
use crate::api::{LockInfo, Response, ShowLocks};
use crate::mvcc::lock;
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::Plan;

/// Maximum number of locks listed.
const SHOWN_LOCKS: usize = 10_000;

impl Command for ShowLocks {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        plan.memory_of(&self.span)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let start = &self.span.start;
        let end = &self.span.end;
        let table = &evaluation.server.locks;
        let mut locks = table.show(start, end, SHOWN_LOCKS);
        if evaluation.has_spilled {
            for entry in lock::scan(&evaluation.eval.snapshot, start, end).take(SHOWN_LOCKS) {
                let (key, held) = entry?;
                if let Some(strength) = held.locks.iter().map(|lock| lock.strength).min()
                    && !table.is_held_by(&key, &held.txn.id)
                {
                    let connection = held.txn.connection;
                    locks.push(LockInfo { key, strength, granted: true, connection });
                }
            }
            locks.truncate(SHOWN_LOCKS);
        }
        let failed_lease = table.failed_lease(start).map(Box::new);
        Ok(Response { locks, failed_lease, ..Response::default() })
    }
}
