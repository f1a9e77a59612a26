//! A simulated node's end of the network.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use kv::clock::Clock;
use kv::env::{RpcError, TaskScope, Transport};
use kv::ids::NodeId;
use kv::rpc::{RaftMessage, RpcRequest, RpcResponse};
use tokio::sync::oneshot;

use super::network::{Endpoint, SimNetwork, StartedCall};
use node::inbound::Inbound;
use node::liveness::MAX_SILENCE;

/// Latency of a refused connection. Nonzero, so that a tight retry loop cannot stall simulated
/// time.
const REFUSAL_DELAY: Duration = Duration::from_millis(1);

/// A node incarnation's transport on a [`SimNetwork`]. It stops working when the node crashes.
pub struct SimTransport {
    network: Arc<SimNetwork>,
    node: NodeId,
    endpoint: Arc<Endpoint>,
}

impl SimTransport {
    /// Connects a new life of `node`. It receives nothing before it [registers](Self::register).
    pub fn connect(
        network: &Arc<SimNetwork>,
        node: NodeId,
        clock: Clock,
        scope: Arc<dyn TaskScope>,
    ) -> Arc<Self> {
        let endpoint = network.begin_incarnation(node, clock, scope);
        Arc::new(SimTransport { network: network.clone(), node, endpoint })
    }

    /// From now on messages to the node go to `inbound`.
    pub fn register(&self, inbound: Arc<dyn Inbound>) {
        self.endpoint.slot.register(inbound);
    }

    /// How many messages were refused because of their sender's clock.
    pub fn clock_refused(&self) -> u64 {
        self.endpoint.gate.refused()
    }

    /// Serves a local request without the network, as in production.
    fn call_self(&self, request: RpcRequest) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        let Some(inbound) = self.endpoint.slot.get() else {
            return Box::pin(async { Err(RpcError::NotSent) });
        };
        let (scope, node) = (self.endpoint.scope.clone(), self.node);
        Box::pin(async move {
            let (sender, answer) = oneshot::channel();
            let serve = async move {
                // The caller may be gone.
                let _ = sender.send(inbound.serve(node, request).await);
            };
            scope.spawn("rpc.serve", Box::pin(serve));
            answer.await.map_err(|_| RpcError::Unknown)
        })
    }
}

impl Transport for SimTransport {
    fn send_raft(&self, to: NodeId, messages: Vec<RaftMessage>) {
        let clock = self.endpoint.gate.clock();
        self.network.send_raft(self.node, self.endpoint.life, to, clock, messages);
    }

    fn call(
        &self,
        to: NodeId,
        request: RpcRequest,
    ) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        if to == self.node {
            return self.call_self(request);
        }
        let (network, node) = (self.network.clone(), self.node);
        let (life, clock) = (self.endpoint.life, self.endpoint.gate.clock().clone());
        Box::pin(async move {
            let StartedCall { call, mut answer, alive } =
                match network.begin_call(node, life, to, &clock, request) {
                    Ok(begun) => begun,
                    Err(error) => {
                        clock.sleep(REFUSAL_DELAY).await;
                        return Err(error);
                    }
                };
            let end = EndCall { network, call };
            loop {
                let activity = pin!(alive.notified());
                let activity = select(&mut answer, activity);
                match clock.timeout(MAX_SILENCE, activity).await {
                    Some(Either::Left((result, _))) => {
                        return result.unwrap_or(Err(RpcError::Unknown));
                    }
                    Some(Either::Right(_)) => {}
                    None => {
                        end.network.mark_silent(node, to);
                        return Err(RpcError::Unknown);
                    }
                }
            }
        })
    }
}

/// Ends a call, however its future ends.
struct EndCall {
    network: Arc<SimNetwork>,
    call: u64,
}

impl Drop for EndCall {
    fn drop(&mut self) {
        self.network.end_call(self.call);
    }
}
