//! Obtains snapshots for damaged replicas: see [`crate::store::damage`].
//!
//! ```text
//!  follower   "damaged" ── holds back committed entries ── "send from index 70" ── installs
//!  leader     stays awake ─────────────────────────────────── snapshot at 70 or later ─┘
//! ```
//!
//! Both messages are fields of the follower's ordinary responses. raft-rs's own request would make
//! the follower refuse appends until the snapshot arrives, which stalls a range with two damaged
//! replicas. Entries are held back only so that the replica does not overtake the snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Core, Replica};
use crate::ids::{RangeId, ReplicaId};
use crate::rpc::RaftMessage;
use crate::store::shared::LostSpans;

/// Ticks without a part of the snapshot after which the next replica has its turn.
const REFILL_TIMEOUT_TICKS: u64 = 30;
/// As [`REFILL_TIMEOUT_TICKS`], once parts arrive. A rate limit pauses a sender for up to 5 s.
const RECEIVING_TICKS: u64 = 100;
/// Ticks after a failed turn, in which the replica catches up.
const PAUSE_TICKS: u64 = 5;

/// The refills of one store. It receives one snapshot at a time, so they take turns.
#[derive(Default)]
pub(super) struct Refills {
    /// The lost spans as the core last read them.
    pub(super) lost: Arc<LostSpans>,
    turn: Option<Turn>,
    /// The range that had the last turn.
    last: Option<RangeId>,
    /// The tick at which the turn or the pause ends.
    until: u64,
}

struct Turn {
    range: RangeId,
    /// The replica has applied nothing beyond this index.
    from: u64,
}

impl Refills {
    pub(super) fn is_damaged(&self, replica: &Replica) -> bool {
        replica.state.as_ref().is_some_and(|state| self.lost.affects(&state.descriptor))
    }

    /// Returns true if the range must apply nothing for now.
    pub(super) fn holds(&self, range: RangeId) -> bool {
        self.turn.as_ref().is_some_and(|turn| turn.range == range)
    }

    /// Ends the range's turn, if it has one, after its snapshot was refused. The entries that the
    /// turn holds back may be the cause, and each further snapshot would extend the turn.
    pub(super) fn refused(&mut self, range: RangeId, ticks: u64) {
        if self.holds(range) {
            self.turn = None;
            self.until = ticks + PAUSE_TICKS;
        }
    }

    /// Adds the replica's damage and request to one of its messages.
    pub(super) fn mark(&self, range: RangeId, replica: &Replica, message: &mut RaftMessage) {
        message.is_damaged = self.is_damaged(replica);
        let turn = self.turn.as_ref().filter(|turn| message.is_damaged && turn.range == range);
        message.refill_from = turn.map_or(0, |turn| turn.from);
    }
}

/// Returns true if the replica follows a leader that could send it a snapshot.
fn has_source(replica: &Replica) -> bool {
    let leader = replica.group.leader().filter(|leader| *leader != replica.group.id());
    leader.is_some_and(|leader| !replica.damaged_peers.contains(&leader))
}

impl Core {
    /// Gives the next damaged replica its turn when the last has ended. Runs on each tick.
    pub(super) fn maintain_refills(&mut self) {
        if let Some(Turn { range, .. }) = self.refills.turn {
            if self.shared.damage.receiving.swap(0, Ordering::Relaxed) == range.0 {
                self.refills.until = self.ticks + RECEIVING_TICKS;
            }
            let replica = self.replicas.get(&range);
            let replica = replica.filter(|replica| self.refills.is_damaged(replica));
            let is_waiting = |replica| has_source(replica) && self.ticks < self.refills.until;
            if replica.is_some_and(|replica| replica.is_installing || is_waiting(replica)) {
                return;
            }
            self.refills.until = self.ticks + if replica.is_some() { PAUSE_TICKS } else { 0 };
            self.refills.turn = None;
            self.active.insert(range);
        }
        if self.refills.lost.keys.is_empty() || self.ticks < self.refills.until {
            return;
        }
        let spans = self.refills.lost.keys.spans().iter();
        let found =
            spans.flat_map(|keys| self.shared.overlapping(&keys.start, &keys.end, usize::MAX));
        let mut ready: BTreeSet<RangeId> = found.map(|range| range.id()).collect();
        ready.retain(|range| self.replicas.get(range).is_some_and(has_source));
        let later = ready.iter().find(|range| Some(**range) > self.refills.last);
        let next = later.or(ready.first()).copied();
        let Some((range, replica)) = next.and_then(|at| Some((at, self.replicas.get_mut(&at)?)))
        else {
            self.refills.until = self.ticks + PAUSE_TICKS;
            return;
        };
        self.refills.turn = Some(Turn { range, from: replica.group.hard_state().commit });
        self.refills.last = Some(range);
        self.refills.until = self.ticks + REFILL_TIMEOUT_TICKS;
        if let Some(leader) = replica.group.leader() {
            // The leader may be quiesced.
            replica.group.acknowledge(leader);
            self.active.insert(range);
        }
    }

    /// Notes whether a message's sender is damaged. A leader sends the snapshot that it requests.
    pub(super) fn note_peer_damage(&mut self, range: RangeId, message: &RaftMessage) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let from = ReplicaId(message.from);
        if !message.is_damaged {
            replica.damaged_peers.remove(&from);
            return;
        }
        replica.damaged_peers.insert(from);
        if !replica.group.is_leader() {
            return;
        }
        let applied = replica.state.as_ref().map_or(0, |state| state.applied_index);
        let own = replica.group.id();
        // The follower repeats its request in each response to a heartbeat.
        self.wake(range);
        if (1..=applied).contains(&message.refill_from) && !self.paused.contains_key(&range) {
            self.start_snapshot(range, (own, from), message.refill_from);
        }
    }
}
