//! The stored result of a hash join that has spilled.
//!
//! Each table that the join builds yields one run of rows with ascending numbers, so a merge
//! restores the order (JOIN-2). Columns that the consumer does not read are not stored.

use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sql_values::types::SqlType;

use crate::batch::{Batch, MAX_ROWS};
use crate::spill::Sorter;

pub(super) struct SpilledResult {
    runs: Sorter,
    /// The stored slots, in ascending order.
    slots: Vec<usize>,
    /// Supplies the other slots.
    nulls: Batch,
}

impl SpilledResult {
    /// Stores the slots in `read`, or all of them.
    pub(super) fn new(types: &[SqlType], read: Option<&[usize]>, pool: &Pool) -> SqlResult<Self> {
        let is_read = |slot: &usize| read.is_none_or(|read| read.contains(slot));
        let slots: Vec<_> = (0..types.len()).filter(is_read).collect();
        let stored: Vec<_> = slots.iter().map(|slot| types[*slot]).collect();
        let runs = Sorter::by_row_number(&stored, pool)?;
        Ok(SpilledResult { runs, slots, nulls: Batch::nulls(types, MAX_ROWS) })
    }

    /// Adds joined rows, each followed by its number, to the current run.
    pub(super) async fn push(&mut self, rows: Batch, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let mut stored = rows.project(0..0);
        for slot in self.slots.iter().copied().chain([self.nulls.types().len()]) {
            stored = stored.with_column(rows.types()[slot], rows.columns()[slot].clone());
        }
        self.runs.extend_run(stored, ctx).await
    }

    pub(super) fn end_run(&mut self) -> SqlResult<()> {
        self.runs.end_run()
    }

    pub(super) async fn next(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Option<Batch>> {
        let Some(stored) = self.runs.next(ctx).await? else { return Ok(None) };
        let mut rows = stored.project(0..0);
        for (slot, ty) in self.nulls.types().iter().enumerate() {
            let column = match self.slots.binary_search(&slot) {
                Ok(at) => stored.columns()[at].clone(),
                Err(_) => self.nulls.columns()[slot].slice(0, stored.len()),
            };
            rows = rows.with_column(*ty, column);
        }
        Ok(Some(rows))
    }
}
