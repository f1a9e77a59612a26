//! The messages of read leases.

use bytes::Bytes;
use kv::keys::successor;

use super::{Changes, Get, Refresh, Request, RequestKind, Scan, Span};

/// A holder's request for read leases, or their revocation (`server::read_lease`). It is addressed
/// to a node, not to a range.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadLeaseCall {
    /// The holder's node.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The holder's process.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
    /// The leases. The answer repeats those that were granted or given up.
    #[prost(message, repeated, tag = "3")]
    pub leases: Vec<ReadLease>,
    /// The grantor calls the holder.
    #[prost(bool, tag = "4")]
    pub is_revocation: bool,
}

/// A read lease.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadLease {
    /// In a request or a grant: the range that contains the span.
    #[prost(uint64, tag = "1")]
    pub range_id: u64,
    /// The keys.
    #[prost(message, required, tag = "2")]
    pub span: Span,
    /// In a grant: the log index that the holder must have applied.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// In a grant: nothing is written at or below this timestamp without a revocation.
    #[prost(fixed64, tag = "4")]
    pub expiry: u64,
    /// In the answer to a revocation: the highest timestamp that the holder has served.
    #[prost(fixed64, tag = "5")]
    pub highest_read: u64,
}

impl Request {
    /// Returns the keys of a read, a refresh or a list of changes that neither waits for writes, nor
    /// takes or examines locks.
    fn plain_read(&self) -> Option<Span> {
        match self.kind.as_ref()? {
            RequestKind::Get(Get { key, lock: false, mode: None }) => {
                Some(Span { start: key.clone(), end: successor(key) })
            }
            RequestKind::Scan(Scan { span, lock: false, mode: None, .. })
            | RequestKind::Changes(Changes { span, wait_ms: 0, .. })
            | RequestKind::Refresh(Refresh { span, is_kept: false, lock: None, .. }) => {
                Some(span.clone())
            }
            RequestKind::ProcessScan(scan) => Some(scan.span.clone()),
            _ => None,
        }
    }
}

impl Span {
    /// Copies the keys, which would otherwise keep their whole message in memory.
    pub(crate) fn detached(&self) -> Span {
        Span { start: Bytes::copy_from_slice(&self.start), end: Bytes::copy_from_slice(&self.end) }
    }
}

/// Returns those of `spans` that the requests read, or `None` if they do anything else.
pub(crate) fn spans_covering(spans: &[Span], requests: &[Request]) -> Option<Vec<Span>> {
    let mut used: Vec<Span> = Vec::new();
    for request in requests {
        let Span { mut start, end } = request.plain_read()?;
        // The read set joins the reads of adjacent spans.
        while start < end {
            let span = spans.iter().find(|span| span.start <= start && start < span.end)?;
            if !used.contains(span) {
                used.push(span.clone());
            }
            start = span.end.clone();
        }
    }
    Some(used)
}
