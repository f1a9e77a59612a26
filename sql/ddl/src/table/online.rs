//! Decides whether row work runs online, and creates the job (`sql_schema::jobs`) for it.

use sql_catalog::descriptor::{CheckDescriptor, TableDescriptor, TableId};
use sql_exec::OrSql;
use sql_schema::jobs::{self, Job, NamedCheck, Task};
use sql_schema::staging::change_log_of;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::cut_bytes;

use crate::changer::SchemaChanger;
use crate::{ingestion, rows};

/// Maximum bytes of statement text in SHOW JOBS.
const MAX_DESCRIPTION: usize = 1_024;

/// The task of validating a check.
pub(super) fn of_check(check: &CheckDescriptor) -> Task {
    Task::Check(NamedCheck { name: check.name.clone(), expr: check.expr.clone(), not_null: None })
}

/// Returns whether to use a job: the table is large and the statement is its own transaction.
pub(crate) async fn needs_job(
    changer: &mut SchemaChanger<'_>,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    Ok(changer.cx.open.alone
        && !table.is_temporary()
        && rows::has_many_rows(changer, table).await?)
}

/// Creates a job for a table or its named index, constraint or column. The statement waits for
/// it after committing. If `adds`, a failed job drops the object. Returns the job's ID.
pub(crate) async fn create_job(
    changer: &mut SchemaChanger<'_>,
    table: &TableDescriptor,
    name: &str,
    task: Task,
    adds: bool,
) -> SqlResult<u32> {
    let is_unique = table.building.iter().any(|index| index.name == name && index.unique);
    let [schema, of, name] =
        [table.schema.as_str(), table.name.as_str(), name].map(quoted_identifier);
    let description = match &task {
        Task::Index(_) if is_unique => format!("CREATE UNIQUE INDEX {name} ON {schema}.{of}"),
        Task::Index(_) => format!("CREATE INDEX {name} ON {schema}.{of}"),
        Task::Transition(left) => cut_bytes(&left.text, MAX_DESCRIPTION).to_owned(),
        Task::Check(NamedCheck { not_null: Some(_), .. }) => {
            format!("ALTER TABLE {schema}.{of} ALTER COLUMN {name} SET NOT NULL")
        }
        _ if adds => format!("ALTER TABLE {schema}.{of} ADD CONSTRAINT {name}"),
        _ => format!("ALTER TABLE {schema}.{of} VALIDATE CONSTRAINT {name}"),
    };
    let job = Job {
        id: changer.allocate(1).await?,
        database: changer.cx.session.engine.database.0,
        table: table.id.0,
        task: Some(task),
        adds,
        description,
        role: changer
            .cx
            .session
            .identity
            .definer
            .map_or(changer.cx.current_role.role, |owner| owner.role),
        user: changer.cx.session.identity.name(changer.cx.session.settings.present()).to_owned(),
        search_path: changer.cx.session.settings.get("search_path"),
        time_zone: changer.cx.session.settings.get("TimeZone"),
        date_style: changer.cx.session.settings.get("DateStyle"),
        interval_style: changer.cx.session.settings.get("IntervalStyle"),
        created: changer.cx.session.statement_time,
        modified: changer.cx.session.statement_time,
        awaited_by: jobs::awaited_by(&changer.cx.open.txn, changer.cx.session.advisory.owner()),
        ..Job::default()
    };
    changer.cx.open.jobs.push((job.key(), true));
    jobs::put(&mut changer.cx.open.txn, &job).or_sql()?;
    Ok(job.id)
}

/// Lets a backfill job use ingestion if the table is large, by giving it a change log.
pub(crate) async fn offer_ingestion(
    changer: &mut SchemaChanger<'_>,
    table: &mut TableDescriptor,
    job: u32,
) -> SqlResult<()> {
    if ingestion::is_worthwhile(changer, table).await? {
        table.layout.change_logs.push(change_log_of(job));
    }
    Ok(())
}

/// Fails with 55006 during a validation or transition, which needs a stable table definition.
pub(super) async fn check_none_is_validated(
    changer: &mut SchemaChanger<'_>,
    table: TableId,
) -> SqlResult<()> {
    // The statement has already checked, or belongs to that job.
    if changer.dry_run(table).is_some() {
        return Ok(());
    }
    let all = jobs::of_table(&mut changer.cx.open.txn, table).await?;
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
