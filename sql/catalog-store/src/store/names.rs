//! How a transaction finds the object that has a name.
//!
//! A query may find the name among the transaction's own descriptors or the node's leases, and then
//! needs no read. A schema change reads any other name in its transaction, so that its commit fails
//! if the name has been taken or freed meanwhile.

use sql_catalog::descriptor::{Descriptor, Object, ObjectKind, publication, unscoped};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Access, Isolation, RowLock, TxnHandle, TxnOptions, WaitPolicy};

use super::acquire::{Found, FoundTable};
use super::{TxnCatalog, find_name};
use crate::codec;

/// Maximum lookups of a name whose table changes concurrently.
const MAX_NAMESAKES: usize = 10;

/// Returns whether a name is that of the list of publications.
fn is_list(schema: &str, name: &str) -> bool {
    schema == unscoped::NO_SCHEMA && name == publication::DESCRIPTOR_NAME
}

impl TxnCatalog {
    /// Returns the relation of this name, leased or read.
    #[txn::boxed]
    pub async fn table(&mut self, txn: &mut TxnHandle, schema: &str, name: &str) -> FoundTable {
        Ok(self.descriptor(txn, schema, name).await?.and_then(Descriptor::into_relation))
    }

    /// Returns the descriptor of this name, leased or read.
    #[txn::boxed]
    pub async fn descriptor(&mut self, txn: &mut TxnHandle, schema: &str, name: &str) -> Found {
        if let Some(feature_flag) = self.enter_feature_flag(schema, name) {
            return Ok(Some(feature_flag));
        }
        let mut known = self.id_of(schema, name);
        known = self.role_changes.publication_list.filter(|_| is_list(schema, name)).or(known);
        known = self.edited_group(schema, name).or(known);
        if known.is_none() && !self.overlay.is_past {
            known = self.leases.id_of(self.database, schema, name, txn.read_ts());
        }
        if known.is_none() && self.lacks_overloads(schema, name) {
            return Ok(None);
        }
        for attempt in 0..MAX_NAMESAKES {
            let id = match known.take() {
                Some(id) => id,
                None => match Box::pin(self.resolve(txn, schema, name, attempt)).await? {
                    Some(object) if object.kind.has_descriptor() => object.table,
                    _ => return Ok(None),
                },
            };
            let table = self.descriptor_by_id(txn, id).await?;
            // The awaited change may have dropped the table or reassigned its name.
            if table.as_ref().is_some_and(|table| table.schema == schema && table.name == name) {
                return Ok(table);
            }
        }
        Ok(None)
    }

    /// Resolves a name in the snapshot, or else in the current catalog. A transaction that can
    /// advance its snapshot skips it, unless that approach has failed in earlier attempts.
    async fn resolve(
        &self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
        attempt: usize,
    ) -> SqlResult<Option<Object>> {
        if self.statement.changes_schema {
            if is_list(schema, name) {
                return self.find_list(txn).await;
            }
            if name.ends_with('\0') {
                // The commit must not depend on the name of routines, which goes with the last of
                // them, unless it is free.
                self.catch_up_with_name(txn, schema, name).await?;
                if let Some(found) = self.peek_name(txn, schema, name).await? {
                    return Ok(Some(found));
                }
                return find_name(txn, self.database, schema, name).await;
            }
            return self.object(txn, schema, name).await;
        }
        // A rename that waits for no transaction also applies to older snapshots, and another
        // object may have taken the name.
        let is_renamed = attempt == MAX_NAMESAKES - 1 && !self.overlay.is_past;
        if !is_renamed && (attempt > 1 || !self.may_begin_later(txn)) {
            let found = self.peek_name(txn, schema, name).await?;
            let found = found.filter(|object| !self.was_dropped(object.table));
            if found.is_some() || self.overlay.is_past {
                return Ok(found);
            }
        }
        self.committed_name(txn, schema, name).await
    }

    /// The object with this name, for a schema change. The commit depends on the answer, so the
    /// transaction first moves to the present if the name has changed since its snapshot.
    #[txn::boxed]
    pub async fn object(
        &self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Object>> {
        self.catch_up_with_name(txn, schema, name).await?;
        find_name(txn, self.database, schema, name).await
    }

    async fn catch_up_with_name(
        &self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
    ) -> SqlResult<()> {
        if self.has_old_snapshot(txn) {
            let seen = self.peek_name(txn, schema, name).await?;
            let is_own = seen.is_some_and(|object| self.overlay.changing.contains(&object.table));
            if !is_own && seen != self.committed_name(txn, schema, name).await? {
                txn.try_catch_up().await.or_sql()?;
            }
        }
        Ok(())
    }

    /// Returns whether a new object's name is taken. READ COMMITTED locks a free name, so that a
    /// second creator waits instead of failing at commit.
    #[txn::boxed]
    pub async fn is_taken(&self, txn: &mut TxnHandle, schema: &str, name: &str) -> SqlResult<bool> {
        self.lock_free_name(txn, schema, name).await?;
        Ok(self.object(txn, schema, name).await?.is_some())
    }

    /// Like [`TxnCatalog::is_taken`], for a table. The same request finds out whether the table must
    /// record its changes (`recording`), which is the second result.
    #[txn::boxed]
    pub async fn look_up_new_table(
        &self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
    ) -> SqlResult<(bool, bool)> {
        self.lock_free_name(txn, schema, name).await?;
        self.catch_up_with_name(txn, schema, name).await?;
        let wanted = [keys::name(self.database, schema, name), keys::recording(self.database)];
        let found = txn.read_many(&wanted, Access::Peek).await.or_sql()?;
        // The commit depends only on the name, so a new slot aborts no schema change.
        txn.track_read((wanted[0].clone(), sql_rows::row::after(&wanted[0])));
        Ok((found[0].is_some(), found[1].is_some() || txn.writes().last_change > 0))
    }

    async fn lock_free_name(&self, txn: &mut TxnHandle, schema: &str, name: &str) -> SqlResult<()> {
        if txn.isolation() == Isolation::ReadCommitted
            && self.peek_name(txn, schema, name).await?.is_none()
        {
            txn.read(keys::name(self.database, schema, name), Access::FOR_UPDATE).await.or_sql()?;
        }
        Ok(())
    }

    pub(super) async fn peek_name(
        &self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Object>> {
        let bytes =
            txn.read(keys::name(self.database, schema, name), Access::Peek).await.or_sql()?;
        bytes.map(|bytes| codec::decode_object(&bytes)).transpose()
    }

    /// The object that has the name now, unless this transaction changes that object.
    ///
    /// The read is outside the transaction. After the transaction has written names, it skips
    /// intents, or it could wait for the transaction itself.
    async fn committed_name(
        &self,
        txn: &TxnHandle,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Object>> {
        let started = self.leases.env().clock.monotonic();
        let mut beside = self.begin_beside(txn, TxnOptions::default());
        if !self.has_written_names {
            let found = find_name(&mut beside, self.database, schema, name).await?;
            if found.is_none() {
                self.note_absent(schema, name, started);
            }
            return Ok(found);
        }
        let skip = RowLock { policy: WaitPolicy::Skip, ..RowLock::UPDATE };
        let key = [keys::name(self.database, schema, name)];
        let bytes = beside.read_many(&key, Access::Look(skip)).await.or_sql()?.pop().flatten();
        let found = bytes.map(|bytes| codec::decode_object(&bytes)).transpose()?;
        Ok(found.filter(|object| !self.overlay.changing.contains(&object.table)))
    }

    /// The table that an index of this name belongs to.
    #[txn::boxed]
    pub async fn table_of_index(
        &mut self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
    ) -> FoundTable {
        match self.object(txn, schema, name).await? {
            Some(Object { kind: ObjectKind::Index, table, .. }) => {
                self.table_by_id(txn, table).await
            }
            _ => Ok(None),
        }
    }

    /// Resolves a name in the current catalog.
    #[txn::boxed]
    pub async fn resolve_current(
        &self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Object>> {
        find_name(self.beside(txn).as_deref_mut().unwrap_or(txn), self.database, schema, name).await
    }
}
