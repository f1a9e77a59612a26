//! Runs a WITH query into a work table, and then the query that reads it.

use std::sync::Arc;

use sql_plan::node;
use sql_values::error::SqlResult;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::spill::Spool;

/// The state of a running [`node::ScopedWith`].
pub(crate) struct ScopedWith {
    body: Op,
    /// `None` until the WITH query has run.
    rows: Option<Arc<Spool>>,
}

impl ScopedWith {
    pub(super) fn open(node: &node::ScopedWith) -> Self {
        ScopedWith { body: Op::open(&node.body), rows: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::ScopedWith,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.rows.is_none() {
            let types = node.query.types();
            let mut rows = Spool::new(&types, &run.shared.pool);
            let mut query = Op::open(&node.query);
            while let Some(batch) = query.next(&node.query, run).await? {
                rows.push(batch.with_types(&types)?)?;
            }
            rows.flush()?;
            self.rows = Some(Arc::new(rows));
        }
        // Set on every call, because copies of this plan share the number and may be interleaved.
        run.shared.rounds.extend(self.rows.clone().map(|rows| (node.number, rows)));
        let batch = self.body.next(&node.body, run).await;
        run.shared.rounds.remove(&node.number);
        batch
    }
}
