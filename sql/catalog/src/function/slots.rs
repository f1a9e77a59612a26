//! The calls of the functions for replication slots, which the session executes.

use std::pin::Pin;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::SetRows;

/// Rows that are not ready yet.
pub type PendingRows<'a> = Pin<Box<dyn Future<Output = SqlResult<SetRows>> + Send + 'a>>;

/// A function that uses a replication slot or the cluster's log position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotFunction {
    /// `pg_current_wal_lsn` and its siblings.
    CurrentLsn,
    /// `pg_create_logical_replication_slot`.
    Create,
    /// `pg_drop_replication_slot`.
    Drop,
    /// `pg_replication_slot_advance`.
    Advance,
    /// `pg_logical_emit_message`, for a message outside the transaction.
    Emit,
    /// `pg_logical_slot_get_changes` and its siblings.
    Changes {
        /// The slot moves past the changes.
        consumes: bool,
        /// The data is `bytea` rather than `text`.
        is_binary: bool,
    },
}

impl SlotFunction {
    /// Identifies the functions that return rows.
    pub fn of_set(oid: u32) -> Option<SlotFunction> {
        Some(match oid {
            3782 | 90_482 => SlotFunction::Changes { consumes: true, is_binary: false },
            3783 | 90_483 => SlotFunction::Changes { consumes: true, is_binary: true },
            3784 | 90_484 => SlotFunction::Changes { consumes: false, is_binary: false },
            3785 | 90_485 => SlotFunction::Changes { consumes: false, is_binary: true },
            3786 => SlotFunction::Create,
            3878 => SlotFunction::Advance,
            _ => return None,
        })
    }
}

/// A call of such a function.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotCall {
    /// The function.
    pub function: SlotFunction,
    /// The values of its arguments.
    pub args: Vec<Datum>,
}

/// The arguments of `pg_logical_emit_message`.
#[derive(Clone, Debug, PartialEq)]
pub struct LogicalMessage {
    /// The name by which consumers recognize their messages.
    pub prefix: String,
    /// The payload.
    pub content: Vec<u8>,
}

impl LogicalMessage {
    /// The function's name.
    pub const FUNCTION: &str = "pg_logical_emit_message";
    /// The most bytes of a prefix and its content together.
    pub const MAX_BYTES: usize = 4 << 20;

    /// Reads the arguments of a call. Fails with 54000 if they are too large.
    pub fn of(args: &[Datum]) -> SqlResult<LogicalMessage> {
        let (prefix, content) = match args {
            [_, Datum::Text(prefix), Datum::Text(content)] => (prefix, content.as_bytes()),
            [_, Datum::Text(prefix), Datum::Bytea(content)] => (prefix, &content[..]),
            _ => return Err(SqlError::internal("unexpected arguments of a logical message")),
        };
        let size = prefix.len() + content.len();
        let most = Self::MAX_BYTES;
        if size > most {
            let text = format!("logical message is too big: size {size}, maximum size {most}");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        Ok(LogicalMessage { prefix: prefix.to_string(), content: content.to_vec() })
    }
}
