//! Resolves as many of a finished transaction's intents and locks as fit in one command. For spans,
//! see [`crate::server::resolve`].
//!
//! - COMMAND-RESOLVE-1. Intents may be resolved in any batches. A resolution stops with a resume
//!   key when its command is full.
//! - COMMAND-RESOLVE-2. A command that finalizes a record resolves intents according to that
//!   record, atomically with it.

use bytes::Bytes;
use kv::api::WriteBatch;
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{Resolve, Response, Span, TxnRecord};
use crate::mvcc::{self, Finished};
use crate::server::evaluation::{Effect, Evaluation, Stop};
use crate::server::plan::{Plan, check_id, check_ts};
use crate::server::prefetch::Window;
use crate::server::records::answer;

/// Size limit for a resolution command, since other commands queue behind it. A single key may
/// exceed it.
const RESOLVED_BYTES: usize = 2 << 20;
/// Replaces that limit for a sorted run, which replicas ingest.
const RUN_BYTES: usize = 12 << 20;
/// Keys that are prefetched together.
const WINDOW_KEYS: usize = 1_024;

impl Command for Resolve {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        check_id(&self.txn_id)?;
        check_ts(self.commit_ts)?;
        if self.keys.is_empty() || !self.spans.is_empty() {
            return Err("key resolution requires keys and no spans".into());
        }
        plan.resolves += 1;
        plan.acts = plan.acts.max(Some(Timestamp::ZERO));
        plan.writes = true;
        if !self.is_run {
            return self.keys.iter().try_for_each(|key| plan.key(key, true));
        }
        if !self.keys.is_sorted_by(|a, b| a < b) {
            return Err("the keys of a run must ascend".into());
        }
        // One latch for many keys. It also covers the keys between them, until the run is applied.
        self.keys.chunks(WINDOW_KEYS).try_for_each(|keys| {
            let start = keys[0].clone();
            let end = successor(&keys[keys.len() - 1]);
            plan.span(&Span { start, end }, true)
        })
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        if let Some(numbers) = self.rolled_back {
            let done = evaluation.roll_back(self, numbers, RESOLVED_BYTES)?;
            let resume = self.keys.get(done).cloned().unwrap_or_default();
            return Ok(Response { resume, ..Response::default() });
        }
        let mut is_unlocked = false;
        if let (true, Some(first), Some(last)) = (self.is_run, self.keys.first(), self.keys.last())
        {
            // The resolution cannot yield.
            evaluation.server.env.tasks.hand_over();
            evaluation.batch.prefer_runs();
            evaluation.batch.ops.reserve(3 * self.keys.len());
            // The keys get no holder until the run is applied, because that needs their latches.
            is_unlocked = evaluation.server.locks.has_nothing(first, &successor(last));
        }
        let limit = if self.is_run { RUN_BYTES } else { RESOLVED_BYTES };
        let finished = Finished::of_resolution(self);
        let resolved =
            evaluation.resolve(&self.txn_id, finished, (&self.keys, is_unlocked), limit)?;
        // Keys that did not fit still have intents, so their waiters stay blocked.
        let keys = if is_unlocked { Vec::new() } else { self.keys[..resolved].to_vec() };
        evaluation.effects.push(Effect::Release { id: self.txn_id.clone(), keys });
        let resume = self.keys.get(resolved).cloned().unwrap_or_default();
        Ok(Response { resume, ..Response::default() })
    }
}

impl Evaluation<'_> {
    /// Resolves latched keys until the command has `limit` bytes, and returns their number.
    /// `is_unlocked` says that the lock table has none of them.
    fn resolve(
        &mut self,
        id: &Bytes,
        mut finished: Finished,
        (keys, is_unlocked): (&[Bytes], bool),
        limit: usize,
    ) -> Result<usize, Stop> {
        if self.server.env.mutation(Mutant::UndoneWritesCommitted) {
            finished.ignored.clear();
        }
        let mut resolved = keys.len();
        let mut ahead = Window::default();
        let mut changes = WriteBatch::default();
        for (at, key) in keys.iter().enumerate() {
            if at % WINDOW_KEYS == 0 {
                ahead = Window::over(&self.eval.snapshot, keys[at..].iter().take(WINDOW_KEYS))?;
                if self.has_spilled && !is_unlocked {
                    self.look_for_spilled(&Vec::from_iter(keys[at..].iter().take(WINDOW_KEYS)))?;
                }
            }
            let is_replicated = !is_unlocked && self.is_replicated(key, id)?;
            if !mvcc::resolve(
                &self.eval.snapshot,
                &mut changes,
                key,
                ahead.take(key),
                id,
                &finished,
            )? && !is_replicated
            {
                continue;
            }
            // The first key always fits, so that each command makes progress.
            if !self.batch.is_empty() && self.batch.bytes() + changes.bytes() > limit {
                resolved = at;
                break;
            }
            self.batch.take_from(&mut changes);
            let commit_ts = finished.commit_ts.unwrap_or_default();
            if is_replicated {
                self.remove_lock(key, id, commit_ts);
            }
            if !finished.ignored.is_empty() {
                // A rolled-back write may have replaced a lock, which must count as a read at the
                // commit (SERVER-REPLICATED-5).
                self.held_until(key, commit_ts);
            }
            self.batch_ts = self.batch_ts.max(self.now).max(commit_ts);
        }
        // Readers that meet the remaining intents can then skip the push.
        self.effects.push(Effect::Finished { id: id.clone(), finished });
        Ok(resolved)
    }

    /// Resolves the local keys `near` together with a record that this command finalizes
    /// (COMMAND-RESOLVE-2), and releases the transaction's locks.
    pub(super) fn finish(
        &mut self,
        id: &Bytes,
        mut record: TxnRecord,
        near: &[Bytes],
    ) -> Result<Response, Stop> {
        let finished = Finished::of_record(&record).expect("it was just finished");
        let resolved = self.resolve(id, finished, (near, false), RESOLVED_BYTES)?;
        let mut keys = std::mem::take(&mut record.keys);
        if !record.spans.is_empty() {
            // A record with spans may not list these keys.
            keys.extend_from_slice(&near[..resolved]);
        }
        self.effects.push(Effect::Release { id: id.clone(), keys });
        Ok(Response { resolved: resolved as u32, ..answer(record) })
    }
}
