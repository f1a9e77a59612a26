//! RESTORE TABLE from the cluster's own history, and SHOW DROPPED TABLES.
//!
//! - UNDO-1. A role that is no superuser must own all that it restores, at the restored time and in
//!   its last version. It needs its present privileges on the existing objects that those will use.

use std::collections::BTreeSet;

use sql_catalog::descriptor::rights::{Privileges, Rights, Securable};
use sql_catalog::descriptor::roles::{Authority, Roles};
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_parse::{BackupCommand, BackupTargets, Name};
use sql_schema::databases;
use sql_schema::image::{self, Contents};
use sql_schema::jobs::{self, Job, JobKey, RestoredKey, RestoredKeys, Task};
use sql_statement::context::authority::{denied, denied_for, name_in_errors, noun};
use sql_statement::context::{StatementContext, undefined};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, cut_bytes};
use txn::Timestamp;
use txn::db::TxnOptions;
use txn::version::{FINALIZE_COMMAND, Gate};

use super::{MAX_DESCRIPTION, create_job, time};
use crate::dependents;
use crate::errors::{invalid, listed, notice, refused, warning};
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

fn check_gate(engine: &SqlEngine, what: &str) -> SqlResult<()> {
    if engine.db.version().is_active(Gate::Definitions4) {
        return Ok(());
    }
    Err(refused(format!("{what} needs cluster version {}", Gate::Definitions4.version()))
        .hint(format!("Upgrade all nodes and run `{FINALIZE_COMMAND}`.")))
}

fn operation(loss: &Loss) -> &'static str {
    if loss.is_drop { "DROP" } else { "TRUNCATE" }
}

/// Returns the rows of SHOW DROPPED TABLES: the losses of the tables that the role owned.
#[txn::boxed]
pub async fn list(cx: &mut StatementContext<'_>) -> SqlResult<Vec<Vec<Datum>>> {
    check_gate(cx.session.engine, "SHOW DROPPED TABLES")?;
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
        check_gate(engine, "RESTORE without a backup")?;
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
        let (source, started) =
            (Source::cluster(engine, at).await, snapshot_time(engine, None).await?);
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
        let (id, name) = (database.id.0, database.name.clone());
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
        let preview = Box::pin(prepare(cx, &source, &mut plan)).await.map_err(with_hint)?;
        if let Some(role) = cx.current_role.bound.clone() {
            let roles = cx.roles().await?.and_then(|it| it.roles().cloned()).unwrap_or_default();
            let roles_then = past.roles()?.seen_from(&database);
            let versions = Versions { then: &then, present: &present, preview: &preview };
            versions.check_rights((&roles_then, &roles), &role)?;
        }
        let chosen = selection::with_parts(&then.descriptors, &plan.tables);
        notices.extend(describe_omissions(&then, &chosen, &preview)?);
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
    pub async fn finish(&mut self, engine: &SqlEngine) -> Vec<Datum> {
        if self.is_detached {
            return vec![Datum::Int8(self.job.into())];
        }
        self.notices.extend(self.later.wait(engine).await);
        if let Some(key) = self.keys_job
            && let Some(Job { task: Some(Task::RestoredKeys(work)), .. }) =
                wait_for(engine, key).await
        {
            self.notices.extend(work.keys.iter().filter_map(RestoredKey::warning));
        }
        // The restore has succeeded, so a failure to read its count must not be an error.
        let ended = jobs::read(&engine.db, JobKey { table: TableId(0), id: self.job }).await;
        let entries = ended.ok().flatten().map(|job| job.progress.rows.cast_signed());
        vec![
            time(self.at),
            Datum::text(self.targets.as_str()),
            Datum::Int8(self.tables as i64),
            entries.map_or(Datum::Null, Datum::Int8),
        ]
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
    let (all, mut last) = (losses::all(cx).await?, None::<&Loss>);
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

/// The objects of a restore at the restored time, as they will be, and as they are.
struct Versions<'v> {
    then: &'v Contents,
    present: &'v Contents,
    preview: &'v Preview,
}

impl Versions<'_> {
    /// Fails with 42501 unless `role` meets UNDO-1.
    fn check_rights(
        &self,
        (roles_then, roles): (&Roles, &Roles),
        role: &Authority,
    ) -> SqlResult<()> {
        let role_then = roles_then.authority(role.role);
        let may = |role: &Authority, roles: &Roles, schema: &str, wanted| match role
            .privileges(&roles.schema(schema), Securable::Schema)
            .has(wanted)
        {
            true => Ok(()),
            false => Err(denied(format!("permission denied for schema {schema}"))),
        };
        for (id, new) in &self.preview.restored {
            let old = self.then.descriptors.get(id).unwrap_or(new);
            if !owns(&role_then, old) || !owns(role, new) {
                let text = format!("must be owner of {} {}", noun(old), name_in_errors(old));
                return Err(denied(text).detail("A restore needs ownership then and afterwards."));
            }
            may(&role_then, roles_then, &old.schema, Privileges::USAGE)?;
            let last_schema = self.preview.restrictions.schemas.get(id).unwrap_or(&old.schema);
            if self.has_schema(last_schema) {
                may(role, roles, last_schema, Privileges::USAGE)?;
            }
            if self.has_schema(&old.schema) {
                may(role, roles, &old.schema, Privileges::CREATE)?;
                continue;
            }
            // The restore creates the schema again.
            let schema = roles_then.schema(&old.schema);
            if !role_then.owns(&schema) || !role.owns(&schema) {
                return Err(denied(format!("must be owner of schema {}", old.schema)));
            }
            if !role.privileges(&roles.database, Securable::Database).has(Privileges::CREATE) {
                return Err(denied(format!("permission denied to create schema {}", old.schema)));
            }
        }
        self.present.descriptors.values().try_for_each(|object| self.check_use(object, role))
    }

    fn has_schema(&self, name: &str) -> bool {
        match name {
            sql_catalog::system::PUBLIC => !self.present.lacks_public,
            _ => self.present.schemas.contains_key(name) || !self.then.schemas.contains_key(name),
        }
    }

    /// Checks an existing object, which the restored ones may use.
    fn check_use(&self, object: &Descriptor, role: &Authority) -> SqlResult<()> {
        let used = &self.preview.used;
        let may_call = object.routines().iter().filter(|it| used.contains_key(&it.oid)).all(|it| {
            let rights = object.rights.of_routine(it.oid);
            role.privileges(&rights, Securable::Routine).has(Privileges::EXECUTE)
        });
        let held = role.privileges(&object.rights.own, object.securable());
        let may_use = match (used.get(&object.id.0), object.securable()) {
            (Some(_), Securable::Type) => held.has(Privileges::USAGE),
            // The restore moves a sequence up to the old one's position, which is far only if that is
            // another sequence.
            (Some(old), Securable::Sequence) => {
                held.has(Privileges::UPDATE) || *old == object.id.0 && held.has(Privileges::USAGE)
            }
            _ => true,
        };
        if may_call && may_use { Ok(()) } else { Err(denied_for(object)) }
    }
}

fn owns(role: &Authority, object: &Descriptor) -> bool {
    match object.is_routine_group() {
        true => object.routines().iter().all(|it| role.owns(&object.rights.of_routine(it.oid))),
        false => role.owns(&object.rights.own),
    }
}
