//! Finds the tenant of a new row's parent, for a table that lies through a foreign key (DISTRIBUTION-5).
//!
//! Any answer is correct, because a row that lies apart from its parent is marked (STRAYS-1). The reads
//! therefore take no lock and join no read set, so that they cannot fail a transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::function::ParentTenant;
use sql_catalog_store::store::TxnCatalog;
use sql_exec::route::LastTenant;
use sql_rows::strays::{self, Parent};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::{Access, TxnHandle};

/// The size at which a statement forgets the tenants that it has found.
const MAX_BYTES: usize = 1 << 20;
/// The most parents that are read together.
const MAX_EXPECTED: usize = 8_192;

/// What one statement has learned about parents.
#[derive(Default)]
pub(super) struct Parents(Mutex<Known>);

#[derive(Default)]
struct Known {
    tables: BTreeMap<TableId, Option<Arc<TableDescriptor>>>,
    /// The encoded tenants, by the keys of their entries in a locator.
    tenants: BTreeMap<Bytes, Vec<u8>>,
    bytes: usize,
}

impl Parents {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn tenant(
        &self,
        txn: &mut TxnHandle,
        (catalog, last): (&TxnCatalog, &LastTenant),
        ParentTenant { key, table, ty }: ParentTenant,
    ) -> SqlResult<Datum> {
        let table = self.table(txn, catalog, TableId(table)).await?;
        let found = match table.and_then(|table| Some((strays::entry_of(&table, &key)?, table))) {
            Some((entry, table)) => self.find(txn, (&table, entry), last).await?,
            None => None,
        };
        // A parent that this statement is writing has the last tenant, and one that follows probably does.
        let tenant = found.unwrap_or_else(|| last.get());
        let mut rest = &tenant[..];
        let value = row::decode_key_datum(&mut rest, ty, false).ok();
        Ok(value.filter(|_| rest.is_empty()).unwrap_or(Datum::Null))
    }

    /// Reads the tenants of many parents, with one request for each range.
    pub(super) async fn expect(
        &self,
        txn: &mut TxnHandle,
        catalog: &TxnCatalog,
        (table, keys): (TableId, Vec<Datum>),
    ) -> SqlResult<()> {
        let Some(table) = self.table(txn, catalog, table).await? else { return Ok(()) };
        self.known().make_room();
        let entries =
            keys.iter().take(MAX_EXPECTED).filter_map(|key| strays::entry_of(&table, key));
        let mut entries = BTreeSet::from_iter(entries);
        entries.retain(|entry| !self.known().tenants.contains_key(entry));
        // A single parent may be found by a guess.
        if entries.len() < 2 {
            return Ok(());
        }
        let entries = Vec::from_iter(entries);
        let values = txn.read_many(&entries, Access::Peek).await.or_sql()?;
        let mut known = self.known();
        let mut found = entries.into_iter().zip(values).filter_map(|(key, it)| Some((key, it?)));
        found.try_for_each(|(entry, value)| known.add(&table, entry, &value).map(drop))
    }

    async fn table(
        &self,
        txn: &TxnHandle,
        catalog: &TxnCatalog,
        id: TableId,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        if let Some(table) = self.known().tables.get(&id) {
            return Ok(table.clone());
        }
        let found = match catalog.known_by_id(id) {
            Some(known) => Some(known.clone()),
            None => catalog.committed_descriptor(txn, id).await?,
        };
        let table = found.and_then(|found| found.into_relation());
        self.known().tables.insert(id, table.clone());
        Ok(table)
    }

    /// Returns the encoded tenant of the row that has this entry in its table's locator.
    async fn find(
        &self,
        txn: &mut TxnHandle,
        (table, entry): (&TableDescriptor, Bytes),
        last: &LastTenant,
    ) -> SqlResult<Option<Vec<u8>>> {
        if let Some(tenant) = self.known().tenants.get(&entry) {
            return Ok(Some(tenant.clone()));
        }
        let is_near = |key: &Bytes| !txn.gateway().may_be_remote(&(key.clone()..row::after(key)));
        // LOCATE-2.
        let guess = last.locate(table, &entry).filter(|(_, row)| is_near(row) && !is_near(&entry));
        let mut value = None;
        if let Some((guessed, row)) = guess {
            value = txn.read(row, Access::Peek).await.or_sql()?.map(|_| guessed);
        }
        if value.is_none() {
            value = txn.read(entry.clone(), Access::Peek).await.or_sql()?;
        }
        let Some(value) = value else { return Ok(None) };
        let mut known = self.known();
        known.make_room();
        known.add(table, entry, &value).map(Some)
    }
}

impl Known {
    fn make_room(&mut self) {
        if self.bytes > MAX_BYTES {
            *self = Known::default();
        }
    }

    /// Remembers the tenant that an entry of a locator names, and returns it.
    fn add(&mut self, table: &TableDescriptor, entry: Bytes, value: &[u8]) -> SqlResult<Vec<u8>> {
        let Parent { tenant, .. } = Parent::of(table, (&entry, value))?;
        self.bytes += entry.len() + tenant.len() + size_of::<(Bytes, Vec<u8>)>();
        self.tenants.insert(entry, tenant.clone());
        Ok(tenant)
    }
}
