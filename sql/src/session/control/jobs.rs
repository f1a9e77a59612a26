//! SHOW JOBS: active and finished jobs.

use std::collections::BTreeMap;

use sql_catalog_store::{databases, statistics};
use sql_exec::sink::ResultSink;
use sql_monitoring::Request;
use sql_parse::ShowJobs;
use sql_plan::OutputColumn;
use sql_records::jobs::progress::{Measure, Phase};
use sql_records::jobs::{self, Job, Status, Task};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::db::TxnOptions;

use super::{Run, Tag, number, output};
use crate::session::{Session, SqlEngine};

const COLUMNS: [(&str, SqlType); 16] = [
    ("job_id", SqlType::Int8),
    ("job_type", SqlType::Text),
    ("description", SqlType::Text),
    ("user_name", SqlType::Text),
    ("database_name", SqlType::Text),
    ("status", SqlType::Text),
    ("running_status", SqlType::Text),
    ("rows_done", SqlType::Int8),
    ("created", SqlType::TimestampTz(None)),
    ("finished", SqlType::TimestampTz(None)),
    ("modified", SqlType::TimestampTz(None)),
    ("error", SqlType::Text),
    ("work_done", SqlType::Int8),
    ("work_total", SqlType::Int8),
    ("work_unit", SqlType::Text),
    ("fraction_completed", SqlType::Float8),
];

/// A job as SHOW JOBS and the console list it.
pub struct JobInfo {
    /// The record.
    pub job: Job,
    /// Its progress, including the work since its last checkpoint.
    pub measure: Measure,
}

/// Returns active jobs, then finished ones, each newest first. Asks all nodes if a job is active.
#[txn::boxed]
pub async fn list_jobs(engine: &SqlEngine) -> SqlResult<Vec<JobInfo>> {
    let active = jobs::active(&engine.db).await?;
    let mut tallies = Vec::new();
    let mut table_rows = BTreeMap::new();
    if !active.is_empty() {
        tallies = engine.monitor.gather(Request { jobs: true, ..Request::default() }).await.tallies;
        let of_tables = Vec::from_iter(active.iter().filter(|job| job.table != 0));
        let tables = Vec::from_iter(of_tables.iter().map(|job| job.place()));
        let mut txn = engine.db.begin(TxnOptions::default());
        for (job, summary) in of_tables.iter().zip(statistics::summaries(&mut txn, &tables).await?)
        {
            table_rows.extend((summary.rows() > 0).then(|| (job.id, summary.rows())));
        }
    }
    // Records that are older than the tallies would hide those, and progress would seem to go back.
    let all = jobs::all(&engine.db).await?.into_iter().map(|job| {
        let measure = Measure::of(&job, &tallies, table_rows.get(&job.id).copied());
        JobInfo { job, measure }
    });
    Ok(all.collect())
}

impl Run for ShowJobs {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut cx = session.statement_context()?;
        let bound = cx.current_role().await?.bound;
        let db = &cx.session.engine.db;
        let databases = databases::all(&mut db.begin(TxnOptions::default())).await?;
        let is_shown = |job: &Job| {
            self.only.is_none_or(|id| id == u64::from(job.id))
                && bound.as_ref().is_none_or(|bound| bound.has_role(job.role))
        };
        let all = list_jobs(cx.session.engine).await?;
        sink.columns(&output(&COLUMNS))?;
        for info in all.iter().filter(|info| is_shown(&info.job)) {
            let JobInfo { job, measure } = info;
            let database = databases.iter().find(|known| known.id.0 == job.database);
            let database = database.filter(|_| !matches!(job.task, Some(Task::Transfer(_))));
            let database = database.map(|known| match known.id == cx.session.engine.database {
                true => cx.session.database,
                false => &known.name,
            });
            sink.row(&[
                number(job.id.into()),
                Datum::text(info.kind()),
                Datum::text(job.description.as_str()),
                Datum::text(job.user.as_str()),
                database.map_or(Datum::Null, Datum::text),
                Datum::text(job.status().name()),
                info.phase().map_or(Datum::Null, Datum::text),
                number(measure.rows),
                Datum::TimestampTz(job.created),
                if job.has_ended() { Datum::TimestampTz(job.modified) } else { Datum::Null },
                Datum::TimestampTz(job.modified),
                job.error().map_or(Datum::Null, |error| Datum::text(error.message)),
                number(measure.done),
                measure.total.map_or(Datum::Null, number),
                Datum::text(measure.unit),
                measure.fraction.map_or(Datum::Null, Datum::Float8),
            ])?;
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&COLUMNS))
    }
}

impl JobInfo {
    /// Returns the `job_type`.
    pub fn kind(&self) -> &str {
        match &self.job.task {
            Some(Task::Transfer(statement)) => statement,
            Some(Task::Scheduled(run)) if run.ttl_table.is_some() => "ROW LEVEL TTL",
            Some(Task::Scheduled(_)) => "SCHEDULED STATEMENT",
            _ => "SCHEMA CHANGE",
        }
    }

    /// Returns the `running_status`.
    pub fn phase(&self) -> Option<&'static str> {
        const LOCKING: &str = "waiting for transactions that use the table";
        let job = &self.job;
        // Every other job ends with the name of its last runner.
        if job.is_failed_backup() && job.runner.is_none() {
            return Some("never started");
        }
        (job.status() == Status::Running).then_some(match (self.measure.phase, &job.task) {
            (Phase::Computing, _) => "computing index expressions",
            (Phase::Ingesting, _) => "sorting and storing entries",
            (Phase::Verifying, _) => "verifying entries",
            (Phase::CatchingUp, _) => "applying concurrent writes",
            (Phase::Locking, _) => LOCKING,
            (_, Some(Task::Transfer(_))) if job.progress.is_through => "publishing",
            (_, Some(Task::Transfer(_))) => "copying data",
            (_, Some(Task::Scheduled(_))) => "executing",
            (_, Some(Task::Distribute(()))) => "converting tables",
            (_, Some(Task::Recompute(_))) => "rewriting rows",
            _ if job.progress.is_through => LOCKING,
            (_, Some(Task::Index(_))) => "populating index",
            _ if job.writes() => "rewriting rows",
            _ => "validating constraint",
        })
    }
}
