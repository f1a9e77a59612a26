//! MERGE.

use std::sync::Arc;

use sql_catalog::descriptor::policy::PolicyCommand;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_parse::syntax;
use sql_parse::syntax::MergeCase as Case;
use sql_plan::node::{self, MergeAction, MergeClause};
use sql_plan::{Expr, JoinKind, Node, OutputColumn, RowLock};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::Binder;
use super::insert::InsertColumns;
use super::join::{pair, right_join, with_presence_markers};
use super::level::{Clause, Level};
use super::returning::Returning;
use super::scope::{Item, Scope};
use super::target::{Target, Write};
use super::trigger::WriteEvents;
use super::write_policy::table_rows;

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
        let matching: Vec<&MergeClause> = clauses.iter().filter(does).collect();
        if !matching.is_empty() {
            writes.events.push(event);
        }
        for clause in matching {
            if let MergeAction::Update(assignments) = &clause.action {
                writes.assigned.extend(assignments.iter().map(|(at, _)| *at));
            }
        }
    }
    writes
}

impl Binder<'_> {
    /// Binds a MERGE.
    pub(super) fn bind_merge(
        &mut self,
        merge: &syntax::Merge,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let (mut target, table) = self.target_source(&merge.target, Write::Update)?;
        if let Some(view) = table.item().table
            && view.triggers.iter().any(|trigger| trigger.timing == Timing::InsteadOf)
        {
            return Err(SqlError::unsupported("MERGE into a view with INSTEAD OF triggers"));
        }
        if merge.clauses.iter().all(|it| matches!(it.action, syntax::MergeAction::Nothing)) {
            // Even without any clause, the statement reads its target. SELECT suffices for that,
            // and gives no right to lock rows.
            self.require_written(&table, Privileges::SELECT, &[]);
            target.node = table.rows(None);
        } else if merge.clauses.iter().any(|it| matches!(it.action, syntax::MergeAction::Update(_)))
        {
            target.node = table.rows(Some(RowLock::NO_KEY_UPDATE));
        } else if !merge.clauses.iter().any(|it| matches!(it.action, syntax::MergeAction::Delete)) {
            // It only inserts. The executor decides whether a lookup by key locks, which it can do
            // only if no view or condition keeps the lock in the scan.
            let is_plain = table.view_name().is_none()
                && merge
                    .clauses
                    .iter()
                    .all(|it| it.case == Case::NoTarget || it.condition.is_none());
            target.node = table.rows(is_plain.then_some(RowLock::NO_KEY_UPDATE));
        }
        let protected = self.protected_target(&table);
        if let Some(protected) = &protected {
            protected.filter(self, table_rows(&mut target.node).0, &[PolicyCommand::Select])?;
        }
        let has = |case| merge.clauses.iter().any(|clause| clause.case == case);
        let mut source = self.factor(&merge.source, None)?;
        let width = target.scope.width;
        let mut has_source = None;
        if has(Case::NoSource) {
            has_source = Some(Expr::Slot(width + source.scope.width, SqlType::Bool));
            source = with_presence_markers(source);
            source.scope.items.iter_mut().for_each(|item| item.nullable = true);
            source.scope.virtual_values.allow_absence();
        }
        let source_width = source.scope.width;
        let mut only_source = unreadable(&target.scope);
        only_source.append(source.scope.clone())?;
        let mut only_target = target.scope.clone();
        only_target.append(unreadable(&source.scope))?;
        let own_columns = target.scope.star.len();
        let mut both = target.scope;
        both.append(source.scope)?;
        let (condition, level) = self.within(Level::new(both, Clause::On), |binder| {
            let (on, place) = binder.located(&merge.on)?;
            binder.boolean(on, "JOIN/ON", place)
        })?;
        // Views and policies select rows by further conditions. With BY SOURCE, a pair that no
        // longer matches would become two rows.
        let is_decisive = table.view_name().is_none()
            && protected.is_none()
            && has_source.is_none()
            && !condition.has_subquery()
            && !condition.is_volatile();
        let retested = is_decisive.then(|| condition.clone());
        let mut both = level.scope;
        let on = Some(condition);
        let node = match (has(Case::NoSource), has(Case::NoTarget)) {
            (false, false) => pair(JoinKind::Inner, target.node, source.node, false, on),
            (false, true) => right_join(target.node, source.node, width, source_width, on),
            (true, false) => pair(JoinKind::Left, target.node, source.node, false, on),
            (true, true) => pair(JoinKind::Full, target.node, source.node, false, on),
        };
        let mut clauses: Vec<MergeClause> = Vec::with_capacity(merge.clauses.len());
        let mut unconditional = Vec::new();
        for clause in &merge.clauses {
            let case = clause.case;
            if unconditional.contains(&case) {
                let text = "unreachable WHEN clause specified after unconditional WHEN clause";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
            unconditional.extend(clause.condition.is_none().then_some(case));
            let scope = match case {
                Case::Matched => both.clone(),
                Case::NoSource => only_target.clone(),
                Case::NoTarget => only_source.clone(),
            };
            let (clause, _) = self.within(Level::new(scope, Clause::When), |binder| {
                binder.bind_merge_clause(&table, clause, has_source.as_ref())
            })?;
            clauses.push(clause);
        }
        // `*` lists the source's columns first.
        both.star.rotate_left(own_columns);
        both.merge_action = Some(Expr::Slot(both.width, SqlType::Text));
        both.width += 1;
        let Returning { exprs: returning, columns, reads_versions } =
            self.bind_returning(&table, merge.returning.as_ref(), both)?;
        let writes = events_of(&clauses);
        let mut rules = self.bind_write_rules(&table, &writes)?;
        rules.returns_versions = reads_versions;
        if let Some(protected) = &protected {
            rules.policies = self.merge_checks(protected, &writes.events, returning.is_some())?;
        }
        let leaves = match table.family() {
            Some(family) => Some(Arc::new(self.bind_leaves(family, None, true, &writes)?)),
            None => None,
        };
        let table = table.into_table();
        let input = Box::new(node);
        let merge = node::Merge { table, input, on: retested, clauses, rules, leaves, returning };
        Ok((Node::Merge(merge), columns))
    }

    /// Binds a WHEN clause. `has_source` is true or NULL, and is given if a row may lack its
    /// source.
    fn bind_merge_clause(
        &mut self,
        table: &Target,
        clause: &syntax::MergeClause,
        has_source: Option<&Expr>,
    ) -> SqlResult<MergeClause> {
        let mut condition = match &clause.condition {
            None => None,
            Some(condition) => {
                let (condition, place) = self.located(condition)?;
                Some(self.boolean(condition, "WHEN", place)?)
            }
        };
        let case = clause.case;
        let applies = match case {
            Case::Matched => has_source.cloned(),
            Case::NoSource => has_source.map(|slot| Expr::IsNull(Box::new(slot.clone()))),
            Case::NoTarget => None,
        };
        if let Some(applies) = applies {
            // Unlike AND, CASE never evaluates the condition for the rows of the other case.
            condition = Some(match condition {
                Some(own) => Expr::Case {
                    branches: vec![(applies, own)],
                    otherwise: None,
                    ty: SqlType::Bool,
                },
                None => applies,
            });
        }
        let action = self.bind_merge_action(table, &clause.action)?;
        Ok(MergeClause { matched: case != Case::NoTarget, condition, action })
    }

    fn bind_merge_action(
        &mut self,
        table: &Target,
        action: &syntax::MergeAction,
    ) -> SqlResult<MergeAction> {
        match action {
            syntax::MergeAction::Nothing => {
                self.require_written(table, Privileges::SELECT, &[]);
                Ok(MergeAction::Nothing)
            }
            syntax::MergeAction::Delete => {
                self.require_written(table, Privileges::DELETE, &[]);
                Ok(MergeAction::Delete)
            }
            syntax::MergeAction::Update(assignments) => {
                self.clause(Clause::Set);
                Ok(MergeAction::Update(self.bind_assignments(table, assignments)?))
            }
            syntax::MergeAction::Insert { columns, overriding, values } => {
                self.clause(Clause::Values);
                let columns = InsertColumns::new(table, columns, *overriding, values.len())?;
                self.require_written(table, Privileges::INSERT, &columns.written(values.len()));
                let mut full = self.default_values(table)?;
                self.insert_row(table, &columns, values, &mut full)?;
                super::tenant_id::in_row(table, &mut full);
                Ok(MergeAction::Insert(full))
            }
        }
    }
}

/// Returns a scope with the same slots, whose tables are known only to error messages.
fn unreadable(scope: &Scope) -> Scope {
    let hidden =
        |item: &Item| Item { real: Some(item.name.clone()), ..Item::derived(String::new()) };
    Scope {
        width: scope.width,
        items: scope.items.iter().map(hidden).collect(),
        ..Scope::default()
    }
}
