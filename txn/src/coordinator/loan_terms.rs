//! Keeps a borrowed transaction to LOAN-1, by watching all its batches.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kv::api::SendError;

use crate::api::{
    BatchRequest, BatchResponse, Commit, Decline, ErrorKind, Receipt, RequestKind, Ticket,
};

/// What a borrowed transaction may do, and whether it has tried anything else.
#[derive(Default)]
pub struct LoanTerms {
    pub(super) id: Bytes,
    /// The number of the gateway's last write.
    pub(super) sequence: u32,
    /// The gateway holds nothing under this ID, and can go on without it.
    pub(super) is_sole_holder: bool,
    /// The gateway has written intents.
    pub(super) has_intents: bool,
    pub(super) receipt: Option<Receipt>,
    pub(super) is_ending: AtomicBool,
    pub(super) declined: OnceLock<Decline>,
    /// A place in a lock's queue, and the milliseconds spent there.
    pub(super) ticket: OnceLock<(Ticket, u32)>,
}

impl LoanTerms {
    /// Leaves the statement to the gateway, even if it handles the resulting error.
    pub fn decline(&self, reason: Decline) {
        self.declined.get_or_init(|| reason);
    }

    /// Returns the first reason to decline.
    pub fn declined(&self) -> Option<Decline> {
        self.declined.get().copied()
    }

    /// True if the statement is the whole transaction, and the gateway allows a commit.
    pub fn may_commit(&self) -> bool {
        self.receipt.is_some()
    }

    pub(super) fn may_end(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed)
    }

    pub(super) fn check_request(&self, batch: &BatchRequest) -> Result<(), SendError> {
        let mut kinds = batch.requests.iter().filter_map(|request| request.kind.as_ref());
        let is_allowed = match kinds.clone().next_back() {
            Some(RequestKind::EndTxn(end)) if end.commit => false,
            _ => kinds.all(|kind| match kind {
                RequestKind::Get(get) => get.mode.as_ref().is_none_or(|mode| !mode.replicated),
                RequestKind::Scan(scan) => scan.mode.as_ref().is_none_or(|mode| !mode.replicated),
                RequestKind::Refresh(_)
                | RequestKind::Draw(_)
                | RequestKind::ProcessScan(_)
                | RequestKind::CheckVersion(_)
                | RequestKind::ReportWait(_)
                | RequestKind::Heartbeat(_)
                | RequestKind::Resolve(_) => true,
                RequestKind::EndTxn(_) | RequestKind::QueryTxn(_) | RequestKind::CollectTxn(_) => {
                    self.may_end()
                }
                _ => false,
            }),
        };
        self.require(is_allowed)
    }

    /// The gateway could not find out about any other commit (CALL-2).
    pub(super) fn check_commit(&self, commit: &Commit) -> Result<(), SendError> {
        self.require(commit.txn.id == self.id && commit.receipt.is_some() && !commit.is_joint)
    }

    fn require(&self, is_allowed: bool) -> Result<(), SendError> {
        if !is_allowed {
            self.decline(Decline::Replication);
            return Err(SendError::Invalid("only the gateway may send this request".into()));
        }
        Ok(())
    }

    /// Only the gateway knows all that the session holds, so long waits and deadlocks are its task.
    pub(super) fn note_response(&self, response: &BatchResponse) {
        let Some(error) = &response.error else { return };
        match error.kind() {
            ErrorKind::Waiting | ErrorKind::Deadlock | ErrorKind::LockTimeout => {
                if let Some(ticket) = &error.ticket {
                    self.ticket.get_or_init(|| (ticket.clone(), error.waited_ms));
                }
                self.decline(Decline::LockWait);
            }
            ErrorKind::Aborted => self.decline(Decline::Conflict),
            _ => {}
        }
    }
}
