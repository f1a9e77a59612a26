//! What one round of planning remembers of earlier ones.
//!
//! All of it only delays moves, so a new planner safely starts without it.
//!
//! - PLANNER-1. A planned transfer counts at its target until the reports can show it.
//! - PLANNER-2. A range that moves for load or affinity has a cooldown, which doubles while it
//!   keeps moving. Load that shifts faster than it can be measured therefore moves few ranges.
//! - PLANNER-3. Replicas move for load only after a node has been overloaded for [`PATIENCE`]. The
//!   averages outlast a burst, so that time starts again whenever the cluster's load falls by a
//!   quarter.
//! - PLANNER-4. The meta range's lease never moves for balance. The planner runs at its
//!   leaseholder, and a successor would start without statistics.
//! - PLANNER-5. A move that another node drives, such as a scatter, looks like an interrupted one.
//!   It is replanned only after [`STEP_TIME`] without a step. The two drivers would otherwise
//!   remove and add its learner in turn.

use std::collections::BTreeMap;
use std::time::Duration;

use super::affinity::Group;
use super::balance::Scale;
use super::fleet::CandidateIndex;
use super::leases::{LeaseMove, LeaseMoveReason, plan_leases};
use super::{Host, Move, MoveReason, Policy, RangeView, Restraints, plan};
use crate::ids::RangeId;
use crate::range::bootstrap::META_RANGE;
use crate::range::descriptor::ReplicaKind;
use crate::range::members::ReplicaTarget;

/// Time for a transfer to finish and be reported, and so the delay of a retry.
const TRANSFER_TIME: Duration = Duration::from_secs(5);
/// The first cooldown of a lease.
const LEASE_COOLDOWN: Duration = Duration::from_secs(10);
/// The first cooldown of a range's replicas. It is short, since each of them may have to move.
const REPLICA_COOLDOWN: Duration = Duration::from_secs(4);
/// The longest cooldown.
const COOLDOWN_MAX: Duration = Duration::from_secs(600);
/// A range that stays this long after its cooldown starts again with the first one.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// See PLANNER-3.
const PATIENCE: Duration = Duration::from_secs(10);
/// See PLANNER-5.
const STEP_TIME: Duration = Duration::from_secs(5);

/// The length and the end of each range's last cooldown (PLANNER-2).
#[derive(Debug, Default)]
struct Cooldowns(BTreeMap<RangeId, (Duration, Duration)>);

impl Cooldowns {
    fn start(&mut self, range: RangeId, first: Duration, now: Duration) {
        let length = self.0.get(&range).map_or(first, |(last, _)| (*last * 2).min(COOLDOWN_MAX));
        self.0.insert(range, (length, now + length));
    }

    fn current(&mut self, now: Duration) -> impl Iterator<Item = RangeId> {
        self.0.retain(|_, (_, end)| now < *end + FORGOTTEN_AFTER);
        self.0.iter().filter(move |(_, (_, end))| now < *end).map(|(range, _)| *range)
    }
}

/// The inputs of one round.
#[derive(Debug)]
pub struct Survey<'r> {
    /// Monotonic time.
    pub now: Duration,
    /// The nodes.
    pub hosts: &'r [Host],
    /// The ranges, in key order.
    pub ranges: Vec<RangeView<'r>>,
    /// The targets of the ranges that are moving.
    pub moving: &'r BTreeMap<RangeId, Vec<ReplicaTarget>>,
    /// The ranges that commit together.
    pub groups: Vec<Group>,
}

/// Plans successive rounds.
#[derive(Debug, Default)]
pub struct Planner {
    /// Recent transfers, with the time at which each was planned.
    transfers: Vec<(LeaseMove, Duration)>,
    leases: Cooldowns,
    replicas: Cooldowns,
    /// The start of the overload, and the cluster's highest load since then (PLANNER-3).
    overload: Option<(Duration, u64)>,
    /// The ranges with a member that is not a plain voter, by ID. Each has its descriptor's
    /// generation, and the time at which that was first seen (PLANNER-5).
    changing: Vec<(RangeId, u64, Duration)>,
}

impl Planner {
    /// Plans one round, and assumes that the caller starts all of its moves.
    pub fn round(&mut self, survey: Survey<'_>, policy: &Policy) -> (Vec<Move>, Vec<LeaseMove>) {
        let Survey { now, hosts, mut ranges, moving, groups } = survey;
        self.transfers.retain(|(_, planned)| now < *planned + TRANSFER_TIME);
        self.transfers.sort_by_key(|(transfer, _)| transfer.range);
        for view in &mut ranges {
            let id = view.range.id();
            if let Ok(at) = self.transfers.binary_search_by_key(&id, |(it, _)| it.range)
                && view.stats.holder == Some(self.transfers[at].0.from)
            {
                view.stats.holder = Some(self.transfers[at].0.to);
            }
        }
        let rates = ranges.iter().map(|view| view.stats.rates);
        let load: u64 = rates.map(|rates| rates.lease_load() + rates.replica_load()).sum();
        let lasting = self.overload.filter(|(_, peak)| load >= peak / 4 * 3);
        self.overload = has_overload(hosts, &ranges)
            .then(|| lasting.map_or((now, load), |(since, peak)| (since, peak.max(load))));
        let transferred = self.transfers.iter().map(|(transfer, _)| transfer.range);
        let mut restraints = Restraints {
            resting: moving.keys().copied().chain(transferred).collect(),
            cooling: self.leases.current(now).chain([META_RANGE]).collect(),
            copied: self.replicas.current(now).collect(),
            is_overloaded: self.overload.is_some_and(|(since, _)| now >= since + PATIENCE),
            groups,
            turn: now.as_secs(),
        };
        let mut moves = plan(hosts, &ranges, moving, &restraints, policy);
        self.note_changes(&ranges, now);
        moves.retain(|planned| {
            let last_step = self.last_step(planned.range);
            let is_driven = planned.why == MoveReason::Unfinished
                && last_step.is_some_and(|(_, since)| now < since + STEP_TIME);
            if is_driven {
                restraints.resting.insert(planned.range);
            }
            !is_driven
        });
        for planned in &moves {
            restraints.resting.insert(planned.range);
            if planned.why == MoveReason::Load {
                self.replicas.start(planned.range, REPLICA_COOLDOWN, now);
            }
        }
        let most = policy.lease_moves_among(hosts.len(), ranges.len());
        let transfers = plan_leases(hosts, &ranges, &restraints, most);
        for transfer in &transfers {
            self.transfers.push((*transfer, now));
            if matches!(transfer.why, LeaseMoveReason::Load | LeaseMoveReason::Affinity) {
                self.leases.start(transfer.range, LEASE_COOLDOWN, now);
            }
        }
        (moves, transfers)
    }

    /// Returns a changing range's generation, and the time at which that was first seen.
    fn last_step(&self, range: RangeId) -> Option<(u64, Duration)> {
        let at = self.changing.binary_search_by_key(&range, |(id, ..)| *id).ok()?;
        Some((self.changing[at].1, self.changing[at].2))
    }

    fn note_changes(&mut self, ranges: &[RangeView<'_>], now: Duration) {
        let mut changing = Vec::new();
        for RangeView { range, .. } in ranges {
            if range.replicas.iter().any(|member| member.kind() != ReplicaKind::Voter) {
                let known = self.last_step(range.id()).filter(|(at, _)| *at == range.generation);
                let since = known.map_or(now, |(_, since)| since);
                changing.push((range.id(), range.generation, since));
            }
        }
        changing.sort_unstable();
        self.changing = changing;
    }
}

/// Returns true if a node's leases or its replicas' writes have clearly more than the mean load.
fn has_overload(hosts: &[Host], ranges: &[RangeView<'_>]) -> bool {
    let by_node = CandidateIndex::of(hosts);
    let mut leases = Scale::dense(hosts.len());
    let mut replicas = Scale::dense(hosts.len());
    let mut requests = 0_u64;
    let mut entries = 0_u64;
    for RangeView { range, stats, .. } in ranges {
        if let Some(holder) = stats.holder.and_then(|node| by_node.find(node)) {
            leases.add(holder, stats.rates.lease_load());
            requests = requests.saturating_add(stats.rates.requests);
        }
        for node in range.replicas.iter().filter_map(|member| by_node.find(member.node())) {
            replicas.add(node, stats.rates.replica_load());
            entries = entries.saturating_add(stats.rates.entries);
        }
    }
    let takers: Vec<bool> = hosts.iter().map(Host::serves).collect();
    let count = takers.iter().filter(|takes| **takes).count();
    [(leases, requests), (replicas, entries)].into_iter().any(|(mut scale, events)| {
        scale.set_requests(events);
        scale.settle(&takers, count);
        scale.has_overload()
    })
}
