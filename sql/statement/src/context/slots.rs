//! The interface through which statements call the functions for replication slots, and the logical
//! messages of a transaction.

use sql_catalog::function::{LogicalMessage, PendingRows, SlotCall};
use sql_catalog_store::recording;
use sql_rows::OrSql;
use sql_rows::notes::MessageNote;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Pool;
use sql_values::types::Datum;
use txn::Timestamp;
use txn::db::{Flush, TxnHandle};

use super::SessionContext;
use crate::engine::SqlEngine;

/// The statement that calls such a function.
#[derive(Clone, Copy)]
pub struct SlotCaller<'a> {
    /// Its session.
    pub session: &'a SessionContext<'a>,
    /// The current role, unless that is a superuser.
    pub role: Option<u32>,
    /// The start of its transaction, if that has written or locked rows.
    pub writes_since: Option<Timestamp>,
    /// Its memory, which holds the result.
    pub memory: &'a Pool,
}

/// Executes the functions. The session supplies it, because decoding is built on this crate.
pub trait SlotFunctions: Send + Sync {
    /// Checks the caller's right, and returns the function's rows. A scalar is one row.
    fn call<'f>(&'f self, caller: SlotCaller<'f>, call: SlotCall) -> PendingRows<'f>;
}

/// Returns whether a slot may read a logical message.
#[txn::boxed]
pub async fn wants_messages(engine: &SqlEngine) -> SqlResult<bool> {
    recording::is_wanted(&engine.db, engine.database).await
}

/// Adds a message to a transaction. Returns a position that is not above the message's own, which
/// only the commit determines.
pub(super) async fn emit_message(
    engine: &SqlEngine,
    txn: &mut TxnHandle,
    message: LogicalMessage,
    is_read_only: bool,
) -> SqlResult<Datum> {
    if is_read_only {
        let name = LogicalMessage::FUNCTION;
        let text = format!("cannot execute {name}() in a read-only transaction");
        return Err(SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, text));
    }
    if txn.writes().last_change > 0 || wants_messages(engine).await? {
        MessageNote::put(txn, engine.database, message, true)?;
        txn.flush(Flush::IfFull).await.or_sql()?;
    }
    let ts = txn.read_ts();
    Ok(Datum::lsn(ts.raw() - ts.counter()))
}
