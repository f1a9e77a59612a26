//! The reports that a node gives to the consoles and debug bundles of all nodes.
//!
//! Builds may differ during an upgrade, so fields can be added but must keep their meaning.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv::range::descriptor::RangeDescriptor;
use kv::store::stats::{self, RangeHealth, RangeStats};
use prost::Message;
use serde_json::{Value, json};

use super::history::{HeatColumn, SAMPLE_SECONDS};
use super::{Monitor, metrics, table_usage};

/// Prometheus's text format.
const METRICS: &str = "metrics";
/// A JSON object with the node's current state.
pub(crate) const SUMMARY: &str = "console.summary";
/// A JSON array of points. The argument is a number of seconds, in decimal.
pub(crate) const SERIES: &str = "console.series";
/// A [`RangesReport`].
pub(crate) const RANGES: &str = "console.ranges";
/// A JSON array of the node's replicas, without their keys.
const REPLICAS: &str = "replicas";
/// A JSON object with the points that the node has copied from others, by node. The argument has
/// the `seconds` and `starts` of [`super::peer_history::PeerHistory::earlier`].
pub(crate) const PEER_SERIES: &str = "console.peer_series";
/// A [`table_usage::TablesReport`].
pub(crate) const TABLES: &str = "console.tables";
/// A JSON object with the seconds of a round trip to each node, or null.
pub(crate) const LATENCY: &str = "console.latency";
/// An empty answer, for [`LATENCY`].
const PING: &str = "console.ping";
/// [`LATENCY`] takes up to twice this long.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The columns of the heat map from which the tables' rates are estimated.
const RATE_COLUMNS: usize = 3;

/// The most ranges that the console lists.
pub(crate) const MAX_RANGES: usize = 1_000;

/// A node's part of the console's Ranges page.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RangesReport {
    /// The number of ranges that the node counts.
    #[prost(uint64, tag = "1")]
    pub(crate) total: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) ranges: Vec<RangeRow>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) heat: Vec<HeatColumn>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RangeRow {
    #[prost(message, required, tag = "1")]
    pub(crate) descriptor: RangeDescriptor,
    #[prost(string, tag = "2")]
    pub(crate) health: String,
    #[prost(uint64, optional, tag = "3")]
    pub(crate) leaseholder: Option<u64>,
    #[prost(uint64, tag = "4")]
    pub(crate) bytes: u64,
    /// Requests during the heat map's latest column.
    #[prost(uint64, tag = "5")]
    pub(crate) requests: u64,
}

/// Keeps the ranges that matter most: unavailable, then under-replicated, then busy ones.
pub(crate) fn keep_notable(ranges: &mut Vec<RangeRow>) {
    ranges.sort_by_key(|row| {
        let is = |health| row.health == health_name(health);
        let urgency =
            (is(RangeHealth::Unavailable), is(RangeHealth::UnderReplicated), row.requests);
        (Reverse(urgency), row.descriptor.range_id)
    });
    ranges.truncate(MAX_RANGES);
}

pub(super) fn register(monitor: &Arc<Monitor>) {
    for name in [METRICS, SUMMARY, SERIES, PEER_SERIES, RANGES, TABLES, REPLICAS, LATENCY, PING] {
        let weak = Arc::downgrade(monitor);
        monitor.node.db().reports().register(name, move |argument| {
            let monitor = weak.upgrade();
            Box::pin(async move {
                match monitor {
                    Some(monitor) => answer(&monitor, name, &argument).await,
                    None => Err("the node is stopping".to_owned()),
                }
            })
        });
    }
}

async fn answer(monitor: &Monitor, name: &str, argument: &[u8]) -> Result<Bytes, String> {
    let json: Value = match name {
        METRICS => return metrics::scrape(monitor).await.map(Bytes::from),
        RANGES => return Ok(ranges(monitor).encode_to_vec().into()),
        TABLES => {
            let ranges = monitor.ranges();
            let heat: Vec<HeatColumn> =
                monitor.history().heat.iter().rev().take(RATE_COLUMNS).cloned().collect();
            return Ok(table_usage::report(&ranges, &heat).encode_to_vec().into());
        }
        PEER_SERIES => {
            let wanted: Value = serde_json::from_slice(argument).unwrap_or_default();
            let seconds = wanted["seconds"].as_u64().ok_or("invalid period")?;
            monitor.peers().earlier(seconds, &wanted["starts"], monitor.unix_now())
        }
        PING => return Ok(Bytes::new()),
        LATENCY => round_trips(monitor).await,
        SUMMARY => summary(monitor).await,
        SERIES => {
            let seconds = serde_json::from_slice(argument).map_err(|_| "invalid period")?;
            monitor.history().series(seconds).into()
        }
        _ => stats::ranges(monitor.node.store()).iter().map(replica).collect(),
    };
    Ok(json.to_string().into())
}

async fn round_trips(monitor: &Monitor) -> Value {
    let reports = monitor.node.db().reports();
    let mut pings = Vec::new();
    for node in reports.nodes() {
        pings.push(async move {
            let mut shortest: Option<f64> = None;
            // The first call may have to open a link.
            for _ in 0..2 {
                let start = Instant::now();
                if reports.ask(node, PING, Bytes::new(), PING_TIMEOUT).await.is_err() {
                    break;
                }
                let seconds = start.elapsed().as_secs_f64();
                shortest = Some(shortest.map_or(seconds, |other| other.min(seconds)));
            }
            (node.0.to_string(), shortest)
        });
    }
    futures::future::join_all(pings).await.into_iter().collect()
}

async fn summary(monitor: &Monitor) -> Value {
    let disk = monitor.storage().await.and_then(|storage| storage.1);
    let totals = stats::totals(monitor.node.store());
    let ranges = monitor.range_counts();
    let certificates = monitor
        .certificates()
        .into_iter()
        .map(|one| json!({ "name": one.name, "expires": one.expires, "renewed": one.is_renewed }));
    let conflicts = monitor.engine.monitor.role_conflicts().into_iter();
    let conflicts =
        conflicts.map(|one| json!({ "role": one.role, "last": one.last, "remedy": one.remedy() }));
    let slots = sql::session::slot_statuses(&monitor.engine);
    let worst = slots.iter().max_by_key(|slot| (slot.state == "lost", slot.lag)).map(|slot| {
        let lag = slot.lag.as_secs_f64();
        let left = slot.retention_left.as_secs_f64();
        json!({ "name": slot.name, "state": slot.state, "lag": lag, "left": left, "total": slots.len() })
    });
    let latest = monitor.history().series(3 * SAMPLE_SECONDS).pop();
    let load = monitor.history().load();
    let hottest = monitor.history().hottest();
    let clock = &monitor.node.env().clock;
    json!({
        "started": monitor.started,
        "trouble": monitor.not_ready(),
        "draining": totals.is_draining,
        "replicas": totals.replicas,
        "leases": totals.leases,
        "bytes": totals.bytes,
        "ranges": ranges.all,
        "clusterRanges": ranges.in_cluster,
        "unavailable": ranges.unavailable,
        "underReplicated": ranges.under_replicated,
        "disk": disk.map(|disk| json!({ "free": disk.free, "total": disk.total })),
        "full": totals.is_full,
        "damaged": stats::damaged_replicas(monitor.node.store()),
        "slow": totals.slow,
        "clockOffset": clock.largest_offset().as_secs_f64(),
        "maxOffset": clock.max_offset().as_secs_f64(),
        "certificates": Value::from_iter(certificates),
        "conflicts": Value::from_iter(conflicts),
        "worstSlot": worst,
        "latest": latest,
        "load": load,
        "hottest": hottest.map(|(range, share)| json!({ "range": range.0, "share": share })),
    })
}

fn ranges(monitor: &Monitor) -> RangesReport {
    let all = monitor.ranges();
    let history = monitor.history();
    let row = |range: &RangeStats| RangeRow {
        descriptor: (*range.descriptor).clone(),
        health: health_name(range.health).to_owned(),
        leaseholder: range.leaseholder.map(|node| node.0),
        bytes: range.bytes,
        requests: history.requests(range.descriptor.id()),
    };
    let mut ranges: Vec<RangeRow> =
        all.iter().filter(|range| range.is_counted_here).map(row).collect();
    let total = ranges.len() as u64;
    keep_notable(&mut ranges);
    RangesReport { total, ranges, heat: history.heat.iter().cloned().collect() }
}

fn replica(range: &RangeStats) -> Value {
    let descriptor = &range.descriptor;
    json!({
        "range": descriptor.range_id,
        "generation": descriptor.generation,
        "replicas": Value::from_iter(descriptor.replicas.iter().map(|one| one.node().0)),
        "voters": Value::from_iter(descriptor.voters().map(|one| one.node().0)),
        "leader": range.leader.map(|node| node.0),
        "leaseholder": range.leaseholder.map(|node| node.0),
        "applied_index": range.applied_index,
        "bytes": range.bytes,
        "health": health_name(range.health),
    })
}

fn health_name(health: RangeHealth) -> &'static str {
    match health {
        RangeHealth::Unavailable => "unavailable",
        RangeHealth::UnderReplicated => "under-replicated",
        RangeHealth::Healthy => "healthy",
    }
}
