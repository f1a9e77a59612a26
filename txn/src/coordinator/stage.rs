//! Commits in one round: the record is written beside the last writes, and names those on which it depends.
//!
//! ```text
//!  anchor   ── staged at T, if a, b ──┐
//!  range 1  ── a ─────────────────────┼─▶ all there by T: committed ─▶ the record says so ─▶ intents resolved
//!  range 2  ── b ─────────────────────┘   the client is told           (`cleanup`)
//! ```
//!
//! Before it leaves, everything that was read holds at T. If a write comes to lie later, the transaction goes on as one of two phases does:
//! its writes are there, and its record is written again.
//!
//! - G1. A client is told of the commit when the record is staged at T and each write is known to be an intent at or below T. Then it has
//!   committed for ever: nobody removes these intents before the record says what became of them, and whoever has to know finds the same
//!   (`server::recovery`).
//! - G2. Until then nobody has been told, and the record may be overwritten, or aborted. But others may have finished it meanwhile: so nothing
//!   fails that was staged before the record has said that it is aborted. (What certainly never got to the anchor was not staged.)
//! - G3. No intent is resolved as committed before the record says so: who recovers the transaction would miss it. Those of the
//!   anchor's range are resolved by the same command.
//!
//! HAZARD: whoever meets the intents of a gateway that dies between the two waits until it is taken for dead, although the transaction has
//! committed.

use std::sync::Arc;

use bytes::Bytes;
use futures::future;
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::seam::SendError;

use super::Txn;
use super::error::TxnError;
use super::heartbeat::{aborted_error, status};
use super::sender::request;
use super::spans::named_or_covered;
use crate::api::{EndTxn, ErrorKind, InFlight, RequestKind, Stage, TXN_EXPIRY, TxnStatus};

impl Txn {
    /// Lays what is buffered, and the record beside it. The time of the commit, or none: all writes are intents, and the record is still to be
    /// written. The anchor must be held. After an error [`Txn::unstage`] has to follow.
    pub(super) async fn stage(&mut self, keys: &[Bytes]) -> Result<Option<Timestamp>, TxnError> {
        let deadline = self.op_deadline();
        let ts = self.state.write_ts();
        self.refresh_reads(ts, deadline).await?;
        self.check_commit_deadline(ts)?;
        if self.state.read_ts() != self.state.write_ts() {
            self.lay_intents().await?;
            return Ok(None);
        }
        let in_flight =
            |put: &crate::api::Put| InFlight { key: put.key.clone(), sequence: put.sequence };
        let (keys, spans) = named_or_covered(keys, &self.laid, &self.sender.config);
        let stage = Stage {
            writes: self.buffer.send().iter().map(in_flight).collect(),
            keys,
            spans,
            deadline: self.commit_deadline().map_or(0, Timestamp::raw),
        };
        let batch = self.state.fixed_batch(vec![request(RequestKind::Stage(Box::new(stage)))]);
        let (sender, anchor) = (self.sender.clone(), self.state.meta.anchor.clone());
        self.staged = Some(sender.env.clock.monotonic());
        let staging = async {
            // Whether it has arrived is known of what is sent once.
            let batch = Arc::new(batch);
            match sender.send_to_key(&anchor, batch.clone(), false, deadline).await {
                Err(SendError::Unknown) => {
                    let again = sender.send_to_key(&anchor, batch, true, deadline).await;
                    again.map_err(|_| SendError::Unknown)
                }
                sent => sent,
            }
        };
        let (laid, staged) = future::join(self.lay_intents(), staging).await;
        if staged.as_ref().is_err_and(|error| *error != SendError::Unknown) {
            self.staged = None;
        }
        laid?;
        // What has not arrived is written once more.
        let Ok(answer) = staged else { return Ok(None) };
        if let Some(error) = &answer.response.error
            && error.kind != ErrorKind::Aborted as i32
        {
            return match error.kind() {
                // A node of an earlier build.
                ErrorKind::Invalid => Ok(None),
                _ => Err(TxnError::from_server(error)),
            };
        }
        let is_in_time =
            self.state.write_ts() == ts || self.sender.env.mutation(Mutant::AcknowledgeLateWrites);
        Ok(match status(&answer.response) {
            Some(TxnStatus::Staging) if is_in_time => Some(ts),
            Some(TxnStatus::Aborted) => return Err(aborted_error()),
            _ => None,
        })
    }

    /// The commit has failed. If it was staged, that is true once the record says so (G2); or it has committed after all.
    pub(super) async fn unstage(
        &mut self,
        keys: &[Bytes],
        error: TxnError,
    ) -> Result<Timestamp, TxnError> {
        let Some(since) = self.staged.filter(|_| error != TxnError::Ambiguous) else {
            return Err(error);
        };
        if self.sender.env.mutation(Mutant::StagedTakenForFailed) {
            return Err(error);
        }
        let (keys, spans) = named_or_covered(keys, &self.laid, &self.sender.config);
        let end = EndTxn { keys, spans, ..EndTxn::default() };
        let batch = self.state.fixed_batch(vec![request(RequestKind::EndTxn(end))]);
        // Its own time: the failure may have taken all of the operation's.
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        let anchor = self.state.meta.anchor.clone();
        let sent = self.sender.send_to_key(&anchor, Arc::new(batch), true, deadline).await;
        let Ok(answer) = sent else { return Err(TxnError::Ambiguous) };
        // A record that is not there may have been finished by others, and collected since. Not before they take the gateway for dead.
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
