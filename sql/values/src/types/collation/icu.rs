//! ICU's orders of texts, by the names that PostgreSQL's users give them.

use std::cmp::Ordering;

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_locale_core::Locale;

use crate::error::{SqlError, SqlResult, SqlState};

/// Before the locale in the text of an order in which different texts may be equal.
const LOOSE: char = '~';
/// Between a sort key and the bytes of its text: less than all that a sort key has.
const SEPARATOR: u8 = 0;

/// What ICU's older names of locales call the keywords of BCP 47, and their values.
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

/// An order of texts.
pub struct IcuOrder {
    collator: CollatorBorrowed<'static>,
    /// What ICU takes for equal is ordered by its bytes: only the same texts are equal.
    pub is_deterministic: bool,
    /// It has an `i` without a dot, and an `I` with one.
    pub is_turkic: bool,
    text: String,
}

/// `de_DE.utf8@collation=phonebook` as `de-de-u-co-phonebk`.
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

/// What a locale's keywords say that the collator does not take from the locale itself.
fn options_of(locale: &Locale) -> SqlResult<CollatorOptions> {
    let mut options = CollatorOptions::default();
    for (key, value) in locale.extensions.unicode.keywords.iter() {
        // True is what a keyword without a value says.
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
    /// That of a locale.
    pub fn new(locale: &str, is_deterministic: bool) -> SqlResult<IcuOrder> {
        let invalid = |error: &dyn std::fmt::Display| {
            let text = format!("could not open collator for locale \"{locale}\": {error}");
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
        };
        let parsed = Locale::try_from_str(&as_tag(locale)).map_err(|error| invalid(&error))?;
        let collator =
            CollatorBorrowed::try_new(CollatorPreferences::from(&parsed), options_of(&parsed)?);
        Ok(IcuOrder {
            collator: collator.map_err(|error| invalid(&error))?,
            is_deterministic,
            is_turkic: matches!(parsed.id.language.as_str(), "tr" | "az"),
            text: if is_deterministic { parsed.to_string() } else { format!("{LOOSE}{parsed}") },
        })
    }

    /// All that it is, for functions that are told an order. Equal orders of different names have the same.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// See [`IcuOrder::text`].
    pub fn of_text(text: &str) -> SqlResult<IcuOrder> {
        IcuOrder::new(text.trim_start_matches(LOOSE), !text.starts_with(LOOSE))
    }

    /// The order of two texts.
    pub fn compare(&self, a: &str, b: &str) -> Ordering {
        match a == b {
            true => Ordering::Equal,
            false if self.is_deterministic => self.collator.compare(a, b).then_with(|| a.cmp(b)),
            false => self.collator.compare(a, b),
        }
    }

    /// Bytes that are ordered as the text is, and are the same for equal texts. Indexes have them (`docs/storage-format.md`).
    pub fn key(&self, text: &str) -> Vec<u8> {
        let mut key = Vec::with_capacity(3 * text.len() + 8);
        let Ok(()) = self.collator.write_sort_key_to(text, &mut key);
        if self.is_deterministic {
            key.push(SEPARATOR);
            key.extend_from_slice(text.as_bytes());
        }
        key
    }

    /// The text that a key was made of, if the key says.
    pub fn text_in<'k>(&self, key: &'k [u8]) -> Option<&'k str> {
        // No text has that byte.
        let at =
            key.iter().rposition(|byte| *byte == SEPARATOR).filter(|_| self.is_deterministic)?;
        std::str::from_utf8(&key[at + 1..]).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXTS: [&str; 18] = [
        "", " ", "-a", "a", "A", "ä", "a\u{308}", "ab", "a b", "a-c", "ß", "ss", "10", "9", "z",
        "日本", "😀", "\u{1}",
    ];

    #[test]
    fn keys_are_ordered_as_their_texts() {
        for locale in
            ["und", "sv", "und-u-kn-ka-shifted", "und-u-ks-level1", "fr-CA", "und-u-ks-identic"]
        {
            for is_deterministic in [true, false] {
                let order =
                    IcuOrder::of_text(IcuOrder::new(locale, is_deterministic).unwrap().text())
                        .unwrap();
                for (a, b) in TEXTS.iter().flat_map(|a| TEXTS.iter().map(move |b| (a, b))) {
                    assert_eq!(
                        order.key(a).cmp(&order.key(b)),
                        order.compare(a, b),
                        "{locale} {a} {b}"
                    );
                    assert_eq!(order.text_in(&order.key(a)), is_deterministic.then_some(*a));
                }
            }
        }
    }

    /// Keys are stored. If another version of the crate or its data fails this, it needs a new format of them.
    #[test]
    fn keys_are_what_stores_have() {
        let mut sum = 0u64;
        for locale in ["und", "de@collation=phonebook", "sv_SE", "ja", "zh"] {
            let order = IcuOrder::new(locale, false).unwrap();
            for letter in (' '..='\u{9fff}').step_by(3) {
                let key = order.key(letter.encode_utf8(&mut [0; 4]));
                sum = key
                    .iter()
                    .fold(sum, |sum, byte| sum.wrapping_mul(1_099_511_628_211) ^ u64::from(*byte));
            }
        }
        assert_eq!(sum, 742_986_662_350_785_224);
    }
}
