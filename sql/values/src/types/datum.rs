//! Value representations. A new one needs changes here, in [`super::compare`], and in the row and
//! key encodings of `sql-exec`. Most types share a representation or use [`Datum::Packed`].

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{Array, EnumValue, Numeric, Range, Record, SqlType, TextFormat, TypeId};
use crate::error::SqlResult;

/// An SQL value. A datum identifies only its representation; the type comes from context.
#[derive(Clone, Debug)]
pub enum Datum {
    /// NULL of any type.
    Null,
    /// `boolean`.
    Bool(bool),
    /// `smallint`.
    Int2(i16),
    /// `integer`.
    Int4(i32),
    /// `bigint`.
    Int8(i64),
    /// `real`.
    Float4(f32),
    /// `double precision`.
    Float8(f64),
    /// `numeric`.
    Numeric(Numeric),
    /// `text`, `varchar`, `character(n)` (padded), `name`, `"char"`, `unknown`.
    Text(Arc<str>),
    /// `bytea`.
    Bytea(Bytes),
    /// Days since 2000-01-01; the extremes are minus and plus infinity.
    Date(i32),
    /// Microseconds since midnight, 0 to 86,400,000,000.
    Time(i64),
    /// Microseconds since 2000-01-01 00:00 local; the extremes are minus and plus infinity.
    Timestamp(i64),
    /// Microseconds since 2000-01-01 00:00 UTC; the extremes are minus and plus infinity.
    TimestampTz(i64),
    /// Months, days and microseconds, which are kept apart.
    Interval {
        /// Months.
        months: i32,
        /// Days.
        days: i32,
        /// Microseconds.
        micros: i64,
    },
    /// 16 bytes.
    Uuid([u8; 16]),
    /// `oid` and the `reg` types.
    Oid(u32),
    /// A value of a type without its own variant. The bytes sort in value order, except for
    /// `jsonb`.
    Packed(TypeId, Arc<[u8]>),
    /// A value of an enum.
    Enum(EnumValue),
    /// An array (also `int2vector` and `oidvector`).
    Array(Array),
    /// An anonymous row.
    Record(Arc<Record>),
    /// A range.
    Range(Arc<Range>),
}

/// Identity, which lets one value stand for the other. It tells 1.0 from 1.00 and -0 from 0, unlike
/// [`Datum::compare`].
impl PartialEq for Datum {
    #[inline]
    fn eq(&self, other: &Datum) -> bool {
        match self {
            Datum::Null => other.is_null(),
            Datum::Bool(a) => matches!(other, Datum::Bool(b) if a == b),
            Datum::Int2(a) => matches!(other, Datum::Int2(b) if a == b),
            Datum::Int4(a) => matches!(other, Datum::Int4(b) if a == b),
            Datum::Int8(a) => matches!(other, Datum::Int8(b) if a == b),
            Datum::Float4(a) => matches!(other, Datum::Float4(b) if a.to_bits() == b.to_bits()),
            Datum::Float8(a) => matches!(other, Datum::Float8(b) if a.to_bits() == b.to_bits()),
            Datum::Numeric(a) => matches!(other, Datum::Numeric(b) if a == b),
            Datum::Text(a) => matches!(other, Datum::Text(b) if a == b),
            Datum::Bytea(a) => matches!(other, Datum::Bytea(b) if a == b),
            Datum::Date(a) => matches!(other, Datum::Date(b) if a == b),
            Datum::Time(a) => matches!(other, Datum::Time(b) if a == b),
            Datum::Timestamp(a) => matches!(other, Datum::Timestamp(b) if a == b),
            Datum::TimestampTz(a) => matches!(other, Datum::TimestampTz(b) if a == b),
            Datum::Uuid(a) => matches!(other, Datum::Uuid(b) if a == b),
            Datum::Oid(a) => matches!(other, Datum::Oid(b) if a == b),
            Datum::Enum(a) => matches!(other, Datum::Enum(b) if a == b),
            Datum::Array(a) => matches!(other, Datum::Array(b) if a == b),
            Datum::Record(a) => matches!(other, Datum::Record(b) if a == b),
            Datum::Range(a) => matches!(other, Datum::Range(b) if a == b),
            Datum::Packed(ty, a) => matches!(other, Datum::Packed(of, b) if ty == of && a == b),
            Datum::Interval { months, days, micros } => {
                matches!(other, Datum::Interval { months: m, days: d, micros: us }
                    if (months, days, micros) == (m, d, us))
            }
        }
    }
}

impl Datum {
    /// A text value.
    pub fn text(text: impl Into<Arc<str>>) -> Self {
        Datum::Text(text.into())
    }

    /// True iff it is NULL.
    pub fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }

    /// Returns the default type of this representation. Used for record fields, which carry no
    /// types.
    pub fn natural_type(&self) -> SqlType {
        match self {
            Datum::Null => SqlType::Unknown,
            Datum::Bool(_) => SqlType::Bool,
            Datum::Int2(_) => SqlType::Int2,
            Datum::Int4(_) => SqlType::Int4,
            Datum::Int8(_) => SqlType::Int8,
            Datum::Float4(_) => SqlType::Float4,
            Datum::Float8(_) => SqlType::Float8,
            Datum::Numeric(_) => SqlType::Numeric(None),
            Datum::Text(_) => SqlType::Text,
            Datum::Bytea(_) => SqlType::Bytea,
            Datum::Date(_) => SqlType::Date,
            Datum::Time(_) => SqlType::Time(None),
            Datum::Timestamp(_) => SqlType::Timestamp(None),
            Datum::TimestampTz(_) => SqlType::TimestampTz(None),
            Datum::Interval { .. } => SqlType::Interval(None),
            Datum::Uuid(_) => SqlType::Uuid,
            Datum::Oid(_) => SqlType::Oid,
            Datum::Packed(ty, _) => ty.def().ty,
            Datum::Enum(value) => SqlType::Enum(value.ty()),
            Datum::Array(values) => values
                .iter()
                .find(|value| !value.is_null())
                .and_then(|value| value.natural_type().array())
                .unwrap_or(TypeId::Text.array()),
            Datum::Record(_) => SqlType::Record,
            Datum::Range(range) => range.ty.def().ty,
        }
    }

    /// Parses text like PostgreSQL's input functions. The modifier is applied as in an assignment,
    /// so an overlong string is an error.
    pub fn parse_text(ty: SqlType, text: &str, format: &TextFormat) -> SqlResult<Datum> {
        let ty = ty.underlying();
        (ty.def().codec.parse)(ty, text, format)?.apply_modifier(ty, false)
    }

    /// Formats the value as text. NULL yields an empty string, so the caller must check for it.
    pub fn to_text(&self, ty: SqlType, format: &TextFormat) -> String {
        let mut out = String::new();
        self.write_text(ty, format, &mut out);
        out
    }

    /// Appends the value as text.
    pub fn write_text(&self, ty: SqlType, format: &TextFormat, out: &mut String) {
        if !self.is_null() {
            let ty = ty.underlying();
            (ty.def().codec.write)(self, ty, format, out);
        }
    }

    /// Appends a value that does not match its declared type (such as an integer used as an oid),
    /// using its natural type.
    pub(super) fn write_as_natural_type(
        &self,
        declared: SqlType,
        format: &TextFormat,
        out: &mut String,
    ) {
        let ty = self.natural_type();
        if ty.def().oid != declared.def().oid {
            self.write_text(ty, format, out);
        }
    }

    /// Reads a value of a type in binary format, and applies the type's modifier.
    pub fn from_binary(ty: SqlType, bytes: &[u8]) -> SqlResult<Datum> {
        let ty = ty.underlying();
        (ty.def().codec.receive)(ty, bytes, 0)?.apply_modifier(ty, false)
    }

    /// Encodes the value in binary format. NULL yields no bytes, so the caller must check for it.
    pub fn to_binary(&self, ty: SqlType) -> Bytes {
        let mut out = BytesMut::new();
        self.write_binary(ty, &mut out);
        out.freeze()
    }

    /// Appends the value in binary format.
    pub fn write_binary(&self, ty: SqlType, out: &mut BytesMut) {
        if !self.is_null() {
            let ty = ty.underlying();
            (ty.def().codec.send)(self, ty, out);
        }
    }

    /// The binary counterpart of [`Datum::write_as_natural_type`].
    pub(super) fn send_as_natural_type(&self, declared: SqlType, out: &mut BytesMut) {
        let ty = self.natural_type();
        if ty.def().oid != declared.def().oid {
            self.write_binary(ty, out);
        }
    }

    /// Applies the type's modifier. An explicit cast truncates strings; otherwise truncating
    /// anything but spaces is an error.
    pub fn apply_modifier(self, ty: SqlType, explicit: bool) -> SqlResult<Datum> {
        let ty = ty.underlying();
        match ty.def().fit {
            None => Ok(self),
            Some(fit) => fit(self, ty, explicit),
        }
    }
}
