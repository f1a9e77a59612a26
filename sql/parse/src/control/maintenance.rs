//! Tables as a whole: VACUUM, ANALYZE, CHECKPOINT, LOCK TABLE.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use crate::Name;
use crate::cursor::Cursor;
use crate::ddl::reindex::{Maintained, options};

/// VACUUM, with or without ANALYZE; no tables means all.
#[derive(Clone, Debug)]
pub struct Vacuum {
    /// Gather statistics too.
    pub analyze: bool,
    /// FULL. Such a statement runs as a [`Cluster`](crate::Cluster).
    pub(crate) is_full: bool,
    /// The tables, each with the columns to analyze. No columns means all.
    pub tables: Vec<Maintained>,
}

impl Vacuum {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let known = "analyse analyze disable_page_skipping freeze full index_cleanup parallel \
            process_toast skip_locked truncate verbose buffer_usage_limit only_database_stats \
            process_main skip_database_stats";
        let options = options(cursor, "VACUUM", known)?;
        let mut analyze = options.iter().any(|name| name == "analyze" || name == "analyse");
        let is_full = cursor.eat("full") || options.iter().any(|name| name == "full");
        for word in ["freeze", "verbose"] {
            cursor.eat(word);
        }
        analyze |= cursor.eat("analyze") || cursor.eat("analyse");
        if is_full && options.iter().any(|name| name == "parallel") {
            let text = "VACUUM FULL cannot be performed in parallel";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        let tables = maintained(cursor)?;
        if !analyze && tables.iter().any(|table| !table.columns.is_empty()) {
            let text = "ANALYZE option must be specified when a column list is provided";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        Ok(Some(Vacuum { analyze, is_full, tables }))
    }
}

/// ANALYZE; no tables means all.
#[derive(Clone, Debug)]
pub struct Analyze {
    /// The tables, each with its columns. No columns means all.
    pub tables: Vec<Maintained>,
}

impl Analyze {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        options(cursor, "ANALYZE", "buffer_usage_limit skip_locked verbose")?;
        cursor.eat("verbose");
        Ok(Some(Analyze { tables: maintained(cursor)? }))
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
            let named = TABLE_LOCK_MODES.into_iter().find(|(words, _)| cursor.eat(words));
            (_, mode) = named.ok_or_else(|| cursor.error())?;
        }
        let nowait = cursor.eat("nowait");
        Ok(Some(LockTable { tables, mode, nowait }))
    }
}

/// Parses a table list with optional column lists.
fn maintained(cursor: &mut Cursor<'_>) -> SqlResult<Vec<Maintained>> {
    if cursor.at_end() {
        return Ok(Vec::new());
    }
    cursor.list(|cursor| {
        let only = cursor.eat("only");
        let name = cursor.name()?;
        let mut columns = Vec::new();
        cursor.eat_token(&Token::Mul);
        if cursor.eat_token(&Token::LParen) {
            columns = cursor.list(|cursor| cursor.ident())?;
            cursor.expect_token(&Token::RParen)?;
        }
        Ok(Maintained { name, only, columns })
    })
}
