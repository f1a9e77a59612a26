//! CREATE VIEW, DROP VIEW, CREATE TABLE AS, SELECT INTO and REFRESH MATERIALIZED VIEW.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::drop::{Drop, dropped};
use super::persistence::PersistenceSpec;
use crate::cursor::Cursor;
use crate::query;
use crate::{Name, Parsed, Statement};

/// CREATE VIEW, CREATE MATERIALIZED VIEW.
#[derive(Clone, Debug)]
pub struct CreateView {
    /// The view name.
    pub name: Name,
    /// The view's persistence.
    pub persistence: PersistenceSpec,
    /// OR REPLACE.
    pub or_replace: bool,
    /// IF NOT EXISTS, for materialized views only.
    pub if_not_exists: bool,
    /// MATERIALIZED.
    pub materialized: bool,
    /// False for WITH NO DATA.
    pub with_data: bool,
    /// Names for the leading columns.
    pub columns: Vec<String>,
    /// The defining query.
    pub query: Box<Parsed>,
    /// WITH CHECK OPTION.
    pub check: Option<ViewCheck>,
    /// WITH (security_barrier, security_invoker).
    pub options: ViewFlags,
    /// The storage parameters of a materialized view.
    pub parameters: Vec<(String, String)>,
}

/// Boolean view options, by name.
pub type ViewFlags = Vec<(String, bool)>;

/// The level of WITH CHECK OPTION.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewCheck {
    /// LOCAL.
    Local,
    /// CASCADED, the default.
    Cascaded,
}

impl CreateView {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let or_replace = cursor.eat("or replace");
        let persistence = PersistenceSpec::parse(cursor);
        let is_recursive = cursor.eat("recursive");
        let materialized = cursor.eat("materialized");
        if !cursor.eat("view") {
            return Ok(None);
        }
        let if_not_exists = materialized && cursor.eat("if not exists");
        let name = cursor.name()?;
        let columns = columns(cursor)?;
        let parameters = options(cursor)?;
        cursor.expect("as")?;
        let (mut query, tail) = query_with_tail(cursor, materialized)?;
        let check = match tail {
            Some("with local check option") => Some(ViewCheck::Local),
            Some(tail) if tail.ends_with("check option") => Some(ViewCheck::Cascaded),
            _ => check_option(&parameters)?,
        };
        if is_recursive {
            if columns.is_empty() {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "a recursive view requires a column list",
                ));
            }
            if check.is_some() {
                let text = "WITH CHECK OPTION not supported on recursive views";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
            }
            query = recursive(&name.name, &columns, &query.text)?;
        }
        let with_data = tail != Some("with no data");
        Ok(Some(CreateView {
            name,
            persistence,
            or_replace,
            if_not_exists,
            materialized,
            with_data,
            columns,
            query,
            check,
            options: if materialized { Vec::new() } else { switches(&parameters)? },
            parameters,
        }))
    }
}

/// CREATE TABLE AS, and SELECT INTO.
#[derive(Clone, Debug)]
pub struct CreateTableAs {
    /// The table name.
    pub name: Name,
    /// The table's persistence.
    pub persistence: PersistenceSpec,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// False for WITH NO DATA.
    pub with_data: bool,
    /// Names for the leading columns.
    pub columns: Vec<String>,
    /// The query, or EXECUTE.
    pub query: Box<Parsed>,
    /// Storage parameters.
    pub parameters: Vec<(String, String)>,
    /// The raw timestamp of the query's AS OF SYSTEM TIME, once the session has evaluated it.
    pub read_at: Option<u64>,
}

impl CreateTableAs {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let persistence = PersistenceSpec::parse(cursor);
        if !cursor.eat("table") {
            return Ok(None);
        }
        let if_not_exists = cursor.eat("if not exists");
        let Ok(name) = cursor.name() else { return Ok(None) };
        let Ok(columns) = columns(cursor) else { return Ok(None) };
        let mut parameters = options(cursor)?;
        let persistence = persistence.on_commit(cursor)?;
        parameters.extend(options(cursor)?);
        if cursor.eat("locality") {
            parameters.push(super::regions::locality(cursor)?);
        }
        if !cursor.eat("as") {
            return Ok(None);
        }
        if parameters.iter().any(|(name, _)| name.starts_with("ttl_")) {
            return Err(SqlError::unsupported("row-level TTL in CREATE TABLE AS")
                .hint("Set it with ALTER TABLE afterwards."));
        }
        let (query, tail) = match cursor.eat("execute") {
            true => execute_with_tail(cursor)?,
            false => query_with_tail(cursor, true)?,
        };
        let with_data = tail != Some("with no data");
        Ok(Some(CreateTableAs {
            name,
            persistence,
            if_not_exists,
            with_data,
            columns,
            query,
            parameters,
            read_at: None,
        }))
    }

    /// Parses SELECT … INTO. Returns `None` if the query has no INTO clause.
    pub(crate) fn select_into(cursor: &Cursor<'_>) -> SqlResult<Option<Self>> {
        let mut depth = 0;
        let into = cursor.tokens.iter().enumerate().position(|(at, token)| {
            match token.token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                _ => {}
            }
            let here = Cursor { index: at, ..*cursor };
            // Elsewhere the word precedes a table to write, or is a name.
            let is_other = at > 0
                && (cursor.tokens[at - 1].token == Token::Period
                    || ["as", "insert", "merge"]
                        .iter()
                        .any(|word| Cursor { index: at - 1, ..*cursor }.is(word)));
            depth == 0 && here.is("into") && !is_other
        });
        let Some(into) = into else { return Ok(None) };
        let mut rest = Cursor { index: into + 1, ..*cursor };
        let persistence = PersistenceSpec::parse(&mut rest);
        rest.eat("table");
        let name = rest.name()?;
        let tokens = [&cursor.tokens[..into], rest.rest()].concat();
        let mut text = String::new();
        for part in [&cursor.tokens[..into], rest.rest()] {
            if let (Some(first), Some(last)) = (part.first(), part.last()) {
                text.push_str(cursor.source.slice(first, last));
                text.push(' ');
            }
        }
        let query = Box::new(query::parse(cursor.source, tokens, cursor.end)?);
        let statement = Statement::Query(query);
        let as_of = cursor.source.source_map.as_of();
        let query = Parsed { text, statement, as_of, query_id: Default::default(), _held: None };
        let columns = Vec::new();
        let query = Box::new(query);
        let if_not_exists = false;
        let with_data = true;
        let parameters = Vec::new();
        Ok(Some(CreateTableAs {
            name,
            persistence,
            if_not_exists,
            with_data,
            columns,
            query,
            parameters,
            read_at: None,
        }))
    }
}

/// Parses EXECUTE and an optional WITH DATA or WITH NO DATA.
fn execute_with_tail(cursor: &mut Cursor<'_>) -> SqlResult<(Box<Parsed>, Option<&'static str>)> {
    let (tokens, tail) = without_tail(cursor, &DATA);
    let statement = query::execute(&mut Cursor { tokens, ..*cursor })?;
    cursor.index = cursor.tokens.len();
    let text = String::new();
    let as_of = None;
    Ok((
        Box::new(Parsed { text, statement, as_of, query_id: Default::default(), _held: None }),
        tail,
    ))
}

/// DROP VIEW, DROP MATERIALIZED VIEW.
#[derive(Clone, Debug)]
pub struct DropView {
    /// The views to drop.
    pub drop: Drop,
    /// MATERIALIZED.
    pub materialized: bool,
}

impl DropView {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let materialized = cursor.eat("materialized");
        if !cursor.eat("view") {
            return Ok(None);
        }
        Ok(Some(DropView { drop: dropped(cursor, false)?, materialized }))
    }
}

/// REFRESH MATERIALIZED VIEW.
#[derive(Clone, Debug)]
pub struct Refresh {
    /// The view name.
    pub name: Name,
    /// False for WITH NO DATA.
    pub with_data: bool,
    /// CONCURRENTLY.
    pub concurrently: bool,
}

impl Refresh {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        cursor.expect("materialized view")?;
        let concurrently = cursor.eat("concurrently");
        let name = cursor.name()?;
        let with_data = !cursor.eat("with no data");
        cursor.eat("with data");
        Ok(Some(Refresh { name, with_data, concurrently }))
    }
}

/// Parses an optional column list.
fn columns(cursor: &mut Cursor<'_>) -> SqlResult<Vec<String>> {
    if !cursor.eat_token(&Token::LParen) {
        return Ok(Vec::new());
    }
    let columns = cursor.list(|cursor| cursor.ident())?;
    cursor.expect_token(&Token::RParen)?;
    Ok(columns)
}

/// Parses `USING method`, `WITH (…)` and `TABLESPACE name`. Returns the WITH options.
fn options(cursor: &mut Cursor<'_>) -> SqlResult<Vec<(String, String)>> {
    let mut parameters = Vec::new();
    if cursor.eat("using") {
        crate::storage::check_access_method(&cursor.ident()?)?;
    }
    if cursor.eat("with") {
        parameters = option_list(cursor)?;
    }
    if cursor.eat("tablespace") {
        crate::storage::check_tablespace(&cursor.ident()?)?;
    }
    Ok(parameters)
}

/// Parses `(name = value, name)`. A name without a value means true.
pub(super) fn option_list(cursor: &mut Cursor<'_>) -> SqlResult<Vec<(String, String)>> {
    cursor.expect_token(&Token::LParen)?;
    let parameters = cursor.list(|cursor| {
        let mut name = cursor.ident()?;
        if cursor.eat_token(&Token::Period) {
            name = format!("{name}.{}", cursor.ident()?);
        }
        let value = match cursor.eat_token(&Token::Eq) {
            true => match cursor.string().or_else(|| cursor.number()) {
                Some(value) => value,
                None => cursor.ident()?,
            },
            false => "true".to_owned(),
        };
        Ok((name, value))
    })?;
    cursor.expect_token(&Token::RParen)?;
    Ok(parameters)
}

/// Returns a view's check option and boolean options. Fails with 22023 on an unknown option.
pub fn view_options(parameters: &[(String, String)]) -> SqlResult<(Option<ViewCheck>, ViewFlags)> {
    Ok((check_option(parameters)?, switches(parameters)?))
}

/// WITH (check_option = …).
fn check_option(parameters: &[(String, String)]) -> SqlResult<Option<ViewCheck>> {
    let Some((_, value)) = parameters.iter().find(|(name, _)| name == "check_option") else {
        return Ok(None);
    };
    match value.as_str() {
        "local" => Ok(Some(ViewCheck::Local)),
        "cascaded" => Ok(Some(ViewCheck::Cascaded)),
        _ => {
            let text = format!("invalid value for enum option \"check_option\": {value}");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
                .detail("Valid values are \"local\" and \"cascaded\"."))
        }
    }
}

/// Returns a view's boolean options. Fails with 22023 on an unknown option.
fn switches(parameters: &[(String, String)]) -> SqlResult<ViewFlags> {
    let mut switches = Vec::new();
    for (name, value) in parameters.iter().filter(|(name, _)| name != "check_option") {
        if !matches!(name.as_str(), "security_barrier" | "security_invoker") {
            let text = format!("unrecognized parameter \"{name}\"");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
        let is = match value.to_lowercase().as_str() {
            "true" | "on" | "yes" | "1" => true,
            "false" | "off" | "no" | "0" => false,
            _ => {
                let text = format!("invalid value for boolean option \"{name}\": {value}");
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
            }
        };
        switches.push((name.clone(), is));
    }
    Ok(switches)
}

/// Rewrites a recursive view's query as WITH RECURSIVE.
fn recursive(name: &str, columns: &[String], query: &str) -> SqlResult<Box<Parsed>> {
    let quote = |name: &String| format!("\"{}\"", name.replace('"', "\"\""));
    let name = quote(&name.to_owned());
    let columns = columns.iter().map(quote).collect::<Vec<_>>().join(", ");
    let text =
        format!("WITH RECURSIVE {name}({columns}) AS ({query}\n) SELECT {columns} FROM {name}");
    let query = Box::new(crate::parse_written_query(&text)?);
    Ok(Box::new(Parsed {
        text,
        statement: Statement::Query(query),
        as_of: None,
        query_id: Default::default(),
        _held: None,
    }))
}

/// Parses the remaining tokens as a query, followed by an optional DATA or CHECK OPTION clause.
fn query_with_tail(
    cursor: &mut Cursor<'_>,
    has_data: bool,
) -> SqlResult<(Box<Parsed>, Option<&'static str>)> {
    let tails: &[&'static str] = match has_data {
        true => &DATA,
        false => &["with check option", "with local check option", "with cascaded check option"],
    };
    let (tokens, tail) = without_tail(cursor, tails);
    let query = query::select(&mut Cursor { tokens, ..*cursor })?;
    cursor.index = cursor.tokens.len();
    Ok((query, tail))
}

/// Trailing clauses of CREATE TABLE AS and CREATE MATERIALIZED VIEW.
const DATA: [&str; 2] = ["with no data", "with data"];

/// Splits one of the trailing clauses in `tails` off the tokens.
fn without_tail<'t>(
    cursor: &Cursor<'t>,
    tails: &[&'static str],
) -> (&'t [TokenWithSpan], Option<&'static str>) {
    let ends_with = |tail: &&&'static str| {
        let count = tail.split(' ').count();
        let index = cursor.tokens.len().saturating_sub(count);
        index > cursor.index && Cursor { index, ..*cursor }.eat(tail)
    };
    let tail = tails.iter().find(ends_with).copied();
    let count = tail.map_or(0, |tail| tail.split(' ').count());
    (&cursor.tokens[..cursor.tokens.len() - count], tail)
}
