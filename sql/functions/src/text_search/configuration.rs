//! Dictionaries, which turn tokens into lexemes, and the configurations that choose among them.

use std::borrow::Cow;
use std::sync::LazyLock;

use pagefind_stem::{Algorithm, Stemmer};
use sql_values::case::fold;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::types::regconfig::{SIMPLE_CONFIGURATION, SIMPLE_DICTIONARY, configurations};
use sql_values::types::tsvector::WORD_MAX;
use sql_values::types::{Datum, SqlType, TextFormat};

use super::tokens::{self, Kind};
use crate::EvalContext;

/// Longer words are only lower-cased, because some stemmers need more than linear time.
const STEMMED_MAX: usize = 1_000;

/// Returns a language's stemmer and the code of its stop word list, which is empty if it has none.
fn language(name: &str) -> Option<(Algorithm, &'static str)> {
    Some(match name {
        "arabic" => (Algorithm::Arabic, ""),
        "armenian" => (Algorithm::Armenian, ""),
        "basque" => (Algorithm::Basque, ""),
        "catalan" => (Algorithm::Catalan, ""),
        "danish" => (Algorithm::Danish, "da"),
        "dutch" => (Algorithm::Dutch, "nl"),
        "english" => (Algorithm::English, "en"),
        "finnish" => (Algorithm::Finnish, "fi"),
        "french" => (Algorithm::French, "fr"),
        "german" => (Algorithm::German, "de"),
        "greek" => (Algorithm::Greek, ""),
        "hindi" => (Algorithm::Hindi, ""),
        "hungarian" => (Algorithm::Hungarian, "hu"),
        "indonesian" => (Algorithm::Indonesian, ""),
        "irish" => (Algorithm::Irish, ""),
        "italian" => (Algorithm::Italian, "it"),
        "lithuanian" => (Algorithm::Lithuanian, ""),
        "nepali" => (Algorithm::Nepali, "ne"),
        "norwegian" => (Algorithm::Norwegian, "no"),
        "portuguese" => (Algorithm::Portuguese, "pt"),
        "romanian" => (Algorithm::Romanian, ""),
        "russian" => (Algorithm::Russian, "ru"),
        "serbian" => (Algorithm::Serbian, ""),
        "spanish" => (Algorithm::Spanish, "es"),
        "swedish" => (Algorithm::Swedish, "sv"),
        "tamil" => (Algorithm::Tamil, ""),
        "turkish" => (Algorithm::Turkish, "tr"),
        "yiddish" => (Algorithm::Yiddish, ""),
        _ => return None,
    })
}

/// Returns NLTK's stop words, without its changes to the Snowball lists that PostgreSQL uses.
fn stop_words_of(code: &str) -> Vec<&'static str> {
    let (removed, added) = match code {
        "de" => ("dass unsere unserem unseren unseres", "unse unsem unsen unses"),
        "en" => (
            "ain aren couldn d didn doesn hadn hasn haven isn ll m ma mightn mustn needn o re shan \
             shouldn ve wasn weren won wouldn y",
            "",
        ),
        "es" => ("vosotras vosotros", "vosostras vosostros"),
        "fr" => ("ils les", ""),
        "hu" => ("elsõ elõ elõször elõtt õ õk õket", "első elő először előtt ő ők őket"),
        "pt" => ("estar haver ser é", ""),
        _ => ("", ""),
    };
    let mut words = stop_words::lookup(code).unwrap_or_default().to_vec();
    words.retain(|word| !word.contains('\'') && removed.split(' ').all(|other| other != *word));
    words.extend(added.split_whitespace());
    words.sort_unstable_by_key(|word| (word.len(), *word));
    words
}

pub(super) struct Dictionary {
    pub(super) oid: u32,
    language: &'static str,
    stemmer: Option<Stemmer>,
    /// Sorted by length, then bytewise.
    stop_words: Vec<&'static str>,
}

static SIMPLE: Dictionary =
    Dictionary { oid: SIMPLE_DICTIONARY, language: "", stemmer: None, stop_words: Vec::new() };

static STEMMERS: LazyLock<Vec<Dictionary>> = LazyLock::new(|| {
    let dictionary = |(oid, name): (u32, &'static str)| {
        let (algorithm, code) = language(name)?;
        let stemmer = Some(Stemmer::create(algorithm));
        Some(Dictionary { oid: oid - 1, language: name, stemmer, stop_words: stop_words_of(code) })
    };
    configurations().filter_map(dictionary).collect()
});

fn undefined(kind: &str, oid: u32) -> SqlError {
    let text = format!("text search {kind} with OID {oid} does not exist");
    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
}

impl Dictionary {
    pub(super) fn with_oid(oid: u32) -> SqlResult<&'static Dictionary> {
        let found = STEMMERS.iter().chain([&SIMPLE]).find(|dictionary| dictionary.oid == oid);
        found.ok_or_else(|| undefined("dictionary", oid))
    }

    /// Returns a token's lexeme, or `None` for a stop word.
    pub(super) fn lexeme<'a>(&self, token: &'a str) -> Option<Cow<'a, str>> {
        let word = fold(token);
        let order = |stop: &&str| stop.len().cmp(&word.len()).then_with(|| (**stop).cmp(&*word));
        if self.stop_words.binary_search_by(order).is_ok() {
            return None;
        }
        let stemmer = self.stemmer.as_ref().filter(|_| token.len() <= STEMMED_MAX);
        let stem = match stemmer.map(|stemmer| stemmer.stem(&word)) {
            Some(Cow::Owned(stem)) if !stem.is_empty() => Some(Cow::Owned(stem)),
            _ => None,
        };
        Some(stem.unwrap_or(word)).filter(|lexeme| (1..=WORD_MAX).contains(&lexeme.len()))
    }
}

#[derive(Clone, Copy)]
pub(super) struct Configuration {
    ascii_words: &'static Dictionary,
    words: &'static Dictionary,
}

/// Returns the `regconfig` that `default_text_search_config` names.
pub(super) fn current(ctx: &EvalContext<'_>) -> SqlResult<Datum> {
    let name = ctx.session.setting("default_text_search_config");
    Datum::parse_text(SqlType::RegConfig, name.as_deref().unwrap_or("english"), &TextFormat::UTC)
}

impl Configuration {
    /// Looks up the configuration of a `regconfig`.
    pub(super) fn of(value: &Datum) -> SqlResult<Configuration> {
        let oid = value.as_i64().unwrap_or(0) as u32;
        if oid == SIMPLE_CONFIGURATION {
            return Ok(Configuration { ascii_words: &SIMPLE, words: &SIMPLE });
        }
        let words = STEMMERS.iter().find(|dictionary| dictionary.oid + 1 == oid);
        let words = words.ok_or_else(|| undefined("configuration", oid))?;
        let ascii_words = match words.language {
            "hindi" | "russian" => STEMMERS.iter().find(|other| other.language == "english"),
            _ => None,
        };
        Ok(Configuration { ascii_words: ascii_words.unwrap_or(words), words })
    }

    /// Splits off a call's optional first argument, which defaults to the session's configuration.
    pub(super) fn of_call<'a>(
        ctx: &EvalContext<'_>,
        args: &'a [Datum],
    ) -> SqlResult<(Configuration, &'a [Datum])> {
        match args {
            [first @ (Datum::Oid(_) | Datum::Int4(_)), rest @ ..] => Ok((Self::of(first)?, rest)),
            _ => Ok((Self::of(&current(ctx)?)?, args)),
        }
    }

    /// Returns the dictionary for a kind of token, or `None` if such tokens are ignored.
    pub(super) fn dictionary(self, kind: Kind) -> Option<&'static Dictionary> {
        match kind {
            Kind::Blank | Kind::Tag | Kind::Protocol | Kind::Entity => None,
            Kind::AsciiWord | Kind::AsciiPart | Kind::AsciiCompound => Some(self.ascii_words),
            Kind::Word | Kind::Part | Kind::Compound => Some(self.words),
            _ => Some(&SIMPLE),
        }
    }

    /// Visits a text's lexemes with their positions, which follow `position`. Stop words also take
    /// a position. Returns the last position.
    pub(super) fn analyze(
        self,
        text: &str,
        mut position: u32,
        interrupt: &Interrupt,
        visit: &mut dyn FnMut(&str, u32),
    ) -> SqlResult<u32> {
        tokens::for_each(text, interrupt, &mut |kind, token| {
            if let Some(dictionary) = self.dictionary(kind).filter(|_| token.len() <= WORD_MAX) {
                position += 1;
                dictionary.lexeme(token).iter().for_each(|lexeme| visit(lexeme, position));
            }
        })?;
        Ok(position)
    }
}
