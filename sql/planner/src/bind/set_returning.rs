//! Set-returning functions outside FROM. Each input row expands to the zipped results of the calls.
//! A call with a set-returning argument runs on that argument's rows.

use std::collections::BTreeSet;

use sql_catalog::function::FunctionRef;
use sql_plan::node::{self, SetCall};
use sql_plan::{Expr, JoinKind, Node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::Binder;
use super::bound_select::BoundSelect;
use super::level::{Clause, Level, Levels, SETS, SetOf, WINDOWS};

/// Returns the call index for a set-returning placeholder slot.
fn set_of(slot: usize) -> Option<usize> {
    if slot < WINDOWS { slot.checked_sub(SETS) } else { None }
}

/// Registers a set-returning call and returns its placeholder slot.
pub(super) fn register_set_call(
    levels: &mut Levels,
    function: FunctionRef,
    args: Vec<Expr>,
    ty: SqlType,
    position: Option<u32>,
) -> SqlResult<Expr> {
    let Some(level) = levels.last_mut() else {
        return Err(SqlError::internal("an expression outside of a query"));
    };
    let within = match () {
        () if level.in_aggregate => {
            Some("aggregate function calls cannot contain set-returning function calls".to_owned())
        }
        () if level.in_window => {
            Some("window function calls cannot contain set-returning function calls".to_owned())
        }
        () => level.lazy.map(|form| format!("set-returning functions are not allowed in {form}")),
    };
    let refuse =
        |text: String| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(position);
    if let Some(text) = within {
        return Err(refuse(text).hint(
            "You might be able to move the set-returning function into a LATERAL FROM item.",
        ));
    }
    if !matches!(
        level.clause,
        Clause::Select
            | Clause::OrderBy
            | Clause::DistinctOn
            | Clause::GroupBy
            | Clause::InsertedRow
    ) {
        return Err(refuse(match level.clause {
            Clause::Function => {
                "set-returning functions must appear at top level of FROM".to_owned()
            }
            clause => format!("set-returning functions are not allowed in {}", clause.name()),
        }));
    }
    // Identical calls advance in lockstep, so share one unless the arguments are volatile.
    let shared = level.clause.repeats() || !args.iter().any(Expr::is_volatile);
    let same = |set: &SetOf| shared && set.function == function && set.args == args;
    let known = level.sets.iter().position(same);
    let index = known.unwrap_or_else(|| {
        level.sets.push(SetOf { function, args, ty, place: None });
        level.sets.len() - 1
    });
    Ok(Expr::Slot(SETS + index, ty))
}

impl Binder<'_> {
    /// Binds a lazily evaluated construct, in which set-returning calls are not allowed.
    pub(super) fn forbid_set_calls<T>(
        &mut self,
        form: &'static str,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let before = self.levels.last_mut().and_then(|level| level.lazy.replace(form));
        let result = run(self);
        if let Some(level) = self.levels.last_mut() {
            level.lazy = before;
        }
        result
    }
}

/// Expands the calls that `wanted` selects, and those they depend on.
pub(crate) fn expand(mut node: Node, level: &mut Level, wanted: &dyn Fn(usize) -> bool) -> Node {
    let mut needed: Vec<bool> = (0..level.sets.len()).map(wanted).collect();
    for index in (0..needed.len()).rev() {
        // Arguments were bound before their call.
        if needed[index] && level.sets[index].place.is_none() {
            let slots = level.sets[index].args.iter().flat_map(Expr::slots);
            slots.filter_map(set_of).for_each(|argument| needed[argument] = true);
        }
    }
    let mut width = node.types().len();
    loop {
        let places: Vec<Option<usize>> = level.sets.iter().map(|set| set.place).collect();
        let is_there = |slot: usize| set_of(slot).is_none_or(|set| places[set].is_some());
        let mut calls = Vec::new();
        let mut types = Vec::new();
        for (set, needed) in level.sets.iter_mut().zip(&needed) {
            let ready = set.args.iter().flat_map(Expr::slots).all(is_there);
            if set.place.is_some() || !*needed || !ready {
                continue;
            }
            let mut args = set.args.clone();
            for arg in &mut args {
                level.scope.virtual_values.expand(arg);
                arg.map_slots(&mut |slot, ty| {
                    Expr::Slot(set_of(slot).and_then(|set| places[set]).unwrap_or(slot), ty)
                });
                arg.lift(1);
            }
            set.place = Some(width);
            width += 1;
            calls.push(SetCall {
                function: set.function.clone(),
                args,
                slots: 1,
                is_on_demand: true,
            });
            types.push(set.ty);
        }
        if calls.is_empty() {
            return node;
        }
        let inner = Node::TableFunction(node::TableFunction { calls, types, ordinality: false });
        let input = Box::new(node);
        let inner = Box::new(inner);
        let kind = JoinKind::Inner;
        let condition = None;
        node = Node::Apply(node::Apply { kind, input, inner, condition });
    }
}

/// Replaces the placeholders of expanded calls with their slots.
pub(crate) fn place(exprs: Vec<&mut Expr>, level: &Level) {
    put(exprs, &places(level));
}

fn places(level: &Level) -> Vec<Option<usize>> {
    level.sets.iter().map(|set| set.place).collect()
}

fn put(exprs: Vec<&mut Expr>, places: &[Option<usize>]) {
    for expr in exprs {
        expr.map_slots(&mut |slot, ty| {
            let place = set_of(slot).and_then(|set| places.get(set).copied().flatten());
            Expr::Slot(place.unwrap_or(slot), ty)
        });
    }
}

/// Returns whether an expression contains a call that is not yet expanded.
pub(super) fn is_pending_in(expr: &Expr) -> bool {
    expr.slots().into_iter().any(|slot| set_of(slot).is_some())
}

/// Expands all remaining set-returning calls of a SELECT.
pub(crate) fn expand_all(node: Node, parts: &mut BoundSelect, level: &mut Level) -> Node {
    let node = expand(node, level, &|_| true);
    let places = places(level);
    put(parts.over_rows(level), &places);
    node
}

/// Expands the set-returning calls in GROUP BY, before aggregation.
pub(crate) fn expand_grouped(node: Node, parts: &mut BoundSelect, level: &mut Level) -> Node {
    let slots = parts.groups.iter().flat_map(Expr::slots);
    let grouped: BTreeSet<usize> = slots.filter_map(set_of).collect();
    if grouped.is_empty() {
        return node;
    }
    let node = expand(node, level, &|set| grouped.contains(&set));
    let places = places(level);
    put(parts.over_rows(level), &places);
    node
}
