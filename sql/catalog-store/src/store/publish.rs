//! Publishes staged indexes (`staging`) in a transaction, and records such steps for logical
//! decoding (`commit_mark`).

use std::collections::BTreeSet;
use std::sync::Arc;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{Descriptor, Persistence, RelationKind, TableDescriptor, TableId};
use sql_rows::{OrSql, notes, row};
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{TxnHandle, written};

use super::commit_mark::{self, Step};
use super::schema_notes::SchemaNote;
use super::{SchemaLocks, TxnCatalog};
use crate::level::Level;
use crate::schema_lock::SchemaLockGuard;
use crate::staging::Staging;

/// The staged indexes that a transaction keeps claimed until it ends.
#[derive(Clone, Default)]
pub struct Staged {
    /// Finished loads, each with the timestamp at which all its rows are visible.
    pub loads: Vec<(Arc<Staging>, Timestamp)>,
    published: Vec<Arc<Staging>>,
    /// The tables whose commit marks the transaction may have written.
    pub(super) marked: BTreeSet<TableId>,
    /// The tables whose locality the transaction may have changed.
    rehomed: BTreeSet<TableId>,
    /// The databases into which it has restored descriptors of an earlier release.
    pub(crate) restored: BTreeSet<DatabaseId>,
}

/// Returns a descriptor that records its changes or not, if it is that of a table which can.
pub(crate) fn with_recording(descriptor: &Descriptor, is_recorded: bool) -> Descriptor {
    let mut descriptor = descriptor.clone();
    if descriptor.relation().is_some_and(|it| it.layout.is_recorded != is_recorded)
        && let Some(table) = descriptor.relation_mut()
    {
        table.layout.is_recorded = is_recorded && table.is_recordable();
    }
    descriptor
}

impl TxnCatalog {
    /// Returns whether other transactions are already unable to use the table.
    pub fn has_exclusive_use(&self, id: TableId) -> bool {
        self.excludes(id, Level::Structure)
    }

    /// Prepares a change of the table's structure if that needs no wait for another transaction and
    /// this one can advance to the present. Otherwise returns false and takes no lock.
    #[txn::boxed]
    pub async fn try_begin_change(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        id: TableId,
    ) -> SqlResult<bool> {
        let mut seized = None;
        if !self.has_exclusive_use(id) {
            let own = self.overlay.used.get(&id).is_some_and(|used| used.lease.is_some());
            if !schema_locks.0.contains_key(&id) {
                seized =
                    SchemaLockGuard::try_seize(&self.leases, self.place(id).cluster_id()).await;
            }
            let Some(guard) = seized.as_ref().or(schema_locks.0.get(&id)) else { return Ok(false) };
            if !guard.await_other_users(usize::from(own)).await {
                return Ok(false);
            }
        }
        if !txn.try_catch_up().await.or_sql()? {
            return Ok(false);
        }
        schema_locks.0.extend(seized.map(|guard| (id, guard)));
        // Privileges may have changed during the load, which is no conflict.
        self.begin_statement();
        self.begin_change_at(txn, schema_locks, id, Level::Structure).await?;
        Ok(true)
    }

    /// Puts the staged indexes into `table`, which the caller then writes, and drops the indexes
    /// that they replace. The transaction must hold the schema lock. It must not read or commit
    /// below the timestamp of the staged entries.
    #[txn::boxed]
    pub async fn publish(
        &mut self,
        txn: &mut TxnHandle,
        table: &mut TableDescriptor,
        staging: &Arc<Staging>,
    ) -> SqlResult<()> {
        self.staged.published.push(staging.clone());
        for (old, new) in staging.replaced.iter().zip(&staging.staged) {
            let prefix = row::index_prefix(table.place(), *old);
            if let Some(zone) = txn::zone_config::get(txn, &prefix).await.or_sql()? {
                let span = row::index_span(table.place(), *new);
                txn::zone_config::set(txn, span, Some(zone)).await.or_sql()?;
            }
            self.drop_index(txn, table, *old)?;
        }
        staging.hand_over(txn, table).await
    }

    /// Records a step in the table's commit mark. `table` is the descriptor before the step.
    #[txn::boxed]
    pub async fn mark_commit(
        &mut self,
        txn: &mut TxnHandle,
        table: &TableDescriptor,
        step: Step,
    ) -> SqlResult<()> {
        self.statistics.count_write(table.id);
        if notes::is_recorded(txn, table) {
            // The number makes the transaction keep the descriptor that the step replaces.
            written::next_change(txn);
            if matches!(step, Step::RewriteInPlace) {
                SchemaNote::Rewritten(table.id).put(txn, self.database)?;
            }
        }
        if !self.needs_commit_mark(table) {
            return Ok(());
        }
        self.staged.marked.insert(table.id);
        commit_mark::record(txn, table, step).await
    }

    /// Returns whether logical decoding must be told of a step. It sends all rows of a new table.
    pub fn needs_commit_mark(&self, table: &TableDescriptor) -> bool {
        table.is_publishable() && !self.created.contains(&table.id)
    }

    /// Returns what [`TxnCatalog::mark_unpublished`] has recorded for a table, if anything.
    #[txn::boxed]
    pub async fn unpublished(
        &self,
        txn: &mut TxnHandle,
        id: TableId,
    ) -> SqlResult<Vec<Descriptor>> {
        match self.staged.marked.contains(&id) {
            true => commit_mark::unpublished(txn, self.place(id)).await,
            false => Ok(Vec::new()),
        }
    }

    /// Records the descriptors by which the table's writes so far are published (COMMIT-MARK-4).
    /// Without any, those of the commit apply again.
    #[txn::boxed]
    pub async fn mark_unpublished(
        &mut self,
        txn: &mut TxnHandle,
        id: TableId,
        descriptors: &[Descriptor],
    ) -> SqlResult<()> {
        self.staged.marked.insert(id);
        commit_mark::unpublish(txn, self.place(id), descriptors, self.statistics.writes(id)).await
    }

    /// Makes the commit store the table's home region. Doing so earlier would let any table owner
    /// keep the cluster's zone configurations and settings locked.
    pub fn note_new_home(&mut self, id: TableId) {
        self.staged.rehomed.insert(id);
    }

    /// Stores the home regions of the tables that still exist.
    pub(super) async fn write_homes(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        for id in self.staged.rehomed.clone() {
            let stored =
                txn.get(sql_records::keys::descriptor(self.database, id)).await.or_sql()?;
            let Some(stored) = stored else { continue };
            let found = crate::codec::read_table(&stored, txn.gateway().version())?;
            if let Some(table) = found.relation() {
                crate::regions::write_home(txn, table).await?;
            }
        }
        Ok(())
    }

    /// Corrects the marks of tables that were rewritten in place and also written, and refuses
    /// writes that no mark can describe (COMMIT-MARK-3 and COMMIT-MARK-4).
    pub(super) async fn finish_commit_marks(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        for &id in &self.staged.marked {
            let writes = self.statistics.writes(id);
            // One write cannot lie on both sides of a statement.
            if writes > 1 {
                commit_mark::check_writes(txn, self.place(id), writes).await?;
            }
            if self.statistics.is_written(id) {
                commit_mark::send_again(txn, self.place(id)).await?;
            }
        }
        Ok(())
    }

    /// Deletes the mark of a table that the transaction drops.
    pub(super) fn drop_commit_mark(
        &mut self,
        txn: &mut TxnHandle,
        table: &TableDescriptor,
    ) -> SqlResult<()> {
        let key = commit_mark::key(table.place());
        if self.staged.marked.contains(&table.id) {
            // The transaction's own mark must be a part of its commit.
            return self.schedule_deletion(txn, key.to_vec(), &[]);
        }
        // An unlogged table may have been permanent.
        let may_have_one = matches!(table.kind, RelationKind::Table)
            && !matches!(table.persistence, Persistence::Temporary(_))
            && !self.created.contains(&table.id);
        if may_have_one { txn.delete(key).or_sql() } else { Ok(()) }
    }
}
