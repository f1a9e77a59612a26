//! How a record is stored: a version byte, then protobuf. Tags are never reused.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{TxnError, TxnHandle};

const VERSION: u8 = 1;

/// Returns the error for a damaged record (XX001).
pub fn corrupted(what: &str) -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, format!("the catalog holds {what}"))
}

/// Encodes a version byte followed by the message.
pub fn encode(message: &impl Message) -> Bytes {
    let mut bytes = BytesMut::with_capacity(1 + message.encoded_len());
    bytes.put_u8(VERSION);
    bytes.put_slice(&message.encode_to_vec());
    bytes.freeze()
}

/// Checks the version byte and decodes the message.
pub fn decode<M: Message + Default>(bytes: &[u8]) -> SqlResult<M> {
    decode_message(message_of(VERSION, bytes)?)
}

/// Like [`decode`], for code that returns transaction errors.
pub fn decode_in_txn<M: Message + Default>(bytes: &[u8]) -> Result<M, TxnError> {
    decode(bytes).map_err(invalid)
}

/// Reads and decodes a record.
pub async fn get<M: Message + Default>(
    txn: &mut TxnHandle,
    key: Bytes,
) -> Result<Option<M>, TxnError> {
    txn.get(key).await?.map(|bytes| decode_in_txn(&bytes)).transpose()
}

/// Returns the message of a record whose version is at most `newest`.
pub fn message_of(newest: u8, record: &[u8]) -> SqlResult<&[u8]> {
    match record.split_first() {
        Some((version, message)) if (VERSION..=newest).contains(version) => Ok(message),
        _ => Err(corrupted("a record of an unknown version")),
    }
}

/// Decodes a message without a version byte.
pub fn decode_message<M: Message + Default>(message: impl bytes::Buf) -> SqlResult<M> {
    M::decode(message).map_err(|_| corrupted("an unreadable record"))
}

/// Converts a decoding error to a transaction error.
pub fn invalid(error: SqlError) -> TxnError {
    TxnError::Invalid(error.message)
}
