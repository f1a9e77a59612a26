//! Plans that statements share when they differ only in literals.
//!
//! A template is bound like a prepared statement. It is shared only if putting one statement's
//! literals into it gives exactly that statement's own plan, which shows that none of them has a
//! meaning that a parameter lacks.

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_parse::Query;
use sql_plan::{Node, Plan, PlanOptions};
use sql_values::stack::grow_stack;

use crate::bind::{self, Environment, with_literals};
use crate::optimize::{
    IndexedExpressions, note_partitions, optimize, optimize_knowing, reads_by_key,
};

/// Limit on the nodes and expressions of a template, whose plan each statement copies.
const MAX_SIZE: usize = 2_000;

/// How much of the planning a template's statements share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sharing {
    /// The final plan, which is good for all values.
    Optimized,
    /// The bound plan. Each statement is optimized for its own values.
    Bound,
}

/// Plans the template of `query`, given the same statement as parsed from its own text. The
/// environment's parameters have the literals' types. Returns `None` if no plan can be shared.
pub fn plan(
    query: &Query,
    original: &Query,
    options: &PlanOptions,
    environment: &Environment<'_>,
) -> Option<(Plan, Sharing)> {
    let without_parameters = &Environment { parameters: &[], ..*environment };
    let mut own = bind::bind(original, without_parameters).ok()?;
    let mut bound = bind::bind(query, environment).ok()?;
    (own.options, bound.options) = (options.clone(), options.clone());
    // A bound template serves all transactions, because each instance is optimized for its own.
    (own.options.depends_on_tolerance, bound.options.depends_on_tolerance) = (false, false);
    note_partitions(&mut bound);
    // Binding many partitions costs more than copying their scans.
    let has_partitions = bound.variants.common_tables.is_some();
    let gives = |template: &Plan, own: &Plan| {
        grow_stack(|| with_literals(template, query, environment).as_ref() == Some(own))
    };
    let size: usize = bound.ctes.iter().chain([&bound.root]).map(Node::size).sum();
    if size > MAX_SIZE && !has_partitions || !gives(&bound, &own) {
        return None;
    }
    let mut optimized = grow_stack(|| bound.clone());
    optimize(&mut optimized, environment).ok()?;
    let indexed = optimize_knowing(&mut own, IndexedExpressions::new(), without_parameters).ok()?;
    // The own plan has lost partitions, which each instance prunes for itself.
    let is_alike = || has_partitions || gives(&optimized, &own);
    // System tables have no statistics by which one value could deserve another plan.
    let is_catalog = optimized.root.contains(&|node| matches!(node, Node::VirtualScan(_)))
        && optimized.tables.iter().all(|(id, _)| id.0 < FIRST_USER_OID);
    let suits_all = is_catalog || reads_by_key(&optimized.root, true);
    match optimized.ctes.is_empty() && suits_all && is_alike() {
        true => Some((optimized, Sharing::Optimized)),
        false => {
            // Binding the expressions and predicates of indexes can take most of an instance's planning.
            let size = indexed.values().flatten().map(|(expr, _)| expr.size()).sum();
            bound.variants.source = Some((Box::new(indexed), size));
            Some((bound, Sharing::Bound))
        }
    }
}

/// Returns the plan of `query`, or `None` if it must be planned from its own text.
pub fn instantiate(
    template: &Plan,
    sharing: Sharing,
    query: &Query,
    tolerates_stale_entries: bool,
    environment: &Environment<'_>,
) -> Option<Plan> {
    let mut plan = with_literals(template, query, environment)?;
    if sharing == Sharing::Bound {
        plan.options.tolerates_stale_entries = tolerates_stale_entries;
        let known = template.variants.source.as_ref().and_then(|(known, _)| known.downcast_ref());
        optimize_knowing(&mut plan, known.cloned().unwrap_or_default(), environment).ok()?;
    }
    Some(plan)
}
