//! The data of the Databases page and of a table's page. It has names and sizes, but no keys.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use prost::Message;
use serde_json::{Value, json};
use sql::catalog::descriptor::{ColumnId, IndexDescriptor};
use sql::session::overview::{TableInfo, TableList, list_tables};

use super::Console;
use super::cluster::{NAMES_MAX_AGE, gather};
use super::sizes::Sizes;
use crate::monitor::reports::TABLES;
use crate::monitor::table_usage::TablesReport;

/// The most tables that the page lists.
const MAX_TABLES: usize = 1_000;
const SIZES_MAX_AGE: Duration = Duration::from_secs(12);

/// A node's part of a table.
#[derive(Clone, Debug, Default, PartialEq)]
struct Share {
    leases: u64,
    replicas: u64,
    rate: f64,
}

#[derive(Clone, Default)]
struct Usage {
    ranges: u64,
    /// True if one of its ranges also holds another table.
    is_shared: bool,
    rate: f64,
    nodes: BTreeMap<u64, Share>,
}

/// Divides the nodes' reports among the tables with these key prefixes, which are sorted. `placed` has
/// the tables' spans in ascending order, each with its table's position.
fn usage(
    prefixes: &[&[u8]],
    placed: &[(Range<Bytes>, usize)],
    reports: &[(u64, TablesReport)],
) -> Vec<Usage> {
    let mut all = vec![Usage::default(); prefixes.len()];
    for (node, report) in reports {
        for span in &report.spans {
            let start = span.start.as_slice();
            let end = span.end.as_slice();
            let from = &placed[placed.partition_point(|(own, _)| own.end <= start)..];
            let inside = from.iter().take_while(|(own, _)| own.start < end);
            let inside: BTreeSet<usize> = inside.map(|(_, at)| *at).collect();
            let is_shared = inside.len() > 1;
            for at in inside {
                let table = &mut all[at];
                table.ranges += span.ranges;
                table.is_shared |= is_shared;
                if let Some(holder) = span.leaseholder {
                    table.nodes.entry(holder).or_default().leases += span.ranges;
                }
                for (holder, count) in &span.replicas {
                    table.nodes.entry(*holder).or_default().replicas += count;
                }
            }
        }
        for served in &report.rates {
            if let Ok(at) = prefixes.binary_search(&served.prefix.as_slice()) {
                all[at].rate += served.rate;
                all[at].nodes.entry(*node).or_default().rate += served.rate;
            }
        }
    }
    all
}

/// Returns what identifies a table in the page's address: its key prefix in hexadecimal.
fn id_of(info: &TableInfo) -> String {
    info.prefix.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn size_of_table(info: &TableInfo, sizes: &Sizes) -> Option<u64> {
    info.spans().iter().map(|span| sizes.of(span)).sum()
}

/// Returns the last known sizes of the listed tables and databases.
async fn sizes(console: &Console, list: &TableList) -> Arc<Sizes> {
    let node = &console.monitor.node;
    let known = console.sizes.last().unwrap_or_default();
    let databases = list.databases.iter().map(|(_, span)| span.clone());
    let spans =
        [list.tables.iter().flat_map(TableInfo::spans).collect(), Vec::from_iter(databases)];
    // A new table need not wait for the next refresh.
    let is_complete = spans.iter().flatten().all(|span| known.of(span).is_some());
    let max_age = if is_complete { SIZES_MAX_AGE } else { SIZES_MAX_AGE / 3 };
    let read = Box::pin(known.refreshed(node.db().clone(), spans).map(Ok));
    console.sizes.get(node.env(), max_age, read).await.value.unwrap_or_default()
}

fn row(info: &TableInfo, usage: &Usage, sizes: &Sizes) -> Value {
    let busiest = usage.nodes.iter().max_by(|a, b| a.1.rate.total_cmp(&b.1.rate));
    let busiest = busiest.filter(|_| usage.rate > 0.0);
    let is_sequence = info.table.sequence().is_some();
    let bytes = size_of_table(info, sizes);
    // The statistics omit the first few rows of a table, and zero would be wrong.
    let has_count = !is_sequence && (info.rows > 0 || bytes == Some(0));
    json!({
        "id": id_of(info),
        "database": info.database,
        "schema": info.table.schema,
        "name": info.table.name,
        "sequence": is_sequence,
        "rows": has_count.then_some(info.rows),
        "bytes": bytes,
        "ranges": usage.ranges,
        "shared": usage.is_shared,
        "rate": usage.rate,
        "busiest": busiest.map(|(node, of)| json!({ "node": node, "share": of.rate / usage.rate })),
    })
}

fn details(info: &TableInfo, usage: &Usage, sizes: &Sizes) -> Value {
    let table = &info.table;
    let columns = table.columns.iter().filter(|column| !column.hidden).map(|column| {
        json!({ "name": column.name, "type": column.ty.name(), "required": column.not_null })
    });
    // An expression can contain constants, which are user data.
    let part = |(id, _): &(ColumnId, bool)| {
        let column = table.position(*id).map(|at| &table.columns[at]);
        column.filter(|column| !column.hidden).map_or("(expression)", |it| it.name.as_str())
    };
    let index = |index: &IndexDescriptor| {
        json!({
            "name": index.name,
            "key": Value::from_iter(index.declared().iter().map(part)),
            "primary": index.primary,
            "unique": index.demands_unique(),
            "buckets": index.buckets,
        })
    };
    let nodes = usage.nodes.iter().map(|(node, of)| {
        json!({ "id": node, "leases": of.leases, "replicas": of.replicas, "rate": of.rate })
    });
    let mut data = row(info, usage, sizes);
    data["columns"] = columns.collect();
    data["indexes"] = table.indexes.iter().filter(|it| !it.name.is_empty()).map(index).collect();
    data["nodes"] = nodes.collect();
    data
}

/// Returns all databases and the busiest tables, or the details of the table with the ID `only`.
/// Tables whose names contain `filter`, which is in lower case, are preferred.
pub(super) async fn tables(console: &Console, only: Option<&str>, filter: &str) -> Value {
    let db = console.monitor.node.db().clone();
    let env = console.monitor.node.env();
    let read = Box::pin(async move { list_tables(&db).await.map_err(|error| error.message) });
    let list = console.tables.get(env, NAMES_MAX_AGE, read);
    let (answers, list) = tokio::join!(gather(console, None, TABLES, Bytes::new()), list);
    let mut reports = Vec::new();
    let mut missing = Vec::new();
    for (id, answer) in answers {
        match answer.ok().and_then(|bytes| TablesReport::decode(bytes).ok()) {
            Some(report) => reports.push((id.0, report)),
            None => missing.push(id.0),
        }
    }
    let mut data = json!({
        "missing": missing,
        "problem": list.problem,
        "loaded": list.value.is_some(),
    });
    let list = list.value.unwrap_or_default();
    let sizes = &sizes(console, &list).await;
    let prefixes: Vec<&[u8]> = list.tables.iter().map(|info| info.prefix.as_slice()).collect();
    let mut placed = Vec::new();
    for (at, info) in list.tables.iter().enumerate() {
        placed.extend(info.placed_spans().into_iter().map(|span| (span, at)));
    }
    placed.sort_by(|a, b| a.0.start.cmp(&b.0.start));
    let mut all: Vec<(&TableInfo, Usage)> =
        list.tables.iter().zip(usage(&prefixes, &placed, &reports)).collect();
    if let Some(id) = only {
        let found = all.iter().find(|(info, _)| id_of(info) == id);
        data["table"] = found.map_or(Value::Null, |(info, usage)| details(info, usage, sizes));
        return data;
    }
    // A sequence matters here only while it is busy.
    all.retain(|(info, usage)| info.table.sequence().is_none() || usage.rate > 0.0);
    let mut sums = vec![(0_u64, 0.0_f64); list.databases.len()];
    for of_one in all.chunk_by(|a, b| a.0.database == b.0.database) {
        let name = &of_one[0].0.database;
        let Some(at) = list.databases.iter().position(|(other, _)| other == name) else { continue };
        for (info, usage) in of_one {
            sums[at].0 += u64::from(info.table.sequence().is_none());
            sums[at].1 += usage.rate;
        }
    }
    let databases = list.databases.iter().zip(sums).map(|((name, span), (tables, rate))| {
        json!({ "name": name, "tables": tables, "bytes": sizes.of(span), "rate": rate })
    });
    data["databases"] = databases.collect();
    all.sort_by_cached_key(|(info, usage)| {
        // Rates are not negative, so their bits have their order.
        let matches = info.name().to_lowercase().contains(filter);
        Reverse((matches, usage.rate.to_bits(), size_of_table(info, sizes)))
    });
    data["total"] = all.len().into();
    data["tables"] =
        all.iter().take(MAX_TABLES).map(|(info, usage)| row(info, usage, sizes)).collect();
    data
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::table_usage::{SpanUsage, TableRate};

    #[test]
    fn ranges_and_requests_go_to_the_tables_that_they_overlap() {
        let span = |start: &[u8], end: &[u8], holder, ranges| SpanUsage {
            start: start.to_vec(),
            end: end.to_vec(),
            leaseholder: Some(holder),
            ranges,
            bytes: 100 * ranges,
            replicas: [(1, ranges), (2, ranges)].into(),
        };
        let rate = |prefix: &[u8], rate| TableRate { prefix: prefix.to_vec(), rate };
        let first = TablesReport {
            spans: vec![span(b"", b"a", 1, 1), span(b"a", b"b5", 1, 1), span(b"b9", b"c", 1, 1)],
            rates: vec![rate(b"b", 3.0), rate(b"dropped", 9.0)],
        };
        let second =
            TablesReport { spans: vec![span(b"b5", b"b9", 2, 4)], rates: vec![rate(b"b", 1.0)] };
        let placed =
            [(b"a", 0), (b"b", 1), (b"c", 2)].map(|(it, at)| (sql::row::prefix_span(it), at));
        let all = usage(&[b"a", b"b", b"c"], &placed, &[(1, first), (2, second)]);
        let totals: Vec<_> = all.iter().map(|it| (it.ranges, it.is_shared)).collect();
        assert_eq!(totals, [(1, true), (6, true), (0, false)]);
        assert_eq!(all[1].nodes[&1], Share { leases: 2, replicas: 6, rate: 3.0 });
        assert_eq!(all[1].nodes[&2], Share { leases: 4, replicas: 6, rate: 1.0 });
    }
}
