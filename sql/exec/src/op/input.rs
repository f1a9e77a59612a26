//! Reading an input row by row.

use sql_plan::{Expr, Node};
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::memory::row_bytes;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::spill::Threshold;

/// A batch that ends with a larger row is freed before that row is processed.
const KEPT_ROW_BYTES: usize = 1 << 20;

/// An input and the batch of it that is being read.
pub(crate) struct Input {
    pub(super) op: Op,
    batch: Option<Batch>,
    at: usize,
    ended: bool,
    /// The scratch memory level before the first row. Restored before each following row.
    scratch: Option<usize>,
}

impl Input {
    pub(crate) fn new(node: &Node) -> Self {
        Input { op: Op::open(node), batch: None, at: 0, ended: false, scratch: None }
    }

    /// Returns the next row, or `None` at the end. Safe to call again after the end.
    pub(crate) async fn next(&mut self, node: &Node, run: &mut Run<'_>) -> SqlResult<Option<Row>> {
        let pool = &run.shared.pool;
        let scratch = *self.scratch.get_or_insert_with(|| pool.scratch());
        pool.set_scratch(scratch);
        run.ctx.eval.interrupt.spend(1)?;
        loop {
            if let Some(batch) = &self.batch
                && self.at < batch.len()
            {
                let row = batch.row(self.at)?;
                self.at += 1;
                // The row has copies of its values, which may be huge.
                if self.at == batch.len() && row_bytes(&row) > KEPT_ROW_BYTES {
                    self.batch = None;
                }
                return Ok(Some(row));
            }
            if self.ended {
                return Ok(None);
            }
            self.batch = self.op.next(node, run).await?;
            self.at = 0;
            self.ended = self.batch.is_none();
        }
    }

    /// Returns whether a row remains, without consuming it.
    pub(super) async fn has_row(&mut self, node: &Node, run: &mut Run<'_>) -> SqlResult<bool> {
        (self.batch, self.at) = (self.next_batch(node, false, run).await?, 0);
        self.ended = self.batch.is_none();
        Ok(!self.ended)
    }

    /// Returns up to `most` buffered rows, from the one that [`Input::next`] has just returned.
    pub(super) fn upcoming(&self, most: usize) -> Option<Batch> {
        self.batch.as_ref()?.slice(self.at.checked_sub(1)?, most)
    }

    /// Returns the rows of a whole batch from `at` on to the input.
    pub(super) fn put_back(&mut self, batch: Batch, at: usize) {
        self.batch = Some(batch);
        self.at = at;
    }

    /// Returns the next batch, or only its next row if `singly`.
    pub(crate) async fn next_batch(
        &mut self,
        node: &Node,
        singly: bool,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.ended {
            return Ok(None);
        }
        if !singly {
            return match self.batch.take().and_then(|batch| batch.slice(self.at, usize::MAX)) {
                None => self.op.next(node, run).await,
                rest => Ok(rest),
            };
        }
        if self.batch.as_ref().is_none_or(|batch| self.at == batch.len()) {
            (self.batch, self.at) = (self.op.next(node, run).await?, 0);
        }
        self.at += 1;
        Ok(self.batch.as_ref().and_then(|batch| batch.slice(self.at - 1, 1)))
    }
}

/// Returns the spill threshold of an operator that streams `input` and evaluates `exprs` for its
/// rows. Once it spills, it reads rows that its consumer may never request.
pub(super) fn streaming_threshold(input: &Node, exprs: &[Expr], run: &Run<'_>) -> Threshold {
    let locks = |node: &Node| match node {
        Node::Scan(scan) => scan.lock.is_some() || scan.looks.is_some(),
        _ => matches!(node, Node::LockRows(_) | Node::LockSources(_)),
    };
    let pace = run.shared.pace;
    match pace.reads_singly(input) || pace.evaluates_singly(exprs) || input.contains(&locks) {
        true => Threshold::Shortage,
        false => Threshold::WorkMem,
    }
}
