//! Describes and decodes a program's input columns.
//!
//! A column's encoded description is also its key in the column cache. It holds everything that
//! decoding depends on, so a column gets another key when its type or its storage changes.

use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_array::builder::BinaryBuilder;
use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::ColumnId;
use sql_plan::node;
use sql_rows::row::{self, EntryLayout, Projection, decode_datum, encode_datum};
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};
use txn::rows::Rows;

use super::expr::WireType;
use crate::batch::BatchBuilder;
use crate::batch::column::{ColumnBuilder, Layout, layout};
use crate::search::key::suffix;

/// A longer default could make a chunk's column far larger than its stored rows.
const MAX_MISSING_BYTES: usize = 256;

#[derive(Clone, PartialEq, Message)]
struct WireColumn {
    #[prost(message, required, tag = "1")]
    ty: WireType,
    /// The ID under which rows store the column.
    #[prost(uint32, tag = "2")]
    stored: u32,
    /// The value for rows that lack the column.
    #[prost(bytes = "bytes", tag = "3")]
    missing: Bytes,
    /// Set if the column comes from the entries of a secondary index.
    #[prost(message, optional, tag = "4")]
    entry: Option<WireEntry>,
    /// Set if the column comes from the entries of an inverted or vector index.
    #[prost(message, optional, tag = "5")]
    search: Option<WireSearch>,
}

/// An entry's encoded primary key columns, or its value.
#[derive(Clone, Copy, PartialEq, Message)]
struct WireSearch {
    /// The offset of the term in the key.
    #[prost(uint32, tag = "1")]
    start: u32,
    #[prost(bool, tag = "2")]
    is_value: bool,
}

/// Returns the description of a [`WireSearch`] column.
pub(super) fn describe_search(start: usize, is_value: bool) -> Option<Bytes> {
    let ty = WireType::of(SqlType::Bytea)?;
    let missing = encode_datum(&Datum::Null).ok()?;
    let search = Some(WireSearch { start: start as u32, is_value });
    Some(WireColumn { ty, stored: 0, missing, entry: None, search }.encode_to_vec().into())
}

/// The fields of an index entry, up to the one that is wanted. See [`EntryLayout`].
#[derive(Clone, PartialEq, Message)]
struct WireEntry {
    #[prost(uint32, tag = "1")]
    start: u32,
    #[prost(uint32, tag = "2")]
    index_columns: u32,
    #[prost(message, repeated, tag = "3")]
    types: Vec<WireType>,
    #[prost(bool, repeated, tag = "4")]
    descending: Vec<bool>,
}

/// Returns the description of one of a scan's columns.
pub(super) fn describe(scan: &node::Scan, id: ColumnId, ty: SqlType) -> Option<Bytes> {
    let table = &scan.table;
    // No pushed expression reads a user-defined type, so any type with its layout can carry it.
    let ty = WireType::of(ty.underlying()).or_else(|| match layout(ty) {
        Layout::Utf8 => WireType::of(SqlType::Text),
        Layout::Encoded => WireType::of(SqlType::Uuid),
        _ => None,
    })?;
    let missing = encode_datum(&row::missing(table, id)).ok()?;
    let mut entry = None;
    if scan.is_index_only() {
        let layout = EntryLayout::new(table, table.index(scan.index)?, &[id]).ok()?;
        entry = Some(WireEntry {
            start: layout.start as u32,
            index_columns: layout.index_columns as u32,
            types: layout.fields().map(|(ty, _)| WireType::of(ty)).collect::<Option<_>>()?,
            descending: layout.fields().map(|(_, descending)| descending).collect(),
        });
    }
    let column =
        WireColumn { ty, stored: table.layout.stored(id).0.into(), missing, entry, search: None };
    (column.missing.len() <= MAX_MISSING_BYTES).then(|| column.encode_to_vec().into())
}

pub(super) struct InputColumn {
    pub(super) ty: SqlType,
    stored: ColumnId,
    missing: Datum,
    entry: Option<EntryLayout>,
    search: Option<WireSearch>,
}

impl InputColumn {
    pub(super) fn resolve(description: &Bytes) -> Option<InputColumn> {
        let wire = WireColumn::decode(description.clone()).ok()?;
        let mut entry = None;
        if let Some(WireEntry { start, index_columns, types, descending }) = wire.entry {
            let types = types.into_iter().map(WireType::resolve).collect::<Option<Vec<_>>>()?;
            let fields = types.into_iter().zip(descending);
            entry = Some(EntryLayout::of_last(start as usize, index_columns as usize, fields)?);
        }
        Some(InputColumn {
            ty: wire.ty.resolve()?,
            stored: ColumnId(wire.stored.try_into().ok()?),
            missing: decode_datum(&wire.missing).ok()?,
            entry,
            search: wire.search,
        })
    }

    /// True if it comes from an inverted or vector index, where values rarely repeat.
    pub(super) fn is_search(&self) -> bool {
        self.search.is_some()
    }

    fn decode_entries(&self, entries: &Rows) -> Option<ArrayRef> {
        if let Some(WireSearch { start, is_value }) = self.search {
            let mut builder = BinaryBuilder::new();
            for (key, value) in entries.iter() {
                builder.append_value(if is_value {
                    value
                } else {
                    suffix(key, start as usize).ok()?
                });
            }
            return Some(Arc::new(builder.finish()));
        }
        let layout = self.entry.as_ref()?;
        let mut builder = ColumnBuilder::new(self.ty);
        let mut datum = [Datum::Null];
        for (key, value) in entries.iter() {
            layout.decode(key, value, &mut datum).ok()?;
            builder.push(&datum[0]).ok()?;
        }
        Some(builder.finish())
    }
}

/// Decodes columns from at least one stored row or index entry.
pub(super) fn decode(columns: &[&InputColumn], rows: &Rows, pool: &Pool) -> Option<Vec<ArrayRef>> {
    if columns.iter().any(|column| column.entry.is_some() || column.search.is_some()) {
        return columns.iter().map(|column| column.decode_entries(rows)).collect();
    }
    let types: Vec<_> = columns.iter().map(|column| column.ty).collect();
    let stored: Vec<_> = columns.iter().map(|column| column.stored).collect();
    let missing: Vec<_> = columns.iter().map(|column| column.missing.clone()).collect();
    let wanted = Projection::new(&stored);
    let mut builder = BatchBuilder::new(&types, pool);
    for (_, row) in rows.iter() {
        builder.push_stored(row, &wanted, &missing).ok()?;
    }
    Some(builder.finish()?.columns().to_vec())
}
