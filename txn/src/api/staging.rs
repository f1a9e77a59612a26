//! The messages of a parallel commit and of its recovery.

use bytes::Bytes;

use super::Span;

/// Stages a parallel commit. The transaction commits at its write timestamp if all its writes
/// become intents at or below it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Stage {
    /// The in-flight writes, ordered by key.
    #[prost(message, repeated, tag = "1")]
    pub writes: Vec<InFlight>,
    /// As [`super::EndTxn::keys`].
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub keys: Vec<Bytes>,
    /// As [`super::EndTxn::spans`].
    #[prost(message, repeated, tag = "3")]
    pub spans: Vec<Span>,
    /// As [`super::EndTxn::deadline`].
    #[prost(fixed64, tag = "4")]
    pub deadline: u64,
}

/// An in-flight write.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct InFlight {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The number of the write.
    #[prost(uint32, tag = "2")]
    pub sequence: u32,
}

/// Asks whether all writes are intents at or below the batch's read timestamp.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QueryWrites {
    /// The writing transaction, as opposed to the batch's transaction, which only queries.
    #[prost(bytes = "bytes", tag = "1")]
    pub txn_id: Bytes,
    /// The writes.
    #[prost(message, repeated, tag = "2")]
    pub writes: Vec<InFlight>,
}

/// The outcome determined for a staged transaction.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Recover {
    /// The transaction.
    #[prost(bytes = "bytes", tag = "1")]
    pub txn_id: Bytes,
    /// Its anchor.
    #[prost(bytes = "bytes", tag = "2")]
    pub anchor: Bytes,
    /// The transaction's `min_ts`.
    #[prost(fixed64, tag = "3")]
    pub min_ts: u64,
    /// The staged timestamp. The request is a no-op if the record now has a different one.
    #[prost(fixed64, tag = "4")]
    pub staged_ts: u64,
    /// True if all writes succeeded at the staged timestamp, false if one was prevented.
    #[prost(bool, tag = "5")]
    pub committed: bool,
    /// As [`super::EndTxn::resolve`].
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub resolve: Vec<Bytes>,
}
