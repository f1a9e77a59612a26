//! Finds the candidates of a nearest-neighbour search. A sort above the scan ranks them exactly.
//!
//! Each entry gives an interval for its row's distance. The search takes rows by ascending upper
//! end until enough have passed the filter, and adds all rows whose intervals begin before that end.

use std::cmp::Ordering;

use sql_catalog::descriptor::IndexDescriptor;
use sql_catalog::function::{Body, Function};
use sql_plan::node;
use sql_rows::row::{self, VALUE_VERSION};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{ReadMode, many};
use crate::context::Run;
use crate::pushdown::EntryReader;
use crate::search::key::{RowKey, TermSpace};
use crate::search::quantize::Quantized;
use crate::{search, store};

/// The entries that are kept for each wanted row, without and with a filter.
const KEPT_PER_ROW: usize = 32;
const KEPT_PER_FILTERED_ROW: usize = 256;
/// Rows that are fetched together to test the filter.
const FETCHED_ROWS: usize = 64;

struct Neighbour {
    low: f64,
    high: f64,
    key: RowKey,
}

impl Neighbour {
    fn order(&self, other: &Self) -> Ordering {
        self.high.total_cmp(&other.high).then_with(|| self.key.cmp(&other.key))
    }
}

/// The entries with the lowest upper ends.
struct Closest {
    kept: Vec<Neighbour>,
    capacity: usize,
    /// An entry that ends here or later is dropped.
    cutoff: f64,
    /// The lowest distance that a dropped entry may have.
    dropped: f64,
    longest_key: usize,
}

impl Closest {
    #[inline]
    fn offer(&mut self, key: &[u8], (score, margin): (f64, f64)) {
        let (low, high) = (score - margin, score + margin);
        if high < self.cutoff {
            self.longest_key = self.longest_key.max(key.len());
            self.kept.push(Neighbour { low, high, key: RowKey::new(key) });
            if self.kept.len() >= 2 * self.capacity {
                self.trim();
            }
        } else if low < self.dropped {
            self.dropped = low;
        }
    }

    fn trim(&mut self) {
        if self.kept.len() > self.capacity {
            self.kept.select_nth_unstable_by(self.capacity, Neighbour::order);
        }
        for gone in self.kept.drain(self.capacity.min(self.kept.len())..) {
            (self.cutoff, self.dropped) = (self.cutoff.min(gone.high), self.dropped.min(gone.low));
        }
    }
}

/// Reads the whole index. Returns `None` if a distance fails or memory is short.
async fn closest(
    (scan, index): (&node::Scan, &IndexDescriptor),
    (distance, to): (&'static Function, &Datum),
    capacity: usize,
    run: &mut Run<'_>,
) -> SqlResult<Option<Closest>> {
    let quantized = Quantized::of_query(search::column(&scan.table, index, 0)?.0, to);
    let ctx = run.ctx;
    let estimate = |value: &[u8]| match (value, &quantized, &distance.body) {
        ([VALUE_VERSION, code @ ..], Some(query), _) => query.estimate(code),
        ([VALUE_VERSION, code @ ..], None, Body::Scalar(call)) => {
            let args = [row::decode_datum(code).ok()?, to.clone()];
            Some((call(&ctx.eval, &args).ok()?.as_f64()?, 0.0))
        }
        _ => None,
    };
    let space = TermSpace::new(&scan.table, index, 0);
    let mut reader = EntryReader::new(space.span(&[]), space.start.len(), true);
    let (cutoff, dropped) = (f64::INFINITY, f64::INFINITY);
    let mut closest = Closest { kept: Vec::new(), capacity, cutoff, dropped, longest_key: 0 };
    let (mut held, mut has_failed) = (run.shared.pool.reserve(), false);
    while !reader.is_done() {
        let mut offer = |key: &[u8], value: &[u8]| match estimate(value) {
            Some(estimate) => closest.offer(key, estimate),
            None => has_failed = true,
        };
        reader.next(run, &mut offer).await?;
        let bytes = closest.kept.len() * (size_of::<Neighbour>() + closest.longest_key);
        if has_failed || held.set(bytes).is_err() {
            return Ok(None);
        }
    }
    closest.trim();
    closest.kept.sort_unstable_by(Neighbour::order);
    Ok(Some(closest))
}

/// Returns the candidates for the `count` nearest rows in key order. Returns `None` if the scan
/// must read the table, as when too few of the nearest `max_rows` pass its filter.
pub(super) async fn candidates(
    (scan, index): (&node::Scan, &IndexDescriptor),
    target: (&'static Function, &Datum),
    (count, max_rows): (usize, usize),
    run: &mut Run<'_>,
) -> SqlResult<Option<Vec<RowKey>>> {
    if count > max_rows || target.1.is_null() {
        return Ok(None);
    }
    let least = run.ctx.eval.session.setting("hnsw.ef_search");
    let least: usize = least.and_then(|text| text.parse().ok()).unwrap_or(1);
    let per_row = if scan.filter.is_some() { KEPT_PER_FILTERED_ROW } else { KEPT_PER_ROW };
    let capacity = count.max(10).saturating_mul(per_row).min(max_rows).max(least);
    let Some(closest) = closest((scan, index), target, capacity, run).await? else {
        return Ok(None);
    };
    let (table, kept) = (&*scan.table, &closest.kept);
    let (mut passed, mut examined): (Vec<&Neighbour>, _) = (Vec::new(), 0);
    while passed.len() < count && examined < kept.len() {
        let Some(filter) = &scan.filter else {
            passed.push(&kept[examined]);
            examined += 1;
            continue;
        };
        let part = &kept[examined..kept.len().min(examined + FETCHED_ROWS)];
        let keys = part.iter().map(|it| it.key.in_table(table)).collect::<SqlResult<Vec<_>>>()?;
        let rows = Box::pin(many(&keys, ReadMode::Plain, run)).await?;
        for (neighbour, row) in part.iter().zip(rows) {
            run.step().await?;
            let row = row.ok_or_else(|| store::missing_row(table, index))?;
            if run.holds(filter, &row::decode_wanted(table, &scan.columns, &row)?).await? {
                passed.push(neighbour);
            }
        }
        examined += part.len();
    }
    let last = passed.get(count.saturating_sub(1)).filter(|last| last.high < closest.dropped);
    let Some(end) = last.map(|last| last.high) else { return Ok(None) };
    let rest = kept.iter().enumerate().skip(examined);
    passed.extend(rest.filter(|(rank, it)| it.low <= end || *rank < least).map(|(_, it)| it));
    let mut keys: Vec<RowKey> = passed.into_iter().map(|it| it.key.clone()).collect();
    keys.sort();
    Ok(Some(keys))
}
