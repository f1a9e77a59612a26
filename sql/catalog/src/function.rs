//! Definitions of functions, operators, casts and aggregates, with PostgreSQL's names and OIDs.
//! Used by the binder, the executor and `pg_catalog`.
//!
//! `sql-functions` supplies the implementations as a [`Registry`], so changing a function body does
//! not rebuild the planner or executor.

mod large_object;
pub mod newer;
mod polymorphic;
mod reference;
mod registry;
mod slots;
pub mod sql_json;
mod statistic;
mod trigger_event;

use std::borrow::Cow;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

pub use large_object::LargeObjectRequest;
pub use reference::FunctionRef;
pub use registry::{Builtins, CastValue, Defaults, Output, Registry};
pub use slots::{LogicalMessage, PendingRows, SlotCall, SlotFunction};
pub use statistic::Statistic;
pub use trigger_event::TriggerEvent;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Pool, SMALL_BYTES};
use sql_values::types::{Datum, MAX_ARRAY_LEN, SqlType, TextFormat, TextStyle, Zone};

use crate::CatalogView;

/// Maximum size of a value in bytes: PostgreSQL's allocation limit.
pub const MAX_VALUE_LEN: usize = 0x3fff_ffff;

/// The OID of `meridian_table_ranges`, which the binder authorizes and the executor runs.
pub const TABLE_RANGES: u32 = 90_480;

/// The OIDs of `crosstab`, which runs queries as a user-defined function does.
pub const CROSSTAB: [u32; 3] = [15_300, 15_301, 15_302];

/// How freely a call may be moved or repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volatility {
    /// The same arguments always give the same result: may be folded when planning.
    Immutable,
    /// The same arguments give the same result within a statement.
    Stable,
    /// Every call must be evaluated.
    Volatile,
}

/// The session interface available to functions.
pub trait SessionState: Sync {
    /// A setting's value, as SHOW gives it.
    fn setting(&self, name: &str) -> Option<String>;
    /// Fails with 42501 if the current role may not read a setting.
    fn check_may_read_setting(&self, _name: &str) -> SqlResult<()> {
        Ok(())
    }
    /// Returns the rows of one of the functions that report to an event trigger.
    fn event_rows(&self, _: TriggerEvent) -> Option<Vec<Vec<Datum>>> {
        None
    }
    /// Queues a notification for delivery at commit.
    fn notify(&self, channel: &str, payload: &str) -> SqlResult<()>;
    /// The channels on which the session listens.
    fn channels(&self) -> Vec<String>;
    /// Returns the used fraction of the notification queue, from 0 to 1.
    fn queue_usage(&self) -> f64;
    /// Runs a monitoring function, which may ask other nodes.
    fn monitor(&self, _: MonitorRequest) -> PendingValue<'_> {
        Box::pin(async { Err(SqlError::unsupported("a monitoring function in this context")) })
    }
    /// Runs a function for replication slots. `writes_since` is the raw start timestamp of the
    /// caller's transaction, if that has written or locked rows. `memory` holds the result.
    fn slot<'a>(
        &'a self,
        _: SlotCall,
        _writes_since: Option<u64>,
        _memory: &'a Pool,
    ) -> PendingRows<'a> {
        let what = "a replication slot function in this context";
        Box::pin(async move { Err(SqlError::unsupported(what)) })
    }
    /// The two ends of the session's connection, if that is over a network.
    fn addresses(&self) -> Option<Addresses> {
        None
    }
    /// How the client authenticated, as `method:identity`, unless it was trusted.
    fn system_user(&self) -> Option<String> {
        None
    }
    /// The region of the session's node.
    fn gateway_region(&self) -> Option<String> {
        None
    }
    /// Whether a table's region, by default the primary one, differs from the session's. `None` if the
    /// node or the database has no region. The answer may lag, so it may only order reads.
    fn is_remote(&self, _region: Option<&str>) -> Option<bool> {
        None
    }
    /// When the node was started, in microseconds since 2000-01-01 UTC.
    fn node_started(&self) -> Option<i64> {
        None
    }
    /// The client's statement that runs, as `pg_stat_activity` shows it.
    fn statement(&self) -> Option<String> {
        None
    }
    /// Returns the trigger nesting depth.
    fn trigger_depth(&self) -> i32 {
        0
    }
    /// Sends a notice to the client, once for each statement.
    fn notice(&self, _: SqlError) {}
    /// Returns the aliases under which the session receives long `ctid` values.
    fn row_aliases(&self) -> Option<sql_values::types::tid::aliases::RowAliases> {
        None
    }
    /// Returns the random generator that `setseed` seeds.
    fn generator(&self) -> Option<&Generator> {
        None
    }
}

/// A function result that is not ready yet.
pub type PendingValue<'a> = Pin<Box<dyn Future<Output = SqlResult<Datum>> + Send + 'a>>;

/// A call of a monitoring function. Process IDs identify sessions.
#[derive(Clone, Debug, PartialEq)]
pub enum MonitorRequest {
    /// Lists the sessions that a session waits for.
    Blockers(i32),
    /// Tests whether a session waits for any of the given ones.
    IsBlockedBy(i32, Vec<Datum>),
    /// Cancels a session's statement.
    Cancel(i32),
    /// Terminates a session, and waits up to this many milliseconds for its end.
    Terminate(i32, u64),
    /// Discards the statement statistics of a role, a database and a query ID. Zero means any.
    ResetStatements(u32, u32, i64),
    /// Resets the counters of the current database.
    ResetCounters,
    /// Lists the SQL address of each of these nodes, or NULL for one that does not answer.
    SqlAddresses(Vec<u64>),
}

/// A session's random generator state; `None` until seeded.
pub type Generator = Mutex<Option<[u64; 2]>>;

/// The two ends of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// The client address.
    pub client: SocketAddr,
    /// The server address.
    pub server: SocketAddr,
}

/// A stub session for constant folding and tests.
pub struct NoSession;

impl SessionState for NoSession {
    fn setting(&self, _: &str) -> Option<String> {
        None
    }

    fn notify(&self, channel: &str, _: &str) -> SqlResult<()> {
        Err(SqlError::internal(format!("cannot notify channel {channel} without a session")))
    }

    fn channels(&self) -> Vec<String> {
        Vec::new()
    }

    fn queue_usage(&self) -> f64 {
        0.0
    }
}

/// The environment of a function call. Functions use it instead of the operating system.
#[derive(Clone, Copy)]
pub struct EvalContext<'a> {
    /// When the statement began, in microseconds since 2000-01-01 UTC.
    pub statement_time: i64,
    /// When the transaction began.
    pub transaction_time: i64,
    /// Reads the wall clock (`clock_timestamp`). Strictly increasing.
    pub clock: &'a (dyn Fn() -> i64 + Sync),
    /// 64 random bits (`random`, `gen_random_uuid`).
    pub random: &'a (dyn Fn() -> u64 + Sync),
    /// The session's time zone, as an IANA name.
    pub time_zone: &'a str,
    /// The session's text formatting settings.
    pub style: TextStyle,
    /// The catalog (`regclass`, `pg_table_is_visible`, `current_schema`).
    pub catalog: &'a dyn CatalogView,
    /// Built-in functions and casts.
    pub functions: &'static Registry,
    /// The session (`current_setting`, `set_config`).
    pub session: &'a dyn SessionState,
    /// The number of the session's connection (`pg_backend_pid`); zero is none.
    pub backend_pid: i32,
    /// Tracks work done and signals cancellation.
    pub interrupt: &'a Interrupt,
    /// The statement's memory pool.
    pub memory: &'a Pool,
}

impl<'a> EvalContext<'a> {
    /// Returns a context without a session or a clock.
    pub fn detached(
        functions: &'static Registry,
        catalog: &'a dyn CatalogView,
        interrupt: &'a Interrupt,
        memory: &'a Pool,
    ) -> Self {
        EvalContext {
            statement_time: 0,
            transaction_time: 0,
            clock: &|| 0,
            random: &|| 0,
            time_zone: "UTC",
            style: TextStyle::DEFAULT,
            catalog,
            functions,
            session: &NoSession,
            backend_pid: 0,
            interrupt,
            memory,
        }
    }

    /// Accounts for work in a long loop. Fails if the statement was cancelled.
    pub fn spend(&self, units: usize) -> SqlResult<()> {
        self.interrupt.spend(u32::try_from(units).unwrap_or(u32::MAX / 2))
    }

    /// Reserves memory for a new value. Fails with 53200 above the statement's budget, or 54000
    /// above the maximum value size.
    pub fn reserve(&self, bytes: usize) -> SqlResult<()> {
        if bytes <= SMALL_BYTES {
            return Ok(());
        }
        if bytes > MAX_VALUE_LEN {
            let text = "requested length too large";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        self.memory.add_scratch(bytes)?;
        self.interrupt.spend_bytes(bytes)
    }

    /// Reserves more memory for a growing value.
    pub fn reserve_piece(&self, bytes: usize) -> SqlResult<()> {
        self.memory.add_scratch(bytes)?;
        self.interrupt.spend_bytes(bytes)
    }

    /// Reserves memory for `count` array elements.
    pub fn reserve_elements(&self, count: usize) -> SqlResult<()> {
        if count > MAX_ARRAY_LEN {
            let text = format!("array size exceeds the maximum allowed ({MAX_ARRAY_LEN})");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        // Doubled, because most arrays are copied from a vector.
        let bytes = count.saturating_mul(2 * size_of::<Datum>());
        if bytes <= SMALL_BYTES {
            return Ok(());
        }
        self.memory.add_scratch(bytes)?;
        self.interrupt.spend_bytes(bytes)
    }

    /// The session's time zone.
    pub fn zone(&self) -> Zone {
        Zone::of_setting(self.time_zone).unwrap_or(Zone::UTC)
    }

    /// Returns the settings for text input and output.
    pub fn text_format(&self) -> TextFormat {
        TextFormat { zone: self.zone(), now: self.transaction_time, style: self.style }
    }

    /// Casts a value with the semantics of `Expr::Cast`. NULL stays NULL.
    pub fn cast(
        &self,
        value: Datum,
        from: SqlType,
        to: SqlType,
        explicit: bool,
    ) -> SqlResult<Datum> {
        (self.functions.cast_value())(self, value, from, to, explicit)
    }

    /// A value of a type as text; `reg` types show names.
    pub fn output(&self, ty: SqlType, value: &Datum) -> SqlResult<String> {
        (self.functions.output())(self, ty, value)
    }
}

/// A scalar function's body. Strict functions are never called with a NULL.
pub type ScalarFn = fn(&EvalContext<'_>, &[Datum]) -> SqlResult<Datum>;

/// An operation on a sequence, identified by OID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceRequest {
    /// The next value (`nextval`).
    Next(u32),
    /// The value that this session has taken last (`currval`).
    Current(u32),
    /// This session's most recent value from any sequence (`lastval`).
    Latest,
    /// Sets the position (`setval`).
    Set {
        /// The sequence.
        id: u32,
        /// The value.
        value: i64,
        /// True if `nextval` advances past `value`.
        is_called: bool,
    },
    /// The last value allocated by any session, or NULL (`pg_sequence_last_value`).
    Last(u32),
    /// The last value and whether it was issued, as a record (`pg_get_sequence_data`).
    State(u32),
}

/// A request for the primary key of a new row in a distributed table.
#[derive(Clone, Debug, PartialEq)]
pub struct TenantId {
    /// The OID of a sequence, or a UUID to adapt.
    pub source: Datum,
    /// The row's tenant.
    pub tenant: Datum,
    /// The table.
    pub table: u32,
}

/// A request for the tenant of the row that a new row refers to (DISTRIBUTION-5).
#[derive(Clone, Debug, PartialEq)]
pub struct ParentTenant {
    /// The parent's primary key.
    pub key: Datum,
    /// The parent's table.
    pub table: u32,
    /// The type of the result.
    pub ty: SqlType,
}

/// An advisory lock key. Different variants never conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AdvisoryKey {
    /// One 64-bit key.
    One(i64),
    /// Two 32-bit keys.
    Two(i32, i32),
    /// The key for LOCK TABLE. SQL functions cannot name it.
    Table(u32),
    /// The key for the self-conflicting SHARE UPDATE EXCLUSIVE mode of LOCK TABLE.
    TableUpkeep(u32),
    /// Held by the transaction that has exported the snapshot with this raw timestamp.
    Snapshot(u64),
}

/// An operation on the session's advisory locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdvisoryRequest {
    /// Acquires a lock.
    Lock {
        /// The lock key.
        key: AdvisoryKey,
        /// Shared rather than exclusive.
        shared: bool,
        /// Released at transaction end rather than session end.
        of_transaction: bool,
        /// Wait for the lock. If false, return whether it was acquired immediately.
        wait: bool,
    },
    /// Releases a session lock and returns whether it was held.
    Unlock {
        /// The lock key.
        key: AdvisoryKey,
        /// True if the lock is shared.
        shared: bool,
    },
    /// Releases all session locks.
    UnlockAll,
    /// Exports the transaction's snapshot and returns its identifier.
    ExportSnapshot,
}

/// A user-defined function. The executor of the calling statement runs its body.
#[derive(Clone, Debug, PartialEq)]
pub struct UserFunction {
    /// The ID of the descriptor that holds the body.
    pub group: u32,
    /// Argument names; empty for an unnamed argument.
    pub names: Vec<String>,
    /// Default expressions for the trailing arguments.
    pub defaults: Vec<String>,
    /// Output column names. For a scalar result, its name, if any.
    pub columns: Vec<String>,
    /// Output column types, possibly polymorphic.
    pub outputs: Vec<ParamType>,
    /// True if it returns a set.
    pub is_set: bool,
    /// True for a procedure, which only CALL can invoke.
    pub is_procedure: bool,
    /// True if the body may write.
    pub writes: bool,
    /// True if it runs with its owner's privileges.
    pub is_definer: bool,
}

/// A function's OID, with its descriptor ID if user-defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Callable {
    /// The descriptor; zero for one that is built in.
    pub group: u32,
    /// The oid.
    pub oid: u32,
}

/// A user-defined aggregate, which folds rows with a transition function.
#[derive(Clone, Debug, PartialEq)]
pub struct UserAggregate {
    /// The descriptor ID.
    pub group: u32,
    /// The type of the state.
    pub state: ParamType,
    /// The state before the first row, as text; NULL if there is none.
    pub start: Option<String>,
    /// The state transition function.
    pub step: Callable,
    /// The final function. Without one, the state is the result.
    pub end: Option<Callable>,
    /// The final function also receives NULLs for the aggregate's arguments, to resolve its type.
    pub end_takes_all: bool,
}

/// A call to a user-defined function.
#[derive(Clone, Debug, PartialEq)]
pub struct UserFunctionCall {
    /// The function.
    pub function: FunctionRef,
    /// The values of its arguments.
    pub args: Vec<Datum>,
    /// The argument types.
    pub types: Vec<SqlType>,
    /// The result type, or the field types if the caller supplies a column definition list.
    pub result: Vec<SqlType>,
}

/// A request that a function delegates to the statement's executor.
#[derive(Clone, Debug, PartialEq)]
pub enum ExecutorRequest {
    /// A sequence operation.
    Sequence(SequenceRequest),
    /// Generates a primary key whose entry lies with its row.
    TenantId(Box<TenantId>),
    /// The tenant of a new row's parent.
    ParentTenant(Box<ParentTenant>),
    /// An advisory lock operation.
    Advisory(AdvisoryRequest),
    /// Sleeps for this many microseconds.
    Sleep(u64),
    /// Returns the transaction ID.
    Transaction {
        /// Return `xid8` rather than `bigint`.
        as_xid8: bool,
        /// Return NULL unless the transaction has written, locked a row or asked for its ID.
        if_assigned: bool,
    },
    /// Returns an object's size in bytes.
    Size(SizeTarget),
    /// Reads one value of a statistics view.
    Statistic(Box<Statistic>),
    /// Calls a user-defined function.
    Written(Box<UserFunctionCall>),
    /// Returns the status of the transaction with this ID.
    TransactionStatus(u64),
    /// Returns the current snapshot, as a value of this type.
    Snapshot(SqlType),
    /// Changes a session setting.
    Setting(Box<SettingChange>),
    /// Calls a monitoring function.
    Monitor(Box<MonitorRequest>),
    /// Calls a large object function.
    LargeObject(Box<LargeObjectRequest>),
    /// Calls a scalar function for replication slots.
    Slot(Box<SlotCall>),
    /// Adds a logical message to the transaction.
    Message(Box<LogicalMessage>),
}

/// The arguments of `set_config`.
#[derive(Clone, Debug, PartialEq)]
pub struct SettingChange {
    /// The setting's name.
    pub name: String,
    /// The new value; none resets the setting.
    pub value: Option<String>,
    /// The change ends with the transaction.
    pub local: bool,
}

/// The target of a size request.
#[derive(Clone, Debug, PartialEq)]
pub enum SizeTarget {
    /// A missing object, whose size is NULL.
    Nothing,
    /// Some indexes of a table, together.
    Indexes {
        /// The id of the table's database.
        database: u32,
        /// The table ID.
        table: u32,
        /// The numbers of the indexes.
        indexes: Vec<u32>,
        /// The slots in which the table has keys.
        slots: Vec<u16>,
    },
    /// All tables of the database with this id.
    Database(u32),
}

/// A function body that returns a request for the executor.
pub type RequestFn = fn(&EvalContext<'_>, &[Datum]) -> SqlResult<ExecutorRequest>;

/// A set-returning function's body. It produces rows lazily, each in a short time.
pub type SetFn = fn(&EvalContext<'_>, &[Datum]) -> SqlResult<SetRows>;

/// Rows of a set-returning function that are still to come. An error ends them.
pub type SetRows = Box<dyn Iterator<Item = SqlResult<Vec<Datum>>> + Send + Sync>;

/// A running aggregate over one group.
pub trait Accumulator: Send + Sync {
    /// Takes the arguments of one row.
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()>;
    /// Returns the result. This ends the group, unless [`goes_on`](Accumulator::goes_on) is true.
    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum>;
    /// Returns the approximate heap size in bytes.
    fn held(&self) -> usize {
        0
    }
    /// True iff [`Accumulator::finish`] gives the result so far, and more rows may follow.
    fn goes_on(&self) -> bool {
        false
    }
    /// Announces how many rows have a last argument that is not NULL. Called before the first row,
    /// if the input is ordered.
    fn expect_values(&mut self, count: usize) {
        let _ = count;
    }
    /// Prepares for calls to [`Accumulator::remove`]. Called before the first row.
    fn slide(&mut self) {}
    /// Removes the oldest row. Returns false if it cannot; the caller then recomputes from the
    /// remaining rows.
    fn remove(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        let _ = (ctx, args);
        Ok(false)
    }
}

/// A window function's view of a partition: rows in window order, numbered from zero.
pub trait WindowRows {
    /// Returns the number of rows.
    fn count(&self) -> usize;
    /// Returns the current row's position.
    fn current(&self) -> usize;
    /// Returns the current row's peer group.
    fn peers(&self) -> Range<usize>;
    /// Returns the number of preceding peer groups.
    fn groups_before(&self) -> usize;
    /// A row of the frame, counted from its beginning or from its end.
    fn in_frame(&self, nth: usize, from_end: bool) -> Option<usize>;
    /// The value of an argument for a row.
    fn argument(&self, row: usize, argument: usize) -> Datum;
}

/// A window function's state for one partition, called for each row in order.
pub type WindowFn = Box<dyn FnMut(&dyn WindowRows) -> SqlResult<Datum> + Send + Sync>;

/// A function's implementation.
#[derive(Clone)]
pub enum Body {
    /// One value.
    Scalar(ScalarFn),
    /// Rows, with the names of their columns.
    Set(SetFn, &'static [&'static str]),
    /// A scalar that the executor supplies. Always volatile.
    Request(RequestFn),
    /// A user-defined function.
    UserFunction(Arc<UserFunction>),
    /// A built-in aggregate.
    Aggregate(fn() -> Box<dyn Accumulator>),
    /// A user-defined aggregate.
    UserAggregate(Arc<UserAggregate>),
    /// An ordered-set aggregate, fed in WITHIN GROUP order. The trailing arguments are the sort
    /// keys.
    OrderedSet(fn() -> Box<dyn Accumulator>),
    /// A window function.
    Window(fn() -> WindowFn),
}

/// A parameter's or result's type, as `pg_proc` has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamType {
    /// This type.
    Exact(SqlType),
    /// `anyelement`: all of them in a signature are the same.
    AnyElement,
    /// `anyarray`: an array of the `anyelement`.
    AnyArray,
    /// `anynonarray`: an `anyelement` that is no array.
    AnyNonArray,
    /// `anyenum`: an `anyelement` that is an enum.
    AnyEnum,
    /// `anyrange`: a range of the `anyelement`.
    AnyRange,
    /// `anymultirange`: a multirange of the `anyelement`.
    AnyMultirange,
    /// `anycompatible`: the common type of all such parameters.
    AnyCompatible,
    /// `anycompatiblearray`: an array of the `anycompatible`.
    AnyCompatibleArray,
    /// `anycompatiblenonarray`: an `anycompatible` that is no array.
    AnyCompatibleNonArray,
    /// `anycompatiblerange`: a range of the `anycompatible`.
    AnyCompatibleRange,
    /// `anycompatiblemultirange`: a multirange of the `anycompatible`.
    AnyCompatibleMultirange,
    /// `"any"`.
    Any,
}

/// A function or aggregate.
#[derive(Clone)]
pub struct Function {
    /// Its oid in `pg_proc`.
    pub oid: u32,
    /// Its name.
    pub name: Cow<'static, str>,
    /// Types of its arguments.
    pub args: Cow<'static, [ParamType]>,
    /// The last argument may be repeated.
    pub variadic: bool,
    /// The result type. For a set, the column's type, or `record` if there are several.
    pub result: ParamType,
    /// The column types of a multi-column set.
    pub columns: Cow<'static, [SqlType]>,
    /// The call receives an extra array argument with all values of its enum.
    pub with_values: bool,
    /// The call receives its result type as an extra numeric argument ([`SqlType::numbered`]).
    pub with_type: bool,
    /// A NULL argument gives NULL without a call.
    pub strict: bool,
    /// The volatility category.
    pub volatility: Volatility,
    /// The implementation.
    pub body: Body,
    /// The vectorized equivalent, if any.
    pub kernel: Option<Kernel>,
}

/// A binary operation that the executor may vectorize: a plain comparison of the physical values,
/// or overflow-checked integer arithmetic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kernel {
    /// `=`
    Equal,
    /// `<>`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterEqual,
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
}

/// Compares by OID, which is unique.
impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.oid == other.oid
    }
}

impl Eq for Function {}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", self.name, self.oid)
    }
}

impl Function {
    /// Sets the vectorized kernel.
    pub const fn kernel(mut self, kernel: Kernel) -> Self {
        self.kernel = Some(kernel);
        self
    }

    /// Marks the function STABLE.
    pub const fn stable(mut self) -> Self {
        self.volatility = Volatility::Stable;
        self
    }

    /// Marks the function VOLATILE.
    pub const fn volatile(mut self) -> Self {
        self.volatility = Volatility::Volatile;
        self
    }

    /// Marks the function CALLED ON NULL INPUT.
    pub const fn lenient(mut self) -> Self {
        self.strict = false;
        self
    }

    /// Sets the column types of a multi-column result.
    pub const fn columns(mut self, columns: &'static [SqlType]) -> Self {
        // A `const fn` cannot drop the old list, which is borrowed in a built-in function.
        std::mem::forget(std::mem::replace(&mut self.columns, Cow::Borrowed(columns)));
        self
    }

    /// See [`Function::with_values`].
    pub const fn with_values(mut self) -> Self {
        self.with_values = true;
        self
    }

    /// See [`Function::with_type`].
    pub const fn with_type(mut self) -> Self {
        self.with_type = true;
        self
    }

    /// True for a built-in function that reads `default_text_search_config`.
    pub fn uses_default_configuration(&self) -> bool {
        let is_search = |ty: &ParamType| {
            matches!(
                ty,
                ParamType::Exact(SqlType::TsVector | SqlType::TsQuery | SqlType::RegConfig)
            )
        };
        self.volatility == Volatility::Stable
            && !matches!(self.body, Body::UserFunction(_))
            && (self.args.iter().chain([&self.result]).any(is_search)
                || matches!(&*self.name, "ts_debug" | "ts_match_tt"))
    }

    /// Makes the last argument variadic.
    pub const fn variadic(mut self) -> Self {
        self.variadic = true;
        self
    }
}

/// An operator: a name for a function of one or two arguments.
#[derive(Clone, Copy, Debug)]
pub struct Operator {
    /// Its oid in `pg_operator`.
    pub oid: u32,
    /// Its name: `+`, `~~`.
    pub name: &'static str,
    /// Left type; none for a prefix operator.
    pub left: Option<ParamType>,
    /// Right type.
    pub right: ParamType,
    /// Result type.
    pub result: ParamType,
    /// The function.
    pub function: u32,
    /// The operator with sides exchanged, by oid; zero if none.
    pub commutator: u32,
    /// The operator with the opposite result, by oid; zero if none.
    pub negator: u32,
}

impl Operator {
    /// True for a geometric operator. Its `=` and `<` compare areas with a tolerance, so they say
    /// nothing about the identity or order of values.
    pub fn is_geometric(&self) -> bool {
        matches!(self.right, ParamType::Exact(ty) if ty.is_geometric())
    }
}

/// When a cast may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    /// In any context.
    Implicit,
    /// On storing into a column.
    Assignment,
    /// Only as an explicit cast.
    Explicit,
}

/// How a cast is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CastMethod {
    /// By a function.
    Function(u32),
    /// The representation is the same.
    Binary,
    /// By output and input functions.
    InOut,
}

/// An entry of `pg_cast`.
#[derive(Clone, Copy, Debug)]
pub struct Cast {
    /// From this type, without modifier.
    pub from: SqlType,
    /// To this type, without modifier.
    pub to: SqlType,
    /// The context in which the cast applies.
    pub context: CastContext,
    /// The conversion method.
    pub method: CastMethod,
}
