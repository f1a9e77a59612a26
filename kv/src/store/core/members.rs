//! Leaves joint configurations and destroys removed replicas.
//!
//! See [`crate::range::members`] and [`crate::store::removal`] for the rules.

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

/// Ticks between scans for leaderless replicas.
const LOOK_TICKS: u64 = 30;
/// Ticks without a message from its leader after which a replica asks whether it was removed.
const SILENT_TICKS: u64 = 30;

/// Fortified followers checked per scan. They expect no heartbeats and may have missed their
/// removal.
const FOLLOWERS_PER_SCAN: usize = 16;
/// Replicas visited per scan to find them, since most may be leaders.
const VISITS: usize = 256;

/// Maximum concurrent removals. Further ones are retried later.
const ENDING_MAX: usize = 64;

/// Replicas that have been, or may have been, removed.
#[derive(Default)]
pub(super) struct Leaving {
    /// Replicas that applied their own removal and have no group.
    excluded: BTreeSet<RangeId>,
    /// Logs to delete, each with the lowest replica ID allowed afterwards.
    pub(super) ending: Vec<(RangeId, ReplicaId)>,
    /// Removals sent to the apply loop.
    ordered: BTreeSet<RangeId>,
    /// Ranges that were merged away. Their logs wait for the engine.
    pub(super) merged: BTreeSet<RangeId>,
    /// Maps right to left ranges for splits that are not yet durable (REMOVAL-5).
    pub(super) unsynced_splits: BTreeMap<RangeId, RangeId>,
    /// The last fortified follower checked.
    asked: Option<RangeId>,
    /// A replica was removed since the last scan, so some neighbours may be none any more.
    has_removed: bool,
}

impl Leaving {
    /// Returns true if recovery may need this range's log to replay a split.
    pub(super) fn owes_split(&self, range: RangeId) -> bool {
        self.unsynced_splits.values().any(|left| *left == range)
    }

    /// Clears the removal state of a range's previous replica.
    pub(super) fn forget(&mut self, range: RangeId) {
        self.excluded.remove(&range);
        self.ordered.remove(&range);
    }
}

impl Replica {
    /// Returns true if this is a follower without recent contact with a leader.
    fn is_lost(&self, tick: u64) -> bool {
        let has_contact = |leader| {
            leader == self.group.id() || tick - self.peers.last_live(leader) <= SILENT_TICKS
        };
        self.state.is_some() && !self.is_installing && !self.group.leader().is_some_and(has_contact)
    }
}

impl Core {
    /// Updates the nodes that share ranges with this one, for clock checks and store liveness.
    pub(crate) fn count_peers(&self) {
        let nodes = self.nodes_of_replicas();
        self.env.clock.set_members(nodes.len());
        self.set_neighbours(nodes);
    }

    fn nodes_of_replicas(&self) -> BTreeSet<NodeId> {
        let states = self.replicas.values().filter_map(|replica| replica.state.as_ref());
        let members = states.flat_map(|state| &state.descriptor.replicas);
        members.map(|member| member.node()).collect()
    }

    fn set_neighbours(&self, mut nodes: BTreeSet<NodeId>) {
        nodes.remove(&self.own.node);
        self.env.clock.set_neighbours(nodes.iter().copied().collect());
        self.shared.supports().set_neighbours(nodes);
    }

    /// Proposes leaving a joint configuration if this is the leaseholder (MEMBERS-4).
    pub(super) fn leave_joint(&mut self, range: RangeId, now: Timestamp, state: &Published) {
        let holder = self.holder;
        let holds = |lease: &&Lease| lease.is_held_by(holder) && now < state.lease_end();
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        // Recheck on every tick until the change applies.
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

    /// Drops the group of a replica absent from its descriptor. Its data stays until removal is
    /// confirmed.
    pub(super) fn excluded(&mut self, range: RangeId) {
        // Pending proposals get an unknown outcome.
        self.remove_replica(range);
        self.leaving.has_removed = true;
        self.leaving.excluded.insert(range);
        self.shared.queue_removal_check(range);
    }

    /// Schedules membership checks for possibly removed replicas (REMOVAL-1).
    pub(super) fn schedule_removal_checks(&mut self) {
        if !self.ticks.is_multiple_of(LOOK_TICKS) {
            return;
        }
        // The clock keeps its count of members, so that a node without replicas still checks it.
        if std::mem::take(&mut self.leaving.has_removed) {
            self.set_neighbours(self.nodes_of_replicas());
        }
        let is_lost =
            |range: &&RangeId| self.replicas.get(range).is_some_and(|r| r.is_lost(self.ticks));
        let lost = self.awake.iter().filter(is_lost).chain(&self.leaving.excluded);
        lost.for_each(|range| self.shared.queue_removal_check(*range));
        // No range has this number.
        let asked = self.leaving.asked.unwrap_or(RangeId(0));
        let after = self.replicas.range((Bound::Excluded(asked), Bound::Unbounded));
        let in_turn = after.chain(self.replicas.range(..=asked));
        let in_turn = in_turn.take(VISITS);
        let last = in_turn.clone().nth(VISITS - 1).map(|(range, _)| *range);
        let quiesced_ranges = in_turn.filter(|(_, replica)| replica.fortifications.follows());
        let mut found = 0;
        for (range, _) in quiesced_ranges.take(FOLLOWERS_PER_SCAN) {
            self.shared.queue_removal_check(*range);
            self.leaving.asked = Some(*range);
            found += 1;
        }
        if found < FOLLOWERS_PER_SCAN {
            self.leaving.asked = last.or(self.leaving.asked);
        }
    }

    /// Destroys the replica if the leaseholder's descriptor `now` proves its removal
    /// (REMOVAL-1).
    pub(super) fn end_removed(&mut self, now: &RangeDescriptor) -> Result<(), LogError> {
        let range = now.id();
        let store = self.own.store;
        // Recovery may need this log to replay a split that is not yet durable
        // (REMOVAL-5).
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
                // A split may need to apply first (UNINITIALISED-6). The caller retries.
                return Ok(());
            }
            self.remove_replica(range);
            self.leaving.has_removed = true;
        }
        self.leaving.excluded.remove(&range);
        match self.replica_floor(range)? >= below.0 {
            // The log already belongs to the successor replica.
            true => self.order_removal(range),
            false => self.leaving.ending.push((range, heir)),
        }
        self.active.insert(range);
        Ok(())
    }

    /// Schedules deletion of a replica's data, once the log records its removal.
    pub(super) fn order_removal(&mut self, range: RangeId) {
        if self.leaving.ordered.insert(range) {
            self.orders.push(Work::Remove(range));
        }
    }

    /// Returns true if the limit on concurrent removals is reached.
    pub(super) fn has_many_ending(&mut self) -> bool {
        self.leaving.ending.len() + self.ordered() >= ENDING_MAX
    }

    /// How many removals the apply loop has not begun.
    fn ordered(&mut self) -> usize {
        let shared = &self.shared;
        self.leaving.ordered.retain(|range| shared.published(*range).is_some());
        self.leaving.ordered.len()
    }

    /// Returns true if deletion of the range's log is pending.
    pub(super) fn is_ending(&self, range: RangeId) -> bool {
        self.leaving.merged.contains(&range)
            || self.leaving.ending.iter().any(|(ending, _)| *ending == range)
    }

    /// Returns the pending write that deletes a replica's log. Data is deleted afterwards
    /// (REMOVAL-2).
    pub(super) fn ending(&mut self, range: RangeId) -> Option<GroupWrite> {
        let at = self.leaving.ending.iter().position(|(ending, _)| *ending == range)?;
        let (_, heir) = self.leaving.ending.swap_remove(at);
        self.order_removal(range);
        let replica_floor = (!self.env.mutation(Mutant::RemovalForgetsId)).then_some(heir.0);
        Some(GroupWrite { remove: true, replica_floor, ..GroupWrite::default() })
    }
}
