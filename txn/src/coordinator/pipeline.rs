//! Write pipelining: a large transaction produces more rows while earlier ones replicate.
//!
//! ```text
//!  buffer ── full ─▶ in flight ── all batches succeed ─▶ landed (intents)
//!                       │ one background attempt            ▲
//!                       └─ refused or unanswered ─▶ resent by the next operation that waits
//! ```
//!
//! This is modelled on CockroachDB's write pipelining, where the leaseholder responds before
//! replicating and the commit verifies the writes. Here there is one response, which the gateway
//! awaits later.
//!
//! - TXN-PIPELINE-1. At most one buffer of writes is in flight. It lands before further writes or
//!   the commit are sent.
//! - TXN-PIPELINE-2. It lands before any of its keys is read, because they have left the buffer and
//!   may not have reached the servers.
//! - TXN-PIPELINE-3. The background attempt never waits for locks, reports errors or refreshes
//!   reads. The operation that calls `await_pipelined_writes` does that. If it fails or is dropped,
//!   the writes remain in flight.
//! - TXN-PIPELINE-4. Writes undone by a savepoint rollback are not resent.
//!
//! HAZARD: responses may predate the current statement, so their clock readings would wrongly
//! shrink its uncertainty interval (STATE-3). Only their write timestamps are used.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, FutureExt, select};
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::regions::trips::Background;
use tokio::sync::oneshot;

use super::TxnHandle;
use super::budget::WRITE_BYTES;
use super::error::TxnError;
use super::runs::{self, Report};
use super::sender::{FanOutDeadline, Sender, writes};
use super::wait::LockWait;
use crate::api::{BatchRequest, Put};

/// Writes that have left the buffer but are unconfirmed. Dropping this stops further sends.
pub(super) struct InFlightWrites {
    /// Ascending by key and number.
    puts: Arc<[Put]>,
    /// `None` if a failed `await_pipelined_writes` has consumed the report.
    report: Option<oneshot::Receiver<Report>>,
    /// They are the transaction's [`Inserts`].
    is_insert: bool,
    /// The memory that they occupy.
    pub(super) bytes: usize,
}

/// Writes that are valid only for keys without a value (SORTED-2).
#[derive(Clone)]
pub(super) struct Inserts {
    /// Ascending by key. They share a sequence number.
    pub(super) puts: Arc<[Put]>,
    /// Those that are neither in flight nor known to be intents.
    pub(super) unconfirmed: Vec<Put>,
}

impl InFlightWrites {
    /// The first key in flight that is not below this one.
    fn first_from(&self, key: &Bytes) -> Option<&Bytes> {
        self.puts.get(self.puts.partition_point(|put| put.key < key)).map(|put| &put.key)
    }
}

/// Sends each of the writes once, in batches like `blank`.
async fn attempt(
    sender: Sender,
    puts: Arc<[Put]>,
    blank: BatchRequest,
    bound: FanOutDeadline,
) -> Option<Report> {
    let batch = |puts: &[Put]| BatchRequest { requests: writes(puts), ..blank.clone() };
    let mut report = Report::default();
    for (puts, answer) in sender.fan_out(puts.to_vec(), bound, batch).await.ok()? {
        let write_ts = Timestamp::from_raw(answer.response.write_ts);
        match answer.response.error {
            None => report.write_ts = report.write_ts.max(write_ts),
            Some(_) if sender.env.mutation(Mutant::RefusedTakenForLanded) => {}
            Some(_) => report.refused.extend(puts),
        }
    }
    report.refused.sort_unstable_by(|a, b| (&a.key, a.sequence).cmp(&(&b.key, b.sequence)));
    Some(report)
}

impl TxnHandle {
    /// Sends the buffer in the background, after waiting for the previous in-flight writes.
    pub(super) async fn pipeline_buffer(&mut self) -> Result<(), TxnError> {
        self.await_pipelined_writes().await?;
        if self.cover_buffered().is_empty() {
            return Ok(());
        }
        let puts: Arc<[Put]> = self.take_puts().into();
        self.buffer.forget();
        self.send_in_background(puts, false);
        Ok(())
    }

    /// Puts ascending writes in flight. No others may be (TXN-PIPELINE-1).
    pub(super) fn send_in_background(&mut self, puts: Arc<[Put]>, is_insert: bool) {
        // The background attempt must not wait for locks (TXN-PIPELINE-3).
        let blank =
            LockWait::default().complete(self.state.fixed_batch(Vec::new()), Duration::ZERO);
        let sender = self.sender.clone();
        let bound = self.fan_out_deadline();
        let attempt = match is_insert || sender.sends_runs(puts.len()) {
            true => Either::Left(runs::attempt(sender, (puts.clone(), is_insert), blank, bound)),
            false => Either::Right(attempt(sender, puts.clone(), blank, bound)),
        };
        let (mut report_sender, report) = oneshot::channel();
        let (sending, sent) = oneshot::channel();
        self.locks.sending = Some(sent.shared());
        let fly = async move {
            let _sending = sending;
            let report = match select(pin!(report_sender.closed()), pin!(attempt)).await {
                Either::Left(_) | Either::Right((None, _)) => return,
                Either::Right((Some(report), _)) => report,
            };
            // The transaction may have ended just now.
            let _ = report_sender.send(report);
        };
        self.sender.env.tasks.spawn("pipelined-writes", Background::Writes.task(Box::pin(fly)));
        let size =
            |put: &Put| WRITE_BYTES + put.key.len() + put.value.as_ref().map_or(0, Bytes::len);
        let bytes = puts.iter().map(size).sum();
        self.flight = Some(InFlightWrites { puts, report: Some(report), is_insert, bytes });
    }

    /// Fails if sorted inserts are neither confirmed nor rolled back (SORTED-2).
    pub(super) fn ensure_inserts_confirmed(&self) -> Result<(), TxnError> {
        let first = self.inserts.as_ref().and_then(|inserts| inserts.puts.first());
        match first.is_some_and(|put| !self.state.is_undone(put.sequence)) {
            true => Err(TxnError::Invalid("sorted inserts were not confirmed".into())),
            false => Ok(()),
        }
    }

    /// Returns whether a read of the key must wait for an in-flight write (TXN-PIPELINE-2).
    pub(super) fn is_in_flight(&self, key: &Bytes) -> bool {
        self.first_in_flight(key) == Some(key)
    }

    /// Returns whether a half-open span contains an in-flight write.
    pub(super) fn has_in_flight(&self, start: &Bytes, end: &Bytes) -> bool {
        self.first_in_flight(start).is_some_and(|key| key < end)
    }

    fn first_in_flight(&self, from: &Bytes) -> Option<&Bytes> {
        self.flight.as_ref()?.first_from(from).filter(|_| !self.mutation(Mutant::ReadPassesWrites))
    }

    /// Waits until all in-flight writes are intents.
    pub(super) async fn await_pipelined_writes(&mut self) -> Result<(), TxnError> {
        if !self.phase.is_open() {
            self.ensure_inserts_confirmed()?;
        }
        let Some(flight) = &mut self.flight else { return Ok(()) };
        let report = match &mut flight.report {
            Some(report) => {
                let _wait = Background::Writes.wait();
                report.await.ok()
            }
            None => None,
        };
        flight.report = None;
        let puts = flight.puts.clone();
        let is_insert = flight.is_insert;
        // Without a report, any write may be missing, so resend all of them. Duplicates have no
        // effect (PUT-2).
        let Report { mut refused, write_ts } =
            report.unwrap_or_else(|| Report { refused: puts.to_vec(), ..Report::default() });
        self.state.forward_writes(write_ts);
        refused.retain(|put| !self.state.is_undone(put.sequence));
        if is_insert {
            // An ordinary write would not check its key. Such a key keeps its lock, if it has one.
            if let Some(inserts) = &mut self.inserts {
                inserts.unconfirmed = refused;
            }
            self.flight = None;
            return Ok(());
        }
        if !refused.is_empty() {
            // Writes never use a statement's snapshot (TXN-SNAPSHOT-1).
            let was_selected = self.snapshots.is_selected;
            self.deselect_snapshot();
            Box::pin(self.put_intents(refused)).await?;
            if was_selected {
                self.select_snapshot();
            }
        }
        for put in puts.iter() {
            if !self.state.is_undone(put.sequence) {
                self.locks.forget(&put.key);
            }
        }
        // Clear this last, so that the writes stay in flight if this future fails or is dropped
        // (TXN-PIPELINE-3).
        self.flight = None;
        Ok(())
    }
}
