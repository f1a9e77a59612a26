//! Moves a cursor WITH HOLD from a host to its gateway (CALLBACK-1).
//!
//! The host sends the rows before the commit, and reports the cursor's position after it. The gateway
//! opens the cursor when the session returns, because the commit may have created a column's type.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use sql_catalog::descriptor::{ColumnId, TableId};
use sql_plan::OutputColumn;
use sql_rows::Row;
use sql_rows::row::{decode_passing, encode_passing};
use sql_statement::context::callback::{Callback, MovedColumn, MovedCursor};
use sql_statement::context::prepared::type_with_oid;
use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;
use sql_values::types::{Bound, Datum, Range, Record, SqlType};

use super::arrivals::Arrival;
use super::{Portal, Portals, Prepared};
use crate::session::Session;
use crate::session::row_buffer::{RowBuffer, Scroll};

/// The rows of one callback.
const PART_BYTES: usize = 256 << 10;

/// Returns the type that restores what the row format omits of a value. An untyped record has none, and
/// neither have the keys and names that follow the result columns.
fn restoring_type(columns: &[OutputColumn], at: usize) -> Option<SqlType> {
    columns.get(at).map(|it| it.ty).filter(|ty| ty.element().unwrap_or(*ty) != SqlType::Record)
}

/// Replaces the enum values within a value by their labels, which are shown alike.
fn with_labels(value: &Datum) -> SqlResult<Datum> {
    grow_stack(|| match value {
        Datum::Enum(value) => Ok(Datum::text(value.label())),
        Datum::Array(items) => items.map(with_labels).map(Datum::Array),
        Datum::Record(record) => {
            let fields = record.iter().map(with_labels).collect::<SqlResult<_>>()?;
            let new = Record::named(fields, record.names().cloned());
            Ok(Datum::Record(Arc::new(new.with_declared(record.declared().into()))))
        }
        Datum::Range(range) if let Some((lower, upper)) = &range.bounds => {
            let changed = |bound: &Bound| -> SqlResult<Bound> {
                let value = bound.value.as_ref().map(with_labels).transpose()?;
                Ok(Bound { value, inclusive: bound.inclusive })
            };
            let bounds = Some((changed(lower)?, changed(upper)?));
            Ok(Datum::from(Range { ty: range.ty, bounds }))
        }
        _ => Ok(value.clone()),
    })
}

fn encode(row: &[Datum], columns: &[OutputColumn]) -> SqlResult<Bytes> {
    let mut out = Vec::new();
    for (at, value) in row.iter().enumerate() {
        let bytes = match restoring_type(columns, at) {
            Some(_) => encode_passing(value)?,
            None => encode_passing(&with_labels(value)?)?,
        };
        out.put_u32(bytes.len() as u32);
        out.put_slice(&bytes);
    }
    Ok(out.into())
}

fn decode(mut bytes: &[u8], columns: &[OutputColumn]) -> SqlResult<Row> {
    let mut row = Vec::new();
    while let Ok(length) = bytes.try_get_u32() {
        let cut = || SqlError::internal("another node has sent a part of a value");
        let value = decode_passing(bytes.split_off(..length as usize).ok_or_else(cut)?)?;
        row.push(match restoring_type(columns, row.len()) {
            Some(ty) => ty.adopt_stored(value)?,
            None => value,
        });
    }
    Ok(row)
}

fn describe(name: &str, portal: &Portal, serial: u64) -> MovedCursor {
    let prepared = &portal.prepared;
    let column = |it: &OutputColumn| MovedColumn {
        name: it.name.clone(),
        oid: it.ty.oid(),
        typmod: it.ty.typmod(),
        source: it.source.iter().flat_map(|(table, column)| [table.0, column.0.into()]).collect(),
    };
    MovedCursor {
        serial,
        name: name.to_owned(),
        text: prepared.text().to_owned(),
        written: prepared.written.clone(),
        since: prepared.since,
        scrolls: (portal.scroll != Scroll::Limited).then_some(portal.scroll == Scroll::Always),
        is_binary: portal.is_binary,
        columns: prepared.shown().iter().map(column).collect(),
        discarded: portal.kept.before(),
        rows: Vec::new(),
        converts_xmin: portal.converts_xmin,
    }
}

impl Portals {
    /// Returns the serial number and the position of each cursor that outlives its transaction.
    pub(in crate::session) fn positions(
        &self,
        is_committing: bool,
    ) -> impl Iterator<Item = (u64, u64)> {
        let held = self.values().filter(move |portal| portal.held || is_committing);
        held.filter_map(|portal| Some((portal.serial?, portal.at)))
    }
}

impl Session {
    /// Sends the gateway the new cursors of a transaction that is about to commit.
    pub(in crate::session) async fn send_held_cursors(&mut self) -> SqlResult<()> {
        let is_new = |portal: &Portal| portal.hold && !portal.held && !portal.is_broken();
        let new = self.portals.iter().filter(|(_, portal)| is_new(portal));
        for name in new.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            Box::pin(self.send_held_cursor(&name)).await?;
        }
        Ok(())
    }

    async fn send_held_cursor(&mut self, name: &str) -> SqlResult<()> {
        self.portals.last_serial += 1;
        let serial = self.portals.last_serial;
        let gateway = self.resources.gateway();
        let (Some(gateway), Some(portal)) = (gateway, self.portals.get_mut(name)) else {
            return Ok(());
        };
        let mut part = describe(name, portal, serial);
        let mut bytes = 0;
        for row in portal.kept.shared().iter() {
            if bytes >= PART_BYTES {
                let next = MovedCursor { serial, ..MovedCursor::default() };
                gateway
                    .call(Callback::Cursor(Box::new(std::mem::replace(&mut part, next))))
                    .await?;
                bytes = 0;
            }
            let row = encode(row, portal.prepared.shown())?;
            bytes += size_of_val(&row) + row.len();
            part.rows.push(row);
        }
        gateway.call(Callback::Cursor(Box::new(part))).await?;
        portal.serial = Some(serial);
        Ok(())
    }

    /// True if the session needs [`Session::open_arrived_cursors`].
    pub fn has_arrived_cursors(&self) -> bool {
        !self.portals.arrivals.0.is_empty()
    }

    /// Opens the held cursors that the host has reported. One that cannot be opened fails when fetched.
    #[txn::boxed]
    pub async fn open_arrived_cursors(&mut self) {
        for Arrival { mut cursor, position, held } in
            std::mem::take(&mut self.portals.arrivals.0).into_values()
        {
            let block = std::mem::take(&mut self.state);
            let payer = self.payer();
            let columns = payer.charge(std::pin::pin!(self.columns_of(&cursor))).await;
            self.state = block;
            let parsed = self.script(&cursor.text).ok().and_then(|mut it| it.next()?.ok());
            let shown = columns.clone().unwrap_or_default();
            let mut prepared = Prepared::new(parsed, Vec::new(), Some(shown));
            prepared.written = cursor.written.take();
            prepared.since = cursor.since;
            let mut portal = Portal::new(Arc::new(prepared), Vec::new());
            portal.scroll = match cursor.scrolls {
                Some(true) => Scroll::Always,
                Some(false) => Scroll::Never,
                None => Scroll::Limited,
            };
            portal.hold = true;
            portal.held = true;
            portal.is_binary = cursor.is_binary;
            portal.at = position.unwrap_or(0);
            portal.kept = RowBuffer::after(cursor.discarded);
            portal.converts_xmin = cursor.converts_xmin;
            let held = portal.rows_held.insert(held);
            let filled = columns.and_then(|columns| {
                for row in cursor.rows {
                    portal.kept.push(decode(&row, &columns)?);
                }
                held.set(portal.kept.bytes())
            });
            if filled.is_err() {
                portal.kept = RowBuffer::after(portal.at);
            }
            portal.end = Some(filled);
            // The host has enforced the limits on cursors.
            self.portals.insert(cursor.name, Box::new(portal));
        }
    }

    async fn columns_of(&mut self, cursor: &MovedCursor) -> SqlResult<Vec<OutputColumn>> {
        let mut columns = Vec::new();
        for MovedColumn { name, oid, typmod, source } in &cursor.columns {
            let ty = match SqlType::from_oid(*oid) {
                None => type_with_oid(&mut self.statement_context()?, *oid).await?,
                built_in => built_in,
            };
            let dropped = || SqlError::internal(format!("cache lookup failed for type {oid}"));
            let mut column = OutputColumn::new(name, ty.ok_or_else(dropped)?.with_typmod(*typmod));
            if let [table, id] = source[..] {
                column.source = Some((TableId(table), ColumnId(id as u16)));
            }
            columns.push(column);
        }
        Ok(columns)
    }
}
