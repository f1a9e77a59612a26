//! The rows of a WITH query.

use sql_plan::node;
use sql_values::error::{SqlError, SqlResult};

use crate::batch::Batch;
use crate::context::{LazyCte, Run};

/// A cursor over the rows of a WITH query.
#[derive(Default)]
pub(crate) struct CteScan {
    block: usize,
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
        if run.shared.ctes.get(*index).is_some_and(|rows| rows.blocks() == self.block) {
            advance(*index, run).await?;
        }
        let rows = run.shared.ctes.get(*index);
        let rows = rows.ok_or_else(|| SqlError::internal("a WITH query is read before it ran"))?;
        rows.next(&mut self.block)?.map(|batch| batch.with_types(types)).transpose()
    }
}

/// Appends the next rows of a WITH query that runs on demand.
pub(crate) async fn advance(index: usize, run: &mut Run<'_>) -> SqlResult<()> {
    let Some(mut cte) = run.shared.lazy_ctes.remove(&index) else { return Ok(()) };
    if let Some(mut op) = cte.op.take() {
        let batch = op.next(&cte.node, run).await;
        let rows = &mut run.shared.ctes[index];
        if let Some(batch) = batch.transpose() {
            cte.failure = batch.and_then(|it| rows.push(it)).and_then(|()| rows.flush()).err();
            cte.op = cte.failure.is_none().then_some(op);
        }
    }
    let failure = cte.failure.clone();
    run.shared.lazy_ctes.insert(index, cte);
    failure.map_or(Ok(()), Err)
}

/// Completes the WITH queries that write on demand, whose readers may have stopped early.
pub(crate) async fn finish_writes(run: &mut Run<'_>) -> SqlResult<()> {
    let is_unfinished = |cte: &LazyCte| cte.op.is_some() && cte.node.is_modification();
    for index in 0..run.shared.ctes.len() {
        while run.shared.lazy_ctes.get(&index).is_some_and(is_unfinished) {
            Box::pin(advance(index, run)).await?;
        }
    }
    Ok(())
}
