//! The nodes of a cluster, as the meta range has them written down: who there is, where they listen, and whether they stay.
//!
//! ```text
//!  founded, or joined ──▶ member ◀──▶ leaving ── nothing is left on it ──▶ removed
//! ```
//!
//! - N1. A number is given once: who was removed stays written down, and nobody comes under its number again.
//! - N2. Changes are numbered one after the other, and each is made of the one before it: of two that are made of the same, one
//!   applies. So whoever knows all up to a number needs only what has changed since.
//! - N3. A node is known by what its store drew when it was created. An empty store in the place of a lost one is another node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::NodeId;
use crate::range::directory::Directory;

/// Nodes that a cluster may ever have had.
pub const NODES_MAX: usize = 10_000;

/// Whether a node stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Standing {
    /// It holds replicas, and takes more.
    Member = 0,
    /// Its replicas go elsewhere.
    Leaving = 1,
    /// It is gone, for ever.
    Removed = 2,
}

/// How much room a node has on its disk; less is greater. See `store::room`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Room {
    /// Everything is written.
    Enough = 0,
    /// Rows are only deleted.
    Short = 1,
    /// No row is written, nor deleted: that takes room, too, before it gives some.
    Out = 2,
}

/// A node, as all others know it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeDescriptor {
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The change that made this of it. By N2.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// Drawn when its store was created. Zero: it has not said yet. By N3.
    #[prost(fixed64, tag = "3")]
    pub identity: u64,
    /// Where it listens for other nodes. Empty: it has not said yet, or needs no address.
    #[prost(string, tag = "4")]
    pub address: String,
    /// Whether it stays.
    #[prost(enumeration = "Standing", tag = "5")]
    pub standing: i32,
    /// Since when nothing was heard of it, in milliseconds of the Unix epoch. Zero: it is heard.
    #[prost(uint64, tag = "6")]
    pub silent_since_ms: u64,
    /// The version of its build, for people.
    #[prost(string, tag = "7")]
    pub build: String,
    /// Where it is, as it says: a `crate::placement::Locality`.
    #[prost(string, tag = "8")]
    pub locality: String,
    /// How much room it has, as it said last.
    #[prost(enumeration = "Room", tag = "9")]
    pub room: i32,
}

impl NodeDescriptor {
    /// Its number.
    pub fn id(&self) -> NodeId {
        NodeId(self.node_id)
    }

    /// For how long nothing was heard of it at `now_ms`, if that is so.
    pub fn silence(&self, now_ms: u64) -> Option<Duration> {
        let since = (self.silent_since_ms != 0).then_some(self.silent_since_ms)?;
        Some(Duration::from_millis(now_ms.saturating_sub(since)))
    }
}

/// All nodes that a cluster has, and had.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Nodes {
    by_id: BTreeMap<u64, NodeDescriptor>,
    revision: u64,
}

impl Nodes {
    /// The number of the last change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A node, if it is written down.
    pub fn get(&self, node: NodeId) -> Option<&NodeDescriptor> {
        self.by_id.get(&node.0)
    }

    /// The nodes by number.
    pub fn iter(&self) -> impl Iterator<Item = &NodeDescriptor> {
        self.by_id.values()
    }

    /// What has changed after a change.
    pub fn since(&self, revision: u64) -> impl Iterator<Item = &NodeDescriptor> {
        self.iter().filter(move |node| node.revision > revision)
    }

    /// Makes a change, if it is the next one. By N2.
    pub fn change(&mut self, next: NodeDescriptor) -> bool {
        let is_next = next.revision == self.revision + 1 && next.node_id != 0;
        if is_next {
            self.learn(next);
        }
        is_next
    }

    /// Takes what somebody else has, unless it is older.
    pub fn learn(&mut self, node: NodeDescriptor) {
        self.revision = self.revision.max(node.revision);
        let known = self.by_id.entry(node.node_id).or_default();
        if node.revision > known.revision {
            *known = node;
        }
    }

    /// The number of the node that comes next: above those that are written down, and those that have replicas. By N1.
    pub fn next_id(&self, directory: &Directory) -> NodeId {
        let replicas = directory.from(&[]).flat_map(|range| &range.replicas);
        let highest = replicas.map(|replica| replica.node_id).max().unwrap_or(0);
        let written = self.by_id.keys().next_back().copied().unwrap_or(0);
        NodeId(highest.max(written) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(node_id: u64, revision: u64) -> NodeDescriptor {
        NodeDescriptor { node_id, revision, ..NodeDescriptor::default() }
    }

    #[test]
    fn of_two_changes_of_the_same_one_applies() {
        let mut nodes = Nodes::default();
        assert!(nodes.change(node(1, 1)));
        assert!(nodes.change(node(2, 2)));
        assert!(!nodes.change(node(2, 2)) && !nodes.change(node(3, 4)));
        let changed: Vec<u64> = nodes.since(1).map(|node| node.node_id).collect();
        assert_eq!((changed, nodes.revision()), (vec![2], 2));
        assert_eq!(nodes.next_id(&Directory::default()), NodeId(3));
    }

    #[test]
    fn what_is_older_is_not_learnt() {
        let mut nodes = Nodes::default();
        nodes.learn(node(1, 5));
        nodes.learn(node(1, 3));
        nodes.learn(node(2, 4));
        assert_eq!(nodes.get(NodeId(1)).map(|node| node.revision), Some(5));
        assert_eq!((nodes.iter().count(), nodes.revision()), (2, 5));
    }
}
