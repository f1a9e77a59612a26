//! What a node knows about the regions of the cluster's nodes, and about its distance from them.
//!
//! A node's region is the value of the `region` tier of its locality. The regions of the peers come
//! from the node registry, whose changes every node receives in the answer to its status report.
//! This knowledge may lag, so it selects routes and feeds counters, and no safety rule depends on
//! it.

mod distances;
pub mod trips;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard};
use std::time::Duration;

use self::distances::Distances;
use crate::ids::NodeId;
use crate::placement::Locality;
use crate::range::descriptor::RangeDescriptor;
use crate::range::nodes::{MembershipStatus, Nodes};

/// The regions of the nodes. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Regions(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Some node has a region. Otherwise no method takes a lock.
    has_any: AtomicBool,
    are_several: AtomicBool,
    known: RwLock<Known>,
    distances: Mutex<Distances>,
}

#[derive(Debug, Default)]
struct Known {
    own: Option<Arc<str>>,
    by_node: BTreeMap<NodeId, Arc<str>>,
}

impl Known {
    fn is_remote(&self, node: NodeId) -> bool {
        self.own.as_ref().zip(self.by_node.get(&node)).is_some_and(|(own, other)| own != other)
    }
}

fn region_in(locality: &str) -> Option<Arc<str>> {
    Locality::known(locality).region().map(Arc::from)
}

impl Regions {
    fn known(&self) -> Option<RwLockReadGuard<'_, Known>> {
        let has_any = self.0.has_any.load(Ordering::Relaxed);
        has_any.then(|| self.0.known.read().expect("lock poisoned"))
    }

    /// The round-trip times, which only a cluster with several regions measures.
    pub(crate) fn distances(&self) -> Option<MutexGuard<'_, Distances>> {
        self.are_several().then(|| self.0.distances.lock().expect("lock poisoned"))
    }

    /// Replaces the regions of all nodes. `own` is this node.
    pub fn set(&self, own: NodeId, by_node: BTreeMap<NodeId, Arc<str>>) {
        let mut known = self.0.known.write().expect("lock poisoned");
        let first = by_node.values().next();
        let are_several = by_node.values().any(|region| Some(region) != first);
        self.0.has_any.store(first.is_some(), Ordering::Relaxed);
        self.0.are_several.store(are_several, Ordering::Relaxed);
        *known = Known { own: by_node.get(&own).cloned(), by_node };
    }

    /// Takes over the regions in the registry. This node's `locality` is newer than its entry.
    pub fn learn(&self, own: NodeId, locality: &str, registry: &Nodes) {
        let mut by_node = self.known().map(|known| known.by_node.clone()).unwrap_or_default();
        for node in registry.iter() {
            let is_left_out =
                node.id() == own || node.membership_status() == MembershipStatus::Removed;
            match region_in(&node.locality).filter(|_| !is_left_out) {
                Some(region) => by_node.insert(node.id(), region),
                None => by_node.remove(&node.id()),
            };
        }
        by_node.extend(region_in(locality).map(|region| (own, region)));
        self.set(own, by_node);
    }

    /// Returns true if the nodes are in more than one region.
    #[inline]
    pub fn are_several(&self) -> bool {
        self.0.are_several.load(Ordering::Relaxed)
    }

    /// This node's region.
    pub fn own(&self) -> Option<Arc<str>> {
        self.known()?.own.clone()
    }

    /// A node's region.
    pub fn of(&self, node: NodeId) -> Option<Arc<str>> {
        self.known()?.by_node.get(&node).cloned()
    }

    /// Returns true if `node` is known to be in another region than this node.
    pub fn is_remote(&self, node: NodeId) -> bool {
        self.are_several() && self.known().is_some_and(|known| known.is_remote(node))
    }

    /// Returns true if a voter of `range` is known to be in another region than this node.
    pub fn has_remote_voter(&self, range: &RangeDescriptor) -> bool {
        self.are_several() && range.voters().any(|voter| self.is_remote(voter.node()))
    }

    /// The smoothed round-trip time to a peer, if it is known at the monotonic time `now`.
    pub fn round_trip(&self, node: NodeId, now: Duration) -> Option<Duration> {
        self.distances()?.round_trip(node, now)
    }

    /// Returns, for each peer in another region, the shortest round trip to the `probed` nodes
    /// there. Other measurements may be old, or include work.
    pub(crate) fn remote_round_trips(
        &self,
        probed: &BTreeSet<NodeId>,
        now: Duration,
    ) -> BTreeMap<NodeId, Duration> {
        let (Some(distances), Some(known)) = (self.distances(), self.known()) else {
            return BTreeMap::new();
        };
        let remote = || known.by_node.iter().filter(|(node, _)| known.is_remote(**node));
        let mut shortest: BTreeMap<&str, Duration> = BTreeMap::new();
        for (node, region) in remote().filter(|(node, _)| probed.contains(node)) {
            if let Some(time) = distances.round_trip(*node, now) {
                let least = shortest.entry(&**region).or_insert(time);
                *least = time.min(*least);
            }
        }
        remote().filter_map(|(node, region)| Some((*node, *shortest.get(&**region)?))).collect()
    }

    /// Sorts peers by their distance, with those that do not answer last. Equally near peers keep
    /// their order, and so do all peers unless there are several regions.
    pub fn sort_by_distance(&self, nodes: &mut [NodeId], now: Duration) {
        if let Some(distances) = self.distances()
            && let Some(known) = self.known()
        {
            distances.sort(nodes, now, |node| known.is_remote(node));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::range::nodes::NodeDescriptor;

    #[test]
    fn regions_follow_the_registry_except_for_the_own_node() {
        let (regions, mut registry) = (Regions::default(), Nodes::default());
        regions.learn(NodeId(1), "cloud=x,region=us", &registry);
        assert_eq!((regions.own().as_deref(), regions.are_several()), (Some("us"), false));
        let mut register = |node_id, locality: &str, status: MembershipStatus| {
            registry.learn(NodeDescriptor {
                node_id,
                revision: registry.revision() + 1,
                locality: locality.into(),
                membership_status: status as i32,
                ..NodeDescriptor::default()
            });
            regions.learn(NodeId(1), "region=us", &registry);
            (regions.is_remote(NodeId(node_id)), regions.are_several())
        };
        assert_eq!(register(1, "region=ap", MembershipStatus::Member), (false, false));
        assert_eq!(register(2, "region=us,zone=b", MembershipStatus::Member), (false, false));
        assert_eq!(register(3, "region=eu", MembershipStatus::Member), (true, true));
        assert_eq!(register(4, "zone=a", MembershipStatus::Member), (false, true));
        assert_eq!(register(3, "region=eu", MembershipStatus::Removed), (false, false));
    }
}
