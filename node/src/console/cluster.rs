//! The data of the Overview, Nodes, Latency and Ranges pages, gathered from all reachable nodes.

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;
use kv::ids::NodeId;
use kv::range::nodes::MembershipStatus;
use kv::report::ReportError;
use kv::store::stats;
use prost::Message;
use serde_json::{Value, json};
use sql::session::overview::KeyNames;

use super::login::Viewer;
use super::{Console, heat_map};
use crate::monitor::cached::Reading;
use crate::monitor::history::HEAT_SECONDS;
use crate::monitor::reports::{
    LATENCY, PEER_SERIES, PING_TIMEOUT, RANGES, RangesReport, SERIES, SUMMARY, keep_notable,
};
use crate::monitor::unix_seconds;

/// A page omits a node that takes longer to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const JOBS_MAX_AGE: Duration = Duration::from_secs(5);
pub(super) const NAMES_MAX_AGE: Duration = Duration::from_secs(15);
/// The most tables that are named for one range.
const TABLES_PER_RANGE: usize = 4;
/// The shortest series that includes the copies of other nodes, in seconds.
const COPIES_FROM_SECONDS: u64 = 60;
/// The most nodes that measure their round trips for the Latency page.
const MAX_PROBES: usize = 8;

type Answers = Vec<(NodeId, Result<Bytes, ReportError>)>;

async fn ask_each(
    console: &Console,
    nodes: &[NodeId],
    name: &str,
    argument: Bytes,
    timeout: Duration,
) -> Answers {
    let reports = console.monitor.node.db().reports();
    let mut calls = Vec::new();
    for node in nodes {
        calls.push(reports.ask(*node, name, argument.clone(), timeout));
    }
    let answers = futures::future::join_all(calls).await;
    nodes.iter().copied().zip(answers).collect()
}

/// Asks one node, or all.
pub(super) async fn gather(
    console: &Console,
    only: Option<NodeId>,
    name: &str,
    argument: Bytes,
) -> Answers {
    let nodes = only.map_or_else(|| console.monitor.node.db().reports().nodes(), |node| vec![node]);
    ask_each(console, &nodes, name, argument, ANSWER_TIMEOUT).await
}

fn parse(answer: &Result<Bytes, ReportError>) -> Option<Value> {
    serde_json::from_slice(answer.as_ref().ok()?).ok()
}

async fn names(console: &Console) -> Reading<KeyNames> {
    let db = console.monitor.node.db().clone();
    let env = console.monitor.node.env();
    let read = Box::pin(async move { KeyNames::load(&db).await.map_err(|error| error.message) });
    console.names.get(env, NAMES_MAX_AGE, read).await
}

pub(super) async fn overview(console: &Console, viewer: &Viewer) -> Value {
    let (answers, backups) =
        tokio::join!(gather(console, None, SUMMARY, Bytes::new()), backups(console, viewer));
    let store = console.monitor.node.store();
    let known = store.nodes();
    let up = stats::reachable(store);
    let nodes = answers.iter().map(|(id, answer)| {
        let node = known.get(*id).cloned().unwrap_or_default();
        json!({
            "id": id.0,
            "address": node.address,
            "locality": node.locality,
            "build": node.build,
            "leaving": node.membership_status() == MembershipStatus::Leaving,
            "reachable": answer.is_ok() || up.contains(id),
            "error": answer.as_ref().err().map(ToString::to_string),
            "summary": parse(answer),
        })
    });
    json!({ "nodes": Value::from_iter(nodes), "backups": backups })
}

/// Returns the last backup of each database that has tables, or null if that is unknown.
async fn backups(console: &Console, viewer: &Viewer) -> Value {
    let (history, names) = tokio::join!(console.monitor.jobs(JOBS_MAX_AGE), names(console));
    let (Some(history), Some(names)) = (history.value, names.value) else { return Value::Null };
    let databases = names.databases().into_iter().map(|name| {
        let last = history.last_backup_of(name).map(|job| unix_seconds(job.modified));
        json!({ "name": name, "last": last })
    });
    let failed = history.failed_backup.as_ref().map(|job| {
        let error = job.error().filter(|_| viewer.authority.has_role(job.role));
        json!({ "job": job.id, "error": error.map(|error| error.message) })
    });
    json!({ "databases": Value::from_iter(databases), "failed": failed })
}

/// Returns the points of the last `seconds`, of one node or of all.
pub(super) async fn series(console: &Console, seconds: u64, only: Option<NodeId>) -> Value {
    let answers = gather(console, only, SERIES, seconds.to_string().into()).await;
    let as_points = |json: Value| if let Value::Array(points) = json { points } else { Vec::new() };
    let mut all: Vec<(NodeId, Vec<Value>)> = answers
        .iter()
        .map(|(id, answer)| (*id, parse(answer).map(as_points).unwrap_or_default()))
        .collect();
    // Other nodes have copies of what a node lost when it stopped. A page that only adds its latest
    // points needs none.
    let now = console.monitor.unix_now();
    let starts = all.iter().filter_map(|(id, points)| {
        let start = points.first().map_or(now, time_of);
        (start.saturating_add(seconds) > now + seconds / 10).then(|| (id.0.to_string(), start))
    });
    let starts: Value = starts.collect();
    if seconds >= COPIES_FROM_SECONDS && starts != json!({}) {
        let argument = json!({ "seconds": seconds, "starts": starts }).to_string();
        let up = Vec::from_iter(stats::reachable(console.monitor.node.store()));
        let copies = ask_each(console, &up, PEER_SERIES, argument.into(), ANSWER_TIMEOUT).await;
        for mut copy in copies.iter().filter_map(|(_, answer)| parse(answer)) {
            for (id, points) in &mut all {
                let earlier = copy.get_mut(id.0.to_string()).map(Value::take);
                points.extend(earlier.map(as_points).unwrap_or_default());
            }
        }
        for (_, points) in &mut all {
            points.sort_by_key(time_of);
            points.dedup_by_key(|point| time_of(point));
        }
    }
    let nodes = all.into_iter().map(|(id, points)| json!({ "id": id.0, "points": points }));
    json!({ "nodes": Value::from_iter(nodes) })
}

fn time_of(point: &Value) -> u64 {
    point["time"].as_f64().unwrap_or_default() as u64
}

/// Returns the round trips to all nodes, from one node or from a sample. All pairs of a large
/// cluster would be too many to measure and to read.
pub(super) async fn latency(console: &Console, only: Option<NodeId>) -> Value {
    let store = console.monitor.node.store();
    let known = store.nodes();
    let up = stats::reachable(store);
    let locality = |id: NodeId| known.get(id).map(|node| node.locality.clone()).unwrap_or_default();
    let mut all: Vec<(String, NodeId)> = Vec::new();
    all.extend(
        console.monitor.node.db().reports().nodes().into_iter().map(|id| (locality(id), id)),
    );
    all.sort();
    let live: Vec<_> = all.iter().filter(|(_, id)| up.contains(id)).cloned().collect();
    let probes = only.map_or_else(|| sample(&live), |node| vec![node]);
    let timeout = 2 * PING_TIMEOUT + ANSWER_TIMEOUT;
    let answers = ask_each(console, &probes, LATENCY, Bytes::new(), timeout).await;
    let probes = answers.iter().map(|(id, answer)| json!({ "id": id.0, "to": parse(answer) }));
    let nodes = all.iter().map(|(locality, id)| json!({ "id": id.0, "locality": locality }));
    json!({ "nodes": Value::from_iter(nodes), "probes": Value::from_iter(probes) })
}

/// Picks up to [`MAX_PROBES`] nodes, from each locality in turn. `nodes` is sorted.
fn sample(nodes: &[(String, NodeId)]) -> Vec<NodeId> {
    let localities = nodes.chunk_by(|a, b| a.0 == b.0);
    let mut turns: Vec<_> = localities.flat_map(|all| all.iter().enumerate()).collect();
    turns.sort();
    turns.truncate(MAX_PROBES);
    turns.sort_by_key(|(_, node)| *node);
    turns.into_iter().map(|(_, (_, id))| *id).collect()
}

/// Lists the ranges and requests of one node or of all. A range names first those of its tables that
/// contain `filter`, which is in lower case.
pub(super) async fn ranges(console: &Console, only: Option<NodeId>, filter: &str) -> Value {
    let (answers, names) =
        tokio::join!(gather(console, only, RANGES, Bytes::new()), names(console));
    let problem = names.problem;
    let names = names.value.unwrap_or_default();
    let mut all = RangesReport::default();
    let mut missing = Vec::new();
    for (id, answer) in answers {
        let Some(report) = answer.ok().and_then(|bytes| RangesReport::decode(bytes).ok()) else {
            missing.push(id.0);
            continue;
        };
        all.total += report.total;
        all.ranges.extend(report.ranges);
        all.heat.extend(report.heat);
    }
    // Two nodes report a range while they disagree about its leader.
    let reported = all.ranges.len();
    all.ranges.sort_by_key(|row| (row.descriptor.range_id, Reverse(row.descriptor.generation)));
    all.ranges.dedup_by_key(|row| row.descriptor.range_id);
    all.total -= (reported - all.ranges.len()) as u64;
    keep_notable(&mut all.ranges);
    let ranges = all.ranges.iter().map(|row| {
        let range = &row.descriptor;
        let mut tables = names.tables_in(&range.start, &range.end);
        if tables.is_empty() {
            tables.push(names.table(&range.start));
        }
        tables.sort_by_cached_key(|name| !name.to_lowercase().contains(filter));
        let more = tables.len().saturating_sub(TABLES_PER_RANGE);
        tables.truncate(TABLES_PER_RANGE);
        json!({
            "id": range.range_id,
            "tables": tables,
            "moreTables": more,
            "start": names.position(&range.start),
            "health": row.health,
            "leaseholder": row.leaseholder,
            "replicas": Value::from_iter(range.replicas.iter().map(|replica| replica.node().0)),
            "bytes": row.bytes,
            "rate": row.requests as f64 / HEAT_SECONDS as f64,
        })
    });
    json!({
        "total": all.total,
        "ranges": Value::from_iter(ranges),
        "heat": heat_map::build(&all.heat, &names),
        "missing": missing,
        "problem": problem,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_nodes_measure_latency_and_every_locality_has_one() {
        let locality = |id| if id <= 98 { "a" } else { "b" }.to_owned();
        let nodes: Vec<_> = (1..=100).map(|id| (locality(id), NodeId(id))).collect();
        assert_eq!(sample(&nodes), [1, 2, 3, 4, 5, 6, 99, 100].map(NodeId));
        assert_eq!(sample(&nodes[..3]), [1, 2, 3].map(NodeId));
    }
}
