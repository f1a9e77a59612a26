//! The locale of a database, which gives the collation "default" its meaning.
//!
//! - LOCALE-1. No column or expression has the database's order in its type, so equality, hashing
//!   and storage cost the same in every database. Whatever orders values asks the locale for the
//!   [type](DatabaseLocale::ordered) or the [pattern](DatabaseLocale::pattern) to order them by.
//! - LOCALE-2. The order is deterministic, and a database's locale never changes.
//! - LOCALE-3. The locale owns the types that it returns. Every session of the database and every
//!   descriptor of its tables owns the locale.

use std::fmt;

use super::collation::{CollationDef, DEFAULT_COLLATION, Derivation, NamedCollation};
use super::pattern::{of_fields, pattern_of};
use super::{Datum, Form, SqlType, TypeId};
use crate::accounts::stored;
use crate::case::CaseRules;
use crate::error::{SqlError, SqlResult, SqlState};
use crate::loaded::{self, Loaded};

/// The longest name of a locale, in bytes.
const MAX_NAME_BYTES: usize = 128;
/// Makes ICU ignore spaces, punctuation and symbols other than currencies, as the GNU C library does.
/// Bytes then break the ties, which is closer to that library than ICU's fourth level.
const LIKE_GLIBC: &str = "-u-ka-shifted-kv-symbol";
const STRINGS: [TypeId; 3] = [TypeId::Text, TypeId::Char, TypeId::Citext];

/// A database's locale. The default value orders text by bytes, and maps case like "C.UTF-8".
#[derive(Clone, Default)]
pub struct DatabaseLocale(Option<Loaded<Definition>>);

#[derive(Clone)]
struct Definition {
    /// LC_COLLATE, LC_CTYPE and, if ICU is the provider, ICU_LOCALE.
    names: Vec<String>,
    case: CaseRules,
    order: Option<Order>,
}

#[derive(Clone)]
struct Order {
    collation: Loaded<NamedCollation>,
    /// Each of [`STRINGS`] and its array, with the collation.
    types: Vec<[SqlType; 2]>,
}

/// Returns the ICU locale for a name of the C library, such as `sr_RS.UTF-8@latin`, or `None` for
/// one that orders by bytes.
fn icu_locale_of(name: &str) -> SqlResult<Option<String>> {
    let (rest, modifier) = name.split_once('@').unwrap_or((name, ""));
    let (tag, encoding) = rest.split_once('.').unwrap_or((rest, "utf8"));
    let (language, region) = tag.split_once(['_', '-']).unwrap_or((tag, ""));
    let is_code = |code: &str| {
        (2..=3).contains(&code.len()) && code.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let is_bytewise = matches!(tag, "C" | "POSIX");
    if !is_bytewise && !(is_code(language) && (region.is_empty() || is_code(region))) {
        return Err(invalid_name(name));
    }
    if !encoding.replace('-', "").eq_ignore_ascii_case("utf8") {
        let text = format!("encoding \"UTF8\" does not match locale \"{name}\"");
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
    }
    let script = match modifier {
        "latin" => "Latn",
        "cyrillic" => "Cyrl",
        _ => "",
    };
    let parts = [language, script, region].into_iter().filter(|part| !part.is_empty());
    Ok((!is_bytewise).then(|| parts.collect::<Vec<_>>().join("-")))
}

fn invalid_name(name: &str) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("invalid locale name: \"{name}\""))
}

impl Definition {
    fn new(names: &[String]) -> SqlResult<Definition> {
        if let Some(long) = names.iter().find(|name| name.len() > MAX_NAME_BYTES) {
            return Err(invalid_name(long));
        }
        let (locale, case) = match names {
            [_, _, icu] => (Some(icu.clone()), CaseRules::of_icu_locale(icu)),
            // The C library maps one character at a time, and only Turkic languages differ.
            [collate, ctype] => {
                let case = match icu_locale_of(ctype)?.map(|it| CaseRules::of_icu_locale(&it)) {
                    None if !ctype.contains('.') => CaseRules::Ascii,
                    Some(CaseRules::Turkic) => CaseRules::Turkic,
                    _ => CaseRules::Database,
                };
                (icu_locale_of(collate)?.map(|locale| locale + LIKE_GLIBC), case)
            }
            _ => return Err(SqlError::internal("a locale has two or three names")),
        };
        Ok(Definition { names: names.to_vec(), case, order: locale.map(Order::new).transpose()? })
    }
}

impl Order {
    fn new(locale: String) -> SqlResult<Order> {
        let schema = "pg_catalog".to_owned();
        let name = "default".to_owned();
        let oid = DEFAULT_COLLATION;
        let is_icu = true;
        let is_deterministic = true;
        let collation =
            CollationDef { oid, schema, name, locale, is_icu, is_deterministic }.kept()?;
        let derivation = Some(Derivation::Implicit(collation.handle()));
        let both =
            |id: TypeId| Ok([id.def().ty.collated(derivation)?, id.array().collated(derivation)?]);
        Ok(Order { types: STRINGS.into_iter().map(both).collect::<SqlResult<_>>()?, collation })
    }
}

impl DatabaseLocale {
    /// Loads the locale with these [names](Self::names). Fails with 42809 or 22023 for an invalid one.
    pub fn new(names: &[String]) -> SqlResult<DatabaseLocale> {
        if names.is_empty() {
            return Ok(DatabaseLocale::default());
        }
        let bytes = names.iter().map(String::len).sum();
        let loaded = loaded::share(names, || Ok((Definition::new(names)?, bytes)))?;
        Ok(DatabaseLocale(Some(loaded)))
    }

    /// Like [`Self::new`], for names from the catalog, which no role's limit may refuse.
    pub fn of_stored(names: &[String]) -> SqlResult<DatabaseLocale> {
        stored(|| DatabaseLocale::new(names))
    }

    /// Returns LC_COLLATE, LC_CTYPE and, if ICU is the provider, ICU_LOCALE. The default has none.
    pub fn names(&self) -> &[String] {
        self.0.as_ref().map_or(&[], |own| &own.names)
    }

    /// Returns LC_COLLATE.
    pub fn collate(&self) -> &str {
        self.names().first().map_or("C", String::as_str)
    }

    /// Returns LC_CTYPE.
    pub fn ctype(&self) -> &str {
        self.names().get(1).map_or("C.UTF-8", String::as_str)
    }

    /// Returns ICU_LOCALE, if ICU is the provider.
    pub fn icu(&self) -> Option<&str> {
        self.names().get(2).map(String::as_str)
    }

    /// True unless this is the default value.
    #[inline]
    pub fn is_set(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the rules for letters and their case.
    pub fn case_rules(&self) -> CaseRules {
        self.0.as_ref().map_or(CaseRules::Database, |own| own.case)
    }

    /// Returns the collation "default", unless it orders by bytes.
    #[inline]
    pub fn collation(&self) -> Option<&Loaded<NamedCollation>> {
        Some(&self.0.as_ref()?.order.as_ref()?.collation)
    }

    /// Returns a type that orders the values of a string type or its array as the database does. It
    /// lacks any modifier or domain. Returns `None` if the locale does not affect such a type.
    #[inline]
    pub fn reordered(&self, ty: SqlType) -> Option<SqlType> {
        let order = self.0.as_ref()?.order.as_ref()?;
        let element = ty.element();
        let at = match element.unwrap_or(ty).form() {
            Form::Text if ty.ignores_case() => 2,
            Form::Text => 0,
            Form::Padded => 1,
            _ => return None,
        };
        let ordered = order.types[at][usize::from(element.is_some())];
        (ty.collation_oid() == DEFAULT_COLLATION).then_some(ordered)
    }

    /// Like [`Self::reordered`], but returns other types as they are.
    #[inline]
    pub fn ordered(&self, ty: SqlType) -> SqlType {
        self.reordered(ty).unwrap_or(ty)
    }

    /// Returns the [pattern](super::pattern) that orders values of any type as the database does.
    pub fn pattern(&self, ty: SqlType) -> Datum {
        match (ty.element(), ty.underlying()) {
            _ if self.collation().is_none() => pattern_of(ty),
            (Some(element), _) => self.pattern(element),
            (None, SqlType::Composite(row)) => {
                of_fields(row.get().fields.iter().map(|field| self.pattern(field.ty)))
            }
            // Only the values show where these have strings.
            (None, SqlType::Record | SqlType::Jsonb | SqlType::Unknown) => {
                pattern_of(self.ordered(SqlType::Text))
            }
            _ => pattern_of(self.ordered(ty)),
        }
    }

    /// True if the order of a type's values depends on the locale.
    pub fn affects(&self, ty: SqlType) -> bool {
        self.collation().is_some() && self.pattern(ty) != pattern_of(ty)
    }

    /// True if both sort strings in the same way.
    pub fn orders_like(&self, other: &DatabaseLocale) -> bool {
        self.ordered(SqlType::Text).orders_like(other.ordered(SqlType::Text))
    }
}

impl PartialEq for DatabaseLocale {
    fn eq(&self, other: &Self) -> bool {
        self.names() == other.names()
    }
}

impl Eq for DatabaseLocale {}

impl fmt::Debug for DatabaseLocale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DatabaseLocale").field(&self.names()).finish()
    }
}

/// Shows the name that decides the order.
impl fmt::Display for DatabaseLocale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.icu().unwrap_or(self.collate()))
    }
}
