//! Starts the runs of schedules that are due. Every node tries, and one succeeds (H1 of
//! `sql_schema::schedules`). A node writes nothing until a run is due.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::roles::{BOOTSTRAP_NAME, name_of_role};
use sql_exec::OrSql;
use sql_schema::jobs::{self, JobKey};
use sql_schema::schedules::{self, Schedule};
use sql_schema::store::roles_now;
use sql_values::error::SqlResult;
use txn::db::TxnOptions;

use super::PATROL;
use crate::session::SqlEngine;

/// The most runs that a node's scheduler has in progress.
const MAX_RUNS: usize = 8;
/// The pause before a schedule that was due is examined again.
const RECHECK: Duration = Duration::from_millis(500);
/// Nodes wake up to this late, which spreads the runs and avoids most conflicts.
const JITTER_MS: u64 = 100;
/// An open schema change on a TTL table delays other schedules by at most this.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// The job history is pruned after every so many runs of the cluster.
const PRUNE_EVERY: u32 = 32;

/// Runs the scheduler for the engine's lifetime.
pub(super) fn spawn(engine: &Arc<SqlEngine>) {
    let (weak, env) = (Arc::downgrade(engine), engine.env.clone());
    let task = async move {
        // One reference for each run in progress.
        let running = Arc::new(());
        let mut wait = Duration::MAX;
        loop {
            // A paced sleep shares the wakeup of other periodic work, but may be half as long again.
            if wait > PATROL * 3 / 2 {
                env.clock.pace(PATROL).await;
            } else {
                env.clock.sleep(wait + Duration::from_millis(1 + env.rng.below(JITTER_MS))).await;
            }
            let Some(engine) = weak.upgrade() else { return };
            wait = start_due(&engine, &running).await.unwrap_or(Duration::MAX);
        }
    };
    engine.env.tasks.spawn("scheduler", Box::pin(task));
}

/// Starts the due runs, oldest first. Returns the time until the next may be due.
async fn start_due(engine: &Arc<SqlEngine>, running: &Arc<()>) -> SqlResult<Duration> {
    let mut all = schedules::all(&mut engine.db.begin(TxnOptions::default())).await?;
    all.sort_by_key(|schedule| schedule.next_run);
    let mut wait = Duration::MAX;
    for schedule in all {
        let Some(due) = schedule.next_run else { continue };
        let now = engine.now();
        let distance = Duration::from_micros(due.abs_diff(now));
        if due > now {
            return Ok(wait.min(distance));
        }
        if Arc::strong_count(running) > MAX_RUNS {
            return Ok(RECHECK);
        }
        // Back off from a schedule whose previous run is slow or paused.
        wait = wait.min(distance.max(RECHECK));
        match claim(engine, &schedule).await {
            Ok(Some(key)) => {
                engine.env.tasks.spawn("job", Box::pin(run(engine.clone(), key, running.clone())));
                wait = RECHECK;
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, schedule = schedule.name, "run not started"),
        }
    }
    Ok(wait)
}

/// Creates a schedule's run. If the outcome is unknown, the job is adopted like any orphan.
async fn claim(engine: &SqlEngine, listed: &Schedule) -> SqlResult<Option<JobKey>> {
    let roles = roles_now(&engine.db).await?;
    let name = |role| name_of_role(roles.as_ref(), BOOTSTRAP_NAME, role).unwrap_or_default();
    let mut txn = engine.db.begin(TxnOptions::default());
    txn.set_lock_timeout(Some(LOCK_TIMEOUT));
    let Some(schedule) = schedules::get(&mut txn, listed.database, &listed.name).await? else {
        return Ok(None);
    };
    let job = schedules::start_run(&mut txn, schedule, engine.now(), name).await?;
    txn.commit().await.or_sql()?;
    Ok(job.map(|job| job.key()))
}

async fn run(engine: Arc<SqlEngine>, key: JobKey, _slot: Arc<()>) {
    super::run(&engine, key).await;
    if key.id.is_multiple_of(PRUNE_EVERY) {
        // Failure is harmless: a later run prunes again.
        let _ = jobs::forget_oldest(&engine.db).await;
    }
}
