//! Adds the foreign keys of tables that RESTORE has brought back from the history.

use std::sync::Arc;

use sql_records::jobs::{Job, RestoredKey, Status, Task};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::record_alone;
use super::statements::execute;
use crate::session::SqlEngine;
use crate::session::retry::is_transient;

/// Adds the next key, or ends the job. The job fails if a key is missing or has lost its validity.
pub(super) async fn step(engine: &Arc<SqlEngine>, mut job: Job) -> SqlResult<()> {
    let Some(Task::RestoredKeys(mut work)) = job.task.take() else { return Ok(()) };
    let settings = work.lock_timeout.clone().map(|it| ("lock_timeout".to_owned(), it));
    if job.status() == Status::Reverting {
        job.reverted();
    } else if let Some(key) = work.keys.get_mut(job.progress.rows as usize) {
        match add(engine, &job, settings.as_slice(), key).await {
            Err(error) if may_pass(&error) => return Err(error),
            result => key.error = result.err().map(|error| error.message),
        }
        job.progress.rows += 1;
    } else if let Some(warning) = work.keys.iter().find_map(RestoredKey::warning) {
        job.fail(&warning);
        job.reverted();
    } else {
        job.set_status(Status::Succeeded);
    }
    record_alone(engine, &Job { task: Some(Task::RestoredKeys(work)), ..job }).await
}

/// Returns whether the job must try again after an error.
fn may_pass(error: &SqlError) -> bool {
    // The table is in use while the validation that a dead runner has begun is still a job.
    let passing = [SqlState::OBJECT_IN_USE, SqlState::ADMIN_SHUTDOWN];
    // The user's lock timeout is final.
    passing.contains(&error.state)
        || is_transient(error) && error.state != SqlState::LOCK_NOT_AVAILABLE
}

/// Adds a key as NOT VALID, so that it stays if referenced rows are gone, and then validates it.
async fn add(
    engine: &Arc<SqlEngine>,
    job: &Job,
    settings: &[(String, String)],
    key: &mut RestoredKey,
) -> SqlResult<()> {
    match execute(engine, job, settings, &format!("{} NOT VALID", key.addition)).await {
        Err(error) if error.state != SqlState::DUPLICATE_OBJECT => return Err(error),
        // A duplicate is the work of an earlier attempt.
        Ok(()) | Err(_) => key.is_added = true,
    }
    match &key.validation {
        Some(validation) => execute(engine, job, settings, validation).await,
        None => Ok(()),
    }
}
