//! Voter constraints, and the placement that follows from regions.

use std::sync::Arc;

use kv::env::Rng;
use kv::ids::{NodeId, RangeId};
use kv::placement::survival::RegionConfig;
use kv::placement::{Locality, ResolvedZoneConfig, ZoneConfig};
use kv_sim::placement::{SimRange, World};
use kv_sim::rng::Seeded;

use super::demands;

/// The databases use the first three.
const REGIONS: [&str; 4] = ["us", "eu", "ap", "sa"];

fn region(node: u64) -> usize {
    (node as usize - 1) / 3 % REGIONS.len()
}

fn join(world: &mut World, node: u64) {
    let place = format!("region={},zone=z{}", REGIONS[region(node)], node % 3);
    world.host(NodeId(node), true, true, Some(Locality::known(&place)));
}

fn derived(primary: &str, survives_region: bool) -> ResolvedZoneConfig {
    let regions = REGIONS[..3].iter().map(|name| (*name).to_owned()).collect();
    let regions = Some(RegionConfig { primary: primary.into(), regions, survives_region });
    ResolvedZoneConfig::default().with(&ZoneConfig { regions, ..ZoneConfig::default() })
}

/// Returns the number of copies that the change takes.
fn configure(world: &mut World, terms: ResolvedZoneConfig) -> u64 {
    let terms = Arc::new(terms);
    world.ranges.values_mut().for_each(|range| range.terms = terms.clone());
    world.settle().replicas
}

fn world_of(terms: ResolvedZoneConfig) -> World {
    let mut world = World::default();
    (1..=12).for_each(|node| join(&mut world, node));
    (1..=9).for_each(|id| world.range_on(RangeId(id), &[1, 4, 10].map(NodeId)));
    configure(&mut world, terms);
    world
}

fn count(nodes: impl Iterator<Item = u64>) -> [usize; 4] {
    let mut counts = [0; 4];
    nodes.for_each(|node| counts[region(node)] += 1);
    counts
}

fn voters(known: &SimRange) -> [usize; 4] {
    count(known.range.voters().map(|voter| voter.node_id))
}

#[track_caller]
fn assert_voters(world: &World, allowed: &[[usize; 4]]) {
    for known in world.ranges.values() {
        let replicas = count(known.range.replicas.iter().map(|member| member.node_id));
        assert!(allowed.contains(&voters(known)), "{:?}", known.range);
        assert!(replicas.iter().sum::<usize>() == 5 && replicas[3] == 0, "{replicas:?}");
        assert!(!replicas[..3].contains(&0), "{replicas:?}");
    }
}

#[test]
fn voter_constraints_promote_and_demote_without_copies() {
    let terms = |text: &str| ResolvedZoneConfig {
        replicas: 6,
        voters: Some(3),
        constraints: demands("+region=us:3 +region=eu:3").unwrap(),
        voter_constraints: demands(text).unwrap(),
        ..ResolvedZoneConfig::default()
    };
    let mut world = world_of(terms("+region=us"));
    assert!(world.ranges.values().all(|known| voters(known) == [3, 0, 0, 0]));
    assert_eq!(configure(&mut world, terms("+region=eu:2 +region=us:1")), 0);
    assert!(world.ranges.values().all(|known| voters(known) == [1, 2, 0, 0]));
}

#[test]
fn a_dead_zone_lends_its_vote_to_another_region() {
    let mut world = world_of(derived("us", false));
    // These nodes must not get the vote, because their zones have one.
    [14, 15].into_iter().for_each(|node| join(&mut world, node));
    world.settle();
    assert_voters(&world, &[[3, 0, 0, 0]]);
    world.host(NodeId(1), false, false, None);
    world.settle();
    assert_voters(&world, &[[2, 1, 0, 0], [2, 0, 1, 0]]);
    join(&mut world, 13);
    world.settle();
    assert_voters(&world, &[[3, 0, 0, 0]]);
    configure(&mut world, derived("ap", false));
    assert_voters(&world, &[[0, 0, 3, 0]]);
}

#[test]
fn a_dead_region_keeps_one_vote() {
    let mut world = world_of(derived("us", true));
    for (nodes, left) in [(1..=3, [1, 2, 2, 0]), (4..=6, [2, 1, 2, 0])] {
        nodes.clone().for_each(|node| world.host(NodeId(node), false, false, None));
        world.settle();
        assert_voters(&world, &[left]);
        nodes.for_each(|node| join(&mut world, node));
        world.settle();
        assert_voters(&world, &[[2, 2, 1, 0], [2, 1, 2, 0]]);
    }
}

#[test]
fn no_sequence_of_node_changes_gathers_a_majority() {
    for seed in 0..12 {
        let (rng, survives_region) = (Seeded::new(seed), seed % 3 != 0);
        let mut world = world_of(derived("eu", survives_region));
        for _ in 0..60 {
            let node = 1 + rng.below(18);
            join(&mut world, node);
            world.host(NodeId(node), rng.below(3) != 0, rng.below(3) != 0, None);
            for planned in world.plan() {
                world.carry_out(&planned);
                let most = voters(&world.ranges[&planned.range]).into_iter().max();
                assert!(!survives_region || most == Some(2), "seed {seed}: {planned:?}");
            }
        }
        // Planning also comes to an end while nodes are missing.
        world.settle();
        (1..=18).for_each(|node| join(&mut world, node));
        world.settle();
        match survives_region {
            true => assert_voters(&world, &[[2, 2, 1, 0], [1, 2, 2, 0]]),
            false => assert_voters(&world, &[[0, 3, 0, 0]]),
        }
    }
}
