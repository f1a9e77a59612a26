//! The query executor.
//!
//! ```text
//!  Plan ──▶ op (operators over batches) ──▶ direct (few rows, no batches) ──▶ eval (expressions)
//!                 │ batch (Arrow)               │                              ▲
//!                 └──────────────┬──────────────┘                 ┌────────────┘
//!                                └──▶ read, write ────────────────┴──▶ store ──▶ txn
//! ```
//!
//! The modules are listed in reading order: each depends only on earlier ones. [`context::Subplan`]
//! breaks the one cycle: operators evaluate expressions, whose subqueries run on operators.
//!
//! Invariants:
//!
//! - EXEC-1. All execution paths give the same results. Values come from [`eval`] or from code that
//!   is tested against it, and all writes go through [`mod@write`].
//! - EXEC-2. A statement sees the transaction as of the statement's start. Its writes become
//!   visible to later statements when it completes, and are discarded if it fails.
//! - EXEC-3. Memory that grows with the data is charged to the statement ([`sql_values::memory`]),
//!   which spills what it can ([`spill`]) and otherwise fails with 53200 at its limit. CPU work is
//!   also metered and can be cancelled ([`sql_values::interrupt`]).
//! - EXEC-4. Queries read on demand. Statements that write run to completion before an
//!   [`Execution`] returns their first row.
//! - EXEC-5. The same plan over the same data gives the same rows in the same order. The exception
//!   is a search of a large vector index, which is approximate.
//!
//! Not implemented: streaming aggregation.

pub mod sink;
mod tag;

pub mod search;
pub mod store;

mod batch;
pub mod bulk;
mod key_encoder;
mod key_index;
mod keys;
pub mod large_object;
mod spill;

mod accumulators;

mod pending;

pub mod exclusion;
mod lineage;
mod lookup_cache;
mod materialized;
mod row_set;
mod superseded;

mod result_cache;

mod batch_policy;

pub mod profile;

pub mod access;
mod authorized;
pub mod changes;
mod column_uses;
pub mod route;

pub mod by_parent;

mod context;
mod eval;
mod large;

mod deferred;
pub mod scalar;
mod spans;
mod system_rows;

mod changed;

mod pushdown;
mod read;
mod write;

mod window;

mod direct;
mod op;
mod repeated;

#[cfg(test)]
mod tests;

use sql_plan::{Effects, Node, Plan};
use sql_rows::{OrSql, Row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Pool, Reservation, row_bytes};
use sql_values::stack::GrowStack;
use sql_values::types::Datum;
use txn::db::{Access, At, ReadLog, StatementSnapshot, TxnHandle, WriteView};

use crate::sink::ResultSink;
pub use authorized::{Approval, Authorized, PrivilegeCheck};
pub use batch::{Batch, MAX_ROWS};
pub use changed::MAX_WATCHED_ATTEMPTS;
pub use context::{
    AdvisoryLocks, ExecContext, OpenSet, Routines, ScanHints, Sequences, VirtualTables,
};
use context::{Run, Shared};
use direct::Program;
pub use direct::{Inputs, MAX_SHORT_BYTES, RowList, ShortQuery};
use op::{Op, open_subplan};
pub use pending::BufferedWrites;
pub use pushdown::scan_processor;
pub use repeated::{is_independent_insert, run_repeated};
pub use tag::Tag;
pub use write::unique_violation;

/// Runs a statement to completion and streams its rows to the sink. The session sends the column
/// descriptions and the command tag. Returns the number of rows written, or returned by a query.
pub async fn run(
    Authorized(plan): Authorized<'_>,
    txn: &mut TxnHandle,
    ctx: &ExecContext<'_>,
    sink: &mut dyn ResultSink,
) -> SqlResult<u64> {
    // The rows of a batch that become values together, and still fit in the processor's cache.
    const BLOCK_ROWS: usize = 32;
    let mut execution = Execution::new(plan, ctx.eval.memory);
    let mut block = Vec::new();
    while !execution.is_done() {
        // RETURNING rows may be sent before the writes reach the transaction. A later error voids
        // them.
        let output = execution.advance(plan, txn, ctx).await?;
        let count = match &output {
            Output::Rows(rows) => rows.len(),
            Output::Batch(batch) => batch.len(),
        };
        execution.given += count as u64;
        for at in 0..count {
            ctx.eval.interrupt.spend(1)?;
            match &output {
                Output::Rows(rows) => sink.row(&rows[at])?,
                Output::Batch(batch) => {
                    if at % BLOCK_ROWS == 0 {
                        batch.read_rows(at..count.min(at + BLOCK_ROWS), &mut block)?;
                    }
                    let width = batch.types().len();
                    sink.row(&block[at % BLOCK_ROWS * width..][..width])?;
                }
            }
            if sink.is_full() {
                execution.flush(plan, txn, ctx, sink).await?;
            }
        }
        if count > 0 {
            execution.flush(plan, txn, ctx, sink).await?;
        }
    }
    Ok(execution.affected())
}

/// Runs an INSERT without RETURNING whose rows may go to `load`. The caller finishes the load.
pub async fn run_load(
    Authorized(plan): Authorized<'_>,
    txn: &mut TxnHandle,
    ctx: &ExecContext<'_>,
    load: &mut Option<Box<bulk::Load>>,
) -> SqlResult<u64> {
    let mut execution = Execution::new(plan, ctx.eval.memory);
    execution.shared.load = load.take();
    let done = execution.next(plan, txn, ctx).await;
    *load = execution.shared.load.take();
    done.map(|_| execution.affected())
}

/// Returns whether a plan is certain to process at most one row.
pub fn is_single_row(plan: &Plan) -> bool {
    Program::of(plan).is_single_row
}

/// Returns the side effects of such a plan's expressions, outside its WITH queries.
pub fn single_row_effects(plan: &Plan) -> Option<Effects> {
    Program::of(plan).effects
}

/// Returns whether the plan updates one row by its key, and has no effect but that write. Running
/// it again before its result is sent repeats nothing that a client can see.
pub fn is_pure_update(plan: &Plan) -> bool {
    let Node::Update(update) = &plan.root else { return false };
    update.returning.iter().flatten().all(|expr| expr.is_pure())
        && update.leaves.is_none()
        && update.table.triggers.is_empty()
        && plan.ctes.is_empty()
        && Program::of(plan).is_single_read
        && single_row_effects(plan) == Some(Effects::None)
}

/// Runs a statement to completion for EXPLAIN ANALYZE, and passes its rows to `consume`.
pub async fn run_profiled(
    Authorized(plan): Authorized<'_>,
    txn: &mut TxnHandle,
    ctx: &ExecContext<'_>,
    execution: &mut Execution,
    profile: &mut profile::Profile,
    consume: &mut (dyn FnMut(&[Row]) + Send),
) -> SqlResult<u64> {
    execution.shared.profile = Some(Box::new(std::mem::take(profile)));
    let mut result = Ok(());
    while result.is_ok() && !execution.is_done() {
        result = execution.next(plan, txn, ctx).await.map(|rows| consume(&rows));
    }
    // An error may have left a measurement open.
    ReadLog::exchange(txn, None);
    *profile = *execution.shared.profile.take().unwrap_or_default();
    result.map(|()| execution.affected())
}

/// Flushes the sink if it is full. Resolves read uncertainty before the first flush, because the
/// statement cannot be retried once rows have been sent.
pub async fn flush_if_full(txn: &mut TxnHandle, sink: &mut dyn ResultSink) -> SqlResult<()> {
    // Such a statement has one row, and must be able to run again if its commit fails.
    if txn.attempt().is_optimistic {
        return Ok(());
    }
    if sink.is_full() && sink.can_discard() {
        txn.resolve_uncertainty().await.or_sql()?;
    }
    sink.ready().await
}

/// Runs a single-row INSERT without subqueries once per parameter list, as one statement. Returns
/// the number of rows written, or an error with the zero-based index of the failing list.
pub async fn run_each(
    Authorized(plan): Authorized<'_>,
    txn: &mut TxnHandle,
    ctx: &ExecContext<'_>,
    params: &[Row],
    load: &mut Option<Box<bulk::Load>>,
) -> Result<u64, (usize, SqlError)> {
    if !plan.ctes.is_empty() || !is_single_row(plan) {
        return Err((0, SqlError::internal("a plan of more than one row")));
    }
    ctx.eval.interrupt.check().map_err(|error| (0, error))?;
    let mut shared = Shared::new(ctx.eval.memory.clone(), open_subplan);
    let mut run = Run { txn, ctx, shared: &mut shared, outer: Vec::new() };
    run.shared.load = load.take();
    let lists: Vec<&[Datum]> = params.iter().map(Vec::as_slice).collect();
    let written = op::write_each(&plan.root, &lists, usize::MAX, &mut run).await;
    *load = run.shared.load.take();
    let written = written?;
    run.shared.pending.apply(run.txn).await.map_err(|error| (0, error))?;
    Ok(written)
}

fn has_modification(plan: &Plan) -> bool {
    plan.ctes.iter().chain([&plan.root]).any(|node| node.contains(&Node::is_modification))
}

/// True for a query whose rows must not be computed before they are fetched, because that takes
/// row locks or has other side effects.
pub fn has_fetch_effects(plan: &Plan) -> bool {
    let acts = |node: &Node| node.effects() > Effects::None || node.contains(&lineage::locks_rows);
    !has_modification(plan) && plan.ctes.iter().chain([&plan.root]).any(acts)
}

/// True if a plan may wait for a row lock between two reads of its snapshot.
pub fn locks_between_reads(plan: &Plan) -> bool {
    let waits = |lock: sql_plan::RowLock| lock.policy != sql_plan::WaitPolicy::Skip;
    let locks = |node: &Node| match node {
        Node::Scan(scan) => scan.lock.is_some_and(waits),
        Node::LockRows(rows) => waits(rows.lock),
        Node::LockSources(join) => join.sources.iter().any(|source| waits(source.lock)),
        _ => false,
    };
    !Program::of(plan).is_single_read
        && plan.ctes.iter().chain([&plan.root]).any(|node| node.contains(&locks))
}

/// Restarts a statement whose duplicate key is newer than its snapshot. It may have looked for that
/// key, as MERGE does, and then finds it. After MOVES-5, a key that the snapshot has may be newer too.
async fn restart_for_new_key(
    plan: &Plan,
    key: bytes::Bytes,
    has_skipped: bool,
    txn: &mut TxnHandle,
) -> SqlResult<()> {
    /// Under steady inserts, every attempt could meet another new key.
    const MAX_ATTEMPTS: u32 = 10;
    let scans = |node: &Node| node.contains(&|node| matches!(node, Node::Scan(_)));
    if !txn.reads().is_snapshot_behind
        || txn.attempt().failures >= MAX_ATTEMPTS
        || !plan.ctes.iter().chain([&plan.root]).any(scans)
        || !has_skipped && txn.read(key, Access::Peek).await.or_sql()?.is_some()
    {
        return Ok(());
    }
    let text = "could not serialize access due to a concurrent insert";
    Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text))
}

/// How a statement is run.
enum State {
    /// It has not begun.
    New,
    /// By batch operators.
    Operators(Op),
    /// The statement has finished or failed.
    Ended,
}

/// The rows of one step of an execution.
enum Output {
    Rows(Vec<Row>),
    Batch(Batch),
}

impl Output {
    fn into_rows(self) -> SqlResult<Vec<Row>> {
        match self {
            Output::Rows(rows) => Ok(rows),
            Output::Batch(batch) => batch.rows(),
        }
    }
}

/// A running statement whose rows are fetched incrementally. It does not borrow the plan,
/// transaction or context. Each call passes them in, always with the same plan.
pub struct Execution {
    state: State,
    shared: Shared,
    /// WITH queries have been run.
    started: bool,
    /// Rows produced but not yet fetched.
    ready: std::collections::VecDeque<Row>,
    /// Memory reserved for `ready`, if the statement writes.
    held: Reservation,
    written: Option<u64>,
    given: u64,
    /// Rows after which the statement ends early.
    wanted: Option<usize>,
    /// See [`Execution::with_short_fetches`].
    has_short_fetches: bool,
    /// The most rows that the current fetch wants.
    demand: u64,
    /// At READ COMMITTED, the snapshot that the caller must enter for each fetch.
    pub snapshot: Option<StatementSnapshot>,
    /// The writes that a paused query sees.
    view: Option<WriteView>,
}

impl Execution {
    /// Prepares an execution. Every context passed to it must use `memory` as its pool.
    pub fn new(plan: &Plan, memory: &Pool) -> Self {
        let mut shared = Shared::new(memory.clone(), open_subplan);
        shared.has_ctes = !plan.ctes.is_empty();
        shared.in_batches = plan.in_batches;
        shared.writes = plan.writes || plan.root.is_modification();
        shared.hides_rows = plan.row_security.iter().any(|applied| applied.positions.is_some());
        shared.rereads_ctid = plan.rereads_ctid;
        shared.unread.clone_from(&plan.unread);
        let program = Program::of(plan);
        shared.pace = program.pace;
        shared.may_assign_keys = program.may_assign_keys;
        Execution {
            state: State::New,
            held: shared.pool.reserve(),
            shared,
            started: false,
            ready: std::collections::VecDeque::new(),
            written: None,
            given: 0,
            wanted: None,
            has_short_fetches: false,
            demand: u64::MAX,
            snapshot: None,
            view: None,
        }
    }

    /// Lets a fetch return fewer rows than it asks for, if they are large.
    pub fn with_short_fetches(self) -> Self {
        Execution { has_short_fetches: true, ..self }
    }

    /// Returns whether a fetch of `max` rows needs more.
    fn lacks_rows(&self, max: usize) -> bool {
        const FETCH_BYTES: usize = 16 << 20;
        let bytes = || self.ready.iter().map(|row| row_bytes(row)).sum::<usize>();
        self.ready.len() < max && !(self.has_short_fetches && bytes() >= FETCH_BYTES)
    }

    /// Ends the statement as soon as it has produced `rows` rows. Modifications still complete.
    pub fn stop_after(&mut self, rows: usize) {
        self.wanted = Some(rows);
    }

    /// Returns whether a [`ShortQuery`] may compute the rows for a fetch of `max`, and after how many
    /// it may stop. It reads ahead, so it does not serve a cursor that takes a few rows at a time.
    pub fn accepts_short(&self, query: &ShortQuery<'_>, max: usize) -> Option<Option<usize>> {
        let is_new = matches!(self.state, State::New) && self.view.is_none();
        let takes_all = query.is_point() || self.wanted.is_some() || max >= direct::MAX_SHORT_ROWS;
        (is_new && self.snapshot.is_none() && takes_all).then_some(self.wanted)
    }

    /// Ends the execution with the rows of a [`ShortQuery`], and returns the first `max`.
    pub fn end_with(&mut self, rows: &RowList, max: usize) -> Vec<Row> {
        let mut rows = rows.iter().map(<[_]>::to_vec);
        let first: Vec<Row> = rows.by_ref().take(max).collect();
        self.state = State::Ended;
        self.started = true;
        self.given = first.len() as u64;
        self.ready.extend(rows);
        first
    }

    /// Lets other statements run between the fetches of a query. It sees none of their writes,
    /// provided that each fetch runs under the pin of [`Execution::view`].
    pub fn pause(&mut self, txn: &mut TxnHandle) {
        if self.view.is_some() {
            return;
        }
        self.view = Some(WriteView::of(txn));
        self.shared.is_paused = true;
        if self.snapshot.is_none() {
            self.snapshot = StatementSnapshot::take(txn);
        }
    }

    /// Returns the writes that a paused query sees.
    pub fn view(&self) -> Option<&WriteView> {
        self.view.as_ref()
    }

    /// Prepares for a run under a pin that hides earlier writes of the transaction. Unique checks
    /// still see them, and changing such a row again fails with 27000.
    pub fn expect_hidden_writes(&mut self, plan: &Plan, txn: &mut TxnHandle) -> SqlResult<()> {
        if has_modification(plan) {
            self.shared.pending.expect_hidden_writes(txn)?;
        }
        Ok(())
    }

    /// The statement's memory.
    pub fn memory(&self) -> &Pool {
        &self.shared.pool
    }

    /// True once execution has started.
    pub fn is_begun(&self) -> bool {
        self.started || self.given > 0 || self.written.is_some()
    }

    /// Authorizes further fetches of an execution that has started. As in PostgreSQL, a cursor's
    /// privileges are not checked again.
    pub fn resumed<'p>(&self, plan: &'p Plan) -> Option<Authorized<'p>> {
        self.is_begun().then_some(Authorized(plan))
    }

    /// Returns the number of rows written or, for a query, returned so far.
    pub fn affected(&self) -> u64 {
        self.written.unwrap_or(self.given)
    }

    /// True once the statement has computed all its rows.
    pub fn has_ended(&self) -> bool {
        matches!(self.state, State::Ended)
    }

    /// True if no rows remain. May stay false after the last row until another fetch finds the end.
    pub fn is_done(&self) -> bool {
        self.has_ended() && self.ready.is_empty()
    }

    /// Returns the next `max` rows, or fewer at the end. A statement that writes first runs to
    /// completion and applies its writes to the transaction.
    pub async fn next_rows(
        &mut self,
        Authorized(plan): Authorized<'_>,
        txn: &mut TxnHandle,
        ctx: &ExecContext<'_>,
        max: usize,
    ) -> SqlResult<Vec<Row>> {
        let modifies = plan.writes && has_modification(plan);
        // Once a function has written to the query's tables, the query cannot stop without a view:
        // the savepoint that hides those writes ends with this call.
        let is_paused = self.view.is_some();
        while !matches!(self.state, State::Ended)
            && (modifies
                || self.shared.pending.has_written_through() && !is_paused
                || self.lacks_rows(max))
        {
            self.demand = max
                .checked_sub(self.ready.len())
                .filter(|left| *left > 0)
                .map_or(u64::MAX, |left| left as u64);
            let rows = self.advance(plan, txn, ctx).await?.into_rows()?;
            if plan.writes {
                rows.iter().try_for_each(|row| self.held.grow_row(row))?;
            }
            self.ready.extend(rows);
        }
        if is_paused {
            self.shared.pending.apply(txn).await?;
        }
        let rows: Vec<Row> = self.ready.drain(..max.min(self.ready.len())).collect();
        if self.ready.is_empty() {
            self.held.clear();
        }
        self.given += rows.len() as u64;
        Ok(rows)
    }

    /// Returns up to `max` rows of the next batch, which bounds their memory. Empty at the end.
    pub async fn next_chunk(
        &mut self,
        Authorized(plan): Authorized<'_>,
        txn: &mut TxnHandle,
        ctx: &ExecContext<'_>,
        max: usize,
    ) -> SqlResult<Vec<Row>> {
        if plan.writes {
            return self.next_rows(Authorized(plan), txn, ctx, max).await;
        }
        self.demand = max.max(1) as u64;
        while self.ready.is_empty() && !matches!(self.state, State::Ended) {
            let rows = self.advance(plan, txn, ctx).await?.into_rows()?;
            self.ready.extend(rows);
        }
        let rows: Vec<Row> = self.ready.drain(..max.min(self.ready.len())).collect();
        self.given += rows.len() as u64;
        Ok(rows)
    }

    /// Returns the rows of the next batch. Empty at the end.
    async fn next(
        &mut self,
        plan: &Plan,
        txn: &mut TxnHandle,
        ctx: &ExecContext<'_>,
    ) -> SqlResult<Vec<Row>> {
        while !matches!(self.state, State::Ended) {
            let rows = self.advance(plan, txn, ctx).await?.into_rows()?;
            if !rows.is_empty() {
                self.given += rows.len() as u64;
                return Ok(rows);
            }
        }
        Ok(Vec::new())
    }

    /// Like [`flush_if_full`], and records whether the statement can still restart.
    async fn flush(
        &mut self,
        plan: &Plan,
        txn: &mut TxnHandle,
        ctx: &ExecContext<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        // After the last read, an advance of the snapshot would only restart the statement.
        let reads_on = !(self.has_ended() || plan.root.is_modification() && plan.ctes.is_empty());
        let at = if reads_on { At::Snapshot } else { At::Transaction };
        flush_if_full(&mut txn.with(at), sink).await?;
        self.shared.has_output = !sink.can_discard();
        if self.shared.has_output {
            ctx.routines.note_sent_rows();
        }
        Ok(())
    }

    /// Makes more rows. The state is `Ended` after the last ones, and after an error.
    fn advance<'f>(
        &'f mut self,
        plan: &'f Plan,
        txn: &'f mut TxnHandle,
        ctx: &'f ExecContext<'_>,
    ) -> GrowStack<'f, SqlResult<Output>> {
        GrowStack::with(move || async move {
            // Any update after the read must change the address, also one by a function of this
            // statement, and also if the transaction has written the row itself.
            if plan.reads_ctid {
                txn.note(txn::db::Event::Generation);
            }
            let mut rows = self.make_rows(plan, txn, ctx).await;
            if plan.reads_ctid {
                txn.note(txn::db::Event::Generation);
            }
            if !self.shared.large_values.is_empty()
                && let Err(error) = Program::of(plan).column_uses(plan).check_unread(plan)
            {
                self.state = State::Ended;
                rows = Err(error);
            }
            if matches!(self.state, State::Ended) {
                self.view = None;
            }
            if let Err(error) = &rows {
                self.shared.pending.abandon(txn);
                if error.state == SqlState::UNIQUE_VIOLATION
                    && let Some(key) = self.shared.found_key.take()
                {
                    let has_skipped = self.shared.has_skipped_replaced;
                    Box::pin(restart_for_new_key(plan, key, has_skipped, txn)).await?;
                }
            }
            rows
        })
    }

    async fn make_rows(
        &mut self,
        plan: &Plan,
        txn: &mut TxnHandle,
        ctx: &ExecContext<'_>,
    ) -> SqlResult<Output> {
        ctx.eval.interrupt.check()?;
        let program = Program::of(plan);
        program.reference_tables.declare(txn);
        let is_write = plan.root.is_modification();
        let is_direct = !plan.in_batches
            && plan.ctes.is_empty()
            && (program.is_single_row || is_write && self.shared.profile.is_none());
        // A program cannot spill.
        if matches!(self.state, State::New) && !plan.in_batches {
            if self.shared.profile.is_none()
                && self.wanted.is_none()
                && let Some(rows) = program.catalog_rows(plan, txn, ctx).transpose()
            {
                self.state = State::Ended;
                return rows.map(Output::Rows);
            }
            let has_room = |_: &_| !self.shared.pool.should_spill(MAX_SHORT_BYTES - 1);
            self.shared.subprograms = program.parts(plan).filter(has_room);
        }
        if matches!(self.state, State::New) && program.assigns_keys && ctx.may_restart {
            self.shared.start = Some(txn.savepoint().or_sql()?);
        }
        let state = match std::mem::replace(&mut self.state, State::Ended) {
            State::New if !is_direct => State::Operators(Op::open(&plan.root)),
            state => state,
        };
        let mut run = Run { txn, ctx, shared: &mut self.shared, outer: Vec::new() };
        let rows = match state {
            State::New => {
                run.shared.is_single_read =
                    run.txn.reads().has_snapshot && !run.shared.is_paused && program.is_single_read;
                program.follow_locks(plan, &mut run);
                if is_write {
                    let measurement = run.begin_measuring();
                    let done = op::complete_write(&plan.root, Some(program), &mut run).await?;
                    self.written = Some(done.affected);
                    if !program.is_single_row && !done.fits(MAX_SHORT_BYTES) {
                        let mut op = Op::open(&plan.root);
                        if let Some(place) = op.written() {
                            *place = Some(done);
                        }
                        self.state = State::Operators(op);
                        self.started = true;
                        return Ok(Output::Rows(Vec::new()));
                    }
                    let rows = done.into_rows();
                    run.end_measuring(measurement, &plan.root, 1, rows.len());
                    rows
                } else {
                    Vec::from_iter(
                        op::one_row(None, (&plan.root, program.scan.as_ref()), &mut run).await?,
                    )
                }
            }
            State::Operators(mut op) => {
                if !self.started {
                    program.follow_locks(plan, &mut run);
                    if !run.shared.writes {
                        run.shared.column_uses = Some(program.column_uses(plan).clone());
                    }
                    run_ctes(plan, &mut run).await?;
                    self.started = true;
                }
                run.shared.demand = self.demand;
                if run.shared.placeholders.as_ref().is_some_and(|it| it.waiting.is_some()) {
                    let rows = Box::pin(run.load_deferred(&plan.root)).await?;
                    self.state = State::Operators(op);
                    return Ok(Output::Rows(rows));
                }
                if self.wanted != Some(0)
                    && let Some(batch) = op.next(&plan.root, &mut run).await?
                {
                    changed::check_watched(&mut run).await?;
                    run.shared.has_output = true;
                    let wanted = self.wanted;
                    self.wanted = wanted.map(|wanted| wanted.saturating_sub(batch.len()));
                    self.state = State::Operators(op);
                    let batch = run.keep_deferred(batch, wanted);
                    return Ok(batch.map_or(Output::Rows(Vec::new()), Output::Batch));
                }
                op::finish_writes(&mut run).await?;
                self.written =
                    op.written().and_then(|it| Some(it.as_ref()?.affected)).or(self.written);
                Vec::new()
            }
            State::Ended => return Ok(Output::Rows(Vec::new())),
        };
        changed::check_watched(&mut run).await?;
        run.shared.pending.apply(run.txn).await?;
        if let Some(start) = run.shared.start.take() {
            run.txn.release(start).or_sql()?;
        }
        Ok(Output::Rows(rows))
    }
}

/// Runs the WITH queries that write, and keeps their rows. The others are only opened, and their
/// readers advance them.
async fn run_ctes(plan: &Plan, run: &mut Run<'_>) -> SqlResult<()> {
    // CALL is planned as a WITH query without a reader.
    let is_call = matches!(&plan.root, Node::Values(values) if values.rows.is_empty());
    for (index, node) in Program::of(plan).ctes.iter().enumerate() {
        if let Some(profile) = &mut run.shared.profile {
            profile.note_copy(node, &plan.ctes[index]);
        }
        let mut rows = spill::Spool::new(&node.types(), &run.shared.pool);
        let is_lazy = !is_call && !node.contains(&Node::is_modification);
        let writes_on_demand = run.shared.pace.has_effects()
            && node.is_modification()
            && batch_policy::writes_on_demand(plan, index);
        if is_lazy || writes_on_demand {
            let node = std::sync::Arc::clone(node);
            let op = Some(match writes_on_demand {
                true => Box::pin(op::start_on_demand(&node, run)).await?,
                false => open_subplan(&node),
            });
            run.shared.lazy_ctes.insert(index, context::LazyCte { node, op, failure: None });
        } else {
            let mut op = Op::open(node);
            while let Some(batch) = op.next(node, run).await? {
                rows.push(batch)?;
            }
            rows.flush()?;
        }
        run.shared.ctes.push(rows);
    }
    Ok(())
}
