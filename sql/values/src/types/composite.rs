//! Composite types, including table row types.
//!
//! - COMPOSITE-1. A value is a [`Record`] that carries its field names. Stored rows hold only the
//!   field values; the names come from the type.
//! - COMPOSITE-2. Fields are only appended. Older values read the new fields as NULL. Dropping a field
//!   moves the later ones, so no value passes between such versions ([`SqlType::check_field_positions`]).

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::{Buf, BufMut};

use super::definition::{Codec, Form, TypeDef};
use super::record::{self, MAX_DEPTH, Names, Record};
use super::user::Identity;
use super::wire::{invalid, read_sized, too_short, write_sized};
use super::{Datum, SqlType};
use crate::accounts::string_bytes;
use crate::error::{SqlError, SqlResult, SqlState};
use crate::loaded::{Definition, FIRST_ANONYMOUS_OID, Handle, Loaded, load};

/// Maximum fields, labels and checks of a type, counting those of the types in it. Descriptors and
/// many operations expand a type in full, and each level of nesting can multiply its size.
const MAX_PARTS: usize = 1_000_000;
/// An anonymous row type keeps the shapes of the anonymous rows in it up to this many parts.
const MAX_ANONYMOUS_PARTS: usize = 4_096;
/// It also keeps them only up to this depth.
const MAX_ANONYMOUS_DEPTH: usize = 32;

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

impl SqlType {
    /// Returns a field that has different positions in two versions of a row type, or of arrays or
    /// domains over it.
    pub fn moved_field(self, other: SqlType) -> Option<String> {
        let rows = |ty: SqlType| ty.element().unwrap_or(ty).underlying();
        let (SqlType::Composite(one), SqlType::Composite(other)) = (rows(self), rows(other)) else {
            return None;
        };
        if !SqlType::Composite(one).is_other_version_of(SqlType::Composite(other)) {
            return None;
        }
        let one = one.get();
        let other = other.get();
        let place = |name: &str| other.fields.iter().position(|field| field.name == name);
        let mut fields = one.fields.iter().enumerate();
        let moved = fields.find(|(at, field)| place(&field.name).is_some_and(|it| it != *at));
        moved.map(|(_, field)| field.name.to_string())
    }

    /// Fails if a value of this type would have a field in the wrong place as one of `other`.
    pub fn check_field_positions(self, other: SqlType) -> SqlResult<()> {
        self.moved_field(other).map_or(Ok(()), |field| Err(self.misplaces(&field)))
    }

    /// Returns the error for a conversion that would put `field` into another field.
    pub fn misplaces(self, field: &str) -> SqlError {
        let text =
            format!("cannot convert between the earlier and present columns of {}", self.name());
        SqlError::new(SqlState::CANNOT_COERCE, text)
            .detail(format!("A type or variable has column \"{field}\" at its earlier position."))
            .hint("Create the type again, or build the value with ROW.")
    }
}

/// The definition shared by all composite types, apart from oids and names.
pub(super) static COMPOSITE: TypeDef = TypeDef {
    category: 'C',
    align: 'd',
    functions: record::FUNCTIONS,
    ..TypeDef::base(SqlType::Record, 0, "", Form::Record, CODEC)
};

const CODEC: Codec = Codec {
    parse: |ty, text, format| {
        of(ty)?.parse_with(text, &|ty, word| Datum::parse_text(ty, word, format))
    },
    write: |value, ty, format, out| match (value, ty) {
        (Datum::Record(values), SqlType::Composite(ty)) => {
            let ty = ty.get();
            let types = ty.fields.iter().map(|field| field.ty);
            record::write(values, types, format, out);
        }
        (other, ty) => other.write_as_natural_type(ty, format, out),
    },
    receive: |ty, bytes, depth| receive(&*of(ty)?, bytes, depth),
    send: |value, ty, out| match (value, ty) {
        (Datum::Record(values), SqlType::Composite(ty)) => {
            let ty = ty.get();
            out.put_i32(ty.fields.len() as i32);
            for (field, value) in ty.fields.iter().zip(values.iter()) {
                out.put_u32(field.ty.oid());
                write_sized(value, field.ty, out);
            }
        }
        (other, ty) => other.send_as_natural_type(ty, out),
    },
};

fn of(ty: SqlType) -> SqlResult<Loaded<CompositeType>> {
    match ty {
        SqlType::Composite(ty) => Ok(ty.get()),
        _ => Err(SqlError::internal("expected a composite type")),
    }
}

fn is_anonymous(ty: SqlType) -> bool {
    matches!(ty, SqlType::Composite(ty) if ty.oid() >= FIRST_ANONYMOUS_OID)
}

/// True if the types have at most `parts` parts, with rows nested at most `depth` deep.
fn fits(types: impl Iterator<Item = SqlType>, mut parts: usize, depth: usize) -> bool {
    let mut pending: Vec<(SqlType, usize)> = types.map(|ty| (ty, depth)).collect();
    while let Some((ty, depth)) = pending.pop() {
        let count = match ty.uncollated() {
            SqlType::Composite(_) if depth == 0 => return false,
            SqlType::Composite(ty) => {
                pending.extend(ty.get().fields.iter().map(|field| (field.ty, depth - 1)));
                1
            }
            SqlType::Array(element) => {
                pending.push((element.scalar(), depth));
                0
            }
            SqlType::Domain(ty) => {
                pending.push((ty.get().over, depth));
                ty.get().checks.len()
            }
            SqlType::Range(ty) | SqlType::Multirange(ty) => {
                pending.push((ty.get().subtype, depth));
                1
            }
            SqlType::Enum(ty) => 1 + ty.get().labels.len(),
            _ => 1,
        };
        let Some(left) = parts.checked_sub(count) else { return false };
        parts = left;
    }
    true
}

/// Loads a type, and copies its fields only if it is new.
fn load_fields(
    identity: &Identity,
    fields: &[(&str, SqlType)],
) -> SqlResult<Handle<CompositeType>> {
    let versions: Vec<_> = fields.iter().map(|(name, ty)| (name, ty.version())).collect();
    load((identity, versions), || {
        if !fits(fields.iter().map(|(_, ty)| *ty), MAX_PARTS, usize::MAX) {
            let text = format!("a row type may have at most {MAX_PARTS} nested fields and labels");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let mut list = Vec::with_capacity(fields.len());
        let mut bytes = identity.heap_bytes();
        for &(name, ty) in fields {
            ty.hold();
            list.push(Field { name: Cow::Owned(name.to_owned()), ty });
            bytes += size_of::<Field>() + 32 + 2 * string_bytes(name);
        }
        let names: Names = fields.iter().map(|(name, _)| Arc::<str>::from(*name)).collect();
        let identity = identity.clone();
        Ok((CompositeType { identity, fields: Cow::Owned(list), names: Some(names) }, bytes))
    })
}

impl Definition for CompositeType {
    fn type_oid(&self) -> u32 {
        self.identity.oid
    }
}

impl Handle<CompositeType> {
    /// See [`CompositeType::row`].
    pub fn row(self, values: Vec<Datum>) -> Datum {
        self.get().row(values)
    }
}

impl CompositeType {
    /// Loads the type. Fails with 54000 at the size limit.
    pub fn kept(self) -> SqlResult<Handle<CompositeType>> {
        let fields: Vec<_> = self.fields.iter().map(|field| (&*field.name, field.ty)).collect();
        load_fields(&self.identity, &fields)
    }

    /// Returns an anonymous row type for these columns, identified by a synthetic oid. If the
    /// anonymous rows in it are large or deep, they become `record`. A loop that nests a row in
    /// itself therefore needs only a few types.
    pub fn of_columns(columns: &[(String, SqlType)]) -> SqlResult<Handle<CompositeType>> {
        let nested = columns.iter().map(|(_, ty)| *ty).filter(|ty| is_anonymous(*ty));
        let keeps_shapes = fits(nested, MAX_ANONYMOUS_PARTS, MAX_ANONYMOUS_DEPTH);
        let field =
            |ty: SqlType| if is_anonymous(ty) && !keeps_shapes { SqlType::Record } else { ty };
        let fields: Vec<_> = columns.iter().map(|(name, ty)| (&**name, field(*ty))).collect();
        // The same columns get the same OID whenever they are loaded (LOADED-1).
        let mut hasher = DefaultHasher::new();
        fields.hash(&mut hasher);
        let oid = FIRST_ANONYMOUS_OID | hasher.finish() as u32;
        let schema = Cow::Borrowed("pg_catalog");
        let name = Cow::Borrowed("record");
        load_fields(&Identity { oid, array_oid: 0, schema, name }, &fields)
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

    /// Parses a record such as `(1,"a b",)`, and each field with `input`.
    pub fn parse_with(&self, text: &str, input: FieldInput<'_>) -> SqlResult<Datum> {
        parse(self, text, input)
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

/// Reads the text of a field of a type.
type FieldInput<'f> = &'f dyn Fn(SqlType, &str) -> SqlResult<Datum>;

/// Whitespace is significant only inside the parentheses.
fn parse(ty: &CompositeType, text: &str, input: FieldInput<'_>) -> SqlResult<Datum> {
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
        let mut word = String::new();
        let mut in_quotes = false;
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
        values.push(input(field.ty, &word)?);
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
    if depth == MAX_DEPTH {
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
