//! Schedules outgoing snapshots, admits incoming ones, and resets the log after installation.
//!
//! See [`crate::store::snapshot`] for the rules.

use std::sync::Arc;

use raft::eraftpb::HardState;

use super::Core;
use crate::ids::{RangeId, ReplicaId};
use crate::log::{GroupWrite, LogError};
use crate::mutant::Mutant;
use crate::rpc::RaftMessage;
use crate::store::apply::Work;
use crate::store::shared::{Installed, Published, SnapshotRequest, Staged};

/// Ticks before a failed snapshot is retried. Other ranges go first, since their snapshots may
/// unblock it.
const PAUSE_TICKS: u64 = 10;

/// A pending log reset after a snapshot.
pub(super) struct Reset {
    installed: Installed,
    is_written: bool,
}

impl Core {
    /// Schedules a snapshot that Raft requested for a follower.
    pub(super) fn order_snapshot(&mut self, range: RangeId, message: &RaftMessage) {
        let from = ReplicaId(message.from);
        let to = ReplicaId(message.to);
        if !self.start_snapshot(range, (from, to), message.index) {
            self.refused.push((range, to));
            // The gate stays open during a large snapshot, so Raft would ask again at each append.
            if self.sending[1].is_some() {
                self.pause_snapshots(range);
            }
        }
    }

    /// Schedules a snapshot at `index` or later. Returns false if its slot is taken, or if it
    /// would fail at a lost span or a full disk.
    pub(super) fn start_snapshot(
        &mut self,
        range: RangeId,
        (from, to): (ReplicaId, ReplicaId),
        index: u64,
    ) -> bool {
        let replica = self.replicas.get(&range).filter(|replica| !self.refills.is_damaged(replica));
        let replica = replica.filter(|replica| !replica.group.is_paused(to));
        let address = replica.and_then(|replica| replica.peers.address(to));
        let bytes = replica.and_then(|it| it.state.as_ref()).map_or(0, |state| state.size.total());
        let is_large = bytes > self.shared.default_zone_config().segment_bytes();
        let slot = usize::from(is_large);
        let is_free = self.sending[slot].is_none() && !self.sending.contains(&Some((range, to)));
        let Some(address) = address.filter(|_| is_free) else { return false };
        self.sending[slot] = Some((range, to));
        self.gate.set(self.sending[0].is_none());
        self.shared.order_snapshot(SnapshotRequest { range, from, to, address, index, is_large });
        true
    }

    /// Records the outcome of an outgoing snapshot.
    pub(super) fn snapshot_sent(&mut self, range: RangeId, to: ReplicaId, has_arrived: bool) {
        self.sending = self.sending.map(|slot| slot.filter(|sent| *sent != (range, to)));
        self.gate.set(self.sending[0].is_none());
        if !has_arrived {
            self.pause_snapshots(range);
        }
        if has_arrived
            && let Some(replica) = self.replicas.get_mut(&range)
            && let Some(address) = replica.peers.address(to)
        {
            // Retain the log for the recipient until it responds.
            replica.peers.mark_live(address.node, self.ticks);
        }
        self.report_snapshot_status(range, to, has_arrived);
    }

    /// Reports declined snapshots as failed, so that Raft retries them.
    pub(super) fn report_refused_snapshots(&mut self) {
        for (range, to) in std::mem::take(&mut self.refused) {
            self.report_snapshot_status(range, to, false);
        }
    }

    fn report_snapshot_status(&mut self, range: RangeId, to: ReplicaId, has_arrived: bool) {
        if let Some(replica) = self.replicas.get_mut(&range) {
            replica.group.snapshot_sent(to, has_arrived);
            self.active.insert(range);
        }
    }

    fn pause_snapshots(&mut self, range: RangeId) {
        if let Some(replica) = self.replicas.get_mut(&range) {
            replica.group.pause_snapshots(true);
            self.paused.insert(range, self.ticks + PAUSE_TICKS);
        }
    }

    /// Re-enables snapshots for ranges whose retry delay has passed.
    pub(super) fn resume_snapshots(&mut self) {
        let ticks = self.ticks;
        for (range, _) in self.paused.extract_if(.., |_, until| *until <= ticks) {
            if let Some(replica) = self.replicas.get_mut(&range) {
                replica.group.pause_snapshots(false);
            }
        }
    }

    /// Installs or discards a fully staged snapshot (STORE-SNAPSHOT-5 and STORE-SNAPSHOT-7).
    pub(super) fn staged(&mut self, staged: Staged) {
        let range = staged.range;
        match self.obstacle(&staged) {
            None => {
                let replica = self.replicas.get_mut(&range).expect("nothing is in the way");
                replica.is_installing = true;
                self.orders.push(Work::Install(Box::new(staged)));
            }
            Some(why) => {
                self.refills.refused(range, self.ticks);
                if let Some(replica) = self.replicas.get_mut(&range) {
                    // The leader may not know this replica's progress.
                    replica.group.acknowledge(staged.from);
                    self.active.insert(range);
                }
                // The sender may have stopped waiting.
                let _ = staged.answer.send(Err(why.into()));
                self.orders.push(Work::Discard(range));
            }
        }
    }

    fn obstacle(&self, staged: &Staged) -> Option<&'static str> {
        let Some(replica) = self.replicas.get(&staged.range) else {
            return Some("the replica is not on this store");
        };
        let now = self.env.clock.now();
        let holds = |state: &Arc<Published>| {
            let lease = state.lease.as_ref();
            lease.is_some_and(|lease| lease.is_held_by(self.holder)) && now < state.lease_end()
        };
        // The snapshot was addressed to a replica that has since been removed or replaced.
        if replica.group.id() != staged.replica {
            return Some("this store has a different replica");
        }
        // Installation would replace the data under requests that are being served
        // (STORE-SNAPSHOT-7).
        if replica.state.as_ref().is_some_and(holds) {
            return Some("the replica has a lease");
        }
        // A refill skips no split, whose right side might have a log here that waits for it
        // (UNINITIALISED-6).
        let generation = replica.state.as_ref().map(|state| state.descriptor.generation);
        let refills = self.refills.is_damaged(replica)
            && generation == Some(staged.note.descriptor.generation);
        let is_needed = refills || replica.group.lacks(staged.note.index, staged.note.term);
        if replica.is_installing || !is_needed {
            return Some("the replica does not need the snapshot");
        }
        None
    }

    /// Records a durable installation, or with `None` a rejection that left the replica unchanged.
    pub(crate) fn installed(&mut self, range: RangeId, installed: Option<Installed>) {
        match installed {
            Some(installed) => {
                self.resets.insert(range, Reset { installed, is_written: false });
            }
            None => {
                if let Some(replica) = self.replicas.get_mut(&range) {
                    replica.is_installing = false;
                }
            }
        }
        self.active.insert(range);
    }

    /// Returns the range's pending log reset, if any (STORE-SNAPSHOT-4).
    pub(super) fn reset(&mut self, range: RangeId) -> Result<Option<GroupWrite>, LogError> {
        let Some(reset) = self.resets.get_mut(&range).filter(|reset| !reset.is_written) else {
            return Ok(None);
        };
        // Entries that are being written may be acknowledged, but cannot be read yet.
        if self.replicas.get(&range).is_some_and(|replica| replica.group.is_writing()) {
            return Ok(None);
        }
        reset.is_written = true;
        let state = &reset.installed.state;
        let index = state.applied_index;
        let term = state.applied_term;
        // Later entries may be acknowledged (DAMAGE-4).
        let has_entry = match self.log.term(range, index) {
            Err(LogError::NoEntry { .. }) => false,
            found => found? == term,
        };
        let is_kept = has_entry && !self.env.mutation(Mutant::RefillResetsLog);
        let mut write = GroupWrite {
            reset: (!is_kept).then_some((index, term)),
            durable_applied: Some(index),
            ..GroupWrite::default()
        };
        // Keep the existing term and vote unless the snapshot's term is higher.
        let known = self.log.state(range)?.map_or(0, |state| state.hard_state.term);
        if known < term {
            write.hard_state = Some(HardState { term, commit: index, ..HardState::default() });
        }
        Ok(Some(write))
    }

    /// Reopens the groups whose log resets have been written.
    pub fn logs_are_reset(&mut self) -> Result<(), LogError> {
        let mut has_reset = false;
        while let Some(range) = self.resets.iter().find(|(_, r)| r.is_written).map(|(id, _)| *id) {
            let Reset { installed: Installed { state, answer }, .. } =
                self.resets.remove(&range).expect("it was just found");
            let durable = state.applied_index;
            self.open_group(range, state)?;
            if let Some(replica) = self.replicas.get_mut(&range) {
                replica.durable = durable;
            }
            if let Some(answer) = answer {
                // The sender may have stopped waiting.
                let _ = answer.send(Ok(()));
            }
            self.orders.push(Work::Forget(range));
            has_reset = true;
        }
        if has_reset {
            // A snapshot can change members without producing an apply notice.
            self.count_peers();
        }
        Ok(())
    }
}
