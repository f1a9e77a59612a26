//! Applies [`crate::store::truncation`] to the groups that this store leads.

use std::sync::atomic::Ordering;

use super::{Core, Replica, TRUNCATION_TICKS, still_waiting};
use crate::clock::Timestamp;
use crate::env::Env;
use crate::ids::RangeId;
use crate::mutant::Mutant;
use crate::placement::{Policy, SEGMENT_BYTES};
use crate::raft::FollowerState;
use crate::range::command::{Command, CommandKind, Truncate};
use crate::store::StoreConfig;
use crate::store::proposal::{Proposal, Waiter};
use crate::store::shared::Published;
use crate::store::truncation::{self, Bounds, Length, Pressure};

/// Ticks of silence after which log truncation treats a replica as down.
const FOLLOWER_DOWN_TICKS: u64 = 30;
/// The least that an entry counts in the budget. The log's index takes about 64 bytes of memory
/// for each, which is thus a sixteenth of the budget at most.
const ENTRY_BYTES_MIN: u64 = 1 << 10;
/// A follower is catching up if it lags by this many times the log's limits.
const LAG_FACTOR: u64 = 4;

/// What the store allows its logs, as of the last check.
#[derive(Clone, Copy, Default)]
pub(super) struct Retention {
    pressure: Pressure,
    /// `node.dead_after` in checks.
    dead_looks: u64,
}

impl Replica {
    /// Returns what the log takes from the store's budget.
    fn excess_log_bytes(&self, config: &StoreConfig) -> u64 {
        let entries = self.group.last_index().saturating_sub(self.group.truncated_index());
        let by_entries = entries.saturating_sub(config.log_entries_max) * ENTRY_BYTES_MIN;
        by_entries.max(self.group.log_bytes().saturating_sub(config.log_bytes_max))
    }

    /// Returns the index and term to which the local log can be truncated now (LOG-4).
    pub(super) fn take_cut(&mut self, env: &Env) -> Option<(u64, u64)> {
        let truncated = self.group.truncated_index();
        // An ordinary truncation might read a damaged entry for its term.
        if self.forced_cut.is_some() {
            let durable = self.forced_cut.take_if(|(index, _)| *index <= self.durable);
            return durable.filter(|(index, _)| *index > truncated);
        }
        let cut = match env.mutation(Mutant::LogCutBeforeSync) {
            true => self.truncate_to,
            false => self.truncate_to.min(self.durable),
        };
        (cut > truncated).then(|| Some((cut, self.group.term_of(cut)?)))?
    }

    /// Returns the index to truncate to, if worth a command. `is_due` treats the log as old.
    fn may_truncate(
        &mut self,
        config: &StoreConfig,
        Retention { pressure, dead_looks }: Retention,
        state: &Published,
        tick: u64,
        is_due: bool,
    ) -> Option<u64> {
        let bounds = Bounds::of(config, if pressure == Pressure::Low { dead_looks } else { 0 });
        let looks = (tick - self.truncated_in) / TRUNCATION_TICKS;
        let counted = if pressure == Pressure::Full { SEGMENT_BYTES } else { u64::MAX };
        let length = Length {
            truncated: self.group.truncated_index().max(self.truncate_to),
            applied: state.applied_index,
            bytes: self.group.log_bytes(),
            range_bytes: state.size.total().min(counted),
            looks: if is_due { bounds.looks } else { looks },
        };
        if self.leads_since.0 != self.group.term() {
            self.leads_since = (self.group.term(), tick);
        }
        let mut followers = Vec::new();
        for (id, mut follower) in self.group.followers() {
            let last_live = self.peers.last_live(id);
            // A replica is silent while installing a snapshot (STORE-SNAPSHOT-8). The sender
            // detects its failure.
            if follower.state != FollowerState::TakesSnapshot
                && (tick - last_live > FOLLOWER_DOWN_TICKS || self.group.is_paused(id))
            {
                follower.state = FollowerState::Gone;
            }
            let since = if follower.state == FollowerState::Probed {
                *self.probed.entry(id).or_insert(tick)
            } else {
                self.probed.remove(&id);
                // Followers do not hear from each other, so earlier silence proves nothing.
                last_live.max(self.leads_since.1)
            };
            followers.push((follower, (tick - since) / TRUNCATION_TICKS));
        }
        let entry_bytes = length.bytes / length.applied.saturating_sub(length.truncated).max(1);
        self.group
            .pace_laggards(LAG_FACTOR * bounds.entries.min(bounds.bytes / entry_bytes.max(1)));
        let index = truncation::cut(&bounds, &length, followers.into_iter());
        // A replica that is behind makes the log grow without anything being applied.
        self.has_grown = index.is_none() && length.is_beyond(&bounds);
        self.truncated_in = if index.is_some() { tick } else { self.truncated_in };
        index
    }
}

impl Core {
    /// Truncates a log through an applied entry, as soon as the engine has made that durable.
    pub(super) fn force_cut(&mut self, range: RangeId, cut: (u64, u64)) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        if replica.state.as_ref().is_some_and(|state| state.applied_index >= cut.0) {
            // On a busy range, a later cut would never be durable either.
            let (index, _) = *replica.forced_cut.get_or_insert(cut);
            replica.durable_to_log |= index <= replica.durable;
            self.active.insert(range);
        }
    }

    /// Compares the logs with their budget (TRUNCATION-7).
    pub(super) fn measure_logs(&mut self) {
        let mut used = 0;
        let mut long = Vec::new();
        for (range, replica) in &self.replicas {
            let bytes = replica.excess_log_bytes(&self.config);
            used += bytes;
            long.extend((bytes > 0 && replica.group.is_leader()).then_some(*range));
        }
        let budget = match self.shared.spare_bytes.load(Ordering::Relaxed) {
            0 => self.config.log_budget_bytes,
            // A purge copies the entries that it keeps, so as much space must remain.
            spare => self.config.log_budget_bytes.min(spare),
        };
        let pressure = match used {
            _ if used < budget / 2 || self.env.mutation(Mutant::LogBudgetIgnored) => Pressure::Low,
            _ if used < budget => Pressure::High,
            _ => Pressure::Full,
        };
        if pressure > self.retention.pressure {
            // A quiesced range does not check its log.
            long.into_iter().for_each(|range| self.wake(range));
        }
        let dead_after = self.shared.overrides().dead_after.unwrap_or(Policy::default().dead_after);
        let dead_looks = dead_after.div_duration_f64(self.config.tick) as u64 / TRUNCATION_TICKS;
        self.retention = Retention { pressure, dead_looks };
    }

    pub(super) fn maybe_truncate_log(
        &mut self,
        range: RangeId,
        now: Timestamp,
        state: &Published,
        is_due: bool,
    ) {
        let holder = self.holder;
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        if still_waiting(&mut replica.truncation_in_flight) {
            return;
        }
        // A truncation is an ordinary command, which applies only under the current lease.
        let Some(lease) = state.lease.as_ref().filter(|lease| lease.is_held_by(holder)) else {
            return;
        };
        let mut retention = self.retention;
        // Every replica that gets the entries stores the same log.
        let members = state.descriptor.replicas.iter();
        let receiving = members.filter(|member| !replica.group.is_paused(member.id()));
        if self.shared.least_room(self.env.node_id, receiving).is_some() {
            retention.pressure = retention.pressure.max(Pressure::High);
        }
        let index = replica.may_truncate(&self.config, retention, state, self.ticks, is_due);
        let Some(index) = index else { return };
        let command = Command {
            lease_sequence: lease.sequence,
            kind: Some(CommandKind::Truncate(Truncate { index })),
            ..Command::default()
        };
        let (waiter, result) = Waiter::new(None);
        replica.truncation_in_flight = Some(result);
        self.propose(now, Proposal::of_store(range, command, waiter));
    }
}
