//! Reads the first scan of a correlated subquery for a group of outer rows at once.
//!
//! The subquery still runs once for each row. Its scan finds the rows by their span, and reads any
//! span that was not prefetched. Statements that write never prefetch, so the rows stay valid.

use std::collections::{BTreeMap, BTreeSet};

use sql_plan::{Expr, Node, node};
use sql_rows::{OrSql, of_table};
use sql_values::error::SqlResult;
use txn::rows::{Rows, RowsBuilder};

use crate::batch::{Batch, FULL_BYTES};
use crate::context::{Prefetched, Run};
use crate::lineage::address;
use crate::read::{self, EntryDecoder, FIRST_LOOKUPS, Keys, ReadMode};

/// The most outer rows in a group.
pub(super) const GROUP_ROWS: usize = 32;
/// A request for rows covers whole spans until it has this many entries.
const FETCH_ENTRIES: usize = 64;

/// Returns the scan to prefetch for a subquery that every evaluation of `expr` runs.
pub(super) fn scan_of_expr<'n>(mut expr: &'n Expr, run: &Run<'_>) -> Option<&'n Node> {
    loop {
        expr = match expr {
            Expr::Subquery { plan, .. } => return scan_of(plan, run),
            Expr::Cast { input, .. } => &**input,
            Expr::Coalesce(args, _) | Expr::Call { args, .. } => args.first()?,
            _ => return None,
        };
    }
}

/// Returns the scan that drives a subquery, if it depends on the outer row and is read to its end.
pub(super) fn scan_of<'n>(mut plan: &'n Node, run: &Run<'_>) -> Option<&'n Node> {
    let mut is_whole = false;
    loop {
        (plan, is_whole) = match plan {
            Node::Project(node::Project { input, .. }) | Node::Apply(node::Apply { input, .. }) => {
                (&**input, is_whole)
            }
            Node::Sort(node::Sort { input, method: node::SortMethod::Whole, .. })
            | Node::Aggregate(node::Aggregate { input, .. }) => (&**input, true),
            Node::Limit(limit) => (&*limit.input, false),
            Node::Scan(scan)
                if is_whole && !run.shared.writes && !run.shared.pace.has_effects() =>
            {
                let mut is_outer = |part: &Expr| matches!(part, Expr::Outer { level: 0, .. });
                let mut keys = scan.spans.iter().flat_map(|span| span.exprs());
                let applies =
                    keys.any(|key| key.any(&mut is_outer)) && scan.allows_batched_lookups();
                return applies.then_some(plan);
            }
            _ => return None,
        };
    }
}

/// Returns the input of [`EntryDecoder::batch`] for a scan's keys, if it was prefetched.
pub(super) fn rows(scan: &node::Scan, keys: &[Keys], run: &Run<'_>) -> Option<Rows> {
    let [keys] = keys else { return None };
    let (prefetched, span) = (run.shared.prefetched.get(&address(scan))?, keys.span()?);
    prefetched.rows.get(&(span.start, span.end)).cloned()
}

/// Replaces the prefetched rows of a scan with those for `outer`.
pub(super) async fn load(node: &Node, outer: &Batch, run: &mut Run<'_>) -> SqlResult<()> {
    let Node::Scan(scan) = node else { return Ok(()) };
    run.shared.prefetched.remove(&address(scan));
    let measurement = run.begin_measuring();
    let found = read_spans(scan, outer, run).await.map_err(|e| of_table(e, &scan.table.name))?;
    run.end_measuring(measurement, node, 0, 0);
    run.shared.prefetched.insert(address(scan), found);
    Ok(())
}

async fn read_spans(scan: &node::Scan, outer: &Batch, run: &mut Run<'_>) -> SqlResult<Prefetched> {
    let mut found = Prefetched { rows: BTreeMap::new(), held: run.shared.pool.reserve() };
    let (index, scratch) = (read::index_of(scan)?, run.shared.pool.scratch());
    let mut spans = BTreeSet::new();
    for row in 0..outer.len() {
        run.outer.push(outer.row(row)?);
        let keys = read::keys(scan, index, run).await;
        run.outer.pop();
        run.shared.pool.set_scratch(scratch);
        match keys.as_deref() {
            Ok([Keys::Span(start, end)]) => _ = spans.insert((start.clone(), end.clone())),
            Ok([]) => {}
            // The subquery reports an error itself, if it runs for this row.
            _ => break,
        }
    }
    if spans.len() < 2 {
        return Ok(found);
    }
    let ranges: Vec<_> = spans.iter().map(|(start, end)| start.clone()..end.clone()).collect();
    let pages = run.txn.scan_spans(&ranges, FIRST_LOOKUPS).await.or_sql()?;
    let (mut pages, decoder) = (spans.into_iter().zip(pages), EntryDecoder::new(scan));
    while found.held.bytes() < FULL_BYTES {
        let (mut entries, mut counts) = (RowsBuilder::default(), Vec::new());
        while entries.len() < FETCH_ENTRIES
            && let Some((span, (page, rest))) = pages.next()
        {
            if rest.is_none() {
                counts.push((span, page.len()));
                entries.append(page);
            }
        }
        if counts.is_empty() {
            break;
        }
        let mut rows = decoder.fetch(scan, entries.finish(), ReadMode::Plain, run).await?;
        if found.held.grow(rows.bytes()).is_err() {
            break;
        }
        found.rows.extend(counts.into_iter().map(|(span, count)| (span, rows.take(count))));
    }
    Ok(found)
}
