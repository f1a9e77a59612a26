//! Starts the runs of schedules that are due. Every node tries, and one succeeds (SCHEDULES-1). A
//! node writes nothing until a run is due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::roles::{BOOTSTRAP_NAME, Roles, name_of_role};
use sql_catalog_store::schedules::{self, Schedule};
use sql_catalog_store::store::roles_now;
use sql_records::jobs::{self, JobKey};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::TxnOptions;

use super::PATROL;
use super::slots::{Share, Slot, Slots};
use crate::session::SqlEngine;

/// The pause before a schedule that was due is examined again.
const RECHECK: Duration = Duration::from_millis(500);
/// Nodes wake up to this late, which spreads the runs and avoids most conflicts.
const JITTER_MS: u64 = 100;
/// An open schema change on a TTL table delays other schedules by at most this.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// The job history is pruned after every so many runs of the cluster.
const PRUNE_EVERY: u32 = 32;

/// The due TTL schedules that found no slot, by database and table. Remembering their shares saves
/// reading their tables' owners at every check.
type Deferred = BTreeMap<(u32, u32), Share>;

/// The result of an attempt to start a run.
enum Start {
    Started(JobKey, Slot),
    NoRoom(Share),
    NotDue,
}

/// Runs the scheduler for the engine's lifetime.
pub(super) fn spawn(engine: &Arc<SqlEngine>, slots: Slots) {
    let weak = Arc::downgrade(engine);
    let env = engine.env.clone();
    let task = async move {
        let mut deferred = Deferred::new();
        let mut wait = Duration::MAX;
        let mut period = PATROL;
        loop {
            // A paced sleep shares the wakeup of other periodic work, but may be half as long again.
            let is_patrol = wait > period * 3 / 2;
            if is_patrol {
                env.clock.pace(period).await;
            } else {
                env.clock.sleep(wait + Duration::from_millis(1 + env.rng.below(JITTER_MS))).await;
            }
            let Some(engine) = weak.upgrade() else { return };
            period = engine.db.reports().patrol_period(PATROL);
            let mut surveyed = None;
            if is_patrol {
                // The patrol for orphaned jobs shares this request.
                engine.leases.survey().refresh().await;
                surveyed = schedules::surveyed(engine.leases.survey());
            }
            let started = start_due(&engine, &slots, surveyed, &mut deferred).await;
            wait = started.unwrap_or(Duration::MAX);
        }
    };
    engine.env.tasks.spawn("scheduler", Box::pin(task));
}

/// Starts the due runs, oldest first. Returns the time until the next may be due.
async fn start_due(
    engine: &Arc<SqlEngine>,
    slots: &Slots,
    surveyed: Option<Vec<Schedule>>,
    deferred: &mut Deferred,
) -> SqlResult<Duration> {
    let mut all = match surveyed {
        Some(all) => all,
        None => schedules::all(&mut engine.db.begin(TxnOptions::default())).await?,
    };
    all.sort_by_key(|schedule| schedule.next_run);
    let earlier = std::mem::take(deferred);
    let mut known_roles = None;
    let mut wait = Duration::MAX;
    for schedule in all {
        let Some(due) = schedule.next_run else { continue };
        let now = engine.now();
        let distance = Duration::from_micros(due.abs_diff(now));
        if due > now {
            return Ok(wait.min(distance));
        }
        // Back off from a schedule whose previous run is slow or paused.
        wait = wait.min(distance.max(RECHECK));
        let roles = match &known_roles {
            Some(roles) => roles,
            None => known_roles.insert(roles_now(&engine.db).await?.unwrap_or_default()),
        };
        let table = schedule.ttl_table.map(|table| (schedule.database, table));
        let share = match table {
            Some(table) => earlier.get(&table).copied(),
            None => Some(Share::of(roles, schedule.owner, false, &schedule.description)),
        };
        let tried = match share.filter(|share| slots.take(*share).is_none()) {
            Some(full) => Ok(Start::NoRoom(full)),
            None => try_start(engine, slots, roles, &schedule).await,
        };
        match tried {
            Ok(Start::Started(key, slot)) => {
                engine.env.tasks.spawn("job", Box::pin(run(engine.clone(), key, slot)));
                wait = RECHECK;
            }
            Ok(Start::NoRoom(share)) => {
                deferred.extend(table.map(|table| (table, share)));
                wait = RECHECK;
            }
            Ok(Start::NotDue) => {}
            Err(error) => tracing::debug!(%error, schedule = schedule.name, "run not started"),
        }
    }
    Ok(wait)
}

/// Creates a schedule's run. If the outcome is unknown, the job is adopted like any orphan.
async fn try_start(
    engine: &SqlEngine,
    slots: &Slots,
    roles: &Roles,
    listed: &Schedule,
) -> SqlResult<Start> {
    let name = |role| name_of_role(Some(roles), BOOTSTRAP_NAME, role).unwrap_or_default();
    let mut txn = engine.db.begin(TxnOptions::waiting_at_most(Some(LOCK_TIMEOUT)));
    let Some(mut schedule) = schedules::get(&mut txn, listed.database, &listed.name).await? else {
        return Ok(Start::NotDue);
    };
    schedules::resolve(&mut txn, &mut schedule).await?;
    let share =
        Share::of(roles, schedule.owner, schedule.ttl_table.is_some(), &schedule.description);
    let Some(slot) = slots.take(share) else { return Ok(Start::NoRoom(share)) };
    let job = schedules::start_run(&mut txn, schedule, engine.now(), name).await?;
    txn.commit().await.or_sql()?;
    Ok(job.map_or(Start::NotDue, |job| Start::Started(job.key(), slot)))
}

/// Adopts the orphans that are runs of schedules, as far as their shares have room. Returns the
/// other orphans.
pub(super) async fn adopt_runs(
    engine: &Arc<SqlEngine>,
    slots: &Slots,
    orphans: Vec<JobKey>,
) -> SqlResult<Vec<JobKey>> {
    // Runs belong to no table.
    let (candidates, mut others): (Vec<_>, Vec<_>) =
        orphans.into_iter().partition(|key| key.table.0 == 0);
    if candidates.is_empty() {
        return Ok(others);
    }
    let roles = roles_now(&engine.db).await?.unwrap_or_default();
    for key in candidates {
        let Some(job) = jobs::read(&engine.db, key).await.or_sql()? else { continue };
        let Some(jobs::Task::Scheduled(scheduled)) = job.task else {
            others.push(key);
            continue;
        };
        let statement = job.description.strip_prefix(&format!("{}: ", scheduled.schedule));
        let is_ttl = scheduled.ttl_table.is_some();
        let share = Share::of(&roles, job.role, is_ttl, statement.unwrap_or_default());
        if let Some(slot) = slots.take(share) {
            engine.env.tasks.spawn("job", Box::pin(run(engine.clone(), key, slot)));
        }
    }
    Ok(others)
}

async fn run(engine: Arc<SqlEngine>, key: JobKey, _slot: Slot) {
    super::run(&engine, key).await;
    if key.id.is_multiple_of(PRUNE_EVERY) {
        // Failure is harmless: a later run prunes again.
        let _ = jobs::forget_oldest(&engine.db).await;
    }
}
