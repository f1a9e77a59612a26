//! The upgrade drill, alone and with mutants.

use std::rc::Rc;

use kv::lineage::Mismatch;
use kv::mutant::Mutant;
use kv::version::ClusterVersion;

use jepsen_style_tests::observer::{Observer, Path};
use jepsen_style_tests::sim::cluster::{Cluster, MAX_OFFSET};
use jepsen_style_tests::sim::drills::fixture::Fixture;
use jepsen_style_tests::sim::drills::upgrade::{Race, finalize_with, roll_back, run};
use jepsen_style_tests::sim::settings::{ALL, Growth, NODES, PREVIOUS_BINARY, growth_of};

async fn start(seed: u64, mutant: Option<Mutant>, growth: Option<Growth>) -> Fixture {
    let observer = Observer::new(mutant, MAX_OFFSET);
    let (attached, version) = (Some(observer.clone()), PREVIOUS_BINARY.newest());
    let cluster = Cluster::start_observed(seed, mutant, None, growth, attached, version).await;
    Fixture::new(Rc::new(cluster), observer)
}

async fn drill(seed: u64, mutant: Option<Mutant>, race: Race) -> Result<(), String> {
    let fixture = start(seed, mutant, None).await;
    let drill = async {
        run(&fixture, race).await?;
        fixture.recover().await
    };
    let result = fixture.observer.guard(Box::pin(drill)).await.flatten();
    fixture.cluster.stop().await;
    assert_eq!(fixture.cluster.faults.take(), Vec::<String>::new());
    result
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_survives_rollbacks_joins_and_crashes() {
    for seed in 1..=3 {
        assert_eq!(drill(seed, None, Race::of_seed(seed)).await, Ok(()), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_observer_finds_unsafe_upgrades() {
    for (mutant, race, rule) in [
        (Mutant::FinalizeSkipsUnreachable, Race::Nothing, "VERSION-1"),
        (Mutant::FinalizeIgnoresJoin, Race::Join, "VERSION-1"),
        (Mutant::RequiredVersionUnsynced, Race::Nothing, "VERSION-1"),
        (Mutant::OldBinaryOpensStore, Race::Nothing, "VERSION-2"),
        (Mutant::ActiveVersionUnsaved, Race::Nothing, "VERSION-3"),
    ] {
        let violation = drill(1, Some(mutant), race).await.err().unwrap_or_default();
        assert!(violation.starts_with(rule), "{mutant:?}: {violation:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_misses_the_activation_learns_it_and_refuses_the_previous_binary() {
    let mut growth = growth_of(1);
    growth.founders = &NODES;
    let fixture = start(1, None, Some(growth)).await;
    let (cluster, [first, .., late]) = (&fixture.cluster, ALL);
    let store = |id| cluster.node(id).expect("the node runs").0.store().clone();
    assert!(roll_back(&fixture, first).await);
    let previous = store(first);
    cluster.mixes_binaries.set(false);
    for id in ALL {
        cluster.crash(id).await;
        cluster.restart(id);
    }
    fixture.pause(6_000, 7_000).await;
    finalize_with(&fixture, Path::VersionCommitted, async |_| cluster.crash(late).await).await;
    cluster.restart(late);
    assert_eq!(store(late).versions().active, PREVIOUS_BINARY.newest().0);
    fixture.pause(4_000, 5_000).await;
    assert_eq!(store(late).versions().active, ClusterVersion::NEWEST.0);
    for result in [
        store(late).admit_peer(first, &previous.handshake(late)),
        previous.admit_peer(late, &store(late).handshake(first)),
    ] {
        assert!(matches!(result, Err(Mismatch::Version(id, _)) if id == first), "{result:?}");
    }
    cluster.stop().await;
}
