//! Maps rows to index entries. Wraps [`row`] so that operators treat primary and secondary
//! indexes alike.

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, IndexId, TableDescriptor};
use sql_plan::{LockStrength, RowLock, WaitPolicy};
use sql_rows::row::{self, EntryBuffer};
use sql_rows::strays::are_alike;
use sql_values::error::{ErrorObject, RetryReason, SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

/// Encodes the keys and entries of writes, in buffers that a session keeps for all its statements.
#[derive(Clone, Copy)]
pub struct Encoder<'a>(pub Option<&'a Mutex<EntryBuffer>>);

impl Encoder<'_> {
    pub(crate) fn with<T>(self, encode: impl FnOnce(&mut EntryBuffer) -> T) -> T {
        match self.0 {
            Some(buffer) => encode(&mut buffer.lock().unwrap_or_else(PoisonError::into_inner)),
            None => encode(&mut EntryBuffer::default()),
        }
    }

    /// Like [`entry`]. A stored row also gets the column `xmin`, if given.
    pub(crate) fn entry(
        self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        row: &[Datum],
        xmin: Option<Datum>,
    ) -> SqlResult<Entry> {
        let (key, value) = self.with(|buffer| buffer.entry(table, index, row, xmin.as_ref()))?;
        Ok(Entry { key, value, exclusive: is_exclusive(table, index, row) })
    }

    /// Like [`entry_key`].
    pub(crate) fn key(
        self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        row: &[Datum],
    ) -> SqlResult<Bytes> {
        self.with(|buffer| buffer.key(table, index, row))
    }

    /// Returns the key of a row's entry in an index, if a new row must claim it.
    pub(crate) fn exclusive_key(
        self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        row: &[Datum],
    ) -> SqlResult<Option<Bytes>> {
        let is_claimed = is_exclusive(table, index, row) && !is_located(table, index);
        is_claimed.then(|| self.key(table, index, row)).transpose()
    }
}

/// Returns the key of the row that `values` of a foreign key reference, if that is known without a
/// read or a cast. If the parent has a locator, it is the key that the row has under an encoded `tenant`.
pub fn parent_key<'v>(
    encoder: Encoder<'_>,
    table: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    (parent, tenant): (&TableDescriptor, &[u8]),
    mut values: impl Iterator<Item = &'v Datum>,
) -> Option<Bytes> {
    let locator = parent.locator().filter(|_| !tenant.is_empty());
    let primary = locator.or(parent.primary()).filter(|index| index.oid == key.target_index)?;
    if !primary.key.iter().all(|(id, _)| key.target_columns.contains(id)) {
        return None;
    }
    // The encoder reads no column after the last one of the key.
    let width = key.target_columns.iter().filter_map(|id| parent.position(*id)).max()? + 1;
    let mut referenced: SmallVec<[Datum; 8]> = smallvec![Datum::Null; width];
    for (own, target) in key.columns.iter().zip(&key.target_columns) {
        let from = table.position(*own)?;
        let to = parent.position(*target)?;
        let is_alike = are_alike(table.columns[from].ty.base(), parent.columns[to].ty.base());
        referenced[to] = values.next().filter(|value| is_alike && !value.is_null())?.clone();
    }
    if locator.is_none() {
        return encoder.key(parent, primary, &referenced).ok();
    }
    let value = |(id, _): &(ColumnId, bool)| referenced.get(parent.position(*id)?).cloned();
    let identity: SmallVec<[Datum; 2]> = primary.key.iter().map(value).collect::<Option<_>>()?;
    let entry = row::point_key(parent, primary, &identity).ok()?;
    Some(row::located_at(parent, &entry, tenant)?.1)
}

/// Converts a plan's row lock to the transaction layer's type.
pub(crate) fn txn_lock(lock: RowLock) -> txn::db::RowLock {
    let strength = match lock.strength {
        LockStrength::Update => txn::db::LockStrength::Update,
        LockStrength::NoKeyUpdate => txn::db::LockStrength::NoKeyUpdate,
        LockStrength::Share => txn::db::LockStrength::Share,
        LockStrength::KeyShare => txn::db::LockStrength::KeyShare,
    };
    let policy = match lock.policy {
        WaitPolicy::Block => txn::db::WaitPolicy::Block,
        WaitPolicy::Error => txn::db::WaitPolicy::Error,
        WaitPolicy::Skip => txn::db::WaitPolicy::Skip,
    };
    txn::db::RowLock { strength, policy, ..txn::db::RowLock::UPDATE }
}

/// An encoded index entry.
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// True if the key needs a uniqueness check: the index is unique, no NULL exempts the row, and
    /// the key is not a generated row ID.
    pub exclusive: bool,
}

/// A row's entry in an ordered index.
pub fn entry(table: &TableDescriptor, index: &IndexDescriptor, row: &[Datum]) -> SqlResult<Entry> {
    if table.holds_rows(index) {
        let key = row::primary_key(table, index, row)?;
        let value = row::encode_row(table, row)?;
        return Ok(Entry { key, value, exclusive: is_exclusive(table, index, row) });
    }
    let (key, value) = row::index_entry(table, index, row)?;
    Ok(Entry { key, value, exclusive: is_exclusive(table, index, row) })
}

/// Returns what the side span of an index holds for a row's entry: its covering copy, or the chunks
/// of the large values that this removes from `entry`.
pub fn side_entries(
    (table, index): (&TableDescriptor, &IndexDescriptor),
    row: &[Datum],
    entry: &mut Entry,
) -> SqlResult<Vec<(Bytes, Bytes)>> {
    if table.has_copies(index) {
        return Ok(vec![(
            row::side_key(table, index, &entry.key),
            row::covering_copy(table, index, row)?,
        )]);
    }
    if !may_split(&entry.value) || !table.holds_rows(index) {
        return Ok(Vec::new());
    }
    let [own, side] = [index.id, index.id.side()].map(|id| row::index_prefix(table.place(), id));
    let large = row::split(&row::relative(&entry.key, &own), &mut entry.value)?;
    Ok(large.iter().flat_map(|(reference, value)| reference.chunks(&side, value)).collect())
}

/// True if an encoded row may have values to store beside it.
pub(crate) fn may_split(row: &[u8]) -> bool {
    row.len() > row::LARGE_BYTES
}

/// The key of a row's entry in an index.
pub(crate) fn entry_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<Bytes> {
    match table.holds_rows(index) {
        true => row::primary_key(table, index, row),
        false => row::index_entry(table, index, row).map(|(key, _)| key),
    }
}

/// True if two rows are certain to have the same key in an ordered index and, unless that holds the
/// rows, the same entry. It spares an update the encoding of both.
pub(crate) fn keeps_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    old: &[Datum],
    new: &[Datum],
) -> bool {
    let is_same = |at: usize| match (old.get(at), new.get(at)) {
        // Equal values of these kinds may differ in their representation.
        (Some(Datum::Float4(_) | Datum::Float8(_) | Datum::Numeric(_)), _) => false,
        (Some(Datum::Array(_) | Datum::Record(_) | Datum::Range(_)), _) => false,
        (old, new) => old.is_some() && old == new,
    };
    table.primary_for(index).is_some_and(|primary| {
        index.key.iter().chain(&primary.key).all(|(id, _)| table.position(*id).is_some_and(is_same))
    })
}

/// Returns the columns that FOR KEY SHARE protects: those of unique keys, even deferrable ones.
pub(crate) fn key_columns(table: &TableDescriptor) -> impl Iterator<Item = usize> {
    let is_visible = |id: ColumnId| table.position(id).is_some_and(|at| !table.columns[at].hidden);
    // Hidden columns stand for the expressions and the predicate of an index.
    let keys = table.indexes.iter().filter(move |index| {
        let is_unique = index.unique || index.is_checked_late() && !index.is_exclusion();
        index.id == table.primary_id() || is_unique && index.key.iter().all(|it| is_visible(it.0))
    });
    let referenced = table.references.iter().flat_map(|key| key.columns.iter().copied());
    let ids = keys.flat_map(|index| &index.key).map(|(id, _)| *id).chain(referenced);
    ids.filter_map(|id| table.position(id))
}

/// True if two versions of a row differ in one of the [`key_columns`].
pub(crate) fn changes_key(table: &TableDescriptor, old: &[Datum], new: &[Datum]) -> bool {
    key_columns(table).any(|at| old.get(at) != new.get(at))
}

/// The part of a table's span that holds its move tombstones (`changed::moves`). No index has this ID.
pub(crate) const TOMBSTONES: IndexId = IndexId(0);

/// Returns the move tombstone of a row's key. Move tombstones have the order of their keys.
pub(crate) fn tombstone(key: &[u8]) -> Option<Bytes> {
    let table = row::table_of_key(key)?;
    let rest = row::relative(key, &row::table_prefix(table));
    Some(row::absolute(&row::index_prefix(table, TOMBSTONES), &rest).into())
}

/// Returns the move tombstone which says that another row has taken a key (MOVES-6).
pub fn reuse_tombstone(key: &[u8]) -> Option<Bytes> {
    tombstone(&tombstone(key)?)
}

/// Returns a key in a slot of a table that stands for a key of a reference table (PROXIES-1). It lies among
/// the move tombstones, where no row can have one.
pub fn proxy(table: &TableDescriptor, slot: Slot, name: &[u8]) -> Bytes {
    let prefix = row::index_prefix(table.place(), TOMBSTONES);
    let id = &prefix[row::table_prefix(table.place()).len()..];
    row::in_slot(&[&prefix[..], id, id, name].concat(), Some(slot)).into()
}

/// The error that makes the session run a statement again.
pub fn restart_error() -> SqlError {
    let text = "could not serialize access due to concurrent update";
    let object = ErrorObject { retry_reason: Some(RetryReason::Conflict), ..Default::default() };
    SqlError::new(SqlState::SERIALIZATION_FAILURE, text).about(object)
}

pub(crate) fn is_exclusive(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> bool {
    let is_set = |id| table.position(id).and_then(|at| row.get(at)).is_some_and(|v| !v.is_null());
    let mut key = index.key.iter().enumerate();
    index.unique
        && key.all(|(at, (id, _))| !index.sets_apart(at) || is_set(*id))
        && !is_random(table, index)
}

/// True for a primary index with a locator. A new row claims only its key in the locator, without which
/// no other row can have its primary key. Claiming both would deadlock with an upsert, which begins
/// with the locator.
pub(crate) fn is_located(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    table.locator_of(index).is_some()
}

/// True for the primary index and for its locator, to whose keys MOVES-6 applies (RELOCATED-1).
pub(crate) fn identifies_rows(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    index.id == table.primary_id() || table.locator().is_some_and(|it| it.id == index.id)
}

/// True if the key is the hidden row ID of a table without a primary key. The ID is a timestamp
/// plus 64 random bits and users cannot supply it, so a uniqueness check would waste a request per
/// row.
pub fn is_random(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    let is_row_id = |id| table.position(id).is_some_and(|at| table.columns[at].is_row_id());
    index.identity().iter().all(|(id, _)| is_row_id(*id))
}

/// The error for an entry whose row is not there.
pub(crate) fn missing_row(table: &TableDescriptor, index: &IndexDescriptor) -> SqlError {
    let table = &table.name;
    let index = &index.name;
    let message = format!("index \"{index}\" has an entry without a row in table \"{table}\"");
    SqlError::new(SqlState::DATA_CORRUPTED, message)
}
