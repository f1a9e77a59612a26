//! How a cluster of processes comes to be: from empty directories to members that know each other.
//!
//! ```text
//!  empty ──start──▶ waiting ──init, or a peer knows──▶ member ──initial state written──▶ founded
//!          (store id drawn)   (membership recorded)            (an empty store is refused)
//! ```
//!
//! Every state is in one small file of the store's directory ([`StoreFile`]), replaced durably before anything is done
//! that depends on it. A restart goes on from there, so no step has to be repeated by an operator.
//!
//! `init` may be asked of any waiting node; the one with the lowest join address decides. It probes all others: each
//! must be there, waiting, and have been told the same addresses. Then it numbers the members in the order of their
//! addresses and writes the membership down: that is the moment at which the cluster exists. Waiting nodes ask their
//! peers again and again, and adopt the membership of whoever has one. So a crash in the middle of `init`, of either
//! side, needs no repair.
//!
//! - I1. There is one founder: two `init` at once go to the same node, which serves them one after the other.
//! - I2. The membership names the members' store ids. A node whose store was lost has another one, and becomes another node: as
//!   the old one it would vote as if it had never voted.
//! - I3. Who founded the cluster never changes: from that every founder makes the same initial ranges, however late it starts. Who
//!   has come later begins with nothing, and gets its replicas from the others.
//!
//! A store that comes when the cluster exists asks any member to let it in (`join`): the lease holder of the meta range
//! gives it a number (`kv::range::nodes`). If it crashes before it has written that down, it asks again, and has the same. Where
//! nodes listen is told by themselves and remembered in the file ([`Membership::hear`]), so that a restart finds them.

mod admin;
mod client;
mod file;
mod join;
mod member;
mod verify;
mod waiting;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use kv::ids::NodeId;

pub use admin::{
    AdminError, Change, Condition, NodeInfo, Obstacles, change_node, check_removal, check_stop,
    node_infos,
};
pub use client::{InitError, init};
pub use file::{StoreFile, StoreState};
pub use waiting::{Waiting, wait_for_membership};

pub(super) use join::{look_around, members_by, who_is};
pub(super) use member::{Known, MemberSetup, OneProtocol};
pub(super) use verify::verify_store;

/// The version of this build, for people.
pub(super) const BUILD: &str = env!("CARGO_PKG_VERSION");
/// The largest difference between two clocks of a cluster.
pub(super) const MAX_OFFSET: Duration = Duration::from_millis(500);

/// The generated protocol.
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all, reason = "generated")]
mod proto {
    tonic::include_proto!("meridian.setup.v1");
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Where it is looked for.
    pub address: SocketAddr,
    /// Which store it has.
    pub store_id: u64,
    /// Where it said last that it listens. Something may lie between, which is looked for instead until it says something else.
    pub said: SocketAddr,
}

impl Member {
    /// A member that is where it says.
    pub fn at(address: SocketAddr, store_id: u64) -> Member {
        Member { address, store_id, said: address }
    }
}

/// The members of a cluster, as far as they are known here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The cluster's identity; not zero.
    pub cluster_id: u64,
    /// The founding members by number.
    pub members: BTreeMap<NodeId, Member>,
    /// Those that came later.
    pub joined: BTreeMap<NodeId, Member>,
}

/// Why a node cannot become a member.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The directory or the socket cannot be had.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The store's file is damaged, or from a newer version.
    #[error("{0}")]
    Damaged(String),
    /// The cluster exists, and this node is not in it, or not with this store.
    #[error("{0}")]
    Refused(String),
}

impl Membership {
    /// Members in the order of their addresses, numbered from 1.
    pub fn number(cluster_id: u64, members: BTreeMap<SocketAddr, u64>) -> Membership {
        let members = (1..)
            .zip(members)
            .map(|(id, (address, store_id))| (NodeId(id), Member::at(address, store_id)))
            .collect();
        Membership { cluster_id, members, joined: BTreeMap::new() }
    }

    /// Where the members are looked for.
    pub fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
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

    /// A node says where it listens, or somebody who knows it does. True: it is to be looked for there from now on.
    pub fn hear(&mut self, node: NodeId, said: SocketAddr) -> bool {
        let known = self.members.get_mut(&node).or_else(|| self.joined.get_mut(&node));
        match known {
            Some(member) if member.said == said => false,
            Some(member) => {
                *member = Member::at(said, member.store_id);
                true
            }
            None => {
                self.joined.insert(node, Member::at(said, 0));
                true
            }
        }
    }

    /// What others are told: where nodes say that they are, not what lies between here and there.
    fn as_told(&self) -> Membership {
        let told = |members: &BTreeMap<NodeId, Member>| {
            members.iter().map(|(id, m)| (*id, Member::at(m.said, m.store_id))).collect()
        };
        let (members, joined) = (told(&self.members), told(&self.joined));
        Membership { cluster_id: self.cluster_id, members, joined }
    }

    /// A node is gone for good. Its number stays with the founders: I3.
    pub fn forget(&mut self, node: NodeId) -> bool {
        self.joined.remove(&node).is_some()
    }

    fn to_proto(&self) -> proto::Membership {
        let list = |members: &BTreeMap<NodeId, Member>| {
            let member = |(id, member): (&NodeId, &Member)| proto::Member {
                node_id: id.0,
                address: member.address.to_string(),
                store_id: member.store_id,
                said: match member.said == member.address {
                    true => String::new(),
                    false => member.said.to_string(),
                },
            };
            members.iter().map(member).collect()
        };
        let (members, joined) = (list(&self.members), list(&self.joined));
        proto::Membership { cluster_id: self.cluster_id, members, joined }
    }

    /// `None` if it makes no sense.
    fn from_proto(message: proto::Membership) -> Option<Membership> {
        let list = |list: Vec<proto::Member>| {
            let mut members = BTreeMap::new();
            for member in list {
                let address = member.address.parse().ok()?;
                let said = match member.said.is_empty() {
                    true => address,
                    false => member.said.parse().ok()?,
                };
                let known = Member { address, store_id: member.store_id, said };
                let known = members.insert(NodeId(member.node_id), known);
                if member.node_id == 0 || known.is_some() {
                    return None;
                }
            }
            Some(members)
        };
        let (members, joined) = (list(message.members)?, list(message.joined)?);
        let is_whole = message.cluster_id != 0 && !members.is_empty();
        is_whole.then_some(Membership { cluster_id: message.cluster_id, members, joined })
    }
}

#[cfg(test)]
mod tests;
