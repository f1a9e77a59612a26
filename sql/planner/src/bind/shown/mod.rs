//! The query of a view as PostgreSQL prints it: from what its names, operators and calls mean now, with the casts that are made
//! without a word, and laid out in lines.
//!
//! The printer goes through the syntax tree and asks the binder what each part is. An expression becomes a [`Piece`]: its text, its type
//! and how closely it holds together. There are two ways to print: all parentheses, or only those that are needed (`pretty`).
//!
//! - V1. What is printed means the same when it is read again, here and in PostgreSQL.
//! - V2. What the printer does not know it refuses (0A000): then the text is shown as it was written.

mod call;
mod expr;
mod from;
mod query;

use std::sync::Arc;

use sql_catalog::descriptor::definition::{ObjectRef, type_reference};
use sql_catalog::descriptor::{TableDescriptor, TableId, table_of_row_type};
use sql_parse::VALUE;
use sql_parse::place::Places;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType, TextFormat, UserType};
use sqlparser::ast;

use super::level::{Clause, Level};
use super::scope::{Item, Scope};
use super::{Binder, Environment, table};

/// Where a line begins, until all is put together: blanks before it go then.
const LINE: char = '\u{1}';

/// Blanks by which lines go in: those of a clause, of a join, of a further item.
const CLAUSE: isize = 8;
const JOIN: isize = 4;
const ITEM: isize = 4;
/// From here on they go in less.
const LIMIT: isize = 40;

/// How an expression stands among others.
#[derive(Clone, Debug, PartialEq)]
enum Shape {
    /// A column.
    Column,
    /// Something with parentheses of its own.
    Plain,
    /// A constant of its natural type, which a cast does not say.
    Constant,
    /// A call, which needs parentheses where a name is expected.
    Call,
    /// `(row).field`.
    Field,
    /// A cast: as what is cast.
    Cast(Box<Shape>),
    /// An operator, by its name.
    Operator(String),
    /// IS NULL and its like, and subqueries.
    Test,
    /// ANY and ALL of an array.
    Quantified,
    /// NOT, AND, OR.
    Logic(&'static str),
}

/// What an expression is a part of.
#[derive(Clone, Copy)]
enum Around<'a> {
    /// An operator, and whether it is its first side.
    Operator(&'a str, bool),
    Logic(&'a str),
    /// A cast, a test, an element of an array.
    Other,
}

/// A printed expression.
#[derive(Clone)]
struct Piece {
    text: String,
    ty: SqlType,
    shape: Shape,
    /// What stands for it where its type matters.
    stand: Expr,
    /// The fields of a row constructor, whose constants have no type yet.
    fields: Vec<Piece>,
}

impl Shape {
    /// It needs no parentheses there.
    fn is_simple(&self, around: Around<'_>) -> bool {
        match self {
            Shape::Column | Shape::Plain | Shape::Constant | Shape::Call | Shape::Field => true,
            Shape::Cast(inner) => inner.is_simple(Around::Other),
            Shape::Operator(name) => match around {
                Around::Operator(above, is_first) => {
                    let rank = |name: &str| match name {
                        "+" | "-" => Some(0),
                        "*" | "/" | "%" => Some(1),
                        _ => None,
                    };
                    match (rank(name), rank(above)) {
                        (Some(own), Some(above)) => own > above || own == above && is_first,
                        _ => false,
                    }
                }
                Around::Logic(_) => true,
                Around::Other => false,
            },
            Shape::Test => matches!(around, Around::Logic(_)),
            Shape::Quantified => false,
            Shape::Logic(own) => match around {
                Around::Logic(above) => above != "NOT" && (*own != "OR" || above == "OR"),
                _ => false,
            },
        }
    }
}

/// Prints what belongs to a query.
struct Printer<'b, 'a> {
    binder: &'b mut Binder<'a>,
    /// Only the parentheses that are needed.
    pretty: bool,
    /// Blanks before a clause.
    indent: isize,
    /// The names that the tables of each query have, from the outermost on, with the query's level.
    seen: Vec<(usize, Vec<String>)>,
    /// Which table of its query comes next in FROM.
    next: usize,
    /// Others see the names of the query's columns.
    visible: bool,
    /// It is an expression of one table, whose columns have their names alone.
    is_bare: bool,
    /// The format of constants.
    format: TextFormat,
    /// The column types of the set operation that the current SELECT is an operand of.
    result_types: Vec<SqlType>,
}

fn unknown(what: impl std::fmt::Display) -> SqlError {
    SqlError::unsupported(format!("to print {what}"))
}

impl Piece {
    fn new(text: String, ty: SqlType, shape: Shape) -> Piece {
        Piece { text, ty, shape, stand: Expr::Slot(0, ty), fields: Vec::new() }
    }

    /// It is a constant whose type is still open.
    fn is_open(&self) -> bool {
        self.ty == SqlType::Unknown
    }
}

impl<'b, 'a> Printer<'b, 'a> {
    fn new(binder: &'b mut Binder<'a>, pretty: bool) -> Self {
        let format =
            TextFormat::new(binder.catalog.time_zone(), 0).with_style(binder.catalog.style());
        Printer {
            format,
            binder,
            pretty,
            indent: 0,
            seen: Vec::new(),
            next: 0,
            visible: true,
            is_bare: false,
            result_types: Vec::new(),
        }
    }

    /// A word at the beginning of a line.
    fn line(&mut self, word: &str, before: isize, after: isize, plus: isize) -> String {
        self.indent += before;
        let own = self.indent.max(0);
        let blanks = match own < LIMIT {
            true => own,
            false => (LIMIT + (own - LIMIT) / (CLAUSE / 2)) % LIMIT,
        };
        self.indent = (self.indent + after).max(0);
        format!("{LINE}{}{word}", " ".repeat((blanks + plus).unsigned_abs()))
    }

    /// In parentheses, unless only those are wanted that are needed.
    fn enclosed(&self, text: String) -> String {
        if self.pretty { text } else { format!("({text})") }
    }

    /// An expression as a part of another.
    fn within(&self, piece: &Piece, around: Around<'_>) -> String {
        match self.pretty && !piece.shape.is_simple(around) {
            true => format!("({})", piece.text),
            false => piece.text.clone(),
        }
    }

    /// What a type is called here.
    fn type_name(&self, ty: SqlType) -> SqlResult<String> {
        let ty = ty.uncollated();
        let (element, is_array) = match ty {
            SqlType::Array(element) => (element.scalar(), true),
            other => (other, false),
        };
        let Some(made) = UserType::of(element) else {
            return Ok(if ty == ty.base() { type_reference(ty) } else { ty.name() });
        };
        let id = table_of_row_type(made.oid()).map_or(made.oid(), |(table, _)| table);
        let name =
            self.binder.catalog.with_names(&ObjectRef::to(TableId(id)).labelled(made.name()));
        Ok(if is_array { name + "[]" } else { name })
    }

    /// A constant of a type.
    fn constant(&self, value: &Datum, ty: SqlType) -> SqlResult<Piece> {
        let text = value.to_text(ty, &self.format);
        let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
        let is_number = text.bytes().all(|b| b.is_ascii_digit() || b == b'.') && !text.is_empty();
        let (text, shape) = match (value, ty) {
            (Datum::Null, SqlType::Unknown) => ("NULL".to_owned(), Shape::Constant),
            (Datum::Null, _) => (format!("NULL::{}", self.type_name(ty)?), Shape::Constant),
            (_, SqlType::Unknown) => (quoted(&text), Shape::Constant),
            (_, SqlType::Int4) if is_number => (text, Shape::Constant),
            (_, SqlType::Numeric(None)) if is_number && text.contains('.') => {
                (text, Shape::Constant)
            }
            (Datum::Bool(value), SqlType::Bool) => (value.to_string(), Shape::Constant),
            _ => (format!("{}::{}", quoted(&text), self.type_name(ty)?), Shape::Constant),
        };
        let mut piece = Piece::new(text, ty, shape);
        piece.stand = Expr::Const(value.clone(), ty);
        Ok(piece)
    }

    /// An expression as the binder has made it fit: with a cast where one was made without a word.
    fn fitted(&self, piece: Piece, fitted: &Expr) -> SqlResult<Piece> {
        let (ty, own) = (fitted.ty().uncollated(), piece.ty.uncollated());
        // Of the same type without its modifier.
        let is_wider = own == own.underlying() && own.base() == ty;
        if own == ty || is_wider || matches!(ty, SqlType::Record) {
            return Ok(piece);
        }
        if !piece.is_open() {
            return self.cast(piece, ty);
        }
        match fitted {
            Expr::Const(value, ty) => self.constant(value, *ty),
            Expr::Checked { input, .. } => {
                let inner = self.fitted(piece, input)?;
                if inner.ty.uncollated() == ty { Ok(inner) } else { self.cast(inner, ty) }
            }
            Expr::Cast { input, ty, .. } => match &**input {
                // What depends on the session is read when the query runs.
                Expr::Const(Datum::Text(text), _) => {
                    let text = format!("'{}'::{}", text.replace('\'', "''"), self.type_name(*ty)?);
                    Ok(Piece::new(text, *ty, Shape::Constant))
                }
                _ => self.cast(piece, *ty),
            },
            _ => self.cast(piece, ty),
        }
    }

    /// `(x)::type`.
    fn cast(&self, piece: Piece, ty: SqlType) -> SqlResult<Piece> {
        let name = self.type_name(ty)?;
        // A constant of the same type does not say it twice.
        let own = format!("::{}", self.type_name(ty.base())?);
        let inner = match piece.shape == Shape::Constant
            && piece.ty == ty.base()
            && ty == ty.underlying()
        {
            true => piece.text.strip_suffix(&own).unwrap_or(&piece.text).to_owned(),
            false => self.enclosed(self.within(&piece, Around::Other)),
        };
        let shape = Shape::Cast(Box::new(piece.shape));
        Ok(Piece::new(format!("{inner}::{name}"), ty, shape))
    }
}

/// The text with its lines.
fn laid_out(text: &str) -> String {
    let mut lines = text.split(LINE).peekable();
    let mut result = String::with_capacity(text.len());
    while let Some(line) = lines.next() {
        match lines.peek() {
            Some(_) => {
                result.push_str(line.trim_end_matches(' '));
                result.push('\n');
            }
            None => result.push_str(line),
        }
    }
    result
}

/// What a table is called in a query, unless an outer one has the name.
fn own_name(item: &Item) -> &str {
    match (&item.table, &item.real) {
        // By an alias it goes as the query says, and else as the table does now.
        (Some(table), None) => &table.name,
        _ => &item.name,
    }
}

/// Prints the query of a view; `pretty` leaves out what parentheses are not needed.
pub(crate) fn shown_view(
    view: &TableDescriptor,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    let Some(definition) = &view.view else {
        return Err(SqlError::internal("a view without a query"));
    };
    let query = sql_parse::parse_query(&definition.query)?;
    let ast::Statement::Query(ast) = &*query.ast else {
        return Err(SqlError::internal("a view that is no query"));
    };
    if definition.query.contains(LINE) {
        return Err(unknown("this text"));
    }
    let mut binder = Binder::new(environment, Arc::new(Places::none()));
    binder.places = query.places.clone();
    binder.view = Some(Arc::new(view.clone()));
    let names: Vec<String> =
        view.columns.iter().filter(|column| !column.hidden).map(|c| c.name.clone()).collect();
    let mut printer = Printer::new(&mut binder, pretty);
    let text = printer.query(ast, Some(&names))?;
    Ok(laid_out(&text) + ";")
}

/// Prints an expression over a table's columns, or over a domain's value.
pub(crate) fn shown_expression(
    table: &TableDescriptor,
    text: &str,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    print_expression(table, text, pretty, None, environment)
}

/// Prints an expression with all its casts, and with constants that every session reads alike.
pub fn explicit_expression(
    table: &TableDescriptor,
    text: &str,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    let environment = Environment { keeps_calls: true, ..*environment };
    print_expression(table, text, false, Some(TextFormat::UTC), &environment)
}

fn print_expression(
    table: &TableDescriptor,
    text: &str,
    pretty: bool,
    format: Option<TextFormat>,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    if text.contains(LINE) {
        return Err(unknown("this text"));
    }
    let expression = sql_parse::parse_expression(text)?;
    let mut scope = Scope::default();
    let is_trigger =
        table.triggers.iter().any(|trigger| trigger.condition.as_deref() == Some(text));
    let sides = ["old", "new"].map(str::to_owned);
    match table.user_type() {
        _ if is_trigger => {
            sides
                .iter()
                .for_each(|side| scope.add(Item::derived(side.clone()), table::columns(table)));
        }
        Some(UserType::Domain(domain)) => {
            scope.add(Item::derived(String::new()), [(VALUE.to_owned(), domain.over, None, false)]);
        }
        _ => scope.add(Item::derived(table.name.clone()), table::columns(table)),
    }
    let mut binder = Binder::new(environment, expression.places.clone());
    let mut printer = Printer { is_bare: !is_trigger, ..Printer::new(&mut binder, pretty) };
    printer.format = format.unwrap_or(printer.format);
    printer.indent = if is_trigger { CLAUSE } else { 0 };
    printer.seen.extend(is_trigger.then(|| (0, sides.to_vec())));
    let piece = printer.at(Level::new(scope, Clause::Check), |printer| {
        let piece = printer.expr(&expression.ast)?;
        printer.settled(piece)
    })?;
    Ok(laid_out(&piece.text))
}
