//! Quiescence: idle leaders stop ticking and sending messages.
//!
//! Fortified followers ([`super::fortification`]) need heartbeats only while they may be behind. A
//! proposal wakes only the leader: followers stay fortified and keep supporting the lease.
//!
//! No member is left behind (STORE-LIVENESS-6):
//!
//! | Member | Wakeup |
//! |---|---|
//! | Down, partitioned or paused at quiescence | Its node's support resumes |
//! | Restarted | Its support epoch changes |
//! | Fortified but behind | The leader stays awake while its node gives support, and wakes when that resumes |
//! | Fortified by a live leader that stepped down | The former leader requests its vote |
//! | Joining, a learner, or receiving a snapshot | None: the leader stays awake until done |
//! | Damaged | Its request for a refill; the leader then stays awake until it is done |
//! | Unaware of its removal | None: a periodic check finds it (`core::members`) |

use super::fortification::TickInputs;
use super::quiesced_ranges::QuiescedRange;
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
    pub(super) fn may_quiesce(&self, outlook: &TickInputs) -> bool {
        let (Some(fortified), Some(state)) = (self.fortifications.fortified(), &self.state) else {
            return false;
        };
        let lacks_nothing = |member: &Member| {
            !outlook.had.has(member.node(), outlook.now)
                || !outlook.had.is_news(member.node(), fortified, outlook.now)
                    && self.is_caught_up(member)
        };
        outlook.is_well
            && outlook.tick - self.busy_in >= outlook.calm_ticks
            && self.applying == 0
            && self.group.is_settled()
            // Expiring support requires a lease extension through the log, which needs ticks.
            && outlook.soon < state.tracker.lasts()
            && (state.descriptor.replicas.iter().all(lacks_nothing)
                || outlook.mutant == Some(Mutant::SleepsBeforeCatchUp))
    }

    fn is_caught_up(&self, member: &Member) -> bool {
        self.group.is_up_to_date(member.id()) && !self.damaged_peers.contains(&member.id())
    }
}

impl Core {
    /// Records activity and resumes ticking, unless the replica is a fortified follower.
    pub(super) fn wake(&mut self, range: RangeId) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        replica.busy_in = self.ticks;
        if replica.fortifications.follows() || !self.awake.insert(range) {
            return;
        }
        if let Some((QuiescedRange { announced_idle, .. }, supporter_set)) =
            self.quiesced_ranges.remove(range)
        {
            // Silence during quiescence is not a failure.
            supporter_set
                .fortified
                .iter()
                .for_each(|(node, _)| replica.peers.mark_live(*node, self.ticks));
            replica.announced_idle = announced_idle;
        }
        replica.quiet_until = Timestamp::ZERO;
        self.active.insert(range);
    }

    /// Requests support on one tick, and extends quiesced ranges' leases on the next.
    pub(super) fn maintain_quiesced(&mut self, outlook: &TickInputs) {
        // A node with a stalled disk lets its support lapse, so that other nodes take over its
        // ranges.
        if self.ticks % SUPPORT_TICKS == SUPPORT_TICKS - 1 && !self.shared.disk.is_suspected() {
            self.shared.support_due.notify_one();
        }
        // Support from another region can take several ticks. Until the next round, too little
        // of the lease would remain for read leases, and the range would wake to extend it.
        if !self.ticks.is_multiple_of(SUPPORT_TICKS) && !self.env.regions.are_several() {
            return;
        }
        for range in self.quiesced_ranges.prolong(outlook) {
            self.wake(range);
            if let Some(replica) = self.replicas.get_mut(&range) {
                // The leader extends its lease through the log only after followers respond.
                replica.group.send_heartbeats();
            }
        }
    }

    /// Proposes the truncation that TRUNCATION-6 requires. Returns whether the range must stay
    /// awake for it.
    pub(super) fn truncate_before_quiescing(&mut self, range: RangeId, now: Timestamp) -> bool {
        let Some(replica) = self.replicas.get(&range) else { return false };
        let Some(state) = replica.state.clone().filter(|state| !state.is_frozen()) else {
            return false;
        };
        let truncated = replica.group.truncated_index().max(replica.truncate_to);
        let entries = state.applied_index.saturating_sub(truncated);
        if !truncation::is_due_before_quiescing(entries, replica.group.log_bytes()) {
            return false;
        }
        self.maybe_truncate_log(range, now, &state, true);
        self.replicas.get(&range).is_some_and(|replica| replica.group.pending_len() > 0)
    }

    /// Quiesces a leader for which [`Replica::may_quiesce`] holds.
    pub(super) fn quiesce_leader(&mut self, range: RangeId) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let fortified =
            replica.fortifications.fortified().expect("a quiescing leader is fortified");
        let state = replica.state.as_ref().expect("fortified leader has state");
        let lease = state.lease.as_ref().expect("fortified leader has a lease");
        let quiesced_range = QuiescedRange {
            tracker: state.tracker.clone(),
            expiration: lease.expiration_ts(),
            place: replica.closed_ts_position(lease.sequence, state.lease_index),
            announced_idle: replica.announced_idle,
        };
        // Support can lapse here and resume under the same epoch, if only its responses were lost
        // or the supporter's clock is behind. A member that is behind therefore counts as
        // unfortified, so that any support from it wakes the range.
        let mut fortified = fortified.to_vec();
        for member in state.descriptor.replicas.iter().filter(|it| !replica.is_caught_up(it)) {
            fortified.retain(|(node, _)| *node != member.node());
        }
        self.quiesced_ranges.insert(&state.descriptor, &fortified, quiesced_range);
        self.env.observe(|| Event::FellAsleep(range));
        replica.group.shrink();
        self.awake.remove(&range);
    }

    /// Removes a replica from the core and returns it.
    pub(super) fn remove_replica(&mut self, range: RangeId) -> Option<Replica> {
        let replica = self.replicas.remove(&range)?;
        let asleep = self.quiesced_ranges.remove(range);
        // Followers must stop advancing this range's closed timestamp (CLOSED-TS-2).
        if replica.announced_idle.or_else(|| asleep?.0.announced_idle).is_some() {
            self.idle_withdrawals.insert(range);
        }
        Some(replica)
    }

    /// Describes a replica's quiescence state, for scripts.
    pub fn describe_quiescence(&self, range: RangeId) -> Option<&'static str> {
        let fortifications = &self.replicas.get(&range)?.fortifications;
        Some(match fortifications.fortified() {
            Some(_) if self.quiesced_ranges.contains(range) => "quiesced leader",
            Some([_, ..]) => "active, fortified",
            None if fortifications.follows() => "fortifies the leader",
            Some([]) | None => "active",
        })
    }
}
