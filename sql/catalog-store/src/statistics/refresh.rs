//! The background task that stores a node's change counts and analyzes stale tables, one at a time.

use std::time::Duration;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::database::QualifiedTableId;
use sql_catalog::statistics::RowChanges;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Memory;
use txn::db::{Db, TxnOptions};
use txn::{Env, Timestamp};

use super::cache::{Committed, SharedCache};
use super::objects::Compiler;
use super::record::{MIN_ROWS, Record, Summary};
use super::sample::{DEFAULT_TARGET, Sampler};
use super::storage;

/// The pause before each round, in which the changes of a burst accumulate.
const TICK: Duration = Duration::from_secs(1);
/// The age at which a snapshot is read. It exceeds the default lag of the closed timestamp.
const SNAPSHOT_AGE: Duration = Duration::from_secs(4);
const TABLES_PER_ROUND: usize = 256;
/// The least interval between refreshes of a table whose size is stable, and after a failure.
const INTERVAL: Duration = Duration::from_secs(60);
/// After each page, a scan pauses this many times as long as the page took.
const PAGE_PAUSE_FACTOR: u32 = 3;
/// After an analysis, a table of stable size rests this many times as long as the analysis took.
const REST_FACTOR: u32 = 5;
/// A table whose refresh has failed this often in a row waits for its next use (STATISTICS-4).
const ATTEMPTS: u8 = 3;
/// A low scan rate, which determines how long other nodes leave a claimed table alone.
const CLAIM_ROWS_PER_MS: u64 = 50;

/// The resources of the refresh task.
#[derive(Clone)]
pub(super) struct Refresher {
    pub(super) db: Db,
    pub(super) env: Env,
    pub(super) cache: SharedCache,
    pub(super) memory: Memory,
    pub(super) interrupt: Interrupt,
    pub(super) compiler: Compiler,
}

/// When to consider a table again.
enum Next {
    /// At this Unix time in milliseconds, if it is still due.
    At(u64),
    /// Only when a statement uses it, and not before [`INTERVAL`] has passed.
    OnUse,
    /// Never: it was dropped.
    Never,
}

impl Refresher {
    /// Runs until the queue is empty.
    pub(super) async fn run(self) {
        loop {
            self.env.clock.sleep(TICK).await;
            let Some(tables) = self.take_due() else { return };
            if tables.is_empty() {
                continue;
            }
            let now = self.env.clock.now();
            self.env.clock.sleep(SNAPSHOT_AGE).await;
            for (table, changes) in tables {
                let next = Box::pin(self.refresh(table, changes, now.max(changes.latest))).await;
                self.reschedule(table, next);
            }
        }
    }

    /// Takes the tables of the next round. Returns `None` if the task must end.
    fn take_due(&self) -> Option<Vec<(QualifiedTableId, Committed)>> {
        let mut cache = self.cache.lock();
        if cache.queue.is_empty() {
            cache.is_refreshing = false;
            return None;
        }
        let now = self.env.clock.monotonic();
        let queued = cache.queue.iter().filter_map(|id| cache.get(*id));
        // A rest delays only the analysis. Other nodes plan with the stored count meanwhile.
        let ready = queued.filter(|entry| entry.next_refresh <= now || entry.has_new_size());
        let ready: Vec<_> = ready.map(|entry| entry.table).take(TABLES_PER_ROUND).collect();
        let mut due = Vec::new();
        for table in ready {
            cache.queue.remove(&table);
            let entry = cache.entry(table);
            if entry.is_due() {
                entry.publishing.add(std::mem::take(&mut entry.pending));
                due.push((table, entry.publishing));
            }
        }
        // Small tables should not wait for the scan of a large one.
        due.sort_by_key(|(table, _)| cache.get(*table).map(|entry| entry.summary().rows()));
        Some(due)
    }

    fn reschedule(&self, table: QualifiedTableId, next: SqlResult<Next>) {
        let mut cache = self.cache.lock();
        let failures = &mut cache.entry(table).failures;
        *failures = if next.is_ok() { 0 } else { failures.saturating_add(1) };
        let next = next.unwrap_or_else(|error| {
            tracing::debug!(%error, table = table.id.0, "failed to refresh statistics");
            let retry = Next::At(self.now_ms() + INTERVAL.as_millis() as u64);
            if *failures < ATTEMPTS { retry } else { Next::OnUse }
        });
        let delay = match next {
            Next::At(ms) => Duration::from_millis(ms.saturating_sub(self.now_ms())),
            Next::OnUse => INTERVAL,
            Next::Never => return cache.remove(table),
        };
        let entry = cache.entry(table);
        entry.next_refresh = self.env.clock.monotonic() + delay;
        if matches!(next, Next::At(_)) && entry.is_due() {
            cache.queue.insert(table);
        }
    }

    fn now_ms(&self) -> u64 {
        self.env.clock.now().wall_ms()
    }

    fn cached(&self, table: QualifiedTableId) -> Record {
        self.cache.lock().record(table)
    }

    /// Stores `changes`, and analyzes the table as of `at` if its statistics are stale.
    async fn refresh(
        &self,
        table: QualifiedTableId,
        changes: Committed,
        at: Timestamp,
    ) -> SqlResult<Next> {
        let mut txn = self.db.begin(TxnOptions { as_of: Some(at), ..TxnOptions::default() });
        let Some(descriptor) = storage::descriptor(&mut txn, table).await? else {
            // A table that was created after `at` may already have newer changes or statistics.
            let is_new = self.cached(table).summary.epoch > at.raw()
                || self.cache.lock().entry(table).pending.latest > at;
            return Ok(if is_new { Next::At(0) } else { Next::Never });
        };
        let memory = &self.memory;
        let interrupt = &self.interrupt;
        let compiler = self.compiler;
        let sampler = Sampler { target: DEFAULT_TARGET, columns: &[], memory, interrupt, compiler };
        let mut sample = sampler.begin(&descriptor);
        if self.cached(table).summary.analyzed_rows.is_none() {
            while sample.rows < MIN_ROWS && sample.read_page(&mut txn).await? {}
            if sample.rows < MIN_ROWS {
                self.note_tiny(table, sample.rows, at);
                return Ok(Next::At(0));
            }
        }
        let Some((summary, is_claimed)) = self.publish(&descriptor, changes, at).await? else {
            return Ok(Next::Never);
        };
        if !is_claimed {
            let is_enabled = is_enabled(&descriptor);
            return Ok(if is_enabled { Next::At(summary.not_before_ms) } else { Next::OnUse });
        }
        sample.read_objects(&mut txn).await?;
        let clock = &self.env.clock;
        let started = clock.monotonic();
        let mut page_started = started;
        while sample.read_page(&mut txn).await? {
            let took = clock.monotonic().saturating_sub(page_started);
            clock.sleep((took * PAGE_PAUSE_FACTOR).min(TICK)).await;
            if self.cached(table).summary.epoch != summary.epoch {
                return Ok(Next::At(0));
            }
            page_started = clock.monotonic();
        }
        drop(txn);
        let record = sample.finish().await?;
        self.store(table, record, summary, at, clock.monotonic().saturating_sub(started)).await
    }

    /// Corrects this node's count of a table that is too small to have stored statistics.
    fn note_tiny(&self, table: QualifiedTableId, rows: u64, at: Timestamp) {
        let mut cache = self.cache.lock();
        let summary = cache.record(table).summary;
        let entry = cache.entry(table);
        entry.was_tiny = true;
        if summary.analyzed_rows.is_none() && summary.epoch < at.raw() {
            let changes = RowChanges { growth: rows as i64 - summary.growth, modified: 0 };
            entry.publishing = Committed { changes, latest: at };
        }
    }

    /// Adds `changes` to the stored summary, and claims the table if this node should analyze it.
    async fn publish(
        &self,
        descriptor: &TableDescriptor,
        changes: Committed,
        at: Timestamp,
    ) -> SqlResult<Option<(Summary, bool)>> {
        let table = descriptor.place();
        let version = descriptor.version;
        let now_ms = self.now_ms();
        let is_enabled = is_enabled(descriptor);
        let lacks_columns = self.cache.lock().entry(table).lacks_columns;
        let change = move |record: &mut Record| {
            let summary = &mut record.summary;
            *summary = summary.with(changes.since(summary));
            let is_claimed = is_enabled
                && (summary.is_stale() || lacks_columns && summary.table_version < version)
                && summary.epoch < at.raw()
                && summary.not_before_ms <= now_ms;
            if is_claimed {
                let scan_ms = summary.rows() / CLAIM_ROWS_PER_MS;
                summary.not_before_ms = now_ms + INTERVAL.as_millis() as u64 + scan_ms;
            }
            is_claimed
        };
        let updated = storage::update(&self.db, table, self.cached(table), change).await?;
        Ok(updated.map(|(record, is_claimed)| {
            let (summary, mut cache) = (record.summary, self.cache.lock());
            cache.install(table, record);
            let entry = cache.entry(table);
            entry.publishing = Committed::default();
            // The schema change that was seen may have rolled back.
            entry.lacks_columns &= summary.table_version < version;
            (summary, is_claimed)
        }))
    }

    /// Stores an analysis as of `at`, unless the epoch of the claim has ended.
    async fn store(
        &self,
        table: QualifiedTableId,
        mut analyzed: Record,
        claimed: Summary,
        at: Timestamp,
        took: Duration,
    ) -> SqlResult<Next> {
        let rows = analyzed.summary.rows();
        let is_stable =
            claimed.analyzed_rows.is_some_and(|old| old.abs_diff(rows) <= MIN_ROWS + old / 2);
        // Otherwise a load may be going on, which has also slowed this scan. The writes that changed
        // the size by half pay for one more.
        let rest = if is_stable { (took * REST_FACTOR).max(INTERVAL) } else { TICK };
        analyzed.summary.automatic_ms = Some(self.now_ms());
        analyzed.summary.not_before_ms = self.now_ms() + rest.as_millis() as u64;
        let change = move |record: &mut Record| {
            let old = record.summary;
            if old.epoch == claimed.epoch {
                *record = analyzed.succeeding(&old, at);
                // Keep the changes that other nodes have stored during the scan.
                if old.modified > claimed.modified {
                    record.summary.growth = old.growth.saturating_sub(claimed.growth);
                    record.summary.modified = old.modified - claimed.modified;
                }
            }
        };
        let updated = storage::update(&self.db, table, self.cached(table), change).await?;
        let Some((record, ())) = updated else { return Ok(Next::Never) };
        let next = Next::At(record.summary.not_before_ms);
        self.cache.lock().install(table, record);
        Ok(next)
    }
}

/// False if the storage parameter `autovacuum_enabled` is off.
fn is_enabled(table: &TableDescriptor) -> bool {
    let is_off = |value: &str| {
        ["off", "false", "f", "no", "n", "0"].iter().any(|off| value.eq_ignore_ascii_case(off))
    };
    !table.options.iter().any(|(name, value)| name == "autovacuum_enabled" && is_off(value))
}
