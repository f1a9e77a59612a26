//! User-defined types. A type refers to a definition that is [loaded].

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use super::{CompositeType, DomainType, EnumType, Field, RangeType, SqlType};
use crate::accounts::string_bytes;
use crate::error::SqlResult;
use crate::loaded::{self, Handle, Held, Key};

/// A user-defined type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum UserType {
    /// An enum.
    Enum(Handle<EnumType>),
    /// A composite type.
    Composite(Handle<CompositeType>),
    /// A domain.
    Domain(Handle<DomainType>),
    /// A range type.
    Range(Handle<RangeType>),
    /// A multirange type.
    Multirange(Handle<RangeType>),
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
            SqlType::Collated(ty) => UserType::of(ty.get().over),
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
            UserType::Enum(ty) => {
                let ty = ty.get();
                let schema = ty.schema.clone();
                let name = ty.name.clone();
                Identity { oid: ty.oid, array_oid: ty.array_oid, schema, name }
            }
            UserType::Composite(ty) => ty.get().identity.clone(),
            UserType::Domain(ty) => ty.get().identity.clone(),
            UserType::Range(ty) => ty.get().identity.clone(),
            UserType::Multirange(ty) => ty.get().multirange.clone(),
        }
    }

    /// Returns the oid.
    pub fn oid(self) -> u32 {
        match self {
            UserType::Enum(ty) => ty.oid(),
            UserType::Composite(ty) => ty.oid(),
            UserType::Domain(ty) => ty.oid(),
            UserType::Range(ty) => ty.oid(),
            UserType::Multirange(ty) => ty.get().multirange.oid,
        }
    }

    /// Returns the oid of the array type, or 0 if there is none.
    pub fn array_oid(self) -> u32 {
        match self {
            UserType::Enum(ty) => ty.get().array_oid,
            UserType::Composite(ty) => ty.get().identity.array_oid,
            UserType::Domain(ty) => ty.get().identity.array_oid,
            UserType::Range(ty) => ty.get().identity.array_oid,
            UserType::Multirange(ty) => ty.get().multirange.array_oid,
        }
    }

    /// Returns the type name.
    pub fn name(self) -> String {
        self.identity().name.into_owned()
    }

    /// Returns the schema name.
    pub fn schema(self) -> String {
        self.identity().schema.into_owned()
    }

    /// Returns the type with a new schema and name.
    pub fn renamed(self, schema: &str, name: &str) -> SqlResult<UserType> {
        let schema = schema.to_owned().into();
        let name = name.to_owned().into();
        Ok(match self {
            UserType::Enum(ty) => UserType::Enum(EnumType { schema, name, ..ty.cloned() }.kept()?),
            UserType::Composite(ty) => {
                let identity = Identity { schema, name, ..self.identity() };
                UserType::Composite(CompositeType { identity, ..ty.cloned() }.kept()?)
            }
            UserType::Domain(ty) => {
                let identity = Identity { schema, name, ..self.identity() };
                UserType::Domain(DomainType { identity, ..ty.cloned() }.kept()?)
            }
            UserType::Range(ty) => {
                let identity = Identity { schema, name, ..self.identity() };
                UserType::Range(RangeType { identity, ..ty.cloned() }.kept()?)
            }
            UserType::Multirange(ty) => {
                let multirange = Identity { schema, name, ..self.identity() };
                UserType::Multirange(RangeType { multirange, ..ty.cloned() }.kept()?)
            }
        })
    }
}

/// A type together with the key of its definition, which tells its versions apart.
pub(super) type Version = (SqlType, Option<Key>);

/// User-defined types that plans refer to by number. No number is given twice.
struct Numbered {
    types: BTreeMap<i64, SqlType>,
    numbers: BTreeMap<Version, i64>,
    last: i64,
    /// The count at which the types that have been freed are removed.
    sweep_at: usize,
}

static NUMBERED: Mutex<Numbered> =
    Mutex::new(Numbered { types: BTreeMap::new(), numbers: BTreeMap::new(), last: 0, sweep_at: 0 });

impl SqlType {
    /// Returns a number that identifies the type while it is loaded, for passing it to functions.
    /// For a built-in type, the upper half is the oid and the lower half the modifier.
    pub fn number(self) -> i64 {
        if UserType::of(self).or_else(|| UserType::of(self.element()?)).is_none() {
            return i64::from(self.oid()) << 32 | i64::from(self.typmod() as u32);
        }
        self.hold();
        let version = self.version();
        // Nothing panics under this lock.
        let Numbered { types, numbers, last, sweep_at } =
            &mut *NUMBERED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(number) = numbers.get(&version) {
            return *number;
        }
        if types.len() >= *sweep_at {
            numbers.retain(|(_, key), _| key.is_none_or(loaded::is_loaded));
            *types = numbers.iter().map(|((ty, _), number)| (*number, *ty)).collect();
            *sweep_at = 2 * types.len() + 16;
        }
        *last -= 1;
        types.insert(*last, self);
        numbers.insert(version, *last);
        *last
    }

    /// See [`SqlType::number`].
    pub fn numbered(number: i64) -> Option<SqlType> {
        if number >= 0 {
            let known = SqlType::from_oid((number >> 32) as u32)?;
            return Some(known.with_typmod(number as i32));
        }
        let numbered = NUMBERED.lock().unwrap_or_else(PoisonError::into_inner);
        numbered.types.get(&number).copied()
    }
}

impl Held {
    /// Owns the definitions of these types.
    pub fn of(types: impl Iterator<Item = SqlType>) -> Held {
        let mut types = types.filter(|ty| ty.definition().is_some()).peekable();
        match types.peek().is_some() {
            true => Held::collect(|| types.for_each(SqlType::hold)).1,
            false => Held::default(),
        }
    }
}

impl SqlType {
    /// Returns the key of the type's loaded definition, or that of its element's.
    fn definition(self) -> Option<Key> {
        if let SqlType::Collated(ty) = self {
            return Some(ty.key);
        }
        Some(match UserType::of(self).or_else(|| UserType::of(self.element()?))? {
            UserType::Enum(ty) => ty.key(),
            UserType::Composite(ty) => ty.key(),
            UserType::Domain(ty) => ty.key(),
            UserType::Range(ty) | UserType::Multirange(ty) => ty.key(),
        })
    }

    /// Makes the current scope an owner of the type's definition.
    pub fn hold(self) {
        if let Some(key) = self.definition() {
            loaded::hold(key);
        }
    }

    /// Identifies the type and its definition within this process, in constant time.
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
            SqlType::Collated(ty) => self.collation_oid() == oid || ty.get().over.holds(oid),
            _ if self.oid() == oid => true,
            SqlType::Composite(ty) => ty.get().fields.iter().any(|field| field.ty.holds(oid)),
            SqlType::Domain(ty) => ty.get().over.holds(oid),
            // A range type and its multirange type are created together.
            SqlType::Range(ty) | SqlType::Multirange(ty) => {
                let ty = ty.get();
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
            SqlType::Collated(ty) => {
                ty.get().over.with_type(new)?.collated(Some(ty.get().derivation))?
            }
            _ if self.oid() == new.oid() => new.ty(),
            SqlType::Composite(ty) => {
                let with = |field: &Field| {
                    Ok(Field { name: field.name.clone(), ty: field.ty.with_type(new)? })
                };
                let fields = ty.get().fields.iter().map(with).collect::<SqlResult<_>>()?;
                SqlType::Composite(CompositeType { fields, ..ty.cloned() }.kept()?)
            }
            SqlType::Domain(ty) => {
                let over = ty.get().over.with_type(new)?;
                SqlType::Domain(DomainType { over, ..ty.cloned() }.kept()?)
            }
            SqlType::Range(ty) | SqlType::Multirange(ty) => {
                let new = match new {
                    UserType::Range(new) | UserType::Multirange(new) if new == ty => new,
                    _ => RangeType { subtype: ty.get().subtype.with_type(new)?, ..ty.cloned() }
                        .kept()?,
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
