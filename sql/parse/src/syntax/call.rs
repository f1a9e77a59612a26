//! Calls and windows.

use super::{Expr, FrameExclude, Ident, Name, OrderKey, Query, TypeName};

/// A call of a function or an aggregate, or syntax that looks like one, such as COALESCE.
#[derive(Clone, Debug)]
pub struct Call {
    /// The function.
    pub name: Name,
    /// True if the name has neither a schema nor quotes, so that it can be a keyword.
    pub is_bare: bool,
    /// The arguments.
    pub args: Vec<Argument>,
    /// DISTINCT.
    pub is_distinct: bool,
    /// ORDER BY after the arguments.
    pub order: Vec<OrderKey>,
    /// WITHIN GROUP.
    pub within_group: Vec<OrderKey>,
    /// FILTER.
    pub filter: Option<Expr>,
    /// OVER.
    pub over: Option<Over>,
}

impl Call {
    /// Returns whether the call has a clause that only aggregates and window functions take.
    pub fn has_modifiers(&self) -> bool {
        self.is_distinct
            || !self.order.is_empty()
            || !self.within_group.is_empty()
            || self.filter.is_some()
            || self.over.is_some()
    }
}

/// An argument of a call.
#[derive(Clone, Debug)]
pub enum Argument {
    /// A positional argument.
    Value(Expr),
    /// `*`.
    Star,
    /// `table.*`.
    WholeRow(Name),
    /// `VARIADIC array`.
    Variadic(Expr),
    /// `name => value`.
    Named {
        /// The parameter's name.
        name: String,
        /// VARIADIC.
        is_variadic: bool,
        /// The value.
        value: Expr,
    },
    /// Everything between the parentheses of an SQL/JSON function that has clauses.
    /// [`crate::sql_json`] interprets it.
    Clauses(Vec<Clause>),
}

/// Keywords in an SQL/JSON function, and the operand after them.
#[derive(Clone, Debug)]
pub struct Clause {
    /// Keywords in upper case, or punctuation. May be empty.
    pub words: String,
    /// The operand.
    pub operand: Operand,
}

/// The operand of a [`Clause`].
#[derive(Clone, Debug)]
pub enum Operand {
    /// The keywords stand alone.
    None,
    /// An expression.
    Expr(Expr),
    /// The query of JSON_ARRAY.
    Query(Box<Query>),
    /// A type.
    Type(Box<TypeName>),
    /// The name of a variable, a path or a new column.
    Name(String),
}

/// The window after OVER.
#[derive(Clone, Debug)]
pub enum Over {
    /// A name from the WINDOW clause.
    Named(Ident),
    /// A definition.
    Window(Box<Window>),
}

/// A window's definition.
#[derive(Clone, Debug)]
pub struct Window {
    /// The window that it extends.
    pub base: Option<Ident>,
    /// PARTITION BY.
    pub partition_by: Vec<Expr>,
    /// ORDER BY.
    pub order_by: Vec<OrderKey>,
    /// The frame.
    pub frame: Option<Frame>,
}

/// A window's frame.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The unit of the offsets.
    pub unit: FrameUnit,
    /// The first bound.
    pub start: FrameBound,
    /// The second bound, if the frame is written with BETWEEN.
    pub end: Option<FrameBound>,
    /// EXCLUDE.
    pub exclude: FrameExclude,
}

/// The unit of a frame's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameUnit {
    /// ROWS.
    Rows,
    /// RANGE.
    Range,
    /// GROUPS.
    Groups,
}

/// A bound of a frame.
#[derive(Clone, Debug)]
pub enum FrameBound {
    /// CURRENT ROW.
    CurrentRow,
    /// PRECEDING, with an offset or else UNBOUNDED.
    Preceding(Option<Expr>),
    /// FOLLOWING, with an offset or else UNBOUNDED.
    Following(Option<Expr>),
}
