//! Functions that show how a text is split into tokens and lexemes.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::regconfig::DEFAULT_PARSER;
use sql_values::types::{Datum, SqlType, TypeId};

use super::configuration::Configuration;
use super::dictionary::{Dictionary, Lookup};
use super::tokens::{self, Kind};
use crate::signature::*;
use crate::{EvalContext, Function, SetRows};

/// The alias and description of each [`Kind`], in its order.
const KINDS: [[&str; 2]; 23] = [
    ["asciiword", "Word, all ASCII"],
    ["word", "Word, all letters"],
    ["numword", "Word, letters and digits"],
    ["email", "Email address"],
    ["url", "URL"],
    ["host", "Host"],
    ["sfloat", "Scientific notation"],
    ["version", "Version number"],
    ["hword_numpart", "Hyphenated word part, letters and digits"],
    ["hword_part", "Hyphenated word part, all letters"],
    ["hword_asciipart", "Hyphenated word part, all ASCII"],
    ["blank", "Space symbols"],
    ["tag", "XML tag"],
    ["protocol", "Protocol head"],
    ["numhword", "Hyphenated word, letters and digits"],
    ["asciihword", "Hyphenated word, all ASCII"],
    ["hword", "Hyphenated word, all letters"],
    ["url_path", "URL path"],
    ["file", "File or path name"],
    ["float", "Decimal notation"],
    ["int", "Signed integer"],
    ["uint", "Unsigned integer"],
    ["entity", "XML entity"],
];

fn check_parser(parser: &Datum) -> SqlResult<()> {
    let name = match parser {
        Datum::Oid(DEFAULT_PARSER) => return Ok(()),
        Datum::Text(name) if matches!(&**name, "default" | "pg_catalog.default") => return Ok(()),
        Datum::Text(name) => name.to_string(),
        other => other.as_i64().unwrap_or(0).to_string(),
    };
    let text = format!("text search parser \"{name}\" does not exist");
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text))
}

fn token_types(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    check_parser(&args[0])?;
    Ok(Box::new(KINDS.into_iter().zip(1..).map(|([alias, description], id)| {
        Ok(vec![Datum::Int4(id), Datum::text(alias), Datum::text(description)])
    })))
}

fn tokens_of(ctx: &EvalContext<'_>, text: &str) -> SqlResult<Vec<(Kind, String)>> {
    ctx.reserve(text.len() * size_of::<(Kind, String)>())?;
    let mut all = Vec::new();
    tokens::for_each(text, ctx.interrupt, &mut |kind, token| all.push((kind, token.to_owned())))?;
    Ok(all)
}

fn parse(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    check_parser(&args[0])?;
    let tokens = tokens_of(ctx, text(args, 1)?)?.into_iter();
    Ok(Box::new(tokens.map(|(kind, token)| Ok(vec![Datum::Int4(kind as i32), Datum::text(token)]))))
}

/// Returns the number of a token type of the default parser.
pub fn token_type(name: &str) -> SqlResult<u32> {
    let found = KINDS.iter().zip(1..).find(|([alias, _], _)| *alias == name);
    found.map(|(_, number)| number).ok_or_else(|| {
        let text = format!("token type \"{name}\" does not exist");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
    })
}

/// Returns a dictionary's lexemes for a token, or `None` if it does not know the token.
fn lexemes(dictionary: &Dictionary, token: &str) -> Option<Datum> {
    Some(Datum::Array(match dictionary.look_up(token) {
        Lookup::Unknown => return None,
        Lookup::Filtered(plain) => vec![Datum::text(plain)].into(),
        Lookup::Known(lexeme) => lexeme.into_iter().map(Datum::text).collect(),
    }))
}

fn lexize(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let dictionary = Dictionary::with_oid(ctx.catalog, oid(args, 0)?)?;
    let token = text(args, 1)?;
    ctx.reserve(2 * token.len())?;
    Ok(lexemes(&dictionary, token).unwrap_or(Datum::Null))
}

fn debug(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let (configuration, args) = Configuration::of_call(ctx, args)?;
    Ok(Box::new(tokens_of(ctx, text(args, 0)?)?.into_iter().map(move |(kind, token)| {
        let [alias, description] = KINDS[kind as usize - 1].map(Datum::text);
        let dictionaries = configuration.dictionaries(kind);
        let first =
            dictionaries.iter().find_map(|it| Some((Datum::Oid(it.oid), lexemes(it, &token)?)));
        let (oid, lexemes) = first.unwrap_or((Datum::Null, Datum::Null));
        let all = Datum::Array(dictionaries.iter().map(|it| Datum::Oid(it.oid)).collect());
        Ok(vec![alias, description, Datum::text(token), all, oid, lexemes])
    })))
}

const TYPE_NAMES: &[&str] = &["tokid", "alias", "description"];
const TYPE_COLUMNS: &[SqlType] = &[SqlType::Int4, SqlType::Text, SqlType::Text];
const TOKEN_COLUMNS: &[SqlType] = &[SqlType::Int4, SqlType::Text];
const DEBUG_NAMES: &[&str] =
    &["alias", "description", "token", "dictionaries", "dictionary", "lexemes"];
const DEBUG_COLUMNS: &[SqlType] = &[
    SqlType::Text,
    SqlType::Text,
    SqlType::Text,
    TypeId::RegDictionary.array(),
    SqlType::RegDictionary,
    TypeId::Text.array(),
];

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    set(3713, "ts_token_type", &[OID], RECORD, token_types, TYPE_NAMES).columns(TYPE_COLUMNS),
    set(3714, "ts_token_type", &[TEXT], RECORD, token_types, TYPE_NAMES).columns(TYPE_COLUMNS).stable(),
    set(3715, "ts_parse", &[OID, TEXT], RECORD, parse, &["tokid", "token"]).columns(TOKEN_COLUMNS),
    set(3716, "ts_parse", &[TEXT, TEXT], RECORD, parse, &["tokid", "token"]).columns(TOKEN_COLUMNS).stable(),
    scalar(3723, "ts_lexize", &[REGDICTIONARY, TEXT], TEXT_ARRAY, lexize),
    set(6183, "ts_debug", &[REGCONFIG, TEXT], RECORD, debug, DEBUG_NAMES).columns(DEBUG_COLUMNS).stable(),
    set(6184, "ts_debug", &[TEXT], RECORD, debug, DEBUG_NAMES).columns(DEBUG_COLUMNS).stable(),
];
