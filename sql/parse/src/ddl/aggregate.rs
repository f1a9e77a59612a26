//! CREATE AGGREGATE.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::routine::{ParameterModeSpec, ParameterSpec, TypeSpec, item, parameters, type_of};
use crate::Name;
use crate::cursor::Cursor;

/// CREATE AGGREGATE.
#[derive(Clone, Debug)]
pub struct CreateAggregate {
    /// OR REPLACE.
    pub replace: bool,
    /// The aggregate name.
    pub name: Name,
    /// The parameters. Empty for `(*)`.
    pub parameters: Vec<ParameterSpec>,
    /// SFUNC.
    pub step: Name,
    /// STYPE.
    pub state: TypeSpec,
    /// INITCOND.
    pub start: Option<String>,
    /// FINALFUNC.
    pub end: Option<Name>,
    /// FINALFUNC_EXTRA.
    pub end_takes_all: bool,
    /// Unrecognized options.
    pub unknown: Vec<String>,
}

/// Options that are accepted and ignored, mostly for partial and moving aggregation.
const IGNORED: [&str; 17] = [
    "sspace",
    "sspace1",
    "parallel",
    "combinefunc",
    "serialfunc",
    "deserialfunc",
    "msfunc",
    "minvfunc",
    "mstype",
    "msspace",
    "mfinalfunc",
    "mfinalfunc_extra",
    "mfinalfunc_modify",
    "minitcond",
    "finalfunc_modify",
    "sortop",
    "hypothetical",
];

/// Parses `name = value` options. An option without a value gets no tokens.
pub(super) fn options<'a>(
    cursor: &mut Cursor<'a>,
) -> SqlResult<Vec<(String, &'a [TokenWithSpan])>> {
    cursor.expect_token(&Token::LParen)?;
    let options = cursor.list(|cursor| {
        let name = cursor.ident()?;
        let value = if cursor.eat_token(&Token::Eq) { item(cursor) } else { &[] };
        Ok((name, value))
    })?;
    cursor.expect_token(&Token::RParen)?;
    Ok(options)
}

/// Parses the parameter list. Rejects ordered-set aggregates.
fn taken(cursor: &mut Cursor<'_>) -> SqlResult<Vec<ParameterSpec>> {
    let start = cursor.index;
    cursor.index += 1;
    if cursor.eat_token(&Token::Mul) {
        cursor.expect_token(&Token::RParen)?;
        return Ok(Vec::new());
    }
    let mut depth = 1;
    while depth > 0 {
        match cursor.peek() {
            Some(Token::LParen) => depth += 1,
            Some(Token::RParen) => depth -= 1,
            None => return Err(cursor.error()),
            _ if cursor.is("order") => {
                return Err(SqlError::unsupported("a user-defined ordered-set aggregate"));
            }
            _ => {}
        }
        cursor.index += 1;
    }
    cursor.index = start;
    parameters(cursor)
}

impl CreateAggregate {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let replace = cursor.eat("or replace");
        if !cursor.eat("aggregate") {
            return Ok(None);
        }
        let name = cursor.name()?;
        // PostgreSQL's old syntax gives the single argument type in the BASETYPE option.
        let is_old = matches!(cursor.rest().get(2).map(|t| &t.token), Some(Token::Eq));
        let mut parameters = if is_old { Vec::new() } else { taken(cursor)? };
        let mut step = None;
        let mut state = None;
        let mut start = None;
        let mut end = None;
        let mut end_takes_all = false;
        let mut unknown = Vec::new();
        for (option, value) in options(cursor)? {
            let own = || Cursor { tokens: value, index: 0, ..*cursor };
            match option.as_str() {
                "sfunc" | "sfunc1" => step = Some(own().name()?),
                "stype" | "stype1" => state = Some(type_of(cursor, value)?),
                "initcond" | "initcond1" => {
                    let mut own = own();
                    let text = own.string().or_else(|| own.number());
                    start = Some(text.ok_or_else(|| own.error())?);
                }
                "finalfunc" => end = Some(own().name()?),
                "finalfunc_extra" => end_takes_all = !own().is("false"),
                "basetype" if is_old => {
                    if own().string().is_none_or(|text| !text.eq_ignore_ascii_case("any")) {
                        let name = String::new();
                        let default = None;
                        let ty = type_of(cursor, value)?;
                        parameters.push(ParameterSpec {
                            name,
                            mode: ParameterModeSpec::In,
                            ty,
                            default,
                        });
                    }
                }
                known if IGNORED.contains(&known) => {}
                _ => unknown.push(option),
            }
        }
        let missing = |what: &str| {
            let text = format!("aggregate {what} must be specified");
            SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, text)
        };
        Ok(Some(CreateAggregate {
            replace,
            name,
            parameters,
            state: state.ok_or_else(|| missing("stype"))?,
            step: step.ok_or_else(|| missing("sfunc"))?,
            start,
            end,
            end_takes_all,
            unknown,
        }))
    }
}
