//! SHOW CLUSTER, SHOW JOBS and `SHOW hba_rules`.

use sql_values::error::SqlResult;

use crate::cursor::Cursor;
use crate::ddl::job::job;

/// SHOW CLUSTER.
#[derive(Clone, Copy, Debug)]
pub struct ShowCluster;

impl ShowCluster {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok(cursor.eat("cluster").then_some(ShowCluster))
    }
}

/// SHOW JOBS, SHOW JOB.
#[derive(Clone, Copy, Debug)]
pub struct ShowJobs {
    /// The job ID given to SHOW JOB.
    pub only: Option<u64>,
}

impl ShowJobs {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if cursor.eat("jobs") {
            return Ok(Some(ShowJobs { only: None }));
        }
        Ok(job(cursor)?.map(|id| ShowJobs { only: Some(id) }))
    }
}

/// `SHOW hba_rules`.
#[derive(Clone, Copy, Debug)]
pub struct ShowHbaRules;

impl ShowHbaRules {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok((cursor.eat("hba_rules") && cursor.at_end()).then_some(ShowHbaRules))
    }
}
