//! Memoizes subplans that run repeatedly with the same result.
//!
//! ```text
//!  Project (subquery)                        Project (subquery)
//!    Aggregate                                 Materialize by ^0#1
//!      Scan b where #0 < ^0#1        ──▶         Aggregate
//!    Scan a                                        Filter #0 < ^0#1
//!                                                    Materialize
//!                                                      Scan b
//!                                              Scan a
//! ```
//!
//! A subquery or an Apply's inner plan runs for each row, and a recursive term for each iteration.
//! The rule caches such a plan by its outer values, and also any part that depends on fewer of them
//! than its parent. It runs last, because no other rule handles [`node::Materialize`].
//!
//! - MEMOIZE-1. Plans that lock, write or call volatile functions are not cached.
//! - MEMOIZE-2. Plain index lookups by outer values are not cached, since the values usually
//!   differ.

use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::function::Volatility;
use sql_plan::search::SearchExprs;
use sql_plan::{Expr, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::SqlType;

use super::subquery::refers_out;
use super::take;

/// The dependencies of a plan's result.
#[derive(Default)]
struct Source {
    /// Values of outer rows, by level and slot.
    outer: BTreeMap<(usize, usize), SqlType>,
    /// The work tables of enclosing recursions that it reads.
    rounds: BTreeSet<usize>,
    /// True if it locks, writes or is volatile (MEMOIZE-1).
    has_effects: bool,
    /// True if it costs more than an index lookup (MEMOIZE-2).
    is_dear: bool,
}

impl Source {
    /// Merges the dependencies of a plan `further` correlation levels deeper.
    fn add(&mut self, inner: &Source, further: usize) {
        let outside = inner.outer.iter().filter(|((level, _), _)| *level >= further);
        self.outer.extend(outside.map(|((level, slot), ty)| ((level - further, *slot), *ty)));
        self.rounds.extend(&inner.rounds);
        self.has_effects |= inner.has_effects;
        self.is_dear |= inner.is_dear;
    }

    /// Wraps `plan` in a Materialize if that is safe and worthwhile.
    fn keep(&self, plan: &mut Node) {
        if self.is_dear && !self.has_effects && self.rounds.is_empty() {
            let outer = |((level, slot), ty): (&(usize, usize), &SqlType)| Expr::Outer {
                level: *level,
                slot: *slot,
                ty: *ty,
            };
            let by = self.outer.iter().map(outer).collect();
            *plan = Node::Materialize(node::Materialize { input: Box::new(take(plan)), by });
        }
    }
}

/// Applies the rule to a whole statement's plan.
pub(crate) fn once(plan: &mut Node) {
    within(plan);
}

fn within(node: &mut Node) -> Source {
    grow_stack(|| {
        filter_apart(node);
        let mut all = of_itself(node);
        for expr in node.exprs_mut() {
            in_expr(expr, &mut all);
        }
        let own_round = match node {
            Node::RecursiveUnion(union) => Some(union.number),
            Node::ScopedWith(with) => Some(with.number),
            _ => None,
        };
        let mut inputs = Vec::new();
        for (input, further) in node.inputs_mut() {
            let source = within(input);
            all.add(&source, further);
            inputs.push((input, further, source));
        }
        if let Some(number) = own_round {
            all.rounds.remove(&number);
        }
        for (input, further, source) in inputs {
            if further > 0 || source.outer.len() < all.outer.len() || !all.rounds.is_empty() {
                source.keep(input);
            }
        }
        all
    })
}

fn in_expr(expr: &mut Expr, all: &mut Source) {
    match expr {
        Expr::Outer { level, slot, ty } => drop(all.outer.insert((*level, *slot), *ty)),
        Expr::Call { function, .. } => {
            all.has_effects |= function.volatility == Volatility::Volatile
        }
        Expr::Subquery { plan, .. } => {
            let source = within(plan);
            // An uncorrelated subquery already runs only once.
            if !source.outer.is_empty() {
                source.keep(plan);
            }
            all.add(&source, 1);
            all.is_dear = true;
        }
        _ => {}
    }
    for part in expr.parts_mut() {
        grow_stack(|| in_expr(part, all));
    }
}

/// Classifies a node, ignoring its inputs and expressions.
fn of_itself(node: &Node) -> Source {
    let (has_effects, is_dear) = match node {
        Node::Scan(scan) => (scan.lock.is_some() || scan.looks.is_some(), !is_lookup(scan)),
        Node::TableFunction(node) => {
            (node.calls.iter().any(|call| call.function.volatility == Volatility::Volatile), false)
        }
        Node::WorkTableScan(scan) => {
            return Source { rounds: [scan.number].into(), ..Source::default() };
        }
        Node::VirtualScan(scan) => {
            let mut keys = scan.equalities().into_iter();
            (false, !keys.any(|(slot, key)| scan.always_finds_directly(slot) && refers_out(key)))
        }
        Node::CteScan(_) | Node::Join(_) | Node::RecursiveUnion(_) => (false, true),
        Node::LockRows(_) | Node::LockSources(_) | Node::Sample(_) => (true, false),
        Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_) => (true, false),
        _ => (false, false),
    };
    Source { has_effects, is_dear, ..Source::default() }
}

/// Returns whether the scan's spans or search depend on outer rows.
fn is_lookup(scan: &node::Scan) -> bool {
    let mut searches = false;
    scan.search.visit_exprs(&mut |expr: &Expr| searches |= refers_out(expr));
    searches || scan.spans.iter().flat_map(|span| span.exprs()).any(refers_out)
}

/// Moves a correlated filter out of an otherwise uncorrelated scan, so that the scan can be cached.
fn filter_apart(node: &mut Node) {
    let Node::Scan(scan) = node else { return };
    if scan.lock.is_some() || scan.looks.is_some() || is_lookup(scan) {
        return;
    }
    if let Some(predicate) = scan.filter.take_if(|filter| refers_out(filter)) {
        // The limit counted filtered rows.
        scan.limit = None;
        *node = Node::Filter(node::Filter { input: Box::new(take(node)), predicate });
    }
}
