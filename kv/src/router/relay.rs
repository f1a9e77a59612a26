//! Relays requests to an unreachable leaseholder through another node.
//!
//! If a single link fails, the leaseholder keeps its quorum and lease. Without relaying, the
//! cut-off gateway's transactions would stall while heartbeating, and their intents would block
//! others. CockroachDB has proxied requests for the same reason since 24.1.
//!
//! ```text
//!  gateway ──╳──▶ leaseholder
//!     └─ Relay ─▶ another replica's node ─▶ leaseholder (response returned unchanged)
//! ```
//!
//! - RELAY-1. A request is relayed only if all earlier attempts definitely did not arrive,
//!   preserving at-most-once execution.
//! - RELAY-2. The response and its observed timestamp belong to the leaseholder. Each hop checks
//!   and advances clocks.
//! - RELAY-3. Relaying starts only after [`DETOUR_AFTER`]. By then other nodes have also detected a
//!   dead node and refuse immediately, so failover is not delayed and no outcome becomes unknown.
//! - RELAY-4. A relay is one hop and follows no redirects.
//! - RELAY-5. A gateway is served while it can reach a replica's node that can reach the
//!   leaseholder.
//!
//! Limits: only nodes with a replica relay. Raft messages are not relayed, so the cut-off replica
//! lags until the link recovers.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::{Attempt, NodeRequest, Router};
use crate::api::Protocol;
use crate::env::RpcError;
use crate::ids::NodeId;
use crate::mutant::Mutant;
use crate::rpc::{
    RangeError, RangeErrorReason, Relay, RequestBody, ResponseBody, RpcRequest, RpcResponse,
};

/// Delay before relaying (RELAY-3). Exceeds the half-second heartbeat interval, by which nodes'
/// failure detection can differ.
const DETOUR_AFTER: Duration = Duration::from_millis(600);

impl<P: Protocol> Router<P> {
    /// An attempt at a node: directly, or by way of one of `nodes`.
    pub(super) async fn attempt_or_relay(
        &self,
        node: NodeId,
        nodes: &[NodeId],
        ask: &NodeRequest<P>,
        deadline: Duration,
    ) -> Attempt<P> {
        let direct = self.attempt(node, ask, deadline).await;
        if node == self.0.env.node_id {
            return direct;
        }
        if !matches!(direct, Attempt::NotSent) {
            if self.state().out_of_reach.contains_key(&node) {
                self.state_mut().out_of_reach.remove(&node);
            }
            return direct;
        }
        let now = self.0.env.clock.monotonic();
        let renew = |(_, latest): &mut (Duration, Duration)| *latest = now;
        let since =
            self.state_mut().out_of_reach.entry(node).and_modify(renew).or_insert((now, now)).0;
        if now < since + DETOUR_AFTER || self.0.env.mutation(Mutant::NoDetours) {
            return direct;
        }
        Box::pin(self.attempt_via_relay(node, nodes, ask, deadline)).await
    }

    async fn attempt_via_relay(
        &self,
        node: NodeId,
        nodes: &[NodeId],
        ask: &NodeRequest<P>,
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
    pub(crate) async fn relay(&self, relay: Relay) -> Result<ResponseBody, RangeError> {
        let refusal = |reason: RangeErrorReason, message: String| RangeError {
            reason: reason as i32,
            message,
            ..RangeError::default()
        };
        let request = RpcRequest::decode(relay.request).ok();
        let request = request
            .filter(|request| !matches!(request.body, Some(RequestBody::Relay(_))))
            .ok_or_else(|| refusal(RangeErrorReason::Invalid, "invalid relay request".into()))?;
        match self.0.env.transport.call(NodeId(relay.node_id), request).await {
            Ok(response) => Ok(ResponseBody::Relayed(Bytes::from(response.encode_to_vec()))),
            Err(why @ RpcError::NotSent) => {
                Err(refusal(RangeErrorReason::Unavailable, why.to_string()))
            }
            Err(why @ RpcError::Unknown) => {
                Err(refusal(RangeErrorReason::Unknown, why.to_string()))
            }
        }
    }
}

/// Extracts the relayed call's outcome, distinguishing unsent from unknown (RELAY-1).
fn relayed(answer: RpcResponse) -> Result<RpcResponse, RpcError> {
    match answer.body {
        Some(ResponseBody::Relayed(response)) => {
            RpcResponse::decode(response).map_err(|_| RpcError::Unknown)
        }
        // A build without relay support answers `Invalid`.
        Some(ResponseBody::Refused(refusal))
            if matches!(
                RangeErrorReason::try_from(refusal.reason),
                Ok(RangeErrorReason::Unavailable | RangeErrorReason::Invalid)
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
        RpcResponse {
            body: Some(ResponseBody::Refused(RangeError { reason, ..RangeError::default() })),
        }
    }

    #[test]
    fn only_undelivered_requests_count_as_not_sent() {
        assert_eq!(relayed(refused(RangeErrorReason::Unavailable as i32)), Err(RpcError::NotSent));
        assert_eq!(relayed(refused(RangeErrorReason::Invalid as i32)), Err(RpcError::NotSent));
        let damaged =
            RpcResponse { body: Some(ResponseBody::Relayed(Bytes::from_static(b"\xff"))) };
        let unknown = refused(RangeErrorReason::Unknown as i32);
        for answer in [unknown, refused(99), damaged, RpcResponse { body: None }] {
            assert_eq!(relayed(answer), Err(RpcError::Unknown));
        }
    }

    #[test]
    fn leaseholder_errors_are_distinct_from_relay_errors() {
        let holders = refused(RangeErrorReason::Invalid as i32);
        let body = Some(ResponseBody::Relayed(Bytes::from(holders.encode_to_vec())));
        assert_eq!(relayed(RpcResponse { body }), Ok(holders));
    }
}
