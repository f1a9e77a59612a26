//! Reads jobs, schedules and table names for metrics and the console. These functions have no
//! session, so their callers must check what a role may see.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_catalog_store::store::descriptors_of;
use sql_catalog_store::{databases, schedules, statistics};
use sql_records::jobs;
pub use sql_records::jobs::{Job, Status};
use sql_rows::{Spans, row};
pub use sql_statement::context::monitoring::{check_may_signal, signal_request};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use txn::db::{Db, TxnOptions};

pub use super::jobs::{JobInfo, list_jobs};
use super::ranges::{shard_name, within};

/// The most schedules that are described. Each needs further reads.
const MAX_SCHEDULES: usize = 200;
/// The most tables whose statistics one request reads.
const SUMMARIES_PER_READ: usize = 1_000;

/// The records of all jobs, and their verdict on backups.
pub struct JobHistory {
    /// Active jobs, then finished ones, each newest first.
    pub jobs: Vec<Job>,
    /// The latest failure of a backup that no later one has made up for.
    pub failed_backup: Option<Job>,
}

impl JobHistory {
    /// Reads the records. It asks no other node for its progress.
    #[txn::boxed]
    pub async fn load(db: &Db) -> SqlResult<JobHistory> {
        let schedules = schedules::all(&mut db.begin(TxnOptions::default())).await?;
        let jobs = jobs::all(db).await?;
        let unfinished =
            BTreeSet::from_iter(jobs.iter().filter(|it| !it.has_ended()).map(|it| it.id));
        let active = schedules.iter().filter(|schedule| schedule.next_run.is_some());
        let last_runs =
            active.filter_map(|it| it.runs.iter().rfind(|id| !unfinished.contains(*id)));
        let last_runs = BTreeSet::from_iter(last_runs);
        let successes = jobs.iter().filter(|job| job.completed_backup().is_some());
        let last_success = successes.map(|job| job.modified).max();
        // Only its own next run makes up for the failure of an active schedule. Another backup may
        // have other targets or another location.
        let stands = |job: &&Job| Some(job.modified) > last_success || last_runs.contains(&job.id);
        let failed = jobs.iter().filter(|job| job.is_failed_backup()).filter(stands);
        Ok(JobHistory { failed_backup: failed.max_by_key(|job| job.modified).cloned(), jobs })
    }

    /// Returns the last successful backup that includes all of `database`.
    pub fn last_backup_of(&self, database: &str) -> Option<&Job> {
        let item = format!(", {}, ", quoted_identifier(database));
        let covers = |scope: &str| {
            let list = scope.strip_prefix("DATABASE ");
            scope == "CLUSTER" || list.is_some_and(|list| format!(", {list}, ").contains(&item))
        };
        let all = self.jobs.iter().filter(|job| job.completed_backup().is_some_and(covers));
        all.max_by_key(|job| job.modified)
    }
}

/// A schedule without its statement's secrets.
pub struct ScheduleInfo {
    /// The schedule's name.
    pub name: String,
    /// The role that runs it.
    pub owner: u32,
    /// The cron expression.
    pub cron: String,
    /// The statement as it may be displayed.
    pub description: String,
    /// Microseconds since 2000, or `None` while paused.
    pub next_run: Option<i64>,
    /// The status of its latest run.
    pub last_status: Option<&'static str>,
    /// The message of the error that failed that run.
    pub last_error: Option<String>,
}

/// Returns the schedules of all databases.
#[txn::boxed]
pub async fn list_schedules(db: &Db) -> SqlResult<Vec<ScheduleInfo>> {
    let mut txn = db.begin(TxnOptions::default());
    let mut all = Vec::new();
    for mut schedule in schedules::all(&mut txn).await?.into_iter().take(MAX_SCHEDULES) {
        if schedules::resolve(&mut txn, &mut schedule).await? {
            let last = schedules::last_run(&mut txn, &schedule).await?;
            let last_status = last.as_ref().map(|job| job.status().name());
            let last_error = last.and_then(|job| job.error()).map(|error| error.message);
            let schedules::Schedule { name, owner, cron, description, next_run, .. } = schedule;
            all.push(ScheduleInfo {
                name,
                owner,
                cron,
                description,
                next_run,
                last_status,
                last_error,
            });
        }
    }
    Ok(all)
}

/// All user tables with their databases' names, by key prefix.
#[derive(Default)]
pub struct KeyNames(BTreeMap<Vec<u8>, NamedTable>);

/// A table, with the name of its database.
type NamedTable = (String, Arc<TableDescriptor>);

impl KeyNames {
    /// Reads the descriptors of all databases.
    #[txn::boxed]
    pub async fn load(db: &Db) -> SqlResult<KeyNames> {
        let mut txn = db.begin(TxnOptions::default());
        let mut tables = BTreeMap::new();
        for database in databases::all(&mut txn).await? {
            let all = descriptors_of(&mut txn, database.id).await?;
            for table in all.into_iter().filter_map(Descriptor::into_relation) {
                if table.is_stored() || table.sequence().is_some() {
                    tables.insert(row::table_prefix(table.place()), (database.name.clone(), table));
                }
            }
        }
        Ok(KeyNames(tables))
    }

    /// Returns the databases that have permanent tables.
    pub fn databases(&self) -> BTreeSet<&str> {
        let permanent = self.0.values().filter(|(_, table)| !table.is_temporary());
        permanent.map(|(database, _)| database.as_str()).collect()
    }

    fn find(&self, key: &[u8]) -> Option<(&Vec<u8>, &NamedTable)> {
        let key = row::without_slot(key);
        self.0.range(..=key.to_vec()).next_back().filter(|(prefix, _)| key.starts_with(prefix))
    }

    /// Names the table that holds a key.
    pub fn table(&self, key: &[u8]) -> String {
        match self.find(key) {
            Some((_, (database, table))) => qualified(database, table),
            None if key.first() < Some(&row::DATA_PREFIX) => "(system)".to_owned(),
            None => "(other)".to_owned(),
        }
    }

    /// Formats a key within its table, as in `t_pkey (10, x)`.
    pub fn position(&self, key: &[u8]) -> Option<String> {
        let inner = self.find(key).and_then(|(_, (_, it))| within(it, &row::without_slot(key)));
        match (shard_name(key), inner) {
            (Some(shard), Some(inner)) => Some(format!("{shard}: {inner}")),
            (shard, inner) => shard.or(inner),
        }
    }

    /// Names the tables with keys in a half-open span.
    pub fn tables_in(&self, start: &[u8], end: &[u8]) -> Vec<String> {
        // The slots follow all tables of their database.
        let is_in_slot = row::slot_of_key(start).is_some();
        let first = match row::database_span_of_key(start).filter(|_| is_in_slot) {
            Some(database) => database.start.to_vec(),
            None => self.find(start).map_or_else(|| start.to_vec(), |(prefix, _)| prefix.clone()),
        };
        let near = self.0.range(first..).take_while(|(prefix, _)| prefix.as_slice() < end);
        let inside = near.filter(|(_, (_, table))| placed_spans(table).overlap(start, end));
        inside.map(|(_, (database, table))| qualified(database, table)).collect()
    }
}

/// A permanent table or sequence, with the estimate of its statistics.
pub struct TableInfo {
    /// The prefix of its keys.
    pub prefix: Vec<u8>,
    /// The name of its database.
    pub database: String,
    /// The descriptor.
    pub table: Arc<TableDescriptor>,
    /// The number of rows, as in `pg_stat_user_tables.n_live_tup`.
    pub rows: u64,
}

/// The cluster's databases and tables.
#[derive(Default)]
pub struct TableList {
    /// The names and key spans of all databases, including those without tables.
    pub databases: Vec<(String, Range<Bytes>)>,
    /// The tables, in key order.
    pub tables: Vec<TableInfo>,
}

/// Reads the descriptors and statistics of all databases.
#[txn::boxed]
pub async fn list_tables(db: &Db) -> SqlResult<TableList> {
    let mut all = KeyNames::load(db).await?.0;
    all.retain(|_, (_, table)| !table.is_temporary());
    let mut txn = db.begin(TxnOptions::default());
    let databases = databases::all(&mut txn).await?.into_iter();
    let databases =
        databases.map(|it| (it.name, row::prefix_span(&row::database_prefix(it.id)))).collect();
    let places: Vec<_> = all.values().map(|(_, table)| table.place()).collect();
    let mut summaries = Vec::with_capacity(places.len());
    for part in places.chunks(SUMMARIES_PER_READ) {
        summaries.extend(statistics::summaries(&mut txn, part).await?);
    }
    let tables = all.into_iter().zip(summaries).map(|((prefix, (database, table)), summary)| {
        TableInfo { prefix, database, table, rows: summary.rows() }
    });
    Ok(TableList { databases, tables: tables.collect() })
}

/// Returns the keys whose ranges count as a table's.
fn placed_spans(table: &TableDescriptor) -> Spans {
    let span = row::table_span(table.place());
    match table.shards() {
        Some(_) => Spans::in_slots(&span, &table.slots()),
        None => span.into(),
    }
}

impl TableInfo {
    /// Returns all keys of the table.
    pub fn spans(&self) -> Vec<Range<Bytes>> {
        Spans::of_table(&self.table).into_iter().collect()
    }

    /// Returns the ascending spans whose ranges count as the table's.
    pub fn placed_spans(&self) -> Vec<Range<Bytes>> {
        placed_spans(&self.table).into_iter().collect()
    }

    /// Returns the name by which the console shows the table.
    pub fn name(&self) -> String {
        qualified(&self.database, &self.table)
    }
}

fn qualified(database: &str, table: &TableDescriptor) -> String {
    match table.schema.as_str() {
        "public" => format!("{database}.{}", table.name),
        schema => format!("{database}.{schema}.{}", table.name),
    }
}
