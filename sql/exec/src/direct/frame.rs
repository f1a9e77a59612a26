//! The state of one run of a short query.

use sql_plan::Expr;
use sql_rows::Row;
use sql_values::error::SqlError;
use sql_values::interrupt::Interrupt;
use sql_values::memory::heap_bytes;
use sql_values::types::Datum;
use txn::db::Txn;

use super::rows::RowList;
use crate::context::ExecContext;
use crate::eval::Evaluator;
use crate::lookup_cache::{LookupCache, ValueSet};

/// The bytes that a short query may read and compute in all. Any statement may hold as many without
/// charging the node (M3 of `sql_values::memory`), so a short query reserves none.
pub const MAX_SHORT_BYTES: usize = 256 << 10;
/// The most scans in one program.
pub(super) const MAX_SCANS: usize = 8;

/// The inputs of a short query.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    /// The values of `$1`, `$2`, ….
    pub params: &'a [Datum],
    /// Stops the statement.
    pub interrupt: &'a Interrupt,
    /// The context of functions. A query that only copies and compares values needs none.
    pub context: Option<&'a ExecContext<'a>>,
}

/// Why a short query has no result.
pub(super) enum Stop {
    /// The rows are too many or too large.
    Many,
    /// An expression has failed, for a row that the statement may not need.
    Unevaluated,
    /// The statement fails.
    Error(Box<SqlError>),
}

impl From<SqlError> for Stop {
    fn from(error: SqlError) -> Self {
        Stop::Error(Box::new(error))
    }
}

impl Stop {
    /// Classifies the error of a function. Only an interrupt does not depend on the row.
    pub(super) fn of_call(error: SqlError) -> Stop {
        if error.state.as_str().starts_with("57") { error.into() } else { Stop::Unevaluated }
    }
}

pub(super) type Step<T> = Result<T, Stop>;

pub(super) struct Frame<'a> {
    pub(super) txn: &'a mut Txn,
    pub(super) inputs: Inputs<'a>,
    /// The rows that [`Expr::Outer`] refers to, innermost last.
    pub(super) outer: Vec<Row>,
    /// For each scan, how often it has started and how many rows it has read.
    pub(super) counts: [(u64, u64); MAX_SCANS],
    bytes_left: usize,
    sets: LookupCache<ValueSet>,
}

impl<'a> Frame<'a> {
    /// Batches would not help a query on one row, so that row may have any size.
    pub(super) fn new(txn: &'a mut Txn, inputs: Inputs<'a>, is_point: bool) -> Self {
        let bytes_left = if is_point { usize::MAX } else { MAX_SHORT_BYTES };
        let (counts, sets) = (Default::default(), LookupCache::new());
        Frame { txn, inputs, outer: Vec::new(), counts, bytes_left, sets }
    }

    pub(super) fn charge(&mut self, bytes: usize) -> Step<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(Stop::Many)?;
        Ok(())
    }

    /// Counts work on `values` values, and fails if the statement was asked to stop.
    #[inline]
    pub(super) fn spend(&self, values: usize) -> Step<()> {
        Ok(self.inputs.interrupt.spend(u32::try_from(values).unwrap_or(u32::MAX))?)
    }

    /// Like [`Frame::spend`], and yields to other tasks if that is due.
    #[inline]
    pub(super) async fn step(&mut self, values: usize) -> Step<()> {
        self.spend(values)?;
        if self.inputs.interrupt.is_due() {
            Box::pin(self.inputs.interrupt.give_way()).await?;
        }
        Ok(())
    }

    pub(super) fn context(&self) -> Step<&'a ExecContext<'a>> {
        self.inputs.context.ok_or_else(|| SqlError::internal("a program has no context").into())
    }

    #[inline]
    pub(super) fn value(&mut self, expr: &Expr, row: &[Datum]) -> Step<Datum> {
        let leaf = match expr {
            Expr::Const(value, _) => Some(value),
            Expr::Slot(slot, _) => row.get(*slot),
            Expr::Param(at, _) => self.inputs.params.get(*at),
            Expr::Outer { level, slot, .. } => {
                self.outer.iter().rev().nth(*level).and_then(|row| row.get(*slot))
            }
            _ => return self.compute(expr, row),
        };
        leaf.cloned().ok_or(Stop::Unevaluated)
    }

    fn compute(&mut self, expr: &Expr, row: &[Datum]) -> Step<Datum> {
        let context = self.context()?;
        let mut evaluator = Evaluator::new(context, &self.outer);
        evaluator.sets = Some(&self.sets);
        let value = evaluator.value(expr, row).map_err(Stop::of_call)?;
        self.charge(heap_bytes(&value))?;
        Ok(value)
    }

    /// True iff a condition is true, neither false nor NULL.
    pub(super) fn holds(&mut self, condition: &Expr, row: &[Datum]) -> Step<bool> {
        let memory = self.inputs.context.map(|it| (it.eval.memory, it.eval.memory.scratch()));
        let value = self.value(condition, row)?;
        if let Some((memory, scratch)) = memory {
            memory.set_scratch(scratch);
        }
        Ok(matches!(value, Datum::Bool(true)))
    }

    /// Keeps the rows that satisfy a condition, and their `owners` if there are any.
    pub(super) async fn filter(
        &mut self,
        condition: &Expr,
        rows: &mut RowList,
        owners: &mut [usize],
    ) -> Step<()> {
        let mut kept = 0;
        for at in 0..rows.len() {
            self.step(1).await?;
            if self.holds(condition, rows.row(at))? {
                rows.move_up(at, kept);
                if !owners.is_empty() {
                    owners[kept] = owners[at];
                }
                kept += 1;
            }
        }
        rows.truncate(kept);
        Ok(())
    }

    /// Evaluates expressions over each row.
    pub(super) async fn project(&mut self, exprs: &[Expr], rows: &RowList) -> Step<RowList> {
        self.charge(rows.len() * exprs.len() * size_of::<Datum>())?;
        let mut out = RowList::with_capacity(exprs.len(), rows.len());
        for at in 0..rows.len() {
            self.step(exprs.len()).await?;
            let (row, values) = (rows.row(at), out.begin_row());
            for expr in exprs {
                values.push(self.value(expr, row)?);
            }
        }
        Ok(out)
    }

    /// Evaluates LIMIT or OFFSET. Returns `None` if it is absent or NULL.
    pub(super) fn bound(&mut self, expr: Option<&Expr>) -> Step<Option<usize>> {
        let Some(expr) = expr else { return Ok(None) };
        match self.value(expr, &[])? {
            Datum::Null => Ok(None),
            Datum::Int8(value) => value.try_into().map(Some).map_err(|_| Stop::Unevaluated),
            _ => Err(Stop::Unevaluated),
        }
    }
}
