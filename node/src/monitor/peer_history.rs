//! Copies of other nodes' measurements, so that a node's charts outlive its process.
//!
//! Each node copies the two nodes before it in the order of IDs, which costs the same in a cluster
//! of any size. Those may share its region and fail with it, so it also copies its share of another
//! region. The copies are in memory, like the originals, and need no quorum.

use std::collections::{BTreeMap, VecDeque};

use kv::ids::NodeId;
use kv::placement::Locality;
use serde_json::Value;

use super::history::{KEPT_SECONDS, SAMPLE_SECONDS, step_of};

/// The number of neighbours that copy each node.
const COPIES: usize = 2;
/// The most nodes of another region that one node copies.
const MAX_REMOTE: usize = 16;
/// The longest period for which a node's series has every sample.
const FULL_SECONDS: u64 = 300;

/// Returns the nodes that `own` copies. `nodes` is sorted and includes it.
pub(super) fn watched(nodes: &[(NodeId, Locality)], own: NodeId) -> Vec<NodeId> {
    let (before, rest) = nodes.split_at(nodes.partition_point(|(node, _)| *node < own));
    let others = before.iter().rev().chain(rest.iter().rev()).map(|(node, _)| *node);
    let mut all: Vec<NodeId> = others.filter(|node| *node != own).take(COPIES).collect();
    all.extend(remote_share(nodes, own));
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the nodes that `own` copies from the next region. A cluster in one region uses the
/// widest tier in which its localities differ, such as the zone.
fn remote_share(nodes: &[(NodeId, Locality)], own: NodeId) -> Vec<NodeId> {
    let groups_by = |name: &dyn Fn(&Locality) -> Option<&str>| {
        let mut groups: BTreeMap<Option<&str>, Vec<NodeId>> = BTreeMap::new();
        for (node, locality) in nodes {
            groups.entry(name(locality)).or_default().push(*node);
        }
        Vec::from_iter(groups.into_values())
    };
    let tiers = nodes.iter().map(|(_, locality)| locality.tiers().len()).max().unwrap_or(0);
    let by_tier =
        (0..tiers).map(|at| groups_by(&|locality| locality.tiers().get(at).map(String::as_str)));
    let mut choices = std::iter::once(groups_by(&Locality::region)).chain(by_tier);
    let groups = choices.find(|groups| groups.len() > 1).unwrap_or_default();
    let share = groups.iter().enumerate().find_map(|(at, group)| {
        let rank = group.iter().position(|node| *node == own)?;
        let next = &groups[(at + 1) % groups.len()];
        Some(next.iter().skip(rank).step_by(group.len()).take(MAX_REMOTE).copied().collect())
    });
    share.unwrap_or_default()
}

/// Points, oldest first, each as its time and its JSON text, which is far smaller than a `Value`.
type Points = VecDeque<(u64, String)>;

#[derive(Default)]
pub(super) struct PeerHistory(Vec<(NodeId, Points)>);

impl PeerHistory {
    fn of(&self, node: NodeId) -> Option<&Points> {
        self.0.iter().find(|(id, _)| *id == node).map(|(_, points)| points)
    }

    /// Returns the period to ask a node for, in seconds.
    pub(super) fn missing(&self, node: NodeId, now: u64) -> u64 {
        let last = self.of(node).and_then(VecDeque::back).map_or(0, |(time, _)| *time);
        (now.saturating_sub(last) + 2 * SAMPLE_SECONDS).min(FULL_SECONDS)
    }

    /// Adds those of a node's points that are new.
    pub(super) fn add(&mut self, node: NodeId, new: &[Value]) {
        if self.of(node).is_none() {
            self.0.push((node, Points::new()));
        }
        let Some((_, points)) = self.0.iter_mut().find(|(id, _)| *id == node) else { return };
        for point in new {
            let time = point["time"].as_f64().unwrap_or_default() as u64;
            if points.back().is_none_or(|(last, _)| *last < time) {
                points.push_back((time, point.to_string()));
            }
        }
    }

    /// Drops old points, and the nodes that have none left.
    pub(super) fn expire(&mut self, now: u64) {
        self.0.retain_mut(|(_, points)| {
            points.drain(..points.partition_point(|(time, _)| time + KEPT_SECONDS < now));
            !points.is_empty()
        });
    }

    /// Returns points of the last `seconds` by node. `starts` maps each wanted node's ID to the time
    /// from which the caller has its points already.
    pub(super) fn earlier(&self, seconds: u64, starts: &Value, now: u64) -> Value {
        let step = step_of(seconds);
        let first = now.saturating_sub(seconds);
        let copies = self.0.iter().filter_map(|(node, points)| {
            let end = starts[node.0.to_string()].as_u64()?;
            let last = points.back()?.0;
            // The last point shows how the node was when it stopped.
            let shown = points.iter().filter(|(time, _)| {
                (first..end).contains(time) && (time.is_multiple_of(step) || *time == last)
            });
            let shown = shown.filter_map(|(_, text)| serde_json::from_str::<Value>(text).ok());
            Some((node.0.to_string(), Value::from_iter(shown)))
        });
        copies.collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_node_has_two_watchers_and_watches_two() {
        for size in [1, 2, 3, 100] {
            let nodes: Vec<NodeId> = (1..=size).map(|id| NodeId(id * 3)).collect();
            let located: Vec<_> = nodes.iter().map(|node| (*node, Locality::default())).collect();
            let all: Vec<_> = nodes.iter().map(|own| watched(&located, *own)).collect();
            for (node, own) in nodes.iter().zip(&all) {
                let watchers = all.iter().filter(|list| list.contains(node)).count();
                assert_eq!([watchers, own.len()], [COPIES.min(nodes.len() - 1); 2]);
                assert!(!own.contains(node));
            }
        }
    }

    /// Returns places of the given sizes, whose nodes have consecutive IDs.
    fn cluster(tier: &str, sizes: &[usize]) -> Vec<(NodeId, Locality)> {
        let places = sizes.iter().enumerate().flat_map(|(place, size)| vec![place; *size]);
        let localities = places.map(|place| Locality::known(&format!("{tier}={place}")));
        (1..).map(NodeId).zip(localities).collect()
    }

    #[test]
    fn every_node_has_a_copy_outside_its_region_or_zone() {
        for tier in ["region", "cloud=x,region", "region=eu,zone"] {
            for sizes in [&[3, 3, 3][..], &[1, 5], &[40, 3, 7], &[34, 33, 33]] {
                let nodes = cluster(tier, sizes);
                let all: Vec<_> = nodes.iter().map(|(own, _)| watched(&nodes, *own)).collect();
                for (node, home) in &nodes {
                    let mut watchers = nodes.iter().zip(&all).filter(|(_, of)| of.contains(node));
                    assert!(watchers.any(|((_, at), _)| at != home), "{node} of {sizes:?}");
                }
            }
        }
    }

    #[test]
    fn a_node_copies_few_others() {
        let most = |sizes: &[usize]| {
            let nodes = cluster("region", sizes);
            nodes.iter().map(|(own, _)| watched(&nodes, *own).len()).max()
        };
        assert_eq!(most(&[33, 33, 33]), Some(COPIES + 1));
        assert_eq!(most(&[99, 1]), Some(COPIES + MAX_REMOTE));
    }

    #[test]
    fn copies_are_merged_thinned_and_expired() {
        let points = |times: &[u64]| -> Vec<Value> {
            times.iter().map(|time| json!({ "time": *time as f64 })).collect()
        };
        let (mut copies, node) = (PeerHistory::default(), NodeId(2));
        assert_eq!(copies.missing(node, 6_000), FULL_SECONDS);
        copies.add(node, &points(&[6_000, 6_002, 6_004]));
        copies.add(node, &points(&[6_004, 6_006, 6_008]));
        assert_eq!(copies.missing(node, 6_012), 8);
        let before = |seconds, end: u64| copies.earlier(seconds, &json!({ "2": end }), 6_012);
        assert_eq!(before(300, 6_006), json!({ "2": points(&[6_000, 6_002, 6_004]) }));
        assert_eq!(before(900, 7_000), json!({ "2": points(&[6_000, 6_006, 6_008]) }));
        assert_eq!(copies.earlier(300, &json!({ "3": 7_000 }), 6_012), json!({}));
        copies.expire(6_008 + KEPT_SECONDS);
        assert_eq!(copies.of(node).map(VecDeque::len), Some(1));
        copies.expire(6_009 + KEPT_SECONDS);
        assert!(copies.0.is_empty());
    }
}
