//! Collations. A collation belongs to the type ([`SqlType::Collated`]), not to the value.
//!
//! - C1. A collated type behaves like its base type except for ordering. Comparing, hashing and key
//!   encoding through the type use the collation.
//! - C2. Other types use the database collation, which is bytewise like "C".
//! - C3. Functions see values, not types. The binder derives an operation's collation as PostgreSQL
//!   does, and either passes it to the function or makes the function compare sort keys.

mod icu;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;

pub use icu::IcuOrder;

use super::{Collation, SqlType, TypeId};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::identifier::quoted_identifier;
use crate::interner::{intern, string_bytes};

/// The oid of the database's collation.
pub const DEFAULT_COLLATION: u32 = 100;
/// The oid of the "C" collation.
pub const C_COLLATION: u32 = 950;

/// Bytewise collations: oid, name, locale.
const BYTEWISE: [(u32, &str, &str); 5] = [
    (DEFAULT_COLLATION, "default", ""),
    (C_COLLATION, "C", "C"),
    (951, "POSIX", "POSIX"),
    (12_340, "ucs_basic", "C"),
    (12_341, "C.utf8", "C.utf8"),
];
/// Locales of PostgreSQL 15's ICU collations. Oids derive from list positions and are persisted, so
/// only append.
const LOCALES: &str = include_str!("collation/locales.txt");
const FIRST_ICU_OID: u32 = 12_342;
const ICU_SUFFIX: &str = "-x-icu";

/// A collation definition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollationDef {
    /// The oid in `pg_collation`.
    pub oid: u32,
    /// The schema name.
    pub schema: String,
    /// The collation name.
    pub name: String,
    /// The locale, as declared.
    pub locale: String,
    /// True for an ICU collation, false for a bytewise one.
    pub is_icu: bool,
    /// True if only identical strings compare equal.
    pub is_deterministic: bool,
}

/// A collation with its collator loaded.
pub struct NamedCollation {
    /// The definition.
    pub def: CollationDef,
    /// The ICU collator, or `None` for byte order.
    pub order: Option<IcuOrder>,
    /// The order of `citext` under the ICU collator.
    folded: Option<IcuOrder>,
}

impl CollationDef {
    /// Returns the built-in collations.
    pub fn built_in() -> impl Iterator<Item = CollationDef> {
        let def = |oid, name: String, locale: &str, is_icu| CollationDef {
            oid,
            schema: "pg_catalog".to_owned(),
            name,
            locale: locale.to_owned(),
            is_icu,
            is_deterministic: true,
        };
        let bytewise = BYTEWISE
            .into_iter()
            .map(move |(oid, name, locale)| def(oid, name.to_owned(), locale, false));
        let locales = (FIRST_ICU_OID..).zip(LOCALES.split_whitespace());
        bytewise.chain(
            locales
                .map(move |(oid, locale)| def(oid, format!("{locale}{ICU_SUFFIX}"), locale, true)),
        )
    }

    /// Looks up a built-in collation by OID.
    pub fn of_oid(oid: u32) -> Option<&'static CollationDef> {
        static ALL: LazyLock<Vec<CollationDef>> =
            LazyLock::new(|| CollationDef::built_in().collect());
        ALL.binary_search_by_key(&oid, |def| def.oid).ok().map(|at| &ALL[at])
    }

    /// Looks up a built-in collation by name.
    pub fn named(name: &str) -> Option<CollationDef> {
        let count = if name.ends_with(ICU_SUFFIX) { usize::MAX } else { BYTEWISE.len() };
        CollationDef::built_in().take(count).find(|def| def.name == name)
    }

    /// Returns the quoted, schema-qualified name.
    pub fn qualified(&self) -> String {
        [&self.schema, &self.name].map(|part| quoted_identifier(part)).join(".")
    }

    /// Interns the collation for the life of the process. Fails with 22023 for an invalid locale.
    pub fn kept(self) -> SqlResult<&'static NamedCollation> {
        intern(&self, || {
            let open = || IcuOrder::new(&self.locale, self.is_deterministic);
            let order = self.is_icu.then(open).transpose()?;
            let folded = order.as_ref().map(|order| IcuOrder::folded(order.text())).transpose()?;
            let texts =
                string_bytes(&self.schema) + string_bytes(&self.name) + 4 * self.locale.len();
            Ok((NamedCollation { def: self.clone(), order, folded }, texts + size_of::<IcuOrder>()))
        })
    }
}

impl fmt::Debug for NamedCollation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.def.fmt(f)
    }
}

impl PartialEq for NamedCollation {
    fn eq(&self, other: &Self) -> bool {
        self.def == other.def
    }
}

impl Eq for NamedCollation {}

impl PartialOrd for NamedCollation {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for NamedCollation {
    fn cmp(&self, other: &Self) -> Ordering {
        self.def.cmp(&other.def)
    }
}

impl Hash for NamedCollation {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.def.hash(state);
    }
}

/// How an expression's collation was derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Derivation {
    /// From a column or a type.
    Implicit(&'static NamedCollation),
    /// From a COLLATE clause.
    Explicit(&'static NamedCollation),
    /// Two operands have different collations. This is an error only if a collation is needed.
    Conflict(&'static NamedCollation, &'static NamedCollation),
}

impl Derivation {
    /// The collation, unless there is a conflict.
    pub fn collation(self) -> Option<&'static NamedCollation> {
        match self {
            Derivation::Implicit(collation) | Derivation::Explicit(collation) => Some(collation),
            Derivation::Conflict(..) => None,
        }
    }

    /// Returns the derivation for a column: explicit becomes implicit, and the default collation is
    /// dropped.
    pub fn of_column(self) -> Option<Derivation> {
        match self.collation() {
            Some(collation) if collation.def.oid == DEFAULT_COLLATION => None,
            collation => Some(collation.map_or(self, Derivation::Implicit)),
        }
    }

    /// Combines two operands' derivations. Fails with 42P21 if explicit collations differ.
    pub fn with(self, other: Derivation) -> SqlResult<Derivation> {
        use Derivation::{Conflict, Explicit, Implicit};
        Ok(match (self, other) {
            (Explicit(a), Explicit(b)) if a != b => return Err(mismatch("explicit", a, b)),
            (Explicit(_), _) | (Conflict(..), Implicit(_) | Conflict(..)) => self,
            (Implicit(a), Implicit(b)) if a != b => Conflict(a, b),
            _ => other,
        })
    }

    /// Fails with 42P21 on a conflict. Used where values are sorted or deduplicated.
    pub fn check(self) -> SqlResult<()> {
        match self {
            Derivation::Conflict(a, b) => Err(mismatch("implicit", a, b)
                .hint("You can choose the collation by applying the COLLATE clause to one or both expressions.")),
            _ => Ok(()),
        }
    }
}

fn mismatch(how: &str, a: &NamedCollation, b: &NamedCollation) -> SqlError {
    let text = format!(
        "collation mismatch between {how} collations \"{}\" and \"{}\"",
        a.def.name, b.def.name
    );
    SqlError::new(SqlState::COLLATION_MISMATCH, text)
}

/// A string or string array type with a collation.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollatedType {
    /// The type without the collation.
    pub over: SqlType,
    /// The collation and its derivation.
    pub derivation: Derivation,
    /// For an array, the collated element type.
    pub(super) element: Option<SqlType>,
}

impl SqlType {
    /// True iff it may have a collation.
    pub fn is_collatable(self) -> bool {
        self.element().unwrap_or(self).def().collation != Collation::None
    }

    /// Sets or clears the collation. Has no effect on non-collatable types.
    pub fn collated(self, derivation: Option<Derivation>) -> SqlResult<SqlType> {
        let over = self.uncollated();
        let Some(derivation) = derivation.filter(|_| over.is_collatable()) else { return Ok(over) };
        let ty = intern((over.version(), derivation), || {
            let element = over.element().map(|element| element.collated(Some(derivation)));
            Ok((CollatedType { over, derivation, element: element.transpose()? }, 0))
        });
        ty.map(SqlType::Collated)
    }

    /// Removes the collation. A domain keeps its declared collation.
    #[inline]
    pub fn uncollated(self) -> SqlType {
        match self {
            SqlType::Collated(ty) => ty.over,
            ty => ty,
        }
    }

    /// Returns the type for a column, with any collation made implicit.
    pub fn of_column(self) -> SqlResult<SqlType> {
        match self {
            SqlType::Collated(ty) => self.collated(ty.derivation.of_column()),
            ty => Ok(ty),
        }
    }

    /// Returns the collation's derivation, or `None` for the database default (C2).
    #[inline]
    pub fn derivation(self) -> Option<Derivation> {
        match self {
            SqlType::Collated(ty) => Some(ty.derivation),
            SqlType::Domain(domain) => domain.get().over.derivation(),
            SqlType::Array(element) => element.user?.ty().derivation(),
            _ => None,
        }
    }

    /// Returns the collation, or `None` for the database default.
    pub fn collation(self) -> Option<&'static NamedCollation> {
        self.derivation()?.collation()
    }

    /// The oid of its collation; zero if it has none.
    pub fn collation_oid(self) -> u32 {
        match (self.derivation(), self.element().unwrap_or(self).def().collation) {
            (Some(derivation), _) => derivation.collation().map_or(0, |known| known.def.oid),
            (None, Collation::None) => 0,
            (None, Collation::Default) => DEFAULT_COLLATION,
            (None, Collation::C) => C_COLLATION,
        }
    }

    /// True for `citext`, and for its arrays and domains.
    #[inline]
    pub fn ignores_case(self) -> bool {
        match self {
            SqlType::Citext => true,
            SqlType::Array(element) => element.id == TypeId::Citext,
            SqlType::Collated(ty) => ty.over.ignores_case(),
            SqlType::Domain(domain) => domain.get().over.ignores_case(),
            _ => false,
        }
    }

    /// Returns the collator, or `None` for byte order.
    #[inline]
    pub fn text_order(self) -> Option<&'static IcuOrder> {
        if self.ignores_case() {
            let collated = self.collation().and_then(|collation| collation.folded.as_ref());
            return Some(collated.unwrap_or(&icu::FOLDED_BYTES));
        }
        self.collation()?.order.as_ref()
    }

    /// True if both types sort strings the same way.
    pub fn orders_like(self, other: SqlType) -> bool {
        self.text_order().map(IcuOrder::text) == other.text_order().map(IcuOrder::text)
    }
}
