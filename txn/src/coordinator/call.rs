//! Statement calls: a leaseholder runs a statement in a `loan` of the gateway's transaction.
//!
//! - CALL-1. A call is sent once, and waits for no lease. Without a reply, the gateway runs the
//!   statement.
//! - CALL-2. A call that commits stores its result in a `receipt`. Without a reply, the gateway
//!   runs the statement only once that has proved to be missing.
//! - CALL-3. A cancelled call that may commit ends only with its outcome, even if that needs a new
//!   leaseholder. As for any commit, the outcome is unknown after the operation timeout.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, FutureExt, select};
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::ids::NodeId;
use kv::mutant::Mutant;

use super::Txn;
use super::error::TxnError;
use super::locks::release;
use super::sender::Sender;
use super::state::new_id;
use crate::api::{
    BatchRequest, BatchResponse, CallReply, Decline, Loan, LockNumbers, QueryTxn, Receipt, Resolve,
    Span, StatementCall, TxnMeta, TxnStatus,
};

/// How long the gateway waits for a reply. The leaseholder gives a statement far less.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a lost call tries to release its locks.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// The lock numbers that are set aside for one call (LOAN-3).
const LOCK_NUMBERS: u32 = 1 << 20;

/// What became of a statement call.
pub enum CallOutcome {
    /// The statement has run, and takes effect with [`Txn::accept`].
    Ran(Box<Loan>),
    /// The statement has run and committed. The gateway's transaction has nothing left to do.
    Committed(Timestamp),
    /// The statement was the whole transaction and has only read, so no state comes back.
    Read,
    /// The statement has had no effect, except that the transaction may hold further locks.
    Declined(Decline),
}

/// A call on its way. If dropped, it releases the statement's locks once they are known.
struct InFlight {
    response: Option<BoxFuture<'static, Result<(BatchResponse, NodeId), SendError>>>,
    sender: Sender,
    numbers: LockNumbers,
}

impl InFlight {
    /// Returns `None` if the call may have run, but has no reply.
    async fn reply(&mut self) -> Option<CallReply> {
        let response = self.response.as_mut()?.await;
        self.response = None;
        match response {
            Ok((response, _)) => response.reply.map(|reply| *reply),
            Err(SendError::Unknown) => None,
            Err(_) => Some(CallReply::default()),
        }
    }

    /// Completes only with a reply that tells whether the call has committed.
    async fn outcome(&mut self) -> CallReply {
        match self.reply().await {
            Some(reply) if !reply.is_in_doubt => reply,
            _ => pending().await,
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let Some(response) = self.response.take() else { return };
        let (sender, numbers) = (self.sender.clone(), self.numbers);
        let task = async move {
            let Some(loan) = response.await.ok().and_then(|(it, _)| it.reply?.txn) else { return };
            let taken = loan.locks.iter().filter(|lock| lock.requested.last >= numbers.first);
            let keys = taken.map(|lock| lock.key.clone()).collect();
            let (txn_id, rolled_back) = (loan.meta.id.clone(), Some(numbers));
            drop(release(
                &sender,
                Resolve { txn_id, keys, rolled_back, ..Resolve::default() },
                None,
            ));
        };
        self.sender.env.tasks.spawn("abandoned-call", Box::pin(task));
    }
}

/// Returns `None` once `is_cancelled` holds. Whoever cancels must wake the task.
async fn unless<T>(
    is_cancelled: &(dyn Fn() -> bool + Sync),
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = std::pin::pin!(work);
    let stoppable = poll_fn(|context| match work.poll_unpin(context) {
        Poll::Pending if is_cancelled() => Poll::Ready(None),
        polled => polled.map(Some),
    });
    stoppable.await
}

impl Txn {
    /// Sends a statement to the leaseholder of `home`, and returns the host's output too.
    /// [`Txn::obstacle_to_call`] must have found nothing.
    ///
    /// With `may_commit`, the statement is the whole transaction and expects to write in `home`. Its
    /// outcome is then unknown if this future is dropped, so the caller should use `is_cancelled`.
    #[kv::boxed]
    pub async fn call(
        &mut self,
        (home, statement): (std::ops::Range<Bytes>, Bytes),
        may_commit: bool,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> Result<(CallOutcome, Bytes), TxnError> {
        self.ensure_open()?;
        // A poll from the leaseholder may go farther, and would use up the statement's time.
        if !may_commit && self.must_end_uncertainty() {
            let moved = Box::pin(self.reduce_uncertainty()).await;
            self.settle(moved)?;
        }
        let sender = self.sender.clone();
        let deadline = sender.deadline_in(CALL_TIMEOUT);
        let known = sender.lookup(&home.start, deadline).now_or_never();
        // A statement that is already cancelled must not risk an unknown outcome.
        let Some(Ok(range)) = known.filter(|_| !is_cancelled()) else {
            return Ok((CallOutcome::Declined(Decline::Unavailable), Bytes::new()));
        };
        let mut txn = self.export(0);
        // An anchor in another range than the writes would rule out a one-phase commit.
        let may_commit = may_commit && self.has_only_read() && home.end <= range.end;
        // A loan does not carry the floor (WRITE-TIME-2).
        let may_commit = may_commit && !self.requests.has_floor();
        let receipt = may_commit.then(|| {
            (txn.meta.anchor, txn.meta.min_ts) = (home.start, sender.env.clock.now().raw());
            sender.new_receipt(&range)
        });
        // Until the reply arrives, the state must be right for its loss (LOAN-3).
        txn.lock_number += 1;
        let numbers = LockNumbers { first: txn.lock_number, last: txn.lock_number + LOCK_NUMBERS };
        self.locks.numbers.continue_at(numbers.last + 1);
        if self.state.meta.anchor.is_empty() {
            self.state.meta.id = new_id(&sender.env);
        }
        let (lent, span) =
            (txn.meta.clone(), Span { start: range.start.clone(), end: range.end.clone() });
        let call = StatementCall { span: span.clone(), txn, statement, receipt: receipt.clone() };
        let batch = BatchRequest { call: Some(Box::new(call)), ..BatchRequest::default() };
        let response = Some(sender.routing().send(range, Arc::new(batch), false, deadline));
        let mut flight = InFlight { response, sender: sender.clone(), numbers };
        let reply = unless(is_cancelled, flight.reply()).await.flatten();
        let mut is_lost = reply.is_none();
        let reply = match (reply.filter(|reply| !reply.is_in_doubt), &receipt) {
            (Some(reply), _) => reply,
            (None, Some(receipt)) if !self.mutation(Mutant::CallSentAgain) => {
                // A cancelled call may still be refused or declined, while its range is unavailable.
                let settled = Box::pin(settle(&sender, &lent, receipt));
                match select(Box::pin(flight.outcome()), settled).await {
                    Either::Left((reply, _)) => {
                        is_lost = false;
                        reply
                    }
                    Either::Right((reply, _)) => reply.ok_or(TxnError::Ambiguous)?,
                }
            }
            (None, _) => CallReply::default(),
        };
        is_lost &= flight.response.is_none();
        drop(flight);
        sender.free_receipt(receipt);
        if is_lost && reply.commit_ts == 0 {
            // The statement must not meet the locks of its first run, whose keys are unknown.
            let (txn_id, spans, rolled_back) = (lent.id, vec![span], Some(numbers));
            let released = release(
                &sender,
                Resolve { txn_id, spans, rolled_back, ..Resolve::default() },
                None,
            );
            unless(is_cancelled, sender.env.clock.timeout(RELEASE_TIMEOUT, released)).await;
        }
        Ok(self.end_call(reply))
    }

    /// Takes over the locks of a reply, so that the transaction's end releases them (TXN-2).
    fn end_call(&mut self, reply: CallReply) -> (CallOutcome, Bytes) {
        if let Some(ticket) = reply.ticket {
            let waited = Duration::from_millis(reply.waited_ms.into());
            let since = self.sender.env.clock.monotonic().saturating_sub(waited);
            self.waits.inherited = Some(Box::new((ticket, since)));
        }
        if let Some(loan) = &reply.txn {
            let (own, lent) = (&mut self.state.meta, &loan.meta);
            (own.id, own.anchor, own.min_ts) = (lent.id.clone(), lent.anchor.clone(), lent.min_ts);
            self.locks.note_lent(loan);
            if !lent.anchor.is_empty() {
                self.hold(&lent.anchor);
            }
        }
        let outcome = match reply.txn {
            _ if reply.commit_ts != 0 => {
                CallOutcome::Committed(Timestamp::from_raw(reply.commit_ts))
            }
            Some(loan) if reply.has_run => CallOutcome::Ran(loan),
            None if reply.has_run => CallOutcome::Read,
            _ => CallOutcome::Declined(Decline::try_from(reply.decline).unwrap_or(Decline::Error)),
        };
        (outcome, reply.output)
    }
}

/// Finds out whether a call has committed, and returns a reply that says so (CALL-2, CALL-3).
async fn settle(sender: &Sender, lent: &TxnMeta, receipt: &Receipt) -> Option<CallReply> {
    let (deadline, min_ts) = (sender.deadline_in(sender.config.op_timeout), lent.min_ts);
    let (txn_id, anchor) = (lent.id.clone(), lent.anchor.clone());
    // After any answer, the transaction has committed or never will.
    let own = sender
        .query_record(
            QueryTxn { txn_id, anchor, min_ts, settle: true, may_resend: false },
            deadline,
        )
        .await
        .ok()?;
    match sender.read_receipt(receipt, &lent.id, deadline).await.ok()? {
        Some((ts, output)) => {
            Some(CallReply { output, commit_ts: ts.raw(), ..CallReply::default() })
        }
        None => (own.status() != TxnStatus::Committed).then(CallReply::default),
    }
}
