//! Scans a system table or a sequence. All rows are generated at once, except for large objects.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::RelationKind;
use sql_plan::node;
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use sql_values::types::{Datum, SqlType};

use super::large_object_scan;
use crate::batch::{Batch, next_batch};
use crate::context::Run;
use crate::system_rows::{generate, positions, search};

/// Holds the generated rows.
#[derive(Default)]
pub(crate) struct VirtualScan {
    made: Option<(std::vec::IntoIter<Row>, Reservation)>,
    /// The unread keys of a large object catalog.
    stored: Option<Range<Bytes>>,
    /// The filter's error for the row that follows the last batch.
    failure: Option<SqlError>,
}

impl VirtualScan {
    pub(super) fn open(_: &node::VirtualScan) -> Self {
        Self::default()
    }

    pub(super) async fn next(
        &mut self,
        node: &node::VirtualScan,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.made.is_none() {
            self.stored = large_object_scan::span(node, run).await;
            let rows = if self.stored.is_some() { Vec::new() } else { rows_of(node, run).await? };
            self.keep(rows, run)?;
        }
        loop {
            let batch = self.next_made(node, run).await?;
            let rest = self.stored.as_mut().filter(|rest| batch.is_none() && !rest.is_empty());
            let Some(rest) = rest else { return Ok(batch) };
            let rows = Box::pin(large_object_scan::next_rows(node, rest, run)).await?;
            let positions = positions(node)?;
            self.keep(
                rows.iter().map(|row| pick(row, &positions)).collect::<SqlResult<_>>()?,
                run,
            )?;
        }
    }

    async fn next_made(
        &mut self,
        node: &node::VirtualScan,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        let types = node.types();
        let most = if run.shared.pace.evaluates_singly(&node.filter) { 1 } else { usize::MAX };
        while let Some(batch) = self.take(&types, most, run)? {
            run.step().await?;
            let batch = match &node.filter {
                Some(filter) => run.select_until(filter, batch, &mut self.failure).await?,
                None => Some(batch),
            };
            if batch.is_some() {
                return Ok(batch);
            }
        }
        Ok(None)
    }

    fn keep(&mut self, rows: Vec<Row>, run: &mut Run<'_>) -> SqlResult<()> {
        let mut held = run.shared.pool.reserve();
        rows.iter().try_for_each(|row| held.grow_row(row))?;
        self.made = Some((rows.into_iter(), held));
        Ok(())
    }

    fn take(&mut self, types: &[SqlType], most: usize, run: &Run<'_>) -> SqlResult<Option<Batch>> {
        match &mut self.made {
            Some((rows, _)) => next_batch(types, &mut rows.take(most), &run.shared.pool),
            None => Ok(None),
        }
    }
}

/// Returns the scan's columns of at least the rows that pass its filter.
async fn rows_of(node: &node::VirtualScan, run: &mut Run<'_>) -> SqlResult<Vec<Row>> {
    match node.table.kind {
        RelationKind::Sequence(_) => {
            let state = run.ctx.sequences.state(run.txn, node.table.id).await?;
            // PostgreSQL's log_cnt counts pre-logged values. Meridian has none.
            let row = [Datum::Int8(state.last_value), Datum::Int8(0), Datum::Bool(state.is_called)];
            Ok(vec![pick(&row, &positions(node)?)?])
        }
        RelationKind::View(_) => Err(SqlError::internal("cannot scan an unexpanded view")),
        RelationKind::Virtual | RelationKind::Table | RelationKind::MaterializedView(_) => {
            system_rows(node, run).await
        }
    }
}

async fn system_rows(node: &node::VirtualScan, run: &mut Run<'_>) -> SqlResult<Vec<Row>> {
    let mut equal = Vec::new();
    for (slot, expr) in node.equalities() {
        // The filter reports the error, if a row gets that far.
        let Ok(value) = run.eval(expr, &[]).await else { return generate(node, &[], run.ctx) };
        equal.push((slot, expr, value));
    }
    search(node, equal, &run.shared.row_indexes, run.ctx)
}

fn pick(row: &[Datum], positions: &[usize]) -> SqlResult<Row> {
    let row: Option<Row> = positions.iter().map(|at| row.get(*at).cloned()).collect();
    row.ok_or_else(|| SqlError::internal("a row of a system table lacks a column"))
}
