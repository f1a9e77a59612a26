//! Passes the steps of a client drain from an operator to the node that is drained.

use std::time::Duration;

use bytes::Bytes;
use kv::ids::NodeId;
use kv::report::{ReportError, Reports};
use prost::Message;
use serde_json::Value;
use tonic::Status;

use super::proto::DrainClientsRequest;
use crate::drain::{Progress, REPORT, Step};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The monitor's report of a node's state.
const SUMMARY: &str = "console.summary";

pub(super) async fn serve(
    reports: &Reports,
    request: DrainClientsRequest,
) -> Result<Progress, Status> {
    let node = NodeId(request.node_id);
    let step = Step::try_from(request.step)
        .map_err(|_| Status::failed_precondition("unknown step of a drain"))?;
    if !reports.nodes().contains(&node) {
        return Err(Status::failed_precondition(format!("{node} is not a member of the cluster")));
    }
    let progress = take(reports, node, step).await?;
    // The check follows the step, so that simultaneous drains cannot all pass it.
    if step == Step::Divert
        && !progress.was_draining
        && !request.force
        && !has_substitute(reports, node).await
    {
        take(reports, node, Step::Cancel).await?;
        return Err(Status::failed_precondition(format!(
            "no other node is ready for the clients of {node}. Try again later, or use --force"
        )));
    }
    Ok(progress)
}

async fn take(reports: &Reports, node: NodeId, step: Step) -> Result<Progress, Status> {
    match reports.ask(node, REPORT, Bytes::from(vec![step as u8]), TIMEOUT).await {
        Ok(answer) => Progress::decode(answer).map_err(|why| Status::internal(why.to_string())),
        Err(ReportError::Unreachable) => Err(Status::unavailable(format!("{node} did not answer"))),
        Err(ReportError::Failed(why)) => Err(Status::failed_precondition(why)),
    }
}

/// Returns whether another node is ready for clients. The only node of a cluster needs none.
async fn has_substitute(reports: &Reports, node: NodeId) -> bool {
    let mut others = reports.ask_all(SUMMARY, Bytes::new(), TIMEOUT).await;
    others.retain(|(other, _)| *other != node);
    let is_ready = |summary: &Bytes| {
        serde_json::from_slice::<Value>(summary).is_ok_and(|summary| summary["trouble"].is_null())
    };
    others.is_empty() || others.iter().any(|(_, answer)| answer.as_ref().is_ok_and(is_ready))
}
