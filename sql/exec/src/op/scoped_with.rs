//! Runs a query with a correlated WITH query, whose first reader fills its work table.

use std::sync::Arc;

use sql_plan::{Node, node};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::result_cache::address;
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
            let shared = &mut *run.shared;
            let query = shared.copies.entry(address(&node.query)).or_insert_with(|| {
                let copy = Arc::new(grow_stack(|| (*node.query).clone()));
                shared.profile.iter_mut().for_each(|it| it.note_copy(&copy, &node.query));
                copy
            });
            shared.unstarted.insert(node.number, (Arc::clone(query), run.outer.len()));
            // Rechecks know a locking scan by the address of the original.
            if node.query.contains(&crate::lineage::locks_rows) {
                self.rows = Some(all_rows(&node.query, run).await?);
            }
        }
        // Set on every call, because copies of this plan share the number and may be interleaved.
        run.shared.rounds.extend(self.rows.clone().map(|rows| (node.number, rows)));
        let batch = self.body.next(&node.body, run).await;
        self.rows = run.shared.rounds.remove(&node.number);
        batch
    }
}

/// Runs the WITH query of a work table that has no rows yet.
pub(super) async fn fill(number: usize, run: &mut Run<'_>) -> SqlResult<()> {
    let Some((query, depth)) = run.shared.unstarted.get(&number).cloned() else { return Ok(()) };
    // The reader may be in a subquery, whose outer rows the WITH query does not see.
    let inner = run.outer.split_off(depth.min(run.outer.len()));
    let rows = all_rows(&query, run).await;
    run.outer.extend(inner);
    run.shared.rounds.insert(number, rows?);
    Ok(())
}

async fn all_rows(query: &Node, run: &mut Run<'_>) -> SqlResult<Arc<Spool>> {
    let types = query.types();
    let mut op = Op::open(query);
    let mut rows = Spool::new(&types, &run.shared.pool);
    while let Some(batch) = op.next(query, run).await? {
        rows.push(batch.with_types(&types)?)?;
    }
    rows.flush()?;
    Ok(Arc::new(rows))
}
