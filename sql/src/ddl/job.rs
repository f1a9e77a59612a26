//! Job creation (`catalog::jobs`), PAUSE JOB, RESUME JOB and CANCEL JOB.

use sql_catalog::descriptor::{CheckDescriptor, TableDescriptor, TableId};
use sql_exec::OrSql;
use sql_parse::{CancelJob, PauseJob, ResumeJob};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::cut_bytes;

use super::{Done, Run, undefined_object};
use crate::catalog::jobs::{self, Job, NamedCheck, Status, Task};
use crate::work::Work;
use crate::work::authority::denied;

/// Maximum bytes of statement text in SHOW JOBS.
const MAX_DESCRIPTION: usize = 1_024;

impl Run for PauseJob {
    const NAME: &str = "PAUSE JOB";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        work.steer(self.0, "paused", |job| match job.status() {
            Status::Running | Status::Paused => {
                job.set_status(Status::Paused);
                true
            }
            _ => false,
        })
        .await?;
        Ok(("PAUSE JOBS 1".into(), Vec::new()))
    }
}

impl Run for ResumeJob {
    const NAME: &str = "RESUME JOB";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        work.steer(self.0, "resumed", |job| match job.status() {
            Status::Running | Status::Paused => {
                job.set_status(Status::Running);
                true
            }
            _ => false,
        })
        .await?;
        Ok(("RESUME JOBS 1".into(), Vec::new()))
    }
}

impl Run for CancelJob {
    const NAME: &str = "CANCEL JOB";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        work.steer(self.0, "canceled", |job| match job.status() {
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

/// The task of validating a check.
pub(super) fn of_check(check: &CheckDescriptor) -> Task {
    Task::Check(NamedCheck { name: check.name.clone(), expr: check.expr.clone(), not_null: None })
}

impl Work<'_> {
    /// Returns whether to use a job: the table is large and the statement is its own transaction.
    pub(super) async fn is_for_a_job(&mut self, table: &TableDescriptor) -> SqlResult<bool> {
        Ok(self.open.alone && !table.is_temporary() && self.has_many_rows(table).await?)
    }

    /// Creates a job for a table or its named index, constraint or column. The statement waits for
    /// it after committing. If `adds`, a failed job drops the object.
    pub(super) async fn leave_job(
        &mut self,
        table: &TableDescriptor,
        name: &str,
        task: Task,
        adds: bool,
    ) -> SqlResult<()> {
        let [schema, of, name] =
            [table.schema.as_str(), table.name.as_str(), name].map(quoted_identifier);
        let description = match &task {
            Task::Index(_) => format!("CREATE INDEX {name} ON {schema}.{of}"),
            Task::Transition(left) => cut_bytes(&left.text, MAX_DESCRIPTION).to_owned(),
            Task::Check(NamedCheck { not_null: Some(_), .. }) => {
                format!("ALTER TABLE {schema}.{of} ALTER COLUMN {name} SET NOT NULL")
            }
            _ if adds => format!("ALTER TABLE {schema}.{of} ADD CONSTRAINT {name}"),
            _ => format!("ALTER TABLE {schema}.{of} VALIDATE CONSTRAINT {name}"),
        };
        let job = Job {
            id: self.allocate(1).await?,
            database: self.engine.database.0,
            table: table.id.0,
            task: Some(task),
            adds,
            description,
            role: self.who.definer.map_or(self.acting.role, |owner| owner.role),
            user: self.who.name(self.settings.present()).to_owned(),
            search_path: self.settings.get("search_path"),
            time_zone: self.settings.get("TimeZone"),
            date_style: self.settings.get("DateStyle"),
            interval_style: self.settings.get("IntervalStyle"),
            created: self.time,
            modified: self.time,
            ..Job::default()
        };
        self.open.jobs.push((job.key(), true));
        jobs::put(&mut self.open.txn, &job).or_sql()
    }

    /// Fails with 55006 during a validation or transition, which needs a stable table definition.
    pub(super) async fn check_none_is_validated(&mut self, table: TableId) -> SqlResult<()> {
        // The statement has already checked, or belongs to that job.
        if self.rehearsal(table).is_some() {
            return Ok(());
        }
        let all = jobs::of_table(&mut self.open.txn, table).await?;
        let Some(job) = all.iter().find(|job| !matches!(job.task, Some(Task::Index(_)))) else {
            return Ok(());
        };
        let text = match job.task {
            Some(Task::Column(_) | Task::Transition(_)) => "the table is being altered",
            _ => "a constraint of the table is being validated",
        };
        Err(SqlError::new(SqlState::OBJECT_IN_USE, text)
            .detail(format!("Job {} is {}: {}.", job.id, job.status().name(), job.description))
            .hint("Wait for the job to finish, or use CANCEL JOB."))
    }

    /// Changes a job's status; `change` returns false if that is not allowed. Fences the current
    /// runner (J2 of `catalog::jobs`). Any new runner starts on this node.
    async fn steer(
        &mut self,
        id: u64,
        done: &str,
        change: impl Fn(&mut Job) -> bool,
    ) -> SqlResult<()> {
        let found =
            jobs::all(&self.engine.db).await?.into_iter().find(|job| u64::from(job.id) == id);
        let found =
            found.ok_or_else(|| undefined_object(format!("job with ID {id} does not exist")))?;
        if self.acting.bound.as_ref().is_some_and(|bound| !bound.has_role(found.role)) {
            return Err(denied(format!("permission denied for job {id}")));
        }
        self.open.txn.catch_up().await.or_sql()?;
        let old = match jobs::lock(&mut self.open.txn, found.key()).await.or_sql()? {
            Some(active) => active,
            None => jobs::read(&self.engine.db, found.key()).await.or_sql()?.unwrap_or(found),
        };
        let mut job = old.clone();
        if !change(&mut job) {
            let text = format!("job {id} with status {} cannot be {done}", old.status().name());
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text));
        }
        if job == old {
            return Ok(());
        }
        (job.runner, job.modified) = (None, self.time);
        self.open.jobs.push((job.key(), false));
        jobs::put(&mut self.open.txn, &job).or_sql()
    }
}
