//! Catalog support for LOCK TABLE (`sql_statement::context::table_locks`).

use std::sync::Arc;

use sql_catalog::descriptor::{Object, TableDescriptor, TableId};
use sql_exec::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Txn, TxnOptions};

use super::{SchemaLocks, TxnCatalog, find_name};
use crate::{codec, keys};

impl TxnCatalog {
    /// Starts a separate transaction for catalog reads, unless this one has uncommitted changes.
    fn beside(&self) -> Option<Txn> {
        let mut txn =
            (!self.is_changing()).then(|| self.leases.db().begin(TxnOptions::default()))?;
        txn.set_lock_timeout(self.lock_timeout);
        Some(txn)
    }

    /// Resolves a name in the current catalog.
    pub async fn resolve_current(
        &self,
        txn: &mut Txn,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Object>> {
        find_name(self.beside().as_mut().unwrap_or(txn), self.database, schema, name).await
    }

    /// Reads the current descriptor without waiting for the schema lock or acquiring a lease.
    pub async fn read_current(
        &self,
        txn: &mut Txn,
        id: TableId,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        let key = keys::descriptor(self.database, id);
        let bytes = self.beside().as_mut().unwrap_or(txn).get(key).await.or_sql()?;
        bytes.map(|bytes| codec::read_table(&bytes, txn.version()).map(Arc::new)).transpose()
    }

    /// Releases any lease on a table. If writes used it, the commit checks the descriptor (C1).
    pub fn do_without_lease(&mut self, txn: &mut Txn, id: TableId) {
        if self.used.get(&id).is_some_and(|used| used.lease.is_some()) {
            // Up to here the lease vouches for the descriptor, from here on the commit checks it.
            self.leases.relied_on_at(txn.read_ts());
            drop(self.surrender_leases(id));
            self.forget(id);
        }
    }

    /// Locks a table exclusively until the transaction ends. Waits for leased users; unleased
    /// writers can no longer commit ([`TxnCatalog::rely_on`]).
    pub async fn keep_others_from(
        &mut self,
        txn: &mut Txn,
        schema_locks: &mut SchemaLocks,
        id: TableId,
    ) -> SqlResult<Arc<TableDescriptor>> {
        let is_kept = self.has_exclusive_use(id);
        let table = self.begin_change(txn, schema_locks, id).await?;
        if !is_kept && let Some(schema_lock) = schema_locks.0.get_mut(&id) {
            self.fenced.insert(id);
            schema_lock.fence().await.or_sql()?;
            txn.catch_up().await.or_sql()?;
        }
        Ok(table)
    }
}
