//! Collations. A collation belongs to the type ([`SqlType::Collated`]), not to the value.
//!
//! - COLLATION-1. A collated type behaves like its base type except for ordering. Comparing,
//!   hashing and key encoding through the type use the collation.
//! - COLLATION-2. Other types order bytewise. The [database's locale](super::DatabaseLocale) tells
//!   which type orders their values in its collation.
//! - COLLATION-3. Functions see values, not types. The binder derives an operation's collation as
//!   PostgreSQL does, and either passes it to the function or makes the function compare sort keys.

mod icu;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

pub use icu::{COLLATION_VERSION, IcuOrder};

use super::{Collation, SqlType, TypeId};
use crate::accounts::string_bytes;
use crate::error::{SqlError, SqlResult, SqlState};
use crate::identifier::quoted_identifier;
use crate::loaded::{self, Definition, Handle, Key, Loaded};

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
/// Collations of PostgreSQL 16 and 17: oid, name, locale, and whether ICU provides the order.
const NEWER: [(u32, &str, &str, bool); 2] =
    [(811, "pg_c_utf8", "C.utf8", false), (963, "unicode", "und", true)];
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
#[derive(Clone)]
pub struct NamedCollation {
    /// The definition.
    pub def: CollationDef,
    /// The ICU collator, or `None` for byte order.
    pub order: Option<TextOrder>,
    /// The order of `citext` under the ICU collator.
    folded: Option<TextOrder>,
}

/// Shares an [`IcuOrder`]. That of `citext` in the database collation needs no reference count.
#[derive(Clone)]
pub struct TextOrder(Option<Arc<IcuOrder>>);

impl TextOrder {
    const FOLDED_BYTES: TextOrder = TextOrder(None);

    fn of(order: IcuOrder) -> TextOrder {
        TextOrder(Some(Arc::new(order)))
    }
}

impl Deref for TextOrder {
    type Target = IcuOrder;

    fn deref(&self) -> &IcuOrder {
        self.0.as_deref().unwrap_or(&icu::FOLDED_BYTES)
    }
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
        let icu = locales
            .map(move |(oid, locale)| def(oid, format!("{locale}{ICU_SUFFIX}"), locale, true));
        let newer = NEWER
            .into_iter()
            .map(move |(oid, name, locale, is_icu)| def(oid, name.to_owned(), locale, is_icu));
        bytewise.chain(icu).chain(newer)
    }

    /// Looks up a built-in collation by OID.
    pub fn of_oid(oid: u32) -> Option<&'static CollationDef> {
        static ALL: LazyLock<Vec<CollationDef>> = LazyLock::new(|| {
            let mut all: Vec<CollationDef> = CollationDef::built_in().collect();
            all.sort_unstable_by_key(|def| def.oid);
            all
        });
        ALL.binary_search_by_key(&oid, |def| def.oid).ok().map(|at| &ALL[at])
    }

    /// Looks up a built-in collation by name.
    pub fn named(name: &str) -> Option<CollationDef> {
        if let Some((oid, ..)) = NEWER.iter().find(|(_, newer, ..)| *newer == name) {
            return CollationDef::of_oid(*oid).cloned();
        }
        let count = if name.ends_with(ICU_SUFFIX) { usize::MAX } else { BYTEWISE.len() };
        CollationDef::built_in().take(count).find(|def| def.name == name)
    }

    /// Returns the quoted, schema-qualified name.
    pub fn qualified(&self) -> String {
        [&self.schema, &self.name].map(|part| quoted_identifier(part)).join(".")
    }

    /// Loads the collation. Fails with 22023 for an invalid locale.
    pub fn kept(self) -> SqlResult<Loaded<NamedCollation>> {
        loaded::share(&self, || {
            let open = || IcuOrder::new(&self.locale, self.is_deterministic);
            let order = self.is_icu.then(open).transpose()?;
            let folded = order.as_ref().map(|order| IcuOrder::folded(order.text())).transpose()?;
            let texts =
                string_bytes(&self.schema) + string_bytes(&self.name) + 4 * self.locale.len();
            // The folded order contains a second collator.
            let bytes = texts + if self.is_icu { 3 * size_of::<IcuOrder>() } else { 0 };
            let order = order.map(TextOrder::of);
            let folded = folded.map(TextOrder::of);
            Ok((NamedCollation { def: self.clone(), order, folded }, bytes))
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

impl Definition for NamedCollation {
    fn type_oid(&self) -> u32 {
        self.def.oid
    }
}

/// How an expression's collation was derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Derivation {
    /// From a column or a type.
    Implicit(Handle<NamedCollation>),
    /// From a COLLATE clause.
    Explicit(Handle<NamedCollation>),
    /// Two operands have different collations. This is an error only if a collation is needed.
    Conflict(Handle<NamedCollation>, Handle<NamedCollation>),
}

impl Derivation {
    /// The collation, unless there is a conflict.
    pub fn collation(self) -> Option<Loaded<NamedCollation>> {
        match self {
            Derivation::Implicit(collation) | Derivation::Explicit(collation) => {
                Some(collation.get())
            }
            Derivation::Conflict(..) => None,
        }
    }

    /// Returns the keys of the definitions that it refers to.
    fn keys(self) -> [Key; 2] {
        match self {
            Derivation::Implicit(only) | Derivation::Explicit(only) => [only.key(); 2],
            Derivation::Conflict(a, b) => [a.key(), b.key()],
        }
    }

    /// Returns the derivation for a column: explicit becomes implicit, and the default collation is
    /// dropped.
    pub fn of_column(self) -> Option<Derivation> {
        match self.collation() {
            Some(collation) if collation.def.oid == DEFAULT_COLLATION => None,
            collation => Some(collation.map_or(self, |known| Derivation::Implicit(known.handle()))),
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

fn mismatch(how: &str, a: Handle<NamedCollation>, b: Handle<NamedCollation>) -> SqlError {
    let text = format!(
        "collation mismatch between {how} collations \"{}\" and \"{}\"",
        a.get().def.name,
        b.get().def.name
    );
    SqlError::new(SqlState::COLLATION_MISMATCH, text)
}

/// A string or string array type with a collation.
#[derive(Clone)]
pub struct CollatedType {
    /// The type without the collation.
    pub over: SqlType,
    /// The collation and its derivation.
    pub derivation: Derivation,
    /// For an array, the collated element type.
    pub(super) element: Option<SqlType>,
    order: Option<TextOrder>,
}

impl Definition for CollatedType {
    fn type_oid(&self) -> u32 {
        // The type has no OID of its own.
        0
    }
}

impl fmt::Debug for CollatedType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CollatedType").field(&self.over).field(&self.derivation).finish()
    }
}

/// Refers to a [`CollatedType`], like a [`Handle`]. It repeats what code needs for each value, so
/// that a bytewise collation costs no lookup.
#[derive(Clone, Copy)]
pub struct CollatedHandle {
    pub(super) key: Key,
    /// A fingerprint that is the same for all versions of the underlying type.
    identity: [u32; 2],
    /// The ID of the underlying type, or `None` for an array.
    pub(super) id: Option<TypeId>,
    has_order: bool,
}

impl CollatedHandle {
    /// Returns the definition.
    pub fn get(self) -> Loaded<CollatedType> {
        Handle::of_key(self.key).get()
    }
}

impl fmt::Debug for CollatedHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&Handle::<CollatedType>::of_key(self.key), f)
    }
}

impl PartialEq for CollatedHandle {
    fn eq(&self, other: &Self) -> bool {
        self.identity == other.identity
    }
}

impl Eq for CollatedHandle {}

impl PartialOrd for CollatedHandle {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for CollatedHandle {
    fn cmp(&self, other: &Self) -> Ordering {
        self.identity.cmp(&other.identity)
    }
}

/// Leaves out the fingerprint, which differs between processes.
impl Hash for CollatedHandle {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}

/// Returns the order of strings under a collation, or `None` for byte order.
fn order_under(collation: Option<Loaded<NamedCollation>>, ignores_case: bool) -> Option<TextOrder> {
    if ignores_case {
        let folded = collation.and_then(|collation| collation.folded.clone());
        return Some(folded.unwrap_or(TextOrder::FOLDED_BYTES));
    }
    collation?.order.clone()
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
        let collations = (derivation, derivation.keys());
        let handle = loaded::load((over.version(), collations), || {
            over.hold();
            derivation.keys().into_iter().for_each(loaded::hold);
            let element = over.element().map(|element| element.collated(Some(derivation)));
            let order = order_under(derivation.collation(), over.ignores_case());
            Ok((CollatedType { over, derivation, element: element.transpose()?, order }, 0))
        })?;
        let [identity, _] = loaded::fingerprint((over, collations));
        Ok(SqlType::Collated(CollatedHandle {
            key: handle.key(),
            identity: [identity as u32, (identity >> 32) as u32],
            id: TypeId::of(over),
            has_order: handle.get().order.is_some(),
        }))
    }

    /// Removes the collation. A domain keeps its declared collation.
    #[inline]
    pub fn uncollated(self) -> SqlType {
        match self {
            SqlType::Collated(ty) => ty.get().over,
            ty => ty,
        }
    }

    /// Returns the type for a column, with any collation made implicit.
    pub fn of_column(self) -> SqlResult<SqlType> {
        match self {
            SqlType::Collated(ty) => self.collated(ty.get().derivation.of_column()),
            ty => Ok(ty),
        }
    }

    /// Returns the collation's derivation, or `None` for the database default (COLLATION-2).
    #[inline]
    pub fn derivation(self) -> Option<Derivation> {
        match self {
            SqlType::Collated(ty) => Some(ty.get().derivation),
            SqlType::Domain(domain) => domain.get().over.derivation(),
            SqlType::Array(element) => element.user?.ty().derivation(),
            _ => None,
        }
    }

    /// Returns the collation, or `None` for the database default.
    pub fn collation(self) -> Option<Loaded<NamedCollation>> {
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
            SqlType::Collated(ty) => ty.get().over.ignores_case(),
            SqlType::Domain(domain) => domain.get().over.ignores_case(),
            _ => false,
        }
    }

    /// Returns the collator, or `None` for byte order.
    #[inline]
    pub fn text_order(self) -> Option<TextOrder> {
        match self {
            SqlType::Collated(ty) if ty.has_order => ty.get().order.clone(),
            SqlType::Collated(_) => None,
            SqlType::Citext => Some(TextOrder::FOLDED_BYTES),
            SqlType::Domain(_) | SqlType::Array(_) => {
                order_under(self.collation(), self.ignores_case())
            }
            _ => None,
        }
    }

    /// True if both types sort strings the same way.
    pub fn orders_like(self, other: SqlType) -> bool {
        let own = self.text_order();
        let other = other.text_order();
        own.as_deref().map(IcuOrder::text) == other.as_deref().map(IcuOrder::text)
    }
}
