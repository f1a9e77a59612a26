//! Warrants: how a gateway learns the outcome of a commit that another node, the *host*, has coordinated.
//!
//! A warrant names a transaction. With it, the gateway can prevent the commit, or else find its proof:
//! the `receipt` of a one-phase commit, or the record of any other.
//!
//! - WARRANT-1. A host sends a commit only under a warrant that the gateway has. It asks again whenever the
//!   transaction's ID, the range or the protocol changes.
//! - WARRANT-2. A warrant with a receipt allows only a one-phase commit that stores it. A missing receipt
//!   therefore proves that the transaction has not committed.
//! - WARRANT-3. A gateway reuses a receipt's slot only if no commit can still write it.
//! - WARRANT-4. A transaction has not committed only if all its warrants prove that.
//! - WARRANT-5. The record of a commit under a warrant stays until the gateway no longer needs it, or the
//!   transaction is older than `RECEIPT_AGE`. Until then, a missing record also proves a failure.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::cleanup::Unresolved;
use super::config::TxnOptions;
use super::error::TxnError;
use super::locks::Released;
use super::sender::Sender;
use super::state::new_id;
use super::{Txn, TxnHandle};
use crate::api::{QueryTxn, Receipt, TxnMeta, TxnRecord, TxnStatus};
use crate::task::Start;

/// A larger output would weigh on the log, so the host sends it to the gateway before the commit.
const MAX_RECEIPT_BYTES: usize = 8 << 10;
/// The pause between two looks at a staged record.
const RECOVERY_PAUSE: Duration = Duration::from_millis(100);

/// The name of a transaction, and the way in which it may commit.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Warrant {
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
pub trait WarrantSource: Send + Sync {
    /// Returns a warrant that the gateway has, and that allows the `wanted` commit. Returns `None` if
    /// the gateway is gone.
    fn obtain(&self, wanted: Warrant) -> BoxFuture<'_, Option<Warrant>>;
    /// Completes with true once the gateway will not settle the warrants that it has issued so far
    /// (WARRANT-5). Completes with false if this node cannot learn that.
    fn conclusion(&self) -> BoxFuture<'static, bool>;
    /// True once the gateway may be continuing the transaction itself (`succession`).
    fn has_taken_over(&self) -> bool;
}

/// What became of a warrant's transaction.
#[derive(Debug, PartialEq, Eq)]
pub enum Settled {
    /// It has committed. The bytes are the output in its receipt, if it has one.
    Committed(Bytes),
    /// It has not committed, and never will.
    Prevented,
    /// No proof was found in time.
    Unknown,
}

impl Warrant {
    pub(super) fn of(meta: &TxnMeta) -> Warrant {
        let id = meta.id.clone();
        let anchor = meta.anchor.clone();
        Warrant { id, anchor, min_ts: meta.min_ts, receipt: None }
    }

    /// Gives a transaction this name.
    pub(super) fn give_to(&self, meta: &mut TxnMeta) {
        meta.id = self.id.clone();
        meta.anchor = self.anchor.clone();
        meta.min_ts = self.min_ts;
    }

    /// True if this warrant allows the `wanted` commit.
    pub fn allows(&self, wanted: &Warrant) -> bool {
        let range = |warrant: &Warrant| warrant.receipt.as_ref().map(|it| it.anchor.clone());
        (&self.id, &self.anchor, self.min_ts) == (&wanted.id, &wanted.anchor, wanted.min_ts)
            && range(self) == range(wanted)
    }

    /// True if a commit under this warrant can still happen after its host has asked for `next`. A request
    /// may arrive twice, and succeed only the second time (WARRANT-4).
    pub fn outlasts(&self, next: &Warrant) -> bool {
        self.id == next.id && self.receipt.is_some()
    }

    /// Returns a copy whose receipt stores `output`, if this warrant allows the `wanted` commit.
    pub fn for_commit(&self, wanted: &Warrant, output: &Bytes) -> Option<Warrant> {
        let receipt = self.receipt.as_ref()?;
        let is_allowed = self.allows(wanted) && output.len() <= MAX_RECEIPT_BYTES;
        let receipt = Some(Receipt { output: output.clone(), ..receipt.clone() });
        is_allowed.then(|| Warrant { receipt, ..self.clone() })
    }
}

/// Returns the range of a key, if that takes no request.
fn known_range(sender: &Sender, key: &Bytes) -> Option<RangeDescriptor> {
    sender.lookup(key, sender.deadline_in(sender.config.op_timeout)).now_or_never()?.ok()
}

impl TxnHandle {
    /// Begins the cleanup, which keeps the record of a commit for as long as the gateway may ask.
    pub(super) fn clean_up(&self, unresolved: Unresolved, start: Start) -> Released {
        let conclusion = self.commit.warrants.as_ref().map(|source| source.conclusion());
        unresolved.spawn_until(&self.sender, start, conclusion)
    }

    /// Waits until the gateway knows of the next commit, which is a one-phase commit if it has a `range`
    /// (WARRANT-1).
    pub(super) async fn obtain_warrant(
        &mut self,
        range: Option<&RangeDescriptor>,
    ) -> Result<(), TxnError> {
        let Some(source) = self.commit.warrants.clone() else { return Ok(()) };
        let receipt = range.map(|it| Receipt { anchor: it.start.clone(), ..Receipt::default() });
        let wanted = Warrant { receipt, ..Warrant::of(&self.state.meta) };
        let warrant = source.obtain(wanted).await;
        let warrant = warrant.ok_or_else(|| TxnError::retry("the client's node is unreachable"))?;
        debug_assert_eq!(warrant.receipt.is_some(), range.is_some(), "WARRANT-2");
        self.commit.receipt = warrant.receipt.map(Box::new);
        Ok(())
    }
}

/// A gateway's handle for issuing and settling warrants.
pub struct Warrants<'a>(pub(crate) &'a Sender);

impl Warrants<'_> {
    /// Issues a warrant for a one-phase commit of a new transaction that is expected to write in `span`.
    /// Returns `None` unless one known range has that span.
    pub fn for_span(&self, span: &Range<Bytes>) -> Option<Warrant> {
        let sender = self.0;
        let range = known_range(sender, &span.start).filter(|range| span.end <= range.end)?;
        Some(Warrant {
            id: new_id(&sender.env),
            anchor: span.start.clone(),
            min_ts: sender.env.clock.now().raw(),
            receipt: Some(sender.new_receipt(&range)),
        })
    }

    /// Issues a warrant for a one-phase commit of the transaction with this name.
    pub fn for_name(&self, name: &Warrant) -> Option<Warrant> {
        let range = known_range(self.0, &name.anchor)?;
        Some(Warrant { receipt: Some(self.0.new_receipt(&range)), ..name.clone() })
    }

    /// Issues the warrant that a host has asked for.
    pub fn grant(&self, wanted: Warrant) -> Warrant {
        let receipt = wanted.receipt.map(|range| self.0.receipt_at(range.anchor));
        Warrant { receipt, ..wanted }
    }

    /// Takes back a warrant that has committed, or that no commit has used (WARRANT-3).
    pub fn take_back(&self, warrant: Warrant) {
        self.0.free_receipt(warrant.receipt);
    }

    /// Prevents the commit of a transaction, or else finds its proof under one of its warrants
    /// (WARRANT-4).
    #[kv::boxed]
    pub async fn settle(&self, warrants: &[Warrant]) -> Settled {
        if self.0.env.mutation(Mutant::CallSentAgain) {
            return Settled::Prevented;
        }
        let mut settled = Settled::Prevented;
        for warrant in warrants.iter().rev() {
            let deadline = self.0.deadline_in(self.0.config.op_timeout);
            match self.try_settle(warrant, deadline).await {
                Some(Settled::Prevented) => {}
                None | Some(Settled::Unknown) => settled = Settled::Unknown,
                Some(committed) => return committed,
            }
        }
        settled
    }

    async fn try_settle(&self, warrant: &Warrant, deadline: Duration) -> Option<Settled> {
        let sender = self.0;
        let Warrant { id: txn_id, anchor, min_ts, receipt } = warrant.clone();
        let query = QueryTxn { txn_id, anchor, min_ts, settle: true, may_resend: false };
        // After any answer but `Staging`, the transaction has committed or never will.
        let mut record = sender.query_record(query.clone(), deadline).await.ok()?;
        while record.status() == TxnStatus::Staging {
            let left = deadline.checked_sub(sender.env.clock.monotonic())?;
            sender.env.clock.timeout(left, self.await_recovery(record)).await?;
            record = sender.query_record(query.clone(), deadline).await.ok()?;
        }
        if let Some(receipt) = &receipt {
            return match sender.read_receipt(receipt, &warrant.id, deadline).await.ok()? {
                Some((_, output)) => Some(Settled::Committed(output)),
                // WARRANT-2.
                None => (record.status() != TxnStatus::Committed).then_some(Settled::Prevented),
            };
        }
        match record.status() {
            TxnStatus::Committed => Some(Settled::Committed(Bytes::new())),
            TxnStatus::Aborted => Some(Settled::Prevented),
            // WARRANT-5.
            _ => sender.keeps_proof_since(min_ts).then_some(Settled::Prevented),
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

impl Warrant {
    /// Makes the commit wait for a warrant of `source`. A transaction that holds nothing under its own
    /// ID takes the name of `unused`, so that it need not ask.
    pub fn require(txn: &mut Txn, source: Arc<dyn WarrantSource>, unused: &mut Option<Warrant>) {
        txn.0.commit.warrants = Some(source);
        // An anchor in another range than the writes would rule out a one-phase commit.
        let is_near = |warrant: &mut Warrant| {
            txn.0.buffer.first_written().is_none_or(|key| {
                known_range(&txn.0.sender, key).is_some_and(|it| it.contains_key(&warrant.anchor))
            })
        };
        if txn.0.state.meta.anchor.is_empty()
            && let Some(warrant) = unused.take_if(is_near)
        {
            warrant.give_to(&mut txn.0.state.meta);
        }
    }
}
