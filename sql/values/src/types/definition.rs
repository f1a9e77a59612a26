//! Type definitions. A [`TypeDef`] is the single source of a type's properties.
//!
//! - DEFINITION-1. A type needs a `TypeDef` in its file and one line in the list in [`super`]. Its
//!   array type is derived from that.
//! - DEFINITION-2. A [`Form`] is a value representation, which types may share. Column, key and row
//!   encodings depend only on forms, so a new type with an existing form does not change them.
//! - DEFINITION-3. A type that is unordered, or has an order-preserving byte encoding, uses
//!   [`Form::Packed`] and needs no new form.

use bytes::BytesMut;

use super::{Datum, SqlType, TextFormat};
use crate::error::SqlResult;

/// A type's representation: its [`Datum`] variant and how that is ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is the variant of the same name")]
pub enum Form {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Numeric,
    Text,
    /// [`Datum::Text`], ignoring trailing spaces.
    Padded,
    Bytea,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
    Uuid,
    Oid,
    Packed,
    Enum,
    /// [`Datum::Packed`] with a custom order.
    Jsonb,
    Array,
    Record,
    Range,
    /// [`Datum::Array`] of ranges.
    Multirange,
}

/// A type's default collation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Collation {
    /// The type is not collatable.
    None,
    /// The database collation.
    Default,
    /// Always "C".
    C,
}

/// The size attributes that `information_schema` reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// No size attributes.
    None,
    /// A number's precision, radix and scale.
    Number {
        /// Maximum number of digits, if bounded.
        precision: Option<i32>,
        /// Two or ten.
        radix: i32,
        /// Digits after the point, if that is fixed.
        scale: Option<i32>,
    },
    /// A string, with its maximum length in characters, if any.
    Characters(Option<u32>),
    /// A time, with its number of fractional-second digits.
    Seconds(u8),
}

/// Text and binary I/O functions. Binary formats are big-endian and have no length prefix.
#[derive(Clone, Copy)]
pub struct Codec {
    /// Reads text, as the type's input function does, without applying the modifier.
    pub parse: fn(SqlType, &str, &TextFormat) -> SqlResult<Datum>,
    /// Appends the text of a value that is not NULL.
    pub write: fn(&Datum, SqlType, &TextFormat, &mut String),
    /// Reads the binary format. The last argument is the current record nesting depth.
    pub receive: fn(SqlType, &[u8], u8) -> SqlResult<Datum>,
    /// Appends a value that is not NULL in binary format.
    pub send: fn(&Datum, SqlType, &mut BytesMut),
}

/// Applies a type's modifier or fixed limits to a value. An explicit cast (`true`) truncates
/// strings; otherwise truncating anything but spaces is an error.
pub type Fit = fn(Datum, SqlType, bool) -> SqlResult<Datum>;

/// A function of `pg_proc`, by oid and name.
pub type Named = (u32, &'static str);

/// Conversions for a type modifier, such as a length or precision.
pub struct Modifier {
    /// Returns `atttypmod`, or -1 if there is no modifier.
    pub typmod: fn(SqlType) -> i32,
    /// Builds the type from `atttypmod`. An invalid value yields no modifier.
    pub with_typmod: fn(i32) -> SqlType,
    /// Returns the display name, including the modifier.
    pub name: fn(SqlType) -> String,
    /// Returns the form stored in descriptors: a length or precision, and a scale.
    pub stored: fn(SqlType) -> (u32, i32),
    /// Builds the type from the form stored in descriptors.
    pub of_stored: fn(u32, i32) -> Option<SqlType>,
    /// `typmodin` and `typmodout`.
    pub functions: [Named; 2],
}

/// A comparison function's oid and name, and its operator's oid.
pub type Comparison = (u32, &'static str, u32);

/// The functions and operators that compare a type with itself by the plain order of its values.
pub struct Comparisons {
    /// `<`
    pub less: Comparison,
    /// `<=`
    pub less_equal: Comparison,
    /// `=`
    pub equal: Comparison,
    /// `>=`
    pub greater_equal: Comparison,
    /// `>`
    pub greater: Comparison,
    /// `<>`
    pub not_equal: Comparison,
    /// The three-way comparison function, which returns -1, 0 or 1.
    pub order: Named,
}

/// A type's `pg_type` row, I/O functions and representation.
pub struct TypeDef {
    /// The type without modifier.
    pub ty: SqlType,
    /// The oid in `pg_type`.
    pub oid: u32,
    /// The oid of its array type; zero if there is none.
    pub array_oid: u32,
    /// `typname`.
    pub typname: &'static str,
    /// The name in SQL, as `format_type` gives it.
    pub name: &'static str,
    /// Other SQL names. They take precedence over another type's `typname`.
    pub aliases: &'static [&'static str],
    /// `typlen`: bytes, -1 for a varying length, -2 for a C string.
    pub len: i16,
    /// `typalign`.
    pub align: char,
    /// `typcategory`, used in operator resolution.
    pub category: char,
    /// `typispreferred`: wins within its category.
    pub preferred: bool,
    /// True for a pseudo-type, which cannot be a column type.
    pub pseudo: bool,
    /// The default collation.
    pub collation: Collation,
    /// Input, output, receive and send; the input takes a modifier if the type has one.
    pub functions: [Named; 4],
    /// The value representation.
    pub form: Form,
    /// Text and binary I/O.
    pub codec: Codec,
    /// Modifier conversions, if the type takes a modifier.
    pub modifier: Option<&'static Modifier>,
    /// Applies the modifier or limits, if the type has any.
    pub fit: Option<Fit>,
    /// Returns the size attributes for `information_schema`.
    pub measure: fn(SqlType) -> Measure,
    /// Values have an order: they can be sorted, grouped and indexed.
    pub ordered: bool,
    /// Comparison functions and operators to generate. Types with kernels or cross-type comparisons
    /// list theirs explicitly instead.
    pub comparisons: Option<&'static Comparisons>,
    /// Sample values in output format and ascending order, for tests that cover every type.
    pub examples: &'static [&'static str],
}

impl TypeDef {
    /// Returns a definition with default properties, for use with struct update syntax.
    pub(super) const fn base(
        ty: SqlType,
        oid: u32,
        typname: &'static str,
        form: Form,
        codec: Codec,
    ) -> TypeDef {
        TypeDef {
            ty,
            oid,
            array_oid: 0,
            typname,
            name: typname,
            aliases: &[],
            len: -1,
            align: 'i',
            category: 'U',
            preferred: false,
            pseudo: false,
            collation: Collation::None,
            functions: [(0, ""); 4],
            form,
            codec,
            modifier: None,
            fit: None,
            measure: |_| Measure::None,
            ordered: true,
            comparisons: None,
            examples: &[],
        }
    }
}
