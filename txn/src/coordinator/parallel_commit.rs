//! Parallel commit: the record is written concurrently with the last writes and lists them.
//!
//! ```text
//!  anchor   ── a, staged at T: a, b ─┬─▶ all at or below T ─▶ record committed ─▶ intents resolved
//!  range 2  ── b ────────────────────┘   client acknowledged  (`cleanup`)
//! ```
//!
//! The record shares a batch, and so a Raft entry, with the writes on the anchor's range.
//!
//! All reads are refreshed to T first. If a write lands above T, the transaction continues as a
//! two-phase commit: its intents exist, and it rewrites the record.
//!
//! - PARALLEL-COMMIT-1. The client is acknowledged once the record is staged at T and every write
//!   is a confirmed intent at or below T. The commit is then final: the intents stay until the
//!   record is finalized, so `server::recovery` reaches the same result.
//! - PARALLEL-COMMIT-2. Until then the record may be overwritten or aborted, but recovery may also
//!   have committed it. A staged commit therefore reports failure only after the record is aborted.
//!   (A request that definitely never reached the anchor does not count as staged.)
//! - PARALLEL-COMMIT-3. No intent is resolved as committed before the record is, because recovery
//!   would find it missing. Intents on the anchor's range are resolved in the same command.
//!
//! HAZARD: if the gateway dies between the implicit and the explicit commit, its intents block
//! other transactions until it expires.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::TxnHandle;
use super::config::Config;
use super::error::TxnError;
use super::heartbeat::{aborted_error, status};
use super::sender::{Answer, Piece, Sender, request, writes};
use super::spans::named_or_covered;
use super::wait::LockWait;
use crate::api::{
    BatchRequest, EndTxn, ErrorKind, InFlight, Put, RequestKind, Stage, TXN_EXPIRY, TxnStatus,
};

impl TxnHandle {
    /// Sends the buffered writes and the staging record in parallel. Returns the commit timestamp,
    /// or `None` if all intents exist but the record must still be committed. The anchor must be
    /// held. Call [`TxnHandle::unstage`] after an error.
    pub(super) async fn stage(&mut self, keys: &[Bytes]) -> Result<Option<Timestamp>, TxnError> {
        let deadline = self.op_deadline();
        let ts = self.state.write_ts();
        self.refresh_reads(ts, deadline).await?;
        self.commit.check_deadline(ts)?;
        // A record is staged only at the timestamp at which all reads are valid
        // (STAGE-1). Otherwise commit in two phases.
        if self.state.read_ts() != self.state.write_ts() {
            self.write_intents().await?;
            return Ok(None);
        }
        self.commit.asks_to_defer = true;
        // Only the leaseholders of these writes can agree, so there must be no other locks.
        self.commit.may_defer = !self.flushed && keys.len() == self.buffer.len();
        let sender = self.sender.clone();
        let anchor = self.state.meta.anchor.clone();
        let range = sender.lookup(&anchor, deadline).await.map_err(TxnError::from_send)?;
        let mut wait = LockWait::default();
        let budget = self.wait_budget(&wait)?;
        let mut puts = self.take_puts();
        let in_flight = |put: &Put| InFlight { key: put.key.clone(), sequence: put.sequence };
        let (keys, spans) = named_or_covered(keys, &self.sent_spans, &sender.config);
        let stage = Stage {
            writes: puts.iter().map(in_flight).collect(),
            keys,
            spans,
            deadline: self.commit.deadline().map_or(0, Timestamp::raw),
        };
        let near = take_near(&mut puts, &range, &sender.config);
        let mut requests = writes(&near);
        requests.push(request(RequestKind::Stage(Box::new(stage))));
        let batch = BatchRequest { may_defer: true, ..self.state.fixed_batch(requests) };
        let batch = Arc::new(wait.complete(batch, budget));
        // Set this before sending, so that a dropped future still lets the record decide.
        self.commit.staged = Some(sender.env.clock.monotonic());
        let staging = send_stage(&sender, &anchor, (batch, &near), deadline);
        let (written, sent) = future::join(self.put_intents(puts), staging).await;
        // The request never reached the anchor, so recovery cannot commit the transaction
        // (PARALLEL-COMMIT-2).
        if !sent.may_have_arrived {
            self.commit.staged = None;
        }
        written?;
        let mut answer = match sent.result {
            Ok(answer) => answer,
            // Staging is unconfirmed, so write the record in a second phase.
            Err(_) if near.is_empty() => return Ok(None),
            Err(error) => return Err(TxnError::from_send(error)),
        };
        self.state.learn(&answer);
        self.commit.may_defer &= answer.response.may_defer;
        if let Some(error) = &answer.response.error {
            match error.kind() {
                ErrorKind::Aborted => return Err(aborted_error()),
                // The batch had no effect. `Invalid` may come from a build without staging.
                ErrorKind::Waiting
                | ErrorKind::RetryAt
                | ErrorKind::TooLarge
                | ErrorKind::Invalid => {}
                _ => return Err(TxnError::from_server(error)),
            }
            wait.note(&answer.response, sender.env.clock.monotonic());
            wait.turn();
            self.resume_intents(near, wait).await?;
            return Ok(None);
        }
        // Keep only the record's response, which follows those of the writes.
        let carried = answer.response.responses.len() - 1;
        answer.response.responses.drain(..carried);
        if carried < near.len() {
            self.put_intents(near).await?;
        }
        // An intent above the staged timestamp counts as missing in recovery, so acknowledging now
        // could lose the commit (PARALLEL-COMMIT-1).
        let is_in_time =
            self.state.write_ts() == ts || self.sender.env.mutation(Mutant::AcknowledgeLateWrites);
        Ok(match status(&answer.response) {
            Some(TxnStatus::Staging) if is_in_time => Some(ts),
            Some(TxnStatus::Aborted) => return Err(aborted_error()),
            _ => None,
        })
    }

    /// Handles a commit error. A staged commit fails only once its record is aborted
    /// (PARALLEL-COMMIT-2), and may turn out to have committed.
    pub(super) async fn unstage(
        &mut self,
        keys: &[Bytes],
        error: TxnError,
    ) -> Result<Timestamp, TxnError> {
        // An unstaged commit has simply failed. An ambiguous one has already tried the record.
        let Some(since) = self.commit.staged.filter(|_| error != TxnError::Ambiguous) else {
            return Err(error);
        };
        if self.sender.env.mutation(Mutant::StagedTakenForFailed) {
            return Err(error);
        }
        let (keys, spans) = named_or_covered(keys, &self.sent_spans, &self.sender.config);
        let end = EndTxn { keys, spans, ..EndTxn::default() };
        let batch = self.state.fixed_batch(vec![request(RequestKind::EndTxn(end))]);
        // Use a fresh deadline, since the failure may have exhausted the old one.
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        let anchor = self.state.meta.anchor.clone();
        let sent = self.sender.send_to_key(&anchor, Arc::new(batch), true, deadline).await;
        let Ok(answer) = sent else { return Err(TxnError::Ambiguous) };
        // A missing record may have been recovered and collected, but only after the transaction
        // expired.
        let clock = &self.sender.env.clock;
        let is_alive = self
            .heartbeater
            .as_ref()
            .is_some_and(|heartbeater| clock.now() < heartbeater.lasts().get());
        let is_certain = is_alive || clock.monotonic() < since + TXN_EXPIRY;
        match status(&answer.response).filter(|_| answer.response.error.is_none()) {
            Some(TxnStatus::Committed) => Ok(self.recorded_ts(&answer)),
            Some(TxnStatus::Aborted) if is_certain => Err(error),
            found => {
                self.commit.is_final = found == Some(TxnStatus::Aborted);
                Err(TxnError::Ambiguous)
            }
        }
    }
}

/// The result of sending a staging record.
struct SentStage {
    result: Result<Answer, SendError>,
    may_have_arrived: bool,
}

/// Removes the writes on `range` from the ascending `puts` and returns them, if they fit in one
/// batch with the record.
fn take_near(puts: &mut Vec<Put>, range: &RangeDescriptor, config: &Config) -> Vec<Put> {
    let first = puts.partition_point(|put| put.key < range.start);
    let end = puts.partition_point(|put| put.key < range.end);
    let bytes: usize = puts[first..end].iter().map(Piece::size).sum();
    if end - first >= config.batch_requests || bytes > config.batch_bytes {
        return Vec::new();
    }
    puts.drain(first..end).collect()
}

/// Sends a batch of the `near` writes and the record. If a split has separated them, sends only the
/// record.
async fn send_stage(
    sender: &Sender,
    anchor: &Bytes,
    (batch, near): (Arc<BatchRequest>, &[Put]),
    deadline: Duration,
) -> SentStage {
    let batch_for = |range: &RangeDescriptor| {
        if near.iter().all(|put| range.contains_key(&put.key)) {
            return batch.clone();
        }
        let requests = batch.requests[near.len()..].to_vec();
        Arc::new(BatchRequest { requests, ..BatchRequest::clone(&batch) })
    };
    // Send without retries first, so that an error shows whether the request may have arrived.
    match sender.send_to_range_of(anchor, batch_for, false, deadline).await {
        Err(SendError::Unknown) => {
            let result = sender.send_to_range_of(anchor, batch_for, true, deadline).await;
            SentStage { result, may_have_arrived: true }
        }
        result => SentStage { may_have_arrived: result.is_ok(), result },
    }
}
