//! Reports valid PostgreSQL syntax that Meridian lacks as an unsupported feature (0A000) instead of
//! a syntax error.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::cursor::Cursor;
use super::statement::Statement;

/// The first keywords of object kinds in PostgreSQL's CREATE, ALTER and DROP.
const OBJECTS: &str = "access aggregate cast constraint conversion default event extension foreign function group language large \
    materialized operator or owned policy procedural procedure publication role routine rule server statistics subscription system \
    tablespace text transform trusted user";

/// Returns an unsupported statement, named by its first two words.
pub(super) fn object(cursor: &mut Cursor<'_>, word: &str) -> SqlResult<Statement> {
    let error = cursor.error();
    let what = cursor.ident()?;
    if !OBJECTS.split(' ').any(|known| known == what) {
        return Err(error);
    }
    let what = if what == "text" { "text search" } else { what.as_str() };
    Ok(Statement::Unsupported(format!("{word} {what}").to_ascii_uppercase()))
}

/// Token patterns of unsupported features, anchored at the start of the statement. `_` matches any
/// token, `…` matches any number of tokens, and `|` separates alternatives.
const FEATURES: [(&str, &str); 7] = [
    ("… xmlexists|xmlpi|xmlroot|xmltable (", "this SQL/XML function"),
    ("create … table … of", "a table of a type"),
    ("alter table … of", "a table of a type"),
    ("explain … create|declare|refresh", "EXPLAIN of anything but a query"),
    ("… tablesample … repeatable ( _ +|-|*|/|::|(", "an expression in REPEATABLE"),
    ("create … rule … do", "CREATE RULE"),
    ("alter type … attribute … , add|alter|drop attribute", "ALTER TYPE with several actions"),
];

fn fits(token: &Token, choice: &str) -> bool {
    match token {
        _ if choice == "_" => true,
        Token::Word(word) => word.quote_style.is_none() && word.value.eq_ignore_ascii_case(choice),
        Token::LParen
        | Token::Comma
        | Token::Plus
        | Token::Minus
        | Token::Mul
        | Token::Div
        | Token::DoubleColon => token.to_string() == choice,
        _ => false,
    }
}

/// True if the tokens match `pattern`. Each run of words matches at its first occurrence.
fn matches_pattern(pattern: &str, mut tokens: &[TokenWithSpan]) -> bool {
    for (number, run) in pattern.split('…').enumerate() {
        let run: Vec<&str> = run.split_whitespace().collect();
        let stands = |at: &usize| {
            let found = tokens.get(*at..at + run.len());
            let is = |(token, choices): (&TokenWithSpan, &&str)| {
                choices.split('|').any(|choice| fits(&token.token, choice))
            };
            found.is_some_and(|found| found.iter().zip(&run).all(is))
        };
        let last = if number == 0 { 0 } else { tokens.len() };
        let Some(at) = (0..=last).find(stands) else { return false };
        tokens = &tokens[at + run.len()..];
    }
    true
}

/// Replaces a syntax error with an unsupported-feature error if the statement matches `FEATURES`.
pub(super) fn explained(error: SqlError, tokens: impl FnOnce() -> Vec<TokenWithSpan>) -> SqlError {
    if error.state != SqlState::SYNTAX_ERROR || !error.message.starts_with("syntax error") {
        return error;
    }
    let tokens = tokens();
    match FEATURES.iter().find(|(pattern, _)| matches_pattern(pattern, &tokens)) {
        Some((_, feature)) => SqlError::unsupported(*feature).at_if(error.position),
        None => error,
    }
}
