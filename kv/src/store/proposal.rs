//! In-flight proposals, their waiters and their outcomes.

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::api::{ProposalCallbacks, ProposalOutcome};
use crate::ids::RangeId;
use crate::range::command::{Command, CommandKind};
use crate::range::rejection::Rejection;
use crate::range::tracker::Slot;
use crate::store::backpressure::Reservation;

/// The outcome of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposalResult {
    /// Applied. For an allocation, the first id.
    Applied(u64),
    /// The checks at apply time failed.
    Rejected(Rejection),
    /// It was not appended, or will never be committed.
    Superseded,
    /// Backpressure prevented the append.
    Overloaded,
}

/// A proposal's response channel and callbacks. Dropping it reports an unknown outcome.
pub struct Waiter {
    answer: Option<oneshot::Sender<ProposalResult>>,
    callbacks: Option<Box<dyn ProposalCallbacks>>,
    /// No earlier entry can make the proposal fail, so commit implies success.
    pub(crate) is_certain: bool,
    /// The command that the entry encodes, which spares the apply loop the decoding.
    pub(crate) command: Option<Box<Command>>,
}

impl Waiter {
    /// Creates a waiter with optional callbacks.
    pub fn new(
        callbacks: Option<Box<dyn ProposalCallbacks>>,
    ) -> (Waiter, oneshot::Receiver<ProposalResult>) {
        let (answer, result) = oneshot::channel();
        (Waiter { answer: Some(answer), callbacks, is_certain: false, command: None }, result)
    }

    /// See [`ProposalCallbacks::required_term`].
    pub(crate) fn required_term(&self) -> Option<u64> {
        self.callbacks.as_ref()?.required_term()
    }

    /// See [`ProposalCallbacks::appended`].
    pub(crate) fn appended(&mut self, term: u64) {
        if let Some(callbacks) = &mut self.callbacks {
            callbacks.appended(term);
        }
    }

    /// See [`ProposalCallbacks::has_successors`].
    pub(crate) fn has_successors(&self) -> bool {
        self.callbacks.as_ref().is_some_and(|callbacks| callbacks.has_successors())
    }

    /// Returns the bytes that the proposal copies, if it is a short batch of single keys.
    pub(crate) fn copied_bytes(&self) -> Option<usize> {
        let Some(CommandKind::Batch(batch)) = &self.command.as_ref()?.kind else { return None };
        let copies = batch.ops.iter().filter_map(|op| op.copied);
        batch.bulk.is_none().then(|| copies.map(|copy| copy.len as usize).sum())
    }

    /// Acknowledges the proposal at commit if it is certain to apply.
    pub(crate) fn committed(&mut self) {
        if self.is_certain
            && let Some(answer) = self.answer.take()
        {
            if let Some(callbacks) = &mut self.callbacks {
                callbacks.certain();
            }
            // The proposer may have stopped waiting.
            let _ = answer.send(ProposalResult::Applied(0));
        }
    }

    /// Delivers the final outcome.
    pub(crate) fn settle(mut self, result: ProposalResult) {
        if let Some(callbacks) = self.callbacks.take() {
            callbacks.settled(match result {
                ProposalResult::Applied(_) => ProposalOutcome::Applied,
                ProposalResult::Rejected(_)
                | ProposalResult::Superseded
                | ProposalResult::Overloaded => ProposalOutcome::Never,
            });
        }
        if let Some(answer) = self.answer.take() {
            let _ = answer.send(result);
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if let Some(callbacks) = self.callbacks.take() {
            callbacks.settled(ProposalOutcome::Unknown);
        }
    }
}

/// A command to replicate. The core fills in the lease index.
pub struct Proposal {
    /// The range.
    pub range: RangeId,
    /// The command to replicate.
    pub command: Box<Command>,
    /// The lowest and the highest of the user keys that it is about, if it is about keys.
    pub span: Option<(Bytes, Bytes)>,
    /// Receives the outcome.
    pub waiter: Waiter,
    /// The evaluation's slot, released once the command has a log position.
    pub slot: Option<Slot>,
    /// Input queue reservation, released when the core receives the proposal.
    pub queued: Option<Reservation>,
}

impl Proposal {
    /// Creates a store-internal proposal.
    pub fn of_store(range: RangeId, command: Command, waiter: Waiter) -> Self {
        Proposal { range, command: Box::new(command), span: None, waiter, slot: None, queued: None }
    }
}
