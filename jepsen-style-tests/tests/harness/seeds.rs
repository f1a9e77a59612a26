//! Runs a few full seeds and mutants. The command line runs many more.

use std::time::Duration;

use jepsen_style_tests::checker::transactions::{self, Model};
use jepsen_style_tests::client::{ClientInterface, Workload};
use jepsen_style_tests::level::Level;
use jepsen_style_tests::nemesis::FaultKind;
use jepsen_style_tests::sim::{Parts, SearchQueue, SeedOptions, run_seed};
use kv::mutant::Mutant;

/// Odd seeds use SQL and even ones use KV, as on the command line.
#[test]
fn seeds_satisfy_the_guarantees() {
    for seed in 1..=2 {
        let report = run_seed(&SeedOptions { seed, ..SeedOptions::default() }).report;
        assert!(report.verdict.is_valid(), "seed {seed}: {:?}", report.verdict.violations());
        assert!(report.shortfalls().is_empty(), "seed {seed}: {:?}", report.shortfalls());
    }
}

/// The cluster starts with one node, and one that joins is lost permanently.
#[test]
fn guarantees_hold_with_automatic_rebalancing() {
    let report = run_seed(&SeedOptions { seed: 0, grows: true, ..SeedOptions::default() }).report;
    assert!(report.verdict.is_valid(), "{:?}", report.verdict.violations());
    assert!(report.shortfalls().is_empty(), "{:?}", report.shortfalls());
}

/// Covers the workloads that seeds run only on request.
#[test]
fn sql_workloads_satisfy_the_guarantees() {
    let all = Workload::ALL.into_iter().map(|(_, workload)| workload);
    let workloads =
        all.filter(|workload| workload.needs_sql() || *workload == Workload::RwRegister);
    let outcome = run_seed(&SeedOptions {
        seed: 1,
        through: Some(ClientInterface::Sql),
        duration: Duration::from_secs(40),
        workloads: Some(workloads.collect()),
        ..SeedOptions::default()
    });
    assert!(outcome.report.verdict.is_valid(), "{}", outcome.report.verdict);
}

/// A stronger level would also pass, so check that the weaker level's anomalies occur.
#[test]
fn a_weaker_level_holds_its_own_model_and_not_the_next_one() {
    for (level, next) in [
        (Level::ReadCommitted, Model::SnapshotIsolation),
        (Level::RepeatableRead, Model::Serializable),
    ] {
        let outcome = run_seed(&SeedOptions { seed: 1, level: Some(level), ..Default::default() });
        assert!(outcome.report.verdict.is_valid(), "{level:?}: {}", outcome.report.verdict);
        let (_, lists) = &outcome.histories[0];
        assert!(!transactions::check(lists, next).violations().is_empty(), "{level:?}");
    }
}

/// With clock skew, real-time order requires commit wait (docs/develop/transactions.md).
#[test]
fn later_writes_are_seen_without_earlier_ones_unless_commits_wait() {
    for strict in [false, true] {
        let outcome = run_seed(&SeedOptions {
            seed: 2,
            through: Some(ClientInterface::Kv),
            duration: Duration::from_secs(30),
            workloads: Some(vec![Workload::CausalReverse, Workload::Sequential]),
            faults: Some(vec![FaultKind::ClockOffset]),
            strict,
            ..SeedOptions::default()
        });
        assert!(outcome.report.verdict.is_valid(), "{}", outcome.report.verdict);
        let is_strict = |(_, history): &(_, _)| {
            transactions::check(history, Model::StrictSerializable).is_valid()
        };
        assert_eq!(outcome.histories.iter().all(is_strict), strict);
    }
}

/// The rule in the violation shows that the observer found the cause, and not a consequence.
#[test]
fn the_observer_names_the_rule_that_a_mutant_breaks() {
    for (mutant, rule) in [
        (Mutant::VotesUnsynced, "KV-RAFT-1"),
        (Mutant::LeasesOverlap, "RANGE-LEASE-1"),
        (Mutant::SupportOfMinority, "STORE-LIVENESS-1"),
        (Mutant::SleepsBeforeCatchUp, "STORE-LIVENESS-6"),
        (Mutant::LocksStayBehind, "SUMMARY-4"),
        (Mutant::ClosedBeforeApplied, "CLOSED-TS-1"),
        (Mutant::MergeWithoutAll, "MERGE-2"),
        (Mutant::MergedLogGoesEarly, "MERGE-6"),
        (Mutant::JointConfigurationSkipped, "MEMBERS-1"),
        (Mutant::RemovalForgetsId, "REMOVAL-2"),
    ] {
        let options =
            SeedOptions { mutant: Some(mutant), parts: Parts::Drills, ..SeedOptions::default() };
        let first_complaint =
            |seed| run_seed(&SeedOptions { seed, ..options.clone() }).violations.into_iter().next();
        let violation = (1..=10).find_map(first_complaint).unwrap_or_default();
        assert!(violation.starts_with(rule), "{mutant:?}: {violation:?}");
    }
}

#[test]
fn the_ingestion_scenario_passes_and_finds_mutants() {
    let violations = |seed, mutant| {
        let options = SeedOptions { seed, mutant, parts: Parts::Ingestion, ..Default::default() };
        let outcome = run_seed(&options);
        assert!(mutant.is_some() || outcome.report.kinds > 1, "{}", outcome.report);
        outcome.violations
    };
    assert_eq!(violations(1, None), Vec::<String>::new());
    for mutant in [Mutant::RunBelowReads, Mutant::ChunkSurvivesRun, Mutant::SpanClearedEarly] {
        assert!((1..=10).any(|seed| !violations(seed, Some(mutant)).is_empty()), "{mutant:?}");
    }
}

/// Seed 2 of `seeds_satisfy_the_guarantees` runs the scenario without a mutant.
#[test]
fn the_single_node_scenario_finds_each_joint_commit_mutant() {
    for mutant in
        [Mutant::JointTimestampsDiffer, Mutant::JointPartsUnchecked, Mutant::JointPartsWrittenApart]
    {
        let mut search = SearchQueue::new(&[mutant], 1);
        let is_found = |options: SeedOptions| !run_seed(&options).violations.is_empty();
        assert!(std::iter::from_fn(|| search.next_seed()).any(is_found), "{mutant:?}");
    }
}

#[test]
fn the_schedules_scenario_passes_and_finds_mutants() {
    let violations = |seed, mutant| {
        let options = SeedOptions { seed, mutant, parts: Parts::Schedules, ..Default::default() };
        run_seed(&options).report.verdict.violations().concat()
    };
    assert_eq!(violations(1, None), "");
    for (mutant, symptom) in [
        (Mutant::ScheduledCommitUnmarked, "the statement took effect"),
        (Mutant::ExpirationNotRechecked, "after its extension"),
    ] {
        assert!(
            (1..=10).any(|seed| violations(seed, Some(mutant)).contains(symptom)),
            "{mutant:?}"
        );
    }
}

#[test]
fn the_scan_drill_passes_and_finds_each_pushdown_mutant() {
    let violations = |seed, mutant| {
        let options = SeedOptions { seed, mutant, parts: Parts::ScanDrill, ..Default::default() };
        run_seed(&options).violations
    };
    for seed in 1..=3 {
        assert_eq!(violations(seed, None), Vec::<String>::new(), "seed {seed}");
    }
    for mutant in [
        Mutant::StaleChunkCached,
        Mutant::ChunkServesOlderRead,
        Mutant::ChunkSurvivesWrite,
        Mutant::PatchVisibleEarly,
        Mutant::PatchedIntentIgnored,
        Mutant::FoldServesOlderRead,
        Mutant::FoldDropsNewerPatches,
        Mutant::ChunkSurvivesRangeTombstone,
        Mutant::ChunkSurvivesLease,
        Mutant::CachedReadUntracked,
        Mutant::ReadAheadSurvivesRefresh,
        Mutant::PushdownSkipsOwnWrites,
    ] {
        assert!((1..=3).any(|seed| !violations(seed, Some(mutant)).is_empty()), "{mutant:?}");
    }
}

#[test]
fn the_commit_drills_pass_and_find_each_mutant_of_their_paths() {
    let violations = |seed, mutant| {
        let parts = Parts::CommitDrills;
        run_seed(&SeedOptions { seed, mutant, parts, ..Default::default() }).violations.concat()
    };
    for seed in 1..=2 {
        assert_eq!(violations(seed, None), "", "seed {seed}");
    }
    for (mutant, rule) in [
        (Mutant::CallSentAgain, "FORWARDING-2"),
        (Mutant::HandoffReadsStale, "HANDOFF-2"),
        (Mutant::HandoffDropsWrite, "CLEANUP-1"),
    ] {
        let found = (1..=5).map(|seed| violations(seed, Some(mutant))).find(|it| !it.is_empty());
        assert!(found.as_ref().is_some_and(|it| it.starts_with(rule)), "{mutant:?}: {found:?}");
    }
    // This has a drill of its own, which must not depend on a lucky schedule.
    let is_found =
        |seed: &u64| violations(*seed, Some(Mutant::RunOverIntents)).starts_with("MVCC-READ-2");
    assert_eq!((1..=5).filter(is_found).take(3).count(), 3);
}

#[test]
fn the_hot_row_drill_passes_and_finds_a_revealed_or_kept_lost_value() {
    let violations = |mutant| {
        let options = SeedOptions { seed: 1, mutant, parts: Parts::HotRows, ..Default::default() };
        run_seed(&options).violations.concat()
    };
    assert_eq!(violations(None), "");
    for (mutant, rule) in [
        (Mutant::UpdateRevealsProvisional, "TXN-PROVISIONAL-1"),
        (Mutant::LostVersionUnchecked, "SERVER-PROVISIONAL-4"),
        (Mutant::WriteIgnoresProvisional, "mvcc::read"),
    ] {
        let found = violations(Some(mutant));
        assert!(found.starts_with(rule), "{mutant:?}: {found}");
    }
}

#[test]
fn recovery_yields_a_prefix_and_its_checker_finds_mutants() {
    let violations = |seed, mutant| {
        let options = SeedOptions { seed, mutant, parts: Parts::Recovery, ..Default::default() };
        run_seed(&options).report.verdict.violations().to_vec()
    };
    for seed in 1..=2 {
        assert_eq!(violations(seed, None), Vec::<String>::new(), "seed {seed}");
    }
    for mutant in [Mutant::ClosedUnrecorded, Mutant::SalvageTrustsMinority] {
        assert!((1..=3).any(|seed| !violations(seed, Some(mutant)).is_empty()), "{mutant:?}");
    }
}

#[test]
fn ingested_indexes_match_their_tables_and_the_checker_finds_a_mutant() {
    let violations = |mutant| {
        let options = SeedOptions { seed: 1, mutant, parts: Parts::BulkLoad, ..Default::default() };
        run_seed(&options).report.verdict.violations().to_vec()
    };
    assert_eq!(violations(None), Vec::<String>::new());
    assert!(!violations(Some(Mutant::LoadPublishedEarly)).is_empty());
}

#[test]
fn restores_equal_historical_reads_unless_a_mutant_drops_an_index() {
    let violations = |mutant| {
        let options = SeedOptions { seed: 1, mutant, parts: Parts::Backup, ..Default::default() };
        run_seed(&options).violations.concat()
    };
    assert_eq!(violations(None), "");
    assert!(violations(Some(Mutant::RestoreSkipsIndexes)).contains("differ"));
    assert!(violations(Some(Mutant::RestoreCutsSequences)).contains("the sequences stand at"));
}

#[test]
fn a_snapshot_and_its_stream_equal_the_tables_unless_a_mutant_omits_a_load() {
    let violations = |mutant| {
        let parts = Parts::Replication;
        // About four seeds in five reveal the mutant.
        run_seed(&SeedOptions { seed: 2, mutant, parts, ..Default::default() }).violations.concat()
    };
    assert_eq!(violations(None), "");
    // A later change of a loaded row reveals the omission before the final comparison does.
    let found = violations(Some(Mutant::LoadNotDecoded));
    assert!(found.contains("differ from the tables") || found.contains("has no row"), "{found}");
}

/// The history checkers find mutants of different kinds without the observer. `sim --mutants` tests
/// all mutants.
#[test]
fn deliberate_bugs_are_found() {
    for (mutant, seconds) in [
        (Mutant::IntentsPassedOver, 30),
        (Mutant::WriteUnderReads, 30),
        // Locks are fully judged only after the faults, for which a short run leaves no time.
        (Mutant::WriteOverLocks, 60),
        (Mutant::CopyLosesItsEnd, 30),
        (Mutant::PipelineGoesOn, 30),
    ] {
        let is_found = |options: SeedOptions| {
            let duration = Duration::from_secs(seconds);
            let outcome = run_seed(&SeedOptions { parts: Parts::Unobserved, duration, ..options });
            // A short run may lack progress without any bug.
            outcome.report.verdict.violations().iter().any(|it| !it.contains("all was healed"))
        };
        let mut search = SearchQueue::new(&[mutant], 1);
        assert!(std::iter::from_fn(|| search.next_seed()).any(is_found), "{mutant:?}");
    }
}
