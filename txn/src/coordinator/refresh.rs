//! Read refresh: advances a transaction's read timestamp.

use std::time::Duration;

use futures::future;
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::TxnHandle;
use super::error::TxnError;
use super::sender::{FanOutDeadline, Piece, request};
use crate::api::{BatchRequest, Refresh, RequestKind, Span, TxnMeta};

/// A commit with more checks sends them apart, and only if they are needed.
const MAX_CARRIED: usize = 256;

/// The spans that a refresh checks, in ascending order.
#[derive(Default)]
pub(super) struct Reads {
    pub(super) spans: Vec<Span>,
    /// The keys that are locked FOR KEY SHARE (ISOLATION-5).
    pub(super) kept: Vec<Span>,
}

impl TxnHandle {
    /// Advances the read timestamp to `to` after checking that the read set is unchanged.
    /// Leaseholders record the reads at `to`, which prevents later writes below it.
    pub(super) async fn refresh_reads(
        &mut self,
        to: Timestamp,
        deadline: Duration,
    ) -> Result<(), TxnError> {
        self.verify_unwritten_locks(to).await?;
        let from = self.state.read_ts();
        if to <= from || self.state.is_historical() {
            return Ok(());
        }
        if !self.state.reads.is_empty() && !self.sender.env.mutation(Mutant::SkipReadRefresh) {
            Box::pin(self.refresh(from, to, deadline)).await?;
        }
        // Advance only after the whole refresh has succeeded, so that a failed or cancelled one
        // leaves the reads valid.
        self.state.forward(to);
        Ok(())
    }

    /// Checks that everything read so far would read the same at `to` as at `from`.
    pub(super) async fn refresh(
        &mut self,
        from: Timestamp,
        to: Timestamp,
        deadline: Duration,
    ) -> Result<(), TxnError> {
        let reads = self.reads_to_refresh();
        self.refresh_part(reads, from, to, deadline).await
    }

    /// Returns the requests of [`TxnHandle::refresh_reads`] if a commit on `range` can carry them all
    /// (`server::checked_commit`), and otherwise none. This node has its lease if it `is_here`.
    pub(super) fn checks_within(&mut self, range: &RangeDescriptor, is_here: bool) -> Vec<Refresh> {
        let mut checks = Vec::new();
        let locks = self.locks.asynchronous.checks().len() + self.locks.kept.len();
        // A push costs no round trip here, so the reads can wait for one.
        let is_needless = is_here
            && !self.locks.asynchronous.has_unwritten()
            && self.state.write_ts() == self.state.read_ts();
        if is_needless || !(1..=MAX_CARRIED).contains(&(locks + self.state.reads.len())) {
            return checks;
        }
        if !self.mutation(Mutant::LostLockUnverified) {
            checks.extend(self.locks.asynchronous.checks());
        }
        if !self.state.reads.is_empty() && !self.mutation(Mutant::SkipReadRefresh) {
            let reads = self.reads_to_refresh();
            let from_ts = self.state.meta.read_ts;
            for (spans, is_kept) in [(reads.spans, false), (reads.kept, true)] {
                let refresh = |span| Refresh { span, from_ts, is_kept, ..Refresh::default() };
                checks.extend(spans.into_iter().map(refresh));
            }
        }
        let bytes: usize = checks.iter().map(|it| it.span.size()).sum();
        if checks.len() > MAX_CARRIED
            || bytes + self.buffer.bytes() > self.sender.config.batch_bytes
            || !checks.iter().all(|it| range.contains_span(&it.span.start, &it.span.end))
        {
            checks.clear();
        }
        checks
    }

    pub(super) fn reads_to_refresh(&mut self) -> Reads {
        self.state.reads.sort_keys(&self.sender.config);
        let left_out = usize::from(self.sender.env.mutation(Mutant::FirstReadNotMoved));
        let spans = self.state.reads.iter().skip(left_out).collect();
        let kept = self
            .locks
            .kept
            .iter()
            // Locks belong to the transaction's own timestamp (TXN-SNAPSHOT-1).
            .filter(|_| !self.snapshots.is_selected)
            .map(|key| Span { start: key.clone(), end: successor(key) })
            .collect();
        Reads { spans, kept }
    }

    /// As [`TxnHandle::refresh`], for some of the reads.
    pub(super) async fn refresh_part(
        &mut self,
        reads: Reads,
        from: Timestamp,
        to: Timestamp,
        deadline: Duration,
    ) -> Result<(), TxnError> {
        let at_goal = BatchRequest {
            txn: Some(TxnMeta {
                read_ts: to.raw(),
                write_ts: self.state.write_ts().max(to).raw(),
                ..self.state.meta.clone()
            }),
            // A read that passed an idle writer must be able to pass it again.
            may_pass: true,
            ..self.state.fixed_batch(Vec::new())
        };
        let leased = &self.state.leased;
        let batch = |spans: &[Span], is_kept| {
            let refresh = |span: &Span| Refresh {
                span: span.clone(),
                from_ts: from.raw(),
                is_kept,
                ..Refresh::default()
            };
            let requests = spans.iter().map(refresh).map(RequestKind::Refresh).map(request);
            leased.mark(BatchRequest { requests: requests.collect(), ..at_goal.clone() })
        };
        // A large refresh takes many batches, each with its own timeout.
        let each = deadline.saturating_sub(self.sender.env.clock.monotonic());
        let bound = FanOutDeadline { each, end: self.deadline.unwrap_or(Duration::MAX) };
        let sent = future::try_join(
            self.sender.fan_out(reads.spans, bound, |spans| batch(spans, false)),
            self.sender.fan_out(reads.kept, bound, |keys| batch(keys, true)),
        );
        let (of_reads, of_kept) = self.unless_aborted(sent).await?.map_err(TxnError::from_send)?;
        for (_, answer) in of_reads.into_iter().chain(of_kept) {
            self.state.learn(&answer);
            if let Some(error) = &answer.response.error {
                return Err(self.refusal(error));
            }
        }
        Ok(())
    }
}
