//! The simulated log's journal records.

use bytes::{Buf, BufMut, Bytes};
use kv::ids::RangeId;
use kv::log::codec::{VERSION, get_message, number, put_message, short, version};
use kv::log::{GroupWrite, LogBatch, LogError};
use raft::eraftpb::{Entry, HardState};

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

#[cfg(test)]
mod tests {
    use kv::log::codec::{decode_hard_state, decode_numbers, encode_hard_state, encode_numbers};

    use super::*;
    use crate::damage::damaged;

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
