//! Drives a merge on the node that holds both leases. See `range::merge` for the rules.
//!
//! ```text
//!  replicas caught up ── prepare ── right: revoke, drain, latch ── freeze ── commit
//!                           └────── any later leaseholder resumes from the applied state
//! ```
//!
//! - STORE-MERGES-1. The next step depends only on both ranges' applied state, so any leaseholder
//!   of the left range can resume or restart the merge.
//! - STORE-MERGES-2. If a merge is prepared and this node has a valid, unrevoked lease on the right
//!   range, no freeze is in flight. A freeze with an unknown outcome leaves the lease revoked until
//!   it expires.
//! - STORE-MERGES-3. The right range stays latched until the merge applies. Waiters are then
//!   redirected to the left range.
//!
//! HAZARD: a quiesced range's lease outlasts its logged expiration. The range must wake before
//! freezing, because the log cannot be updated afterwards.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use crate::env::Event;
use crate::ids::RangeId;
use crate::mutant::Mutant;
use crate::placement::merges::{INITIAL_RANGES, are_small};
use crate::range::bootstrap::META_RANGE;
use crate::range::command::{
    Command, CommandKind, CommitMerge, Freeze, PrepareMerge, RollbackMerge,
};
use crate::range::descriptor::{RangeDescriptor, Replica};
use crate::range::merge::{Frozen, MergeSource, Merging};
use crate::range::rejection::Rejection;
use crate::rpc::{RangeError, RangeErrorReason, RequestBody, ResponseBody, RpcRequest};
use crate::store::core::Input;
use crate::store::handle::StoreHandle;
use crate::store::lease_transfer::{Revoked, STEP_TIMEOUT};
use crate::store::proposal::{Proposal, ProposalResult, Waiter};
use crate::store::shared::{Published, Shared, SharedRef};

/// Time limit per call. The next call resumes unfinished work.
const MERGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for replicas to catch up.
const CATCHING_UP: Duration = Duration::from_secs(1);
/// Polling interval.
const PAUSE: Duration = Duration::from_millis(20);

/// Why a merge did not complete.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum MergeError {
    /// This node is not the leaseholder.
    #[error("the range is not served here")]
    NotHere,
    /// The right range's lease must be transferred here first.
    #[error("its neighbour {} is served elsewhere", .0.id())]
    Served(RangeDescriptor),
    /// The neighbour's replicas have to come to the range's stores first.
    #[error("its neighbour has its replicas elsewhere")]
    Placed,
    /// There is no eligible right neighbour.
    #[error("it has no right neighbour eligible for merging")]
    Never,
    /// A possibly temporary obstacle.
    #[error("{0}")]
    Later(&'static str),
}

/// Marks a merge as running on this node until dropped.
struct Turn {
    shared: SharedRef,
    range: RangeId,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.shared.merges().remove(&self.range);
    }
}

impl Shared {
    fn merges(&self) -> std::sync::MutexGuard<'_, std::collections::BTreeSet<RangeId>> {
        self.merges.lock().expect("lock poisoned")
    }
}

/// Why the right side is not frozen.
enum FreezeError {
    /// The attempt definitely failed.
    Never(&'static str),
    /// The outcome is not yet known.
    Unknown,
}

impl StoreHandle {
    /// Merges `range` with its right neighbour, or resumes an unfinished merge. Requires both
    /// leases. Returns the resulting descriptor.
    pub async fn merge(&self, range: RangeId) -> Result<RangeDescriptor, MergeError> {
        // Only one task may drive a range's merge: a second could roll back while the first is
        // freezing.
        if !self.shared.merges().insert(range) {
            return Err(MergeError::Later("it is being merged already"));
        }
        let _turn = Turn { shared: self.shared.clone(), range };
        let left = self.held_now(range).ok_or(MergeError::NotHere)?;
        let known = match left.merging {
            Some(_) => None,
            None => Some(self.prepare(&left).await?),
        };
        self.drive_merge(range, known).await
    }

    /// Returns the locally leased ranges in `among` that have a prepared merge.
    pub(crate) fn unfinished_merges(&self, among: &[Arc<Published>]) -> Vec<RangeId> {
        let is_open = |shown: &&Published| matches!(shown.merging, Some(Merging::Takes(_)));
        self.held_with_keys(among).filter(is_open).map(|shown| shown.descriptor.id()).collect()
    }

    fn held_now(&self, range: RangeId) -> Option<Arc<Published>> {
        let shown = self.shared.published(range)?;
        self.usable_lease(&shown, self.env.clock.now())?;
        Some(shown)
    }

    /// Prepares the left range. Returns the lease index that all right replicas have applied
    /// (MERGE-1 and MERGE-2).
    async fn prepare(&self, left: &Published) -> Result<u64, MergeError> {
        let right = self.shared.table().beginning_at(&left.descriptor.end).cloned();
        let right = right.ok_or(MergeError::Placed)?;
        if left.descriptor.id() == META_RANGE || INITIAL_RANGES.contains(&right.descriptor.id()) {
            return Err(MergeError::Never);
        }
        match left.descriptor.may_take(&right.descriptor) {
            Ok(()) => {}
            Err(Rejection::Members) => return Err(MergeError::Placed),
            Err(_) => return Err(MergeError::Never),
        }
        if right.merging.is_some() {
            return Err(MergeError::Later("its neighbour is already merging"));
        }
        let elsewhere = || MergeError::Served((*right.descriptor).clone());
        let lease = self.usable_lease(&right, self.env.clock.now()).ok_or_else(elsewhere)?;
        let observer = self.shared.observer().ok_or(MergeError::Later("the store is stopping"))?;
        if !observer.may_merge([&left.descriptor, &right.descriptor]).await {
            return Err(MergeError::Later(
                "a protection from garbage collection may cover one side",
            ));
        }
        // A frozen range cannot log its lease's true end, so log it now
        // (STORE-LIVENESS-4).
        let right = self.with_logged_expiration(right).await?;
        // Check both ranges before preparing. A prepared merge blocks splits and membership
        // changes, including the replacement of a dead replica.
        if !self.await_all_durable(&left.descriptor, 0).await {
            return Err(MergeError::Later("one of its replicas does not answer"));
        }
        if !self.await_all_durable(&right.descriptor, right.applied_index).await {
            return Err(MergeError::Later("one of its neighbour's replicas is behind"));
        }
        let takes = MergeSource { right: (*right.descriptor).clone(), sequence: lease.sequence };
        let generation = left.descriptor.generation;
        let prepare = CommandKind::PrepareMerge(PrepareMerge { takes, generation });
        let prepared = self.propose_command(left.descriptor.id(), prepare).await;
        prepared.map_err(|_| MergeError::Later("the range has changed"))?;
        Ok(right.lease_index)
    }

    /// Proposes a no-op if needed, to record the lease's full expiration in the log.
    async fn with_logged_expiration(
        &self,
        right: Arc<Published>,
    ) -> Result<Arc<Published>, MergeError> {
        if right.is_plain() {
            return Ok(right);
        }
        let range = right.descriptor.id();
        let later = "its neighbour's lease is not extended";
        let done = self.propose_command(range, CommandKind::SetGcThreshold(0)).await;
        done.map_err(|_| MergeError::Later(later))?;
        let right = self.shared.published(range).ok_or(MergeError::Placed)?;
        if right.is_plain() { Ok(right) } else { Err(MergeError::Later(later)) }
    }

    /// Waits briefly for all members to apply `index` durably. Returns whether they did.
    async fn await_all_durable(&self, range: &RangeDescriptor, index: u64) -> bool {
        if self.env.mutation(Mutant::MergeWithoutAll) {
            return true;
        }
        let deadline = self.env.clock.monotonic() + CATCHING_UP;
        let members = range.replicas.iter();
        let all =
            members.map(|member| self.await_member_durable(range.id(), member, index, deadline));
        join_all(all).await.into_iter().all(|has| has)
    }

    async fn await_member_durable(
        &self,
        range: RangeId,
        member: &Replica,
        index: u64,
        deadline: Duration,
    ) -> bool {
        let clock = &self.env.clock;
        loop {
            let left = deadline.saturating_sub(clock.monotonic());
            match clock.timeout(left, self.durable_at(range, member)).await {
                Some(Some(durable)) if durable >= index => return true,
                None => return false,
                _ if clock.monotonic() >= deadline => return false,
                _ => clock.sleep(PAUSE).await,
            }
        }
    }

    async fn durable_at(&self, range: RangeId, member: &Replica) -> Option<u64> {
        if member.node() == self.env.node_id {
            return self.make_durable(range).await.ok();
        }
        let body = Some(RequestBody::MakeDurable(range.0));
        match self.env.transport.call(member.node(), RpcRequest { body }).await.ok()?.body {
            Some(ResponseBody::Durable(index)) => Some(index),
            _ => None,
        }
    }

    /// Syncs the engine and returns the range's durable applied index.
    pub async fn make_durable(&self, range: RangeId) -> Result<u64, RangeError> {
        let Some(shown) = self.shared.published(range) else { return Err(self.not_holder(range)) };
        self.shared.synced().await;
        // A merge would spread the damage to the neighbour.
        match self.shared.failure.get().is_some() || self.shared.is_damaged(&shown.descriptor) {
            false => Ok(shown.applied_index),
            true => Err(self.refuse(range, Some(&shown), RangeErrorReason::Unavailable)),
        }
    }

    /// Continues a prepared merge. All right replicas have applied lease index `known`.
    async fn drive_merge(
        &self,
        range: RangeId,
        known: Option<u64>,
    ) -> Result<RangeDescriptor, MergeError> {
        let deadline = self.env.clock.monotonic() + MERGE_TIMEOUT;
        // Keep the right range latched until the merge applies (STORE-MERGES-3).
        let mut _latched = None;
        loop {
            let left = self.held_now(range).ok_or(MergeError::NotHere)?;
            // The merge has committed or rolled back.
            let Some(Merging::Takes(takes)) = &left.merging else {
                return Ok((*left.descriptor).clone());
            };
            let right = self.shared.published(takes.right.id());
            match right.as_ref().map(|right| (right, &right.merging)) {
                Some((right, Some(Merging::Frozen(_))))
                    if self.is_elsewhere(right)
                        && self.env.mutation(Mutant::FrozenMergeRolledBack) =>
                {
                    self.roll_back(range, takes).await;
                }
                // Freezing is final, so the only way to serve these keys again is to commit
                // (MERGE-3).
                Some((right, Some(Merging::Frozen(frozen)))) => {
                    self.commit(&left, right, *frozen).await?;
                }
                // The freeze can never apply, which makes the rollback safe (MERGE-4).
                Some((right, _)) if takes.is_void(&right.descriptor, right.lease.as_ref()) => {
                    self.roll_back(range, takes).await;
                    return Err(MergeError::Later("its neighbour has changed"));
                }
                Some((right, _)) if self.is_elsewhere(right) => {
                    // Transferring the lease here changes its sequence and voids this merge
                    // (MERGE-4).
                    return Err(MergeError::Served((*right.descriptor).clone()));
                }
                Some((right, _)) => match self.freeze(range, takes, right, known).await {
                    Ok(held) => _latched = Some(held),
                    Err(FreezeError::Never(why)) => {
                        self.roll_back(range, takes).await;
                        return Err(MergeError::Later(why));
                    }
                    // The freeze may still apply, so a rollback could leave the right range frozen
                    // forever.
                    Err(FreezeError::Unknown) => self.env.clock.sleep(PAUSE).await,
                },
                // The local right replica is about to be published.
                None => self.env.clock.sleep(PAUSE).await,
            }
            if self.env.clock.monotonic() >= deadline {
                return Err(MergeError::Later("the merge timed out"));
            }
        }
    }

    /// Returns true if the lease has another holder. On a quiesced range, only the holder knows its
    /// end.
    fn is_elsewhere(&self, shown: &Published) -> bool {
        shown.lease.as_ref().is_some_and(|lease| !lease.is_held_by(self.holder))
    }

    async fn roll_back(&self, range: RangeId, takes: &MergeSource) {
        let right_id = takes.right.range_id;
        let kind = CommandKind::RollbackMerge(RollbackMerge { right_id });
        // A later attempt retries on failure.
        let _ = self.propose_command(range, kind).await;
    }

    /// Stops serving the right range, freezes it and returns its latch guard (STORE-MERGES-2;
    /// MERGE-2 and MERGE-3).
    async fn freeze(
        &self,
        into: RangeId,
        takes: &MergeSource,
        right: &Published,
        known: Option<u64>,
    ) -> Result<Box<dyn Send>, FreezeError> {
        let range = right.descriptor.id();
        let sequence = takes.sequence;
        // An earlier freeze may still be in flight, so this is no definite failure
        // (STORE-MERGES-2).
        if self.usable_lease(right, self.env.clock.now()).is_none()
            || !right.tracker.revoke(sequence)
        {
            return Err(FreezeError::Unknown);
        }
        let tracker = right.tracker.clone();
        let mut revoked = Revoked { tracker: tracker.clone(), sequence, restores: true };
        let observer = self.shared.observer().ok_or(FreezeError::Never("the store is stopping"))?;
        let quiet = async {
            tracker.drained().await;
            self.env.observe(|| Event::Drained(range));
            observer.prepare_transfer(&right.descriptor).await
        };
        let served = self.env.clock.timeout(STEP_TIMEOUT, quiet).await;
        let served = served.ok_or(FreezeError::Never("its neighbour is busy"))?;
        let now = self.shared.published(range).ok_or(FreezeError::Unknown)?;
        // Commands have applied since the replicas were last checked, or the merge was resumed.
        // Check again now that no more can start (MERGE-2).
        if known != Some(now.lease_index)
            && !self.await_all_durable(&now.descriptor, now.applied_index).await
        {
            return Err(FreezeError::Never("one of its neighbour's replicas is behind"));
        }
        let frozen = Frozen { into: into.0, lease_index: now.lease_index };
        let kind = CommandKind::Freeze(Freeze { frozen, generation: takes.right.generation });
        let command = Command { lease_sequence: sequence, kind: Some(kind), ..Command::default() };
        let (waiter, result) = Waiter::new(None);
        let proposal = Proposal::of_store(range, command, waiter);
        if self.inputs.try_send(Input::Propose(proposal)).is_err() {
            return Err(FreezeError::Never("proposal queue is full"));
        }
        self.take_turn();
        // From here the freeze may apply, so the lease stays revoked unless it definitely fails
        // (STORE-MERGES-2).
        revoked.restores = false;
        match self.env.clock.timeout(STEP_TIMEOUT, result).await {
            Some(Ok(ProposalResult::Applied(_))) => Ok(served.held),
            Some(Ok(
                ProposalResult::Rejected(_)
                | ProposalResult::Superseded
                | ProposalResult::Overloaded,
            )) => {
                revoked.restores = true;
                Err(FreezeError::Never("its neighbour is in use"))
            }
            Some(Err(_)) | None => Err(FreezeError::Unknown),
        }
    }

    /// Commits the merge, preserving the frozen range's read guarantees (MERGE-5).
    async fn commit(
        &self,
        left: &Published,
        right: &Published,
        frozen: Frozen,
    ) -> Result<(), MergeError> {
        let clock = &self.env.clock;
        let lease = right.lease.clone().unwrap_or_default();
        if !lease.is_held_by(self.holder) {
            // Another leaseholder may have served until the lease's end.
            let end = right.lease_end();
            while clock.now() < end {
                clock.sleep(PAUSE).await;
            }
        }
        // In-flight writes to the left range may be below the right's closed timestamp.
        while left.tracker.close(right.closed_ts) < right.closed_ts {
            clock.sleep(PAUSE).await;
            self.held_now(left.descriptor.id()).ok_or(MergeError::NotHere)?;
        }
        let mut commit = CommitMerge {
            right_id: right.descriptor.range_id,
            lease_index: frozen.lease_index,
            lease_start: clock.now().raw(),
            lease_end: right.lease_end().raw(),
            closed_ts: right.closed_ts.raw(),
        };
        if self.env.mutation(Mutant::MergeKeepsLease) {
            commit.lease_start = 0;
            commit.lease_end = 0;
        }
        let kind = CommandKind::CommitMerge(commit);
        // The next iteration observes the outcome.
        if self.propose_command(left.descriptor.id(), kind).await.is_err() {
            clock.sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// Two neighbours that could be one range.
pub(crate) struct Pair {
    /// The left range.
    pub(crate) left: RangeId,
    /// Local request counts of both ranges since the store was opened.
    pub(crate) asked: [(RangeId, u64); 2],
    /// The right range, if this node does not hold its lease.
    pub(crate) elsewhere: Option<Arc<RangeDescriptor>>,
}

impl StoreHandle {
    /// Returns merge candidates whose left range is leased here: small neighbours with the same
    /// zone configuration and no unexpired manual split.
    pub(crate) fn small_pairs(&self, now_ms: u64) -> Vec<Pair> {
        let Some(rules) = self.shared.zone_configs() else { return Vec::new() };
        let is_small = |left: &Published, right: &Published| {
            let size = left.size.total().saturating_add(right.size.total());
            // Sizes are estimates after a split, and could make a large range look small.
            left.is_counted
                && right.is_counted
                && are_small((&left.descriptor, &right.descriptor), size, &rules, now_ms)
        };
        let shown: Vec<_> = self.shared.table().by_key().cloned().collect();
        let neighbours = shown.windows(2).map(|pair| (&pair[0], &pair[1]));
        let pairs = neighbours.filter(|(left, right)| {
            left.descriptor.end == right.descriptor.start && is_small(left, right)
        });
        let now = self.env.clock.now();
        let held = pairs.filter(|(left, _)| self.usable_lease(left, now).is_some());
        held.map(|(left, right)| {
            let asked = [left, right].map(|side| (side.descriptor.id(), side.tracker.begun()));
            let is_here = self.usable_lease(right, now).is_some();
            let elsewhere = (!is_here).then(|| right.descriptor.clone());
            Pair { left: left.descriptor.id(), asked, elsewhere }
        })
        .collect()
    }
}
