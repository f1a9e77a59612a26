//! Encodes rows as keys and values (`docs/internals/storage-format.md`, "Tables").
//!
//! ```text
//!  row of table 16384 (id, name, email), primary key (id), unique (email), index on (name)
//!
//!  03 ‖ 16384 ‖ 1 ‖ id          ─▶ 01 (1, id) (2, name) (3, email)   the row
//!  03 ‖ 16384 ‖ 2 ‖ email       ─▶ 01 id                             unique: id in the value
//!  03 ‖ 16384 ‖ 3 ‖ name ‖ id   ─▶ 01                                non-unique: id in the key
//! ```
//!
//! Invariants:
//!
//! - ROW-1: keys sort like their column values under [`SqlType::compare`], with NULL last when
//!   ascending and first when descending.
//! - ROW-2: no encoded datum is a prefix of another of its type, so a suffix cannot affect the
//!   order.
//! - ROW-3: equal values have equal keys (1.0 and 1.00, -0 and 0). Keys are therefore lossy, and
//!   the row value stores every column, including the key columns.
//! - ROW-4: keys contain no zero bytes, which kv would have to escape, except in some uuids and in
//!   descending byteas.
//! - ROW-5: decoding never panics and never allocates more than the input could fill.

mod buckets;
mod buffer;
mod encoder;
mod entry;
mod key;
mod ordered;
mod pointer;
mod slots;
mod value;

use std::ops::Range;

use bytes::Bytes;

pub use buckets::in_buckets;
pub use buffer::EntryBuffer;
pub use encoder::KeyEncoder;
pub use entry::EntryLayout;
pub use key::{decode_key_datum, encode_key_datum};
pub use ordered::steps;
pub use pointer::PointerDecoder;
pub use slots::{
    SLOT_BYTES, absolute, after_prefix, anchor_of, database_span_of_key, encode_tenant, in_slot,
    is_global, located_at, number_of_id, relative, slot_of_key, slot_of_tenant, slot_prefix,
    slot_span, span_in_slot, tenant_of_entry, tenant_position, without_slot,
};
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, IndexId, TableDescriptor, TableId};
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat, canonical};
pub(crate) use value::large::{IN_ROW, Replacement, with_replacements};
pub use value::large::{
    LARGE_BYTES, Reference, is_partial, references, split, with_values_of, without_large,
};
pub use value::{
    Encoded, Projection, RowDecoder, append_column, append_datum, decode_columns, decode_datum,
    decode_passing, decode_row, decode_wanted, encode_datum, encode_passing, encode_row, missing,
    of_encoded, take_datum, with_columns,
};

/// First byte of system table keys. Duplicates `kv::range::bootstrap::SYSTEM_PREFIX`, which this
/// crate cannot import. Both are part of the storage format and never change.
pub const SYSTEM_PREFIX: u8 = 0x02;

/// First byte of user table keys in the first database: `kv::range::bootstrap::DATA_PREFIX`.
pub const DATA_PREFIX: u8 = 0x03;

/// First byte of user table keys in other databases. The database ID follows.
pub const DATABASES_PREFIX: u8 = 0x04;

/// The first user table ID. Lower IDs belong to system tables.
pub const FIRST_USER_TABLE: TableId = TableId(FIRST_USER_OID);

/// A row outside of a batch.
pub type Row = Vec<Datum>;

/// Version of the values of rows and of index entries.
pub const VALUE_VERSION: u8 = 1;

/// Maximum length of an index key in bytes.
pub const MAX_KEY_LEN: usize = 8 * 1024;

fn corrupted(what: &str) -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, what)
}

/// Returns the key prefix of a database's tables.
pub fn database_prefix(database: DatabaseId) -> Vec<u8> {
    let mut out = Vec::with_capacity(32);
    append_database_prefix(&mut out, database);
    out
}

fn append_database_prefix(out: &mut Vec<u8>, database: DatabaseId) {
    if database == DatabaseId::FIRST {
        out.push(DATA_PREFIX);
    } else {
        out.push(DATABASES_PREFIX);
        ordered::put_integer(out, database.0);
    }
}

/// Returns a table's key prefix.
pub fn table_prefix(table: QualifiedTableId) -> Vec<u8> {
    let mut out = Vec::with_capacity(32);
    append_table_prefix(&mut out, table);
    out
}

fn append_table_prefix(out: &mut Vec<u8>, table: QualifiedTableId) {
    match table.id < FIRST_USER_TABLE {
        true => out.push(SYSTEM_PREFIX),
        false => append_database_prefix(out, table.database),
    }
    ordered::put_integer(out, table.id.0);
}

/// Returns the prefix of a system catalog's data that lies among a database's tables.
pub fn reserved_prefix(database: DatabaseId, catalog: TableId) -> Vec<u8> {
    let mut out = database_prefix(database);
    ordered::put_integer(&mut out, catalog.0);
    out
}

/// Returns the user table that a key belongs to, if any.
pub fn table_of_key(key: &[u8]) -> Option<QualifiedTableId> {
    let (first, mut rest) = key.split_first()?;
    let database = match *first {
        DATA_PREFIX => DatabaseId::FIRST,
        DATABASES_PREFIX => DatabaseId(take_id(&mut rest)?),
        _ => return None,
    };
    if let Some(slot) = slots::prefix_of_key(key) {
        rest = &key[slot.len()..];
    }
    Some(database.place(TableId(take_id(&mut rest)?)))
}

/// Removes an ID from the start of a key's remainder.
fn take_id(rest: &mut &[u8]) -> Option<u32> {
    let next = || rest.split_off_first().copied().ok_or_else(|| corrupted("a key is cut short"));
    u32::try_from(ordered::take_integer(next).ok()?).ok()
}

/// Returns the keys that stay in one range with `key`: those of its slot, or else its database's keys
/// outside the slots.
pub fn colocated_span(key: &[u8]) -> Option<Range<Bytes>> {
    if let Some(slot) = slots::prefix_of_key(key) {
        return Some(prefix_span(slot));
    }
    let database = match key.first() {
        Some(&DATA_PREFIX) => DatabaseId::FIRST,
        _ => table_of_key(key)?.database,
    };
    let slots = slot_prefix(database, Slot::first_of(0));
    let span = Bytes::from(database_prefix(database))..Bytes::from(slots);
    (span.start[..] <= *key && *key < span.end[..]).then_some(span)
}

/// Returns an index's key prefix.
pub fn index_prefix(table: QualifiedTableId, index: IndexId) -> Vec<u8> {
    let mut out = Vec::with_capacity(32);
    append_index_prefix(&mut out, table, index);
    out
}

fn append_index_prefix(out: &mut Vec<u8>, table: QualifiedTableId, index: IndexId) {
    append_table_prefix(out, table);
    ordered::put_integer(out, index.0);
}

/// Returns the index that a key of a user table belongs to, if any.
pub fn index_of_key(key: &[u8]) -> Option<IndexId> {
    take_id(&mut after_prefix(key, &table_prefix(table_of_key(key)?))?).map(IndexId)
}

/// Returns the key prefix of a table's notes ([`crate::notes`]), which precede all its indexes.
pub fn notes_prefix(table: QualifiedTableId) -> Vec<u8> {
    let mut out = table_prefix(table);
    ordered::put_integer(&mut out, -1);
    out
}

/// The keys that begin with a prefix.
pub fn prefix_span(prefix: &[u8]) -> Range<Bytes> {
    Bytes::copy_from_slice(prefix)..prefix_end(prefix)
}

/// Returns the least key after all keys with this prefix, whose first byte must be below ff.
fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while end.last() == Some(&0xff) {
        end.pop();
    }
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// Returns the immediate successor of `key`.
pub fn after(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

/// Returns a table's keys outside the slots. [`crate::Spans::of_table`] has them all.
pub fn table_span(table: QualifiedTableId) -> Range<Bytes> {
    prefix_span(&table_prefix(table))
}

/// Returns an index's keys outside the slots. [`crate::Spans::of_index`] has them all.
pub fn index_span(table: QualifiedTableId, index: IndexId) -> Range<Bytes> {
    prefix_span(&index_prefix(table, index))
}

/// The type that encodes a key column, and whether the column descends.
pub fn key_column(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    at: usize,
) -> SqlResult<(SqlType, bool)> {
    let (id, descending) =
        *index.key.get(at).ok_or_else(|| SqlError::internal("an index has fewer columns"))?;
    let position = table.position(id).ok_or_else(|| SqlError::internal("a key column is gone"))?;
    Ok((table.key_type(index, at, table.columns[position].ty), descending))
}

/// Appends one key column. `is_canonical` is [`IndexDescriptor::canonical_keys`].
#[inline]
fn encode_column(
    out: &mut Vec<u8>,
    ty: SqlType,
    value: &Datum,
    descending: bool,
    is_canonical: bool,
) -> SqlResult<()> {
    match value {
        // Other values are their own canonical form, and need no copy.
        Datum::Packed(..) | Datum::Array(_) | Datum::Record(_) | Datum::Range(_)
            if is_canonical =>
        {
            encode_key_datum(out, ty, &canonical(value), descending)
        }
        _ => encode_key_datum(out, ty, value, descending),
    }
}

/// Appends a row's index columns. Returns true if a NULL exempts the key from uniqueness.
fn append_columns(
    out: &mut Vec<u8>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<bool> {
    index.check_current()?;
    let mut has_null = false;
    for (at, &(id, descending)) in index.key.iter().enumerate() {
        let found = table.position(id).and_then(|it| Some((table.columns[it].ty, row.get(it)?)));
        let (declared, value) =
            found.ok_or_else(|| SqlError::internal("a row lacks a key column"))?;
        let ty = table.key_type(index, at, declared);
        has_null |= value.is_null() && index.sets_apart(at);
        encode_column(out, ty, value, descending, index.canonical_keys)?;
    }
    if out.len() > MAX_KEY_LEN {
        return Err(key_too_large(table, index, row, out.len()));
    }
    Ok(has_null)
}

/// Returns error 54000, which names the row by its primary key unless that is the index.
#[cold]
fn key_too_large(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
    size: usize,
) -> SqlError {
    const SHOWN_BYTES: usize = 64;
    let name = &index.name;
    let text = format!("index row size {size} exceeds maximum {MAX_KEY_LEN} for index \"{name}\"");
    let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text);
    let show = |(id, _): &(ColumnId, bool)| {
        let at = table.position(*id)?;
        let value = row.get(at).filter(|value| !value.is_null())?;
        let mut text = value.to_text(table.columns[at].ty, &TextFormat::UTC);
        if text.len() > SHOWN_BYTES {
            text.truncate(text.floor_char_boundary(SHOWN_BYTES));
            text.push_str("...");
        }
        Some((table.columns[at].name.as_str(), text))
    };
    let key = table.primary_key().filter(|_| !index.primary);
    let shown: Option<(Vec<_>, Vec<_>)> =
        key.and_then(|it| it.declared().iter().map(show).collect());
    let Some((names, values)) = shown else { return error };
    // The table's name lets the statement remove the key for a role that may not read it.
    let schema = Some(table.schema.clone());
    let table = Some(table.name.clone());
    error
        .detail(format!("The row has the key ({})=({}).", names.join(", "), values.join(", ")))
        .about(ErrorObject { schema, table, ..ErrorObject::default() })
}

fn primary<'t>(table: &'t TableDescriptor, of: &IndexDescriptor) -> SqlResult<&'t IndexDescriptor> {
    table.primary_for(of).ok_or_else(|| SqlError::internal("a stored table has no primary index"))
}

/// Returns a row's key in an index that stores rows. `row` has all columns, in table order.
pub fn primary_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<Bytes> {
    let mut out = index_prefix(table.place(), index.id);
    append_primary_key(table, index, row, &mut out)?;
    Ok(out.into())
}

/// Like [`primary_key`], but replaces the contents of `key`.
pub fn encode_primary_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
    key: &mut Vec<u8>,
) -> SqlResult<()> {
    key.clear();
    append_index_prefix(key, table.place(), index.id);
    append_primary_key(table, index, row, key)
}

/// Like [`primary_key`], into a buffer that holds the [`index_prefix`].
fn append_primary_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
    key: &mut Vec<u8>,
) -> SqlResult<()> {
    let start = key.len();
    append_columns(key, table, index, row)?;
    place(key, start, table, index)
}

/// Adds the bucket and the slot to the key of a row or of a unique entry. The rest of the key from
/// `start` must be exactly the index's columns.
#[inline]
fn place(
    key: &mut Vec<u8>,
    start: usize,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    let slot = match table.shards_for(index) {
        Some((shards, _)) => Some(slots::of_columns(table, index, shards, &key[start..])?),
        None => None,
    };
    buckets::insert(key, start, index);
    slot.into_iter().for_each(|slot| slots::insert(key, slot));
    Ok(())
}

/// Returns the offset of the first column in the keys of an index.
pub fn columns_offset(table: &TableDescriptor, index: &IndexDescriptor) -> usize {
    let slot = if table.shards_for(index).is_some() { SLOT_BYTES } else { 0 };
    index_prefix(table.place(), index.id).len() + slot + usize::from(index.bucket_count() > 0)
}

/// Returns the key and value of a row's entry in an ordered secondary index.
pub fn index_entry(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<(Bytes, Bytes)> {
    let mut key = Vec::with_capacity(32);
    let mut value = Vec::with_capacity(1);
    encode_index_entry(table, index, row, (&mut key, &mut value))?;
    Ok((key.into(), value.into()))
}

/// Like [`index_entry`], into buffers, whose contents it replaces.
pub fn encode_index_entry(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
    (key, value): (&mut Vec<u8>, &mut Vec<u8>),
) -> SqlResult<()> {
    if !index.is_ordered() {
        return Err(SqlError::internal("expected an ordered index"));
    }
    key.clear();
    value.clear();
    append_index_prefix(key, table.place(), index.id);
    let start = key.len();
    let has_null = append_columns(key, table, index, row)?;
    let primary = primary(table, index)?;
    value.push(VALUE_VERSION);
    // NULLs are distinct, so a unique entry with a NULL is encoded like a non-unique one.
    if index.unique && !has_null {
        append_columns(value, table, primary, row)?;
        return place(key, start, table, index);
    }
    buckets::insert(key, start, index);
    let suffix = key.len();
    append_columns(key, table, primary, row)?;
    if let Some(shards) = &primary.shards {
        let slot = slots::of_columns(table, primary, shards, &key[suffix..])?;
        slots::insert(key, slot);
    }
    Ok(())
}

/// Moves a key of an index to its side span.
pub fn side_key(table: &TableDescriptor, index: &IndexDescriptor, key: &[u8]) -> Bytes {
    let [own, side] = [index.id, index.id.side()].map(|id| index_prefix(table.place(), id));
    absolute(&side, &relative(key, &own)).into()
}

/// Returns the value of an entry's covering copy: a row with the key columns and the INCLUDE
/// columns or, if that would be large, the key of the whole row.
///
/// The entry itself never changes with those columns, so its readers do not conflict with their
/// writers.
pub fn covering_copy(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<Bytes> {
    let copied = table.columns.iter().zip(row).filter(|(it, _)| table.is_copied(index, it.id));
    let copy = value::of_values(copied.map(|(it, value)| (table.layout.stored(it.id), value)))?;
    if copy.len() <= LARGE_BYTES {
        return Ok(copy);
    }
    Ok([vec![IN_ROW], primary_suffix(table, index, row)?].concat().into())
}

/// Returns the encoded primary key columns that an index's entries point to.
pub fn primary_suffix(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<Vec<u8>> {
    let mut out = Vec::new();
    append_columns(&mut out, table, primary(table, index)?, row)?;
    Ok(out)
}

/// Returns the key of the row with a [`primary_suffix`], given in pieces.
pub fn key_of_suffix(table: &TableDescriptor, suffix: [&[u8]; 2]) -> SqlResult<Bytes> {
    let primary = table.primary().ok_or_else(|| SqlError::internal("table has no primary key"))?;
    let mut out = index_prefix(table.place(), primary.id);
    let start = out.len();
    suffix.iter().for_each(|piece| out.extend_from_slice(piece));
    place(&mut out, start, table, primary)?;
    Ok(out.into())
}

/// Strips the index prefix, the slot and the bucket from a key.
pub(crate) fn columns_in<'k>(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    key: &'k [u8],
) -> SqlResult<&'k [u8]> {
    let rest = after_prefix(key, &index_prefix(table.place(), index.id));
    let rest = rest.and_then(|rest| rest.get(usize::from(index.bucket_count() > 0)..));
    rest.ok_or_else(|| corrupted("key does not belong to its index"))
}

/// Returns the primary key that a secondary index entry points to.
pub fn primary_key_of_entry(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    key: &[u8],
    value: &[u8],
) -> SqlResult<Bytes> {
    PointerDecoder::new(table, index)?.primary_key(key, value)
}

/// Decodes an entry's key columns. They equal the row's values but may not be identical (ROW-3).
pub fn decode_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    key: &[u8],
) -> SqlResult<Vec<Datum>> {
    let mut rest = columns_in(table, index, key)?;
    (0..index.key.len())
        .map(|at| {
            let (ty, descending) = key_column(table, index, at)?;
            decode_key_datum(&mut rest, ty, descending)
        })
        .collect()
}

/// Returns the key for a point lookup. `values` must cover the primary index, or a unique index
/// without NULLs.
pub fn point_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    values: &[Datum],
) -> SqlResult<Bytes> {
    let mut key = append_values(table, index, values)?;
    if index.bucket_count() > 0 || table.shards().is_some() {
        place(&mut key, index_prefix(table.place(), index.id).len(), table, index)?;
    }
    Ok(key.into())
}

/// Returns the start key of entries that begin with `values`, one per bucket if the index is
/// sharded.
pub fn boundaries(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    values: &[Datum],
) -> SqlResult<Vec<Bytes>> {
    if !index.is_ordered() && !values.is_empty() {
        return Err(SqlError::unsupported("splitting an inverted or vector index at a value"));
    }
    if table.shards_for(index).is_some() {
        return Err(SqlError::unsupported("splitting a distributed table").hint(
            "Its ranges part between shards. ALTER TENANT ... ISOLATE gives a tenant its own.",
        ));
    }
    let span = prefix_span(&append_values(table, index, values)?);
    Ok(match index.bucket_count() {
        0 => vec![span.start],
        _ => in_buckets(table, index, &span, false).into_iter().map(|span| span.start).collect(),
    })
}

fn append_values(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    values: &[Datum],
) -> SqlResult<Vec<u8>> {
    let mut out = index_prefix(table.place(), index.id);
    for (at, value) in values.iter().enumerate() {
        index.check_current()?;
        let (ty, descending) = key_column(table, index, at)?;
        encode_column(&mut out, ty, value, descending, index.canonical_keys)?;
    }
    Ok(out)
}

/// A bound of a key column: its value, and whether it is included.
pub type Bound<'a> = Option<(&'a Datum, bool)>;

/// Returns the span whose leading columns match `equal` and whose next column is within the bounds.
/// Bounds refer to value order, regardless of the index's direction, and exclude NULL. In `equal`,
/// NULL matches NULL. Returns `None` if a bound is NULL or the bounds cross. The keys contain no
/// bucket and no slot: see [`in_buckets`] and [`span_in_slot`].
pub fn bounded_span(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    equal: &[Datum],
    lower: Bound<'_>,
    upper: Bound<'_>,
) -> SqlResult<Option<Range<Bytes>>> {
    let null_bound = [lower, upper].into_iter().flatten().any(|(value, _)| value.is_null());
    if null_bound {
        return Ok(None);
    }
    let prefix = append_values(table, index, equal)?;
    if lower.is_none() && upper.is_none() {
        return Ok(Some(prefix_span(&prefix)));
    }
    index.check_current()?;
    let (ty, descending) = key_column(table, index, equal.len())?;
    let with = |value: &Datum| -> SqlResult<Vec<u8>> {
        let mut key = prefix.clone();
        encode_column(&mut key, ty, value, descending, index.canonical_keys)?;
        Ok(key)
    };
    // Convert to key order. NULLs sort last when ascending and first when descending.
    let (first, last) = if descending { (upper, lower) } else { (lower, upper) };
    let nulls = with(&Datum::Null)?;
    let start = match first {
        Some((value, true)) => with(value)?.into(),
        Some((value, false)) => prefix_end(&with(value)?),
        None if descending => prefix_end(&nulls),
        None => prefix.clone().into(),
    };
    let end = match last {
        Some((value, true)) => prefix_end(&with(value)?),
        Some((value, false)) => with(value)?.into(),
        None if descending => prefix_end(&prefix),
        None => nulls.into(),
    };
    Ok((start < end).then_some(start..end))
}

/// The keys of an index that begin with the given values and whose next column is not NULL.
pub fn not_null_span(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    equal: &[Datum],
) -> SqlResult<Range<Bytes>> {
    let prefix = append_values(table, index, equal)?;
    let (ty, descending) = key_column(table, index, equal.len())?;
    let mut nulls = prefix.clone();
    encode_key_datum(&mut nulls, ty, &Datum::Null, descending)?;
    Ok(match descending {
        false => prefix.into()..nulls.into(),
        true => prefix_end(&nulls)..prefix_end(&prefix),
    })
}

#[cfg(test)]
mod tests;
