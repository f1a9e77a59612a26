//! Type lookup and `pg_type` properties, derived from [`TypeDef`].

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::definition::{Form, TypeDef};
use super::{ElementType, SqlType, TypeId, UserType};
use crate::extension::Extension;

impl SqlType {
    /// Every type without modifiers, arrays included, in order of oid: the rows of `pg_type`.
    pub fn all() -> impl Iterator<Item = SqlType> {
        let mut scalars: Vec<SqlType> = TypeId::ALL.iter().map(|id| id.def().ty).collect();
        scalars.sort_by_key(|ty| ty.oid());
        let arrays: Vec<SqlType> = scalars.iter().filter_map(|ty| ty.array()).collect();
        scalars.into_iter().chain(arrays)
    }

    /// Returns the oid in `pg_type`.
    pub fn oid(self) -> u32 {
        match (self.uncollated(), UserType::of(self)) {
            (SqlType::Array(ElementType { user: Some(ty), .. }), _) => ty.array_oid(),
            (SqlType::Array(element), _) => element.def().array_oid,
            (_, Some(ty)) => ty.oid(),
            (other, None) => other.def().oid,
        }
    }

    fn find(is_it: impl Fn(&TypeDef) -> bool) -> Option<TypeId> {
        TypeId::ALL.iter().copied().find(|id| is_it(id.def()))
    }

    /// The type with this oid, without modifier.
    pub fn from_oid(oid: u32) -> Option<SqlType> {
        // Decoding a stored enum, jsonb or tsvector value calls this.
        static SCALARS: LazyLock<BTreeMap<u32, TypeId>> =
            LazyLock::new(|| TypeId::ALL.iter().rev().map(|id| (id.def().oid, *id)).collect());
        if let Some(id) = SCALARS.get(&oid) {
            return Some(id.def().ty);
        }
        SqlType::find(|def| def.array_oid == oid && oid != 0).map(TypeId::array)
    }

    /// Returns the extension that provides this type or its element type.
    pub fn extension(self) -> Option<Extension> {
        Extension::of_oid(self.oid())
    }

    /// True for a built-in type, or an array of one, whose bare name is resolved along the search
    /// path, and that bound SQL qualifies. In bound SQL, any other bare name means a *basic* type.
    pub fn yields_to_users(self) -> bool {
        let ty = if let SqlType::Array(element) = self { element.scalar() } else { self };
        match ty {
            SqlType::Xml | SqlType::Tid | SqlType::Refcursor | SqlType::CString => true,
            SqlType::Cid | SqlType::EventTrigger => true,
            SqlType::Domain(_) => false,
            _ => ty.is_geometric() || ty.extension().is_some(),
        }
    }

    /// Returns the `typname` of a basic type or its element, unless [`SqlType::name`] spells it with
    /// keywords. No type of a user can hide those.
    pub fn plain_name(self) -> Option<&'static str> {
        let ty = if let SqlType::Array(element) = self { element.scalar() } else { self };
        let TypeDef { name, typname, .. } = ty.def();
        let is_plain = name == typname && !["bit", "interval", "numeric"].contains(name);
        (is_plain && UserType::of(ty).is_none() && !ty.yields_to_users()).then_some(typname)
    }

    /// Looks up a type of `pg_catalog` by `typname` or SQL name, with `[]` for an array and no
    /// modifier.
    pub fn from_name(name: &str) -> Option<SqlType> {
        SqlType::from_any_name(name).filter(|ty| ty.extension().is_none())
    }

    /// Like [`SqlType::from_name`], but also finds the types of extensions.
    pub fn from_any_name(name: &str) -> Option<SqlType> {
        if let Some(element) = name.strip_suffix("[]") {
            return SqlType::from_any_name(element)?.array();
        }
        // SQL's `char` is not the type that pg_type calls char.
        if let Some(id) = SqlType::find(|def| def.aliases.contains(&name)) {
            return Some(id.def().ty);
        }
        if let Some(id) = SqlType::find(|def| def.name == name) {
            return Some(id.def().ty);
        }
        SqlType::from_typname(name)
    }

    /// Looks up a type by `typname`. Array types have a `_` prefix.
    pub fn from_typname(name: &str) -> Option<SqlType> {
        if let Some(id) = SqlType::find(|def| def.typname == name) {
            return Some(id.def().ty);
        }
        let element = name.strip_prefix('_')?;
        SqlType::find(|def| def.typname == element)?.def().ty.array()
    }

    /// `typname` in `pg_type`.
    pub fn typname(self) -> String {
        match (self.uncollated(), UserType::of(self)) {
            (SqlType::Array(element), _) => format!("_{}", element.scalar().typname()),
            (_, Some(ty)) => ty.name(),
            (other, None) => other.def().typname.to_owned(),
        }
    }

    /// Returns the display name with any modifier, as `format_type` does.
    pub fn name(self) -> String {
        match (self, self.def().modifier) {
            (SqlType::Collated(ty), _) => ty.get().over.name(),
            (SqlType::Array(element), _) => format!("{}[]", element.scalar().name()),
            (_, Some(modifier)) if self.typmod() != -1 => (modifier.name)(self),
            _ => match UserType::of(self) {
                Some(ty) => quoted(&ty.name()),
                None => self.def().name.to_owned(),
            },
        }
    }

    /// `typlen`: bytes, or -1 for a varying length.
    pub fn typlen(self) -> i16 {
        self.def().len
    }

    /// `typbyval`: PostgreSQL passes it in a register.
    pub fn is_by_value(self) -> bool {
        matches!(self.typlen(), 1 | 2 | 4 | 8)
    }

    /// Returns `typcategory`, used in operator resolution.
    pub fn category(self) -> char {
        self.def().category
    }

    /// `typispreferred`: wins within its category. A domain never does.
    pub fn preferred(self) -> bool {
        self.def().preferred && !matches!(self.uncollated(), SqlType::Domain(_))
    }

    /// Returns the type without its modifier, resolving domains to their base type.
    pub fn base(self) -> SqlType {
        match self.underlying() {
            SqlType::Array(element) => SqlType::Array(ElementType { typmod: -1, ..element }),
            ty @ (SqlType::Enum(_)
            | SqlType::Composite(_)
            | SqlType::Range(_)
            | SqlType::Multirange(_)) => ty,
            other => other.def().ty,
        }
    }

    /// Resolves domains to their base type and removes the collation. Keeps the modifier.
    pub fn underlying(self) -> SqlType {
        let mut ty = self.uncollated();
        while let SqlType::Domain(domain) = ty {
            ty = domain.get().over.uncollated();
        }
        ty
    }

    /// Returns `atttypmod`, or -1 if there is no modifier.
    pub fn typmod(self) -> i32 {
        match (self, self.def().modifier) {
            (SqlType::Array(element), _) => element.typmod,
            (SqlType::Domain(_), _) => -1,
            (SqlType::Collated(ty), _) => ty.get().over.typmod(),
            (_, Some(modifier)) => (modifier.typmod)(self),
            (_, None) => -1,
        }
    }

    /// Sets the modifier from `atttypmod`. An invalid value yields no modifier.
    pub fn with_typmod(self, typmod: i32) -> SqlType {
        match (self, self.def().modifier) {
            (SqlType::Array(ElementType { user: Some(_), .. }) | SqlType::Domain(_), _) => self,
            (SqlType::Collated(ty), _) => ty.get().over.with_typmod(typmod),
            (SqlType::Array(element), _) => {
                let scalar = element.def().ty.with_typmod(typmod);
                scalar.array_of().unwrap_or(self)
            }
            (_, Some(modifier)) => (modifier.with_typmod)(typmod),
            (_, None) => self,
        }
    }

    /// The type of the elements of an array type.
    pub fn element(self) -> Option<SqlType> {
        match self {
            SqlType::Array(element) => Some(element.scalar()),
            SqlType::Domain(domain) => domain.get().over.element(),
            SqlType::Collated(ty) => ty.get().element,
            SqlType::Int2Vector => Some(SqlType::Int2),
            SqlType::OidVector => Some(SqlType::Oid),
            _ => None,
        }
    }

    /// Returns the array type, dropping the modifier.
    pub fn array(self) -> Option<SqlType> {
        match self {
            SqlType::Domain(_) => self.array_of(),
            SqlType::Collated(ty) => {
                ty.get().over.array()?.collated(Some(ty.get().derivation)).ok()
            }
            _ => self.base().array_of(),
        }
    }

    /// Returns the array type, keeping the modifier.
    pub fn array_of(self) -> Option<SqlType> {
        if let SqlType::Collated(ty) = self {
            return ty.get().over.array_of()?.collated(Some(ty.get().derivation)).ok();
        }
        let user = UserType::of(self);
        let id = match (self, self.underlying()) {
            (SqlType::Domain(_), SqlType::Array(inner)) => inner.id,
            _ => TypeId::of(self)?,
        };
        let array_oid = user.map_or(id.def().array_oid, UserType::array_oid);
        if array_oid == 0 {
            return None;
        }
        Some(SqlType::Array(ElementType { id, typmod: self.typmod(), user }))
    }

    /// Oid of the array type, for `typarray`; zero if there is none.
    pub fn array_oid(self) -> u32 {
        self.array().map_or(0, SqlType::oid)
    }

    /// Returns the default lower bound: 0 for vector types, otherwise 1.
    pub fn lower_bound(self) -> i32 {
        i32::from(!matches!(self.underlying(), SqlType::Int2Vector | SqlType::OidVector))
    }

    /// True iff values have an order: they can be sorted, grouped and indexed.
    pub fn is_ordered(self) -> bool {
        match (self.element(), self) {
            (Some(element), _) => element.is_ordered(),
            (None, SqlType::Composite(ty)) => {
                ty.get().fields.iter().all(|field| field.ty.is_ordered())
            }
            (None, _) => self.def().ordered,
        }
    }

    /// True iff values are kept as text.
    pub fn is_text(self) -> bool {
        matches!(self.form(), Form::Text | Form::Padded)
    }

    /// True for the `reg` types whose names are in the catalog.
    pub fn is_named(self) -> bool {
        self.is_oid()
            && !matches!(
                self.underlying(),
                SqlType::Oid | SqlType::RegConfig | SqlType::RegDictionary
            )
    }

    /// True for the `reg` types, and for arrays and row types that contain them at any depth.
    pub fn holds_names(self) -> bool {
        match (self.element(), self.underlying()) {
            (Some(element), _) => element.holds_names(),
            (None, SqlType::Composite(ty)) => {
                ty.get().fields.iter().any(|field| field.ty.holds_names())
            }
            (None, _) => self.is_named(),
        }
    }

    /// Like [`SqlType::holds_names`], but also true for `record`, whose values declare their types.
    pub fn may_show_names(self) -> bool {
        match (self.element(), self.underlying()) {
            (Some(element), _) => element.may_show_names(),
            (None, SqlType::Composite(ty)) => {
                ty.get().fields.iter().any(|field| field.ty.may_show_names())
            }
            (None, ty) => ty == SqlType::Record || ty.is_named() || ty.is_search_object(),
        }
    }

    /// True iff values are kept as [`super::Datum::Oid`].
    pub fn is_oid(self) -> bool {
        self.form() == Form::Oid
    }
}

/// Quotes a name unless it is a plain lower-case identifier.
fn quoted(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    match name.chars().all(is_plain) && !name.starts_with(|c: char| c.is_ascii_digit()) {
        true => name.to_owned(),
        false => format!("\"{}\"", name.replace('"', "\"\"")),
    }
}
