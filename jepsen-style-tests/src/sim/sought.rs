//! Where deliberate bugs are looked for: what only some situations bring out, where these are frequent. A seed without one has all of them,
//! at random.

use kv::mutant::Mutant;

use crate::client::Workload;
use crate::level::Level;
use crate::nemesis::FaultKind;
use crate::rng::SeedRng;
use crate::sim::settings::{self, Distances};

/// What a seed's clients do. The deliberate bugs that only one workload can see have that one.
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

/// What a seed's clients do if all are at one level: list-append, and by turns each other workload that the level is enough for.
pub(super) fn workloads_at(seed: u64, level: Level) -> Vec<Workload> {
    let all = Workload::ALL.into_iter().map(|(_, workload)| workload);
    let fits =
        |other: &Workload| *other != Workload::ListAppend && Level::needed_by(*other) <= level;
    let others: Vec<Workload> = all.filter(fits).collect();
    vec![Workload::ListAppend, others[(seed % others.len() as u64) as usize]]
}

/// What may break, if not everything.
pub(super) fn faults_of(mutant: Option<Mutant>) -> Option<Vec<FaultKind>> {
    use FaultKind::*;
    Some(match mutant? {
        // Whoever is cut off, and behind, serves while another one does.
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
        // A store that fails, under a commit that others have in their logs.
        Mutant::UnknownTakenForRefused | Mutant::UnknownSentElsewhere => {
            vec![DiskFull, DiskRot, SlowLinks]
        }
        // A gateway that is cut off while its commit is on its way, until others have finished it.
        Mutant::StagedTakenForFailed => vec![Isolate, BlackHole, SlowLinks],
        // A gateway that is cut off for longer than its leases on the schema last.
        Mutant::CommitPastSchemaLease => vec![Isolate, Partition],
        Mutant::ClockBoundIgnored => vec![ClockStep],
        Mutant::HorizonFromClocks => vec![CommitsAhead],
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

/// True iff messages do not move clocks.
pub(super) fn keeps_clocks_apart(seed: u64, mutant: Option<Mutant>) -> bool {
    matches!(mutant, Some(Mutant::WrittenAtItsTimestamp | Mutant::ObservedBeforeLease))
        || settings::keeps_clocks_apart(seed)
}
