//! The requests of `meridian node check`.

use kv::rpc::{CheckRequest, NodeOperation, NodesRequest};
pub use kv::rpc::{CheckResult, CheckScope, CheckStatus};
pub use kv::store::uncovered;
use tonic::Status;

use super::client::nodes;
use crate::real::pki::Connector;
use crate::real::rpc::Address;

/// Starts a check on `node`, or with `None` asks for its result, through the node at `address`.
pub async fn check_store(
    address: Address,
    node: u64,
    start: Option<CheckScope>,
    tls: Option<&Connector>,
) -> Result<CheckStatus, Status> {
    let operation = Some(NodeOperation::CheckStore(CheckRequest { node_id: node, start }));
    let answer = nodes(address, NodesRequest { operation, ..NodesRequest::default() }, tls).await?;
    let too_old = || Status::unimplemented("its release has no check: finish the upgrade");
    answer.check.map(|status| *status).ok_or_else(too_old)
}
