//! User-defined types. A type refers to a definition in the [interner](crate::interner).

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::{Mutex, PoisonError};

use super::{CompositeType, DomainType, EnumType, Field, RangeType, SqlType};
use crate::error::SqlResult;
use crate::interner::string_bytes;

/// A user-defined type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum UserType {
    /// An enum.
    Enum(&'static EnumType),
    /// A composite type.
    Composite(&'static CompositeType),
    /// A domain.
    Domain(&'static DomainType),
    /// A range type.
    Range(&'static RangeType),
    /// A multirange type.
    Multirange(&'static RangeType),
}

/// The oids and name of a user-defined type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// The oid in `pg_type`.
    pub oid: u32,
    /// The oid of the array type, or 0 if there is none.
    pub array_oid: u32,
    /// The schema name.
    pub schema: Cow<'static, str>,
    /// The type name.
    pub name: Cow<'static, str>,
}

impl Identity {
    pub(super) fn heap_bytes(&self) -> usize {
        string_bytes(&self.schema) + string_bytes(&self.name)
    }
}

impl UserType {
    /// Returns the user-defined type, or `None` for built-in and array types.
    pub fn of(ty: SqlType) -> Option<UserType> {
        match ty {
            SqlType::Enum(ty) => Some(UserType::Enum(ty)),
            SqlType::Composite(ty) => Some(UserType::Composite(ty)),
            SqlType::Domain(ty) => Some(UserType::Domain(ty)),
            SqlType::Collated(ty) => UserType::of(ty.over),
            SqlType::Range(ty) => Some(UserType::Range(ty)),
            SqlType::Multirange(ty) => Some(UserType::Multirange(ty)),
            _ => None,
        }
    }

    /// Converts to an `SqlType`.
    pub fn ty(self) -> SqlType {
        match self {
            UserType::Enum(ty) => SqlType::Enum(ty),
            UserType::Composite(ty) => SqlType::Composite(ty),
            UserType::Domain(ty) => SqlType::Domain(ty),
            UserType::Range(ty) => SqlType::Range(ty),
            UserType::Multirange(ty) => SqlType::Multirange(ty),
        }
    }

    /// Returns the oids and name.
    pub fn identity(self) -> Identity {
        match self {
            UserType::Enum(ty) => Identity {
                oid: ty.oid,
                array_oid: ty.array_oid,
                schema: ty.schema.clone(),
                name: ty.name.clone(),
            },
            UserType::Composite(ty) => ty.identity.clone(),
            UserType::Domain(ty) => ty.identity.clone(),
            UserType::Range(ty) => ty.identity.clone(),
            UserType::Multirange(ty) => ty.multirange.clone(),
        }
    }

    /// Returns the oid.
    pub fn oid(self) -> u32 {
        match self {
            UserType::Enum(ty) => ty.oid,
            UserType::Composite(ty) => ty.identity.oid,
            UserType::Domain(ty) => ty.identity.oid,
            UserType::Range(ty) => ty.identity.oid,
            UserType::Multirange(ty) => ty.multirange.oid,
        }
    }

    /// Returns the oid of the array type, or 0 if there is none.
    pub fn array_oid(self) -> u32 {
        match self {
            UserType::Enum(ty) => ty.array_oid,
            UserType::Composite(ty) => ty.identity.array_oid,
            UserType::Domain(ty) => ty.identity.array_oid,
            UserType::Range(ty) => ty.identity.array_oid,
            UserType::Multirange(ty) => ty.multirange.array_oid,
        }
    }

    /// Returns the type name.
    pub fn name(self) -> &'static str {
        match self {
            UserType::Enum(ty) => &ty.name,
            UserType::Composite(ty) => &ty.identity.name,
            UserType::Domain(ty) => &ty.identity.name,
            UserType::Range(ty) => &ty.identity.name,
            UserType::Multirange(ty) => &ty.multirange.name,
        }
    }

    /// Returns the schema name.
    pub fn schema(self) -> &'static str {
        match self {
            UserType::Enum(ty) => &ty.schema,
            UserType::Composite(ty) => &ty.identity.schema,
            UserType::Domain(ty) => &ty.identity.schema,
            UserType::Range(ty) => &ty.identity.schema,
            UserType::Multirange(ty) => &ty.multirange.schema,
        }
    }

    /// Returns the type with a new schema and name.
    pub fn renamed(self, schema: &str, name: &str) -> SqlResult<UserType> {
        let (schema, name) = (schema.to_owned().into(), name.to_owned().into());
        Ok(match self {
            UserType::Enum(ty) => UserType::Enum(EnumType { schema, name, ..ty.clone() }.kept()?),
            UserType::Composite(ty) => {
                let identity = Identity { schema, name, ..ty.identity.clone() };
                UserType::Composite(CompositeType { identity, ..ty.clone() }.kept()?)
            }
            UserType::Domain(ty) => {
                let identity = Identity { schema, name, ..ty.identity.clone() };
                UserType::Domain(DomainType { identity, ..ty.clone() }.kept()?)
            }
            UserType::Range(ty) => {
                let identity = Identity { schema, name, ..ty.identity.clone() };
                UserType::Range(RangeType { identity, ..ty.clone() }.kept()?)
            }
            UserType::Multirange(ty) => {
                let multirange = Identity { schema, name, ..ty.multirange.clone() };
                UserType::Multirange(RangeType { multirange, ..ty.clone() }.kept()?)
            }
        })
    }
}

/// Implements equality by oid, because several versions of a type coexist while it is altered.
macro_rules! by_oid {
    ($($ty:ty),*) => { $(
        impl PartialEq for $ty {
            fn eq(&self, other: &Self) -> bool {
                self.identity.oid == other.identity.oid
            }
        }

        impl Eq for $ty {}

        impl PartialOrd for $ty {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Ord for $ty {
            fn cmp(&self, other: &Self) -> Ordering {
                self.identity.oid.cmp(&other.identity.oid)
            }
        }

        impl Hash for $ty {
            fn hash<H: Hasher>(&self, state: &mut H) {
                self.identity.oid.hash(state);
            }
        }
    )* };
}

by_oid!(CompositeType, DomainType, RangeType);

/// A type together with the address of its definition, which tells its versions apart.
pub(super) type Version = (SqlType, Option<usize>);

/// User-defined types that plans refer to by number.
struct Numbered {
    types: Vec<SqlType>,
    positions: BTreeMap<Version, usize>,
}

static NUMBERED: Mutex<Numbered> =
    Mutex::new(Numbered { types: Vec::new(), positions: BTreeMap::new() });

impl SqlType {
    /// Returns a number that identifies the type within this process, for passing it to functions.
    /// For a built-in type, the upper half is the oid and the lower half the modifier.
    pub fn number(self) -> i64 {
        if UserType::of(self.element().unwrap_or(self)).is_none() {
            return i64::from(self.oid()) << 32 | i64::from(self.typmod() as u32);
        }
        // Nothing panics under this lock. The list is bounded by the interned types.
        let Numbered { types, positions } =
            &mut *NUMBERED.lock().unwrap_or_else(PoisonError::into_inner);
        let at = *positions.entry(self.version()).or_insert_with(|| {
            types.push(self);
            types.len() - 1
        });
        -1 - at as i64
    }

    /// See [`SqlType::number`].
    pub fn numbered(number: i64) -> Option<SqlType> {
        if number >= 0 {
            let known = SqlType::from_oid((number >> 32) as u32)?;
            return Some(known.with_typmod(number as i32));
        }
        let numbered = NUMBERED.lock().unwrap_or_else(PoisonError::into_inner);
        numbered.types.get(usize::try_from(-1 - number).ok()?).copied()
    }
}

impl SqlType {
    /// Returns the address of the user-defined type's definition, or that of its element's.
    fn definition(self) -> Option<usize> {
        Some(match UserType::of(self).or_else(|| UserType::of(self.element()?))? {
            UserType::Enum(ty) => std::ptr::from_ref(ty).addr(),
            UserType::Composite(ty) => std::ptr::from_ref(ty).addr(),
            UserType::Domain(ty) => std::ptr::from_ref(ty).addr(),
            UserType::Range(ty) | UserType::Multirange(ty) => std::ptr::from_ref(ty).addr(),
        })
    }

    /// Identifies the type and its definition within this process, in constant time. Definitions
    /// are interned, so equal ones have the same address.
    pub(super) fn version(self) -> Version {
        (self, self.definition())
    }

    /// True if both are the same user-defined type, or arrays of it, with different definitions.
    pub fn is_other_version_of(self, other: SqlType) -> bool {
        self == other && self.definition() != other.definition()
    }

    /// True if the type is or contains the type or collation with this oid.
    pub fn holds(self, oid: u32) -> bool {
        match self {
            SqlType::Array(element) => element.scalar().holds(oid),
            SqlType::Collated(ty) => self.collation_oid() == oid || ty.over.holds(oid),
            _ if self.oid() == oid => true,
            SqlType::Composite(ty) => ty.fields.iter().any(|field| field.ty.holds(oid)),
            SqlType::Domain(ty) => ty.over.holds(oid),
            // A range type and its multirange type are created together.
            SqlType::Range(ty) | SqlType::Multirange(ty) => {
                ty.identity.oid == oid || ty.multirange.oid == oid || ty.subtype.holds(oid)
            }
            _ => false,
        }
    }

    /// Replaces every occurrence of a user-defined type with the version `new`.
    pub fn with_type(self, new: UserType) -> SqlResult<SqlType> {
        if !self.holds(new.oid()) {
            return Ok(self);
        }
        Ok(match self {
            SqlType::Array(element) => {
                let element = element.scalar().with_type(new)?;
                element.array().unwrap_or(self)
            }
            SqlType::Collated(ty) => ty.over.with_type(new)?.collated(Some(ty.derivation))?,
            _ if self.oid() == new.oid() => new.ty(),
            SqlType::Composite(ty) => {
                let with = |field: &Field| {
                    Ok(Field { name: field.name.clone(), ty: field.ty.with_type(new)? })
                };
                let fields = ty.fields.iter().map(with).collect::<SqlResult<_>>()?;
                SqlType::Composite(CompositeType { fields, ..ty.clone() }.kept()?)
            }
            SqlType::Domain(ty) => {
                let over = ty.over.with_type(new)?;
                SqlType::Domain(DomainType { over, ..ty.clone() }.kept()?)
            }
            SqlType::Range(ty) | SqlType::Multirange(ty) => {
                let new = match new {
                    UserType::Range(new) | UserType::Multirange(new) if new == ty => new,
                    _ => RangeType { subtype: ty.subtype.with_type(new)?, ..ty.clone() }.kept()?,
                };
                match self {
                    SqlType::Range(_) => SqlType::Range(new),
                    _ => SqlType::Multirange(new),
                }
            }
            _ => self,
        })
    }
}
