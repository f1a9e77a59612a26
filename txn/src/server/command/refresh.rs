//! Checks that a span, read at an earlier time, still reads the same at the read timestamp.

use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{Refresh, Response};
use crate::mvcc::{self, Refreshed};
use crate::server::evaluation::{Conflict, Evaluation, Stop, refresh_failed};
use crate::server::plan::Plan;

impl Command for Refresh {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        batch.txn()?;
        plan.reads = true;
        let from = Timestamp::from_raw(self.from_ts);
        plan.refreshes_from = Some(plan.refreshes_from.map_or(from, |ts| ts.min(from)));
        plan.span(&self.span, false)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        let (start, end) = (&self.span.start, &self.span.end);
        let from = Timestamp::from_raw(self.from_ts);
        let snapshot = &evaluation.eval.snapshot;
        let whose = (&txn.id[..], evaluation.owners);
        let span = (&start[..], &end[..]);
        let dead = evaluation.server.dead.within(span, from);
        // After a lost FOR KEY SHARE lock, later writes conflict too
        // (V5 of `coordinator::isolation`).
        let is_lost = self.is_kept
            && !evaluation.server.locks.is_held_by(start, &txn.id)
            && !evaluation.server.env.mutation(Mutant::KeptKeyUnchecked);
        let until = if is_lost { Timestamp::MAX } else { evaluation.read_ts };
        match mvcc::refresh(snapshot, whose, (span, &dead), from, until)? {
            Refreshed::Unchanged => {
                // Record the read at its new timestamp, or a later write could slip below it and
                // invalidate the refresh.
                if !evaluation.server.env.mutation(Mutant::RefreshForgotten) {
                    evaluation.reads.push((start.clone(), end.clone()));
                }
                Ok(Response::default())
            }
            Refreshed::Intents(_) if evaluation.server.env.mutation(Mutant::RefreshOverIntents) => {
                Ok(Response::default())
            }
            Refreshed::Changed(key) => Err(refresh_failed(
                evaluation.server,
                &key,
                "a concurrent transaction changed data that was read",
            )),
            Refreshed::Intents(found) => {
                // An intent may yet abort or commit later than this read, so ask its owner before
                // failing the refresh. A finished owner stays out of the lock table, where it would
                // block the writer to which it has handed off its key.
                let finished = &evaluation.server.finished;
                for one in found.iter().filter(|(_, it)| finished.recall(&it.txn.id).is_none()) {
                    evaluation.discovered(std::slice::from_ref(one));
                }
                Err(Stop::Conflict(Conflict::Refresh(found)))
            }
        }
    }
}
