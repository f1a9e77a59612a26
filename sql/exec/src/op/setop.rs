//! INTERSECT and EXCEPT, with and without ALL. Output follows the order of the left input.

use sql_plan::node;
use sql_values::error::SqlResult;

use super::Op;
use super::input::streaming_threshold;
use crate::batch::Batch;
use crate::context::Run;
use crate::spill::{KeyFilter, Rule};

/// Reads the right input to the end, then the left.
pub(crate) struct SetOp {
    /// `None` after its last row.
    left: Option<Op>,
    filter: Option<KeyFilter>,
}

impl SetOp {
    pub(super) fn open(node: &node::SetOp) -> Self {
        SetOp { left: Some(Op::open(&node.left)), filter: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::SetOp,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let filter = match &mut self.filter {
            Some(filter) => filter,
            none => {
                let rule = Rule { except: node.except, all: node.all };
                let types = node.left.types();
                let key = 0..types.len();
                let threshold = streaming_threshold(&node.left, &[], run);
                let filter =
                    none.insert(KeyFilter::new(rule, types, key, threshold, &run.shared.pool)?);
                let mut right = Op::open(&node.right);
                while let Some(batch) = right.next(&node.right, run).await? {
                    filter.push_right(batch, &run.ctx.eval).await?;
                }
                filter
            }
        };
        while let Some(left) = &mut self.left
            && let Some(batch) = left.next(&node.left, run).await?
        {
            if let Some(kept) = filter.push(batch, &run.ctx.eval).await? {
                return Ok(Some(kept));
            }
        }
        self.left = None;
        filter.drain(&run.ctx.eval).await
    }
}
