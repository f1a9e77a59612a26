//! Append: concatenates its inputs.

use sql_plan::node;
use sql_values::error::SqlResult;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::read;

/// The state of a running Append.
#[derive(Default)]
pub(crate) struct Append {
    /// The remaining inputs in reverse order, set after partition pruning.
    left: Option<Vec<usize>>,
    present: Option<(usize, Op)>,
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
                inputs.reverse();
                none.insert(inputs)
            }
        };
        loop {
            let (at, mut op) = match self.present.take() {
                Some(present) => present,
                None => {
                    let Some(at) = left.pop() else { return Ok(None) };
                    (at, Op::open(&node.inputs[at]))
                }
            };
            if let Some(batch) = op.next(&node.inputs[at], run).await? {
                self.present = Some((at, op));
                return Ok(Some(batch));
            }
        }
    }
}
