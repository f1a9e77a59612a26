//! The spans that a batch will access, determined before latching. All network input is validated
//! here, and evaluation relies on that.

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::{self, Space};

use crate::api::{BatchRequest, MAX_KEY_BYTES, Span, TxnMeta};
use crate::concurrency::LatchSpan;

/// Maximum span deletions per batch, sized for a table's indexes.
const MAX_DELETED_SPANS: usize = 64;
/// Timestamps at or above it are refused: arithmetic on the others cannot overflow.
const TS_END: u64 = 1 << 63;

/// The spans and kinds of access that a batch declares.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Spans of user keys.
    pub(super) spans: Vec<LatchSpan>,
    /// Spans of transaction records, as [`record_key`]s.
    pub(super) records: Vec<LatchSpan>,
    /// Start of the smallest span that covers all declared keys.
    pub(super) start: Bytes,
    /// End of that span, exclusive.
    pub(super) end: Bytes,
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
    /// The batch is a one-phase commit.
    pub(super) one_phase: bool,
    /// It also stores a receipt.
    has_receipt: bool,
    /// How many spans it deletes as a whole.
    pub(super) deleted_spans: usize,
    /// How many resolutions it has.
    pub(super) resolves: usize,
    /// How many runs of writes it has.
    pub(super) runs: usize,
}

/// Returns the key under which a transaction's record is stored, latched and marked.
pub(super) fn record_key(anchor: &[u8], id: &[u8]) -> Bytes {
    keys::engine_key(Space::RangeLocal, anchor, id)
}

impl Plan {
    /// Validates the combination of requests in a batch. Errors are human-readable.
    pub(super) fn check(&self, request: &BatchRequest) -> Result<(), String> {
        let requests = request.requests.len();
        if self.records.len() > 1 + usize::from(self.has_receipt) {
            return Err("more than one request on transaction records in a batch".into());
        }
        if self.resolves > 0 && self.resolves < requests {
            return Err("intent resolution combined with other requests".into());
        }
        if self.runs > 0 && self.runs < requests {
            return Err("a run of writes combined with other requests".into());
        }
        let spans = self.deleted_spans;
        if spans > MAX_DELETED_SPANS || spans > 0 && !(self.one_phase && spans + 1 == requests) {
            return Err("too many span deletions, or not alone in a one-phase commit".into());
        }
        if self.one_phase && self.reads {
            return Err("a read within a one-phase commit".into());
        }
        Ok(())
    }

    /// Declares access to a key's in-memory state, which needs the lease but no latch.
    pub(super) fn memory(&mut self, key: &Bytes) -> Result<(), String> {
        self.acts = self.acts.max(Some(Timestamp::ZERO));
        self.cover(key, &keys::successor(key))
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
        let start = record_key(anchor, id);
        let end = keys::successor(&start);
        self.writes |= write;
        self.records.push(LatchSpan { start, end, write });
        self.acts = self.acts.max(Some(Timestamp::from_raw(min_ts)));
        self.cover(anchor, &keys::successor(anchor))
    }

    /// Declares the write of a receipt. The gateway orders the writes of a slot, so the latch only
    /// excludes garbage collection. The anchor is left out of the span, which guides load splits.
    pub(super) fn receipt(&mut self, anchor: &Bytes, slot: &Bytes) -> Result<(), String> {
        let start = record_key(anchor, slot);
        self.records.push(LatchSpan { end: keys::successor(&start), start, write: false });
        self.has_receipt = true;
        check_id(slot)
    }

    pub(super) fn key(&mut self, key: &Bytes, write: bool) -> Result<(), String> {
        let end = keys::successor(key);
        self.cover(key, &end)?;
        self.spans.push(LatchSpan { start: key.clone(), end, write });
        Ok(())
    }

    /// Declares a write of a half-open span at the transaction's write timestamp.
    pub(super) fn put(&mut self, start: &Bytes, end: &Bytes) -> Result<(), String> {
        (self.writes, self.puts) = (true, true);
        self.cover(start, end)?;
        self.spans.push(LatchSpan { start: start.clone(), end: end.clone(), write: true });
        Ok(())
    }

    pub(super) fn span(&mut self, span: &Span, write: bool) -> Result<(), String> {
        self.cover(&span.start, &span.end)?;
        self.spans.push(LatchSpan { start: span.start.clone(), end: span.end.clone(), write });
        Ok(())
    }

    fn cover(&mut self, start: &Bytes, end: &Bytes) -> Result<(), String> {
        if start >= end {
            return Err("empty or inverted span".into());
        }
        if start.len() > MAX_KEY_BYTES + 1 || end.len() > MAX_KEY_BYTES + 1 {
            return Err(format!("a key of more than {MAX_KEY_BYTES} bytes"));
        }
        if self.end.is_empty() || start < &self.start {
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
