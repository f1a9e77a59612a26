//! Deparses view queries in PostgreSQL's layout, with current object names and implicit casts made
//! explicit.
//!
//! The printer walks the syntax tree and resolves each part with the binder. An expression becomes
//! a [`Fragment`]: its text, type and precedence class. Output is fully parenthesized unless
//! `pretty` is set.
//!
//! - DEPARSE-1. The output has the same meaning when parsed again, in Meridian or PostgreSQL.
//! - DEPARSE-2. Every query that binds and only reads can be printed. Other syntax fails with
//!   0A000.

mod call;
mod expr;
mod from;
mod json;
mod list;
mod query;
mod xml;

use std::sync::Arc;

use sql_catalog::descriptor::definition::{ObjectRef, type_reference};
use sql_catalog::descriptor::view::ViewDescriptor;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId, table_of_row_type};
use sql_catalog::resolve::is_hidden_type;
use sql_parse::VALUE;
use sql_parse::source_map::SourceMap;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, TextFormat, UserType};

use super::level::{Clause, Level};
use super::policy::{condition_as_view, parts_of};
use super::scope::{Item, Scope};
use super::{Binder, Environment, table};

/// A line break placeholder, which SQL text cannot contain. `laid_out` replaces it and trims the
/// preceding blanks.
const LINE: char = '\0';

/// Indentation for a clause, a join and a list item.
const CLAUSE: isize = 8;
const JOIN: isize = 4;
const ITEM: isize = 4;
/// Indentation grows more slowly beyond this width.
const LIMIT: isize = 40;

/// An expression's syntactic class, which determines parenthesization.
#[derive(Clone, Debug, PartialEq)]
enum Shape {
    /// A column.
    Column,
    /// A self-delimiting expression.
    Plain,
    /// A constant.
    Constant,
    /// A call, which needs parentheses where a name is expected.
    Call,
    /// `(row).field`.
    Field,
    /// A cast, with its operand's shape.
    Cast(Box<Shape>),
    /// An operator, by its name.
    Operator(String),
    /// An IS test or a subquery.
    Test,
    /// ANY and ALL of an array.
    Quantified,
    /// NOT, AND, OR.
    Logic(&'static str),
}

/// The context that encloses an expression.
#[derive(Clone, Copy)]
enum Enclosing<'a> {
    /// An operator, and whether the expression is its left operand.
    Operator(&'a str, bool),
    Logic(&'a str),
    /// A cast, a test, an element of an array.
    Other,
}

/// A printed expression.
#[derive(Clone)]
struct Fragment {
    text: String,
    ty: SqlType,
    shape: Shape,
    /// A stand-in expression for type resolution.
    stand: Expr,
    /// The fields of a row constructor, whose constants have no type yet.
    fields: Vec<Fragment>,
    /// The fields of a row constructor that is cast to a composite type.
    typed_fields: Vec<Fragment>,
}

impl Shape {
    /// Returns whether no parentheses are needed in this context.
    fn is_simple(&self, around: Enclosing<'_>) -> bool {
        match self {
            Shape::Column | Shape::Plain | Shape::Constant | Shape::Call | Shape::Field => true,
            Shape::Cast(inner) => inner.is_simple(Enclosing::Other),
            Shape::Operator(name) => match around {
                Enclosing::Operator(above, is_first) => {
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
                Enclosing::Logic(_) => true,
                Enclosing::Other => false,
            },
            Shape::Test => matches!(around, Enclosing::Logic(_)),
            Shape::Quantified => false,
            Shape::Logic(own) => match around {
                Enclosing::Logic(above) => above != "NOT" && (*own != "OR" || above == "OR"),
                _ => false,
            },
        }
    }
}

/// The deparser state.
struct Printer<'b, 'a> {
    binder: &'b mut Binder<'a>,
    /// Omit redundant parentheses.
    pretty: bool,
    /// Blanks before a clause.
    indent: isize,
    /// Each enclosing query's level and table names, outermost first.
    seen: Vec<(usize, Vec<String>)>,
    /// Which table of its query comes next in FROM.
    next: usize,
    /// True if the query's column names are visible outside it.
    visible: bool,
    /// True for a single-table expression, whose columns print unqualified.
    is_bare: bool,
    /// True for a policy's condition, whose columns print unqualified outside its subqueries.
    is_policy: bool,
    /// True if a group key of the current SELECT may print as a chain of AND or OR.
    has_logic_key: bool,
    /// The outputs of the current SELECT that a key must name by their position.
    twins: list::Twins,
    /// The format of constants.
    format: TextFormat,
    /// The column types of the set operation that the current SELECT is an operand of.
    result_types: Vec<SqlType>,
    /// The written and the printed name of each table and subquery in the current FROM.
    lockable: Vec<(String, String)>,
}

fn unknown(what: impl std::fmt::Display) -> SqlError {
    SqlError::unsupported(format!("to print {what}"))
}

/// Prints a list of column names.
fn identifiers(names: &[String]) -> String {
    names.iter().map(|name| quoted_identifier(name)).collect::<Vec<_>>().join(", ")
}

impl Fragment {
    fn new(text: String, ty: SqlType, shape: Shape) -> Fragment {
        let stand = Expr::Slot(0, ty);
        Fragment { text, ty, shape, stand, fields: Vec::new(), typed_fields: Vec::new() }
    }

    /// Returns whether this is a row constructor, with or without a cast.
    fn is_written_row(&self) -> bool {
        !self.fields.is_empty() || !self.typed_fields.is_empty()
    }

    /// Returns whether this is an untyped constant.
    fn is_open(&self) -> bool {
        self.ty == SqlType::Unknown
    }

    /// Returns whether this is `table.*`.
    fn is_whole_row(&self) -> bool {
        self.shape == Shape::Column && self.text.ends_with(".*")
    }

    /// Encloses an operation that starts with `table.*`, at which the parser would end an item of a
    /// select list or an argument list.
    fn into_item(self) -> Fragment {
        let starts_with_row = self.text.split_once(".* ").is_some_and(|(name, _)| {
            let is_quoted = name.starts_with('"') && name.ends_with('"');
            is_quoted || name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '$'))
        });
        if !starts_with_row {
            return self;
        }
        Fragment { text: format!("({})", self.text), shape: Shape::Plain, ..self }
    }
}

impl<'b, 'a> Printer<'b, 'a> {
    fn new(binder: &'b mut Binder<'a>, pretty: bool) -> Self {
        let format = TextFormat::new(binder.resolver.catalog.time_zone(), 0)
            .with_style(binder.resolver.catalog.style());
        Printer {
            format,
            binder,
            pretty,
            indent: 0,
            seen: Vec::new(),
            next: 0,
            visible: true,
            is_bare: false,
            is_policy: false,
            has_logic_key: false,
            twins: list::Twins::default(),
            result_types: Vec::new(),
            lockable: Vec::new(),
        }
    }

    /// Starts an indented line with `word`.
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

    /// Adds parentheses unless `pretty` is set.
    fn enclosed(&self, text: String) -> String {
        if self.pretty { text } else { format!("({text})") }
    }

    /// Prints an operand, parenthesized if its context requires it.
    fn within(&self, piece: &Fragment, around: Enclosing<'_>) -> String {
        match self.pretty && !piece.shape.is_simple(around) {
            true => format!("({})", piece.text),
            false => piece.text.clone(),
        }
    }

    /// Returns a type's name, qualified if this session requires it.
    fn type_name(&self, ty: SqlType) -> SqlResult<String> {
        let ty = ty.uncollated();
        let (element, is_array) = match ty {
            SqlType::Array(element) => (element.scalar(), true),
            other => (other, false),
        };
        if ty.yields_to_users() || is_hidden_type(self.binder.resolver.catalog, ty)? {
            let name = self.binder.resolver.catalog.type_called(ty)?;
            if ty.extension().is_some() || name != ty.name() {
                return Ok(name);
            }
        }
        let Some(made) = UserType::of(element) else {
            return Ok(if ty == ty.base() { type_reference(ty) } else { ty.name() });
        };
        let id = table_of_row_type(made.oid()).map_or(made.oid(), |(table, _)| table);
        let name = self
            .binder
            .resolver
            .catalog
            .with_names(&ObjectRef::to(TableId(id)).labelled(&made.name()));
        Ok(if is_array { name + "[]" } else { name })
    }

    /// A constant of a type.
    fn constant(&self, value: &Datum, ty: SqlType) -> SqlResult<Fragment> {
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
        let mut piece = Fragment::new(text, ty, shape);
        piece.stand = Expr::Const(value.clone(), ty);
        Ok(piece)
    }

    /// Prints `piece` with the implicit cast that the binder applied in `fitted`.
    fn fitted(&self, piece: Fragment, fitted: &Expr) -> SqlResult<Fragment> {
        let ty = fitted.ty().uncollated();
        let own = piece.ty.uncollated();
        // Dropping a type modifier needs no cast.
        let is_wider = own == own.underlying() && own.base() == ty;
        if own == ty || is_wider || matches!(ty, SqlType::Record) {
            return Ok(piece);
        }
        if !piece.is_open() {
            return self.cast(piece, ty);
        }
        match fitted {
            // The binder may have replaced the constant with its sort key.
            Expr::Const(_, SqlType::Citext) => {
                let text = format!("{}::{}", piece.text, self.type_name(ty)?);
                Ok(Fragment { stand: fitted.clone(), ..Fragment::new(text, ty, Shape::Constant) })
            }
            Expr::Const(value, ty) => self.constant(value, *ty),
            Expr::Checked { input, .. } => {
                let inner = self.fitted(piece, input)?;
                if inner.ty.uncollated() == ty { Ok(inner) } else { self.cast(inner, ty) }
            }
            Expr::Cast { input, ty, .. } => match &**input {
                // A session-dependent literal is parsed at run time.
                Expr::Const(Datum::Text(text), _) => {
                    let text = format!("'{}'::{}", text.replace('\'', "''"), self.type_name(*ty)?);
                    Ok(Fragment::new(text, *ty, Shape::Constant))
                }
                _ => self.cast(piece, *ty),
            },
            _ => self.cast(piece, ty),
        }
    }

    /// `(x)::type`.
    fn cast(&self, piece: Fragment, ty: SqlType) -> SqlResult<Fragment> {
        let name = self.type_name(ty)?;
        // Do not repeat a constant's own type.
        let own = format!("::{}", self.type_name(ty.base())?);
        let inner = match piece.shape == Shape::Constant
            && piece.ty == ty.base()
            && ty == ty.underlying()
        {
            true => piece.text.strip_suffix(&own).unwrap_or(&piece.text).to_owned(),
            false => self.enclosed(self.within(&piece, Enclosing::Other)),
        };
        let shape = Shape::Cast(Box::new(piece.shape));
        Ok(Fragment::new(format!("{inner}::{name}"), ty, shape))
    }
}

/// Replaces the `LINE` placeholders with line breaks.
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

/// Returns a FROM item's name before conflicts are resolved.
fn own_name(item: &Item) -> &str {
    match (&item.table, &item.real) {
        // Without an alias, use the table's current name.
        (Some(table), None) => &table.name,
        _ => &item.name,
    }
}

/// Prints a view's query. `pretty` omits redundant parentheses.
pub(crate) fn deparse_view(
    view: &TableDescriptor,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    let Some(definition) = view.view() else {
        return Err(SqlError::internal("a view without a query"));
    };
    let query = sql_parse::parse_query(&definition.query)?;
    let mut binder = Binder::new(environment, Arc::new(SourceMap::none()));
    binder.origin.source_map = query.source_map.clone();
    binder.origin.view = Some(Arc::new(view.clone()));
    let names: Vec<String> =
        view.columns.iter().filter(|column| !column.hidden).map(|c| c.name.clone()).collect();
    let text = binder.with_hidden_columns(|binder| {
        Printer::new(binder, pretty).query(&query.ast, Some(&names))
    })?;
    Ok(laid_out(&text) + ";")
}

/// Prints a policy's condition.
pub fn deparse_policy(
    condition: &ViewDescriptor,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    let query = sql_parse::parse_query(&condition.query)?;
    let (from, expr) = parts_of(&query)?;
    let mut binder = Binder::new(environment, query.source_map.clone());
    binder.origin.view = Some(condition_as_view(condition, None));
    binder.with_hidden_columns(|binder| {
        let mut printer = Printer { is_policy: true, ..Printer::new(binder, pretty) };
        let level = Level::new(printer.tables(from)?, Clause::Where);
        Ok(laid_out(&printer.at(level, |printer| printer.expr(expr))?.text))
    })
}

/// Prints an expression over a table's columns, or over a domain's value.
pub(crate) fn deparse_expression(
    owner: &Descriptor,
    text: &str,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    print_expression(owner, text, pretty, None, environment)
}

/// Prints an expression with all its casts, and with constants that every session reads alike.
pub fn explicit_expression(
    table: &TableDescriptor,
    text: &str,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    let environment = Environment { keeps_calls: true, ..*environment };
    print_expression(&table.into(), text, false, Some(TextFormat::UTC), &environment)
}

fn print_expression(
    owner: &Descriptor,
    text: &str,
    pretty: bool,
    format: Option<TextFormat>,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    let expression = sql_parse::parse_expression(text)?;
    let mut scope = Scope::default();
    let mut triggers = owner.relation().into_iter().flat_map(|table| &table.triggers);
    let is_trigger = triggers.any(|trigger| trigger.condition.as_deref() == Some(text));
    let columns = owner.relation().map(|table| table::columns(table)).unwrap_or_default();
    let sides = ["old", "new"].map(str::to_owned);
    match owner.user_type() {
        _ if is_trigger => {
            sides.iter().for_each(|side| scope.add(Item::derived(side.clone()), columns.clone()));
        }
        Some(UserType::Domain(domain)) => {
            scope.add(
                Item::derived(String::new()),
                [(VALUE.to_owned(), domain.get().over, None, false)],
            );
        }
        _ => scope.add(Item::derived(owner.name.clone()), columns),
    }
    let mut binder = Binder::new(environment, expression.source_map.clone());
    let mut printer = Printer { is_bare: !is_trigger, ..Printer::new(&mut binder, pretty) };
    printer.format = format.unwrap_or(printer.format);
    printer.indent = if is_trigger { CLAUSE } else { 0 };
    printer.seen.extend(is_trigger.then(|| (0, sides.to_vec())));
    let piece = printer.at(Level::new(scope, Clause::Check), |printer| {
        let piece = printer.expr(&expression.ast)?;
        // A default's constructor can be older than some fields of the column's type.
        let columns =
            owner.columns().iter().filter(|column| column.default.as_deref() == Some(text));
        let types: Vec<_> = columns.map(|column| column.ty).collect();
        if let [ty, others @ ..] = types.as_slice()
            && others.iter().all(|other| other == ty)
            && let Some(UserType::Composite(composite)) = UserType::of(*ty)
            && piece.fields.len() < composite.get().fields.len()
            && let Some(row) = printer.typed_row(&piece, *ty)?
        {
            return Ok(row);
        }
        printer.settled(piece)
    })?;
    Ok(laid_out(&piece.text))
}
