//! What a gateway needs to outlive the node that runs its transaction.

use std::time::Duration;

use bytes::Bytes;

/// How long a receipt stays, unless the next commit in its slot replaces it.
pub const RECEIPT_AGE: Duration = Duration::from_secs(60);

/// The answer to a statement that a node of version 4 has offered.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct CallReply {
    #[prost(sint32, tag = "2")]
    reason: i32,
}

impl CallReply {
    /// Says that the statement needs its session. The sender then runs it, and offers it ever more rarely.
    pub(crate) const DECLINED: CallReply = CallReply { reason: 6 };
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
    /// The rest of a forwarded exchange. It is stored after the transaction's ID.
    #[prost(bytes = "bytes", tag = "3")]
    pub output: Bytes,
    /// The time from which [`RECEIPT_AGE`] counts.
    #[prost(fixed64, tag = "4")]
    pub(crate) issued: u64,
}

/// Whether a lock announces a write of its row (`coordinator::announcements`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Announcement {
    None = 0,
    /// It does, and the transaction leaves it so.
    Certain = 1,
    /// It does, and the transaction withdraws that unless it has written the row.
    Doubtful = 2,
}

/// A pending lock (`coordinator::async_locks`).
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PendingLock {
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
