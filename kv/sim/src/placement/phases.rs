//! A sequence of events in a large cluster, each with its minimum data movement.

use kv::ids::{NodeId, RangeId};
use kv::placement::{Locality, Move, RangeStats, Usage};

use super::{ConvergenceCost, World};

/// Regions, and zones in each.
const REGIONS: u64 = 3;
const ZONES: u64 = 3;
/// Spacing of hot spots, in ranges.
const HOT: u64 = 200;

/// A cluster event and its cost.
#[derive(Clone, Debug)]
pub struct Phase {
    /// The event's name.
    pub name: &'static str,
    /// The movement needed to converge.
    pub settled: ConvergenceCost,
    /// Minimum bytes to move: lost data, decommissioned data or the new nodes' share.
    pub unavoidable: u64,
    /// Leases that moved then.
    pub leases: usize,
    /// The busiest node's load as a percentage of the average.
    pub busiest: u64,
}

fn place(node: u64) -> Locality {
    let (region, zone) = (node % REGIONS, node / REGIONS % ZONES);
    Locality::known(&format!("region=r{region},zone=z{zone}"))
}

/// Three regions of three zones; each range has a replica in every region.
fn founded(nodes: u64, ranges: u64) -> World {
    let mut world = World::default();
    for node in 1..=nodes {
        world.host(NodeId(node), true, true, Some(place(node)));
    }
    let in_region = nodes / REGIONS;
    for id in 0..ranges {
        let seat = |region: u64| NodeId(1 + region + REGIONS * ((id + region * 7) % in_region));
        let replicas: Vec<NodeId> = (0..REGIONS).map(seat).collect();
        world.range_on(RangeId(id + 1), &replicas);
        let holder = replicas.get((id % REGIONS) as usize).copied();
        // 32 to 127 MiB, and as many requests.
        let size = 32 + ((id * 2_654_435_761) >> 7) % 96;
        let rates = Usage { requests: size, foreign: size, ..Usage::default() };
        let stats = RangeStats { holder, bytes: size << 20, rates, is_provisional: false };
        if let Some(known) = world.ranges.get_mut(&RangeId(id + 1)) {
            known.stats = stats;
        }
    }
    world
}

/// Runs the phases selected by `is_wanted` in sequence: nodes join, fail and leave, a region fails
/// and returns empty, and some ranges become hot. `plan` must wrap [`World::plan`].
///
/// # Panics
/// If a move loses a quorum or planning does not converge.
pub fn phases(
    (nodes, ranges): (u64, u64),
    is_wanted: &dyn Fn(&str) -> bool,
    plan: &mut dyn FnMut(&World) -> Vec<Move>,
) -> Vec<Phase> {
    let mut world = founded(nodes, ranges);
    let mut phases = Vec::new();
    let mut live = |name: &'static str, change: &dyn Fn(&mut World) -> u64| {
        if !is_wanted(name) {
            return;
        }
        let unavoidable = change(&mut world);
        let settled = world.settle_by(plan);
        let leases = world.settle_leases();
        let served = world.served();
        let requests = || served.values().map(|(_, requests)| *requests);
        let (all, most) = (requests().sum::<u64>(), requests().max());
        let up = world.hosts.values().filter(|host| host.is_up && host.stays).count() as u64;
        let busiest = most.map_or(0, |most| most * 100 * up / all.max(1));
        phases.push(Phase { name, settled, unavoidable, leases, busiest });
    };
    let bytes_on = |world: &World, gone: &dyn Fn(u64) -> bool| {
        let loads = world.loads();
        loads.iter().filter(|(node, _)| gone(node.0)).map(|(_, (_, bytes))| bytes).sum()
    };
    let all = |world: &World| world.loads().values().map(|(_, bytes)| bytes).sum::<u64>();
    let tenth = (nodes / 10).max(1);
    live("nothing has happened", &|_| 0);
    live("a tenth more nodes join", &|world| {
        for node in nodes + 1..=nodes + tenth {
            world.host(NodeId(node), true, true, Some(place(node)));
        }
        all(world) / (nodes + tenth) * tenth
    });
    live("a node is lost", &|world| {
        world.host(NodeId(5), false, false, None);
        bytes_on(world, &|node| node == 5)
    });
    live("a twentieth is decommissioned", &|world| {
        let goes = |node: u64| node != 5 && node <= nodes && node % 20 == 6;
        (1..=nodes).filter(|node| goes(*node)).for_each(|node| {
            world.host(NodeId(node), true, false, None);
        });
        bytes_on(world, &goes)
    });
    let burns = |node: u64| node % REGIONS == 1;
    let are_there = |world: &World| -> Vec<NodeId> {
        let there = world.hosts.values().filter(|host| host.is_up && host.stays);
        there.map(|host| host.node).filter(|node| burns(node.0)).collect()
    };
    let lost = std::cell::RefCell::new(Vec::new());
    live("a region is lost", &|world| {
        *lost.borrow_mut() = are_there(world);
        lost.borrow().iter().for_each(|node| world.host(*node, false, false, None));
        bytes_on(world, &burns)
    });
    live("it is back, empty", &|world| {
        lost.borrow().iter().for_each(|node| world.host(*node, true, true, None));
        // A replica of each range.
        world.ranges.values().map(|known| known.stats.bytes).sum()
    });
    live("some ranges get busy", &|world| {
        for (id, known) in &mut world.ranges {
            if id.0 % HOT < 3 && id.0 < ranges / 2 {
                (known.stats.rates.requests, known.stats.rates.foreign) = (2_000, 1_800);
            }
        }
        0
    });
    phases
}
