//! Biases seeds towards the conditions that expose each mutant. Other seeds choose at random.

use kv::mutant::Mutant;

use crate::client::Workload;
use crate::level::Level;
use crate::nemesis::FaultKind;
use crate::rng::SeedRng;
use crate::sim::settings::{self, Distances};

/// Returns a seed's workloads, including any that is needed to detect the mutant.
pub(super) fn workloads_of(seed: u64, mutant: Option<Mutant>) -> Vec<Workload> {
    let others = [
        Workload::Bank,
        Workload::BankDeletes,
        Workload::LongFork,
        Workload::Locks,
        Workload::Set,
        Workload::Monotonic,
        Workload::Phantom,
    ];
    let rng = SeedRng::stream(seed, "workloads", 0);
    let other = match mutant {
        Some(Mutant::LockHeldTwice | Mutant::WriteOverLocks | Mutant::LocksStayBehind) => {
            Workload::Locks
        }
        Some(Mutant::ForgetReplicatedLocks) => Workload::Bank,
        _ => *rng.pick(&others),
    };
    vec![Workload::Register, Workload::Pairs, Workload::ListAppend, other]
}

/// Returns list-append and, rotating by seed, one other workload that is valid at `level`.
pub(super) fn workloads_at(seed: u64, level: Level) -> Vec<Workload> {
    let all = Workload::ALL.into_iter().map(|(_, workload)| workload);
    let fits =
        |other: &Workload| *other != Workload::ListAppend && Level::needed_by(*other) <= level;
    let others: Vec<Workload> = all.filter(fits).collect();
    vec![Workload::ListAppend, others[(seed % others.len() as u64) as usize]]
}

/// Returns the fault kinds for a mutant, or `None` for all.
pub(super) fn faults_of(mutant: Option<Mutant>) -> Option<Vec<FaultKind>> {
    use FaultKind::*;
    Some(match mutant? {
        // An isolated leaseholder with a slow clock serves alongside its successor.
        Mutant::LeaseToItsEnd => vec![ClockOffset, Isolate, MoveLeases],
        Mutant::TrustWrongClock => vec![ClockBeyond, MoveLeases],
        Mutant::HandOverWhileServing | Mutant::HandOverWithoutWaiting | Mutant::ReadSummaryLost => {
            vec![MoveLeases, Drain, SlowLinks, ClockOffset]
        }
        Mutant::WrittenAtItsTimestamp | Mutant::ObservedBeforeLease => {
            vec![ClockOffset, MoveLeases, SlowLinks]
        }
        Mutant::LeaseOfFormerLife => vec![Crash, CrashAll, ClockOffset],
        Mutant::TimestampCacheLostOnLeaseChange => vec![Crash, Isolate, Pause, BlackHole],
        // A store fails during a commit that other replicas have logged.
        Mutant::UnknownTakenForRefused | Mutant::UnknownSentElsewhere => {
            vec![DiskFull, DiskRot, SlowLinks]
        }
        // A gateway is cut off during its commit, until other nodes recover it.
        Mutant::StagedTakenForFailed => vec![Isolate, BlackHole, SlowLinks],
        // A gateway that is cut off for longer than its leases on the schema last.
        Mutant::CommitPastSchemaLease => vec![Isolate, Partition],
        Mutant::DamageServed | Mutant::RefillResetsLog => vec![BadBlock, SlowLinks],
        Mutant::DamageForgotten => vec![BadBlock, Crash, CrashAll, Isolate],
        Mutant::ClockBoundIgnored => vec![ClockStep],
        Mutant::HorizonFromClocks | Mutant::HorizonOmitsBranch => vec![CommitsAhead],
        // Statements must succeed, and meet each other.
        Mutant::RecheckSkipped | Mutant::NodeBlockRepeats | Mutant::SetvalKeepsMark => {
            vec![ClockOffset, MoveLeases]
        }
        Mutant::ToldTooSoon => vec![ClockOffset, CutOneWay, SlowLinks, Partition],
        _ => return None,
    })
}

/// How far the nodes are from each other.
pub(super) fn distances_of(seed: u64, mutant: Option<Mutant>) -> Distances {
    match mutant {
        Some(Mutant::StagedTakenForFailed | Mutant::ListensTooLate) => Distances::apart(seed),
        _ => Distances::of_seed(seed),
    }
}

/// Returns a fan-out that makes the cluster large, if the mutant needs that.
pub(super) fn fan_out(mutant: Option<Mutant>) -> Option<usize> {
    (mutant == Some(Mutant::HorizonOmitsBranch)).then_some(2)
}

/// True iff messages do not move clocks.
pub(super) fn keeps_clocks_apart(seed: u64, mutant: Option<Mutant>) -> bool {
    matches!(mutant, Some(Mutant::WrittenAtItsTimestamp | Mutant::ObservedBeforeLease))
        || settings::keeps_clocks_apart(seed)
}
