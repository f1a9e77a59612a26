//! Composite types, including table row types.
//!
//! - R1. A value is a [`Record`] that carries its field names. Stored rows hold only the field
//!   values; the names come from the type.
//! - R2. Fields are only appended. Older values read the new fields as NULL.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicU32};

use bytes::{Buf, BufMut};

use super::definition::{Codec, Form, TypeDef};
use super::record::{self, DEPTH_MAX, Names, Record};
use super::user::{Identity, kept};
use super::wire::{invalid, read_sized, too_short, write_sized};
use super::{Datum, SqlType, TextFormat};
use crate::error::{SqlError, SqlResult, SqlState};

/// A composite type definition.
#[derive(Clone, Debug)]
pub struct CompositeType {
    /// The type's oids and name.
    pub identity: Identity,
    /// The fields, in order.
    pub fields: Cow<'static, [Field]>,
    /// The field names, shared with values of the type.
    pub names: Option<Names>,
}

/// A field of a composite type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// The field name.
    pub name: Cow<'static, str>,
    /// The field type.
    pub ty: SqlType,
}

/// The definition shared by all composite types, apart from oids and names.
pub(super) static COMPOSITE: TypeDef = TypeDef {
    category: 'C',
    align: 'd',
    functions: record::FUNCTIONS,
    ..TypeDef::base(SqlType::Record, 0, "", Form::Record, CODEC)
};

const CODEC: Codec = Codec {
    parse: |ty, text, format| parse(of(ty)?, text, format),
    write: |value, ty, format, out| match (value, ty) {
        (Datum::Record(values), SqlType::Composite(ty)) => {
            let types = ty.fields.iter().map(|field| field.ty);
            record::write(values, types, format, out);
        }
        (other, ty) => other.write_as_it_is(ty, format, out),
    },
    receive: |ty, bytes, depth| receive(of(ty)?, bytes, depth),
    send: |value, ty, out| match (value, ty) {
        (Datum::Record(values), SqlType::Composite(ty)) => {
            out.put_i32(ty.fields.len() as i32);
            for (field, value) in ty.fields.iter().zip(values.iter()) {
                out.put_u32(field.ty.oid());
                write_sized(value, field.ty, out);
            }
        }
        (other, ty) => other.send_as_it_is(ty, out),
    },
};

fn of(ty: SqlType) -> SqlResult<&'static CompositeType> {
    match ty {
        SqlType::Composite(ty) => Ok(ty),
        _ => Err(SqlError::internal("expected a composite type")),
    }
}

impl CompositeType {
    /// Interns the type for the life of the process.
    pub fn kept(self) -> SqlResult<&'static CompositeType> {
        let names: Names = self.fields.iter().map(|field| Arc::from(&*field.name)).collect();
        let ty = CompositeType { names: None, ..self };
        kept(format!("composite {ty:?}"), CompositeType { names: Some(names), ..ty })
    }

    /// Returns an anonymous row type for these columns, identified by a synthetic oid.
    pub fn of_columns(columns: &[(String, SqlType)]) -> SqlResult<&'static CompositeType> {
        /// Real objects never get oids in this range.
        static NEXT: AtomicU32 = AtomicU32::new(0xff00_0000);
        let oid =
            *kept(format!("columns {columns:?}"), NEXT.fetch_add(1, atomic::Ordering::Relaxed))?;
        let (schema, name) = (Cow::Borrowed("pg_catalog"), Cow::Borrowed("record"));
        let field = |(name, ty): &(String, SqlType)| Field { name: name.clone().into(), ty: *ty };
        let fields = columns.iter().map(field).collect();
        let identity = Identity { oid, array_oid: 0, schema, name };
        CompositeType { identity, fields, names: None }.kept()
    }

    /// Builds a value. Missing trailing fields are NULL.
    pub fn row(&self, mut values: Vec<Datum>) -> Datum {
        values.resize(self.fields.len(), Datum::Null);
        let mut row = Record::named(values, self.names.clone());
        let types = self.fields.iter().map(|field| field.ty);
        if types.clone().any(record::needs_type_for_output) {
            row = row.with_types(types);
        }
        Datum::Record(Arc::new(row))
    }

    /// Converts a stored value, or a value of another version of the type, to this version.
    pub(super) fn adopt(&self, values: &Record) -> Datum {
        let values = values.iter().zip(self.fields.iter());
        self.row(values.map(|(value, field)| field.ty.adopt(value.clone())).collect())
    }

    /// The order of two values: field by field, NULL last.
    pub(super) fn compare(&self, a: &[Datum], b: &[Datum]) -> Ordering {
        for ((a, b), field) in a.iter().zip(b).zip(self.fields.iter()) {
            let order = match (a.is_null(), b.is_null()) {
                (false, false) => field.ty.compare(a, b),
                (a, b) => a.cmp(&b),
            };
            if order.is_ne() {
                return order;
            }
        }
        a.len().cmp(&b.len())
    }
}

fn malformed(text: &str, detail: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        format!("malformed record literal: \"{text}\""),
    )
    .detail(detail)
}

/// Parses a record such as `(1,"a b",)`. Whitespace is significant only inside the parentheses.
fn parse(ty: &CompositeType, text: &str, format: &TextFormat) -> SqlResult<Datum> {
    let is_blank = |c: char| c.is_ascii_whitespace() || c == '\x0b';
    let Some(body) = text.trim_start_matches(is_blank).strip_prefix('(') else {
        return Err(malformed(text, "Missing left parenthesis."));
    };
    let mut chars = body.chars().peekable();
    let mut values = Vec::with_capacity(ty.fields.len());
    for (at, field) in ty.fields.iter().enumerate() {
        if at > 0 && chars.next_if_eq(&',').is_none() {
            return Err(malformed(text, "Too few columns."));
        }
        if matches!(chars.peek(), Some(',' | ')')) {
            values.push(Datum::Null);
            continue;
        }
        let (mut word, mut in_quotes) = (String::new(), false);
        let end = || malformed(text, "Unexpected end of input.");
        while in_quotes || !matches!(chars.peek(), Some(',' | ')')) {
            match chars.next().ok_or_else(end)? {
                '\\' => word.push(chars.next().ok_or_else(end)?),
                '"' if !in_quotes => in_quotes = true,
                // A doubled quote inside quotes is a literal quote.
                '"' if chars.next_if_eq(&'"').is_some() => word.push('"'),
                '"' => in_quotes = false,
                c => word.push(c),
            }
        }
        values.push(Datum::parse_text(field.ty, &word, format)?);
    }
    if chars.next_if_eq(&')').is_none() {
        return Err(malformed(text, "Too many columns."));
    }
    if chars.any(|c| !is_blank(c)) {
        return Err(malformed(text, "Junk after right parenthesis."));
    }
    Ok(ty.row(values))
}

fn receive(ty: &CompositeType, mut bytes: &[u8], depth: u8) -> SqlResult<Datum> {
    if depth == DEPTH_MAX {
        return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "record is nested too deeply"));
    }
    let count = bytes.try_get_i32().map_err(|_| too_short())?;
    if usize::try_from(count) != Ok(ty.fields.len()) {
        let text = format!("wrong number of columns: {count}, expected {}", ty.fields.len());
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
    }
    let mut values = Vec::with_capacity(ty.fields.len());
    for (at, field) in ty.fields.iter().enumerate() {
        let oid = bytes.try_get_u32().map_err(|_| too_short())?;
        if oid != field.ty.oid() {
            let text = format!(
                "binary data has type {oid} ({}) instead of expected {} ({}) in record column {}",
                SqlType::from_oid(oid).map_or("???".to_owned(), SqlType::name),
                field.ty.oid(),
                field.ty.name(),
                at + 1
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
        }
        values.push(read_sized(field.ty, &mut bytes, depth + 1)?);
    }
    if !bytes.is_empty() {
        return Err(invalid("incorrect binary data format"));
    }
    Ok(ty.row(values))
}
