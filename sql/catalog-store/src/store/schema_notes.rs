//! Notes that tell logical decoding where a transaction's schema changes lie among its row changes
//! (`sql_rows::notes`). They are catalog keys, which a full disk still accepts.
//!
//! - SCHEMA-NOTES-1. A note holds the version that a descriptor had *until* its place. A transaction
//!   that changes the schema before any row therefore needs no note.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{Descriptor, IndexId, TableId};
use sql_records::keys;
use sql_rows::{OrSql, notes};
use sql_values::error::SqlResult;
use txn::db::TxnHandle;

use super::commit_mark::Truncation;
use crate::codec;

/// The notes are stored like the links of a table with this ID, which no table has.
const NO_TABLE: TableId = TableId(1);

/// A step of a transaction that is no change of a single row.
#[derive(Clone)]
pub enum SchemaNote {
    /// A descriptor is written again or dropped. This was its version until then.
    Replaced(Descriptor),
    /// A TRUNCATE statement, with its tables.
    Truncated(Truncation, Vec<TableId>),
    /// TRUNCATE deletes all rows of a primary index in which the transaction has written nothing.
    Cleared(TableId, IndexId),
    /// A load has filled this primary index with stamped rows, which are older than the commit.
    Loaded(TableId, IndexId),
    /// The table's rows are rewritten in place, so their stamps are lost (COMMIT-MARK-3).
    Rewritten(TableId),
}

#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(bytes = "bytes", tag = "2")]
    descriptor: Bytes,
    #[prost(message, optional, tag = "3")]
    truncation: Option<Truncation>,
    #[prost(uint32, repeated, tag = "4")]
    truncated: Vec<u32>,
    #[prost(uint32, optional, tag = "5")]
    cleared: Option<u32>,
    #[prost(uint32, optional, tag = "6")]
    loaded: Option<u32>,
    #[prost(bool, tag = "7")]
    is_rewritten: bool,
}

/// Returns the key prefix of a database's notes. They follow its commit marks.
pub fn prefix(database: DatabaseId) -> Bytes {
    keys::all_viewed(database, NO_TABLE).0
}

impl SchemaNote {
    /// Writes the note at the transaction's next place.
    pub fn put(self, txn: &mut TxnHandle, database: DatabaseId) -> SqlResult<()> {
        let of = |id: TableId| Stored { id: id.0, ..Stored::default() };
        let stored = match self {
            SchemaNote::Replaced(old) => {
                Stored { descriptor: codec::encode_table(&old), ..of(old.id) }
            }
            SchemaNote::Truncated(truncation, tables) => Stored {
                truncation: Some(truncation),
                truncated: tables.into_iter().map(|id| id.0).collect(),
                ..Stored::default()
            },
            SchemaNote::Cleared(id, index) => Stored { cleared: Some(index.0), ..of(id) },
            SchemaNote::Loaded(id, index) => Stored { loaded: Some(index.0), ..of(id) },
            SchemaNote::Rewritten(id) => Stored { is_rewritten: true, ..of(id) },
        };
        let key = notes::next_key(txn, &prefix(database));
        txn.put(key, codec::encode(&stored)).or_sql()
    }

    /// Decodes a stored note.
    pub fn of(value: &[u8]) -> SqlResult<SchemaNote> {
        let stored: Stored = codec::decode(value)?;
        let id = TableId(stored.id);
        Ok(match stored {
            Stored { truncation: Some(truncation), truncated, .. } => {
                SchemaNote::Truncated(truncation, truncated.into_iter().map(TableId).collect())
            }
            Stored { cleared: Some(index), .. } => SchemaNote::Cleared(id, IndexId(index)),
            Stored { loaded: Some(index), .. } => SchemaNote::Loaded(id, IndexId(index)),
            Stored { is_rewritten: true, .. } => SchemaNote::Rewritten(id),
            Stored { descriptor, .. } => SchemaNote::Replaced(codec::decode_table(&descriptor)?),
        })
    }
}

/// Keeps a descriptor's `old` version for the changes that the transaction has numbered so far. A new
/// object has none, and no earlier change can depend on it.
pub(super) fn replaced(
    txn: &mut TxnHandle,
    database: DatabaseId,
    old: Option<&Descriptor>,
) -> SqlResult<()> {
    match old.filter(|_| txn.writes().last_change > 0) {
        Some(old) => SchemaNote::Replaced(old.clone()).put(txn, database),
        None => Ok(()),
    }
}
