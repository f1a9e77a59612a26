//! Evaluates the arguments of aggregates and window functions.

use arrow_array::Array;
use arrow_array::cast::AsArray;
use sql_plan::{AggregateCall, Expr};
use sql_values::error::{SqlError, SqlResult};

use super::parts::Parts;
use crate::batch::Batch;
use crate::context::Run;

/// Evaluates a call's arguments and sort keys, only for the rows that pass its FILTER.
pub(super) struct Arguments<'c> {
    exprs: Vec<&'c Expr>,
    /// The rows that pass, and their positions in the input batch.
    batch: Option<Batch>,
    rows: Vec<usize>,
    parts: Parts,
    done: usize,
    scratch: usize,
}

impl<'c> Arguments<'c> {
    pub(super) async fn of(
        call: &'c AggregateCall,
        batch: &Batch,
        run: &mut Run<'_>,
    ) -> SqlResult<Self> {
        let scratch = run.shared.pool.scratch();
        let mut rows: Vec<usize> = (0..batch.len()).collect();
        let batch = match &call.filter {
            Some(filter) => {
                let passes = run.eval_batch(filter, batch).await?;
                let passes = passes.as_boolean_opt();
                let passes = passes.ok_or_else(|| SqlError::internal("filter is not a boolean"))?;
                rows.retain(|row| passes.is_valid(*row) && passes.value(*row));
                batch.clone().filter(passes)?
            }
            None => Some(batch.clone()),
        };
        let exprs = call.args.iter().chain(call.order.iter().map(|key| &key.expr)).collect();
        Ok(Arguments { exprs, batch, rows, parts: Parts::new(), done: 0, scratch })
    }

    /// Returns the positions of the next rows, and their arguments followed by their sort keys.
    pub(super) async fn next(&mut self, run: &mut Run<'_>) -> SqlResult<Option<(&[usize], Batch)>> {
        run.shared.pool.set_scratch(self.scratch);
        let (Some(batch), start) = (&self.batch, self.done) else { return Ok(None) };
        let part = self.parts.next(batch, start, self.exprs.iter().copied(), run).await?;
        let Some(part) = part else { return Ok(None) };
        self.done += part.rows.len();
        Ok(Some((&self.rows[start..self.done], part.values)))
    }
}
