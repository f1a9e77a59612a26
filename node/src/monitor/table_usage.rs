//! A node's ranges and requests, summed by table, so that a report's size does not grow with the data.

use kv::store::stats::RangeStats;
use prost::Message;
use sql::row::{slot_of_key, table_of_key, table_prefix};

use super::history::{HEAT_SECONDS, HeatColumn};

/// A node's part of the console's Databases page.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TablesReport {
    /// The ranges that the node counts.
    #[prost(message, repeated, tag = "550")]
    pub(crate) spans: Vec<SpanUsage>,
    /// The requests that the node serves.
    #[prost(message, repeated, tag = "551")]
    pub(crate) rates: Vec<TableRate>,
}

/// Ranges within one table that have one leaseholder, or a single other range.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SpanUsage {
    #[prost(bytes = "vec", tag = "552")]
    pub(crate) start: Vec<u8>,
    #[prost(bytes = "vec", tag = "553")]
    pub(crate) end: Vec<u8>,
    #[prost(uint64, optional, tag = "554")]
    pub(crate) leaseholder: Option<u64>,
    #[prost(uint64, tag = "555")]
    pub(crate) ranges: u64,
    /// Only the console of release 0.3.0 reads this.
    #[prost(uint64, tag = "556")]
    pub(crate) bytes: u64,
    /// The number of replicas on each node.
    #[prost(btree_map = "uint64, uint64", tag = "557")]
    pub(crate) replicas: std::collections::BTreeMap<u64, u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TableRate {
    /// The table's key prefix.
    #[prost(bytes = "vec", tag = "558")]
    pub(crate) prefix: Vec<u8>,
    /// Requests per second.
    #[prost(double, tag = "559")]
    pub(crate) rate: f64,
}

/// `ranges` are in key order. `heat` holds the columns from which rates are estimated.
pub(super) fn report(ranges: &[RangeStats], heat: &[HeatColumn]) -> TablesReport {
    let mut spans: Vec<SpanUsage> = Vec::new();
    for range in ranges.iter().filter(|range| range.is_counted_here) {
        let start = &range.descriptor.start[..];
        let end = &range.descriptor.end[..];
        let leaseholder = range.leaseholder.map(|node| node.0);
        let continues = spans.last().is_some_and(|last| {
            let table = table_of_key(&last.start);
            table.is_some()
                && (table, slot_of_key(&last.start)) == (table_of_key(end), slot_of_key(end))
                && last.leaseholder == leaseholder
        });
        if !continues {
            spans.push(SpanUsage { start: start.to_vec(), leaseholder, ..SpanUsage::default() });
        }
        let Some(span) = spans.last_mut() else { continue };
        span.end = end.to_vec();
        span.ranges += 1;
        span.bytes += range.bytes;
        for replica in &range.descriptor.replicas {
            *span.replicas.entry(replica.node().0).or_default() += 1;
        }
    }
    let seconds = (HEAT_SECONDS * heat.len() as u64) as f64;
    let mut samples = Vec::new();
    for column in heat {
        let rate = column.requests as f64 / column.keys.len() as f64 / seconds;
        samples.extend(column.keys.iter().filter_map(|key| Some((table_of_key(key)?, rate))));
    }
    samples.sort_by_key(|(table, _)| *table);
    let rates = samples.chunk_by(|a, b| a.0 == b.0).map(|all| TableRate {
        prefix: table_prefix(all[0].0),
        rate: all.iter().map(|(_, rate)| rate).sum(),
    });
    TablesReport { spans, rates: rates.collect() }
}
