//! Handshakes between stores that crash, are copied and are restored.

use std::sync::Arc;

use futures::FutureExt;

use super::*;
use crate::engine::Engine;
use crate::env::Rng;
use crate::sim::disk::SimDisk;
use crate::sim::engine::SimEngine;
use crate::sim::rng::Seeded;

struct Node {
    id: NodeId,
    disk: Arc<SimDisk>,
    engine: SimEngine,
    lineage: Lineage,
}

impl Node {
    /// `run` is also the start time.
    fn open(id: NodeId, disk: Arc<SimDisk>, run: u64) -> Node {
        let engine = SimEngine::open(disk.clone()).unwrap();
        let lineage = Lineage::load(&*engine.snapshot()).unwrap().start(run, run);
        Node { id, disk, engine, lineage }
    }

    /// Starts another process on a copy of the disk.
    fn copy(&self, run: u64) -> Node {
        let disk = SimDisk::new();
        disk.restore(self.disk.image());
        Node::open(self.id, disk, run)
    }

    fn write(&mut self) -> Option<Stamp> {
        let (batch, stamp) = self.lineage.prepare()?;
        self.engine.apply(batch).unwrap();
        Some(stamp)
    }

    fn sync(&mut self) {
        let Some(stamp) = self.write() else { return };
        self.engine.sync().now_or_never().unwrap().unwrap();
        self.lineage.publish(stamp);
    }

    fn admit(&mut self, peer: &Node) -> Result<(), Mismatch> {
        self.lineage.admit(peer.id, &peer.lineage.handshake(self.id))
    }

    fn receive_from(&mut self, peer: &Node) -> bool {
        let Stamp { run, progress, .. } = peer.lineage.stamp();
        self.lineage.observe(peer.id, run, progress)
    }

    /// Connects to `witness`, which durably records a new stamp of this node.
    fn advance(&mut self, witness: &mut Node) {
        assert_eq!((self.admit(witness), witness.admit(self)), (Ok(()), Ok(())));
        self.sync();
        assert!(witness.receive_from(self));
        witness.sync();
    }

    fn assert_refused_by(&mut self, witness: &mut Node) {
        assert_eq!(witness.admit(self), Err(Mismatch::Peer(self.id)));
        assert!(!witness.receive_from(self));
        assert!(matches!(self.admit(witness), Err(Mismatch::Own(_))));
    }
}

fn cluster() -> [Node; 3] {
    let [mut node, mut a, mut b] = [1, 2, 3].map(|id| Node::open(NodeId(id), SimDisk::new(), 1));
    node.advance(&mut a);
    node.advance(&mut b);
    [node, a, b]
}

#[test]
fn power_losses_never_cause_a_refusal() {
    let [mut node, mut peer, mut absent] = cluster();
    let rng = Seeded::new(1);
    for run in 2..4 * RUNS_MAX as u64 {
        (0..rng.below(3)).for_each(|_| node.advance(&mut peer));
        node.write();
        peer.receive_from(&node);
        node.disk.crash(&rng);
        node = Node::open(node.id, node.disk, run);
    }
    assert_eq!(node.lineage.history.runs.len(), RUNS_MAX);
    node.advance(&mut absent);
}

#[test]
fn an_old_copy_stays_refused_until_the_operator_overrides() {
    let [mut node, mut peer, _] = cluster();
    let mut old = node.copy(2);
    node.advance(&mut peer);
    let mut peer = peer.copy(2);
    for run in 3..2 * RUNS_MAX as u64 {
        old.assert_refused_by(&mut peer);
        old.sync();
        old = old.copy(run);
    }
    node.advance(&mut peer);
    old.engine.apply(old.lineage.override_batch()).unwrap();
    old.copy(1_000).advance(&mut peer);
    node.copy(1_001).assert_refused_by(&mut peer);
}

#[test]
fn a_clone_that_a_lagging_peer_accepts_does_not_stop_the_original() {
    let [mut node, mut peer, mut lagging] = cluster();
    let mut clone = node.copy(2);
    node.advance(&mut peer);
    (0..10).for_each(|_| clone.advance(&mut lagging));
    clone.assert_refused_by(&mut peer);
    assert!(peer.receive_from(&node));
    assert_eq!(node.admit(&lagging), Err(Mismatch::Cloned(lagging.id)));
}

#[test]
fn a_suspended_node_stops_once_its_copy_has_replaced_it() {
    let [mut node, mut a, mut b] = cluster();
    let mut successor = node.copy(2);
    successor.advance(&mut a);
    successor.advance(&mut b);
    assert!(node.admit(&a).is_err());
    node.assert_refused_by(&mut b);
}

#[test]
fn a_delayed_handshake_does_not_stop_its_sender() {
    let [mut node, mut peer, _] = cluster();
    let delayed = node.lineage.handshake(peer.id);
    node.advance(&mut peer);
    assert_eq!(peer.lineage.admit(node.id, &delayed), Err(Mismatch::Overtaken(node.id)));
    assert!(peer.receive_from(&node));
    node.advance(&mut peer);
}
