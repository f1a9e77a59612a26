//! The interface to a job's runner, which retries failed steps and records the outcome.

use sql_records::division::Helper;
use sql_records::jobs::{self, Job, JobKey, Status, Task};
use sql_rows::OrSql;
use sql_statement::context::StatementContext;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Validate, WithPolicy};

use crate::errors::refused;
use crate::manifest::{manifest_path, pending_path};
use crate::retries::Retries;
use crate::state::JobState;
use crate::{backup, restore, restore_rows};

/// Returns false if another node must run the job, because this one lacks its directory or keys.
#[txn::boxed]
pub async fn can_run_here(engine: &SqlEngine, key: JobKey) -> bool {
    let Ok(Some(job)) = jobs::read(&engine.db, key).await else { return false };
    if !matches!(job.task, Some(Task::Transfer(_))) || job.status() != Status::Running {
        return true;
    }
    let Ok(state) = JobState::load(engine, job).await else { return false };
    let Some(header) = &state.plan.header else { return true };
    if state.plan.node == engine.env.node_id.0 {
        return true;
    }
    let Ok(repository) = state.repository(Retries::Short) else { return false };
    matches!(repository.exists(&pending_path(&header.id)).await, Ok(true))
        || matches!(repository.exists(&manifest_path(&header.id)).await, Ok(true))
}

/// Makes the loss of a job's snapshot permanent, so that its runner does not retry.
fn final_if_too_old(error: SqlError) -> SqlError {
    match error.state == SqlState::SNAPSHOT_TOO_OLD {
        true => refused("the data at the job's timestamp has been garbage-collected"),
        false => error,
    }
}

/// Copies data from the job's checkpoint on, and saves further checkpoints.
#[txn::boxed]
pub async fn transfer(engine: &SqlEngine, job: Job) -> SqlResult<()> {
    let mut state = JobState::load(engine, job).await?;
    let Some(plan) = state.plan.restore.clone() else {
        return Box::pin(backup::transfer(&mut state)).await.map_err(final_if_too_old);
    };
    let result = Box::pin(restore_rows::transfer(&mut state, &plan, None)).await;
    if plan.reads_cluster() { result.map_err(final_if_too_old) } else { result }
}

/// Completes or reverts a job in the context's transaction, and sets its final status. A backup
/// that has only closed the previous chain keeps running.
#[txn::boxed]
pub async fn finish(cx: &mut StatementContext<'_>, job: &mut Job) -> SqlResult<()> {
    let mut state = JobState::load(cx.session.engine, job.clone()).await?;
    let cx = &mut *cx.with_policy(Validate::AtCommit);
    let reverts = job.status() == Status::Reverting;
    match (&state.plan.restore, reverts) {
        (None, false) => {
            let txn = &mut cx.open.txn;
            Box::pin(backup::write_manifest(&state, txn)).await.map_err(final_if_too_old)?;
            if state.plan.successor.is_some() {
                state.start_full(txn)?;
                job.progress = state.job.progress;
                return Ok(());
            }
            Box::pin(backup::complete(&state, txn)).await?;
        }
        (None, true) => Box::pin(backup::revert(&state, &mut cx.open.txn)).await?,
        (Some(plan), true) => {
            Box::pin(restore::revert(&state, plan)).await?;
        }
        (Some(plan), false) => {
            let result = Box::pin(restore::complete(&state, plan, cx)).await;
            if plan.reads_cluster() { result.map_err(final_if_too_old)? } else { result? }
        }
    }
    if reverts {
        job.reverted();
    } else {
        job.set_status(Status::Succeeded);
    }
    state.delete(&mut cx.open.txn)
}

/// Works on parts of a job that another node runs, with the job's own location and key.
#[txn::boxed]
pub async fn help(engine: &SqlEngine, job: Job, helper: &Helper) -> SqlResult<()> {
    let mut state = JobState::load(engine, job).await?;
    let Some(plan) = state.plan.restore.clone() else {
        return Box::pin(backup::help(&state, helper)).await;
    };
    let result = Box::pin(restore_rows::transfer(&mut state, &plan, Some(helper))).await;
    // A helper learns late of a cancellation, and may have ingested rows after their deletion.
    let job = jobs::read(&engine.db, state.job.key()).await.or_sql()?;
    let is_undone =
        |job: Job| matches!(job.status(), Status::Reverting | Status::Failed | Status::Canceled);
    if job.is_some_and(is_undone) {
        Box::pin(restore::revert(&state, &plan)).await?;
    }
    result
}
