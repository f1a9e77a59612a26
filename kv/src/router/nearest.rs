//! Chooses the replica for a request that any replica can serve.

use std::time::Duration;

use super::{Attempt, Router};
use crate::api::Protocol;
use crate::ids::NodeId;
use crate::range::descriptor::RangeDescriptor;

/// How often a gateway that reads a range in another region looks for a nearer replica.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<P: Protocol> Router<P> {
    /// Returns the replicas' nodes: this node, then the others by their distance. Among equally
    /// near nodes, gateways start at different ones.
    pub(super) fn nearest_first(&self, range: &RangeDescriptor) -> Vec<NodeId> {
        let env = &self.0.env;
        let mut nodes: Vec<NodeId> = range.replicas.iter().map(|r| NodeId(r.node_id)).collect();
        nodes.sort_unstable();
        if !env.regions.are_several() {
            let own = nodes.partition_point(|node| *node < env.node_id) % nodes.len().max(1);
            nodes.rotate_left(own);
            return nodes;
        }
        // A region's nodes often have adjacent IDs, so a rotation would send all of its gateways
        // to one replica.
        let seed = mix(mix(env.node_id.0) ^ range.range_id);
        nodes.sort_unstable_by_key(|node| (*node != env.node_id, mix(seed ^ node.0)));
        let others = usize::from(nodes.first() == Some(&env.node_id));
        env.regions.sort_by_distance(&mut nodes[others..], env.clock.monotonic());
        nodes
    }

    /// Refreshes a descriptor in the background. A distant replica goes on serving after the range
    /// has gained a nearer one, so no refusal would correct the cache.
    pub(super) fn look_for_nearer(&self, range: &RangeDescriptor) {
        let now = self.0.env.clock.monotonic();
        {
            let (until, ranges) = &mut *self.0.rechecked.lock().expect("lock poisoned");
            if now >= *until {
                *until = now + RECHECK_INTERVAL;
                ranges.clear();
            }
            if !ranges.insert(range.id()) {
                return;
            }
        }
        let router = self.clone();
        let key = range.start.clone();
        let lookup = async move {
            router.ask_directory(&key, router.deadline(), |_| true).await;
        };
        self.0.env.tasks.spawn("nearer", Box::pin(lookup));
    }

    /// Records what a call that began at `start` shows about its node.
    pub(super) fn note_distance(&self, node: NodeId, start: Duration, attempt: &Attempt<P>) {
        let env = &self.0.env;
        let is_remote = env.regions.is_remote(node);
        let Some(mut distances) = env.regions.distances() else { return };
        let now = env.clock.monotonic();
        match attempt {
            Attempt::NotSent | Attempt::Unknown => distances.failed(node, now),
            // A long scan must not make a node of this region look distant.
            Attempt::Answer(_) | Attempt::Refused(_) => {
                distances.call_answered(node, is_remote.then(|| now.saturating_sub(start)), now);
            }
        }
    }
}

/// A multiplicative hash, equal on all nodes and in all runs.
fn mix(value: u64) -> u64 {
    let product = value.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}
