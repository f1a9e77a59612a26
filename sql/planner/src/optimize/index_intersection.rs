//! Reads a table through two secondary indexes, and fetches only the rows that both list.
//!
//! ```text
//!  Inner apply
//!    Semi join on the primary key
//!      Scan t by t_a, index-only
//!      Scan t by t_b, index-only
//!    Scan t [= primary key], with the remaining conditions
//! ```

use sql_catalog::descriptor::IndexId;
use sql_plan::{Expr, IndexSpan, JoinKind, KeyValues, Node, node};

use super::cost::{self, Cost};
use super::demand::SlotSet;
use super::facts::{Facts, conjunction};
use super::scan_cost::of_spans;
use super::span::SpanSet;

/// Returns the intersection of the two most selective paths if it costs less than `limit`.
pub(super) fn cheaper_than(
    limit: f64,
    scan: &node::Scan,
    parts: &[Expr],
    paths: &[(IndexId, &SpanSet)],
    facts: &Facts<'_>,
) -> Option<Node> {
    let key: Vec<_> = scan.table.primary()?.key.iter().map(|(id, _)| *id).collect();
    // The join below would lose the rows of the NULL tenant.
    let tenant = scan.table.tenant().and_then(|id| scan.table.position(id));
    if tenant.is_some_and(|at| !scan.table.columns[at].not_null) {
        return None;
    }
    let usable = paths.iter().filter(|(index, _)| scan.is_covered(*index, key.iter().copied()));
    let mut costed: Vec<_> = usable
        .map(|&(index, set)| (of_spans(scan, index, &set.spans, SlotSet::NONE, facts), index, set))
        .collect();
    costed.sort_by(|a, b| a.0.rows.total_cmp(&b.0.rows));
    let (small, others) = costed.split_first()?;
    // Indexes with a common column may have been restricted by the same condition.
    let columns = |index| {
        let index = scan.table.index(index).into_iter();
        index.flat_map(|index| &index.key).map(|(id, _)| *id)
    };
    let large =
        others.iter().find(|path| columns(path.1).all(|a| columns(small.1).all(|b| a != b)))?;
    let rows = small.0.rows * large.0.rows / facts.table(&scan.table).rows;
    let fetch = Cost::new(1.0, cost::ROUND_TRIP, cost::FETCH);
    let cost = large.0.hash_join(small.0, true, rows).apply(JoinKind::Inner, fetch, true, rows);
    if cost.total() >= limit || scan.filter.iter().any(super::subquery::refers_out) {
        return None;
    }
    let [left, right] = [large, small].map(|&(_, index, set)| {
        let spans = set.spans.clone();
        let columns = key.clone();
        Box::new(Node::Scan(node::Scan { index, spans, columns, filter: None, ..scan.clone() }))
    });
    let slots = left.types().into_iter().enumerate();
    let equal = slots.clone().map(|(at, ty)| (Expr::Slot(at, ty), Expr::Slot(at, ty))).collect();
    let prefix = slots.map(|(slot, ty)| KeyValues::One(Expr::Outer { level: 0, slot, ty }));
    let spans = vec![IndexSpan { prefix: prefix.collect(), bounds: Vec::new() }];
    let rest = (0..parts.len()).filter(|at| !small.2.enforced[*at] && !large.2.enforced[*at]);
    let filter = conjunction(rest.map(|at| parts[at].clone()).collect());
    let rows = node::Scan { index: scan.table.primary_id(), spans, filter, ..scan.clone() };
    let input = Box::new(Node::Apply(node::Apply {
        kind: JoinKind::Inner,
        input: Box::new(Node::Join(node::Join::new(JoinKind::Semi, left, right, equal, None))),
        inner: Box::new(Node::Scan(rows)),
        condition: None,
    }));
    let exprs = scan.types().into_iter().enumerate().map(|(at, ty)| Expr::Slot(key.len() + at, ty));
    Some(Node::Project(node::Project { input, exprs: exprs.collect() }))
}
