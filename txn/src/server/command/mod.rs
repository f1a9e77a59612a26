//! Request implementations. Each request kind has an entry in [`crate::api`]'s list and a file here
//! that declares its spans and evaluates it.
//!
//! `declare` validates all network input, and evaluation relies on that.

mod amend;
mod break_wait;
mod changes;
mod check_version;
mod collect_txn;
mod delete_span;
mod draw;
mod end_txn;
mod get;
mod heartbeat;
mod ingest;
mod process_scan;
mod push_txn;
mod put;
mod put_run;
mod query_txn;
mod query_writes;
mod recover;
mod refresh;
mod report_wait;
mod resolve;
mod scan;
mod show_locks;
mod stage;

pub(super) use changes::{answer as answer_changes, find as find_changes};
pub(super) use get::MAX_ANSWER_BYTES;
pub(super) use scan::rows_limit;

use super::evaluation::{Evaluation, Stop};
use super::plan::{Plan, check_txn};
use crate::api::{
    BatchRequest, Commit, MAX_ONE_PHASE_WRITES, RequestKind, Response, TxnMeta, Visit, Visitor,
};

/// The largest batch that a coordinator sends: a one-phase commit's writes and its `EndTxn`.
const MAX_REQUESTS: usize = MAX_ONE_PHASE_WRITES + 1;
/// Maximum span deletions per commit, sized for a table's indexes.
const MAX_DELETED_SPANS: usize = 64;

/// The implementation of a request kind.
trait Command {
    /// Validates the request and adds its spans to `plan`. Errors are human-readable.
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String>;

    /// Evaluates the request, recording its writes and in-memory effects.
    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop>;
}

/// The batch that a request is part of.
#[derive(Clone, Copy)]
struct BatchContext<'b> {
    /// The batch's transaction.
    txn: Option<&'b TxnMeta>,
    /// No request follows.
    is_last: bool,
}

impl<'b> BatchContext<'b> {
    /// The batch's transaction.
    fn txn(self) -> Result<&'b TxnMeta, String> {
        self.txn.ok_or_else(|| "request requires a transaction".to_owned())
    }

    /// Returns the batch's transaction and requires an anchor, as locks and writes do.
    fn anchored(self) -> Result<&'b TxnMeta, String> {
        let txn = self.txn()?;
        if txn.anchor.is_empty() { Err("no anchor key".to_owned()) } else { Ok(txn) }
    }
}

/// Validates a batch and collects its spans. Errors are human-readable.
pub(super) fn plan(request: &BatchRequest) -> Result<Plan, String> {
    if request.requests.is_empty() || request.requests.len() > MAX_REQUESTS {
        return Err(format!("invalid batch size: {} requests", request.requests.len()));
    }
    let txn = request.txn.as_ref();
    txn.map_or(Ok(()), check_txn)?;
    let mut plan = Plan::default();
    for (n, one) in request.requests.iter().enumerate() {
        let kind = one.kind.as_ref().ok_or("a request of an unknown kind")?;
        let batch = BatchContext { txn, is_last: n + 1 == request.requests.len() };
        kind.visit(Declare { plan: &mut plan, batch })?;
    }
    if request.is_joint {
        return Err("a joint batch must be a one-phase commit".into());
    }
    plan.check(request.requests.len())?;
    plan.finish();
    Ok(plan)
}

/// Like [`plan`], for a one-phase commit.
pub(super) fn plan_commit(commit: &Commit) -> Result<Plan, String> {
    let Commit { txn, writes, deletions, versions, restock, .. } = commit;
    let others = writes.len() + versions.len() + restock.len();
    if others >= MAX_REQUESTS {
        return Err(format!("invalid batch size: {others} requests"));
    }
    if deletions.len() > MAX_DELETED_SPANS
        || !deletions.is_empty() && (others > 0 || commit.is_joint)
    {
        return Err("too many span deletions, or not alone in a one-phase commit".into());
    }
    if restock.iter().any(|it| commit.position_of(&it.key).is_none()) {
        return Err("a stock without a write".into());
    }
    debug_assert!(writes.is_sorted_by(|a, b| a.key < b.key), "a key has one write");
    check_txn(txn)?;
    let mut plan = Plan::default();
    let batch = BatchContext { txn: Some(txn), is_last: false };
    plan.spans.reserve(others);
    deletions.iter().try_for_each(|it| plan.put(&it.span.start, &it.span.end))?;
    writes.iter().try_for_each(|put| put.declare(&mut plan, batch))?;
    versions.iter().try_for_each(|version| version.declare(&mut plan, batch))?;
    commit.receipt.iter().try_for_each(|it| plan.receipt(&it.anchor, &it.slot))?;
    plan.record(&txn.anchor, &txn.id, txn.min_ts, true)?;
    plan.finish();
    Ok(plan)
}

/// Evaluates a request.
pub(super) fn evaluate(
    kind: &RequestKind,
    evaluation: &mut Evaluation<'_>,
) -> Result<Response, Stop> {
    kind.visit(Evaluate { evaluation })
}

struct Declare<'p, 'b> {
    plan: &'p mut Plan,
    batch: BatchContext<'b>,
}

impl Visitor for Declare<'_, '_> {
    type Out = Result<(), String>;
}

impl<'r, C: Command> Visit<'r, C> for Declare<'_, '_> {
    fn visit(self, request: &'r C) -> Self::Out {
        request.declare(self.plan, self.batch)
    }
}

struct Evaluate<'e, 'a> {
    evaluation: &'e mut Evaluation<'a>,
}

impl Visitor for Evaluate<'_, '_> {
    type Out = Result<Response, Stop>;
}

impl<'r, C: Command> Visit<'r, C> for Evaluate<'_, '_> {
    fn visit(self, request: &'r C) -> Self::Out {
        request.evaluate(self.evaluation)
    }
}
