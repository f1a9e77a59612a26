//! REINDEX and CLUSTER.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use crate::Name;
use crate::cursor::Cursor;

/// REINDEX.
#[derive(Clone, Debug)]
pub struct Reindex {
    /// The indexes to rebuild.
    pub target: ReindexTarget,
    /// CONCURRENTLY.
    pub concurrently: bool,
}

/// The indexes that REINDEX rebuilds.
#[derive(Clone, Debug)]
pub enum ReindexTarget {
    /// One index.
    Index(Name),
    /// Those of a table or materialized view.
    Table(Name),
    /// Those of a schema.
    Schema(String),
    /// Those of the current database, which may be named.
    Database(Option<String>),
    /// Those of the system catalogs, which have none.
    System(Option<String>),
}

impl Reindex {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let options = options(cursor, "REINDEX", "concurrently tablespace verbose")?;
        let kinds = ["index", "table", "schema", "database", "system"];
        let kind = kinds.into_iter().find(|kind| cursor.eat(kind)).ok_or_else(|| cursor.error())?;
        let concurrently =
            cursor.eat("concurrently") || options.iter().any(|name| name == "concurrently");
        let target = match kind {
            "index" => ReindexTarget::Index(cursor.name()?),
            "table" => ReindexTarget::Table(cursor.name()?),
            "schema" => ReindexTarget::Schema(cursor.ident()?),
            "database" => ReindexTarget::Database(cursor.ident().ok()),
            _ if concurrently => {
                let text = "cannot reindex system catalogs concurrently";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
            }
            _ => ReindexTarget::System(cursor.ident().ok()),
        };
        Ok(Some(Reindex { target, concurrently }))
    }
}

/// CLUSTER or VACUUM FULL, which both rebuild indexes.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The table. `None` means all tables.
    pub table: Option<Name>,
    /// The index, if one is named.
    pub index: Option<String>,
    /// Set for VACUUM FULL, which has neither `table` nor `index`.
    pub vacuum: Option<FullVacuum>,
}

/// The arguments of VACUUM FULL.
#[derive(Clone, Debug)]
pub struct FullVacuum {
    /// Gather statistics too.
    pub analyze: bool,
    /// The tables, each with the columns to analyze. No tables means all.
    pub tables: Vec<Maintained>,
}

/// A table of VACUUM or ANALYZE.
#[derive(Clone, Debug)]
pub struct Maintained {
    /// The table.
    pub name: Name,
    /// ONLY: excludes its partitions and children.
    pub only: bool,
    /// The columns to analyze. No columns means all.
    pub columns: Vec<String>,
}

impl Cluster {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        options(cursor, "CLUSTER", "verbose")?;
        cursor.eat("verbose");
        if cursor.at_end() {
            return Ok(Some(Cluster { table: None, index: None, vacuum: None }));
        }
        let first = cursor.name()?;
        let (table, index) = match () {
            () if cursor.eat("using") => (first, Some(cursor.ident()?)),
            () if cursor.eat("on") => (cursor.name()?, Some(first.name)),
            () => (first, None),
        };
        Ok(Some(Cluster { table: Some(table), index, vacuum: None }))
    }
}

/// Parses an optional `( option [value], … )` and returns the names of the enabled options.
/// `known` lists the statement's options, separated by spaces.
pub(crate) fn options(
    cursor: &mut Cursor<'_>,
    statement: &str,
    known: &str,
) -> SqlResult<Vec<String>> {
    if !cursor.eat_token(&Token::LParen) {
        return Ok(Vec::new());
    }
    let options = cursor.list(|cursor| {
        let position = cursor.position();
        let name = cursor.ident()?;
        if !known.split(' ').any(|known| known == name) {
            let text = format!("unrecognized {statement} option \"{name}\"");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        let value = cursor.string().or_else(|| cursor.number()).or_else(|| cursor.ident().ok());
        let is_on = is_on(&name, value.as_deref())?;
        Ok((name, is_on))
    })?;
    cursor.expect_token(&Token::RParen)?;
    Ok(options.into_iter().filter(|(_, on)| *on).map(|(name, _)| name).collect())
}

/// Checks an option's value, and returns whether it turns the option on.
fn is_on(name: &str, value: Option<&str>) -> SqlResult<bool> {
    let invalid = |text: String| Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
    match (name, value.map(str::to_ascii_lowercase).as_deref()) {
        ("tablespace", _) => {
            crate::storage::check_tablespace(value.unwrap_or_default()).map(|()| true)
        }
        ("parallel", workers) => match workers.and_then(|it| it.parse::<u16>().ok()) {
            Some(workers @ 0..=1_024) => Ok(workers > 0),
            _ => invalid("parallel workers for vacuum must be between 0 and 1024".to_owned()),
        },
        ("buffer_usage_limit", _)
        | ("index_cleanup", Some("auto"))
        | (_, None | Some("true" | "on" | "1")) => Ok(true),
        (_, Some("false" | "off" | "0")) => Ok(false),
        _ => invalid(format!("{name} requires a Boolean value")),
    }
}
