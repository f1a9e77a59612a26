//! Advances closed timestamps on idle ranges: see [`crate::store::closed_ts`].

use super::{Core, Replica};
use crate::clock::Timestamp;
use crate::env::{Env, Event, ReplicaStatus};
use crate::mutant::Mutant;
use crate::range::lease::Holder;
use crate::range::tracker::Tracker;
use crate::store::shared::{Changes, LogPosition};

/// Returns the ticks between closed timestamp updates.
///
/// A range that is written now and then closes nothing for up to two intervals. Between regions,
/// its next write then takes hundreds of milliseconds to apply on a follower. Both must fit into the
/// 1.2 s by which a follower read is older than the closed timestamp's target.
pub(super) fn interval(env: &Env) -> u64 {
    if env.regions.are_several() { 3 } else { 5 }
}

impl Replica {
    /// Returns the position that a replica must reach to use a timestamp closed now, given the
    /// lease sequence and the applied lease index.
    ///
    /// A rejected or dropped proposal has a lease index that no replica ever reaches. Once a leader
    /// has applied its whole log, no earlier proposal can still apply, so `applied` suffices.
    pub(super) fn closed_ts_position(&self, sequence: u64, applied: u64) -> LogPosition {
        let is_decided = self.group.is_leader() && self.group.is_settled() && self.applying == 0;
        let may_apply = self.lease_index.0 == sequence && !is_decided;
        let assigned = if may_apply { self.lease_index.1 } else { 0 };
        LogPosition { sequence, lease_index: assigned.max(applied) }
    }

    /// Returns the log position if this replica holds the lease and proposed nothing since the last
    /// call.
    fn quiet_at(&mut self, holder: Holder, now: Timestamp) -> Option<LogPosition> {
        let state = self.state.as_ref().filter(|_| !self.is_installing)?;
        // Close nothing beyond the lease's end or during a transfer, because the next leaseholder
        // would not know of it (CLOSED-TS-3).
        let lease = state.lease.as_ref().filter(|lease| {
            lease.is_held_by(holder)
                && now < state.lease_end()
                && !state.tracker.is_revoked(lease.sequence)
        });
        let place = self.closed_ts_position(lease?.sequence, state.lease_index);
        let is_quiet = std::mem::replace(&mut self.closed_at, place) == place;
        // Updates go to the members, which are known only once all entries are applied.
        (is_quiet && self.group.is_applied() && self.applying == 0).then_some(place)
    }
}

/// Tries to close `target`. Returns false if a pending write prevents it.
fn closes(env: &Env, tracker: &Tracker, target: Timestamp) -> bool {
    env.mutation(Mutant::CloseOverWriters) || tracker.close(target) >= target
}

impl Core {
    /// Advances the closed timestamp of idle ranges leased here. Runs in the core so that it is
    /// ordered with lease index assignment. Every leaseholder is awake or a quiesced leader.
    pub(super) fn close_idle_ranges(&mut self, now: Timestamp) {
        let target = now.saturating_sub(self.config.closed_lag);
        // Withdraw these ranges, or followers would keep pairing new timestamps with their old
        // positions (CLOSED-TS-2).
        let mut changes: Changes = std::mem::take(&mut self.idle_withdrawals)
            .into_iter()
            .map(|range| (range, None))
            .collect();
        for range in &self.awake {
            let Some(replica) = self.replicas.get_mut(range) else { continue };
            let quiet = replica.quiet_at(self.holder, now).filter(|_| {
                let tracker = replica.state.as_ref().map(|state| &state.tracker);
                tracker.is_some_and(|tracker| closes(&self.env, tracker, target))
            });
            // Only changes are sent, so an idle range costs nothing per update.
            if std::mem::replace(&mut replica.announced_idle, quiet) != quiet {
                changes.insert(*range, quiet);
            }
        }
        self.quiesced_ranges.close(
            now,
            target,
            |tracker| closes(&self.env, tracker, target),
            &mut changes,
        );
        self.shared.closed_quiet(self.own.node, target, changes);
        self.report_status();
    }

    /// Reports every published replica, if there is an observer.
    fn report_status(&self) {
        let Some(observer) = self.env.tasks.observer() else { return };
        for state in self.replicas.keys().filter_map(|range| self.shared.published(*range)) {
            let range = state.descriptor.id();
            let lease = state.lease.as_ref().filter(|lease| {
                lease.is_held_by(self.holder) && !state.tracker.is_revoked(lease.sequence)
            });
            observer.observe(Event::Status(ReplicaStatus {
                range,
                index: state.applied_index,
                lease_end: lease.map(|_| state.lease_end()),
                readable_through: self.shared.closed_through(&state),
                closed: state.tracker.close(Timestamp::ZERO),
                is_quiesced: self.quiesced_ranges.contains(range),
            }));
        }
    }
}
