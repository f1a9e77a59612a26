//! The keys of distributed tables (`sql_catalog::descriptor::distribution`).
//!
//! ```text
//!  database ‖ e0 ‖ slot ‖ table ‖ index ‖ [bucket] ‖ columns
//! ```
//!
//! - SLOT-KEYS-1. Apart from the slot, which has a fixed length, a key is that of an undistributed
//!   table. Scans merge the slots in that order, as they do buckets (BUCKETS-2).
//! - SLOT-KEYS-2. A unique index that lacks the tenant is *global*: an entry that may conflict with
//!   another lies in the slot of its own value. Every other entry lies with its row.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::distribution::{ID_BLOCK, Shards, Slot, hash};
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, Form};

use super::{
    DATA_PREFIX, DATABASES_PREFIX, VALUE_VERSION, columns_in, database_prefix, decode_key_datum,
    encode_column, index_prefix, key_column, ordered, place, primary_key_of_entry,
};

/// Begins a slot. It follows all table IDs, and no index ID, bucket or key column begins with it.
const MARKER: u8 = 0xe0;
const DIGITS: usize = 2;
/// The length of a slot in a key.
pub const SLOT_BYTES: usize = 1 + DIGITS;

/// Returns the length of the database's prefix, if this is a key of a database.
fn database_length(key: &[u8]) -> Option<usize> {
    match key {
        [DATA_PREFIX, ..] => Some(1),
        [DATABASES_PREFIX, first, ..] => Some(1 + ordered::integer_length(*first)),
        _ => None,
    }
}

/// Returns the position of the slot in a key that has one.
fn position(key: &[u8]) -> Option<usize> {
    database_length(key).filter(|at| key.get(*at) == Some(&MARKER) && key.len() >= at + SLOT_BYTES)
}

/// Inserts a slot into a key of a database that has none.
pub(super) fn insert(key: &mut Vec<u8>, slot: Slot) {
    debug_assert!(position(key).is_none(), "a key has one slot");
    let at = database_length(key).unwrap_or(key.len());
    key.push(MARKER);
    ordered::put_digits(key, slot.0.into(), DIGITS);
    key[at..].rotate_right(SLOT_BYTES);
}

/// Returns the prefix of a slot's keys.
pub fn slot_prefix(database: DatabaseId, slot: Slot) -> Vec<u8> {
    in_slot(&database_prefix(database), Some(slot))
}

/// Returns the keys of a slot. They end where those of the next begin.
pub fn slot_span(database: DatabaseId, slot: Slot) -> Range<Bytes> {
    slot_prefix(database, slot).into()..slot_prefix(database, Slot(slot.0 + 1)).into()
}

/// Returns all keys of the database that a key belongs to, if any.
pub fn database_span_of_key(key: &[u8]) -> Option<Range<Bytes>> {
    Some(super::prefix_span(key.get(..database_length(key)?)?))
}

/// Returns the slot that a key lies in, if any.
pub fn slot_of_key(key: &[u8]) -> Option<Slot> {
    let mut digits = key[position(key)? + 1..].iter();
    let next = || Ok(digits.next().copied().unwrap_or_default());
    Some(Slot(ordered::take_digits(DIGITS, next).ok()? as u16))
}

/// Returns the prefix of the slot that a key lies in, if any.
pub(super) fn prefix_of_key(key: &[u8]) -> Option<&[u8]> {
    Some(&key[..position(key)? + SLOT_BYTES])
}

/// Moves a key without a slot into one.
pub fn in_slot(key: &[u8], slot: Option<Slot>) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.len() + SLOT_BYTES);
    out.extend_from_slice(key);
    if let Some(slot) = slot {
        insert(&mut out, slot);
    }
    out
}

/// Moves a span within one database, whose bounds have no slot, into one.
pub fn span_in_slot(span: &Range<Bytes>, slot: Slot) -> Range<Bytes> {
    in_slot(&span.start, Some(slot)).into()..in_slot(&span.end, Some(slot)).into()
}

/// Returns a key as an undistributed table would have it.
pub fn without_slot(key: &[u8]) -> Cow<'_, [u8]> {
    match position(key) {
        Some(at) => Cow::Owned([&key[..at], &key[at + SLOT_BYTES..]].concat()),
        None => Cow::Borrowed(key),
    }
}

/// Returns what follows a `prefix` without a slot, if the key has it in any slot or in none.
pub fn after_prefix<'k>(key: &'k [u8], prefix: &[u8]) -> Option<&'k [u8]> {
    match position(key) {
        Some(at) => {
            let (database, rest) = prefix.split_at_checked(at)?;
            key.strip_prefix(database)?[SLOT_BYTES..].strip_prefix(rest)
        }
        None => key.strip_prefix(prefix),
    }
}

/// Removes the prefix of a table or an index from one of its keys, and keeps the slot. The result
/// stays valid if the table or the index gets another ID.
pub fn relative<'k>(key: &'k [u8], prefix: &[u8]) -> Cow<'k, [u8]> {
    match position(key) {
        Some(at) => {
            Cow::Owned([&key[at..at + SLOT_BYTES], &key[prefix.len() + SLOT_BYTES..]].concat())
        }
        None => Cow::Borrowed(&key[prefix.len()..]),
    }
}

/// Undoes [`relative`].
pub fn absolute(prefix: &[u8], relative: &[u8]) -> Vec<u8> {
    match (relative.split_at_checked(SLOT_BYTES), database_length(prefix)) {
        (Some((slot @ [MARKER, ..], rest)), Some(at)) => {
            [&prefix[..at], slot, &prefix[at..], rest].concat()
        }
        _ => [prefix, relative].concat(),
    }
}

/// Returns the position of the tenant in an index, if that encodes it as the primary index does.
pub fn tenant_position(table: &TableDescriptor, index: &IndexDescriptor) -> Option<usize> {
    let (shards, primary) = table.shards_for(index)?;
    if index.id == primary.id {
        return Some(shards.tenant);
    }
    let at = index.key.iter().position(|column| *column == primary.key[shards.tenant])?;
    let own = key_column(table, index, at).ok()?;
    (own == key_column(table, primary, shards.tenant).ok()? && own.0.has_canonical_keys())
        .then_some(at)
}

/// True if an index is global (SLOT-KEYS-2).
pub fn is_global(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    index.unique && table.shards_for(index).is_some() && tenant_position(table, index).is_none()
}

/// Returns the column at a position of an index's encoded `columns`.
pub(super) fn column_at<'k>(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    mut columns: &'k [u8],
    position: usize,
) -> SqlResult<&'k [u8]> {
    let mut start = columns;
    for at in 0..=position {
        let (ty, descending) = key_column(table, index, at)?;
        start = columns;
        decode_key_datum(&mut columns, ty, descending)?;
    }
    Ok(&start[..start.len() - columns.len()])
}

/// Returns the number by which a global key of one column is placed, if a generator can choose it: the
/// block of an integer, or the last bytes of a UUID, which are random in its usual versions.
pub fn number_of_id(id: &Datum) -> Option<u64> {
    match id {
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => {
            Some(id.as_i64()?.div_euclid(ID_BLOCK).cast_unsigned())
        }
        Datum::Uuid(uuid) => Some(u64::from(u128::from_be_bytes(*uuid) as u32)),
        _ => None,
    }
}

/// Returns the slot of a row or of a unique entry, given exactly the encoded columns of its index.
pub(super) fn of_columns(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    shards: &Shards,
    columns: &[u8],
) -> SqlResult<Slot> {
    if let Some(at) = tenant_position(table, index) {
        return Ok(shards.of_tenant(column_at(table, index, columns, at)?));
    }
    let (ty, descending) = key_column(table, index, 0)?;
    let is_id = index.declared().len() == 1
        && matches!(ty.form(), Form::Int2 | Form::Int4 | Form::Int8 | Form::Uuid);
    let id = is_id.then(|| decode_key_datum(&mut &columns[..], ty, descending)).transpose()?;
    let number = id.as_ref().and_then(number_of_id);
    Ok(shards.of_number(number.unwrap_or_else(|| hash(columns).into())))
}

/// Returns the encoded tenant of the row that an entry of a distributed table holds or points to.
pub fn tenant_of_entry(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    (key, value): (&[u8], &[u8]),
) -> SqlResult<Vec<u8>> {
    let found = table.shards_for(index);
    let (shards, primary) = found.ok_or_else(|| SqlError::internal("an index has no tenants"))?;
    let row = match table.holds_rows(index) {
        true => Cow::Borrowed(key),
        false => Cow::Owned(primary_key_of_entry(table, index, key, value)?.into()),
    };
    Ok(column_at(table, primary, columns_in(table, primary, &row)?, shards.tenant)?.to_vec())
}

/// Returns the value that a key of a table's locator has if its row belongs to an encoded tenant, and the
/// key of that row. If there is such a row, the entry is certain to have this value.
pub fn located_at(table: &TableDescriptor, entry: &[u8], tenant: &[u8]) -> Option<(Bytes, Bytes)> {
    let identity = columns_in(table, table.locator()?, entry).ok()?;
    let mut key = [&index_prefix(table.place(), table.primary_id())[..], identity, tenant].concat();
    insert(&mut key, table.shards()?.of_tenant(tenant));
    Some(([&[VALUE_VERSION], identity, tenant].concat().into(), key.into()))
}

/// Returns a key that identifies the row with this key whatever its tenant, unless the table's declared key
/// has the tenant. It is the row's entry in the locator, or else its row ID outside all slots.
pub fn anchor_of(table: &TableDescriptor, key: &[u8]) -> SqlResult<Option<Bytes>> {
    let found = table.primary().zip(table.shards()).filter(|(it, _)| it.identity() != it.key);
    let Some((primary, shards)) = found else { return Ok(None) };
    let columns = columns_in(table, primary, key)?;
    let tenant = column_at(table, primary, columns, shards.tenant)?;
    let identity = &columns[..columns.len() - tenant.len()];
    let index = table.locator().unwrap_or(primary);
    let mut anchor = [&index_prefix(table.place(), index.id)[..], identity].concat();
    if index.id != primary.id {
        place(&mut anchor, index_prefix(table.place(), index.id).len(), table, index)?;
    }
    Ok(Some(anchor.into()))
}

/// Encodes a tenant as the keys of a distributed table do. The value must have the column's type.
pub fn encode_tenant(table: &TableDescriptor, tenant: &Datum) -> SqlResult<Vec<u8>> {
    let found = table.primary().zip(table.shards());
    let (primary, shards) = found.ok_or_else(|| SqlError::internal("a table has no tenant"))?;
    let (ty, descending) = key_column(table, primary, shards.tenant)?;
    let mut out = Vec::new();
    encode_column(&mut out, ty, tenant, descending, primary.canonical_keys)?;
    Ok(out)
}

/// Returns the slot of a tenant's rows, if the table is distributed.
pub fn slot_of_tenant(table: &TableDescriptor, tenant: &Datum) -> SqlResult<Option<Slot>> {
    let Some(shards) = table.shards() else { return Ok(None) };
    Ok(Some(shards.of_tenant(&encode_tenant(table, tenant)?)))
}
