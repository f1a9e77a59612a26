//! The message that ends a wait for a parallel commit (`server::handoff`). It requires
//! `Gate::DeferredCleanup`.

use bytes::Bytes;

/// Reports a commit whose record may still be staged, and releases its unreplicated locks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct HandOff {
    /// The transaction. It has rolled back no write.
    #[prost(bytes = "bytes", tag = "422")]
    pub txn_id: Bytes,
    /// The timestamp at which its record and all its writes are staged.
    #[prost(fixed64, tag = "423")]
    pub commit_ts: u64,
    /// Keys that it has written on this range.
    #[prost(bytes = "bytes", repeated, tag = "424")]
    pub keys: Vec<Bytes>,
}
