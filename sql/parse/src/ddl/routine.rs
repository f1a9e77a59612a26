//! CREATE, ALTER and DROP of functions and procedures.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::role::RoleSpec;
use crate::cursor::Cursor;
use crate::parts::VARIADIC;
use crate::relation::plainly;
use crate::types::{NamedType, resolve_or_name};
use crate::{Name, Reset, Set};

/// The kind of routine that a statement names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutineKind {
    /// FUNCTION.
    Function,
    /// PROCEDURE.
    Procedure,
    /// AGGREGATE.
    Aggregate,
    /// ROUTINE: any kind.
    Any,
}

/// CREATE FUNCTION and CREATE PROCEDURE.
#[derive(Clone, Debug)]
pub struct CreateRoutine {
    /// OR REPLACE.
    pub replace: bool,
    /// A procedure.
    pub is_procedure: bool,
    /// The routine name.
    pub name: Name,
    /// Input and output parameters.
    pub parameters: Vec<ParameterSpec>,
    /// The RETURNS type and its SETOF flag. `None` if output parameters define the result.
    pub returns: Option<(TypeSpec, bool)>,
    /// LANGUAGE, in lower case.
    pub language: Option<String>,
    /// The routine's attributes.
    pub options: RoutineOptions,
    /// The routine's body.
    pub body: Option<RoutineBody>,
}

/// A type reference.
#[derive(Clone, Debug)]
pub struct TypeSpec {
    /// The type, if it is built in.
    pub ty: SqlType,
    /// The type's name, if it is user-defined.
    pub named: Option<NamedType>,
    /// The table and column of `table.column%TYPE`.
    pub of_column: Option<Box<(Name, String)>>,
}

/// A parameter.
#[derive(Clone, Debug)]
pub struct ParameterSpec {
    /// The parameter name. Empty if unnamed.
    pub name: String,
    /// The parameter mode.
    pub mode: ParameterModeSpec,
    /// The parameter type.
    pub ty: TypeSpec,
    /// The DEFAULT expression as SQL text.
    pub default: Option<String>,
}

/// A parameter mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is the word of the same name")]
pub enum ParameterModeSpec {
    In,
    Out,
    InOut,
    Variadic,
    Table,
}

/// Routine attributes. Unspecified ones are `None` or absent.
#[derive(Clone, Debug, Default)]
pub struct RoutineOptions {
    /// IMMUTABLE, STABLE or VOLATILE, in capitals.
    pub volatility: Option<&'static str>,
    /// STRICT, or CALLED ON NULL INPUT.
    pub strict: Option<bool>,
    /// SECURITY, LEAKPROOF, PARALLEL, COST and ROWS: each keyword with its clause text, or `None`
    /// for the default.
    pub others: Vec<(String, Option<String>)>,
    /// The SET and RESET clauses, in order.
    pub settings: Vec<SettingClause>,
}

/// A SET or RESET clause of a function, a role or a database.
#[derive(Clone, Debug)]
pub enum SettingClause {
    /// SET with a value, or TO DEFAULT.
    Set(Set),
    /// SET ... FROM CURRENT.
    FromCurrent(String),
    /// RESET.
    Reset(Reset),
}

/// The body of a routine.
#[derive(Clone, Debug)]
pub enum RoutineBody {
    /// AS.
    Text(String),
    /// BEGIN ATOMIC … END.
    Atomic(String),
    /// RETURN.
    Return(String),
}

/// A reference to an existing routine.
#[derive(Clone, Debug)]
pub struct RoutineName {
    /// The routine name.
    pub name: Name,
    /// The parameter list, if given.
    pub parameters: Option<Vec<ParameterSpec>>,
}

/// ALTER FUNCTION, PROCEDURE, AGGREGATE or ROUTINE.
#[derive(Clone, Debug)]
pub struct AlterRoutine {
    /// The kind of routine.
    pub kind: RoutineKind,
    /// The routine to alter.
    pub name: RoutineName,
    /// The change to apply.
    pub action: AlterRoutineAction,
}

/// An action of ALTER FUNCTION.
#[derive(Clone, Debug)]
pub enum AlterRoutineAction {
    /// Changes attributes.
    Options(RoutineOptions),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// OWNER TO.
    Owner(RoleSpec),
}

/// DROP FUNCTION, PROCEDURE, AGGREGATE or ROUTINE.
#[derive(Clone, Debug)]
pub struct DropRoutine {
    /// The kind of routine.
    pub kind: RoutineKind,
    /// The routines to drop.
    pub names: Vec<RoutineName>,
    /// IF EXISTS.
    pub if_exists: bool,
    /// CASCADE.
    pub cascade: bool,
}

fn kind(cursor: &mut Cursor<'_>) -> Option<RoutineKind> {
    match () {
        () if cursor.eat("function") => Some(RoutineKind::Function),
        () if cursor.eat("procedure") => Some(RoutineKind::Procedure),
        () if cursor.eat("aggregate") => Some(RoutineKind::Aggregate),
        () if cursor.eat("routine") => Some(RoutineKind::Any),
        () => None,
    }
}

fn redundant() -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options")
}

/// Parses all of `tokens` as a type.
pub(super) fn type_of(cursor: &Cursor<'_>, tokens: &[TokenWithSpan]) -> SqlResult<TypeSpec> {
    if tokens.iter().any(|token| token.token == Token::Mod) {
        let mut own = Cursor { tokens, index: 0, ..*cursor };
        let Name { database: schema, schema: table, name: column, position } = own.name()?;
        let name = table.ok_or_else(|| own.error())?;
        own.expect_token(&Token::Mod)?;
        own.expect("type")?;
        own.finish()?;
        let of_column = Some(Box::new((Name { database: None, schema, name, position }, column)));
        return Ok(TypeSpec { ty: SqlType::Unknown, named: None, of_column });
    }
    let ty = cursor.source.parse(tokens, cursor.end, |parser| parser.parse_data_type())?;
    let (ty, named) = resolve_or_name(&ty, &cursor.source.source_map)?;
    Ok(TypeSpec { ty, named, of_column: None })
}

/// Consumes tokens up to the next top-level comma or closing parenthesis.
pub(super) fn item<'a>(cursor: &mut Cursor<'a>) -> &'a [TokenWithSpan] {
    let start = cursor.index;
    let mut depth = 0;
    while let Some(token) = cursor.peek() {
        match token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::Comma | Token::RParen if depth == 0 => break,
            Token::RParen | Token::RBracket => depth -= 1,
            _ => {}
        }
        cursor.index += 1;
    }
    &cursor.tokens[start..cursor.index]
}

fn mode(cursor: &mut Cursor<'_>) -> Option<ParameterModeSpec> {
    match () {
        () if cursor.eat("in out") || cursor.eat("inout") => Some(ParameterModeSpec::InOut),
        () if cursor.eat("in") => Some(ParameterModeSpec::In),
        () if cursor.eat("out") => Some(ParameterModeSpec::Out),
        () if cursor.eat("variadic") || eat_patched(cursor) => Some(ParameterModeSpec::Variadic),
        () => None,
    }
}

/// Consumes the [`VARIADIC`] marker. The token rewrite for calls also affects parameter lists.
fn eat_patched(cursor: &mut Cursor<'_>) -> bool {
    let is_patched = matches!(cursor.peek(), Some(Token::Word(word)) if word.quote_style.is_none() && word.value == VARIADIC);
    // The marker is followed by `=>`.
    cursor.index += if is_patched { 2 } else { 0 };
    is_patched
}

fn is_default(token: &TokenWithSpan) -> bool {
    match &token.token {
        Token::Eq => true,
        Token::Word(word) => {
            word.quote_style.is_none() && word.value.eq_ignore_ascii_case("default")
        }
        _ => false,
    }
}

fn parameter(cursor: &mut Cursor<'_>) -> SqlResult<ParameterSpec> {
    let tokens = item(cursor);
    let end = tokens.iter().position(is_default).unwrap_or(tokens.len());
    let (written, default) = tokens.split_at(end);
    let mut own = Cursor { tokens: written, index: 0, ..*cursor };
    let named = mode(&mut own);
    let (name, named, ty) = match type_of(&own, own.rest()) {
        Ok(ty) => (String::new(), named, ty),
        Err(error) if own.rest().len() < 2 => return Err(error),
        // Not a bare type, so the first token is the parameter name.
        Err(_) => {
            let name = own.ident()?;
            let named = named.or_else(|| mode(&mut own));
            (name, named, type_of(&own, own.rest())?)
        }
    };
    let default = match default {
        [_, expr @ ..] => {
            let expr = own.source.parse(expr, own.end, |parser| parser.parse_expr())?;
            Some(plainly(&expr))
        }
        [] => None,
    };
    Ok(ParameterSpec { name, mode: named.unwrap_or(ParameterModeSpec::In), ty, default })
}

pub(super) fn parameters(cursor: &mut Cursor<'_>) -> SqlResult<Vec<ParameterSpec>> {
    cursor.expect_token(&Token::LParen)?;
    // An aggregate without arguments uses `(*)`.
    cursor.eat_token(&Token::Mul);
    if cursor.eat_token(&Token::RParen) {
        return Ok(Vec::new());
    }
    let parameters = cursor.list(parameter)?;
    cursor.expect_token(&Token::RParen)?;
    Ok(parameters)
}

pub(super) fn name(cursor: &mut Cursor<'_>) -> SqlResult<RoutineName> {
    let name = cursor.name()?;
    let has_list = cursor.peek() == Some(&Token::LParen);
    let parameters = if has_list { Some(parameters(cursor)?) } else { None };
    Ok(RoutineName { name, parameters })
}

/// Keywords that start an option and therefore end the return type.
const OPTIONS: [&str; 22] = [
    "begin",
    "reset",
    "language",
    "transform",
    "window",
    "immutable",
    "stable",
    "volatile",
    "not",
    "leakproof",
    "called",
    "returns",
    "strict",
    "external",
    "security",
    "parallel",
    "cost",
    "rows",
    "support",
    "set",
    "as",
    "return",
];

/// RETURNS.
fn returns(
    cursor: &mut Cursor<'_>,
    all: &mut Vec<ParameterSpec>,
) -> SqlResult<Option<(TypeSpec, bool)>> {
    if cursor.eat("table") {
        let mut columns = parameters(cursor)?;
        if columns.iter().any(|column| column.name.is_empty() || column.default.is_some()) {
            return Err(cursor.error());
        }
        columns.iter_mut().for_each(|column| column.mode = ParameterModeSpec::Table);
        all.extend(columns);
        return Ok(None);
    }
    let is_set = cursor.eat("setof");
    let start = cursor.index;
    // The keywords are not reserved, so each part of the type's name may be one.
    let mut expects_name = !cursor.is("as");
    while !cursor.at_end() && (expects_name || !OPTIONS.iter().any(|word| cursor.is(word))) {
        expects_name = cursor.peek() == Some(&Token::Period);
        cursor.index += 1;
    }
    let ty = type_of(cursor, &cursor.tokens[start..cursor.index])?;
    Ok(Some((ty, is_set)))
}

impl SettingClause {
    /// None if neither SET nor RESET is next.
    pub(super) fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Option<Self>> {
        if cursor.eat("reset") {
            return Ok(Reset::parse(cursor, "reset")?.map(SettingClause::Reset));
        }
        cursor.eat("set").then(|| set_clause(cursor)).transpose()
    }
}

/// Parses a SET clause, after its first word.
fn set_clause(cursor: &mut Cursor<'_>) -> SqlResult<SettingClause> {
    let start = cursor.index;
    if let Some(Reset(Some(name))) = Reset::parse(cursor, "reset")?
        && cursor.eat("from current")
    {
        return Ok(SettingClause::FromCurrent(name));
    }
    cursor.index = start;
    let error = cursor.error();
    Set::parse(cursor, "set")?.filter(|set| !set.local).map(SettingClause::Set).ok_or(error)
}

/// Parses one routine attribute. Returns false if none is next.
fn option(cursor: &mut Cursor<'_>, options: &mut RoutineOptions) -> SqlResult<bool> {
    let volatilities = [("immutable", "IMMUTABLE"), ("stable", "STABLE"), ("volatile", "VOLATILE")];
    if let Some((_, word)) = volatilities.into_iter().find(|(word, _)| cursor.eat(word)) {
        if options.volatility.replace(word).is_some() {
            return Err(redundant());
        }
        return Ok(true);
    }
    let strict = match () {
        () if cursor.eat("called on null input") => Some(false),
        () if cursor.eat("returns null on null input") || cursor.eat("strict") => Some(true),
        () => None,
    };
    if strict.is_some() {
        if options.strict.is_some() {
            return Err(redundant());
        }
        options.strict = strict;
        return Ok(true);
    }
    let (word, other) = if cursor.eat("not leakproof") {
        ("LEAKPROOF", None)
    } else if cursor.eat("external security invoker") || cursor.eat("security invoker") {
        ("SECURITY", None)
    } else if cursor.eat("leakproof") {
        ("LEAKPROOF", Some("LEAKPROOF".to_owned()))
    } else if cursor.eat("security definer") || cursor.eat("external security definer") {
        ("SECURITY", Some("SECURITY DEFINER".to_owned()))
    } else if cursor.eat("parallel") {
        match cursor.ident()?.as_str() {
            "unsafe" => ("PARALLEL", None),
            word @ ("safe" | "restricted") => {
                ("PARALLEL", Some(format!("PARALLEL {}", word.to_uppercase())))
            }
            _ => {
                let text = "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
        }
    } else if cursor.is("cost") || cursor.is("rows") {
        let word = if cursor.is("cost") { "COST" } else { "ROWS" };
        cursor.index += 1;
        let number = cursor.number().ok_or_else(|| cursor.error())?;
        if number.parse::<f64>().is_ok_and(|number| number <= 0.0) {
            let text = format!("{word} must be positive");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
        (word, Some(format!("{word} {number}")))
    } else if let Some(clause) = SettingClause::parse(cursor)? {
        options.settings.push(clause);
        return Ok(true);
    } else if cursor.is("window") || cursor.is("transform") || cursor.is("support") {
        let word = cursor.ident()?.to_uppercase();
        return Err(SqlError::unsupported(format!("a function with {word}")));
    } else {
        return Ok(false);
    };
    if options.others.iter().any(|(known, _)| known == word) {
        return Err(redundant());
    }
    options.others.push((word.to_owned(), other));
    Ok(true)
}

/// Consumes the remaining tokens and returns their text, omitting the last `without` tokens.
fn rest_of(cursor: &mut Cursor<'_>, without: usize) -> SqlResult<String> {
    let rest = cursor.rest();
    let text = match &rest[..rest.len().saturating_sub(without)] {
        [] => String::new(),
        [only] => cursor.source.slice(only, only).to_owned(),
        [first, .., last] => cursor.source.slice(first, last).to_owned(),
    };
    cursor.index = cursor.tokens.len();
    Ok(text)
}

/// Returns the statements between BEGIN ATOMIC and END. Each RETURN becomes the equivalent SELECT.
fn atomic_body(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    let is_return = |token: &TokenWithSpan| {
        matches!(&token.token, Token::Word(word)
            if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("return"))
    };
    let tokens = cursor.rest();
    let tokens = &tokens[..tokens.len().saturating_sub(1)];
    let mut body = rest_of(cursor, 1)?;
    for (at, token) in tokens.iter().enumerate() {
        if is_return(token) && (at == 0 || tokens[at - 1].token == Token::SemiColon) {
            // Both keywords have the same length, so the later offsets hold.
            let end = cursor.source.slice(&tokens[0], token).len();
            body.replace_range(end - "RETURN".len()..end, "SELECT");
        }
    }
    Ok(body)
}

impl CreateRoutine {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let replace = cursor.eat("or replace");
        let is_procedure = match kind(cursor) {
            Some(RoutineKind::Function) => false,
            Some(RoutineKind::Procedure) => true,
            _ => return Ok(None),
        };
        let name = cursor.name()?;
        let mut parameters = parameters(cursor)?;
        let mut returned = None;
        if !is_procedure && !cursor.is_at(1, "null") && cursor.eat("returns") {
            returned = returns(cursor, &mut parameters)?;
        }
        let mut language = None;
        let mut body = None;
        let mut options = RoutineOptions::default();
        while !cursor.at_end() {
            let new = if cursor.eat("language") {
                let named = match cursor.string() {
                    Some(named) => named.to_lowercase(),
                    None => cursor.ident()?,
                };
                if language.replace(named).is_some() {
                    return Err(redundant());
                }
                continue;
            } else if cursor.eat("as") {
                let text = cursor.string().ok_or_else(|| cursor.error())?;
                if cursor.eat_token(&Token::Comma) {
                    let what = "a function in an object file";
                    return Err(sql_values::unsupported::outside_database(what));
                }
                RoutineBody::Text(text)
            } else if cursor.eat("return") {
                RoutineBody::Return(rest_of(cursor, 0)?)
            } else if cursor.eat("begin atomic") {
                if !cursor.ends_with("end") {
                    return Err(cursor.error());
                }
                RoutineBody::Atomic(atomic_body(cursor)?)
            } else if option(cursor, &mut options)? {
                continue;
            } else {
                return Err(cursor.error());
            };
            if body.replace(new).is_some() {
                return Err(redundant());
            }
        }
        let returns = returned;
        Ok(Some(CreateRoutine {
            replace,
            is_procedure,
            name,
            parameters,
            returns,
            language,
            options,
            body,
        }))
    }
}

impl AlterRoutine {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Some(kind) = kind(cursor) else { return Ok(None) };
        let name = name(cursor)?;
        let action = if cursor.eat("rename to") {
            AlterRoutineAction::Rename(cursor.ident()?)
        } else if cursor.eat("set schema") {
            AlterRoutineAction::SetSchema(cursor.ident()?)
        } else if cursor.eat("owner to") {
            AlterRoutineAction::Owner(RoleSpec::parse(cursor)?)
        } else {
            let mut options = RoutineOptions::default();
            if !option(cursor, &mut options)? {
                return Err(cursor.error());
            }
            while option(cursor, &mut options)? {}
            cursor.eat("restrict");
            AlterRoutineAction::Options(options)
        };
        Ok(Some(AlterRoutine { kind, name, action }))
    }
}

impl DropRoutine {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Some(kind) = kind(cursor) else { return Ok(None) };
        let if_exists = cursor.eat("if exists");
        let names = cursor.list(name)?;
        let cascade = cursor.eat("cascade");
        cursor.eat("restrict");
        Ok(Some(DropRoutine { kind, names, if_exists, cascade }))
    }
}

/// Parses a routine kind and reference, for statements such as GRANT and COMMENT.
pub(super) fn named(cursor: &mut Cursor<'_>) -> SqlResult<Option<(RoutineKind, RoutineName)>> {
    match kind(cursor) {
        Some(kind) => Ok(Some((kind, name(cursor)?))),
        None => Ok(None),
    }
}
