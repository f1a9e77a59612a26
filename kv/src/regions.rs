//! What a node knows about the regions of the cluster's nodes, and about its distance from them.
//!
//! A node's region is the value of the `region` tier of its locality. This knowledge may lag, so
//! it selects routes and feeds counters, and no safety rule depends on it.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock, RwLockReadGuard};

use crate::ids::NodeId;

/// The regions of the nodes. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Regions(Arc<RwLock<Known>>);

#[derive(Debug, Default)]
struct Known {
    own: Option<Arc<str>>,
    by_node: BTreeMap<NodeId, Arc<str>>,
}

impl Regions {
    fn known(&self) -> RwLockReadGuard<'_, Known> {
        self.0.read().expect("lock poisoned")
    }

    /// Replaces the regions of all nodes. `own` is this node.
    pub fn set(&self, own: NodeId, by_node: BTreeMap<NodeId, Arc<str>>) {
        *self.0.write().expect("lock poisoned") =
            Known { own: by_node.get(&own).cloned(), by_node };
    }

    /// This node's region.
    pub fn own(&self) -> Option<Arc<str>> {
        self.known().own.clone()
    }

    /// A node's region.
    pub fn of(&self, node: NodeId) -> Option<Arc<str>> {
        self.known().by_node.get(&node).cloned()
    }

    /// Returns true if `node` is known to be in another region than this node.
    pub fn is_remote(&self, node: NodeId) -> bool {
        let known = self.known();
        known.own.as_ref().zip(known.by_node.get(&node)).is_some_and(|(own, other)| own != other)
    }
}
