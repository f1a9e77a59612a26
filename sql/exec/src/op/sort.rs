//! ORDER BY: a stable sort, which keeps only the leading rows if it has a limit.

use arrow_schema::SortOptions;
use sql_plan::{Expr, SortKey, node};
use sql_values::error::SqlResult;

use super::Op;
use super::limit::bound;
use super::parts::Parts;
use crate::batch::Batch;
use crate::context::Run;
use crate::pushdown::Reduction;
use crate::spill::Sorter;

/// Reads its input to the end before its first row.
pub(crate) struct Sort {
    input: Op,
    /// The sorted rows, and the number of their slots that precede the computed keys.
    sorted: Option<(Sorter, usize)>,
}

impl Sort {
    pub(super) fn open(node: &node::Sort) -> Self {
        Sort { input: Op::open(&node.input), sorted: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Sort,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if node.keys.is_empty() {
            return self.input.next(&node.input, run).await;
        }
        let (sorter, width) = match &mut self.sorted {
            Some(sorted) => sorted,
            none => none.insert(Box::pin(read(&mut self.input, node, run)).await?),
        };
        Ok(sorter.next(&run.ctx.eval).await?.map(|batch| batch.truncate(*width)))
    }
}

async fn read(input: &mut Op, node: &node::Sort, run: &mut Run<'_>) -> SqlResult<(Sorter, usize)> {
    let limit = bound(node.limit.as_ref(), "LIMIT", run).await?;
    let limit = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    if let Some(reduction) = Reduction::top(&node.keys, limit) {
        input.offer_reduction(&node.input, reduction);
    }
    let mut types = node.input.types();
    let width = types.len();
    let (mut by, mut computed) = (Vec::new(), Vec::new());
    for key in &node.keys {
        match &key.expr {
            Expr::Slot(slot, ty) if types.get(*slot) == Some(ty) => by.push((*slot, options(key))),
            expr => {
                by.push((types.len(), options(key)));
                types.push(expr.ty());
                computed.push(expr);
            }
        }
    }
    let mut sorter = Sorter::new(&types, &by, limit, &run.shared.pool)?;
    let (mut parts, scratch) = (Parts::new(), run.shared.pool.scratch());
    while let Some(batch) = input.next(&node.input, run).await? {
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
