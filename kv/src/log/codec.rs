//! Record encodings for both log implementations. Each record starts with a version byte.
//!
//! Entries and hard states are raft-rs's protobuf 2 messages. They are decoded only from
//! checksummed local storage, never from the network.

use bytes::{Buf, BufMut, Bytes};
use protobuf::Message;
use raft::eraftpb::HardState;

use super::LogError;

/// The first byte of every record.
pub const VERSION: u8 = 1;

/// Encodes a standalone hard state.
pub fn encode_hard_state(hard_state: &HardState) -> Result<Vec<u8>, LogError> {
    let mut out = vec![VERSION];
    put_message(&mut out, hard_state)?;
    Ok(out)
}

/// Decodes the output of [`encode_hard_state`].
pub fn decode_hard_state(bytes: Vec<u8>) -> Result<HardState, LogError> {
    let mut bytes = Bytes::from(bytes);
    version(&mut bytes)?;
    get_message(&mut bytes)
}

/// Encodes a standalone list of numbers.
pub fn encode_numbers(numbers: &[u64]) -> Vec<u8> {
    let mut out = vec![VERSION];
    numbers.iter().for_each(|number| out.put_u64(*number));
    out
}

/// Decodes the output of [`encode_numbers`].
pub fn decode_numbers<const N: usize>(bytes: Vec<u8>) -> Result<[u64; N], LogError> {
    let mut bytes = Bytes::from(bytes);
    version(&mut bytes)?;
    let mut numbers = [0; N];
    for place in &mut numbers {
        *place = number(&mut bytes)?;
    }
    Ok(numbers)
}

/// Consumes and checks the version byte.
pub fn version(bytes: &mut Bytes) -> Result<(), LogError> {
    match bytes.try_get_u8() {
        Ok(VERSION) => Ok(()),
        Ok(other) => Err(LogError::Corrupt(format!("unknown record version {other}"))),
        Err(_) => Err(short()),
    }
}

/// Consumes a number.
pub fn number(bytes: &mut Bytes) -> Result<u64, LogError> {
    bytes.try_get_u64().map_err(|_| short())
}

/// Appends a message after its length.
pub fn put_message(out: &mut Vec<u8>, message: &impl Message) -> Result<(), LogError> {
    let bytes = message.write_to_bytes().map_err(|error| LogError::Io(error.to_string()))?;
    out.put_u32(u32::try_from(bytes.len()).expect("an entry is far below 4 GiB"));
    out.extend(bytes);
    Ok(())
}

/// Consumes the output of [`put_message`].
pub fn get_message<M: Message>(bytes: &mut Bytes) -> Result<M, LogError> {
    let len = bytes.try_get_u32().map_err(|_| short())? as usize;
    if bytes.len() < len {
        return Err(short());
    }
    M::parse_from_bytes(&bytes.split_to(len)).map_err(|error| LogError::Corrupt(error.to_string()))
}

/// Returns the error for a truncated record.
pub fn short() -> LogError {
    LogError::Corrupt("a record ends early".into())
}
