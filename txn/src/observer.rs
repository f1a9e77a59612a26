//! The transaction layer's events for the simulator's observer ([`kv::env::Observer`]).

use std::sync::Arc;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::env::{Env, Event};
use kv::ids::RangeId;
use kv::range::descriptor::RangeDescriptor;

use crate::api::{BatchRequest, Change, Response, Span, TxnMeta};
use crate::rows::Rows;

/// A step of a transaction.
pub enum TxnEvent {
    /// A gateway began the transaction with this id.
    Began(Bytes),
    /// A lease holder evaluated a batch. It still holds the latches and has proposed nothing.
    Evaluated(Box<Evaluated>),
    /// A replica answered a batch at a closed timestamp.
    ReadPast(Box<BatchRequest>, Vec<Response>),
    /// A replica answered a batch under read leases.
    ReadLeased(Box<BatchRequest>, Vec<Response>),
    /// A lease holder read one key without latches.
    ReadDirectly {
        /// The reader.
        txn: TxnMeta,
        /// The key.
        key: Bytes,
        /// The value that it returned.
        value: Option<Bytes>,
    },
    /// A replica read the input of a processed scan.
    ChunksRead {
        /// The reader.
        txn: TxnMeta,
        /// The span that the chunks cover.
        span: Span,
        /// The rows that their columns are decoded from.
        rows: Rows,
        /// They came from the column cache.
        is_cached: bool,
        /// They were read at a closed timestamp, without latches.
        is_closed: bool,
    },
    /// A replica found a span's changes without scanning all of it.
    ChangesListed {
        /// The span that the response covers.
        span: Span,
        /// The response's changes.
        listed: Vec<Change>,
        /// What a scan of the same snapshot finds. `None` if it cannot answer without waiting.
        scanned: Option<Vec<Change>>,
    },
    /// A lease holder added a deferred request to another write's command.
    Carried,
    /// A write committed the intent of the transaction that had handed off its key.
    HandedOff,
    /// A request that was deferred on this range got these responses.
    DeferredAnswered(RangeId, Arc<BatchRequest>, Vec<Response>),
    /// The gateway started to release the locks of the transaction with this id.
    Abandoned(Bytes),
    /// The gateway reported a commit at this timestamp.
    Committed(Bytes, Timestamp),
    /// The gateway ended the transaction with an error.
    Failed {
        /// The transaction.
        id: Bytes,
        /// The error's SQLSTATE.
        code: &'static str,
        /// The error's text.
        message: String,
    },
}

/// One evaluation of a batch.
pub struct Evaluated {
    /// The range as the evaluation saw it.
    pub range: Arc<RangeDescriptor>,
    /// The sequence of the lease.
    pub lease_sequence: u64,
    /// The batch.
    pub request: BatchRequest,
    /// The timestamp of its reads.
    pub read_ts: Timestamp,
    /// The lease holder's clock.
    pub now: Timestamp,
    /// The result.
    pub outcome: Outcome,
    /// The lease holder's memory.
    pub memory: Arc<dyn ServerMemory>,
}

/// The result of an evaluation.
pub enum Outcome {
    /// One response for each request.
    Answered(Vec<Response>),
    /// The batch must wait for a lock or an intent on this key.
    Blocked(Bytes),
    /// The batch failed or will be evaluated again.
    Stopped,
}

/// Read-only access to the state that a lease holder keeps only in memory.
pub trait ServerMemory {
    /// The timestamp cache's entry for a key, or the expiry of a later read lease on it.
    fn last_read(&self, key: &Bytes) -> Timestamp;
    /// Whether the lock table has a lock of the transaction on the key.
    fn is_locked_by(&self, key: &Bytes, txn_id: &Bytes) -> bool;
    /// Whether requests look for the key's replicated locks in its range.
    fn reads_stored_locks(&self, key: &[u8]) -> bool;
    /// Whether the transaction's record could still be created.
    fn may_create_record(&self, txn: &TxnMeta) -> bool;
    /// When the process started, if its node has never had a peer.
    fn alone_since(&self) -> Option<Timestamp>;
}

/// Builds and reports an event if the node has an observer.
pub(crate) fn report(env: &Env, event: impl FnOnce() -> TxnEvent) {
    if let Some(observer) = env.tasks.observer() {
        observer.observe(Event::Upper(&event()));
    }
}
