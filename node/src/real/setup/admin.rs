//! Node administration requests, which any member can serve.

use std::net::SocketAddr;

use kv::clock::TimeSource;
use kv::range::nodes::Standing;
pub use kv::rpc::Obstacles;
use kv::rpc::{NodeStanding, NodeWish, NodesRequest};
pub use kv::shown::{Condition, NodeInfo};
use tonic::Status;

use super::client::nodes;
use crate::real::RealTime;

/// A failed request, with a message for the operator.
#[derive(Debug, thiserror::Error)]
#[error("the node at {address}: {message}")]
pub struct AdminError {
    address: SocketAddr,
    message: String,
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
pub async fn node_infos(address: SocketAddr) -> Result<Vec<NodeInfo>, AdminError> {
    let request = NodesRequest { with_reports: true, ..NodesRequest::default() };
    let answer = nodes(address, request).await.map_err(|why| said(address, &why))?;
    Ok(answer.infos(RealTime::new().wall_ms()))
}

/// Changes a node's status, through the node at `address`. Idempotent.
pub async fn change_node(address: SocketAddr, node: u64, to: Change) -> Result<(), AdminError> {
    let stand = |standing: Standing| {
        NodeWish::Stand(NodeStanding { node_id: node, standing: standing as i32 })
    };
    let wish = match to {
        Change::Leave => stand(Standing::Leaving),
        Change::Stay => stand(Standing::Member),
        Change::Remove => stand(Standing::Removed),
        Change::Drain => NodeWish::Drain(node),
    };
    let request = NodesRequest { wish: Some(wish), ..NodesRequest::default() };
    nodes(address, request).await.map(drop).map_err(|why| said(address, &why))
}

/// Checks whether stopping `node` would make a range unavailable.
pub async fn check_stop(address: SocketAddr, node: u64) -> Result<Obstacles, AdminError> {
    check(address, NodeWish::CheckStop(node)).await
}

/// Checks whether the replicas of `node` can be moved elsewhere.
pub async fn check_removal(address: SocketAddr, node: u64) -> Result<Obstacles, AdminError> {
    check(address, NodeWish::CheckRemoval(node)).await
}

async fn check(address: SocketAddr, wish: NodeWish) -> Result<Obstacles, AdminError> {
    let request = NodesRequest { wish: Some(wish), ..NodesRequest::default() };
    let answer = nodes(address, request).await.map_err(|why| said(address, &why))?;
    Ok(answer.obstacles.unwrap_or_else(|| Obstacles {
        warnings: vec![format!("the node at {address} runs an older build and cannot check this")],
        ..Obstacles::default()
    }))
}

fn said(address: SocketAddr, why: &Status) -> AdminError {
    AdminError { address, message: why.message().to_owned() }
}
