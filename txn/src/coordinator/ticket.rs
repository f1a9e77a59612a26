//! Tickets: how a gateway learns the outcome of a commit that another node, the *host*, has coordinated.
//!
//! A ticket names a transaction. With it, the gateway can prevent the commit, or else find its proof:
//! the `receipt` of a one-phase commit, or the record of any other.
//!
//! - TICKET-1. A host sends a commit only under a ticket that the gateway has. It asks again whenever the
//!   transaction's ID, the range or the protocol changes.
//! - TICKET-2. A ticket with a receipt allows only a one-phase commit that stores it. A missing receipt
//!   therefore proves that the transaction has not committed.
//! - TICKET-3. A gateway reuses a receipt's slot only if no commit can still write it.
//! - TICKET-4. A transaction has not committed only if all its tickets prove that.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::config::TxnOptions;
use super::error::TxnError;
use super::sender::Sender;
use super::state::new_id;
use super::{Txn, TxnHandle};
use crate::api::{QueryTxn, Receipt, TxnMeta, TxnRecord, TxnStatus};

/// A larger output would weigh on the log, so the host sends it to the gateway before the commit.
const MAX_RECEIPT_BYTES: usize = 8 << 10;
/// The pause between two looks at a staged record.
const RECOVERY_PAUSE: Duration = Duration::from_millis(100);

/// The name of a transaction, and the way in which it may commit.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CommitTicket {
    #[prost(bytes = "bytes", tag = "1")]
    id: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    anchor: Bytes,
    #[prost(fixed64, tag = "3")]
    min_ts: u64,
    /// Absent if the transaction commits with intents and a record.
    #[prost(message, optional, tag = "4")]
    receipt: Option<Receipt>,
}

/// A host's way to its gateway.
pub trait TicketSource: Send + Sync {
    /// Returns a ticket that the gateway has, and that allows the `wanted` commit. Returns `None` if
    /// the gateway is gone.
    fn obtain(&self, wanted: CommitTicket) -> BoxFuture<'_, Option<CommitTicket>>;
    /// Tells the gateway that the running statement must not run again. Returns false if the gateway is gone.
    fn announce_effect(&self) -> BoxFuture<'_, bool>;
    /// True once the gateway may be continuing the transaction itself (`succession`).
    fn has_taken_over(&self) -> bool;
}

/// What became of a ticket's transaction.
#[derive(Debug, PartialEq, Eq)]
pub enum Settled {
    /// It has committed. The bytes are the output in its receipt, if it has one.
    Committed(Bytes),
    /// It has not committed, and never will.
    Prevented,
    /// No proof was found in time.
    Unknown,
}

impl CommitTicket {
    pub(super) fn of(meta: &TxnMeta) -> CommitTicket {
        let (id, anchor) = (meta.id.clone(), meta.anchor.clone());
        CommitTicket { id, anchor, min_ts: meta.min_ts, receipt: None }
    }

    /// Gives a transaction this name.
    pub(super) fn give_to(&self, meta: &mut TxnMeta) {
        (meta.id, meta.anchor, meta.min_ts) = (self.id.clone(), self.anchor.clone(), self.min_ts);
    }

    /// True if this ticket allows the `wanted` commit.
    pub fn allows(&self, wanted: &CommitTicket) -> bool {
        let range = |ticket: &CommitTicket| ticket.receipt.as_ref().map(|it| it.anchor.clone());
        (&self.id, &self.anchor, self.min_ts) == (&wanted.id, &wanted.anchor, wanted.min_ts)
            && range(self) == range(wanted)
    }

    /// True if a commit under this ticket can still happen after its host has asked for `next`. A request
    /// may arrive twice, and succeed only the second time (TICKET-4).
    pub fn outlasts(&self, next: &CommitTicket) -> bool {
        self.id == next.id && self.receipt.is_some()
    }

    /// Returns a copy whose receipt stores `output`, if this ticket allows the `wanted` commit.
    pub fn for_commit(&self, wanted: &CommitTicket, output: &Bytes) -> Option<CommitTicket> {
        let receipt = self.receipt.as_ref()?;
        let is_allowed = self.allows(wanted) && output.len() <= MAX_RECEIPT_BYTES;
        let receipt = Some(Receipt { output: output.clone(), ..receipt.clone() });
        is_allowed.then(|| CommitTicket { receipt, ..self.clone() })
    }
}

/// Returns the range of a key, if that takes no request.
fn known_range(sender: &Sender, key: &Bytes) -> Option<RangeDescriptor> {
    sender.lookup(key, sender.deadline_in(sender.config.op_timeout)).now_or_never()?.ok()
}

impl TxnHandle {
    /// Waits until the gateway knows of the next commit, which is a one-phase commit if it has a `range`
    /// (TICKET-1).
    pub(super) async fn obtain_ticket(
        &mut self,
        range: Option<&RangeDescriptor>,
    ) -> Result<(), TxnError> {
        let Some(source) = self.commit.tickets.clone() else { return Ok(()) };
        let receipt = range.map(|it| Receipt { anchor: it.start.clone(), ..Receipt::default() });
        let wanted = CommitTicket { receipt, ..CommitTicket::of(&self.state.meta) };
        let ticket = source.obtain(wanted).await;
        let ticket = ticket.ok_or_else(|| TxnError::retry("the client's node is unreachable"))?;
        debug_assert_eq!(ticket.receipt.is_some(), range.is_some(), "TICKET-2");
        self.commit.receipt = ticket.receipt.map(Box::new);
        Ok(())
    }
}

impl Txn {
    /// Makes the commit wait for a ticket of `source`. A transaction that holds nothing under its own
    /// ID takes the name of `unused`, so that it need not ask.
    pub fn commit_through(
        &mut self,
        source: Arc<dyn TicketSource>,
        unused: &mut Option<CommitTicket>,
    ) {
        self.0.commit.tickets = Some(source);
        // An anchor in another range than the writes would rule out a one-phase commit.
        let is_near = |ticket: &mut CommitTicket| {
            self.0.buffer.first_written().is_none_or(|key| {
                known_range(&self.0.sender, key).is_some_and(|it| it.contains_key(&ticket.anchor))
            })
        };
        if self.0.state.meta.anchor.is_empty()
            && let Some(ticket) = unused.take_if(is_near)
        {
            ticket.give_to(&mut self.0.state.meta);
        }
    }
}

/// A gateway's handle for issuing and settling tickets.
pub struct Tickets<'a>(pub(crate) &'a Sender);

impl Tickets<'_> {
    /// Issues a ticket for a one-phase commit of a new transaction that is expected to write in `span`.
    /// Returns `None` unless one known range has that span.
    pub fn for_span(&self, span: &Range<Bytes>) -> Option<CommitTicket> {
        let sender = self.0;
        let range = known_range(sender, &span.start).filter(|range| span.end <= range.end)?;
        Some(CommitTicket {
            id: new_id(&sender.env),
            anchor: span.start.clone(),
            min_ts: sender.env.clock.now().raw(),
            receipt: Some(sender.new_receipt(&range)),
        })
    }

    /// Issues a ticket for a one-phase commit of the transaction with this name.
    pub fn for_name(&self, name: &CommitTicket) -> Option<CommitTicket> {
        let range = known_range(self.0, &name.anchor)?;
        Some(CommitTicket { receipt: Some(self.0.new_receipt(&range)), ..name.clone() })
    }

    /// Issues the ticket that a host has asked for.
    pub fn grant(&self, wanted: CommitTicket) -> CommitTicket {
        let receipt = wanted.receipt.map(|range| self.0.receipt_at(range.anchor));
        CommitTicket { receipt, ..wanted }
    }

    /// Takes back a ticket that has committed, or that no commit has used (TICKET-3).
    pub fn take_back(&self, ticket: CommitTicket) {
        self.0.free_receipt(ticket.receipt);
    }

    /// Prevents the commit of a ticket's transaction, or else finds its proof.
    #[kv::boxed]
    pub async fn settle(&self, ticket: &CommitTicket) -> Settled {
        if self.0.env.mutation(Mutant::CallSentAgain) {
            return Settled::Prevented;
        }
        let deadline = self.0.deadline_in(self.0.config.op_timeout);
        self.try_settle(ticket, deadline).await.unwrap_or(Settled::Unknown)
    }

    async fn try_settle(&self, ticket: &CommitTicket, deadline: Duration) -> Option<Settled> {
        let sender = self.0;
        let CommitTicket { id: txn_id, anchor, min_ts, receipt } = ticket.clone();
        let query = QueryTxn { txn_id, anchor, min_ts, settle: true, may_resend: false };
        // After any answer but `Staging`, the transaction has committed or never will.
        let mut record = sender.query_record(query.clone(), deadline).await.ok()?;
        while record.status() == TxnStatus::Staging {
            let left = deadline.checked_sub(sender.env.clock.monotonic())?;
            sender.env.clock.timeout(left, self.await_recovery(record)).await?;
            record = sender.query_record(query.clone(), deadline).await.ok()?;
        }
        if let Some(receipt) = &receipt {
            return match sender.read_receipt(receipt, &ticket.id, deadline).await.ok()? {
                Some((_, output)) => Some(Settled::Committed(output)),
                // TICKET-2.
                None => (record.status() != TxnStatus::Committed).then_some(Settled::Prevented),
            };
        }
        match record.status() {
            TxnStatus::Committed => Some(Settled::Committed(Bytes::new())),
            TxnStatus::Aborted => Some(Settled::Prevented),
            // The host may have committed, and then removed the record.
            _ => None,
        }
    }

    /// Reads the writes of a staged transaction. A leaseholder decides its outcome for any reader that
    /// meets one of its intents (`server::recovery`).
    async fn await_recovery(&self, record: TxnRecord) {
        for write in record.in_flight {
            // The record shows whether the read has had that effect.
            let _ =
                Txn(TxnHandle::begin(self.0.clone(), TxnOptions::default())).get(write.key).await;
        }
        self.0.env.clock.sleep(RECOVERY_PAUSE).await;
    }
}
