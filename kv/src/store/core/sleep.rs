//! Leaders that sleep: their groups count no time, and nothing is said there.
//!
//! A follower that is pledged ([`super::pledges`]) needs no heartbeats, so a leader sends them only while somebody may lack something. Whatever is
//! proposed wakes it, and it alone: its followers stay pledged, and its lease rests on them as before.
//!
//! Who wakes whom, when somebody was left out (Q6 of `store::support`):
//!
//! | what has happened to a member | what wakes the leader, or the member |
//! |---|---|
//! | its node was gone, cut off or stood still while the leader fell asleep | its node's support, of which the leader's hears again |
//! | its process has begun anew | that is another support than the one by which it was pledged |
//! | it is pledged, and has not heard of what came after | nothing has to: the leader does not fall asleep without it |
//! | it is pledged, and its leader, whose node lives, leads no more | the former leader, which asks for its vote |
//! | it is added, learns, or takes a snapshot | nothing has to: the leader does not sleep until that is done |
//! | it was removed, and has not heard of it | nothing does; it is asked about in turn (`core::members`) |

use super::pledges::Outlook;
use super::sleepers::Sleeper;
use super::{Core, Replica};
use crate::clock::Timestamp;
use crate::env::Event;
use crate::ids::RangeId;
use crate::mutant::Mutant;
use crate::range::descriptor::Replica as Member;
use crate::store::shared::Place;
use crate::store::truncation;

/// Ticks between two times that support is asked for. The answers are there when leases are looked at.
const SUPPORT_TICKS: u64 = 5;

impl Replica {
    /// True iff this replica leads and may sleep: nothing has happened for long, its lease rests on pledges, and whoever is there is pledged and lacks
    /// nothing. Who is there its node's support says, and not when the replica was last heard.
    pub(super) fn may_sleep(&self, outlook: &Outlook) -> bool {
        let (Some(pledged), Some(state)) = (self.pledges.pledged(), &self.state) else {
            return false;
        };
        let lacks_nothing = |member: &Member| {
            !outlook.had.has(member.node(), outlook.now)
                || !outlook.had.is_news(member.node(), pledged, outlook.now)
                    && self.group.knows_all(member.id())
        };
        outlook.is_well
            && outlook.tick - self.busy_in >= outlook.calm_ticks
            && self.applying == 0
            && self.group.is_settled()
            && outlook.soon < state.tracker.lasts()
            && (state.descriptor.replicas.iter().all(lacks_nothing)
                || outlook.mutant == Some(Mutant::SleepsBeforeCatchUp))
    }
}

impl Core {
    /// There is something to do for a replica: it counts time again, unless it is pledged.
    pub(super) fn wake(&mut self, range: RangeId) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        replica.busy_in = self.ticks;
        if replica.pledges.follows() || !self.awake.insert(range) {
            return;
        }
        if let Some((Sleeper { said_quiet, .. }, pact)) = self.sleepers.remove(range) {
            // Nobody was silent who was not asked.
            pact.pledged.iter().for_each(|(node, _)| replica.peers.was_there(*node, self.ticks));
            replica.said_quiet = said_quiet;
        }
        replica.quiet_until = Timestamp::ZERO;
        self.active.insert(range);
    }

    /// Support is asked for in one tick, and in the next one leases of ranges that sleep are made as long as it reaches.
    pub(super) fn keep_sleeping(&mut self, outlook: &Outlook) {
        if self.ticks % SUPPORT_TICKS == SUPPORT_TICKS - 1 && !self.shared.disk.is_suspected() {
            self.shared.support_due.notify_one();
        }
        if !self.ticks.is_multiple_of(SUPPORT_TICKS) {
            return;
        }
        for range in self.sleepers.prolong(outlook) {
            self.wake(range);
            if let Some(replica) = self.replicas.get_mut(&range) {
                // Its log extends its lease once it knows that the others answer.
                replica.group.send_heartbeats();
            }
        }
    }

    /// Proposes the truncation that T6 of `store::truncation` requires. Returns whether the range
    /// must stay awake for it.
    pub(super) fn truncate_before_sleep(&mut self, range: RangeId, now: Timestamp) -> bool {
        let Some(replica) = self.replicas.get(&range) else { return false };
        let Some(state) = replica.state.clone().filter(|state| !state.is_frozen()) else {
            return false;
        };
        let truncated = replica.group.truncated_index().max(replica.truncate_to);
        let entries = state.applied_index.saturating_sub(truncated);
        if !truncation::is_due_before_sleep(entries, replica.group.log_bytes()) {
            return false;
        }
        self.keep_log_short(range, now, &state, true);
        self.replicas.get(&range).is_some_and(|replica| replica.group.pending_len() > 0)
    }

    /// A leader sleeps of which [`Replica::may_sleep`] says so.
    pub(super) fn lie_down(&mut self, range: RangeId) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let pledged = replica.pledges.pledged().expect("who may sleep calls");
        let state = replica.state.as_ref().expect("who calls has something");
        let lease = state.lease.as_ref().expect("who calls has the lease");
        let (sequence, given) = (lease.sequence, replica.lease_index);
        let given = if given.0 == sequence { given.1 } else { 0 };
        let sleeper = Sleeper {
            tracker: state.tracker.clone(),
            expiration: lease.expiration_ts(),
            place: Place { sequence, lease_index: given.max(state.lease_index) },
            said_quiet: replica.said_quiet,
        };
        self.sleepers.insert(&state.descriptor, pledged, sleeper);
        self.env.observe(|| Event::FellAsleep(range));
        replica.group.shrink();
        self.awake.remove(&range);
    }

    /// The replica has no group any more.
    pub(super) fn let_go(&mut self, range: RangeId) -> Option<Replica> {
        let replica = self.replicas.remove(&range)?;
        let asleep = self.sleepers.remove(range);
        if replica.said_quiet.or_else(|| asleep?.0.said_quiet).is_some() {
            self.unsaid.insert(range);
        }
        Some(replica)
    }
}

#[cfg(test)]
impl Core {
    /// Whether a replica sleeps, for scripts.
    pub(crate) fn rest_of(&self, range: RangeId) -> Option<&'static str> {
        let pledges = &self.replicas.get(&range)?.pledges;
        Some(match pledges.pledged() {
            Some(_) if self.sleepers.contains(range) => "sleeps, and leads",
            Some([_, ..]) => "awake, and has pledges",
            None if pledges.follows() => "pledged",
            Some([]) | None => "awake",
        })
    }
}
