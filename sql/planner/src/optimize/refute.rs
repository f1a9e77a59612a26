//! Skips a scan whose conditions contradict each other, or a CHECK of an inheritance child.
//!
//! The scan gains a condition that reads no column, which is tested before any row is read
//! (`one_time`). That works for parameters too, and the plan still depends on the table's version.

use sql_plan::{Expr, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::disjunction::implied;
use super::facts::{Comparison, Facts, conjunction, conjuncts, conjuncts_of, rank};
use super::pushdown::has_one_form;
use super::simplify::simplify;
use super::subquery::refers_out;
use crate::bind::{self, Environment};

/// The most conditions of a scan that are compared with each other.
const MAX_PARTS: usize = 16;

/// Applies the rule. `is_appended` is true below an Append.
pub(super) fn scans(node: &mut Node, is_appended: bool, facts: &Facts<'_>) {
    let is_appended = is_appended || matches!(node, Node::Append(_));
    for (input, _) in node.inputs_mut() {
        grow_stack(|| scans(input, is_appended, facts));
    }
    let Node::Scan(scan) = node else { return };
    let Some(parts) = scan.filter.as_ref().map(conjuncts_of) else { return };
    let found = tests(scan, parts, is_appended, facts);
    if !found.is_empty() {
        scan.filter = conjunction([&found[..], parts].concat());
    }
}

/// Returns the tests that must pass for any row of a scan to satisfy `parts`.
pub(super) fn tests(
    scan: &node::Scan,
    parts: &[Expr],
    is_appended: bool,
    facts: &Facts<'_>,
) -> Vec<Expr> {
    let mut tests = Vec::new();
    let family = &scan.table.family;
    if (2..=MAX_PARTS).contains(&parts.len()) && !scan.is_locking() {
        tests = by_equalities(parts, facts);
    }
    let is_child = is_appended && !family.is_partition && !family.parents.is_empty();
    if is_child && facts.options.trusts_checks {
        tests.extend(by_checks(scan, &Expr::And(parts.to_vec()), facts));
    }
    let folded = tests.into_iter().filter_map(|test| simplify(test, &facts.environment()).ok());
    let mut tests: Vec<Expr> = folded.flat_map(conjuncts).collect();
    tests.retain(|test| node::Filter::is_one_time(test) && !refers_out(test));
    tests
}

/// Given `column = value`, returns the column's other conditions as tests of the value.
fn by_equalities(parts: &[Expr], facts: &Facts<'_>) -> Vec<Expr> {
    let mut tests = Vec::new();
    let mut seen = Vec::new();
    for part in parts {
        let Some((column, value)) = equated(part, facts).filter(|it| !seen.contains(&it.0)) else {
            continue;
        };
        seen.push(column);
        let is_testable = |term: &Expr| term.slots() == column.slots() && facts.never_fails(term);
        let others = parts.iter().filter(|other| *other != part);
        let testable = |other: &Expr| {
            is_testable(other).then(|| other.clone()).or_else(|| implied(other, &is_testable))
        };
        for mut test in others.filter_map(testable) {
            test.change(0, &mut |found, _| {
                if *found == *column {
                    *found = value.clone();
                }
                true
            });
            tests.push(test);
        }
    }
    tests
}

/// Returns the column of an equality, and a value that can take its place.
fn equated<'e>(part: &'e Expr, facts: &Facts<'_>) -> Option<(&'e Expr, Expr)> {
    let Expr::Call { function, args, .. } = part else { return None };
    let [column, value @ (Expr::Const(..) | Expr::Param(..))] = &args[..] else { return None };
    let from = value.ty().base();
    let to = column.ty().base();
    let applies = facts.comparison(function) == Some(Comparison::Equal)
        && facts.plain_slot(column).is_some()
        && has_one_form(to)
        && args.iter().all(|arg| arg.ty().text_order().is_none())
        && (from == to || rank(from)? < rank(to)?);
    applies.then(|| Some((column, facts.cast(value.clone(), to)?)))?
}

/// Returns tests that fail if no row can satisfy both `filter` and the table's checks.
fn by_checks(scan: &node::Scan, filter: &Expr, facts: &Facts<'_>) -> Vec<Expr> {
    let table = &scan.table;
    if !scan.columns.iter().eq(table.columns.iter().map(|column| &column.id)) {
        return Vec::new();
    }
    let read: Vec<_> = filter.slots().into_iter().map(|slot| scan.columns[slot]).collect();
    // A function may have been replaced since it checked the rows.
    let environment = Environment { keeps_calls: true, ..facts.environment() };
    let checks = table
        .checks
        .iter()
        .filter(|check| check.validated && check.columns.iter().any(|id| read.contains(id)));
    let tests = checks.filter_map(|check| {
        let parsed = sql_parse::parse_expression(&check.expr).ok()?;
        let check = bind::bind_check(&parsed, table, &environment).ok()?;
        if !check.is_immutable() || check.waits() {
            return None;
        }
        let check = simplify(check, &environment).ok()?;
        let proof = bind::refutes(filter, &check, facts.functions, facts.catalog);
        let ty = proof.ty();
        let holds = Expr::Coalesce(vec![proof, Expr::Const(Datum::Bool(false), ty)], ty);
        Some(Expr::Not(Box::new(holds)))
    });
    tests.collect()
}
