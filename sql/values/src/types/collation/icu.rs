//! ICU collators, opened by the locale names that PostgreSQL accepts, and the order of `citext`.

use std::borrow::Cow;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::rc::Rc;

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_locale_core::Locale;

use crate::case::{fold, fold_char};
use crate::error::{SqlError, SqlResult, SqlState};

/// Identifies the sort keys of the compiled-in library. Each index records it.
///
/// An update that changes any key must raise it. It must then also change [`IcuOrder::text`], so
/// that a node of the other version declines a pushed-down comparison.
pub const COLLATION_VERSION: u32 = 1;

/// The number of collators that each thread keeps open.
const RECENT_ORDERS: usize = 4;

/// Prefix that marks a nondeterministic collator in its text form.
const LOOSE: char = '~';
/// Prefix that marks an order of lower-cased text.
const FOLDED: &str = "^";
/// Separates a sort key from the original text. Sorts below every sort key byte.
const SEPARATOR: u8 = 0;

/// Maps ICU's legacy locale keywords and values to BCP 47.
const OLD_WORDS: [(&str, &str); 21] = [
    ("collation", "co"),
    ("colalternate", "ka"),
    ("colbackwards", "kb"),
    ("colcaselevel", "kc"),
    ("colcasefirst", "kf"),
    ("colnormalization", "kk"),
    ("colnumeric", "kn"),
    ("colreorder", "kr"),
    ("colstrength", "ks"),
    ("maxvariable", "kv"),
    ("primary", "level1"),
    ("secondary", "level2"),
    ("tertiary", "level3"),
    ("quaternary", "level4"),
    ("identical", "identic"),
    ("non-ignorable", "noignore"),
    ("phonebook", "phonebk"),
    ("traditional", "trad"),
    ("dictionary", "dict"),
    ("yes", "true"),
    ("no", "false"),
];

#[allow(clippy::large_enum_variant, reason = "boxing would allocate for each sort key")]
enum Rule {
    Icu(CollatorBorrowed<'static>),
    /// Compares lower-cased text in another order, or bytewise.
    Folded(Option<Box<IcuOrder>>),
}

/// The order of `citext` in the database collation.
pub(super) static FOLDED_BYTES: IcuOrder = IcuOrder::folded_bytes();

/// An order of strings other than that of their bytes.
pub struct IcuOrder {
    rule: Rule,
    /// True if ties are broken bytewise, so that only identical strings are equal.
    pub is_deterministic: bool,
    text: Cow<'static, str>,
}

/// Converts to BCP 47: `de_DE.utf8@collation=phonebook` becomes `de-de-u-co-phonebk`.
fn as_tag(locale: &str) -> String {
    let locale = locale.to_ascii_lowercase();
    let (language, keywords) = locale.split_once('@').unwrap_or((&locale, ""));
    let mut tag = match language.split('.').next().unwrap_or_default() {
        "" | "root" => "und".to_owned(),
        language => language.replace('_', "-"),
    };
    if !keywords.is_empty() {
        tag.push_str("-u");
        for word in keywords.split([';', '=']) {
            tag.push('-');
            tag.push_str(
                OLD_WORDS.iter().find(|(old, _)| *old == word).map_or(word, |(_, new)| new),
            );
        }
    }
    tag
}

/// Extracts the keyword options that the collator does not read from the locale itself.
fn options_of(locale: &Locale) -> SqlResult<CollatorOptions> {
    let mut options = CollatorOptions::default();
    for (key, value) in locale.extensions.unicode.keywords.iter() {
        // A keyword without a value means true.
        match (key.as_str(), value.to_string().as_str()) {
            ("ks", "level1") => options.strength = Some(Strength::Primary),
            ("ks", "level2") => options.strength = Some(Strength::Secondary),
            ("ks", "level3") => options.strength = Some(Strength::Tertiary),
            ("ks", "level4") => options.strength = Some(Strength::Quaternary),
            ("ks", "identic") => options.strength = Some(Strength::Identical),
            ("ka", "shifted") => options.alternate_handling = Some(AlternateHandling::Shifted),
            ("ka", "noignore") => {
                options.alternate_handling = Some(AlternateHandling::NonIgnorable)
            }
            ("kc", "" | "true") => options.case_level = Some(CaseLevel::On),
            ("kc", "false") => options.case_level = Some(CaseLevel::Off),
            ("kv", "space") => options.max_variable = Some(MaxVariable::Space),
            ("kv", "punct") => options.max_variable = Some(MaxVariable::Punctuation),
            ("kv", "symbol") => options.max_variable = Some(MaxVariable::Symbol),
            ("kv", "currency") => options.max_variable = Some(MaxVariable::Currency),
            (key @ ("ks" | "ka" | "kc" | "kv" | "kr" | "kb"), value) => {
                return Err(SqlError::unsupported(format!("a collation with \"{key}-{value}\"")));
            }
            _ => {}
        }
    }
    Ok(options)
}

impl IcuOrder {
    /// Opens the collator for a locale.
    pub fn new(locale: &str, is_deterministic: bool) -> SqlResult<IcuOrder> {
        let invalid = |error: &dyn std::fmt::Display| {
            let text = format!("could not open collator for locale \"{locale}\": {error}");
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
        };
        let parsed = Locale::try_from_str(&as_tag(locale)).map_err(|error| invalid(&error))?;
        let collator =
            CollatorBorrowed::try_new(CollatorPreferences::from(&parsed), options_of(&parsed)?);
        Ok(IcuOrder {
            rule: Rule::Icu(collator.map_err(|error| invalid(&error))?),
            is_deterministic,
            text: Cow::Owned(if is_deterministic {
                parsed.to_string()
            } else {
                format!("{LOOSE}{parsed}")
            }),
        })
    }

    const fn folded_bytes() -> IcuOrder {
        let text = Cow::Borrowed(FOLDED);
        IcuOrder { rule: Rule::Folded(None), is_deterministic: false, text }
    }

    /// Returns the case-insensitive variant of the ICU collator with this text form.
    pub(super) fn folded(inner: &str) -> SqlResult<IcuOrder> {
        let rule = Rule::Folded(Some(Box::new(IcuOrder::of_icu_text(inner)?)));
        Ok(IcuOrder { rule, text: format!("{FOLDED}{inner}").into(), ..IcuOrder::folded_bytes() })
    }

    /// Returns a canonical text form for passing the collator to functions. Aliases share the same
    /// text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// See [`IcuOrder::text`].
    pub fn of_text(text: &str) -> SqlResult<IcuOrder> {
        match text.strip_prefix(FOLDED) {
            Some("") => Ok(IcuOrder::folded_bytes()),
            Some(inner) => IcuOrder::folded(inner),
            None => IcuOrder::of_icu_text(text),
        }
    }

    /// Like [`IcuOrder::of_text`], for code that runs for each row.
    pub fn cached(text: &str) -> SqlResult<Rc<IcuOrder>> {
        thread_local! {
            static RECENT: RefCell<Vec<Rc<IcuOrder>>> = const { RefCell::new(Vec::new()) };
        }
        RECENT.with_borrow_mut(|recent| {
            if let Some(known) = recent.iter().find(|known| known.text == text) {
                return Ok(Rc::clone(known));
            }
            let order = Rc::new(IcuOrder::of_text(text)?);
            recent.truncate(RECENT_ORDERS - 1);
            recent.insert(0, Rc::clone(&order));
            Ok(order)
        })
    }

    fn of_icu_text(text: &str) -> SqlResult<IcuOrder> {
        IcuOrder::new(text.trim_start_matches(LOOSE), !text.starts_with(LOOSE))
    }

    /// Compares two strings.
    pub fn compare(&self, a: &str, b: &str) -> Ordering {
        match &self.rule {
            _ if a == b => Ordering::Equal,
            Rule::Icu(icu) if self.is_deterministic => icu.compare(a, b).then_with(|| a.cmp(b)),
            Rule::Icu(icu) => icu.compare(a, b),
            Rule::Folded(None) => a.chars().map(fold_char).cmp(b.chars().map(fold_char)),
            Rule::Folded(Some(inner)) => inner.compare(&fold(a), &fold(b)),
        }
    }

    /// Returns a sort key, identical for strings that compare equal. Indexes store these keys
    /// (`docs/internals/storage-format.md`).
    pub fn key(&self, text: &str) -> Vec<u8> {
        let collator = match &self.rule {
            Rule::Icu(collator) => collator,
            Rule::Folded(None) => return fold(text).into_owned().into_bytes(),
            Rule::Folded(Some(inner)) => return inner.key(&fold(text)),
        };
        let mut key = Vec::with_capacity(3 * text.len() + 8);
        let Ok(()) = collator.write_sort_key_to(text, &mut key);
        if self.is_deterministic {
            key.push(SEPARATOR);
            key.extend_from_slice(text.as_bytes());
        }
        key
    }

    /// Recovers the original string from a deterministic collator's key.
    pub fn text_in<'k>(&self, key: &'k [u8]) -> Option<&'k str> {
        // SQL strings never contain a zero byte.
        let at =
            key.iter().rposition(|byte| *byte == SEPARATOR).filter(|_| self.is_deterministic)?;
        std::str::from_utf8(&key[at + 1..]).ok()
    }
}
