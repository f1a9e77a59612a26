//! The rows of a WITH query.

use std::sync::Arc;

use sql_plan::node;
use sql_values::error::{SqlError, SqlResult};

use crate::batch::{Batch, next_batch};
use crate::context::Run;

/// A cursor over the rows of a WITH query.
#[derive(Default)]
pub(crate) struct CteScan {
    at: usize,
}

impl CteScan {
    pub(super) fn open(_: &node::CteScan) -> Self {
        Self::default()
    }

    pub(super) async fn next(
        &mut self,
        node: &node::CteScan,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let node::CteScan { index, types, .. } = node;
        if run.shared.ctes.get(*index).is_some_and(|rows| rows.len() == self.at) {
            advance(*index, run).await?;
        }
        let rows = run.shared.ctes.get(*index).map(Arc::clone);
        let rows = rows.ok_or_else(|| SqlError::internal("a WITH query is read before it ran"))?;
        let batch = next_batch(types, &mut rows[self.at..].iter().cloned(), &run.shared.pool)?;
        self.at += batch.as_ref().map_or(0, Batch::len);
        Ok(batch)
    }
}

/// Appends the next rows of a WITH query that runs on demand.
async fn advance(index: usize, run: &mut Run<'_>) -> SqlResult<()> {
    let Some(mut cte) = run.shared.lazy_ctes.remove(&index) else { return Ok(()) };
    if let Some(mut op) = cte.op.take()
        && let Some(batch) = op.next(&cte.node, run).await?
    {
        for row in batch.rows()? {
            run.shared.ctes_held[index].grow_row(&row)?;
            Arc::make_mut(&mut run.shared.ctes[index]).push(row);
        }
        cte.op = Some(op);
    }
    run.shared.lazy_ctes.insert(index, cte);
    Ok(())
}
