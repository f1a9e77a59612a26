//! SHOW JOBS: active and finished jobs.

use sql_exec::sink::ResultSink;
use sql_parse::ShowJobs;
use sql_plan::OutputColumn;
use sql_schema::databases;
use sql_schema::jobs::{self, Job, Status, Task};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::db::TxnOptions;

use super::{Run, Tag, number, output};
use crate::session::Session;

const COLUMNS: [(&str, SqlType); 12] = [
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
];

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
        let all = jobs::all(db).await?;
        sink.columns(&output(&COLUMNS))?;
        for job in all.into_iter().filter(is_shown) {
            let database = databases.iter().find(|known| known.id.0 == job.database);
            let database = database.filter(|_| !matches!(job.task, Some(Task::Transfer(_))));
            let database = database.map(|known| match known.id == cx.session.engine.database {
                true => cx.session.database,
                false => &known.name,
            });
            sink.row(&[
                number(job.id.into()),
                Datum::text(job_type(&job)),
                Datum::text(job.description.as_str()),
                Datum::text(job.user.as_str()),
                database.map_or(Datum::Null, Datum::text),
                Datum::text(job.status().name()),
                doing(&job).map_or(Datum::Null, Datum::text),
                number(job.progress.rows),
                Datum::TimestampTz(job.created),
                if job.has_ended() { Datum::TimestampTz(job.modified) } else { Datum::Null },
                Datum::TimestampTz(job.modified),
                job.error().map_or(Datum::Null, |error| Datum::text(error.message)),
            ])?;
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&COLUMNS))
    }
}

pub(super) fn job_type(job: &Job) -> &str {
    match &job.task {
        Some(Task::Transfer(statement)) => statement,
        Some(Task::Scheduled(run)) if run.ttl_table.is_some() => "ROW LEVEL TTL",
        Some(Task::Scheduled(_)) => "SCHEDULED STATEMENT",
        _ => "SCHEMA CHANGE",
    }
}

pub(super) fn doing(job: &Job) -> Option<&'static str> {
    (job.status() == Status::Running).then_some(match job.task {
        Some(Task::Transfer(_)) if job.progress.is_through => "publishing",
        Some(Task::Transfer(_)) => "copying data",
        Some(Task::Scheduled(_)) => "executing",
        Some(Task::Recompute(_)) => "rewriting rows",
        _ if job.progress.is_through => "waiting for transactions that use the table",
        Some(Task::Index(_)) => "populating index",
        _ if job.writes() => "rewriting rows",
        _ => "validating constraint",
    })
}
