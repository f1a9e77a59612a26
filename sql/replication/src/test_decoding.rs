//! The lines of `test_decoding`.

use std::fmt::Write;

use bytes::{BufMut, BytesMut};
use sql_catalog::CatalogView;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog_store::store::commit_mark::Truncation;
use sql_rows::notes::MessageNote;
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, TextFormat};

use crate::options::TestDecoding;
use crate::pgoutput::schema_of;
use crate::source::{Buffers, Context, Identity, RowChange, Source};

pub(crate) fn begin(options: &TestDecoding, xid: u32, out: &mut BytesMut) {
    keyword("BEGIN", options, xid, out);
}

/// `time` is in microseconds since 2000.
pub(crate) fn commit(
    options: &TestDecoding,
    (time, format): (i64, &TextFormat),
    xid: u32,
    out: &mut BytesMut,
) {
    keyword("COMMIT", options, xid, out);
    if options.shows_time {
        // The session's zone applies, but not its date style.
        let format = format.clone().with_style(TextFormat::UTC.style);
        let time = Datum::TimestampTz(time).to_text(SqlType::TimestampTz(None), &format);
        let _ = write!(out, " (at {time})");
    }
}

fn keyword(word: &str, options: &TestDecoding, xid: u32, out: &mut BytesMut) {
    out.put_slice(word.as_bytes());
    if options.shows_xids {
        let _ = write!(out, " {xid}");
    }
}

fn qualified(table: &TableDescriptor) -> String {
    format!("{}.{}", quoted_identifier(&table.schema), quoted_identifier(&table.name))
}

pub(crate) fn truncate(tables: &[&TableDescriptor], truncation: Truncation, out: &mut BytesMut) {
    let names: Vec<_> = tables.iter().map(|table| qualified(table)).collect();
    let flags = match (truncation.restart_identity, truncation.cascade) {
        (false, false) => "(no-flags)",
        (true, false) => "restart_seqs",
        (false, true) => "cascade",
        (true, true) => "restart_seqs cascade",
    };
    let _ = write!(out, "table {}: TRUNCATE: {flags}", names.join(", "));
}

pub(crate) fn message(message: &MessageNote, out: &mut BytesMut) {
    let MessageNote { is_transactional, prefix, content } = message;
    let flag = u8::from(*is_transactional);
    let size = content.len();
    let _ = write!(out, "message: transactional: {flag} prefix: {prefix}, sz: {size} content:");
    out.put_slice(content);
}

/// Returns the text before each field's value, followed by the text that begins a change.
pub(crate) fn labels(source: &Source, catalog: &dyn CatalogView) -> SqlResult<Vec<String>> {
    let mut labels = Vec::new();
    for column in source.table.columns.iter().filter(|column| !column.hidden) {
        let schema = schema_of(column.ty, catalog)?.filter(|schema| schema != "public");
        let schema = schema.map(|name| quoted_identifier(&name) + ".").unwrap_or_default();
        let name = quoted_identifier(&column.name);
        let ty = column.ty.with_typmod(-1).name();
        labels.push(format!(" {name}[{schema}{ty}]:"));
    }
    labels.push(format!("table {}: ", qualified(&source.table)));
    Ok(labels)
}

/// Writes a change to `buffers.message`.
pub(crate) fn change(
    source: &Source,
    change: RowChange<'_>,
    cx: &Context<'_>,
    buffers: &mut Buffers,
) -> SqlResult<()> {
    let (word, old, new) = match change {
        RowChange::Insert(new) => ("INSERT:", None, Some(new)),
        RowChange::Update(old, new) if source.sends_old(old, new) => {
            ("UPDATE: old-key:", Some(old), Some(new))
        }
        RowChange::Update(_, new) => ("UPDATE:", None, Some(new)),
        RowChange::Delete(_) if source.identity == Identity::Nothing => {
            ("DELETE: (no-tuple-data)", None, None)
        }
        RowChange::Delete(old) => ("DELETE:", Some(old), None),
    };
    buffers.message.put_slice(source.labels[source.fields.len()].as_bytes());
    buffers.message.put_slice(word.as_bytes());
    if let Some(old) = old {
        tuple(source, old, true, cx, buffers)?;
    }
    if old.is_some() && new.is_some() {
        buffers.message.put_slice(b" new-tuple:");
    }
    new.map_or(Ok(()), |new| tuple(source, new, false, cx, buffers))
}

fn tuple(
    source: &Source,
    row: &[Datum],
    is_old: bool,
    cx: &Context<'_>,
    Buffers { message: out, text }: &mut Buffers,
) -> SqlResult<()> {
    for (field, label) in source.fields.iter().zip(&source.labels) {
        if is_old && (!field.is_key || row[field.at].is_null()) {
            continue;
        }
        out.put_slice(label.as_bytes());
        let value = &row[field.at];
        if value.is_null() {
            out.put_slice(b"null");
            continue;
        }
        text.clear();
        field.write_text(value, cx, text)?;
        // A domain over one of these types is quoted.
        match field.ty {
            SqlType::Int2
            | SqlType::Int4
            | SqlType::Int8
            | SqlType::Oid
            | SqlType::Float4
            | SqlType::Float8
            | SqlType::Numeric(_) => out.put_slice(text.as_bytes()),
            SqlType::Bool => out.put_slice(if text == "t" { b"true" } else { b"false" }),
            ty => {
                let is_bits = matches!(ty, SqlType::Bit(_) | SqlType::Varbit(_));
                out.put_slice(if is_bits { b"B" } else { b"" });
                out.put_u8(b'\'');
                for piece in text.split_inclusive('\'') {
                    out.put_slice(piece.as_bytes());
                    out.put_slice(if piece.ends_with('\'') { b"'" } else { b"" });
                }
                out.put_u8(b'\'');
            }
        }
    }
    Ok(())
}
