//! Commands on their way: who asked, and what became of it.

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::ids::RangeId;
use crate::range::command::Command;
use crate::range::rejection::Rejection;
use crate::range::tracker::Slot;
use crate::seam::{Consequences, Settled};
use crate::store::credit::Taken;

/// What became of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProposalResult {
    /// Applied. For an allocation, the first id.
    Applied(u64),
    /// The checks at apply time failed.
    Rejected(Rejection),
    /// It was not appended, or will never be committed.
    Superseded,
    /// It was not appended, because too much is under way.
    Overloaded,
}

/// Who waits for a proposal, and what hangs on it. Dropped without a word: nobody knows what became of it.
pub(crate) struct Waiter {
    answer: Option<oneshot::Sender<ProposalResult>>,
    consequences: Option<Box<dyn Consequences>>,
    /// Nothing that comes before it in the log can make it fail: committed, it is as good as applied.
    pub(crate) is_certain: bool,
}

impl Waiter {
    /// For a proposal on which these hang, if any do.
    pub(crate) fn new(
        consequences: Option<Box<dyn Consequences>>,
    ) -> (Waiter, oneshot::Receiver<ProposalResult>) {
        let (answer, result) = oneshot::channel();
        (Waiter { answer: Some(answer), consequences, is_certain: false }, result)
    }

    /// The proposal is committed. If that makes it certain, whoever waits hears of it now and not when it is applied.
    pub(crate) fn committed(&mut self) {
        if self.is_certain
            && let Some(answer) = self.answer.take()
        {
            if let Some(consequences) = &mut self.consequences {
                consequences.certain();
            }
            // Nobody waiting any more is no reason to stop.
            let _ = answer.send(ProposalResult::Applied(0));
        }
    }

    /// True iff somebody was told that the proposal has taken effect.
    pub(crate) fn was_told(&self) -> bool {
        self.answer.is_none()
    }

    /// The proposal has come to its end.
    pub(crate) fn settle(mut self, result: ProposalResult) {
        if let Some(consequences) = self.consequences.take() {
            consequences.settled(match result {
                ProposalResult::Applied(_) => Settled::Applied,
                ProposalResult::Rejected(_)
                | ProposalResult::Superseded
                | ProposalResult::Overloaded => Settled::Never,
            });
        }
        if let Some(answer) = self.answer.take() {
            let _ = answer.send(result);
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if let Some(consequences) = self.consequences.take() {
            consequences.settled(Settled::Unknown);
        }
    }
}

/// A command to replicate. The core fills in the lease index.
pub(crate) struct Proposal {
    pub(crate) range: RangeId,
    pub(crate) command: Command,
    /// The lowest and the highest of the user keys that it is about, if it is about keys.
    pub(crate) span: Option<(Bytes, Bytes)>,
    pub(crate) waiter: Waiter,
    /// The evaluation that it comes from: over when the command has its place in the log.
    pub(crate) slot: Option<Slot>,
    /// Its bytes in the queue to the core, if it comes from there: given back when the core has taken it.
    pub(crate) queued: Option<Taken>,
}

impl Proposal {
    /// One that the store makes for itself.
    pub(crate) fn of_store(range: RangeId, command: Command, waiter: Waiter) -> Self {
        Proposal { range, command, span: None, waiter, slot: None, queued: None }
    }
}
