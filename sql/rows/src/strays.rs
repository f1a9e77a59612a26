//! Lets a scan by a foreign key read only the slot of the referenced row's tenant.
//!
//! A child that has another tenant than its parent is a *stray*. The parent then has a *mark* beside it
//! ([`crate::beside`]), and a reader who finds one looks in all slots.
//!
//! - STRAYS-1. A transaction marks the parent of each stray that it writes. It also marks a parent that
//!   changes its tenant, or whose key it has removed and added again.
//! - STRAYS-2. A transaction that skips the check of a foreign key marks the whole parent table.
//! - STRAYS-3. Older strays are marked by a scan, which ends by writing a *certificate*. That names the
//!   foreign key and the indexes of both tables, so a rewrite of either needs another.
//! - STRAYS-4. No mark of a row is ever removed. Each mark has a key of its own, so its writers never conflict.
//! - STRAYS-5. The marks of a whole table are removed only by a schema change that raises its *generation*.
//!   Certificates name that too, so new scans find the strays that these marks stood for. So does a mark's
//!   key, lest a writer rely on a removed one that its snapshot still has.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};
use txn::db::{Access, Db, TxnHandle, TxnOptions};
use txn::mvcc::Order;

use crate::beside::{self, Record};
use crate::errors::OrSql;
use crate::pages::{self, Pages};
use crate::row::{self, RowDecoder};
use crate::spans::Spans;

const OF_TABLE: u8 = 0;
const OF_ROW: u8 = 1;
/// More marks are written without looking for older ones, which takes a request for each.
const MAX_COMPARED: usize = 8;
/// The most marks of a whole table that one transaction removes from a slot.
const MAX_REMOVED: usize = 1_000;

/// True if equal values of two types have equal keys.
pub fn are_alike(a: SqlType, b: SqlType) -> bool {
    let is_integer = |ty| matches!(ty, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
    a == b || is_integer(a) && is_integer(b)
}

/// True if a foreign key leads from a parent to the slot of its children, apart from strays. Only a
/// rewrite of one of the tables changes that.
pub fn is_route(
    child: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    parent: &TableDescriptor,
) -> bool {
    let tenant = |table: &TableDescriptor| {
        let (ty, descending) =
            row::key_column(table, table.primary()?, table.shards()?.tenant).ok()?;
        (ty.has_canonical_keys() && !descending).then_some(ty.base())
    };
    let stored = |table: &TableDescriptor, id: ColumnId| {
        let column = &table.columns[table.position(id)?];
        (!column.is_computed_on_read).then_some(column.ty.base())
    };
    let own = child.column_of_route(key).and_then(|id| stored(child, id));
    let locator = parent.plain_locator().filter(|locator| locator.oid == key.target_index);
    let keys = own.zip(locator.and_then(|locator| stored(parent, locator.key[0].0)));
    // A change between the text types rewrites nothing.
    keys.is_some_and(|(a, b)| are_alike(a, b) || a.is_text() && b.is_text())
        && tenant(child).zip(tenant(parent)).is_some_and(|(a, b)| are_alike(a, b))
}

/// Returns the key of a parent's entry in its locator, unless no row can have it.
pub fn entry_of(parent: &TableDescriptor, key: &Datum) -> Option<Bytes> {
    let locator = parent.plain_locator().filter(|_| !key.is_null())?;
    row::point_key(parent, locator, std::slice::from_ref(key)).ok()
}

/// A row that children may refer to.
pub struct Parent {
    /// Its encoded tenant.
    pub tenant: Vec<u8>,
    /// The prefix of the marks in its slot.
    in_slot: Vec<u8>,
    identity: Vec<u8>,
}

impl Parent {
    /// Decodes an entry of the table's locator.
    pub fn of(table: &TableDescriptor, entry: (&[u8], &[u8])) -> SqlResult<Parent> {
        let no_locator = || SqlError::internal("a parent has no locator");
        let (locator, shards) = table.locator().zip(table.shards()).ok_or_else(no_locator)?;
        let tenant = row::tenant_of_entry(table, locator, entry)?;
        let in_slot = beside::prefix(table, shards.of_tenant(&tenant), Record::Mark);
        let identity = row::columns_in(table, locator, entry.0)?.to_vec();
        Ok(Parent { tenant, in_slot: in_slot.ok_or_else(no_locator)?, identity })
    }

    fn prefix(&self) -> Vec<u8> {
        [&self.in_slot[..], &[OF_ROW], &self.identity].concat()
    }

    /// Returns the span of all marks in its slot.
    pub fn marks_of_slot(&self) -> Range<Bytes> {
        row::prefix_span(&self.in_slot)
    }

    /// Returns the spans of the marks that apply to it.
    pub fn marks(&self) -> [Range<Bytes>; 2] {
        [[&self.in_slot[..], &[OF_TABLE]].concat(), self.prefix()].map(|it| row::prefix_span(&it))
    }
}

/// The key that a child refers to, and its encoded tenant. An empty tenant differs from all.
pub type Reference = (Datum, Vec<u8>);

/// Returns the reference of a child, given the values of its foreign key and its tenant.
pub fn reference(child: &TableDescriptor, values: &[Datum]) -> SqlResult<Reference> {
    let [key, tenant] = values else { return Err(SqlError::internal("an incomplete reference")) };
    Ok((key.clone(), row::encode_tenant(child, tenant)?))
}

/// Returns the keys of the rows that references name if they are no strays, in order.
pub fn expected_rows(parent: &TableDescriptor, references: &[Reference]) -> Vec<Option<Bytes>> {
    let row_of = |(key, tenant): &Reference| {
        let entry = entry_of(parent, key).filter(|_| !tenant.is_empty())?;
        Some(row::located_at(parent, &entry, tenant)?.1)
    };
    references.iter().map(row_of).collect()
}

/// Returns the values of those keys that exist.
async fn read(
    txn: &mut TxnHandle,
    keys: &[Option<Bytes>],
    access: Access,
) -> SqlResult<BTreeMap<Bytes, Bytes>> {
    let mut keys: Vec<Bytes> = keys.iter().flatten().cloned().collect();
    keys.sort_unstable();
    keys.dedup();
    if keys.is_empty() {
        return Ok(BTreeMap::new());
    }
    let values = txn.read_many(&keys, access).await.or_sql()?;
    Ok(keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect())
}

/// Returns the parents of those references that are strays, and the keys that have no parent.
pub async fn find(
    txn: &mut TxnHandle,
    parent: &TableDescriptor,
    references: &[Reference],
    access: Access,
) -> SqlResult<(Vec<Parent>, Vec<Datum>)> {
    let rows = expected_rows(parent, references);
    let found = read(txn, &rows, access).await?;
    let is_stray = |row: &Option<Bytes>| row.as_ref().is_none_or(|row| !found.contains_key(row));
    let strays = references.iter().zip(&rows).filter(|(_, row)| is_stray(row));
    let keys: Vec<&Datum> = strays.map(|((key, _), _)| key).collect();
    let entries: Vec<_> = keys.iter().map(|key| entry_of(parent, key)).collect();
    let found = read(txn, &entries, access).await?;
    let is_missing =
        |entry: &Option<Bytes>| entry.as_ref().is_none_or(|it| !found.contains_key(it));
    let missing = keys.into_iter().zip(&entries).filter(|(_, entry)| is_missing(entry));
    let parents = found.iter().map(|(key, value)| Parent::of(parent, (key, value)));
    Ok((parents.collect::<SqlResult<_>>()?, missing.map(|(key, _)| key.clone()).collect()))
}

async fn has_mark(txn: &mut TxnHandle, prefix: &[u8]) -> SqlResult<bool> {
    let Range { start, end } = row::prefix_span(prefix);
    Ok(!txn.read_span((start, end), Order::Ascending, 1, Access::Peek).await.or_sql()?.is_empty())
}

fn put_mark(txn: &mut TxnHandle, mut prefix: Vec<u8>) -> SqlResult<()> {
    prefix.extend(txn.meta().began().raw().to_be_bytes());
    txn.put(prefix.into(), Bytes::from_static(&[1])).or_sql()
}

/// Marks rows (STRAYS-1).
pub async fn mark(txn: &mut TxnHandle, parents: &[Parent]) -> SqlResult<()> {
    for prefix in parents.iter().map(Parent::prefix) {
        if parents.len() > MAX_COMPARED || !has_mark(txn, &prefix).await? {
            put_mark(txn, prefix)?;
        }
    }
    Ok(())
}

/// Returns the generation of a table's marks (STRAYS-5).
pub fn generation(table: &TableDescriptor) -> u32 {
    table.shards().map_or(0, |shards| shards.generation)
}

/// Returns the prefix of a whole table's marks in each slot.
fn table_marks(table: &TableDescriptor) -> Vec<Vec<u8>> {
    let slots = table.shards().map(|shards| shards.slots()).unwrap_or_default();
    let prefixes = slots.into_iter().filter_map(|slot| beside::prefix(table, slot, Record::Mark));
    prefixes.map(|prefix| [&prefix[..], &[OF_TABLE]].concat()).collect()
}

/// True if a whole table is marked.
pub async fn is_table_marked(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<bool> {
    match table_marks(table).first() {
        Some(first) => has_mark(txn, first).await,
        None => Ok(false),
    }
}

/// Removes the marks of a whole table. The transaction must also raise its generation (STRAYS-5).
pub async fn unmark_table(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<()> {
    for Range { start, end } in table_marks(table).iter().map(|it| row::prefix_span(it)) {
        // Only concurrent writers add a second mark, so there are few.
        for mark in txn.peek_span((start, end), MAX_REMOVED).await.or_sql()?.to_vec() {
            txn.delete(mark.key).or_sql()?;
        }
    }
    Ok(())
}

/// Marks a whole table (STRAYS-2). One transaction writes the marks of all slots.
pub async fn mark_table(txn: &mut TxnHandle, parent: &TableDescriptor) -> SqlResult<()> {
    let mut prefixes = table_marks(parent);
    prefixes.iter_mut().for_each(|prefix| prefix.extend(generation(parent).to_be_bytes()));
    match prefixes.first() {
        Some(first) if !has_mark(txn, first).await? => {
            prefixes.into_iter().try_for_each(|prefix| put_mark(txn, prefix))
        }
        _ => Ok(()),
    }
}

/// Returns the key of a route's certificate. A restore that changes any of the IDs voids it.
pub fn certificate(
    child: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    parent: &TableDescriptor,
) -> Option<Bytes> {
    let mut out = beside::prefix(parent, Slot::first_of(0), Record::Certificate)?;
    let ids = [key.oid, child.id.0, child.primary_id().0, parent.id.0, parent.locator()?.id.0];
    out.extend(ids.into_iter().chain([generation(parent)]).flat_map(u32::to_be_bytes));
    Some(out.into())
}

/// Marks the parents of all strays of a route and writes its certificate, unless that exists (STRAYS-3).
/// The descriptors must be committed, and the key validated.
pub async fn certify(
    db: &Db,
    child: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    parent: &TableDescriptor,
) -> SqlResult<()> {
    let found = certificate(child, key, parent).zip(child.column_of_route(key)).zip(child.tenant());
    let ((certificate, column), tenant) = found.ok_or_else(|| SqlError::internal("no route"))?;
    // The lock makes other nodes wait for this scan, instead of repeating it.
    let mut holder = Box::new(db.begin(TxnOptions::default()));
    if holder.read(certificate.clone(), Access::FOR_UPDATE).await.or_sql()?.is_some() {
        holder.rollback();
        return Ok(());
    }
    // The writers after this snapshot know both descriptors, and mark their own strays.
    let mut snapshot = Box::new(pages::snapshot(db, holder.read_ts()));
    let decoder = RowDecoder::new(child, &[column, tenant]);
    let mut pages = Pages::new(Spans::of_rows(child));
    while let Some(rows) = pages.next(&mut snapshot).await? {
        let mut references = Vec::with_capacity(rows.len());
        for (_, stored) in rows.iter() {
            let mut values = Vec::with_capacity(2);
            decoder.append(stored, &mut values)?;
            references.extend(Some(reference(child, &values)?).filter(|(key, _)| !key.is_null()));
        }
        let (parents, missing) = find(&mut snapshot, parent, &references, Access::Plain).await?;
        let mut writer = Box::new(db.begin(TxnOptions::default()));
        match missing.is_empty() {
            true => mark(&mut writer, &parents).await?,
            // A write has skipped the check, and the parent may yet appear with any tenant.
            false => mark_table(&mut writer, parent).await?,
        }
        writer.commit().await.or_sql()?;
    }
    holder.put(certificate, Bytes::from_static(&[1])).or_sql()?;
    holder.commit().await.or_sql().map(drop)
}
