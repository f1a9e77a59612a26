//! What the optimizer would like to know about a statement's parameters.

use sql_plan::{Expr, Pattern};

use super::statistics::Column;

/// The first two have exact answers, on which a plan's result may rely. The others only guide
/// estimates, and are answered by an order of magnitude.
pub(super) enum Question {
    /// Is the condition true, false or NULL?
    Holds(Expr),
    /// Does the parameter have the value of this constant, which an indexed expression has?
    Is(Expr, Expr),
    /// How large is the number, or how long the array or the interval?
    Size(Expr),
    /// How many rows have the value, or one of the array's?
    Equal(Box<Column>, Expr),
    /// How many rows have the pattern's prefix?
    Prefix(Box<Column>, Expr, Pattern),
    /// How many rows lie between a lower and an upper bound?
    Between(Box<Column>, [Option<Expr>; 2]),
}

impl Question {
    pub(super) fn exprs(&self) -> Vec<&Expr> {
        match self {
            Question::Holds(expr)
            | Question::Size(expr)
            | Question::Equal(_, expr)
            | Question::Prefix(_, expr, _) => vec![expr],
            Question::Is(parameter, constant) => vec![parameter, constant],
            Question::Between(_, bounds) => bounds.iter().flatten().collect(),
        }
    }

    /// One table or partition stands for all that are compared with the same values.
    pub(super) fn repeats(&self, other: &Question) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
            && self.exprs() == other.exprs()
    }
}

/// True if the expression depends on parameters, and on nothing else.
pub(crate) fn is_of_parameters(expr: &Expr) -> bool {
    !expr.any(&mut |part| {
        matches!(part, Expr::Slot(..) | Expr::Outer { .. } | Expr::Subquery { .. })
    }) && expr.any(&mut |part| matches!(part, Expr::Param(..)))
        && expr.is_immutable()
}
