//! Limits the input of a window whose later rows are not wanted, because of a LIMIT or a condition
//! such as `row_number() <= 20`. The LIMIT or the condition stays in place.
//!
//! The wanted rows keep their values, because the input keeps all that their calls can read: the
//! rows just after them, their peers, or the rest of their partition.

use sql_catalog::function::Body;
use sql_plan::node::{self, SortMethod};
use sql_plan::{AggregateCall, Expr, Frame, FrameBound, FrameUnit, Node, SortKey};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::facts::{Comparison, Facts, conjuncts_of, rank};
use super::limit::{needs_reversal, total_expr};
use super::properties::is_reorderable;
use super::take;

/// Applies the rule from the top down, so that one window's limit reaches the next.
pub(super) fn inputs(node: &mut Node, facts: &Facts<'_>) {
    match node {
        Node::Filter(node::Filter { input, predicate }) => {
            for part in conjuncts_of(predicate) {
                by_rank(input, part, facts);
            }
        }
        Node::Limit(limit) if limit.ties.is_empty() => {
            if let Some(rows) = total_expr(limit, facts) {
                by_limit(&mut limit.input, rows, facts);
            }
        }
        _ => {}
    }
    for (input, _) in node.inputs_mut() {
        grow_stack(|| inputs(input, facts));
    }
}

/// How far a call reads beyond the current row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Nothing,
    /// This many rows, and then the peers of the last one.
    Rows(i64),
    Partition,
}

fn reach_of(call: &AggregateCall, window: &node::Window) -> Reach {
    let count = |rows: Option<&Expr>| match rows {
        None => Some(1),
        Some(Expr::Const(rows, _)) => rows.as_i64().filter(|rows| *rows >= 0),
        Some(_) => None,
    };
    let of_frame = match (&window.frame.end, window.frame.unit) {
        (FrameBound::Current | FrameBound::Preceding(_), FrameUnit::Rows) => Reach::Nothing,
        (FrameBound::Current | FrameBound::Preceding(_), _) => Reach::Rows(0),
        (FrameBound::Following(by), FrameUnit::Rows) => {
            count(Some(&by.value)).map_or(Reach::Partition, Reach::Rows)
        }
        _ => Reach::Partition,
    };
    match &*call.function.name {
        _ if !matches!(call.function.body, Body::Window(_)) => of_frame,
        "first_value" | "last_value" | "nth_value" => of_frame,
        "row_number" | "rank" | "dense_rank" => Reach::Nothing,
        "lag" => count(call.args.get(1)).map_or(Reach::Partition, |_| Reach::Nothing),
        "lead" => count(call.args.get(1)).map_or(Reach::Partition, Reach::Rows),
        _ => Reach::Partition,
    }
}

/// Returns a window whose input may be limited, and the reach of its calls.
fn limitable<'n>(node: &'n mut Node, facts: &Facts<'_>) -> Option<(&'n mut node::Window, Reach)> {
    // A limit would turn an exact order by distance into an approximate search.
    let has_vectors = |node: &Node| matches!(node, Node::Scan(scan) if scan.table.indexes.iter().any(|it| it.method.is_vector()));
    let Node::Window(window) = &*node else { return None };
    let may_be_distance = window.order.first().is_some_and(|key| key.expr.ty() == SqlType::Float8);
    if !is_reorderable(node, facts) || may_be_distance && node.contains(&has_vectors) {
        return None;
    }
    let Node::Window(window) = node else { return None };
    let reach = window.calls.iter().map(|call| reach_of(call, window)).max()?;
    Some((window, reach))
}

fn by_limit(mut node: &mut Node, rows: Expr, facts: &Facts<'_>) -> Option<()> {
    loop {
        node = match node {
            Node::Project(project) => &mut project.input,
            Node::Sort(sort) => {
                // Scans have no index yet, so only the window's own sort counts as an order.
                let mut below = &*sort.input;
                while let Node::Project(project) = below {
                    below = &project.input;
                }
                let is_sorted =
                    matches!(below, Node::Window(it) if matches!(*it.input, Node::Sort(_)));
                needs_reversal(&sort.input, &sort.keys, facts).filter(|_| is_sorted)?;
                &mut sort.input
            }
            node => {
                let (window, reach) = limitable(node, facts)?;
                return keep_first(window, rows, reach, facts);
            }
        };
    }
}

fn by_rank(node: &mut Node, condition: &Expr, facts: &Facts<'_>) -> Option<()> {
    let Expr::Call { function, args, .. } = condition else { return None };
    let (slot, comparison, most) = match &args[..] {
        [Expr::Slot(slot, _), most] => (slot, facts.comparison(function)?, most),
        [most, Expr::Slot(slot, _)] => (slot, facts.comparison(function)?.reversed(), most),
        _ => return None,
    };
    if matches!(comparison, Comparison::Greater | Comparison::GreaterEqual) {
        return None;
    }
    let (window, reach) = limitable(node, facts).filter(|(it, _)| it.partition.is_empty())?;
    let call = window.calls.get(slot.checked_sub(window.input.types().len())?)?;
    let rows = row_bound(most, facts)?;
    let are_slots = window.order.iter().all(|key| matches!(key.expr, Expr::Slot(..)));
    match &*call.function.name {
        // A running count of rows is at least the row's number.
        "count"
            if call.args.is_empty()
                && call.filter.is_none()
                && call.fold.is_none()
                && window.frame == (Frame { unit: window.frame.unit, ..Frame::DEFAULT }) =>
        {
            keep_first(window, rows, reach, facts)
        }
        _ if !matches!(call.function.body, Body::Window(_)) => None,
        "row_number" => keep_first(window, rows, reach, facts),
        _ if reach > Reach::Rows(0) => None,
        "rank" => keep_first(window, rows, Reach::Rows(0), facts),
        "dense_rank" if are_slots && !window.order.is_empty() => {
            let input = Box::new(take(&mut window.input));
            let keys = window.order.clone();
            *window.input = Node::Sort(node::Sort {
                input,
                keys,
                limit: Some(rows),
                method: SortMethod::Grouped,
            });
            Some(())
        }
        _ => None,
    }
}

fn number(rows: i64) -> Expr {
    Expr::Const(Datum::Int8(rows), SqlType::Int8)
}

/// Converts the highest wanted rank to a valid LIMIT.
fn row_bound(most: &Expr, facts: &Facts<'_>) -> Option<Expr> {
    const INT8_GREATER: u32 = 470;
    rank(most.ty()).filter(|_| node::Filter::is_one_time(most))?;
    Some(match facts.cast(most.clone(), SqlType::Int8)? {
        Expr::Const(rows, _) => number(rows.as_i64()?.max(0)),
        rows => {
            let beats = facts.functions.function(INT8_GREATER)?;
            Expr::Extreme { args: vec![rows, number(0)], beats, ty: SqlType::Int8 }
        }
    })
}

/// Limits a window's input to what its first `rows` rows need.
fn keep_first(
    window: &mut node::Window,
    rows: Expr,
    reach: Reach,
    facts: &Facts<'_>,
) -> Option<()> {
    let key = |expr: &Expr| SortKey::of(expr.clone(), false);
    let partition = window.partition.iter().map(key);
    let (more, ties): (i64, Vec<SortKey>) = match reach {
        Reach::Nothing => (0, Vec::new()),
        Reach::Rows(more) => (more, partition.chain(window.order.iter().cloned()).collect()),
        Reach::Partition => (0, partition.collect()),
    };
    // Without keys, all rows are peers.
    if reach != Reach::Nothing && ties.is_empty() || ties.iter().any(|key| key.expr.waits()) {
        return None;
    }
    let input = Box::new(take(&mut window.input));
    let offset = (more > 0).then(|| number(more));
    let limit = node::Limit { input, limit: Some(rows), offset, ties };
    *window.input = match total_expr(&limit, facts) {
        Some(rows) => Node::Limit(node::Limit { limit: Some(rows), offset: None, ..limit }),
        None => *limit.input,
    };
    Some(())
}
