//! Collations: orders of texts. A value does not know its own; its type does ([`SqlType::Collated`]).
//!
//! - C1. A type with a collation is, for all but the order of its values, the type that it is over. Whoever compares, hashes or makes keys
//!   by a type so does it by the collation.
//! - C2. A type without one has the database's, which orders by bytes like "C".
//! - C3. Functions see values and no types. So the binder, which derives what collation an operation has as PostgreSQL does, tells those
//!   that depend on it, or has them compare sort keys.

mod icu;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

pub use icu::IcuOrder;

use super::{Collation, SqlType, kept};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::identifier::quoted_identifier;

/// The oid of the database's collation.
pub const DEFAULT_COLLATION: u32 = 100;
/// That of "C".
pub const C_COLLATION: u32 = 950;

/// Those that order by bytes: oid, name, locale.
const BYTEWISE: [(u32, &str, &str); 5] = [
    (DEFAULT_COLLATION, "default", ""),
    (C_COLLATION, "C", "C"),
    (951, "POSIX", "POSIX"),
    (12_340, "ucs_basic", "C"),
    (12_341, "C.utf8", "C.utf8"),
];
/// The locales that PostgreSQL 15 has ICU's collations of. Their oids follow from their places, and are stored: new ones go to the end.
const LOCALES: &str = include_str!("collation/locales.txt");
const FIRST_ICU_OID: u32 = 12_342;
const ICU_SUFFIX: &str = "-x-icu";

/// What is said of a collation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollationDef {
    /// Its oid.
    pub oid: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Its locale, as it was written.
    pub locale: String,
    /// That is one of ICU's; otherwise it orders by bytes.
    pub is_icu: bool,
    /// Only the same texts are equal.
    pub is_deterministic: bool,
}

/// A collation that can be used.
pub struct NamedCollation {
    /// What is said of it.
    pub def: CollationDef,
    /// None orders by bytes.
    pub order: Option<IcuOrder>,
}

impl CollationDef {
    /// Those that every database has.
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

    /// The one of them with a name.
    pub fn named(name: &str) -> Option<CollationDef> {
        let count = if name.ends_with(ICU_SUFFIX) { usize::MAX } else { BYTEWISE.len() };
        CollationDef::built_in().take(count).find(|def| def.name == name)
    }

    /// Its name with its schema, as SQL.
    pub fn qualified(&self) -> String {
        [&self.schema, &self.name].map(|part| quoted_identifier(part)).join(".")
    }

    /// The collation, for as long as the process lives; 22023 if its locale is none.
    pub fn kept(self) -> SqlResult<&'static NamedCollation> {
        let order =
            self.is_icu.then(|| IcuOrder::new(&self.locale, self.is_deterministic)).transpose()?;
        kept(format!("collation {self:?}"), NamedCollation { def: self, order })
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

/// How an expression has come by its collation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Derivation {
    /// From a column or a type.
    Implicit(&'static NamedCollation),
    /// By COLLATE.
    Explicit(&'static NamedCollation),
    /// It has none, because two of its parts have different ones. That is an error only where one is needed.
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

    /// As a column of a query or a table has it. The database's own is as good as none there.
    pub fn of_column(self) -> Option<Derivation> {
        match self.collation() {
            Some(collation) if collation.def.oid == DEFAULT_COLLATION => None,
            collation => Some(collation.map_or(self, Derivation::Implicit)),
        }
    }

    /// That of something with two parts; 42P21 if both have been given different ones.
    pub fn with(self, other: Derivation) -> SqlResult<Derivation> {
        use Derivation::{Conflict, Explicit, Implicit};
        Ok(match (self, other) {
            (Explicit(a), Explicit(b)) if a != b => return Err(mismatch("explicit", a, b)),
            (Explicit(_), _) | (Conflict(..), Implicit(_) | Conflict(..)) => self,
            (Implicit(a), Implicit(b)) if a != b => Conflict(a, b),
            _ => other,
        })
    }

    /// 42P21 for a conflict, where values are sorted or told apart.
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

/// A type of texts, or of arrays of them, with a collation.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollatedType {
    /// The same without it.
    pub over: SqlType,
    /// Which, and why.
    pub derivation: Derivation,
    /// Of arrays: the type of the elements, with the collation.
    pub(super) element: Option<SqlType>,
}

impl SqlType {
    /// True iff it may have a collation.
    pub fn is_collatable(self) -> bool {
        self.element().unwrap_or(self).def().collation != Collation::None
    }

    /// The same with a collation, if it may have one; or with none of its own.
    pub fn collated(self, derivation: Option<Derivation>) -> SqlResult<SqlType> {
        let over = self.uncollated();
        let Some(derivation) = derivation.filter(|_| over.is_collatable()) else { return Ok(over) };
        let element =
            over.element().map(|element| element.collated(Some(derivation))).transpose()?;
        let ty = CollatedType { over, derivation, element };
        kept(format!("collated {ty:?}"), ty).map(SqlType::Collated)
    }

    /// The same without a collation of its own. A domain keeps its.
    #[inline]
    pub fn uncollated(self) -> SqlType {
        match self {
            SqlType::Collated(ty) => ty.over,
            ty => ty,
        }
    }

    /// The same as a column has it.
    pub fn of_column(self) -> SqlResult<SqlType> {
        match self {
            SqlType::Collated(ty) => self.collated(ty.derivation.of_column()),
            ty => Ok(ty),
        }
    }

    /// Its collation and why, unless that is the database's (C2).
    #[inline]
    pub fn derivation(self) -> Option<Derivation> {
        match self {
            SqlType::Collated(ty) => Some(ty.derivation),
            SqlType::Domain(domain) => domain.over.derivation(),
            SqlType::Array(element) => element.user?.ty().derivation(),
            _ => None,
        }
    }

    /// Its collation, if it has one that is not the database's.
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

    /// The order of its texts, unless that is by bytes.
    #[inline]
    pub fn text_order(self) -> Option<&'static IcuOrder> {
        self.collation()?.order.as_ref()
    }

    /// True iff texts are in the same order in both.
    pub fn orders_like(self, other: SqlType) -> bool {
        self.text_order().map(IcuOrder::text) == other.text_order().map(IcuOrder::text)
    }
}
