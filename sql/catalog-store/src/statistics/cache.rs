//! A node's cached statistics, and the changes that it has counted but not yet stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::statistics::{RowChanges, TableStatistics};
use txn::Timestamp;

use super::record::{MIN_ROWS, Record, Summary};

const MAX_BYTES: usize = 64 << 20;
const ENTRY_BYTES: usize = 512;
/// The approximate memory of encoded and decoded distributions, per encoded byte.
const EXPANSION: usize = 6;

/// Changes that transactions have committed through this node.
#[derive(Clone, Copy, Default)]
pub(super) struct Committed {
    pub(super) changes: RowChanges,
    /// The latest of their commit timestamps.
    pub(super) latest: Timestamp,
}

impl Committed {
    pub(super) fn add(&mut self, other: Committed) {
        self.changes += other.changes;
        self.latest = self.latest.max(other.latest);
    }

    /// Returns the changes, unless they all precede the summary's epoch (STATISTICS-2).
    pub(super) fn since(&self, summary: &Summary) -> RowChanges {
        if self.latest.raw() > summary.epoch { self.changes } else { RowChanges::default() }
    }
}

/// A node's knowledge of one table.
pub(super) struct Entry {
    pub(super) table: QualifiedTableId,
    record: Record,
    /// The record as decoded for one descriptor version.
    decoded: Option<(u64, Arc<TableStatistics>)>,
    pub(super) pending: Committed,
    /// Changes that the refresh task is about to store.
    pub(super) publishing: Committed,
    /// The planner has asked for these statistics.
    pub(super) is_wanted: bool,
    /// The refresh task has found the table too small to analyze.
    pub(super) was_tiny: bool,
    /// A column was added or changed after the analysis.
    pub(super) lacks_columns: bool,
    /// The monotonic time from which a use loads the record again.
    pub(super) next_load: Duration,
    /// The monotonic time before which the refresh task leaves the table alone.
    pub(super) next_refresh: Duration,
    /// The latest refreshes that have all failed.
    pub(super) failures: u8,
    last_use: AtomicU64,
}

impl Entry {
    /// Adds this node's unstored changes to a summary.
    pub(super) fn with_changes(&self, summary: Summary) -> Summary {
        summary.with(self.pending.since(&summary)).with(self.publishing.since(&summary))
    }

    pub(super) fn summary(&self) -> Summary {
        self.with_changes(self.record.summary)
    }

    /// True if the size has changed so much that other nodes should learn of it at once.
    pub(super) fn has_new_size(&self) -> bool {
        self.pending.changes.growth.unsigned_abs() >= MIN_ROWS + self.record.summary.rows() / 20
    }

    /// True if the table may need an analysis, or has enough changes to tell other nodes.
    pub(super) fn is_due(&self) -> bool {
        let summary = self.summary();
        let pending = self.pending.changes.modified;
        match summary.analyzed_rows {
            Some(rows) => {
                summary.is_stale() || self.lacks_columns || pending >= MIN_ROWS + rows / 20
            }
            None if summary.rows() >= MIN_ROWS => true,
            None => !self.was_tiny && (self.is_wanted || pending >= MIN_ROWS),
        }
    }

    /// Returns the planner's statistics, with a row count within 2% of `rows`.
    pub(super) fn decode(&mut self, table: &TableDescriptor, rows: f64) -> Arc<TableStatistics> {
        if let Some((version, decoded)) = &mut self.decoded
            && *version == table.version
        {
            if (decoded.rows - rows).abs() > rows / 50.0 {
                Arc::make_mut(decoded).rows = rows;
            }
            return decoded.clone();
        }
        let decoded = Arc::new(self.record.decode(table, rows));
        let summary = &self.record.summary;
        self.lacks_columns = decoded.columns.len()
            < table.columns.len() + decoded.expressions.len()
            && table.version > summary.table_version
            && table.layout.transition.is_none()
            && summary.analyzed_rows >= Some(MIN_ROWS);
        self.decoded = Some((table.version, decoded.clone()));
        decoded
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + EXPANSION * self.record.columns.len()
    }
}

/// The entries, of which the least recently used are evicted.
#[derive(Default)]
pub(super) struct Cache {
    entries: BTreeMap<QualifiedTableId, Entry>,
    /// The entries that await the refresh task.
    pub(super) queue: BTreeSet<QualifiedTableId>,
    /// The refresh task is running.
    pub(super) is_refreshing: bool,
    bytes: usize,
    uses: u64,
}

impl Cache {
    pub(super) fn get(&self, id: QualifiedTableId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    /// Returns the cached record, or the default.
    pub(super) fn record(&self, id: QualifiedTableId) -> Record {
        self.get(id).map(|entry| entry.record.clone()).unwrap_or_default()
    }

    /// Finds an entry and marks it as used, without changing the cache.
    pub(super) fn used(&self, table: QualifiedTableId) -> Option<&Entry> {
        let entry = self.get(table)?;
        // A store would take the cache line from all other cores that use the table.
        if entry.last_use.load(Relaxed) < self.uses {
            entry.last_use.store(self.uses, Relaxed);
        }
        Some(entry)
    }

    /// Finds or creates an entry and marks it as used.
    pub(super) fn entry(&mut self, table: QualifiedTableId) -> &mut Entry {
        if self.bytes > MAX_BYTES {
            self.evict();
        }
        let entry = self.entries.entry(table).or_insert_with(|| {
            self.bytes += ENTRY_BYTES;
            Entry {
                table,
                record: Record::default(),
                decoded: None,
                pending: Committed::default(),
                publishing: Committed::default(),
                is_wanted: false,
                was_tiny: false,
                lacks_columns: false,
                next_load: Duration::ZERO,
                next_refresh: Duration::ZERO,
                failures: 0,
                last_use: AtomicU64::new(0),
            }
        });
        self.uses += 1;
        *entry.last_use.get_mut() = self.uses;
        entry
    }

    /// Caches a record, unless the cached one is newer.
    pub(super) fn install(&mut self, table: QualifiedTableId, record: Record) {
        let entry = self.entry(table);
        let old = entry.record.summary;
        let new = record.summary;
        if (new.epoch, new.modified) < (old.epoch, old.modified) {
            return;
        }
        if new.epoch > old.epoch {
            entry.decoded = None;
            entry.lacks_columns = false;
            entry.pending.changes = entry.pending.since(&new);
            entry.publishing.changes = entry.publishing.since(&new);
            entry.next_refresh = Duration::ZERO;
        }
        let before = entry.bytes();
        entry.record = record;
        let after = entry.bytes();
        self.bytes = self.bytes + after - before;
    }

    pub(super) fn remove(&mut self, id: QualifiedTableId) {
        self.queue.remove(&id);
        self.bytes -= self.entries.remove(&id).map_or(0, |entry| entry.bytes());
    }

    pub(super) fn remove_database(&mut self, database: DatabaseId) {
        for (id, entry) in self.entries.extract_if(.., |id, _| id.database == database) {
            self.queue.remove(&id);
            self.bytes -= entry.bytes();
        }
    }

    /// Frees a quarter of the cache at once, so that the sort is rare.
    fn evict(&mut self) {
        let mut by_use: Vec<_> =
            self.entries.iter().map(|(id, entry)| (entry.last_use.load(Relaxed), *id)).collect();
        by_use.sort_unstable();
        for (_, id) in by_use {
            if self.bytes <= MAX_BYTES / 4 * 3 {
                break;
            }
            self.remove(id);
        }
    }
}

/// The cache as sessions and background tasks share it.
#[derive(Clone, Default)]
pub(super) struct SharedCache(Arc<ShardedLock<Cache>>);

impl SharedCache {
    pub(super) fn lock(&self) -> ShardedLockWriteGuard<'_, Cache> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes only this thread's shard of the lock, for the check that each statement makes.
    pub(super) fn read(&self) -> ShardedLockReadGuard<'_, Cache> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use sql_catalog::descriptor::TableId;

    use super::*;

    #[test]
    fn evicts_the_least_recently_used_entries() {
        let table = |id| DatabaseId::FIRST.place(TableId(id));
        let record = Record { summary: Summary::default(), columns: vec![0; 100_000].into() };
        let mut cache = Cache::default();
        for id in 0..1_000 {
            cache.install(table(id), record.clone());
            cache.queue.insert(table(id));
            assert!(!cache.entry(table(0)).record.columns.is_empty());
            assert!(cache.bytes <= MAX_BYTES);
        }
        assert!(cache.get(table(1)).is_none() && cache.get(table(999)).is_some());
        assert_eq!(cache.queue.len(), cache.entries.len());
        assert_eq!(cache.bytes, cache.entries.values().map(Entry::bytes).sum::<usize>());
    }
}
