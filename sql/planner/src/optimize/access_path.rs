//! Chooses how one scan reads its table: by one index, or by a union of several.
//!
//! There are no statistics. An index that any condition restricts is preferred to a table scan: at
//! worst it costs a second read for each row, whereas a needless table scan has no bound.

use std::collections::BTreeMap;

use sql_catalog::descriptor::{IndexDescriptor, IndexId};
use sql_plan::{Expr, IndexSpan, KeyBound, Node, Pattern, SortKey, node};
use sql_values::types::{Datum, SqlType};

use super::constraint::{KeyColumn, is_repeatable};
use super::facts::{Facts, conjunction, conjuncts, conjuncts_of, filtered};
use super::span::{SpanSet, spans_of};
use super::subquery::refers_out;

/// An OR with more arms is not divided among indexes.
const MAX_UNION_ARMS: usize = 1_000;

/// How well an index fits. Greater is better, and earlier fields count first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// A unique key has a single value.
    point: bool,
    /// All columns of a unique key are compared for equality.
    unique: bool,
    /// Columns that are compared for equality.
    equal: usize,
    /// One of them is compared with an outer row.
    joined: bool,
    /// The next column is bounded on both sides.
    between: bool,
    /// Only the first rows of an order are needed, and the index has that order.
    sorted: bool,
    /// The next column is bounded on at least one side.
    bounded: bool,
    /// The next column must match a pattern that may turn out to have no prefix.
    pattern: bool,
    /// Columns that must be NULL, which often holds for most rows.
    nulls: usize,
    /// No equality has a list of values.
    single: bool,
    /// Rows need no second read.
    primary: bool,
}

impl Score {
    fn of(span: &IndexSpan, index: &IndexDescriptor) -> Score {
        let has = |test: fn(&KeyBound) -> bool| span.bounds.iter().any(test);
        let lower = has(|bound| matches!(bound, KeyBound::Lower(..)));
        let upper = has(|bound| matches!(bound, KeyBound::Upper(..)));
        let prefix = has(|bound| {
            matches!(
                bound,
                KeyBound::Prefix(Expr::Const(..), _) | KeyBound::Prefix(_, Pattern::Literal)
            )
        });
        let equal = span.equalities();
        Score {
            point: index.unique && span.is_point(index.key.len()),
            unique: index.unique && equal == index.key.len(),
            equal,
            joined: span.prefix.iter().flat_map(|values| values.exprs()).any(refers_out),
            between: lower && upper || prefix,
            bounded: lower || upper || prefix,
            pattern: !prefix && has(|bound| matches!(bound, KeyBound::Prefix(..))),
            nulls: span.prefix.len() - equal,
            single: equal > 0 && !span.prefix.iter().any(|values| values.is_multiple()),
            ..Score::default()
        }
    }

    fn is_selective(self) -> bool {
        self.equal > 0 || self.between
    }

    fn is_restricted(self) -> bool {
        self.equal > 0 || self.bounded || self.nulls > 0
    }
}

/// One way to read a table.
struct Path {
    score: Score,
    index: IndexId,
    found: SpanSet,
}

/// Returns the best index for the conditions, and for the first rows in `order` if there is one.
fn best(scan: &node::Scan, parts: &[Expr], order: &[SortKey], facts: &Facts<'_>) -> Option<Path> {
    let node::Scan { table, columns, .. } = scan;
    let parts = [parts, &super::computed::implied(table, columns, parts, facts)].concat();
    let paths = table.indexes.iter().map(|index| {
        let key = index.key.iter().map_while(|(id, _)| {
            let slot = columns.iter().position(|column| column == id)?;
            let ty = table.columns[table.position(*id)?].ty;
            Some(KeyColumn { slot, ty, is_partition_key: false })
        });
        let found = spans_of(&key.collect::<Vec<_>>(), &parts, facts);
        let widest = found.spans.iter().map(|span| Score::of(span, index)).min();
        let score = Score {
            sorted: !order.is_empty()
                && super::limit::direction(table, index, &found.spans, columns, order).is_some(),
            primary: index.id == table.primary_id(),
            ..widest.unwrap_or_default()
        };
        Path { score, index: index.id, found }
    });
    paths.reduce(|best, path| if path.score > best.score { path } else { best })
}

fn conditions(scan: &node::Scan) -> Vec<Expr> {
    scan.filter.clone().map(conjuncts).unwrap_or_default()
}

/// Sets the index and spans but keeps the whole filter, so that the choice can be made again.
pub(super) fn tentative(mut scan: node::Scan, order: &[SortKey], facts: &Facts<'_>) -> Node {
    if let Some(path) = best(&scan, &conditions(&scan), order, facts) {
        (scan.index, scan.spans) = (path.index, path.found.spans);
    }
    Node::Scan(scan)
}

/// Makes the final choice, and removes the conditions that the spans enforce.
pub(super) fn settled(scan: node::Scan, order: &[SortKey], facts: &Facts<'_>) -> Node {
    let parts = conditions(&scan);
    let Some(path) = best(&scan, &parts, order, facts) else { return Node::Scan(scan) };
    let score = path.score;
    if !score.is_selective() && parts.iter().all(is_repeatable) {
        let mut unions = (0..parts.len()).filter_map(|at| union(&scan, &parts, at, score, facts));
        if let Some(union) = unions.next() {
            return union;
        }
        // A pattern parameter decides at run time between its index and a table scan.
        if score == (Score { pattern: true, ..Score::default() })
            && let Some(test) = has_prefix(&path.found.spans, facts)
        {
            let whole =
                node::Scan { index: scan.table.primary_id(), spans: Vec::new(), ..scan.clone() };
            return Node::Append(node::Append::of(vec![
                filtered(read_by(scan, parts, path), vec![test.clone()]),
                filtered(Node::Scan(whole), vec![Expr::Not(Box::new(test))]),
            ]));
        }
    }
    read_by(scan, parts, path)
}

fn read_by(scan: node::Scan, parts: Vec<Expr>, path: Path) -> Node {
    let SpanSet { spans, enforced } = path.found;
    let rest = parts.into_iter().zip(enforced).filter(|(_, enforced)| !enforced);
    let filter = conjunction(rest.map(|(part, _)| part).collect());
    Node::Scan(node::Scan { index: path.index, spans, filter, ..scan })
}

/// Builds a test, never NULL, of whether the spans' first pattern looks as if it has a prefix.
fn has_prefix(spans: &[IndexSpan], facts: &Facts<'_>) -> Option<Expr> {
    let (text, pattern) =
        spans.iter().flat_map(|span| &span.bounds).find_map(|bound| match bound {
            KeyBound::Prefix(text, pattern) if !text.waits() => Some((text, pattern)),
            _ => None,
        })?;
    let function = facts.functions.functions("starts_with").first().copied()?;
    let starts_with = |start: &str| {
        let args = vec![text.clone(), Expr::Const(Datum::text(start), SqlType::Text)];
        is_true(Expr::Call { function, args, ty: SqlType::Bool })
    };
    Some(match pattern {
        Pattern::Regex => starts_with("^"),
        _ => Expr::Not(Box::new(Expr::Or(vec![starts_with("%"), starts_with("_")]))),
    })
}

fn is_true(condition: Expr) -> Expr {
    Expr::Coalesce(vec![condition, Expr::Const(Datum::Bool(false), SqlType::Bool)], SqlType::Bool)
}

/// Reads the arms of the OR at `at` by different indexes, if that beats the score of one index.
/// Each scan excludes the rows of the scans before it.
fn union(
    scan: &node::Scan,
    parts: &[Expr],
    at: usize,
    single: Score,
    facts: &Facts<'_>,
) -> Option<Node> {
    let Expr::Or(arms) = &parts[at] else { return None };
    if arms.len() > MAX_UNION_ARMS {
        return None;
    }
    let has_no_path = !single.is_restricted() && !single.sorted;
    let mut groups: BTreeMap<IndexId, Vec<Expr>> = BTreeMap::new();
    for arm in arms {
        let Path { score, index, .. } = best(scan, conjuncts_of(arm), &[], facts)?;
        if !(score.is_selective() || has_no_path && score.is_restricted()) {
            return None;
        }
        groups.entry(index).or_default().push(arm.clone());
    }
    if groups.len() < 2 {
        return None;
    }
    let mut others = [&parts[..at], &parts[at + 1..]].concat();
    let mut inputs = Vec::new();
    for group in groups.into_values() {
        let group = if let [only] = group.as_slice() { only.clone() } else { Expr::Or(group) };
        let parts = [&others[..], conjuncts_of(&group)].concat();
        let path = best(scan, &parts, &[], facts)?;
        inputs.push(read_by(scan.clone(), parts, path));
        others.push(Expr::Not(Box::new(is_true(group))));
    }
    Some(Node::Append(node::Append::of(inputs)))
}
