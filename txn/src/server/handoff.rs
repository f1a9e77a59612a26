//! Lock handoff: on a busy range, a committed transaction's key goes to its next writer before the
//! intent is resolved. The waiter saves a round of consensus, and the resolution needs no Raft entry
//! of its own.
//!
//! ```text
//!  committed ─▶ lock released ─▶ next writer locks the key ─▶ its write resolves the intent,
//!                                and reads the intent         unless another write has
//! ```
//!
//! The owner's resolution releases the lock when it is deferred ([`super::deferred`]).
//!
//! Any other request that needs the key finds the intent again, and resolves it as usual.
//!
//! - HANDOFF-1. Only a transaction whose record is committed hands off a key, or a recovery could
//!   miss the intent. It must have rolled back no write and hold no replicated lock there, because
//!   a resolution has more to do for those.
//! - HANDOFF-2. The locking read takes the intent for the key's newest version.
//! - HANDOFF-3. A write that replaces the intent also commits it, in the same command. The owner's
//!   own resolution then finds nothing to do.
//!
//! That command changes one stored key twice: it removes and writes the intent, or writes two
//! versions. The later operation wins, and the range's size counts both steps.

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::version::Gate;

use super::ServerState;
use super::evaluation::{Evaluation, Stop, is_next_writer};
use crate::api::{BatchRequest, Put, RequestKind, TxnMeta};
use crate::concurrency::Holder;
use crate::mvcc::{self, Finished, Intent, Outcome, Owners, Reader, Uncertainty, Version, intent};
use crate::observer::{self, TxnEvent};

/// The most intents that one batch of writes resolves.
const MAX_RESOLVED: usize = 32;
/// A key with larger values is resolved apart, so that a single write always fits in its command.
const MAX_VALUE_BYTES: usize = 16 << 10;

impl ServerState {
    /// Returns whether a batch is a locking read that can take a handoff.
    pub(super) fn takes_handoff(&self, range: RangeId, request: &BatchRequest) -> bool {
        is_next_writer(request)
            && self.deferred.is_busy(range, self.env.clock.monotonic())
            && self.env.version.is_active(Gate::DeferredCleanup)
    }

    /// Returns a transaction's outcome, if that is known and allows a handoff of `key` (HANDOFF-1).
    fn outcome_for_handoff(&self, id: &Bytes, key: &Bytes, owners: &Owners) -> Option<Finished> {
        let finished = owners.finished.get(id).cloned().or_else(|| self.finished.recall(id))?;
        let is_plain = finished.commit_ts.is_some() && finished.ignored.is_empty();
        (is_plain && !self.locks.is_replicated(key, id)).then_some(finished)
    }

    /// Releases the locks of those `holders` that can hand off the key. Returns whether any can.
    pub(super) fn hand_off(&self, key: &Bytes, holders: &[Holder], owners: &Owners) -> bool {
        let mut has_released = false;
        for holder in holders {
            if self.outcome_for_handoff(&holder.txn.id, key, owners).is_some() {
                self.locks.release(key, &holder.txn.id);
                has_released = true;
            }
        }
        has_released
    }
}

impl Evaluation<'_> {
    /// Repeats a locking read whose `outcome` is a conflict with an intent that is handed off
    /// (HANDOFF-2).
    pub(super) fn read_handed_off(&self, txn: &TxnMeta, outcome: Outcome) -> Result<Outcome, Stop> {
        if self.dependency.takes_handoff
            && let [(key, intent)] = &outcome.conflicts[..]
            && let Some(finished) =
                self.server.outcome_for_handoff(&intent.txn.id, key, self.owners)
        {
            let mut owners = Owners::default();
            let is_stale = self.server.env.mutation(Mutant::HandoffReadsStale);
            let finished = if is_stale { Finished::default() } else { finished };
            owners.finished.insert(intent.txn.id.clone(), finished);
            // Only a plain reader interprets intents. With unlimited uncertainty, it must advance to
            // the newest version like a locking one.
            let uncertainty =
                Uncertainty { global_limit: Timestamp::MAX, local_limit: Timestamp::MAX };
            let reader = Reader { owners: &owners, uncertainty, ..self.reader(txn, None) };
            return Ok(reader.get(key)?);
        }
        Ok(outcome)
    }

    /// Commits another transaction's intent, `found`, if its key was handed off to this write
    /// (HANDOFF-3). Returns the resulting version, which supersedes `newest`.
    pub(super) fn commit_handed_off(
        &mut self,
        (txn, put): (&TxnMeta, &Put),
        found: &Intent,
        newest: Option<&Version>,
    ) -> Option<Version> {
        let (server, key) = (self.server, &put.key);
        // The snapshot does not show what an earlier write of this batch has resolved.
        if let Some((_, version)) =
            self.dependency.handed_off.iter().find(|(earlier, _)| earlier == key)
        {
            return Some(version.clone());
        }
        if self.dependency.handed_off.len() == MAX_RESOLVED
            || !server.locks.is_held_by(key, &txn.id)
        {
            return None;
        }
        let outcome = server.outcome_for_handoff(&found.txn.id, key, self.owners);
        let version = outcome?.version_of(found)?;
        let values =
            [put.value.as_ref(), version.value.as_ref(), newest.and_then(|it| it.value.as_ref())];
        // For the same reason, a read in this batch would miss the version.
        let only_writes = self.request.requests.iter().all(|one| {
            matches!(
                one.kind,
                Some(RequestKind::Put(_) | RequestKind::Stage(_) | RequestKind::EndTxn(_))
            )
        });
        if !only_writes || values.into_iter().flatten().any(|it| it.len() > MAX_VALUE_BYTES) {
            return None;
        }
        if !server.env.mutation(Mutant::HandoffDropsWrite) {
            mvcc::put_version_over(&mut self.batch, key.clone(), &version, newest);
        }
        intent::remove(&mut self.batch, key.clone(), found);
        observer::report(&server.env, || TxnEvent::HandedOff);
        self.dependency.handed_off.push((key.clone(), version.clone()));
        Some(version)
    }
}
