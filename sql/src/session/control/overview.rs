//! Reads jobs, schedules and table names for metrics and the console. These functions have no
//! session, so their callers must check what a role may see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_rows::row;
use sql_schema::jobs::{self, Job};
use sql_schema::store::descriptors_of;
use sql_schema::{databases, schedules, statistics};
pub use sql_statement::context::monitoring::{check_may_signal, signal_request};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use txn::db::{Db, TxnOptions};

use super::jobs::{doing, job_type};
use super::ranges::within;

/// The most schedules that are described. Each needs further reads.
const MAX_SCHEDULES: usize = 200;
/// The most tables whose statistics one request reads.
const SUMMARIES_PER_READ: usize = 1_000;

/// A job's record with its display names.
pub struct JobInfo {
    /// The record.
    pub job: Job,
    /// The `job_type` of SHOW JOBS.
    pub kind: String,
    /// The `running_status` of SHOW JOBS.
    pub phase: Option<&'static str>,
}

impl JobInfo {
    /// Returns whether this is a successful backup that includes all of `database`.
    pub fn backs_up(&self, database: &str) -> bool {
        let Some(scope) = self.job.completed_backup() else { return false };
        let item = format!(", {}, ", quoted_identifier(database));
        scope == "CLUSTER"
            || scope
                .strip_prefix("DATABASE ")
                .is_some_and(|list| format!(", {list}, ").contains(&item))
    }
}

/// Returns active jobs, then finished ones, each newest first.
#[txn::boxed]
pub async fn list_jobs(db: &Db) -> SqlResult<Vec<JobInfo>> {
    let info = |job: Job| JobInfo { kind: job_type(&job).to_owned(), phase: doing(&job), job };
    Ok(jobs::all(db).await?.into_iter().map(info).collect())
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
}

/// Returns the schedules of all databases.
#[txn::boxed]
pub async fn list_schedules(db: &Db) -> SqlResult<Vec<ScheduleInfo>> {
    let (mut txn, mut all) = (db.begin(TxnOptions::default()), Vec::new());
    for mut schedule in schedules::all(&mut txn).await?.into_iter().take(MAX_SCHEDULES) {
        if schedules::resolve(&mut txn, &mut schedule).await? {
            let last = schedules::last_run(&mut txn, &schedule).await?;
            let last_status = last.map(|job| job.status().name());
            let schedules::Schedule { name, owner, cron, description, next_run, .. } = schedule;
            all.push(ScheduleInfo { name, owner, cron, description, next_run, last_status });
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
        let (mut txn, mut tables) = (db.begin(TxnOptions::default()), BTreeMap::new());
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
        self.0.range(..=key.to_vec()).next_back().filter(|(prefix, _)| key.starts_with(prefix))
    }

    /// Names the table that holds a key.
    pub fn table(&self, key: &[u8]) -> String {
        match self.find(key) {
            Some((_, entry)) => qualified(entry),
            None if key.first() < Some(&row::DATA_PREFIX) => "(system)".to_owned(),
            None => "(other)".to_owned(),
        }
    }

    /// Formats a key within its table, as in `t_pkey (10, x)`.
    pub fn position(&self, key: &[u8]) -> Option<String> {
        self.find(key).and_then(|(_, (_, table))| within(table, key))
    }

    /// Names up to `limit` tables with keys in a half-open span.
    pub fn tables_in(&self, start: &[u8], end: &[u8], limit: usize) -> Vec<String> {
        let first = self.find(start).map_or_else(|| start.to_vec(), |(prefix, _)| prefix.clone());
        let inside = self.0.range(first..).take_while(|(prefix, _)| prefix.as_slice() < end);
        inside.take(limit).map(|(_, entry)| qualified(entry)).collect()
    }
}

/// A permanent table or sequence, with the estimates of its statistics.
pub struct TableInfo {
    /// The prefix of its keys.
    pub prefix: Vec<u8>,
    /// The name of its database.
    pub database: String,
    /// The descriptor.
    pub table: Arc<TableDescriptor>,
    /// The number of rows, if the table was analyzed.
    pub rows: Option<u64>,
    /// The size of those rows.
    pub bytes: Option<u64>,
}

/// The cluster's databases and tables.
#[derive(Default)]
pub struct TableList {
    /// The names of all databases, including those without tables.
    pub databases: Vec<String>,
    /// The tables, in key order.
    pub tables: Vec<TableInfo>,
}

/// Reads the descriptors and statistics of all databases.
#[txn::boxed]
pub async fn list_tables(db: &Db) -> SqlResult<TableList> {
    let mut all = KeyNames::load(db).await?.0;
    all.retain(|_, (_, table)| !table.is_temporary());
    let mut txn = db.begin(TxnOptions::default());
    let databases = databases::all(&mut txn).await?.into_iter().map(|it| it.name).collect();
    let places: Vec<_> = all.values().map(|(_, table)| table.place()).collect();
    let mut summaries = Vec::with_capacity(places.len());
    for part in places.chunks(SUMMARIES_PER_READ) {
        summaries.extend(statistics::summaries(&mut txn, part).await?);
    }
    let tables = all.into_iter().zip(summaries).map(|((prefix, (database, table)), summary)| {
        let row_bytes = summary.analyzed_rows.and_then(|rows| summary.bytes.checked_div(rows));
        let bytes = row_bytes.map(|bytes| bytes.saturating_mul(summary.rows()));
        let rows = summary.analyzed_rows.map(|_| summary.rows());
        TableInfo { prefix, database, table, rows, bytes }
    });
    Ok(TableList { databases, tables: tables.collect() })
}

fn qualified((database, table): &(String, Arc<TableDescriptor>)) -> String {
    match table.schema.as_str() {
        "public" => format!("{database}.{}", table.name),
        schema => format!("{database}.{schema}.{}", table.name),
    }
}
