//! Job runners (`sql_records::jobs`): internal sessions that run a job one transaction at a time.
//!
//! The statement that creates a job runs it, or waits for it if another runner takes over. Every
//! node periodically adopts jobs whose runners died and resumes from their checkpoints.
//!
//! - JOB-1. A step is retried with fewer rows after a transient error (conflict, lock, unavailable
//!   node). Any other error fails the job.
//! - JOB-2. Cancelling the statement or disconnecting cancels the job. If the node cannot record
//!   that, the job continues.
//! - JOB-3. A step that keeps losing deadlocks while a session with advisory locks awaits the job
//!   makes the other party lose. Retrying cannot break a cycle through those locks (JOBS-5).

mod distribution;
mod distribution_placement;
mod help;
mod restored_keys;
pub(super) mod scheduled;
mod scheduler;
mod slots;
mod statements;
mod upgrade;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog_store::databases;
use sql_ddl::Rebuild;
use sql_records::jobs::{self, Job, JobKey, Progress, Status};
use sql_records::survey::Work;
use sql_rows::OrSql;
use sql_settings::settings::MAINTENANCE_PATH;
use sql_statement::sinks::Collected;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{StatementOptions, Txn, TxnError, TxnHandle, TxnOptions, WaitLink};

use super::retry::is_transient;
use super::{Login, Session, SqlEngine, replication};

/// Maximum rows per step. A backfill locks them for the whole step.
const BATCH_ROWS: usize = 500;
/// Retry delay, and polling interval for another runner's job.
const AGAIN: Duration = Duration::from_millis(100);
/// Consecutive failures after which a runner abandons the job to another.
const MAX_FAILURES: u32 = 1_000;
/// Deadlocks after which a step prevails (JOB-3).
const MAX_DEADLOCKS: u32 = 2;
/// Maximum attempts to record a cancellation.
const MAX_TRIES: u32 = 100;
/// Interval between scans for orphaned jobs.
const PATROL: Duration = Duration::from_secs(5);
/// Maximum adopted jobs running on a node, apart from the runs of schedules.
const MAX_ADOPTED: usize = 4;

/// Adopts orphaned jobs for the engine's lifetime, and helps with those of other nodes. Starts the
/// scheduler and the migration of the catalog.
pub fn resume_jobs(engine: &Arc<SqlEngine>) {
    upgrade::spawn(engine);
    help::register(engine);
    replication::show_defaults(engine);
    let slots = slots::Slots::default();
    scheduler::spawn(engine, slots.clone());
    let known = Arc::downgrade(engine);
    let env = engine.env.clone();
    let patrol = async move {
        // One reference for each job that is run.
        let running = Arc::new(());
        let mut period = PATROL;
        loop {
            env.clock.pace(period).await;
            let Some(engine) = known.upgrade() else { return };
            period = engine.db.reports().patrol_period(PATROL);
            let survey = engine.leases.survey();
            survey.refresh().await;
            // The next scan retries on failure.
            if survey.may_have(Work::Staging) {
                let _ = sql_catalog_store::staging::sweep(&engine.leases).await;
            }
            Box::pin(replication::patrol(&engine)).await;
            if !survey.may_have(Work::Jobs) {
                continue;
            }
            let room = (MAX_ADOPTED + 1).saturating_sub(Arc::strong_count(&running));
            let orphans = jobs::orphans(&engine.db).await.unwrap_or_default();
            let others = scheduler::adopt_runs(&engine, &slots, orphans);
            let mut orphans = Box::pin(others).await.unwrap_or_default();
            if orphans.len() > room {
                // Jobs that need another node's directory must not starve the rest.
                let first = env.rng.below(orphans.len() as u64);
                orphans.rotate_left(first as usize);
            }
            for key in orphans.into_iter().take(room) {
                let engine = engine.clone();
                let counted = running.clone();
                let task = async move {
                    run(&engine, key).await;
                    drop(counted);
                };
                env.tasks.spawn("job", Box::pin(task));
            }
        }
    };
    engine.env.tasks.spawn("jobs", Box::pin(patrol));
}

/// A job to run once its transaction commits.
pub(super) struct PendingJob {
    engine: Arc<SqlEngine>,
    key: JobKey,
    /// A statement waits for the job, so dropping this cancels it (JOB-2).
    is_awaited: bool,
}

impl PendingJob {
    /// Takes the jobs of a transaction that is about to commit.
    pub(super) fn all(engine: &Arc<SqlEngine>, jobs: &mut Vec<(JobKey, bool)>) -> Vec<PendingJob> {
        jobs.drain(..)
            .map(|(key, is_awaited)| PendingJob { engine: engine.clone(), key, is_awaited })
            .collect()
    }

    /// Starts the job and, if the session with the ID `connection` awaits it, returns its outcome.
    pub(super) async fn committed(mut self, connection: i32) -> SqlResult<()> {
        let engine = self.engine.clone();
        let key = self.key;
        if !self.is_awaited {
            self.engine.env.tasks.spawn("job", Box::pin(async move { run(&engine, key).await }));
            return Ok(());
        }
        loop {
            run_for(&engine, key, connection).await;
            let outcome = match jobs::read(&engine.db, key).await {
                Ok(Some(job)) if job.has_ended() => job.error().map_or(Ok(()), Err),
                Ok(None) => {
                    let text = "job outcome unknown: its record has been deleted";
                    Err(SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, text))
                }
                Ok(Some(_)) | Err(_) => {
                    engine.env.clock.sleep(AGAIN).await;
                    continue;
                }
            };
            self.is_awaited = false;
            return outcome;
        }
    }
}

impl Drop for PendingJob {
    fn drop(&mut self) {
        if !self.is_awaited {
            return;
        }
        let engine = self.engine.clone();
        let key = self.key;
        let task = async move {
            for _ in 0..MAX_TRIES {
                if cancel(&engine, key).await.is_ok() {
                    return run(&engine, key).await;
                }
                engine.env.clock.sleep(AGAIN).await;
            }
        };
        self.engine.env.tasks.spawn("job", Box::pin(task));
    }
}

/// Cancels the job of an abandoned statement.
async fn cancel(engine: &SqlEngine, key: JobKey) -> Result<(), TxnError> {
    let mut txn = engine.db.begin(TxnOptions::default());
    let Some(mut job) = jobs::lock(&mut txn, key).await? else { return Ok(()) };
    if job.status() != Status::Reverting {
        job.cancel();
    }
    (job.runner, job.awaited_by, job.modified) = (None, None, engine.now());
    jobs::put(&mut txn, &job)?;
    txn.commit().await.map(|_| ())
}

/// Adopts an orphaned job and runs it until it ends or this runner is replaced.
fn run(engine: &Arc<SqlEngine>, key: JobKey) -> futures::future::BoxFuture<'_, ()> {
    run_for(engine, key, 0)
}

/// Like [`run`]. The job's lock waits are listed as those of the session with the ID `connection`.
fn run_for(
    engine: &Arc<SqlEngine>,
    key: JobKey,
    connection: i32,
) -> futures::future::BoxFuture<'_, ()> {
    // Boxed because of recursion: steps commit through a session, which may run jobs.
    Box::pin(async move {
        if key.table.0 == 0 && !sql_backup::job::can_run_here(engine, key).await {
            return;
        }
        let id = engine.env.rng.next_u64();
        let Ok(Some((job, claim))) = jobs::adopt(engine.leases.claims(), key, id).await else {
            return;
        };
        let payer = sql_values::loaded::Holder::default().scope(super::payer_of(job.role));
        let steps = pin!(async {
            if matches!(job.task, Some(jobs::Task::Scheduled(_))) {
                Box::pin(scheduled::run(engine, key, id)).await;
                return Ok(());
            }
            let step: Option<statements::Step> = match job.task {
                Some(jobs::Task::RestoredKeys(_)) => {
                    Some(|engine, job| Box::pin(restored_keys::step(engine, job)))
                }
                Some(jobs::Task::Distribute(())) => {
                    Some(|engine, job| Box::pin(distribution::step(engine, job)))
                }
                _ => None,
            };
            if let Some(step) = step {
                Box::pin(statements::run(engine, key, id, step)).await;
                return Ok(());
            }
            log_event(engine, &job);
            match Runner::new(engine, job, id).await {
                Ok(Some(mut runner)) => {
                    runner.connection = connection;
                    runner.take_steps().await;
                }
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, ?key, "failed to start job runner"),
            }
            Ok::<(), SqlError>(())
        });
        futures::future::select(pin!(payer.charge(steps)), claim.heartbeats()).await;
    })
}

/// Records a job's status in the event log.
fn log_event(engine: &SqlEngine, job: &Job) {
    engine.events.record("job", &job.user, &job.event());
}

/// Stores the job if its runner still owns it (JOBS-2).
async fn record(txn: &mut TxnHandle, job: &Job, now: i64) -> SqlResult<()> {
    if jobs::lock(txn, job.key()).await.or_sql()?.is_none_or(|found| found.runner != job.runner) {
        return Err(SqlError::new(
            SqlState::SERIALIZATION_FAILURE,
            "runner no longer owns the job",
        ));
    }
    jobs::put(txn, &Job { modified: now, ..job.clone() }).or_sql()
}

/// Runs `record` in its own transaction.
async fn record_alone(engine: &SqlEngine, job: &Job) -> SqlResult<()> {
    let mut txn = engine.db.begin(TxnOptions::default());
    if job.awaited_by.is_some() {
        // It holds no lock while it waits, so any cycle passes through the awaiting session
        // (JOB-3).
        txn.link_waits(WaitLink::Session(job.awaited_by.clone()));
        txn.link_waits(WaitLink::Prevailing);
    }
    record(&mut txn, job, engine.now()).await?;
    txn.commit().await.map(|_| ()).or_sql()
}

/// Returns the job's fixed validation timestamp (BACKFILL-4) once the local clock reaches it. The
/// statement's commit or another runner's choice may be ahead of that clock.
async fn time_of_validation(engine: &SqlEngine, job: &Job) -> SqlResult<Timestamp> {
    let as_of = match job.progress.as_of {
        Some(chosen) => Timestamp::from_raw(chosen),
        None => {
            let mut txn = engine.db.begin(TxnOptions::default());
            jobs::read_in(&mut txn, job.key()).await.or_sql()?;
            txn.read_ts()
        }
    };
    engine.env.clock.reach(as_of).await;
    Ok(as_of)
}

struct Runner {
    session: Session,
    key: JobKey,
    id: u64,
    /// The ID of the session whose statement runs the job, or zero.
    connection: i32,
    /// Size of the next batch.
    batch_rows: usize,
    /// The deadlocks since the last successful step.
    deadlocks: u32,
    /// A transaction that protects the validation timestamp from GC between steps.
    keeps: Option<Txn>,
    rebuild: Rebuild,
}

impl Runner {
    /// Creates a runner. If the database was dropped, fails the job and returns `None`.
    async fn new(engine: &Arc<SqlEngine>, mut job: Job, id: u64) -> SqlResult<Option<Runner>> {
        let all = databases::all(&mut engine.db.begin(TxnOptions::default())).await?;
        let Some(database) = all.into_iter().find(|known| known.id == DatabaseId(job.database))
        else {
            job.fail(&SqlError::new(SqlState::INVALID_CATALOG_NAME, "the database was dropped"));
            job.reverted();
            return record_alone(engine, &job).await.map(|()| None);
        };
        // These jobs run code as a table's owner, who has not chosen what other schemas contain.
        let is_maintenance = matches!(job.task, Some(jobs::Task::Recompute(_)));
        let path =
            if is_maintenance { Some(MAINTENANCE_PATH.into()) } else { job.search_path.clone() };
        let kept = [
            ("search_path", &path),
            ("TimeZone", &job.time_zone),
            ("DateStyle", &job.date_style),
            ("IntervalStyle", &job.interval_style),
        ];
        let kept =
            kept.iter().filter_map(|(name, value)| Some((name.to_string(), (*value).clone()?)));
        let name = database.name.clone();
        let settings = kept.collect::<Vec<_>>();
        let session = Session::new(engine.within(database).await?, &job.user, &name, &settings)?;
        let mut session = session.of_role(Login::on_behalf_of(job.role));
        // The runner may hold a schema lock or lease, so it must yield to long-held row locks.
        session.running.changes_schema = true;
        Ok(Some(Runner {
            session,
            key: job.key(),
            id,
            connection: 0,
            batch_rows: BATCH_ROWS,
            deadlocks: 0,
            keeps: None,
            rebuild: Rebuild::default(),
        }))
    }

    async fn take_steps(&mut self) {
        let engine = self.session.engine.clone();
        let mut failures = 0;
        while failures < MAX_FAILURES && self.session.fatal_error().is_none() {
            engine.env.throttle().await;
            let step = match jobs::read(&engine.db, self.key).await.or_sql() {
                Ok(Some(job)) if job.has_ended() => {
                    log_event(&engine, &job);
                    let db = engine.db.clone();
                    // Failure is harmless: the next finished job prunes again.
                    let forget = async move { drop(jobs::forget_oldest(&db).await) };
                    return engine.env.tasks.spawn("jobs", Box::pin(forget));
                }
                Ok(Some(job)) if job.runner == Some(self.id) => self.step_or_fail(job).await,
                Ok(_) => return,
                Err(error) => Err(error),
            };
            if let Err(error) = step {
                tracing::debug!(%error, key = ?self.key, "retrying job step");
                (failures, self.batch_rows) = (failures + 1, self.batch_rows.div_ceil(2));
                self.deadlocks += u32::from(error.state == SqlState::DEADLOCK_DETECTED);
                engine.env.clock.sleep(AGAIN).await;
            } else {
                self.deadlocks = 0;
                failures = 0;
                self.batch_rows = BATCH_ROWS.min(2 * self.batch_rows);
            }
        }
    }

    /// Runs a step and records the consequence of a non-transient error (JOB-1).
    async fn step_or_fail(&mut self, mut job: Job) -> SqlResult<()> {
        let error = match self.step(job.clone()).await {
            Ok(()) => return Ok(()),
            Err(error) => self.session.failed(error),
        };
        let too_large =
            [SqlState::PROGRAM_LIMIT_EXCEEDED, SqlState::OUT_OF_MEMORY].contains(&error.state);
        if error.state == SqlState::SNAPSHOT_TOO_OLD && job.progress.as_of.is_some() {
            // The GC threshold passed the validation timestamp while the job had no runner.
            job.progress = Progress::default();
            self.keeps = None;
        } else if is_transient(&error)
            || too_large && self.batch_rows > 1
            || job.status() == Status::Reverting
        {
            return Err(error);
        } else {
            job.fail(&error);
        }
        record_alone(&self.session.engine, &job).await
    }

    async fn step(&mut self, mut job: Job) -> SqlResult<()> {
        let engine = self.session.engine.clone();
        let is_transfer = matches!(job.task, Some(jobs::Task::Transfer(_)));
        if is_transfer && job.status() == Status::Running && !job.progress.is_through {
            return Box::pin(sql_backup::job::transfer(&engine, job)).await;
        }
        self.session.find_schema_of_user().await?;
        self.session.running.started = engine.now();
        let mut cx = self.session.statement_context()?;
        let options = StatementOptions { connection: self.connection, ..cx.open.txn.options() };
        cx.open.txn.configure(options);
        if let Some(locks) = cx.open.catalog.table_locks() {
            engine.activities.set_job_locks(self.connection, locks);
        }
        if job.awaited_by.is_some() {
            cx.open.txn.link_waits(WaitLink::Session(job.awaited_by.clone()));
            cx.open.catalog.session_waits().set_owner(job.awaited_by.clone());
            if self.deadlocks >= MAX_DEADLOCKS {
                cx.open.txn.link_waits(WaitLink::Prevailing);
            }
        }
        if is_transfer {
            Box::pin(sql_backup::job::finish(&mut cx, &mut job)).await?;
        } else if job.status() == Status::Reverting {
            sql_ddl::revert_job(&mut cx.editor(), &job).await?;
            job.reverted();
        } else if job.progress.is_through {
            sql_ddl::complete_job(&mut cx.editor(), &job).await?;
            job.set_status(Status::Succeeded);
        } else if job.writes() {
            if !Box::pin(self.rebuild.step(&mut cx.editor(), &mut job)).await? {
                let count = self.batch_rows;
                let has_failed = self.batch_rows < BATCH_ROWS;
                let progress =
                    sql_ddl::write_batch(&mut cx.editor(), &job, count, has_failed).await?;
                job.advance(progress);
            }
        } else {
            let as_of = time_of_validation(&engine, &job).await?;
            job.progress.as_of = Some(as_of.raw());
            let mut keeps = engine.db.begin(TxnOptions::default());
            keeps.look_back(as_of).or_sql()?;
            self.keeps = Some(keeps);
            cx.open.txn.look_back(as_of).or_sql()?;
            cx.open.catalog.set_historical();
            let progress = sql_ddl::validate_batch(&mut cx.editor(), &job, self.batch_rows).await?;
            job.advance(progress);
            self.session.roll_back(&mut Collected::default())?;
            return record_alone(&engine, &job).await;
        }
        record(&mut cx.open.txn, &job, engine.now()).await?;
        self.session.commit(&mut Collected::default()).await
    }
}
