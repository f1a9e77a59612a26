//! Rows that `FOR UPDATE SKIP LOCKED` locks where LIMIT wants the first few of a table's.
//!
//! ```text
//!  Limit 1                              Limit 1
//!    Sort                                 Project
//!      Project                  ──▶         Lock
//!        Scan … where … lock                  Sort
//!                                               Scan … where …
//! ```
//!
//! A scan locks what it reads. If rows are sorted or tested behind it, those are more than the client gets, and others who take from
//! the same queue leave them out. So they are found without locks, and then locked in their order as far as they are wanted; each is read
//! again under its lock, and must still satisfy the conditions.
//!
//! - A scan of the table itself that reads no row but those is better as it is.
//! - Who waits for locks (FOR UPDATE alone), or fails for them (NOWAIT), locks with the scan. What it had read without a lock could have
//!   changed when it gets the lock, and a transaction that only has to wait now would fail then.
//!
//! `lock_sources` handles joins, and tables with partitions or children.

use sql_plan::{Expr, Node, SortKey, WaitPolicy, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::facts::Facts;
use super::limit::total;
use super::pushdown::{MAX_SUBSTITUTED, substitute};

/// A sort keeps at least so many rows of which the first that are free are wanted, and twice as many as those.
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

/// True iff whoever meets another's lock there leaves the row out. A condition that says something else each time cannot be tested
/// twice.
fn is_locked(node: &Node) -> bool {
    scan(node).is_some_and(|scan| {
        scan.lock.is_some_and(|lock| lock.policy == WaitPolicy::Skip)
            && !scan.filter.iter().any(Expr::is_volatile)
    })
}

/// True iff the table gives these rows as they lie, so that no more are read than wanted. Another index's entries are read without their
/// locks, and whoever is writing some would be waited for.
fn is_exact(limit: &Node, facts: &Facts<'_>) -> bool {
    let node = super::limit::bound(super::spans::choose(limit.clone(), facts));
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

/// Separates a node into its sorts over `base` of what lies below them, and the expressions that it
/// yields over those slots. None if the projections cannot be moved.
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
        Node::Sort(node::Sort { input, keys, limit: None }) => {
            let (found, below) = below_projections(input, base)?;
            let key = |key: &SortKey| SortKey {
                expr: substitute(key.expr.clone(), &below),
                ..key.clone()
            };
            let keys: Vec<SortKey> = keys.iter().map(key).collect();
            // What rows are sorted by is what the client sees of them.
            let volatile = keys.iter().any(|key| key.expr.is_volatile());
            if volatile && below.iter().any(Expr::is_volatile) {
                return None;
            }
            Some((Node::Sort(node::Sort { input: Box::new(found), keys, limit: None }), below))
        }
        Node::Sort(_) => None,
        _ => {
            let types = node.types().into_iter().enumerate();
            Some((base(node), types.map(|(slot, ty)| Expr::Slot(slot, ty)).collect()))
        }
    })
}

/// What locks the rows that were found.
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
