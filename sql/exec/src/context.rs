//! What an execution is given, and what it shares among its operators.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use sql_catalog::descriptor::sequence::SequenceState;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::function::{
    AdvisoryRequest, EvalContext, SequenceRequest, SettingChange, WrittenCall,
};
use sql_plan::Node;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation};
use sql_values::stack::GrowStack;
use sql_values::types::Datum;
use txn::db::Txn;

use crate::answer::Answer;
use crate::batch::Batch;
use crate::changes::{ChangeLog, Firing};
use crate::lookup_cache::{LookupCache, RowIndex, ValueSet};
use crate::materialized::Materialized;
use crate::pace::Pace;
use crate::pending::{Pending, Unwritten};
use crate::row::Row;

/// What a scan needs of a virtual table. The table may give more: the scan has its filter still.
#[derive(Debug, Default)]
pub struct Wanted {
    /// For each column whether it is read. Of others any value will do.
    pub reads: Vec<bool>,
    /// Values that columns must have, by the columns' names.
    pub equal: Vec<(String, Datum)>,
}

/// Where the rows of virtual tables come from.
pub trait VirtualTables: Send + Sync {
    /// The rows of a table that are wanted, with all its columns in the descriptor's order.
    fn rows(
        &self,
        table: &TableDescriptor,
        wanted: &Wanted,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Vec<Row>>;
}

/// There are no virtual tables.
pub struct NoVirtualTables;

impl VirtualTables for NoVirtualTables {
    fn rows(
        &self,
        table: &TableDescriptor,
        _: &Wanted,
        _: &EvalContext<'_>,
    ) -> SqlResult<Vec<Row>> {
        Err(SqlError::internal(format!("nobody knows the rows of {}", table.name)))
    }
}

/// Who knows where sequences stand. What is asked is answered outside of the statement's transaction, unless that has
/// changed the sequence itself.
pub trait Sequences: Send + Sync {
    /// Asks something of a sequence.
    fn ask<'f>(
        &'f self,
        txn: &'f mut Txn,
        request: SequenceRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>>;

    /// Where a sequence stands.
    fn state<'f>(
        &'f self,
        txn: &'f mut Txn,
        id: TableId,
    ) -> BoxFuture<'f, SqlResult<SequenceState>>;
}

/// There are no sequences.
pub struct NoSequences;

impl Sequences for NoSequences {
    fn ask<'f>(&'f self, _: &'f mut Txn, _: SequenceRequest) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async { Err(SqlError::internal("nobody knows any sequence")) })
    }

    fn state<'f>(&'f self, _: &'f mut Txn, _: TableId) -> BoxFuture<'f, SqlResult<SequenceState>> {
        Box::pin(async { Err(SqlError::internal("nobody knows any sequence")) })
    }
}

/// Who has the session's advisory locks.
pub trait AdvisoryLocks: Send + Sync {
    /// Asks for a lock, for the transaction or beside it, or gives one back.
    fn ask<'f>(
        &'f self,
        txn: &'f mut Txn,
        request: AdvisoryRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>>;
}

/// There are no advisory locks.
pub struct NoAdvisoryLocks;

impl AdvisoryLocks for NoAdvisoryLocks {
    fn ask<'f>(&'f self, _: &'f mut Txn, _: AdvisoryRequest) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async { Err(SqlError::internal("nobody has any advisory lock")) })
    }
}

/// Who runs functions that users wrote.
pub trait Routines: Send + Sync {
    /// What a call gives: one value, or any number of them from one that gives a set. Its statements run within the caller's, which
    /// sees nothing of what they write.
    fn call<'f>(
        &'f self,
        txn: &'f mut Txn,
        call: WrittenCall,
        unwritten: Option<&'f mut Unwritten>,
    ) -> BoxFuture<'f, SqlResult<Vec<Datum>>>;

    /// Validates and applies a call of `set_config`, and returns the new value.
    fn set_config<'f>(
        &'f self,
        _: &'f mut Txn,
        change: SettingChange,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        let text = format!("cannot set {} without a session", change.name);
        Box::pin(async { Err(SqlError::internal(text)) })
    }

    /// True if a call has changed a setting since the statement began.
    fn has_changed_settings(&self) -> bool {
        false
    }

    /// Calls `run` with `eval` updated to the current settings.
    fn with_current_settings(&self, eval: EvalContext<'_>, run: &mut dyn FnMut(EvalContext<'_>)) {
        run(eval);
    }

    /// Calls a trigger's function: the visible columns of the row that it gives, or none if it gives nothing. What the statement has
    /// not written yet comes along, for those of its statements that could tell.
    fn fire<'f>(
        &'f self,
        txn: &'f mut Txn,
        firing: Firing<'f>,
        unwritten: &'f mut Unwritten,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<Datum>>>>;
}

/// There are no such functions.
pub struct NoRoutines;

impl Routines for NoRoutines {
    fn call<'f>(
        &'f self,
        _: &'f mut Txn,
        call: WrittenCall,
        _: Option<&'f mut Unwritten>,
    ) -> BoxFuture<'f, SqlResult<Vec<Datum>>> {
        let text = format!("nobody runs {}", call.function.name);
        Box::pin(async { Err(SqlError::internal(text)) })
    }

    fn fire<'f>(
        &'f self,
        _: &'f mut Txn,
        firing: Firing<'f>,
        _: &'f mut Unwritten,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<Datum>>>> {
        let text = format!("nobody runs the trigger {}", firing.trigger.name);
        Box::pin(async { Err(SqlError::internal(text)) })
    }
}

/// What a statement is run with, apart from its plan and its transaction.
pub struct ExecContext<'a> {
    /// What functions may ask.
    pub eval: EvalContext<'a>,
    /// The values of `$1`, `$2`, …, of the plan's types.
    pub params: &'a [Datum],
    /// The rows of virtual tables.
    pub virtual_tables: &'a dyn VirtualTables,
    /// Where sequences stand.
    pub sequences: &'a dyn Sequences,
    /// The session's advisory locks.
    pub locks: &'a dyn AdvisoryLocks,
    /// Who runs functions that users wrote.
    pub routines: &'a dyn Routines,
    /// Takes note of what constraints are about that are checked when the statement is done.
    pub changes: &'a ChangeLog,
    /// The statement is a transaction by itself, which has not been begun anew yet, and will be if it cannot be serialized.
    pub may_repeat: bool,
}

/// A plan that is being run, as expressions see it that have it as a subquery: they know no operators.
pub(crate) trait Subplan: Send + Sync {
    /// The next rows; none at the end.
    fn next<'f>(
        &'f mut self,
        plan: &'f Node,
        run: &'f mut Run<'_>,
    ) -> GrowStack<'f, SqlResult<Option<Batch>>>;
}

/// Begins to run a plan.
pub(crate) type OpenSubplan = fn(&Node) -> Box<dyn Subplan>;

/// A WITH query that produces rows only when a reader requests them.
pub(crate) struct LazyCte {
    /// Boxed because cached subquery results are keyed by address.
    pub(crate) node: Box<Node>,
    /// None after the last row.
    pub(crate) op: Option<Box<dyn Subplan>>,
}

/// What outlives a call into an execution: a portal keeps it between fetches.
pub(crate) struct Shared {
    /// The statement's memory.
    pub(crate) pool: Pool,
    /// How subqueries are run.
    pub(crate) open: OpenSubplan,
    /// Rows of the WITH queries that have been run.
    pub(crate) ctes: Vec<Arc<Vec<Row>>>,
    /// For them.
    pub(crate) ctes_held: Vec<Reservation>,
    /// What the steps of recursive queries read, by their numbers.
    pub(crate) rounds: BTreeMap<usize, Arc<Vec<Row>>>,
    /// Values of subqueries that refer to nothing outside, by the address of their plan.
    pub(crate) answers: BTreeMap<usize, Answer>,
    /// Whether a subquery refers to something outside, by the address of its plan.
    pub(crate) correlated: BTreeMap<usize, bool>,
    /// Rows that are asked for again and again.
    pub(crate) materialized: Materialized,
    /// Hashed IN lists and arrays.
    pub(crate) value_sets: LookupCache<ValueSet>,
    /// System tables that are looked up for many outer rows.
    pub(crate) row_indexes: LookupCache<RowIndex>,
    /// Nothing is run by direct operators.
    pub(crate) in_batches: bool,
    /// The statement has WITH queries.
    pub(crate) has_ctes: bool,
    /// The WITH queries that run on demand, by index.
    pub(crate) lazy_ctes: BTreeMap<usize, LazyCte>,
    pub(crate) pace: Pace,
    /// The statement, or a function that it calls, may write.
    pub(crate) writes: bool,
    /// What the statement has written.
    pub(crate) pending: Pending,
    /// Number of updates and deletes skipped because the statement had already written the row.
    pub(crate) repeated_writes: u64,
    /// For what the fields above hold.
    pub(crate) held: Reservation,
}

impl Shared {
    pub(crate) fn new(pool: Pool, open: OpenSubplan) -> Self {
        let held = pool.reserve();
        Shared {
            open,
            ctes: Vec::new(),
            ctes_held: Vec::new(),
            rounds: BTreeMap::new(),
            answers: BTreeMap::new(),
            correlated: BTreeMap::new(),
            materialized: Materialized::new(&pool),
            value_sets: LookupCache::new(),
            row_indexes: LookupCache::new(),
            in_batches: false,
            has_ctes: false,
            lazy_ctes: BTreeMap::new(),
            pace: Pace::BATCHES,
            writes: true,
            repeated_writes: 0,
            pending: Pending::new(&pool),
            held,
            pool,
        }
    }
}

/// A call into an execution: everything that an operator works with.
pub(crate) struct Run<'a> {
    /// What is read through.
    pub(crate) txn: &'a mut Txn,
    /// What the statement is run with.
    pub(crate) ctx: &'a ExecContext<'a>,
    /// What outlives the call.
    pub(crate) shared: &'a mut Shared,
    /// The rows that [`sql_plan::Expr::Outer`] refers to, the nearest last.
    pub(crate) outer: Vec<Row>,
}

/// Work of a batch that is passed on, whatever is in it.
const STEP: u32 = 16;

impl Run<'_> {
    /// Between two portions of work: stops a statement that was asked to stop, and now and then lets other tasks of the
    /// same thread go first.
    pub(crate) async fn step(&mut self) -> SqlResult<()> {
        let interrupt = self.ctx.eval.interrupt;
        interrupt.spend(STEP)?;
        if interrupt.is_due() { interrupt.give_way().await } else { Ok(()) }
    }
}
