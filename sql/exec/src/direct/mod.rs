//! Direct execution: statements on a few rows run as compiled programs, without batches.
//!
//! A plan is compiled at its first execution and keeps its [`Program`], so every user of a cached
//! plan shares it.
//!
//! - D1. A query runs as a [`ShortQuery`] if it only scans indexes without locks, joins, filters,
//!   projects, sorts, aggregates and limits, and no expression waits or is volatile.
//! - D2. A short query holds its rows until it ends, and has no side effects. It can therefore give
//!   up at any point, and the plan then runs as if it had no program. It gives up if the rows turn
//!   out to be many, and if an expression fails, because other paths may not evaluate that row.
//! - D3. Any other plan runs as a [`chain()`] iff its shape guarantees at most one row: Filter and
//!   Project over a point scan or a one-row Values, optionally under INSERT, UPDATE or DELETE.
//!   Inner plans of an Apply also qualify, so per-row lookups build no batches.
//! - D4. Rows and their order are the same as with batches. All paths share the evaluator, the
//!   encoding of spans and the write code.

mod chain;
mod compile;
mod frame;
mod index_read;
mod join;
mod pipeline;
mod reduce;
mod reference_tables;
mod rows;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use sql_plan::{Effects, Node, Plan};
use sql_values::error::SqlResult;
use txn::db::Txn;

pub(crate) use self::chain::{chain, is_chain, rows, write_each};
use self::compile::Query;
use self::frame::{Frame, Stop};
pub use self::frame::{Inputs, MAX_SHORT_BYTES};
pub(crate) use self::index_read::MAX_ROWS as MAX_SHORT_ROWS;
use self::reference_tables::ReferenceTables;
pub use self::rows::RowList;
use crate::access::{Access, AccessKey};
use crate::authorized::Authorized;
use crate::batch_policy::BatchPolicy;
use crate::read::PointScan;

/// A query whose rows are always many is tried once in two to the power of this many executions.
const MAX_MISSES: u32 = 10;

/// What every execution of a plan would otherwise derive from it again.
pub(crate) struct Program {
    /// The root is a chain, or writes the row of one (D3).
    pub(crate) is_single_row: bool,
    /// That chain has no condition or subquery that could see the statement's snapshot.
    pub(crate) is_single_read: bool,
    /// No expression of that chain has a side effect.
    pub(crate) is_pure: bool,
    /// It assigns to a column that FOR KEY SHARE protects, or may delete under a weaker lock.
    pub(crate) assigns_keys: bool,
    /// Whether it may run as a row call. Only a cluster asks.
    pub(crate) fits_row_call: OnceLock<bool>,
    /// The scan of that chain.
    pub(crate) scan: Option<PointScan>,
    pub(crate) pace: BatchPolicy,
    pub(crate) reference_tables: ReferenceTables,
    query: Option<Query>,
    /// How often in a row the query has met many rows.
    misses: AtomicU32,
    /// The number of executions that will not try the query.
    skips: AtomicU32,
}

impl Program {
    pub(crate) fn of(plan: &Plan) -> &Program {
        plan.compiled.get_or_init(|| {
            let is_single_row = chain::is_direct(&plan.root);
            let reads_more =
                |node: &Node| matches!(node, Node::Filter(_)) || !node.subplans().is_empty();
            let query = Query::of(plan);
            let is_chain = is_single_row && query.is_none();
            Program {
                scan: is_chain.then(|| chain::resolve_scan(&plan.root)).flatten(),
                is_single_row,
                is_single_read: is_single_row && !plan.root.contains(&reads_more),
                is_pure: is_single_row && plan.root.effects() == Effects::None,
                assigns_keys: plan.ctes.iter().chain([&plan.root]).any(crate::write::assigns_keys),
                fits_row_call: OnceLock::new(),
                pace: BatchPolicy::of(plan),
                reference_tables: ReferenceTables::of(plan),
                query,
                misses: AtomicU32::new(0),
                skips: AtomicU32::new(0),
            }
        })
    }
}

/// One attempt to run a query as its program (D1).
pub struct ShortQuery<'p> {
    program: &'p Program,
    query: &'p Query,
}

impl<'p> ShortQuery<'p> {
    /// Returns `None` if the plan has no such program, or its last rows were many.
    pub fn of(Authorized(plan): Authorized<'p>) -> Option<Self> {
        let program = Program::of(plan);
        let query = program.query.as_ref().filter(|_| !plan.in_batches)?;
        // Concurrent executions may lose an update, which only moves the next attempt.
        if let Some(skips) = program.skips.load(Ordering::Relaxed).checked_sub(1) {
            program.skips.store(skips, Ordering::Relaxed);
            return None;
        }
        Some(ShortQuery { program, query })
    }

    /// True if a plan's program has not given up in its latest attempt because of many rows.
    pub fn suffices_for(plan: &Plan) -> bool {
        let program = Program::of(plan);
        program.query.is_some() && !plan.in_batches && program.misses.load(Ordering::Relaxed) == 0
    }

    /// True if it reads at most one row, by its key.
    pub fn is_point(&self) -> bool {
        self.query.is_point
    }

    /// True if it needs [`Inputs::context`].
    pub fn calls_functions(&self) -> bool {
        self.query.calls_functions
    }

    /// Returns the rows, and passes the use of each index to `count`. It may stop after `wanted`
    /// rows. Returns `None` if it gives up (D2).
    pub async fn run(
        self,
        txn: &mut Txn,
        inputs: Inputs<'_>,
        wanted: Option<usize>,
        count: &(dyn Fn(AccessKey, Access) + Sync),
    ) -> SqlResult<Option<RowList>> {
        let ShortQuery { program, query } = self;
        program.reference_tables.declare(txn);
        let mut frame = Frame::new(txn, inputs, query.is_point);
        let misses = program.misses.load(Ordering::Relaxed);
        match query.root.run(wanted, &mut frame).await {
            Ok(rows) => {
                if misses > 0 {
                    program.misses.store(0, Ordering::Relaxed);
                }
                for (key, (scans, rows_read)) in query.accesses.iter().zip(frame.counts) {
                    if scans > 0 {
                        count(*key, Access { scans, rows_read, ..Access::default() });
                    }
                }
                Ok(Some(rows))
            }
            Err(Stop::Many) => {
                program.misses.store((misses + 1).min(MAX_MISSES), Ordering::Relaxed);
                program.skips.store((1 << misses) - 1, Ordering::Relaxed);
                Ok(None)
            }
            Err(Stop::Unevaluated) => Ok(None),
            Err(Stop::Error(error)) => Err(*error),
        }
    }
}
