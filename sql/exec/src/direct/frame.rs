//! The state of one pass over a query, and the evaluation of its expressions.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_plan::{Expr, Node};
use sql_rows::Row;
use sql_values::error::SqlError;
use sql_values::interrupt::Interrupt;
use sql_values::memory::heap_bytes;
use sql_values::types::Datum;
use txn::db::{SharedAdmission, TxnHandle, WithPolicy};

use super::compile::{MAX_SCANS, Note, Query};
use super::fetch::Fetches;
use super::rows::RowList;
use crate::access::{Access, AccessKey};
use crate::by_parent::Routes;
use crate::context::ExecContext;
use crate::eval::{self, Evaluator, unconditional_subqueries};
use crate::lookup_cache::{LookupCache, RowIndex, ValueSet};
use crate::result_cache::{ResultCache, SubqueryResult, address};
use crate::route::LastTenant;

/// The bytes that a short query may hold. Any statement may hold as many without
/// charging the node (MEMORY-3), so a short query reserves none.
pub const MAX_SHORT_BYTES: usize = 256 << 10;
/// The most work units of a pass, which cannot yield.
const MAX_WORK: usize = 12_000;

/// The inputs of a short query.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    /// The values of `$1`, `$2`, ….
    pub params: &'a [Datum],
    /// Stops the statement.
    pub interrupt: &'a Interrupt,
    /// The session's guess for the tenant of a row.
    pub tenant: &'a LastTenant,
    /// The foreign keys that lead a scan to its slots.
    pub routes: Option<&'a dyn Routes>,
    /// The context of functions. A query that only copies and compares values needs none.
    pub context: Option<&'a ExecContext<'a>>,
}

/// Why a pass has no result.
pub(super) enum Stop {
    /// It needs the results of reads that it has asked for (DIRECT-5).
    Blocked,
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

/// Takes a page of rows, and returns whether it wants more.
pub(super) type Sink<'s> = &'s mut dyn FnMut(RowList, &mut Frame<'_>) -> Step<bool>;

/// How many rows the consumer of a node needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    All,
    /// The first rows, up to this number.
    First(usize),
    /// Probably the first rows up to this number, and possibly more.
    About(usize),
}

impl Demand {
    pub(super) fn before_filter(self) -> Demand {
        if let Demand::First(rows) = self { Demand::About(rows) } else { self }
    }
}

/// Lets a loop continue past a blocked step, to find the reads of the later ones (DIRECT-5). What
/// it computes from then on is incomplete, so it must return through [`Waits::end`].
pub(super) struct Waits {
    is_whole: bool,
    is_blocked: bool,
}

impl Waits {
    /// Unless the loop `is_whole`, a blocked step may turn out to be the last one needed.
    pub(super) fn reading(is_whole: bool) -> Self {
        Waits { is_whole, is_blocked: false }
    }

    #[inline]
    pub(super) fn pass<T>(&mut self, step: Step<T>) -> Step<Option<T>> {
        let is_passed = self.is_whole && matches!(step, Err(Stop::Blocked));
        self.is_blocked |= is_passed;
        if is_passed { Ok(None) } else { step.map(Some) }
    }

    pub(super) fn end<T>(self, value: T) -> Step<T> {
        if self.is_blocked { Err(Stop::Blocked) } else { Ok(value) }
    }
}

pub(super) struct Frame<'a> {
    pub(super) query: &'a Query,
    top: &'a Node,
    pub(super) ctes: &'a [Arc<Node>],
    pub(super) txn: &'a mut TxnHandle,
    pub(super) inputs: Inputs<'a>,
    pub(super) fetches: &'a mut Fetches,
    /// The rows that [`Expr::Outer`] refers to, innermost last.
    pub(super) outer: Vec<Row>,
    /// The allocations of earlier outer rows.
    spare: Vec<Row>,
    /// The latest rows of the running recursions, with their numbers.
    pub(super) work_tables: Vec<(usize, RowList)>,
    /// The results of uncorrelated subqueries and nodes, by address.
    pub(super) answers: BTreeMap<usize, SubqueryResult>,
    pub(super) kept: BTreeMap<usize, RowList>,
    /// For each scan, how often it has started and how many rows it has read.
    counts: [(u32, u32); MAX_SCANS],
    /// The same for the further scans of partitions.
    more_counts: Vec<(u32, u32)>,
    /// For EXPLAIN ANALYZE, the address and the row count of each run of a node.
    pub(super) row_counts: Option<Vec<(usize, usize)>>,
    /// The statement's hashed system tables, if the query is a part of one.
    pub(super) row_indexes: Option<&'a LookupCache<RowIndex>>,
    pub(super) bytes_left: usize,
    work: usize,
    sets: LookupCache<ValueSet>,
}

impl<'a> Frame<'a> {
    pub(super) fn new(
        query: &'a Query,
        top: &'a Node,
        txn: &'a mut TxnHandle,
        inputs: Inputs<'a>,
        fetches: &'a mut Fetches,
    ) -> Self {
        Frame {
            query,
            top,
            ctes: &[],
            txn,
            inputs,
            fetches,
            outer: Vec::new(),
            spare: Vec::new(),
            work_tables: Vec::new(),
            answers: BTreeMap::new(),
            kept: BTreeMap::new(),
            counts: Default::default(),
            more_counts: vec![(0, 0); query.accesses.len().saturating_sub(MAX_SCANS)],
            row_counts: None,
            row_indexes: None,
            // Batches would not help a query on one row, so that row may have any size.
            bytes_left: if query.is_point { usize::MAX } else { MAX_SHORT_BYTES },
            work: 0,
            sets: LookupCache::new(),
        }
    }

    /// Runs the query. If that succeeds, passes the use of each index to `count`.
    pub(super) fn pass(
        &mut self,
        demand: Demand,
        count: &dyn Fn(AccessKey, Access),
    ) -> Step<RowList> {
        let memory = self.inputs.context.map(|it| (it.eval.memory, it.eval.memory.scratch()));
        let top = self.top;
        let admission = (!self.query.is_point).then(SharedAdmission::default);
        let rows = self.with_policy(admission).collect(top, demand);
        if let Some((memory, scratch)) = memory {
            memory.set_scratch(scratch);
        }
        if matches!(rows, Ok(_) | Err(Stop::Many)) {
            self.query.note_outcome(rows.is_err());
        }
        for (key, (scans, read)) in
            self.query.accesses.iter().zip(self.counts.iter().chain(&self.more_counts))
        {
            if rows.is_ok() && *scans > 0 {
                let scans = u64::from(*scans);
                let rows_read = u64::from(*read);
                count(*key, Access { scans, rows_read, ..Access::default() });
            }
        }
        rows
    }

    /// Returns how often a scan has started, and how many rows it has read.
    pub(super) fn counts_of(&mut self, scan: usize) -> &mut (u32, u32) {
        match scan.checked_sub(MAX_SCANS) {
            Some(further) => &mut self.more_counts[further],
            None => &mut self.counts[scan],
        }
    }

    pub(super) fn note(&self, node: &Node) -> Option<&'a Note> {
        let key = if std::ptr::eq(node, self.top) { 0 } else { address(node) };
        self.query.notes.iter().find(|(at, _)| *at == key).map(|(_, note)| note)
    }

    /// Runs steps that do not depend on each other.
    pub(super) fn each(
        &mut self,
        count: usize,
        mut step: impl FnMut(usize, &mut Self) -> Step<()>,
    ) -> Step<()> {
        let mut waits = Waits::reading(true);
        for at in 0..count {
            self.spend(1)?;
            waits.pass(step(at, self))?;
        }
        waits.end(())
    }

    pub(super) fn with_outer<T>(&mut self, row: &[Datum], run: impl FnOnce(&mut Self) -> T) -> T {
        let mut copy = self.spare.pop().unwrap_or_default();
        row.clone_into(&mut copy);
        self.outer.push(copy);
        let result = run(self);
        self.spare.extend(self.outer.pop());
        result
    }

    pub(super) fn charge_rows(&mut self, rows: usize, width: usize) -> Step<()> {
        self.charge(rows * width.max(1) * size_of::<Datum>())
    }

    pub(super) fn charge(&mut self, bytes: usize) -> Step<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(Stop::Many)?;
        Ok(())
    }

    /// Counts work on `rows` rows, and fails if the statement was asked to stop.
    #[inline]
    pub(super) fn spend(&mut self, rows: usize) -> Step<()> {
        self.work += rows;
        if self.work > MAX_WORK {
            return Err(Stop::Many);
        }
        Ok(self.inputs.interrupt.spend(rows as u32)?)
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
        let mut local = BTreeMap::new();
        let calls = BTreeMap::new();
        let scratch = context.eval.memory.scratch();
        let mut blocked = Vec::new();
        let mut answered = Ok(());
        if self.query.has_subqueries {
            // Their reads share a round, and the evaluation need not start over for them.
            unconditional_subqueries(expr, &mut |subquery| {
                if answered.is_ok() {
                    match self.answer(subquery, row, &mut local) {
                        Err(Stop::Blocked) => blocked.push(std::ptr::from_ref(subquery)),
                        done => answered = done,
                    }
                }
            });
        }
        answered?;
        loop {
            let mut evaluator = Evaluator::new(context, &self.outer);
            evaluator.sets = Some(&self.sets);
            evaluator.answers = ResultCache::new(&self.answers, &local, &calls);
            let value = evaluator.eval(expr, row);
            // The budget of a point query is unlimited, so the pool must bound its values.
            if !self.query.is_point {
                context.eval.memory.set_scratch(scratch);
            }
            match value {
                Ok(value) => return self.charge(heap_bytes(&value)).map(|()| value),
                Err(eval::Stop::Subquery(needed))
                    if blocked.contains(&std::ptr::from_ref(needed)) =>
                {
                    return Err(Stop::Blocked);
                }
                Err(eval::Stop::Subquery(needed)) => self.answer(needed, row, &mut local)?,
                Err(eval::Stop::Error(error)) => return Err(Stop::of_call(error)),
                Err(eval::Stop::Request(..)) => return Err(Stop::Unevaluated),
            }
        }
    }

    /// True iff a condition is true, neither false nor NULL.
    pub(super) fn holds(&mut self, condition: &Expr, row: &[Datum]) -> Step<bool> {
        Ok(matches!(self.value(condition, row)?, Datum::Bool(true)))
    }

    /// Keeps the rows that satisfy a condition.
    pub(super) fn filter(&mut self, condition: &Expr, rows: &mut RowList) -> Step<()> {
        let mut kept = 0;
        self.each(rows.len(), |at, frame| {
            if frame.holds(condition, rows.row(at))? {
                rows.move_up(at, kept);
                kept += 1;
            }
            Ok(())
        })?;
        rows.truncate(kept);
        Ok(())
    }

    /// Appends the values of expressions over `row`.
    pub(super) fn push<'e>(
        &mut self,
        exprs: impl Iterator<Item = &'e Expr>,
        row: &[Datum],
        out: &mut RowList,
    ) -> Step<()> {
        let values = out.begin_row();
        let mut waits = Waits::reading(true);
        for expr in exprs {
            values.push(waits.pass(self.value(expr, row))?.unwrap_or(Datum::Null));
        }
        waits.end(())
    }

    /// Evaluates expressions over each row.
    pub(super) fn project<'e>(
        &mut self,
        exprs: impl ExactSizeIterator<Item = &'e Expr> + Clone,
        rows: &RowList,
    ) -> Step<RowList> {
        self.charge(rows.len() * exprs.len() * size_of::<Datum>())?;
        let mut out = RowList::with_capacity(exprs.len(), rows.len());
        self.each(rows.len(), |at, frame| frame.push(exprs.clone(), rows.row(at), &mut out))?;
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

impl AsMut<TxnHandle> for Frame<'_> {
    fn as_mut(&mut self) -> &mut TxnHandle {
        self.txn
    }
}
