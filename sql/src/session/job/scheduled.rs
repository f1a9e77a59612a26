//! Executes one run of a schedule: a statement, or the deletion of a table's expired rows.
//!
//! - SCHEDULED-1. A scheduled statement commits together with a mark in its job, and is never
//!   attempted again once the mark is set.
//! - SCHEDULED-2. Only the latest attempt of the job's current runner can commit.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::TableId;
use sql_catalog_store::{databases, schedules};
use sql_exec::sink::ResultSink;
use sql_records::jobs::{self, Job, JobKey, ScheduledRun, StartedJob, Status, Task};
use sql_rows::OrSql;
use sql_statement::context::transaction::State;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::Mutant;
use txn::db::{TxnOptions, Validate};

use super::{MAX_FAILURES, record};
use crate::session::retry::is_transient;
use crate::session::{Login, Session, SqlEngine};

/// The attempts of a statement or of a TTL batch before the run fails.
const MAX_ATTEMPTS: u32 = 20;
/// The retry delay, and the polling interval for jobs that the statement started.
const PAUSE: Duration = Duration::from_secs(1);

/// Identifies the attempt that a session executes (SCHEDULED-2).
#[derive(Clone, Copy, PartialEq)]
pub(in crate::session) struct RunIdentity {
    key: JobKey,
    runner: Option<u64>,
    attempt: u32,
}

impl RunIdentity {
    fn of(job: &Job) -> RunIdentity {
        RunIdentity { key: job.key(), runner: job.runner, attempt: run_of(job).attempts }
    }

    /// Returns whether one of the schedule's remembered runs has succeeded.
    pub(in crate::session) async fn has_succeeded_before(
        self,
        engine: &SqlEngine,
    ) -> SqlResult<bool> {
        let mut txn = engine.db.begin(TxnOptions::default());
        let Some(job) = jobs::read_in(&mut txn, self.key).await.or_sql()? else { return Ok(false) };
        let schedule = schedules::get(&mut txn, job.database, &run_of(&job).schedule).await?;
        for id in schedule.map(|schedule| schedule.runs).unwrap_or_default().into_iter().rev() {
            let run = jobs::read_in(&mut txn, JobKey { id, ..self.key }).await.or_sql()?;
            if run.is_some_and(|run| run.status() == Status::Succeeded) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds the mark to the transaction that the session is about to commit (SCHEDULED-1,
    /// SCHEDULED-2).
    pub(in crate::session) async fn mark(self, session: &mut Session) -> SqlResult<()> {
        let is_skipped = session.mutation(Mutant::ScheduledCommitUnmarked);
        let State::Open(open) = &mut session.state else { return Ok(()) };
        if open.past().is_some() || is_skipped {
            return Ok(());
        }
        let job = jobs::lock(&mut open.txn.with(Validate::AtCommit), self.key).await.or_sql()?;
        let job = job.filter(|job| RunIdentity::of(job) == self).ok_or_else(superseded)?;
        let mut run = ScheduledRun { is_committed: true, ..run_of(&job) };
        for (key, is_awaited) in &mut open.jobs {
            // The run waits instead of the statement, so losing the runner cancels nothing.
            if std::mem::take(is_awaited) {
                run.started.push(StartedJob { table: key.table.0, id: key.id });
            }
        }
        jobs::put(&mut open.txn, &Job { task: Some(Task::Scheduled(run)), ..job }).or_sql()
    }
}

fn run_of(job: &Job) -> ScheduledRun {
    match &job.task {
        Some(Task::Scheduled(run)) => run.clone(),
        _ => ScheduledRun::default(),
    }
}

fn superseded() -> SqlError {
    SqlError::new(SqlState::LOCK_NOT_AVAILABLE, "the scheduled run has changed or was taken over")
}

/// Advances a run until it ends or this runner is replaced.
pub(super) async fn run(engine: &Arc<SqlEngine>, key: JobKey, runner: u64) {
    let mut attempted = None;
    let mut failures = 0;
    while failures < MAX_FAILURES {
        let result = match jobs::read(&engine.db, key).await.or_sql() {
            Ok(Some(job)) if !job.has_ended() && job.runner == Some(runner) => {
                Box::pin(step(engine, job, &mut attempted)).await
            }
            // Successful runs can be frequent enough to displace all other events.
            Ok(Some(job)) if job.has_ended() && job.error().is_some() => {
                return super::log_event(engine, &job);
            }
            Ok(_) => return,
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::debug!(%error, ?key, "retrying a scheduled run");
            failures += 1;
            engine.env.clock.sleep(PAUSE).await;
        }
    }
}

/// Makes an attempt or ends the run. `attempted` holds the result of this runner's last attempt: a
/// row count or an error.
async fn step(
    engine: &Arc<SqlEngine>,
    job: Job,
    attempted: &mut Option<SqlResult<u64>>,
) -> SqlResult<()> {
    let run = run_of(&job);
    let outcome = match (attempted.clone(), job.error()) {
        _ if !run.started.is_empty() => wait_for_started(engine, &job).await?,
        (Some(Ok(rows)), _) => Ok(rows),
        (Some(Err(error)), _) if !is_transient(&error) => Err(error),
        _ if run.is_committed => Ok(0),
        (_, Some(canceled)) => Err(canceled),
        (last, None) if run.attempts >= MAX_ATTEMPTS => last.unwrap_or_else(|| {
            let text = format!("the run was interrupted {MAX_ATTEMPTS} times");
            Err(SqlError::new(SqlState::SYSTEM_ERROR, text))
        }),
        (last, None) => {
            if last.is_some() {
                engine.env.clock.sleep(PAUSE).await;
            }
            let run = ScheduledRun { attempts: run.attempts + 1, ..run };
            let next = Job { task: Some(Task::Scheduled(run.clone())), ..job.clone() };
            replace(engine, &job, next.clone()).await?;
            *attempted = Some(match run.ttl_table {
                Some(table) => Box::pin(expire(engine, next, TableId(table))).await,
                None => Box::pin(execute(engine, &next, &run.schedule)).await,
            });
            return Ok(());
        }
    };
    let mut ended = Job { error: None, ..job.clone() };
    match outcome {
        Ok(rows) => {
            ended.progress.rows = rows;
            ended.set_status(Status::Succeeded);
        }
        Err(error) => {
            // The message may quote table data, so only SHOW JOBS has it.
            let sqlstate = error.state.as_str();
            tracing::warn!(schedule = run.schedule, job = job.id, sqlstate, "scheduled run failed");
            ended.fail(&error);
            ended.reverted();
        }
    }
    replace(engine, &job, ended).await
}

/// Replaces a job record unless it has changed, as it has if an attempt committed late.
async fn replace(engine: &SqlEngine, old: &Job, new: Job) -> SqlResult<()> {
    let mut txn = engine.db.begin(TxnOptions::default());
    if jobs::lock(&mut txn, old.key()).await.or_sql()?.as_ref() != Some(old) {
        return Err(superseded());
    }
    jobs::put(&mut txn, &Job { modified: engine.now(), ..new }).or_sql()?;
    txn.commit().await.map(drop).or_sql()
}

/// Returns the outcome of the jobs that the statement started. Canceling the run cancels them.
async fn wait_for_started(engine: &SqlEngine, job: &Job) -> SqlResult<SqlResult<u64>> {
    let mut rows = 0;
    for started in run_of(job).started {
        let key = JobKey { table: TableId(started.table), id: started.id };
        if job.status() == Status::Reverting {
            super::cancel(engine, key).await.or_sql()?;
        }
        let ended = loop {
            match jobs::read(&engine.db, key).await.or_sql()? {
                Some(found) if found.has_ended() => break found,
                Some(_) => engine.env.clock.sleep(PAUSE).await,
                None => {
                    let text = format!("the record of job {} has been deleted", key.id);
                    return Ok(Err(SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, text)));
                }
            }
        };
        if let Some(error) = ended.error() {
            return Ok(Err(error));
        }
        rows += ended.progress.rows;
    }
    Ok(Ok(rows))
}

fn dropped(what: &str) -> SqlError {
    SqlError::new(SqlState::QUERY_CANCELED, format!("the {what} was dropped"))
}

/// Opens a session of the job's role, such as a schedule's owner.
pub(super) async fn connect(
    engine: &Arc<SqlEngine>,
    job: &Job,
    settings: &[(String, String)],
) -> SqlResult<Session> {
    if job.user.is_empty() {
        return Err(dropped("schedule's owner"));
    }
    let all = databases::all(&mut engine.db.begin(TxnOptions::default())).await?;
    let database = all.into_iter().find(|known| known.id.0 == job.database);
    let database = database.ok_or_else(|| dropped("database"))?;
    let name = database.name.clone();
    let session = Session::new(engine.within(database).await?, &job.user, &name, settings)?;
    Ok(session.of_role(Login::on_behalf_of(job.role)))
}

/// Runs a schedule's statement and returns its row count.
async fn execute(engine: &Arc<SqlEngine>, job: &Job, name: &str) -> SqlResult<u64> {
    let schedule = schedules::get(&mut engine.db.begin(TxnOptions::default()), job.database, name)
        .await?
        // Another role may have created a new schedule with the same name.
        .filter(|schedule| schedule.runs.contains(&job.id))
        .ok_or_else(|| dropped("schedule"))?;
    let settings = Vec::from_iter(schedule.settings);
    let mut session = connect(engine, job, &settings).await?.with_stored_defaults().await;
    session.run_identity = Some(RunIdentity::of(job));
    let mut count = RowCount(0);
    let result = session.simple_query(&schedule.statement, &mut count).await;
    session.close();
    result.map(|_| count.0)
}

/// Deletes a table's expired rows, one batch per transaction, and returns their number.
async fn expire(engine: &Arc<SqlEngine>, mut job: Job, table: TableId) -> SqlResult<u64> {
    let settings = [("TimeZone", "UTC"), ("lock_timeout", "2s")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut session = connect(engine, &job, &settings).await?.of_role(Login::for_expiry(job.role));
    let mut failures = run_of(&job).attempts - 1;
    // A checkpoint resets the count, so only consecutive failures end the run.
    job.task = Some(Task::Scheduled(ScheduledRun { attempts: 1, ..run_of(&job) }));
    let clock = &engine.env.clock;
    while !job.progress.is_through {
        session.fatal_error().map_or(Ok(()), Err)?;
        session.find_schema_of_user().await?;
        session.running.started = engine.now();
        let began = clock.monotonic();
        let deleted = job.progress.rows;
        let mut cx = session.statement_context()?;
        job.progress =
            sql_ddl::expire_batch(&mut cx.editor_with(), table, &job.progress, failures).await?;
        // A batch without expired rows writes nothing.
        if job.progress.rows > deleted {
            record(&mut cx.open.txn, &job, engine.now()).await?;
        }
        session.apply_call_effects(&mut RowCount(0))?;
        session.commit(&mut RowCount(0)).await?;
        failures = failures.saturating_sub(1);
        // Leave half of the time to other work.
        clock.sleep(clock.monotonic().saturating_sub(began).min(PAUSE)).await;
    }
    Ok(job.progress.rows)
}

/// Discards a statement's output, and keeps the row count of its command tag.
struct RowCount(u64);

impl ResultSink for RowCount {
    fn row(&mut self, _: &[Datum]) -> SqlResult<()> {
        Ok(())
    }
    fn complete(&mut self, tag: &str) -> SqlResult<()> {
        self.0 = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
        Ok(())
    }
    fn can_discard(&self) -> bool {
        true
    }
}
