//! PAUSE JOB, RESUME JOB, CANCEL JOB.

use sql_values::error::SqlResult;

use crate::cursor::Cursor;

/// Parses `JOB id`, if it is next.
pub(crate) fn job(cursor: &mut Cursor<'_>) -> SqlResult<Option<u64>> {
    if !cursor.eat("job") {
        return Ok(None);
    }
    let error = cursor.error();
    cursor.number().and_then(|id| id.parse().ok()).map(Some).ok_or(error)
}

/// PAUSE JOB, with the job's id.
#[derive(Clone, Copy, Debug)]
pub struct PauseJob(pub u64);

impl PauseJob {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok(job(cursor)?.map(PauseJob))
    }
}

/// RESUME JOB, with the job's id.
#[derive(Clone, Copy, Debug)]
pub struct ResumeJob(pub u64);

impl ResumeJob {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok(job(cursor)?.map(ResumeJob))
    }
}

/// CANCEL JOB, with the job's id.
#[derive(Clone, Copy, Debug)]
pub struct CancelJob(pub u64);

impl CancelJob {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok(job(cursor)?.map(CancelJob))
    }
}
