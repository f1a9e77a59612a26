//! Randomized planner tests and the scripts in `kv/testdata/placement`. `UPDATE_GOLDENFILES=1`
//! updates their output.

mod affinity;
mod load;
mod regions;

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write as _;
use std::sync::Arc;

use goldenscript::Command as Line;
use kv::env::Rng;
use kv::ids::{NodeId, RangeId, ReplicaId};
use kv::placement::*;
use kv::range::descriptor::{Replica, ReplicaKind};
use kv::range::members::ReplicaTarget;
use kv_sim::placement::{World, phases};
use kv_sim::rng::Seeded;

use crate::common::each_file;

type Answer<T> = Result<T, Box<dyn Error>>;

/// Parses `3` (voter), `l3` (learner), `i3` (incoming) or `o3` (outgoing).
fn member(id: u64, text: &str) -> Answer<Replica> {
    let (kind, node) = match text.split_at(1) {
        ("l", node) => (ReplicaKind::Learner, node),
        ("i", node) => (ReplicaKind::Incoming, node),
        ("o", node) => (ReplicaKind::Outgoing, node),
        _ => (ReplicaKind::Voter, text),
    };
    let voter = Replica::voter(ReplicaId(id), NodeId(node.parse()?));
    Ok(Replica { kind: kind as i32, ..voter })
}

/// `+region=eu,-zone=a:1 -region=us`: demands for some replicas or for all.
fn demands(text: &str) -> Answer<Vec<ConstraintGroup>> {
    let demand = |text: &str| {
        let (constraints, replicas) = text.split_once(':').unwrap_or((text, "0"));
        let constraints = constraints.split(',').map(str::parse).collect::<Result<_, _>>()?;
        Ok(ConstraintGroup { replicas: replicas.parse()?, constraints })
    };
    text.split_whitespace().map(demand).collect()
}

fn places_text(places: &[ReplicaTarget], between: &str) -> String {
    let place = |place: &ReplicaTarget| {
        let node = NodeId(place.node_id);
        if place.follows { format!("({node})") } else { node.to_string() }
    };
    places.iter().map(place).collect::<Vec<_>>().join(between)
}

/// `7` or `3-9`.
fn some_ranges(world: &mut World, ids: &str) -> Answer<Vec<RangeId>> {
    let (first, last) = ids.split_once('-').unwrap_or((ids, ids));
    let ids = first.parse()?..=last.parse()?;
    Ok(ids.map(RangeId).filter(|id| world.ranges.contains_key(id)).collect())
}

/// Runs a script on a world.
#[derive(Default)]
struct Script(World);

impl goldenscript::Runner for Script {
    type Command = Line;

    fn run(&mut self, line: &Line, _: &goldenscript::Context) -> Answer<String> {
        let Script(world) = self;
        let mut args = line.consume_args();
        let mut out = String::new();
        match &line.name[..] {
            "policy" => {
                if let Some(moves) = args.take_key("moves") {
                    world.policy.moves_max = moves.parse()?;
                }
            }
            // Set the nodes' status and optional locality.
            name @ ("up" | "silent" | "dead" | "leaving" | "removed") => {
                let locality = args.take_key("at").map(|text| text.parse()).transpose()?;
                while let Some(node) = args.next_pos() {
                    let (is_up, stays) = match name {
                        "up" => (true, true),
                        "silent" => (false, true),
                        "leaving" => (true, false),
                        _ => (false, false),
                    };
                    world.host(NodeId(node.parse()?), is_up, stays, locality.clone());
                }
            }
            // Arguments: a range ID or interval, then the replicas.
            "range" => {
                let id = args.next_pos().unwrap_or_default();
                let (first, last) = id.split_once('-').unwrap_or((id, id));
                let mut replicas = Vec::new();
                while let Some(text) = args.next_pos() {
                    replicas.push(member(replicas.len() as u64 + 1, text)?);
                }
                for id in first.parse()?..=last.parse()? {
                    world.range(RangeId(id), replicas.clone());
                }
            }
            // Example: `terms 1-5 replicas=5 constraints="+region=eu:2" leases="+zone=a +zone=b"`.
            "terms" => {
                let ids = some_ranges(world, args.next_pos().unwrap_or_default())?;
                let mut terms = ResolvedZoneConfig::default();
                if let Some(replicas) = args.take_key("replicas") {
                    terms.replicas = replicas.parse()?;
                }
                terms.voters = args.take_key("voters").map(str::parse).transpose()?;
                terms.constraints = demands(args.take_key("constraints").unwrap_or_default())?;
                terms.lease_preferences = demands(args.take_key("leases").unwrap_or_default())?;
                let terms = Arc::new(terms);
                for id in ids {
                    world.ranges.get_mut(&id).ok_or("no such range")?.terms = terms.clone();
                }
            }
            // Example: `stats 1-5 holder=2 mib=64 requests=900 foreign=800`.
            "figures" => {
                let ids = some_ranges(world, args.next_pos().unwrap_or_default())?;
                let mut number = |key| args.take_key(key).map(str::parse::<u64>).transpose();
                let stats = RangeStats {
                    holder: number("holder")?.map(NodeId),
                    bytes: number("mib")?.unwrap_or(0) << 20,
                    rates: Usage {
                        requests: number("requests")?.unwrap_or(0),
                        foreign: number("foreign")?.unwrap_or(0),
                        entries: number("entries")?.unwrap_or(0),
                        read: number("read_mib")?.unwrap_or(0) << 20,
                        written: 0,
                    },
                    is_provisional: false,
                };
                for id in ids {
                    world.ranges.get_mut(&id).ok_or("no such range")?.stats = stats;
                }
            }
            // Makes one table of these ranges.
            "table" => {
                let ids = some_ranges(world, args.next_pos().unwrap_or_default())?;
                for id in &ids {
                    world.ranges.get_mut(id).ok_or("no such range")?.table = Some(ids[0].0);
                }
            }
            // Lease transfers have failed to even out the load.
            "overloaded" => world.restraints.is_overloaded = true,
            // A range moves to these nodes already.
            "moving" => {
                let range = RangeId(args.next_pos().unwrap_or_default().parse()?);
                let mut places = Vec::new();
                while let Some(node) = args.next_pos() {
                    places.push(ReplicaTarget::first_of(NodeId(node.parse()?)));
                }
                match places.is_empty() {
                    true => drop(world.moving.remove(&range)),
                    false => drop(world.moving.insert(range, places)),
                }
            }
            "plan" => {
                for planned in world.plan() {
                    let places = places_text(&planned.places, " ");
                    writeln!(out, "{} to {places}: {:?}", planned.range, planned.why)?;
                }
                if out.is_empty() {
                    out.push_str("nothing moves\n");
                }
            }
            "settle" => {
                let settled = world.settle();
                writeln!(out, "{} replicas made in {} rounds", settled.replicas, settled.rounds)?;
                for (node, (replicas, bytes)) in world.loads() {
                    write!(out, "{node}: {replicas}")?;
                    match bytes >> 20 {
                        0 => writeln!(out)?,
                        mib => writeln!(out, ", {mib} MiB")?,
                    }
                }
            }
            // Where ranges are.
            "where" => {
                for (range, known) in &world.ranges {
                    let members = known.range.replicas.iter();
                    let mut places: Vec<ReplicaTarget> = members.map(ReplicaTarget::of).collect();
                    places.sort_unstable();
                    let holder = known.stats.holder;
                    let holder = holder.map(|node| format!(", {node} serves")).unwrap_or_default();
                    writeln!(out, "{range}: [{}]{holder}", places_text(&places, ", "))?;
                }
            }
            "leases" => {
                for LeaseMove { range, to, why, .. } in world.plan_leases() {
                    writeln!(out, "{to} is to serve {range}: {why:?}")?;
                }
                if out.is_empty() {
                    out.push_str("nothing moves\n");
                }
            }
            "settle-leases" => {
                writeln!(out, "{} leases moved", world.settle_leases())?;
                for (node, (leases, requests)) in world.served() {
                    writeln!(out, "{node}: {leases} leases, {requests} requests a second")?;
                }
            }
            other => return Err(format!("no command {other}").into()),
        }
        args.reject_next()?;
        Ok(out)
    }
}

#[test]
fn scripts() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/placement");
    each_file(dir, |path| goldenscript::run(&mut Script::default(), path));
}

/// Nodes in three zones join, fail, leave and return while ranges move. No step loses a quorum
/// (`World::carry_out`), and the final placement is complete, valid and balanced.
#[test]
fn placement_converges_after_random_membership_changes() {
    for seed in 0..60 {
        let rng = Seeded::new(seed);
        let has_zones = seed % 2 == 0;
        let zone = |node: u64| Locality::known(&format!("region=r,zone=z{}", node % 3));
        let locality = |node| Some(if has_zones { zone(node) } else { Locality::default() });
        let mut world = World::default();
        world.host(NodeId(1), true, true, locality(1));
        for id in 1..=20 {
            world.range_on(RangeId(id), &[NodeId(1)]);
        }
        let pinned = ResolvedZoneConfig {
            constraints: demands("-zone=z2 +zone=z1:1").expect("demands"),
            ..ResolvedZoneConfig::default()
        };
        if has_zones && let Some(known) = world.ranges.get_mut(&RangeId(20)) {
            known.terms = Arc::new(pinned);
        }
        // One range has a fourth, non-voting replica.
        let followed =
            ResolvedZoneConfig { replicas: 4, voters: Some(3), ..ResolvedZoneConfig::default() };
        if let Some(known) = world.ranges.get_mut(&RangeId(19)) {
            known.terms = Arc::new(followed);
        }
        for _ in 0..120 {
            let node = 1 + rng.below(9);
            let id = NodeId(node);
            let known = world.hosts.get(&id).map(|host| host.is_up);
            // Fail one node at a time, since more could lose a quorum irrecoverably.
            let all_up = world.hosts.values().all(|host| host.is_up);
            let may_go = all_up && world.hosts.len() > 3;
            match (rng.below(6), known) {
                (0, None) => world.host(id, true, true, locality(node)),
                (1, Some(_)) if may_go => world.host(id, false, true, None),
                (2, Some(_)) if may_go => world.host(id, false, false, None),
                (3, Some(is_up)) => world.host(id, is_up, false, None),
                (4, Some(_)) => world.host(id, true, true, None),
                _ => {}
            }
            for planned in world.plan() {
                world.carry_out(&planned);
            }
        }
        for node in 1..=9 {
            world.host(NodeId(node), true, node != 3, locality(node));
        }
        world.settle();
        let loads = world.loads();
        let shares = || loads.iter().filter(|(node, _)| node.0 != 3).map(|(_, load)| load.0);
        assert_eq!(loads[&NodeId(3)].0, 0, "seed {seed}: {loads:?}");
        if !has_zones {
            assert!(shares().max() <= shares().min().map(|m| m + 1), "seed {seed}: {loads:?}");
        }
        for (id, known) in &world.ranges {
            let follows = |member: &&Replica| member.kind() == ReplicaKind::Learner;
            let followers = known.range.replicas.iter().filter(follows).count();
            assert_eq!(followers, usize::from(id.0 == 19), "seed {seed}: {known:?}");
            let votes = |member: &&Replica| !follows(member);
            let members: Vec<&Replica> = known.range.replicas.iter().filter(votes).collect();
            assert!(members.len() == 3 && !known.range.is_joint(), "seed {seed}: {known:?}");
            let mut zones: Vec<u64> = members.iter().map(|member| member.node_id % 3).collect();
            zones.sort_unstable();
            let expected: &[[u64; 3]] = match (has_zones, id.0) {
                (true, 20) => &[[0, 0, 1], [0, 1, 1]],
                (true, _) => &[[0, 1, 2]],
                (false, _) => continue,
            };
            assert!(expected.iter().any(|e| e[..] == zones[..]), "seed {seed}: {known:?}");
        }
    }
}

/// A small version of `cargo bench -p kv --bench placement`.
#[test]
fn a_cluster_that_grows_and_shrinks_moves_little_more_than_it_must() {
    for phase in phases((30, 500), &|_| true, &mut World::plan) {
        let (moved, least) = (phase.settled.bytes, phase.unavoidable);
        assert!(moved * 2 <= least * 3, "{}: {moved} bytes moved, {least} had to", phase.name);
    }
}

#[test]
fn a_cooldown_delays_rebalancing_but_not_a_preference() {
    let (mut world, nodes) = (World::default(), [1, 2, 3].map(NodeId));
    for node in nodes {
        world.host(node, true, true, Some(Locality::known(&format!("zone=z{}", node.0))));
    }
    let all: BTreeSet<RangeId> = (1..=6).map(RangeId).collect();
    all.iter().for_each(|id| world.range_on(*id, &nodes));
    for (id, known) in &mut world.ranges {
        known.stats.holder = Some(NodeId(1));
        known.stats.rates = Usage { requests: 900, foreign: 900, ..Usage::default() };
        if id.0 == 1 {
            Arc::make_mut(&mut known.terms).lease_preferences = demands("+zone=z2").unwrap();
        }
    }
    assert!(world.plan_leases().iter().any(|lease| lease.why == LeaseMoveReason::Load));
    world.restraints.cooling = all;
    let moves = world.plan_leases();
    let moves: Vec<_> = moves.iter().map(|lease| (lease.range, lease.why)).collect();
    assert_eq!(moves, [(RangeId(1), LeaseMoveReason::Preferred)]);
}
