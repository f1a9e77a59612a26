//! Uninitialised replicas, created by a Raft message for an unknown range.
//!
//! ```text
//!  message for an unknown range ──▶ uninitialised: has a hard state, votes, no data
//!                                      │ the split applies locally
//!                                      ▼ (or a snapshot arrives)
//!                                  initialised: keeps the hard state
//! ```
//!
//! Stores apply a split independently. A lagging store learns of the right range through messages
//! and votes immediately, so a quorum exists before all stores have applied the split.
//!
//! - UNINITIALISED-1. A vote is persisted before it is sent, and survives initialisation.
//! - UNINITIALISED-2. A removed replica never returns. The log stores the lowest allowed replica ID
//!   (`replica_floor`) before a replica with a higher ID sends anything.
//! - UNINITIALISED-3. If a split creates a replica with a lower ID than the local one, that replica
//!   has since been removed. Its data is never served and is deleted ([`crate::store::removal`]).
//! - UNINITIALISED-4. An uninitialised replica drops appends while a local range covers its start
//!   key, since a split will supply its data. Rejecting them would make the leader send a snapshot
//!   that overlaps a live range.
//! - UNINITIALISED-5. Their number is bounded, and silent ones are dropped. Their votes remain
//!   (UNINITIALISED-1).
//! - UNINITIALISED-6. A range with log entries but no engine state lost its split in a crash. The
//!   left range's log has the split as committed ([`Core::created`] ensures this before the right
//!   log is written). No replica is created until the split is replayed, because its vote would
//!   ignore acknowledged entries.
//! - UNINITIALISED-7. A replica that is installing a snapshot is not replaced, even if removed
//!   meanwhile, or the final log reset would hit its successor. It is removed normally afterwards.
//! - UNINITIALISED-8. A replica initialised by a split notifies its leader immediately. Otherwise
//!   the appends dropped under UNINITIALISED-4 wait for a heartbeat. In a chain of splits these
//!   delays add up, to minutes for a thousand ranges.
//!
//! Only a request from a leader or candidate, sent by its own node, creates a replica.
//!
//! HAZARD: initialisation recreates the group from the log and treats its contents as durable. A
//! split must therefore wait for any pending log write ([`Core::created`]).

use std::sync::Arc;

use super::Core;
use super::fortification::MessageSummary;
use crate::ids::{RangeId, ReplicaId};
use crate::keys;
use crate::log::{INITIAL_INDEX, LogError};
use crate::raft::wire::hands_over;
use crate::raft::{Group, GroupStorage, Peers};
use crate::rpc::RaftMessage;
use crate::store::shared::Published;

/// Uninitialised replicas of one store; messages to more are dropped.
pub(crate) const UNINITIALISED_MAX: usize = 1_024;
/// Ticks without a message after which one is forgotten.
const SILENT_TICKS_MAX: u64 = 600;

impl Core {
    /// Handles a Raft message. Ignores leadership transfers while the disk `stalls`.
    pub(super) fn receive_message(
        &mut self,
        mut message: RaftMessage,
        stalls: bool,
    ) -> Result<(), LogError> {
        let range = RangeId(message.range_id);
        let is_ours = (message.to_node, message.to_store) == (self.own.node.0, self.own.store.0);
        // A message for another store, such as this node's before its disk was replaced, must not
        // create a replica or get a vote here.
        if !is_ours || !self.is_here(range, &message)? {
            return Ok(());
        }
        let is_uninitialised = self.uninitialised.contains_key(&range);
        let covered = is_uninitialised && self.is_covered(&message);
        if is_uninitialised {
            // A crash may have lost committed initial state (UNINITIALISED-6), so ignore the commit
            // index.
            message.commit = 0;
        }
        let Some(replica) = self.replicas.get_mut(&range) else { return Ok(()) };
        let lacks_room = replica
            .state
            .as_ref()
            .is_some_and(|it| !self.shared.has_room_for(&it.descriptor, &message));
        // A replica that cannot keep up with applying should not become leader.
        if covered
            || lacks_room
            || replica.is_installing
            || hands_over(&message) && (stalls || !replica.group.may_campaign())
        {
            return Ok(());
        }
        replica.peers.record_message(&message, self.ticks);
        let summary = MessageSummary::of(&message);
        // Fortification must filter the message before raft-rs sees it and adopts its term.
        if !self.admits_message(range, &summary) {
            return Ok(());
        }
        self.yield_to_rival(range, &summary);
        self.note_peer_damage(range, &message);
        let Some(replica) = self.replicas.get_mut(&range) else { return Ok(()) };
        if let Some(failure) = replica.group.contradiction(&message) {
            self.shared.fail(failure);
            return Ok(());
        }
        replica.group.receive(message);
        self.active.insert(range);
        self.consider_fortifying(range, &summary);
        Ok(())
    }

    /// Returns true if the addressed replica exists, creating it if allowed.
    fn is_here(&mut self, range: RangeId, message: &RaftMessage) -> Result<bool, LogError> {
        if let Some(replica) = self.replicas.get(&range) {
            if replica.group.id().0 == message.to {
                if let Some(last_message) = self.uninitialised.get_mut(&range) {
                    *last_message = self.ticks;
                }
                return Ok(true);
            }
            // A replica installing a snapshot must not be replaced (UNINITIALISED-7).
            let is_there = replica.state.is_some() || replica.is_installing;
            if is_there || message.to < replica.group.id().0 {
                return Ok(false);
            }
        }
        if !message.is_unasked() || message.from_node == 0 || self.is_ending(range) {
            return Ok(false);
        }
        let known = self.log.state(range)?;
        // The log belongs to a split that has yet to be replayed. An empty replica's vote would
        // ignore its entries (UNINITIALISED-6).
        if known.as_ref().is_some_and(|state| state.last_index > INITIAL_INDEX) {
            return Ok(false);
        }
        let floor = known.map_or(0, |state| state.replica_floor);
        let is_new = !self.uninitialised.contains_key(&range);
        let is_full = is_new && self.uninitialised.len() >= UNINITIALISED_MAX;
        // A published replica without a group is about to get one.
        let shown = self.shared.published(range);
        let shown = shown.and_then(|state| Some(state.descriptor.replica_on(self.own.store)?.id()));
        let is_coming = shown.is_some_and(|shown| message.to <= shown.0);
        // A delayed message must not revive a removed replica (UNINITIALISED-2).
        if message.to < floor.max(1) || is_full || is_coming {
            return Ok(false);
        }
        let log = self.log.clone();
        let recent = self.recent.clone();
        let storage = GroupStorage::uninitialised(log, range, recent)?;
        let id = ReplicaId(message.to);
        let group = Group::new(range, id, storage, 0, self.env.rng.clone())?;
        tracing::debug!(%range, replica = %id, "created uninitialised replica");
        self.add(range, group, None, Peers::default()).floor_to_log = floor < id.0;
        self.uninitialised.insert(range, self.ticks);
        Ok(true)
    }

    /// Opens the right range of a split. The leaseholder campaigns immediately.
    pub(super) fn created(
        &mut self,
        left: RangeId,
        range: RangeId,
        state: Arc<Published>,
    ) -> Result<(), LogError> {
        // Persist the split's commit index before the right log is written, so that a restart
        // replays the split (UNINITIALISED-6).
        if let Some(left_side) = self.replicas.get_mut(&left) {
            left_side.commit_to_log = true;
            self.active.insert(left);
        }
        let mut leader = None;
        if let Some(replica) = self.replicas.get(&range) {
            if replica.state.is_some() {
                return Ok(());
            }
            leader = replica.group.leader();
            if replica.group.is_writing() {
                // The new group would resend a vote that is not yet durable
                // (UNINITIALISED-1).
                self.late.insert(range, (left, state));
                return Ok(());
            }
        }
        let holds_lease = state.lease.as_ref().is_some_and(|lease| lease.is_held_by(self.holder));
        self.open_group(range, state)?;
        if let Some(replica) = self.replicas.get_mut(&range) {
            match leader {
                _ if holds_lease || self.env.clock.watermark().is_some() => {
                    replica.group.campaign()
                }
                // Prompt the leader to resend dropped appends (UNINITIALISED-8).
                Some(leader) => replica.group.acknowledge(leader),
                None => {}
            }
        }
        Ok(())
    }

    /// Returns true for an append to a range that a pending split will create (UNINITIALISED-4).
    fn is_covered(&self, message: &RaftMessage) -> bool {
        let start = &message.start_key[..];
        message.is_append()
            && !start.is_empty()
            && !self.shared.overlapping(start, &keys::successor(start), 1).is_empty()
    }

    /// Returns the lowest replica ID allowed on this store (UNINITIALISED-2).
    pub(super) fn replica_floor(&self, range: RangeId) -> Result<u64, LogError> {
        Ok(self.log.state(range)?.map_or(0, |state| state.replica_floor))
    }

    /// Drops uninitialised replicas that receive no messages (UNINITIALISED-5).
    pub(super) fn drop_idle_uninitialised(&mut self) {
        let ticks = self.ticks;
        let silent = |last_message: &u64| ticks - last_message > SILENT_TICKS_MAX;
        for (range, _) in self.uninitialised.extract_if(.., |_, last_message| silent(last_message))
        {
            self.replicas.remove(&range);
        }
    }

    /// The replica of a range, for scripts.
    pub fn describe_replica(&self, range: RangeId) -> Option<String> {
        let replica = self.replicas.get(&range)?;
        let has = if replica.state.is_some() { "" } else { " without data" };
        let is_installing = if replica.is_installing { ", installing" } else { "" };
        let id = replica.group.id();
        let term = replica.group.term();
        Some(format!("{id}{has}, term {term}{is_installing}"))
    }
}
