//! PL/pgSQL: variables, conditions and loops around SQL.
//!
//! What is SQL in it stays text, in which variables have their names: it is parsed and bound when it is its turn. So this
//! grammar knows only where a piece of SQL ends.

mod block;
mod scan;
mod step;

use sql_values::error::SqlResult;

use crate::FetchDirection;
use scan::Reader;

/// `BEGIN … END`, with what stands around it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Block {
    /// `<<label>>`.
    pub label: Option<String>,
    /// DECLARE.
    pub declared: Vec<Declared>,
    /// What it does.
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
    /// Its name.
    pub name: String,
    /// What it is.
    pub kind: DeclaredKind,
    /// CONSTANT.
    pub is_constant: bool,
    /// NOT NULL.
    pub not_null: bool,
    /// The expression of its first value.
    pub default: Option<String>,
    /// COLLATE, as written.
    pub collation: Option<String>,
    /// Where it stands.
    pub line: u32,
}

/// What a variable is.
#[derive(Clone, Debug, PartialEq)]
pub enum DeclaredKind {
    /// Of a type, as it is written.
    Of(String),
    /// `name%TYPE`: as a variable, or a column.
    Like(Vec<String>),
    /// `table%ROWTYPE`.
    RowOf(Vec<String>),
    /// RECORD: a row of whatever is put there.
    Record,
    /// ALIAS FOR another.
    Alias(String),
    /// CURSOR FOR a query, with its arguments.
    Cursor(BoundCursor),
}

/// WHEN … THEN, of EXCEPTION.
#[derive(Clone, Debug, PartialEq)]
pub struct Handler {
    /// Names of conditions, or SQLSTATEs.
    pub conditions: Vec<String>,
    /// What is done.
    pub steps: Vec<Step>,
}

/// A statement, with the line of the function's text that it begins on.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The line, from 1.
    pub line: u32,
    /// What it does.
    pub action: Action,
}

/// Where the rows of a loop, or of a cursor, come from.
#[derive(Clone, Debug, PartialEq)]
pub enum Rows {
    /// A query.
    Query(String),
    /// EXECUTE a text, with values for its parameters.
    Execute(String, Vec<String>),
    /// A cursor that is declared, with its arguments.
    Cursor(String, Vec<Argument>),
}

/// Where a statement's rows go.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Destination {
    /// The variables.
    pub targets: Vec<String>,
    /// STRICT: there must be one row.
    pub is_strict: bool,
}

/// What a statement does.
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
        /// Its label.
        label: Option<String>,
        /// The variable, which the loop declares.
        variable: String,
        /// REVERSE.
        is_reverse: bool,
        /// From, to, and BY.
        bounds: [String; 2],
        /// BY.
        step: Option<String>,
        /// What is done each time.
        steps: Vec<Step>,
    },
    /// FOR … IN rows.
    Each(Option<String>, Vec<String>, Rows, Vec<Step>),
    /// FOREACH … IN ARRAY, with the number of dimensions of a SLICE, or zero.
    Elements(Option<String>, Vec<String>, (String, usize), Vec<Step>),
    /// EXIT, with its label and WHEN.
    Exit(Option<String>, Option<String>),
    /// CONTINUE, likewise.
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
    /// PERFORM: a query whose rows nobody wants.
    Perform(String),
    /// A statement of SQL.
    Sql(String, Option<Destination>),
    /// EXECUTE, with USING.
    Execute(String, Vec<String>, Option<Destination>),
    /// GET DIAGNOSTICS: variables and what they get; STACKED ones are an error's.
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
    /// In lower case; none raises the present error again, if nothing else is said.
    pub level: Option<String>,
    /// What is said, with `%` for each argument.
    pub format: Option<String>,
    /// The arguments.
    pub args: Vec<String>,
    /// The name of a condition, or SQLSTATE.
    pub condition: Option<String>,
    /// USING: what is said of what.
    pub options: Vec<(String, String)>,
}

impl Block {
    /// Reads the text of a function, or of DO.
    pub fn read(text: &str) -> SqlResult<Block> {
        Reader::new(text)?.function()
    }

    /// Like [`Block::read`], but also checks end labels, which stored bodies may have wrong.
    pub fn read_strictly(text: &str) -> SqlResult<Block> {
        let mut reader = Reader::new(text)?;
        reader.is_strict = true;
        reader.function()
    }
}

#[cfg(test)]
mod tests;
