//! One-phase commits that carry their checks: the refreshes of their reads, and the locks that they
//! must take again. The leaseholder runs these in the gateway's place, so a commit is one call even
//! if its timestamp is pushed.
//!
//! The checks are batches of their own. Under the commit's latches they would block their keys for a
//! round of consensus, so that the inserts under one parent row ran one after another.
//!
//! - CHECKED-COMMIT-1. The commit has a timestamp at which all its checks have passed. They are in
//!   the timestamp cache by then, so no later write can invalidate them.
//! - CHECKED-COMMIT-2. A failed check gives the commit up. Another delivery may have committed, and
//!   the check then fails on the transaction's own writes.
//! - CHECKED-COMMIT-3. A FOR KEY SHARE lock that was held throughout needs no batch (REFRESH-1). The
//!   commit confirms that after its lease check, so that no other leaseholder has had the key.

use std::sync::Arc;
use std::time::Duration;

use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::rpc::RangeError;
use smallvec::SmallVec;

use super::evaluation::{Evaluation, Stop};
use super::wait::alone;
use super::{Attempt, ServerState};
use crate::api::{
    BatchError, BatchRequest, Commit, LockStrength, Refresh, Request, RequestKind, Response,
    TxnMeta,
};

/// After so many pushes, or after so long, the gateway decides how to go on.
const MAX_PUSHES: u32 = 3;
const MAX_TIME: Duration = Duration::from_millis(250);

/// The progress of a commit's checks.
pub(super) struct Checks<'c> {
    pub(super) commit: &'c Commit,
    /// The timestamp at which they last passed.
    passed_at: Option<Timestamp>,
    /// Those that rest on CHECKED-COMMIT-3.
    held: SmallVec<[&'c Refresh; 4]>,
    /// One of those has failed, so every check needs a batch.
    has_lost_lock: bool,
    pushes: u32,
}

/// Returns the transaction as it commits at `ts`.
fn at(txn: &TxnMeta, ts: Timestamp) -> TxnMeta {
    TxnMeta { read_ts: ts.raw(), write_ts: ts.raw(), ..txn.clone() }
}

impl<'c> Checks<'c> {
    pub(super) fn new(commit: &'c Commit) -> Self {
        Checks { commit, passed_at: None, held: SmallVec::new(), has_lost_lock: false, pushes: 0 }
    }

    /// Returns whether the leaseholder may move a commit that was pushed.
    pub(super) fn follow_push(&mut self, server: &ServerState, attempt: &Attempt) -> bool {
        self.pushes += 1;
        !self.commit.checks.is_empty()
            && self.pushes <= MAX_PUSHES
            && server.env.clock.monotonic() < attempt.began + MAX_TIME
    }

    /// Enforces CHECKED-COMMIT-3 in the evaluation of the commit, whose timestamp is final.
    pub(super) fn confirm_held(&mut self, evaluation: &Evaluation<'_>) -> Result<(), Stop> {
        let commit = self.commit;
        let server = evaluation.server;
        let ts = evaluation.write_ts;
        for check in &self.held {
            let key = &check.span.start;
            if !evaluation.eval.descriptor.contains_key(key) || !server.holds(commit, check) {
                self.has_lost_lock = true;
                self.passed_at = None;
                return Err(Stop::Unchecked);
            }
            // Let the simulator check the equivalent batch.
            if server.env.tasks.observer().is_some()
                && commit.position_of(key).is_none()
                && let (Some(server), Some(passed_at)) = (server.own.upgrade(), self.passed_at)
            {
                let txn = Some(at(&commit.txn, passed_at));
                let batch = alone(txn, RequestKind::Refresh((*check).clone()));
                let times = (evaluation.now, passed_at);
                let answers = [Response::default()];
                server.report_evaluation(evaluation.eval, &batch, times, Ok(&answers));
            }
        }
        // CHECKED-COMMIT-1. Some mutants break it, and the simulator must find out by itself.
        debug_assert!(
            server.env.mutant.is_some()
                || commit.checks.is_empty()
                || commit.can_forward
                || self.passed_at == Some(ts)
        );
        Ok(())
    }
}

impl ServerState {
    /// Moves a commit's reads to its write timestamp, by running its checks there. Returns the
    /// first that fails.
    pub(super) async fn run_checks(
        self: &Arc<Self>,
        range: RangeId,
        checks: &mut Checks<'_>,
        attempt: &mut Attempt,
    ) -> Result<Option<BatchError>, RangeError> {
        let commit = checks.commit;
        let ts = attempt.write_ts;
        if commit.checks.is_empty() || checks.passed_at == Some(ts) {
            return Ok(None);
        }
        attempt.read_ts = ts;
        if checks.passed_at.is_some() && self.env.mutation(Mutant::PushedCommitUnchecked) {
            return Ok(None);
        }
        checks.held.clear();
        let mut locks = Vec::new();
        let mut reads = Vec::new();
        for check in &commit.checks {
            let request = || Request { kind: Some(RequestKind::Refresh(check.clone())) };
            match check.lock {
                Some(_) if !checks.has_lost_lock && self.keep_held(commit, check, ts) => {
                    checks.held.push(check);
                }
                Some(_) => locks.push(request()),
                None if check.from_ts < ts.raw() => reads.push(request()),
                None => {}
            }
        }
        // Apart from the locks, the reads can pass an earlier commit (SERVER-PROVISIONAL-2).
        for (requests, are_locks) in [(locks, true), (reads, false)] {
            if requests.is_empty() {
                continue;
            }
            let txn = Some(at(&commit.txn, ts));
            let may_pass = !are_locks;
            let batch = BatchRequest { txn, requests, may_pass, ..BatchRequest::default() };
            if let Some(error) = self.run_boxed(range, &batch).await?.error {
                return Ok(Some(if are_locks { error.for_lost_lock() } else { error }));
            }
        }
        checks.passed_at = Some(ts);
        Ok(None)
    }

    /// Returns whether a check is for a FOR KEY SHARE lock that the table has had since its grant.
    fn holds(&self, commit: &Commit, check: &Refresh) -> bool {
        let strength = LockStrength::KeyShare;
        let since = Timestamp::from_raw(check.from_ts);
        check.lock.is_some_and(|lock| lock.strength() == strength && !lock.replicated)
            && check.fenced_at == 0
            && self.locks.is_held_since(&check.span.start, &commit.txn.id, strength, since)
    }

    /// Passes the check of a lock that is held. A later removal of the key must land above `ts`:
    /// above the commit's own version, or else above a read, which takes no latch (FAST-READ-1).
    fn keep_held(&self, commit: &Commit, check: &Refresh, ts: Timestamp) -> bool {
        let key = &check.span.start;
        if !self.holds(commit, check) {
            return false;
        }
        commit.position_of(key).is_some() || {
            self.reads.add_key(key, ts, Some(&commit.txn.id));
            !self.latches.is_written(key)
        }
    }
}
