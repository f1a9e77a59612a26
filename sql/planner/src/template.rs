//! Plans that statements share when they differ only in literals.
//!
//! A template is bound like a prepared statement. It is shared only if putting one statement's
//! literals into it gives exactly that statement's own plan, which shows that none of them has a
//! meaning that a parameter lacks.

use sql_parse::Query;
use sql_plan::{Node, Plan};
use sql_values::stack::grow_stack;

use crate::bind::{self, Environment, with_literals};
use crate::optimize::optimize;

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
    environment: &Environment<'_>,
) -> Option<(Plan, Sharing)> {
    let without_parameters = &Environment { parameters: &[], ..*environment };
    let mut own = bind::bind(original, without_parameters).ok()?;
    let bound = bind::bind(query, environment).ok()?;
    let gives = |template: &Plan, own: &Plan| {
        grow_stack(|| with_literals(template, query, environment).as_ref() == Some(own))
    };
    let size: usize = bound.ctes.iter().chain([&bound.root]).map(Node::size).sum();
    if size > MAX_SIZE || !gives(&bound, &own) {
        return None;
    }
    let mut optimized = grow_stack(|| bound.clone());
    optimize(&mut optimized, environment).ok()?;
    optimize(&mut own, without_parameters).ok()?;
    match optimized.ctes.is_empty()
        && reads_by_key(&optimized.root, true)
        && gives(&optimized, &own)
    {
        true => Some((optimized, Sharing::Optimized)),
        false => Some((bound, Sharing::Bound)),
    }
}

/// Returns the plan of `query`, or `None` if it must be planned from its own text.
pub fn instantiate(
    template: &Plan,
    sharing: Sharing,
    query: &Query,
    environment: &Environment<'_>,
) -> Option<Plan> {
    let mut plan = with_literals(template, query, environment)?;
    if sharing == Sharing::Bound {
        optimize(&mut plan, environment).ok()?;
    }
    Some(plan)
}

/// True if each scan reads unique keys or, with `allows_range`, an unfiltered primary key range.
fn reads_by_key(node: &Node, allows_range: bool) -> bool {
    let mut by_key = match node {
        Node::Scan(scan) => scan.table.index(scan.index).is_some_and(|index| {
            let is_range = allows_range && scan.table.holds_rows(index) && scan.filter.is_none();
            let are_points = scan.spans.iter().all(|span| span.equalities() == index.key.len());
            !scan.spans.is_empty() && (is_range || index.unique && are_points)
        }),
        Node::VirtualScan(_) | Node::Append(_) => false,
        _ => true,
    };
    node.exprs(&mut |expr| by_key = by_key && !expr.has_subquery());
    // The size of a range decides a join's method, and whether another index serves a LIMIT better.
    let allows_range =
        allows_range && !matches!(node, Node::Join(_) | Node::Apply(_) | Node::Limit(_));
    node.inputs(&mut |input, _| {
        by_key = by_key && grow_stack(|| reads_by_key(input, allows_range));
    });
    by_key
}
