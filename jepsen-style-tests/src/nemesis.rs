//! Fault plans: pure data that a harness executes.
//!
//! Every plan satisfies these rules:
//!
//! - NEMESIS-1. Each fault is healed by its own later step, no later than [`Limits::calm_from`].
//! - NEMESIS-2. A majority of nodes is always up and mutually connected, except during a full power
//!   loss or a majority ring (each node sees a different majority). Neither overlaps a crash or
//!   cut.
//! - NEMESIS-3. Clocks differ by at most 3/4 of the maximum offset, because a node stops at 4/5.
//!   One clock may deliberately exceed the offset while all others are accurate.
//! - NEMESIS-4. A plan of 60 seconds or more has at least five faults of at least three kinds.
//! - NEMESIS-5. At most one fault at a time affects a node's clock, and at most one of each kind
//!   affects all links.
//!
//! Crashes and cuts overlap randomly with slow links, duplicated messages and clock skew.

mod fault;

use std::time::Duration;

use kv::ids::NodeId;

pub use fault::{Action, Fault, FaultKind, Step};

use crate::rng::SeedRng;

/// How far a plan may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Length of the whole test.
    pub duration: Duration,
    /// The part at the end without faults, in which progress is required.
    pub last_phase: Duration,
    /// The largest difference between two clocks that the cluster tolerates.
    pub max_offset: Duration,
}

impl Limits {
    /// Returns the defaults: no faults in the last fifth, and a maximum offset of 500 ms.
    pub fn new(duration: Duration) -> Self {
        Limits { duration, last_phase: duration / 5, max_offset: Duration::from_millis(500) }
    }

    /// When everything is healed.
    pub fn calm_from(&self) -> Duration {
        self.duration.saturating_sub(self.last_phase)
    }

    /// Returns the maximum clock error in microseconds: 3/8 of the offset either way (NEMESIS-3).
    fn clock_bound_us(&self) -> i64 {
        (self.max_offset.as_micros() * 3 / 8) as i64
    }
}

/// The cluster gets this long to elect its first leaders.
const WARM_UP: Duration = Duration::from_secs(3);
/// A crashed or cut off node counts as away for this long after its return (NEMESIS-2).
const RECOVERY: Duration = Duration::from_millis(1500);
const SHORTEST: Duration = Duration::from_millis(500);
const LONGEST: Duration = Duration::from_secs(8);
/// Percentage of crashes that end within [`AT_ONCE`], less than an election or the clock offset.
const AT_ONCE_PERCENT: u64 = 30;
const AT_ONCE: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(200)];
/// Percentage of isolating faults that last [`AGES`], so that the running node's schema leases and
/// transaction heartbeats expire.
const AGES_PERCENT: u64 = 55;
const AGES: [Duration; 2] = [Duration::from_secs(11), Duration::from_secs(14)];
/// Exceeds the time after which a disk stall stops a node ([`kv::store::ENDED_AFTER`]).
const MAX_STALL: Duration = Duration::from_secs(20);
/// Percentage of stalls that may last up to `MAX_STALL`.
const STALLS_PERCENT: u64 = 30;
/// Maximum duration of a clock drifting beyond the offset. It can do harm only after about seven
/// seconds, when its node's leases have expired in true time but not by that clock.
const OUT_OF_TIME: Duration = Duration::from_secs(14);
/// Percentage of such clocks that run behind. A fast clock only gives up leases early.
const BEHIND_PERCENT: u64 = 75;
/// Percentage of tests with all clocks skewed throughout, so that skew overlaps every other fault.
const WRONG_THROUGHOUT_PERCENT: u64 = 40;
/// That percentage for plans without `ClockBeyond`, which needs the other clocks to be accurate.
const WRONG_WITHIN_PERCENT: u64 = 80;

/// A plan of faults over the time of a test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultPlan {
    /// The steps in time order.
    pub steps: Vec<Step>,
}

/// A fault with its time.
struct ScheduledFault {
    fault: Fault,
    heal: Duration,
}

impl FaultPlan {
    /// The plan that `rng` gives for these nodes.
    pub fn generate(rng: &SeedRng, nodes: &[NodeId], limits: &Limits) -> Self {
        let kinds = possible_kinds(nodes.len());
        Self::deal(rng, nodes, limits, |_| true, || fresh_deck(rng, &kinds))
    }

    /// Like [`FaultPlan::generate`], and also loses and isolates regions. Each third of `nodes` is a
    /// region.
    pub fn generate_in_regions(rng: &SeedRng, nodes: &[NodeId], limits: &Limits) -> Self {
        let kinds = possible_kinds(nodes.len());
        // A range that survives a region has five voters, and at most two in a region.
        let keeps_quorums =
            |away: &[NodeId]| away.len() <= 2 || regions(nodes).any(|region| region == away);
        Self::deal(rng, nodes, limits, keeps_quorums, || {
            let mut deck = fresh_deck(rng, &kinds);
            // These go on top, because they fit only while no other node is away.
            for (last, kind) in [(0, FaultKind::LoseRegion), (1, FaultKind::IsolateRegion)] {
                deck.insert(rng.between(0, last) as usize, kind);
            }
            deck
        })
    }

    /// Generates a plan of those `kinds` that the cluster size allows. The minimums of NEMESIS-4 do
    /// not apply.
    pub fn generate_of(
        rng: &SeedRng,
        nodes: &[NodeId],
        limits: &Limits,
        kinds: &[FaultKind],
    ) -> Self {
        let possible = possible_kinds(nodes.len());
        let kinds: Vec<FaultKind> =
            kinds.iter().copied().filter(|kind| possible.contains(kind)).collect();
        if kinds.is_empty() {
            return FaultPlan { steps: Vec::new() };
        }
        Self::deal(
            rng,
            nodes,
            limits,
            |_| true,
            || {
                let mut deck = kinds.clone();
                rng.shuffle(&mut deck);
                deck
            },
        )
    }

    fn deal(
        rng: &SeedRng,
        nodes: &[NodeId],
        limits: &Limits,
        may_be_away: impl Fn(&[NodeId]) -> bool,
        fresh_deck: impl Fn() -> Vec<FaultKind>,
    ) -> Self {
        let mut booked: Vec<ScheduledFault> = Vec::new();
        let mut steps = Vec::new();
        let mut deck = fresh_deck();
        let mut at = WARM_UP;
        let wrong_percent = match deck.contains(&FaultKind::ClockBeyond) {
            true => WRONG_THROUGHOUT_PERCENT,
            false => WRONG_WITHIN_PERCENT,
        };
        let clocks_are_wrong =
            nodes.len() > 1 && deck.contains(&FaultKind::ClockOffset) && rng.percent(wrong_percent);
        if clocks_are_wrong {
            for node in nodes {
                let fault = wrong_clock(rng, *node, limits);
                steps.push(Step { at, action: Action::Inflict(fault.clone()) });
                steps.push(Step { at: limits.calm_from(), action: Action::Heal(fault) });
            }
        }
        // As many as there are kinds, so that one that fits is among them.
        let all = possible_kinds(nodes.len()).len();
        loop {
            at += rng.duration_between(Duration::from_millis(500), Duration::from_secs(4));
            let room = limits.calm_from().saturating_sub(at);
            if room < SHORTEST {
                break;
            }
            booked.retain(|other| other.heal + RECOVERY > at);
            // Kinds are dealt like cards, so that a plan has many of them (NEMESIS-4).
            if deck.len() < all {
                deck.extend(fresh_deck());
            }
            if clocks_are_wrong {
                // Allow no second clock fault (NEMESIS-5).
                deck.retain(|kind| !kind.is_of_clocks());
            }
            for place in 0..deck.len() {
                if room < shortest(deck[place]) {
                    continue;
                }
                let lasts = lasting(rng, deck[place]).min(room);
                let fault = draw(rng, deck[place], nodes, limits, lasts);
                if !fits(&fault, at, &booked, nodes.len(), &may_be_away) {
                    continue;
                }
                deck.remove(place);
                let heal = at + lasts;
                steps.push(Step { at, action: Action::Inflict(fault.clone()) });
                steps.push(Step { at: heal, action: Action::Heal(fault.clone()) });
                booked.push(ScheduledFault { fault, heal });
                break;
            }
        }
        steps.sort_by_key(|step| step.at);
        FaultPlan { steps }
    }

    /// How many faults there are.
    pub fn faults(&self) -> usize {
        self.steps.iter().filter(|step| matches!(step.action, Action::Inflict(_))).count()
    }

    /// The kinds among them, each once.
    pub fn kinds(&self) -> Vec<FaultKind> {
        let mut kinds: Vec<FaultKind> =
            self.steps.iter().map(|step| step.action.fault().kind()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        kinds
    }
}

/// Shuffles the fault kinds. `ClockBeyond` appears twice, as it only does harm when a slow node
/// serves the reads. Only one stall kind appears, as stalls are long and exclude other faults. Only
/// one lease transfer kind appears, as transfers leave lease expiry untested.
fn fresh_deck(rng: &SeedRng, kinds: &[FaultKind]) -> Vec<FaultKind> {
    let alternatives =
        [[FaultKind::EngineStall, FaultKind::DiskStall], [FaultKind::Drain, FaultKind::MoveLeases]];
    let absent = alternatives.map(|pair| *rng.pick(&pair));
    let mut deck: Vec<FaultKind> =
        kinds.iter().copied().filter(|kind| !absent.contains(kind)).collect();
    deck.extend(kinds.iter().filter(|kind| **kind == FaultKind::ClockBeyond));
    rng.shuffle(&mut deck);
    deck
}

fn lasting(rng: &SeedRng, kind: FaultKind) -> Duration {
    let longest = match kind {
        FaultKind::Crash | FaultKind::CrashAll if rng.percent(AT_ONCE_PERCENT) => {
            return rng.duration_between(AT_ONCE[0], AT_ONCE[1]);
        }
        FaultKind::CrashAll | FaultKind::DiskShort => Duration::from_secs(3),
        FaultKind::ClockBeyond => OUT_OF_TIME,
        FaultKind::RestoreStore => Duration::from_secs(4),
        FaultKind::Isolate
        | FaultKind::Partition
        | FaultKind::Pause
        | FaultKind::BlackHole
        | FaultKind::IsolateRegion
            if rng.percent(AGES_PERCENT) =>
        {
            return rng.duration_between(AGES[0], AGES[1]);
        }
        FaultKind::EngineStall | FaultKind::DiskStall if rng.percent(STALLS_PERCENT) => MAX_STALL,
        _ => LONGEST,
    };
    rng.duration_between(shortest(kind), longest)
}

fn shortest(kind: FaultKind) -> Duration {
    match kind {
        // Within half of it every clock gets beyond the offset.
        FaultKind::ClockBeyond => OUT_OF_TIME / 2,
        // The copy must become outdated first.
        FaultKind::RestoreStore => Duration::from_secs(2),
        // The other regions must have time to take over.
        FaultKind::LoseRegion | FaultKind::IsolateRegion => Duration::from_secs(3),
        _ => SHORTEST,
    }
}

/// Draws a clock offset between half the bound and the full bound.
fn wrong_clock(rng: &SeedRng, node: NodeId, limits: &Limits) -> Fault {
    let bound = limits.clock_bound_us() as u64;
    let size = rng.between(bound / 2, bound) as i64;
    Fault::ClockOffset { node, offset_us: if rng.percent(50) { size } else { -size } }
}

/// The kinds that exist in a cluster of this size.
fn possible_kinds(nodes: usize) -> Vec<FaultKind> {
    let exists = |kind: &FaultKind| match kind {
        FaultKind::CrashAll | FaultKind::ClockOffset | FaultKind::ClockRate => nodes > 0,
        FaultKind::SlowLinks
        | FaultKind::DuplicateAndReorder
        | FaultKind::MoveLeases
        | FaultKind::MoveReplicas => nodes > 1,
        _ => minority(nodes) > 0,
    };
    FaultKind::ALL.into_iter().filter(exists).collect()
}

/// A fault of this kind, which exists in a cluster of this size.
fn draw(
    rng: &SeedRng,
    kind: FaultKind,
    nodes: &[NodeId],
    limits: &Limits,
    lasts: Duration,
) -> Fault {
    let mut shuffled = nodes.to_vec();
    rng.shuffle(&mut shuffled);
    let node = shuffled[0];
    let signed = |bound: u64| {
        let size = rng.between(bound / 4, bound) as i64;
        if rng.percent(50) { size } else { -size }
    };
    let bound_us = limits.clock_bound_us() as u64;
    let region =
        || regions(nodes).find(|region| region.contains(&node)).unwrap_or_default().to_vec();
    match kind {
        FaultKind::Crash => Fault::Crash(node),
        FaultKind::CrashAll => Fault::CrashAll,
        FaultKind::Isolate => Fault::Isolate(node),
        FaultKind::CutOneWay => Fault::CutOneWay { from: shuffled[1], to: node },
        FaultKind::Partition => {
            let size = rng.between(1, minority(nodes.len()) as u64) as usize;
            Fault::Partition { minority: shuffled[..size].to_vec() }
        }
        FaultKind::MajorityRing => Fault::MajorityRing { ring: shuffled },
        FaultKind::SlowLinks => Fault::SlowLinks { factor: rng.between(2, 20) as u32 },
        FaultKind::DuplicateAndReorder => Fault::DuplicateAndReorder {
            duplicate_percent: rng.between(5, 40) as u32,
            reorder_percent: rng.between(5, 40) as u32,
            loss_percent: rng.between(0, 5) as u32,
        },
        FaultKind::ClockOffset => Fault::ClockOffset { node, offset_us: signed(bound_us) },
        FaultKind::ClockRate => {
            // The accumulated drift must stay within the bound (NEMESIS-3).
            let allowed = bound_us.saturating_mul(1_000_000) / (lasts.as_micros() as u64).max(1);
            Fault::ClockRate { node, drift_ppm: signed(allowed.min(20_000)) }
        }
        FaultKind::ClockBeyond => {
            let size = rng.between(200_000, 400_000) as i64;
            let drift_ppm = if rng.percent(BEHIND_PERCENT) { -size } else { size };
            Fault::ClockBeyond { node, drift_ppm }
        }
        FaultKind::ClockStep => {
            let size = lasts.as_millis() as i64;
            Fault::ClockStep { step_ms: if rng.percent(BEHIND_PERCENT) { -size } else { size } }
        }
        FaultKind::CommitsAhead => Fault::CommitsAhead,
        FaultKind::Pause => Fault::Pause(node),
        FaultKind::BlackHole => Fault::BlackHole(node),
        FaultKind::DiskFull => Fault::DiskFull(node),
        FaultKind::DiskShort => Fault::DiskShort(node),
        FaultKind::DiskRot => Fault::DiskRot(node),
        FaultKind::BadBlock => Fault::BadBlock(node),
        FaultKind::EngineStall => Fault::EngineStall(node),
        FaultKind::DiskStall => Fault::DiskStall(node),
        FaultKind::RestoreStore => Fault::RestoreStore(node),
        FaultKind::Drain => Fault::Drain(node),
        FaultKind::MoveLeases => Fault::MoveLeases,
        FaultKind::MoveReplicas => Fault::MoveReplicas,
        FaultKind::LoseRegion => Fault::LoseRegion(region()),
        FaultKind::IsolateRegion => Fault::IsolateRegion(region()),
    }
}

fn fits(
    fault: &Fault,
    at: Duration,
    booked: &[ScheduledFault],
    nodes: usize,
    may_be_away: impl Fn(&[NodeId]) -> bool,
) -> bool {
    let mut away: Vec<NodeId> = fault.away().to_vec();
    for ScheduledFault { fault: other, heal } in booked {
        // A node's recovery is part of its absence; links and clocks are well again at once.
        if fault.blocks() && other.blocks() {
            if fault.is_exclusive() || other.is_exclusive() {
                return false;
            }
            // Faults must not overlap on a node or link: the first heal would undo both.
            if fault.involved().iter().any(|node| other.involved().contains(node)) {
                return false;
            }
            away.extend(other.away());
        }
        let uses_offset =
            |fault: &Fault| fault.clock_of().is_some() || *fault == Fault::CommitsAhead;
        let clocks = uses_offset(fault) && uses_offset(other);
        let exact = fault.needs_true_clocks() || other.needs_true_clocks();
        let same_clock = clocks && (exact || fault.clock_of() == other.clock_of());
        let same_links =
            !fault.blocks() && fault.clock_of().is_none() && fault.kind() == other.kind();
        if (same_clock || same_links) && *heal >= at {
            return false;
        }
    }
    away.sort_unstable();
    away.dedup();
    fault.is_exclusive() || away.len() <= minority(nodes) && may_be_away(&away)
}

fn regions(nodes: &[NodeId]) -> impl Iterator<Item = &[NodeId]> {
    nodes.chunks(nodes.len().div_ceil(3))
}

/// The largest number of nodes whose absence leaves a majority.
fn minority(nodes: usize) -> usize {
    nodes.saturating_sub(1) / 2
}

#[cfg(test)]
mod tests;
