//! A transport that counts calls to other nodes ([`crate::regions::trips`]).

use std::sync::Arc;

use futures::future::BoxFuture;

use super::{Env, RpcError, Transport};
use crate::ids::NodeId;
use crate::regions::Regions;
use crate::regions::trips::{Trip, Trips};
use crate::rpc::{RaftMessage, RequestBody, ResponseBody, RpcRequest, RpcResponse};

struct Metered {
    inner: Arc<dyn Transport>,
    node: NodeId,
    regions: Regions,
}

impl Env {
    /// Makes the transport count round trips.
    #[must_use]
    pub fn metered(self) -> Env {
        let metered =
            Metered { inner: self.transport, node: self.node_id, regions: self.regions.clone() };
        Env { transport: Arc::new(metered), ..self }
    }
}

impl Transport for Metered {
    fn send_raft(&self, to: NodeId, messages: Vec<RaftMessage>) {
        self.inner.send_raft(to, messages);
    }

    fn call(
        &self,
        to: NodeId,
        request: RpcRequest,
    ) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        // The router counts batches, together with the trips of their servers.
        let is_batch = matches!(request.body, Some(RequestBody::Range(_)));
        let call = self.inner.call(to, request);
        if is_batch {
            return call;
        }
        let own = Trips::one(to != self.node, self.regions.is_remote(to));
        Box::pin(async move {
            // The trip belongs to the task that awaits the call, which need not have made it.
            let trip = Trip::begin();
            let answer = call.await;
            trip.end(match answer.as_ref().map(|answer| &answer.body) {
                Ok(Some(ResponseBody::Horizon(report))) => {
                    let further = u64::from(report.round_trips);
                    own.then(Trips { nodes: further, regions: further })
                }
                Err(RpcError::NotSent) => Trips::default(),
                _ => own,
            });
            answer
        })
    }
}
