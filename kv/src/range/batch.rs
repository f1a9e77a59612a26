//! A batch: changes to the keys of one range that are replicated and applied together.

use bytes::Bytes;
use prost::Message;

use crate::engine::Run;
use crate::keys::Space;
use crate::range::bulk::{Bulk, ClearedSpan, IngestedRun};
use crate::range::size::Size;
use crate::range::span_entry::SpanEntry;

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
    bytes: usize,
    growth: Size,
}

impl WriteBatch {
    /// Inserts a new entry. It may already exist only in a space that [`Size`] does not count.
    pub fn put(&mut self, space: Space, key: Bytes, suffix: Bytes, value: Bytes) {
        self.growth.grow(space, (key.len() + suffix.len() + value.len()) as i64);
        self.push(BatchOp { space: space as u32, key, suffix, value: Some(value) });
    }

    /// Replaces an existing entry whose value has `old` bytes.
    pub fn replace(&mut self, space: Space, key: Bytes, suffix: Bytes, value: Bytes, old: usize) {
        self.growth.grow(space, value.len() as i64 - old as i64);
        self.push(BatchOp { space: space as u32, key, suffix, value: Some(value) });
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
        self.push(BatchOp { space: space as u32, key, suffix, value: None });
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

    /// Appends the operations of `other`.
    pub fn append(&mut self, other: WriteBatch) {
        assert!(other.bulk.is_none(), "a bulk change cannot follow other operations");
        self.bytes += other.bytes;
        self.growth += other.growth;
        self.ops.extend(other.ops);
    }

    /// Returns the change in range size.
    pub fn growth(&self) -> Size {
        self.growth
    }

    /// Bytes that the changes take in a command.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// True iff there is nothing to replicate.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty() && self.bulk.is_none()
    }
}
