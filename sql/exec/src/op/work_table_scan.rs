//! Scans the working table of a recursive query.

use std::sync::Arc;

use sql_plan::node;
use sql_values::error::{SqlError, SqlResult};

use crate::batch::Batch;
use crate::context::Run;
use crate::spill::Spool;

/// A cursor over the previous iteration's rows.
#[derive(Default)]
pub(crate) struct WorkTableScan {
    rows: Option<Arc<Spool>>,
    block: usize,
}

impl WorkTableScan {
    pub(super) fn open(_: &node::WorkTableScan) -> Self {
        Self::default()
    }

    pub(super) async fn next(
        &mut self,
        node: &node::WorkTableScan,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.rows.is_none() {
            if !run.shared.rounds.contains_key(&node.number) {
                Box::pin(super::scoped_with::fill(node.number, run)).await?;
            }
            self.rows = run.shared.rounds.get(&node.number).map(Arc::clone);
        }
        let rows = self.rows.as_ref();
        let rows = rows.ok_or_else(|| SqlError::internal("working table is not available"))?;
        rows.next(&mut self.block)?.map(|batch| batch.with_types(&node.types)).transpose()
    }
}
