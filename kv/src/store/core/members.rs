//! Replicas that come and go, as the core sees it: joint configurations are left, and replicas that were removed end.
//!
//! How members change are the rules of [`crate::range::members`], how a replica ends those of [`crate::store::removal`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::{Core, Replica, still_waiting};
use crate::clock::Timestamp;
use crate::ids::{NodeId, RangeId, ReplicaId};
use crate::log::{GroupWrite, LogError};
use crate::mutant::Mutant;
use crate::range::command::{Command, CommandKind};
use crate::range::descriptor::RangeDescriptor;
use crate::range::lease::Lease;
use crate::store::apply::Work;
use crate::store::proposal::{Proposal, Waiter};
use crate::store::shared::Published;

/// Ticks between two looks for replicas that hear of no leader.
const LOOK_TICKS: u64 = 30;
/// Ticks without a word of its leader after which a replica asks whether it was removed.
const SILENT_TICKS: u64 = 30;

/// Replicas that are pledged, and are asked about in one look: such a one does not miss its leader, and may have missed its removal.
const SLEEPERS: usize = 16;
/// Replicas that are gone through for them at one look: most may be led from here.
const VISITS: usize = 256;

/// Replicas that are on their way out at a time. Whoever asks about others asks again.
const ENDING_MAX: usize = 64;

/// What the core knows of replicas that were removed, or may have been.
#[derive(Default)]
pub(super) struct Leaving {
    /// They have applied that they are no members, and have no group any more.
    excluded: BTreeSet<RangeId>,
    /// The log is to forget them, and to keep the lowest id that may come.
    pub(super) ending: Vec<(RangeId, ReplicaId)>,
    /// The apply loop was told that they go.
    ordered: BTreeSet<RangeId>,
    /// Ranges that were merged away. Their logs wait for the engine.
    pub(super) merged: BTreeSet<RangeId>,
    /// Right sides of splits that the engine may still lose, with their left sides: R5 of `store::removal`.
    pub(super) unsynced_splits: BTreeMap<RangeId, RangeId>,
    /// The last of those that are pledged that was asked about.
    asked: Option<RangeId>,
}

impl Leaving {
    /// True iff the range's log may have to make the right side of a split once more.
    pub(super) fn owes_split(&self, range: RangeId) -> bool {
        self.unsynced_splits.values().any(|left| *left == range)
    }

    /// A replica of the range lives here: what was before it is gone.
    pub(super) fn forget(&mut self, range: RangeId) {
        self.excluded.remove(&range);
        self.ordered.remove(&range);
    }
}

impl Replica {
    /// True iff this replica hears of no leader, and is none.
    fn is_lost(&self, tick: u64) -> bool {
        let heard =
            |leader| leader == self.group.id() || tick - self.peers.heard(leader) <= SILENT_TICKS;
        self.state.is_some() && !self.is_installing && !self.group.leader().is_some_and(heard)
    }
}

impl Core {
    /// Nodes with which ranges are shared are heard all the time: the clock is judged by them, and they support this one.
    pub(crate) fn count_peers(&self) {
        let states = self.replicas.values().filter_map(|replica| replica.state.as_ref());
        let members = states.flat_map(|state| &state.descriptor.replicas);
        let mut nodes: BTreeSet<NodeId> = members.map(|member| member.node()).collect();
        self.env.clock.set_members(nodes.len());
        nodes.remove(&self.own.node);
        self.shared.supports().set_neighbours(nodes);
    }

    /// Proposes to leave a joint configuration, if this replica has the lease. By M4 of `range::members`.
    pub(super) fn leave_joint(&mut self, range: RangeId, now: Timestamp, state: &Published) {
        let holder = self.holder;
        let holds = |lease: &&Lease| lease.is_held_by(holder) && now < state.lease_end();
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        // Until that is applied it is looked at again and again.
        replica.quiet_until = Timestamp::ZERO;
        let Some(lease) = state.lease.as_ref().filter(holds) else { return };
        if still_waiting(&mut replica.members_in_flight)
            || self.env.mutation(Mutant::JointNeverLeft)
        {
            return;
        }
        let next = state.descriptor.after_joint();
        let command = Command {
            lease_sequence: lease.sequence,
            kind: Some(CommandKind::ChangeReplicas(next)),
            ..Command::default()
        };
        let (waiter, result) = Waiter::new(None);
        replica.members_in_flight = Some(result);
        self.propose(now, Proposal::of_store(range, command, waiter));
    }

    /// The range as it is applied here has no replica on this store: its group ends, and its data when that is proved.
    pub(super) fn excluded(&mut self, range: RangeId) {
        // Whoever waits for a proposal hears that nobody knows.
        self.let_go(range);
        self.leaving.excluded.insert(range);
        self.shared.doubt(range);
    }

    /// Replicas that may have been removed are to be asked about. By R1 of `store::removal`.
    pub(super) fn doubt_lost(&mut self) {
        if !self.ticks.is_multiple_of(LOOK_TICKS) {
            return;
        }
        let is_lost =
            |range: &&RangeId| self.replicas.get(range).is_some_and(|r| r.is_lost(self.ticks));
        let lost = self.awake.iter().filter(is_lost).chain(&self.leaving.excluded);
        lost.for_each(|range| self.shared.doubt(*range));
        // No range has this number.
        let asked = self.leaving.asked.unwrap_or(RangeId(0));
        let after = self.replicas.range((Bound::Excluded(asked), Bound::Unbounded));
        let in_turn = after.chain(self.replicas.range(..=asked));
        let in_turn = in_turn.take(VISITS);
        let last = in_turn.clone().nth(VISITS - 1).map(|(range, _)| *range);
        let sleepers = in_turn.filter(|(_, replica)| replica.pledges.follows());
        let mut found = 0;
        for (range, _) in sleepers.take(SLEEPERS) {
            self.shared.doubt(*range);
            self.leaving.asked = Some(*range);
            found += 1;
        }
        if found < SLEEPERS {
            self.leaving.asked = last.or(self.leaving.asked);
        }
    }

    /// Whoever has the lease of a range says that it is this now. The replica here ends if that proves that it was removed, by R1
    /// of `store::removal`.
    pub(super) fn end_removed(&mut self, now: &RangeDescriptor) -> Result<(), LogError> {
        let (range, store) = (now.id(), self.own.store);
        let owes_split =
            self.leaving.owes_split(range) && !self.env.mutation(Mutant::RemovalBeforeSplitSync);
        if self.has_many_ending() || self.is_ending(range) || owes_split {
            return Ok(());
        }
        let Some(shown) = self.shared.published(range) else { return Ok(()) };
        let Some(heir) = shown.descriptor.removed_by(now, store) else { return Ok(()) };
        let below = shown.descriptor.heir_on(store);
        if let Some(replica) = self.replicas.get(&range).filter(|replica| replica.state.is_some()) {
            let is_quiet = replica.group.is_applied() && replica.applying == 0;
            if replica.is_installing || !is_quiet || replica.group.id() >= heir {
                // It may have to make the right side of a split first: U6 of `core::uninitialised`. Who asked asks again.
                return Ok(());
            }
            self.let_go(range);
        }
        self.leaving.excluded.remove(&range);
        match self.replica_floor(range)? >= below.0 {
            // The log is the next replica's already.
            true => self.order_removal(range),
            false => self.leaving.ending.push((range, heir)),
        }
        self.active.insert(range);
        Ok(())
    }

    /// What the engine has of a replica that was removed goes, now that the log says so.
    pub(super) fn order_removal(&mut self, range: RangeId) {
        if self.leaving.ordered.insert(range) {
            self.orders.push(Work::Remove(range));
        }
    }

    /// Others have to wait.
    pub(super) fn has_many_ending(&mut self) -> bool {
        self.leaving.ending.len() + self.ordered() >= ENDING_MAX
    }

    /// How many removals the apply loop has not begun.
    fn ordered(&mut self) -> usize {
        let shared = &self.shared;
        self.leaving.ordered.retain(|range| shared.published(*range).is_some());
        self.leaving.ordered.len()
    }

    /// True iff the log still has to forget a replica of the range.
    pub(super) fn is_ending(&self, range: RangeId) -> bool {
        self.leaving.merged.contains(&range)
            || self.leaving.ending.iter().any(|(ending, _)| *ending == range)
    }

    /// The write by which the log forgets a replica, if that is what comes next. Its data go behind it: R2 of
    /// `store::removal`.
    pub(super) fn ending(&mut self, range: RangeId) -> Option<GroupWrite> {
        let at = self.leaving.ending.iter().position(|(ending, _)| *ending == range)?;
        let (_, heir) = self.leaving.ending.swap_remove(at);
        self.order_removal(range);
        let replica_floor = (!self.env.mutation(Mutant::RemovalForgetsId)).then_some(heir.0);
        Some(GroupWrite { remove: true, replica_floor, ..GroupWrite::default() })
    }
}
