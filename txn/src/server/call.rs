//! Passes a statement call to the node's host (`coordinator::call`).

use std::sync::Weak;

use kv::api::Access;
use kv::ids::RangeId;
use kv::rpc::RangeError;

use super::ServerState;
use crate::api::{BatchResponse, CallReply, StatementCall};

pub(super) async fn serve(
    server: &ServerState,
    range: RangeId,
    call: StatementCall,
) -> Result<BatchResponse, RangeError> {
    // Any node could run the statement. A refusal only corrects the gateway's routes, so the check
    // does not count as load.
    let (span, ts) = ((&call.span.start[..], &call.span.end[..]), server.env.clock.now());
    drop(server.ranges.begin(range, &Access { is_passive: true, ..Access::read(span, ts) })?);
    let reply = match server.host.get().and_then(Weak::upgrade) {
        Some(host) => host.run(call).await,
        None => CallReply::default(),
    };
    Ok(BatchResponse { reply: Some(Box::new(reply)), ..BatchResponse::default() })
}
