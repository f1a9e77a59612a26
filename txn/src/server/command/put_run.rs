//! Writes a sorted run of intents in one pass over the stored keys.
//!
//! The intents are ordinary ones, so no reader knows how they were written. The request latches its
//! span, but locks only its keys.
//!
//! - PUT-RUN-1. Each key is written as [`super::put`] would write it, or is returned without any
//!   effect.
//! - PUT-RUN-2. The request never waits for a lock. It returns each key that another transaction
//!   holds, awaits or has an intent on, and each key whose own lock may have been lost.
//! - PUT-RUN-3. An insert writes a key only if it has no value, and no version above the read
//!   timestamp. The intent keeps it so until the commit, so the absence needs no refresh.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::Space;
use kv::mutant::Mutant;

use super::put::write_strength;
use super::{BatchContext, Command};
use crate::api::{
    ErrorKind, MAX_KEY_BYTES, MAX_ONE_PHASE_WRITES, MAX_VALUE_BYTES, PutRun, Response, RunWrite,
    TxnMeta,
};
use crate::mvcc::intent::{ReplacedLocks, Template};
use crate::mvcc::{Intent, RangeTombstones, Version, find_each, intent};
use crate::rows::RowsBuilder;
use crate::server::evaluation::{Evaluation, Stop, error};
use crate::server::plan::Plan;

/// The most bytes of the transaction's earlier intents that a request reads.
const OWN_BYTES: usize = 16 << 20;
/// Beyond this many cached point reads per write, looking up each key is cheaper than a pass.
const POINTS_PER_WRITE: usize = 8;

/// What is stored for a key.
#[derive(Default)]
struct Stored {
    /// The timestamp of its newest version or an upper bound, and whether that has a value.
    newest: Option<(Timestamp, bool)>,
    /// The transaction's own intent.
    own: Option<Box<Intent>>,
    /// It has an intent that the request cannot extend.
    is_blocked: bool,
}

fn malformed() -> Stop {
    error(ErrorKind::Invalid, Timestamp::ZERO, "malformed run of writes")
}

impl Command for PutRun {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        batch.anchored()?;
        if self.run.start < plan.end
            || self.run.count > MAX_ONE_PHASE_WRITES as u64
            || !self.run.is_valid(MAX_KEY_BYTES, MAX_VALUE_BYTES + RunWrite::HEADER_BYTES)
        {
            return Err("malformed run of writes".into());
        }
        plan.runs += 1;
        plan.put(&self.run.start, &self.run.end)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let server = evaluation.server;
        let txn = evaluation.txn()?;
        evaluation.not_ended(txn)?;
        if evaluation.shortage.is_some() {
            // The individual writes decide which of them fit.
            return Err(error(ErrorKind::DiskFull, Timestamp::ZERO, "a disk is nearly full"));
        }
        // The pass cannot yield.
        server.env.tasks.hand_over();
        let mut keys = Vec::with_capacity(self.run.count as usize);
        let mut locked_since = u64::MAX;
        self.run.try_for_each(|key, write| {
            let write = RunWrite::decode(write).ok_or_else(malformed)?;
            if write.value.is_some_and(|value| value.len() > MAX_VALUE_BYTES) {
                return Err(malformed());
            }
            locked_since = write.lock.map_or(locked_since, |lock| locked_since.min(lock.since));
            keys.push(Bytes::copy_from_slice(key));
            Ok(())
        })?;
        if evaluation.has_spilled {
            evaluation.look_for_spilled(&Vec::from_iter(&keys))?;
        }
        let stored = self.stored(evaluation, txn, &keys, locked_since)?;
        let left = self.write(evaluation, txn, keys.into_iter().zip(stored))?;
        evaluation.batch.prefer_runs();
        Ok(Response { rows: left.finish().packed(), ..Response::default() })
    }
}

impl PutRun {
    /// Reads the state of each key. `locked_since` is the earliest grant of the writes' locks.
    fn stored(
        &self,
        evaluation: &Evaluation<'_>,
        txn: &TxnMeta,
        keys: &[Bytes],
        locked_since: u64,
    ) -> Result<Vec<Stored>, EngineError> {
        let server = evaluation.server;
        let eval = evaluation.eval;
        // Garbage collection may have removed a deletion up to its threshold.
        let bound = server.newest.bound(eval).max(eval.gc_threshold);
        // The versions matter only if one could push a write, fail its lock or be a duplicate.
        let is_above = bound < evaluation.write_ts && bound.raw() <= locked_since;
        let needs_versions = self.is_insert || !is_above;
        let newest = (!needs_versions).then_some((bound, false));
        let mut all: Vec<_> = keys.iter().map(|_| Stored { newest, ..Stored::default() }).collect();
        if needs_versions {
            find_each(&eval.snapshot, Space::Data, keys, |at, stored| {
                all[at].newest = Some(Version::peek(stored)?);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        if evaluation.eval.has_intents {
            let mut bytes = 0;
            find_each(&eval.snapshot, Space::Lock, keys, |at, stored| {
                bytes += stored.len();
                if intent::owner(stored)? != &txn.id[..] {
                    all[at].is_blocked = !server.env.mutation(Mutant::RunOverIntents);
                } else if bytes > OWN_BYTES {
                    all[at].is_blocked = true;
                } else {
                    let own = Intent::decode_stored(Bytes::copy_from_slice(stored))?;
                    all[at].own = Some(Box::new(own));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(all)
    }

    /// Writes the intents, and returns the keys that remain.
    fn write(
        &self,
        evaluation: &mut Evaluation<'_>,
        txn: &TxnMeta,
        mut keys: impl Iterator<Item = (Bytes, Stored)>,
    ) -> Result<RowsBuilder, Stop> {
        let server = evaluation.server;
        let eval = evaluation.eval;
        let start = &self.run.start;
        let end = &self.run.end;
        let is_free = server.locks.has_nothing(start, end);
        let tombstones = RangeTombstones::over(&eval.snapshot, start, end)?;
        evaluation.write_ts = evaluation.write_ts.max(evaluation.above_closed());
        let above = |(ts, reader): (Timestamp, Option<Bytes>)| match reader {
            // All other reads are below this transaction's read.
            Some(reader) if reader == txn.id => ts,
            _ => ts.next(),
        };
        let budget = POINTS_PER_WRITE * self.run.count as usize;
        let read = above(server.reads.bound_of_span(start, end, evaluation.write_ts, budget));
        let is_unread = read <= evaluation.write_ts || server.env.mutation(Mutant::RunUnderReads);
        let clock = evaluation.written_by();
        let template = |ts, ReplacedLocks { locks, held_since }| {
            Template::of(&Intent { locks, held_since, ..Intent::new(txn, ts, clock, 0, None) })
        };
        let mut fresh = template(evaluation.write_ts, ReplacedLocks::default());
        let mut replaced = Vec::new();
        let mut left = RowsBuilder::default();
        evaluation.batch.ops.reserve(self.run.count as usize);
        self.run.try_for_each(|_, write| {
            let ((key, stored), write) =
                keys.next().zip(RunWrite::decode(write)).ok_or_else(malformed)?;
            let erased = tombstones.of(&key).first().map_or(Timestamp::ZERO, |at| at.ts);
            let strength = write_strength(write.value.is_none(), write.lock);
            if stored.is_blocked
                || !is_free && !evaluation.admits(&key, &txn.id, strength)?
                || !self.may_write(evaluation, txn, write, (&stored, erased))
                || stored.own.is_none() && evaluation.may_have_had_rival(&key, txn, write.lock)?
            {
                left.push(&key, &[]);
                return Ok(());
            }
            let newest = stored.newest.map_or(erased, |(ts, _)| ts.max(erased));
            let mut ts = evaluation.write_ts.max(newest.next());
            if !is_unread {
                ts = ts.max(above(server.reads.max_since(&key, ts)));
            }
            let mut locks = ReplacedLocks::default();
            if !is_free || write.lock.is_some() {
                locks = evaluation.replaced_locks(&key, txn, write.lock, stored.own.as_deref())?;
                replaced.push(key.clone());
            }
            if let Some(mut own) = stored.own {
                let old_len = own.stored_len();
                own.replace_locks(locks);
                own.add((write.sequence, write.value.map(Bytes::copy_from_slice)), txn.keep);
                // The response to the first delivery may have been lost.
                ts = ts.max(own.ts());
                intent::put(&mut evaluation.batch, key, &own, Some(old_len));
            } else {
                if !fresh.has(ts, &locks) {
                    fresh = template(ts, locks);
                }
                let intent = fresh.encode(write.sequence, write.value);
                evaluation.batch.put(Space::Lock, key, Bytes::new(), intent);
            }
            evaluation.write_ts = ts;
            evaluation.batch_ts = evaluation.batch_ts.max(ts);
            evaluation.fits()
        })?;
        evaluation.replace_locks(replaced, &txn.id)?;
        Ok(left)
    }

    /// Returns whether a write's lock is intact (PUT-RUN-2) and, for an insert, its key is absent
    /// (PUT-RUN-3). `erased` is the timestamp of the key's newest range tombstone.
    fn may_write(
        &self,
        evaluation: &Evaluation<'_>,
        txn: &TxnMeta,
        write: RunWrite<'_>,
        (stored, erased): (&Stored, Timestamp),
    ) -> bool {
        let is_checked =
            self.is_insert && !evaluation.server.env.mutation(Mutant::RunInsertUnchecked);
        let own = stored.own.as_ref().and_then(|own| own.visible_at(u32::MAX, &txn.ignored));
        if let Some((sequence, value)) = own {
            // That write has checked the lock. With the same number, it is this one.
            return !is_checked || value.is_none() || sequence == write.sequence;
        }
        let has_value = stored.newest.is_some_and(|(ts, has_value)| has_value && ts > erased);
        let changed = stored.newest.map(|(ts, _)| ts.max(erased));
        let is_absent = !has_value && changed.is_none_or(|ts| ts <= evaluation.read_ts);
        // Garbage collection may have removed a deletion.
        let changed = changed.unwrap_or(evaluation.eval.gc_threshold);
        (is_absent || !is_checked) && write.lock.is_none_or(|lock| changed.raw() <= lock.since)
    }
}
