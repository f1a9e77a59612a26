//! Chooses how one scan reads its table: by one index, or by a union or intersection of several.
//!
//! Without column statistics, the shape of the conditions ranks the indexes ([`Score`]). With them,
//! cost does. A restricted index is given up only if the table is known to be large and another way
//! is clearly cheaper: at worst the index costs a second read for each row, whereas a needless table
//! scan has no bound and conflicts with every writer.

use std::collections::{BTreeMap, VecDeque};

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, IndexId, TableDescriptor};
use sql_plan::search::IndexSearch;
use sql_plan::{Expr, IndexSpan, KeyBound, Node, Pattern, PlanMethod, node};
use sql_values::types::{Datum, SqlType};

use super::computed::{Proof, predicate_proofs};
use super::constraint::{KeyColumn, is_repeatable};
use super::cost::{self, Cost};
use super::demand::{Demand, SlotSet};
use super::facts::{Facts, conjunction, conjuncts, conjuncts_of, filtered};
use super::question::is_of_parameters;
use super::span::{SpanSet, spans_of};
use super::subquery::refers_out;
use super::{index_intersection, refute, scan_cost, search, selectivity, steering};

/// An OR with more arms is not divided among indexes.
const MAX_UNION_ARMS: usize = 1_000;

/// The most ORs of one scan whose unions are compared by cost.
const MAX_UNIONS: usize = 4;
/// Without statistics, the largest LIMIT for which fetching rows in index order is worthwhile.
const MAX_ORDERED_FETCHES: f64 = 10_000.0;
/// The statistics of a smaller table say little about what it will contain.
const MIN_COSTED_ROWS: f64 = 100.0;
/// The factor by which a riskier way must be cheaper than a restricted index.
const CLEAR_MARGIN: f64 = 1.5;
/// The least share of the rows for which a parameter or the time leads to a table scan. The plan also
/// serves values with a quarter of the rows, whose fetches then still cost about as much as the scan.
const MIN_SCANNED_SHARE: f64 = 0.05;
/// Added for a row that another restricted index might not read. The column cache may lack it.
const DISCARDED_ROW: f64 = 0.1;
/// Added for a path that reads all rows of another, since its range may be fuller than estimated.
const WIDER_PATH: f64 = 4.0 * cost::ROUND_TRIP;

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
    /// How well the predicate of a partial index fits.
    predicate: PredicateFit,
    /// No equality has a list of values.
    single: bool,
    /// Rows need no second read.
    primary: bool,
}

/// Whether a scan can skip the rows that a partial index excludes.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum PredicateFit {
    Never,
    #[default]
    Irrelevant,
    ByParameters,
    Always,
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
    /// True if it yields the demanded order.
    is_ordered: bool,
    /// See [`node::Scan::implies_predicate`].
    proof: Option<Box<Expr>>,
}

impl Path {
    /// Returns the columns that all its spans restrict.
    fn columns(&self, table: &TableDescriptor) -> Vec<ColumnId> {
        let used = |span: &IndexSpan| span.prefix.len() + usize::from(!span.bounds.is_empty());
        let count = self.found.spans.iter().map(used).min().unwrap_or(0);
        let key = table.index(self.index).into_iter().flat_map(|index| &index.key);
        key.take(count).map(|(id, _)| *id).collect()
    }

    /// True if it restricts the other's columns and more, and is ordered as well.
    fn is_narrower_than(&self, other: &Path, table: &TableDescriptor) -> bool {
        let own = self.columns(table);
        let others = other.columns(table);
        (self.is_ordered || !other.is_ordered)
            && own.len() > others.len()
            && others.iter().all(|id| own.contains(id))
    }
}

/// Returns a path for each index. The first has the best score.
fn paths(scan: &node::Scan, parts: &[Expr], demand: Demand<'_>, facts: &Facts<'_>) -> Vec<Path> {
    let node::Scan { table, columns, .. } = scan;
    let proofs = predicate_proofs(table, columns, parts, facts);
    let parts: Vec<_> =
        parts.iter().cloned().chain(proofs.iter().filter_map(Proof::column)).collect();
    // KEY-ORDER-2.
    let is_usable = |index: &&IndexDescriptor| {
        index.is_ordered() && (!index.is_outdated() || index.id == table.primary_id())
    };
    let paths = table.indexes.iter().filter(is_usable).map(|index| {
        let key = index.key.iter().enumerate().map_while(|(at, (id, _))| {
            let slot = columns.iter().position(|column| column == id)?;
            let ty = table.key_type(index, at, table.columns[table.position(*id)?].ty);
            (!index.is_outdated()).then_some(KeyColumn { slot, ty, is_partition_key: false })
        });
        let found = spans_of(&key.collect::<Vec<_>>(), &parts, facts);
        let widest = found.spans.iter().map(|span| Score::of(span, index)).min();
        let is_ordered = demand.order.is_empty()
            || super::limit::direction(table, index, &found.spans, columns, demand.order).is_some();
        let mut score = Score {
            sorted: is_ordered
                && !demand.order.is_empty()
                && demand.rows.is_some_and(|rows| rows <= MAX_ORDERED_FETCHES),
            primary: index.id == table.primary_id(),
            ..widest.unwrap_or_default()
        };
        let predicate = index.key.last().filter(|_| index.predicate_buckets).map(|(id, _)| *id);
        let proof = proofs.iter().find(|proof| Some(columns[proof.slot]) == predicate);
        // A predicate alone may match most rows, so only cost or a dequeue selects its index.
        let is_dequeue = scan.is_locking() && demand.rows.is_some();
        let is_useful = !found.spans.is_empty() || score.sorted || is_dequeue;
        score.predicate = match proof {
            _ if predicate.is_none() || !is_useful => PredicateFit::Irrelevant,
            Some(proof) if proof.column().is_some() => PredicateFit::Always,
            Some(_) => PredicateFit::ByParameters,
            None => PredicateFit::Never,
        };
        let proof = proof.map(|proof| Box::new(proof.condition.clone()));
        Path { score, index: index.id, found, is_ordered, proof }
    });
    let mut paths: Vec<Path> = paths.collect();
    steer(&mut paths, scan, demand, facts);
    paths.sort_by_key(|path| std::cmp::Reverse(path.score));
    paths
}

/// Keeps the paths that settings and hints object to least.
fn steer(paths: &mut Vec<Path>, scan: &node::Scan, demand: Demand<'_>, facts: &Facts<'_>) {
    let options = &facts.options;
    if options.disabled.is_empty() && options.avoided.is_empty() && options.indexes.is_empty() {
        return;
    }
    let is_useful = |path: &Path| {
        !path.found.spans.is_empty()
            || path.proof.is_some()
            || path.is_ordered && !demand.order.is_empty()
    };
    // A table scan would lock or conflict with rows that the statement does not change.
    if !scan.is_locking()
        && let Some(primary) =
            paths.iter().find(|it| it.score.primary && !it.found.spans.is_empty())
        && facts.avoids(PlanMethod::IndexScan)
    {
        let found =
            SpanSet { spans: Vec::new(), enforced: vec![false; primary.found.enforced.len()] };
        let score = Score { primary: true, ..Score::default() };
        let index = primary.index;
        paths.push(Path { score, index, found, is_ordered: demand.order.is_empty(), proof: None });
    }
    let penalty = |path: &Path| match is_useful(path) {
        false if !path.score.primary => f64::INFINITY,
        false if scan.is_locking() => f64::MAX,
        is_useful => {
            let sorting = if path.is_ordered { 0.0 } else { facts.penalty(PlanMethod::Sort) };
            steering::penalty(scan, path.index, is_useful, facts) + sorting
        }
    };
    let least = paths.iter().map(penalty).fold(f64::INFINITY, f64::min);
    paths.retain(|path| penalty(path) <= least);
}

/// Returns the best path for all rows that satisfy the conditions.
fn best(scan: &node::Scan, parts: &[Expr], facts: &Facts<'_>) -> Option<Path> {
    let demand = Demand::all_rows(SlotSet::ALL);
    let paths = paths(scan, parts, demand, facts);
    let at = cheapest(scan, parts, &paths, demand, facts).map_or(0, |(at, _)| at);
    paths.into_iter().nth(at)
}

/// Returns the position and cost of the cheapest path, or `None` if the score decides.
fn cheapest(
    scan: &node::Scan,
    parts: &[Expr],
    paths: &[Path],
    demand: Demand<'_>,
    facts: &Facts<'_>,
) -> Option<(usize, f64)> {
    let [favorite, _, ..] = paths else { return None };
    // The path of a locking scan under a limit decides which rows it locks.
    if favorite.score.point || scan.is_locking() && demand.rows.is_some() {
        return None;
    }
    let table = facts.table(&scan.table);
    if !table.is_analyzed || table.rows < MIN_COSTED_ROWS {
        return None;
    }
    let share = selectivity::filter(parts, &mut scan_cost::columns(scan, facts), facts);
    let rows = cost::clamp_rows(table.rows * share);
    let restricted = || paths.iter().filter(|path| !path.found.spans.is_empty());
    // A parameter may have a rare value, however common the average one is.
    let is_known = || {
        let mut values = restricted().flat_map(|path| &path.found.spans).flat_map(IndexSpan::exprs);
        let is_common = share >= MIN_SCANNED_SHARE && !facts.writes;
        values.all(|value| {
            selectivity::constant(value, facts).is_some()
                && (is_common || !is_of_parameters(value) && !matches!(value, Expr::Call { .. }))
        })
    };
    let price = |path: &Path| {
        let gives_order = path.is_ordered && !demand.order.is_empty();
        let is_narrowed = matches!(path.proof.as_deref(), Some(Expr::Const(..)))
            || path.score.predicate == PredicateFit::ByParameters;
        let margin = match path.found.spans.is_empty() {
            false => 1.0,
            true if is_narrowed && restricted().next().is_none() => 1.0,
            true if !path.score.primary && !gives_order => return None,
            true if restricted().next().is_none() => 1.0,
            // The matching rows may all lie at the far end of the order.
            true if path.index == favorite.index => CLEAR_MARGIN,
            true if scan.is_locking() || !table.is_large() => return None,
            true if path.score.sorted && !restricted().any(|other| other.is_ordered) => {
                CLEAR_MARGIN
            }
            true if demand.rows.is_none() && is_known() => CLEAR_MARGIN,
            true if !path.is_ordered && is_known() => CLEAR_MARGIN,
            true => return None,
        };
        let rest = parts.iter().zip(&path.found.enforced).filter(|(_, enforced)| !**enforced);
        let slots = rest.map(|(part, _)| part).fold(demand.slots, SlotSet::with);
        let read = scan_cost::of_spans(scan, path.index, &path.found.spans, slots, facts);
        // A scan that stops early hardly reaches the cache, and a writer should read little.
        let read = match facts.writes || path.is_ordered && demand.rows.is_some() {
            true => read,
            false => scan_cost::with_cache(read, scan, path.index, &path.found.spans),
        };
        let mut read = match is_narrowed {
            true => scan_cost::within_predicate(read, rows, scan, path.index, facts),
            false => read,
        };
        if !path.score.unique {
            let rivals = || restricted().filter(|other| other.index != path.index);
            let is_restricted = !path.found.spans.is_empty();
            let may_unite = is_restricted && parts.iter().any(|part| matches!(part, Expr::Or(_)));
            if (may_unite || rivals().next().is_some()) && !is_narrowed {
                read.run += ((read.rows - rows) * DISCARDED_ROW).clamp(0.0, cost::FULL_SCAN);
            }
            if is_restricted && rivals().any(|other| other.is_narrower_than(path, &scan.table)) {
                read.startup += WIDER_PATH;
            }
        }
        let read = Cost { rows: rows.min(read.rows), ..read };
        let cost = if path.is_ordered { read } else { read.sorted(demand.rows) };
        Some(margin * cost.up_to(cost::fraction(demand.rows, cost.rows)))
    };
    let priced = paths.iter().enumerate().filter_map(|(at, path)| Some((at, price(path)?)));
    priced.min_by(|a, b| a.1.total_cmp(&b.1))
}

/// Corrects the score of a scan that locks the first rows of an order. A queue's statistics are often
/// outdated, so they only break ties, or keep most of a large table from being sorted.
fn for_locked_page(
    scan: &node::Scan,
    parts: &[Expr],
    paths: &[Path],
    demand: Demand<'_>,
    facts: &Facts<'_>,
) -> Option<usize> {
    let best = paths.first().filter(|_| scan.is_locking() && demand.rows.is_some())?.score;
    let sorted = paths.iter().position(|path| path.score.sorted).filter(|_| !best.unique)?;
    let table = facts.table(&scan.table);
    if !table.is_analyzed || !table.is_large() {
        return None;
    }
    if !best.sorted {
        let share = selectivity::filter(parts, &mut scan_cost::columns(scan, facts), facts);
        return (share > 0.5).then_some(sorted);
    }
    let rows = |path: &Path| {
        scan_cost::of_spans(scan, path.index, &path.found.spans, demand.slots, facts).rows
    };
    let ties = paths.iter().take_while(|path| path.score == best).map(rows).enumerate();
    ties.min_by(|a, b| a.1.total_cmp(&b.1)).map(|(at, _)| at)
}

fn conditions(scan: &node::Scan) -> Vec<Expr> {
    scan.filter.clone().map(conjuncts).unwrap_or_default()
}

/// Chooses only indexes. Scans keep their filters, so conditions can be added and the choice redone.
pub(super) fn choose_tentatively(node: Node, facts: &Facts<'_>) -> Node {
    match node {
        Node::Scan(scan) => tentative(scan, facts),
        node => super::over_inputs(node, &mut |input| choose_tentatively(input, facts)),
    }
}

/// Sets the index and spans but keeps the whole filter, so that the choice can be made again.
fn tentative(mut scan: node::Scan, facts: &Facts<'_>) -> Node {
    if let Some(path) = best(&scan, &conditions(&scan), facts) {
        scan.index = path.index;
        scan.spans = path.found.spans;
        scan.implies_predicate = None;
    }
    Node::Scan(scan)
}

/// Makes the final choice, and removes the conditions that the spans enforce.
pub(super) fn settled(scan: node::Scan, demand: Demand<'_>, facts: &Facts<'_>) -> Node {
    let parts = conditions(&scan);
    let paths = paths(&scan, &parts, demand, facts);
    let (at, price) = cheapest(&scan, &parts, &paths, demand, facts).unzip();
    let at = at.or_else(|| for_locked_page(&scan, &parts, &paths, demand, facts));
    if let search @ Some(_) = better_search(&scan, &parts, &paths, at.unwrap_or(0), demand, facts) {
        let index = scan.table.primary_id();
        return Node::Scan(node::Scan { index, spans: Vec::new(), search, ..scan });
    }
    if let Some(price) =
        price.filter(|_| !parts.iter().any(|part| part.waits() || part.is_volatile()))
    {
        let restricted = paths.iter().filter(|path| path.score.is_restricted());
        let spans: Vec<_> = restricted.map(|path| (path.index, &path.found)).collect();
        if spans.len() > 1
            && let Some(node) =
                index_intersection::cheaper_than(price / CLEAR_MARGIN, &scan, &parts, &spans, facts)
        {
            return node;
        }
    }
    let Some(path) = paths.into_iter().nth(at.unwrap_or(0)) else { return Node::Scan(scan) };
    let score = path.score;
    if (price.is_some() || !score.is_selective()) && parts.iter().all(is_repeatable) {
        let has_no_path = !score.is_restricted() && !score.sorted;
        let is_better = |union: &Node| match price {
            Some(price) if !has_no_path => {
                super::estimate::profile(union, demand.slots, facts).cost.total() < price
            }
            _ => true,
        };
        let allows_wide = has_no_path || price.is_some();
        let unions = (0..parts.len()).filter_map(|at| union(&scan, &parts, at, allows_wide, facts));
        if let Some(union) = unions.take(MAX_UNIONS).find(is_better) {
            return union;
        }
        // A pattern parameter decides at run time between its index and a table scan.
        if score == (Score { pattern: true, predicate: score.predicate, ..Score::default() })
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

/// Returns a search of inverted indexes, unless the chosen path is cheaper.
fn better_search(
    scan: &node::Scan,
    parts: &[Expr],
    paths: &[Path],
    chosen: usize,
    demand: Demand<'_>,
    facts: &Facts<'_>,
) -> Option<Box<IndexSearch>> {
    let path = paths.get(chosen).filter(|path| !path.score.unique)?;
    let stops_early = paths.iter().any(|path| path.score.primary && path.is_ordered);
    let search = search::matching(scan, parts, demand.rows.filter(|_| stops_early), facts)?;
    // The executor decides between a search and a table scan.
    if !path.score.is_restricted() && (path.score.primary || !path.score.sorted) {
        return Some(search);
    }
    let read = scan_cost::of_spans(scan, path.index, &path.found.spans, SlotSet::ALL, facts);
    let matches = cost::clamp_rows(search.rows * read.rows / facts.table(&scan.table).rows);
    let price = read.up_to(cost::fraction(demand.rows.filter(|_| path.is_ordered), matches));
    (scan_cost::of_search(&search).total() < price).then_some(search)
}

fn read_by(scan: node::Scan, parts: Vec<Expr>, path: Path) -> Node {
    let SpanSet { spans, enforced } = path.found;
    let rest = parts.into_iter().zip(enforced).filter(|(_, enforced)| !enforced);
    let filter = conjunction(rest.map(|(part, _)| part).collect());
    Node::Scan(node::Scan {
        index: path.index,
        spans,
        filter,
        implies_predicate: path.proof,
        ..scan
    })
}

/// Builds a test, never NULL, of whether the spans' first pattern looks as if it has a prefix.
fn has_prefix(spans: &[IndexSpan], facts: &Facts<'_>) -> Option<Expr> {
    let (text, pattern) =
        spans.iter().flat_map(|span| &span.bounds).find_map(|bound| match bound {
            KeyBound::Prefix(text, pattern) if !text.waits() => Some((text, pattern)),
            _ => None,
        })?;
    let function = facts.functions.functions("starts_with").first()?;
    let starts_with = |start: &str| {
        let args = vec![text.clone(), Expr::Const(Datum::text(start), SqlType::Text)];
        is_true(Expr::Call { function: function.clone(), args, ty: SqlType::Bool })
    };
    Some(match pattern {
        Pattern::Regex => starts_with("^"),
        _ => Expr::Not(Box::new(Expr::Or(vec![starts_with("%"), starts_with("_")]))),
    })
}

fn is_true(condition: Expr) -> Expr {
    Expr::Coalesce(vec![condition, Expr::Const(Datum::Bool(false), SqlType::Bool)], SqlType::Bool)
}

/// Reads the arms of the OR at `at` by different indexes. Each scan excludes the rows of the
/// scans before it. With `allows_wide`, a single bound is enough for an arm.
fn union(
    scan: &node::Scan,
    parts: &[Expr],
    at: usize,
    allows_wide: bool,
    facts: &Facts<'_>,
) -> Option<Node> {
    let Expr::Or(arms) = &parts[at] else { return None };
    let mut others = [&parts[..at], &parts[at + 1..]].concat();
    let is_narrow = |path: &Path| {
        path.score.is_selective()
            || allows_wide
                && (path.score.is_restricted()
                    || matches!(path.proof.as_deref(), Some(Expr::Const(..))))
    };
    // The arms by their index. Those without one search inverted indexes.
    let mut groups: BTreeMap<Option<IndexId>, Vec<Expr>> = BTreeMap::new();
    let mut room = MAX_UNION_ARMS.checked_sub(arms.len())?;
    let mut pending: VecDeque<Expr> = arms.iter().cloned().collect();
    while let Some(arm) = pending.pop_front() {
        let own = conjuncts_of(&arm);
        // The other conditions may supply the leading columns of the arm's index.
        let with_others = || {
            let path = best(scan, &[own, &others[..]].concat(), facts)?;
            (is_narrow(&path) && path.found.enforced[..own.len()].contains(&true)).then_some(path)
        };
        let index =
            best(scan, own, facts).filter(is_narrow).or_else(with_others).map(|it| it.index);
        if index.is_some() || search::matching(scan, own, None, facts).is_some() {
            groups.entry(index).or_default().push(arm);
            continue;
        }
        // `a AND (b OR c)` becomes two arms.
        let (at, nested) = own.iter().enumerate().find_map(|(at, part)| match part {
            Expr::Or(nested) => Some((at, nested)),
            _ => None,
        })?;
        room = room.checked_sub(nested.len() * own.len())?;
        let split = |part| Expr::And([&own[..at], conjuncts_of(part), &own[at + 1..]].concat());
        pending.extend(nested.iter().map(split));
    }
    if groups.len() < 2 {
        return None;
    }
    let mut inputs = Vec::new();
    for (index, group) in groups {
        let group = if let [only] = group.as_slice() { only.clone() } else { Expr::Or(group) };
        let mut parts = [&others[..], conjuncts_of(&group)].concat();
        parts.extend(refute::tests(scan, &parts, false, facts));
        inputs.push(if index.is_some() {
            let path = best(scan, &parts, facts)?;
            read_by(scan.clone(), parts, path)
        } else {
            let search = Some(search::matching(scan, &parts, None, facts)?);
            let index = scan.table.primary_id();
            let filter = conjunction(parts);
            Node::Scan(node::Scan { index, spans: Vec::new(), search, filter, ..scan.clone() })
        });
        others.push(Expr::Not(Box::new(is_true(group))));
    }
    Some(Node::Append(node::Append::of(inputs)))
}
