//! A transaction's view of statistics: the node's cache, overlaid with its own uncommitted changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::statistics::{RowChanges, StatisticsStamp, TableStatistics};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::memory::Reservation;
use txn::Timestamp;
use txn::db::{Flush, TxnHandle};

use super::cache::Committed;
use super::record::{MIN_ROWS, Record, Summary};
use super::sample::{Sampler, has_rows};
use super::service::Statistics;
use super::storage;

#[derive(Clone, Default)]
struct Uncommitted {
    /// Set by ANALYZE and TRUNCATE.
    record: Option<Arc<Record>>,
    /// The changes since then.
    changes: RowChanges,
    is_dropped: bool,
    /// A statement has written rows, even if `changes` has been reset since.
    is_written: bool,
    /// The statements that have written rows, or truncated, loaded or rewritten the table.
    writes: u64,
}

/// The statistics that a transaction sees. A savepoint keeps a copy.
#[derive(Clone)]
pub struct TxnStatistics {
    node: Arc<Statistics>,
    database: DatabaseId,
    tables: BTreeMap<TableId, Uncommitted>,
}

impl TxnStatistics {
    pub(crate) fn new(node: Arc<Statistics>, database: DatabaseId) -> Self {
        TxnStatistics { node, database, tables: BTreeMap::new() }
    }

    /// Counts the rows that a statement has written.
    pub fn count(&mut self, changes: impl IntoIterator<Item = (TableId, RowChanges)>) {
        for (id, changes) in changes {
            let own = self.tables.entry(id).or_default();
            own.is_written |= changes.modified > 0;
            own.writes += u64::from(changes.modified > 0);
            own.changes += changes;
        }
    }

    /// Returns what [`Self::count`] has counted.
    pub fn changes(&self) -> impl Iterator<Item = (TableId, RowChanges)> {
        self.tables.iter().map(|(id, own)| (*id, own.changes))
    }

    /// Counts a statement that changes a table's rows as a whole.
    pub(crate) fn count_write(&mut self, id: TableId) {
        self.tables.entry(id).or_default().writes += 1;
    }

    /// Returns a number that grows with each statement that changes a table's rows.
    pub(crate) fn writes(&self, id: TableId) -> u64 {
        self.tables.get(&id).map_or(0, |own| own.writes)
    }

    /// Returns the existing tables whose rows the transaction has changed.
    pub fn written_tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.iter().filter(|(_, own)| own.writes > 0 && !own.is_dropped).map(|(id, _)| *id)
    }

    /// Returns whether a statement of the transaction has written rows of a table.
    pub fn is_written(&self, id: TableId) -> bool {
        self.tables.get(&id).is_some_and(|own| own.is_written)
    }

    /// Overrides [`Self::is_written`] after a generated UPDATE that only rewrote the rows.
    pub fn set_written(&mut self, id: TableId, is_written: bool) {
        self.tables.entry(id).or_default().is_written = is_written;
    }

    fn own_record(&self, id: TableId) -> Option<&Record> {
        self.tables.get(&id)?.record.as_deref()
    }

    /// Applies the transaction's changes to a committed summary.
    fn overlay(&self, id: TableId, committed: Summary) -> Summary {
        let Some(own) = self.tables.get(&id) else { return committed };
        own.record.as_ref().map_or(committed, |record| record.summary).with(own.changes)
    }

    fn stamp(&self, table: TableId, committed: Summary) -> StatisticsStamp {
        let summary = self.overlay(table, committed);
        let analysis = summary.analyzed_rows.map(|_| summary.epoch);
        let is_known = analysis.is_some() || self.node.is_started() && summary.rows() >= MIN_ROWS;
        StatisticsStamp { table, analysis, rows: is_known.then(|| summary.rows()) }
    }

    /// Returns a table's statistics for the planner, without waiting.
    pub fn of(&self, table: &TableDescriptor) -> (StatisticsStamp, Option<Arc<TableStatistics>>) {
        self.node.use_entry(table.place(), |entry| {
            entry.is_wanted = true;
            let stamp = self.stamp(table.id, entry.summary());
            let decode = |rows: u64| match (self.own_record(table.id), rows as f64) {
                (Some(own), rows) => Arc::new(own.decode(table, rows)),
                (None, rows) => entry.decode(table, rows),
            };
            (stamp, stamp.rows.map(decode))
        })
    }

    /// True if a plan that was built from these statistics is still appropriate.
    pub fn are_current(&self, stamps: &[StatisticsStamp]) -> bool {
        stamps.iter().all(|stamp| {
            let table = self.database.place(stamp.table);
            let committed = self.node.summary(table);
            stamp.is_close_to(&self.stamp(stamp.table, committed))
        })
    }

    /// Analyzes a table as the transaction sees it. The result commits with the transaction.
    pub async fn analyze(
        &mut self,
        txn: &mut TxnHandle,
        table: &TableDescriptor,
        sampler: Sampler<'_>,
    ) -> SqlResult<()> {
        let mut record = sampler.analyze(txn, table).await?;
        if !sampler.columns.is_empty() {
            let stored = storage::summary(txn, table.place()).await?;
            let cached = self.node.cache.lock().record(table.place());
            let old = storage::complete(txn, table.place(), stored, cached).await.or_sql()?;
            record = record.completed_by(self.own_record(table.id).unwrap_or(&old));
        }
        self.replace(txn, table.place(), record).await
    }

    /// Resets the statistics of a table whose rows the transaction has deleted.
    #[txn::boxed]
    pub async fn truncate(
        &mut self,
        txn: &mut TxnHandle,
        table: &TableDescriptor,
    ) -> SqlResult<()> {
        self.replace(txn, table.place(), Record::default()).await
    }

    async fn replace(
        &mut self,
        txn: &mut TxnHandle,
        table: QualifiedTableId,
        record: Record,
    ) -> SqlResult<()> {
        let stored = storage::summary(txn, table).await?;
        let mut record = record.succeeding(&stored, self.node.env.clock.now());
        let cached = self.node.cache.lock().record(table).summary;
        record.summary.epoch = record.summary.epoch.max(cached.epoch.saturating_add(1));
        // Truncating a table without statistics stores none.
        if stored != Summary::default()
            || record.summary.analyzed_rows.or(cached.analyzed_rows).is_some()
        {
            storage::write(txn, table, &stored, &record).or_sql()?;
            txn.flush(Flush::IfFull).await.or_sql()?;
        }
        let record = Some(Arc::new(record));
        let is_written = self.is_written(table.id);
        let own = Uncommitted {
            record,
            is_written,
            writes: self.writes(table.id),
            ..Uncommitted::default()
        };
        self.tables.insert(table.id, own);
        Ok(())
    }

    /// Deletes the statistics of a table that the transaction drops.
    pub(crate) fn drop_table(&mut self, txn: &mut TxnHandle, table: &Descriptor) -> SqlResult<()> {
        let own = Uncommitted { is_dropped: true, ..Uncommitted::default() };
        self.tables.insert(table.id, Uncommitted { writes: self.writes(table.id), ..own });
        if table.relation().is_some_and(|table| has_rows(table)) {
            txn.delete(keys::table_statistics(table.place())).or_sql()?;
            txn.delete(keys::column_statistics(table.place())).or_sql()?;
        }
        Ok(())
    }

    /// Hands the changes to the node after the commit.
    pub fn committed(&mut self, at: Timestamp) {
        for (id, own) in std::mem::take(&mut self.tables) {
            let table = self.database.place(id);
            if own.is_dropped {
                self.node.cache.lock().remove(table);
                continue;
            }
            let mut latest = at;
            if let Some(record) = own.record {
                // The changes follow the record, though the commit timestamp may precede its epoch.
                latest = latest.max(Timestamp::from_raw(record.summary.epoch).next());
                self.node.cache.lock().install(table, Arc::unwrap_or_clone(record));
            }
            let committed = Committed { changes: own.changes, latest };
            self.node.use_entry(table, |entry| entry.pending.add(committed));
        }
    }

    /// Reads the latest statistics for a system table. The commit does not depend on them.
    /// Distributions are present only for the tables in `with_columns`.
    #[txn::boxed]
    pub async fn read(
        &self,
        txn: &mut TxnHandle,
        tables: &[QualifiedTableId],
        with_columns: &BTreeSet<TableId>,
        held: &mut Reservation,
    ) -> SqlResult<BTreeMap<TableId, Record>> {
        let mut records = BTreeMap::new();
        for (&table, summary) in tables.iter().zip(storage::summaries(txn, tables).await?) {
            let cached = self.node.cache.lock().record(table);
            let mut record = match self.own_record(table.id) {
                Some(own) => own.clone(),
                None if with_columns.contains(&table.id) => {
                    let record = storage::complete(txn, table, summary, cached).await.or_sql()?;
                    held.grow(record.columns.len())?;
                    record
                }
                None => Record { summary, ..Record::default() }.or_newer(cached),
            };
            if let Some(entry) = self.node.cache.lock().get(table) {
                record.summary = entry.with_changes(record.summary);
            }
            record.summary = self.overlay(table.id, record.summary);
            records.insert(table.id, record);
        }
        Ok(records)
    }
}
