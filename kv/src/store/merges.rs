//! Makes one range of two neighbours, on the node that holds the leases of both. The rules are those of `range::merge`.
//!
//! ```text
//!  all have all ── prepared ── right side: revoked, drained, latched ── frozen ── committed
//!                     └─────────── whoever finds a range here that was left behind goes on from what is a fact by now
//! ```
//!
//! - J1. What comes next follows from both ranges as they are applied here, and from nothing that this process remembers. So whoever has the
//!   left side's lease can go on, or begin anew.
//! - J2. While the left side has a merge under way and the right side's lease is good here and not revoked, no freeze is on its way: one of
//!   unknown outcome leaves the lease revoked, and that ends.
//! - J3. The right side's keys stay latched until the left side has them: whoever waits for them is sent there.
//!
//! HAZARD: a range that sleeps has a lease that reaches beyond what its log says. It is woken before it is frozen, for nothing could be
//! done about that afterwards.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use crate::env::Event;
use crate::ids::RangeId;
use crate::mutant::Mutant;
use crate::range::bootstrap::{FIRST_DATA_RANGE, META_RANGE, SYSTEM_RANGE};
use crate::range::command::{
    Command, CommandKind, CommitMerge, Freeze, PrepareMerge, RollbackMerge,
};
use crate::range::descriptor::{RangeDescriptor, Replica};
use crate::range::merge::{Frozen, Merging, Takes};
use crate::range::rejection::Rejection;
use crate::rpc::{Refusal, RefusalReason, RequestBody, ResponseBody, RpcRequest};
use crate::store::core::Input;
use crate::store::hand_over::{Revoked, STEP_TIMEOUT};
use crate::store::handle::StoreHandle;
use crate::store::proposal::{Proposal, ProposalResult, Waiter};
use crate::store::shared::{Published, Shared, SharedRef};

/// How long one call goes on. What it leaves behind is found by the next one.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long the members have to get what they lack.
const CATCHING_UP: Duration = Duration::from_secs(1);
/// The ranges of a cluster's first day never become a part of what is before them: keys of meta, system and data stay apart.
const FOUNDERS: [RangeId; 3] = [META_RANGE, SYSTEM_RANGE, FIRST_DATA_RANGE];
/// Two ranges are small that have this part of what one may have.
const SMALL: u64 = 4;
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(20);

/// Why two ranges are two still.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum Apart {
    /// Ask whoever holds the range.
    #[error("the range is not served here")]
    NotHere,
    /// The neighbour is served by another node: its lease has to come here first.
    #[error("its neighbour {} is served elsewhere", .0.id())]
    Served(RangeDescriptor),
    /// The neighbour's replicas have to come to the range's stores first.
    #[error("its neighbour has its replicas elsewhere")]
    Placed,
    /// There is none, or none that could be taken.
    #[error("it has no right neighbour that could become a part of it")]
    Never,
    /// Something is in the way, and may not be for long.
    #[error("{0}")]
    Later(&'static str),
}

/// This node is making one range of two. Over when it is dropped.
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
        self.merges.lock().expect("no panic while merges are held")
    }
}

/// Why the right side is not frozen.
enum Thawed {
    /// Nor will it be by what was tried.
    Never(&'static str),
    /// Time will tell.
    Unknown,
}

impl StoreHandle {
    /// The range that this node holds takes its right neighbour, which this node holds, too. Says what it is then. What somebody has left
    /// behind is brought to its end first.
    pub(crate) async fn merge(&self, range: RangeId) -> Result<RangeDescriptor, Apart> {
        if !self.shared.merges().insert(range) {
            return Err(Apart::Later("it is being merged already"));
        }
        let _turn = Turn { shared: self.shared.clone(), range };
        let left = self.held_now(range).ok_or(Apart::NotHere)?;
        let known = match left.merging {
            Some(_) => None,
            None => Some(self.prepare(&left).await?),
        };
        self.carry_on(range, known).await
    }

    /// Those of these ranges that this node holds and that are to take their neighbours, whoever began that.
    pub(crate) fn unfinished_merges(&self, among: &[Arc<Published>]) -> Vec<RangeId> {
        let is_open = |shown: &&Published| matches!(shown.merging, Some(Merging::Takes(_)));
        self.held_with_keys(among).filter(is_open).map(|shown| shown.descriptor.id()).collect()
    }

    fn held_now(&self, range: RangeId) -> Option<Arc<Published>> {
        let shown = self.shared.published(range)?;
        self.usable_lease(&shown, self.env.clock.now())?;
        Some(shown)
    }

    /// From here on the left side is as it has to be. Says through which lease index all replicas have the right side. By M1 and
    /// M2 of `range::merge`.
    async fn prepare(&self, left: &Published) -> Result<u64, Apart> {
        let right = self.shared.table().beginning_at(&left.descriptor.end).cloned();
        let right = right.ok_or(Apart::Placed)?;
        if left.descriptor.id() == META_RANGE || FOUNDERS.contains(&right.descriptor.id()) {
            return Err(Apart::Never);
        }
        match left.descriptor.may_take(&right.descriptor) {
            Ok(()) => {}
            Err(Rejection::Members) => return Err(Apart::Placed),
            Err(_) => return Err(Apart::Never),
        }
        if right.merging.is_some() {
            return Err(Apart::Later("its neighbour takes another range"));
        }
        let elsewhere = || Apart::Served((*right.descriptor).clone());
        let lease = self.usable_lease(&right, self.env.clock.now()).ok_or_else(elsewhere)?;
        let right = self.made_plain(right).await?;
        if !self.all_have(&left.descriptor, 0).await {
            return Err(Apart::Later("one of its replicas does not answer"));
        }
        if !self.all_have(&right.descriptor, right.applied_index).await {
            return Err(Apart::Later("one of its neighbour's replicas lacks something"));
        }
        let takes = Takes { right: (*right.descriptor).clone(), sequence: lease.sequence };
        let generation = left.descriptor.generation;
        let prepare = CommandKind::PrepareMerge(PrepareMerge { takes, generation });
        let prepared = self.propose_command(left.descriptor.id(), prepare).await;
        prepared.map_err(|_| Apart::Later("the range has changed"))?;
        Ok(right.lease_index)
    }

    /// The range when its lease is one that lies in its log: a command that does nothing sees to that.
    async fn made_plain(&self, right: Arc<Published>) -> Result<Arc<Published>, Apart> {
        if right.is_plain() {
            return Ok(right);
        }
        let (range, later) = (right.descriptor.id(), "its neighbour's lease is not extended");
        let done = self.propose_command(range, CommandKind::SetFloor(0)).await;
        done.map_err(|_| Apart::Later(later))?;
        let right = self.shared.published(range).ok_or(Apart::Placed)?;
        if right.is_plain() { Ok(right) } else { Err(Apart::Later(later)) }
    }

    /// True iff all members of a range have applied its log up to an index, durably. They get some time for it.
    async fn all_have(&self, range: &RangeDescriptor, index: u64) -> bool {
        if self.env.mutation(Mutant::MergeWithoutAll) {
            return true;
        }
        let deadline = self.env.clock.monotonic() + CATCHING_UP;
        let members = range.replicas.iter();
        let all = members.map(|member| self.will_have(range.id(), member, index, deadline));
        join_all(all).await.into_iter().all(|has| has)
    }

    async fn will_have(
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

    /// Makes durable what is applied of a range here, and says how much that is.
    pub(crate) async fn make_durable(&self, range: RangeId) -> Result<u64, Refusal> {
        let Some(shown) = self.shared.published(range) else { return Err(self.not_holder(range)) };
        self.shared.synced().await;
        match self.shared.failure.get() {
            None => Ok(shown.applied_index),
            Some(_) => Err(self.refuse(range, Some(&shown), RefusalReason::Unavailable)),
        }
    }

    /// Goes on with a merge that is under way. `known`: all replicas have the right side through this lease index.
    async fn carry_on(&self, range: RangeId, known: Option<u64>) -> Result<RangeDescriptor, Apart> {
        let deadline = self.env.clock.monotonic() + PATIENCE;
        // By J3.
        let mut _latched = None;
        loop {
            let left = self.held_now(range).ok_or(Apart::NotHere)?;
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
                Some((right, Some(Merging::Frozen(frozen)))) => {
                    self.commit(&left, right, *frozen).await?;
                }
                Some((right, _)) if takes.is_void(&right.descriptor, right.lease.as_ref()) => {
                    self.roll_back(range, takes).await;
                    return Err(Apart::Later("its neighbour has changed"));
                }
                Some((right, _)) if self.is_elsewhere(right) => {
                    // Once it is here it is another lease: by M4 of `range::merge` this one is over then.
                    return Err(Apart::Served((*right.descriptor).clone()));
                }
                Some((right, _)) => match self.freeze(range, takes, right, known).await {
                    Ok(held) => _latched = Some(held),
                    Err(Thawed::Never(why)) => {
                        self.roll_back(range, takes).await;
                        return Err(Apart::Later(why));
                    }
                    Err(Thawed::Unknown) => self.env.clock.sleep(PAUSE).await,
                },
                // Only here: on this store its replica is about to be shown.
                None => self.env.clock.sleep(PAUSE).await,
            }
            if self.env.clock.monotonic() >= deadline {
                return Err(Apart::Later("it takes longer than usual"));
            }
        }
    }

    /// True iff another node has the range's lease. Whether that is over only it knows, if the range sleeps.
    fn is_elsewhere(&self, shown: &Published) -> bool {
        shown.lease.as_ref().is_some_and(|lease| !lease.is_held_by(self.holder))
    }

    async fn roll_back(&self, range: RangeId, takes: &Takes) {
        let right_id = takes.right.range_id;
        let kind = CommandKind::RollbackMerge(RollbackMerge { right_id });
        // Whoever finds it unfinished does it again.
        let _ = self.propose_command(range, kind).await;
    }

    /// Nobody is served on the right side any more, and nothing is applied. Gives what keeps its keys latched. By J2, and by M2 and
    /// M3 of `range::merge`.
    async fn freeze(
        &self,
        into: RangeId,
        takes: &Takes,
        right: &Published,
        known: Option<u64>,
    ) -> Result<Box<dyn Send>, Thawed> {
        let (range, sequence) = (right.descriptor.id(), takes.sequence);
        if self.usable_lease(right, self.env.clock.now()).is_none()
            || !right.tracker.revoke(sequence)
        {
            return Err(Thawed::Unknown);
        }
        let tracker = right.tracker.clone();
        let mut revoked = Revoked { tracker: tracker.clone(), sequence, restores: true };
        let observer = self.shared.observer().ok_or(Thawed::Never("the store ends"))?;
        let quiet = async {
            tracker.drained().await;
            self.env.observe(|| Event::Drained(range));
            observer.hand_over(&right.descriptor).await
        };
        let served = self.env.clock.timeout(STEP_TIMEOUT, quiet).await;
        let served = served.ok_or(Thawed::Never("its neighbour is busy"))?;
        let now = self.shared.published(range).ok_or(Thawed::Unknown)?;
        if known != Some(now.lease_index)
            && !self.all_have(&now.descriptor, now.applied_index).await
        {
            return Err(Thawed::Never("one of its neighbour's replicas lacks something"));
        }
        let frozen = Frozen { into: into.0, lease_index: now.lease_index };
        let kind = CommandKind::Freeze(Freeze { frozen, generation: takes.right.generation });
        let command = Command { lease_sequence: sequence, kind: Some(kind), ..Command::default() };
        let (waiter, result) = Waiter::new(None);
        let proposal = Proposal::of_store(range, command, waiter);
        if self.inputs.try_send(Input::Propose(Box::new(proposal))).is_err() {
            return Err(Thawed::Never("too much is under way"));
        }
        self.take_turn();
        revoked.restores = false;
        match self.env.clock.timeout(STEP_TIMEOUT, result).await {
            Some(Ok(ProposalResult::Applied(_))) => Ok(served.held),
            Some(Ok(
                ProposalResult::Rejected(_)
                | ProposalResult::Superseded
                | ProposalResult::Overloaded,
            )) => {
                revoked.restores = true;
                Err(Thawed::Never("its neighbour is in use"))
            }
            Some(Err(_)) | None => Err(Thawed::Unknown),
        }
    }

    /// The right side is frozen: its keys are the left side's. By M5 of `range::merge`.
    async fn commit(
        &self,
        left: &Published,
        right: &Published,
        frozen: Frozen,
    ) -> Result<(), Apart> {
        let clock = &self.env.clock;
        let lease = right.lease.clone().unwrap_or_default();
        if !lease.is_held_by(self.holder) {
            // Others may have served it until then, by their clocks.
            let end = right.lease_end();
            while clock.now() < end {
                clock.sleep(PAUSE).await;
            }
        }
        // What is being written to the left side may lie below.
        while left.tracker.close(right.closed_ts) < right.closed_ts {
            clock.sleep(PAUSE).await;
            self.held_now(left.descriptor.id()).ok_or(Apart::NotHere)?;
        }
        let mut commit = CommitMerge {
            right_id: right.descriptor.range_id,
            lease_index: frozen.lease_index,
            lease_start: clock.now().raw(),
            lease_end: right.lease_end().raw(),
            closed_ts: right.closed_ts.raw(),
        };
        if self.env.mutation(Mutant::MergeKeepsLease) {
            (commit.lease_start, commit.lease_end) = (0, 0);
        }
        let kind = CommandKind::CommitMerge(commit);
        // Whatever came of it, the next look finds out.
        if self.propose_command(left.descriptor.id(), kind).await.is_err() {
            clock.sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// Two neighbours that could be one range.
pub(crate) struct Pair {
    /// The left one.
    pub(crate) left: RangeId,
    /// How often each of the two was asked for something here, since the store was opened.
    pub(crate) asked: [(RangeId, u64); 2],
    /// The right one, if others are asked for it.
    pub(crate) elsewhere: Option<Arc<RangeDescriptor>>,
}

impl StoreHandle {
    /// The ranges that this node holds and that are small even with their right neighbours, on the same terms, where nobody has cut them
    /// apart for longer than until now.
    pub(crate) fn small_pairs(&self, now_ms: u64) -> Vec<Pair> {
        let Some(rules) = self.shared.rules() else { return Vec::new() };
        let is_small = |left: &Published, right: &Published| {
            let (from, to) = (&left.descriptor.start, &right.descriptor.end);
            let size = left.size.total().saturating_add(right.size.total());
            left.is_counted
                && right.is_counted
                && right.descriptor.kept_until_ms <= now_ms
                && !FOUNDERS.contains(&right.descriptor.id())
                && left.descriptor.id() != META_RANGE
                && rules.border(from, to).is_none()
                && size <= rules.of(from).range_bytes_max / SMALL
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
