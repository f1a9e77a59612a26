//! Keeps a transaction's reads and its commit within the validity of the descriptors that it has used
//! (SCHEMA-STORE-1, SCHEMA-STORE-4).

use sql_catalog::descriptor::roles::ROLES;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, CommitDeadline, Condition, TxnError, TxnHandle, TxnOptions};
use txn::{Mutant, Timestamp};

use super::acquire::decoded;
use super::{Overlay, TxnCatalog, Used, concurrent_change, objects};
use crate::lease::Leases;
use crate::level::{Level, is_object, reads_alike};
use crate::{codec, pending_drops, schema_lock, staging};

impl Overlay {
    /// Returns whether `read_ts` precedes the known end of every lease.
    pub fn covers(&self, read_ts: Timestamp) -> bool {
        self.used.values().all(|used| {
            used.absent_at.is_none_or(|at| at == read_ts)
                && used.lease.as_ref().is_none_or(|lease| read_ts < lease.end)
        })
    }
}

impl TxnCatalog {
    /// Fails with 40001 if a table in use was changed concurrently. The transaction could not
    /// commit anyway; this explains errors that it meets earlier in reads outside its snapshot.
    #[txn::boxed]
    pub async fn check_current(&self) -> SqlResult<()> {
        let used = self
            .overlay
            .used
            .iter()
            .filter(|(id, used)| {
                **id != ROLES && !used.is_browsed() && !self.overlay.changing.contains(id)
            })
            .filter(|(_, used)| !used.admits_drop());
        let (keys, tables): (Vec<_>, Vec<_>) =
            used.map(|(id, used)| (keys::descriptor(self.database, *id), &used.table)).unzip();
        let mut beside = self.leases.db().begin(TxnOptions::default());
        for (table, now) in
            tables.into_iter().zip(beside.read_many(&keys, Access::Plain).await.or_sql()?)
        {
            let now = now
                .map(|bytes| codec::read_table(&bytes, beside.gateway().version()))
                .transpose()?;
            if now.is_none_or(|now| !Level::Structure.agrees(&now, table)) {
                let text =
                    format!("could not serialize access: \"{}\" has been changed", table.name);
                return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
            }
        }
        Ok(())
    }

    /// Extends all leases past `read_ts` (SCHEMA-STORE-4). Fails with 40001 if a table may have
    /// changed.
    #[txn::boxed]
    pub async fn cover(&mut self, read_ts: Timestamp) -> SqlResult<()> {
        for Used { table, lease, absent_at, .. } in self.overlay.used.values_mut() {
            if absent_at.is_some_and(|at| at != read_ts) {
                // The snapshot has advanced, possibly to an earlier structure of the table.
                let options = TxnOptions { as_of: Some(read_ts), ..TxnOptions::default() };
                let key = keys::descriptor(self.database, table.id);
                *absent_at = match decoded(
                    self.leases.db().begin(options).get(key).await,
                    self.leases.db().version(),
                )? {
                    None if Box::pin(staging::was_loading(self.leases.db(), table, read_ts))
                        .await? =>
                    {
                        return Err(concurrent_change());
                    }
                    None => Some(read_ts),
                    Some(seen) if reads_alike(&seen, table) => None,
                    Some(_) => return Err(concurrent_change()),
                };
            }
            let Some(lease) = lease.as_mut().filter(|lease| lease.end <= read_ts) else { continue };
            lease.end = lease.end.max(self.leases.extended(lease).await.unwrap_or_default());
            if objects::is_void(&self.leases, lease, read_ts).await? {
                lease.end = Timestamp::MAX;
            }
            if lease.end <= read_ts && !self.leases.env().mutation(Mutant::CommitPastSchemaLease) {
                return Err(sql_rows::from_txn(TxnError::DeadlineExceeded));
            }
        }
        Ok(())
    }

    /// Bounds the commit by the end of each lease, including later renewals.
    #[txn::boxed]
    pub async fn bind_commit(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if let Some(presence) = &self.presence {
            presence.bind(txn)?;
        }
        for (load, _) in &self.staged.loads {
            if load.is_pending(txn).await? {
                return Err(SqlError::internal("a load was not applied before the commit"));
            }
        }
        if self.is_changing() || !self.role_changes.named.is_empty() {
            self.number_new_subobjects(txn).await?;
            Box::pin(self.finish_commit_marks(txn)).await?;
            // This may wait for open DDL, so it precedes the locks that must be brief.
            Box::pin(self.write_groups(txn)).await?;
            Box::pin(self.write_roles(txn)).await?;
            Box::pin(self.write_feature_flags(txn)).await?;
            Box::pin(self.write_publications(txn)).await?;
            Box::pin(self.write_homes(txn)).await?;
            Box::pin(self.validate_searches(txn)).await?;
        }
        while let Some((id, then)) = self.unleased_writes.pop_first() {
            let key = keys::descriptor(self.database, id);
            let now = decoded(Box::pin(txn.get(key.clone())).await, self.leases.db().version())?;
            if now.is_none_or(|now| !Level::Writes.agrees(&then, &now)) {
                return Err(concurrent_change());
            }
            txn.require(Condition::Unchanged(&key));
        }
        self.leave_shares();
        while let Some((table, _)) = self.entered.pop_first() {
            schema_lock::release_in(txn, self.place(table).cluster_id())?;
        }
        while let Some(table) = self.cut_off.pop_first() {
            txn.delete(keys::cutoff(self.place(table).cluster_id())).or_sql()?;
        }
        let mut read_at: Option<Timestamp> = None;
        for used in self.overlay.used.values_mut() {
            for lease in used.lease.iter_mut().chain(&mut used.write_lease) {
                // A function gave the lease up and was cancelled before its fork was merged.
                if lease.is_surrendered() {
                    return Err(concurrent_change());
                }
                // The time only decides whether to renew. It is read again after a renewal.
                let now = read_at.unwrap_or_else(|| self.leases.env().clock.now());
                let end = match Leases::distant_end(lease, now) {
                    None => self.leases.extended_at(lease, now).await,
                    known => known,
                };
                read_at = (end == Some(lease.end)).then_some(now);
                lease.end = lease.end.max(end.unwrap_or_default());
                if lease.end == Timestamp::MAX
                    || is_object(&lease.table)
                        && Box::pin(objects::is_void(&self.leases, lease, now)).await?
                {
                    continue;
                }
                if !self.leases.env().mutation(Mutant::CommitPastSchemaLease) {
                    txn.require(Condition::Before(CommitDeadline::clone(&lease.deadline)));
                }
            }
        }
        self.committing = true;
        Ok(())
    }

    /// Records the commit's outcome: its timestamp, or `None` if it failed.
    pub fn commit_settled(&mut self, committed: Option<Timestamp>) {
        self.committing = false;
        let pending_drops = std::mem::take(&mut self.pending_drops);
        let Some(at) = committed else { return };
        self.leases.relied_on_at(at);
        self.statistics.committed(at);
        self.clear_leases_of_dropped();
        self.staged.restored.iter().for_each(|database| self.leases.migration.add(*database));
        for prefix in pending_drops {
            pending_drops::clear(&self.leases, prefix);
        }
    }
}

impl Drop for TxnCatalog {
    fn drop(&mut self) {
        if !self.committing {
            return;
        }
        // A lease without an end is that of a dropped object.
        let leases = self.overlay.used.values().flat_map(Used::leases);
        for lease in leases.filter(|lease| lease.end != Timestamp::MAX) {
            self.leases.doubt(lease);
        }
    }
}
