//! Writes that are in flight while their transaction goes on: a large one makes its next rows while the last are replicated.
//!
//! ```text
//!  buffer ── is full ─▶ in flight ── all batches answered ─▶ landed: intents
//!                          │ in the background, once            ▲
//!                          └─ refused, or no answer ─▶ sent again by whoever has to wait for them
//! ```
//!
//! (After CockroachDB's write pipelining. There a lease holder answers before it replicates, and the commit asks once more; here
//! the gateway does not wait for the one answer.)
//!
//! - P1. One buffer's worth is in flight at a time. It has landed before anything else is written, and before the commit.
//! - P2. It has landed before one of its keys is read: neither the buffer has them any more, nor the servers for certain.
//! - P3. In the background nobody is waited for, nothing fails, and no read moves in time. All that happens when it lands, to the
//!   operation that asks for it; if that fails, or is dropped, the writes are still in flight.
//! - P4. What a return to a savepoint has undone meanwhile is not sent again.
//!
//! HAZARD: the answers may be from before the present statement began. What they say of their nodes' clocks would make it certain
//! of too much (T3 of `coordinator::state`), so only the time of the intents is taken from them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use tokio::sync::oneshot;

use super::Txn;
use super::error::TxnError;
use super::sender::{FanOutDeadline, Sender, writes};
use super::wait::LockWait;
use crate::api::{BatchRequest, Put};

/// Writes that have left the buffer, and are not known to be intents. When it is dropped, no more of them are sent.
pub(super) struct Flight {
    /// Ascending by key and number.
    puts: Arc<[Put]>,
    /// None: it was taken, and landing has failed.
    report: Option<oneshot::Receiver<Report>>,
}

/// What has come of the attempt in the background, if all its batches were answered.
#[derive(Default)]
struct Report {
    /// Ascending by key and number.
    refused: Vec<Put>,
    /// The others lie at this time or below.
    write_ts: Timestamp,
}

impl Flight {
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

impl Txn {
    /// Empties the buffer, and waits only for what was in flight before.
    pub(super) async fn take_off(&mut self) -> Result<(), TxnError> {
        self.land().await?;
        if self.cover_buffered().is_empty() {
            return Ok(());
        }
        let puts: Arc<[Put]> = self.leaving().into();
        self.buffer.forget();
        let blank =
            LockWait::default().complete(self.state.fixed_batch(Vec::new()), Duration::ZERO);
        let attempt = attempt(self.sender.clone(), puts.clone(), blank, self.fan_out_deadline());
        let (mut tell, report) = oneshot::channel();
        let fly = async move {
            let report = match select(pin!(tell.closed()), pin!(attempt)).await {
                Either::Left(_) | Either::Right((None, _)) => return,
                Either::Right((Some(report), _)) => report,
            };
            // The transaction may have ended just now.
            let _ = tell.send(report);
        };
        self.sender.env.tasks.spawn("pipelined-writes", Box::pin(fly));
        self.flight = Some(Flight { puts, report: Some(report) });
        Ok(())
    }

    /// True iff a read of the key has to wait, by P2.
    pub(super) fn is_in_flight(&self, key: &Bytes) -> bool {
        self.first_in_flight(key) == Some(key)
    }

    /// The same of a half-open span.
    pub(super) fn has_in_flight(&self, start: &Bytes, end: &Bytes) -> bool {
        self.first_in_flight(start).is_some_and(|key| key < end)
    }

    fn first_in_flight(&self, from: &Bytes) -> Option<&Bytes> {
        self.flight.as_ref()?.first_from(from).filter(|_| !self.mutation(Mutant::ReadPassesWrites))
    }

    /// Waits until all that is in flight is intents.
    pub(super) async fn land(&mut self) -> Result<(), TxnError> {
        let Some(flight) = &mut self.flight else { return Ok(()) };
        let report = match &mut flight.report {
            Some(report) => report.await.ok(),
            None => None,
        };
        flight.report = None;
        let puts = flight.puts.clone();
        let Report { mut refused, write_ts } =
            report.unwrap_or_else(|| Report { refused: puts.to_vec(), ..Report::default() });
        self.state.forward_writes(write_ts);
        refused.retain(|put| !self.state.is_undone(put.sequence));
        if !refused.is_empty() {
            Box::pin(self.lay(refused)).await?;
        }
        for put in puts.iter() {
            if !self.state.is_undone(put.sequence) {
                self.replace_lock(&put.key);
            }
        }
        self.flight = None;
        Ok(())
    }
}
