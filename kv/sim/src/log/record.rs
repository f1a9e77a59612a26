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
pub fn encode_batch(batch: &LogBatch) -> Result<Vec<u8>, LogError> {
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
pub fn decode_batch(mut bytes: Bytes) -> Result<LogBatch, LogError> {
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
