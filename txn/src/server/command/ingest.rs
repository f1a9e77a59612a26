//! Writes a sorted run as committed versions at one timestamp.
//!
//! - COMMAND-INGEST-1. The run is written above all reads of its span, the closed timestamp and the
//!   deletions that it replaces. The span has no lock or intent at that moment.
//! - COMMAND-INGEST-2. A key that has a value is a duplicate, and the request then writes nothing.
//! - COMMAND-INGEST-3. Each pair is written exactly once. The versions carry the run's stamp as
//!   their local timestamp, by which a retry recognises them after any split, merge or lease
//!   change.
//! - COMMAND-INGEST-4. A late delivery does not undo a deletion. The request fails if a key was
//!   deleted after the batch's read timestamp, or if such a deletion may have been
//!   garbage-collected.

use bytes::Bytes;
use kv::api::WriteBatch;
use kv::clock::Timestamp;
use kv::engine::{EngineError, Run, RunBuilder};
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{ErrorKind, Ingest, IngestResult, MAX_KEY_BYTES, MAX_VALUE_BYTES, Response};
use crate::mvcc::ingest::{StoredKeys, put_run, supersede};
use crate::mvcc::{Order, Times, intent};
use crate::rows::Checksum;
use crate::server::evaluation::{Conflict, Evaluation, Mode, Stop, error};
use crate::server::plan::{Plan, check_ts};
use crate::server::receipts::Novelty;

impl Command for Ingest {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        check_ts(self.stamp)?;
        // The run chooses the batch's timestamp, and a duplicate discards all of its writes
        // (COMMAND-INGEST-2).
        if !batch.is_last || !plan.is_empty() {
            return Err("ingestion combined with other requests".into());
        }
        if self.stamp > batch.txn()?.write_ts || !self.run.is_valid(MAX_KEY_BYTES, MAX_VALUE_BYTES)
        {
            return Err("malformed sorted run".into());
        }
        plan.put(&self.run.start, &self.run.end)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let server = evaluation.server;
        let stamp = Timestamp::from_raw(self.stamp);
        admit(stamp, evaluation)?;
        check_unlocked(&self.run, evaluation)?;
        // Checking and proposing a run cannot yield.
        server.env.tasks.hand_over();
        let mut result = IngestResult::default();
        match compare(self, evaluation) {
            Ok(Some(run)) => {
                // No commit follows that could refresh anything, so the run must go above every
                // read that has found these keys absent (COMMAND-INGEST-1).
                let read = match server.env.mutation(Mutant::RunBelowReads) {
                    true => Timestamp::ZERO,
                    false => server.reads.max_of_span(&run.start, &run.end, evaluation.write_ts).0,
                };
                let ts = evaluation.write_ts.max(read.next()).max(evaluation.above_closed());
                evaluation.write_ts = ts;
                evaluation.batch_ts = ts;
                put_run(&mut evaluation.batch, run, Times::new(ts, stamp));
            }
            // Every pair is already there (COMMAND-INGEST-3).
            Ok(None) => {}
            Err(Refusal::Duplicate(key)) => {
                // Discard the history entries that `compare` has added so far (COMMAND-INGEST-2).
                evaluation.batch = WriteBatch::default();
                result.duplicate = Some(key);
            }
            Err(Refusal::Stop(stop)) => return Err(stop),
        }
        // Cover the whole request, including pairs that an earlier delivery wrote, because the
        // gateway counts each run once.
        let mut checksum = Checksum::default();
        self.run.try_for_each(|key, value| {
            checksum.add(key, value);
            Ok::<_, EngineError>(())
        })?;
        result.checksum = checksum.0;
        Ok(Response { ingested: Some(Box::new(result)), ..Response::default() })
    }
}

/// Runs the checks that do not depend on the keys.
fn admit(stamp: Timestamp, evaluation: &Evaluation<'_>) -> Result<(), Stop> {
    let env = &evaluation.server.env;
    let refuse = |kind, message: String| error(kind, Timestamp::ZERO, &message);
    // A local timestamp must not be ahead of the leaseholder's clock.
    env.clock.update(stamp).map_err(|why| refuse(ErrorKind::Aborted, why.to_string()))?;
    if let Some(shortage) = evaluation.shortage {
        let message = format!("could not write rows: the disk of {} is nearly full", shortage.node);
        return Err(refuse(ErrorKind::DiskFull, message));
    }
    // A deletion above the source timestamp may have been collected, and `compare` would miss it
    // (COMMAND-INGEST-4).
    if evaluation.read_ts <= evaluation.eval.gc_threshold {
        return Err(refuse(ErrorKind::RetryAt, "the run is older than the GC threshold".into()));
    }
    Ok(())
}

fn check_unlocked(run: &Run, evaluation: &Evaluation<'_>) -> Result<(), Stop> {
    let span = (&run.start, &run.end);
    let mode = Mode::WRITE;
    if let Some(key) = evaluation.refused_in(span, &evaluation.txn()?.id, mode.strength)? {
        return Err(Stop::Conflict(Conflict::Locked(key, mode)));
    }
    // The lock table knows only the intents that some request has met.
    let first = intent::scan(&evaluation.eval.snapshot, span.0, span.1, Order::Ascending).next();
    let Some(first) = first else { return Ok(()) };
    let found = vec![first?];
    evaluation.discovered(&found);
    Err(Stop::Conflict(Conflict::Intents { found, mode: Some(mode) }))
}

/// Why a run cannot be written over the stored keys.
enum Refusal {
    Duplicate(Bytes),
    Stop(Stop),
}

impl From<EngineError> for Refusal {
    fn from(error: EngineError) -> Self {
        Refusal::Stop(error.into())
    }
}

/// Returns the pairs that remain to be written, and moves the versions that they replace to the
/// history. Raises the write timestamp to cover the pairs that are already there.
fn compare(ingest: &Ingest, evaluation: &mut Evaluation<'_>) -> Result<Option<Run>, Refusal> {
    let eval = evaluation.eval;
    let server = evaluation.server;
    let source_ts = evaluation.read_ts;
    let is_new = match server.receipts.enter(eval, ingest)? {
        Novelty::New => true,
        Novelty::Repeated => server.env.mutation(Mutant::RunRepeatOverlooked),
        Novelty::Unknown => false,
    };
    let mut stored = StoredKeys::under(&eval.snapshot, &ingest.run)?;
    // A run needs no comparison if its span is empty, or holds only the keys of other parts.
    if stored.is_unwritten_since(source_ts)
        || is_new && !stored.is_erased_since(source_ts)
        || server.env.mutation(Mutant::RunOverwritesKeys)
    {
        return Ok(Some(ingest.run.clone()));
    }
    let mut missing = RunBuilder::default();
    ingest.run.try_for_each(|key, value| {
        let (newest, erased_at) = stored.get(key)?;
        if let Some(live) = newest.as_ref().filter(|it| it.value.is_some() && it.ts > erased_at) {
            // Only this run's own deliveries carry its stamp. An equal pair from elsewhere is a
            // duplicate, unless the caller accepts those (COMMAND-INGEST-3).
            let is_retry = live.local_ts.raw() == ingest.stamp
                && !server.env.mutation(Mutant::RunRetryUnrecognised);
            if live.value.as_deref() != Some(value) || !(is_retry || ingest.accept_equal) {
                return Err(Refusal::Duplicate(Bytes::copy_from_slice(key)));
            }
            evaluation.write_ts = evaluation.write_ts.max(live.ts);
            return Ok(());
        }
        // The key may have been written by an earlier delivery and deleted since
        // (COMMAND-INGEST-4).
        if erased_at >= source_ts || newest.as_ref().is_some_and(|newest| newest.ts >= source_ts) {
            let message = "a key was deleted during the load";
            return Err(Refusal::Stop(error(ErrorKind::Aborted, Timestamp::ZERO, message)));
        }
        // The run overwrites the newest version, which historical reads still need.
        if let Some(newest) = &newest {
            supersede(&mut evaluation.batch, key, newest);
            evaluation.fits().map_err(Refusal::Stop)?;
        }
        missing.push(key, value);
        Ok(())
    })?;
    Ok(missing.finish())
}
