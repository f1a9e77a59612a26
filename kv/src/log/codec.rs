//! Record encodings for both log implementations. Each record starts with a version byte.
//!
//! Entries and hard states are raft-rs's protobuf 2 messages. They are decoded only from
//! checksummed local storage, never from the network.

use bytes::{Buf, BufMut, Bytes};
use protobuf::Message;
use raft::eraftpb::{Entry, HardState};

use super::{GroupWrite, LogBatch, LogError};
use crate::ids::RangeId;

const VERSION: u8 = 1;

const END: u8 = 0;
const REMOVE: u8 = 1;
const RESET: u8 = 2;
const ENTRY: u8 = 3;
const HARD_STATE: u8 = 4;
const DURABLE_APPLIED: u8 = 5;
const TRUNCATE_TO: u8 = 6;
const REPLICA_FLOOR: u8 = 7;

/// Encodes a batch as one journal record, with a sequence of tagged fields per group.
pub(crate) fn encode_batch(batch: &LogBatch) -> Result<Vec<u8>, LogError> {
    let entries = batch.groups.iter().flat_map(|(_, write)| &write.entries);
    // Allow for per-entry framing.
    let mut out = Vec::with_capacity(entries.map(|entry| entry.data.len() + 64).sum());
    out.push(VERSION);
    for (range, write) in &batch.groups {
        out.put_u64(range.0);
        if write.remove {
            out.put_u8(REMOVE);
        }
        if let Some((index, term)) = write.reset {
            out.put_u8(RESET);
            out.put_u64(index);
            out.put_u64(term);
        }
        for entry in &write.entries {
            out.put_u8(ENTRY);
            put_message(&mut out, entry)?;
        }
        if let Some(hard_state) = &write.hard_state {
            out.put_u8(HARD_STATE);
            put_message(&mut out, hard_state)?;
        }
        for (tag, value) in [
            (DURABLE_APPLIED, write.durable_applied),
            (TRUNCATE_TO, write.truncate_to),
            (REPLICA_FLOOR, write.replica_floor),
        ] {
            if let Some(value) = value {
                out.put_u8(tag);
                out.put_u64(value);
            }
        }
        out.put_u8(END);
    }
    Ok(out)
}

/// Decodes the output of [`encode_batch`].
pub(crate) fn decode_batch(mut bytes: Bytes) -> Result<LogBatch, LogError> {
    version(&mut bytes)?;
    let mut batch = LogBatch::default();
    while bytes.has_remaining() {
        let range = RangeId(bytes.try_get_u64().map_err(|_| short())?);
        let mut write = GroupWrite::default();
        loop {
            match bytes.try_get_u8().map_err(|_| short())? {
                END => break,
                REMOVE => write.remove = true,
                RESET => write.reset = Some((number(&mut bytes)?, number(&mut bytes)?)),
                ENTRY => write.entries.push(get_message::<Entry>(&mut bytes)?),
                HARD_STATE => write.hard_state = Some(get_message::<HardState>(&mut bytes)?),
                DURABLE_APPLIED => write.durable_applied = Some(number(&mut bytes)?),
                TRUNCATE_TO => write.truncate_to = Some(number(&mut bytes)?),
                REPLICA_FLOOR => write.replica_floor = Some(number(&mut bytes)?),
                tag => return Err(LogError::Corrupt(format!("unknown field {tag} in a record"))),
            }
        }
        batch.groups.push((range, write));
    }
    Ok(batch)
}

/// Encodes a standalone hard state.
pub(crate) fn encode_hard_state(hard_state: &HardState) -> Result<Vec<u8>, LogError> {
    let mut out = vec![VERSION];
    put_message(&mut out, hard_state)?;
    Ok(out)
}

/// Decodes the output of [`encode_hard_state`].
pub(crate) fn decode_hard_state(bytes: Vec<u8>) -> Result<HardState, LogError> {
    let mut bytes = Bytes::from(bytes);
    version(&mut bytes)?;
    get_message(&mut bytes)
}

/// Encodes a standalone list of numbers.
pub(crate) fn encode_numbers(numbers: &[u64]) -> Vec<u8> {
    let mut out = vec![VERSION];
    numbers.iter().for_each(|number| out.put_u64(*number));
    out
}

/// Decodes the output of [`encode_numbers`].
pub(crate) fn decode_numbers<const N: usize>(bytes: Vec<u8>) -> Result<[u64; N], LogError> {
    let mut bytes = Bytes::from(bytes);
    version(&mut bytes)?;
    let mut numbers = [0; N];
    for place in &mut numbers {
        *place = number(&mut bytes)?;
    }
    Ok(numbers)
}

fn version(bytes: &mut Bytes) -> Result<(), LogError> {
    match bytes.try_get_u8() {
        Ok(VERSION) => Ok(()),
        Ok(other) => Err(LogError::Corrupt(format!("unknown record version {other}"))),
        Err(_) => Err(short()),
    }
}

fn number(bytes: &mut Bytes) -> Result<u64, LogError> {
    bytes.try_get_u64().map_err(|_| short())
}

fn put_message(out: &mut Vec<u8>, message: &impl Message) -> Result<(), LogError> {
    let bytes = message.write_to_bytes().map_err(|error| LogError::Io(error.to_string()))?;
    out.put_u32(u32::try_from(bytes.len()).expect("an entry is far below 4 GiB"));
    out.extend(bytes);
    Ok(())
}

fn get_message<M: Message>(bytes: &mut Bytes) -> Result<M, LogError> {
    let len = bytes.try_get_u32().map_err(|_| short())? as usize;
    if bytes.len() < len {
        return Err(short());
    }
    M::parse_from_bytes(&bytes.split_to(len)).map_err(|error| LogError::Corrupt(error.to_string()))
}

fn short() -> LogError {
    LogError::Corrupt("a record ends early".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::damage::damaged;

    #[test]
    fn damaged_records_decode_without_panic() {
        let hard_state = HardState { term: 3, vote: 2, commit: 300, ..HardState::default() };
        let entry = Entry { term: 3, index: 301, data: vec![1, 2, 3].into(), ..Entry::default() };
        let write = GroupWrite {
            remove: true,
            replica_floor: Some(4),
            reset: Some((300, 3)),
            entries: vec![entry],
            hard_state: Some(hard_state.clone()),
            durable_applied: Some(300),
            truncate_to: Some(200),
        };
        let records = [
            encode_batch(&LogBatch { groups: vec![(RangeId(7), write)] }),
            encode_hard_state(&hard_state),
            Ok(encode_numbers(&[1, 2])),
        ];
        for whole in records.map(|record| record.expect("it is small")) {
            let is_read = |bytes: Bytes| {
                decode_batch(bytes.clone()).is_ok()
                    | decode_hard_state(bytes.to_vec()).is_ok()
                    | decode_numbers::<2>(bytes.to_vec()).is_ok()
            };
            assert!(is_read(whole.clone().into()));
            assert!(damaged(&whole).filter(|bytes| !is_read(bytes.clone())).count() > 0);
        }
    }
}
