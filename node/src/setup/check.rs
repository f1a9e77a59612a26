//! The requests of `meridian node check`.

use std::collections::BTreeSet;

use kv::range::bootstrap::{DATA_PREFIX, SYSTEM_PREFIX};
use kv::rpc::{CheckRequest, KeySpan, NodeOperation, NodesRequest};
pub use kv::rpc::{CheckResult, CheckScope, CheckStatus};
pub use kv::store::uncovered;
use sql::catalog::salvage::SalvagedCatalog;
use tonic::Status;
use txn::db::TxnOptions;

use super::client::nodes;
use crate::node::Node;
use crate::pki::Connector;
use crate::rpc::Address;

/// System keys that are read at a time.
const PAGE_KEYS: usize = 1_000;
const RECOVER: &str = "run \"meridian recover --allow-missing-data --best-effort\"";

/// Starts a check on `node`, or with `None` asks for its result, through the node at `address`.
pub async fn check_store(
    address: Address,
    node: u64,
    start: Option<CheckScope>,
    tls: Option<&Connector>,
) -> Result<CheckStatus, Status> {
    let operation = Some(NodeOperation::CheckStore(CheckRequest { node_id: node, start }));
    let answer = nodes(address, NodesRequest { operation, ..NodesRequest::default() }, tls).await?;
    answer.check.map(|status| *status).ok_or_else(super::admin::incomplete)
}

/// Returns the spans whose loss a request accepts.
pub(super) fn accepted_by(request: &NodesRequest) -> &[KeySpan] {
    match &request.operation {
        Some(NodeOperation::CheckStore(CheckRequest { start: Some(scope), .. })) => &scope.accepted,
        _ => &[],
    }
}

/// Refuses to accept a loss in the catalog or in a table, whose reads would then be wrong.
pub(super) async fn refuse_if_used(node: &Node, lost: &[KeySpan]) -> Result<(), Status> {
    if lost.iter().any(|span| span.start.first() < Some(&DATA_PREFIX)) {
        return Err(Status::failed_precondition(format!("the catalog is damaged: {RECOVER}")));
    }
    let catalog = read_catalog(node).await;
    let catalog =
        catalog.map_err(|why| Status::unavailable(format!("cannot read the catalog: {why}")))?;
    let tables = lost.iter().flat_map(|span| catalog.tables_in(&span.into()));
    let tables = Vec::from_iter(tables.collect::<BTreeSet<_>>()).join(", ");
    match tables.is_empty() {
        true => Ok(()),
        false => Err(Status::failed_precondition(format!(
            "the lost keys belong to {tables}: drop each first, or {RECOVER}"
        ))),
    }
}

async fn read_catalog(node: &Node) -> Result<SalvagedCatalog, String> {
    let mut catalog = SalvagedCatalog::default();
    let mut txn = node.db().begin(TxnOptions::default());
    let mut rest = sql::row::prefix_span(&[SYSTEM_PREFIX]);
    loop {
        let page = txn.scan(rest.start, rest.end.clone(), PAGE_KEYS).await;
        let page = page.map_err(|error| error.to_string())?;
        for row in &page {
            catalog
                .add(&row.key, Some(&row.value), &[], 0)
                .map_err(|error| error.message.clone())?;
        }
        match page.last() {
            Some(last) => rest.start = kv::keys::successor(&last.key),
            None => return Ok(catalog),
        }
    }
}
