//! The stored form of types: an OID for built-in types, the full definition for user-defined ones.

use prost::Message;
use sql_values::accounts::stored;
use sql_values::error::SqlResult;
use sql_values::types::{
    CollationDef, CompositeType, Derivation, DomainCheck, DomainType, EnumType, Field, Handle,
    Identity, Label, Loaded, NamedCollation, RangeType, SqlType, UserType,
};

use super::corrupted;

/// An enum definition.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Enumeration {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint32, tag = "2")]
    array_oid: u32,
    #[prost(string, tag = "3")]
    schema: String,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(message, repeated, tag = "5")]
    labels: Vec<EnumLabel>,
}

/// A user-defined type other than an enum.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredUserType {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint32, tag = "2")]
    array_oid: u32,
    #[prost(string, tag = "3")]
    schema: String,
    #[prost(string, tag = "4")]
    name: String,
    /// The fields of a composite type.
    #[prost(message, repeated, tag = "5")]
    fields: Vec<StoredField>,
    /// Set for a domain.
    #[prost(message, optional, boxed, tag = "6")]
    domain: Option<Box<Domain>>,
    /// Set for a range or multirange type.
    #[prost(message, optional, boxed, tag = "7")]
    range: Option<Box<StoredRange>>,
}

/// A range or multirange definition.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredRange {
    #[prost(message, optional, tag = "1")]
    subtype: Option<AnyType>,
    /// True for the multirange. The fields below identify the other type of the pair.
    #[prost(bool, tag = "2")]
    is_multirange: bool,
    #[prost(uint32, tag = "3")]
    oid: u32,
    #[prost(uint32, tag = "4")]
    array_oid: u32,
    #[prost(string, tag = "5")]
    schema: String,
    #[prost(string, tag = "6")]
    name: String,
}

/// A field of a composite type.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredField {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    ty: Option<AnyType>,
}

/// A built-in or user-defined type.
#[derive(Clone, PartialEq, Message)]
pub(super) struct AnyType {
    #[prost(message, optional, tag = "1")]
    ty: Option<Type>,
    #[prost(message, optional, tag = "2")]
    enumeration: Option<Enumeration>,
    #[prost(message, optional, boxed, tag = "3")]
    made: Option<Box<StoredUserType>>,
    /// Since version 13.
    #[prost(message, optional, tag = "4")]
    collation: Option<Collation>,
}

/// A full collation definition, so that encoding a column's keys needs no lookup.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Collation {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    schema: String,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    locale: String,
    #[prost(bool, tag = "5")]
    is_icu: bool,
    #[prost(bool, tag = "6")]
    is_deterministic: bool,
}

/// A domain's base type, default and constraints.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Domain {
    #[prost(message, optional, tag = "1")]
    over: Option<AnyType>,
    #[prost(bool, tag = "2")]
    not_null: bool,
    #[prost(string, optional, tag = "3")]
    default: Option<String>,
    #[prost(message, repeated, tag = "4")]
    checks: Vec<DomainCondition>,
    /// Since version 23, like the next field.
    #[prost(string, optional, tag = "5")]
    not_null_name: Option<String>,
    #[prost(bool, tag = "6")]
    is_element: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DomainCondition {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    expr: String,
    #[prost(bool, tag = "4")]
    not_valid: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EnumLabel {
    #[prost(uint32, tag = "1")]
    oid: u32,
    /// The label's sort key, which rows store.
    #[prost(bytes = "vec", tag = "2")]
    place: Vec<u8>,
    #[prost(string, tag = "3")]
    text: String,
}

/// A type by PostgreSQL's oid; of an array, the element's.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Type {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(bool, tag = "2")]
    array: bool,
    /// Length, or precision.
    #[prost(uint32, optional, tag = "3")]
    modifier: Option<u32>,
    #[prost(sint32, tag = "4")]
    scale: i32,
}

impl StoredUserType {
    /// Edits the defaults and checks of the domains that the type is or contains.
    pub(super) fn edit_texts(&mut self, edit: &dyn Fn(&mut String)) {
        let mut parts = Vec::from_iter(self.fields.iter_mut().map(|field| &mut field.ty));
        parts.extend(self.range.as_mut().map(|range| &mut range.subtype));
        if let Some(domain) = self.domain.as_deref_mut() {
            let checks = domain.checks.iter_mut().map(|check| &mut check.expr);
            checks.chain(&mut domain.default).for_each(edit);
            parts.push(&mut domain.over);
        }
        parts.into_iter().flatten().for_each(|part| part.edit_texts(edit));
    }
}

impl AnyType {
    /// See [`StoredUserType::edit_texts`].
    pub(super) fn edit_texts(&mut self, edit: &dyn Fn(&mut String)) {
        self.made.iter_mut().for_each(|made| made.edit_texts(edit));
    }
}

/// Returns an array's element type, or any other type itself.
fn element_of(ty: SqlType) -> SqlType {
    match ty.uncollated() {
        SqlType::Array(element) => element.scalar(),
        other => other,
    }
}

/// Returns the enum definition of `ty` or its element type.
pub(super) fn enum_of(ty: SqlType) -> Option<Handle<EnumType>> {
    match element_of(ty) {
        SqlType::Enum(ty) => Some(ty),
        _ => None,
    }
}

/// Encodes `ty` or its element type if it is user-defined and not an enum.
pub(super) fn made_of(ty: SqlType) -> Option<StoredUserType> {
    let made = UserType::of(element_of(ty))?;
    let Identity { oid, array_oid, schema, name } = made.identity();
    let schema = schema.into_owned();
    let name = name.into_owned();
    let mut encoded = StoredUserType { oid, array_oid, schema, name, ..StoredUserType::default() };
    match made {
        UserType::Enum(_) => return None,
        UserType::Composite(ty) => {
            let field = |field: &Field| StoredField {
                name: field.name.to_string(),
                ty: Some(encode_any(field.ty)),
            };
            encoded.fields = ty.get().fields.iter().map(field).collect();
        }
        UserType::Domain(ty) => {
            let check = |check: &DomainCheck| DomainCondition {
                oid: check.oid,
                name: check.name.to_string(),
                expr: check.expr.to_string(),
                not_valid: !check.validated,
            };
            let ty = ty.get();
            let domain = Domain {
                over: Some(encode_any(ty.over)),
                not_null: ty.not_null,
                not_null_name: ty.not_null_name.clone(),
                is_element: ty.is_element,
                default: ty.default.as_deref().map(str::to_owned),
                checks: ty.checks.iter().map(check).collect(),
            };
            encoded.domain = Some(Box::new(domain));
        }
        UserType::Range(ty) | UserType::Multirange(ty) => {
            let ty = ty.get();
            let is_multirange = matches!(made, UserType::Multirange(_));
            let other = if is_multirange { &ty.identity } else { &ty.multirange };
            let range = StoredRange {
                subtype: Some(encode_any(ty.subtype)),
                is_multirange,
                oid: other.oid,
                array_oid: other.array_oid,
                schema: other.schema.to_string(),
                name: other.name.to_string(),
            };
            encoded.range = Some(Box::new(range));
        }
    }
    Some(encoded)
}

pub(super) fn encode_any(ty: SqlType) -> AnyType {
    AnyType {
        ty: Some(encode_type(ty)),
        enumeration: enum_of(ty).map(encode_enum),
        made: made_of(ty).map(Box::new),
        collation: collation_of(ty),
    }
}

pub(super) fn decode_any(ty: AnyType) -> SqlResult<SqlType> {
    let plain =
        decode_column_type(ty.ty.unwrap_or_default(), ty.enumeration, ty.made.map(|made| *made))?;
    with_collation(plain, ty.collation)
}

pub(super) fn encode_collation(collation: &NamedCollation) -> Collation {
    let CollationDef { oid, schema, name, locale, is_icu, is_deterministic } =
        collation.def.clone();
    Collation { oid, schema, name, locale, is_icu, is_deterministic }
}

pub(super) fn decode_collation(collation: Collation) -> SqlResult<Loaded<NamedCollation>> {
    let Collation { oid, schema, name, locale, is_icu, is_deterministic } = collation;
    stored(|| CollationDef { oid, schema, name, locale, is_icu, is_deterministic }.kept())
}

/// Encodes the type's own collation, if any.
pub(super) fn collation_of(ty: SqlType) -> Option<Collation> {
    let SqlType::Collated(ty) = ty else { return None };
    ty.get().derivation.collation().as_deref().map(encode_collation)
}

/// See [`collation_of`].
pub(super) fn with_collation(ty: SqlType, collation: Option<Collation>) -> SqlResult<SqlType> {
    let collation = collation.map(decode_collation).transpose()?;
    let derivation = collation.as_ref().map(|known| Derivation::Implicit(known.handle()));
    stored(|| ty.collated(derivation))
}

/// Decodes a type, using the accompanying definition if it is user-defined.
pub(super) fn decode_column_type(
    ty: Type,
    enumeration: Option<Enumeration>,
    made: Option<StoredUserType>,
) -> SqlResult<SqlType> {
    let made = match (made, enumeration) {
        (Some(made), _) => decode_made(made)?.ty(),
        (None, Some(made)) => SqlType::Enum(decode_enum(made)?),
        (None, None) => return decode_type(ty),
    };
    Ok(made.array().filter(|_| ty.array).unwrap_or(made))
}

pub(super) fn decode_made(made: StoredUserType) -> SqlResult<UserType> {
    let identity = Identity {
        oid: made.oid,
        array_oid: made.array_oid,
        schema: made.schema.into(),
        name: made.name.into(),
    };
    if let Some(range) = made.range {
        let other = Identity {
            oid: range.oid,
            array_oid: range.array_oid,
            schema: range.schema.into(),
            name: range.name.into(),
        };
        let subtype = decode_any(range.subtype.unwrap_or_default())?;
        return Ok(match range.is_multirange {
            true => {
                let ty = RangeType { identity: other, subtype, multirange: identity };
                UserType::Multirange(stored(|| ty.kept())?)
            }
            false => UserType::Range(stored(|| {
                RangeType { identity, subtype, multirange: other }.kept()
            })?),
        });
    }
    let Some(domain) = made.domain else {
        let field = |field: StoredField| {
            let ty = decode_any(field.ty.unwrap_or_default())?;
            Ok(Field { name: field.name.into(), ty })
        };
        let fields = made.fields.into_iter().map(field).collect::<SqlResult<_>>()?;
        let ty = CompositeType { identity, fields, names: None };
        return stored(|| ty.kept()).map(UserType::Composite);
    };
    let checks = domain.checks.into_iter().map(|check| DomainCheck {
        oid: check.oid,
        name: check.name.into(),
        expr: check.expr.into(),
        validated: !check.not_valid,
    });
    let ty = DomainType {
        identity,
        over: decode_any(domain.over.unwrap_or_default())?,
        not_null: domain.not_null,
        not_null_name: domain.not_null_name,
        is_element: domain.is_element,
        default: domain.default.map(Into::into),
        checks: checks.collect(),
    };
    stored(|| ty.kept()).map(UserType::Domain)
}

pub(super) fn encode_enum(ty: Handle<EnumType>) -> Enumeration {
    let ty = ty.get();
    let labels = ty.labels.iter().map(|label| EnumLabel {
        oid: label.oid,
        place: label.place.to_vec(),
        text: label.text.to_string(),
    });
    Enumeration {
        oid: ty.oid,
        array_oid: ty.array_oid,
        schema: ty.schema.to_string(),
        name: ty.name.to_string(),
        labels: labels.collect(),
    }
}

pub(super) fn decode_enum(ty: Enumeration) -> SqlResult<Handle<EnumType>> {
    let labels = ty.labels.into_iter().map(|label| Label {
        oid: label.oid,
        place: label.place.into(),
        text: label.text.into(),
    });
    let ty = EnumType {
        oid: ty.oid,
        array_oid: ty.array_oid,
        schema: ty.schema.into(),
        name: ty.name.into(),
        labels: labels.collect(),
    };
    stored(|| ty.kept())
}

/// Encodes a type as its stable PostgreSQL OID and its modifier.
pub(super) fn encode_type(ty: SqlType) -> Type {
    let ty = ty.uncollated();
    if let SqlType::Array(element) = ty {
        return Type { array: true, ..encode_type(element.scalar()) };
    }
    if UserType::of(ty).is_some() {
        // The definition is stored in a separate field.
        return Type { oid: ty.oid(), ..Type::default() };
    }
    let (modifier, scale) = match ty.def().modifier {
        Some(modifier) if ty.typmod() != -1 => {
            let (modifier, scale) = (modifier.stored)(ty);
            (Some(modifier), scale)
        }
        _ => (None, 0),
    };
    Type { oid: ty.base().oid(), array: false, modifier, scale }
}

pub(super) fn decode_type(ty: Type) -> SqlResult<SqlType> {
    let unknown = || corrupted("an unknown type");
    if ty.array {
        let element = decode_type(Type { array: false, ..ty })?;
        return element.array_of().ok_or_else(unknown);
    }
    let plain = SqlType::from_oid(ty.oid).ok_or_else(unknown)?;
    match (plain, plain.def().modifier, ty.modifier) {
        (SqlType::Array(_), ..) => Err(unknown()),
        (_, Some(known), Some(modifier)) => {
            (known.of_stored)(modifier, ty.scale).ok_or_else(unknown)
        }
        (plain, ..) => Ok(plain),
    }
}
