//! A node's statistics: the cache, and the background work that uses of it start.

use std::sync::OnceLock;
use std::time::Duration;

use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Memory;
use txn::Env;
use txn::db::{Db, SnapshotRule, TxnOptions};

use super::cache::{Entry, SharedCache};
use super::objects::Compiler;
use super::record::{Record, Summary};
use super::refresh::Refresher;
use super::sample::Sampler;
use super::{divided, storage};

/// The age from which a use of an entry loads it again, and the time limit of a load.
const RELOAD: Duration = Duration::from_secs(4);

/// The statistics that a node's sessions share.
pub struct Statistics {
    db: Db,
    pub(super) env: Env,
    pub(super) cache: SharedCache,
    refresher: OnceLock<Refresher>,
}

impl Statistics {
    pub(crate) fn new(db: Db, env: Env) -> Self {
        Statistics { db, env, cache: SharedCache::default(), refresher: OnceLock::new() }
    }

    /// Enables loading and refreshing in the background. Without it, the planner knows only the
    /// results of this node's ANALYZE statements.
    pub fn start(&self, memory: Memory, interrupt: Interrupt, compiler: Compiler) {
        let db = self.db.clone();
        let env = self.env.clone();
        let cache = self.cache.clone();
        self.refresher.get_or_init(|| Refresher { db, env, cache, memory, interrupt, compiler });
    }

    pub(super) fn is_started(&self) -> bool {
        self.refresher.get().is_some()
    }

    /// Evicts the entries of a database's tables.
    pub fn forget_database(&self, database: DatabaseId) {
        self.cache.lock().remove_database(database);
    }

    /// Starts loading the statistics of a table that is about to be used.
    pub(crate) fn prefetch(&self, table: QualifiedTableId) {
        self.use_entry(table, |_| ());
    }

    /// Returns a table's summary, as a use of its entry.
    pub(super) fn summary(&self, table: QualifiedTableId) -> Summary {
        let (now, cache) = (self.env.clock.monotonic(), self.cache.read());
        let needs_work = |entry: &Entry| {
            self.is_started()
                && (entry.next_load <= now || entry.is_due() && !cache.queue.contains(&table))
        };
        let summary = cache.used(table).filter(|entry| !needs_work(entry)).map(Entry::summary);
        drop(cache);
        summary.unwrap_or_else(|| self.use_entry(table, |entry| entry.summary()))
    }

    /// Calls `work` with a table's entry, then starts any load or refresh that the entry needs.
    pub(super) fn use_entry<T>(
        &self,
        table: QualifiedTableId,
        work: impl FnOnce(&mut Entry) -> T,
    ) -> T {
        let now = self.env.clock.monotonic();
        let mut cache = self.cache.lock();
        let entry = cache.entry(table);
        let result = work(entry);
        let Some(refresher) = self.refresher.get() else { return result };
        let must_load = entry.next_load <= now;
        if must_load {
            // The system range then serves about as many loads for any number of nodes.
            entry.next_load = now + self.db.reports().patrol_period(RELOAD);
        }
        let must_start = entry.is_due()
            && cache.queue.insert(table)
            && !std::mem::replace(&mut cache.is_refreshing, true);
        drop(cache);
        if must_load {
            let loading = load(self.db.clone(), self.cache.clone(), table, now + RELOAD);
            let task = async move {
                if let Err(error) = loading.await {
                    tracing::debug!(%error, table = table.id.0, "failed to load statistics");
                }
            };
            self.env.tasks.spawn("statistics load", Box::pin(task));
        }
        if must_start {
            self.env.tasks.spawn("statistics refresh", Box::pin(refresher.clone().run()));
        }
        result
    }

    /// Analyzes a table's committed rows and stores the result, in transactions of its own.
    pub async fn analyze(&self, table: QualifiedTableId, sampler: Sampler<'_>) -> SqlResult<()> {
        let mut txn = self.db.begin(TxnOptions::default());
        txn.set_snapshot(SnapshotRule::ReadOnly);
        let Some(descriptor) = storage::descriptor(&mut txn, table).await? else { return Ok(()) };
        let mut sample = sampler.begin(&descriptor);
        sample.read_objects(&mut txn).await?;
        let node = (&self.db, &self.env);
        Box::pin(divided::read(node, &descriptor, txn.read_ts(), &mut sample)).await?;
        let analyzed = sample.finish_manual(&mut txn).await?;
        let at = txn.read_ts();
        drop(txn);
        let cached = self.cache.lock().record(table);
        let is_partial = !sampler.columns.is_empty();
        let change = move |record: &mut Record| {
            let whole = if is_partial { analyzed.completed_by(record) } else { analyzed.clone() };
            *record = whole.succeeding(&record.summary, at);
        };
        if let Some((record, ())) = storage::update(&self.db, table, cached, change).await? {
            let mut cache = self.cache.lock();
            cache.install(table, record);
            // The scan has counted most of these changes, even if the last came after its snapshot.
            cache.entry(table).pending = Default::default();
        }
        Ok(())
    }
}

async fn load(
    db: Db,
    cache: SharedCache,
    table: QualifiedTableId,
    deadline: Duration,
) -> SqlResult<()> {
    let mut txn = db.begin(TxnOptions { deadline: Some(deadline), ..TxnOptions::default() });
    let summary = storage::summary(&mut txn, table).await?;
    let cached = cache.lock().record(table);
    let record = storage::complete(&mut txn, table, summary, cached).await.or_sql()?;
    cache.lock().install(table, record);
    Ok(())
}
