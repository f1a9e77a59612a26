//! The wide-area layout: three regions, each with one node in each of three zones.

use std::time::Duration;

use kv::ids::NodeId;

/// The regions. Nodes 1 to 3 are in the first, and found the cluster.
pub const REGIONS: [&str; 3] = ["us", "eu", "ap"];
const ZONES: [&str; 3] = ["a", "b", "c"];
/// The number of nodes.
pub(super) const SIZE: u64 = (REGIONS.len() * ZONES.len()) as u64;
/// The round trips between the regions, in milliseconds.
const ROUND_TRIPS: [[u64; 3]; 3] = [[0, 70, 150], [70, 0, 220], [150, 220, 0]];

fn position(region: &str) -> usize {
    REGIONS.iter().position(|name| *name == region).expect("one of REGIONS")
}

/// Returns a region's nodes, in the order of their zones.
pub fn nodes_in(region: &str) -> [NodeId; 3] {
    [1, 2, 3].map(|zone| NodeId((position(region) * ZONES.len() + zone) as u64))
}

/// Returns a node's region.
pub fn region_of(node: NodeId) -> &'static str {
    REGIONS[(node.0 as usize - 1) / ZONES.len()]
}

/// Returns a node's locality.
pub(super) fn locality(node: NodeId) -> String {
    format!("region={},zone={}", region_of(node), ZONES[(node.0 as usize - 1) % ZONES.len()])
}

/// Returns the time that the distance between two regions adds to a round trip.
pub fn round_trip(one: &str, other: &str) -> Duration {
    Duration::from_millis(ROUND_TRIPS[position(one)][position(other)])
}

/// Returns the round trip to the nearest other region.
pub fn shortest_round_trip(from: &str) -> Duration {
    let others = REGIONS.into_iter().filter(|region| *region != from);
    others.map(|to| round_trip(from, to)).min().expect("several regions")
}
