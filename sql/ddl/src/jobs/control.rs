//! PAUSE JOB, RESUME JOB and CANCEL JOB.

use sql_parse::{CancelJob, PauseJob, ResumeJob};
use sql_records::jobs::{self, Job, Status};
use sql_rows::OrSql;
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::roles::authority::denied;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::change::{Done, Run};
use crate::errors::undefined_object;

impl Run for PauseJob {
    const NAME: &str = "PAUSE JOB";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        steer(cx, self.0, "paused", |job| set_if_active(job, Status::Paused)).await?;
        Ok(("PAUSE JOBS 1".into(), Vec::new()))
    }
}

impl Run for ResumeJob {
    const NAME: &str = "RESUME JOB";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        steer(cx, self.0, "resumed", |job| set_if_active(job, Status::Running)).await?;
        Ok(("RESUME JOBS 1".into(), Vec::new()))
    }
}

impl Run for CancelJob {
    const NAME: &str = "CANCEL JOB";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        steer(cx, self.0, "canceled", |job| match job.status() {
            Status::Running | Status::Paused => {
                job.cancel();
                true
            }
            status => status == Status::Reverting,
        })
        .await?;
        Ok(("CANCEL JOBS 1".into(), Vec::new()))
    }
}

/// Sets the status of a running or paused job. Returns false for any other job.
fn set_if_active(job: &mut Job, status: Status) -> bool {
    let is_active = matches!(job.status(), Status::Running | Status::Paused);
    if is_active {
        job.set_status(status);
    }
    is_active
}

/// Changes a job's status; `change` returns false if that is not allowed. Stops the current
/// runner (JOBS-2). Any new runner starts on this node.
async fn steer(
    cx: &mut CatalogEditor<'_>,
    id: u64,
    done: &str,
    change: impl Fn(&mut Job) -> bool,
) -> SqlResult<()> {
    let found =
        jobs::all(&cx.session.engine.db).await?.into_iter().find(|job| u64::from(job.id) == id);
    let found =
        found.ok_or_else(|| undefined_object(format!("job with ID {id} does not exist")))?;
    if cx.current_role.bound.as_ref().is_some_and(|bound| !bound.has_role(found.role)) {
        return Err(denied(format!("permission denied for job {id}")));
    }
    cx.open.txn.catch_up().await.or_sql()?;
    let old = match jobs::lock(&mut cx.open.txn, found.key()).await.or_sql()? {
        Some(active) => active,
        None => jobs::read(&cx.session.engine.db, found.key()).await.or_sql()?.unwrap_or(found),
    };
    let mut job = old.clone();
    if !change(&mut job) {
        let text = format!("job {id} with status {} cannot be {done}", old.status().name());
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text));
    }
    if job == old {
        return Ok(());
    }
    job.runner = None;
    job.modified = cx.session.statement_time;
    cx.open.jobs.push((job.key(), false));
    jobs::put(&mut cx.open.txn, &job).or_sql()
}
