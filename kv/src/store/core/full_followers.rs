//! Sends no entries to a follower whose disk is full (DISK-RESERVE-5).
//!
//! The follower still gets heartbeats, so it keeps fortifying the leader and does not campaign. Its
//! range stays awake until it has caught up.
//!
//! The leader decides this, because only it knows whether the quorum needs that follower.

use std::cmp::Reverse;

use super::Replica;
use super::fortification::TickInputs;
use crate::ids::ReplicaId;
use crate::raft::FollowerState;
use crate::range::bootstrap::DATA_PREFIX;

/// A follower that is silent for this many ticks is no longer part of the quorum.
const SILENT_TICKS: u64 = 15;

impl Replica {
    /// Pauses and resumes the appends to full followers. Runs on each tick while awake.
    pub(super) fn spare_full_followers(&mut self, outlook: &TickInputs) {
        if !outlook.full.is_empty() || self.group.has_paused() {
            let paused = self.dispensable_full_followers(outlook);
            self.group.pause_appends(paused);
        }
    }

    fn dispensable_full_followers(&self, outlook: &TickInputs) -> Vec<ReplicaId> {
        let Some(range) = self.state.as_ref().map(|state| &state.descriptor) else {
            return Vec::new();
        };
        // The meta and system ranges are small, and should survive one more failure.
        if !self.group.is_leader() || range.start.first() < Some(&DATA_PREFIX) {
            return Vec::new();
        }
        let is_full = |id| range.node_of(id).is_some_and(|node| outlook.full.contains(&node));
        let (mut full, others): (Vec<_>, Vec<_>) =
            self.group.followers().partition(|(id, _)| is_full(*id));
        let keeping_up = others.iter().filter(|(id, follower)| {
            follower.state == FollowerState::Follows
                && outlook.tick - self.peers.last_live(*id) < SILENT_TICKS
        });
        let mut quorum: Vec<u64> = keeping_up.map(|(id, _)| id.0).collect();
        quorum.push(self.group.id().0);
        let conf = range.conf_state();
        let commits = |quorum: &[u64]| {
            [&conf.voters, &conf.voters_outgoing].into_iter().all(|voters| {
                let count = voters.iter().filter(|voter| quorum.contains(voter)).count();
                voters.is_empty() || count * 2 > voters.len()
            })
        };
        // Where the quorum needs a full follower, the one that lacks least has least to write.
        full.sort_by_key(|(_, follower)| Reverse(follower.has));
        let mut paused = Vec::new();
        for (id, _) in full {
            let votes = conf.voters.contains(&id.0) || conf.voters_outgoing.contains(&id.0);
            match votes && !commits(&quorum) {
                true => quorum.push(id.0),
                false => paused.push(id),
            }
        }
        paused
    }
}
