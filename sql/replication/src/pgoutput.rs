//! The messages of `pgoutput`, which are the same in protocol versions 1 to 3.

use bytes::{BufMut, Bytes, BytesMut};
use sql_catalog::CatalogView;
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_catalog_store::store::commit_mark::Truncation;
use sql_rows::notes::MessageNote;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, UserType};

use crate::position::{Lsn, Numbers};
use crate::source::{Buffers, Context, Description, Identity, RowChange, Source};

/// A subscriber knows the types below this OID.
const FIRST_DESCRIBED_TYPE: u32 = 10_000;

/// `time` is in microseconds since 2000.
pub(crate) fn begin(numbers: Numbers, time: i64, xid: u32, out: &mut BytesMut) {
    out.put_u8(b'B');
    out.put_u64(numbers.commit.0);
    out.put_i64(time);
    out.put_u32(xid);
}

pub(crate) fn commit(numbers: Numbers, time: i64, out: &mut BytesMut) {
    out.put_slice(b"C\0");
    out.put_u64(numbers.commit.0);
    out.put_u64(numbers.end.0);
    out.put_i64(time);
}

pub(crate) fn truncate(tables: &[&TableDescriptor], truncation: Truncation, out: &mut BytesMut) {
    out.put_u8(b'T');
    out.put_u32(tables.len() as u32);
    out.put_u8(u8::from(truncation.cascade) | u8::from(truncation.restart_identity) << 1);
    tables.iter().for_each(|table| out.put_u32(table.id.0));
}

/// Writes a logical message, whose position [`set_lsn`] fills in later.
pub(crate) fn message(message: &MessageNote, out: &mut BytesMut) {
    out.put_u8(b'M');
    out.put_u8(message.is_transactional.into());
    out.put_u64(0);
    put_name(out, &message.prefix);
    out.put_u32(message.content.len() as u32);
    out.put_slice(&message.content);
}

/// Completes a logical message. Leaves any other message as it is.
pub(crate) fn set_lsn(data: &mut [u8], lsn: Lsn) {
    if data.first() == Some(&b'M') {
        data[2..10].copy_from_slice(&lsn.0.to_be_bytes());
    }
}

/// Writes a change to `buffers.message`, or nothing if it cannot be expressed.
pub(crate) fn change(
    source: &Source,
    change: RowChange<'_>,
    binary: bool,
    cx: &Context<'_>,
    buffers: &mut Buffers,
) -> SqlResult<()> {
    let (tag, old, new) = match change {
        RowChange::Insert(new) => (b'I', None, Some(new)),
        RowChange::Update(old, new) => (b'U', source.sends_old(old, new).then_some(old), Some(new)),
        // As in PostgreSQL, such a delete can commit only just before its table is published.
        RowChange::Delete(_) if source.identity == Identity::Nothing => return Ok(()),
        RowChange::Delete(old) => (b'D', Some(old), None),
    };
    let Buffers { message: out, text } = buffers;
    out.put_u8(tag);
    out.put_u32(source.relation.id.0);
    let old_tag = if source.identity == Identity::Full { b'O' } else { b'K' };
    for (tag, row) in [(old_tag, old), (b'N', new)] {
        let Some(row) = row else { continue };
        out.put_u8(tag);
        out.put_u16(source.fields.len() as u16);
        for field in &source.fields {
            let value = if tag == b'N' || field.is_key { &row[field.at] } else { &Datum::Null };
            if value.is_null() {
                out.extend_from_slice(b"n");
                continue;
            }
            out.extend_from_slice(if binary { b"b\0\0\0\0" } else { b"t\0\0\0\0" });
            let start = out.len();
            if binary {
                value.write_binary(field.ty, out);
            } else {
                text.clear();
                field.write_text(value, cx, text)?;
                out.extend_from_slice(text.as_bytes());
            }
            let length = (out.len() - start) as u32;
            out[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
    }
    Ok(())
}

/// Returns the Type and Relation messages of a source. As in PostgreSQL, a partition that is
/// published as an ancestor is described after it.
pub(crate) fn descriptions(
    source: &Source,
    catalog: &dyn CatalogView,
) -> SqlResult<Vec<Description>> {
    let Source { table, relation, fields, .. } = source;
    let is_sent = |column: &&ColumnDescriptor| fields.iter().any(|field| field.id == column.id);
    let sent: Vec<_> = relation.columns.iter().filter(is_sent).collect();
    let mut all = vec![description(relation, &sent, catalog)?];
    if table.id != relation.id {
        let is_sent =
            |own: &&ColumnDescriptor| sent.iter().any(|column| column.is_counterpart(own));
        all.push(description(
            table,
            &Vec::from_iter(table.columns.iter().filter(is_sent)),
            catalog,
        )?);
    }
    Ok(all)
}

fn description(
    table: &TableDescriptor,
    columns: &[&ColumnDescriptor],
    catalog: &dyn CatalogView,
) -> SqlResult<Description> {
    let described = columns.iter().filter(|column| column.ty.oid() >= FIRST_DESCRIBED_TYPE);
    let types = described.map(|column| type_message(column.ty, catalog));
    let mut messages = types.collect::<SqlResult<Vec<_>>>()?;
    let mut out = BytesMut::new();
    let identity = table.identity();
    out.put_u8(b'R');
    out.put_u32(table.id.0);
    put_name(&mut out, &table.schema);
    put_name(&mut out, &table.name);
    out.put_u8(table.replica_identity.unwrap_or('d') as u8);
    out.put_u16(columns.len() as u16);
    for column in columns {
        out.put_u8(identity.has_column(column.id).into());
        put_name(&mut out, &column.name);
        out.put_u32(column.ty.oid());
        out.put_i32(column.ty.typmod());
    }
    messages.push(out.freeze());
    Ok(Description { relation: table.id.0, messages })
}

/// A domain is sent under its own OID, with the name of its base type.
fn type_message(ty: SqlType, catalog: &dyn CatalogView) -> SqlResult<Bytes> {
    let mut out = BytesMut::new();
    let base = ty.underlying();
    out.put_u8(b'Y');
    out.put_u32(ty.oid());
    put_name(&mut out, &schema_of(base, catalog)?.unwrap_or_default());
    put_name(&mut out, &base.typname());
    Ok(out.freeze())
}

/// Returns a type's schema, or `None` for `pg_catalog`.
pub(crate) fn schema_of(ty: SqlType, catalog: &dyn CatalogView) -> SqlResult<Option<String>> {
    let scalar = if let SqlType::Array(element) = ty.uncollated() { element.scalar() } else { ty };
    Ok(match (UserType::of(scalar), scalar.extension()) {
        (Some(user), _) => Some(user.schema()),
        (None, Some(extension)) => catalog.installed(extension)?.map(|found| found.schema.clone()),
        (None, None) => None,
    })
}

fn put_name(out: &mut BytesMut, name: &str) {
    out.put_slice(name.as_bytes());
    out.put_u8(0);
}
