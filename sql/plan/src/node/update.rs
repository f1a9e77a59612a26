//! UPDATE.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_values::types::SqlType;

use super::{Node, returned};
use crate::display::ExprFormatter;
use crate::{Expr, Leaves, PolicyCheck, WriteRules};

/// Updates the rows of the input.
#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// All table columns in order, read under lock, then other inputs of the assignments.
    pub input: Box<Node>,
    /// New values over the input's slots, by column position.
    pub assignments: Vec<(usize, Expr)>,
    /// Generated columns, constraints and triggers.
    pub rules: WriteRules,
    /// The partitions or inheritance children, if any.
    pub leaves: Option<Arc<Leaves>>,
    /// RETURNING expressions, over the new row followed by the remaining input slots.
    pub returning: Option<Vec<Expr>>,
}

shape! {
    Update { input, assignments, rules, returning }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        assignments.into_iter().for_each(|(_, expr)| visit(expr));
        let WriteRules { generated, checks, partition, demands, policies, .. } = rules;
        generated.into_iter().for_each(|(_, value)| visit(value));
        checks.into_iter().for_each(|(_, check)| visit(check));
        partition.into_iter().for_each(&mut *visit);
        demands.into_iter().for_each(|(_, demand)| visit(demand));
        policies.into_iter().for_each(|PolicyCheck { condition, .. }| visit(condition));
        returning.into_iter().flatten().for_each(visit);
    }
}

impl Update {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        returned(self.returning.as_deref())
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let Update { table, assignments, rules, returning, .. } = self;
        let set = show.assignments(table, assignments);
        let mut text = format!("Update {} set {set}", table.name);
        show.rules(&mut text, table, rules);
        show.returning(&mut text, returning.as_deref());
        text
    }
}
