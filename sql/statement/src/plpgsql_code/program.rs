//! A body as a flat list of instructions.
//!
//! Variables form a stack. A variable's slot is its position there, and also its parameter number
//! in every statement that sees it, so a statement takes the stack itself as its parameters.

use std::sync::Arc;

use sql_parse::FetchDirection;
use sql_parse::procedural::{BoundCursor, Raise, VariableConflict};
use sql_planner::bind::Arguments;
use sql_values::error::{SqlError, SqlResult};

/// A compiled body.
#[derive(Default)]
pub(crate) struct Program {
    /// The function's name.
    pub(crate) name: String,
    pub(crate) ops: Vec<Op>,
    /// For each instruction, the line and the kind of its statement.
    pub(crate) places: Vec<(u32, &'static str)>,
    /// The instruction at each [`Label`].
    pub(crate) labels: Vec<usize>,
    /// Every declared variable. Those that a call provides come first, in the order of their slots.
    pub(crate) variables: Vec<Variable>,
    /// The number of variables that a call provides.
    pub(crate) provided: usize,
    /// The number of slots that a call needs.
    pub(crate) slots: usize,
    /// The number of entries that its bindings need.
    pub(crate) sites: usize,
    /// The slot of FOUND.
    pub(crate) found: usize,
    /// `#variable_conflict`.
    pub(crate) conflict: Option<VariableConflict>,
}

/// The destination of a jump.
#[derive(Clone, Copy)]
pub(crate) struct Label(pub(crate) usize);

/// The variables that a statement sees, identified by the last of them.
pub(crate) type Scope = Option<usize>;

/// What a declaration says about a variable, apart from its type.
#[derive(Clone, Default)]
pub(crate) struct Variable {
    /// Empty for a slot that no statement can name.
    pub(crate) name: String,
    /// The label of the declaring block or loop.
    pub(crate) label: String,
    /// The scope before the declaration.
    pub(crate) outer: Scope,
    pub(crate) slot: usize,
    /// For ALIAS FOR: the variable that holds the value.
    pub(crate) alias_of: Option<usize>,
    pub(crate) is_constant: bool,
    pub(crate) not_null: bool,
    /// A RECORD variable, which adopts the type of each assigned row.
    pub(crate) is_record: bool,
    /// A transition table, stored as an array of rows.
    pub(crate) is_table: bool,
    /// A call provides it, but the body does not mention it.
    pub(crate) is_unused: bool,
    pub(crate) cursor: Option<Arc<Cursor>>,
}

/// A bound cursor. Its parameters have the slots after its own.
pub(crate) struct Cursor {
    pub(crate) written: BoundCursor,
    pub(crate) types: Vec<Source>,
    pub(crate) query: Source,
}

/// What a piece of SQL is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Expression,
    /// An assigned literal such as `'now'`, which is converted when it is parsed.
    AssignedLiteral,
    /// A query that is only planned, for the type of its column.
    Type,
    Statement,
}

/// A piece of SQL in a body.
pub(crate) struct Source {
    /// Its entry in the bindings.
    pub(crate) site: usize,
    /// A whole statement.
    pub(crate) text: Arc<str>,
    pub(crate) purpose: Purpose,
    pub(crate) scope: Scope,
    /// Set if it only names a variable, or a field of one: the slot and the field.
    pub(crate) reference: Option<(usize, Option<String>)>,
}

/// The target of an assignment: a variable, and the path to a part of it.
pub(crate) struct Target {
    /// The entry of the bindings that has the position of its field.
    pub(crate) site: usize,
    pub(crate) variable: Variable,
    pub(crate) path: Vec<Part>,
}

/// One step from a value to a part of it.
pub(crate) enum Part {
    Field(String),
    Subscripts(Vec<Source>),
    /// The lower and upper bounds in each dimension.
    Slice(Vec<[Option<Source>; 2]>),
}

/// The declaration of a block's variable.
pub(crate) struct Declaration {
    pub(crate) variable: Variable,
    pub(crate) ty: DeclaredType,
    /// `%TYPE[]` or `%ROWTYPE[]`.
    pub(crate) is_array: bool,
    pub(crate) collation: Option<String>,
    pub(crate) default: Option<Source>,
}

/// Where a variable's type comes from.
pub(crate) enum DeclaredType {
    Named(Source),
    /// `name%TYPE`: a variable or a part of one, or else a table's row type and one of its columns.
    Like(Option<Box<Target>>, SqlResult<(Source, String)>),
    /// A record or an alias.
    None,
    Cursor,
}

/// The rows of a loop, a cursor or RETURN QUERY.
pub(crate) enum Rows {
    Query(Source),
    /// EXECUTE, with USING.
    Execute(Source, Vec<Source>),
    /// A bound cursor, its slot, and its arguments in the order of its parameters.
    Cursor(Arc<Cursor>, usize, Vec<Source>),
}

/// An INTO clause.
pub(crate) struct Destination {
    pub(crate) targets: Vec<Target>,
    pub(crate) is_strict: bool,
}

/// A static SQL statement.
pub(crate) struct Sql {
    pub(crate) source: Source,
    pub(crate) into: Option<Destination>,
    /// For CALL: each argument's name, if given, and the variable that it is, if any.
    pub(crate) arguments: Vec<(Option<String>, Option<Target>)>,
}

/// The direction of FETCH or MOVE.
pub(crate) enum Direction {
    Fixed(FetchDirection),
    /// A count, and the function that makes it a direction.
    Counted(Source, fn(i64) -> FetchDirection),
}

/// A place outside some enclosing statements.
#[derive(Clone, Copy)]
pub(crate) struct Exit {
    /// The number of FOR loops, blocks with handlers, and handlers that enclose the place.
    pub(crate) controls: usize,
    /// The number of its variables.
    pub(crate) slots: usize,
    pub(crate) to: Label,
}

/// An instruction.
///
/// A FOR loop has an instruction that starts it, its body, one that jumps to the body if there is a
/// further item, and a [`Op::Leave`]. The first jumps to the third.
pub(crate) enum Op {
    Declare(Box<Declaration>),
    /// Declares the variable that holds the operand of CASE.
    Operand(Source),
    Assign(Box<Target>, Source),
    /// Jumps if a condition's truth equals the flag. NULL counts as false.
    Branch(Source, bool, Label),
    Jump(Label),
    /// Ends enclosing statements and drops their variables.
    Leave(Exit),
    /// Starts an integer loop: its bounds, BY and REVERSE.
    Count(Box<([Source; 2], Option<Source>, bool)>, Label),
    NextCount(Label),
    Query(Box<Rows>, Label),
    NextRow(Vec<Target>, Label),
    /// Starts FOREACH, with the number of dimensions of its SLICE.
    Elements(Source, usize, Label),
    NextElement(Vec<Target>, Label),
    /// Starts a loop over a cursor. The flag says that the loop declares a record.
    Cursor(Box<(Target, Rows)>, bool, Label),
    NextFetched(Vec<Target>, Label),
    /// Enters a block with handlers: the conditions and the start of each.
    Guard(Vec<(Vec<String>, Label)>),
    /// Sets the result. A [`Op::Leave`] follows.
    Return(Source),
    ReturnNext(Option<Source>),
    ReturnQuery(Box<Rows>),
    /// RAISE, its arguments and the values of its options.
    Raise(Box<(Raise, Vec<Source>, Vec<Source>)>),
    Assert(Box<(Source, Option<Source>)>),
    Perform(Source),
    Sql(Box<Sql>),
    /// CALL, DO, COMMIT or ROLLBACK.
    Procedural(Box<Sql>),
    /// EXECUTE, with USING.
    Execute(Box<(Source, Vec<Source>, Option<Destination>)>),
    /// GET DIAGNOSTICS: the STACKED flag, and the targets with their items.
    Diagnostics(bool, Vec<(Target, String)>),
    /// OPEN. The flag is false with NO SCROLL.
    Open(Box<(Target, Rows)>, bool),
    /// FETCH or MOVE: the direction and the cursor, and the targets.
    Fetch(Box<(Direction, Target)>, Vec<Target>),
    Close(Box<Target>),
    /// A statement that fails when it is reached.
    Fail(Box<SqlError>),
}

/// Returns false if `text`, in lower case, certainly has no reference to the variable `name`.
pub(crate) fn mentions(text: &str, name: &str) -> bool {
    /// A longer identifier may have been cut to a name of this length.
    const LONG: usize = 60;
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if !name.bytes().all(is_word) || name.len() >= LONG || text.contains("u&") {
        return true;
    }
    let bytes = text.as_bytes();
    let name = name.to_ascii_lowercase();
    let is_whole = |(at, _): (usize, &str)| {
        // A digit may end a number before the name.
        let before = bytes[..at].last().is_some_and(|it| is_word(*it) && !it.is_ascii_digit());
        !before && !bytes.get(at + name.len()).copied().is_some_and(is_word)
    };
    !name.is_empty() && text.match_indices(&name).any(is_whole)
}

impl Program {
    /// Returns the variables of a scope, the last one first.
    pub(crate) fn visible(&self, scope: Scope) -> impl Iterator<Item = &Variable> {
        let variable = |id: usize| &self.variables[id];
        std::iter::successors(scope.map(variable), move |known| known.outer.map(variable))
    }

    /// Returns the number of slots in a scope.
    pub(crate) fn width(&self, scope: Scope) -> usize {
        scope.map_or(0, |id| self.variables[id].slot + 1)
    }

    /// Returns the variable that holds the value of a variable or an alias.
    pub(crate) fn holder<'p>(&'p self, variable: &'p Variable) -> &'p Variable {
        variable.alias_of.map_or(variable, |id| &self.variables[id])
    }

    /// Returns the names by which the binder resolves the variables of a scope.
    pub(crate) fn names(&self, scope: Scope, conflict: VariableConflict) -> Arc<Arguments> {
        let mut variables: Vec<&Variable> = self.visible(scope).collect();
        variables.reverse();
        // Transition tables are not variables: a column may have the same name.
        let name = |it: &&Variable| if it.is_table { String::new() } else { it.name.clone() };
        let tables = variables.iter().filter(|variable| variable.is_table);
        Arc::new(Arguments {
            function: self.name.clone(),
            names: variables.iter().map(name).collect(),
            labels: variables.iter().map(|variable| variable.label.clone()).collect(),
            tables: tables.map(|table| (table.name.clone(), table.slot)).collect(),
            conflict: Some(conflict),
        })
    }

    /// Returns the variables that a piece of SQL may refer to. Its plan does not show them all,
    /// because it may depend on a variable's type alone.
    pub(crate) fn inputs(&self, source: &Source) -> Vec<Input> {
        let text = source.text.to_ascii_lowercase();
        let is_numbered =
            text.split('$').skip(1).any(|it| it.starts_with(|c: char| c.is_numeric()));
        let used = self.visible(source.scope).filter(|it| is_numbered || mentions(&text, &it.name));
        used.map(|variable| Input { slot: variable.slot, of: self.holder(variable).slot }).collect()
    }
}

/// A parameter of a plan.
#[derive(Clone, Copy)]
pub(crate) struct Input {
    pub(crate) slot: usize,
    /// The slot that has its value. It differs for an alias.
    pub(crate) of: usize,
}
