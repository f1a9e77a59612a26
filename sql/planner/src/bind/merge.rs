//! MERGE.

use std::sync::Arc;

use sql_catalog::descriptor::policy::PolicyCommand;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::Event;
use sql_parse::name;
use sql_plan::node::{self, MergeAction, MergeClause};
use sql_plan::{Expr, JoinKind, LockStrength, Node, OutputColumn, RowLock};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast::{self, MergeClauseKind, MergeInsertKind, MergeUpdateKind};

use super::Binder;
use super::insert::{default_values, insert_row, target_columns};
use super::join::{pair, right_join};
use super::leaves::bind_leaves;
use super::level::{Clause, Level};
use super::returning::bind_assignments;
use super::scope::{Item, Scope};
use super::target::{Target, Write};
use super::trigger::WriteEvents;
use super::update::target_source;
use super::write_policy::{merge_checks, protected_target};
use super::write_rules::bind_write_rules;

/// Returns the events that a MERGE can cause, in BEFORE STATEMENT trigger order.
fn events_of(clauses: &[MergeClause]) -> WriteEvents {
    let mut writes = WriteEvents::default();
    for event in [Event::Insert, Event::Update, Event::Delete] {
        let does = |clause: &&MergeClause| match clause.action {
            MergeAction::Insert(_) => event == Event::Insert,
            MergeAction::Update(_) => event == Event::Update,
            MergeAction::Delete => event == Event::Delete,
            MergeAction::Nothing => false,
        };
        let meant: Vec<&MergeClause> = clauses.iter().filter(does).collect();
        if !meant.is_empty() {
            writes.events.push(event);
        }
        for clause in meant {
            if let MergeAction::Update(assignments) = &clause.action {
                writes.assigned.extend(assignments.iter().map(|(at, _)| *at));
            }
        }
    }
    writes
}

/// Whether an action leaves the keys of existing rows in place.
fn keeps_keys(table: &Target, action: &ast::MergeAction) -> bool {
    match action {
        ast::MergeAction::Update(update) => {
            matches!(&update.kind, MergeUpdateKind::Set(set) if !super::update::changes_key(table, set))
        }
        ast::MergeAction::Delete { .. } => false,
        ast::MergeAction::Insert(_) | ast::MergeAction::DoNothing { .. } => true,
    }
}

/// Binds a MERGE.
pub(super) fn bind_merge(
    binder: &mut Binder<'_>,
    merge: &ast::Merge,
) -> SqlResult<(Node, Vec<OutputColumn>)> {
    if merge.output.is_some() {
        let text = "syntax error at or near \"returning\"";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
    }
    let (mut target, table) = target_source(binder, &merge.table, Write::Update)?;
    let by_triggers = Some(table.name.as_str()).filter(|_| table.is_view());
    if let Some(view) = table.view_name().or(by_triggers) {
        let text = format!("cannot execute MERGE on relation \"{view}\"");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
            .detail("This operation is not supported for views."));
    }
    if merge.clauses.iter().all(|clause| keeps_keys(&table, &clause.action)) {
        let strength = LockStrength::NoKeyUpdate;
        target.node = table.rows(Some(RowLock { strength, ..RowLock::UPDATE }));
    }
    let protected = protected_target(binder, &table);
    if let Some(protected) = &protected {
        protected.filter(binder, &mut target.node, &[PolicyCommand::Select])?;
    }
    let source = binder.factor(&merge.source, None)?;
    let (width, source_width) = (target.scope.width, source.scope.width);
    // WHEN NOT MATCHED cannot read the target's columns.
    let mut without = Scope { width, ..Scope::default() };
    without.items.extend(target.scope.items.iter().map(|item| {
        let real = Some(item.name.clone());
        Item { real, ..Item::derived(String::new()) }
    }));
    without.append(source.scope.clone())?;
    let mut both = target.scope;
    both.append(source.scope)?;
    let (condition, level) = binder.within(Level::new(both, Clause::On), |binder| {
        let (on, place) = binder.located(&merge.on)?;
        binder.boolean(on, "JOIN/ON", place)
    })?;
    let both = level.scope;
    let is_matched = |clause: &ast::MergeClause| clause.clause_kind == MergeClauseKind::Matched;
    let node = match merge.clauses.iter().all(is_matched) {
        true => pair(JoinKind::Inner, target.node, source.node, false, Some(condition)),
        false => right_join(target.node, source.node, width, source_width, Some(condition)),
    };
    let mut clauses: Vec<MergeClause> = Vec::with_capacity(merge.clauses.len());
    for clause in &merge.clauses {
        let matched = is_matched(clause);
        if !matched && clause.clause_kind != MergeClauseKind::NotMatched {
            let text = "syntax error at or near \"by\"";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        if clauses.iter().any(|before| before.matched == matched && before.condition.is_none()) {
            let text = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        let scope = if matched { both.clone() } else { without.clone() };
        let (clause, _) = binder.within(Level::new(scope, Clause::When), |binder| {
            let condition = match &clause.predicate {
                None => None,
                Some(condition) => {
                    let (condition, place) = binder.located(condition)?;
                    Some(binder.boolean(condition, "WHEN", place)?)
                }
            };
            let action = bind_merge_action(binder, &table, &clause.action)?;
            Ok(MergeClause { matched, condition, action })
        })?;
        clauses.push(clause);
    }
    let writes = events_of(&clauses);
    let mut rules = bind_write_rules(binder, &table, &writes)?;
    if let Some(protected) = &protected {
        rules.policies = merge_checks(binder, protected, &writes.events)?;
    }
    let leaves = match table.family() {
        Some(family) => Some(Arc::new(bind_leaves(binder, family, None, true, &writes)?)),
        None => None,
    };
    let (table, input) = (table.into_table(), Box::new(node));
    Ok((Node::Merge(node::Merge { table, input, clauses, rules, leaves }), Vec::new()))
}

fn bind_merge_action(
    binder: &mut Binder<'_>,
    table: &Target,
    action: &ast::MergeAction,
) -> SqlResult<MergeAction> {
    match action {
        ast::MergeAction::DoNothing { .. } => Ok(MergeAction::Nothing),
        ast::MergeAction::Delete { .. } => {
            binder.require_written(table, Privileges::DELETE, &[]);
            Ok(MergeAction::Delete)
        }
        ast::MergeAction::Update(update) => match &update.kind {
            MergeUpdateKind::Set(assignments)
                if update.update_predicate.is_none() && update.delete_predicate.is_none() =>
            {
                binder.clause(Clause::Set);
                Ok(MergeAction::Update(bind_assignments(binder, table, assignments)?))
            }
            _ => {
                Err(SqlError::new(SqlState::SYNTAX_ERROR, "clause is not valid PostgreSQL syntax"))
            }
        },
        ast::MergeAction::Insert(insert) => match &insert.kind {
            MergeInsertKind::Values(values) if insert.insert_predicate.is_none() => {
                binder.clause(Clause::Values);
                merged_row(binder, table, &insert.columns, values).map(MergeAction::Insert)
            }
            _ => {
                Err(SqlError::new(SqlState::SYNTAX_ERROR, "clause is not valid PostgreSQL syntax"))
            }
        },
    }
}

/// The row that a clause inserts.
fn merged_row(
    binder: &mut Binder<'_>,
    table: &Target,
    columns: &[ast::ObjectName],
    values: &ast::Values,
) -> SqlResult<Vec<Expr>> {
    let [row] = values.rows.as_slice() else {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "MERGE INSERT requires exactly one row"));
    };
    let columns: Vec<ast::ObjectName> = columns
        .iter()
        .map(|column| {
            let parts = name::parts(column)?;
            match parts.as_slice() {
                [_] => Ok(column.clone()),
                _ => Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "MERGE target columns cannot be qualified",
                )),
            }
        })
        .collect::<SqlResult<_>>()?;
    let targets = target_columns(binder, table, &columns, usize::MAX)?;
    let written: Vec<usize> = targets.iter().map(|target| target.column).collect();
    binder.require_written(table, Privileges::INSERT, &written);
    let mut full = default_values(binder, table)?;
    insert_row(binder, table, &targets, &row.content, columns.is_empty(), &mut full)?;
    Ok(full)
}
