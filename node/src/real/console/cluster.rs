//! The data of the Overview, Nodes and Ranges pages, gathered from all reachable nodes.

use std::time::Duration;

use bytes::Bytes;
use kv::ids::NodeId;
use kv::range::nodes::MembershipStatus;
use kv::report::ReportError;
use kv::store::stats;
use prost::Message;
use serde_json::{Value, json};
use sql::session::overview::{JobInfo, KeyNames};

use super::{Console, heat_map};
use crate::real::monitor::cached::Reading;
use crate::real::monitor::history::HEAT_SECONDS;
use crate::real::monitor::reports::{LATENCY, RANGES, RangesReport, SERIES, SUMMARY, keep_notable};
use crate::real::monitor::unix_seconds;

/// A page omits a node that takes longer to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const JOBS_MAX_AGE: Duration = Duration::from_secs(5);
const NAMES_MAX_AGE: Duration = Duration::from_secs(15);
/// The most tables that are named for one range.
const TABLES_PER_RANGE: usize = 4;

async fn gather(
    console: &Console,
    name: &str,
    argument: Bytes,
) -> Vec<(NodeId, Result<Bytes, ReportError>)> {
    console.monitor.node.db().reports().ask_all(name, argument, ANSWER_TIMEOUT).await
}

fn parse(answer: &Result<Bytes, ReportError>) -> Option<Value> {
    serde_json::from_slice(answer.as_ref().ok()?).ok()
}

async fn names(console: &Console) -> Reading<KeyNames> {
    let (db, env) = (console.monitor.node.db().clone(), console.monitor.node.env());
    let read = Box::pin(async move { KeyNames::load(&db).await.map_err(|error| error.message) });
    console.names.get(env, NAMES_MAX_AGE, read).await
}

pub(super) async fn overview(console: &Console) -> Value {
    let (answers, backups) = tokio::join!(gather(console, SUMMARY, Bytes::new()), backups(console));
    let store = console.monitor.node.store();
    let (known, up) = (store.nodes(), stats::reachable(store));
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
async fn backups(console: &Console) -> Value {
    let (jobs, names) = tokio::join!(console.monitor.jobs(JOBS_MAX_AGE), names(console));
    let (Some(jobs), Some(names)) = (jobs.value, names.value) else { return Value::Null };
    let ended: Vec<&JobInfo> =
        jobs.iter().filter(|info| info.kind == "BACKUP" && info.job.has_ended()).collect();
    let databases = names.databases().into_iter().map(|name| {
        let last = ended.iter().find(|info| info.backs_up(name));
        json!({ "name": name, "last": last.map(|info| unix_seconds(info.job.modified)) })
    });
    let failed = ended.first().is_some_and(|info| info.job.status().name() == "failed");
    json!({ "databases": Value::from_iter(databases), "failed": failed })
}

pub(super) async fn series(console: &Console, seconds: u64) -> Value {
    let answers = gather(console, SERIES, seconds.to_string().into()).await;
    let nodes = answers.iter().map(|(id, answer)| json!({ "id": id.0, "points": parse(answer) }));
    json!({ "nodes": Value::from_iter(nodes) })
}

pub(super) async fn latency(console: &Console) -> Value {
    let answers = gather(console, LATENCY, Bytes::new()).await;
    let nodes = answers.iter().map(|(id, answer)| json!({ "id": id.0, "to": parse(answer) }));
    json!({ "nodes": Value::from_iter(nodes) })
}

pub(super) async fn ranges(console: &Console) -> Value {
    let (answers, names) = tokio::join!(gather(console, RANGES, Bytes::new()), names(console));
    let (problem, names) = (names.problem, names.value.unwrap_or_default());
    let (mut all, mut missing) = (RangesReport::default(), Vec::new());
    for (id, answer) in answers {
        let Some(report) = answer.ok().and_then(|bytes| RangesReport::decode(bytes).ok()) else {
            missing.push(id.0);
            continue;
        };
        all.total += report.total;
        all.ranges.extend(report.ranges);
        all.heat.extend(report.heat);
    }
    keep_notable(&mut all.ranges);
    let ranges = all.ranges.iter().map(|row| {
        let range = &row.descriptor;
        let mut tables = names.tables_in(&range.start, &range.end, TABLES_PER_RANGE + 1);
        if tables.is_empty() {
            tables.push(names.table(&range.start));
        } else if let Some(more) = tables.get_mut(TABLES_PER_RANGE) {
            *more = "…".to_owned();
        }
        json!({
            "id": range.range_id,
            "tables": tables,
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
