//! Finds the slots in which a scan of a distributed table must look.
//!
//! - ROUTE-1. A scan omits a slot only if no row there can satisfy its conditions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use sql_catalog::descriptor::distribution::{Shards, Slot};
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::{KeyRange, node};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};
use txn::db::TxnHandle;

/// The encoded tenant of the row that a session has used last, or nothing. It is only a guess for the next.
/// The flags are those of [`LastTenant::take_used`] and [`LastTenant::take_read_all`].
pub struct LastTenant(Option<Mutex<Vec<u8>>>, AtomicBool, AtomicBool);

/// For work without a session. It never has a tenant.
pub(crate) static NO_TENANT: LastTenant =
    LastTenant(None, AtomicBool::new(false), AtomicBool::new(false));

impl LastTenant {
    /// Creates the state of a new session.
    pub fn of_session() -> Self {
        LastTenant(Some(Mutex::default()), AtomicBool::new(false), AtomicBool::new(false))
    }

    fn lock(&self) -> Option<MutexGuard<'_, Vec<u8>>> {
        Some(self.0.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the tenant, which is empty if there is none.
    pub fn get(&self) -> Vec<u8> {
        self.lock().map(|tenant| tenant.clone()).unwrap_or_default()
    }

    /// Returns the tenant if one of its rows was used since the last call.
    #[inline]
    pub fn take_used(&self) -> Option<Vec<u8>> {
        self.1.load(Ordering::Relaxed).then(|| {
            self.1.store(false, Ordering::Relaxed);
            self.get()
        })
    }

    /// Returns whether a scan has looked in all shards since the last call.
    #[inline]
    pub fn take_read_all(&self) -> bool {
        self.2.load(Ordering::Relaxed) && self.2.swap(false, Ordering::Relaxed)
    }

    /// Notes that nothing has told a scan its shards.
    pub(crate) fn note_read_all(&self) {
        self.2.store(true, Ordering::Relaxed);
    }

    /// Replaces the tenant.
    pub fn set(&self, tenant: Vec<u8>) {
        if let Some(mut last) = self.lock() {
            *last = tenant;
        }
    }

    /// Takes the tenant of an entry that the session has read or written, if its table has one.
    #[inline]
    pub(crate) fn note(
        &self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        entry: (&[u8], &[u8]),
    ) {
        if table.shards().is_some()
            && !index.is_side
            && let Ok(tenant) = row::tenant_of_entry(table, index, entry)
        {
            self.set(tenant);
            self.1.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the value of a locator's entry and its row, if a plain read on this node finds that
    /// under this tenant (LOCATE-2).
    pub(crate) fn guess(
        &self,
        table: &TableDescriptor,
        entry: &[u8],
        txn: &mut TxnHandle,
    ) -> SqlResult<Option<(Bytes, Bytes)>> {
        let Some((value, key)) = self.locate(table, entry) else { return Ok(None) };
        let Some(row) = txn.try_read(&key).or_sql()?.flatten() else { return Ok(None) };
        self.1.store(true, Ordering::Relaxed);
        Ok(Some((value, row)))
    }

    /// Returns [`row::located_at`] this tenant.
    pub fn locate(&self, table: &TableDescriptor, entry: &[u8]) -> Option<(Bytes, Bytes)> {
        row::located_at(table, entry, &self.lock().filter(|tenant| !tenant.is_empty())?)
    }
}

/// True if a scan reads the locator of its table.
#[inline]
pub fn is_located(scan: &node::Scan) -> bool {
    scan.table.locator().is_some_and(|locator| locator.id == scan.index)
}

/// Returns the key on which [`sql_plan::node::Scan::tenants`] are conditions.
pub fn key(table: &TableDescriptor) -> SqlResult<[SqlType; 1]> {
    let found = table.primary().zip(table.shards());
    let (primary, shards) = found.ok_or_else(|| SqlError::internal("a table has no tenant"))?;
    Ok([row::key_column(table, primary, shards.tenant)?.0])
}

/// Returns the ascending slots of some ranges of tenants, or `None` if they may lie in any.
pub fn slots_of(table: &TableDescriptor, tenants: &[KeyRange]) -> SqlResult<Option<Vec<Slot>>> {
    let mut slots = Vec::with_capacity(tenants.len());
    for range in tenants {
        let Some(tenant) = range.equal.first() else { return Ok(None) };
        slots.extend(row::slot_of_tenant(table, tenant)?);
    }
    slots.sort_unstable();
    slots.dedup();
    Ok(Some(slots))
}

/// Returns the ascending slots that may have the entries which begin with `equal`. If `in_predicate`, the
/// wanted rows satisfy the predicate of a partial index. They lie in the slots `of_rows`, if given.
pub fn slots_of_range(
    (table, index, shards): (&TableDescriptor, &IndexDescriptor, &Shards),
    equal: &[Datum],
    in_predicate: bool,
    of_rows: Option<&[Slot]>,
) -> SqlResult<Vec<Slot>> {
    if let Some(tenant) = row::tenant_position(table, index).and_then(|at| equal.get(at)) {
        return Ok(Vec::from_iter(row::slot_of_tenant(table, tenant)?));
    }
    let sets_apart = |(at, value): (usize, &Datum)| value.is_null() && index.sets_apart(at);
    // An entry that no other can conflict with lies with its row (SLOT-KEYS-2).
    if !row::is_global(table, index) || equal.iter().enumerate().any(sets_apart) {
        return Ok(of_rows.map_or_else(|| shards.slots(), <[Slot]>::to_vec));
    }
    let predicate = (index.partial && in_predicate && equal.len() == index.declared().len())
        .then_some(Datum::Bool(true));
    let whole: Vec<Datum> = equal.iter().cloned().chain(predicate).collect();
    match whole.len() == index.key.len() {
        true => Ok(Vec::from_iter(row::slot_of_key(&row::point_key(table, index, &whole)?))),
        false => Ok(shards.slots()),
    }
}
