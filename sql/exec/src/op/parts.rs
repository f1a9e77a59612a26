//! Evaluates expressions over a batch in parts, to bound memory use when results are large.
//!
//! A part that exceeds the statement's memory is retried with fewer rows, unless a call with side
//! effects has run. Such calls are therefore evaluated last. If there are several, or any
//! user-defined functions, rows are evaluated one by one up to a size limit.
//!
//! A part ends before a row with a [deferrable](is_deferrable) error, which the next call raises.

use sql_catalog::descriptor::TableId;
use sql_catalog::function::Body;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::heap_bytes;
use sql_values::types::{Datum, SqlType};

use super::parent_tenants;
use crate::batch::column::ColumnBuilder;
use crate::batch::{Batch, FULL_BYTES, MAX_ROWS};
use crate::context::{AHEAD_ROWS, Run};
use crate::eval::is_deferrable;

/// The factor by which a retried part shrinks.
const SHRINK: usize = 8;

/// The current part size, adapted to the size of the results.
pub(super) struct Parts {
    rows: usize,
    /// The error of the row that follows the last part.
    failure: Option<SqlError>,
}

/// A slice of a batch and its expression values.
pub(super) struct Part {
    pub(super) rows: Batch,
    /// A column for each expression.
    pub(super) values: Batch,
    /// Size of the values, still counted as scratch ([`sql_values::memory::Pool::scratch`]) on
    /// return.
    pub(super) bytes: usize,
}

impl Parts {
    pub(super) fn new() -> Self {
        Parts { rows: MAX_ROWS, failure: None }
    }

    /// Evaluates the part that starts at row `done`. Returns `None` at the end of the batch.
    pub(super) async fn next<'e>(
        &mut self,
        batch: &Batch,
        done: usize,
        exprs: impl Iterator<Item = &'e Expr> + Clone,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Part>> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        if done == 0
            && batch.len() > 1
            && let Some((key, table)) = exprs.clone().find_map(parent_tenants::source_of)
            && key.is_pure()
        {
            Box::pin(expect_parents(batch, (key, table), run)).await?;
        }
        let pool = run.shared.pool.clone();
        let before = pool.scratch();
        if run.shared.pace.evaluates_singly(exprs.clone()) {
            self.rows = 1;
            if done.is_multiple_of(AHEAD_ROWS) && run.shared.subprograms.is_some() {
                let all: Vec<&Expr> = exprs.clone().collect();
                Box::pin(run.run_ahead(&all, batch, done)).await?;
            }
        }
        loop {
            let Some(mut rows) = batch.slice(done, self.rows) else { return Ok(None) };
            let len = rows.len();
            let mut has_asked = false;
            match columns_of(&rows, exprs.clone(), run, &mut has_asked, &mut self.failure).await {
                Ok(values) => {
                    if values.len() < len {
                        let Some(part) = batch.slice(done, values.len()) else { return Ok(None) };
                        rows = part;
                    }
                    let bytes = pool
                        .scratch()
                        .checked_sub(before)
                        .ok_or_else(|| SqlError::internal("scratch memory accounting underflow"))?;
                    if bytes > FULL_BYTES {
                        self.rows = (len / 2).max(1);
                    } else if bytes < FULL_BYTES / 4 {
                        self.rows = (self.rows * 2).min(MAX_ROWS);
                    }
                    return Ok(Some(Part { rows, values, bytes }));
                }
                Err(error)
                    if len > 1
                        && !has_asked
                        && (error.state == SqlState::OUT_OF_MEMORY
                            || is_deferrable(&error, exprs.clone())) =>
                {
                    pool.set_scratch(before);
                    self.rows = (len / SHRINK).max(1);
                }
                Err(error) => return Err(error),
            }
        }
    }
}

async fn expect_parents(
    batch: &Batch,
    (key, table): (&Expr, TableId),
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let mut keys = Vec::with_capacity(batch.len());
    for at in 0..batch.len() {
        // An error recurs in its row's turn.
        keys.extend(run.eval(key, &batch.row(at)?).await.ok());
    }
    parent_tenants::expect(table, keys, run).await
}

/// Evaluates the expressions for a batch or a prefix of it. Sets `has_asked` before a call that may
/// have side effects.
async fn columns_of<'e>(
    batch: &Batch,
    exprs: impl Iterator<Item = &'e Expr> + Clone,
    run: &mut Run<'_>,
    has_asked: &mut bool,
    failure: &mut Option<SqlError>,
) -> SqlResult<Batch> {
    let asking = exprs.clone().filter(|expr| expr.asks_sequence()).count();
    // A user-defined function may return large values and must not run twice for a row.
    let is_written = |part: &Expr| matches!(part, Expr::Call { function, .. } if matches!(function.body, Body::UserFunction(_)));
    if asking > 1
        || run.shared.pace.evaluates_singly(exprs.clone())
        || exprs.clone().any(|expr| expr.any(&mut |part| is_written(part)))
    {
        *has_asked = true;
        return rows_of(batch, exprs, run, failure).await;
    }
    let types: Vec<SqlType> = exprs.clone().map(Expr::ty).collect();
    let mut columns = Vec::with_capacity(types.len());
    for expr in exprs.clone() {
        columns.push(match expr.asks_sequence() {
            true => None,
            false => Some(run.eval_batch(expr, batch).await?),
        });
    }
    for (expr, column) in exprs.zip(&mut columns).filter(|(_, column)| column.is_none()) {
        *has_asked = true;
        announce_nextval(expr, batch.len(), run);
        *column = Some(run.eval_batch(expr, batch).await?);
    }
    let columns = columns.into_iter().flatten().collect();
    Batch::of_columns(batch.len(), types, columns, 0, &run.shared.pool)
}

/// Lets the sequence of a possibly cast `nextval` call reserve the values of `rows` rows at once.
pub(crate) fn announce_nextval(mut expr: &Expr, rows: usize, run: &Run<'_>) {
    while let Expr::Call { function, args, .. } = expr
        && let [argument] = args.as_slice()
    {
        if let ("nextval", Expr::Const(Datum::Oid(id), _)) = (&*function.name, argument) {
            run.ctx.sequences.announce(TableId(*id), rows as u64);
        }
        expr = argument;
    }
}

/// Evaluates row by row up to a size limit, preserving call order (REQUEST-2).
async fn rows_of<'e>(
    batch: &Batch,
    exprs: impl Iterator<Item = &'e Expr>,
    run: &mut Run<'_>,
    failure: &mut Option<SqlError>,
) -> SqlResult<Batch> {
    let exprs: Vec<&Expr> = exprs.collect();
    let types: Vec<SqlType> = exprs.iter().map(|expr| expr.ty()).collect();
    let mut columns: Vec<_> = types.iter().map(|ty| ColumnBuilder::new(*ty)).collect();
    let mut count = 0_usize;
    let mut bytes = 0;
    'rows: while count < batch.len() && bytes <= FULL_BYTES {
        if count.is_multiple_of(AHEAD_ROWS) && run.shared.subprograms.is_some() {
            Box::pin(run.run_ahead(&exprs, batch, count)).await?;
        }
        let row = batch.row(count)?;
        for (expr, column) in exprs.iter().zip(&mut columns) {
            let before = run.shared.pool.scratch();
            let value = match run.eval(expr, &row).await {
                Err(error) if count > 0 && is_deferrable(&error, exprs.iter().copied()) => {
                    *failure = Some(error);
                    break 'rows;
                }
                value => value?,
            };
            run.shared.pool.set_scratch(before);
            run.ctx.eval.memory.add_scratch(heap_bytes(&value))?;
            bytes += heap_bytes(&value);
            column.push(&value)?;
        }
        count += 1;
    }
    // The first columns may have a value of the row that failed.
    let columns = columns.iter_mut().map(|column| column.finish().slice(0, count)).collect();
    Batch::of_columns(count, types, columns, 0, &run.shared.pool)
}
