//! Finds the commits that need not survive a power loss.
//!
//! - UNLOGGED-1. A commit is expendable only if each of its writes lies in a span that was declared
//!   unlogged. A write that has no declaration therefore makes the whole commit durable.

use std::ops::{Bound, Range};

use bytes::Bytes;
use kv::mutant::Mutant;

use crate::coordinator::TxnHandle;
use crate::coordinator::spans::SpanSet;

impl TxnHandle {
    /// Declares the span of the next writes as `unlogged`, or with `None` that they must be durable.
    pub(in crate::coordinator) fn declare_writes(&mut self, unlogged: Option<Range<Bytes>>) {
        match unlogged {
            Some(span) => self.commit.unlogged.insert(span.start, span.end),
            // The target may have been unlogged when an earlier statement declared it.
            None => self.commit.unlogged = SpanSet::default(),
        }
    }

    /// Enforces UNLOGGED-1 for a one-phase commit.
    pub(super) fn writes_only_unlogged(&self) -> bool {
        let spans = &self.commit.unlogged;
        let has = |key: &Bytes| spans.end_before(Bound::Included(key)).is_some_and(|end| end > key);
        !spans.is_empty()
            && self.erased.is_empty()
            && (self.buffer.iter().all(|(key, ..)| has(key))
                || self.sender.env.mutation(Mutant::MixedCommitUnsynced))
    }
}
