//! Who runs jobs (`catalog::jobs`): a session without a client, that takes one step after the other, each a transaction.
//!
//! The statement that has left a job runs it itself, and waits for its end if it comes to be another's. Every node looks now and then for
//! jobs whose runners have died, and goes on where those were.
//!
//! - R1. A step that fails for what may pass (a conflict, a lock, a node that is away) is taken again, with fewer rows. Any other error
//!   is the job's.
//! - R2. A statement that is cancelled, or whose client is gone, cancels its job. If its node cannot say so any more, the job goes on.

mod upgrade;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_exec::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{Txn, TxnError, TxnOptions};

use super::{Login, Session, SqlEngine};
use crate::catalog::databases;
use crate::catalog::jobs::{self, Job, JobKey, Progress, Status};
use crate::work::sinks::Collected;

/// Rows of a step at the most. An index or a column locks them for as long as the step takes.
const PORTION: usize = 500;
/// Pause after a step that failed, and between two looks at a job that is another's.
const AGAIN: Duration = Duration::from_millis(100);
/// Steps that fail in a row before a runner leaves the job to whoever comes next.
const MAX_FAILURES: u32 = 1_000;
/// Attempts to say that a job is cancelled.
const MAX_TRIES: u32 = 100;
/// Pause between two looks of a node for jobs without a runner.
const PATROL: Duration = Duration::from_secs(5);
/// Jobs that a node takes over at a time.
const MAX_ADOPTED: usize = 4;

/// Has a node take over the jobs whose runners have died, as long as its engine is there.
/// Also starts the upgrade of old descriptors.
pub fn resume_jobs(engine: &Arc<SqlEngine>) {
    upgrade::spawn(engine);
    let (known, env) = (Arc::downgrade(engine), engine.env.clone());
    let patrol = async move {
        // One reference for each job that is run.
        let running = Arc::new(());
        loop {
            env.clock.pace(PATROL).await;
            let Some(engine) = known.upgrade() else { return };
            // Without an answer there is the next time.
            let _ = jobs::inherit_builds(&engine.leases, engine.now()).await;
            let room = (MAX_ADOPTED + 1).saturating_sub(Arc::strong_count(&running));
            for key in jobs::orphans(&engine.db).await.unwrap_or_default().into_iter().take(room) {
                let (engine, counted) = (engine.clone(), running.clone());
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

/// A job that wants a runner if a commit succeeds.
pub(super) struct Begun {
    engine: Arc<SqlEngine>,
    key: JobKey,
    /// A statement waits for it: dropped, it is cancelled (R2).
    is_awaited: bool,
}

impl Begun {
    /// Those of a transaction that is about to commit.
    pub(super) fn all(engine: &Arc<SqlEngine>, jobs: &mut Vec<(JobKey, bool)>) -> Vec<Begun> {
        jobs.drain(..)
            .map(|(key, is_awaited)| Begun { engine: engine.clone(), key, is_awaited })
            .collect()
    }

    /// Sees to it that the job is run. Of one that is awaited, says how it has ended.
    pub(super) async fn committed(mut self) -> SqlResult<()> {
        let (engine, key) = (self.engine.clone(), self.key);
        if !self.is_awaited {
            self.engine.env.tasks.spawn("job", Box::pin(async move { run(&engine, key).await }));
            return Ok(());
        }
        loop {
            run(&engine, key).await;
            let outcome = match jobs::read(&engine.db, key).await {
                Ok(Some(job)) if job.has_ended() => job.error().map_or(Ok(()), Err),
                Ok(None) => {
                    let text = "the job has ended so long ago that nobody knows how";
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

impl Drop for Begun {
    fn drop(&mut self) {
        if !self.is_awaited {
            return;
        }
        let (engine, key) = (self.engine.clone(), self.key);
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

/// Cancels a job whose runner was the statement that has been given up.
async fn cancel(engine: &SqlEngine, key: JobKey) -> Result<(), TxnError> {
    let mut txn = engine.db.begin(TxnOptions::default());
    let Some(mut job) = jobs::lock(&mut txn, key).await? else { return Ok(()) };
    if job.status() != Status::Reverting {
        job.cancel();
    }
    (job.runner, job.modified) = (None, engine.now());
    jobs::put(&mut txn, &job)?;
    txn.commit().await.map(|_| ())
}

/// Runs a job if it waits for a runner: to its end, or until it is this one's no more.
fn run(engine: &Arc<SqlEngine>, key: JobKey) -> futures::future::BoxFuture<'_, ()> {
    // Boxed, because the commits of its steps are a session's, which may run jobs.
    Box::pin(async move {
        let id = engine.env.rng.next_u64();
        let Ok(Some(job)) = jobs::adopt(&engine.leases, key, id).await else { return };
        let steps = pin!(async {
            match Runner::new(engine, job, id).await {
                Ok(Some(mut runner)) => runner.take_steps().await,
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, ?key, "a job waits for another runner"),
            }
        });
        futures::future::select(steps, pin!(jobs::live(&engine.leases, key, id))).await;
    })
}

/// See R1.
fn may_pass(error: &SqlError) -> bool {
    let passing = [
        SqlState::STATEMENT_COMPLETION_UNKNOWN,
        SqlState::SYSTEM_ERROR,
        SqlState::LOCK_NOT_AVAILABLE,
        SqlState::SNAPSHOT_TOO_OLD,
    ];
    error.asks_for_another_attempt() || passing.contains(&error.state)
}

/// Writes what has become of a job, if it is still its runner's (J2 of `catalog::jobs`).
async fn record(txn: &mut Txn, job: &Job, now: i64) -> SqlResult<()> {
    if jobs::lock(txn, job.key()).await.or_sql()?.is_none_or(|found| found.runner != job.runner) {
        return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, "the job is another's by now"));
    }
    jobs::put(txn, &Job { modified: now, ..job.clone() }).or_sql()
}

/// The same in a transaction of its own.
async fn record_alone(engine: &SqlEngine, job: &Job) -> SqlResult<()> {
    let mut txn = engine.db.begin(TxnOptions::default());
    record(&mut txn, job, engine.now()).await?;
    txn.commit().await.map(|_| ()).or_sql()
}

/// The time as of which a job looks at the rows (U4 of `ddl::backfill`), once it has come on this node's clock. Its statement may have
/// committed at a later one than that shows, and another runner may have chosen by its own.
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
    /// Rows of the next step.
    portion: usize,
    /// Reads the time that a constraint is validated at, so that what was then is kept between the steps.
    keeps: Option<Txn>,
}

impl Runner {
    /// None if the job's database is gone: then it has ended with that.
    async fn new(engine: &Arc<SqlEngine>, mut job: Job, id: u64) -> SqlResult<Option<Runner>> {
        let all = databases::all(&mut engine.db.begin(TxnOptions::default())).await?;
        let Some(database) = all.into_iter().find(|known| known.id == DatabaseId(job.database))
        else {
            job.fail(&SqlError::new(SqlState::INVALID_CATALOG_NAME, "the database was dropped"));
            job.reverted();
            return record_alone(engine, &job).await.map(|()| None);
        };
        let kept = [
            ("search_path", &job.search_path),
            ("TimeZone", &job.time_zone),
            ("DateStyle", &job.date_style),
            ("IntervalStyle", &job.interval_style),
        ];
        let kept =
            kept.iter().filter_map(|(name, value)| Some((name.to_string(), (*value).clone()?)));
        let (name, settings) = (database.name.clone(), kept.collect::<Vec<_>>());
        let session = Session::new(engine.within(database).await?, &job.user, &name, &settings)?;
        let mut session = session.of_role(Login::on_behalf_of(job.role));
        // It may hold a table's gate or lease, and so gives way to rows that stay locked.
        session.changing = true;
        Ok(Some(Runner { session, key: job.key(), id, portion: PORTION, keeps: None }))
    }

    async fn take_steps(&mut self) {
        let engine = self.session.engine.clone();
        let mut failures = 0;
        while failures < MAX_FAILURES && self.session.must_end().is_none() {
            let step = match jobs::read(&engine.db, self.key).await.or_sql() {
                Ok(Some(job)) if job.has_ended() => {
                    let db = engine.db.clone();
                    // That it fails is no harm: the next job that ends does the same.
                    let forget = async move { drop(jobs::forget_oldest(&db).await) };
                    return engine.env.tasks.spawn("jobs", Box::pin(forget));
                }
                Ok(Some(job)) if job.runner == Some(self.id) => self.step_or_fail(job).await,
                Ok(_) => return,
                Err(error) => Err(error),
            };
            if let Err(error) = step {
                tracing::debug!(%error, key = ?self.key, "a step of a job is taken again");
                (failures, self.portion) = (failures + 1, self.portion.div_ceil(2));
                engine.env.clock.sleep(AGAIN).await;
            } else {
                (failures, self.portion) = (0, PORTION.min(2 * self.portion));
            }
        }
    }

    /// Takes a step, and writes down what follows from its error if that will not pass (R1).
    async fn step_or_fail(&mut self, mut job: Job) -> SqlResult<()> {
        let error = match self.step(job.clone()).await {
            Ok(()) => return Ok(()),
            Err(error) => self.session.failed(error),
        };
        let too_large =
            [SqlState::PROGRAM_LIMIT_EXCEEDED, SqlState::OUT_OF_MEMORY].contains(&error.state);
        if error.state == SqlState::SNAPSHOT_TOO_OLD && job.progress.as_of.is_some() {
            // It had no runner for so long that its time has been collected.
            (job.progress, self.keeps) = (Progress::default(), None);
        } else if may_pass(&error)
            || too_large && self.portion > 1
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
        self.session.find_schema_of_user().await?;
        self.session.statement_time = engine.now();
        let mut work = self.session.work()?;
        if job.status() == Status::Reverting {
            work.revert_job(&job).await?;
            job.reverted();
        } else if job.progress.is_through {
            Box::pin(work.complete_job(&job)).await?;
            job.set_status(Status::Succeeded);
        } else if job.writes() {
            let progress = work.write_portion(&job, self.portion).await?;
            job.advance(progress);
        } else {
            let as_of = time_of_validation(&engine, &job).await?;
            job.progress.as_of = Some(as_of.raw());
            let mut keeps = engine.db.begin(TxnOptions::default());
            keeps.look_back(as_of).or_sql()?;
            self.keeps = Some(keeps);
            work.open.txn.look_back(as_of).or_sql()?;
            work.open.catalog.look_back();
            job.progress = work.validate_portion(&job, self.portion).await?;
            self.session.roll_back(&mut Collected::default())?;
            return record_alone(&engine, &job).await;
        }
        record(&mut work.open.txn, &job, engine.now()).await?;
        self.session.commit(&mut Collected::default()).await
    }
}
