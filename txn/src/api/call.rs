//! The messages of a statement call (`coordinator::call`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{CheckVersion, LockNumbers, ObservedTs, Put, Span, Ticket, TxnMeta};

/// How long a receipt stays, unless the next commit in its slot replaces it.
pub const RECEIPT_AGE: Duration = Duration::from_secs(60);

/// Runs the statements that gateways send to this node.
pub trait StatementHost: Send + Sync {
    /// Runs one statement, in a bounded time.
    fn run(self: Arc<Self>, call: StatementCall) -> BoxFuture<'static, CallReply>;
}

/// Why a leaseholder has left a statement to its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Decline {
    /// No leaseholder has answered.
    Unavailable = 0,
    /// The statement must go on waiting for a lock.
    LockWait = 1,
    /// It has met another transaction, and must start again.
    Conflict = 2,
    /// It needs intents or replicated locks.
    Replication = 3,
    /// Its result or its writes exceed a bound.
    TooLarge = 4,
    /// It has used up its time.
    TooLong = 5,
    /// It uses state that only its session has.
    Session = 6,
    /// The two nodes do not have leases on the same descriptors.
    Schema = 7,
    /// It has failed in a way that may depend on the node.
    Error = 8,
    /// Its result has a record that another node could not show.
    Record = 9,
}

/// A statement for the leaseholder of a range.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StatementCall {
    /// The range's bounds, as the gateway knows them.
    #[prost(message, required, tag = "1")]
    pub(crate) span: Span,
    #[prost(message, required, tag = "2")]
    pub(crate) txn: Loan,
    /// The input of the [`StatementHost`].
    #[prost(bytes = "bytes", tag = "3")]
    pub statement: Bytes,
    /// Set if the leaseholder may commit.
    #[prost(message, optional, tag = "4")]
    pub(crate) receipt: Option<Receipt>,
}

/// The answer to a [`StatementCall`]. The default declines.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallReply {
    /// The statement was not declined.
    #[prost(bool, tag = "1")]
    pub(crate) has_run: bool,
    /// Otherwise a [`Decline`].
    #[prost(sint32, tag = "2")]
    pub(crate) decline: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) output: Bytes,
    /// Absent if the transaction has ended at the leaseholder, or has not been used there.
    #[prost(message, optional, boxed, tag = "4")]
    pub(crate) txn: Option<Box<Loan>>,
    /// Zero without a commit.
    #[prost(fixed64, tag = "5")]
    pub(crate) commit_ts: u64,
    /// The leaseholder does not know the outcome of its commit.
    #[prost(bool, tag = "6")]
    pub(crate) is_in_doubt: bool,
    /// The statement's place in the queue of a lock.
    #[prost(message, optional, tag = "7")]
    pub(crate) ticket: Option<Ticket>,
    #[prost(uint32, tag = "8")]
    pub(crate) waited_ms: u32,
}

impl CallReply {
    /// Answers a statement that was a whole transaction, and has only read.
    pub fn of_read(output: Bytes) -> CallReply {
        CallReply { has_run: true, output, ..CallReply::default() }
    }
}

/// Durable proof of a one-phase commit, which is stored like a transaction's record.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Receipt {
    /// The first key of the range.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) anchor: Bytes,
    /// Takes the place of a transaction's ID. A gateway reuses it, so that receipts do not pile up.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) slot: Bytes,
    /// The result of a statement call. It is stored after the transaction's ID.
    #[prost(bytes = "bytes", tag = "3")]
    pub output: Bytes,
    /// The time from which [`RECEIPT_AGE`] counts.
    #[prost(fixed64, tag = "4")]
    pub(crate) issued: u64,
}

/// A transaction's state between statements, on its way to a leaseholder or back.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Loan {
    #[prost(message, required, tag = "1")]
    pub(crate) meta: TxnMeta,
    #[prost(message, repeated, tag = "2")]
    pub(crate) observed: Vec<ObservedTs>,
    #[prost(fixed64, tag = "3")]
    pub(crate) interval: u64,
    #[prost(bool, tag = "4")]
    pub(crate) has_observed_region: bool,
    #[prost(message, repeated, tag = "5")]
    pub(crate) reads: Vec<Span>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) validated_reads: Vec<Span>,
    #[prost(message, repeated, tag = "7")]
    pub(crate) unprotected_reads: Vec<Span>,
    #[prost(message, repeated, tag = "8")]
    pub(crate) leased: Vec<Span>,
    /// On the way back, only those of the statement.
    #[prost(message, repeated, tag = "9")]
    pub(crate) writes: Vec<Put>,
    #[prost(uint32, tag = "10")]
    pub(crate) sequence: u32,
    #[prost(message, repeated, tag = "11")]
    pub(crate) unconfirmed: Vec<CheckVersion>,
    #[prost(message, repeated, tag = "12")]
    pub(crate) locks: Vec<LentLock>,
    #[prost(uint32, tag = "13")]
    pub(crate) lock_number: u32,
    /// On the way back, the statement's pending locks.
    #[prost(message, repeated, tag = "14")]
    pub(crate) grants: Vec<LentGrant>,
    #[prost(bytes = "bytes", repeated, tag = "15")]
    pub(crate) kept: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "16")]
    pub(crate) exclusive: Vec<Bytes>,
    #[prost(bool, tag = "17")]
    pub(crate) has_other_locks: bool,
    #[prost(bool, tag = "18")]
    pub(crate) protects_locks: bool,
    #[prost(bool, tag = "19")]
    pub(crate) are_locks_synchronous: bool,
    #[prost(bool, tag = "20")]
    pub(crate) are_locks_optional: bool,
    #[prost(bool, tag = "21")]
    pub(crate) is_marked_as_writer: bool,
    /// The flags of `coordinator::certainty`, one in each bit.
    #[prost(uint32, tag = "22")]
    pub(crate) certainty: u32,
    /// See [`crate::db::TxnHandle::last_change`].
    #[prost(uint64, tag = "83")]
    pub(crate) last_change: u64,
    #[prost(uint32, tag = "23")]
    pub(crate) early_move: u32,
    #[prost(fixed64, tag = "24")]
    pub(crate) newest_read: u64,
    #[prost(uint32, tag = "25")]
    pub(crate) repeats: u32,
    #[prost(fixed64, optional, tag = "26")]
    pub(crate) deadline: Option<u64>,
    /// Set if the transaction has intents, to the time before which they cannot expire.
    #[prost(fixed64, optional, tag = "27")]
    pub(crate) intents_until: Option<u64>,
}

/// The numbers of a key's locks.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LentLock {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(message, required, tag = "2")]
    pub(crate) requested: LockNumbers,
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) granted: Vec<u32>,
    #[prost(enumeration = "Claim", tag = "4")]
    pub(crate) claim: i32,
}

/// Whether a lock announces a write of its row (`coordinator::claims`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Claim {
    None = 0,
    /// It does, and the transaction leaves it so.
    Certain = 1,
    /// It does, and the transaction withdraws that unless it has written the row.
    Doubtful = 2,
}

/// A pending lock (`coordinator::async_locks`).
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LentGrant {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(uint32, tag = "2")]
    pub(crate) number: u32,
    #[prost(sint32, tag = "3")]
    pub(crate) strength: i32,
    #[prost(fixed64, tag = "4")]
    pub(crate) since: u64,
    #[prost(fixed64, tag = "5")]
    pub(crate) fenced_at: u64,
}
