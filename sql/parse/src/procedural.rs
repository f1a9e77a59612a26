//! The PL/pgSQL parser.
//!
//! Embedded SQL stays as text, including variable names, and is parsed and bound when it runs. This
//! grammar therefore only finds where each SQL fragment ends.

mod block;
mod scan;
mod step;

use sql_values::error::SqlResult;

use crate::{FetchDirection, cancel};
use scan::Reader;

/// A `BEGIN … END` block.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Block {
    /// `<<label>>`.
    pub label: Option<String>,
    /// DECLARE.
    pub declared: Vec<Declared>,
    /// The block's statements.
    pub steps: Vec<Step>,
    /// EXCEPTION.
    pub handlers: Vec<Handler>,
    /// `#variable_conflict`, on the outermost block.
    pub conflict: Option<VariableConflict>,
}

/// How a name resolves that is both a variable and a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VariableConflict {
    /// The statement fails.
    Error,
    /// The name means the variable.
    UseVariable,
    /// The name means the column.
    UseColumn,
}

impl VariableConflict {
    /// Parses a value of `#variable_conflict` or `plpgsql.variable_conflict`.
    pub fn named(word: &str) -> Option<Self> {
        match word {
            "error" => Some(Self::Error),
            "use_variable" => Some(Self::UseVariable),
            "use_column" => Some(Self::UseColumn),
            _ => None,
        }
    }
}

/// The definition of a bound cursor.
#[derive(Clone, Debug, PartialEq)]
pub struct BoundCursor {
    /// The names and types of its parameters.
    pub parameters: Vec<(String, String)>,
    /// Its query.
    pub query: String,
    /// False with NO SCROLL.
    pub scrolls: bool,
}

/// The direction of FETCH or MOVE. A count is an expression.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "each is the keyword of the same name")]
pub enum Direction {
    Fixed(FetchDirection),
    Absolute(String),
    Relative(String),
    Forward(String),
    Backward(String),
}

/// One step from a variable to the part of it that is assigned.
#[derive(Clone, Debug, PartialEq)]
pub enum PathItem {
    /// A label, a variable or a field.
    Name(String),
    /// Consecutive subscripts, each an expression.
    Subscripts(Vec<String>),
    /// The lower and upper bounds of an array slice. An omitted bound is empty.
    Slice(Vec<[String; 2]>),
}

/// Parses the target of an assignment.
pub fn target_path(text: &str) -> SqlResult<Vec<PathItem>> {
    let mut reader = Reader::new(text)?;
    let path = reader.path()?;
    reader.finish().map(|()| path)
}

/// An argument of a cursor or a procedure: its name, if given, and its expression.
pub type Argument = (Option<String>, String);

/// Returns the arguments of a CALL statement.
pub fn call_arguments(text: &str) -> SqlResult<Vec<Argument>> {
    let mut reader = Reader::new(text)?;
    reader.until(&["("]);
    reader.arguments()
}

/// A variable that a block declares.
#[derive(Clone, Debug, PartialEq)]
pub struct Declared {
    /// The variable name.
    pub name: String,
    /// The variable's type or kind.
    pub kind: DeclaredKind,
    /// `%TYPE[]` or `%ROWTYPE[]`: the variable is an array of that type.
    pub is_array: bool,
    /// CONSTANT.
    pub is_constant: bool,
    /// NOT NULL.
    pub not_null: bool,
    /// The initializer expression.
    pub default: Option<String>,
    /// COLLATE, as written.
    pub collation: Option<String>,
    /// The line number.
    pub line: u32,
}

/// The kind of a declaration.
#[derive(Clone, Debug, PartialEq)]
pub enum DeclaredKind {
    /// A type name, as source text.
    Of(String),
    /// `name%TYPE`: the type of a variable or column.
    Like(Vec<String>),
    /// `table%ROWTYPE`.
    RowOf(Vec<String>),
    /// RECORD, which takes the type of the assigned row.
    Record,
    /// ALIAS FOR another variable.
    Alias(String),
    /// CURSOR FOR a query, with its arguments.
    Cursor(BoundCursor),
}

/// An exception handler.
#[derive(Clone, Debug, PartialEq)]
pub struct Handler {
    /// Names of conditions, or SQLSTATEs.
    pub conditions: Vec<String>,
    /// The handler's statements.
    pub steps: Vec<Step>,
}

/// A statement, with the line of the function's text that it begins on.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The line, from 1.
    pub line: u32,
    /// The statement.
    pub action: Action,
}

/// The row source of a loop or cursor.
#[derive(Clone, Debug, PartialEq)]
pub enum Rows {
    /// A query.
    Query(String),
    /// EXECUTE a text, with values for its parameters.
    Execute(String, Vec<String>),
    /// A bound cursor and its arguments.
    Cursor(String, Vec<Argument>),
}

/// An INTO clause.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Destination {
    /// The variables.
    pub targets: Vec<String>,
    /// STRICT: requires exactly one row.
    pub is_strict: bool,
}

/// A PL/pgSQL statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// A block.
    Block(Block),
    /// `target := value`.
    Assign(String, String),
    /// IF and ELSIF with their conditions; ELSE.
    If(Vec<(String, Vec<Step>)>, Vec<Step>),
    /// CASE: a value to compare with, if there is one; WHEN with its expressions; ELSE.
    Case(Option<String>, Vec<(Vec<String>, Vec<Step>)>, Option<Vec<Step>>),
    /// LOOP.
    Loop(Option<String>, Vec<Step>),
    /// WHILE.
    While(Option<String>, String, Vec<Step>),
    /// FOR … IN from .. to.
    Count {
        /// The loop label.
        label: Option<String>,
        /// The variable, which the loop declares.
        variable: String,
        /// REVERSE.
        is_reverse: bool,
        /// The start and end expressions.
        bounds: [String; 2],
        /// BY.
        step: Option<String>,
        /// The loop body.
        steps: Vec<Step>,
    },
    /// FOR … IN rows.
    Each(Option<String>, Vec<String>, Rows, Vec<Step>),
    /// FOREACH … IN ARRAY, with the number of dimensions of a SLICE, or zero.
    Elements(Option<String>, Vec<String>, (String, usize), Vec<Step>),
    /// EXIT, with its label and WHEN.
    Exit(Option<String>, Option<String>),
    /// CONTINUE, with its label and WHEN.
    Continue(Option<String>, Option<String>),
    /// RETURN.
    Return(Option<String>),
    /// RETURN NEXT.
    ReturnNext(Option<String>),
    /// RETURN QUERY.
    ReturnQuery(Rows),
    /// RAISE.
    Raise(Raise),
    /// ASSERT, with its message.
    Assert(String, Option<String>),
    /// PERFORM: runs a query and discards its rows.
    Perform(String),
    /// A statement of SQL.
    Sql(String, Option<Destination>),
    /// EXECUTE, with USING.
    Execute(String, Vec<String>, Option<Destination>),
    /// GET DIAGNOSTICS: the STACKED flag, and pairs of variable and item.
    Diagnostics(bool, Vec<(String, String)>),
    /// OPEN: the cursor, its rows, and false with NO SCROLL.
    Open(String, Rows, bool),
    /// FETCH or MOVE: the direction, the cursor and the targets.
    Fetch(Direction, String, Option<Destination>),
    /// CLOSE.
    Close(String),
    /// NULL.
    Nothing,
}

/// RAISE.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Raise {
    /// The lowercase level. A RAISE without a level or any other clause re-raises the current
    /// error.
    pub level: Option<String>,
    /// The message format, with `%` for each argument.
    pub format: Option<String>,
    /// The arguments.
    pub args: Vec<String>,
    /// The name of a condition, or SQLSTATE.
    pub condition: Option<String>,
    /// The USING options: names and expressions.
    pub options: Vec<(String, String)>,
}

impl Block {
    /// Reads the text of a function, or of DO.
    pub fn read(text: &str) -> SqlResult<Block> {
        let block = Reader::new(text)?.function();
        cancel::check_not_stopped().and(block)
    }

    /// Like [`Block::read`], but also checks end labels, which stored bodies may have wrong.
    pub fn read_strictly(text: &str) -> SqlResult<Block> {
        let mut reader = Reader::new(text)?;
        reader.is_strict = true;
        let block = reader.function();
        cancel::check_not_stopped().and(block)
    }
}
