//! Cluster bootstrap and node admission.
//!
//! ```text
//!  empty ──start──▶ waiting ──init, or a peer knows──▶ member ──initial state written──▶ founded
//!          (store id drawn)   (membership recorded)            (an empty store is refused)
//! ```
//!
//! Each state is recorded durably in the [`StoreFile`] before any action depends on it, so a
//! restart resumes without operator action.
//!
//! Any waiting node accepts `init` and forwards it to the one with the lowest advertised address.
//! That node checks that all others are reachable, waiting and told to join the same nodes. It
//! numbers the members in address order and persists the membership, which creates the cluster.
//! Waiting nodes poll their peers and adopt that membership, so a crash on either side of `init`
//! needs no repair.
//!
//! - SETUP-1. One node creates the cluster. Concurrent `init` requests reach that node, which
//!   serializes them.
//! - SETUP-2. The membership records store IDs. A node that lost its store joins under a new node
//!   ID; under the old one it could vote twice.
//! - SETUP-3. The set of founders never changes, so every founder derives the same initial ranges,
//!   however late it starts. Later nodes start empty and receive replicas from peers.
//!
//! A new store joins an existing cluster through any member (`join`), and the meta range's
//! leaseholder assigns its node ID (`kv::range::nodes`). A retry after a crash returns the same ID.
//! Advertised addresses ([`Membership::record_address`]) are saved in the file for the next restart.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it reads files and opens sockets before a node exists"
)]

mod access;
mod admin;
pub(crate) mod bundle;
pub mod check;
mod client;
mod credentials;
mod drain;
mod file;
mod founders;
mod join;
mod listener;
mod member;
mod secrets;
mod security;
mod service;
mod verify;
mod version;
mod waiting;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::pki::PkiError;
use crate::real::binary::Binary;
use crate::rpc::Address;
use kv::ids::NodeId;
use kv::version::{ClusterVersion, UnsupportedVersion};

pub use access::Access;
pub use admin::{
    AdminError, Change, Condition, NodeInfo, Obstacles, UpgradeStatus, change_node, check_removal,
    check_stop, create_token, diagnostics, finalize_upgrade, node_infos, upgrade_status,
};
pub use admin::{Revoke, credentials, drain_clients, set_isolation};
pub use client::{InitError, init, request_init};
pub use file::{StoreFile, StoreState};
pub use secrets::StoreSecrets;
pub use security::Security;
pub use waiting::{Waiting, wait_for_membership};

pub(crate) use join::{identify_peer, members_by, probe_peers};
pub(crate) use member::{MemberService, MemberSetup, SharedMembership};
pub(crate) use security::check_mode;
pub(crate) use verify::verify_store;
pub(crate) use version::starting_version;

/// The largest difference between two clocks of a cluster.
pub(crate) const MAX_OFFSET: Duration = Duration::from_millis(500);

/// The generated protocol.
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all, reason = "generated")]
mod proto {
    tonic::include_proto!("meridian.setup.v1");
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The address to dial.
    pub address: Address,
    /// Which store it has.
    pub store_id: u64,
    /// The last advertised address. `address` may differ (a proxy) until this changes.
    pub advertised: Address,
}

impl Member {
    /// Creates a member that is dialled at its advertised address.
    pub fn at(address: Address, store_id: u64) -> Member {
        Member { address, store_id, advertised: address }
    }
}

/// The members of a cluster, as far as they are known here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The cluster's identity; not zero.
    pub cluster_id: u64,
    /// The founding members by number.
    pub members: BTreeMap<NodeId, Member>,
    /// Members that joined later.
    pub joined: BTreeMap<NodeId, Member>,
    /// A version that the cluster has reached. A store is raised to it when its node starts.
    pub version: ClusterVersion,
}

/// Why a node cannot become a member.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The directory or socket is unavailable.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A certificate, key or token is unusable.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// Another node has the store.
    #[error("the store {} is in use by another process, or already open in this one", .0.display())]
    InUse(PathBuf),
    /// The store's file is damaged, or from a newer version.
    #[error("{0}")]
    Damaged(String),
    /// The binary does not support the cluster's version.
    #[error(transparent)]
    Version(#[from] UnsupportedVersion),
    /// The cluster exists, and this node is not in it, or not with this store.
    #[error("{0}")]
    Refused(String),
}

impl Membership {
    /// Members in the order of their addresses, numbered from 1, at the newest supported version.
    pub fn number(cluster_id: u64, members: BTreeMap<Address, u64>) -> Membership {
        let members = (1..)
            .zip(members)
            .map(|(id, (address, store_id))| (NodeId(id), Member::at(address, store_id)))
            .collect();
        let version = Binary::current().supported.newest();
        Membership { cluster_id, members, joined: BTreeMap::new(), version }
    }

    /// Returns each member's dial address.
    pub fn addresses(&self) -> BTreeMap<NodeId, Address> {
        let all = self.members.iter().chain(&self.joined);
        all.map(|(id, member)| (*id, member.address)).collect()
    }

    /// A member.
    pub fn get(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node).or_else(|| self.joined.get(&node))
    }

    /// The founding member with this store.
    pub fn founder(&self, store_id: u64) -> Option<NodeId> {
        let mut members = self.members.iter();
        members.find(|(_, member)| member.store_id == store_id).map(|(id, _)| *id)
    }

    /// Records a node's advertised address. Returns true if it is new and should now be dialled.
    pub fn record_address(&mut self, node: NodeId, advertised: Address) -> bool {
        let known = self.members.get_mut(&node).or_else(|| self.joined.get_mut(&node));
        match known {
            Some(member) if member.advertised == advertised => false,
            Some(member) => {
                *member = Member::at(advertised, member.store_id);
                true
            }
            None => {
                self.joined.insert(node, Member::at(advertised, 0));
                true
            }
        }
    }

    /// Returns the membership to share with peers: advertised addresses, without local proxies.
    fn advertised(&self) -> Membership {
        let without_proxies = |members: &BTreeMap<NodeId, Member>| {
            members.iter().map(|(id, m)| (*id, Member::at(m.advertised, m.store_id))).collect()
        };
        let members = without_proxies(&self.members);
        let joined = without_proxies(&self.joined);
        Membership { cluster_id: self.cluster_id, members, joined, version: self.version }
    }

    /// Forgets a removed node, unless it is a founder (SETUP-3).
    pub fn forget(&mut self, node: NodeId) -> bool {
        self.joined.remove(&node).is_some()
    }

    fn to_proto(&self) -> proto::Membership {
        let list = |members: &BTreeMap<NodeId, Member>| {
            let member = |(id, member): (&NodeId, &Member)| proto::Member {
                node_id: id.0,
                address: member.address.to_string(),
                store_id: member.store_id,
                advertised: match member.advertised == member.address {
                    true => String::new(),
                    false => member.advertised.to_string(),
                },
            };
            members.iter().map(member).collect()
        };
        let members = list(&self.members);
        let joined = list(&self.joined);
        proto::Membership { cluster_id: self.cluster_id, members, joined, version: self.version.0 }
    }

    /// Decodes a membership. Returns `None` if it is invalid.
    fn from_proto(message: proto::Membership) -> Option<Membership> {
        let list = |list: Vec<proto::Member>| {
            let mut members = BTreeMap::new();
            for member in list {
                let address = member.address.parse().ok()?;
                let advertised = match member.advertised.is_empty() {
                    true => address,
                    false => member.advertised.parse().ok()?,
                };
                let known = Member { address, store_id: member.store_id, advertised };
                let known = members.insert(NodeId(member.node_id), known);
                if member.node_id == 0 || known.is_some() {
                    return None;
                }
            }
            Some(members)
        };
        let members = list(message.members)?;
        let joined = list(message.joined)?;
        let version = ClusterVersion::from_field(message.version);
        let is_whole = message.cluster_id != 0 && !members.is_empty();
        is_whole.then_some(Membership { cluster_id: message.cluster_id, members, joined, version })
    }
}

#[cfg(test)]
mod tests;
