//! A batch: changes to the keys of one range that are replicated and applied together.
//!
//! A value often repeats bytes that its key already has in another space. The command then names
//! those bytes, and each replica copies them from its own engine (`engine::copy`).
//!
//! - RANGE-BATCH-1. A [`WriteBatch`] has whole values. Only [`WriteBatch::into_copying_ops`]
//!   shortens them.
//! - RANGE-BATCH-2. A command copies only what the evaluation read: no source that the batch itself
//!   changes first. The evaluation's latches keep other commands from changing it.
//! - RANGE-BATCH-3. A range with followers copies only recent values. The leaseholder has just read
//!   the source, but a follower would read an old one from disk, and stall its whole apply loop.
//! - RANGE-BATCH-4. A command with many keys copies only long values. Its evaluation has scanned
//!   the sources, so no row cache has them, and a lookup costs more than logging a short value.
//! - RANGE-BATCH-5. Packing a batch into sorted runs changes only its encoding. The runs have every
//!   operation on intents and versions, and no two on one entry.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use smallvec::SmallVec;

use crate::engine::{ChangeRunBuilder, CopySource, Run};
use crate::keys::Space;
use crate::range::bulk::{Bulk, ClearedSpan, IngestedRun, SortedChanges};
use crate::range::size::Size;
use crate::range::span_entry::SpanEntry;

/// Shorter values are not copied: naming them would save less than the read costs.
const COPIED_BYTES_MIN: usize = 32;
/// The most short values that a command copies (RANGE-BATCH-4).
const SHORT_COPIES_MAX: usize = 64;
/// The length at which logging a value costs about as much as a lookup in the engine's tree.
const LONG_BYTES: usize = 1 << 10;
/// The spaces that are packed, in the order of their runs.
const PACKED_SPACES: [Space; 3] = [Space::History, Space::Data, Space::Lock];
/// The largest batch that is packed. The rest of a command has room for the bounds of the runs.
const PACKED_BYTES_MAX: usize = 15 << 20;

/// One change to the keyed part of a range.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchOp {
    /// The number of a keyed [`Space`].
    #[prost(uint32, tag = "1")]
    pub space: u32,
    /// User key, unescaped.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// Key suffix within that space.
    #[prost(bytes = "bytes", tag = "3")]
    pub suffix: Bytes,
    /// The new value; none removes the entry.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub value: Option<Bytes>,
    /// The bytes that follow `value`.
    #[prost(message, optional, tag = "830")]
    pub copied: Option<CopiedBytes>,
}

/// The last bytes of the value that an operation's key has in some space, without a suffix.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CopiedBytes {
    /// The number of a keyed [`Space`].
    #[prost(uint32, tag = "1")]
    pub space: u32,
    /// The number of bytes.
    #[prost(uint32, tag = "2")]
    pub len: u32,
    /// Their [`CopySource::checksum_of`].
    #[prost(fixed32, tag = "3")]
    pub checksum: u32,
}

/// Says that the last bytes of a new value are also the last bytes of a stored one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repeated {
    /// The space in which the same key has that value, without a suffix.
    pub space: Space,
    /// The number of bytes.
    pub len: usize,
    /// The value was written lately, so that every replica probably has it in memory.
    pub is_recent: bool,
}

impl BatchOp {
    /// Returns the end key if this operation writes a span entry.
    pub fn span_end(&self) -> Option<Bytes> {
        let stored = self.value.as_ref().filter(|_| self.space == Space::Erased as u32)?;
        SpanEntry::of(self.key.clone(), Bytes::new(), stored.clone()).map(|entry| entry.end)
    }
}

/// Changes to one range that are replicated and applied together.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteBatch {
    /// The changes in order; later ones win.
    pub ops: Vec<BatchOp>,
    /// A change to a whole span, which precedes `ops`.
    pub bulk: Option<Bulk>,
    /// A power loss may undo the whole batch, so it need not wait for a sync of the log.
    pub is_expendable: bool,
    bytes: usize,
    growth: Size,
    /// Each with its position in `ops`.
    repeated: SmallVec<[(usize, Repeated); 2]>,
    prefers_runs: bool,
}

impl WriteBatch {
    /// Inserts a new entry. It may already exist only in a space that [`Size`] does not count.
    pub fn put(&mut self, space: Space, key: Bytes, suffix: Bytes, value: Bytes) {
        self.growth.grow(space, (key.len() + suffix.len() + value.len()) as i64);
        self.push(BatchOp { space: space as u32, key, suffix, value: Some(value), copied: None });
    }

    /// Replaces an existing entry whose value has `old` bytes.
    pub fn replace(&mut self, space: Space, key: Bytes, suffix: Bytes, value: Bytes, old: usize) {
        self.growth.grow(space, value.len() as i64 - old as i64);
        self.push(BatchOp { space: space as u32, key, suffix, value: Some(value), copied: None });
    }

    /// Lets the command copy a part of the value that was added last.
    pub fn note_repeated(&mut self, repeated: Repeated) {
        if repeated.len >= COPIED_BYTES_MIN {
            self.repeated.push((self.ops.len() - 1, repeated));
        }
    }

    /// Asks for the command to carry sorted runs, which replicas can ingest.
    pub fn prefer_runs(&mut self) {
        self.prefers_runs = true;
    }

    /// Packs the operations into runs, if that was asked for and the keys of each space ascend
    /// (RANGE-BATCH-5).
    pub fn pack(&mut self) {
        if !self.prefers_runs || self.bulk.is_some() || self.bytes > PACKED_BYTES_MAX {
            return;
        }
        // Copies save more if the batch consists mostly of long stored values.
        let lengths = self.repeated.iter().map(|(_, part)| part.len);
        if 2 * lengths.filter(|len| *len >= LONG_BYTES).sum::<usize>() > self.bytes {
            return;
        }
        let place = |op: &BatchOp| PACKED_SPACES.iter().position(|it| *it as u32 == op.space);
        let mut builders = PACKED_SPACES.map(|_| ChangeRunBuilder::default());
        for op in &self.ops {
            if place(op)
                .is_some_and(|at| !builders[at].push(&op.key, &op.suffix, op.value.as_deref()))
            {
                return;
            }
        }
        let runs = builders.into_iter().zip(PACKED_SPACES);
        let runs: Vec<_> = runs.filter_map(|(builder, space)| builder.finish(space)).collect();
        let start = runs.iter().map(|it| &it.run.start).min().cloned();
        let end = runs.iter().map(|it| &it.run.end).max().cloned();
        if let Some((start, end)) = start.zip(end) {
            self.ops.retain(|op| place(op).is_none());
            self.repeated.clear();
            self.bulk = Some(Bulk::Changes(Box::new(SortedChanges { runs, start, end })));
        }
    }

    /// Returns the operations, with copies in place of the repeated bytes that RANGE-BATCH-2 to
    /// RANGE-BATCH-4 allow.
    pub fn into_copying_ops(mut self, has_followers: bool) -> Vec<BatchOp> {
        // A bulk change precedes the operations, and may replace any source.
        if self.bulk.is_some() {
            return self.ops;
        }
        let len_min = if self.repeated.len() > SHORT_COPIES_MAX { LONG_BYTES } else { 0 };
        let is_cheap = |part: &Repeated| part.len >= len_min && (part.is_recent || !has_followers);
        let allowed = self.repeated.iter().filter(|(_, part)| is_cheap(part));
        let mut allowed = allowed.peekable();
        let mut written = BTreeSet::new();
        for (at, BatchOp { space, key, suffix, value, copied }) in self.ops.iter_mut().enumerate() {
            let key: &Bytes = key;
            // A request that names a key twice writes it twice, both times from the same snapshot.
            if let Some((_, part)) = allowed.next_if(|(position, _)| *position == at)
                && !written.contains(&(part.space as u32, key))
                && let Some(value) = value
            {
                let checksum = CopySource::checksum_of(&value[value.len() - part.len..]);
                value.truncate(value.len() - part.len);
                *copied =
                    Some(CopiedBytes { space: part.space as u32, len: part.len as u32, checksum });
            }
            if allowed.peek().is_none() {
                break;
            }
            if suffix.is_empty() {
                written.insert((*space, key));
            }
        }
        self.ops
    }

    /// Writes a span entry (`kv::range::spans`).
    pub fn put_span(&mut self, entry: &SpanEntry) {
        self.put(Space::Erased, entry.start.clone(), entry.suffix.clone(), entry.stored());
    }

    /// Removes an existing entry whose value has `old` bytes.
    pub fn remove(&mut self, space: Space, key: Bytes, suffix: Bytes, old: usize) {
        self.growth.grow(space, -((key.len() + suffix.len() + old) as i64));
        self.delete(space, key, suffix);
    }

    /// Removes an entry, if it is there, in a space whose bytes do not count.
    pub fn delete(&mut self, space: Space, key: Bytes, suffix: Bytes) {
        self.push(BatchOp { space: space as u32, key, suffix, value: None, copied: None });
    }

    /// Writes a run into [`Space::Data`], with `value_prefix` before each value. Report existing
    /// entries with [`WriteBatch::note_overwritten`].
    pub fn ingest(&mut self, run: Run, value_prefix: Bytes) {
        self.growth.data += (run.bytes + run.count * value_prefix.len() as u64) as i64;
        self.set_bulk(Bulk::Ingest(Box::new(IngestedRun { run, value_prefix })));
    }

    /// Subtracts the key and value of an entry that the run replaces from the range's size.
    pub fn note_overwritten(&mut self, bytes: usize) {
        self.growth.data -= bytes as i64;
    }

    /// Removes all versions of a span. `size` must be their exact size.
    pub fn clear(&mut self, span: ClearedSpan, size: Size) {
        self.growth = self.growth - size;
        self.set_bulk(Bulk::Clear(Box::new(span)));
    }

    fn set_bulk(&mut self, bulk: Bulk) {
        self.bytes += bulk.encoded_len();
        assert!(self.bulk.replace(bulk).is_none(), "a batch has at most one bulk change");
    }

    fn push(&mut self, op: BatchOp) {
        let len = op.encoded_len();
        // Include the protobuf tag and length prefix.
        self.bytes += 1 + prost::length_delimiter_len(len) + len;
        self.ops.push(op);
    }

    /// Appends the operations of `other`. The result is expendable only if both were (UNSYNCED-5).
    pub fn append(&mut self, mut other: WriteBatch) {
        self.take_from(&mut other);
    }

    /// Like [`WriteBatch::append`], but leaves `other` empty, with its capacity.
    pub fn take_from(&mut self, other: &mut WriteBatch) {
        assert!(other.bulk.is_none(), "a bulk change cannot follow other operations");
        self.is_expendable &= other.is_expendable;
        self.bytes += std::mem::take(&mut other.bytes);
        self.growth += std::mem::take(&mut other.growth);
        let offset = self.ops.len();
        self.repeated.extend(other.repeated.drain(..).map(|(at, part)| (offset + at, part)));
        self.ops.append(&mut other.ops);
    }

    /// Returns the change in range size.
    pub fn growth(&self) -> Size {
        self.growth
    }

    /// Bytes that the changes take in a command without copies.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// True iff there is nothing to replicate.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty() && self.bulk.is_none()
    }
}
