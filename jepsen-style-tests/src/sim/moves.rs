//! Replicas on the move: to the spare nodes and back, while clients work.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv::env::Rng;
use kv::ids::NodeId;
use kv::range::descriptor::{RangeDescriptor, Replica, ReplicaKind};
use kv::range::members::ReplicaTarget;
use tokio::time::Instant;

use crate::sim::cluster::Cluster;
use crate::sim::settings::{self, ALL, NODES};
use crate::sim::wan;

/// Poll interval while replicas return to their original nodes.
const PAUSE: Duration = Duration::from_millis(50);
/// Snapshot backlog of a returning node, in bytes, that a move may queue behind.
const OWED_BYTES: usize = 2_000_000;

/// Guard that allows one move at a time.
pub(super) struct MoveGuard(Arc<AtomicBool>);

impl Drop for MoveGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

impl Cluster {
    /// Returns a guard that clears `is_moving` on drop.
    pub(super) fn busy(&self) -> MoveGuard {
        MoveGuard(self.is_moving.clone())
    }

    /// Moves a random range to three random nodes, sometimes with a fourth, non-voting replica.
    pub fn move_replicas(&self) {
        if self.has_regions() {
            return self.move_within_region();
        }
        if self.growth.is_some() {
            return self.change_membership();
        }
        let ranges = self.ranges();
        if ranges.is_empty() {
            return;
        }
        let mut nodes = ALL.to_vec();
        self.moves.shuffle(&mut nodes);
        let follows = self.moves.below(4) == 0;
        nodes.truncate(NODES.len() + usize::from(follows));
        let mut places: Vec<ReplicaTarget> =
            nodes.into_iter().map(ReplicaTarget::first_of).collect();
        places.iter_mut().skip(NODES.len()).for_each(|place| place.follows = true);
        self.request_move(self.moves.pick(&ranges), places);
    }

    /// Moves a random replica to another node of its region, which keeps the survival goal.
    fn move_within_region(&self) {
        let ranges = self.ranges();
        if ranges.is_empty() {
            return;
        }
        let range = self.moves.pick(&ranges);
        let from = self.moves.pick(&range.replicas).node();
        let to = *self.moves.pick(&wan::nodes_in(wan::region_of(from)));
        let is_settled = !range.is_joint() && range.voters().count() == range.replicas.len();
        let nodes = || range.replicas.iter().map(Replica::node);
        if is_settled && nodes().all(|node| node != to) {
            let nodes = nodes().map(|node| if node == from { to } else { node });
            self.request_move(range, nodes.map(ReplicaTarget::first_of).collect());
        }
    }

    /// Starts moving one displaced range back. Returns true if all are on their original nodes.
    pub fn move_one_back(&self) -> bool {
        let ranges = self.ranges();
        let away = ranges.iter().find(|range| !is_on_original_nodes(range));
        if self.growth.is_some() {
            self.restore_membership();
        } else if let Some(away) = away {
            self.request_move(away, NODES.into_iter().map(ReplicaTarget::first_of).collect());
        }
        away.is_none() && self.strays().is_empty()
    }

    /// Waits until all replicas are on their original nodes only. `timeout` applies per range,
    /// since dozens may return one at a time.
    pub async fn await_original_placement(&self, timeout: Duration) -> Option<String> {
        // Automatic rebalancing plans only a few moves, once a second.
        let times = if self.growth.is_some() { 4 } else { 1 };
        let timeout = timeout * times + self.round_trips_of_snapshots();
        let (mut deadline, mut come) = (Instant::now() + timeout, BTreeSet::new());
        while !self.move_one_back() {
            let (home, away): (Vec<_>, Vec<_>) =
                self.ranges().into_iter().partition(is_on_original_nodes);
            if home.iter().filter(|range| come.insert(range.id())).count() > 0 {
                deadline = Instant::now() + timeout;
            } else if Instant::now() > deadline {
                let away: Vec<_> =
                    away.into_iter().map(|range| (range.id(), range.replicas)).collect();
                return Some(format!(
                    "replicas did not return to their original nodes: {away:?}, {:?}",
                    self.strays()
                ));
            }
            tokio::time::sleep(PAUSE).await;
        }
        None
    }

    /// Returns the time that latency adds to [`OWED_BYTES`], at a round trip per part. With 1 kB
    /// parts and 30 ms latency, half a megabyte takes about 33 s.
    fn round_trips_of_snapshots(&self) -> Duration {
        let parts = OWED_BYTES / settings::store_config(self.seed).snapshot_part_bytes;
        2 * self.distances.get().longest() * parts as u32
    }

    /// The ranges as their lease holders know them.
    fn ranges(&self) -> Vec<RangeDescriptor> {
        let nodes = self.ids().into_iter().filter_map(|id| self.node(id));
        nodes.flat_map(|(node, _)| node.store().held_ranges()).collect()
    }

    /// Replicas on nodes that had none at the beginning.
    fn strays(&self) -> Vec<(NodeId, usize)> {
        let spare = ALL.into_iter().filter(|id| !NODES.contains(id));
        let found = spare.filter_map(|id| Some((id, self.node(id)?.0.store().descriptors().len())));
        found.filter(|(_, replicas)| *replicas > 0).collect()
    }

    /// Asks through some node that runs, unless another range is being moved.
    fn request_move(&self, range: &RangeDescriptor, places: Vec<ReplicaTarget>) {
        let Some((node, scope)) = self.node(*self.moves.pick(&NODES)) else { return };
        if self.is_moving.swap(true, Ordering::SeqCst) {
            return;
        }
        let busy = self.busy();
        let (router, start) = (node.router().clone(), range.start.clone());
        let work = async move {
            // The move may legitimately fail.
            let _ = router.move_replicas(start, places).await;
            drop(busy);
        };
        kv::env::TaskScope::spawn(&scope, "move", Box::pin(work));
    }
}

fn is_on_original_nodes(range: &RangeDescriptor) -> bool {
    let settled =
        |member: &Replica| member.kind() == ReplicaKind::Voter && NODES.contains(&member.node());
    range.replicas.len() == NODES.len() && range.replicas.iter().all(settled)
}
