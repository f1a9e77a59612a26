//! Addresses of a group's replicas.
//!
//! - RAFT-PEERS-1. A replica ID never changes stores, so an address from any source stays valid.
//! - RAFT-PEERS-2. A replica can reply to any sender, even one absent from its applied descriptor.

use std::collections::BTreeMap;

use crate::ids::{NodeId, ReplicaId, StoreId};
use crate::range::descriptor::RangeDescriptor;
use crate::rpc::RaftMessage;

/// Limit on known peers, beyond which unknown senders are not recorded.
const KNOWN_PEERS_MAX: usize = 64;

/// A store of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address {
    /// The node.
    pub node: NodeId,
    pub(crate) store: StoreId,
}

/// Where the replicas of one group live, as far as is known here.
#[derive(Clone, Default)]
pub(crate) struct Peers {
    known: BTreeMap<ReplicaId, Peer>,
}

#[derive(Clone)]
struct Peer {
    address: Address,
    /// The tick of its last message.
    last_message: u64,
    /// Last tick at which the peer was known to be live. Can exceed `last_message` after
    /// quiescence.
    last_live: u64,
}

impl Peers {
    /// Records the descriptor's members, keeping other peers only if they may have joined since.
    pub(crate) fn learn(&mut self, descriptor: &RangeDescriptor) {
        let newest = descriptor.replicas.iter().map(|replica| replica.id()).max();
        self.known.retain(|id, _| Some(*id) > newest || descriptor.node_of(*id).is_some());
        for replica in &descriptor.replicas {
            let address = Address { node: replica.node(), store: replica.store() };
            let new = Peer { address, last_message: 0, last_live: 0 };
            self.known.entry(replica.id()).or_insert(new).address = address;
        }
    }

    /// Records the sender's address and liveness.
    pub(crate) fn record_message(&mut self, message: &RaftMessage, tick: u64) {
        let address =
            Address { node: NodeId(message.from_node), store: StoreId(message.from_store) };
        let id = ReplicaId(message.from);
        if let Some(peer) = self.known.get_mut(&id) {
            peer.last_message = tick;
            peer.last_live = tick;
        } else if self.known.len() < KNOWN_PEERS_MAX {
            self.known.insert(id, Peer { address, last_message: tick, last_live: tick });
        }
    }

    /// Marks a node's replicas as live through `tick`, after a period of expected silence.
    pub(crate) fn mark_live(&mut self, node: NodeId, tick: u64) {
        for peer in self.known.values_mut().filter(|peer| peer.address.node == node) {
            peer.last_live = tick;
        }
    }

    /// The tick of a replica's last message.
    pub(crate) fn last_message(&self, replica: ReplicaId) -> u64 {
        self.known.get(&replica).map_or(0, |peer| peer.last_message)
    }

    /// The last tick in which a replica sent a message or was otherwise known to be live.
    pub(crate) fn last_live(&self, replica: ReplicaId) -> u64 {
        self.known.get(&replica).map_or(0, |peer| peer.last_live)
    }

    /// Where a replica lives.
    pub(crate) fn address(&self, replica: ReplicaId) -> Option<Address> {
        self.known.get(&replica).map(|peer| peer.address)
    }
}
