//! The leaseholder's responses and errors.

use bytes::Bytes;

use super::{
    Change, Drawn, IngestResult, LOCK_LOST, LockInfo, Provisional, ReadLease, Ticket, TxnRecord,
    Wait,
};
use crate::processor::Processed;
use crate::rows::{Row, Rows};

/// The answer to a batch.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchResponse {
    /// The server's clock when it took the request: an observed timestamp for its transaction.
    #[prost(fixed64, tag = "1")]
    pub now: u64,
    /// The transaction's read timestamp after the batch (only moves with `can_forward`).
    #[prost(fixed64, tag = "2")]
    pub read_ts: u64,
    /// The write timestamp after the batch; for a one-phase commit, the commit timestamp.
    #[prost(fixed64, tag = "3")]
    pub write_ts: u64,
    /// One response per request, in order; empty on error.
    #[prost(message, repeated, tag = "4")]
    pub responses: Vec<Response>,
    /// Set if the batch failed without effect.
    #[prost(message, optional, tag = "5")]
    pub error: Option<BatchError>,
    /// With an error: keys that the batch's locking reads have locked nevertheless.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub locked: Vec<Bytes>,
    /// The commit of the record may be deferred: the range is busy, and no request waits for these
    /// writes.
    #[prost(bool, tag = "421")]
    pub may_defer: bool,
    // Tag 422 is retired.
    /// The answer to a [`ReadLeaseCall`](super::ReadLeaseCall).
    #[prost(message, repeated, tag = "941")]
    pub read_leases: Vec<ReadLease>,
    /// The cross-region round trips that the server waited for.
    #[prost(uint32, tag = "761")]
    pub round_trips: u32,
    /// The round trips to any other node that the server waited for. Only statistics use it, so an
    /// earlier gateway may ignore it.
    #[prost(uint32, tag = "762")]
    pub node_trips: u32,
    /// The answer to [`BatchRequest::call`](super::BatchRequest::call).
    #[prost(message, optional, boxed, tag = "510")]
    pub reply: Option<Box<super::CallReply>>,
    /// The size of each of [`BatchRequest::measured`](super::BatchRequest::measured).
    #[prost(uint64, repeated, tag = "2200")]
    pub sizes: Vec<u64>,
}

/// The answer to one request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    /// Unpacked form of `rows`, for a sender without [`super::BatchRequest::packs_rows`]. A gateway of
    /// version 4 reads only this field when it looks for the evidence of a commit.
    #[prost(message, repeated, tag = "1")]
    pub listed: Vec<Row>,
    /// Packed [`Rows`] of a get or scan, in scan order. Deleted and missing keys are omitted.
    #[prost(bytes = "bytes", tag = "11")]
    pub rows: Bytes,
    /// Resume key of an incomplete scan, resolution, refresh or `Changes` request; otherwise empty.
    /// It is the start of the remainder, or its exclusive end for a reverse scan. A get returns its
    /// own key if the batch response was already full: it read and locked nothing and must be
    /// resent.
    #[prost(bytes = "bytes", tag = "2")]
    pub resume: Bytes,
    /// The transaction record, for a push, heartbeat, query or `EndTxn`.
    #[prost(message, optional, boxed, tag = "3")]
    pub record: Option<Box<TxnRecord>>,
    /// For `Get`: the key was skipped because another transaction has locked it.
    #[prost(bool, tag = "4")]
    pub skipped: bool,
    /// For `PushTxn`: the pushee's known wait-for edges.
    #[prost(message, repeated, tag = "5")]
    pub waits: Vec<Wait>,
    /// For `Get`: the sequence number of the transaction's own write that was read, or zero.
    #[prost(uint32, tag = "10")]
    pub own_sequence: u32,
    /// For `Changes`: the changes, ordered by key and then timestamp.
    #[prost(message, repeated, tag = "12")]
    pub changes: Vec<Change>,
    /// For `Changes`: the highest timestamp of the writes that the read has left out as too new, or zero.
    #[prost(fixed64, tag = "22")]
    pub later_ts: u64,
    /// For `QueryWrites`: a write is missing. For `BreakWait`: the wait does not exist.
    #[prost(bool, tag = "13")]
    pub is_missing: bool,
    /// For `PushTxn`: the pushee is staged and has expired. `record` lists its in-flight writes.
    #[prost(bool, tag = "14")]
    pub is_abandoned: bool,
    /// For `EndTxn` and `Recover`: how many leading keys of their `resolve` were resolved.
    #[prost(uint32, tag = "15")]
    pub resolved: u32,
    /// The result of `Ingest`.
    #[prost(message, optional, boxed, tag = "18")]
    pub ingested: Option<Box<IngestResult>>,
    /// The result of `ShowLocks`.
    #[prost(message, repeated, tag = "20")]
    pub locks: Vec<LockInfo>,
    /// The result of `ProcessScan`.
    #[prost(message, optional, boxed, tag = "21")]
    pub processed: Option<Box<Processed>>,
    /// For `Get`: the value is not durable yet.
    #[prost(message, optional, boxed, tag = "820")]
    pub provisional: Option<Box<Provisional>>,
    /// The result of `Draw`.
    #[prost(message, optional, boxed, tag = "1210")]
    pub drawn: Option<Box<Drawn>>,
    /// For `ShowLocks` and a `Refresh` of a lock: the key's last failover.
    #[prost(message, optional, boxed, tag = "811")]
    pub failed_lease: Option<Box<FailedLease>>,
    /// For a `Refresh` that inspects versions or reports a change.
    #[prost(enumeration = "KeyChange", tag = "815")]
    pub change: i32,
}

/// What other transactions have done to a key since a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum KeyChange {
    /// They have not written it.
    Unchanged = 0,
    /// They may have written it.
    Written = 1,
    /// One has committed its deletion, even if a later version has a value.
    Deleted = 2,
}

/// A lease that ended without passing on its locks.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FailedLease {
    /// The incarnation of its holder, or zero if that is unknown.
    #[prost(fixed64, tag = "1")]
    pub holder: u64,
    /// No earlier lease granted a lock from this timestamp on.
    #[prost(fixed64, tag = "2")]
    pub start: u64,
    /// The start of the next lease.
    #[prost(fixed64, tag = "3")]
    pub end: u64,
}

impl Response {
    /// Returns the rows from either encoding, or `None` if they are malformed.
    pub fn into_rows(self) -> Option<Rows> {
        match self.listed.is_empty() {
            true => Rows::unpack(self.rows),
            false => Some(self.listed.into_iter().map(|row| (row.key, row.value)).collect()),
        }
    }
}

/// Why a batch did nothing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchError {
    /// Determines how the coordinator reacts.
    #[prost(enumeration = "ErrorKind", tag = "1")]
    pub kind: i32,
    /// The timestamp that the transaction has to move its reads to, where the kind says so.
    #[prost(fixed64, tag = "2")]
    pub retry_ts: u64,
    /// A human-readable message.
    #[prost(string, tag = "3")]
    pub message: String,
    /// The awaited key and queue position, for `Waiting` and `Locked`.
    #[prost(message, optional, tag = "4")]
    pub ticket: Option<Ticket>,
    /// How long this delivery of the batch has waited.
    #[prost(uint32, tag = "5")]
    pub waited_ms: u32,
    /// For `RefreshFailed`, the key that another transaction wrote.
    #[prost(bytes = "bytes", tag = "6")]
    pub conflict_key: Bytes,
}

impl BatchError {
    /// Interprets the error of a batch that takes locks again.
    pub(crate) fn for_lost_lock(self) -> BatchError {
        let conflict_key = match self.kind() {
            ErrorKind::RefreshFailed => self.conflict_key,
            ErrorKind::Locked => self.ticket.unwrap_or_default().key,
            _ => return self,
        };
        let kind = ErrorKind::RefreshFailed as i32;
        let message = LOCK_LOST.into();
        BatchError { kind, message, conflict_key, ..BatchError::default() }
    }
}

/// Batch errors, classified by the coordinator's reaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ErrorKind {
    /// The request makes no sense: a bug or a newer version. Report it.
    Invalid = 0,
    /// A newer or uncertain version lies above the read timestamp: refresh to `retry_ts` and
    /// resend, or restart.
    RetryAt = 1,
    /// A refresh found a newer version: restart the transaction from its beginning.
    RefreshFailed = 2,
    /// The transaction was aborted by another, or its record can no longer be created: restart.
    Aborted = 3,
    /// The commit timestamp reached the deadline: renew the lease that set it, then restart.
    DeadlineExceeded = 4,
    /// Lock wait timeout: restart or report. Sent only to builds that do not support `Waiting`.
    LockTimeout = 5,
    /// The key in `ticket` is still blocked. Resend to keep waiting.
    Waiting = 6,
    /// This transaction is a deadlock victim: restart.
    Deadlock = 7,
    /// The lock on the key in `ticket` is unavailable, and the batch does not wait.
    Locked = 8,
    /// The changes exceed one command: send smaller batches and commit in two phases. For a span
    /// deletion: delete the keys individually.
    TooLarge = 9,
    /// A disk that would have to hold the rows is nearly full: report it.
    DiskFull = 10,
}
