//! Enum types: labels ordered by declaration.
//!
//! - ENUMERATION-1. Rows and keys store a value's sort key (`place`), whose byte order is the label
//!   order. A label inserted between two others gets a key between theirs, so adding or renaming a
//!   label rewrites no rows.
//! - ENUMERATION-2. A type carries its labels. It refers to a definition in memory
//!   ([`EnumType::kept`]), which each of its values also owns.
//! - ENUMERATION-3. Types are equal if their oids are, because several versions coexist while
//!   labels are added.
//! - ENUMERATION-4. A new label waits for no statement, so one may meet a value that its version of
//!   the type lacks. Decoding then fails with 40001 ([`SqlType::adopt_stored`]), and a retry has
//!   the label. The same holds for a new attribute of a composite type.

use std::borrow::Cow;

use bytes::BufMut;

use super::definition::{Codec, Form, TypeDef};
use super::{Bound, Datum, Range, SqlType, TypeId, UserType, wire};
use crate::accounts::string_bytes;
use crate::error::{SqlError, SqlResult, SqlState};
use crate::loaded::{Definition, Handle, Loaded, load};

/// The row types of tables and queries have OIDs from here on. Their changes wait for statements.
const FIRST_ROW_TYPE_OID: u32 = 1 << 30;
/// The smallest sort key digit. No key ends in it, so there is always room before a key.
const FIRST_DIGIT: u16 = 2;
const DIGITS: u32 = 254;

/// A label of an enum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Label {
    /// Its oid in `pg_enum`.
    pub oid: u32,
    /// The sort key.
    pub place: Cow<'static, [u8]>,
    /// The label text.
    pub text: Cow<'static, str>,
}

/// An enum definition.
#[derive(Clone, Debug)]
pub struct EnumType {
    /// The oid in `pg_type`.
    pub oid: u32,
    /// The oid of the array type.
    pub array_oid: u32,
    /// The schema name.
    pub schema: Cow<'static, str>,
    /// The type name.
    pub name: Cow<'static, str>,
    /// The labels, in order.
    pub labels: Cow<'static, [Label]>,
}

impl Definition for EnumType {
    fn type_oid(&self) -> u32 {
        self.oid
    }

    fn pseudo() -> Option<EnumType> {
        Some(EnumType {
            oid: 3500,
            array_oid: 0,
            schema: Cow::Borrowed("pg_catalog"),
            name: Cow::Borrowed("anyenum"),
            labels: Cow::Borrowed(&[]),
        })
    }
}

pub(super) static ENUM: TypeDef = TypeDef {
    len: 4,
    category: 'E',
    pseudo: true,
    functions: [(3506, "enum_in"), (3507, "enum_out"), (3532, "enum_recv"), (3533, "enum_send")],
    ..TypeDef::base(SqlType::Enum(Handle::pseudo(3500)), 3500, "anyenum", Form::Enum, CODEC)
};

const CODEC: Codec = Codec {
    parse: |ty, text, _| of_label(ty, text),
    write: |value, ty, format, out| match value {
        Datum::Enum(value) => out.push_str(value.label()),
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |ty, bytes, _| of_label(ty, wire::checked_text(bytes)?),
    send: |value, ty, out| match value {
        Datum::Enum(value) => out.put_slice(value.label().as_bytes()),
        other => other.send_as_natural_type(ty, out),
    },
};

impl EnumType {
    /// Loads the type (ENUMERATION-2). Fails with 54000 at the size limit.
    pub fn kept(self) -> SqlResult<Handle<EnumType>> {
        let EnumType { oid, array_oid, schema, name, labels } = &self;
        load((oid, array_oid, schema, name, labels), || {
            let of_label = |label: &Label| {
                size_of::<Label>() + 16 + label.place.len() + string_bytes(&label.text)
            };
            let texts = string_bytes(schema) + string_bytes(name);
            Ok((self.clone(), texts + labels.iter().map(of_label).sum::<usize>()))
        })
    }
}

impl Handle<EnumType> {
    /// The value of a label.
    pub fn value(self, text: &str) -> Option<EnumValue> {
        let ty = self.get();
        let at = ty.labels.iter().position(|label| label.text == text)?;
        Some(EnumValue { ty, at })
    }

    /// All values, in order.
    pub fn values(self) -> impl Iterator<Item = EnumValue> {
        let ty = self.get();
        let count = ty.labels.len();
        (0..count).map(move |at| EnumValue { ty: ty.clone(), at })
    }
}

/// A value of an enum.
#[derive(Clone, Debug)]
pub struct EnumValue {
    ty: Loaded<EnumType>,
    at: usize,
}

impl EnumValue {
    /// Returns the enum type.
    pub fn ty(&self) -> Handle<EnumType> {
        self.ty.handle()
    }

    /// Returns the label text.
    pub fn label(&self) -> &str {
        self.ty.labels.get(self.at).map_or("", |label| &label.text)
    }

    /// The label's oid.
    pub fn oid(&self) -> u32 {
        self.ty.labels.get(self.at).map_or(0, |label| label.oid)
    }

    /// Returns the sort key that rows store (ENUMERATION-1).
    pub fn place(&self) -> &[u8] {
        self.ty.labels.get(self.at).map_or(&[], |label| &label.place)
    }
}

impl PartialEq for EnumValue {
    fn eq(&self, other: &Self) -> bool {
        self.place() == other.place()
    }
}

fn of_label(ty: SqlType, text: &str) -> SqlResult<Datum> {
    let SqlType::Enum(ty) = ty else { return Err(SqlError::internal("expected an enum type")) };
    ty.value(text).map(Datum::Enum).ok_or_else(|| {
        SqlError::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("invalid input value for enum {}: \"{text}\"", ty.get().name),
        )
    })
}

impl SqlType {
    /// Converts a stored value to this type, for example an enum sort key (ENUMERATION-1) to a
    /// labelled value.
    pub fn adopt(self, value: Datum) -> Datum {
        match (self, value) {
            (SqlType::Enum(ty), Datum::Packed(TypeId::Enum, place)) => {
                let ty = ty.get();
                let found = ty.labels.binary_search_by(|label| (*label.place).cmp(&place));
                match found {
                    Ok(at) => Datum::Enum(EnumValue { ty, at }),
                    Err(_) => Datum::Packed(TypeId::Enum, place),
                }
            }
            // The column was widened after the row was written.
            (SqlType::Int4, Datum::Int2(value)) => Datum::Int4(value.into()),
            (SqlType::Int8, Datum::Int2(value)) => Datum::Int8(value.into()),
            (SqlType::Int8, Datum::Int4(value)) => Datum::Int8(value.into()),
            (SqlType::Domain(domain), value) => domain.get().over.adopt(value),
            (SqlType::Composite(ty), Datum::Record(values))
                if values.names().is_none() || values.len() != ty.get().fields.len() =>
            {
                ty.get().adopt(&values)
            }
            (SqlType::Range(of), Datum::Range(range)) if of.get().subtype.is_adopting() => {
                let adopted = |bound: &Bound| Bound {
                    value: bound.value.clone().map(|value| of.get().subtype.adopt(value)),
                    inclusive: bound.inclusive,
                };
                let bounds = range.bounds.as_ref();
                let bounds = bounds.map(|(lower, upper)| (adopted(lower), adopted(upper)));
                Datum::from(Range { ty: range.ty, bounds })
            }
            (SqlType::Multirange(of), Datum::Array(ranges)) if of.get().subtype.is_adopting() => {
                let adopted = ranges.map(|range| Ok(SqlType::Range(of).adopt(range.clone())));
                adopted.map_or(Datum::Array(ranges), Datum::Array)
            }
            (SqlType::Array(element), Datum::Array(values)) if element.user.is_some() => {
                let adopted = values.map(|value| Ok(element.scalar().adopt(value.clone())));
                adopted.map_or(Datum::Array(values), Datum::Array)
            }
            (_, value) => value,
        }
    }
}

impl SqlType {
    /// Like [`SqlType::adopt`], but fails with 40001 for an unknown label or attribute
    /// (ENUMERATION-4).
    pub fn adopt_stored(self, value: Datum) -> SqlResult<Datum> {
        let lacks_attribute = self.lacks_attribute(&value);
        let value = self.adopt(value);
        let text = match (lacks_attribute, self.lacks_label(&value)) {
            (false, false) => return Ok(value),
            (true, _) => {
                "could not serialize access: a type gained an attribute during the statement"
            }
            (_, true) => "could not serialize access: an enum gained a label during the statement",
        };
        Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
            .hint("The transaction might succeed if retried."))
    }

    /// Returns whether adopting a stored value would lose a field that is not NULL.
    fn lacks_attribute(self, value: &Datum) -> bool {
        match (self, value) {
            (SqlType::Domain(domain), value) => domain.get().over.lacks_attribute(value),
            (SqlType::Composite(handle), Datum::Record(values)) => {
                let ty = handle.get();
                let mut fields = values.iter().zip(ty.fields.iter());
                let has_more = values.iter().skip(ty.fields.len()).any(|value| !value.is_null());
                has_more && handle.oid() < FIRST_ROW_TYPE_OID
                    || fields.any(|(value, it)| it.ty.lacks_attribute(value))
            }
            (SqlType::Range(of), Datum::Range(range)) => {
                let Some((lower, upper)) = &range.bounds else { return false };
                let mut bounds = lower.value.iter().chain(upper.value.iter());
                bounds.any(|value| of.get().subtype.lacks_attribute(value))
            }
            (SqlType::Multirange(of), Datum::Array(ranges)) => {
                ranges.iter().any(|range| SqlType::Range(of).lacks_attribute(range))
            }
            (SqlType::Array(element), Datum::Array(values)) if element.user.is_some() => {
                values.iter().any(|value| element.scalar().lacks_attribute(value))
            }
            _ => false,
        }
    }

    /// Returns whether two versions of a type contain different versions of a domain. A value of one
    /// may then violate the other.
    pub fn has_other_domain_than(self, other: SqlType) -> bool {
        if !self.is_other_version_of(other) {
            return false;
        }
        let others = other.user_types();
        let mut domains =
            self.user_types().into_iter().filter(|it| matches!(it, UserType::Domain(_)));
        domains.any(|one| others.iter().any(|it| one.ty().is_other_version_of(it.ty())))
    }

    /// Returns whether an adopted value still holds a sort key without a label.
    fn lacks_label(self, value: &Datum) -> bool {
        match (self, value) {
            (SqlType::Enum(ty), Datum::Packed(TypeId::Enum, _)) => ty.oid() != ENUM.oid,
            (SqlType::Domain(domain), value) => domain.get().over.lacks_label(value),
            (SqlType::Composite(ty), Datum::Record(values)) => {
                let ty = ty.get();
                values.iter().zip(ty.fields.iter()).any(|(value, it)| it.ty.lacks_label(value))
            }
            (SqlType::Range(of), Datum::Range(range)) => {
                let Some((lower, upper)) = &range.bounds else { return false };
                let mut bounds = lower.value.iter().chain(upper.value.iter());
                bounds.any(|value| of.get().subtype.lacks_label(value))
            }
            (SqlType::Multirange(of), Datum::Array(ranges)) => {
                ranges.iter().any(|range| SqlType::Range(of).lacks_label(range))
            }
            (SqlType::Array(element), Datum::Array(values)) if element.user.is_some() => {
                values.iter().any(|value| element.scalar().lacks_label(value))
            }
            _ => false,
        }
    }

    /// Returns the user-defined types that this type is or contains, outermost first.
    pub fn user_types(self) -> Vec<UserType> {
        let mut found = Vec::new();
        let mut pending = vec![self];
        while let Some(ty) = pending.pop() {
            if let SqlType::Array(element) = ty {
                pending.push(element.scalar());
            }
            let Some(ty) = UserType::of(ty) else { continue };
            // Composite types can share their parts many times over.
            if found.contains(&ty) {
                continue;
            }
            found.push(ty);
            match ty {
                UserType::Enum(_) => {}
                UserType::Composite(ty) => {
                    pending.extend(ty.get().fields.iter().map(|field| field.ty))
                }
                UserType::Domain(ty) => pending.push(ty.get().over),
                UserType::Range(ty) | UserType::Multirange(ty) => pending.push(ty.get().subtype),
            }
        }
        found
    }

    /// True if the stored form may differ from the in-memory form.
    fn is_adopting(self) -> bool {
        matches!(self.underlying(), SqlType::Enum(_) | SqlType::Composite(_) | SqlType::Array(_))
    }

    /// Converts a value from another version of this type.
    pub fn renewed(self, value: Datum) -> Datum {
        match value {
            Datum::Enum(value) => self.adopt(Datum::Packed(TypeId::Enum, value.place().into())),
            Datum::Record(values) => match self.underlying() {
                SqlType::Composite(ty) => {
                    let ty = ty.get();
                    let fields = values.iter().zip(ty.fields.iter());
                    ty.row(fields.map(|(value, field)| field.ty.renewed(value.clone())).collect())
                }
                _ => Datum::Record(values),
            },
            Datum::Array(values) => match self.element() {
                Some(element) => {
                    let renewed = values.map(|value| Ok(element.renewed(value.clone())));
                    renewed.map_or(Datum::Array(values), Datum::Array)
                }
                None => Datum::Array(values),
            },
            value => value,
        }
    }
}

/// Returns evenly spaced sort keys for `count` labels.
pub fn places(count: usize) -> Vec<Vec<u8>> {
    let (digits, all) =
        if count < 100 { (1, u64::from(DIGITS)) } else { (3, u64::from(DIGITS).pow(3)) };
    let place = |at: usize| {
        let mut number = (at as u64 + 1) * all / (count as u64 + 1);
        number += u64::from(number.is_multiple_of(u64::from(DIGITS)));
        let mut place = vec![0; digits];
        for digit in place.iter_mut().rev() {
            *digit = (number % u64::from(DIGITS)) as u8 + FIRST_DIGIT as u8;
            number /= u64::from(DIGITS);
        }
        place
    };
    (0..count).map(place).collect()
}

/// Returns a sort key between `low` and `high`. An empty `low` or missing `high` is unbounded.
pub fn place_between(low: &[u8], high: Option<&[u8]>) -> Vec<u8> {
    let mut place = Vec::new();
    let mut high = high;
    for at in 0.. {
        let above = low.get(at).copied().map_or(FIRST_DIGIT, u16::from);
        let below = match high {
            Some(high) => high.get(at).copied().map_or(FIRST_DIGIT, u16::from),
            None => 0x100,
        };
        let digit = if below > above + 1 { u16::midpoint(above, below) } else { above };
        place.push(digit as u8);
        if digit > above {
            break;
        }
        // The prefix is now below `high`, so later digits are unconstrained.
        if above < below {
            high = None;
        }
    }
    place
}
