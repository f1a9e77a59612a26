//! `record`: anonymous rows. A field's type follows from its value, unless the record declares it.

use std::ops::Deref;
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};

use super::array::write_quoted;
use super::definition::{Codec, Form, Named, TypeDef};
use super::pattern::{of_fields, own_pattern};
use super::size::{BYTES_CAP, datum_bytes};
use super::wire::{invalid, read_sized, too_short, write_sized};
use super::{Datum, SqlType, TextFormat, UserType};
use crate::error::{SqlError, SqlResult, SqlState};

/// Names of fields.
pub type Names = Arc<[Arc<str>]>;

/// A row as a value.
#[derive(Clone, Debug)]
pub struct Record {
    values: Box<[Datum]>,
    names: Option<Names>,
    declared: Box<[(usize, u32)]>,
    pattern: Option<Box<Datum>>,
    /// Records share their parts, so a small one can stand for an exponentially large value. Its
    /// size and depth are therefore computed once, from those of its fields.
    bytes: usize,
    depth: usize,
}

impl PartialEq for Record {
    fn eq(&self, other: &Record) -> bool {
        self.values == other.values && self.names == other.names
    }
}

impl Record {
    /// Creates a record with optional field names.
    pub fn named(values: Vec<Datum>, names: Option<Names>) -> Record {
        let bytes = values.iter().fold(0, |sum, value| BYTES_CAP.min(sum + datum_bytes(value)));
        let depth = 1 + values.iter().map(Datum::record_depth).max().unwrap_or(0);
        let values = values.into();
        let declared = Box::default();
        Record { values, names, declared, pattern: None, bytes, depth }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn depth(&self) -> usize {
        self.depth
    }

    /// Declares the built-in types that values do not show, such as `varchar` or that of a NULL.
    /// Drivers choose a decoder by the OID that the binary form gives each field. The types also
    /// determine how the record's strings compare.
    pub fn with_types(mut self, types: impl Iterator<Item = SqlType> + Clone) -> Record {
        if types.clone().any(|ty| !own_pattern(ty).is_null()) {
            self = self.with_pattern(of_fields(types.clone().map(own_pattern)));
        }
        let differing = types.zip(self.iter()).enumerate().filter_map(|(at, (ty, value))| {
            let ty = ty.base();
            let is_hidden = ty != SqlType::Unknown && ty != value.natural_type();
            (is_hidden && UserType::of(ty.element().unwrap_or(ty)).is_none())
                .then(|| (at, ty.oid()))
        });
        let declared = differing.collect();
        self.with_declared(declared)
    }

    /// Restores the result of [`Record::declared`].
    pub fn with_declared(self, declared: Box<[(usize, u32)]>) -> Record {
        Record { declared, ..self }
    }

    /// The position and type OID of each field whose value does not show its type, in order.
    pub fn declared(&self) -> &[(usize, u32)] {
        &self.declared
    }

    /// Returns a field's declared type, if its text form depends on that.
    pub fn output_type(&self, at: usize) -> Option<SqlType> {
        let found = self.declared.binary_search_by_key(&at, |(field, _)| *field).ok()?;
        SqlType::from_oid(self.declared[found].1).filter(|ty| needs_type_for_output(*ty))
    }

    /// Restores the result of [`Record::pattern`].
    pub fn with_pattern(self, pattern: Datum) -> Record {
        Record { pattern: Some(Box::new(pattern)), ..self }
    }

    /// The [comparison pattern](super::pattern), if a field does not compare bytewise.
    pub fn pattern(&self) -> Option<&Datum> {
        self.pattern.as_deref()
    }

    /// The names of its fields, if they are known.
    pub fn names(&self) -> Option<&Names> {
        self.names.as_ref()
    }

    /// Returns a field's name, defaulting to `f1`, `f2` and so on.
    pub fn name(&self, at: usize) -> Arc<str> {
        let named = self.names.as_ref().and_then(|names| names.get(at)).cloned();
        named.unwrap_or_else(|| format!("f{}", at + 1).into())
    }
}

/// True for the types whose values look like plain OIDs or arrays, but print differently.
pub(super) fn needs_type_for_output(ty: SqlType) -> bool {
    ty != SqlType::Oid && matches!(ty.form(), Form::Oid | Form::Multirange)
        || ty.element().is_some_and(needs_type_for_output)
}

impl Deref for Record {
    type Target = [Datum];

    fn deref(&self) -> &[Datum] {
        &self.values
    }
}

impl Datum {
    /// Creates a record with unnamed fields.
    pub fn record(values: Vec<Datum>) -> Datum {
        Datum::Record(Arc::new(Record::named(values, None)))
    }
}

/// Maximum record nesting depth in binary input.
pub(super) const MAX_DEPTH: u8 = 8;

/// The I/O functions shared by all row types.
pub(super) const FUNCTIONS: [Named; 4] =
    [(2290, "record_in"), (2291, "record_out"), (2402, "record_recv"), (2403, "record_send")];

pub(super) static RECORD: TypeDef = TypeDef {
    array_oid: 2287,
    category: 'P',
    pseudo: true,
    functions: FUNCTIONS,
    ..TypeDef::base(SqlType::Record, 2249, "record", Form::Record, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, _, _| {
        Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "input of anonymous composite types is not implemented",
        ))
    },
    write: |value, ty, format, out| match value {
        Datum::Record(values) => {
            let ty =
                |at: usize| values.output_type(at).unwrap_or_else(|| values[at].natural_type());
            write(values, (0..values.len()).map(ty), format, out);
        }
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |_, bytes, depth| receive(bytes, depth).map(Datum::record),
    send,
};

/// Appends a row: `(1,"a b",)`.
pub(super) fn write(
    values: &[Datum],
    types: impl Iterator<Item = SqlType>,
    format: &TextFormat,
    out: &mut String,
) {
    out.push('(');
    for (at, (value, ty)) in values.iter().zip(types).enumerate() {
        if at > 0 {
            out.push(',');
        }
        if value.is_null() {
            continue;
        }
        let text = value.to_text(ty, format);
        let special = |c: char| c.is_ascii_whitespace() || c == '\x0b' || "()\",\\".contains(c);
        if text.is_empty() || text.contains(special) {
            write_quoted(&text, false, out);
        } else {
            out.push_str(&text);
        }
    }
    out.push(')');
}

fn send(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    let Datum::Record(values) = value else { return value.send_as_natural_type(ty, out) };
    out.put_i32(values.len() as i32);
    let mut declared = values.declared.iter().peekable();
    for (at, value) in values.iter().enumerate() {
        let oid = declared.next_if(|(field, _)| *field == at).map(|(_, oid)| *oid);
        let ty = oid.and_then(SqlType::from_oid).unwrap_or_else(|| value.natural_type());
        out.put_u32(ty.oid());
        write_sized(value, ty, out);
    }
}

fn receive(mut bytes: &[u8], depth: u8) -> SqlResult<Vec<Datum>> {
    if depth == MAX_DEPTH {
        return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "record is nested too deeply"));
    }
    let count = bytes.try_get_i32().map_err(|_| too_short())?;
    let count = usize::try_from(count).map_err(|_| invalid("wrong number of columns"))?;
    if count > bytes.len() / 8 {
        return Err(too_short());
    }
    let mut values = Vec::with_capacity(count);
    for _ in 0..count {
        let oid = bytes.try_get_u32().map_err(|_| too_short())?;
        let ty = SqlType::from_oid(oid)
            .ok_or_else(|| invalid(format!("unknown type with oid {oid} in a record")))?;
        values.push(read_sized(ty, &mut bytes, depth + 1)?);
    }
    if bytes.is_empty() { Ok(values) } else { Err(invalid("incorrect binary data format")) }
}
