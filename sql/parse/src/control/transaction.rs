//! Transaction control and savepoints.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult};
use sqlparser::tokenizer::Token;

use crate::cursor::Cursor;
use crate::{AsOf, Name};

/// Transaction modes. `None` selects the session's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionModes {
    /// ISOLATION LEVEL.
    pub isolation: Option<IsolationLevel>,
    /// READ ONLY.
    pub read_only: Option<bool>,
    /// DEFERRABLE.
    pub deferrable: Option<bool>,
}

/// An isolation level as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsolationLevel {
    /// READ UNCOMMITTED.
    ReadUncommitted,
    /// READ COMMITTED.
    ReadCommitted,
    /// REPEATABLE READ.
    RepeatableRead,
    /// SERIALIZABLE.
    Serializable,
}

/// BEGIN, START TRANSACTION.
#[derive(Clone, Debug)]
pub struct Begin {
    /// The transaction modes.
    pub modes: TransactionModes,
    /// AS OF SYSTEM TIME.
    pub as_of: Option<Arc<AsOf>>,
    /// True for START TRANSACTION.
    pub is_start: bool,
}

impl Begin {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, word: &str) -> SqlResult<Option<Self>> {
        match word {
            "start" => cursor.expect("transaction")?,
            _ => noise(cursor),
        }
        let as_of = cursor.source.source_map.as_of();
        let is_start = word == "start";
        Ok(Some(Begin { modes: modes(cursor)?, as_of, is_start }))
    }
}

/// SET TRANSACTION, or with `session` SET SESSION CHARACTERISTICS AS TRANSACTION.
#[derive(Clone, Debug)]
pub struct SetTransaction {
    /// True to set the defaults for later transactions.
    pub session: bool,
    /// The modes to set.
    pub modes: TransactionModes,
    /// AS OF SYSTEM TIME.
    pub as_of: Option<Arc<AsOf>>,
}

impl SetTransaction {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let session = cursor.eat("session characteristics as transaction");
        if !session && !cursor.eat("transaction") {
            return Ok(None);
        }
        let as_of = cursor.source.source_map.as_of();
        if session && as_of.is_some() {
            return Err(SqlError::unsupported("AS OF SYSTEM TIME for a session"));
        }
        Ok(Some(SetTransaction { session, modes: modes(cursor)?, as_of }))
    }
}

/// SET TRANSACTION SNAPSHOT, with the snapshot's identifier.
#[derive(Clone, Debug)]
pub struct SetSnapshot(pub String);

impl SetSnapshot {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("transaction snapshot") {
            return Ok(None);
        }
        Ok(Some(SetSnapshot(cursor.string().ok_or_else(|| cursor.error())?)))
    }
}

/// SET CONSTRAINTS.
#[derive(Clone, Debug)]
pub struct SetConstraints {
    /// The constraints. `None` means ALL.
    pub names: Option<Vec<Name>>,
    /// DEFERRED instead of IMMEDIATE.
    pub deferred: bool,
}

impl SetConstraints {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("constraints") {
            return Ok(None);
        }
        let names = match cursor.eat("all") {
            true => None,
            false => Some(cursor.list(|cursor| cursor.name())?),
        };
        let deferred = cursor.eat("deferred");
        if !deferred {
            cursor.expect("immediate")?;
        }
        Ok(Some(SetConstraints { names, deferred }))
    }
}

/// COMMIT, END.
#[derive(Clone, Debug)]
pub struct Commit {
    /// AND CHAIN.
    pub chain: bool,
}

impl Commit {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        noise(cursor);
        Ok(Some(Commit { chain: chain(cursor) }))
    }
}

/// PREPARE TRANSACTION, with the global transaction identifier.
#[derive(Clone, Debug)]
pub struct PrepareTransaction(pub String);

impl PrepareTransaction {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok(match cursor.eat("transaction") {
            true => Some(PrepareTransaction(gid(cursor)?)),
            false => None,
        })
    }
}

/// COMMIT PREPARED, ROLLBACK PREPARED.
#[derive(Clone, Debug)]
pub struct FinishPrepared {
    /// The transaction's name.
    pub name: String,
    /// COMMIT.
    pub commit: bool,
}

impl FinishPrepared {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, word: &str) -> SqlResult<Option<Self>> {
        Ok(match cursor.eat("prepared") {
            true => Some(FinishPrepared { name: gid(cursor)?, commit: word == "commit" }),
            false => None,
        })
    }
}

/// ROLLBACK TO SAVEPOINT, with its name.
#[derive(Clone, Debug)]
pub struct RollbackTo(pub String);

impl RollbackTo {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        noise(cursor);
        if !cursor.eat("to") {
            return Ok(None);
        }
        cursor.eat("savepoint");
        Ok(Some(RollbackTo(cursor.ident()?)))
    }
}

/// ROLLBACK, ABORT.
#[derive(Clone, Debug)]
pub struct Rollback {
    /// AND CHAIN.
    pub chain: bool,
}

impl Rollback {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        noise(cursor);
        Ok(Some(Rollback { chain: chain(cursor) }))
    }
}

/// SAVEPOINT, with its name.
#[derive(Clone, Debug)]
pub struct Savepoint(pub String);

impl Savepoint {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok(Some(Savepoint(cursor.ident()?)))
    }
}

/// RELEASE SAVEPOINT, with its name.
#[derive(Clone, Debug)]
pub struct Release(pub String);

impl Release {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        cursor.eat("savepoint");
        Ok(Some(Release(cursor.ident()?)))
    }
}

/// Parses the global identifier of a prepared transaction.
fn gid(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    cursor.string().ok_or_else(|| cursor.error())
}

/// Skips an optional WORK or TRANSACTION.
fn noise(cursor: &mut Cursor<'_>) {
    let _ = cursor.eat("work") || cursor.eat("transaction");
}

fn modes(cursor: &mut Cursor<'_>) -> SqlResult<TransactionModes> {
    let mut modes = TransactionModes::default();
    loop {
        if cursor.eat("isolation level") {
            modes.isolation = Some(isolation(cursor)?);
        } else if cursor.eat("read only") {
            modes.read_only = Some(true);
        } else if cursor.eat("read write") {
            modes.read_only = Some(false);
        } else if cursor.eat("deferrable") {
            modes.deferrable = Some(true);
        } else if cursor.eat("not deferrable") {
            modes.deferrable = Some(false);
        } else if cursor.at_end() {
            return Ok(modes);
        } else {
            return Err(cursor.error());
        }
        cursor.eat_token(&Token::Comma);
    }
}

fn isolation(cursor: &mut Cursor<'_>) -> SqlResult<IsolationLevel> {
    if cursor.eat("serializable") {
        Ok(IsolationLevel::Serializable)
    } else if cursor.eat("repeatable read") {
        Ok(IsolationLevel::RepeatableRead)
    } else if cursor.eat("read committed") {
        Ok(IsolationLevel::ReadCommitted)
    } else if cursor.eat("read uncommitted") {
        Ok(IsolationLevel::ReadUncommitted)
    } else {
        Err(cursor.error())
    }
}

fn chain(cursor: &mut Cursor<'_>) -> bool {
    !cursor.eat("and no chain") && cursor.eat("and chain")
}
