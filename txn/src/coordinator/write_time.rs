//! Keeps a commit's timestamp close to the time at which its client sent the last write.
//!
//! A transaction commits at the timestamp of its first statement unless something pushes it. An
//! operator who restores to a time shortly before a mistake would then get the mistake back.
//!
//! - WRITE-TIME-1. A commit is at most [`MAX_BACKDATING`] before the client's last request that
//!   wrote, unless its reads have changed by then. It then keeps its timestamp, which only the
//!   closed timestamp bounds, or fails under [`Txn::set_strict_commit_time`].
//! - WRITE-TIME-2. A failed move must not push the transaction's own writes. A refresh records its
//!   spans as read at the new timestamp, and no write lands below such a read. The written keys are
//!   therefore refreshed last, once all other reads have passed.
//! - WRITE-TIME-3. A commit follows the last call of [`Txn::follow_present`], with the exception
//!   of WRITE-TIME-1.
//!
//! Moving the commit needs a refresh. It therefore follows the arrival of a request rather than its
//! end, and a transaction within the tolerance stays where it is.

use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;

use super::Txn;
use super::error::{RetryCause, TxnError};
use super::refresh::Reads;
use crate::api::Span;

const MAX_BACKDATING: Duration = Duration::from_millis(200);
/// The most written keys that are cut out of scanned spans (WRITE-TIME-2). Each adds two spans to
/// the refresh.
const MAX_CUTS: usize = 1_000;

/// The arrival times of a client's requests.
#[derive(Default)]
pub(super) struct RequestTimes {
    current: Timestamp,
    last_writing: Timestamp,
    /// See [`Txn::follow_present`].
    floor: Timestamp,
    /// See [`Txn::set_strict_commit_time`].
    is_strict: bool,
}

impl RequestTimes {
    /// Attributes a write to the current request.
    pub(super) fn note_write(&mut self) {
        self.last_writing = self.current;
    }

    /// True after [`Txn::follow_present`].
    pub(super) fn has_floor(&self) -> bool {
        self.floor > Timestamp::ZERO
    }
}

impl Txn {
    /// Records that the client has sent another statement, or more data for one.
    pub fn note_request(&mut self) {
        self.requests.current = self.sender.env.clock.now();
    }

    /// As [`Txn::note_request`], for a caller that has read the clock since the request arrived.
    pub fn note_timed_request(&mut self) {
        self.requests.current = self.sender.env.clock.latest();
    }

    /// Sets whether the commit fails if changed reads keep it from following the last write
    /// (WRITE-TIME-1).
    pub fn set_strict_commit_time(&mut self, is_strict: bool) {
        self.requests.is_strict = is_strict;
    }

    /// Orders the commit after all that this node has seen so far, unless the transaction's reads
    /// have changed by now (WRITE-TIME-3). [`Txn::commit_after`] would fail it in that case.
    pub fn follow_present(&mut self) {
        self.requests.floor = self.sender.env.clock.now();
    }

    /// Moves the commit up as far as WRITE-TIME-1 and WRITE-TIME-3 require.
    pub(super) async fn follow_last_write(&mut self) -> Result<(), TxnError> {
        let RequestTimes { last_writing, floor, .. } = self.requests;
        if self.state.write_ts().saturating_add(MAX_BACKDATING) < last_writing {
            self.follow(last_writing).await?;
        }
        // The moves are separate, because reads may be valid at only the earlier of the two times.
        if self.state.write_ts() < floor {
            self.follow(floor).await?;
        }
        Ok(())
    }

    async fn follow(&mut self, sent: Timestamp) -> Result<(), TxnError> {
        if self.requests.is_strict
            || self.state.reads.is_empty()
            || self.mutation(Mutant::SkipReadRefresh)
        {
            self.state.forward_writes(sent);
            return Ok(());
        }
        Box::pin(self.try_move_commit(sent)).await
    }

    /// Moves the transaction to `to`, unless its reads have changed.
    async fn try_move_commit(&mut self, to: Timestamp) -> Result<(), TxnError> {
        let (from, reads) = (self.state.read_ts(), self.reads_to_refresh());
        for part in self.unwritten_and_written(reads) {
            match self.refresh_part(part, from, to, self.op_deadline()).await {
                // The reads remain valid at the old timestamp, where the commit may still succeed.
                Err(TxnError::Retry { cause, .. }) if matches!(*cause, RetryCause::Conflict(_)) => {
                    return Ok(());
                }
                result => result?,
            }
        }
        self.state.forward(to);
        Ok(())
    }

    /// Divides reads into those that cover no unsent write, and the rest (WRITE-TIME-2).
    fn unwritten_and_written(&self, reads: Reads) -> [Reads; 2] {
        let (mut unwritten, mut written) = (Reads::default(), Reads::default());
        // This reads no value, because a blind update's is sealed (TXN-PROVISIONAL-2).
        let keys_in = |span: &Span, limit: usize| -> Vec<Bytes> {
            let next = |from: &Bytes| self.buffer.first_key_in(from, &span.end, u32::MAX).cloned();
            let keys = std::iter::successors(next(&span.start), |key| next(&successor(key)));
            keys.take(limit).collect()
        };
        let mut cuts_left = MAX_CUTS;
        for span in reads.spans {
            let keys = keys_in(&span, cuts_left + 1);
            let is_written_key = !keys.is_empty() && span.end == successor(&span.start);
            let is_erased = self.erased.iter().any(|it| it.start < span.end && span.start < it.end);
            if is_written_key || is_erased || keys.len() > cuts_left {
                written.spans.push(span);
                continue;
            }
            cuts_left -= keys.len();
            let Span { mut start, end } = span;
            for key in keys {
                unwritten.spans.push(Span { start, end: key.clone() });
                start = successor(&key);
                written.spans.push(Span { start: key, end: start.clone() });
            }
            unwritten.spans.push(Span { start, end });
        }
        unwritten.spans.retain(|span| span.start < span.end);
        (unwritten.kept, written.kept) =
            reads.kept.into_iter().partition(|span| keys_in(span, 1).is_empty());
        [unwritten, written]
    }
}
