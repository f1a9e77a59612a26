//! What is run again and again with the same outcome is run once.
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
//! A subquery is run for every row, so is the inner plan of an Apply, and a recursion's step for every round. A part of these that takes
//! less from outside than what stands above it gives the same rows more often than that, and so does the whole for rows that agree in
//! what it takes of them. This rule is the last: no other knows [`node::Materialize`].
//!
//! - R1. What locks, writes, or counts its evaluations is run as often as before.
//! - R2. So is what only looks rows up by what it takes from outside: mostly each time by something else.

use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::function::Volatility;
use sql_plan::{Expr, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::SqlType;

use super::subquery::refers_out;
use super::take;

/// What the rows of a plan follow from.
#[derive(Default)]
struct Source {
    /// Values of outer rows, by level and slot.
    outer: BTreeMap<(usize, usize), SqlType>,
    /// The last rounds of recursions around it.
    rounds: BTreeSet<usize>,
    /// By R1.
    has_effects: bool,
    /// It does more than R2 says.
    is_dear: bool,
}

impl Source {
    /// And of a plan that lies so many rows further in.
    fn add(&mut self, inner: &Source, further: usize) {
        let outside = inner.outer.iter().filter(|((level, _), _)| *level >= further);
        self.outer.extend(outside.map(|((level, slot), ty)| ((level - further, *slot), *ty)));
        self.rounds.extend(&inner.rounds);
        self.has_effects |= inner.has_effects;
        self.is_dear |= inner.is_dear;
    }

    /// Keeps the rows of the plan that it is about, if that is right and worth it.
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
            // Any other is run once as it is.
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

/// What a node does, apart from its inputs and expressions.
fn of_itself(node: &Node) -> Source {
    let (has_effects, is_dear) = match node {
        Node::Scan(scan) => (scan.lock.is_some() || scan.looks.is_some(), !is_lookup(scan)),
        Node::TableFunction(node) => {
            (node.calls.iter().any(|call| call.function.volatility == Volatility::Volatile), false)
        }
        Node::WorkTableScan(scan) => {
            return Source { rounds: [scan.number].into(), ..Source::default() };
        }
        Node::VirtualScan(_) | Node::CteScan(_) | Node::Join(_) | Node::RecursiveUnion(_) => {
            (false, true)
        }
        Node::LockRows(_) | Node::LockSources(_) | Node::Sample(_) => (true, false),
        Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_) => (true, false),
        _ => (false, false),
    };
    Source { has_effects, is_dear, ..Source::default() }
}

/// True iff outer rows say which part of an index is read.
fn is_lookup(scan: &node::Scan) -> bool {
    scan.spans.iter().flat_map(|span| span.exprs()).any(refers_out)
}

/// Of a scan that reads the same rows each time, and wants other ones of them: the condition stands above it.
fn filter_apart(node: &mut Node) {
    let Node::Scan(scan) = node else { return };
    if scan.lock.is_some() || scan.looks.is_some() || is_lookup(scan) {
        return;
    }
    if let Some(predicate) = scan.filter.take_if(|filter| refers_out(filter)) {
        // It has counted those that are wanted.
        scan.limit = None;
        *node = Node::Filter(node::Filter { input: Box::new(take(node)), predicate });
    }
}
