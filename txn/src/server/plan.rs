//! The spans that a batch will access, determined before latching. All network input is validated
//! here, and evaluation relies on that.

use bytes::Bytes;
use kv::api::Access;
use kv::clock::Timestamp;
use kv::keys::{self, Space};
use kv::transient;
use smallvec::SmallVec;

use crate::api::{MAX_KEY_BYTES, Span, TxnMeta};
use crate::concurrency::LatchSpan;

/// Timestamps at or above it are refused: arithmetic on the others cannot overflow.
const TS_END: u64 = 1 << 63;

/// A key that is built on the stack, unless it is long.
pub(super) type ShortKey = SmallVec<[u8; 64]>;

/// The timestamps of one evaluation.
#[derive(Clone, Copy)]
pub(super) struct Times {
    /// The leaseholder's clock.
    pub(super) now: Timestamp,
    pub(super) read_ts: Timestamp,
    pub(super) write_ts: Timestamp,
}

/// The spans and kinds of access that a batch declares.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Spans of user keys.
    pub(super) spans: SmallVec<[LatchSpan; 8]>,
    /// Spans of transaction records, as [`record_key`]s.
    pub(super) records: SmallVec<[LatchSpan; 1]>,
    /// Start of the smallest span that covers all declared keys.
    pub(super) start: Bytes,
    /// End of that span, exclusive. It covers the single keys only after [`Plan::finish`].
    pub(super) end: Bytes,
    /// The greatest single key.
    last: Option<Bytes>,
    /// The batch reads at the transaction's read timestamp.
    pub(super) reads: bool,
    /// The earliest `from_ts` of the batch's `Refresh` and `Changes` requests.
    pub(super) refreshes_from: Option<Timestamp>,
    /// The batch may write something.
    pub(super) writes: bool,
    /// It writes at the transaction's write timestamp.
    pub(super) puts: bool,
    /// The batch acts at the later of this and the current time (records, resolutions).
    pub(super) acts: Option<Timestamp>,
    /// How many resolutions it has.
    pub(super) resolves: usize,
    /// How many runs of writes it has.
    pub(super) runs: usize,
}

/// Returns the key under which a transaction's record is stored, latched and marked.
pub(super) fn record_key(anchor: &[u8], id: &[u8]) -> ShortKey {
    keys::with_engine_key(Space::RangeLocal, anchor, &[], |prefix| joined(prefix, id))
}

fn latched_record(anchor: &[u8], id: &[u8]) -> Bytes {
    keys::transient_engine_key(Space::RangeLocal, anchor, id)
}

/// Returns the end of the span that has only `key`.
pub(super) fn after(key: &[u8]) -> ShortKey {
    joined(key, &[0])
}

fn joined(first: &[u8], second: &[u8]) -> ShortKey {
    let mut key = ShortKey::from_slice(first);
    key.extend_from_slice(second);
    key
}

impl Plan {
    /// Validates the combination of a batch's `requests`. Errors are human-readable.
    pub(super) fn check(&self, requests: usize) -> Result<(), String> {
        if self.records.len() > 1 {
            return Err("more than one request on transaction records in a batch".into());
        }
        if self.resolves > 0 && self.resolves < requests {
            return Err("intent resolution combined with other requests".into());
        }
        if self.runs > 0 && self.runs < requests {
            return Err("a run of writes combined with other requests".into());
        }
        Ok(())
    }

    /// Ends the declarations.
    pub(super) fn finish(&mut self) {
        if let Some(last) = self.last.take().filter(|last| *last >= self.end) {
            self.end = transient::concat(&[&last, &[0]]);
        }
    }

    /// Returns whether nothing is declared yet.
    pub(super) fn is_empty(&self) -> bool {
        self.end.is_empty() && self.last.is_none()
    }

    /// Returns what the lease must cover for a part of the span, which `puts` or not.
    pub(super) fn access<'a>(
        &self,
        span: (&'a [u8], &'a [u8]),
        Times { now, read_ts, write_ts }: Times,
        puts: bool,
        is_passive: bool,
    ) -> Access<'a> {
        // A transaction from a node with a fast clock may have a `min_ts` above `now`.
        let ts = match self.acts.map(|at_least| now.max(at_least)) {
            Some(acts) if self.reads => acts.max(read_ts),
            acts => acts.unwrap_or(read_ts),
        };
        Access {
            span,
            ts,
            // A refresh examines versions back to the original read, so the GC threshold must be
            // below that.
            oldest_read: self.reads.then(|| self.refreshes_from.unwrap_or(read_ts)),
            min_write_ts: self.writes.then_some(if puts { write_ts } else { now }),
            is_passive,
        }
    }

    /// Declares access to a key's in-memory state, which needs the lease but no latch.
    pub(super) fn memory(&mut self, key: &Bytes) -> Result<(), String> {
        self.acts = self.acts.max(Some(Timestamp::ZERO));
        self.cover_key(key)
    }

    /// Like `memory`, for a span.
    pub(super) fn memory_of(&mut self, span: &Span) -> Result<(), String> {
        self.acts = self.acts.max(Some(Timestamp::ZERO));
        self.cover(&span.start, &span.end)
    }

    /// Declares that the batch writes replicated locks.
    pub(super) fn replicates(&mut self) {
        self.acts = self.acts.max(Some(Timestamp::ZERO));
        self.writes = true;
    }

    pub(super) fn record(
        &mut self,
        anchor: &Bytes,
        id: &Bytes,
        min_ts: u64,
        write: bool,
    ) -> Result<(), String> {
        check_id(id)?;
        if anchor.is_empty() {
            return Err("no anchor key".into());
        }
        self.writes |= write;
        self.records.push(LatchSpan::key(latched_record(anchor, id), write));
        self.acts = self.acts.max(Some(Timestamp::from_raw(min_ts)));
        self.cover_key(anchor)
    }

    /// Declares the write of a receipt. The gateway orders the writes of a slot, so the latch only
    /// excludes garbage collection. The anchor is left out of the span, which guides load splits.
    pub(super) fn receipt(&mut self, anchor: &Bytes, slot: &Bytes) -> Result<(), String> {
        self.records.push(LatchSpan::key(latched_record(anchor, slot), false));
        check_id(slot)
    }

    pub(super) fn key(&mut self, key: &Bytes, write: bool) -> Result<(), String> {
        self.spans.push(LatchSpan::key(key.clone(), write));
        self.cover_key(key)
    }

    /// Declares a write of a key at the transaction's write timestamp.
    pub(super) fn put_key(&mut self, key: &Bytes) -> Result<(), String> {
        self.writes = true;
        self.puts = true;
        self.key(key, true)
    }

    /// Declares a write of a half-open span at the transaction's write timestamp.
    pub(super) fn put(&mut self, start: &Bytes, end: &Bytes) -> Result<(), String> {
        self.writes = true;
        self.puts = true;
        self.cover(start, end)?;
        self.spans.push(LatchSpan { start: start.clone(), end: end.clone(), write: true });
        Ok(())
    }

    pub(super) fn span(&mut self, span: &Span, write: bool) -> Result<(), String> {
        self.cover(&span.start, &span.end)?;
        self.spans.push(LatchSpan { start: span.start.clone(), end: span.end.clone(), write });
        Ok(())
    }

    fn cover_key(&mut self, key: &Bytes) -> Result<(), String> {
        if key.len() > MAX_KEY_BYTES {
            return Err(format!("a key of more than {MAX_KEY_BYTES} bytes"));
        }
        if self.is_empty() || *key < self.start {
            self.start = key.clone();
        }
        if self.last.as_ref().is_none_or(|last| last < key) {
            self.last = Some(key.clone());
        }
        Ok(())
    }

    fn cover(&mut self, start: &Bytes, end: &Bytes) -> Result<(), String> {
        if start >= end {
            return Err("empty or inverted span".into());
        }
        if start.len() > MAX_KEY_BYTES + 1 || end.len() > MAX_KEY_BYTES + 1 {
            return Err(format!("a key of more than {MAX_KEY_BYTES} bytes"));
        }
        if self.is_empty() || start < &self.start {
            self.start = start.clone();
        }
        if end > &self.end {
            self.end = end.clone();
        }
        Ok(())
    }
}

pub(super) fn check_txn(txn: &TxnMeta) -> Result<(), String> {
    check_id(&txn.id)?;
    check_ts(txn.min_ts)?;
    check_ts(txn.read_ts)?;
    check_ts(txn.write_ts)?;
    Ok(())
}

pub(super) fn check_id(id: &Bytes) -> Result<(), String> {
    match id.len() {
        16 => Ok(()),
        n => Err(format!("invalid transaction ID length: {n} bytes")),
    }
}

pub(super) fn check_ts(raw: u64) -> Result<(), String> {
    if raw < TS_END { Ok(()) } else { Err("timestamp out of range".into()) }
}
