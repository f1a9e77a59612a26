//! Late locking for single-table `FOR UPDATE SKIP LOCKED` with LIMIT.
//!
//! ```text
//!  Limit 1                              Limit 1
//!    Sort                                 Project
//!      Project                  ──▶         Lock
//!        Scan … where … lock                  Sort
//!                                               Scan … where …
//! ```
//!
//! A locking scan locks every row it reads. Under a sort or filter, that includes rows the client
//! never gets, which other queue consumers would then skip. This rule finds rows without locks and
//! locks them in order up to the limit, rereading and rechecking each.
//!
//! A primary index scan that reads only the requested rows is left unchanged.
//!
//! `lock_sources` handles joins, tables with partitions or children, and locks that wait.

use sql_plan::node::{self, SortMethod};
use sql_plan::{Expr, Node, SortKey, WaitPolicy};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::facts::{Facts, slots};
use super::limit::{through, total};
use super::pushdown::{MAX_SUBSTITUTED, substitute};

/// Minimum number of lock candidates that a sort keeps. It keeps twice the limit if that is more.
const FIRST: u64 = 1_000;

/// Applies the rule, from the bottom up.
pub(crate) fn locks(node: Node, facts: &Facts<'_>) -> Node {
    let node = super::over_inputs(node, &mut |input| locks(input, facts));
    let Node::Limit(limit) = &node else { return node };
    if !limit.ties.is_empty() || !is_locked(&limit.input) || is_exact(&node, facts) {
        return node;
    }
    let Some((mut found, exprs)) = below_projections(&limit.input, &unlocked) else { return node };
    let first = bound_sort(&mut found, limit);
    let Some(rows) = locked(found, limit, first) else { return node };
    let mut limit = limit.clone();
    let rows = Box::new(Node::LockRows(rows));
    *limit.input = Node::Project(node::Project { input: rows, exprs });
    Node::Limit(limit)
}

/// The scan of one table, if rows come from nothing else.
fn scan(node: &Node) -> Option<&node::Scan> {
    grow_stack(|| match node {
        Node::Scan(scan) => Some(scan),
        Node::Project(node::Project { input, .. }) | Node::Sort(node::Sort { input, .. }) => {
            scan(input)
        }
        _ => None,
    })
}

/// Returns whether the scan uses SKIP LOCKED and has no volatile filter, which could not be
/// rechecked.
fn is_locked(node: &Node) -> bool {
    scan(node).is_some_and(|scan| {
        scan.lock.is_some_and(|lock| lock.policy == WaitPolicy::Skip)
            && !scan.filter.iter().any(Expr::is_volatile)
    })
}

/// Returns whether a primary index scan reads only the requested rows. A secondary index does not
/// qualify: its entries are read without locking, which would wait for concurrent writers.
fn is_exact(limit: &Node, facts: &Facts<'_>) -> bool {
    let node = super::limit::bound(super::physical::choose(limit.clone(), None, facts), facts);
    let mut node = &node;
    while let Node::Limit(node::Limit { input, .. }) | Node::Project(node::Project { input, .. }) =
        node
    {
        node = input;
    }
    matches!(
        node,
        Node::Scan(node::Scan { table, index, filter: None, limit: Some(_), .. }) if *index == table.primary_id()
    )
}

/// Lets a sort keep only the candidates for a constant LIMIT, and returns their number.
pub(super) fn bound_sort(found: &mut Node, limit: &node::Limit) -> Option<u64> {
    let Node::Sort(sort) = found else { return None };
    let wanted = total(limit.limit.as_ref()?, limit.offset.as_ref())?;
    let rows = wanted.saturating_mul(2).clamp(FIRST, i64::MAX as u64);
    sort.limit = Some(Expr::Const(Datum::Int8(rows as i64), SqlType::Int8));
    Some(rows)
}

fn unlocked(node: &Node) -> Node {
    match node {
        Node::Scan(scan) => Node::Scan(node::Scan { lock: None, looks: scan.lock, ..scan.clone() }),
        other => other.clone(),
    }
}

/// Pulls projections above sorts. Returns the sorts over `base` of their input, and the output
/// expressions over those slots, or `None` if the projections cannot move.
pub(super) fn below_projections(
    node: &Node,
    base: &dyn Fn(&Node) -> Node,
) -> Option<(Node, Vec<Expr>)> {
    grow_stack(|| match node {
        Node::Project(node::Project { input, exprs }) => {
            let (found, below) = below_projections(input, base)?;
            let exprs: Vec<Expr> =
                exprs.iter().map(|expr| substitute(expr.clone(), &below)).collect();
            let size: usize = exprs.iter().map(Expr::size).sum();
            (size <= MAX_SUBSTITUTED).then_some((found, exprs))
        }
        Node::Sort(sort) if sort.merged().is_some() => Some((base(node), slots(node))),
        Node::Sort(node::Sort { input, keys, limit: None, method }) => {
            let (found, below) = below_projections(input, base)?;
            let key = |key: &SortKey| SortKey {
                expr: substitute(key.expr.clone(), &below),
                ..key.clone()
            };
            // The keys by which the input is ordered must remain slots.
            let presorted = match *method {
                SortMethod::Incremental(count) => through(&below, &keys[..count]),
                _ => None,
            };
            let method = if presorted.is_some() { *method } else { SortMethod::Whole };
            let presorted = presorted.unwrap_or_default();
            let rest = keys[presorted.len()..].iter().map(key);
            let keys: Vec<SortKey> = presorted.into_iter().chain(rest).collect();
            // A volatile sort key must have the same value in the output.
            let volatile = keys.iter().any(|key| key.expr.is_volatile());
            if volatile && below.iter().any(Expr::is_volatile) {
                return None;
            }
            Some((node::Sort::by(method, found, keys), below))
        }
        Node::Sort(_) => None,
        _ => Some((base(node), slots(node))),
    })
}

/// Builds the node that locks the rows of `found`.
fn locked(found: Node, wanted: &node::Limit, first: Option<u64>) -> Option<node::LockRows> {
    let before = scan(&wanted.input)?;
    let types = before.types();
    let slot = |column| {
        let slot = before.columns.iter().position(|known| known == column)?;
        Some(Expr::Slot(slot, types[slot]))
    };
    let key = before.table.primary()?.key.iter().map(|(column, _)| slot(column));
    Some(node::LockRows {
        input: Box::new(found),
        table: before.table.clone(),
        key: key.collect::<Option<_>>()?,
        columns: before.columns.clone(),
        filter: before.filter.clone(),
        lock: before.lock?,
        limit: wanted.limit.clone(),
        offset: wanted.offset.clone(),
        first,
    })
}
