//! Vectorized expression evaluation.
//!
//! - EVAL-VECTOR-1. A kernel gives the same result as its scalar function, or declines the batch.
//! - EVAL-VECTOR-2. If anything fails or declines, the whole expression is re-evaluated row by row,
//!   which reports the first real error, if any. Volatile expressions are only evaluated row by
//!   row.
//! - EVAL-VECTOR-3. Each subexpression has a mask of the rows for which short-circuit evaluation
//!   would reach it. Its results for other rows are unspecified. Subexpressions without a kernel
//!   are evaluated row by row, for the rows in the mask only.
//!
//! An intermediate result has one value per row, or a single value that stands for all rows.

mod kernel;
mod operands;
mod physical;
#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, BooleanArray, UInt32Array};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Pool, heap_bytes};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use self::kernel::VectorKernel;
pub(crate) use self::kernel::comparison_of;
pub(crate) use self::physical::packed_bits;
use super::Evaluator;
use crate::batch::column::{self, ColumnBuilder};
use crate::batch::{Batch, FULL_BYTES, arrow_bug};
use crate::context::{AHEAD_ROWS, Run};
use crate::result_cache::{ResultCache, identity};

/// Rows that a kernel processes per work unit.
const VECTOR_ROWS: u32 = 64;
/// Smaller batches are faster row by row.
const MIN_ROWS: usize = 4;
/// Longer IN lists are faster with a hash table.
const MAX_COMPARED_ITEMS: usize = 16;

impl Run<'_> {
    /// Evaluates an expression for every row of a batch.
    pub(crate) async fn eval_batch(&mut self, expr: &Expr, batch: &Batch) -> SqlResult<ArrayRef> {
        self.eval_rows(expr, batch, None).await
    }

    /// Given a place for a `failure`, stores a [deferrable](is_deferrable) error there, and returns
    /// the values of the rows before it.
    pub(crate) async fn eval_rows(
        &mut self,
        expr: &Expr,
        batch: &Batch,
        failure: Option<&mut Option<SqlError>>,
    ) -> SqlResult<ArrayRef> {
        if let Expr::Slot(slot, _) = expr {
            return slot_of(batch, *slot);
        }
        if !self.ctx.routines.has_changed_settings() && !self.may_wait(expr) {
            let local = BTreeMap::new();
            let calls = BTreeMap::new();
            let answers = ResultCache::new(&self.shared.answers, &local, &calls);
            let sets = Some(&self.shared.value_sets);
            let evaluator = Evaluator { answers, sets, ..Evaluator::new(self.ctx, &self.outer) };
            match evaluator.eval_batch(expr, batch) {
                // The loop below finds the row.
                Err(error) if failure.is_some() && is_deferrable(&error, [expr]) => {}
                values => return values,
            }
        }
        let pool = self.shared.pool.clone();
        let mut made = ColumnMemory::new(&pool);
        let mut builder = ColumnBuilder::new(expr.ty());
        let slots = expr.slots();
        let mut row = vec![Datum::Null; batch.types().len()];
        for at in 0..batch.len() {
            if at.is_multiple_of(AHEAD_ROWS) && self.shared.subprograms.is_some() {
                Box::pin(self.run_ahead(&[expr], batch, at)).await?;
            }
            read_slots(batch, at, &slots, &mut row)?;
            let value = match self.eval(expr, &row).await {
                Ok(value) => value,
                Err(error) => match failure.filter(|_| at > 0 && is_deferrable(&error, [expr])) {
                    Some(failure) => {
                        *failure = Some(error);
                        break;
                    }
                    None => return Err(error),
                },
            };
            made.keep(&value)?;
            builder.push(&value)?;
        }
        Ok(builder.finish())
    }

    /// Like [`Expr::waits`], but ignores uncorrelated subqueries that have already run.
    fn may_wait(&self, expr: &Expr) -> bool {
        let mut waits = expr.asks_sequence();
        expr.look(&mut |part, depth| {
            if let (Expr::Subquery { kind, plan, .. }, 0) = (part, depth) {
                waits |= !self.shared.answers.contains_key(&identity(kind, plan));
            }
        });
        waits
    }

    /// The rows of a batch for which a condition is true.
    pub(crate) async fn select(
        &mut self,
        condition: &Expr,
        batch: Batch,
    ) -> SqlResult<Option<Batch>> {
        let keep = self.eval_batch(condition, &batch).await?;
        batch.filter(booleans(&keep)?)
    }

    /// Like [`Run::select`], but stops at a row whose error is [deferrable](is_deferrable). The caller
    /// raises that `failure` if it is asked for more rows.
    pub(crate) async fn select_until(
        &mut self,
        condition: &Expr,
        batch: Batch,
        failure: &mut Option<SqlError>,
    ) -> SqlResult<Option<Batch>> {
        let keep = self.eval_rows(condition, &batch, Some(failure)).await?;
        let before = if failure.is_some() { batch.slice(0, keep.len()) } else { Some(batch) };
        match before.map(|rows| rows.filter(booleans(&keep)?)).transpose()?.flatten() {
            None => failure.take().map_or(Ok(None), Err),
            rows => Ok(rows),
        }
    }
}

/// True if an error comes from the values of one row and leaves nothing to undo. It can then wait
/// until a consumer asks for that row, which a cursor or a LIMIT may never do.
pub(crate) fn is_deferrable<'e>(
    error: &SqlError,
    exprs: impl IntoIterator<Item = &'e Expr>,
) -> bool {
    // Cardinality, data, a domain's constraint, an SQL function, and PL/pgSQL.
    ["21", "22", "23", "2F", "P0"].iter().any(|class| error.state.as_str().starts_with(class))
        && !exprs.into_iter().any(Expr::has_effects)
}

/// Accounts for a column under construction as scratch memory, releasing each row's temporaries
/// (MEMORY-2).
struct ColumnMemory<'a> {
    pool: &'a Pool,
    before: usize,
    bytes: usize,
}

impl<'a> ColumnMemory<'a> {
    fn new(pool: &'a Pool) -> Self {
        ColumnMemory { pool, before: pool.scratch(), bytes: 0 }
    }

    /// Releases the row's temporaries and accounts for `value` before it is copied.
    fn keep(&mut self, value: &Datum) -> SqlResult<()> {
        let bytes = heap_bytes(value);
        self.pool.set_scratch(self.before + self.bytes);
        if bytes > 0 {
            self.pool.add_scratch(bytes)?;
            self.bytes += bytes;
        }
        Ok(())
    }
}

impl Evaluator<'_> {
    /// Evaluates an expression that need not wait for every row of a batch.
    pub(crate) fn eval_batch(&self, expr: &Expr, batch: &Batch) -> SqlResult<ArrayRef> {
        let pool = self.ctx.eval.memory;
        if batch.len() >= MIN_ROWS && !expr.is_volatile() {
            let scratch = pool.scratch();
            let all = BooleanBuffer::new_set(batch.len());
            let values = self.vector(expr, batch, &all);
            pool.set_scratch(scratch);
            if let Ok(values) = values.and_then(|values| spread(values, batch.len())) {
                pool.add_scratch(column::variable_bytes(&values))?;
                return Ok(values);
            }
        }
        self.eval_rows(expr, batch, None, pool.buffer_limit())
    }

    /// Evaluates a non-volatile expression for the rows in `mask`. May fail even where the row
    /// evaluator would not.
    fn vector(&self, expr: &Expr, batch: &Batch, mask: &BooleanBuffer) -> SqlResult<ArrayRef> {
        match expr {
            Expr::Slot(slot, _) => slot_of(batch, *slot),
            _ if mask.count_set_bits() == 0 => Ok(column::nulls(expr.ty(), 1)),
            _ => grow_stack(|| self.vector_here(expr, batch, mask)),
        }
    }

    fn vector_here(&self, expr: &Expr, batch: &Batch, mask: &BooleanBuffer) -> SqlResult<ArrayRef> {
        self.ctx.eval.interrupt.spend(1 + batch.len() as u32 / VECTOR_ROWS)?;
        let truth = |part: &Expr, mask: &BooleanBuffer| {
            spread(self.vector(part, batch, mask)?, batch.len())
        };
        match expr {
            Expr::Call { function, args, ty } if let Some(kernel) = VectorKernel::of(function) => {
                let args = args.iter().map(|arg| self.vector(arg, batch, mask));
                match kernel.apply(&args.collect::<SqlResult<Vec<_>>>()?, *ty, mask) {
                    Some(values) => Ok(values),
                    None if matches!(kernel, VectorKernel::Like { .. }) => {
                        self.eval_rows(expr, batch, Some(mask), FULL_BYTES)
                    }
                    None => Err(declined()),
                }
            }
            Expr::Cast { input, ty, .. } if is_relabeling(input.ty(), *ty) => {
                self.vector(input, batch, mask)
            }
            Expr::Not(input) => {
                let input = self.vector(input, batch, mask)?;
                let input = booleans(&input)?;
                Ok(Arc::new(BooleanArray::new(!input.values(), input.nulls().cloned())))
            }
            Expr::IsNull(input) => {
                let input = self.vector(input, batch, mask)?;
                let valid = input.logical_nulls();
                let nulls = valid.map_or(BooleanBuffer::new_unset(input.len()), |it| !it.inner());
                Ok(Arc::new(BooleanArray::new(nulls, None)))
            }
            Expr::And(parts) => connect(parts, true, mask, truth),
            Expr::Or(parts) => connect(parts, false, mask, truth),
            Expr::InList { input, list, equals }
                if list.len() <= MAX_COMPARED_ITEMS
                    && let Some(kernel) = VectorKernel::of(equals) =>
            {
                let input = self.vector(input, batch, mask)?;
                connect(list, false, mask, |item, mask| {
                    let args = [Arc::clone(&input), self.vector(item, batch, mask)?];
                    spread(
                        kernel.apply(&args, SqlType::Bool, mask).ok_or_else(declined)?,
                        mask.len(),
                    )
                })
            }
            Expr::Case { branches, otherwise, ty } => {
                let mut open = mask.clone();
                let mut choices = Vec::new();
                for (condition, result) in branches {
                    let chosen = &open & &rows_with(booleans(&truth(condition, &open)?)?, true);
                    open = &open ^ &chosen;
                    choices.push((self.vector(result, batch, &chosen)?, chosen));
                }
                if let Some(result) = otherwise {
                    choices.push((self.vector(result, batch, &open)?, open));
                }
                choose(choices, *ty, batch.len())
            }
            Expr::Coalesce(parts, ty) => {
                let mut open = mask.clone();
                let mut choices = Vec::new();
                for part in parts {
                    let values = spread(self.vector(part, batch, &open)?, batch.len())?;
                    let chosen = values.nulls().map_or(open.clone(), |nulls| &open & nulls.inner());
                    open = &open ^ &chosen;
                    choices.push((values, chosen));
                }
                choose(choices, *ty, batch.len())
            }
            _ if expr.slots().is_empty() => {
                let mut builder = ColumnBuilder::new(expr.ty());
                builder.push(&self.value(expr, &[])?)?;
                Ok(builder.finish())
            }
            // As in `1 - (embedding <=> $1::text::vector)`.
            Expr::Call { .. } if expr.any(&mut is_search_argument) && is_plain_call(expr) => {
                let mut call = expr.clone();
                self.compute_search_arguments(&mut call)?;
                self.eval_rows(&call, batch, Some(mask), 2 * FULL_BYTES)
            }
            _ => self.eval_rows(expr, batch, Some(mask), 2 * FULL_BYTES),
        }
    }

    /// Replaces the arguments that satisfy [`is_search_argument`] with their values.
    fn compute_search_arguments(&self, expr: &mut Expr) -> SqlResult<()> {
        if is_search_argument(expr) {
            *expr = Expr::Const(self.value(expr, &[])?, expr.ty());
        } else if let Expr::Call { args, .. } = expr {
            args.iter_mut().try_for_each(|arg| self.compute_search_arguments(arg))?;
        }
        Ok(())
    }

    /// Evaluates row by row, decoding only the referenced slots. Rows outside `mask` are left NULL.
    /// Fails if rows remain when the values exceed `max_bytes`: `op::parts` then uses fewer rows.
    fn eval_rows(
        &self,
        expr: &Expr,
        batch: &Batch,
        mask: Option<&BooleanBuffer>,
        max_bytes: usize,
    ) -> SqlResult<ArrayRef> {
        let slots = expr.slots();
        let mut row = vec![Datum::Null; batch.types().len()];
        let mut made = ColumnMemory::new(self.ctx.eval.memory);
        let mut builder = ColumnBuilder::new(expr.ty());
        for at in 0..batch.len() {
            if mask.is_some_and(|mask| !mask.value(at)) {
                builder.push(&Datum::Null)?;
                continue;
            }
            if made.bytes > max_bytes.min(i32::MAX as usize / 2) {
                return Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
                    .detail(format!("The values of one batch exceed {max_bytes} bytes.")));
            }
            read_slots(batch, at, &slots, &mut row)?;
            self.ctx.eval.interrupt.spend(1)?;
            let value = self.value(expr, &row)?;
            made.keep(&value)?;
            builder.push(&value)?;
        }
        Ok(builder.finish())
    }
}

/// Decodes some slots of a batch's row into their places in `row`.
#[inline]
fn read_slots(batch: &Batch, at: usize, slots: &[usize], row: &mut [Datum]) -> SqlResult<()> {
    for &slot in slots {
        let place = row.get_mut(slot).ok_or_else(|| SqlError::internal(format!("no slot {slot}")));
        *place? = batch.datum(slot, at)?;
    }
    Ok(())
}

/// True for a query or vector that is the same for all rows, such as `to_tsquery($1)`. Computing it
/// costs much more than comparing a row with it.
fn is_search_argument(expr: &Expr) -> bool {
    use SqlType::{HalfVec, SparseVec, TsQuery, Vector};
    matches!(expr, Expr::Call { .. } | Expr::Cast { .. })
        && matches!(expr.ty(), TsQuery | Vector(_) | HalfVec(_) | SparseVec(_))
        && expr.slots().is_empty()
}

/// True if a copy of the expression can be evaluated: no cache identifies a part by its address.
fn is_plain_call(expr: &Expr) -> bool {
    use Expr::{Array, Call, Cast, Coalesce, Const, Param, Slot};
    !expr.any(&mut |part| {
        !matches!(
            part,
            Array(..) | Call { .. } | Cast { .. } | Coalesce(..) | Const(..) | Param(..) | Slot(..)
        )
    })
}

/// True if a cast leaves every value unchanged.
fn is_relabeling(from: SqlType, to: SqlType) -> bool {
    matches!(
        (from, to),
        (
            SqlType::Text | SqlType::Varchar(_) | SqlType::Citext,
            SqlType::Text | SqlType::Varchar(None)
        ) | (SqlType::Char(_), SqlType::Char(None))
            | (SqlType::Numeric(_), SqlType::Numeric(None))
    )
}

/// Evaluates AND or OR. Each operand's mask has the rows that earlier ones left undecided.
fn connect(
    parts: &[Expr],
    is_and: bool,
    mask: &BooleanBuffer,
    evaluate: impl Fn(&Expr, &BooleanBuffer) -> SqlResult<ArrayRef>,
) -> SqlResult<ArrayRef> {
    let mut result = BooleanArray::new(if is_and { mask.clone() } else { !mask }, None);
    for part in parts {
        let open = !&rows_with(&result, !is_and);
        if open.count_set_bits() == 0 {
            break;
        }
        result = combine(&result, booleans(&evaluate(part, &open)?)?, is_and)?;
    }
    Ok(Arc::new(result))
}

/// Computes AND or OR in three-valued logic.
fn combine(left: &BooleanArray, right: &BooleanArray, is_and: bool) -> SqlResult<BooleanArray> {
    if left.len() != right.len() {
        return Err(SqlError::internal("operands of different lengths"));
    }
    let values =
        if is_and { left.values() & right.values() } else { left.values() | right.values() };
    // One operand decides the result with FALSE for AND, or with TRUE for OR.
    let valid = NullBuffer::union(left.nulls(), right.nulls()).map(|both| {
        let decided = &rows_with(left, !is_and) | &rows_with(right, !is_and);
        NullBuffer::new(both.inner() | &decided)
    });
    Ok(BooleanArray::new(values, valid))
}

/// Returns the mask of the rows that have the given truth value.
fn rows_with(values: &BooleanArray, value: bool) -> BooleanBuffer {
    let rows = if value { values.values().clone() } else { !values.values() };
    values.nulls().map(|nulls| &rows & nulls.inner()).unwrap_or(rows)
}

/// Takes each row's value from the choice whose mask has the row. Other rows are NULL.
fn choose(choices: Vec<(ArrayRef, BooleanBuffer)>, ty: SqlType, len: usize) -> SqlResult<ArrayRef> {
    let mut parts = vec![column::nulls(ty, 1)];
    let mut places = vec![(0, 0); len];
    for (values, rows) in choices.into_iter().filter(|(_, rows)| rows.count_set_bits() > 0) {
        check_broadcast(&values, len)?;
        let last = values.len() - 1;
        rows.set_indices().for_each(|row| places[row] = (parts.len(), row.min(last)));
        parts.push(values);
    }
    column::interleave(ty, &parts, &places)
}

/// Converts to an array of `len` values, broadcasting a single value.
fn spread(values: ArrayRef, len: usize) -> SqlResult<ArrayRef> {
    if values.len() == len {
        return Ok(values);
    }
    check_broadcast(&values, len)?;
    arrow_select::take::take(&values, &UInt32Array::from(vec![0; len]), None).map_err(arrow_bug)
}

/// Leaves copies of a long value to the row evaluator, which reserves memory for each.
fn check_broadcast(values: &ArrayRef, len: usize) -> SqlResult<()> {
    let is_large = values.len() < len && column::variable_bytes(values) * len > FULL_BYTES;
    if is_large { Err(declined()) } else { Ok(()) }
}

fn slot_of(batch: &Batch, slot: usize) -> SqlResult<ArrayRef> {
    batch.column(slot).cloned().ok_or_else(|| SqlError::internal(format!("no slot {slot}")))
}

fn booleans(array: &ArrayRef) -> SqlResult<&BooleanArray> {
    array.as_boolean_opt().ok_or_else(|| SqlError::internal("condition is not a boolean"))
}

fn declined() -> SqlError {
    SqlError::internal("a kernel declined its input")
}
