//! Evaluates the arguments of aggregates and window functions.

use arrow_array::Array;
use arrow_array::cast::AsArray;
use sql_plan::AggregateCall;
use sql_values::error::{SqlError, SqlResult};

use super::parts::Parts;
use crate::batch::Batch;
use crate::context::Run;
use crate::row::Row;

/// Calls `take` for each row that passes the call's FILTER, with the row's index and its arguments
/// followed by its sort keys. Arguments are not evaluated for other rows.
pub(super) async fn each_row(
    call: &AggregateCall,
    batch: &Batch,
    run: &mut Run<'_>,
    take: &mut (dyn FnMut(usize, Row, &Run<'_>) -> SqlResult<()> + Send),
) -> SqlResult<()> {
    let mut batch = batch.clone();
    let mut rows: Option<Vec<usize>> = None;
    if let Some(filter) = &call.filter {
        let passes = run.eval_batch(filter, &batch).await?;
        let passes = passes.as_boolean_opt();
        let passes = passes.ok_or_else(|| SqlError::internal("filter is not a boolean"))?;
        let is_in = |row: &usize| passes.is_valid(*row) && passes.value(*row);
        rows = Some((0..batch.len()).filter(is_in).collect());
        let Some(rest) = batch.filter(passes)? else { return Ok(()) };
        batch = rest;
    }
    let number = |place: usize| rows.as_ref().map_or(place, |rows| rows[place]);
    let exprs = || call.args.iter().chain(call.order.iter().map(|order| &order.expr));
    if exprs().next().is_none() {
        // No arguments, as in count(*).
        return (0..batch.len()).try_for_each(|place| take(number(place), Row::new(), run));
    }
    let pool = run.shared.pool.clone();
    let scratch = pool.scratch();
    let mut parts = Parts::new();
    let mut done = 0;
    while let Some(part) = parts.next(&batch, done, exprs(), run).await? {
        for place in 0..part.rows.len() {
            take(number(done + place), part.values.row(place)?, run)?;
        }
        done += part.rows.len();
        pool.set_scratch(scratch);
    }
    Ok(())
}
