//! Pushes a blocking transaction: reports its status, moves its commit above a reader
//! (`server::pass`), or aborts it if it has expired.
//!
//! - PUSH-TXN-1. A push never aborts a committed or live transaction. (Deadlock victims abort
//!   themselves; see `server::wait`.)
//! - PUSH-TXN-2. An abort never creates a record. If there is none, it leaves a remnant, which the
//!   coordinator meets later.
//! - PUSH-TXN-3. If the record is missing and cannot be created, remaining intents are uncommitted:
//!   a committed record is collected only after its last intent is resolved.
//! - PUSH-TXN-4. An expired transaction is aborted unless it is staged, since it may then have
//!   committed and acknowledged its client.

use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{PushTxn, Response, TXN_EXPIRY, TxnRecord, TxnStatus};
use crate::mvcc::record;
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::{Plan, check_ts, check_txn};
use crate::server::records::{self, is_finished};
use crate::server::remnants::Creation;

impl Command for PushTxn {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        let pushee = &self.pushee;
        check_txn(pushee)?;
        check_ts(self.above)?;
        plan.record(&pushee.anchor, &pushee.id, pushee.min_ts, true)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let pushee = &self.pushee;
        let answer = |record| Ok(records::answer(record));
        let found = record::get(&evaluation.eval.snapshot, &pushee.anchor, &pushee.id)?;
        let exists = found.is_some();
        let mut record = match found {
            Some(found) if is_finished(&found) => {
                let mutation = Mutant::CommittedTakenForAborted;
                let status = match evaluation.server.env.mutation(mutation) {
                    true => TxnStatus::Aborted as i32,
                    false => found.status,
                };
                return answer(TxnRecord { status, ..found });
            }
            Some(found) => found,
            None => {
                let pending = TxnRecord {
                    status: TxnStatus::Pending as i32,
                    min_ts: pushee.min_ts,
                    priority: pushee.priority,
                    ..TxnRecord::default()
                };
                let remnants = &evaluation.server.remnants;
                match remnants.creation(&pushee.anchor, &pushee.id, pushee.min_ts) {
                    // Short transactions have no record before their commit, so its absence does
                    // not mean an abort.
                    Creation::Allowed => pending,
                    Creation::Committed(ts) => return answer(TxnRecord::committed(ts)),
                    Creation::Refused => {
                        // The transaction can never commit, so the pusher need not wait for it to
                        // expire (PUSH-TXN-3).
                        let status = TxnStatus::Aborted as i32;
                        return answer(TxnRecord { status, ..pending });
                    }
                }
            }
        };
        // Before the first heartbeat, the lock or intent that the pusher met is the only sign of
        // life.
        let last_active = Timestamp::from_raw(record.heartbeat_ts.max(self.last_active));
        // On a node without peers, a transaction from before the start has lost its coordinator.
        let started = evaluation.server.env.clock.alone_since();
        let expired = evaluation.now > last_active.saturating_add(TXN_EXPIRY)
            || started.is_some_and(|started| last_active.raw().max(pushee.min_ts) < started.raw());
        if !expired {
            // PASS-2 and PASS-3.
            let can_move = record.status() == TxnStatus::Pending && !record.is_committing;
            if can_move && record.pushed_above < self.above {
                // Moving to the present also serves the readers that queue behind this push.
                record.pushed_above = self.above.max(evaluation.now.raw());
                // A new record needs a sign of life, or garbage collection would abort it.
                record.heartbeat_ts =
                    last_active.min(evaluation.now).raw().max(record.heartbeat_ts);
                evaluation.put_record(pushee, &record);
            }
            // The pusher follows these edges to find deadlocks that span nodes.
            let waits =
                evaluation.server.waits.of(&pushee.id, evaluation.server.env.clock.monotonic());
            return Ok(Response { waits, ..records::answer(record) });
        }
        if record.status() == TxnStatus::Staging {
            // It may be implicitly committed, so the pusher must run recovery (PUSH-TXN-4). Unlike
            // `answer`, keep `in_flight`: recovery queries those writes.
            let record = TxnRecord { keys: Vec::new(), spans: Vec::new(), ..record };
            let record = Some(Box::new(record));
            return Ok(Response { record, is_abandoned: true, ..Response::default() });
        }
        record.status = TxnStatus::Aborted as i32;
        // Without a record, the remnant alone blocks the commit (PUSH-TXN-2).
        if exists {
            evaluation.put_record(pushee, &record);
        }
        evaluation.refuse_record(pushee.anchor.clone(), pushee.id.clone(), pushee.min_ts);
        answer(record)
    }
}
