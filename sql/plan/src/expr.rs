//! Bound expressions, with the same semantics in batch and single-row execution.

use std::sync::Arc;

use sql_catalog::function::{Function, FunctionRef};
use sql_values::types::{Datum, Names, SqlType};

use crate::{DomainConstraints, Node, RequiredPrivilege};

/// A typed expression with all names resolved.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// A value.
    Const(Datum, SqlType),
    /// A slot of the input row.
    Slot(usize, SqlType),
    /// A slot of the row of an enclosing [`Node::Apply`] or subquery: 0 is the nearest.
    Outer {
        /// How many levels out.
        level: usize,
        /// The slot in the outer row.
        slot: usize,
        /// The slot's type.
        ty: SqlType,
    },
    /// `$n`, from 0.
    Param(usize, SqlType),
    /// A function or operator call.
    Call {
        /// The function.
        function: FunctionRef,
        /// Its arguments, cast as needed.
        args: Vec<Expr>,
        /// The type of the result.
        ty: SqlType,
    },
    /// An I/O conversion, or a coercion to a type modifier (length, scale).
    Cast {
        /// The operand.
        input: Box<Expr>,
        /// The target type.
        ty: SqlType,
        /// An explicit cast truncates overlong strings; an assignment cast fails.
        explicit: bool,
    },
    /// Three-valued AND; evaluated left to right, stops at false.
    And(Vec<Expr>),
    /// Three-valued OR; evaluated left to right, stops at true.
    Or(Vec<Expr>),
    /// Three-valued NOT.
    Not(Box<Expr>),
    /// IS NULL; never NULL.
    IsNull(Box<Expr>),
    /// IS DISTINCT FROM, with the type's equality function; never NULL.
    IsDistinct {
        /// The equality function.
        equals: &'static Function,
        /// Left and right, of the types that it takes.
        sides: Box<(Expr, Expr)>,
    },
    /// CASE: the result of the first true condition. Evaluated lazily.
    Case {
        /// Conditions with results.
        branches: Vec<(Expr, Expr)>,
        /// The result without a true condition; none is NULL.
        otherwise: Option<Box<Expr>>,
        /// The type of all results.
        ty: SqlType,
    },
    /// Computes the first expression once, and then the second, which reads that value as
    /// [`Expr::Operand`]. Copies of a volatile expression would each have their own value.
    WithOperand(Box<(Expr, Expr)>),
    /// The value of the nearest enclosing [`Expr::WithOperand`], which no subquery separates from it.
    Operand(SqlType),
    /// COALESCE: the first value that is not NULL.
    Coalesce(Vec<Expr>, SqlType),
    /// GREATEST or LEAST. Ignores NULLs and returns the first of equal values.
    Extreme {
        /// Values of one type.
        args: Vec<Expr>,
        /// The function that is true when its first argument beats its second: `>` or `<`.
        beats: &'static Function,
        /// The argument and result type.
        ty: SqlType,
    },
    /// `input op ANY (array)` or `ALL`.
    Quantified {
        /// Left side.
        input: Box<Expr>,
        /// The array.
        array: Box<Expr>,
        /// The operator's function, over the element type.
        function: &'static Function,
        /// ALL instead of ANY.
        all: bool,
    },
    /// `input IN (list)`, by the equality function.
    InList {
        /// Left side.
        input: Box<Expr>,
        /// The list, of the same type.
        list: Vec<Expr>,
        /// The equality function.
        equals: &'static Function,
    },
    /// ARRAY[…].
    Array(Vec<Expr>, SqlType),
    /// ROW(…), or the row of a table, whose fields have names.
    Row(Vec<Expr>, Option<Names>),
    /// `array[index][index]`: the array, one subscript per dimension, and the element type.
    Subscript(Box<Expr>, Vec<Expr>, SqlType),
    /// `array[from:to][from:to]`: the array and two bounds per dimension. An omitted bound is
    /// `i32::MIN` or `i32::MAX`.
    Slice(Box<Expr>, Vec<Expr>),
    /// The result of assigning to an array element or slice.
    Changed {
        /// The array; NULL is an empty one.
        array: Box<Expr>,
        /// Subscripts, as in [`Expr::Subscript`] or [`Expr::Slice`].
        places: Vec<Expr>,
        /// True for a slice assignment.
        is_slice: bool,
        /// The new element, or an array for a slice.
        value: Box<Expr>,
    },
    /// `(row).field`: the row, the field's place from 0, and its type.
    Field(Box<Expr>, usize, SqlType),
    /// The elements of an array as the last arguments of a call (VARIADIC).
    Elements(Box<Expr>),
    /// Relabels a value as another type, checking any domain constraints.
    Checked {
        /// The value, already in the target type's representation.
        input: Box<Expr>,
        /// The domain constraints, if any.
        rule: Option<Arc<DomainConstraints>>,
        /// The type.
        ty: SqlType,
    },
    /// An expression that was bound outside a statement, with the privileges that it requires. The
    /// executor refuses it, so it runs only after [`crate::Plan::of`] has adopted them.
    Guarded(Box<Expr>, Arc<[RequiredPrivilege]>),
    /// A subquery as a value. Its plan sees this expression's row at [`Expr::Outer`] level 0.
    Subquery {
        /// How the rows become a value.
        kind: SubqueryKind,
        /// The plan.
        plan: Box<Node>,
        /// The type of the value.
        ty: SqlType,
    },
}

/// How a subquery's rows become a value.
#[derive(Clone, Debug, PartialEq)]
pub enum SubqueryKind {
    /// The only column of the only row, or NULL; more than one row is an error.
    Scalar,
    /// A scalar subquery in a multi-column assignment. Copies with the same number run once per
    /// row.
    Shared(usize),
    /// EXISTS.
    Exists,
    /// IN over a single column, with three-valued NULL semantics.
    In {
        /// Left side.
        input: Box<Expr>,
        /// The equality function.
        equals: &'static Function,
    },
    /// IN over any number of columns, by a hash table. Each key has the type of its column.
    Hashed {
        /// One value for each column.
        keys: Vec<Expr>,
        /// The number of leading keys that come from the subquery's conditions. A NULL in these
        /// columns excludes a row, whereas in the others it can make the result NULL.
        correlated: usize,
    },
    /// The rows' only column as an array.
    Array,
    /// The OR of the rows' only column, which is read up to the first true value. The plan holds a
    /// volatile part of the outer expression, so it runs for each outer row even if it reads none.
    Any,
}

/// An aggregate over a group.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateCall {
    /// The aggregate.
    pub function: FunctionRef,
    /// Arguments over the input's slots; none for `count(*)`.
    pub args: Vec<Expr>,
    /// Each distinct argument once.
    pub distinct: bool,
    /// The FILTER condition.
    pub filter: Option<Expr>,
    /// The order in which rows are fed (array_agg, string_agg).
    pub order: Vec<SortKey>,
    /// The type of the result.
    pub ty: SqlType,
    /// Set for a user-defined aggregate.
    pub fold: Option<Arc<Fold>>,
}

/// The expressions of a user-defined aggregate. Each reads only the row described on its field.
#[derive(Clone, Debug, PartialEq)]
pub struct Fold {
    /// The initial state. Reads no slots.
    pub start: Expr,
    /// The next state, over a row of the state and the arguments.
    pub step: Expr,
    /// Skips rows with a NULL argument. Without an initial state, the first argument becomes the
    /// state.
    pub is_strict: bool,
    /// The result, over a row of the last state.
    pub end: Expr,
}

/// One sort key.
#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    /// The sort expression.
    pub expr: Expr,
    /// Greatest first.
    pub descending: bool,
    /// NULLs before all others.
    pub nulls_first: bool,
    /// The type whose order applies, unless it is the expression's own.
    pub ordered_as: Option<SqlType>,
}

impl SortKey {
    /// Creates a key in the order of the expression's type, with NULL above all values.
    pub fn of(expr: Expr, descending: bool) -> SortKey {
        SortKey { expr, descending, nulls_first: descending, ordered_as: None }
    }

    /// Returns the type that compares its values.
    pub fn ty(&self) -> SqlType {
        self.ordered_as.unwrap_or_else(|| self.expr.ty())
    }
}

impl Expr {
    /// True if both compute the same value, whatever privileges they require.
    pub fn is_same_as(&self, other: &Expr) -> bool {
        match (self, other) {
            (Expr::Guarded(input, _), other) | (other, Expr::Guarded(input, _)) => {
                input.is_same_as(other)
            }
            _ => self == other,
        }
    }

    /// The type of its value.
    pub fn ty(&self) -> SqlType {
        match self {
            Expr::Const(_, ty)
            | Expr::Slot(_, ty)
            | Expr::Outer { ty, .. }
            | Expr::Param(_, ty)
            | Expr::Operand(ty)
            | Expr::Call { ty, .. }
            | Expr::Cast { ty, .. }
            | Expr::Case { ty, .. }
            | Expr::Coalesce(_, ty)
            | Expr::Extreme { ty, .. }
            | Expr::Array(_, ty)
            | Expr::Subscript(_, _, ty)
            | Expr::Field(_, _, ty)
            | Expr::Checked { ty, .. }
            | Expr::Subquery { ty, .. } => *ty,
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull(_)
            | Expr::IsDistinct { .. }
            | Expr::Quantified { .. }
            | Expr::InList { .. } => SqlType::Bool,
            Expr::Row(..) => SqlType::Record,
            Expr::WithOperand(parts) => parts.1.ty(),
            Expr::Elements(input) | Expr::Guarded(input, _) => input.ty(),
            Expr::Slice(array, _) | Expr::Changed { array, .. } => array.ty(),
        }
    }
}
