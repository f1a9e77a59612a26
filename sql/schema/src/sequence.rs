//! Reads and writes stored sequence state in the caller's transaction.
//!
//! A caller that already has a sequence's descriptor need not touch the catalog. A busy sequence
//! can therefore have a range of its own, and still advance with a one-phase commit.
//!
//! - S1. A state may carry a *mark*: a descriptor version whose definition is still current. Only a
//!   transaction that has locked that descriptor, or has found the mark, writes it.
//! - S2. Every change of a definition rewrites the state without a mark. Earlier binaries do not,
//!   so marks wait for [`Gate::SystemSplits`].

use bytes::Bytes;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::sequence::SequenceState;
use sql_catalog::descriptor::{Descriptor, Header, TableId};
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Txn, TxnError};
use txn::version::{Gate, NodeVersion};

use crate::{MAX_TABLES, codec, keys};

/// A descriptor and, if it is a sequence, its state.
pub struct Stored {
    /// The sequence's descriptor.
    pub table: Descriptor,
    /// Its stored state, if any.
    pub state: Option<SequenceState>,
}

/// Reads and locks a sequence. Returns `None` for an unknown ID.
pub async fn lock(
    txn: &mut Txn,
    QualifiedTableId { database, id }: QualifiedTableId,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let found = txn
        .get_many_for_update(&[keys::state(database, id), keys::descriptor(database, id)])
        .await?;
    Ok(decode(&found, txn.version()))
}

/// Reads a sequence.
pub async fn read(
    txn: &mut Txn,
    QualifiedTableId { database, id }: QualifiedTableId,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let found = txn.get_many(&[keys::state(database, id), keys::descriptor(database, id)]).await?;
    Ok(decode(&found, txn.version()))
}

/// Reads a sequence's state alone.
#[txn::boxed]
pub async fn read_state(
    txn: &mut Txn,
    place: QualifiedTableId,
) -> SqlResult<Option<SequenceState>> {
    let found = txn.get(keys::state(place.database, place.id)).await.or_sql()?;
    found.map(|bytes| codec::decode_state(&bytes)).transpose()
}

fn decode(found: &[Option<Bytes>], node: &NodeVersion) -> SqlResult<Option<Stored>> {
    let [state, Some(table)] = found else { return Ok(None) };
    let state = state.as_ref().map(|bytes| codec::decode_state(bytes)).transpose()?;
    Ok(Some(Stored { table: codec::read_table(table, node)?, state }))
}

/// Reads the state of every sequence.
#[txn::boxed]
pub async fn read_all(
    txn: &mut Txn,
    database: DatabaseId,
) -> SqlResult<Vec<(TableId, SequenceState)>> {
    let (start, end) = keys::states(database);
    let rows = txn.scan(start, end, MAX_TABLES).await.or_sql()?;
    let states = rows.iter().filter_map(|row| {
        let id = keys::table_of(&row.key)?;
        Some(codec::decode_state(&row.value).map(|state| (id, state)))
    });
    states.collect()
}

/// Locks a sequence's state alone. Returns it if its mark is `version` (S1).
pub async fn lock_marked(
    txn: &mut Txn,
    place: QualifiedTableId,
    version: u64,
) -> Result<Option<SequenceState>, TxnError> {
    if !txn.version().is_active(Gate::SystemSplits) {
        return Ok(None);
    }
    let found = txn.get_many_for_update(&[keys::state(place.database, place.id)]).await?;
    Ok(found.first().and_then(|bytes| marked(bytes.as_ref()?, version)))
}

/// Reads a sequence's state alone. Returns it if its mark is `version` (S1).
pub async fn read_marked(
    txn: &mut Txn,
    place: QualifiedTableId,
    version: u64,
) -> Result<Option<SequenceState>, TxnError> {
    if !txn.version().is_active(Gate::SystemSplits) {
        return Ok(None);
    }
    let found = txn.get(keys::state(place.database, place.id)).await?;
    Ok(found.and_then(|bytes| marked(&bytes, version)))
}

fn marked(bytes: &[u8], version: u64) -> Option<SequenceState> {
    // The caller falls back to `lock` or `read`, which report a malformed state.
    let (state, mark) = codec::decode_marked_state(bytes).ok()?;
    (mark == Some(version)).then_some(state)
}

/// Writes a sequence's state with a mark (S1), if the cluster version allows one.
pub fn put_marked(
    txn: &mut Txn,
    place: QualifiedTableId,
    state: SequenceState,
    mark: Option<u64>,
) -> Result<(), TxnError> {
    let mark = mark.filter(|_| txn.version().is_active(Gate::SystemSplits));
    txn.put(keys::state(place.database, place.id), codec::encode_marked_state(state, mark))
}

/// Writes a sequence's state without a mark.
pub fn put(
    txn: &mut Txn,
    QualifiedTableId { database, id }: QualifiedTableId,
    state: SequenceState,
) -> Result<(), TxnError> {
    txn.put(keys::state(database, id), codec::encode_state(state))
}

/// Returns error 42809 for a relation that is not a sequence.
pub fn not_a_sequence(table: &Header) -> SqlError {
    let text = format!("\"{}\" is not a sequence", table.name);
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
}
