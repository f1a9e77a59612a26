//! Decides whether row work runs online, and creates the job (`sql_records::jobs`) for it.

use sql_catalog::descriptor::{CheckDescriptor, TableDescriptor, TableId};
use sql_catalog_store::staging::change_log_of;
use sql_records::jobs::parts::Part;
use sql_records::jobs::{self, Job, NamedCheck, Task};
use sql_rows::OrSql;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::cut_bytes;

use crate::catalog::Catalog;
use crate::{change, ingestion, rows};

/// Maximum bytes of statement text in SHOW JOBS.
const MAX_DESCRIPTION: usize = 1_024;

/// The task of validating a check.
pub(super) fn of_check(check: &CheckDescriptor) -> Task {
    Task::Check(NamedCheck { name: check.name.clone(), expr: check.expr.clone(), not_null: None })
}

/// Returns whether to use a job: the table is large and the statement is its own transaction.
pub(crate) async fn needs_job(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    Ok(cx.open.alone
        && !table.is_temporary()
        && rows::has_many_rows(&mut cx.open.txn, table).await?)
}

/// Creates a job for a table or its named index, constraint or column. The statement waits for
/// it after committing. If `adds`, a failed job drops the object. Returns the job's ID.
pub(crate) async fn create_job(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    name: &str,
    task: Task,
    adds: bool,
) -> SqlResult<u32> {
    create_job_with_parts(cx, table, name, (task, Vec::new()), adds).await
}

/// Like [`create_job`]. With parts, `task` only describes the job.
pub(crate) async fn create_job_with_parts(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    name: &str,
    (task, parts): (Task, Vec<Part>),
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
    let mut job = Job {
        id: Catalog::of(cx).allocate(1).await?,
        database: cx.session.engine.database.0,
        table: table.id.0,
        task: Some(task),
        adds,
        description,
        role: cx.session.identity.definer.map_or(cx.current_role.role, |owner| owner.role),
        user: cx.session.identity.name(cx.session.settings.present()).to_owned(),
        search_path: cx.session.settings.get("search_path"),
        time_zone: cx.session.settings.get("TimeZone"),
        date_style: cx.session.settings.get("DateStyle"),
        interval_style: cx.session.settings.get("IntervalStyle"),
        created: cx.session.statement_time,
        modified: cx.session.statement_time,
        awaited_by: cx.session.resources.advisory.owner(),
        ..Job::default()
    };
    if !parts.is_empty() {
        job.divide(parts);
    }
    cx.open.jobs.push((job.key(), true));
    jobs::put(&mut cx.open.txn, &job).or_sql()?;
    Ok(job.id)
}

/// Lets a backfill job use ingestion if the table is large, by giving it a change log.
pub(crate) async fn offer_ingestion(
    cx: &mut CatalogEditor<'_>,
    table: &mut TableDescriptor,
    job: u32,
) -> SqlResult<()> {
    if ingestion::is_worthwhile(cx, table).await? {
        table.layout.change_logs.push(change_log_of(job));
    }
    Ok(())
}

/// Fails with 55006 during a validation or transition, which needs a stable table definition.
pub(crate) async fn check_no_validation(
    cx: &mut CatalogEditor<'_>,
    table: TableId,
) -> SqlResult<()> {
    // The statement has already checked, or belongs to that job.
    if change::dry_run(cx.open, table).is_some() {
        return Ok(());
    }
    let table = cx.session.engine.database.place(table);
    let all = jobs::of_table(&mut cx.open.txn, table).await?;
    let Some(job) =
        all.iter().find(|it| !matches!(it.task, Some(Task::Index(_) | Task::Recompute(_))))
    else {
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
