//! Configurations, which choose the dictionaries for each kind of token.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::slice;

use sql_catalog::CatalogView;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::text_search::{Mappings, SearchObject};
use sql_catalog::function::SessionState;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::types::regconfig::SIMPLE_CONFIGURATION;
use sql_values::types::tsvector::MAX_WORD;
use sql_values::types::{Datum, SqlType};

use super::dictionary::{Dictionary, LANGUAGES, Language, Lookup, SIMPLE, undefined};
use super::tokens::{self, Kind};
use crate::{EvalContext, search_names};

pub(super) enum Configuration {
    /// The dictionaries for ASCII words, for other words, and for all other tokens that count.
    BuiltIn([Dictionary; 3]),
    /// The dictionaries by token type.
    Defined(BTreeMap<u32, Vec<Dictionary>>),
}

/// Returns the `regconfig` that `default_text_search_config` names.
pub(super) fn current(ctx: &EvalContext<'_>) -> SqlResult<Datum> {
    let name = ctx.session.setting("default_text_search_config");
    search_names::resolve(
        ctx.catalog,
        SqlType::RegConfig,
        name.as_deref().unwrap_or("pg_catalog.english"),
    )
}

/// Returns the mappings of the built-in or user-defined configuration with this OID.
pub fn search_mappings(catalog: &dyn CatalogView, oid: u32) -> SqlResult<Mappings> {
    let configuration = Configuration::of(catalog, &Datum::Oid(oid))?;
    let oids =
        |number| configuration.of_number(number).iter().map(|it| it.oid).collect::<Vec<u32>>();
    let all = (1..=Kind::Entity as u32).map(|number| (number, oids(number)));
    Ok(all.filter(|(_, oids)| !oids.is_empty()).collect())
}

impl Configuration {
    /// Looks up the configuration of a `regconfig`.
    pub(super) fn of(catalog: &dyn CatalogView, value: &Datum) -> SqlResult<Configuration> {
        let oid = value.as_i64().unwrap_or(0) as u32;
        if oid == SIMPLE_CONFIGURATION {
            return Ok(Configuration::BuiltIn([SIMPLE; 3]));
        }
        if let Some(words) = LANGUAGES.iter().find(|language| language.oid + 1 == oid) {
            let ascii_words = match words.name {
                "hindi" | "russian" => Language::named("english").unwrap_or(words),
                _ => words,
            };
            return Ok(Configuration::BuiltIn([
                ascii_words.dictionary(),
                words.dictionary(),
                SIMPLE,
            ]));
        }
        let found = catalog.descriptor_by_id(TableId(oid))?;
        let Some((_, SearchObject::Configuration(mappings))) =
            found.as_ref().and_then(|it| it.search_object())
        else {
            return Err(undefined("configuration", oid));
        };
        let mut all = BTreeMap::new();
        for (number, oids) in mappings {
            let dictionaries = oids.iter().map(|oid| Dictionary::with_oid(catalog, *oid));
            all.insert(*number, dictionaries.collect::<SqlResult<_>>()?);
        }
        Ok(Configuration::Defined(all))
    }

    /// Splits off a call's optional first argument, which defaults to the session's configuration.
    pub(super) fn of_call<'a>(
        ctx: &EvalContext<'_>,
        args: &'a [Datum],
    ) -> SqlResult<(Configuration, &'a [Datum])> {
        match args {
            [first @ (Datum::Oid(_) | Datum::Int4(_)), rest @ ..] => {
                Ok((Self::of(ctx.catalog, first)?, rest))
            }
            _ => Ok((Self::of(ctx.catalog, &current(ctx)?)?, args)),
        }
    }

    fn of_number(&self, number: u32) -> &[Dictionary] {
        let is = |kinds: &[Kind]| kinds.iter().any(|kind| *kind as u32 == number);
        match self {
            Configuration::Defined(all) => all.get(&number).map_or(&[], Vec::as_slice),
            Configuration::BuiltIn([ascii_words, words, others]) => slice::from_ref(match () {
                () if is(&[Kind::Blank, Kind::Tag, Kind::Protocol, Kind::Entity]) => return &[],
                () if is(&[Kind::AsciiWord, Kind::AsciiPart, Kind::AsciiCompound]) => ascii_words,
                () if is(&[Kind::Word, Kind::Part, Kind::Compound]) => words,
                () => others,
            }),
        }
    }

    /// Returns the dictionaries to try for a kind of token.
    pub(super) fn dictionaries(&self, kind: Kind) -> &[Dictionary] {
        self.of_number(kind as u32)
    }

    /// Returns `None` if no dictionary knows a token. Otherwise returns its lexeme, which a stop
    /// word lacks.
    pub(super) fn lexeme<'t>(&self, kind: Kind, token: &'t str) -> Option<Option<Cow<'t, str>>> {
        let mut filtered: Option<String> = None;
        for dictionary in self.dictionaries(kind) {
            let found = match &filtered {
                None => dictionary.look_up(token),
                Some(filtered) => match dictionary.look_up(filtered) {
                    Lookup::Known(lexeme) => Lookup::Known(lexeme.map(|it| it.into_owned().into())),
                    Lookup::Filtered(again) => Lookup::Filtered(again),
                    Lookup::Unknown => Lookup::Unknown,
                },
            };
            match found {
                Lookup::Known(lexeme) => return Some(lexeme),
                Lookup::Filtered(new) => filtered = Some(new),
                Lookup::Unknown => {}
            }
        }
        None
    }

    /// Visits a text's lexemes with their positions, which follow `position`. Stop words also take
    /// a position. Returns the last position.
    pub(super) fn analyze(
        &self,
        text: &str,
        mut position: u32,
        (interrupt, session): (&Interrupt, &dyn SessionState),
        visit: &mut dyn FnMut(&str, u32),
    ) -> SqlResult<u32> {
        tokens::for_each(text, interrupt, &mut |kind, token| {
            if token.len() > MAX_WORD {
                let text = "word is too long to be indexed";
                let detail = format!("Words longer than {} characters are ignored.", MAX_WORD + 1);
                session.notice(SqlError::new(SqlState::SUCCESSFUL_COMPLETION, text).detail(detail));
            } else if let Some(lexeme) = self.lexeme(kind, token) {
                position += 1;
                lexeme.iter().for_each(|lexeme| visit(lexeme, position));
            }
        })?;
        Ok(position)
    }
}
