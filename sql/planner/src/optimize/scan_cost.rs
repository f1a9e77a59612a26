//! Estimates the rows and cost of reading spans of an index.

use sql_catalog::descriptor::{IndexDescriptor, IndexId};
use sql_plan::search::IndexSearch;
use sql_plan::{Expr, IndexSpan, node};

use super::correlation;
use super::cost::{self, Cost, clamp_rows};
use super::demand::SlotSet;
use super::facts::{Facts, conjuncts_of};
use super::selectivity::{self, of_bounds, of_values, value_count};
use super::statistics::Column;

/// The rows of each span that are assumed to miss the column cache.
const UNCACHED_ROWS: f64 = 1_000.0;
/// The most rows of one scan that are assumed to fit in the column cache.
const MAX_CACHED_ROWS: f64 = 10_000_000.0;

/// Describes a scan's slots before any condition applies.
pub(super) fn columns(scan: &node::Scan, facts: &Facts<'_>) -> Vec<Column> {
    let profile = facts.table(&scan.table);
    scan.columns.iter().map(|id| profile.column(&scan.table, *id)).collect()
}

/// Returns the selectivity of a span, and the key columns as it restricts them.
fn of_span(
    scan: &node::Scan,
    index: &IndexDescriptor,
    span: &IndexSpan,
    facts: &Facts<'_>,
) -> (f64, Vec<Column>) {
    let profile = facts.table(&scan.table);
    let used = index.key.iter().take(span.prefix.len() + usize::from(!span.bounds.is_empty()));
    let mut key: Vec<Column> = used.map(|(id, _)| profile.column(&scan.table, *id)).collect();
    let shares = key.iter_mut().enumerate().map(|(at, column)| match span.prefix.get(at) {
        Some(values) => of_values(column, values, facts),
        None => of_bounds(column, &span.bounds, facts),
    });
    let share: f64 = shares.product();
    (share * correlation::of_conditions(key.iter()), key)
}

/// Returns the cost of reading `slots` for all entries in the spans, without a filter or the cache.
pub(super) fn of_spans(
    scan: &node::Scan,
    index: IndexId,
    spans: &[IndexSpan],
    slots: SlotSet,
    facts: &Facts<'_>,
) -> Cost {
    let rows = facts.table(&scan.table).rows;
    let Some(index) = scan.table.index(index) else { return Cost::new(rows, 0.0, 0.0) };
    let (mut entries, mut seeks) =
        if spans.is_empty() { (rows, cost::FULL_SCAN) } else { (0.0, 0.0) };
    let mut requests = 1.0;
    for span in spans {
        let keys: f64 = span.prefix.iter().map(|values| value_count(values, facts)).product();
        if index.unique && span.equalities() == index.key.len() {
            entries += keys;
            seeks += keys * cost::FETCH;
            continue;
        }
        entries += rows * of_span(scan, index, span, facts).0;
        seeks += keys * cost::SEEK;
        if span.prefix.len() < index.key.len() {
            requests += keys * f64::from(index.buckets);
        }
    }
    let needed = scan.columns.iter().enumerate().filter(|(slot, _)| slots.contains(*slot));
    let per_entry = if scan.table.holds_rows(index) {
        cost::SCAN_ROW
    } else if scan.is_covered(index.id, needed.clone().map(|(_, id)| *id)) {
        cost::SCAN_ENTRY
    } else if scan.is_copied(index, needed.map(|(_, id)| *id)) {
        cost::SCAN_ROW
    } else {
        requests += 1.0;
        cost::SCAN_ENTRY + cost::FETCH
    };
    let entries = clamp_rows(entries.min(rows));
    Cost::new(entries, requests * cost::ROUND_TRIP, seeks + entries * per_entry)
}

/// Returns the cost of finding and fetching the candidates of a search.
pub(super) fn of_search(search: &IndexSearch) -> Cost {
    const TYPICAL_TERMS: f64 = 3.0;
    let lists = TYPICAL_TERMS * (cost::SEEK + search.rows * cost::SCAN_ENTRY);
    Cost::new(search.rows, 2.0 * cost::ROUND_TRIP + lists, search.rows * cost::FETCH)
}

/// Subtracts from the result of [`of_spans`] what the column cache saves.
pub(super) fn with_cache(
    read: Cost,
    scan: &node::Scan,
    index: IndexId,
    spans: &[IndexSpan],
) -> Cost {
    let has_list = spans.iter().flat_map(|span| &span.prefix).any(|key| key.is_multiple());
    let fetches_rows = read.run >= read.rows * cost::FETCH;
    if spans.len() > 1 || has_list || fetches_rows || scan.is_locking() || scan.reverse {
        return read;
    }
    let uncached = if index == scan.table.primary_id() { cost::SCAN_ROW } else { cost::SCAN_ENTRY };
    let cached = (read.rows - UNCACHED_ROWS).clamp(0.0, MAX_CACHED_ROWS);
    Cost { run: read.run - cached * (uncached - cost::CACHED_ROW), ..read }
}

/// Subtracts the cost of the entries that a partial index excludes. At least `matches` remain.
pub(super) fn within_predicate(
    read: Cost,
    matches: f64,
    scan: &node::Scan,
    index: IndexId,
    facts: &Facts<'_>,
) -> Cost {
    let Some((id, _)) = scan.table.index(index).and_then(|it| it.key.last()) else { return read };
    let share = 1.0 - facts.table(&scan.table).column(&scan.table, *id).null_fraction;
    let fixed = read.run.min(cost::SEEK);
    Cost { run: fixed + (read.run - fixed) * share.max(matches / read.rows).min(1.0), ..read }
}

/// Returns the cost of a scan's reads, the selectivity of its filter, and its columns.
pub(super) fn of_scan(
    scan: &node::Scan,
    slots: SlotSet,
    facts: &Facts<'_>,
) -> (Cost, f64, Vec<Column>) {
    if let Some(search) = &scan.search {
        return (of_search(search), 1.0, columns(scan, facts));
    }
    let slots = scan.filter.iter().fold(slots, SlotSet::with);
    let cost = of_spans(scan, scan.index, &scan.spans, slots, facts);
    let cost = with_cache(cost, scan, scan.index, &scan.spans);
    let mut columns = columns(scan, facts);
    let mut in_spans = Vec::new();
    if let (Some(index), Some(span)) = (scan.table.index(scan.index), scan.spans.first()) {
        for ((id, _), column) in index.key.iter().zip(of_span(scan, index, span, facts).1) {
            let Some(slot) = scan.columns.iter().position(|known| known == id) else { continue };
            in_spans.push(slot);
            if scan.spans.len() == 1 {
                columns[slot] = column;
            }
        }
    }
    // The filter may repeat the conditions of the spans.
    let is_new = |part: &&Expr| !part.slots().iter().all(|slot| in_spans.contains(slot));
    let parts = scan.filter.iter().flat_map(conjuncts_of).filter(is_new);
    let share = selectivity::filter(parts, &mut columns, facts);
    let cost = match scan.always_implies_predicate() {
        true => within_predicate(cost, cost.rows * share, scan, scan.index, facts),
        false => cost,
    };
    (cost, share, columns)
}
