//! Jobs, as they are stored: what a change of the schema still has to do to a table's rows when it has been committed.
//!
//! ```text
//!  paused ◀─ PAUSE ─▶ running ─▶ succeeded
//!     │      RESUME      │ an error, CANCEL
//!     └─── CANCEL ──▶ reverting ─▶ failed, canceled
//! ```
//!
//! - J1. A job's row is written with the version of the table that needs it, and moves to those that have ended with the version that
//!   needs it no more.
//! - J2. A job has at most one *runner*, which its row names. Whatever a runner writes, it writes in a transaction that finds its own name
//!   there, under lock. So who was taken for dead, or was told to pause, does nothing more, whatever its clock says.
//! - J3. How far a job has come is written with what it has done.
//! - J4. A runner keeps a beat beside the row. That only says when another may take the job over.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{DatabaseId, TablePlace};
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::roles::BOOTSTRAP_NAME;
use sql_exec::OrSql;
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::{cut_bytes, kept};
use txn::Timestamp;
use txn::db::{CommitDeadline, Db, Txn, TxnError, TxnOptions};

use super::codec::{self, Beat, invalid};
use super::gate::{ALIVE, beat};
use super::keys;
use super::lease::Leases;

/// Jobs that have not ended and are looked at; each has had a statement that waited for it.
const MAX_ACTIVE: usize = 10_000;
/// Jobs that have ended and are remembered.
const MAX_ENDED: usize = 1_000;
/// Bytes that are kept of each text of an error.
const MAX_TEXT: usize = 4_096;

/// Where a job stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum Status {
    Running = 0,
    Paused = 1,
    /// It takes back what its change has committed.
    Reverting = 2,
    Succeeded = 3,
    Failed = 4,
    Canceled = 5,
}

impl Status {
    /// As CockroachDB calls it.
    pub(crate) fn name(self) -> &'static str {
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

/// What a job does.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum Task {
    /// Gives the index of this number its entries.
    #[prost(uint32, tag = "20")]
    Index(u32),
    /// Finds out whether all rows satisfy the check of this name and condition.
    #[prost(message, tag = "21")]
    Check(NamedCheck),
    /// The same of the foreign key with this oid.
    #[prost(uint32, tag = "22")]
    ForeignKey(u32),
    /// Of builds that knew no transitions: gave the rows the column of this number. Whoever takes it over takes it back.
    #[prost(uint32, tag = "23")]
    Column(u32),
    /// Brings the rows to the table's next form.
    #[prost(message, tag = "24")]
    Transition(Alteration),
}

/// What is left to do of an ALTER TABLE, in this order.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Alteration {
    /// Rows are written.
    #[prost(bool, tag = "1")]
    pub(crate) writes: bool,
    /// Rows are looked at.
    #[prost(bool, tag = "2")]
    pub(crate) validates: bool,
    /// The statement runs.
    #[prost(string, tag = "3")]
    pub(crate) text: String,
}

/// A check has no oid: one that has taken another's name is told from it by what it says.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct NamedCheck {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) expr: String,
    /// It stands for NOT NULL of the column of this name, which takes its place at the end.
    #[prost(string, optional, tag = "3")]
    pub(crate) not_null: Option<String>,
}

/// A job. Times are microseconds since 2000.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Job {
    #[prost(uint32, tag = "1")]
    pub(crate) id: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) database: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) table: u32,
    /// None: one that this build does not know, and leaves to others.
    #[prost(oneof = "Task", tags = "20, 21, 22, 23, 24")]
    pub(crate) task: Option<Task>,
    /// The constraint came with the job, and goes if that fails.
    #[prost(bool, tag = "4")]
    pub(crate) adds: bool,
    /// For people.
    #[prost(string, tag = "5")]
    pub(crate) description: String,
    /// Whose rights its expressions are evaluated with; that role's name; and where it looked names up.
    #[prost(uint32, tag = "6")]
    pub(crate) role: u32,
    #[prost(string, tag = "7")]
    pub(crate) user: String,
    #[prost(string, optional, tag = "8")]
    pub(crate) search_path: Option<String>,
    /// The time zone of its statement.
    #[prost(string, optional, tag = "15")]
    pub(crate) time_zone: Option<String>,
    /// Its `DateStyle` and `IntervalStyle`.
    #[prost(string, optional, tag = "16")]
    pub(crate) date_style: Option<String>,
    #[prost(string, optional, tag = "17")]
    pub(crate) interval_style: Option<String>,
    #[prost(enumeration = "Status", tag = "9")]
    pub(crate) status: i32,
    /// A random number of the runner's (J2).
    #[prost(fixed64, optional, tag = "10")]
    pub(crate) runner: Option<u64>,
    #[prost(message, required, tag = "11")]
    pub(crate) progress: Progress,
    #[prost(sint64, tag = "12")]
    pub(crate) created: i64,
    #[prost(sint64, tag = "13")]
    pub(crate) modified: i64,
    /// Why it is reverting, or has.
    #[prost(message, optional, tag = "14")]
    pub(crate) error: Option<Failure>,
}

/// How far a job has come (J3).
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Progress {
    /// The key that the next portion begins with; none is the table's first.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub(crate) next: Option<Bytes>,
    #[prost(uint64, tag = "2")]
    pub(crate) rows: u64,
    /// No row is left.
    #[prost(bool, tag = "3")]
    pub(crate) is_through: bool,
    /// Of a job that looks at the rows as they were at one time: that, as a raw timestamp.
    #[prost(fixed64, optional, tag = "4")]
    pub(crate) as_of: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Failure {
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

/// What a job is found by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JobKey {
    table: TableId,
    id: u32,
}

impl Job {
    pub(crate) fn key(&self) -> JobKey {
        JobKey { table: TableId(self.table), id: self.id }
    }

    pub(crate) fn place(&self) -> TablePlace {
        DatabaseId(self.database).place(TableId(self.table))
    }

    /// True iff its next portion is written, and not only looked at.
    pub(crate) fn writes(&self) -> bool {
        matches!(
            self.task,
            Some(
                Task::Index(_)
                    | Task::Column(_)
                    | Task::Transition(Alteration { writes: true, .. })
            )
        )
    }

    /// It has come so far. Through the rows that it writes, it may have to look at them from the first on.
    pub(crate) fn advance(&mut self, progress: Progress) {
        self.progress = match &mut self.task {
            Some(Task::Transition(left))
                if progress.is_through && left.writes && left.validates =>
            {
                left.writes = false;
                Progress::default()
            }
            _ => progress,
        };
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.status(), Status::Succeeded | Status::Failed | Status::Canceled)
    }

    /// Why it has not succeeded, or will not.
    pub(crate) fn error(&self) -> Option<SqlError> {
        let Failure { state, message, detail, hint, schema, table, constraint, column } =
            self.error.clone()?;
        let state = kept(format!("the state {state}"), state);
        let state = state.map_or(SqlState::INTERNAL_ERROR, |state| SqlState(state));
        let object = ErrorObject { schema, table, constraint, column, ..ErrorObject::default() };
        let object = (object != ErrorObject::default()).then(|| Box::new(object));
        Some(SqlError { detail, hint, object, ..SqlError::new(state, message) })
    }

    /// It is to be taken back, for this reason.
    pub(crate) fn fail(&mut self, error: &SqlError) {
        let cut = |text: &String| cut_bytes(text, MAX_TEXT).to_owned();
        let ErrorObject { schema, table, constraint, column, .. } =
            error.object.as_deref().cloned().unwrap_or_default();
        self.set_status(Status::Reverting);
        self.error = Some(Failure {
            state: error.state.0.to_owned(),
            message: cut(&error.message),
            detail: error.detail.as_ref().map(cut),
            hint: error.hint.as_ref().map(cut),
            schema,
            table,
            constraint,
            column,
        });
    }

    /// The same because somebody says so.
    pub(crate) fn cancel(&mut self) {
        self.fail(&SqlError::new(SqlState::QUERY_CANCELED, "job canceled by user"));
    }

    /// It has been taken back.
    pub(crate) fn reverted(&mut self) {
        let is_canceled =
            self.error.as_ref().is_some_and(|error| error.state == SqlState::QUERY_CANCELED.0);
        self.set_status(if is_canceled { Status::Canceled } else { Status::Failed });
    }
}

fn decode(bytes: &[u8]) -> Result<Job, TxnError> {
    codec::decode(bytes).map_err(invalid)
}

/// Writes a job, where it belongs by its status (J1). One without a runner has no beat.
pub(crate) fn put(txn: &mut Txn, job: &Job) -> Result<(), TxnError> {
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

/// A job that has not ended. Nobody else changes it before the transaction ends.
pub(crate) async fn lock(txn: &mut Txn, key: JobKey) -> Result<Option<Job>, TxnError> {
    txn.get_for_update(keys::job(key.table, key.id)).await?.map(|bytes| decode(&bytes)).transpose()
}

/// A job as it is now, whether it has ended or not.
pub(crate) async fn read(db: &Db, key: JobKey) -> Result<Option<Job>, TxnError> {
    read_in(&mut db.begin(TxnOptions::default()), key).await
}

/// The same as a transaction sees it.
pub(crate) async fn read_in(txn: &mut Txn, key: JobKey) -> Result<Option<Job>, TxnError> {
    let both = [keys::job(key.table, key.id), keys::ended_job(key.id)];
    let found = txn.get_many(&both).await?;
    found.into_iter().flatten().next().map(|bytes| decode(&bytes)).transpose()
}

async fn scan(
    txn: &mut Txn,
    (start, end): (Bytes, Bytes),
    limit: usize,
) -> Result<Vec<Job>, TxnError> {
    txn.scan(start, end, limit).await?.iter().map(|row| decode(&row.value)).collect()
}

/// The jobs of a table that have not ended.
pub(crate) async fn of_table(txn: &mut Txn, table: TableId) -> SqlResult<Vec<Job>> {
    scan(txn, keys::jobs(Some(table)), MAX_ACTIVE).await.or_sql()
}

/// All jobs as they are now: first those that have not ended, then the others; the youngest first.
pub(crate) async fn all(db: &Db) -> SqlResult<Vec<Job>> {
    let mut txn = db.begin(TxnOptions::default());
    let mut all = scan(&mut txn, keys::jobs(None), MAX_ACTIVE).await.or_sql()?;
    all.extend(scan(&mut txn, keys::ended_jobs(), 2 * MAX_ENDED).await.or_sql()?);
    all.sort_by_key(|job| (job.has_ended(), std::cmp::Reverse((job.created, job.id))));
    Ok(all)
}

/// Forgets the oldest of the jobs that have ended, if they are too many.
pub(crate) async fn forget_oldest(db: &Db) -> Result<(), TxnError> {
    let mut ended =
        scan(&mut db.begin(TxnOptions::default()), keys::ended_jobs(), 2 * MAX_ENDED).await?;
    ended.sort_by_key(|job| std::cmp::Reverse(job.modified));
    let mut txn = db.begin(TxnOptions::default());
    ended.iter().skip(MAX_ENDED).try_for_each(|job| txn.delete(keys::ended_job(job.id)))?;
    txn.commit().await.map(|_| ())
}

/// It has something to do that this build knows, and nobody lives who does it (J4).
async fn is_orphan(txn: &mut Txn, job: &Job) -> Result<bool, TxnError> {
    let is_due = [Status::Running, Status::Reverting].iter().any(|due| job.status == *due as i32);
    if !is_due || job.task.is_none() {
        return Ok(false);
    }
    let Some(bytes) = txn.get(keys::runner(job.id)).await? else { return Ok(true) };
    let beat: Beat = codec::decode(&bytes).map_err(invalid)?;
    Ok(Timestamp::from_raw(beat.until) <= txn.read_ts())
}

/// The jobs that wait for a runner.
pub(crate) async fn orphans(db: &Db) -> Result<Vec<JobKey>, TxnError> {
    let mut txn = db.begin(TxnOptions::default());
    let mut orphans = Vec::new();
    for job in scan(&mut txn, keys::jobs(None), MAX_ACTIVE).await? {
        if is_orphan(&mut txn, &job).await? {
            orphans.push(job.key());
        }
    }
    Ok(orphans)
}

/// Becomes a job's runner, if it waits for one.
pub(crate) async fn adopt(
    leases: &Leases,
    key: JobKey,
    runner: u64,
) -> Result<Option<Job>, TxnError> {
    let beat = Beat { owner: runner, until: leases.env().clock.now().saturating_add(ALIVE).raw() };
    let adopted = leases.db().run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            let Some(bytes) = txn.get(keys::job(key.table, key.id)).await? else { return Ok(None) };
            let mut job = decode(&bytes)?;
            // The answer of an earlier attempt may have been lost.
            if job.runner != Some(runner) && !is_orphan(txn, &job).await? {
                return Ok::<_, TxnError>(None);
            }
            job.runner = Some(runner);
            put(txn, &job)?;
            txn.put(keys::runner(job.id), codec::encode(&beat))?;
            Ok(Some(job))
        })
    });
    adopted.await
}

/// Keeps a runner's beat. Ends when that is over, or another's.
pub(crate) async fn live(leases: &Arc<Leases>, key: JobKey, runner: u64) {
    let deadline = CommitDeadline::new(leases.env().clock.now().saturating_add(ALIVE));
    let life = Arc::new(());
    beat(leases.clone(), keys::runner(key.id), runner, deadline, Arc::downgrade(&life)).await;
}

/// Makes jobs of the indexes that nodes were building which knew no jobs, and have died.
pub(crate) async fn inherit_builds(leases: &Leases, now: i64) -> SqlResult<()> {
    let mut txn = leases.db().begin(TxnOptions::default());
    let (start, end) = keys::builds();
    for row in txn.scan(start, end, MAX_ACTIVE).await.or_sql()? {
        let beat: Beat = codec::decode(&row.value)?;
        let is_over = Timestamp::from_raw(beat.until) <= txn.read_ts();
        let Some((table, index)) = keys::build_in(&row.key).filter(|_| is_over) else { continue };
        let mut job = Job {
            id: leases.ids().allocate(leases.db(), 1).await?,
            database: DatabaseId::FIRST.0,
            table: table.0,
            task: Some(Task::Index(index.0)),
            description: "CREATE INDEX".to_owned(),
            role: BOOTSTRAP_ROLE,
            user: BOOTSTRAP_NAME.to_owned(),
            created: now,
            modified: now,
            ..Job::default()
        };
        // Its client was promised that nothing stays of a build that has not come to its end.
        job.cancel();
        put(&mut txn, &job).or_sql()?;
        txn.delete(row.key).or_sql()?;
    }
    txn.commit().await.map(|_| ()).or_sql()
}
