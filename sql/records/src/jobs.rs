//! Job records: the work on a table's rows that remains after a schema change commits.
//!
//! ```text
//!  paused ◀─ PAUSE ─▶ running ─▶ succeeded
//!     │      RESUME      │ an error, CANCEL
//!     └─── CANCEL ──▶ reverting ─▶ failed, canceled
//! ```
//!
//! - JOBS-1. A job is created atomically with the table version that needs it, and finished
//!   atomically with the version that no longer does.
//! - JOBS-2. A job's row names at most one *runner*. Every transaction in which a runner writes
//!   locks the row and checks that name. This stops a replaced or paused runner regardless of its
//!   clock.
//! - JOBS-3. Progress commits atomically with the work it records.
//! - JOBS-4. The runner's separate claim (`claim`) only determines when another node may adopt the
//!   job.
//! - JOBS-5. Whoever waits for an advisory lock of the session that awaits a job also waits for the
//!   job. Each runner therefore reports its waits as that session's.

mod checkpoint;
pub mod parts;
pub mod progress;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_rows::OrSql;
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::cut_bytes;
use txn::db::{Access, Db, TxnError, TxnHandle, TxnMeta, TxnOptions};

pub use self::checkpoint::Checkpoint;
use crate::claim::{Claim, Claims, Heartbeat, Kind, Record};
use crate::codec::{self, decode_in_txn};
use crate::keys;

/// Maximum number of active jobs scanned. Each was started by a statement that waited for it.
const MAX_ACTIVE: usize = 10_000;
/// Number of finished jobs retained.
const MAX_ENDED: usize = 1_000;
/// The last successful backups of this many targets are retained too, and as many failed ones, so
/// that monitoring knows of them however many other jobs have run since.
const MAX_LAST_BACKUPS: usize = 200;
/// Maximum stored bytes per error field.
const MAX_TEXT: usize = 4_096;

/// A job's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Status {
    /// In progress, or waiting for a runner.
    Running = 0,
    /// Stopped until RESUME JOB.
    Paused = 1,
    /// The job is undoing its committed schema change.
    Reverting = 2,
    /// Completed.
    Succeeded = 3,
    /// Reverted after an error.
    Failed = 4,
    /// Reverted on request.
    Canceled = 5,
}

impl Status {
    /// Returns CockroachDB's name for the status.
    pub fn name(self) -> &'static str {
        match self {
            Status::Running => "running",
            Status::Paused => "paused",
            Status::Reverting => "reverting",
            Status::Succeeded => "succeeded",
            Status::Failed => "failed",
            Status::Canceled => "canceled",
        }
    }
}

/// A job's work.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Task {
    /// Backfills the index with this ID.
    #[prost(uint32, tag = "20")]
    Index(u32),
    /// Validates a check constraint.
    #[prost(message, tag = "21")]
    Check(NamedCheck),
    /// Validates the foreign key with this OID.
    #[prost(uint32, tag = "22")]
    ForeignKey(u32),
    /// A column backfill from a build without transitions. The adopting runner reverts it.
    #[prost(uint32, tag = "23")]
    Column(u32),
    /// Migrates the rows to the table's new schema.
    #[prost(message, tag = "24")]
    Transition(Alteration),
    /// Computes columns again after a restore.
    #[prost(message, tag = "25")]
    Recompute(Recomputation),
    /// Adds the foreign keys of tables that were restored from the history. The job's table ID is zero,
    /// and its progress counts the keys.
    #[prost(message, tag = "26")]
    RestoredKeys(RestoredKeys),
    /// Moves the rows of a database's tables to where its distribution wants them. The job's table ID
    /// is zero, and its progress counts the tables.
    #[prost(message, tag = "27")]
    Distribute(()),
    /// Backs up, restores or copies data (`sql_backup`). Holds the statement's name. The job's table
    /// ID is zero.
    #[prost(string, tag = "30")]
    Transfer(String),
    /// Runs a schedule once. The job's table ID is zero.
    #[prost(message, tag = "40")]
    Scheduled(ScheduledRun),
}

/// The generated columns and index expressions whose inputs a restore has changed.
#[derive(Clone, PartialEq, Message)]
pub struct Recomputation {
    /// The IDs of their columns.
    #[prost(uint32, repeated, tag = "1")]
    pub columns: Vec<u32>,
}

/// The foreign keys from restored tables to those that exist already.
#[derive(Clone, PartialEq, Message)]
pub struct RestoredKeys {
    /// The keys, in the order in which the job adds them.
    #[prost(message, repeated, tag = "1")]
    pub keys: Vec<RestoredKey>,
    /// The `lock_timeout` of the RESTORE statement.
    #[prost(string, optional, tag = "2")]
    pub lock_timeout: Option<String>,
}

/// A foreign key of a restored table.
#[derive(Clone, PartialEq, Message)]
pub struct RestoredKey {
    /// The constraint's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The ALTER TABLE statement that adds it.
    #[prost(string, tag = "2")]
    pub addition: String,
    /// The statement that validates it, if it was valid at the restored time.
    #[prost(string, optional, tag = "3")]
    pub validation: Option<String>,
    /// The message of the error that has stopped one of these statements.
    #[prost(string, optional, tag = "4")]
    pub error: Option<String>,
    /// The job has added the constraint.
    #[prost(bool, tag = "5")]
    pub is_added: bool,
}

impl RestoredKey {
    /// Returns a warning unless the key is as it was at the restored time.
    pub fn warning(&self) -> Option<SqlError> {
        let (outcome, hint) = match (self.is_added, &self.error) {
            (true, None) => return None,
            (true, _) => ("is NOT VALID", "Repair the rows, and use VALIDATE CONSTRAINT.".into()),
            (false, _) => ("is not restored", format!("Add it with: {}", self.addition)),
        };
        let cause = self.error.as_deref().unwrap_or("its job was canceled");
        let text = format!("foreign key \"{}\" {outcome}: {cause}", self.name);
        Some(SqlError::new(SqlState::WARNING, text).hint(hint))
    }
}

/// The state of one run of a schedule.
#[derive(Clone, PartialEq, Message)]
pub struct ScheduledRun {
    /// The schedule's name.
    #[prost(string, tag = "1")]
    pub schedule: String,
    /// The table whose expired rows it deletes, instead of running a statement.
    #[prost(uint32, optional, tag = "2")]
    pub ttl_table: Option<u32>,
    /// The number of attempts begun.
    #[prost(uint32, tag = "3")]
    pub attempts: u32,
    /// The statement has committed.
    #[prost(bool, tag = "4")]
    pub is_committed: bool,
    /// The jobs that the statement started, such as a backup.
    #[prost(message, repeated, tag = "5")]
    pub started: Vec<StartedJob>,
}

/// The stored form of a [`JobKey`].
#[derive(Clone, PartialEq, Message)]
pub struct StartedJob {
    /// The table's ID.
    #[prost(uint32, tag = "1")]
    pub table: u32,
    /// The job's ID.
    #[prost(uint32, tag = "2")]
    pub id: u32,
}

/// The remaining phases of an ALTER TABLE, in order.
#[derive(Clone, PartialEq, Message)]
pub struct Alteration {
    /// Backfill the rows.
    #[prost(bool, tag = "1")]
    pub writes: bool,
    /// Validate the rows.
    #[prost(bool, tag = "2")]
    pub validates: bool,
    /// Run this statement.
    #[prost(string, tag = "3")]
    pub text: String,
}

/// Identifies a check by name and expression, since checks have no OID and names can be reused.
#[derive(Clone, PartialEq, Message)]
pub struct NamedCheck {
    /// The constraint's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its condition.
    #[prost(string, tag = "2")]
    pub expr: String,
    /// The column whose NOT NULL constraint replaces this check after validation.
    #[prost(string, optional, tag = "3")]
    pub not_null: Option<String>,
}

/// A job. Times are microseconds since 2000.
#[derive(Clone, PartialEq, Message)]
pub struct Job {
    /// The job's ID.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The ID of the table's database.
    #[prost(uint32, tag = "2")]
    pub database: u32,
    /// The table's ID.
    #[prost(uint32, tag = "3")]
    pub table: u32,
    /// `None` for a task unknown to this build, which leaves it to other nodes.
    #[prost(oneof = "Task", tags = "20, 21, 22, 23, 24, 25, 26, 27, 30, 40")]
    pub task: Option<Task>,
    /// The job added the constraint and drops it on failure.
    #[prost(bool, tag = "4")]
    pub adds: bool,
    /// Human-readable description.
    #[prost(string, tag = "5")]
    pub description: String,
    /// The role, role name and search path used to evaluate expressions.
    #[prost(uint32, tag = "6")]
    pub role: u32,
    /// The user name for the runner's session.
    #[prost(string, tag = "7")]
    pub user: String,
    /// The statement's `search_path`.
    #[prost(string, optional, tag = "8")]
    pub search_path: Option<String>,
    /// The time zone of its statement.
    #[prost(string, optional, tag = "15")]
    pub time_zone: Option<String>,
    /// Its `DateStyle` and `IntervalStyle`.
    #[prost(string, optional, tag = "16")]
    pub date_style: Option<String>,
    /// The statement's `IntervalStyle`.
    #[prost(string, optional, tag = "17")]
    pub interval_style: Option<String>,
    /// The job's [`Status`].
    #[prost(enumeration = "Status", tag = "9")]
    pub status: i32,
    /// Random ID of the only runner allowed to write (JOBS-2).
    #[prost(fixed64, optional, tag = "10")]
    pub runner: Option<u64>,
    /// The latest checkpoint.
    #[prost(message, required, tag = "11")]
    pub progress: Progress,
    /// When the job was created, in microseconds since 2000.
    #[prost(sint64, tag = "12")]
    pub created: i64,
    /// When the record last changed, in microseconds since 2000.
    #[prost(sint64, tag = "13")]
    pub modified: i64,
    /// The error that caused the job to revert.
    #[prost(message, optional, tag = "14")]
    pub error: Option<Failure>,
    /// The owner of the advisory locks of the session that waits for the job, if it has any
    /// (JOBS-5).
    #[prost(message, optional, tag = "370")]
    pub awaited_by: Option<TxnMeta>,
    /// The work on each table, if the job's own is partitioned.
    #[prost(message, repeated, tag = "18")]
    pub parts: Vec<parts::Part>,
}

/// A job's checkpoint, committed with its work (JOBS-3).
#[derive(Clone, PartialEq, Message)]
pub struct Progress {
    /// Start key of the next batch; `None` for the start of the table.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub next: Option<Bytes>,
    /// The number of rows processed.
    #[prost(uint64, tag = "2")]
    pub rows: u64,
    /// No row is left.
    #[prost(bool, tag = "3")]
    pub is_through: bool,
    /// Raw read timestamp, for a job that scans a fixed snapshot.
    #[prost(fixed64, optional, tag = "4")]
    pub as_of: Option<u64>,
    /// The uncompressed size of the entries that a backup or a copy has processed.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// The state of a build by ingestion.
    #[prost(message, optional, boxed, tag = "6")]
    pub checkpoint: Option<Box<Checkpoint>>,
}

/// The stored form of a job's error.
#[derive(Clone, PartialEq, Message)]
pub struct Failure {
    #[prost(string, tag = "1")]
    state: String,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(string, optional, tag = "3")]
    detail: Option<String>,
    #[prost(string, optional, tag = "4")]
    hint: Option<String>,
    #[prost(string, optional, tag = "5")]
    schema: Option<String>,
    #[prost(string, optional, tag = "6")]
    table: Option<String>,
    #[prost(string, optional, tag = "7")]
    constraint: Option<String>,
    #[prost(string, optional, tag = "8")]
    column: Option<String>,
}

/// A job's lookup key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobKey {
    /// The job's table, or zero.
    pub table: TableId,
    /// The job's ID.
    pub id: u32,
}

impl Job {
    /// Returns the key of the job's record.
    pub fn key(&self) -> JobKey {
        JobKey { table: TableId(self.table), id: self.id }
    }

    /// Returns the job's table.
    pub fn place(&self) -> QualifiedTableId {
        DatabaseId(self.database).place(TableId(self.table))
    }

    /// Returns whether the next batch writes rather than only validates.
    pub fn writes(&self) -> bool {
        matches!(
            self.task,
            Some(
                Task::Index(_)
                    | Task::Column(_)
                    | Task::Transition(Alteration { writes: true, .. })
            )
        )
    }

    /// Records progress. After a backfill, restarts at the first row if validation follows.
    pub fn advance(&mut self, progress: Progress) {
        self.progress = match &mut self.task {
            Some(Task::Transition(left))
                if progress.is_through && left.writes && left.validates =>
            {
                left.writes = false;
                Progress::default()
            }
            _ => progress,
        };
        if self.progress.is_through {
            self.end_part();
        }
    }

    /// Returns whether the job has reached a final status.
    pub fn has_ended(&self) -> bool {
        matches!(self.status(), Status::Succeeded | Status::Failed | Status::Canceled)
    }

    /// Returns the statement of a schedule's run, as it may be displayed.
    pub fn scheduled_statement(&self) -> Option<&str> {
        let Some(Task::Scheduled(run)) = &self.task else { return None };
        self.description.strip_prefix(&run.schedule)?.strip_prefix(": ")
    }

    /// Returns whether the job takes a backup, or is the run of a schedule that does.
    pub fn is_backup(&self) -> bool {
        match &self.task {
            Some(Task::Transfer(statement)) => statement == "BACKUP",
            _ => self.scheduled_statement().is_some_and(is_backup_statement),
        }
    }

    /// Returns whether [`Job::is_backup`] holds and the job has failed.
    pub fn is_failed_backup(&self) -> bool {
        self.status() == Status::Failed && self.is_backup()
    }

    /// Describes the job's status for the event log. Omits an error's message, which may quote table
    /// data.
    pub fn event(&self) -> String {
        format!("job {} {}: {}", self.id, self.status().name(), self.description)
    }

    /// Returns the targets of a successful backup, such as `CLUSTER` or `DATABASE a, b`.
    pub fn completed_backup(&self) -> Option<&str> {
        let rest = self.description.strip_prefix("BACKUP ")?;
        (matches!(self.task, Some(Task::Transfer(_))) && self.status() == Status::Succeeded)
            .then(|| rest.rsplit_once(" INTO ").map_or(rest, |(targets, _)| targets))
    }

    /// Returns the error that failed the job.
    pub fn error(&self) -> Option<SqlError> {
        let Failure { state, message, detail, hint, schema, table, constraint, column } =
            self.error.clone()?;
        let state = SqlState::new(&state);
        let object = ErrorObject { schema, table, constraint, column, ..ErrorObject::default() };
        let object = (object != ErrorObject::default()).then(|| Box::new(object));
        Some(SqlError { detail, hint, object, ..SqlError::new(state, message) })
    }

    /// Marks the job as reverting because of `error`.
    pub fn fail(&mut self, error: &SqlError) {
        let cut = |text: &String| cut_bytes(text, MAX_TEXT).to_owned();
        let ErrorObject { schema, table, constraint, column, .. } =
            error.object.as_deref().cloned().unwrap_or_default();
        self.set_status(Status::Reverting);
        self.error = Some(Failure {
            state: error.state.as_str().to_owned(),
            message: cut(&error.message),
            detail: error.detail.as_ref().map(cut),
            hint: error.hint.as_ref().map(cut),
            schema,
            table,
            constraint,
            column,
        });
    }

    /// Marks the job as reverting at the user's request.
    pub fn cancel(&mut self) {
        self.fail(&SqlError::new(SqlState::QUERY_CANCELED, "job canceled by user"));
    }

    /// Sets the final status after a revert.
    pub fn reverted(&mut self) {
        let is_canceled = self
            .error
            .as_ref()
            .is_some_and(|error| error.state == SqlState::QUERY_CANCELED.as_str());
        self.set_status(if is_canceled { Status::Canceled } else { Status::Failed });
    }
}

/// Returns whether a scheduled statement, whose text begins with its first word, is BACKUP.
pub fn is_backup_statement(statement: &str) -> bool {
    let first_word = statement.split(|c: char| !c.is_ascii_alphabetic()).next();
    first_word.is_some_and(|word| word.eq_ignore_ascii_case("backup"))
}

/// Stores a job as active or finished (JOBS-1). Deletes its heartbeat if it has no runner.
pub fn put(txn: &mut TxnHandle, job: &Job) -> Result<(), TxnError> {
    let active = keys::job(TableId(job.table), job.id);
    if job.has_ended() || job.runner.is_none() {
        txn.delete(keys::runner(job.id))?;
    }
    if !job.has_ended() {
        return txn.put(active, codec::encode(job));
    }
    txn.delete(active)?;
    txn.put(keys::ended_job(job.id), codec::encode(job))
}

/// Reads and locks an active job.
#[txn::boxed]
pub async fn lock(txn: &mut TxnHandle, key: JobKey) -> Result<Option<Job>, TxnError> {
    let found = txn.read(keys::job(key.table, key.id), Access::FOR_UPDATE).await?;
    found.map(|bytes| decode_in_txn(&bytes)).transpose()
}

/// Records in `txn` that the job's staged indexes reflect a later time. Fails with 40001 unless its
/// runner still owns it (JOBS-2), and no other transaction has advanced the checkpoint.
#[txn::boxed]
pub async fn advance_checkpoint(
    txn: &mut TxnHandle,
    job: &Job,
    from: &Checkpoint,
    as_of: u64,
) -> SqlResult<()> {
    let lost = || SqlError::new(SqlState::SERIALIZATION_FAILURE, "runner no longer owns the job");
    let found = lock(txn, job.key()).await.or_sql()?.filter(|found| found.runner == job.runner);
    let mut found = found.ok_or_else(lost)?;
    let stored = found.progress.checkpoint.as_mut();
    let stored = stored.filter(|it| (it.staging, it.as_of) == (from.staging, from.as_of));
    stored.ok_or_else(lost)?.as_of = as_of;
    put(txn, &found).or_sql()
}

/// Reads the current state of an active or finished job.
#[txn::boxed]
pub async fn read(db: &Db, key: JobKey) -> Result<Option<Job>, TxnError> {
    read_in(&mut db.begin(TxnOptions::default()), key).await
}

/// Reads an active or finished job in `txn`.
#[txn::boxed]
pub async fn read_in(txn: &mut TxnHandle, key: JobKey) -> Result<Option<Job>, TxnError> {
    let both = [keys::job(key.table, key.id), keys::ended_job(key.id)];
    let found = txn.read_many(&both, Access::Plain).await?;
    found.into_iter().flatten().next().map(|bytes| decode_in_txn(&bytes)).transpose()
}

async fn scan(
    txn: &mut TxnHandle,
    (start, end): (Bytes, Bytes),
    limit: usize,
) -> Result<Vec<Job>, TxnError> {
    txn.scan(start, end, limit).await?.iter().map(|row| decode_in_txn(&row.value)).collect()
}

/// Returns a table's active jobs.
#[txn::boxed]
pub async fn of_table(txn: &mut TxnHandle, table: QualifiedTableId) -> SqlResult<Vec<Job>> {
    let mut jobs = scan(txn, keys::jobs(Some(table.id)), MAX_ACTIVE).await.or_sql()?;
    jobs.retain(|job| job.place().cluster_id() == table.cluster_id());
    Ok(jobs)
}

/// Returns the jobs that have not ended.
#[txn::boxed]
pub async fn active(db: &Db) -> SqlResult<Vec<Job>> {
    scan(&mut db.begin(TxnOptions::default()), keys::jobs(None), MAX_ACTIVE).await.or_sql()
}

/// Returns active jobs, then finished ones, each newest first.
#[txn::boxed]
pub async fn all(db: &Db) -> SqlResult<Vec<Job>> {
    let mut txn = db.begin(TxnOptions::default());
    let mut all = scan(&mut txn, keys::jobs(None), MAX_ACTIVE).await.or_sql()?;
    all.extend(scan(&mut txn, keys::ended_jobs(), 2 * MAX_ENDED).await.or_sql()?);
    all.sort_by_key(|job| (job.has_ended(), std::cmp::Reverse((job.created, job.id))));
    Ok(all)
}

/// Deletes the oldest finished jobs beyond the retention limit.
#[txn::boxed]
pub async fn forget_oldest(db: &Db) -> Result<(), TxnError> {
    let mut ended =
        scan(&mut db.begin(TxnOptions::default()), keys::ended_jobs(), 2 * MAX_ENDED).await?;
    ended.sort_by_key(|job| std::cmp::Reverse(job.modified));
    let mut txn = db.begin(TxnOptions::default());
    let mut targets = BTreeSet::new();
    let mut failures = BTreeSet::new();
    let kept = crate::share::kept(ended.iter().map(|job| job.role), MAX_ENDED);
    for (job, is_kept) in ended.iter().zip(kept) {
        let is_last_backup = targets.len() < MAX_LAST_BACKUPS
            && job.completed_backup().is_some_and(|target| targets.insert(target));
        let is_last_failure = failures.len() < MAX_LAST_BACKUPS
            && job.is_failed_backup()
            && failures.insert(&job.description);
        if !is_kept && !is_last_backup && !is_last_failure {
            txn.delete(keys::ended_job(job.id))?;
        }
    }
    txn.commit().await.map(|_| ())
}

/// Returns whether this build can run the job and it has no live runner (JOBS-4).
async fn is_orphan(txn: &mut TxnHandle, job: &Job) -> Result<bool, TxnError> {
    let is_due = [Status::Running, Status::Reverting].iter().any(|due| job.status == *due as i32);
    if !is_due || job.task.is_none() {
        return Ok(false);
    }
    let heartbeat = codec::get::<Heartbeat>(txn, keys::runner(job.id)).await?;
    Ok(heartbeat.is_none_or(|heartbeat| heartbeat.has_expired(txn.read_ts())))
}

/// The jobs that wait for a runner.
#[txn::boxed]
pub async fn orphans(db: &Db) -> Result<Vec<JobKey>, TxnError> {
    let mut txn = db.begin(TxnOptions::default());
    let mut orphans = Vec::new();
    for job in scan(&mut txn, keys::jobs(None), MAX_ACTIVE).await? {
        if is_orphan(&mut txn, &job).await? {
            orphans.push(job.key());
        }
    }
    Ok(orphans)
}

/// Becomes a job's runner, if it waits for one. The caller runs [`Claim::heartbeats`] beside the job.
#[txn::boxed]
pub async fn adopt(
    claims: &Arc<Claims>,
    key: JobKey,
    runner: u64,
) -> Result<Option<(Job, Arc<Claim>)>, TxnError> {
    let claim = claims.claim(Kind::JOB_RUNNER, keys::runner(key.id), runner);
    let adopted = claim.write(TxnOptions::default(), move |txn, term| {
        Box::pin(async move {
            let found = codec::get::<Job>(txn, keys::job(key.table, key.id)).await?;
            let Some(mut job) = found else { return Ok(None) };
            // An earlier attempt may have committed without an acknowledgement.
            if job.runner != Some(runner) && !is_orphan(txn, &job).await? {
                return Ok(None);
            }
            job.runner = Some(runner);
            put(txn, &job)?;
            term.put_heartbeat(txn)?;
            Ok(Some(job))
        })
    });
    let (job, _) = adopted.await?;
    Ok(job.map(|job| (job, claim)))
}
