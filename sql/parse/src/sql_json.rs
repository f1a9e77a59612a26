//! Interprets the arguments of the SQL/JSON functions.

use crate::dialect::json_clauses::FUNCTIONS;
use crate::syntax::{
    self, Clause, Direction, Expr, Operand, OrderKey, OrderOptions, Query, TypeName,
};

/// An argument.
#[derive(Clone, Copy)]
pub struct Argument<'a> {
    /// The expression.
    pub expr: &'a Expr,
    /// FORMAT JSON.
    pub is_formatted: bool,
}

/// What a function returns ON EMPTY or ON ERROR.
#[derive(Clone, Copy)]
pub enum Behavior<'a> {
    /// ERROR.
    Error,
    /// NULL.
    Null,
    /// TRUE, FALSE or UNKNOWN.
    Truth(Option<bool>),
    /// EMPTY ARRAY.
    EmptyArray,
    /// EMPTY OBJECT.
    EmptyObject,
    /// DEFAULT.
    Default(&'a Expr),
}

/// An array wrapper.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wrapper {
    /// WITHOUT WRAPPER.
    Without,
    /// WITH CONDITIONAL WRAPPER.
    Conditional,
    /// WITH UNCONDITIONAL WRAPPER.
    Unconditional,
}

/// The clauses that describe the result of a function, or a column of JSON_TABLE.
#[derive(Clone, Copy, Default)]
pub struct Output<'a> {
    /// The type. A column FOR ORDINALITY has none.
    pub ty: Option<&'a TypeName>,
    /// FORMAT JSON.
    pub is_formatted: bool,
    /// The wrapper.
    pub wrapper: Option<Wrapper>,
    /// OMIT QUOTES or KEEP QUOTES.
    pub omits_quotes: Option<bool>,
    /// ON EMPTY.
    pub on_empty: Option<Behavior<'a>>,
    /// ON ERROR.
    pub on_error: Option<Behavior<'a>>,
}

/// A column of JSON_TABLE.
#[derive(Default)]
pub struct Column<'a> {
    /// The name.
    pub name: String,
    /// EXISTS.
    pub is_test: bool,
    /// PATH.
    pub path: Option<&'a Expr>,
    /// The other clauses.
    pub output: Output<'a>,
}

/// A row path of JSON_TABLE.
pub struct RowPath<'a> {
    /// The path.
    pub path: &'a Expr,
    /// The number of row paths around it.
    pub depth: usize,
    /// Its own columns.
    pub columns: Vec<Column<'a>>,
}

/// A call of an SQL/JSON function.
#[derive(Default)]
pub struct Call<'a> {
    /// The arguments. Keys alternate with their values.
    pub args: Vec<Argument<'a>>,
    /// The query of JSON_ARRAY.
    pub query: Option<&'a Query>,
    /// The ORDER BY of JSON_ARRAYAGG.
    pub order: Vec<OrderKey>,
    /// ABSENT ON NULL or NULL ON NULL.
    pub skips_nulls: Option<bool>,
    /// WITH UNIQUE KEYS.
    pub is_unique: bool,
    /// The values after PASSING.
    pub passed: Vec<Argument<'a>>,
    /// Their names.
    pub variables: Vec<String>,
    /// The row paths of JSON_TABLE, each before those nested in it.
    pub paths: Vec<RowPath<'a>>,
    /// The names of the row paths that have one.
    pub path_names: Vec<String>,
    /// The clauses about the result.
    pub output: Output<'a>,
    /// True if the call has syntax that an ordinary call lacks.
    pub has_clauses: bool,
}

/// Returns whether a name is that of an SQL/JSON function.
pub fn is_function(name: &str) -> bool {
    FUNCTIONS.contains(&name)
}

impl<'a> Output<'a> {
    /// Takes a part that describes a result. `pending` holds a behavior until its ON.
    fn read(&mut self, part: &'a Clause, pending: &mut Option<Behavior<'a>>) {
        match (part.words.as_str(), &part.operand) {
            (_, Operand::Type(ty)) => self.ty = Some(ty),
            ("FORMAT JSON", _) => self.is_formatted = true,
            ("WITHOUT WRAPPER", _) => self.wrapper = Some(Wrapper::Without),
            ("WITH CONDITIONAL WRAPPER", _) => self.wrapper = Some(Wrapper::Conditional),
            ("WITH UNCONDITIONAL WRAPPER", _) => self.wrapper = Some(Wrapper::Unconditional),
            ("KEEP QUOTES", _) => self.omits_quotes = Some(false),
            ("OMIT QUOTES", _) => self.omits_quotes = Some(true),
            ("ON EMPTY", _) => self.on_empty = pending.take(),
            ("ON ERROR", _) => self.on_error = pending.take(),
            ("DEFAULT", Operand::Expr(value)) => *pending = Some(Behavior::Default(value)),
            ("ERROR", _) => *pending = Some(Behavior::Error),
            ("NULL", _) => *pending = Some(Behavior::Null),
            ("TRUE", _) => *pending = Some(Behavior::Truth(Some(true))),
            ("FALSE", _) => *pending = Some(Behavior::Truth(Some(false))),
            ("UNKNOWN", _) => *pending = Some(Behavior::Truth(None)),
            ("EMPTY ARRAY", _) => *pending = Some(Behavior::EmptyArray),
            ("EMPTY OBJECT", _) => *pending = Some(Behavior::EmptyObject),
            _ => {}
        }
    }
}

impl<'a> Call<'a> {
    /// Reads the arguments of a call. Returns `None` if some are named, variadic or stars.
    pub fn read(args: &'a [syntax::Argument]) -> Option<Call<'a>> {
        let [syntax::Argument::Clauses(parts)] = args else {
            let plain = |arg: &'a syntax::Argument| match arg {
                syntax::Argument::Value(expr) => Some(Argument { expr, is_formatted: false }),
                _ => None,
            };
            let args = args.iter().map(plain).collect::<Option<_>>()?;
            return Some(Call { args, ..Call::default() });
        };
        let mut call = Call { has_clauses: true, ..Call::default() };
        let mut parts = parts.iter();
        let mut pending = None;
        while let Some(part) = parts.next() {
            let is_passing = part.words == "PASSING" || !call.passed.is_empty();
            let is_sorting = part.words == "ORDER BY" || !call.order.is_empty();
            let list = if is_passing { &mut call.passed } else { &mut call.args };
            match (part.words.as_str(), &part.operand) {
                (_, Operand::Query(query)) => call.query = Some(query),
                ("ORDER BY" | ",", Operand::Expr(expr)) if is_sorting => {
                    call.order
                        .push(OrderKey { expr: expr.clone(), options: OrderOptions::default() });
                }
                ("" | "," | ":" | "PASSING", Operand::Expr(expr)) => {
                    list.push(Argument { expr, is_formatted: false });
                }
                ("FORMAT JSON", _) if call.output.ty.is_none() => {
                    list.last_mut()?.is_formatted = true;
                }
                ("DESC", _) => call.order.last_mut()?.options.direction = Direction::Descending,
                ("NULLS FIRST", _) => call.order.last_mut()?.options.nulls_first = Some(true),
                ("NULLS LAST", _) => call.order.last_mut()?.options.nulls_first = Some(false),
                ("AS", Operand::Name(name)) if is_passing => call.variables.push(name.clone()),
                ("AS", Operand::Name(name)) => call.path_names.push(name.clone()),
                ("NULL ON NULL", _) => call.skips_nulls = Some(false),
                ("ABSENT ON NULL", _) => call.skips_nulls = Some(true),
                ("WITH UNIQUE KEYS", _) => call.is_unique = true,
                ("COLUMNS (", _) => call.read_columns(&mut parts)?,
                _ => call.output.read(part, &mut pending),
            }
        }
        Some(call)
    }

    /// Reads the outermost COLUMNS list, after its opening parenthesis.
    fn read_columns(&mut self, parts: &mut dyn Iterator<Item = &'a Clause>) -> Option<()> {
        self.paths.push(RowPath { path: self.args.get(1)?.expr, depth: 0, columns: Vec::new() });
        let mut open = vec![0];
        let mut pending = None;
        while let Some(&current) = open.last() {
            let part = parts.next()?;
            match (part.words.as_str(), &part.operand) {
                (")", _) => open.truncate(open.len() - 1),
                ("," | "COLUMNS (", _) => {}
                ("NESTED PATH", Operand::Expr(path)) => {
                    self.paths.push(RowPath { path, depth: open.len(), columns: Vec::new() });
                    open.push(self.paths.len() - 1);
                }
                ("AS", Operand::Name(name)) => self.path_names.push(name.clone()),
                (_, Operand::Name(name)) => {
                    let column = Column { name: name.clone(), ..Column::default() };
                    self.paths[current].columns.push(column);
                }
                (words, operand) => {
                    let column = self.paths[current].columns.last_mut()?;
                    match (words, operand) {
                        ("EXISTS", _) => column.is_test = true,
                        ("PATH", Operand::Expr(path)) => column.path = Some(path),
                        _ => column.output.read(part, &mut pending),
                    }
                }
            }
        }
        Some(())
    }
}
