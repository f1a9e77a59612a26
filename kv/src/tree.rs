//! Arranges the nodes of a large cluster in a tree, so that none has to talk to all the others.
//!
//! The nodes stand in the order of their IDs, and each has up to `fan_out` children. Every node
//! derives the tree from its own copy of the registry, so two nodes may see different trees.
//!
//! - KV-TREE-1. A parent has a lower ID than its child in every view, so requests to parents form
//!   no cycle.
//! - KV-TREE-2. The tree only saves messages. A node whose parent or delegate fails does the work
//!   itself.

use std::time::Duration;

use crate::ids::NodeId;

/// The longest pause between the keepalives of an unused link.
pub const MAX_PAUSE: Duration = Duration::from_secs(30);

/// One node's view of a cluster with more than `fan_out` nodes.
#[derive(Debug)]
pub(crate) struct Tree {
    nodes: Vec<NodeId>,
    pub(crate) fan_out: usize,
}

impl Tree {
    /// Returns `None` for a small cluster.
    pub(crate) fn new(mut nodes: Vec<NodeId>, fan_out: usize) -> Option<Tree> {
        nodes.sort_unstable();
        nodes.dedup();
        (fan_out >= 2 && nodes.len() > fan_out).then_some(Tree { nodes, fan_out })
    }

    /// Returns the parent of a node, which need not be in the tree. The root has none.
    pub(crate) fn parent(&self, node: NodeId) -> Option<NodeId> {
        let lower = self.nodes.partition_point(|other| *other < node);
        Some(self.nodes[lower.checked_sub(1)? / self.fan_out])
    }

    /// Returns the node that polls and reports for `node`: its parent if it is a leaf, or else
    /// itself. One hop keeps the delay the same at any depth.
    pub(crate) fn delegate(&self, node: NodeId) -> NodeId {
        match self.nodes.binary_search(&node) {
            Ok(at) if at * self.fan_out + 1 < self.nodes.len() => node,
            _ => self.parent(node).unwrap_or(node),
        }
    }

    /// Lengthens a period in proportion to the cluster, so that what each node does once in it
    /// costs any other node a constant amount.
    pub(crate) fn stretch(&self, period: Duration) -> Duration {
        period.mul_f64(self.nodes.len() as f64 / self.fan_out as f64)
    }

    /// Returns the pause between the keepalives of an unused link.
    pub(crate) fn pause(&self) -> Duration {
        self.stretch(Duration::from_secs(1)).min(MAX_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_are_lower_and_have_few_children() {
        let even = |count: u64| (1..=count).map(|n| NodeId(2 * n)).collect::<Vec<_>>();
        assert!(Tree::new(even(16), 16).is_none());
        let tree = Tree::new(even(300), 16).unwrap();
        assert_eq!((tree.parent(NodeId(1)), tree.parent(NodeId(2))), (None, None));
        for node in (3..=601).map(NodeId) {
            assert!(tree.parent(node).unwrap() < node);
            let delegate = tree.delegate(node);
            assert_eq!(tree.delegate(delegate), delegate, "{node}");
            let children = even(300).into_iter().filter(|child| tree.parent(*child) == Some(node));
            assert!(children.count() <= 16);
        }
    }
}
