//! Selects the operator for a Join or an Apply.

use sql_plan::Node;
use sql_plan::node::{self, JoinMethod};
use sql_values::error::{SqlError, SqlResult};

use super::lookup_join::LookupJoin;
use super::merge_join::MergeJoin;
use super::{apply, join};
use crate::batch::Batch;
use crate::context::Run;

pub(crate) enum Join {
    Hash(Box<join::Join>),
    Merge(Box<MergeJoin>),
}

impl Join {
    pub(super) fn open(node: &node::Join) -> Self {
        match node.method {
            JoinMethod::Merge { left_is_unique } => {
                Join::Merge(Box::new(MergeJoin::open(node, left_is_unique)))
            }
            JoinMethod::BuildRight | JoinMethod::BuildLeft => {
                Join::Hash(Box::new(join::Join::open(node)))
            }
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Join,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        match self {
            Join::Hash(op) => op.next(node, run).await,
            Join::Merge(op) => op.next(node, run).await,
        }
    }
}

pub(crate) enum Apply {
    /// The choice depends on the statement's side effects, which `open` cannot see.
    Unopened,
    RowByRow(Box<apply::Apply>),
    Batched(Box<LookupJoin>),
}

impl Apply {
    pub(super) fn open(_: &node::Apply) -> Self {
        Apply::Unopened
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Apply,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if let Apply::Unopened = self {
            // Only a scan of its own finds the rows that a recheck has put in a table's place.
            let may_batch = |_: &&node::Scan| {
                run.shared.replaced.is_empty() && !run.shared.pace.reads_singly(&node.input)
            };
            *self = match node.batched_scan().filter(may_batch) {
                Some(scan) => Apply::Batched(Box::new(LookupJoin::open(node, scan))),
                None => Apply::RowByRow(Box::new(apply::Apply::open(node))),
            };
        }
        match (self, &*node.inner) {
            (Apply::RowByRow(op), _) => op.next(node, run).await,
            (Apply::Batched(op), Node::Scan(scan)) => Box::pin(op.next(node, scan, run)).await,
            _ => Err(SqlError::internal("operator does not match its plan node")),
        }
    }
}
