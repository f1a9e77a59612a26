//! Runs the jobs whose steps are ordinary statements, with their locks and privilege checks. These commit
//! apart from the job's progress, so another runner may repeat them.

use std::sync::Arc;

use futures::future::BoxFuture;
use sql_records::jobs::{self, Job, JobKey};
use sql_rows::OrSql;
use sql_statement::sinks::Collected;
use sql_values::error::SqlResult;

use super::{AGAIN, MAX_FAILURES, log_event, scheduled};
use crate::session::SqlEngine;

/// Takes a job's next step and records it. An error repeats the step.
pub(super) type Step = for<'e> fn(&'e Arc<SqlEngine>, Job) -> BoxFuture<'e, SqlResult<()>>;

/// Advances the job until it ends or this runner is replaced.
pub(super) async fn run(engine: &Arc<SqlEngine>, key: JobKey, runner: u64, step: Step) {
    let mut failures = 0;
    while failures < MAX_FAILURES {
        let result = match jobs::read(&engine.db, key).await.or_sql() {
            Ok(Some(job)) if job.has_ended() => return log_event(engine, &job),
            Ok(Some(job)) if job.runner == Some(runner) => step(engine, job).await,
            Ok(_) => return,
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::debug!(%error, ?key, "retrying the statement of a job");
            failures += 1;
            engine.env.clock.sleep(AGAIN).await;
        }
    }
}

/// Runs a statement in a new session of the job's role.
pub(super) async fn execute(
    engine: &Arc<SqlEngine>,
    job: &Job,
    settings: &[(String, String)],
    text: &str,
) -> SqlResult<()> {
    let mut session = Box::new(scheduled::connect(engine, job, settings).await?);
    let result = session.simple_query(text, &mut Collected::default()).await;
    session.close();
    result.map(drop)
}
