//! The request that writes many intents at once.
//!
//! The value of each pair in its run is a byte of flags, the write's sequence number (a varint), its
//! lock if it has one (the timestamp in eight bytes and the strength in one), and the new value.

use bytes::{Buf, BufMut};
use kv::engine::{Run, RunBuilder};
use prost::encoding::{decode_varint, encode_varint};

use super::{HeldLock, Put};

const HAS_VALUE: u8 = 1;
const HAS_LOCK: u8 = 2;
/// The timestamp of the lock's fence follows the lock.
const HAS_FENCE: u8 = 4;

/// Writes the intents that need no wait. The response's `rows` has the other keys, which the
/// gateway must write individually. A batch may contain only such requests, in key order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PutRun {
    /// The keys and their encoded writes.
    #[prost(message, required, tag = "900")]
    pub run: Run,
    /// A key that may have a value is not written either.
    #[prost(bool, tag = "901")]
    pub is_insert: bool,
}

/// The fields of a [`Put`] other than its key.
#[derive(Clone, Copy, Debug)]
pub struct RunWrite<'r> {
    /// As [`Put::value`].
    pub value: Option<&'r [u8]>,
    /// As [`Put::sequence`].
    pub sequence: u32,
    /// As [`Put::lock`].
    pub lock: Option<HeldLock>,
}

impl PutRun {
    /// Encodes writes whose keys strictly ascend. Returns `None` if there are none.
    pub fn of(puts: &[Put], is_insert: bool) -> Option<PutRun> {
        let mut run = RunBuilder::default();
        let mut write = Vec::new();
        for Put { key, value, sequence, lock } in puts {
            write.clear();
            write.push(value.as_ref().map_or(0, |_| HAS_VALUE) | lock.map_or(0, |_| HAS_LOCK));
            encode_varint(u64::from(*sequence), &mut write);
            if let Some(lock) = lock {
                write.put_u64(lock.since);
                write.put_u8(lock.strength as u8);
                if lock.fenced_at != 0 {
                    write[0] |= HAS_FENCE;
                    write.put_u64(lock.fenced_at);
                }
            }
            write.extend_from_slice(value.as_deref().unwrap_or_default());
            run.push(key, &write);
        }
        Some(PutRun { run: run.finish()?, is_insert })
    }
}

impl<'r> RunWrite<'r> {
    /// The most bytes that precede the new value.
    pub(crate) const HEADER_BYTES: usize = 23;

    /// Decodes the value of a pair. Returns `None` if it is malformed.
    pub fn decode(mut write: &'r [u8]) -> Option<Self> {
        let flags = write.try_get_u8().ok()?;
        if ![0, HAS_LOCK, HAS_LOCK | HAS_FENCE].contains(&(flags & !HAS_VALUE)) {
            return None;
        }
        let sequence = u32::try_from(decode_varint(&mut write).ok()?).ok().filter(|it| *it > 0)?;
        let mut lock = None;
        if flags & HAS_LOCK != 0 {
            let since = write.try_get_u64().ok()?;
            let strength = write.try_get_u8().ok()?.into();
            let fenced_at = if flags & HAS_FENCE == 0 { 0 } else { write.try_get_u64().ok()? };
            lock = Some(HeldLock { since, strength, fenced_at });
        }
        Some(RunWrite { value: (flags & HAS_VALUE != 0).then_some(write), sequence, lock })
    }
}
