//! The records that let any node resume a job. SQL cannot read them, and backups omit them.
//!
//! Their keys follow `02 B`. With a job's ID, `p` holds the plan, `s` the URL with its credentials
//! and the derived key, and `f` the files of one checkpoint, by entry count. With the hash of a
//! location and its targets, `c` holds the last backup's ID. A job's or chain's protection is
//! stored under `02 01 ff` and its `p` or `c` key.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use prost::Message;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog_store::codec;
use sql_records::division::{Part, Round, Work};
use sql_records::jobs::progress::{Counter, Total};
use sql_records::jobs::{self, Job};
use sql_records::keys;
use sql_rows::OrSql;
use sql_rows::row::{self, prefix_span};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Txn, TxnHandle, TxnOptions, bytes_in};
use txn::{Timestamp, garbage};

use crate::encryption::Cipher;
use crate::manifest::{FileList, Header, Scope, checksum};
use crate::numbering::Numbering;
use crate::repository::Repository;
use crate::retries::Retries;
use crate::spans::Span;

/// How long a job without checkpoints, such as a paused one, holds back garbage collection.
const PROTECTION: Duration = Duration::from_secs(24 * 3_600);

/// A measurement may scan some of the rows, which is not worth it for a short job.
const MEASURE_AFTER: Duration = Duration::from_millis(500);

/// Precedes the location of a restore or copy that was stored before cluster version 3.
const UPGRADED_ONLY: &str = "upgraded:";

/// Keeps a record's list of files below the size limit of a value.
pub(crate) const CHECKPOINT_FILES: usize = 200;

const PLAN: u8 = b'p';
const ACCESS: u8 = b's';
const FILES: u8 = b'f';
const CHAIN: u8 = b'c';

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Plan {
    /// The node that ran the statement.
    #[prost(uint64, tag = "1")]
    pub(crate) node: u64,
    /// The backup that is written or read, unless the job reads the cluster itself.
    #[prost(message, optional, tag = "2")]
    pub(crate) header: Option<Header>,
    /// Set unless the job is a backup.
    #[prost(message, optional, tag = "3")]
    pub(crate) restore: Option<RestorePlan>,
    /// How long the history after a backup is kept for the next one.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) protect_ms: Option<u64>,
    /// The number of chains that the expiry after a backup spares.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) keep: Option<u64>,
    /// The full backup that the job takes after `header`, which closes the previous chain.
    #[prost(message, optional, tag = "240")]
    pub(crate) successor: Option<Header>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RestorePlan {
    /// The raw timestamp to restore.
    #[prost(fixed64, tag = "1")]
    pub(crate) at: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) databases: Vec<DatabasePlan>,
    /// If there are any, only these tables of the single database.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) tables: Vec<u32>,
    #[prost(string, optional, tag = "4")]
    pub(crate) new_table_name: Option<String>,
    #[prost(bool, tag = "5")]
    pub(crate) skips_foreign_keys: bool,
    /// Restores all roles with their attributes.
    #[prost(bool, tag = "6")]
    pub(crate) is_cluster: bool,
    #[prost(message, optional, tag = "7")]
    pub(crate) copy: Option<CopyOptions>,
    /// This field, `first_id` and `detached` are the [`Numbering`] of the roles and of most databases.
    #[prost(uint32, repeated, tag = "8")]
    pub(crate) old_ids: Vec<u32>,
    #[prost(uint32, tag = "9")]
    pub(crate) first_id: u32,
    /// Schedules that were active in the source are not paused.
    #[prost(bool, tag = "240")]
    pub(crate) resumes_schedules: bool,
    #[prost(bool, tag = "241")]
    pub(crate) skips_settings: bool,
    #[prost(bool, tag = "242")]
    pub(crate) removes_regions: bool,
    /// False in a plan that was stored before cluster version 4. Such a job can only be reverted.
    #[prost(bool, tag = "243")]
    pub(crate) has_version_4: bool,
    /// Set by release 0.3.0, whose copies replace values of the type `oid`. Tag 245 belongs to it.
    #[prost(bool, tag = "244")]
    pub(crate) maps_plain_oids: bool,
    /// If not zero, `tables` come from the cluster's history, and the changes of privileges up to
    /// this raw timestamp apply to them (`later_rights`).
    #[prost(fixed64, tag = "250")]
    pub(crate) history_until: u64,
    /// The role is no superuser, so the job must not create roles.
    #[prost(bool, tag = "251")]
    pub(crate) is_by_owner: bool,
    /// The job that adds the foreign keys to other tables. The publication creates it.
    #[prost(message, optional, boxed, tag = "252")]
    pub(crate) keys_job: Option<Box<Job>>,
    /// No row has a value that a user's function must compute again (`stored_oids`).
    #[prost(bool, tag = "253")]
    pub(crate) skips_recomputation: bool,
    #[prost(uint32, repeated, tag = "254")]
    pub(crate) detached: Vec<u32>,
    /// False in a plan of release 0.3.0, which numbers the tables of colocation groups apart.
    #[prost(bool, tag = "255")]
    pub(crate) dissolves_groups: bool,
}

impl RestorePlan {
    /// Returns [`RestorePlan::history_until`], if the tables come from the cluster's history.
    pub(crate) fn history_end(&self) -> Option<Timestamp> {
        (self.history_until != 0).then(|| Timestamp::from_raw(self.history_until))
    }

    /// Returns [`CopyOptions::tenant`].
    pub(crate) fn tenant(&self) -> Option<&str> {
        self.copy.as_ref()?.tenant.as_deref()
    }

    /// Returns whether the source is this cluster, and not a backup.
    pub(crate) fn reads_cluster(&self) -> bool {
        self.copy.is_some() || self.history_end().is_some()
    }

    /// Returns whether the objects keep their IDs. A copy that release 0.3.0 has begun does not.
    pub(crate) fn keeps_ids(&self) -> bool {
        self.copy.is_some() && self.databases.iter().all(|it| DatabaseId(it.target).is_copy())
    }

    /// Returns whether a database has a numbering of its own, because another one may have the same
    /// old IDs (DATABASE-IDS-1).
    pub(crate) fn is_numbered_apart(&self, database: &DatabasePlan) -> bool {
        self.databases.len() > 1 && DatabaseId(database.source).is_copy()
    }

    /// Returns the numbering of the roles, and of the databases that are not numbered apart.
    pub(crate) fn numbering(&self) -> Numbering<'_> {
        Numbering { old: &self.old_ids, first: self.first_id, detached: &self.detached }
    }

    /// Returns the numbering of a database's objects.
    pub(crate) fn numbering_of<'p>(&'p self, database: &'p DatabasePlan) -> Numbering<'p> {
        let DatabasePlan { old_ids, first_id, detached, .. } = database;
        match self.is_numbered_apart(database) {
            true => Numbering { old: old_ids, first: *first_id, detached },
            false => self.numbering(),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DatabasePlan {
    #[prost(uint32, tag = "1")]
    pub(crate) source: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) target: u32,
    /// The target's name.
    #[prost(string, tag = "3")]
    pub(crate) name: String,
    #[prost(bool, tag = "4")]
    pub(crate) is_new: bool,
    /// The roles that the source's large objects name; empty if it has no such objects.
    #[prost(uint32, repeated, tag = "5")]
    pub(crate) large_object_roles: Vec<u32>,
    /// This field and the next two are its [`Numbering`], if it is numbered apart.
    #[prost(uint32, repeated, tag = "6")]
    pub(crate) old_ids: Vec<u32>,
    #[prost(uint32, tag = "7")]
    pub(crate) first_id: u32,
    #[prost(uint32, repeated, tag = "8")]
    pub(crate) detached: Vec<u32>,
    /// The slots in which the restored tables may have keys, in ascending order.
    #[prost(uint32, repeated, tag = "9")]
    pub(crate) slots: Vec<u32>,
}

impl DatabasePlan {
    pub(crate) fn slots(&self) -> Vec<Slot> {
        self.slots.iter().map(|slot| Slot(*slot as u16)).collect()
    }
}

/// The options of CREATE DATABASE, which a copy has in place of its template's.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CopyOptions {
    #[prost(uint32, tag = "1")]
    pub(crate) owner: u32,
    #[prost(bool, tag = "2")]
    pub(crate) allows_connections: bool,
    #[prost(bool, tag = "3")]
    pub(crate) is_template: bool,
    /// The only tenant to copy (`tenant_export`).
    #[prost(string, optional, tag = "4")]
    pub(crate) tenant: Option<String>,
}

/// The location with its credentials, and the derived key. The passphrase is never stored.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Access {
    #[prost(string, tag = "1")]
    pub(crate) location: String,
    #[prost(bytes = "vec", tag = "2")]
    key: Vec<u8>,
    /// The key of [`Plan::successor`].
    #[prost(bytes = "vec", tag = "240")]
    successor_key: Vec<u8>,
}

impl Access {
    pub(crate) fn new(location: &str, cipher: Cipher) -> Self {
        let key = cipher.0.map(Vec::from).unwrap_or_default();
        Access { location: location.to_owned(), key, successor_key: Vec::new() }
    }

    /// Returns the access of a job that first writes an increment with another key.
    pub(crate) fn preceded_by(self, cipher: Cipher) -> Self {
        Access { successor_key: self.key, ..Access::new(&self.location, cipher) }
    }

    pub(crate) fn cipher(&self) -> Cipher {
        Cipher(self.key[..].try_into().ok())
    }
}

impl Plan {
    /// The oldest timestamp at which the job reads this cluster.
    fn oldest_read(&self) -> Option<Timestamp> {
        let raw = match (&self.header, &self.restore) {
            (Some(header), None) if header.ancestors.is_empty() => header.end,
            (Some(header), None) => header.start,
            (None, Some(copy)) => copy.at,
            _ => return None,
        };
        Some(Timestamp::from_raw(raw))
    }

    /// The spans that the job may read at that timestamp or later: the catalog, and its rows.
    fn read_spans(&self) -> Vec<Range<Bytes>> {
        let backups = self.header.iter().chain(&self.successor);
        let backed_up = backups.flat_map(|header| &header.spans).map(Span::range);
        let databases = self.restore.iter().flat_map(|copy| &copy.databases);
        let copied = databases.map(|it| prefix_span(&row::database_prefix(DatabaseId(it.source))));
        backed_up.chain(copied).chain([prefix_span(&[row::SYSTEM_PREFIX])]).collect()
    }
}

fn key(kind: u8, job: u32) -> Bytes {
    keys::backup_state(kind, &job.to_be_bytes())
}

/// The key of the ID of this cluster's last backup of a scope into a location. Only that backup is
/// known to be part of this cluster's history, so only it can be extended.
pub(crate) fn chain_key(repository: &Repository, scope: &Scope) -> Bytes {
    let name = format!("{}\0{}", repository.name, scope.describe());
    keys::backup_state(CHAIN, &checksum(name.as_bytes()))
}

/// Runs `work`. If that takes a while, also measures the `spans` that it reads, as the job's total.
pub(crate) async fn with_total<T>(
    (engine, job): (&SqlEngine, Job),
    spans: Vec<Span>,
    work: impl Future<Output = T> + Unpin,
) -> T {
    let measure = async {
        engine.env.clock.sleep(MEASURE_AFTER).await;
        let spans = Vec::from_iter(spans.iter().map(Span::range));
        // The job needs no total.
        if let Ok(sizes) = bytes_in(&mut engine.db.begin(TxnOptions::default()), &spans).await {
            engine.monitor.tallies.set_total(&job, Total::Bytes(sizes.into_iter().sum()));
        }
    };
    match select(work, Box::pin(measure)).await {
        Either::Left((result, _)) => result,
        Either::Right(((), work)) => work.await,
    }
}

fn replaced() -> SqlError {
    SqlError::new(SqlState::SERIALIZATION_FAILURE, "runner no longer owns the job")
}

/// A job with its private records.
pub(crate) struct JobState<'e> {
    pub(crate) engine: &'e SqlEngine,
    pub(crate) job: Job,
    pub(crate) plan: Plan,
    pub(crate) access: Access,
    last_checkpoint: Duration,
}

impl<'e> JobState<'e> {
    pub(crate) fn new(engine: &'e SqlEngine, job: Job, plan: Plan, access: Access) -> Self {
        JobState { engine, job, plan, access, last_checkpoint: engine.env.clock.monotonic() }
    }

    pub(crate) async fn load(engine: &'e SqlEngine, job: Job) -> SqlResult<Self> {
        let mut txn = engine.db.begin(TxnOptions::default());
        let found = txn
            .read_many(&[key(PLAN, job.id), key(ACCESS, job.id)], txn::db::Access::Plain)
            .await
            .or_sql()?;
        let [Some(plan), Some(access)] = &found[..] else { return Err(replaced()) };
        let (mut plan, mut access): (Plan, Access) = (codec::decode(plan)?, codec::decode(access)?);
        if let Some(location) = access.location.strip_prefix(UPGRADED_ONLY) {
            access.location = location.to_owned();
            plan.header.take_if(|header| header.id.is_empty());
        }
        Ok(JobState::new(engine, job, plan, access))
    }

    pub(crate) fn header(&self) -> SqlResult<&Header> {
        self.plan.header.as_ref().ok_or_else(|| SqlError::internal("the job has no backup"))
    }

    pub(crate) fn repository(&self, retries: Retries) -> SqlResult<Repository> {
        Repository::open(self.engine, &self.access.location, retries)
    }

    pub(crate) fn put_plan(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        txn.put(key(PLAN, self.job.id), codec::encode(&self.plan)).or_sql()?;
        txn.put(key(ACCESS, self.job.id), codec::encode(&self.access)).or_sql()
    }

    /// Writes the job's record, and renews its protection from garbage collection.
    pub(crate) fn put_job(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        if let Some(ts) = self.plan.oldest_read() {
            let until = self.engine.env.clock.now().saturating_add(PROTECTION);
            let owner = key(PLAN, self.job.id);
            let spans = self.plan.read_spans();
            garbage::protect_spans(txn, &owner, &spans, ts, until).or_sql()?;
        }
        jobs::put(txn, &Job { modified: self.engine.now(), ..self.job.clone() }).or_sql()
    }

    pub(crate) fn since_checkpoint(&self) -> Duration {
        self.engine.env.clock.monotonic().saturating_sub(self.last_checkpoint)
    }

    /// Fails if this runner was replaced (JOBS-2).
    pub(crate) fn check_runner(&self, stored: Option<&Job>) -> SqlResult<()> {
        let owns = stored.is_some_and(|job| job.runner == self.job.runner && !job.has_ended());
        if owns { Ok(()) } else { Err(replaced()) }
    }

    /// Fails unless `txn` sees this runner's progress and plan. They were read separately, and a step
    /// with an unknown outcome may have moved on to the successor in between.
    pub(crate) async fn check_current(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        let stored = jobs::read_in(txn, self.job.key()).await.or_sql()?;
        let plan = txn.get(key(PLAN, self.job.id)).await.or_sql()?;
        let plan = plan.map(|bytes| codec::decode::<Plan>(&bytes)).transpose()?;
        let is_current =
            |job: &Job| job.progress == self.job.progress && plan.as_ref() == Some(&self.plan);
        self.check_runner(stored.filter(is_current).as_ref())
    }

    /// Starts a full backup: the plan's successor, or else one in place of the current increment.
    pub(crate) fn start_full(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        let full = match self.plan.successor.take() {
            Some(successor) => {
                self.access.key = std::mem::take(&mut self.access.successor_key);
                successor
            }
            None => Header { ancestors: Vec::new(), start: 0, ..self.header()?.clone() },
        };
        self.plan.header = Some(full);
        let progress = &mut self.job.progress;
        progress.rows = 0;
        progress.bytes = 0;
        progress.is_through = false;
        progress.next = Some(Bytes::new());
        self.put_plan(txn)
    }

    /// Begins a checkpoint. Fails if an earlier one with an unknown outcome has committed since.
    pub(crate) async fn begin_checkpoint(&self) -> SqlResult<Txn> {
        let mut txn = self.engine.db.begin(TxnOptions::default());
        self.lock_job(&mut txn).await?;
        Ok(txn)
    }

    /// Makes a transaction that has already begun a checkpoint.
    pub(crate) async fn lock_job(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        let stored = jobs::lock(txn, self.job.key()).await.or_sql()?;
        let is_current =
            |job: &Job| job.progress == self.job.progress && job.status == self.job.status;
        self.check_runner(stored.filter(is_current).as_ref())
    }

    /// Records that `rows` more are done, and where to resume. `None` means that nothing is left.
    pub(crate) async fn commit_checkpoint(
        &mut self,
        mut txn: Txn,
        rows: u64,
        next: Option<Bytes>,
    ) -> SqlResult<()> {
        let progress = &mut self.job.progress;
        progress.rows += rows;
        progress.is_through = next.is_none();
        progress.next = next;
        self.put_job(&mut txn)?;
        Box::pin(txn.commit()).await.or_sql()?;
        self.last_checkpoint = self.engine.env.clock.monotonic();
        Ok(())
    }

    /// Records the files that were written since the last checkpoint.
    pub(crate) fn put_files(&self, txn: &mut TxnHandle, list: &FileList) -> SqlResult<()> {
        let mut rows = self.job.progress.rows;
        for files in list.files.chunks(CHECKPOINT_FILES) {
            let at = [&key(FILES, self.job.id)[..], &rows.to_be_bytes()].concat();
            let chunk = FileList { files: files.to_vec(), ..FileList::default() };
            txn.put(at.into(), codec::encode(&chunk)).or_sql()?;
            rows += files.iter().map(|file| file.entries).sum::<u64>();
        }
        Ok(())
    }

    /// Starts to count the work on a part, or else on all that follows the last checkpoint.
    pub(crate) fn count(&self, part: Option<&Part>) -> Counter {
        self.engine.monitor.tallies.count(&self.job, part.and_then(Part::start))
    }

    /// Describes work that this runner offers to other nodes.
    pub(crate) fn round(&self, work: Work, arguments: Bytes, parts: Vec<Part>) -> Round {
        Round::new(work, arguments, parts).of_job(
            self.job.key().table,
            self.job.id,
            self.job.runner,
        )
    }

    /// Deletes the records of files, and returns the files in key order.
    pub(crate) async fn take_files(&self, txn: &mut TxnHandle) -> SqlResult<FileList> {
        let span = prefix_span(&key(FILES, self.job.id));
        let mut all = FileList::default();
        for row in txn.scan(span.start, span.end, u32::MAX as usize).await.or_sql()? {
            all.files.extend(codec::decode::<FileList>(&row.value)?.files);
            txn.delete(row.key).or_sql()?;
        }
        Ok(all)
    }

    /// Deletes the plan, the credentials and the protection of a job that ends.
    pub(crate) fn delete(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        garbage::release(txn, &key(PLAN, self.job.id)).or_sql()?;
        txn.delete(key(PLAN, self.job.id)).or_sql()?;
        txn.delete(key(ACCESS, self.job.id)).or_sql()
    }
}

/// Returns the plans of the active jobs.
async fn active_plans(txn: &mut TxnHandle) -> SqlResult<Vec<Plan>> {
    let span = prefix_span(&keys::backup_state(PLAN, &[]));
    let rows = txn.scan(span.start, span.end, u32::MAX as usize).await.or_sql()?;
    rows.iter().map(|row| codec::decode(&row.value)).collect()
}

/// Returns the backups that active jobs write or read.
pub(crate) async fn backups_in_use(engine: &SqlEngine) -> SqlResult<Vec<Header>> {
    let plans = active_plans(&mut engine.db.begin(TxnOptions::default())).await?;
    Ok(plans.into_iter().flat_map(|plan| [plan.header, plan.successor]).flatten().collect())
}
