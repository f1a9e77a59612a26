//! RESTORE TABLE from the cluster's own history, and SHOW DROPPED TABLES.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::rights::Rights;
use sql_catalog_store::databases;
use sql_catalog_store::image::{self, Contents};
use sql_parse::{BackupCommand, BackupTargets, Name};
use sql_records::jobs::{self, Job, JobKey, RestoredKey, RestoredKeys, Task};
use sql_statement::context::roles::authority::name_in_errors;
use sql_statement::context::{StatementContext, undefined};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, cut_bytes};
use txn::Timestamp;
use txn::db::TxnOptions;

use super::undo_rights::Versions;
use super::{MAX_DESCRIPTION, create_job, time};
use crate::dependents;
use crate::errors::{invalid, listed, notice, warning};
use crate::losses::{self, Loss};
use crate::manifest::{Scope, TableName, utc};
use crate::recomputation::{Recomputations, wait_for};
use crate::restore::{Preview, prepare};
use crate::selection::{self, MAX_NAME_BYTES};
use crate::source::{Source, snapshot_time};
use crate::state::{Access, DatabasePlan, Plan, RestorePlan};

pub(super) const RESTORE_COLUMNS: [(&str, SqlType); 4] = [
    ("restored_to", SqlType::TimestampTz(None)),
    ("targets", SqlType::Text),
    ("tables", SqlType::Int8),
    ("entries", SqlType::Int8),
];
pub(super) const LOSS_COLUMNS: [(&str, SqlType); 6] = [
    ("schema_name", SqlType::Text),
    ("table_name", SqlType::Text),
    ("operation", SqlType::Text),
    ("last_readable", SqlType::TimestampTz(None)),
    ("expires", SqlType::TimestampTz(None)),
    ("as_of", SqlType::Text),
];

fn operation(loss: &Loss) -> &'static str {
    if loss.is_drop { "DROP" } else { "TRUNCATE" }
}

/// Returns the rows of SHOW DROPPED TABLES: the losses of the tables that the role owned.
#[txn::boxed]
pub async fn list(cx: &mut StatementContext<'_>) -> SqlResult<Vec<Vec<Datum>>> {
    let role = cx.current_role().await?.bound;
    let mut losses = losses::all(cx).await?;
    losses.retain(|loss| {
        role.as_ref().is_none_or(|it| it.owns(&Rights { owner: loss.table.owner, grants: None }))
    });
    let row = |loss: &Loss| {
        let exact = format!("{}000000.{:010}", loss.before.wall_ms(), loss.before.counter());
        vec![
            Datum::text(loss.table.schema.as_str()),
            Datum::text(loss.table.name.as_str()),
            Datum::text(operation(loss)),
            time(loss.before),
            time(loss.expiry),
            Datum::text(exact),
        ]
    };
    Ok(losses.iter().map(row).collect())
}

/// A restore whose job runs once the statement's transaction commits.
pub struct Undo {
    job: u32,
    is_detached: bool,
    at: Timestamp,
    targets: String,
    tables: usize,
    later: Recomputations,
    /// Messages for the client.
    pub notices: Vec<SqlError>,
    /// The job that adds the foreign keys to other tables, if there are any.
    pub keys_job: Option<JobKey>,
}

impl Undo {
    /// Checks the statement, and creates its job in the context's transaction.
    #[txn::boxed]
    pub async fn start(
        cx: &mut StatementContext<'_>,
        command: &BackupCommand,
        as_of: Option<Timestamp>,
    ) -> SqlResult<Undo> {
        let engine = cx.session.engine;
        cx.current_role = cx.current_role().await?;
        cx.check_not_read_only("RESTORE")?;
        let BackupTargets::Tables(names) = &command.targets else {
            return Err(SqlError::internal("a restore from the history without tables"));
        };
        let new_name = command.option("new_table_name");
        check_names(cx, names, new_name)?;
        let mut notices = Vec::new();
        let at = match as_of {
            Some(at) => at,
            None => Box::pin(before_last_loss(cx, names, &mut notices)).await?,
        };
        let source = Source::cluster(engine, at).await;
        let started = snapshot_time(engine, None).await?;
        let past = source.image(image::database_spans(engine.database, Some(&[]))).await?;
        let then = past.contents(engine.database)?;
        let mut txn = engine.db.begin(TxnOptions::default());
        let database =
            databases::all(&mut txn).await?.into_iter().find(|it| it.id == engine.database);
        let database = database.ok_or_else(|| databases::unknown(cx.session.database))?;
        let present = Contents::read(&mut txn, engine.database).await?;

        let mut scope = Scope { databases: vec![database.name.clone()], ..Scope::default() };
        let is_detached = command.option("detached").is_some();
        let skips_keys = command.option("skip_missing_foreign_keys").is_some();
        let id = database.id.0;
        let name = database.name.clone();
        let mut plan = RestorePlan {
            at: at.raw(),
            history_until: started.raw().max(at.raw()),
            is_by_owner: cx.current_role.bound.is_some(),
            databases: vec![DatabasePlan { source: id, target: id, name, ..Default::default() }],
            new_table_name: new_name.map(str::to_owned),
            // A job of their own adds the keys to other tables, and the statement reports on them.
            skips_foreign_keys: skips_keys || !is_detached,
            resumes_schedules: command.option("resume_schedules").is_some(),
            ..RestorePlan::default()
        };
        for name in names {
            let schemas = cx.session.settings.present().schemas_of(name);
            let table = selection::find(&then, &schemas, &name.name).map_err(|_| {
                let error = undefined(name);
                SqlError { message: format!("{} at {}", error.message, utc(at)), ..error }
            })?;
            plan.tables.push(table.id.0);
            scope.tables.push(TableName { schema: table.schema.clone(), name: table.name.clone() });
        }
        let mut preview = Box::pin(prepare(cx, &source, &mut plan)).await.map_err(with_hint)?;
        if let Some(role) = cx.current_role.bound.clone() {
            let roles_then = past.roles()?.seen_from(&database);
            let versions = Versions { then: &then, present: &present, preview: &preview };
            Box::pin(versions.check(cx, &roles_then, &role)).await?;
        }
        // Its error tells of the rows, so it follows the check of the role.
        Box::pin(preview.check_rows(&source, &mut plan)).await?;
        let chosen = selection::with_parts(&then.descriptors, &plan.tables);
        notices.extend(describe_omissions(&then, &chosen, &preview)?);
        notices.extend(dependents::describe_detached(
            &then.descriptors,
            &preview.restored,
            &present.descriptors,
        ));
        let keys = match skips_keys {
            true => Vec::new(),
            false => {
                dependents::outside_keys(&then.descriptors, &preview.restored, &present.descriptors)
            }
        };
        let Preview { tables, notices: more, later, .. } = preview;
        notices.extend(more);
        let targets = scope.describe();
        let subject = format!("{targets} AS OF SYSTEM TIME '{}'", utc(at));
        if !keys.is_empty() {
            plan.keys_job = Some(Box::new(job_for_keys(cx, keys, &targets).await?));
        }
        let keys_job = plan.keys_job.as_deref().map(Job::key);
        let plan = Plan { restore: Some(plan), ..Plan::default() };
        let job =
            create_job(cx, ("RESTORE", subject), plan, Access::default(), is_detached).await?;
        Ok(Undo { job, is_detached, at, targets, tables, later, notices, keys_job })
    }

    /// Does the work that follows the commit and the job, and returns the result's row.
    #[txn::boxed]
    pub async fn finish(&mut self, engine: &SqlEngine) -> SqlResult<Vec<Datum>> {
        if self.is_detached {
            return Ok(vec![Datum::Int8(self.job.into())]);
        }
        self.later.wait(engine).await?;
        if let Some(key) = self.keys_job
            && let Some(Job { task: Some(Task::RestoredKeys(work)), .. }) =
                wait_for(engine, key).await
        {
            self.notices.extend(work.keys.iter().filter_map(RestoredKey::warning));
        }
        // The restore has succeeded, so a failure to read its count must not be an error.
        let ended = jobs::read(&engine.db, JobKey { table: TableId(0), id: self.job }).await;
        let entries = ended.ok().flatten().map(|job| job.progress.rows.cast_signed());
        Ok(vec![
            time(self.at),
            Datum::text(self.targets.as_str()),
            Datum::Int8(self.tables as i64),
            entries.map_or(Datum::Null, Datum::Int8),
        ])
    }
}

/// Describes the job that adds foreign keys as the current role.
async fn job_for_keys(
    cx: &mut StatementContext<'_>,
    keys: Vec<RestoredKey>,
    targets: &str,
) -> SqlResult<Job> {
    let lock_timeout = cx.session.settings.get("lock_timeout").map(|it| it.to_string());
    Ok(Job {
        id: cx.open.catalog.allocate(1).await?,
        database: cx.session.engine.database.0,
        task: Some(Task::RestoredKeys(RestoredKeys { keys, lock_timeout })),
        description: format!("add the foreign keys of {}", cut_bytes(targets, MAX_DESCRIPTION)),
        role: cx.current_role.role,
        user: cx.session.identity.name(cx.session.settings.present()).to_owned(),
        ..Job::default()
    })
}

fn check_names(cx: &StatementContext<'_>, names: &[Name], new: Option<&str>) -> SqlResult<()> {
    if names.iter().any(|name| name.database.iter().any(|it| it != cx.session.database)) {
        return Err(SqlError::unsupported(
            "restoring a table of another database without a backup",
        ));
    }
    match new {
        Some(_) if names.len() > 1 => {
            Err(invalid("new_table_name applies only to a restore of one table"))
        }
        Some(new) if new.len() > MAX_NAME_BYTES => {
            Err(invalid(format!("new_table_name is longer than {MAX_NAME_BYTES} bytes")))
        }
        _ => Ok(()),
    }
}

/// Rewords the errors of `placement`, which speak of a backup and of other databases.
fn with_hint(error: SqlError) -> SqlError {
    match error.state {
        SqlState::DUPLICATE_TABLE => error.hint(
            "Restore it WITH new_table_name, or copy its rows with INSERT ... SELECT ... AS OF SYSTEM TIME.",
        ),
        _ if error.hint.as_deref() == Some("Restore into another database.") => {
            let message = error.message.replace("the one in the backup", "the one of that time");
            SqlError { message, ..error }
                .hint("Rename the existing one, or use CREATE TABLE ... AS with AS OF SYSTEM TIME.")
        }
        _ => error,
    }
}

/// Returns the time just before the newest commit that dropped or truncated the tables.
async fn before_last_loss(
    cx: &StatementContext<'_>,
    names: &[Name],
    notices: &mut Vec<SqlError>,
) -> SqlResult<Timestamp> {
    let all = losses::all(cx).await?;
    let mut last = None::<&Loss>;
    let hint = "Give a time with AS OF SYSTEM TIME. SHOW DROPPED TABLES lists the recent ones.";
    for name in names {
        let schemas = cx.session.settings.present().schemas_of(name);
        let found = schemas.iter().find_map(|schema| {
            all.iter().find(|loss| loss.table.schema == *schema && loss.table.name == name.name)
        });
        let Some(found) = found else {
            let text =
                format!("table \"{}\" was not dropped or truncated within the GC age", name.name);
            return Err(SqlError::new(SqlState::UNDEFINED_TABLE, text).hint(hint));
        };
        if last.replace(found).is_some_and(|other| other.before != found.before) {
            return Err(
                invalid("the tables were dropped or truncated at different times").hint(hint)
            );
        }
    }
    let last = last.ok_or_else(|| SqlError::internal("a restore without tables"))?;
    let text =
        format!("restoring the state before the {} at {}", operation(last), utc(last.before));
    notices.push(notice(text));
    Ok(last.before)
}

/// Tells the client what the restored tables lack.
fn describe_omissions(
    then: &Contents,
    chosen: &BTreeSet<TableId>,
    preview: &Preview,
) -> SqlResult<Vec<SqlError>> {
    let mut notices = Vec::new();
    let dependents = dependents::describe_all(&then.descriptors, chosen, &preview.restored)?;
    if !dependents.is_empty() {
        let text = format!("these dependent objects are not restored: {}", listed(&dependents));
        notices.push(notice(text).hint(
            "Those that exist keep using the original. Read the definitions of the others with AS OF SYSTEM TIME.",
        ));
    }
    let names = |ids: &BTreeSet<TableId>| {
        let objects = ids.iter().filter_map(|id| preview.restored.get(id));
        let names = Vec::from_iter(objects.map(|it| quoted_identifier(name_in_errors(it))));
        (!names.is_empty()).then(|| listed(&names))
    };
    notices.extend(names(&preview.restrictions.privileges).map(|names| {
        notice(format!("later revocations and changes of owner also apply to {names}"))
    }));
    notices.extend(names(&preview.restrictions.policies).map(|names| {
        warning(format!("row-level security hides more rows than at the restored time in {names}"))
            .detail("A policy has changed since, or reads a table that is not restored.")
            .hint("Create the missing policies.")
    }));
    Ok(notices)
}
