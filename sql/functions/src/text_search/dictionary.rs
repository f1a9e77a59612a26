//! Dictionaries, which turn tokens into lexemes.

use std::borrow::Cow;
use std::sync::LazyLock;

use pagefind_stem::{Algorithm, Stemmer};
use sql_catalog::CatalogView;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::text_search::{
    SIMPLE_TEMPLATE, SNOWBALL_TEMPLATE, SearchDictionary, SearchObject, UNACCENT_TEMPLATE,
};
use sql_values::case::fold;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::regconfig::{SIMPLE_DICTIONARY, UNACCENT_DICTIONARY, configurations};
use sql_values::types::tsvector::MAX_WORD;
use sql_values::types::{Datum, SqlType, TextFormat};

use crate::unaccent::without_accents;

/// Longer words are only lower-cased, because some stemmers need more than linear time.
const MAX_STEMMED: usize = 1_000;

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
        "ne" => (
            "अन्यत्र अरुलाई आजको आफूलाई उनको उनले उहालाई कसैले कहाँबाट कहिलेकाहीं गए गरि गरी \
             गरेका गरेको गरेर गरौं गर्छ गर्छु गर्दै गर्न गर्नु गर्नुपर्छ गर्ने गैर जसको जसबाट \
             जसमा जसलाई जसले जस्तै तपाईको तिनिहरुलाई तिनीहरुको तिनीहरू बीचमा भएको भन भने \
             भन्छन् भन्छु भन्दा भन्नुभयो भन्ने मलाई यसको यसपछि यसबाहेक यहाँसम्म सबैलाई हुन \
             हुने हुन् हो",
            "अगाडि अरू अर्का अर्की अर्ब अलिकति असार आइतवार आज आठ आश्विन उन उही एकै कति कत्रा \
             कत्री कत्रो करोड कस कस्ता कस्ती कस्तो कहिल्यै कहीं कार्तिक कुन केहि खर्ब चाँडै \
             चैत चौथो छौँ जति जत्रा जत्री जत्रो जस जस्ता जस्ती जेठ जोसुकै तपाईं तापनि तिन \
             त्यसकारण त्यसपछि त्यसमा त्यसैले थिएनन् थोरै दस देख देख्न दोश्रो पर्सी पौष \
             प्रत्येक प्रथम फागुन फेरि बन्द बन्न बाटो बिहिवार बुधवार भदौ भोलि भोली मंसिर \
             मङ्गलवार महिना माघ यत्ति यत्रा यत्री यत्रो यस्ता यस्ती यिन यिनी लाख वरिपरि वर्ष \
             वाहेक विरुद्ध विशेष वैशाख शनिवार शुक्रवार सँग सँगै सधैं सय साउन सुन्ना सोध्न \
             सोमवार हजार हप्ता हामी हाम्रो हिजो होला होस्",
        ),
        "pt" => ("estar haver ser é", ""),
        _ => ("", ""),
    };
    let mut words = stop_words::lookup(code).unwrap_or_default().to_vec();
    words.retain(|word| !word.contains('\'') && removed.split(' ').all(|other| other != *word));
    words.extend(added.split_whitespace());
    words.sort_unstable_by_key(|word| (word.len(), *word));
    words
}

pub(super) struct Language {
    /// The OID of its built-in dictionary.
    pub(super) oid: u32,
    pub(super) name: &'static str,
    stemmer: Stemmer,
    /// Sorted by length, then bytewise.
    stop_words: Vec<&'static str>,
}

pub(super) static LANGUAGES: LazyLock<Vec<Language>> = LazyLock::new(|| {
    let language = |(oid, name): (u32, &'static str)| {
        let (algorithm, code) = language(name)?;
        let stemmer = Stemmer::create(algorithm);
        Some(Language { oid: oid - 1, name, stemmer, stop_words: stop_words_of(code) })
    };
    configurations().filter_map(language).collect()
});

impl Language {
    pub(super) fn named(name: &str) -> Option<&'static Language> {
        LANGUAGES.iter().find(|language| language.name.eq_ignore_ascii_case(name))
    }

    pub(super) fn dictionary(&'static self) -> Dictionary {
        Dictionary {
            oid: self.oid,
            stemmer: Some(&self.stemmer),
            stop_words: &self.stop_words,
            ..SIMPLE
        }
    }
}

/// What a dictionary makes of a token.
pub(super) enum Lookup<'t> {
    /// The next dictionary gets the token.
    Unknown,
    /// The next dictionary gets this in place of the token.
    Filtered(String),
    /// A lexeme, or `None` for a stop word.
    Known(Option<Cow<'t, str>>),
}

#[derive(Clone, Copy)]
pub(super) struct Dictionary {
    pub(super) oid: u32,
    stemmer: Option<&'static Stemmer>,
    stop_words: &'static [&'static str],
    /// It recognizes other words than stop words.
    accepts: bool,
    removes_accents: bool,
}

pub(super) const SIMPLE: Dictionary = Dictionary {
    oid: SIMPLE_DICTIONARY,
    stemmer: None,
    stop_words: &[],
    accepts: true,
    removes_accents: false,
};

pub(super) fn undefined(kind: &str, oid: u32) -> SqlError {
    let text = format!("text search {kind} with OID {oid} does not exist");
    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
}

fn invalid(text: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

fn no_file(kind: &str, name: &str) -> SqlError {
    SqlError::new(SqlState::new("F0000"), format!("{kind} file \"{name}\" does not exist"))
        .hint("Only the built-in files are available.")
}

/// Checks a dictionary's options.
pub fn check_dictionary(definition: &SearchDictionary) -> SqlResult<()> {
    Dictionary::defined(0, definition).map(|_| ())
}

/// Returns the definition of a built-in dictionary.
pub fn built_in_dictionary(oid: u32) -> SearchDictionary {
    let (template, options) = match LANGUAGES.iter().find(|language| language.oid == oid) {
        Some(Language { name, stop_words, .. }) if stop_words.is_empty() => {
            (SNOWBALL_TEMPLATE, vec![("language", *name)])
        }
        Some(Language { name, .. }) => {
            (SNOWBALL_TEMPLATE, vec![("language", *name), ("stopwords", *name)])
        }
        None if oid == UNACCENT_DICTIONARY => (UNACCENT_TEMPLATE, vec![("rules", "unaccent")]),
        None => (SIMPLE_TEMPLATE, Vec::new()),
    };
    let options = options.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    SearchDictionary { template, options: options.collect() }
}

impl Dictionary {
    pub(super) fn with_oid(catalog: &dyn CatalogView, oid: u32) -> SqlResult<Dictionary> {
        if matches!(oid, SIMPLE_DICTIONARY | UNACCENT_DICTIONARY) {
            return Ok(Dictionary { oid, removes_accents: oid == UNACCENT_DICTIONARY, ..SIMPLE });
        }
        if let Some(language) = LANGUAGES.iter().find(|language| language.oid == oid) {
            return Ok(language.dictionary());
        }
        match catalog
            .descriptor_by_id(TableId(oid))?
            .as_ref()
            .and_then(|found| found.search_object())
        {
            Some((_, SearchObject::Dictionary(definition))) => Dictionary::defined(oid, definition),
            _ => Err(undefined("dictionary", oid)),
        }
    }

    fn defined(
        oid: u32,
        SearchDictionary { template, options }: &SearchDictionary,
    ) -> SqlResult<Dictionary> {
        let mut dictionary = Dictionary { oid, ..SIMPLE };
        for (at, (option, value)) in options.iter().enumerate() {
            if options[..at].iter().any(|(earlier, _)| earlier == option) {
                return Err(invalid(format!("multiple {option} parameters")));
            }
            match (*template, option.as_str()) {
                (SIMPLE_TEMPLATE | SNOWBALL_TEMPLATE, "stopwords") => {
                    let found = Language::named(value).filter(|it| !it.stop_words.is_empty());
                    dictionary.stop_words =
                        &found.ok_or_else(|| no_file("stop-word", value))?.stop_words;
                }
                (SIMPLE_TEMPLATE, "accept") => {
                    let accepts = Datum::parse_text(SqlType::Bool, value, &TextFormat::UTC)
                        .map_err(|_| {
                            SqlError::new(SqlState::SYNTAX_ERROR, "accept requires a Boolean value")
                        })?;
                    dictionary.accepts = accepts == Datum::Bool(true);
                }
                (SNOWBALL_TEMPLATE, "language") => {
                    let found = Language::named(value).ok_or_else(|| {
                        let text = format!(
                            "no Snowball stemmer available for language \"{value}\" and encoding \"UTF8\""
                        );
                        SqlError::new(SqlState::UNDEFINED_OBJECT, text)
                    })?;
                    dictionary.stemmer = Some(&found.stemmer);
                }
                (UNACCENT_TEMPLATE, "rules") if value == "unaccent" => {
                    dictionary.removes_accents = true
                }
                (UNACCENT_TEMPLATE, "rules") => return Err(no_file("unaccent", value)),
                (template, _) => {
                    let kind = match template {
                        SIMPLE_TEMPLATE => "simple dictionary",
                        SNOWBALL_TEMPLATE => "Snowball",
                        _ => "Unaccent",
                    };
                    return Err(invalid(format!("unrecognized {kind} parameter: \"{option}\"")));
                }
            }
        }
        match *template {
            SNOWBALL_TEMPLATE if dictionary.stemmer.is_none() => {
                Err(invalid("missing Language parameter".into()))
            }
            UNACCENT_TEMPLATE if !dictionary.removes_accents => {
                Err(invalid("missing Rules parameter".into()))
            }
            _ => Ok(dictionary),
        }
    }

    pub(super) fn look_up<'t>(&self, token: &'t str) -> Lookup<'t> {
        if self.removes_accents {
            let plain = without_accents(token);
            return if plain == token { Lookup::Unknown } else { Lookup::Filtered(plain) };
        }
        let word = fold(token);
        let order = |stop: &&str| stop.len().cmp(&word.len()).then_with(|| (**stop).cmp(&*word));
        if self.stop_words.binary_search_by(order).is_ok() {
            return Lookup::Known(None);
        }
        if !self.accepts && !word.is_empty() {
            return Lookup::Unknown;
        }
        let stemmer = self.stemmer.filter(|_| token.len() <= MAX_STEMMED);
        let stem = match stemmer.map(|stemmer| stemmer.stem(&word)) {
            Some(Cow::Owned(stem)) if !stem.is_empty() => Some(Cow::Owned(stem)),
            _ => None,
        };
        Lookup::Known(
            Some(stem.unwrap_or(word)).filter(|lexeme| (1..=MAX_WORD).contains(&lexeme.len())),
        )
    }
}
