//! Append: concatenates its inputs.
//!
//! An input starts only when its rows are wanted. Partitions in the gateway's region come first, so
//! a LIMIT, an EXISTS or a lookup by a global key can end without leaving the region.

mod remote;

use sql_plan::node;
use sql_values::error::SqlResult;

use self::remote::Remote;
use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::read::{self, Keys};

/// The state of a running Append.
#[derive(Default)]
pub(crate) struct Append {
    /// The remaining inputs in reverse order, set after partition pruning.
    left: Option<Vec<usize>>,
    present: Option<(usize, Op)>,
    /// In a lookup by a global key, the number of values whose row has not been found.
    missing: Option<usize>,
    remote: Remote,
}

impl Append {
    pub(super) fn open(_: &node::Append) -> Self {
        Self::default()
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Append,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let left = match &mut self.left {
            Some(left) => left,
            none => {
                let mut inputs = read::inputs(node, run).await?;
                if let Some(scan) = node.global_key().and_then(|_| node.scan(0)) {
                    let keys = Box::pin(read::keys(scan, read::index_of(scan)?, run)).await?;
                    // Lists with too many combinations become spans, which hold any number of rows.
                    let are_points = keys.iter().all(|key| matches!(key, Keys::Point(_)));
                    self.missing = are_points.then_some(keys.len());
                }
                inputs.reverse();
                self.remote = Remote::put_last(node, &mut inputs, self.missing, run);
                none.insert(inputs)
            }
        };
        while self.missing != Some(0) {
            let (at, mut op) = match self.present.take() {
                Some(present) => present,
                None => {
                    if self.remote.is_next(left) {
                        Box::pin(self.remote.search(node, left, self.missing, run)).await?;
                    }
                    let Some(at) = left.pop() else { break };
                    (at, Op::open(&node.inputs[at]))
                }
            };
            let batch = match self.remote.take(at) {
                Some(entries) => Box::pin(entries.start(&mut op, node, at, run)).await?,
                None => op.next(&node.inputs[at], run).await?,
            };
            if let Some(batch) = batch {
                self.present = Some((at, op));
                self.missing = self.missing.map(|count| count.saturating_sub(batch.len()));
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }
}
