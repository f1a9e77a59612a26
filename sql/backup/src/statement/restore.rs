//! RESTORE and CREATE DATABASE with a template: chooses the objects and their names.

use sql_catalog::descriptor::database::{Database, TEMPLATES};

use sql_catalog_store::databases::{self, MAX_DATABASES};
use sql_catalog_store::image;
use sql_parse::BackupTargets;
use sql_rows::row;
use sql_statement::context::StatementContext;
use sql_statement::context::tenant_rows::TenantTable;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use txn::Timestamp;
use txn::db::TxnOptions;
use txn::version::{FINALIZE_COMMAND, Gate};

use super::choice::choose;
use super::{Execution, Work, create_job, database_of};
use crate::encryption::Cipher;
use crate::errors::{invalid, refused};
use crate::manifest::{Header, Scope, TableName};
use crate::restore::{Preview, prepare};
use crate::selection::{self, MAX_NAME_BYTES};
use crate::source::{Source, snapshot_time};
use crate::state::{Access, CopyOptions, DatabasePlan, Plan, RestorePlan};

/// Creates the job that copies `template` to the database `new`, which the caller has checked.
/// With a `tenant`, it copies only that one. Returns the notices.
#[txn::boxed]
pub async fn start_copy(
    cx: &mut StatementContext<'_>,
    new: Database,
    (template, tenant): (&Database, Option<&str>),
    as_of: Option<Timestamp>,
) -> SqlResult<Vec<SqlError>> {
    let engine = cx.session.engine;
    // An earlier node would take the copy's schema leases under the keys of the template's.
    engine.env.version.require(Gate::Calls5).map_err(|closed| {
        refused(format!("cannot copy a database yet: {closed}"))
            .hint("Until then, use BACKUP and RESTORE, which give the objects new OIDs.")
    })?;
    cx.current_role = cx.current_role().await?;
    let source = Source::cluster(engine, snapshot_time(engine, as_of).await?).await;
    if as_of.is_some() {
        Box::pin(crate::past_copy::check_owner(cx, &source, template)).await?;
    }
    let Database { id, name, first_owner: owner, allows_connections, is_template, .. } = new;
    let subject = [&name, &template.name].map(|name| quoted_identifier(name)).join(" TEMPLATE ");
    let mut plan = RestorePlan {
        at: source.at.raw(),
        databases: vec![DatabasePlan {
            source: template.id.0,
            target: id.0,
            name,
            is_new: true,
            ..DatabasePlan::default()
        }],
        copy: Some(CopyOptions {
            owner,
            allows_connections,
            is_template,
            tenant: tenant.map(str::to_owned),
        }),
        // A copy of the present behaves as its template does. One of the past is a restore.
        resumes_schedules: as_of.is_none(),
        skips_recomputation: true,
        ..RestorePlan::default()
    };
    let preview = Box::pin(prepare(cx, &source, &mut plan)).await?;
    if let Some(tenant) = tenant {
        TenantTable::all_in(preview.restored.values(), tenant)?;
    }
    let plan = Plan { restore: Some(plan), ..Plan::default() };
    create_job(cx, ("CREATE DATABASE", subject), plan, Access::default(), false).await?;
    Ok(preview.notices)
}

/// Chooses and checks the backup that a statement in the database `current` reads.
pub(super) async fn open<'e>(
    engine: &'e SqlEngine,
    execution: &Execution<'_>,
    current: &str,
    as_of: Option<Timestamp>,
) -> SqlResult<(Source<'e>, Header, Cipher)> {
    let command = execution.command;
    let (manifest, at) = choose(execution, current, as_of).await?;
    let cipher = manifest.unlock(&engine.env, command.option("encryption_passphrase"))?;
    let header = manifest.header;
    let repository = execution.repository.clone();
    if header.cluster_version > engine.env.version.active().0 {
        return Err(refused(format!(
            "the backup needs cluster version {}",
            header.cluster_version
        ))
        .hint(format!("Upgrade all nodes and run `{FINALIZE_COMMAND}`.")));
    }
    repository.check_chain(&header.id).await?;
    Ok((Source::backup(engine, repository, cipher, &header.id, at).await?, header, cipher))
}

pub(super) async fn start(
    cx: &mut StatementContext<'_>,
    execution: &mut Execution<'_>,
    as_of: Option<Timestamp>,
) -> SqlResult<()> {
    let command = execution.command;
    let current = database_of(cx, &[])?;
    let (source, header, cipher) =
        Box::pin(open(cx.session.engine, execution, &current, as_of)).await?;
    let at = source.at;
    let (mut plan, scope) = Box::pin(resolve(cx, execution, &source, &header.scope)).await?;
    let mut preview = Box::pin(prepare(cx, &source, &mut plan)).await?;
    Box::pin(preview.check_rows(&source, &mut plan)).await?;
    let Preview { tables, notices, later, .. } = preview;
    execution.notices.extend(notices);
    let subject =
        format!("{} FROM {} IN {}", scope.describe(), header.id, execution.repository.name);
    let plan = Plan { header: Some(header.clone()), restore: Some(plan), ..Plan::default() };
    let access = Access::new(&command.location.0, cipher);
    let is_detached = command.option("detached").is_some();
    let job = create_job(cx, ("RESTORE", subject), plan, access, is_detached).await?;
    let targets = scope.describe();
    execution.job = Some((job, Work::Restore { backup: header.id, at, targets, tables, later }));
    Ok(())
}

/// Finds the targets in the backup, and the databases that receive them.
async fn resolve(
    cx: &mut StatementContext<'_>,
    execution: &Execution<'_>,
    source: &Source<'_>,
    backed_up: &Scope,
) -> SqlResult<(RestorePlan, Scope)> {
    let command = execution.command;
    let mut known = source.image(Vec::new()).await?.databases()?;
    known.retain(|database| !is_built_in_template(database));
    let mut scope = Scope::default();
    let mut tables = Vec::new();
    let mut default_target = None;
    match &command.targets {
        BackupTargets::All if backed_up.tables.is_empty() => {
            known.retain(|one| source.covers(&row::prefix_span(&row::database_prefix(one.id))));
            scope.databases = known.iter().map(|database| database.name.clone()).collect();
        }
        BackupTargets::All => {
            scope.databases.clone_from(&backed_up.databases);
            tables.extend(backed_up.tables.iter().map(|one| (vec![one.schema.clone()], &one.name)));
        }
        BackupTargets::Databases(names) => scope.databases.clone_from(names),
        BackupTargets::Tables(names) => {
            let named = default_target.insert(database_of(cx, names)?);
            scope.databases = match backed_up.databases.len() {
                1 => backed_up.databases.clone(),
                _ => vec![named.clone()],
            };
            tables.extend(
                names.iter().map(|one| (cx.session.settings.present().schemas_of(one), &one.name)),
            );
        }
    }
    if scope.databases.is_empty() {
        let text = format!("{} does not exist at the time of the backup", backed_up.describe());
        return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, text));
    }
    scope.databases.sort();
    scope.databases.dedup();
    for (option, applies, to) in [
        ("new_db_name", tables.is_empty() && scope.databases.len() == 1, "one database"),
        ("new_table_name", tables.len() == 1, "one table"),
        ("into_db", !tables.is_empty(), "tables"),
    ] {
        let Some(name) = command.option(option) else { continue };
        if !applies {
            return Err(invalid(format!("{option} applies only to a restore of {to}")));
        } else if name.len() > MAX_NAME_BYTES {
            return Err(invalid(format!("{option} is longer than {MAX_NAME_BYTES} bytes")));
        }
    }
    let mut plan = RestorePlan {
        at: source.at.raw(),
        new_table_name: command.option("new_table_name").map(str::to_owned),
        skips_foreign_keys: command.option("skip_missing_foreign_keys").is_some(),
        resumes_schedules: command.option("resume_schedules").is_some(),
        skips_settings: command.option("skip_cluster_settings").is_some(),
        removes_regions: command.option("remove_regions").is_some(),
        is_cluster: backed_up.is_cluster() && matches!(command.targets, BackupTargets::All),
        ..RestorePlan::default()
    };
    let renamed = command.option("new_db_name").or(command.option("into_db"));
    let existing = databases::all(&mut cx.session.engine.db.begin(TxnOptions::default())).await?;
    for name in &scope.databases {
        let Some(from) = known.iter().find(|database| database.name == *name) else {
            let text = format!("database \"{name}\" does not exist at the time of the backup");
            return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, text));
        };
        let name = renamed.or(default_target.as_deref()).unwrap_or(name).to_owned();
        let (target, is_new) = match existing.iter().find(|database| database.name == name) {
            Some(found) if is_built_in_template(found) => {
                return Err(SqlError::unsupported(format!("restoring into \"{name}\"")));
            }
            Some(found) => (found.id.0, false),
            None => (cx.open.catalog.allocate_database().await?.0, true),
        };
        plan.databases.push(DatabasePlan {
            source: from.id.0,
            target,
            name,
            is_new,
            ..DatabasePlan::default()
        });
        if tables.is_empty() {
            continue;
        }
        let catalog = image::database_spans(from.id, Some(&[]));
        let contents = source.image(catalog).await?.contents(from.id)?;
        for (schemas, name) in &tables {
            let table = selection::find(&contents, schemas, name)?;
            plan.tables.push(table.id.0);
            scope.tables.push(TableName { schema: table.schema.clone(), name: table.name.clone() });
        }
    }
    if existing.len() + plan.databases.iter().filter(|one| one.is_new).count() > MAX_DATABASES {
        let text = format!("a cluster has {MAX_DATABASES} databases at most");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    let scope = if plan.is_cluster { Scope::default() } else { scope };
    Ok((plan, scope))
}

fn is_built_in_template(database: &Database) -> bool {
    TEMPLATES.iter().any(|(id, _)| *id == database.id)
}
