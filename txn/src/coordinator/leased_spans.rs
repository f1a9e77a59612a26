//! The spans that a transaction reads through read leases.
//!
//! A declaration only selects a route. Results are the same without it, and writers need none.

use bytes::Bytes;

use crate::api::{BatchRequest, Span, spans_covering};

/// The most spans per transaction. Further ones are read from their leaseholders.
const MAX_SPANS: usize = 256;

/// Declared spans. They stay apart even if adjacent, so that all transactions name the same leases.
#[derive(Clone, Default)]
pub(crate) struct LeasedSpans(pub(super) Vec<Span>);

impl LeasedSpans {
    pub(crate) fn insert(&mut self, start: Bytes, end: Bytes) {
        let span = Span { start, end };
        if span.start < span.end && self.0.len() < MAX_SPANS && !self.0.contains(&span) {
            self.0.push(span);
        }
    }

    /// Lets the nearest replica serve `batch`, if it only reads declared spans without locks.
    pub(crate) fn mark(&self, mut batch: BatchRequest) -> BatchRequest {
        if !self.0.is_empty() {
            batch.leased_spans = spans_covering(&self.0, &batch.requests).unwrap_or_default();
        }
        batch
    }

    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        self.0.iter().any(|span| span.start <= *key && *key < span.end)
    }
}
