//! The data of the pages that mirror SQL views. A role gets only rows that it may see in full.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use sql::session::overview::{list_jobs, list_schedules};

use super::Console;
use super::login::Viewer;
use crate::monitor::unix_seconds;

/// The most rows in a list.
const MAX_ROWS: usize = 1_000;
const JOBS_MAX_AGE: Duration = Duration::from_secs(1);
const SCHEDULES_MAX_AGE: Duration = Duration::from_secs(5);

pub(super) async fn statements(console: &Console, viewer: &Viewer) -> Value {
    let mut all = console.monitor.engine.monitor.statements().await;
    all.items.retain(|item| viewer.sees_activity_of(item.role));
    all.items.sort_by_key(|item| Reverse(item.total_micros));
    let rows = all.items.iter().take(MAX_ROWS).map(|item| {
        json!({
            // A JavaScript number cannot hold 64 bits.
            "id": item.query_id.to_string(),
            "user": item.user,
            "database": item.database,
            "query": item.query,
            "plan": item.plan,
            "planChanged": (item.plan_changed > 0).then_some(item.plan_changed),
            "calls": item.calls,
            "rows": item.rows,
            "retries": item.retries,
            "time": item.total_micros as f64 / 1e6,
            "max": item.max_micros as f64 / 1e6,
        })
    });
    json!({ "statements": Value::from_iter(rows), "total": all.items.len(), "missing": all.missing })
}

pub(super) async fn statement_history(console: &Console, viewer: &Viewer, query_id: i64) -> Value {
    let all = console.monitor.engine.monitor.statement_history(query_id).await;
    let shown = all.items.iter().filter(|item| viewer.sees_activity_of(item.role));
    let rows = shown.filter_map(|item| {
        let history = item.history.as_ref()?;
        let [minutes, hours] = [&history.minutes, &history.hours].map(|periods| {
            Value::from_iter(periods.iter().map(|period| {
                let mean = period.micros as f64 / 1e6 / period.calls as f64;
                json!({ "time": period.start, "calls": period.calls, "mean": mean })
            }))
        });
        let plans = history.plans.iter();
        let plans =
            plans.map(|it| json!({ "plan": it.outline, "first": it.first, "last": it.last }));
        Some(json!({
            "user": item.user,
            "database": item.database,
            "minutes": minutes,
            "hours": hours,
            "plans": Value::from_iter(plans),
        }))
    });
    json!({ "histories": Value::from_iter(rows), "missing": all.missing })
}

pub(super) async fn sessions(console: &Console, viewer: &Viewer) -> Value {
    let mut all = console.monitor.engine.monitor.sessions().await;
    all.items.retain(|item| viewer.sees_activity_of(item.role));
    let blockers: BTreeSet<i32> =
        all.items.iter().flat_map(|item| &item.blockers).copied().collect();
    all.items.sort_by_key(|item| {
        (!blockers.contains(&item.pid), item.awaited_lock.is_none(), item.state == "idle", item.pid)
    });
    let roles = match &console.logins {
        Some(logins) => logins.recent_roles().await,
        None => None,
    };
    let rows = all.items.iter().take(MAX_ROWS).map(|item| {
        // The role may have been renamed since the login.
        let role = roles.as_ref().and_then(|roles| roles.role(item.role));
        json!({
            "pid": item.pid,
            // Tells the session from a later one with its process ID.
            "key": item.connected.to_string(),
            "node": item.node,
            "user": role.map_or(&item.user, |role| &role.name),
            "database": item.database,
            "application": item.application,
            "client": item.client,
            "state": item.state,
            "connected": unix_seconds(item.connected),
            "since": unix_seconds(item.since),
            "transaction": item.transaction.map(unix_seconds),
            "query": item.query,
            "blockers": item.blockers,
            "waits": item.awaited_lock,
        })
    });
    json!({ "sessions": Value::from_iter(rows), "total": all.items.len(), "missing": all.missing })
}

pub(super) async fn jobs(console: &Console, viewer: &Viewer) -> Value {
    let monitor = &console.monitor;
    let db = console.monitor.node.db().clone();
    let read = Box::pin(async move { list_schedules(&db).await.map_err(|error| error.message) });
    let schedules = console.schedules.get(monitor.node.env(), SCHEDULES_MAX_AGE, read);
    let engine = monitor.engine.clone();
    let read = Box::pin(async move { list_jobs(&engine).await.map_err(|error| error.message) });
    let jobs = console.jobs.get(monitor.node.env(), JOBS_MAX_AGE, read);
    let (jobs, schedules) = tokio::join!(jobs, schedules);
    let problem = jobs.problem.or(schedules.problem);
    let jobs = jobs.value.map(|all| {
        let shown = all.iter().filter(|info| viewer.authority.has_role(info.job.role));
        Value::from_iter(shown.take(MAX_ROWS).map(|info| {
            json!({
                "id": info.job.id,
                "kind": info.kind(),
                "backup": info.job.is_backup(),
                "description": info.job.description,
                "user": info.job.user,
                "status": info.job.status().name(),
                "phase": info.phase(),
                "rows": info.measure.rows,
                "done": info.measure.done,
                "total": info.measure.total,
                "unit": info.measure.unit,
                "fraction": info.measure.fraction,
                "created": unix_seconds(info.job.created),
                "finished": info.job.has_ended().then(|| unix_seconds(info.job.modified)),
                "error": info.job.error().map(|error| error.message),
            })
        }))
    });
    let schedules = schedules.value.map(|all| {
        let shown = all.iter().filter(|schedule| viewer.authority.has_role(schedule.owner));
        Value::from_iter(shown.map(|schedule| {
            json!({
                "name": schedule.name,
                "cron": schedule.cron,
                "description": schedule.description,
                "next": schedule.next_run.map(unix_seconds),
                "status": schedule.last_status,
                "error": schedule.last_error,
            })
        }))
    });
    json!({ "jobs": jobs, "schedules": schedules, "problem": problem })
}

pub(super) fn settings(console: &Console) -> Value {
    let all = sql::cluster_settings::describe(console.monitor.node.db().settings());
    let rows = all.iter().map(|setting| {
        json!({
            "name": setting.name,
            "value": setting.value,
            "default": setting.default,
            "kind": setting.kind,
            "source": setting.source,
            "description": setting.description,
        })
    });
    json!({ "settings": Value::from_iter(rows) })
}

pub(super) async fn events(console: &Console) -> Value {
    let all = console.monitor.engine.events.recent().await;
    let rows = all.iter().take(MAX_ROWS).map(|event| {
        json!({
            "time": event.unix_ms as f64 / 1e3,
            "node": event.node,
            "kind": event.kind,
            "user": event.user,
            "message": event.message,
        })
    });
    json!({ "events": Value::from_iter(rows) })
}
