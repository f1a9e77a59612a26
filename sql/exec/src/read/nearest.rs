//! Finds the candidates of a nearest-neighbour search. A sort above the scan ranks them exactly.
//!
//! Each entry gives an interval for its row's distance. The search takes rows by ascending upper
//! end until enough have passed the filter, and adds all rows whose intervals begin before that end.
//! If the entries run out first, it asks the index for more.

use std::collections::BTreeMap;

use sql_catalog::descriptor::IndexDescriptor;
use sql_catalog::descriptor::method::IndexMethod;
use sql_plan::node;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{ReadMode, points};
use crate::context::Run;
use crate::pushdown::Nearest;
use crate::search::key::{RowKey, TermSpace};
use crate::search::vector::{Effort, Neighbour};
use crate::{search, store};

/// The entries that a range first returns for each wanted row, without and with a filter.
const ASKED_PER_ROW: usize = 4;
const ASKED_PER_FILTERED_ROW: usize = 16;
/// The same for the entries that the gateway keeps, which cost less.
const KEPT_PER_ROW: usize = 32;
const KEPT_PER_FILTERED_ROW: usize = 256;
/// A wider search asks for this many times the entries that it expects to need.
const WIDENING: usize = 3;
/// Rows that are fetched together to test the filter.
const FETCHED_ROWS: usize = 64;
/// A range with the rows of up to this many chunks is searched exhaustively.
const EXACT_CHUNKS: usize = 4;
/// pgvector's default for the parameter `lists`.
const DEFAULT_LISTS: usize = 100;

/// Returns the effort that pgvector's settings ask for, with at least `entries` entries.
fn effort(index: &IndexDescriptor, entries: usize, run: &Run<'_>) -> Effort {
    let setting = |name| run.ctx.eval.session.setting(name).and_then(|text| text.parse().ok());
    let breadth: usize = setting("hnsw.ef_search").unwrap_or(1);
    let share = if index.method == IndexMethod::Ivfflat {
        let lists = index.options.iter().find(|(name, _)| name == "lists");
        let lists = lists.and_then(|(_, value)| value.parse().ok()).unwrap_or(DEFAULT_LISTS);
        setting("ivfflat.probes").unwrap_or(1) as f64 / lists as f64
    } else {
        0.0
    };
    let exact_rows = EXACT_CHUNKS * run.txn.gateway().config().memory.chunk_rows as usize;
    Effort { entries: entries.max(breadth), breadth, share, exact_rows }
}

/// Returns the candidates for the `count` nearest rows in key order. Returns `None` if the scan
/// must read the table, as when too few of the nearest `max_rows` pass its filter.
pub(super) async fn candidates(
    (scan, index): (&node::Scan, &IndexDescriptor),
    to: &Datum,
    (count, max_rows): (usize, usize),
    run: &mut Run<'_>,
) -> SqlResult<Option<Vec<RowKey>>> {
    if count > max_rows || to.is_null() {
        return Ok(None);
    }
    let space = TermSpace::new(&scan.table, index, 0);
    let target = (search::column(&scan.table, index, 0)?.0, to);
    let (asked, kept) = match scan.filter {
        Some(_) => (ASKED_PER_FILTERED_ROW, KEPT_PER_FILTERED_ROW),
        None => (ASKED_PER_ROW, KEPT_PER_ROW),
    };
    let (count, kept) = (count.max(1), count.max(10).saturating_mul(kept).min(max_rows));
    let mut effort = effort(index, count.saturating_mul(asked).min(max_rows), run);
    let mut verdicts = BTreeMap::new();
    let mut held = run.shared.pool.reserve();
    loop {
        let capacity = kept.max(effort.entries);
        let found = Nearest::find(&space, target, (effort, capacity), run).await?;
        let Some(Nearest { closest, is_exhaustive }) = found else { return Ok(None) };
        // An entry that ends later might have to yield to a dropped one.
        let certain = closest.kept.partition_point(|it| it.high < closest.dropped);
        let bytes = closest.kept.iter().map(|it| 2 * it.key.bytes()).sum();
        if held.grow(bytes).is_err() {
            return Ok(None);
        }
        let entries = &closest.kept[..certain];
        let (mut passed, examined) =
            first_passing((scan, index), entries, count, &mut verdicts, run).await?;
        if let Some(end) = passed.get(count - 1).map(|last| last.high) {
            // Further rows guard an exhaustive search against the rare larger rounding error.
            let least = if is_exhaustive { effort.breadth } else { 0 };
            let rest = closest.kept.iter().enumerate().skip(examined);
            let rest = rest.filter(|(rank, it)| it.low <= end || *rank < least);
            passed.extend(rest.map(|(_, it)| it));
            let mut keys: Vec<RowKey> = passed.into_iter().map(|it| it.key.clone()).collect();
            keys.sort();
            return Ok(Some(keys));
        }
        let needed = count.saturating_mul(examined) / (passed.len() + 1);
        let has_all = is_exhaustive && closest.dropped == f64::INFINITY;
        if has_all || effort.entries >= max_rows || needed > max_rows {
            return Ok(None);
        }
        // A pass that scores every entry costs the same for any number of results.
        let wider = if is_exhaustive { max_rows } else { needed.max(effort.entries) };
        effort.entries = wider.saturating_mul(WIDENING).min(max_rows);
    }
}

/// Examines entries in order until `count` have passed the scan's filter. Returns those, perhaps
/// with some more, and the number examined. `verdicts` remembers the rows that it has tested.
async fn first_passing<'e>(
    (scan, index): (&node::Scan, &IndexDescriptor),
    entries: &'e [Neighbour<RowKey>],
    count: usize,
    verdicts: &mut BTreeMap<RowKey, bool>,
    run: &mut Run<'_>,
) -> SqlResult<(Vec<&'e Neighbour<RowKey>>, usize)> {
    let Some(filter) = &scan.filter else {
        return Ok((entries.iter().take(count).collect(), count.min(entries.len())));
    };
    let table = &*scan.table;
    let mut passed = Vec::new();
    let mut examined = 0;
    for part in entries.chunks(FETCHED_ROWS) {
        let untested: Vec<&RowKey> =
            part.iter().map(|it| &it.key).filter(|key| !verdicts.contains_key(*key)).collect();
        let keys = untested.iter().map(|key| key.in_table(table)).collect::<SqlResult<Vec<_>>>()?;
        if !keys.is_empty() {
            let rows = Box::pin(points(keys, ReadMode::Plain, run)).await?;
            if rows.len() < untested.len() {
                return Err(store::missing_row(table, index));
            }
            for (key, row) in untested.into_iter().zip(rows.to_vec()) {
                run.step().await?;
                let row = run.decode_for(filter, (table, &scan.columns), &row.value).await?;
                verdicts.insert(key.clone(), run.holds(filter, &row).await?);
            }
        }
        passed.extend(part.iter().filter(|it| verdicts.get(&it.key) == Some(&true)));
        examined += part.len();
        if passed.len() >= count {
            break;
        }
    }
    Ok((passed, examined))
}
