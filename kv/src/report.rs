//! Asks nodes for named diagnostic reports.
//!
//! Higher layers register a handler for each name and choose the encoding. Requests go directly to
//! the nodes that the local store knows of, so they need no majority.

mod shared_call;
mod shared_poll;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};

pub use self::shared_call::{Operation, SharedCall};
pub use self::shared_poll::SharedPoll;
use crate::env::Env;
use crate::ids::NodeId;
use crate::range::nodes::{MembershipStatus, NodeDescriptor, Nodes};
use crate::rpc::{
    RangeError, RangeErrorReason, ReportRequest, RequestBody, ResponseBody, RpcRequest, RpcResponse,
};
use crate::store::{SharedRef, StoreHandle, large_cluster};
use crate::tree::Tree;

/// The maximum size of one node's report.
pub const MAX_REPORT_BYTES: usize = 16 << 20;

type Handler = dyn Fn(Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync;

/// Why a node supplied no report.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    /// The node is down or did not answer in time. Its handler may still run.
    #[error("the node did not answer")]
    Unreachable,
    /// The node has no such report, or its handler failed.
    #[error("{0}")]
    Failed(String),
}

/// A node's report handlers, and its client for other nodes' reports. Clones share the handlers.
#[derive(Clone)]
pub struct Reports(Arc<Inner>);

struct Inner {
    env: Env,
    store: OnceLock<SharedRef>,
    handlers: Mutex<BTreeMap<&'static str, Arc<Handler>>>,
}

impl Reports {
    /// Creates a registry without handlers that knows only the local node.
    pub fn new(env: Env) -> Self {
        Reports(Arc::new(Inner { env, store: OnceLock::new(), handlers: Mutex::default() }))
    }

    /// Takes the list of nodes from `store`, without keeping its files open.
    pub fn attach(&self, store: &StoreHandle) {
        self.0.store.get_or_init(|| store.shared());
    }

    /// Returns whether this registry belongs to a node, so that other nodes' requests reach it.
    pub fn is_attached(&self) -> bool {
        self.0.store.get().is_some()
    }

    /// Registers or replaces a handler. It must refer to owners of this registry only weakly.
    pub fn register(
        &self,
        name: &'static str,
        handler: impl Fn(Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync + 'static,
    ) {
        let mut handlers = self.0.handlers.lock().expect("lock poisoned");
        handlers.insert(name, Arc::new(handler));
    }

    /// Returns this node and all known nodes that have not been removed, in order.
    pub fn nodes(&self) -> Vec<NodeId> {
        let own = self.0.env.node_id;
        let mut nodes = self.0.store.get().map(|store| peers(store, own)).unwrap_or_default();
        nodes.insert(own);
        nodes.into_iter().collect()
    }

    /// Returns whether [`Reports::nodes`] has only this node. Every write asks, so this stops at
    /// the first peer.
    pub fn is_alone(&self) -> bool {
        let Some(store) = self.0.store.get() else { return true };
        let nodes = store.nodes();
        let own = self.0.env.node_id;
        !nodes.iter().any(|node| is_peer(&nodes, own, node.id()))
            && !store.supports().neighbours().iter().any(|id| is_peer(&nodes, own, *id))
    }

    fn tree(&self) -> Option<Arc<Tree>> {
        large_cluster::tree(&self.0.env, self.0.store.get()?)
    }

    /// Returns this node's period for a search for work that any node may do. In a large cluster,
    /// only the delegates keep `period`.
    pub fn patrol_period(&self, period: Duration) -> Duration {
        let own = self.0.env.node_id;
        let as_leaf = self.tree().filter(|tree| tree.delegate(own) != own);
        as_leaf.map_or(period, |tree| tree.stretch(period))
    }

    /// Asks one node, possibly this one, and waits for at most `timeout`.
    pub async fn ask(
        &self,
        node: NodeId,
        name: &str,
        argument: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ReportError> {
        let env = &self.0.env;
        let request = ReportRequest { name: name.to_owned(), argument };
        let response = if node == env.node_id {
            env.clock.timeout(timeout, self.serve(request)).await
        } else {
            let request = RpcRequest { body: Some(RequestBody::Report(request)) };
            env.clock.timeout(timeout, env.transport.call(node, request)).await.and_then(Result::ok)
        };
        match response.and_then(|response| response.body) {
            Some(ResponseBody::Payload(report)) => Ok(report),
            Some(ResponseBody::Refused(refusal)) => Err(ReportError::Failed(refusal.message)),
            _ => Err(ReportError::Unreachable),
        }
    }

    /// Asks all of [`Reports::nodes`] concurrently, and waits for at most `timeout`.
    pub async fn ask_all(
        &self,
        name: &str,
        argument: Bytes,
        timeout: Duration,
    ) -> Vec<(NodeId, Result<Bytes, ReportError>)> {
        let nodes = self.nodes();
        let mut calls = Vec::new();
        for &node in &nodes {
            calls.push(self.ask(node, name, argument.clone(), timeout));
        }
        let answers = join_all(calls).await;
        nodes.into_iter().zip(answers).collect()
    }

    /// Runs the local handler for a request.
    pub fn serve(&self, request: ReportRequest) -> BoxFuture<'static, RpcResponse> {
        let ReportRequest { name, argument } = request;
        let handlers = self.0.handlers.lock().expect("lock poisoned");
        let handler = handlers.get(name.as_str()).cloned();
        Box::pin(async move {
            let report = match handler {
                Some(handler) => handler(argument).await,
                None => Err(format!("the node has no report named {name:?}")),
            };
            let report = report.and_then(|report| match report.len() > MAX_REPORT_BYTES {
                true => Err(format!("report {name:?} exceeds {MAX_REPORT_BYTES} bytes")),
                false => Ok(report),
            });
            let refusal = |message| {
                let reason = RangeErrorReason::Invalid as i32;
                ResponseBody::Refused(RangeError { reason, message, ..RangeError::default() })
            };
            RpcResponse { body: Some(report.map_or_else(refusal, ResponseBody::Payload)) }
        })
    }
}

/// Returns the nodes other than `own` that a store knows of and that have not been removed.
pub(crate) fn peers(store: &SharedRef, own: NodeId) -> BTreeSet<NodeId> {
    let nodes = store.nodes();
    let mut peers = store.supports().neighbours().clone();
    peers.extend(nodes.iter().map(NodeDescriptor::id));
    peers.retain(|id| is_peer(&nodes, own, *id));
    peers
}

fn is_peer(nodes: &Nodes, own: NodeId, id: NodeId) -> bool {
    id != own
        && nodes.get(id).is_none_or(|node| node.membership_status() != MembershipStatus::Removed)
}
