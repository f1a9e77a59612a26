//! Release at proposal: the next writer of a row proceeds before the last commit is durable, so
//! that several commits of the row share a sync.
//!
//! ```text
//!  first    lock ─▶ commit ─▶ appended ───────────────────────────▶ durable ─▶ acknowledged
//!  second   waits for the lock ──└─▶ reads ─▶ commit ─▶ appended ─▶ durable ─▶ acknowledged
//! ```
//!
//! Once a small one-phase commit is in the leader's log, its versions are *provisional*. They are
//! attached to its latches, which it keeps until it is applied. It is the *predecessor* of the
//! requests that pass those latches, and a commit that uses its versions is a *dependent*.
//!
//! - SERVER-PROVISIONAL-1. A commit is released only after every part of it is appended and certain
//!   to apply (CERTAIN-1). It then unlocks the keys that it has written.
//! - SERVER-PROVISIONAL-2. Five kinds of request pass the latches: a small one-phase commit, a
//!   locking read that asks to (`coordinator::provisional`), a refresh that starts at or above the
//!   commit's timestamp, a read with SKIP LOCKED, and a draw (STOCK-3). All others wait until it is
//!   applied, and later requests queue behind them.
//! - SERVER-PROVISIONAL-3. A request that passes takes the provisional version for the key's
//!   newest. A refresh does not need to, because the version is outside its interval.
//! - SERVER-PROVISIONAL-4. A dependent writes each key whose provisional version it uses, on the
//!   predecessor's range and in its term (CERTAIN-2). Its own commit therefore proves theirs.
//! - SERVER-PROVISIONAL-5. A commit that has used a provisional version and writes nothing is
//!   evaluated again after its predecessors are settled.
//! - SERVER-PROVISIONAL-6. SKIP LOCKED uses no provisional version: it skips the row, as locked. It
//!   therefore passes a commit even before that is appended, which may take a sync or a window. If
//!   the commit may be acknowledged already, its client expects the row to be free, so the read
//!   waits until it is applied.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv::ids::RangeId;
use kv::mutant::Mutant;

use super::ServerState;
use super::evaluation::{Conflict, Evaluation, Stop, is_next_writer};
use super::plan::Plan;
use crate::api::{BatchRequest, Commit, LockStrength, Request, RequestKind, WaitPolicy};
use crate::concurrency::{LatchGuard, Passes, Predecessor, ProposedCommit};

/// The most keys of a commit that is released or passes latches. The release runs on the
/// consensus loop.
const MAX_KEYS: usize = 128;

/// Returns whether a commit may be released, and may pass others (SERVER-PROVISIONAL-2).
pub(super) fn is_small(commit: &Commit) -> bool {
    !commit.writes.is_empty() && commit.writes.len() + commit.versions.len() <= MAX_KEYS
}

/// Returns whether a request leaves out every row that another transaction is writing
/// (SERVER-PROVISIONAL-6).
pub(super) fn skips_writers(request: &RequestKind) -> bool {
    let mode = match request {
        RequestKind::Get(get) => get.mode,
        RequestKind::Scan(scan) => scan.mode,
        _ => None,
    };
    mode.is_some_and(|it| {
        it.policy() == WaitPolicy::Skip && it.strength() != LockStrength::KeyShare
    })
}

/// Returns the released commits that a batch has passed. Call before taking its snapshot, which
/// then contains every commit that is missing here.
pub(super) fn predecessors(guards: &[LatchGuard]) -> Vec<Predecessor> {
    guards.first().map_or_else(Vec::new, LatchGuard::predecessors)
}

impl ServerState {
    /// Notes that a part of the commit on these `latches` was appended in `term`, and releases the
    /// commit after its last part (SERVER-PROVISIONAL-1). Returns true if it has, and other
    /// transactions hold or await locks here.
    pub(super) fn part_appended(&self, latches: &LatchGuard, range: RangeId, term: u64) -> bool {
        let Some(commit) = latches.commit().filter(|it| it.note_appended(range, term)) else {
            return false;
        };
        // The transaction does not count as ended yet. If the proposal is lost, its gateway may
        // still commit it, after validating its reads as for any lost lock.
        latches.publish();
        self.unlock_written(commit);
        self.locks.len() > commit.kept_locks
    }

    /// Releases the written keys, unless that is done. A commit can become certain without having
    /// been reported as appended.
    pub(super) fn unlock_written(&self, commit: &ProposedCommit) {
        if !commit.is_unlocked.swap(true, Ordering::AcqRel) {
            let locked = commit.writes.iter().filter(|write| write.is_locked);
            locked.for_each(|write| self.locks.release(&write.key, &commit.txn_id));
        }
    }

    /// Returns whether a request waits for a written key.
    pub(super) fn holds_up_waiters(&self, commit: &ProposedCommit) -> bool {
        commit.writes.iter().any(|write| write.is_locked && self.locks.has_waiters(&write.key))
    }

    /// Returns which released commits a batch need not wait for (SERVER-PROVISIONAL-2).
    pub(super) fn passes(&self, request: &BatchRequest, plan: &Plan) -> Passes {
        let is_refresh = |one: &Request| matches!(one.kind, Some(RequestKind::Refresh(_)));
        let skips = |one: &Request| one.kind.as_ref().is_some_and(skips_writers);
        match (&request.requests[..], plan.refreshes_from) {
            _ if request.takes_provisional && is_next_writer(request) => Passes::All,
            ([Request { kind: Some(RequestKind::Get(_)) }], _)
                if self.env.mutation(Mutant::ReadPassesProposal) =>
            {
                Passes::All
            }
            (all, _) if !plan.writes && all.iter().all(skips) => Passes::Unpublished,
            // A refresh that takes a lock has a write latch.
            (all, Some(from))
                if all.iter().all(is_refresh) && plan.spans.iter().all(|it| !it.write) =>
            {
                match self.env.mutation(Mutant::RefreshPassesProposal) {
                    true => Passes::All,
                    false => Passes::UpTo(from),
                }
            }
            _ => Passes::Nothing,
        }
    }
}

impl Evaluation<'_> {
    /// Returns the keys that predecessors write among those that SKIP LOCKED `reads`
    /// (SERVER-PROVISIONAL-6).
    pub(super) fn committing_keys(
        &self,
        reads: impl Fn(&Bytes) -> bool,
    ) -> Result<Vec<Bytes>, Stop> {
        let mut keys = Vec::new();
        for commit in self.predecessors.iter().map(Predecessor::commit) {
            for write in commit.writes.iter().filter(|write| reads(&write.key)) {
                let is_gone = write.value.is_none() && commit.ts <= self.read_ts;
                if !is_gone && self.server.ended.has(&commit.txn_id) {
                    return Err(Stop::Conflict(Conflict::Unapplied(write.key.clone())));
                }
                keys.push(write.key.clone());
            }
        }
        keys.retain(|_| !self.server.env.mutation(Mutant::CommittingRowUnskipped));
        Ok(keys)
    }
}
