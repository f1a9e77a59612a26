//! Tables as a whole: VACUUM, ANALYZE, REINDEX, CLUSTER, CHECKPOINT, LOCK TABLE.

use sql_values::error::SqlResult;
use sqlparser::tokenizer::Token;

use super::settings::set_value;
use crate::Name;
use crate::cursor::Cursor;

/// VACUUM, with or without ANALYZE; no tables means all.
#[derive(Clone, Debug)]
pub struct Vacuum {
    /// Gather statistics too.
    pub analyze: bool,
    /// The tables.
    pub tables: Vec<Name>,
}

impl Vacuum {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let options = options(cursor)?;
        let mut analyze = options.iter().any(|name| name == "analyze" || name == "analyse");
        for word in ["full", "freeze", "verbose"] {
            cursor.eat(word);
        }
        analyze |= cursor.eat("analyze") || cursor.eat("analyse");
        Ok(Some(Vacuum { analyze, tables: maintained(cursor)? }))
    }
}

/// ANALYZE; no tables means all.
#[derive(Clone, Debug)]
pub struct Analyze {
    /// The tables.
    pub tables: Vec<Name>,
}

impl Analyze {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        options(cursor)?;
        cursor.eat("verbose");
        Ok(Some(Analyze { tables: maintained(cursor)? }))
    }
}

/// REINDEX.
#[derive(Clone, Debug)]
pub struct Reindex {
    /// The index or table. `None` for a whole schema or database.
    pub name: Option<Name>,
    /// True for REINDEX INDEX.
    pub index: bool,
}

impl Reindex {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        options(cursor)?;
        let kinds = ["index", "table", "schema", "database", "system"];
        let kind = kinds.into_iter().find(|kind| cursor.eat(kind)).ok_or_else(|| cursor.error())?;
        cursor.eat("concurrently");
        let name = if cursor.at_end() { None } else { Some(cursor.name()?) };
        let is_one = matches!(kind, "index" | "table");
        Ok(Some(Reindex { name: name.filter(|_| is_one), index: kind == "index" }))
    }
}

/// CLUSTER.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The table. Empty means all tables.
    pub tables: Vec<Name>,
}

impl Cluster {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        options(cursor)?;
        cursor.eat("verbose");
        if cursor.at_end() {
            return Ok(Some(Cluster { tables: Vec::new() }));
        }
        let mut table = cursor.name()?;
        if cursor.eat("using") {
            cursor.ident()?;
        } else if cursor.eat("on") {
            table = cursor.name()?;
        }
        Ok(Some(Cluster { tables: vec![table] }))
    }
}

/// CHECKPOINT.
#[derive(Clone, Copy, Debug)]
pub struct Checkpoint;

impl Checkpoint {
    pub(crate) fn parse(_: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok(Some(Checkpoint))
    }
}

/// LOCK TABLE.
#[derive(Clone, Debug)]
pub struct LockTable {
    /// The tables, each with its ONLY flag.
    pub tables: Vec<(Name, bool)>,
    /// The mode.
    pub mode: TableLockMode,
    /// NOWAIT.
    pub nowait: bool,
}

/// PostgreSQL's modes of locks on tables, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableLockMode {
    /// ACCESS SHARE.
    AccessShare,
    /// ROW SHARE.
    RowShare,
    /// ROW EXCLUSIVE.
    RowExclusive,
    /// SHARE UPDATE EXCLUSIVE.
    ShareUpdateExclusive,
    /// SHARE.
    Share,
    /// SHARE ROW EXCLUSIVE.
    ShareRowExclusive,
    /// EXCLUSIVE.
    Exclusive,
    /// ACCESS EXCLUSIVE.
    AccessExclusive,
}

const TABLE_LOCK_MODES: [(&str, TableLockMode); 8] = [
    ("access share mode", TableLockMode::AccessShare),
    ("row share mode", TableLockMode::RowShare),
    ("row exclusive mode", TableLockMode::RowExclusive),
    ("share update exclusive mode", TableLockMode::ShareUpdateExclusive),
    ("share mode", TableLockMode::Share),
    ("share row exclusive mode", TableLockMode::ShareRowExclusive),
    ("exclusive mode", TableLockMode::Exclusive),
    ("access exclusive mode", TableLockMode::AccessExclusive),
];

impl LockTable {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        cursor.eat("table");
        let tables = cursor.tables()?;
        let mut mode = TableLockMode::AccessExclusive;
        if cursor.eat("in") {
            let said = TABLE_LOCK_MODES.into_iter().find(|(words, _)| cursor.eat(words));
            (_, mode) = said.ok_or_else(|| cursor.error())?;
        }
        let nowait = cursor.eat("nowait");
        Ok(Some(LockTable { tables, mode, nowait }))
    }
}

/// Parses an optional `( option [value], … )` and returns the names of the enabled options.
fn options(cursor: &mut Cursor<'_>) -> SqlResult<Vec<String>> {
    if !cursor.eat_token(&Token::LParen) {
        return Ok(Vec::new());
    }
    let options = cursor.list(|cursor| {
        let name = cursor.ident()?;
        let on = match cursor.peek() {
            Some(Token::Comma | Token::RParen) => true,
            _ => !matches!(set_value(cursor)?.as_str(), "off" | "false" | "0"),
        };
        Ok((name, on))
    })?;
    cursor.expect_token(&Token::RParen)?;
    Ok(options.into_iter().filter(|(_, on)| *on).map(|(name, _)| name).collect())
}

/// Parses a table list, ignoring any column lists.
fn maintained(cursor: &mut Cursor<'_>) -> SqlResult<Vec<Name>> {
    if cursor.at_end() {
        return Ok(Vec::new());
    }
    cursor.list(|cursor| {
        let name = cursor.name()?;
        if cursor.eat_token(&Token::LParen) {
            cursor.list(|cursor| cursor.ident())?;
            cursor.expect_token(&Token::RParen)?;
        }
        Ok(name)
    })
}
