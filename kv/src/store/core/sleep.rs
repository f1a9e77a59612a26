//! Quiescence: idle leaders stop ticking and sending messages.
//!
//! Fortified followers ([`super::pledges`]) need heartbeats only while they may be behind. A
//! proposal wakes only the leader: followers stay fortified and keep supporting the lease.
//!
//! No member is left behind (Q6 of `store::support`):
//!
//! | Member | Wakeup |
//! |---|---|
//! | Down, partitioned or paused at quiescence | Its node's support resumes |
//! | Restarted | Its support epoch changes |
//! | Fortified but behind | None: the leader stays awake |
//! | Fortified by a live leader that stepped down | The former leader requests its vote |
//! | Joining, a learner, or receiving a snapshot | None: the leader stays awake until done |
//! | Unaware of its removal | None: a periodic check finds it (`core::members`) |

use super::pledges::Outlook;
use super::sleepers::Sleeper;
use super::{Core, Replica};
use crate::clock::Timestamp;
use crate::env::Event;
use crate::ids::RangeId;
use crate::mutant::Mutant;
use crate::range::descriptor::Replica as Member;
use crate::store::truncation;

/// Ticks between support requests, timed so that responses precede the lease check.
const SUPPORT_TICKS: u64 = 5;

impl Replica {
    /// Returns true if this leader may quiesce: it is idle, support sustains its lease, and all
    /// live members are fortified and caught up. Store liveness decides which members are live.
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
    /// Records activity and resumes ticking, unless the replica is a fortified follower.
    pub(super) fn wake(&mut self, range: RangeId) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        replica.busy_in = self.ticks;
        if replica.pledges.follows() || !self.awake.insert(range) {
            return;
        }
        if let Some((Sleeper { said_quiet, .. }, pact)) = self.sleepers.remove(range) {
            // Silence during quiescence is not a failure.
            pact.pledged.iter().for_each(|(node, _)| replica.peers.was_there(*node, self.ticks));
            replica.said_quiet = said_quiet;
        }
        replica.quiet_until = Timestamp::ZERO;
        self.active.insert(range);
    }

    /// Requests support on one tick, and extends quiesced ranges' leases on the next.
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
                // The leader extends its lease through the log only after followers respond.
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

    /// Quiesces a leader for which [`Replica::may_sleep`] holds.
    pub(super) fn lie_down(&mut self, range: RangeId) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let pledged = replica.pledges.pledged().expect("a quiescing leader is fortified");
        let state = replica.state.as_ref().expect("fortified leader has state");
        let lease = state.lease.as_ref().expect("fortified leader has a lease");
        let sleeper = Sleeper {
            tracker: state.tracker.clone(),
            expiration: lease.expiration_ts(),
            place: replica.closing_place(lease.sequence, state.lease_index),
            said_quiet: replica.said_quiet,
        };
        self.sleepers.insert(&state.descriptor, pledged, sleeper);
        self.env.observe(|| Event::FellAsleep(range));
        replica.group.shrink();
        self.awake.remove(&range);
    }

    /// Removes a replica from the core and returns it.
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
