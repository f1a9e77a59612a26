//! `regconfig` and `regdictionary`. Unlike the other `reg` types, these resolve the names of
//! built-in objects without a catalog. Only a user's configuration or dictionary needs one.

use super::definition::{Codec, TypeDef};
use super::text::trim;
use super::{Datum, SqlType, TextFormat, oid};
use crate::error::{SqlError, SqlResult, SqlState};

/// The OID of the configuration `simple`.
pub const SIMPLE_CONFIGURATION: u32 = 3_748;
/// The OID of the dictionary `simple`.
pub const SIMPLE_DICTIONARY: u32 = 3_765;
/// The OID of the dictionary `unaccent`.
pub const UNACCENT_DICTIONARY: u32 = 14_300;
/// The OID of the default parser.
pub const DEFAULT_PARSER: u32 = 3_722;

const FIRST_STEMMER: u32 = 13_151;

/// The Snowball dictionaries. Stored OIDs derive from list positions, so only append.
#[rustfmt::skip]
const STEMMERS: [&str; 28] = [
    "arabic_stem", "armenian_stem", "basque_stem", "catalan_stem", "danish_stem", "dutch_stem",
    "english_stem", "finnish_stem", "french_stem", "german_stem", "greek_stem", "hindi_stem",
    "hungarian_stem", "indonesian_stem", "irish_stem", "italian_stem", "lithuanian_stem",
    "nepali_stem", "norwegian_stem", "portuguese_stem", "romanian_stem", "russian_stem",
    "serbian_stem", "spanish_stem", "swedish_stem", "tamil_stem", "turkish_stem", "yiddish_stem",
];

fn stemmers() -> impl Iterator<Item = (u32, &'static str)> {
    (FIRST_STEMMER..).step_by(2).zip(STEMMERS)
}

/// Returns the OID and name of each dictionary.
pub fn dictionaries() -> impl Iterator<Item = (u32, &'static str)> {
    let others = [(SIMPLE_DICTIONARY, "simple"), (UNACCENT_DICTIONARY, "unaccent")];
    others.into_iter().chain(stemmers())
}

/// Returns the OID and name of each configuration. A language's OID follows that of its stemmer.
pub fn configurations() -> impl Iterator<Item = (u32, &'static str)> {
    let languages = stemmers().map(|(oid, name)| (oid + 1, &name[..name.len() - "_stem".len()]));
    [(SIMPLE_CONFIGURATION, "simple")].into_iter().chain(languages)
}

pub(super) static REGCONFIG: TypeDef = TypeDef {
    array_oid: 3735,
    functions: [
        (3736, "regconfigin"),
        (3737, "regconfigout"),
        (3738, "regconfigrecv"),
        (3739, "regconfigsend"),
    ],
    codec: CODEC,
    examples: &["simple", "english"],
    ..oid::named(SqlType::RegConfig, 3734, "regconfig")
};

pub(super) static REGDICTIONARY: TypeDef = TypeDef {
    array_oid: 3770,
    functions: [
        (3771, "regdictionaryin"),
        (3772, "regdictionaryout"),
        (3773, "regdictionaryrecv"),
        (3774, "regdictionarysend"),
    ],
    codec: CODEC,
    examples: &["simple", "english_stem"],
    ..oid::named(SqlType::RegDictionary, 3769, "regdictionary")
};

impl SqlType {
    /// True for `regconfig` and `regdictionary`.
    pub fn is_search_object(self) -> bool {
        matches!(self.underlying(), SqlType::RegConfig | SqlType::RegDictionary)
    }
}

const CODEC: Codec = Codec { parse, write, ..oid::CODEC };

fn find(ty: SqlType, is_wanted: impl Fn(&(u32, &str)) -> bool) -> Option<(u32, &'static str)> {
    match ty {
        SqlType::RegConfig => configurations().find(|entry| is_wanted(entry)),
        _ => dictionaries().find(|entry| is_wanted(entry)),
    }
}

/// Returns the OID of the built-in configuration or dictionary with exactly this name.
pub fn built_in(ty: SqlType, name: &str) -> Option<u32> {
    find(ty, |(_, known)| *known == name).map(|(oid, _)| oid)
}

fn is_identifier(written: &str, name: &str) -> bool {
    let quoted = written.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    quoted == Some(name) || written.eq_ignore_ascii_case(name)
}

fn parse(ty: SqlType, text: &str, format: &TextFormat) -> SqlResult<Datum> {
    let text = trim(text);
    if text == "-" || !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return (oid::CODEC.parse)(ty, text, format);
    }
    let (schema, written) = text.rsplit_once('.').unwrap_or(("pg_catalog", text));
    match find(ty, |(_, name)| is_identifier(written, name)) {
        // The extension can be in any schema.
        Some((oid, _)) if oid == UNACCENT_DICTIONARY || is_identifier(schema, "pg_catalog") => {
            Ok(Datum::Oid(oid))
        }
        _ => {
            let kind = if ty == SqlType::RegConfig { "configuration" } else { "dictionary" };
            let text = format!("text search {kind} \"{text}\" does not exist");
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text))
        }
    }
}

fn write(value: &Datum, ty: SqlType, format: &TextFormat, out: &mut String) {
    match find(ty, |(oid, _)| *value == Datum::Oid(*oid)) {
        Some((_, name)) => out.push_str(name),
        None => (oid::CODEC.write)(value, ty, format, out),
    }
}
