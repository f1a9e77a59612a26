//! Parallel commit: the record is written concurrently with the last writes and lists them.
//!
//! ```text
//!  anchor   ── staged at T: a, b ─┐
//!  range 1  ── a ─────────────────┼─▶ all at or below T ─▶ record committed ─▶ intents resolved
//!  range 2  ── b ─────────────────┘   client acknowledged  (`cleanup`)
//! ```
//!
//! All reads are refreshed to T first. If a write lands above T, the transaction continues as a
//! two-phase commit: its intents exist, and it rewrites the record.
//!
//! - G1. The client is acknowledged once the record is staged at T and every write is a confirmed
//!   intent at or below T. The commit is then final: the intents stay until the record is
//!   finalized, so `server::recovery` reaches the same result.
//! - G2. Until then the record may be overwritten or aborted, but recovery may also have committed
//!   it. A staged commit therefore reports failure only after the record is aborted. (A request
//!   that definitely never reached the anchor does not count as staged.)
//! - G3. No intent is resolved as committed before the record is, because recovery would find it
//!   missing. Intents on the anchor's range are resolved in the same command.
//!
//! HAZARD: if the gateway dies between the implicit and the explicit commit, its intents block
//! other transactions until it expires.

use std::sync::Arc;

use bytes::Bytes;
use futures::future;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::Txn;
use super::error::TxnError;
use super::heartbeat::{aborted_error, status};
use super::sender::request;
use super::spans::named_or_covered;
use crate::api::{EndTxn, ErrorKind, InFlight, RequestKind, Stage, TXN_EXPIRY, TxnStatus};

impl Txn {
    /// Sends the buffered writes and the staging record in parallel. Returns the commit timestamp,
    /// or `None` if all intents exist but the record must still be committed. The anchor must be
    /// held. Call [`Txn::unstage`] after an error.
    pub(super) async fn stage(&mut self, keys: &[Bytes]) -> Result<Option<Timestamp>, TxnError> {
        let deadline = self.op_deadline();
        let ts = self.state.write_ts();
        self.refresh_reads(ts, deadline).await?;
        self.commit.check_deadline(ts)?;
        // A record is staged only at the timestamp at which all reads are valid
        // (G1 of `command::stage`). Otherwise commit in two phases.
        if self.state.read_ts() != self.state.write_ts() {
            self.write_intents().await?;
            return Ok(None);
        }
        let in_flight =
            |put: &crate::api::Put| InFlight { key: put.key.clone(), sequence: put.sequence };
        let (keys, spans) = named_or_covered(keys, &self.sent_spans, &self.sender.config);
        let stage = Stage {
            writes: self.buffer.send().iter().map(in_flight).collect(),
            keys,
            spans,
            deadline: self.commit.deadline().map_or(0, Timestamp::raw),
        };
        let batch = self.state.fixed_batch(vec![request(RequestKind::Stage(Box::new(stage)))]);
        let (sender, anchor) = (self.sender.clone(), self.state.meta.anchor.clone());
        // Set this before sending, so that a dropped future still lets the record decide.
        self.commit.staged = Some(sender.env.clock.monotonic());
        let staging = async {
            // Send without retries first, so that an error shows whether the request may have
            // arrived.
            let batch = Arc::new(batch);
            match sender.send_to_key(&anchor, batch.clone(), false, deadline).await {
                Err(SendError::Unknown) => {
                    let again = sender.send_to_key(&anchor, batch, true, deadline).await;
                    // The first request may have arrived, whatever happened to the second.
                    again.map_err(|_| SendError::Unknown)
                }
                sent => sent,
            }
        };
        let (written, staged) = future::join(self.write_intents(), staging).await;
        // The request never reached the anchor, so recovery cannot commit the transaction (G2).
        if staged.as_ref().is_err_and(|error| *error != SendError::Unknown) {
            self.commit.staged = None;
        }
        written?;
        // Staging is unconfirmed, so write the record in a second phase.
        let Ok(answer) = staged else { return Ok(None) };
        if let Some(error) = &answer.response.error
            && error.kind != ErrorKind::Aborted as i32
        {
            return match error.kind() {
                // An older build that does not support staging.
                ErrorKind::Invalid => Ok(None),
                _ => Err(TxnError::from_server(error)),
            };
        }
        // An intent above the staged timestamp counts as missing in recovery, so acknowledging now
        // could lose the commit (G1).
        let is_in_time =
            self.state.write_ts() == ts || self.sender.env.mutation(Mutant::AcknowledgeLateWrites);
        Ok(match status(&answer.response) {
            Some(TxnStatus::Staging) if is_in_time => Some(ts),
            Some(TxnStatus::Aborted) => return Err(aborted_error()),
            _ => None,
        })
    }

    /// Handles a commit error. A staged commit fails only once its record is aborted (G2), and may
    /// turn out to have committed.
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
            _ => Err(TxnError::Ambiguous),
        }
    }
}
