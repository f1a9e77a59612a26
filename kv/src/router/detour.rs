//! Detours: a lease holder that this node cannot reach is asked by way of a node that can.
//!
//! Where only the link between two nodes is broken, a lease holder keeps its majority and its lease. Without a detour the other
//! node's transactions would stand still with their intents written, alive by their heartbeats, and everybody else behind them.
//! CockroachDB proxies requests for the same reason, since 24.1.
//!
//! ```text
//!  gateway ──╳──▶ lease holder
//!     └─ Relay ─▶ another replica's node ─▶ lease holder, and the answer back as it is
//! ```
//!
//! - D1. A detour is taken only by a request that has certainly not left, and the next one only if it has certainly not arrived by
//!   this one: a request is executed once at most, as on the direct way.
//! - D2. Whose answer it is does not change: it is the lease holder's clock that a transaction has observed. Clocks are admitted
//!   and moved ahead at each hop.
//! - D3. A node is gone round only when it has been out of reach for [`DETOUR_AFTER`]. One that is dead has been given up by the
//!   others then, too, and they say so at once: a failover is not delayed, and no outcome becomes unknown on the way to it.
//! - D4. A relay is one hop. It is not relayed again, and it follows no redirect.
//! - D5. A gateway is served for as long as it reaches a replica's node that reaches the lease holder.
//!
//! Not done: only nodes with a replica of the range are asked to relay. Raft's messages take no detour: the replica behind the
//! broken link falls behind until that is mended.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::{Ask, Attempt, Router};
use crate::env::RpcError;
use crate::ids::NodeId;
use crate::mutant::Mutant;
use crate::rpc::{
    Refusal, RefusalReason, Relay, RequestBody, ResponseBody, RpcRequest, RpcResponse,
};
use crate::seam::Protocol;

/// See D3. Longer than the half second between a node's signs of life, by which two others differ in when they give it up.
const DETOUR_AFTER: Duration = Duration::from_millis(600);

impl<P: Protocol> Router<P> {
    /// An attempt at a node: directly, or by way of one of `nodes`.
    pub(super) async fn attempt_by_any_way(
        &self,
        node: NodeId,
        nodes: &[NodeId],
        ask: &Ask<P>,
        deadline: Duration,
    ) -> Attempt<P> {
        let direct = self.attempt(node, ask, deadline).await;
        if node == self.0.env.node_id {
            return direct;
        }
        if !matches!(direct, Attempt::NotSent) {
            self.state().out_of_reach.remove(&node);
            return direct;
        }
        let now = self.0.env.clock.monotonic();
        let since = *self.state().out_of_reach.entry(node).or_insert(now);
        if now < since + DETOUR_AFTER || self.0.env.mutation(Mutant::NoDetours) {
            return direct;
        }
        Box::pin(self.go_round(node, nodes, ask, deadline)).await
    }

    async fn go_round(
        &self,
        node: NodeId,
        nodes: &[NodeId],
        ask: &Ask<P>,
        deadline: Duration,
    ) -> Attempt<P> {
        let env = &self.0.env;
        let relay = Relay { node_id: node.0, request: Bytes::from(ask.request().encode_to_vec()) };
        for via in nodes.iter().filter(|via| ![node, env.node_id].contains(via)) {
            let request = RpcRequest { body: Some(RequestBody::Relay(relay.clone())) };
            let left = deadline.saturating_sub(env.clock.monotonic());
            let answer = env.clock.timeout(left, env.transport.call(*via, request)).await;
            match ask.attempt_of(answer.unwrap_or(Err(RpcError::Unknown)).and_then(relayed)) {
                Attempt::NotSent => {}
                attempt => return attempt,
            }
        }
        Attempt::NotSent
    }

    /// Passes another node's request on, and brings the answer back.
    pub(crate) async fn relay(&self, relay: Relay) -> Result<ResponseBody, Refusal> {
        let refusal = |reason: RefusalReason, message: String| Refusal {
            reason: reason as i32,
            message,
            ..Refusal::default()
        };
        let request = RpcRequest::decode(relay.request).ok();
        let request = request
            .filter(|request| !matches!(request.body, Some(RequestBody::Relay(_))))
            .ok_or_else(|| refusal(RefusalReason::Invalid, "nothing that is relayed".into()))?;
        match self.0.env.transport.call(NodeId(relay.node_id), request).await {
            Ok(response) => Ok(ResponseBody::Relayed(Bytes::from(response.encode_to_vec()))),
            Err(why @ RpcError::NotSent) => {
                Err(refusal(RefusalReason::Unavailable, why.to_string()))
            }
            Err(why @ RpcError::Unknown) => Err(refusal(RefusalReason::Unknown, why.to_string())),
        }
    }
}

/// What a relay's answer says of the call that it was to make (D1).
fn relayed(answer: RpcResponse) -> Result<RpcResponse, RpcError> {
    match answer.body {
        Some(ResponseBody::Relayed(response)) => {
            RpcResponse::decode(response).map_err(|_| RpcError::Unknown)
        }
        // It is invalid to a build that knows of no relays.
        Some(ResponseBody::Refused(refusal))
            if matches!(
                RefusalReason::try_from(refusal.reason),
                Ok(RefusalReason::Unavailable | RefusalReason::Invalid)
            ) =>
        {
            Err(RpcError::NotSent)
        }
        _ => Err(RpcError::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(reason: i32) -> RpcResponse {
        RpcResponse { body: Some(ResponseBody::Refused(Refusal { reason, ..Refusal::default() })) }
    }

    #[test]
    fn only_what_has_certainly_not_arrived_is_taken_for_not_sent() {
        assert_eq!(relayed(refused(RefusalReason::Unavailable as i32)), Err(RpcError::NotSent));
        assert_eq!(relayed(refused(RefusalReason::Invalid as i32)), Err(RpcError::NotSent));
        let damaged =
            RpcResponse { body: Some(ResponseBody::Relayed(Bytes::from_static(b"\xff"))) };
        let unknown = refused(RefusalReason::Unknown as i32);
        for answer in [unknown, refused(99), damaged, RpcResponse { body: None }] {
            assert_eq!(relayed(answer), Err(RpcError::Unknown));
        }
    }

    #[test]
    fn the_lease_holders_refusal_is_not_the_relays() {
        let holders = refused(RefusalReason::Invalid as i32);
        let body = Some(ResponseBody::Relayed(Bytes::from(holders.encode_to_vec())));
        assert_eq!(relayed(RpcResponse { body }), Ok(holders));
    }
}
