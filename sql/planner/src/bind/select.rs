//! SELECT: from FROM to the projected, sorted and limited rows.

use std::collections::BTreeSet;

use sql_parse::syntax::{self, Distinct};
use sql_plan::{Expr, Node, OutputColumn, SortKey, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::bound_select::BoundSelect;
use super::group::add_aggregation;
use super::level::{Clause, Level};
use super::lock::{check_locks, not_lockable};
use super::order_limit::{Tail, limited, sorted};
use super::output::{self, Output};
use super::window;
use super::{Binder, direct_arguments, set_returning};

impl Binder<'_> {
    /// Binds a SELECT with its ORDER BY and LIMIT.
    pub(super) fn bind_select(
        &mut self,
        select: &syntax::Select,
        tail: Tail<'_>,
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let outer_lock = self.locking.clone();
        self.set_locks(tail.locks);
        let from = self.from(&select.from);
        self.locking = outer_lock;
        let (mut node, scope) = from?;
        check_locks(tail.locks, &select.from, &scope)?;
        let level = Level { may_group: true, ..Level::new(scope, Clause::Select) };
        let (mut parts, mut level) =
            self.within(level, |binder| binder.bind_select_clauses(select, tail.order, wanted))?;
        if let Some(mut predicate) = parts.filter.take() {
            level.scope.virtual_values.expand(&mut predicate);
            node = Node::Filter(node::Filter { input: Box::new(node), predicate });
        }
        let grouped = parts.is_grouped
            || !level.aggregates.is_empty()
            || !level.groupings.is_empty()
            || parts.having.is_some();
        if !tail.locks.is_empty() && (grouped || select.distinct.is_some()) {
            let what = match (&select.distinct, !parts.is_grouped) {
                (Some(_), _) => "DISTINCT clause",
                (None, false) => "GROUP BY clause",
                (None, true) => "aggregate functions",
            };
            return Err(not_lockable(tail.locks, what));
        }
        let expands_last = expands_after_distinct_on(&parts);
        if grouped {
            node = set_returning::expand_grouped(node, &mut parts, &mut level);
            node = direct_arguments::compute(self.resolver.functions, node, &parts, &mut level)?;
            node = add_aggregation(&mut self.origin, node, &mut parts, &mut level)?;
        } else {
            let values = std::mem::take(&mut level.scope.virtual_values);
            parts.over_rows(&mut level).into_iter().for_each(|expr| values.expand(expr));
        }
        if !tail.locks.is_empty() && !level.windows.is_empty() {
            return Err(not_lockable(tail.locks, "window functions"));
        }
        let is_plain = !grouped
            && select.distinct.is_none()
            && level.windows.is_empty()
            && level.sets.is_empty();
        if self.mode.gives_keys
            && self.budget.queries == 1
            && self.origin.view.is_none()
            && is_plain
        {
            let key = self.cursor_key(&level.scope)?;
            parts.key = key.len();
            parts.extras.extend(key);
        }
        node = window::look(node, &mut parts, &mut level, &self.resolver)?;
        let mut distinct = select.distinct.as_ref();
        if expands_last {
            node = first_rows(self, node, &mut parts)?;
            distinct = None;
        }
        node = set_returning::expand_all(node, &mut parts, &mut level);
        finish_select(self, node, parts, distinct, tail)
    }

    /// Binds a SELECT's clauses in PostgreSQL's order, which determines parameter type inference.
    fn bind_select_clauses(
        &mut self,
        select: &syntax::Select,
        order: &[syntax::OrderKey],
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<BoundSelect> {
        self.clause(Clause::Select);
        self.define_windows(&select.windows)?;
        let outputs = self.bind_select_list(&select.items, wanted)?;
        self.clause(Clause::Where);
        let filter = match &select.filter {
            None => None,
            Some(condition) => {
                let (condition, place) = self.located(condition)?;
                Some(self.boolean(condition, "WHERE", place)?)
            }
        };
        self.clause(Clause::Having);
        let having = match &select.having {
            None => None,
            Some(condition) => {
                let (condition, place) = self.located(condition)?;
                Some(self.boolean(condition, "HAVING", place)?)
            }
        };
        let mut parts = BoundSelect {
            outputs,
            filter,
            groups: Vec::new(),
            sets: Vec::new(),
            output_keys: None,
            is_grouped: false,
            having,
            order: Vec::new(),
            distinct_on: Vec::new(),
            extras: Vec::new(),
            key: 0,
        };
        self.clause(Clause::OrderBy);
        for key in order {
            let index = self.sort_target(&key.expr, &mut parts, "ORDER BY")?;
            parts.order.push((index, key.options.clone()));
        }
        self.clause(Clause::GroupBy);
        self.bind_group_by(&select.group_by, &mut parts)?;
        self.clause(Clause::DistinctOn);
        match &select.distinct {
            Some(Distinct::On(exprs)) => {
                for expr in exprs {
                    let index = self.sort_target(expr, &mut parts, "DISTINCT ON")?;
                    parts.distinct_on.push(index);
                }
                check_distinct_on(&parts, exprs.first().and_then(|e| e.position()))?;
            }
            Some(Distinct::Rows) if !parts.extras.is_empty() => {
                let extra = order
                    .iter()
                    .zip(&parts.order)
                    .find(|(_, (index, _))| *index >= parts.outputs.len());
                let position = extra.and_then(|(key, _)| key.expr.position());
                return Err(SqlError::new(
                    SqlState::INVALID_COLUMN_REFERENCE,
                    "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
                )
                .at_if(position));
            }
            _ => {}
        }
        Ok(parts)
    }
}

fn finish_select(
    binder: &Binder<'_>,
    node: Node,
    parts: BoundSelect,
    distinct: Option<&Distinct>,
    tail: Tail<'_>,
) -> SqlResult<(Node, Vec<OutputColumn>)> {
    let columns: Vec<OutputColumn> = parts.outputs.iter().map(Output::column).collect();
    let width = columns.len();
    let extra = !parts.extras.is_empty();
    let key = parts.key;
    let mut exprs: Vec<Expr> = parts.outputs.into_iter().map(|o| o.expr).collect();
    exprs.extend(parts.extras);
    let types: Vec<SqlType> = exprs.iter().map(Expr::ty).collect();
    let slot =
        |index: usize| Expr::Slot(index, types.get(index).copied().unwrap_or(SqlType::Unknown));
    let keys = sort_keys(binder, &parts.order, &exprs, slot)?;
    let mut node = Node::Project(node::Project { input: Box::new(node), exprs });
    let mut on = None;
    match distinct {
        None => {}
        Some(Distinct::Rows) => {
            columns.iter().try_for_each(|c| output::check_ordered(c.ty, "equality"))?;
            node = Node::Distinct(node::Distinct { input: Box::new(node), on: Vec::new() });
        }
        Some(Distinct::On(_)) => {
            on = Some(parts.distinct_on.iter().map(|index| slot(*index)).collect::<Vec<_>>());
        }
    }
    node = sorted(node, &keys);
    if let Some(on) = on {
        node = Node::Distinct(node::Distinct { input: Box::new(node), on });
    }
    node = limited(node, tail, keys);
    if extra {
        let exprs = (0..width).chain(types.len() - key..types.len()).map(slot).collect();
        node = Node::Project(node::Project { input: Box::new(node), exprs });
    }
    Ok((node, columns))
}

/// Builds the keys of ORDER BY. `slot` gives the slot of the projection `exprs` for each position.
fn sort_keys(
    binder: &Binder<'_>,
    order: &[(usize, syntax::OrderOptions)],
    exprs: &[Expr],
    slot: impl Fn(usize) -> Expr,
) -> SqlResult<Vec<SortKey>> {
    let key = |(index, options): &(usize, syntax::OrderOptions)| {
        let key = output::written_key(slot(*index), options)?;
        let source = if let Expr::Slot(at, _) = key.expr { exprs.get(at) } else { None };
        binder.resolver.in_database_order(key, source)
    };
    order.iter().map(key).collect()
}

/// Returns the positions of the ORDER BY and DISTINCT ON keys among the outputs and extras.
fn key_positions(parts: &BoundSelect) -> BTreeSet<usize> {
    parts.order.iter().map(|(index, _)| index).chain(&parts.distinct_on).copied().collect()
}

/// As in PostgreSQL, a sorted query makes its volatile and set-returning calls after DISTINCT ON,
/// unless a key contains a set-returning one.
fn expands_after_distinct_on(parts: &BoundSelect) -> bool {
    if parts.distinct_on.is_empty() || parts.order.is_empty() {
        return false;
    }
    let exprs = parts.outputs.iter().map(|output| &output.expr).chain(&parts.extras);
    let keys = key_positions(parts);
    let (own, others): (Vec<_>, Vec<_>) = exprs.enumerate().partition(|(at, _)| keys.contains(at));
    others.iter().any(|(_, expr)| set_returning::is_pending_in(expr) || expr.is_volatile())
        && !own.iter().any(|(_, expr)| set_returning::is_pending_in(expr))
}

/// Applies DISTINCT ON below the select list, which then reads the keys from added slots.
fn first_rows(binder: &Binder<'_>, node: Node, parts: &mut BoundSelect) -> SqlResult<Node> {
    let slots = node.types().into_iter().enumerate();
    let mut exprs: Vec<Expr> = slots.map(|(slot, ty)| Expr::Slot(slot, ty)).collect();
    let positions = key_positions(parts);
    let outputs = parts.outputs.iter_mut().map(|output| &mut output.expr);
    let mut targets: Vec<&mut Expr> = outputs.chain(&mut parts.extras).collect();
    for index in positions {
        let slot = Expr::Slot(exprs.len(), targets[index].ty());
        exprs.push(std::mem::replace(targets[index], slot));
    }
    let keys = sort_keys(binder, &parts.order, &exprs, |index| targets[index].clone())?;
    let on = parts.distinct_on.iter().map(|index| targets[*index].clone()).collect();
    let input = sorted(Node::Project(node::Project { input: Box::new(node), exprs }), &keys);
    Ok(Node::Distinct(node::Distinct { input: Box::new(input), on }))
}

/// Checks that ORDER BY starts with the DISTINCT ON keys, since the first row of each group is
/// kept.
fn check_distinct_on(parts: &BoundSelect, position: Option<u32>) -> SqlResult<()> {
    let mut left = parts.distinct_on.clone();
    left.sort_unstable();
    left.dedup();
    for (index, _) in &parts.order {
        if left.is_empty() {
            break;
        }
        if parts.distinct_on.contains(index) {
            left.retain(|on| on != index);
            continue;
        }
        return Err(SqlError::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            "SELECT DISTINCT ON expressions must match initial ORDER BY expressions",
        )
        .at_if(position));
    }
    Ok(())
}
