//! Applies row security policies to the tables that a statement reads.
//!
//! The policies become a filter behind a security barrier. The plan records the policies that it
//! contains, because they depend on the role.

use std::mem::{replace, take};
use std::sync::Arc;

use sql_catalog::descriptor::policy::{
    AppliedPolicies, Policy, PolicyClause, PolicyCommand, TableAccess,
};
use sql_catalog::descriptor::view::ViewDescriptor;
use sql_catalog::descriptor::{RelationKind, TableDescriptor, TableId};
use sql_parse::syntax::{self, JoinTree};
use sql_parse::{Name, Query};
use sql_plan::{Expr, Node, merge_privileges, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::Binder;
use super::level::{Clause, Level};
use super::scope::{Item, Scope};
use super::view::relation_columns;

/// The binder's row security state.
#[derive(Clone, Default)]
pub(super) struct PolicyState {
    /// The decisions that the plan depends on.
    pub(super) applied: Vec<AppliedPolicies>,
    /// The use of the view that is being expanded, which the tables in its FROM clause inherit.
    pub(super) view_use: RowUse,
    /// The conditions that are being bound, to detect recursion.
    open: Vec<(u32, PolicyClause, Option<TableId>)>,
}

/// What a statement does with a relation's rows.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum RowUse {
    #[default]
    Read,
    Lock,
    /// The write applies the policies itself.
    Write,
}

/// A table whose policies restrict an access.
pub(super) struct ProtectedTable {
    table: Arc<TableDescriptor>,
    /// The rows are those of a hierarchy, and have the leaf's OID after the columns.
    has_family: bool,
    policies: AppliedPolicies,
}

impl ProtectedTable {
    /// Returns `None` if the access is unrestricted. `view` is the view whose owner makes it.
    pub(super) fn of(
        binder: &mut Binder<'_>,
        table: &Arc<TableDescriptor>,
        view: Option<TableId>,
        has_family: bool,
    ) -> Option<Self> {
        // A query that is only analyzed reads no rows.
        if binder.mode.keeps_calls || !matches!(table.kind, RelationKind::Table) {
            return None;
        }
        let is_direct = binder.origin.inlining.is_empty() && binder.origin.is_in_own_text();
        let access = TableAccess { table: table.id, view, is_direct };
        let policies = binder.resolver.catalog.applied_policies(table, access)?;
        if !binder.access.policies.applied.contains(&policies) {
            binder.access.policies.applied.push(policies.clone());
        }
        let table = table.clone();
        policies.positions.is_some().then_some(ProtectedTable { table, has_family, policies })
    }

    /// Returns the conditions that a row must satisfy for a command: the combined permissive
    /// policies, then each restrictive policy with its name. WITH CHECK defaults to USING.
    pub(super) fn conditions(
        &self,
        binder: &mut Binder<'_>,
        command: PolicyCommand,
        clause: PolicyClause,
    ) -> SqlResult<Vec<(Option<String>, Expr)>> {
        let mut permissive = Vec::new();
        let mut all = Vec::new();
        for policy in self.policies.covering(command) {
            let clause = policy.condition(clause).map_or(PolicyClause::Using, |_| clause);
            match self.bind_clause(binder, policy, clause)? {
                Some(condition) if policy.is_permissive => permissive.push(condition),
                Some(condition) => all.push((Some(policy.name.clone()), condition)),
                None => {}
            }
        }
        let any = match permissive.len() {
            0 | 1 => permissive.pop().unwrap_or(Expr::Const(Datum::Bool(false), SqlType::Bool)),
            _ => Expr::Or(permissive),
        };
        all.insert(0, (None, any));
        if let Some(earlier) = self.policies.earlier.as_ref().filter(|it| it.positions.is_some()) {
            let table = self.table.clone();
            let policies = (**earlier).clone();
            let earlier = ProtectedTable { table, has_family: self.has_family, policies };
            all.extend(earlier.conditions(binder, command, clause)?);
        }
        Ok(all)
    }

    /// Restricts the table's `rows` to those that all the commands may use.
    pub(super) fn filter(
        &self,
        binder: &mut Binder<'_>,
        rows: &mut Node,
        commands: &[PolicyCommand],
    ) -> SqlResult<()> {
        let mut parts = Vec::new();
        for command in commands {
            for (_, condition) in self.conditions(binder, *command, PolicyClause::Using)? {
                if !parts.contains(&condition) {
                    parts.push(condition);
                }
            }
        }
        let predicate = if parts.len() == 1 { parts.remove(0) } else { Expr::And(parts) };
        let nothing = Node::Values(node::Values { rows: Vec::new(), types: Vec::new() });
        let input = Box::new(replace(rows, nothing));
        *rows = node::Limit::barrier(Node::Filter(node::Filter { input, predicate }));
        Ok(())
    }

    fn bind_clause(
        &self,
        binder: &mut Binder<'_>,
        policy: &Policy,
        clause: PolicyClause,
    ) -> SqlResult<Option<Expr>> {
        let Some(definition) = policy.condition(clause) else { return Ok(None) };
        let view = self.policies.access.view;
        if binder.access.policies.open.contains(&(policy.oid, clause, view)) {
            let name = &self.table.name;
            let text = format!("infinite recursion detected in policy for relation \"{name}\"");
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, text));
        }
        let query = sql_parse::parse_query(&definition.query)?;
        let (_, condition) = parts_of(&query)?;
        let own = definition.names.first().ok_or_else(malformed)?;
        let schema = own.schema.clone();
        let name = own.name.clone();
        let name = Name { database: None, schema, name, position: None };

        // No name of the statement is in scope, and the condition needs no privilege on its table.
        let source_map = replace(&mut binder.origin.source_map, query.source_map.clone());
        let names = (
            take(&mut binder.levels),
            take(&mut binder.subplans.withs),
            binder.parameters.arguments.take(),
        );
        let locking = take(&mut binder.locking);
        let required = take(&mut binder.access.required_privileges);
        let outer_view = binder.origin.view.replace(condition_as_view(definition, view));
        binder.access.policies.open.push((policy.oid, clause, view));

        let mut scope = Scope::default();
        let item =
            Item { name: name.name.clone(), schema: name.schema.clone(), ..Item::of(&self.table) };
        scope.add(item, relation_columns(&binder.origin, &self.table, &name));
        if self.has_family {
            scope.add_more();
        }
        let bound = binder.within(Level::new(scope, Clause::Where), |binder| {
            let expr = binder.rebind(|binder| binder.expr(condition))?;
            binder.boolean(expr, "POLICY", None)
        });

        binder.access.policies.open.pop();
        binder.origin.view = outer_view;
        binder.locking = locking;
        binder.origin.source_map = source_map;
        (binder.levels, binder.subplans.withs, binder.parameters.arguments) = names;
        let required = replace(&mut binder.access.required_privileges, required);
        merge_privileges(&mut binder.access.required_privileges, required);
        let (mut condition, _) = bound.map_err(|error| SqlError { position: None, ..error })?;
        binder.expand_stored(&mut condition, &self.table, 0, self.has_family)?;
        Ok(Some(condition))
    }
}

/// Wraps a condition in a view that resolves its names. Its subqueries run with the privileges of
/// the owner of `view`, or else with those of the current role.
pub fn condition_as_view(
    condition: &ViewDescriptor,
    view: Option<TableId>,
) -> Arc<TableDescriptor> {
    let options = vec![("security_invoker".to_owned(), view.is_none())];
    let kind = RelationKind::View(ViewDescriptor { options, ..condition.clone() });
    Arc::new(TableDescriptor::new(view.unwrap_or(TableId(0)), "", "", kind))
}

/// Returns the FROM and WHERE clauses of a stored condition.
pub(super) fn parts_of(query: &Query) -> SqlResult<(&[JoinTree], &syntax::Expr)> {
    if let syntax::Body::Select(select) = &query.ast.body
        && let Some(condition) = &select.filter
    {
        return Ok((&select.from, condition));
    }
    Err(malformed())
}

fn malformed() -> SqlError {
    SqlError::internal("malformed policy condition")
}

impl Binder<'_> {
    /// Returns the use of a FROM item.
    pub(super) fn row_use(&self, item: &syntax::Table) -> RowUse {
        // The subqueries of a view's expressions only read.
        let inherited =
            if self.levels.is_empty() { self.access.policies.view_use } else { RowUse::Read };
        if inherited != RowUse::Read || self.locking.is_empty() {
            return inherited;
        }
        self.locking.of(item.visible_name()).map_or(RowUse::Read, |_| RowUse::Lock)
    }

    /// Applies policies to the rows of a FROM item.
    pub(super) fn protect_read(
        &mut self,
        rows: &mut Node,
        scope: &Scope,
        row_use: RowUse,
    ) -> SqlResult<()> {
        let commands: &[PolicyCommand] = match row_use {
            RowUse::Read => &[PolicyCommand::Select],
            RowUse::Lock => &[PolicyCommand::Update, PolicyCommand::Select],
            RowUse::Write => return Ok(()),
        };
        let Some(Item { table: Some(table), oid, .. }) = scope.items.first() else { return Ok(()) };
        let view = self.origin.named_by();
        match ProtectedTable::of(self, table, view, oid.is_some()) {
            Some(protected) => protected.filter(self, rows, commands),
            None => Ok(()),
        }
    }
}
