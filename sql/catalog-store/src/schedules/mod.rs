//! Schedule records. Each run of a schedule is a job (`jobs`).
//!
//! - SCHEDULES-1. One transaction creates a run and advances the schedule, so each due time has one
//!   run.
//! - SCHEDULES-2. A run starts only after the previous one has ended. Times missed meanwhile yield
//!   one run.
//! - SCHEDULES-3. A statement may contain secrets. Only the schedule record holds its full text.

mod cron;

use std::collections::BTreeMap;

use prost::Message;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::ttl::Ttl;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_records::jobs::{self, Job, JobKey, ScheduledRun, Task};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use txn::db::{Access, KeyRole, TxnHandle};

use crate::codec::{self, NextId};
use crate::databases;

pub use cron::next_time;

/// The name of a table's TTL schedule is this prefix and the table's OID.
pub const TTL_PREFIX: &str = "row_level_ttl_";
/// The runs of one schedule that stay in the job history.
const KEPT_RUNS: usize = 10;
/// Runs are numbered from here, so that they use up no object IDs.
const FIRST_RUN_ID: u32 = 2_000_000_000;

/// A schedule. Times are microseconds since 2000.
#[derive(Clone, PartialEq, Message)]
pub struct Schedule {
    /// The ID of the database in which it runs.
    #[prost(uint32, tag = "1")]
    pub database: u32,
    /// Its name, unique in the database.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The cron expression.
    #[prost(string, tag = "3")]
    pub cron: String,
    /// The statement to run (SCHEDULES-3). Empty for TTL.
    #[prost(string, tag = "4")]
    pub statement: String,
    /// The statement as it may be displayed. For TTL, [`resolve`] sets it.
    #[prost(string, tag = "5")]
    pub description: String,
    /// The role that runs it. For TTL, [`resolve`] sets it.
    #[prost(uint32, tag = "6")]
    pub owner: u32,
    /// The session settings of each run.
    #[prost(btree_map = "string, string", tag = "7")]
    pub settings: BTreeMap<String, String>,
    /// The table whose expired rows it deletes.
    #[prost(uint32, optional, tag = "8")]
    pub ttl_table: Option<u32>,
    /// When the next run is due. `None` while the schedule is paused.
    #[prost(sint64, optional, tag = "9")]
    pub next_run: Option<i64>,
    /// The job IDs of its latest runs, oldest first.
    #[prost(uint32, repeated, tag = "10")]
    pub runs: Vec<u32>,
}

/// Reads a schedule.
#[txn::boxed]
pub async fn get(txn: &mut TxnHandle, database: u32, name: &str) -> SqlResult<Option<Schedule>> {
    let found = txn.get(keys::schedule(database, name)).await.or_sql()?;
    found.map(|bytes| codec::decode(&bytes)).transpose()
}

/// Reads the schedules of all databases.
#[txn::boxed]
pub async fn all(txn: &mut TxnHandle) -> SqlResult<Vec<Schedule>> {
    let (start, end) = keys::schedules();
    let rows = txn.scan(start, end, crate::ALL_ROWS).await.or_sql()?;
    rows.iter().map(|row| codec::decode(&row.value)).collect()
}

/// Returns all schedules as a survey has just found them, unless it has failed or they are many.
pub fn surveyed(survey: &sql_records::survey::Survey) -> Option<Vec<Schedule>> {
    survey.schedules()?.iter().map(|value| codec::decode(value).ok()).collect()
}

/// Waits until no other open transaction has created a schedule for `role`.
#[txn::boxed]
pub async fn lock_quota(txn: &mut TxnHandle, role: u32) -> SqlResult<()> {
    txn.read(keys::schedule_quota(role), Access::FOR_UPDATE).await.map(drop).or_sql()
}

/// Stores a schedule.
pub fn put(txn: &mut TxnHandle, schedule: &Schedule) -> SqlResult<()> {
    let key = keys::schedule(schedule.database, &schedule.name);
    // An intent would block every node's scheduler while the transaction is open.
    txn.mark_key(&key, KeyRole::Withheld);
    txn.put(key, codec::encode(schedule)).or_sql()
}

/// Deletes a schedule.
pub fn delete(txn: &mut TxnHandle, database: u32, name: &str) -> SqlResult<()> {
    let key = keys::schedule(database, name);
    txn.mark_key(&key, KeyRole::Withheld);
    txn.delete(key).or_sql()
}

fn ttl_name(table: &TableDescriptor) -> String {
    format!("{TTL_PREFIX}{}", table.id.0)
}

/// Creates or updates the TTL schedule of a table, if its rows expire.
#[txn::boxed]
pub async fn sync_ttl(txn: &mut TxnHandle, table: &TableDescriptor, now: i64) -> SqlResult<()> {
    let Some(ttl) = Ttl::of(table) else { return Ok(()) };
    let database = table.database.0;
    let name = ttl_name(table);
    let cron = ttl.cron.to_owned();
    let next_run = Some(next_time(ttl.cron, now)?);
    let ttl_table = Some(table.id.0);
    let schedule = match get(txn, database, &name).await? {
        Some(old) if old.cron == cron => return Ok(()),
        Some(old) => Schedule { cron, next_run: old.next_run.and(next_run), ..old },
        None => Schedule { database, name, cron, ttl_table, next_run, ..Schedule::default() },
    };
    put(txn, &schedule)
}

/// Deletes the TTL schedule of a table, if it has one.
pub fn delete_ttl(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<()> {
    Ttl::of(table).map_or(Ok(()), |_| delete(txn, table.database.0, &ttl_name(table)))
}

/// Gives a TTL schedule the current owner and name of its table. Returns false if that is gone.
#[txn::boxed]
pub async fn resolve(txn: &mut TxnHandle, schedule: &mut Schedule) -> SqlResult<bool> {
    let Some(id) = schedule.ttl_table else { return Ok(true) };
    let key = keys::descriptor(DatabaseId(schedule.database), TableId(id));
    let Some(bytes) = txn.get(key).await.or_sql()? else { return Ok(false) };
    let table = codec::decode_table(&bytes)?;
    let [schema, name] = [table.schema.as_str(), table.name.as_str()].map(quoted_identifier);
    schedule.description = format!("delete expired rows of {schema}.{name}");
    schedule.owner = table.rights.own.owner;
    Ok(true)
}

/// Reads a schedule's latest run.
#[txn::boxed]
pub async fn last_run(txn: &mut TxnHandle, schedule: &Schedule) -> SqlResult<Option<Job>> {
    let Some(&id) = schedule.runs.last() else { return Ok(None) };
    jobs::read_in(txn, JobKey { table: TableId(0), id }).await.or_sql()
}

/// Creates the job of a schedule that is due (SCHEDULES-1, SCHEDULES-2). `txn` must have read
/// `schedule`.
pub async fn start_run(
    txn: &mut TxnHandle,
    mut schedule: Schedule,
    now: i64,
    role_name: impl FnOnce(u32) -> String,
) -> SqlResult<Option<Job>> {
    if schedule.next_run.is_none_or(|due| due > now)
        || last_run(txn, &schedule).await?.is_some_and(|run| !run.has_ended())
    {
        return Ok(None);
    }
    let has_database = databases::all(txn).await?.iter().any(|db| db.id.0 == schedule.database);
    if !has_database || !resolve(txn, &mut schedule).await? {
        return delete(txn, schedule.database, &schedule.name).map(|()| None);
    }
    let run = ScheduledRun {
        schedule: schedule.name.clone(),
        ttl_table: schedule.ttl_table,
        ..ScheduledRun::default()
    };
    let job = Job {
        id: allocate_run_id(txn).await?,
        database: schedule.database,
        task: Some(Task::Scheduled(run)),
        description: format!("{}: {}", schedule.name, schedule.description),
        role: schedule.owner,
        user: role_name(schedule.owner),
        created: now,
        modified: now,
        ..Job::default()
    };
    if schedule.runs.len() >= KEPT_RUNS {
        txn.delete(keys::ended_job(schedule.runs.remove(0))).or_sql()?;
    }
    schedule.runs.push(job.id);
    schedule.next_run = next_time(&schedule.cron, now).ok();
    put(txn, &schedule)?;
    jobs::put(txn, &job).or_sql()?;
    Ok(Some(job))
}

async fn allocate_run_id(txn: &mut TxnHandle) -> SqlResult<u32> {
    let id = match txn.read(keys::next_run_id(), Access::FOR_UPDATE).await.or_sql()? {
        Some(bytes) => codec::decode::<NextId>(&bytes)?.id,
        None => FIRST_RUN_ID,
    };
    let next = NextId { id: id.checked_add(1).unwrap_or(FIRST_RUN_ID) };
    txn.put(keys::next_run_id(), codec::encode(&next)).or_sql()?;
    Ok(id)
}
