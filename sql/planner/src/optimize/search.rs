//! Matches conditions with inverted indexes, and orderings by distance with vector indexes.
//!
//! Statistics do not describe the terms inside values. The planner therefore assumes that a search
//! is selective, and tells the executor at how many candidates a table scan becomes cheaper.

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, IndexId, TableDescriptor};
use sql_catalog::function::Function;
use sql_plan::search::{IndexSearch, SearchCondition, SearchOperator, SearchTest, TermKind};
use sql_plan::{Expr, IndexSpan, KeyBound, KeyValues, Node, node};
use sql_values::distance::Metric;
use sql_values::stack::grow_stack;
use sql_values::types::SqlType;

use super::constraint::{KeyColumn, is_fixed, is_repeatable};
use super::cost::{self, clamp_rows};
use super::facts::{Facts, conjuncts_of};
use super::pushdown::{MAX_SUBSTITUTED, substitute};
use super::span::spans_of;
use super::{scan_cost, selectivity};

/// The assumed selectivity of one test.
const TEST_SELECTIVITY: f64 = 0.005;
/// Fetching this many rows is always acceptable, because the table's size may be out of date.
const MIN_CANDIDATE_LIMIT: f64 = 1_000.0;
/// More deeply nested ORs are left to the filter.
const MAX_DEPTH: usize = 8;
/// Longer conjunctions are always rechecked, because matching them takes quadratic time.
const MAX_IMPLIED: usize = 64;

/// A key column of an inverted or vector index.
struct IndexedColumn {
    index: IndexId,
    at: usize,
    slot: usize,
    kind: TermKind,
    ty: SqlType,
}

impl IndexedColumn {
    fn is(&self, expr: &Expr, facts: &Facts<'_>) -> bool {
        let expr = match expr {
            Expr::Checked { input, rule: None, ty } if input.ty().orders_like(*ty) => &**input,
            Expr::Checked { input, rule: None, .. }
            | Expr::Cast { input, ty: SqlType::Text, .. }
                if self.kind == TermKind::Trigrams =>
            {
                return grow_stack(|| self.is(input, facts));
            }
            expr => expr,
        };
        facts.plain_slot(expr) == Some(self.slot)
    }

    fn tested(&self, test: SearchTest) -> SearchCondition {
        SearchCondition::Column(self.index, self.at, Box::new(test))
    }

    /// Returns the position of the column among two arguments, and the other one if it is fixed.
    fn operand(&self, args: &[Expr], facts: &Facts<'_>) -> Option<(usize, Expr)> {
        let side = args.iter().position(|arg| self.is(arg, facts)).filter(|_| args.len() == 2)?;
        is_fixed(&args[1 - side]).then(|| (side, args[1 - side].clone()))
    }

    fn test(&self, condition: &Expr, facts: &Facts<'_>) -> Option<SearchCondition> {
        Some(self.tested(match condition {
            Expr::Call { function, args, .. } => {
                let (side, value) = self.operand(args, facts)?;
                SearchTest::Match(operator(self.kind, function, side)?, value)
            }
            Expr::Quantified { input, array, function, all: false }
                if self.is(input, facts) && is_fixed(array) =>
            {
                SearchTest::MatchAny(operator(self.kind, function, 0)?, (**array).clone())
            }
            _ => return None,
        }))
    }
}

/// Returns the operator of a call whose argument number `side` is the column.
fn operator(kind: TermKind, function: &Function, side: usize) -> Option<SearchOperator> {
    use {SearchOperator as O, TermKind as K};
    // The trigrams of a pattern also cover its matches under these collations.
    let collated = ["ascii_", "icu_"].iter().find_map(|rules| function.name.strip_prefix(rules));
    let collated =
        collated.filter(|_| matches!(function.body, sql_catalog::function::Body::Scalar(_)));
    if function.oid >= FIRST_USER_OID && collated.is_none() {
        return None;
    }
    Some(match (kind, collated.unwrap_or(&function.name), side) {
        (K::Elements, "arraycontains", 0) | (K::Elements, "arraycontained", 1) => O::Contains,
        (K::Elements, "arraycontains" | "arraycontained", _) => O::ContainedBy,
        (K::Elements, "arrayoverlap", _) => O::Overlaps,
        (K::Elements, "array_eq", _) | (K::Trigrams, "texteq", _) => O::Equals,
        (K::JsonPaths | K::JsonPathsAndKeys | K::Pairs, name, _) => match (name, side) {
            ("jsonb_contains" | "hs_contains", 0) | ("jsonb_contained" | "hs_contained", 1) => {
                O::Contains
            }
            ("jsonb_path_exists_opr", 0) => O::PathExists,
            ("jsonb_path_match_opr", 0) => O::Matches,
            _ if kind == K::JsonPaths => return None,
            ("jsonb_exists" | "exist", 0) => O::HasKey,
            ("jsonb_exists_any" | "exists_any", 0) => O::HasAnyKey,
            ("jsonb_exists_all" | "exists_all", 0) => O::HasAllKeys,
            _ => return None,
        },
        (K::LabelPath, "ltree_isparent", 0) | (K::LabelPath, "ltree_risparent", 1) => O::Contains,
        (K::LabelPath, "ltree_isparent" | "ltree_risparent", _) => O::ContainedBy,
        (K::LabelPath, "ltree_eq", _) => O::Equals,
        (K::LabelPath, "ltq_regex" | "ltq_rregex", _) => O::Regex,
        // Each of these implies that the bounding boxes overlap.
        (K::Extents, name, _) => match name.split('_').nth(1)? {
            "contain" | "contained" | "overlap" | "same" => O::Overlaps,
            _ if matches!(name, "on_pb" | "point_eq") => O::Overlaps,
            _ => return None,
        },
        (K::Lexemes, "ts_match_vq" | "ts_match_qv", _) => O::Matches,
        (K::Trigrams, "textlike", 0) => O::Like,
        (K::Trigrams, "texticlike", 0) => O::ILike,
        (K::Trigrams, "textregexeq", 0) => O::Regex,
        (K::Trigrams, "texticregexeq", 0) => O::IRegex,
        (K::Trigrams, "similarity_op", _) => O::Similar,
        (K::Trigrams, "word_similarity_op", 1)
        | (K::Trigrams, "word_similarity_commutator_op", 0) => O::WordSimilar,
        (K::Trigrams, "strict_word_similarity_op", 1)
        | (K::Trigrams, "strict_word_similarity_commutator_op", 0) => O::StrictWordSimilar,
        // These functions have names such as `multirange_contains_elem`.
        (K::Range, name, _) => match (name.split('_').nth(1)?, side) {
            ("contains", 0) | ("contained", 1) => O::Contains,
            ("contains" | "contained", _) if !name.contains("elem") => O::ContainedBy,
            ("overlaps", _) => O::Overlaps,
            ("adjacent", _) => O::Adjacent,
            ("eq", _) => O::Equals,
            _ => return None,
        },
        _ => return None,
    })
}

/// Lists the columns of the indexes that cover all rows that satisfy `parts`, partial ones first.
fn indexed_columns(scan: &node::Scan, parts: &[Expr], facts: &Facts<'_>) -> Vec<IndexedColumn> {
    let node::Scan { table, columns, .. } = scan;
    let mut indexes: Vec<&IndexDescriptor> =
        table.indexes.iter().filter(|index| !index.is_ordered() && !index.is_outdated()).collect();
    if indexes.iter().any(|index| index.partial) {
        let implied = super::computed::implied(table, columns, parts, facts);
        let implied: Vec<_> = implied.iter().flat_map(Expr::slots).map(|at| columns[at]).collect();
        indexes.retain(|index| {
            !index.partial || index.key.last().is_some_and(|(id, _)| implied.contains(id))
        });
        indexes.sort_by_key(|index| !index.partial);
    }
    let mut found = Vec::new();
    for index in indexes {
        for (at, (id, _)) in index.declared().iter().enumerate() {
            if let Some(slot) = columns.iter().position(|column| column == id)
                && let Some((kind, ty)) = TermKind::of(table, index, at)
            {
                found.push(IndexedColumn { index: index.id, at, slot, kind, ty });
            }
        }
    }
    found
}

/// Returns a condition that `parts` imply, with its selectivity.
fn condition(
    scan: &node::Scan,
    columns: &[IndexedColumn],
    parts: &[Expr],
    depth: usize,
    facts: &Facts<'_>,
) -> Option<(SearchCondition, f64)> {
    let mut found = Vec::new();
    for part in parts {
        if let Expr::Or(arms) = part
            && depth < MAX_DEPTH
        {
            let arm = |arm| condition(scan, columns, conjuncts_of(arm), depth + 1, facts);
            let arms: Option<(Vec<_>, Vec<f64>)> = arms.iter().map(arm).collect();
            found.extend(arms.map(|(arms, shares)| {
                (SearchCondition::Or(arms), shares.iter().sum::<f64>().min(1.0))
            }));
        }
        let test = columns.iter().find_map(|column| column.test(part, facts));
        found.extend(test.map(|test| (test, TEST_SELECTIVITY)));
    }
    let plain = parts.iter().filter(|part| !matches!(part, Expr::Or(_)));
    for column in columns.iter().filter(|column| column.kind == TermKind::Scalar) {
        let own: Vec<Expr> =
            plain.clone().filter(|part| part.slots() == [column.slot]).cloned().collect();
        let key = KeyColumn { slot: column.slot, ty: column.ty, is_partition_key: false };
        let spans = spans_of(&[key], &own, facts).spans;
        // NULL has no entry.
        let is_searchable = |span: &IndexSpan| match span.prefix.first() {
            Some(values) => *values != KeyValues::Null,
            None => span.bounds.iter().any(|bound| *bound != KeyBound::NotNull),
        };
        if !spans.is_empty() && spans.iter().all(is_searchable) {
            let share = selectivity::filter(&own, &mut scan_cost::columns(scan, facts), facts);
            found.push((column.tested(SearchTest::Spans(spans)), share));
        }
    }
    if found.len() < 2 {
        return found.pop();
    }
    let (all, shares): (Vec<_>, Vec<f64>) = found.into_iter().unzip();
    Some((SearchCondition::And(all), shares.iter().product()))
}

/// Returns a search for the rows that satisfy `parts`. `wanted` is the number of rows after which
/// a table scan could stop.
pub(super) fn matching(
    scan: &node::Scan,
    parts: &[Expr],
    wanted: Option<f64>,
    facts: &Facts<'_>,
) -> Option<Box<IndexSearch>> {
    let columns = indexed_columns(scan, parts, facts);
    // Reading entries waits for their writers, which SKIP LOCKED and NOWAIT must not do.
    let may_wait =
        scan.lock.or(scan.looks).is_none_or(|lock| lock.policy == sql_plan::WaitPolicy::Block);
    if columns.is_empty() || !may_wait {
        return None;
    }
    let (condition, share) = condition(scan, &columns, parts, 0, facts)?;
    let rows = facts.table(&scan.table).rows;
    // With `n` matches, the search reads `n` entries and the scan `wanted * rows / n` rows.
    let break_even = |wanted: f64| (wanted * rows * cost::SCAN_ROW / cost::CACHED_ROW).sqrt();
    let max_keys = wanted.map_or(f64::INFINITY, break_even);
    let max_rows = max_keys.min(rows * cost::SCAN_ROW / cost::FETCH);
    let [max_rows, max_keys] = [max_rows, max_keys].map(|it| it.max(MIN_CANDIDATE_LIMIT) as usize);
    let rows = clamp_rows(rows * share);
    Some(Box::new(IndexSearch { condition, rows, max_rows, max_keys, output: None }))
}

/// True if every row that satisfies `condition` passes a filter over `columns`.
pub(super) fn implies(
    condition: &SearchCondition,
    filter: &Expr,
    source: (&TableDescriptor, &[ColumnId]),
) -> bool {
    grow_stack(|| match (condition, filter) {
        (_, Expr::And(parts)) => {
            parts.len() <= MAX_IMPLIED && parts.iter().all(|part| implies(condition, part, source))
        }
        (SearchCondition::And(all), _) => all.iter().any(|one| implies(one, filter, source)),
        (SearchCondition::Or(all), Expr::Or(arms)) => {
            all.len() == arms.len()
                && all.iter().zip(arms).all(|(one, arm)| implies(one, arm, source))
        }
        (SearchCondition::Column(index, at, test), Expr::Call { function, args, .. }) => {
            let (table, columns) = source;
            let SearchTest::Match(tested, value) = &**test else { return false };
            let Some(index) = table.index(*index) else { return false };
            let Some((kind, _)) = TermKind::of(table, index, *at) else { return false };
            let column = Some(&index.key[*at].0);
            let is_test = |side: usize| {
                matches!(&args[side], Expr::Slot(slot, _) if columns.get(*slot) == column)
                    && args[1 - side] == *value
                    && operator(kind, function, side) == Some(*tested)
            };
            args.len() == 2 && (0..2).any(is_test)
        }
        _ => false,
    })
}

/// Lets the table scans below a planned top-N sort by distance use a vector index.
pub(super) fn nearest(limit: &mut node::Limit, facts: &Facts<'_>) {
    let has_index = |node: &Node| match node {
        Node::Scan(scan) => scan.table.indexes.iter().any(|index| index.method.is_vector()),
        _ => false,
    };
    if limit.input.contains(&has_index)
        && limit.ties.is_empty()
        && let Some(count) = super::limit::total_expr(limit, facts).filter(is_fixed)
    {
        push_nearest(&mut limit.input, None, &count, facts);
    }
}

/// Carries the first sort key down to the scans, through nodes that drop no rows.
fn push_nearest(node: &mut Node, key: Option<Expr>, count: &Expr, facts: &Facts<'_>) {
    grow_stack(|| match (node, key) {
        (_, Some(key)) if key.size() > MAX_SUBSTITUTED => {}
        (Node::Project(project), key) => {
            let key = key.map(|key| substitute(key, &project.exprs));
            push_nearest(&mut project.input, key, count, facts);
        }
        (Node::Sort(sort), None) => {
            if let Some(key) = sort.keys.first().filter(|key| !key.descending && !key.nulls_first) {
                push_nearest(&mut sort.input, Some(key.expr.clone()), count, facts);
            }
        }
        (Node::Append(append), key @ Some(_)) => {
            for input in &mut append.inputs {
                push_nearest(input, key.clone(), count, facts);
            }
        }
        (Node::Scan(scan), Some(key)) if scan.search.is_none() => {
            scan.search = nearest_search(scan, &key, count, facts);
        }
        _ => {}
    });
}

fn nearest_search(
    scan: &node::Scan,
    key: &Expr,
    count: &Expr,
    facts: &Facts<'_>,
) -> Option<Box<IndexSearch>> {
    let Expr::Call { function: distance, args, .. } = key else { return None };
    let distance = distance.built_in()?;
    let kind = match &*distance.name {
        _ if distance.oid >= FIRST_USER_OID => return None,
        "l2_distance" => TermKind::Vector(Metric::L2),
        "l1_distance" => TermKind::Vector(Metric::L1),
        "cosine_distance" => TermKind::Vector(Metric::Cosine),
        name if name.ends_with("_negative_inner_product") => {
            TermKind::Vector(Metric::NegativeInnerProduct)
        }
        name => TermKind::Bits(name),
    };
    let parts = scan.filter.as_ref().map_or(&[][..], conjuncts_of);
    let is_table_scan = scan.index == scan.table.primary_id() && scan.spans.is_empty();
    // The search evaluates the filter too.
    if !is_table_scan || scan.is_locking() || !parts.iter().all(is_repeatable) {
        return None;
    }
    let columns = indexed_columns(scan, parts, facts);
    let condition = columns.iter().filter(|column| column.kind == kind).find_map(|column| {
        let (_, to) = column.operand(args, facts)?;
        Some(column.tested(SearchTest::Nearest { distance, to, count: count.clone() }))
    })?;
    let all = facts.table(&scan.table).rows;
    let max_rows = (all * cost::SCAN_ROW / cost::FETCH).max(MIN_CANDIDATE_LIMIT) as usize;
    let rows = clamp_rows(super::demand::row_count(Some(count), facts)?.min(all));
    Some(Box::new(IndexSearch { condition, rows, max_rows, max_keys: max_rows, output: None }))
}
