//! A transport that counts calls to other regions ([`crate::regions::trips`]).

use std::sync::Arc;

use futures::future::BoxFuture;

use super::{Env, RpcError, Transport};
use crate::ids::NodeId;
use crate::regions::Regions;
use crate::regions::trips::Trip;
use crate::rpc::{RaftMessage, ResponseBody, RpcRequest, RpcResponse};

struct Metered {
    inner: Arc<dyn Transport>,
    regions: Regions,
}

impl Env {
    /// Makes the transport count cross-region round trips, if this node has a region.
    #[must_use]
    pub fn metered(self) -> Env {
        if self.regions.own().is_none() {
            return self;
        }
        let metered = Metered { inner: self.transport, regions: self.regions.clone() };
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
        let call = self.inner.call(to, request);
        if !self.regions.are_several() {
            return call;
        }
        let own = u64::from(self.regions.is_remote(to));
        Box::pin(async move {
            // The trip belongs to the task that awaits the call, which need not have made it.
            let trip = Trip::begin();
            let answer = call.await;
            trip.end(match answer.as_ref().map(|answer| &answer.body) {
                Ok(Some(ResponseBody::Horizon(report))) => own + u64::from(report.round_trips),
                Err(RpcError::NotSent) => 0,
                _ => own,
            });
            answer
        })
    }
}
