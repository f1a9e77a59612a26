//! The statements. Those that copy data create a job, which runs once their transaction commits.

mod backup;
mod chain;
mod choice;
mod failure;
mod restore;
mod tenant;
mod undo;
mod undo_rights;

use std::time::Duration;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{DatabaseId, FIRST_NAME};
use sql_parse::{BackupAction, BackupCommand, Name};
use sql_records::jobs::{self, Job, JobKey, Task};
use sql_statement::context::StatementContext;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType, TextFormat, cut_bytes};
use txn::Timestamp;

use crate::errors::{invalid, warning};
use crate::manifest::{Header, Manifest, manifest_path};
use crate::recomputation::Recomputations;
use crate::repository::Repository;
use crate::retries::Retries;
use crate::state::{Access, JobState, Plan};
use crate::{location, maintenance};
pub use failure::record_failure;
pub use restore::start_copy;
pub use tenant::restore_tenant;
pub use undo::{Undo, list as list_dropped};

/// Milliseconds from 1970 to 2000, where PostgreSQL's time begins.
const EPOCH_MS: i64 = 946_684_800_000;
const MAX_DESCRIPTION: usize = 1_024;

const BACKUP_COLUMNS: [(&str, SqlType); 8] = [
    ("backup_id", SqlType::Text),
    ("kind", SqlType::Text),
    ("targets", SqlType::Text),
    ("start_time", SqlType::TimestampTz(None)),
    ("end_time", SqlType::TimestampTz(None)),
    ("entries", SqlType::Int8),
    ("bytes", SqlType::Int8),
    ("encrypted", SqlType::Bool),
];
const RESTORE_COLUMNS: [(&str, SqlType); 5] = [
    ("backup_id", SqlType::Text),
    ("restored_to", SqlType::TimestampTz(None)),
    ("targets", SqlType::Text),
    ("tables", SqlType::Int8),
    ("entries", SqlType::Int8),
];

/// Returns the names and types of a statement's result.
pub fn columns(command: &BackupCommand) -> &'static [(&'static str, SqlType)] {
    match command.action {
        _ if command.option("detached").is_some() => &[("job_id", SqlType::Int8)],
        BackupAction::Restore => &RESTORE_COLUMNS,
        BackupAction::Undo => &undo::RESTORE_COLUMNS,
        BackupAction::ListDropped => &undo::LOSS_COLUMNS,
        _ => &BACKUP_COLUMNS,
    }
}

/// What a statement's job is to do.
enum Work {
    Backup {
        planned: Header,
        /// The ID of the increment that closes the previous chain.
        closing: Option<String>,
    },
    Restore {
        backup: String,
        at: Timestamp,
        targets: String,
        tables: usize,
        later: Recomputations,
    },
}

/// A running statement.
pub struct Execution<'c> {
    command: &'c BackupCommand,
    repository: Repository,
    /// The job's ID and its work.
    job: Option<(u32, Work)>,
    /// Messages for the client.
    pub notices: Vec<SqlError>,
}

impl<'c> Execution<'c> {
    /// Checks the statement, and creates its job in the context's transaction. `has_succeeded` means
    /// that the same statement has worked before, so an unreachable store is no wrong address.
    pub async fn start(
        cx: &mut StatementContext<'_>,
        command: &'c BackupCommand,
        as_of: Option<Timestamp>,
        has_succeeded: bool,
    ) -> SqlResult<Self> {
        cx.current_role = cx.current_role().await?;
        cx.current_role.check_superuser(&format!("run {}", command.action.name()))?;
        if matches!(command.action, BackupAction::Restore | BackupAction::Expire) {
            cx.check_not_read_only(command.action.name())?;
        }
        let engine = cx.session.engine;
        let is_backup = matches!(command.action, BackupAction::Full | BackupAction::Incremental);
        let is_known = has_succeeded || is_backup && has_backed_up(engine, command).await?;
        let retries = if is_known { Retries::Long } else { Retries::LongOnceReached };
        let repository = Repository::open(engine, &command.location.0, retries)?;
        let mut execution = Execution { command, repository, job: None, notices: Vec::new() };
        match command.action {
            BackupAction::Full | BackupAction::Incremental => {
                Box::pin(backup::start(cx, &mut execution, as_of)).await?;
            }
            BackupAction::Restore => Box::pin(restore::start(cx, &mut execution, as_of)).await?,
            BackupAction::List | BackupAction::Verify | BackupAction::Expire => {}
            BackupAction::Undo | BackupAction::ListDropped => {
                return Err(SqlError::internal("the statement has no location"));
            }
        }
        Ok(execution)
    }

    /// Returns whether the caller must commit before [`Self::finish`].
    pub fn has_job(&self) -> bool {
        self.job.is_some()
    }

    /// Does the work that follows the commit and the job, and returns the result's rows.
    #[txn::boxed]
    pub async fn finish(&mut self, engine: &SqlEngine) -> SqlResult<Vec<Vec<Datum>>> {
        let Execution { command, repository, job, notices } = self;
        let manifests = match (command.action, &*job) {
            (_, Some((id, ..))) if command.option("detached").is_some() => {
                return Ok(vec![vec![Datum::Int8((*id).into())]]);
            }
            (_, Some((id, Work::Restore { backup, at, targets, tables, later }))) => {
                later.wait(engine).await?;
                // The restore has succeeded, so a failure to read its count must not be an error.
                let ended = jobs::read(&engine.db, JobKey { table: TableId(0), id: *id }).await;
                let entries = ended.ok().flatten().map(|job| job.progress.rows.cast_signed());
                return Ok(vec![vec![
                    Datum::text(backup.as_str()),
                    time(*at),
                    Datum::text(targets.as_str()),
                    Datum::Int8(*tables as i64),
                    entries.map_or(Datum::Null, Datum::Int8),
                ]]);
            }
            (_, Some((_, Work::Backup { planned, closing }))) => {
                let manifest = repository.manifest(&planned.id).await?;
                let is_unclosed = match closing {
                    Some(id) => !repository.exists(&manifest_path(id)).await?,
                    None => false,
                };
                if is_unclosed || manifest.header.ancestors != planned.ancestors {
                    let text = "took a full backup: the history since the last one is gone";
                    let hint = "Back up more often than the GC age, or use protect_for.";
                    notices.push(warning(text).hint(hint));
                }
                vec![manifest]
            }
            (BackupAction::List, None) => {
                let manifests = maintenance::list(repository, notices).await?;
                notices.extend(maintenance::gaps(&manifests));
                manifests
            }
            (BackupAction::Verify, None) => {
                let passphrase = command.option("encryption_passphrase");
                maintenance::verify(repository, command.backup.as_deref(), passphrase).await?
            }
            (_, None) => {
                let rule = match (keep(command)?, duration(command, "older_than")?) {
                    (None, None) => return Err(invalid("expiry needs keep or older_than")),
                    (keep, age) => (keep.unwrap_or(1), age),
                };
                maintenance::expire(engine, repository, None, rule, notices).await?
            }
        };
        Ok(manifests.iter().map(describe).collect())
    }
}

/// Returns whether the jobs' history has a successful backup into the command's location.
async fn has_backed_up(engine: &SqlEngine, command: &BackupCommand) -> SqlResult<bool> {
    let into = format!(" INTO {}", location::display(&location::parse(&command.location.0)?));
    let is_there = |job: &Job| job.completed_backup().is_some() && job.description.ends_with(&into);
    Ok(jobs::all(&engine.db).await?.iter().any(is_there))
}

fn time(ts: Timestamp) -> Datum {
    Datum::TimestampTz((ts.wall_ms() as i64 - EPOCH_MS) * 1_000)
}

fn describe(manifest: &Manifest) -> Vec<Datum> {
    let header = &manifest.header;
    let files = manifest.files().iter();
    let is_full = header.ancestors.is_empty();
    vec![
        Datum::text(header.id.as_str()),
        Datum::text(if is_full { "full" } else { "incremental" }),
        Datum::text(header.scope.describe()),
        if is_full { Datum::Null } else { time(Timestamp::from_raw(header.start)) },
        time(header.end()),
        Datum::Int8(files.clone().fold(0, |sum, file| sum.saturating_add_unsigned(file.entries))),
        Datum::Int8(files.fold(0, |sum, file| sum.saturating_add_unsigned(file.bytes))),
        Datum::Bool(header.encryption.is_some()),
    ]
}

/// Reads an option that is an interval. A month counts as 30 days.
fn duration(command: &BackupCommand, name: &str) -> SqlResult<Option<Duration>> {
    let Some(text) = command.option(name) else { return Ok(None) };
    if let Ok(Datum::Interval { months, days, micros }) =
        Datum::parse_text(SqlType::Interval(None), text, &TextFormat::UTC)
        && let days = i128::from(months) * 30 + i128::from(days)
        && let Ok(micros) = u64::try_from(days * 86_400_000_000 + i128::from(micros))
    {
        return Ok(Some(Duration::from_micros(micros)));
    }
    Err(invalid(format!("{name} must be a non-negative interval, such as '7 days'")))
}

/// Reads the number of chains that expiry spares.
fn keep(command: &BackupCommand) -> SqlResult<Option<u64>> {
    match command.option("keep").map(str::parse).transpose() {
        Ok(Some(0)) | Err(_) => Err(invalid("keep must be a positive integer")),
        Ok(keep) => Ok(keep),
    }
}

/// Returns the one database that the names are in.
fn database_of(cx: &StatementContext<'_>, names: &[Name]) -> SqlResult<String> {
    let is_first = cx.session.engine.database == DatabaseId::FIRST;
    let current = if is_first { FIRST_NAME } else { cx.session.database };
    let mut databases = names.iter().map(|name| name.database.as_deref().unwrap_or(current));
    let first = databases.next().unwrap_or(current);
    match databases.all(|other| other == first) {
        true => Ok(first.to_owned()),
        false => Err(SqlError::unsupported("naming tables of several databases")),
    }
}

/// Returns the record of a new job of the current statement.
async fn new_job(cx: &mut StatementContext<'_>, kind: &str, subject: &str) -> SqlResult<Job> {
    Ok(Job {
        id: cx.open.catalog.allocate(1).await?,
        // A runner in any other database would block DROP DATABASE.
        database: DatabaseId::FIRST.0,
        task: Some(Task::Transfer(kind.to_owned())),
        description: format!("{kind} {}", cut_bytes(subject, MAX_DESCRIPTION)),
        role: cx.current_role.role,
        user: cx.session.identity.name(cx.session.settings.present()).to_owned(),
        created: cx.session.statement_time,
        ..Job::default()
    })
}

/// Creates a job and returns its ID. The commit waits for it unless it is detached.
async fn create_job(
    cx: &mut StatementContext<'_>,
    (kind, subject): (&str, String),
    plan: Plan,
    access: Access,
    is_detached: bool,
) -> SqlResult<u32> {
    let awaited_by = cx.session.resources.advisory.owner().filter(|_| !is_detached);
    let job = Job { awaited_by, ..new_job(cx, kind, &subject).await? };
    let engine = cx.session.engine;
    let state = JobState::new(engine, job, Plan { node: engine.env.node_id.0, ..plan }, access);
    state.put_plan(&mut cx.open.txn)?;
    state.put_job(&mut cx.open.txn)?;
    cx.open.jobs.push((state.job.key(), !is_detached));
    Ok(state.job.id)
}
