//! MERGE.

use std::fmt::Write;
use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_values::types::SqlType;

use super::{Node, returned};
use crate::display::ExprFormatter;
use crate::{Expr, Leaves, PolicyCheck, WriteRules};

/// Applies the first matching WHEN clause to each input row.
#[derive(Clone, Debug, PartialEq)]
pub struct Merge {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// All columns of the table in its order, NULL where no row of it matches, then the source's.
    pub input: Box<Node>,
    /// The join condition over the input's slots, if it alone decides whether a changed target row
    /// still matches its source row. The optimizer moves it to [`super::LockSources::merge_on`].
    pub on: Option<Expr>,
    /// The clauses.
    pub clauses: Vec<MergeClause>,
    /// Generated columns, constraints and triggers.
    pub rules: WriteRules,
    /// The partitions or inheritance children, if any.
    pub leaves: Option<Arc<Leaves>>,
    /// RETURNING expressions, over the written row, the remaining input slots and the action's name.
    pub returning: Option<Vec<Expr>>,
}

/// `WHEN [NOT] MATCHED`.
#[derive(Clone, Debug, PartialEq)]
pub struct MergeClause {
    /// True if the clause needs a target row: WHEN MATCHED and WHEN NOT MATCHED BY SOURCE. The
    /// condition tells those two apart.
    pub matched: bool,
    /// The AND condition, over the input's slots.
    pub condition: Option<Expr>,
    /// The THEN action.
    pub action: MergeAction,
}

/// The action of a MERGE clause. Expressions are over the input's slots.
#[derive(Clone, Debug, PartialEq)]
pub enum MergeAction {
    /// New values by column position.
    Update(Vec<(usize, Expr)>),
    /// A value for every column.
    Insert(Vec<Expr>),
    /// Deletes the row.
    Delete,
    /// DO NOTHING.
    Nothing,
}

shape! {
    Merge { input, on, clauses, rules, returning }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        on.into_iter().for_each(&mut *visit);
        for MergeClause { condition, action, .. } in clauses {
            condition.into_iter().for_each(&mut *visit);
            match action {
                MergeAction::Update(update) => update.into_iter().for_each(|(_, expr)| visit(expr)),
                MergeAction::Insert(row) => row.into_iter().for_each(&mut *visit),
                MergeAction::Delete | MergeAction::Nothing => {}
            }
        }
        let WriteRules { generated, checks, partition, demands, policies, .. } = rules;
        generated.into_iter().for_each(|(_, expr)| visit(expr));
        checks.into_iter().for_each(|(_, check)| visit(check));
        partition.into_iter().for_each(&mut *visit);
        demands.into_iter().for_each(|(_, demand)| visit(demand));
        policies.into_iter().for_each(|PolicyCheck { condition, .. }| visit(condition));
        returning.into_iter().flatten().for_each(visit);
    }
}

impl Merge {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        returned(self.returning.as_deref())
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("Merge {}", self.table.name);
        for MergeClause { matched, condition, action } in &self.clauses {
            text.push_str(if *matched { ", matched" } else { ", not matched" });
            if let Some(condition) = condition {
                let _ = write!(text, " and {}", show.expr(condition));
            }
            let _ = match action {
                MergeAction::Update(update) => {
                    write!(text, ": set {}", show.assignments(&self.table, update))
                }
                MergeAction::Insert(row) => write!(text, ": insert {}", show.list(row)),
                MergeAction::Delete => write!(text, ": delete"),
                MergeAction::Nothing => write!(text, ": nothing"),
            };
        }
        show.rules(&mut text, &self.table, &self.rules);
        show.returning(&mut text, self.returning.as_deref());
        text
    }
}
