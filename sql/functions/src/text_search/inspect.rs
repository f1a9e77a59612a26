//! Functions that show how a text is split into tokens and lexemes.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::regconfig::{DEFAULT_PARSER, UNACCENT_DICTIONARY};
use sql_values::types::{Datum, SqlType, TypeId};

use super::configuration::{Configuration, Dictionary};
use super::tokens::{self, Kind};
use crate::signature::*;
use crate::unaccent::without_accents;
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

fn lexemes(dictionary: &Dictionary, token: &str) -> Datum {
    Datum::Array(dictionary.lexeme(token).into_iter().map(Datum::text).collect())
}

fn lexize(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let token = text(args, 1)?;
    if oid(args, 0)? != UNACCENT_DICTIONARY {
        return Ok(lexemes(Dictionary::with_oid(oid(args, 0)?)?, token));
    }
    let plain = without_accents(ctx, token)?;
    Ok(if plain == token { Datum::Null } else { Datum::Array(vec![Datum::text(plain)].into()) })
}

fn debug(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let (configuration, args) = Configuration::of_call(ctx, args)?;
    Ok(Box::new(tokens_of(ctx, text(args, 0)?)?.into_iter().map(move |(kind, token)| {
        let [alias, description] = KINDS[kind as usize - 1].map(Datum::text);
        let dictionary = configuration.dictionary(kind);
        let lexemes = dictionary.map_or(Datum::Null, |dictionary| lexemes(dictionary, &token));
        let oid = dictionary.map(|dictionary| Datum::Oid(dictionary.oid));
        let all = Datum::Array(oid.iter().cloned().collect());
        Ok(vec![alias, description, Datum::text(token), all, oid.unwrap_or(Datum::Null), lexemes])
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
