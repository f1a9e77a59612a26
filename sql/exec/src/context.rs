//! The inputs of an execution and the state that its operators share.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use sql_catalog::descriptor::sequence::SequenceState;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::function::{
    AdvisoryRequest, EvalContext, LargeObjectRequest, LogicalMessage, ParentTenant,
    SequenceRequest, SettingChange, TenantId, UserFunctionCall,
};
use sql_plan::Node;
use sql_rows::Row;
use sql_rows::recorder::Recorder;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation};
use sql_values::stack::GrowStack;
use sql_values::types::Datum;
use txn::Timestamp;
use txn::db::TxnHandle;

use crate::batch::Batch;
use crate::batch_policy::BatchPolicy;
use crate::bulk::Load;
use crate::by_parent::Routes;
use crate::changes::{ChangeLog, TriggerCall};
use crate::column_uses::ColumnUses;
use crate::lineage::Selection;
use crate::lookup_cache::{LookupCache, RowIndex, ValueSet};
use crate::materialized::Materialized;
use crate::pending::{BufferedWrites, Pending};
use crate::profile::{Measurement, Profile};
use crate::result_cache::SubqueryResult;
use crate::route::{LastTenant, NO_TENANT};
use crate::spill::Spool;
use crate::store::Encoder;

/// What a scan needs of a virtual table.
#[derive(Debug, Default)]
pub struct ScanHints {
    /// The distinct positions of the columns to return.
    pub columns: Vec<usize>,
    /// Equality filters, by column name. The table may ignore them, because the scan still applies
    /// its filter.
    pub equal: Vec<(String, Datum)>,
}

/// Provides the rows of virtual tables.
pub trait VirtualTables: Send + Sync {
    /// Returns the requested columns of at least the requested rows.
    fn rows(
        &self,
        table: &TableDescriptor,
        wanted: &ScanHints,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Vec<Row>>;
}

/// Fails every request, in contexts without a session.
struct Unavailable;

impl VirtualTables for Unavailable {
    fn rows(
        &self,
        table: &TableDescriptor,
        _: &ScanHints,
        _: &EvalContext<'_>,
    ) -> SqlResult<Vec<Row>> {
        Err(SqlError::internal(format!("no row provider for virtual table {}", table.name)))
    }
}

/// Provides access to sequences. Requests run outside the statement's transaction, unless that
/// transaction has altered the sequence.
pub trait Sequences: Send + Sync {
    /// Executes a sequence operation.
    fn ask<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        request: SequenceRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>>;

    /// Generates a primary key whose entry lies with its row.
    fn tenant_id<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        _: TenantId,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async { Err(SqlError::internal("sequences are not available in this context")) })
    }

    /// Returns the tenant with which a new row should lie (DISTRIBUTION-5).
    fn parent_tenant<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        _: ParentTenant,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async { Err(SqlError::internal("tables are not available in this context")) })
    }

    /// Reads the parents with these keys together, for the calls of [`Self::parent_tenant`] that follow.
    fn expect_parents<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        _: TableId,
        _keys: Vec<Datum>,
    ) -> BoxFuture<'f, SqlResult<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Announces `nextval` calls that follow unless the statement fails.
    fn announce(&self, _id: TableId, _calls: u64) {}

    /// Returns a sequence's current state.
    fn state<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        id: TableId,
    ) -> BoxFuture<'f, SqlResult<SequenceState>>;
}

impl Sequences for Unavailable {
    fn ask<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        _: SequenceRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async { Err(SqlError::internal("sequences are not available in this context")) })
    }

    fn state<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        _: TableId,
    ) -> BoxFuture<'f, SqlResult<SequenceState>> {
        Box::pin(async { Err(SqlError::internal("sequences are not available in this context")) })
    }
}

/// Manages the session's advisory locks.
pub trait AdvisoryLocks: Send + Sync {
    /// Acquires a transaction-level or session-level lock, or releases a lock.
    fn ask<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        request: AdvisoryRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>>;
}

impl AdvisoryLocks for Unavailable {
    fn ask<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        _: AdvisoryRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async {
            Err(SqlError::internal("advisory locks are not available in this context"))
        })
    }
}

/// A call of a set-returning function whose rows are requested one after the other.
pub struct OpenSet {
    /// The call, until it has begun.
    pub call: Option<UserFunctionCall>,
    /// What [`Routines::next_of_set`] needs to go on. `None` after a request means the end.
    pub state: Option<Box<dyn Any + Send + Sync>>,
}

/// Runs user-defined functions.
pub trait Routines: Send + Sync {
    /// Calls a function and returns one value, or any number for a set-returning function. Its
    /// statements are nested in the calling statement, which does not see their writes.
    fn call<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        call: UserFunctionCall,
        unwritten: Option<&'f mut BufferedWrites>,
    ) -> BoxFuture<'f, SqlResult<Vec<Datum>>>;

    /// Returns the next value of a set, or all remaining ones if they are computed together.
    fn next_of_set<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        set: &'f mut OpenSet,
        unwritten: Option<&'f mut BufferedWrites>,
    ) -> BoxFuture<'f, SqlResult<Vec<Datum>>> {
        match set.call.take() {
            Some(call) => self.call(txn, call, unwritten),
            None => Box::pin(async { Ok(Vec::new()) }),
        }
    }

    /// Validates and applies a call of `set_config`, and returns the new value.
    fn set_config<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        change: SettingChange,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        let text = format!("cannot set {} without a session", change.name);
        Box::pin(async { Err(SqlError::internal(text)) })
    }

    /// Executes a large object function.
    fn large_object<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        _: LargeObjectRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async { Err(SqlError::unsupported("a large object function in this context")) })
    }

    /// Adds a logical message to the transaction, and returns a position for it.
    fn emit_message<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        _: LogicalMessage,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async { Err(SqlError::unsupported("a logical message in this context")) })
    }

    /// Returns the ID of the transaction that began then. The first call assigns it.
    fn transaction_id(&self, _began: Timestamp) -> BoxFuture<'_, SqlResult<u64>> {
        Box::pin(async { Err(SqlError::unsupported("a transaction ID in this context")) })
    }

    /// Returns the `xmin` and `xmax` of the transaction's snapshot, followed by the IDs in progress.
    fn current_snapshot<'f>(&'f self, _: &'f mut TxnHandle) -> BoxFuture<'f, SqlResult<Vec<u64>>> {
        Box::pin(async { Err(SqlError::unsupported("a snapshot in this context")) })
    }

    /// Returns the result of `pg_xact_status`.
    fn status_of(&self, _id: u64) -> BoxFuture<'_, SqlResult<Datum>> {
        Box::pin(async { Err(SqlError::unsupported("a transaction's status in this context")) })
    }

    /// Tells later calls that the client has received rows, so that its statement cannot restart.
    fn note_sent_rows(&self) {}

    /// True if a call has changed a setting since the statement began.
    fn has_changed_settings(&self) -> bool {
        false
    }

    /// Calls `run` with `eval` updated to the current settings.
    fn with_current_settings(&self, eval: EvalContext<'_>, run: &mut dyn FnMut(EvalContext<'_>)) {
        run(eval);
    }

    /// Calls a trigger function and returns the visible columns of its result row, if any.
    /// `unwritten` holds the caller's buffered writes, for nested statements that could observe
    /// them.
    fn fire<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        firing: TriggerCall<'f>,
        unwritten: &'f mut BufferedWrites,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<Datum>>>>;
}

impl Routines for Unavailable {
    fn call<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        call: UserFunctionCall,
        _: Option<&'f mut BufferedWrites>,
    ) -> BoxFuture<'f, SqlResult<Vec<Datum>>> {
        let text = format!("cannot call function {} in this context", call.function.name);
        Box::pin(async { Err(SqlError::internal(text)) })
    }

    fn fire<'f>(
        &'f self,
        _: &'f mut TxnHandle,
        firing: TriggerCall<'f>,
        _: &'f mut BufferedWrites,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<Datum>>>> {
        let text = format!("cannot fire trigger {} in this context", firing.trigger.name);
        Box::pin(async { Err(SqlError::internal(text)) })
    }
}

/// A statement's inputs, apart from its plan and transaction.
pub struct ExecContext<'a> {
    /// The context passed to functions.
    pub eval: EvalContext<'a>,
    /// The values of `$1`, `$2`, …, of the plan's types.
    pub params: &'a [Datum],
    /// The rows of virtual tables.
    pub virtual_tables: &'a dyn VirtualTables,
    /// Provides access to sequences.
    pub sequences: &'a dyn Sequences,
    /// The session's advisory locks.
    pub locks: &'a dyn AdvisoryLocks,
    /// Runs user-defined functions.
    pub routines: &'a dyn Routines,
    /// Records changes for the constraint checks at the end of the statement.
    pub changes: &'a ChangeLog,
    /// Encodes the keys and rows that the statement writes.
    pub encoder: Encoder<'a>,
    /// The session's guess for the tenant of a row.
    pub tenant: &'a LastTenant,
    /// The foreign keys that lead a scan to its slots.
    pub routes: Option<&'a dyn Routes>,
    /// True on the first attempt of a single-statement transaction that will be retried after a
    /// serialization failure. Its constraint checks and referential actions inherit this.
    pub may_repeat: bool,
    /// The plan is the client's own statement, which the session restarts after a serialization
    /// failure.
    pub may_restart: bool,
    /// The plan is a function's statement at READ COMMITTED, and the session can still restart the
    /// client's statement that has called it.
    pub may_restart_caller: bool,
    /// The role may update the tables into which the statement inserts with ON CONFLICT or MERGE.
    pub may_lock_conflicts: bool,
}

impl<'a> ExecContext<'a> {
    /// Creates a context without parameters, virtual tables, sequences, locks or routines.
    pub fn without_session(eval: EvalContext<'a>, changes: &'a ChangeLog) -> Self {
        ExecContext {
            eval,
            params: &[],
            virtual_tables: &Unavailable,
            sequences: &Unavailable,
            locks: &Unavailable,
            routines: &Unavailable,
            changes,
            encoder: Encoder(None),
            tenant: &NO_TENANT,
            routes: None,
            may_repeat: false,
            may_restart: false,
            may_restart_caller: false,
            may_lock_conflicts: false,
        }
    }
}

/// A running subquery. This trait keeps expression evaluation independent of the operators.
pub(crate) trait Subplan: Send + Sync {
    /// Returns the next batch, or `None` at the end.
    fn next<'f>(
        &'f mut self,
        plan: &'f Node,
        run: &'f mut Run<'_>,
    ) -> GrowStack<'f, SqlResult<Option<Batch>>>;
}

/// Begins to run a plan.
pub(crate) type OpenSubplan = fn(&Node) -> Box<dyn Subplan>;

/// The parts of a plan that run as programs (DIRECT-6).
pub(crate) trait Subprograms: Send + Sync {
    /// True if a program computes this node.
    fn has(&self, node: &Node) -> bool;

    /// True if a plan begins with a program whose reads depend on the outer row.
    fn reads_for_each_row(&self, plan: &Node) -> bool;

    /// Returns the rows that the node's consumer needs, or `None` if its operator must run.
    fn rows<'f>(
        &'f self,
        node: &'f Node,
        run: &'f mut Run<'_>,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<Row>>>>;

    /// Runs plans for the given outer rows with shared requests, and keeps the results for
    /// [`Subprograms::rows`].
    fn run_ahead<'f>(
        &'f self,
        runs: Vec<(&'f Node, Row)>,
        run: &'f mut Run<'_>,
    ) -> BoxFuture<'f, SqlResult<()>>;
}

/// The most outer rows of one [`Subprograms::run_ahead`].
pub(crate) const AHEAD_ROWS: usize = 128;

/// The result of a program for one outer row.
pub(crate) struct Computed {
    /// `None` if it gave up.
    pub(crate) rows: Option<Vec<Row>>,
    /// The arguments for [`Profile::count`].
    pub(crate) row_counts: Vec<(usize, usize)>,
    pub(crate) held: Reservation,
}

/// A WITH query that produces rows only when a reader requests them.
pub(crate) struct LazyCte {
    pub(crate) node: Arc<Node>,
    /// A reader that repeats its work after an error must not take it for the end of the rows.
    pub(crate) failure: Option<SqlError>,
    /// None after the last row.
    pub(crate) op: Option<Box<dyn Subplan>>,
}

/// The stored rows that a partition's scan will need (`op::append`).
pub(crate) struct Prefetched {
    /// By the start and end of their span.
    pub(crate) rows: BTreeMap<(bytes::Bytes, bytes::Bytes), txn::rows::Rows>,
    pub(crate) _held: Reservation,
}

/// The state of a query that has met a large value (`deferred`).
pub(crate) struct Placeholders {
    /// The start of each placeholder.
    pub(crate) marker: String,
    /// Result rows that still have theirs.
    pub(crate) waiting: Option<Batch>,
    /// The memory of the values that were loaded last.
    pub(crate) held: Reservation,
}

/// Execution state that a portal keeps between fetches.
pub(crate) struct Shared {
    /// The statement's memory.
    pub(crate) pool: Pool,
    /// Opens subqueries.
    pub(crate) open: OpenSubplan,
    /// Rows of the WITH queries that have been run.
    pub(crate) ctes: Vec<Spool>,
    /// The working tables of recursive queries, by query number.
    pub(crate) rounds: BTreeMap<usize, Arc<Spool>>,
    /// The queries that fill a work table for its first reader, with the number of their outer rows.
    pub(crate) unstarted: BTreeMap<usize, (Arc<Node>, usize)>,
    /// The copies in `unstarted`, by the original's address. Results are cached under theirs.
    pub(crate) copies: BTreeMap<usize, Arc<Node>>,
    pub(crate) subprograms: Option<Arc<dyn Subprograms>>,
    /// The results of [`Subprograms::run_ahead`], by the node's address and its outer values.
    pub(crate) computed: BTreeMap<usize, BTreeMap<bytes::Bytes, Computed>>,
    /// Results of uncorrelated subqueries, by plan address.
    pub(crate) answers: BTreeMap<usize, SubqueryResult>,
    /// Whether each subquery is correlated, by plan address.
    pub(crate) correlated: BTreeMap<usize, bool>,
    /// Cached rows of plans that are rescanned.
    pub(crate) materialized: Materialized,
    /// By the address of the scan.
    pub(crate) prefetched: BTreeMap<usize, Prefetched>,
    /// Hashed IN lists and arrays.
    pub(crate) value_sets: LookupCache<ValueSet>,
    /// System tables that are looked up for many outer rows.
    pub(crate) row_indexes: LookupCache<RowIndex>,
    /// Disables the direct operators.
    pub(crate) in_batches: bool,
    /// The statement has WITH queries.
    pub(crate) has_ctes: bool,
    /// The WITH queries that run on demand, by index.
    pub(crate) lazy_ctes: BTreeMap<usize, LazyCte>,
    pub(crate) pace: BatchPolicy,
    /// The statement, or a function that it calls, may write.
    pub(crate) writes: bool,
    /// The statement's writes.
    pub(crate) pending: Pending,
    /// Set once the statement records a change for logical decoding.
    pub(crate) recorder: Option<Box<Recorder>>,
    /// Set if the statement is an INSERT that may ingest its rows.
    pub(crate) load: Option<Box<Load>>,
    /// Number of updates and deletes skipped because the statement had already written the row.
    pub(crate) repeated_writes: u64,
    /// The existing row that ON CONFLICT has just updated, in the layout of the statement's target.
    pub(crate) upserted: Option<Vec<Datum>>,
    /// The most rows that the running operator's consumer wants for now. An operator locks no more.
    pub(crate) demand: u64,
    /// The demand of an EXISTS, or of the consumer of lookup joins. It only sizes first pages.
    pub(crate) likely_demand: u64,
    /// Other statements run between the fetches ([`crate::Execution::pause`]).
    pub(crate) is_paused: bool,
    /// The keys of the last locked batch whose rows were followed to other tenants (RELOCATED-2).
    pub(crate) followed: std::collections::BTreeSet<bytes::Bytes>,
    /// The statement reads one row by its key, and nothing else.
    pub(crate) is_single_read: bool,
    /// While a query's LockSources reads its input: whether the scans take the locks instead.
    pub(crate) scans_lock: Option<bool>,
    /// At READ COMMITTED, how the statement selects among the rows of its locking scans.
    pub(crate) selections: Option<Arc<[Selection]>>,
    /// The last unique key that a write found taken, unless the statement had written it itself.
    pub(crate) found_key: Option<bytes::Bytes>,
    /// The tables in which a locking scan could miss a moved row (MOVES-3).
    pub(crate) watched: Vec<Arc<TableDescriptor>>,
    /// The timestamp at which the first of those scans began.
    pub(crate) watched_since: Option<Timestamp>,
    /// A locking read has waited (RECHECK-5).
    pub(crate) has_waited: bool,
    pub(crate) superseded: crate::superseded::Superseded,
    /// It has skipped a row whose key another row may have taken (MOVES-5, MOVES-7).
    pub(crate) has_skipped_replaced: bool,
    /// The statement has returned rows that it may be unable to take back.
    pub(crate) has_output: bool,
    /// Row security policies apply to the statement.
    pub(crate) hides_rows: bool,
    /// See [`sql_plan::Plan::rereads_ctid`].
    pub(crate) rereads_ctid: bool,
    /// See [`sql_plan::Plan::unread`].
    pub(crate) unread: Option<Arc<[sql_plan::UnreadColumn]>>,
    /// Set if the scans may defer large values.
    pub(crate) column_uses: Option<Arc<ColumnUses>>,
    pub(crate) placeholders: Option<Box<Placeholders>>,
    /// The large values of all row versions that a write has read, by the start of their keys.
    pub(crate) large_values: BTreeMap<Vec<u8>, sql_rows::row::Reference>,
    /// False if no write of the statement assigns to a key, so that LOCK-3 does not apply.
    pub(crate) may_assign_keys: bool,
    /// The tables whose updated rows are locked FOR UPDATE from the start (LOCK-3).
    pub(crate) strongly_locked: Vec<TableId>,
    /// Rows that lose a key, and removed entries, that are not yet locked FOR UPDATE.
    pub(crate) rekeyed: Vec<bytes::Bytes>,
    /// The input of the running write locks its rows FOR UPDATE.
    pub(crate) locks_for_removal: bool,
    /// The next inserted row requests its locks together, once its keys are final (`write::ahead`).
    pub(crate) locks_row_ahead: bool,
    /// The savepoint before the first lock of a statement that may change keys, and may restart.
    pub(crate) start: Option<txn::db::Savepoint>,
    /// During a recheck: the addresses of nodes, each with the only row that it yields.
    pub(crate) kept_rows: Vec<(usize, Row)>,
    /// During a recheck: the addresses of scans, each with the only stored row that it reads.
    pub(crate) replaced: Vec<(usize, Option<bytes::Bytes>)>,
    /// Set for EXPLAIN ANALYZE.
    pub(crate) profile: Option<Box<Profile>>,
    /// Memory reserved for the fields above.
    pub(crate) held: Reservation,
}

impl Shared {
    pub(crate) fn new(pool: Pool, open: OpenSubplan) -> Self {
        let held = pool.reserve();
        Shared {
            open,
            ctes: Vec::new(),
            rounds: BTreeMap::new(),
            unstarted: BTreeMap::new(),
            copies: BTreeMap::new(),
            subprograms: None,
            computed: BTreeMap::new(),
            answers: BTreeMap::new(),
            correlated: BTreeMap::new(),
            materialized: Materialized::new(&pool),
            prefetched: BTreeMap::new(),
            value_sets: LookupCache::new(),
            row_indexes: LookupCache::new(),
            in_batches: false,
            has_ctes: false,
            lazy_ctes: BTreeMap::new(),
            pace: BatchPolicy::BATCHES,
            writes: true,
            repeated_writes: 0,
            upserted: None,
            load: None,
            demand: u64::MAX,
            likely_demand: u64::MAX,
            is_paused: false,
            followed: Default::default(),
            is_single_read: false,
            scans_lock: None,
            selections: None,
            found_key: None,
            watched: Vec::new(),
            watched_since: None,
            has_waited: false,
            superseded: Default::default(),
            has_skipped_replaced: false,
            has_output: false,
            hides_rows: false,
            rereads_ctid: false,
            unread: None,
            column_uses: None,
            placeholders: None,
            large_values: BTreeMap::new(),
            may_assign_keys: true,
            strongly_locked: Vec::new(),
            rekeyed: Vec::new(),
            locks_for_removal: false,
            locks_row_ahead: false,
            start: None,
            kept_rows: Vec::new(),
            replaced: Vec::new(),
            profile: None,
            pending: Pending::new(&pool),
            recorder: None,
            held,
            pool,
        }
    }

    /// True if the client may have seen rows, after which a restart would reach it as 40001.
    pub(crate) fn is_streaming(&self) -> bool {
        self.has_output || self.is_paused
    }

    /// Returns the lock to take on a table's rows in place of the plan's.
    pub(crate) fn lock_of(&self, table: TableId, lock: sql_plan::RowLock) -> sql_plan::RowLock {
        let is_raised =
            lock == sql_plan::RowLock::NO_KEY_UPDATE && self.strongly_locked.contains(&table);
        if is_raised { sql_plan::RowLock::UPDATE } else { lock }
    }

    /// Returns the row that a recheck has put in the place of a node.
    pub(crate) fn kept_row(&self, node: &Node) -> Option<&Row> {
        let address = std::ptr::from_ref(node).addr();
        self.kept_rows.iter().find(|(at, _)| *at == address).map(|(_, row)| row)
    }
}

/// The context that operators use during one call into an execution.
pub(crate) struct Run<'a> {
    /// The statement's transaction.
    pub(crate) txn: &'a mut TxnHandle,
    /// The statement's inputs.
    pub(crate) ctx: &'a ExecContext<'a>,
    /// State that outlives this call.
    pub(crate) shared: &'a mut Shared,
    /// The rows that [`sql_plan::Expr::Outer`] refers to, innermost last.
    pub(crate) outer: Vec<Row>,
}

/// Work units charged per batch, regardless of its contents.
const STEP: u32 = 16;

impl Run<'_> {
    /// True if a restart would stay hidden from the client.
    pub(crate) fn can_restart(&self) -> bool {
        self.ctx.may_restart && !self.shared.is_streaming()
            || self.ctx.may_restart_caller && !self.shared.is_paused
    }

    /// Returns the plan's programs, which see neither a recheck's rows nor changed settings.
    fn subprograms(&self) -> Option<&Arc<dyn Subprograms>> {
        self.shared.subprograms.as_ref().filter(|_| {
            self.shared.replaced.is_empty()
                && self.shared.kept_rows.is_empty()
                && !self.ctx.routines.has_changed_settings()
        })
    }

    /// Returns the programs if they should run for many outer rows at once, to save round trips.
    pub(crate) fn batched_subprograms(&self) -> Option<Arc<dyn Subprograms>> {
        // Without a statement's snapshot, a call that waits for a lock advances the read timestamp, and
        // an earlier read could then fail its refresh.
        let is_safe = || !self.shared.pace.may_wait() || self.txn.reads().has_snapshot;
        let pays = || !self.txn.gateway().is_only_node() && is_safe();
        self.subprograms().filter(|_| pays()).cloned()
    }

    /// See [`Subprograms::rows`].
    pub(crate) async fn compiled_rows(&mut self, node: &Node) -> SqlResult<Option<Vec<Row>>> {
        let Some(programs) = self.subprograms().filter(|it| it.has(node)).cloned() else {
            return Ok(None);
        };
        programs.rows(node, self).await
    }

    /// Starts measuring a call of a node, if the execution has a profile.
    #[inline]
    pub(crate) fn begin_measuring(&mut self) -> Option<Box<Measurement>> {
        Some(self.shared.profile.as_ref()?.begin(self.txn, &self.shared.pool))
    }

    /// Records a call that started `loops` executions of `node` and returned `rows` rows.
    #[inline]
    pub(crate) fn end_measuring(
        &mut self,
        measurement: Option<Box<Measurement>>,
        node: &Node,
        loops: usize,
        rows: usize,
    ) {
        if let (Some(measurement), Some(profile)) = (measurement, &mut self.shared.profile) {
            profile.end(*measurement, node, (loops, rows), self.txn, &self.shared.pool);
        }
    }

    /// Checks for cancellation and periodically yields to other tasks. Called between units of
    /// work.
    pub(crate) async fn step(&mut self) -> SqlResult<()> {
        let interrupt = self.ctx.eval.interrupt;
        interrupt.spend(STEP)?;
        if interrupt.is_due() { interrupt.give_way().await } else { Ok(()) }
    }
}

impl AsMut<TxnHandle> for Run<'_> {
    fn as_mut(&mut self) -> &mut TxnHandle {
        self.txn
    }
}
