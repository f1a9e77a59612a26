//! Determines the founding members from the `--join` lists of waiting nodes.
//!
//! One node can appear under several names and IP addresses. Lists are therefore compared by the
//! stores that answer, and members are ordered by the addresses that they advertise.

use std::collections::{BTreeMap, BTreeSet};

use kv::version::ClusterVersion;
use tonic::Status;

use super::client::probe;
use super::proto::ProbeReply;
use crate::pki::Connector;
use crate::rpc::Address;

/// The nodes that a waiting node was told to join, and that node itself.
pub(super) struct Founders {
    own: Address,
    tls: Option<Connector>,
    /// The reply from each address probed so far.
    replies: BTreeMap<Address, ProbeReply>,
    /// Store IDs by advertised address.
    pub(super) members: BTreeMap<Address, u64>,
}

impl Founders {
    /// Probes the `join` addresses. Fails unless a waiting node answers at each.
    pub(super) async fn find(
        own: Address,
        own_reply: ProbeReply,
        join: &BTreeSet<Address>,
        tls: Option<Connector>,
    ) -> Result<Founders, Status> {
        let replies = BTreeMap::from([(own, own_reply)]);
        let mut founders = Founders { own, tls, replies, members: BTreeMap::new() };
        for &listed in join {
            let reply = founders.reply(listed).await?;
            let advertised = reply.address.parse().unwrap_or(listed);
            if founders.reply(advertised).await?.store_id != reply.store_id {
                return Err(Status::failed_precondition(format!(
                    "the node at {listed} advertises {advertised}, where another node answers: \
                     set its --advertise-addr"
                )));
            }
            founders.members.insert(advertised, reply.store_id);
        }
        Ok(founders)
    }

    /// Checks that all members were told to join the same nodes, so they choose the same creator.
    pub(super) async fn check_lists(&mut self) -> Result<(), Status> {
        let expected: BTreeSet<Option<u64>> = self.members.values().copied().map(Some).collect();
        for (peer, _) in self.members.clone() {
            let theirs = self.reply(peer).await?.join;
            let mut stores = BTreeSet::new();
            for listed in &theirs {
                stores.insert(self.store_at(listed).await);
            }
            if stores != expected {
                return Err(Status::failed_precondition(format!(
                    "{} was told to join {}, but {peer} was told to join {}",
                    self.own,
                    self.replies[&self.own].join.join(","),
                    theirs.join(","),
                )));
            }
        }
        Ok(())
    }

    /// The newest cluster version that all members support.
    pub(super) fn common_version(&self) -> Result<ClusterVersion, Status> {
        let newest = self.replies.values().map(|reply| reply.newest_version).min();
        let version = ClusterVersion::from_field(newest.unwrap_or_default());
        match self.replies.iter().find(|(_, reply)| reply.oldest_version > version.0) {
            None => Ok(version),
            Some((peer, _)) => Err(Status::failed_precondition(format!(
                "another node needs cluster version {version}, which {peer} no longer supports: \
                 start all nodes with the same binary"
            ))),
        }
    }

    async fn store_at(&mut self, address: &str) -> Option<u64> {
        let address = address.parse().ok()?;
        Some(self.reply(address).await.ok()?.store_id)
    }

    async fn reply(&mut self, address: Address) -> Result<ProbeReply, Status> {
        if let Some(reply) = self.replies.get(&address) {
            return Ok(reply.clone());
        }
        let reply = probe(address, self.tls.as_ref()).await;
        let reply = reply.map_err(|why| unreachable_peer(address, &why))?;
        if reply.membership.is_some() {
            return Err(exists());
        }
        self.replies.insert(address, reply.clone());
        Ok(reply)
    }
}

pub(super) fn exists() -> Status {
    Status::already_exists("the cluster has been initialised already")
}

pub(super) fn unreachable_peer(peer: Address, why: &Status) -> Status {
    Status::failed_precondition(format!(
        "{peer} cannot be reached ({}): every node named in --join must run",
        why.message()
    ))
}
