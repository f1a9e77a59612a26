//! Protobuf messages between gateways and leaseholders. Fields are only added, and tags are never
//! reused.
//!
//! A batch is evaluated on one range, in order and atomically: either all its requests take effect
//! in one replicated command, or none does and the response carries an error.

mod amend;
mod call;
mod commit;
mod leaseholder;
mod locks;
mod provisional;
mod put_run;
mod read_lease;
mod response;
mod series;
mod staging;
mod stock;

use std::time::Duration;

use bytes::Bytes;
use kv::api::{MAX_BATCH_BYTES, Protocol};
use kv::clock::Timestamp;
use kv::engine::Run;

pub use self::amend::Amend;
pub use self::call::*;
pub use self::commit::Commit;
pub use self::leaseholder::{
    Committed, Leaseholder, LockOn, MustWait, ReadBy, ReadFor, Scanned, Unlock, Values,
};
pub use self::locks::{
    HeldLock, KeyLocks, LockCondition, LockMode, LockStrength, NumberedLock, WaitPolicy,
};
pub use self::provisional::{CheckVersion, Provisional};
pub use self::put_run::{PutRun, RunWrite};
pub(crate) use self::read_lease::spans_covering;
pub use self::read_lease::{ReadLease, ReadLeaseCall};
pub use self::response::{BatchError, BatchResponse, ErrorKind, FailedLease, KeyChange, Response};
pub use self::series::ReadSeries;
pub use self::staging::{InFlight, QueryWrites, Recover, Stage};
pub use self::stock::{Draw, Drawn, Restock};
pub use crate::rows::Row;

/// Maximum key size.
pub const MAX_KEY_BYTES: usize = 32_000;
/// Maximum value size.
pub const MAX_VALUE_BYTES: usize = 7 << 20;
/// The first byte of a value that only describes deletions of its transaction. A nearly full disk
/// accepts it as long as it accepts those.
pub const ABOUT_DELETIONS: u8 = 0xfe;

// One command must fit a single resolution, which writes a new version, moves the old one to the
// history and removes the intent.
const _: () = assert!(2 * MAX_VALUE_BYTES + 4 * MAX_KEY_BYTES + 4096 <= MAX_BATCH_BYTES);
// With every byte escaped, and the longest suffix.
const _: () = assert!(2 * MAX_KEY_BYTES + 64 <= kv::engine::MAX_KEY_LEN);

/// Maximum number of writes in a one-phase commit, and of further keys that it unlocks.
pub const MAX_ONE_PHASE_WRITES: usize = 100_000;
/// Maximum size of a one-phase commit's writes and unlocked keys. The superseded versions, known
/// only to the server, may still make the command too large.
pub const MAX_ONE_PHASE_BYTES: usize = 6 << 20;

/// A transaction inactive for this long (five heartbeats) is abandoned, and any transaction that it
/// blocks may finalize it.
pub const TXN_EXPIRY: Duration = Duration::from_secs(5);

/// The cause of a serialization failure after the loss of an asynchronous lock.
pub const LOCK_LOST: &str =
    "a row lock was lost in a node failure, and another transaction has changed or locked the row";

/// Maximum keys, including deleted ones, in a span deletion. Other requests wait while the keys are
/// checked. A transaction without reads is exempt, because it clears a span that is out of use.
pub const MAX_DELETED_KEYS: usize = 2_000_000;

// Allows for per-request overhead besides key and value.
const _: () = assert!(
    MAX_ONE_PHASE_BYTES + 2 * MAX_ONE_PHASE_WRITES * 32 + (64 << 10) <= MAX_BATCH_BYTES,
    "a one-phase commit is a batch that servers take"
);

/// The batch protocol between gateways and leaseholders.
#[derive(Debug)]
pub enum BatchProtocol {}

impl Protocol for BatchProtocol {
    type Request = BatchRequest;
    type Response = BatchResponse;

    fn is_for_any(request: &BatchRequest) -> bool {
        request.of_past || !request.leased_spans.is_empty() || request.read_leases.is_some()
    }

    fn round_trips(response: &mut BatchResponse) -> Option<[&mut u32; 2]> {
        Some([&mut response.node_trips, &mut response.round_trips])
    }
}

/// A transaction as its requests carry it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TxnMeta {
    /// 16 random bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// The key that the record lives under: the first key locked or written. Empty before that.
    #[prost(bytes = "bytes", tag = "2")]
    pub anchor: Bytes,
    /// When the anchor was chosen, which may be after `write_ts`. A remnant at or above it prevents
    /// the creation of the record.
    #[prost(fixed64, tag = "3")]
    pub min_ts: u64,
    /// All reads see exactly the versions at or below it.
    #[prost(fixed64, tag = "4")]
    pub read_ts: u64,
    /// Provisional commit timestamp; at least `read_ts`.
    #[prost(fixed64, tag = "5")]
    pub write_ts: u64,
    /// End of the uncertainty interval: no commit above it was acknowledged before the
    /// transaction (at READ COMMITTED, the statement) began.
    #[prost(fixed64, tag = "6")]
    pub global_limit: u64,
    /// Number of the last write; the first write has 1.
    #[prost(uint32, tag = "7")]
    pub sequence: u32,
    /// Higher wins when two transactions block each other; then the one that began earlier.
    #[prost(uint32, tag = "8")]
    pub priority: u32,
    /// Sent writes that a savepoint rollback undid, ascending and disjoint. They are neither read
    /// nor committed.
    #[prost(message, repeated, tag = "9")]
    pub ignored: Vec<SequenceRange>,
    /// Sequence number at the latest savepoint. A rollback may restore writes up to it. Later
    /// writes can be discarded when overwritten.
    #[prost(uint32, tag = "10")]
    pub keep: u32,
    /// The client's connection ID, for diagnostics; zero if unset.
    #[prost(int32, tag = "11")]
    pub connection: i32,
    /// When the transaction began; never changes. Zero in intents and locks of older stores.
    #[prost(fixed64, tag = "12")]
    pub began: u64,
    /// Its intents record the locks that they replace. Only stored data can have this unset.
    #[prost(bool, tag = "13")]
    pub stores_locks: bool,
}

/// An inclusive range of write sequence numbers.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SequenceRange {
    /// The first.
    #[prost(uint32, tag = "1")]
    pub first: u32,
    /// The last.
    #[prost(uint32, tag = "2")]
    pub last: u32,
}

/// A half-open span of keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Span {
    /// First key.
    #[prost(bytes = "bytes", tag = "1")]
    pub start: Bytes,
    /// End key, exclusive. Never empty.
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
}

/// Requests for one range.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchRequest {
    /// The transaction, for everything but pushes, resolutions and record collection.
    #[prost(message, optional, tag = "1")]
    pub txn: Option<TxnMeta>,
    /// Unused, always zero: a gateway cannot know which node will serve the batch. See `observed`.
    #[prost(fixed64, tag = "2")]
    pub observed_ts: u64,
    /// The transaction has no reads to refresh, so the server may advance its read timestamp.
    #[prost(bool, tag = "3")]
    pub can_forward: bool,
    /// The requests, in evaluation order.
    #[prost(message, repeated, tag = "4")]
    pub requests: Vec<Request>,
    /// The transaction's first clock reading from each node, ascending by node. A server uses only
    /// its own node's entry, or the global limit if there is none.
    #[prost(message, repeated, tag = "5")]
    pub observed: Vec<ObservedTs>,
    /// How long the batch may wait for locks and intents before the server answers `Waiting`. The
    /// gateway then resends it and enforces the overall timeout. `None` means
    /// ten seconds and then `LockTimeout`.
    #[prost(uint32, optional, tag = "6")]
    pub max_wait_ms: Option<u32>,
    /// Lock queue positions from earlier `Waiting` responses.
    #[prost(message, repeated, tag = "7")]
    pub tickets: Vec<Ticket>,
    /// The sender accepts packed [`Response::rows`]. Otherwise it receives [`Response::listed`].
    #[prost(bool, tag = "8")]
    pub packs_rows: bool,
    /// A read-only historical batch. Any replica that is complete up to its timestamp may serve it.
    #[prost(bool, tag = "9")]
    pub of_past: bool,
    /// Plain reads and refreshes may push an open writer above their timestamp and ignore its
    /// intents (`server::pass`).
    #[prost(bool, tag = "10")]
    pub may_pass: bool,
    /// In spite of `may_pass`, reads wait for the intents that were written up to this time.
    #[prost(uint64, tag = "1781")]
    pub awaits_until: u64,
    /// The batch's wait is the one to end in a deadlock.
    #[prost(bool, tag = "1780")]
    pub yields: bool,
    /// A one-phase commit whose keys are on several ranges (`server::joint`), addressed to the
    /// anchor. `TooLarge` declines it.
    #[prost(bool, tag = "420")]
    pub is_joint: bool,
    /// All that a one-phase commit must check at its timestamp (`server::checked_commit`).
    #[prost(message, repeated, tag = "1210")]
    pub checks: Vec<Refresh>,
    /// On a cleanup request: it may wait for another write (`server::deferred`). On the writes of a
    /// parallel commit: asks for [`BatchResponse::may_defer`].
    #[prost(bool, tag = "421")]
    pub may_defer: bool,
    /// A sole locking `Get` may return a version that is not durable yet.
    #[prost(bool, tag = "820")]
    pub takes_provisional: bool,
    /// `Changes` requests for several ranges of one node, addressed to the first
    /// (`server::node_feed`). If they wait, they only report by a resume key that there may be
    /// changes.
    #[prost(bool, tag = "580")]
    pub is_node_wide: bool,
    /// Spans that cover all requests, which are plain reads. A replica with read leases on them may
    /// serve the batch.
    #[prost(message, repeated, tag = "940")]
    pub leased_spans: Vec<Span>,
    /// Replaces all other fields.
    #[prost(message, optional, boxed, tag = "941")]
    pub read_leases: Option<Box<ReadLeaseCall>>,
    /// A statement that a node of version 4 offers in place of requests. It is always declined.
    #[prost(bytes = "bytes", optional, tag = "510")]
    pub call: Option<Bytes>,
    /// Spans whose sizes are wanted, in place of requests. From cluster version 5.
    #[prost(message, repeated, tag = "2200")]
    pub measured: Vec<Span>,
}

/// A position in a key's lock queue. Best effort: it does not survive a lease change.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ticket {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Lower comes first; zero is none.
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

/// A clock reading that a transaction took from a node after it began.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ObservedTs {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The clock reading. The node's later writes happened after the transaction began.
    #[prost(fixed64, tag = "2")]
    pub ts: u64,
}

/// An operation defined for every request kind.
pub trait Visitor {
    /// The operation's result.
    type Out;
}

/// A visitor's implementation for one request kind.
pub trait Visit<'r, T>: Visitor {
    /// Applies the operation to `request`.
    fn visit(self, request: &'r T) -> Self::Out;
}

/// Declares the request kinds. `server::command` implements them.
macro_rules! requests {
    (tags $tags:tt; $($(#[$doc:meta])* ($tag:tt $(, $boxed:ident)?) $kind:ident($held:ty): $message:ident;)+) => {
        /// One request.
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct Request {
            /// The request's kind and arguments.
            #[prost(oneof = "RequestKind", tags = $tags)]
            pub kind: Option<RequestKind>,
        }

        /// The request kinds. Large variants are boxed, because a batch may hold 100,000 writes
        /// that each take the size of the largest variant.
        #[derive(Clone, PartialEq, prost::Oneof)]
        pub enum RequestKind {
            $($(#[$doc])* #[prost(message $(, $boxed)?, tag = $tag)] $kind($held),)+
        }

        impl RequestKind {
            /// Returns the name of the kind.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$kind(_) => stringify!($kind),)+ }
            }

            /// Applies `visitor` to the request.
            pub fn visit<'r, V: Visitor $(+ Visit<'r, $message>)+>(&'r self, visitor: V) -> V::Out {
                match self { $(Self::$kind(request) => Visit::<$message>::visit(visitor, request),)+ }
            }
        }
    };
}

// Tag 422 is retired.
requests! {
    tags "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 20, 21, 500, 820, 890, 900, 1210, 1211";
    /// Reads a key.
    ("1") Get(Get): Get;
    /// Reads a span, ascending or descending.
    ("2") Scan(Scan): Scan;
    /// Writes or deletes a key: as an intent, or directly as a version in a one-phase commit.
    ("3") Put(Put): Put;
    /// Checks that nothing was written to a span in `(from_ts, txn.read_ts]`.
    ("4") Refresh(Refresh): Refresh;
    /// Commits or aborts. Addressed to the anchor.
    ("5") EndTxn(EndTxn): EndTxn;
    /// Keeps the record alive, creating it if need be. Addressed to the anchor.
    ("6") Heartbeat(Heartbeat): Heartbeat;
    /// Checks whether a blocking transaction has finished, or finalizes it. Addressed to its
    /// anchor.
    ("7", boxed) PushTxn(Box<PushTxn>): PushTxn;
    /// Commits or removes a finished transaction's intents and releases its locks. The only request
    /// that may be applied in part.
    ("8", boxed) Resolve(Box<Resolve>): Resolve;
    /// Reads a transaction's record. Addressed to its anchor.
    ("9") QueryTxn(QueryTxn): QueryTxn;
    /// Removes the record of a finished transaction with no intents left. Addressed to its anchor.
    ("10") CollectTxn(CollectTxn): CollectTxn;
    /// Reports a wait-for edge of the batch's transaction. Addressed to its anchor. In-memory only.
    ("11", boxed) ReportWait(Box<Wait>): Wait;
    /// Ends a deadlocked wait. Addressed to the awaited key. In-memory only.
    ("12") BreakWait(BreakWait): BreakWait;
    /// Deletes all keys in a span. The batch may contain only such requests and a one-phase
    /// `EndTxn`. Fails with `TooLarge` if the keys must be deleted individually.
    ("13") DeleteSpan(DeleteSpan): DeleteSpan;
    /// Reads a span's committed changes from a timestamp up to the read timestamp.
    ("14") Changes(Changes): Changes;
    /// Writes the staging record of a parallel commit. Addressed to the anchor.
    ("15", boxed) Stage(Box<Stage>): Stage;
    /// Checks for in-flight writes, and prevents missing ones from succeeding at the staged
    /// timestamp.
    ("16") QueryWrites(QueryWrites): QueryWrites;
    /// Records the outcome of a staged transaction. Addressed to its anchor.
    ("17", boxed) Recover(Box<Recover>): Recover;
    /// Writes a sorted run of committed versions. Must be alone in its batch.
    ("18", boxed) Ingest(Box<Ingest>): Ingest;
    /// Lists lock holders and waiters in a span.
    ("20") ShowLocks(ShowLocks): ShowLocks;
    /// Runs a program over the rows of a span. Must be alone in its batch.
    ("21", boxed) ProcessScan(Box<ProcessScan>): ProcessScan;
    // Tag 500 is reserved.
    /// Checks that a provisional version was not lost.
    ("820") CheckVersion(CheckVersion): CheckVersion;
    /// Replaces a key's committed value with an equivalent one, regardless of locks.
    ("890") Amend(Amend): Amend;
    /// Writes many keys as intents.
    ("900", boxed) PutRun(Box<PutRun>): PutRun;
    /// Takes values of a counter from the leaseholder's memory.
    ("1210") Draw(Draw): Draw;
    /// Leaves values of a counter there.
    ("1211") Restock(Restock): Restock;
}

/// Asks for the locks in a span.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShowLocks {
    /// The span.
    #[prost(message, required, tag = "1")]
    pub span: Span,
}

/// A lock that a transaction has, or waits for.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LockInfo {
    /// The locked key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The lock strength.
    #[prost(enumeration = "LockStrength", tag = "2")]
    pub strength: i32,
    /// True if held, false if awaited.
    #[prost(bool, tag = "3")]
    pub granted: bool,
    /// The client's connection ID.
    #[prost(int32, tag = "4")]
    pub connection: i32,
}

/// A holder or a waiter of a key that somebody waits for.
pub struct ContendedLock {
    /// The held or awaited lock.
    pub lock: LockInfo,
    /// The connections that block a waiter.
    pub blockers: Vec<i32>,
    /// Between a `Waiting` answer and the resend: the time since that answer.
    pub paused_for: Option<Duration>,
}

/// A transaction waits for another.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Wait {
    /// The blocking transaction, as recorded in its lock or intent.
    #[prost(message, required, tag = "1")]
    pub holder: TxnMeta,
    /// The awaited key. Empty if both belong to one session and the waiter is idle until the holder
    /// proceeds.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// See [`BatchRequest::yields`].
    #[prost(bool, tag = "1780")]
    pub yields: bool,
}

/// Confirms or ends a wait that is part of a deadlock.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BreakWait {
    /// The deadlock victim.
    #[prost(bytes = "bytes", tag = "1")]
    pub waiter: Bytes,
    /// The transaction that it waits for. The request is a no-op if that wait has ended.
    #[prost(bytes = "bytes", tag = "2")]
    pub holder: Bytes,
    /// The awaited key.
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    /// A human-readable description of the cycle.
    #[prost(string, tag = "4")]
    pub detail: String,
    /// Leaves the wait alone, and only answers whether it exists.
    #[prost(bool, tag = "5")]
    pub only_checks: bool,
}

/// Reads a key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Get {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Take a lock on it first (SELECT FOR UPDATE).
    #[prost(bool, tag = "2")]
    pub lock: bool,
    /// The lock mode. Without `lock`, no lock is taken and keys with conflicting locks are skipped.
    #[prost(message, optional, tag = "3")]
    pub mode: Option<LockMode>,
}

/// Reads a span.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Scan {
    /// The span.
    #[prost(message, required, tag = "1")]
    pub span: Span,
    /// At most this many rows; zero means 10,000.
    #[prost(uint32, tag = "2")]
    pub limit: u32,
    /// Take a lock on every key found.
    #[prost(bool, tag = "3")]
    pub lock: bool,
    /// The lock mode. Without `lock`, no lock is taken and keys with conflicting locks are skipped.
    #[prost(message, optional, tag = "4")]
    pub mode: Option<LockMode>,
    /// From the last key to the first.
    #[prost(bool, tag = "5")]
    pub reverse: bool,
}

/// Runs a program over a prefix of a span ([`crate::processor`]). Never waits for locks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProcessScan {
    /// The span.
    #[prost(message, required, tag = "1")]
    pub span: Span,
    /// The input of the node's scan processor.
    #[prost(bytes = "bytes", tag = "2")]
    pub program: Bytes,
    /// The most rows per chunk.
    #[prost(uint32, tag = "3")]
    pub chunk_rows: u32,
    /// The most chunks to read.
    #[prost(uint32, tag = "4")]
    pub max_chunks: u32,
    /// The server may stop once this many rows have passed the program's filter.
    #[prost(uint64, optional, tag = "5")]
    pub limit: Option<u64>,
}

/// Writes a key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Put {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value; none deletes.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
    /// Number of this write within the transaction.
    #[prost(uint32, tag = "3")]
    pub sequence: u32,
    /// The key's lock, if it may have been lost.
    #[prost(message, optional, tag = "810")]
    pub lock: Option<HeldLock>,
}

/// Deletes all keys in a span without returning them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteSpan {
    /// The span.
    #[prost(message, required, tag = "1")]
    pub span: Span,
}

/// Writes committed versions ([`crate::ingest`]).
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ingest {
    /// The keys and values.
    #[prost(message, required, tag = "1")]
    pub run: Run,
    /// A reading of the gateway's clock that identifies the run. Retries keep it.
    #[prost(fixed64, tag = "2")]
    pub stamp: u64,
    /// A key that already has the same value is not a duplicate.
    #[prost(bool, tag = "3")]
    pub accept_equal: bool,
    /// Lets the leaseholder omit the comparison with stored keys. It needs no gate, because a
    /// leaseholder that ignores it compares them, with the same result.
    #[prost(message, optional, tag = "730")]
    pub source: Option<RunSource>,
}

/// A part of a divided load. The sender promises that no two parts have a key in common, and that
/// no transaction writes to the load's span until all pairs of all parts are acknowledged.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RunSource {
    /// Identifies the load and its division into parts.
    #[prost(fixed64, tag = "730")]
    pub load: u64,
    /// Identifies the part. Every attempt at the part uses the same value.
    #[prost(bytes = "bytes", tag = "731")]
    pub part: Bytes,
}

/// The answer to [`Ingest`]. The batch's write timestamp covers all versions of the run.
#[derive(Clone, PartialEq, prost::Message)]
pub struct IngestResult {
    /// A key that already has a value. If set, nothing was written.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub duplicate: Option<Bytes>,
    /// The [`crate::rows::Checksum`] of the run as it was received.
    #[prost(fixed64, tag = "2")]
    pub checksum: u64,
}

/// Checks a span that was read at an earlier timestamp.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Refresh {
    /// The span that was read.
    #[prost(message, required, tag = "1")]
    pub span: Span,
    /// The timestamp it was read at.
    #[prost(fixed64, tag = "2")]
    pub from_ts: u64,
    /// The span is a key that the transaction locked against removal. If the lock was lost, other
    /// transactions' writes count as changes however late their timestamps are.
    #[prost(bool, tag = "3")]
    pub is_kept: bool,
    /// The span is a key that was locked at `from_ts`, and this lock is taken again.
    #[prost(message, optional, tag = "810")]
    pub lock: Option<LockMode>,
    /// The timestamp of the lock's fence (`coordinator::fence`), or zero.
    #[prost(fixed64, tag = "812")]
    pub fenced_at: u64,
    /// The fence is new. The response is `skipped` if the key has no row, and so needs none.
    #[prost(bool, tag = "813")]
    pub sets_fence: bool,
    /// The span is a locked key. The response's `change` says what has happened to it since
    /// `from_ts`. The request never waits or fails, and records no read.
    #[prost(bool, tag = "814")]
    pub inspects_versions: bool,
    /// A change sets the response's `change` instead of failing the batch.
    #[prost(bool, tag = "815")]
    pub reports_change: bool,
}

/// Reads a span's committed changes. No further commit can occur there at or below the response's
/// timestamp.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Changes {
    /// The span.
    #[prost(message, required, tag = "1")]
    pub span: Span,
    /// Return changes committed after this timestamp.
    #[prost(fixed64, tag = "2")]
    pub from_ts: u64,
    /// How long to wait if there are no changes yet. The server then chooses and returns the read
    /// timestamp. A batch waits only if all of its requests do.
    #[prost(uint32, tag = "3")]
    pub wait_ms: u32,
    /// Fill in [`Change::old`].
    #[prost(bool, tag = "4")]
    pub with_old_values: bool,
}

/// A committed change.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Change {
    /// The changed key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The commit timestamp.
    #[prost(fixed64, tag = "2")]
    pub ts: u64,
    /// The new value; none if the key was deleted.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub value: Option<Bytes>,
    /// The value just before the commit, if there was one and the request asked for it.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub old: Option<Bytes>,
}

/// Finishes a transaction.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EndTxn {
    /// Commit, or abort.
    #[prost(bool, tag = "1")]
    pub commit: bool,
    /// All writes are in this batch, so no intents or record remain.
    #[prost(bool, tag = "2")]
    pub one_phase: bool,
    /// All written or locked keys outside `spans`. Stored in the record for cleanup.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub keys: Vec<Bytes>,
    /// The commit timestamp must be below it (a schema lease's end); zero means none.
    #[prost(fixed64, tag = "4")]
    pub deadline: u64,
    /// Spans that cover the written or locked keys if there are too many to list. Never set in a
    /// one-phase commit.
    #[prost(message, repeated, tag = "5")]
    pub spans: Vec<Span>,
    // Tag 6 is retired.
    /// Ascending keys on the anchor's range whose intents are resolved in the command that writes
    /// the record.
    #[prost(bytes = "bytes", repeated, tag = "7")]
    pub resolve: Vec<Bytes>,
    /// Stored with a one-phase commit.
    #[prost(message, optional, boxed, tag = "510")]
    pub receipt: Option<Box<Receipt>>,
}

/// Keeps a transaction alive.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Heartbeat {
    /// The coordinator's clock.
    #[prost(fixed64, tag = "1")]
    pub now: u64,
    /// Sets [`TxnRecord::is_committing`] if a reader has pushed the transaction.
    #[prost(bool, tag = "2")]
    pub is_committing: bool,
}

/// Pushes a blocking transaction.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PushTxn {
    /// The blocking transaction, as recorded in its lock or intent.
    #[prost(message, required, tag = "1")]
    pub pushee: TxnMeta,
    /// The pushee's last known activity: the timestamp of its lock or intent.
    #[prost(fixed64, tag = "2")]
    pub last_active: u64,
    // Tag 3 is retired.
    /// The pusher's clock. The anchor's lease holder forwards its own to it.
    #[prost(fixed64, tag = "4")]
    pub now: u64,
    /// If not zero, asks that the pushee commit above this timestamp. See
    /// [`TxnRecord::pushed_above`].
    #[prost(fixed64, tag = "5")]
    pub above: u64,
}

/// Finishes intents and locks of one transaction.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Resolve {
    /// The transaction.
    #[prost(bytes = "bytes", tag = "1")]
    pub txn_id: Bytes,
    /// Its keys on this range. The server resolves as many as fit in one command and returns the
    /// next key in `resume`.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub keys: Vec<Bytes>,
    /// Commit timestamp; zero means aborted.
    #[prost(fixed64, tag = "3")]
    pub commit_ts: u64,
    /// Alternative to `keys`: ascending spans of this range to search. The server resolves one
    /// batch and returns a `resume` key.
    #[prost(message, repeated, tag = "4")]
    pub spans: Vec<Span>,
    /// Rolled-back writes, which are not committed.
    #[prost(message, repeated, tag = "5")]
    pub ignored: Vec<SequenceRange>,
    /// Set for a savepoint rollback of a running transaction. Releases the locks with these
    /// numbers, and removes the `ignored` writes.
    #[prost(message, optional, tag = "8")]
    pub rolled_back: Option<LockNumbers>,
    /// The transaction keeps its other locks with the numbers in `rolled_back`, and may request
    /// them again.
    #[prost(bool, tag = "815")]
    pub keeps_numbers: bool,
    /// Resolves the ascending `keys` as a sorted run. Only the leaseholder itself sets this.
    #[prost(bool, tag = "900")]
    pub is_run: bool,
}

/// The numbers of the locks taken between a savepoint and the rollback to it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LockNumbers {
    /// The first number.
    #[prost(uint32, tag = "1")]
    pub first: u32,
    /// The last number.
    #[prost(uint32, tag = "2")]
    pub last: u32,
}

/// Reads a record.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QueryTxn {
    /// The transaction.
    #[prost(bytes = "bytes", tag = "1")]
    pub txn_id: Bytes,
    /// Its anchor.
    #[prost(bytes = "bytes", tag = "2")]
    pub anchor: Bytes,
    /// The transaction's `min_ts`.
    #[prost(fixed64, tag = "3")]
    pub min_ts: u64,
    /// Prevents a one-phase commit that has not happened yet, and reports the transaction as
    /// aborted. `Unrecorded` still means that the outcome is unknown.
    #[prost(bool, tag = "4")]
    pub settle: bool,
    /// With `settle`: if that commit can still happen, reports `Pending` and prevents nothing. It
    /// needs no gate, because a binary that ignores it settles the commit.
    #[prost(bool, tag = "5")]
    pub may_resend: bool,
}

/// Removes a record.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CollectTxn {
    /// The transaction.
    #[prost(bytes = "bytes", tag = "1")]
    pub txn_id: Bytes,
    /// Its anchor.
    #[prost(bytes = "bytes", tag = "2")]
    pub anchor: Bytes,
}

/// The status of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum TxnStatus {
    /// No record: it was never created, or everything has been cleaned up.
    Unrecorded = 0,
    /// In progress.
    Pending = 1,
    /// Committed. Final.
    Committed = 2,
    /// Aborted. Final.
    Aborted = 3,
    /// Committed if all in-flight writes succeed at the staged timestamp. See `server::recovery`.
    Staging = 4,
}

/// A transaction record. Stored after a version byte in the range-local space, keyed by anchor and
/// transaction ID.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TxnRecord {
    /// Its state.
    #[prost(enumeration = "TxnStatus", tag = "1")]
    pub status: i32,
    /// The last heartbeat.
    #[prost(fixed64, tag = "2")]
    pub heartbeat_ts: u64,
    /// Set once committed, or staged.
    #[prost(fixed64, tag = "3")]
    pub commit_ts: u64,
    /// All written or locked keys outside `spans`. Set when the coordinator ends the transaction.
    /// Omitted from responses, where it is not needed.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub keys: Vec<Bytes>,
    /// The transaction's `min_ts`.
    #[prost(fixed64, tag = "5")]
    pub min_ts: u64,
    /// Its priority.
    #[prost(uint32, tag = "6")]
    pub priority: u32,
    /// Spans over every key written or locked, where those are too many to name.
    #[prost(message, repeated, tag = "7")]
    pub spans: Vec<Span>,
    /// If committed: the rolled-back writes.
    #[prost(message, repeated, tag = "8")]
    pub ignored: Vec<SequenceRange>,
    /// If staging: the writes on which the commit depends.
    #[prost(message, repeated, tag = "9")]
    pub in_flight: Vec<InFlight>,
    /// If pending: readers at or below this timestamp have ignored the transaction's intents, so it
    /// must commit later.
    #[prost(fixed64, tag = "10")]
    pub pushed_above: u64,
    /// If pending: the commit has begun, and `pushed_above` no longer rises.
    #[prost(bool, tag = "11")]
    pub is_committing: bool,
    /// Set in a [`Receipt`]: the statement's result.
    #[prost(bytes = "bytes", optional, tag = "510")]
    pub output: Option<Bytes>,
}

impl TxnRecord {
    /// The record that a one-phase commit would have left.
    pub fn committed(commit_ts: Timestamp) -> TxnRecord {
        let status = TxnStatus::Committed as i32;
        let commit_ts = commit_ts.raw();
        TxnRecord { status, commit_ts, ..TxnRecord::default() }
    }
}

impl TxnMeta {
    /// When the transaction began. Unlike its other timestamps, this never changes.
    #[inline]
    pub fn began(&self) -> Timestamp {
        Timestamp::from_raw(self.began)
    }
}
