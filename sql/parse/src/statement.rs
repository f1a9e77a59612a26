//! Parsed statements. Queries are syntax trees for the binder. Other statements have typed fields
//! with unresolved names. Unquoted identifiers are lowercased and truncated to 63 bytes.

use std::fmt;
use std::ops::Deref;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};

use sql_values::memory::Reservation;
use sql_values::stack::Tree;

use super::name::Name;
use super::source_map::SourceMap;
use super::syntax;
use crate::{AsOf, Control, Ddl};

/// A statement and its source text.
#[derive(Clone, Debug)]
pub struct Parsed {
    /// The statement's text, without surrounding blanks and the semicolon: the plan cache's key.
    pub text: String,
    /// The parsed statement.
    pub statement: Statement,
    /// The AS OF SYSTEM TIME clause.
    pub as_of: Option<Arc<AsOf>>,
    /// Caches the ID for the statement statistics. The instances of a template share it.
    pub query_id: Arc<OnceLock<i64>>,
    /// Memory reserved for the tree. `None` if an enclosing statement holds the reservation.
    pub(crate) _held: Option<TreeReservation>,
}

/// A tree's memory reservation, released when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct TreeReservation {
    _bytes: Arc<Reservation>,
}

impl fmt::Debug for TreeReservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Held")
    }
}

impl TreeReservation {
    pub(crate) fn new(bytes: Reservation) -> Self {
        TreeReservation { _bytes: Arc::new(bytes) }
    }
}

/// A parsed statement. Execution matches exhaustively on each kind, so an unhandled statement is a
/// compile error.
#[derive(Clone, Debug)]
pub enum Statement {
    /// SELECT, VALUES, TABLE, INSERT, UPDATE, DELETE: goes to the binder.
    Query(Box<Query>),
    /// EXPLAIN.
    Explain {
        /// What to show.
        options: ExplainOptions,
        /// A query or EXECUTE.
        statement: Box<Statement>,
    },
    /// COPY.
    Copy(Copy),
    /// EXECUTE.
    Execute {
        /// The prepared statement.
        name: String,
        /// Values of the parameters: expressions for the binder.
        arguments: Vec<Expression>,
    },
    /// DECLARE CURSOR.
    DeclareCursor(DeclareCursor),
    /// FETCH, MOVE.
    Fetch {
        /// The cursor.
        name: String,
        /// The rows to fetch.
        direction: FetchDirection,
        /// True for MOVE.
        only_move: bool,
    },
    /// The name of a PostgreSQL statement that Meridian does not support.
    Unsupported(String),
    /// A DDL statement.
    Ddl(Ddl),
    /// A session control statement.
    Control(Control),
}

/// Which kind of query, for command tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryKind {
    /// SELECT, VALUES, TABLE.
    Select,
    /// INSERT.
    Insert,
    /// UPDATE.
    Update,
    /// DELETE.
    Delete,
    /// MERGE.
    Merge,
    /// CALL.
    Call,
}

/// A query's syntax tree and source positions.
#[derive(Clone, Debug)]
pub struct Query {
    /// The kind of the outermost statement.
    pub kind: QueryKind,
    /// The tree.
    pub ast: SharedTree,
    /// The source map.
    pub source_map: Arc<SourceMap>,
    /// Set if the tree is a template's, with parameters in place of these literals.
    pub literals: Option<Arc<Literals>>,
}

impl Query {
    /// Marks the query as bound SQL or as Meridian's own, in which no user's function can take the
    /// place of a built-in one.
    pub fn mark_bound(&mut self) {
        Arc::make_mut(&mut self.source_map).is_written = false;
    }
}

/// A statement's syntax tree. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SharedTree(pub(crate) Arc<Tree<syntax::Query>>);

impl Deref for SharedTree {
    type Target = syntax::Query;

    fn deref(&self) -> &syntax::Query {
        &self.0
    }
}

/// What distinguishes a statement from the others with its template.
#[derive(Debug)]
pub struct Literals {
    /// The client's whole text, to which error positions refer.
    pub source: String,
    /// The template's text.
    pub template: String,
    /// The values of the template's parameters.
    pub values: Vec<Literal>,
    /// Counts the template's statements that found no shared plan.
    pub misses: Arc<AtomicU32>,
}

/// A literal that a template replaces with a parameter.
#[derive(Debug)]
pub enum Literal {
    /// A number as written, with its sign.
    Number(String),
    /// A string's contents.
    String(String),
}

/// An expression's syntax tree and source positions.
#[derive(Clone, Debug)]
pub struct Expression {
    /// The tree.
    pub ast: Tree<syntax::Expr>,
    /// The source map.
    pub source_map: Arc<SourceMap>,
}

/// COPY.
#[derive(Clone, Debug)]
pub struct Copy {
    /// The table or query.
    pub source: CopySource,
    /// FROM STDIN instead of TO STDOUT.
    pub from: bool,
    /// The options.
    pub options: CopyOptions,
    /// The WHERE condition as SQL text.
    pub condition: Option<String>,
}

/// The table or query of a COPY.
#[derive(Clone, Debug)]
pub enum CopySource {
    /// A table.
    Table {
        /// The table.
        name: Name,
        /// The columns. Empty means all.
        columns: Vec<String>,
    },
    /// A query's rows.
    Query {
        /// The query.
        query: Box<Query>,
        /// The plan cache key.
        text: String,
    },
}

/// COPY's options, as written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyOptions {
    /// `text`, `csv` or `binary`. `None` means text.
    pub format: Option<String>,
    /// DELIMITER.
    pub delimiter: Option<String>,
    /// NULL.
    pub null: Option<String>,
    /// HEADER.
    pub header: CopyHeader,
    /// FORCE_QUOTE.
    pub force_quote: Option<CopyColumns>,
    /// FORCE_NOT_NULL.
    pub force_not_null: Option<CopyColumns>,
    /// FORCE_NULL.
    pub force_null: Option<CopyColumns>,
    /// QUOTE.
    pub quote: Option<String>,
    /// ESCAPE.
    pub escape: Option<String>,
    /// ENCODING.
    pub encoding: Option<String>,
    /// FREEZE, which is accepted and ignored.
    pub freeze: bool,
    /// DEFAULT: the text that stands for a column's default.
    pub default: Option<String>,
    /// ON_ERROR `ignore` (true) or `stop` (false).
    pub ignores_errors: Option<bool>,
    /// REJECT_LIMIT.
    pub reject_limit: Option<u64>,
    /// LOG_VERBOSITY.
    pub verbosity: CopyVerbosity,
}

/// What COPY reports about the rows that it skips.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyVerbosity {
    /// Nothing.
    Silent,
    /// Their number.
    #[default]
    Default,
    /// Each row, and their number.
    Verbose,
}

/// COPY's HEADER option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyHeader {
    /// No header line.
    #[default]
    None,
    /// The first line holds column names.
    Names,
    /// The first line must match the column names.
    Match,
}

/// The columns that a COPY option applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyColumns {
    /// All columns.
    All,
    /// The named columns.
    These(Vec<String>),
}

/// DECLARE CURSOR.
#[derive(Clone, Debug)]
pub struct DeclareCursor {
    /// The cursor name.
    pub name: String,
    /// WITH HOLD: outlives the transaction.
    pub hold: bool,
    /// SCROLL (true), NO SCROLL (false) or unspecified.
    pub scroll: Option<bool>,
    /// BINARY.
    pub binary: bool,
    /// INSENSITIVE was specified. All cursors are insensitive regardless.
    pub insensitive: bool,
    /// The query, with its own text.
    pub query: Box<Parsed>,
    /// The source text of the whole statement.
    pub text: String,
}

/// The direction of FETCH or MOVE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchDirection {
    /// This many rows forward, or backward if negative. Zero fetches the current row.
    Relative(i64),
    /// All forward.
    All,
    /// All backward.
    BackwardAll,
    /// The row with this number; negative counts from the end (FIRST is 1, LAST is -1).
    Absolute(i64),
    /// The single row at this offset from the current row.
    RelativeRow(i64),
}

/// The options of EXPLAIN, with their defaults applied.
#[derive(Clone, Copy, Debug)]
pub struct ExplainOptions {
    /// Run the statement and show what it did.
    pub analyze: bool,
    /// Show output columns and schemas.
    pub verbose: bool,
    /// Show estimates.
    pub costs: bool,
    /// With `analyze`, measure the time of each node.
    pub timing: bool,
    /// Show the planning and execution times.
    pub summary: bool,
    /// With `analyze`, show the reads of each node.
    pub buffers: bool,
    /// Show the planner's settings that differ from their defaults.
    pub settings: bool,
    /// Show the size of the plan.
    pub memory: bool,
    /// Show the node that runs the statement, and with ANALYZE the round trips between nodes.
    pub network: bool,
    /// With `analyze`, convert the rows to this format, and show their size.
    pub serialize: Option<ExplainSerialize>,
    /// The layout.
    pub format: ExplainFormat,
}

/// The formats of EXPLAIN's option SERIALIZE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainSerialize {
    /// The protocol's text format.
    Text,
    /// The protocol's binary format.
    Binary,
}

/// The layouts of EXPLAIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    /// PostgreSQL's text layout.
    Text,
    /// PostgreSQL's JSON layout.
    Json,
}
