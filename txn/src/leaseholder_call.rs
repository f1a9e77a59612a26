//! Runs a short internal transaction on the leaseholder of its keys, so that its reads and its commit
//! together cost one round trip and one round of consensus.
//!
//! The choice of the node changes no result. A caller without an answer runs the operation itself,
//! although the other node may run it too, so a repeated run must be harmless.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::api::Leaseholders;
use kv::ids::NodeId;
use kv::keys::successor;
use kv::regions::trips::{Meter, Trip, Trips};
use prost::Message;

use crate::db::Db;

/// The transport reports a dead node sooner.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maps an argument to a result, or to `None` if the caller must run it.
pub type Operation = fn(Db, Bytes) -> BoxFuture<'static, Option<Bytes>>;

#[derive(Clone, PartialEq, Message)]
struct Request {
    /// The recipient passes the call on to this key's leaseholder. Absent if one has done so already.
    #[prost(bytes = "bytes", optional, tag = "1")]
    key: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "2")]
    argument: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Reply {
    #[prost(bytes = "bytes", optional, tag = "1")]
    result: Option<Bytes>,
    /// The recipient's own [`Trips`].
    #[prost(uint64, tag = "2")]
    nodes: u64,
    #[prost(uint64, tag = "3")]
    regions: u64,
}

/// An operation that nodes run for each other. The node serves it while this exists.
pub struct LeaseholderCall {
    db: Db,
    name: &'static str,
    operation: Operation,
}

impl LeaseholderCall {
    /// Registers `operation` under `name`.
    pub fn new(db: &Db, name: &'static str, operation: Operation) -> Arc<Self> {
        let call = Arc::new(LeaseholderCall { db: db.clone(), name, operation });
        let weak = Arc::downgrade(&call);
        db.reports().register(name, move |request| {
            let call = weak.upgrade();
            Box::pin(async move {
                let call = call.ok_or_else(|| "the node is stopping".to_owned())?;
                let request = Request::decode(request).map_err(|error| error.to_string())?;
                let meter = Meter::default();
                let result = meter.clone().measure(call.serve(request)).await;
                let Trips { nodes, regions } = meter.count();
                Ok(Bytes::from(Reply { result, nodes, regions }.encode_to_vec()))
            })
        });
        call
    }

    /// Runs the operation on the leaseholder of `key`. Returns `None` if that is this node, or after
    /// a failure.
    pub fn send(&self, key: Bytes, argument: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            if !self.db.has_peers() {
                return None;
            }
            let node = self.next_node(&key).await?;
            self.ask(node, Request { key: Some(key), argument }).await
        })
    }

    fn serve(&self, Request { key, argument }: Request) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            if let Some(key) = &key
                && let Some(node) = self.next_node(key).await
            {
                return self.ask(node, Request { key: None, argument }).await;
            }
            (self.operation)(self.db.clone(), argument).await
        })
    }

    /// Returns the likely leaseholder, or else the nearest replica, which knows it. Never returns
    /// this node.
    async fn next_node(&self, key: &Bytes) -> Option<NodeId> {
        let sender = self.db.sender();
        let range = sender.lookup(key, sender.deadline_in(TIMEOUT)).await.ok()?;
        let node = match self.db.leaseholders(&(key.clone()..successor(key))) {
            Leaseholders::One(node) => node,
            Leaseholders::Unknown | Leaseholders::Several => {
                let mut nodes: Vec<NodeId> = range.replicas.iter().map(|it| it.node()).collect();
                sender.env.regions.sort_by_distance(&mut nodes, sender.env.clock.monotonic());
                *nodes.first()?
            }
        };
        (node != sender.env.node_id).then_some(node)
    }

    async fn ask(&self, node: NodeId, request: Request) -> Option<Bytes> {
        let trip = Trip::begin();
        let request = Bytes::from(request.encode_to_vec());
        let reply = self.db.reports().ask(node, self.name, request, TIMEOUT).await.ok()?;
        let Reply { result, nodes, regions } = Reply::decode(reply).ok()?;
        let own = Trips::one(true, self.db.sender().env.regions.is_remote(node));
        trip.end(own.then(Trips { nodes, regions }));
        result
    }
}
