//! The optimizer: rewrite rules, then cost-based choices (`physical`). Each step preserves the
//! plan's meaning and is explained in its own file.

mod access_path;
mod barrier;
mod computed;
mod constraint;
mod correlation;
mod cost;
mod covering;
mod ctid;
mod ctid_operands;
mod custom;
mod decorrelate_aggregate;
mod defer;
mod demand;
mod disjunction;
mod early_limit;
mod effects;
mod estimate;
mod expression_statistics;
mod extreme_key;
mod facts;
mod few_rows;
mod first_rows;
mod hashed_subquery;
mod hidden_slots;
mod index_intersection;
mod join_graph;
mod join_lookup;
mod join_plan;
mod join_search;
mod late_locking;
mod limit;
mod lock_sources;
mod memoize;
mod merge_join;
mod merge_projections;
mod min_max;
mod one_time;
mod outer_join;
mod page_bound;
mod partition;
mod physical;
mod postpone_effects;
mod properties;
mod prune;
mod pull_up;
mod pushdown;
mod question;
mod recheck_partners;
mod refute;
mod route;
mod sampling;
mod scan_cost;
mod search;
mod selectivity;
mod simplify;
mod span;
mod statistics;
mod steering;
mod subquery;
mod tested;
mod unmapped;
mod unread;
mod unused_join;
mod window_limit;
mod with;

use sql_plan::{Effects, Expr, Node, Plan, SubqueryKind, node};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use crate::bind::Environment;
pub use custom::CustomPlans;
pub(crate) use custom::with_variants;
use demand::SlotSet;
pub use estimate::{Estimate, Estimates, estimates};
use facts::Facts;
use partition::note_partitions;
pub use prune::columns as prune_columns;
use question::Question;
pub(crate) use question::is_of_parameters;
use recheck_partners::NotIn;
pub(crate) use simplify::value as value_with_parameters;
pub(crate) use statistics::StatisticsSource;
pub use unmapped::check as check_slots;

/// Applies all rules, to the plan and to the plans within it.
pub(crate) fn optimize(plan: &mut Plan, environment: &Environment<'_>) -> SqlResult<()> {
    optimize_with(plan, StatisticsSource::Catalog, &[], environment).map(drop)
}

/// Like [`optimize`], with a choice of statistics, and typical `values` of the parameters. Returns
/// the questions about those values whose answers could lead to another plan.
fn optimize_with(
    plan: &mut Plan,
    source: StatisticsSource,
    values: &[Datum],
    environment: &Environment<'_>,
) -> SqlResult<Vec<Question>> {
    let mut facts = Facts::new(plan, environment.functions, environment.catalog, source);
    facts.values = values;
    apply_rules(plan, &mut facts, environment)?;
    Ok(facts.questions.take())
}

fn apply_rules(
    plan: &mut Plan,
    facts: &mut Facts<'_>,
    environment: &Environment<'_>,
) -> SqlResult<()> {
    facts.options = steering::applicable(plan, environment);
    note_partitions(plan);
    with::inline(plan);
    let is_unsorted = route::is_unsorted(plan);
    facts.writes = plan.writes;
    facts.has_volatile_cte =
        plan.ctes.iter().any(|cte| !cte.is_modification() && !with::is_free(cte));
    facts.has_cte_effects =
        plan.ctes.iter().any(|cte| !cte.is_modification() && cte.effects() > Effects::None);
    for cte in &mut plan.ctes {
        simplify::constants(cte, environment)?;
    }
    simplify::constants(&mut plan.root, environment)?;
    ctid_operands::translate(plan, facts);
    grow_stack(|| {
        for cte in &mut plan.ctes {
            *cte = whole(take(cte), None, facts);
            let rows = estimate::profile(cte, SlotSet::ALL, facts).cost.rows;
            facts.cte_rows.borrow_mut().push(rows);
        }
        plan.root = whole(take(&mut plan.root), None, facts);
        plan.ctes.iter_mut().chain([&mut plan.root]).for_each(memoize::once);
    });
    if let Some(error) = facts.interruption.take() {
        return Err(error);
    }
    plan.ctes.iter_mut().chain([&mut plan.root]).try_for_each(unmapped::check)?;
    computed::ask_about_arguments(plan, facts);
    plan.ctes.iter_mut().chain([&mut plan.root]).for_each(covering::read_copies);
    plan.ctes.iter_mut().chain([&mut plan.root]).for_each(|root| route::scans(root, facts));
    plan.ctes
        .iter_mut()
        .chain([&mut plan.root])
        .for_each(|root| route::free_order(root, is_unsorted));
    plan.unread = unread::columns(plan);
    plan.options.depends_on_tolerance = facts.depends_on_tolerance.get();
    Ok(())
}

/// Applies the rewrite rules to one plan tree, of which only the first `rows` may be read.
fn whole(node: Node, rows: Option<f64>, facts: &Facts<'_>) -> Node {
    let has_subqueries = node.contains(&|node| !node.subplans().is_empty());
    let has_locks = node.contains(&lock_sources::has_lock);
    let node = if has_subqueries { hashed_subquery::row_conditions(node, facts) } else { node };
    let not_in = if has_locks && has_subqueries { NotIn::of(&node) } else { NotIn::Absent };
    let node = if has_subqueries { page_bound::hoist(node, facts) } else { node };
    let node = subquery::decorrelate(node, not_in == NotIn::Kept, facts);
    let node = decorrelate_aggregate::join_groups(node, facts);
    let node = if has_subqueries { hashed_subquery::remaining(node, facts) } else { node };
    let node = if has_locks { lock_sources::drop_unjoined_boundaries(node) } else { node };
    let node = if has_locks { node } else { pull_up::subqueries(node, facts) };
    let mut node = pushdown::push(node, Vec::new(), facts);
    if !has_locks {
        unused_join::remove(&mut node, facts);
    }
    let mut node = defer::subqueries(node);
    refute::scans(&mut node, false, facts);
    window_limit::inputs(&mut node, facts);
    limit::drop_constant_keys(&mut node, facts);
    inner_plans(&mut node, facts);
    let has_barriers = node.contains(&|node| matches!(node, Node::Limit(it) if it.is_barrier()));
    let node = if has_barriers { barrier::remove_unneeded(node, facts) } else { node };
    let node = effects::calls_last(node);
    let node = computed::read_columns(node, facts);
    let node = min_max::first_and_last(node, facts);
    let node = late_locking::locks(node, facts);
    let mut node = physical::choose(node, rows, facts);
    computed::restore_calls(&mut node, facts);
    let node = if has_barriers { barrier::remove_all(node) } else { node };
    let node = match has_locks {
        true => recheck_partners::keep(lock_sources::lift(node, facts), not_in),
        false => node,
    };
    let mut node = limit::bound(postpone_effects::last(node), facts);
    if node.contains(&|node| matches!(node, Node::Join(_))) {
        merge_join::choose(&mut node, facts);
    }
    let node = merge_projections::projections(one_time::filters(node));
    merge_projections::projections(prune::columns(node, &|units| facts.may_continue(units)))
}

/// Optimizes the subqueries in expressions.
fn inner_plans(node: &mut Node, facts: &Facts<'_>) {
    grow_stack(|| {
        for expr in node.exprs_mut() {
            in_expr(expr, facts);
        }
        for (input, _) in node.inputs_mut() {
            inner_plans(input, facts);
        }
    });
}

fn in_expr(expr: &mut Expr, facts: &Facts<'_>) {
    grow_stack(|| {
        if let Expr::Subquery { plan, kind, .. } = expr
            && facts.may_continue(plan.size())
        {
            let stops = *kind == SubqueryKind::Exists && with::is_free(plan);
            **plan = whole(take(plan), stops.then_some(1.0), facts);
        }
        for part in expr.parts_mut() {
            in_expr(part, facts);
        }
    });
}

/// Returns a copy of `node` with `parts` pushed down and indexes tentatively chosen.
fn narrowed(node: &Node, parts: Vec<Expr>, facts: &Facts<'_>) -> Node {
    access_path::choose_tentatively(pushdown::push(node.clone(), parts, facts), facts)
}

/// Takes the node, leaving an empty placeholder.
pub(crate) fn take(node: &mut Node) -> Node {
    std::mem::replace(node, Node::Values(node::Values { rows: Vec::new(), types: Vec::new() }))
}

/// Applies a rule to the inputs of a node.
pub(crate) fn over_inputs(mut node: Node, rule: &mut dyn FnMut(Node) -> Node) -> Node {
    for (input, _) in node.inputs_mut() {
        *input = grow_stack(|| rule(take(input)));
    }
    node
}
