//! What can be called: functions, operators, casts and aggregates, as the binder resolves them, the executor runs them,
//! and `pg_catalog` shows them. With PostgreSQL's names and OIDs.
//!
//! What they do is said elsewhere (`sql-functions`), which hands in its tables as a [`Registry`]: nothing that plans or
//! runs statements is built anew when a function's body changes.

mod polymorphic;
mod registry;

use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Mutex;

pub use registry::{Builtins, CastValue, Defaults, Output, Registry};

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Pool, SMALL_BYTES};
use sql_values::types::{ARRAY_LEN_MAX, Datum, SqlType, TextFormat, TextStyle, Zone};

use crate::CatalogView;

/// Bytes that a value has at most: PostgreSQL's bound of an allocation.
pub const VALUE_LEN_MAX: usize = 0x3fff_ffff;

/// How freely a call may be moved or repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volatility {
    /// The same arguments always give the same result: may be folded when planning.
    Immutable,
    /// The same within a statement.
    Stable,
    /// Every call counts.
    Volatile,
}

/// What functions may ask of the session, and do to it.
pub trait SessionState: Sync {
    /// A setting's value, as SHOW gives it.
    fn setting(&self, name: &str) -> Option<String>;
    /// Says something to who listens on a channel, when the transaction commits.
    fn say(&self, channel: &str, payload: &str) -> SqlResult<()>;
    /// The channels on which the session listens.
    fn channels(&self) -> Vec<String>;
    /// Which part is full, from 0 to 1, of the room for what was said and not heard.
    fn unheard(&self) -> f64;
    /// The connections for which a connection waits.
    fn blockers(&self, connection: i32) -> Vec<i32>;
    /// Stops the statement of another connection, or ends it. False: there is none of this number.
    fn signal(&self, connection: i32, ends: bool) -> SqlResult<bool>;
    /// The two ends of the session's connection, if that is over a network.
    fn addresses(&self) -> Option<Addresses> {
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
    /// How many triggers are being called, each within the one before.
    fn trigger_depth(&self) -> i32 {
        0
    }
    /// What `setseed` seeds.
    fn generator(&self) -> Option<&Generator> {
        None
    }
}

/// The state of a session's own generator of numbers; none until it is seeded.
pub type Generator = Mutex<Option<[u64; 2]>>;

/// The two ends of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// The client's.
    pub client: SocketAddr,
    /// The node's.
    pub server: SocketAddr,
}

/// Where there is no session: while constants are computed, and in tests.
pub struct NoSession;

impl SessionState for NoSession {
    fn setting(&self, _: &str) -> Option<String> {
        None
    }

    fn say(&self, channel: &str, _: &str) -> SqlResult<()> {
        Err(SqlError::internal(format!("there is no session to say something on {channel}")))
    }

    fn channels(&self) -> Vec<String> {
        Vec::new()
    }

    fn unheard(&self) -> f64 {
        0.0
    }

    fn blockers(&self, _: i32) -> Vec<i32> {
        Vec::new()
    }

    fn signal(&self, _: i32, _: bool) -> SqlResult<bool> {
        Ok(false)
    }
}

/// What a call may ask of its surroundings: never the operating system.
#[derive(Clone, Copy)]
pub struct EvalContext<'a> {
    /// When the statement began, in microseconds since 2000-01-01 UTC.
    pub statement_time: i64,
    /// When the transaction began.
    pub transaction_time: i64,
    /// The wall clock now (`clock_timestamp`).
    ///
    /// Every call gives a later one.
    pub clock: &'a (dyn Fn() -> i64 + Sync),
    /// 64 random bits (`random`, `gen_random_uuid`).
    pub random: &'a (dyn Fn() -> u64 + Sync),
    /// The session's time zone, as an IANA name.
    pub time_zone: &'a str,
    /// What the session chooses of how values look as text.
    pub style: TextStyle,
    /// The catalog (`regclass`, `pg_table_is_visible`, `current_schema`).
    pub catalog: &'a dyn CatalogView,
    /// What can be called, and how values are cast.
    pub functions: &'static Registry,
    /// The session (`current_setting`, `set_config`).
    pub session: &'a dyn SessionState,
    /// The number of the session's connection (`pg_backend_pid`); zero is none.
    pub backend_pid: i32,
    /// Stops the statement; counts what functions do.
    pub interrupt: &'a Interrupt,
    /// The statement's memory, for what functions make.
    pub memory: &'a Pool,
}

impl EvalContext<'_> {
    /// Counts work of a loop that does not end soon. Fails if the statement was asked to stop.
    pub fn spend(&self, units: usize) -> SqlResult<()> {
        self.interrupt.spend(u32::try_from(units).unwrap_or(u32::MAX / 2))
    }

    /// Counts the bytes of a value that is about to be made. What does not fit in a statement fails with 53200, what is
    /// longer than any value may be with 54000.
    pub fn reserve(&self, bytes: usize) -> SqlResult<()> {
        if bytes <= SMALL_BYTES {
            return Ok(());
        }
        if bytes > VALUE_LEN_MAX {
            let text = "requested length too large";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        self.memory.add_scratch(bytes)?;
        self.interrupt.spend_bytes(bytes)
    }

    /// Counts a further piece of a value that grows.
    pub fn reserve_piece(&self, bytes: usize) -> SqlResult<()> {
        self.memory.add_scratch(bytes)?;
        self.interrupt.spend_bytes(bytes)
    }

    /// The same for so many elements of an array.
    pub fn reserve_elements(&self, count: usize) -> SqlResult<()> {
        if count > ARRAY_LEN_MAX {
            let text = format!("array size exceeds the maximum allowed ({ARRAY_LEN_MAX})");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        // Twice: most arrays are made of a vector.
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

    /// What text of values depends on.
    pub fn text_format(&self) -> TextFormat {
        TextFormat { zone: self.zone(), now: self.transaction_time, style: self.style }
    }

    /// Casts a value as a plan's cast means it. NULL stays NULL.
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

/// What a call asks of a sequence, by its oid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceRequest {
    /// The next value (`nextval`).
    Next(u32),
    /// The value that this session has taken last (`currval`).
    Current(u32),
    /// That of the sequence from which this session has taken a value last (`lastval`).
    Latest,
    /// To stand at a value, which has been taken or not (`setval`).
    Set {
        /// The sequence.
        id: u32,
        /// The value.
        value: i64,
        /// The next one is that after it.
        is_called: bool,
    },
    /// The last value that anybody has taken; NULL if nobody has (`pg_sequence_last_value`).
    Last(u32),
}

/// What an advisory lock is known by. The kinds never meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AdvisoryKey {
    /// One number.
    One(i64),
    /// Two smaller ones.
    Two(i32, i32),
    /// What LOCK TABLE takes of a table, and no function can name.
    Table(u32),
    /// The same for the mode that keeps only its like away: SHARE UPDATE EXCLUSIVE.
    TableUpkeep(u32),
    /// Held by the transaction that has exported the snapshot with this raw timestamp.
    Snapshot(u64),
}

/// What a call asks of the session's advisory locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdvisoryRequest {
    /// A lock.
    Lock {
        /// Which.
        key: AdvisoryKey,
        /// Others may share it.
        shared: bool,
        /// It ends with the transaction, not with the session.
        of_transaction: bool,
        /// Others are waited for; or the answer is whether it was to be had at once.
        wait: bool,
    },
    /// To give back a lock of the session's: was there one?
    Unlock {
        /// Which.
        key: AdvisoryKey,
        /// It was taken so.
        shared: bool,
    },
    /// To give back all locks of the session's.
    UnlockAll,
    /// To export the transaction's snapshot. The answer is its identifier.
    ExportSnapshot,
}

/// A function that a user wrote in SQL: whoever runs the caller's statement runs its statements.
#[derive(Clone, Debug, PartialEq)]
pub struct Written {
    /// The descriptor that has its text.
    pub group: u32,
    /// Names of its arguments, by which calls and the text may use them; empty for one that has none.
    pub names: Vec<String>,
    /// Expressions for its last arguments, where a call leaves them out.
    pub defaults: Vec<String>,
    /// Names of the columns of its rows; of one that gives values, the name that they have, if any.
    pub columns: Vec<String>,
    /// Their types, which may be what a call makes of them.
    pub outputs: Vec<ParamType>,
    /// It gives any number of them.
    pub is_set: bool,
    /// CALL calls it, and nobody else.
    pub is_procedure: bool,
    /// It may write.
    pub writes: bool,
}

/// A function by its oid; of one that a user wrote, with the descriptor that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Callable {
    /// The descriptor; zero for one that is built in.
    pub group: u32,
    /// The oid.
    pub oid: u32,
}

/// An aggregate that a user made of functions: each row makes the next state of the one before.
#[derive(Clone, Debug, PartialEq)]
pub struct Folded {
    /// The descriptor that has it.
    pub group: u32,
    /// The type of the state.
    pub state: ParamType,
    /// The state before the first row, as text; NULL if there is none.
    pub start: Option<String>,
    /// What gives the next state of one and of a row's arguments.
    pub step: Callable,
    /// What gives the result of the last state, unless that is it.
    pub end: Option<Callable>,
    /// That takes the aggregate's arguments too, all of them NULL: they say its type.
    pub end_takes_all: bool,
}

/// A call of a function that a user wrote.
#[derive(Clone, Debug, PartialEq)]
pub struct WrittenCall {
    /// The function.
    pub function: &'static Function,
    /// The values of its arguments.
    pub args: Vec<Datum>,
    /// Their types.
    pub types: Vec<SqlType>,
    /// The type of its result; of one that gives records of whatever fields the caller says, those of the fields.
    pub result: Vec<SqlType>,
}

/// What a call asks that only whoever runs the statement can answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Question {
    /// Of a sequence.
    Sequence(SequenceRequest),
    /// Of the session's advisory locks.
    Advisory(AdvisoryRequest),
    /// To wait for so many microseconds.
    Sleep(u64),
    /// The number of the transaction.
    Transaction {
        /// Not as a `bigint`.
        as_xid8: bool,
    },
    /// How many bytes something has.
    Size(Measured),
    /// The value of a function that a user wrote.
    Written(Box<WrittenCall>),
    /// To change a setting of the session.
    Setting(Box<SettingChange>),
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

/// What is asked for its size.
#[derive(Clone, Debug, PartialEq)]
pub enum Measured {
    /// What is not there: its size is NULL.
    Nothing,
    /// Some indexes of a table, together.
    Indexes {
        /// The id of the table's database.
        database: u32,
        /// Its own.
        table: u32,
        /// The numbers of the indexes.
        indexes: Vec<u32>,
    },
    /// All tables of the database with this id.
    Database(u32),
}

/// A body that asks something.
pub type AskFn = fn(&EvalContext<'_>, &[Datum]) -> SqlResult<Question>;

/// A set-returning function's body: it makes its rows when they are asked for, each in little time.
pub type SetFn = fn(&EvalContext<'_>, &[Datum]) -> SqlResult<SetRows>;

/// Rows of a set-returning function that are still to come. An error ends them.
pub type SetRows = Box<dyn Iterator<Item = SqlResult<Vec<Datum>>> + Send + Sync>;

/// A running aggregate over one group.
pub trait Accumulator: Send + Sync {
    /// Takes the arguments of one row.
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()>;
    /// The result; the group is done, unless the accumulator [`goes_on`](Accumulator::goes_on).
    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum>;
    /// About the bytes that it holds outside of itself.
    fn held(&self) -> usize {
        0
    }
    /// True iff [`Accumulator::finish`] gives the result so far, and more rows may follow.
    fn goes_on(&self) -> bool {
        false
    }
    /// Rows will be taken back by [`Accumulator::remove`]. Told before the first one is added.
    fn slide(&mut self) {}
    /// Takes back the arguments of a row: of those that are in, the one that was added first. False where that cannot be
    /// done: then whoever asked begins anew with the rows that are left.
    fn remove(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<bool> {
        let _ = (ctx, args);
        Ok(false)
    }
}

/// What a window function sees: the rows of a partition in the window's order, numbered from zero.
pub trait WindowRows {
    /// How many there are.
    fn count(&self) -> usize;
    /// The present one.
    fn current(&self) -> usize;
    /// Those that the order does not tell from the present one.
    fn peers(&self) -> Range<usize>;
    /// How many groups of such peers are before.
    fn groups_before(&self) -> usize;
    /// A row of the frame, counted from its beginning or from its end.
    fn in_frame(&self, nth: usize, from_end: bool) -> Option<usize>;
    /// The value of an argument for a row.
    fn argument(&self, row: usize, argument: usize) -> &Datum;
}

/// A window function within a partition: asked for each row in turn.
pub type WindowFn = Box<dyn FnMut(&dyn WindowRows) -> SqlResult<Datum> + Send + Sync>;

/// What a function does.
#[derive(Clone, Copy)]
pub enum Body {
    /// One value.
    Scalar(ScalarFn),
    /// Rows, with the names of their columns.
    Set(SetFn, &'static [&'static str]),
    /// One value, which is asked of whoever runs the statement. Every call is volatile.
    Asks(AskFn),
    /// What statements give that a user wrote.
    Written(&'static Written),
    /// One value a group.
    Aggregate(fn() -> Box<dyn Accumulator>),
    /// The same, by functions.
    Folded(&'static Folded),
    /// One value a group, whose rows are fed in the order of WITHIN GROUP. The last arguments are what they are ordered by.
    OrderedSet(fn() -> Box<dyn Accumulator>),
    /// One value a row, of the rows around it.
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
    /// `anycompatible`: what all of them in a signature have in common.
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
#[derive(Clone, Copy)]
pub struct Function {
    /// Its oid in `pg_proc`.
    pub oid: u32,
    /// Its name.
    pub name: &'static str,
    /// Types of its arguments.
    pub args: &'static [ParamType],
    /// The last argument may be repeated.
    pub variadic: bool,
    /// Type of its result; of a set of one column, that column's; of several, record.
    pub result: ParamType,
    /// Types of the columns of a set of several.
    pub columns: &'static [SqlType],
    /// The call gets all values of its enum in an array behind the arguments.
    pub with_values: bool,
    /// The call gets the type of its result behind the arguments, as a number ([`SqlType::numbered`]).
    pub with_type: bool,
    /// A NULL argument gives NULL without a call.
    pub strict: bool,
    /// How freely it may be moved.
    pub volatility: Volatility,
    /// What it does.
    pub body: Body,
    /// What does the same over whole columns, if anything can.
    pub kernel: Option<Kernel>,
}

/// What a function of two arguments does, where that is what the representation of its arguments says: a plain order, or
/// arithmetic of integers with errors beyond their bounds. An executor of columns may compute it in its own way.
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

/// A function is its oid: no two share one.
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
    /// A kernel may compute it.
    pub const fn kernel(self, kernel: Kernel) -> Self {
        Function { kernel: Some(kernel), ..self }
    }

    /// The same within a statement.
    pub const fn stable(self) -> Self {
        Function { volatility: Volatility::Stable, ..self }
    }

    /// Every call counts.
    pub const fn volatile(self) -> Self {
        Function { volatility: Volatility::Volatile, ..self }
    }

    /// It is called with NULLs too.
    pub const fn lenient(self) -> Self {
        Function { strict: false, ..self }
    }

    /// The types of the columns of its rows, of which it has several.
    pub const fn columns(self, columns: &'static [SqlType]) -> Self {
        Function { columns, ..self }
    }

    /// See [`Function::with_values`].
    pub const fn with_values(self) -> Self {
        Function { with_values: true, ..self }
    }

    /// See [`Function::with_type`].
    pub const fn with_type(self) -> Self {
        Function { with_type: true, ..self }
    }

    /// Its last argument may be repeated.
    pub const fn variadic(self) -> Self {
        Function { variadic: true, ..self }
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

/// When a cast may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    /// Wherever types do not fit.
    Implicit,
    /// On storing into a column.
    Assignment,
    /// Only where it is written.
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
    /// When.
    pub context: CastContext,
    /// How.
    pub method: CastMethod,
}
