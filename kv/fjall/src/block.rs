//! Reads the entries of an lsm-tree data block in place.
//!
//! ```text
//! block   = entry* ff restart-offset* hash-index? trailer
//! entry   = kind, sequence number, shared key bytes?, further key bytes, rest of the key, value?
//! value   = length, bytes
//! trailer = restart interval (1), width of an offset (1), offsets (4), where they begin (4), ...
//! ```
//!
//! The numbers of an entry are varints. Every entry at the restart interval has its whole key, and
//! the entries after it share a prefix with that key. lsm-tree's own decoder borrows the block, so a
//! cursor could not own both.

use std::ops::Range;

use lsm_tree::table::Block;
use lsm_tree::{SeqNo, Slice, ValueType};

/// The end of a data block, which locates its other parts from its start.
pub(crate) const TRAILER_BYTES: usize = 31;
const END_OF_ENTRIES: u8 = 0xff;

/// A position in a data block. Its methods return `None` if the block is malformed.
pub(crate) struct BlockCursor {
    data: Slice,
    at: usize,
    restart_interval: u8,
    /// The entries that precede the next whole key.
    until_restart: u8,
    whole_key: Range<usize>,
    /// The value of the last entry, or `None` for a tombstone.
    value: Option<Range<usize>>,
}

#[inline(always)]
fn varint(data: &[u8], at: &mut usize) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *data.get(*at)?;
        *at += 1;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Passes a length and that many bytes, and returns their place.
#[inline(always)]
fn sized(data: &[u8], at: &mut usize) -> Option<Range<usize>> {
    let length = usize::try_from(varint(data, at)?).ok()?;
    let place = *at..at.checked_add(length).filter(|end| *end <= data.len())?;
    *at = place.end;
    Some(place)
}

fn little_endian(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |number, byte| (number << 8) | usize::from(*byte))
}

impl BlockCursor {
    /// Starts at the first entry, or less than a restart interval before the first key that is at
    /// least `from`.
    pub(crate) fn new(block: Block, from: Option<&[u8]>) -> Option<Self> {
        let data: &[u8] = &block.data;
        let trailer: &[u8; TRAILER_BYTES] = data.last_chunk()?;
        let restart_interval = trailer[0];
        let width = usize::from(trailer[1]);
        let mut at = 0;
        if let Some(from) = from {
            let count = little_endian(&trailer[2..6]);
            let offsets = data.get(little_endian(&trailer[6..10])..)?.get(..count * width)?;
            let mut low = 0;
            let mut high = count;
            while low < high {
                let middle = low.midpoint(high);
                let restart = little_endian(&offsets[middle * width..][..width]);
                let mut field = restart + 1;
                varint(data, &mut field)?;
                // Newer versions of an equal key may precede this entry.
                match &data[sized(data, &mut field)?] < from {
                    true => (at, low) = (restart, middle + 1),
                    false => high = middle,
                }
            }
        }
        let data = block.data;
        Some(BlockCursor {
            data,
            at,
            restart_interval,
            until_restart: 0,
            whole_key: 0..0,
            value: None,
        })
    }

    /// Moves to the next entry, and overwrites `key` with its key. Returns its sequence number, or
    /// `Some(None)` at the end.
    #[inline]
    pub(crate) fn advance(&mut self, key: &mut Vec<u8>) -> Option<Option<SeqNo>> {
        let data: &[u8] = &self.data;
        let kind = *data.get(self.at)?;
        if kind == END_OF_ENTRIES {
            return Some(None);
        }
        let mut at = self.at + 1;
        let seqno = varint(data, &mut at)?;
        key.clear();
        if self.until_restart == 0 {
            self.whole_key = sized(data, &mut at)?;
            self.until_restart = self.restart_interval.checked_sub(1)?;
            key.extend_from_slice(&data[self.whole_key.clone()]);
        } else {
            self.until_restart -= 1;
            let shared = varint(data, &mut at)? as usize;
            key.extend_from_slice(data[self.whole_key.clone()].get(..shared)?);
            key.extend_from_slice(&data[sized(data, &mut at)?]);
        }
        self.value = match ValueType::try_from(kind).ok()? {
            ValueType::Value => Some(sized(data, &mut at)?),
            ValueType::Tombstone | ValueType::WeakTombstone => None,
            // The store has no blob files.
            ValueType::Indirection => return None,
        };
        self.at = at;
        Some(Some(seqno))
    }

    /// Returns the value of the entry, unless it is a tombstone.
    pub(crate) fn value(&self) -> Option<&[u8]> {
        self.value.clone().map(|value| &self.data[value])
    }
}
