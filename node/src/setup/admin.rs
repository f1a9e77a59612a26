//! Node administration requests, which any member can serve.

use std::time::Duration;

use kv::clock::TimeSource;
pub use kv::node_status::{Condition, NodeInfo};
use kv::range::nodes::MembershipStatus;
use kv::rpc::{MembershipChange, NodeOperation, NodesRequest};
pub use kv::rpc::{Obstacles, UpgradeStatus};
use tonic::Status;

use super::client::{
    diagnose, nodes, request_credentials, request_drain, request_isolation, request_token,
};
pub use super::proto::credentials_request::Revoke;
use super::proto::{CredentialsReply, CredentialsRequest, DiagnoseReply, DrainClientsRequest};
use crate::drain::{Progress, Step};
use crate::pki::Connector;
use crate::real::RealTime;
use crate::rpc::Address;

/// A failed request, with a message for the operator.
#[derive(Debug, thiserror::Error)]
#[error("the node at {address}: {message}")]
pub struct AdminError {
    address: Address,
    /// The cause, without the address.
    pub message: String,
}

/// A change that an operator wants of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Start decommissioning: move the node's replicas away.
    Leave,
    /// Cancel decommissioning.
    Stay,
    /// Remove the node permanently. It must have no replicas.
    Remove,
    /// Transfer the node's leases and accept none until restart.
    Drain,
}

/// Lists current and former nodes, through the node at `address`.
pub async fn node_infos(
    address: Address,
    tls: Option<&Connector>,
) -> Result<Vec<NodeInfo>, AdminError> {
    let request = NodesRequest { with_reports: true, ..NodesRequest::default() };
    let answer = nodes(address, request, tls).await.map_err(|why| rpc_error(address, &why))?;
    Ok(answer.infos(RealTime::new().wall_ms()))
}

/// Changes a node's status, through the node at `address`. Idempotent.
pub async fn change_node(
    address: Address,
    node: u64,
    to: Change,
    tls: Option<&Connector>,
) -> Result<(), AdminError> {
    let stand = |membership_status: MembershipStatus| {
        NodeOperation::Stand(MembershipChange {
            node_id: node,
            membership_status: membership_status as i32,
        })
    };
    let operation = match to {
        Change::Leave => stand(MembershipStatus::Leaving),
        Change::Stay => stand(MembershipStatus::Member),
        Change::Remove => stand(MembershipStatus::Removed),
        Change::Drain => NodeOperation::Drain(node),
    };
    let request = NodesRequest { operation: Some(operation), ..NodesRequest::default() };
    nodes(address, request, tls).await.map(drop).map_err(|why| rpc_error(address, &why))
}

/// Takes a step in moving the clients of `node` away, through the node at `address`. Without
/// `force`, a drain begins only if another node is ready for them.
pub async fn drain_clients(
    address: Address,
    node: u64,
    step: Step,
    force: bool,
    tls: Option<&Connector>,
) -> Result<Progress, AdminError> {
    let request = DrainClientsRequest { node_id: node, step: step as i32, force };
    request_drain(address, request, tls).await.map_err(|why| rpc_error(address, &why))
}

/// Asks the node at `address` for a join token that lasts `ttl`.
pub async fn create_token(
    address: Address,
    ttl: Duration,
    single_use: bool,
    tls: Option<&Connector>,
) -> Result<String, AdminError> {
    request_token(address, ttl, single_use, tls).await.map_err(|why| rpc_error(address, &why))
}

/// Revokes a credential if asked, and lists the tokens and the revoked certificates.
pub async fn credentials(
    address: Address,
    revoke: Option<Revoke>,
    tls: Option<&Connector>,
) -> Result<CredentialsReply, AdminError> {
    let request = CredentialsRequest { revoke };
    request_credentials(address, request, tls).await.map_err(|why| rpc_error(address, &why))
}

/// Gives a new cluster its default isolation level, and applies it on the node at `address`.
pub async fn set_isolation(
    address: Address,
    level: &str,
    tls: Option<&Connector>,
) -> Result<(), AdminError> {
    request_isolation(address, level, tls).await.map_err(|why| rpc_error(address, &why))
}

/// Lists the nodes, and fetches the debug bundle files of `node`, through the node at `address`.
pub async fn diagnostics(
    address: Address,
    node: Option<u64>,
    tls: Option<&Connector>,
) -> Result<DiagnoseReply, AdminError> {
    diagnose(address, node, tls).await.map_err(|why| rpc_error(address, &why))
}

/// Checks whether stopping `node` would make a range unavailable.
pub async fn check_stop(
    address: Address,
    node: u64,
    tls: Option<&Connector>,
) -> Result<Obstacles, AdminError> {
    check(address, NodeOperation::CheckStop(node), tls).await
}

/// Checks whether the replicas of `node` can be moved elsewhere.
pub async fn check_removal(
    address: Address,
    node: u64,
    tls: Option<&Connector>,
) -> Result<Obstacles, AdminError> {
    check(address, NodeOperation::CheckRemoval(node), tls).await
}

async fn check(
    address: Address,
    operation: NodeOperation,
    tls: Option<&Connector>,
) -> Result<Obstacles, AdminError> {
    let request = NodesRequest { operation: Some(operation), ..NodesRequest::default() };
    let answer = nodes(address, request, tls).await.map_err(|why| rpc_error(address, &why))?;
    answer.obstacles.ok_or_else(|| rpc_error(address, &incomplete()))
}

/// Asks every node for its versions, through the node at `address`.
pub async fn upgrade_status(
    address: Address,
    tls: Option<&Connector>,
) -> Result<UpgradeStatus, AdminError> {
    upgrade(address, NodeOperation::UpgradeStatus(()), tls).await
}

/// Activates the next cluster version, if there is one. An error names the nodes that prevent it.
pub async fn finalize_upgrade(
    address: Address,
    tls: Option<&Connector>,
) -> Result<UpgradeStatus, AdminError> {
    upgrade(address, NodeOperation::FinalizeUpgrade(()), tls).await
}

async fn upgrade(
    address: Address,
    operation: NodeOperation,
    tls: Option<&Connector>,
) -> Result<UpgradeStatus, AdminError> {
    let request = NodesRequest { operation: Some(operation), ..NodesRequest::default() };
    let answer = nodes(address, request, tls).await.map_err(|why| rpc_error(address, &why))?;
    answer.upgrade.ok_or_else(|| rpc_error(address, &incomplete()))
}

/// The error for an answer without the part that was asked for.
pub(super) fn incomplete() -> Status {
    Status::internal("the node's answer is incomplete")
}

fn rpc_error(address: Address, why: &Status) -> AdminError {
    AdminError { address, message: why.message().to_owned() }
}
