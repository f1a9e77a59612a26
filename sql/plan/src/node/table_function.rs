//! Set-returning functions.

use sql_catalog::function::FunctionRef;
use sql_values::types::SqlType;

use crate::Expr;
use crate::display::ExprFormatter;

/// Zips the rows of set-returning functions until all are exhausted.
#[derive(Clone, Debug, PartialEq)]
pub struct TableFunction {
    /// The functions.
    pub calls: Vec<SetCall>,
    /// The types of the slots.
    pub types: Vec<SqlType>,
    /// Append a row number (WITH ORDINALITY).
    pub ordinality: bool,
}

/// A call used as a row source. A scalar function yields one row.
#[derive(Clone, Debug, PartialEq)]
pub struct SetCall {
    /// The function.
    pub function: FunctionRef,
    /// Its arguments.
    pub args: Vec<Expr>,
    /// How many slots it gives: one for each of its columns, or a single one with the whole row.
    pub slots: usize,
    /// The call is in a select list, where a SQL function computes each row only when it is needed.
    pub is_on_demand: bool,
}

shape! {
    TableFunction { calls }
    inputs |_visit| {}
    exprs |visit| { calls.into_iter().flat_map(|SetCall { args, .. }| args).for_each(visit) }
}

impl TableFunction {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.types.clone()
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let ordinality = if self.ordinality { " with ordinality" } else { "" };
        let call = |call: &SetCall| format!("{}({})", call.function.name, show.list(&call.args));
        let calls: Vec<_> = self.calls.iter().map(call).collect();
        format!("Function {}{ordinality}", calls.join(", "))
    }
}
