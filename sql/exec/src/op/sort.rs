//! ORDER BY: a stable sort, which keeps only the leading rows if it has a limit.

use arrow_schema::SortOptions;
use sql_plan::node::{self, SortMethod};
use sql_plan::{Expr, SortKey};
use sql_values::error::{SqlError, SqlResult};

use super::Op;
use super::limit::bound;
use super::ordered::{Chunks, FirstGroups, Merge};
use super::parts::Parts;
use crate::batch::Batch;
use crate::context::Run;
use crate::pushdown::Reduction;
use crate::spill::Sorter;

pub(crate) struct Sort {
    input: Input,
    /// What remains of the evaluated limit, or `usize::MAX`.
    limit: Option<usize>,
    /// The sorted rows of a chunk, and the number of their slots that precede the computed keys.
    sorted: Option<(Sorter, usize)>,
}

enum Input {
    Chunks(Chunks),
    Merge(Merge),
    Groups(FirstGroups),
}

impl Sort {
    pub(super) fn open(node: &node::Sort) -> Self {
        let input = match node.method {
            _ if node.merged().is_some() => Input::Merge(Merge::default()),
            SortMethod::Grouped => Input::Groups(FirstGroups::new(Op::open(&node.input))),
            _ => Input::Chunks(Chunks::new(Op::open(&node.input))),
        };
        Sort { input, limit: None, sorted: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Sort,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let limit = match self.limit {
            Some(limit) => limit,
            None => {
                let limit = bound(node.limit.as_ref(), "LIMIT", run).await?;
                *self
                    .limit
                    .insert(limit.and_then(|rows| rows.try_into().ok()).unwrap_or(usize::MAX))
            }
        };
        let chunks = match &mut self.input {
            Input::Chunks(chunks) => chunks,
            Input::Groups(groups) => return groups.next(node, limit, run).await,
            Input::Merge(merge) => {
                let append = node.merged().ok_or_else(|| SqlError::internal("nothing to merge"))?;
                return Box::pin(merge.next(node, append, run)).await;
            }
        };
        if node.keys.is_empty() {
            return chunks.next(&node.input, &[], run).await;
        }
        loop {
            if let Some((sorter, width)) = &mut self.sorted
                && let Some(batch) = sorter.next(&run.ctx.eval).await?
            {
                if limit != usize::MAX {
                    self.limit = Some(limit.saturating_sub(batch.len()));
                }
                return Ok(Some(batch.truncate(*width)));
            }
            // The limit may have cut the last chunk short, so no later chunk can follow it.
            let is_at_limit = self.sorted.take().is_some() && limit == 0;
            if is_at_limit || chunks.input.is_none() {
                chunks.input = None;
                return Ok(None);
            }
            self.sorted = Some(Box::pin(read(chunks, node, limit, run)).await?);
        }
    }
}

/// Sorts the next chunk.
async fn read(
    chunks: &mut Chunks,
    node: &node::Sort,
    limit: usize,
    run: &mut Run<'_>,
) -> SqlResult<(Sorter, usize)> {
    let ordered = if let SortMethod::Incremental(count) = node.method { count } else { 0 };
    if ordered == 0
        && let Some(input) = &mut chunks.input
        && let Some(reduction) = Reduction::top(&node.keys, limit)
    {
        input.offer_reduction(&node.input, reduction);
    }
    let mut types = node.input.types();
    let width = types.len();
    let mut by = Vec::new();
    let mut computed = Vec::new();
    for key in &node.keys {
        match &key.expr {
            Expr::Slot(slot, _) if types.get(*slot) == Some(&key.ty()) => {
                by.push((*slot, options(key)));
            }
            expr => {
                by.push((types.len(), options(key)));
                types.push(key.ty());
                computed.push(expr);
            }
        }
    }
    let mut sorter = Sorter::new(&types, &by, limit, &run.shared.pool)?;
    let mut parts = Parts::new();
    let scratch = run.shared.pool.scratch();
    while let Some(batch) = chunks.next(&node.input, &node.keys[..ordered], run).await? {
        if computed.is_empty() {
            sorter.push(batch, &run.ctx.eval).await?;
            continue;
        }
        let mut done = 0;
        while let Some(part) = parts.next(&batch, done, computed.iter().copied(), run).await? {
            done += part.rows.len();
            run.shared.pool.set_scratch(scratch);
            sorter.push(part.rows.zip(part.values), &run.ctx.eval).await?;
        }
    }
    Ok((sorter, width))
}

pub(super) fn options(key: &SortKey) -> SortOptions {
    SortOptions { descending: key.descending, nulls_first: key.nulls_first }
}
