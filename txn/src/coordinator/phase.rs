//! The states of a transaction and of its running operation.
//!
//! ```text
//!  Open ── commit ─▶ Preparing ── request sent ─▶ InDoubt ─▶ Ended
//!    │                 │   ▲                         │
//!    └──▶ Failed ◀─────┘   └─── it had no effect ────┘       (a rollback ends any phase)
//! ```

use super::error::TxnError;

/// A transaction's lifecycle state.
#[derive(Debug)]
pub(super) enum Phase {
    Open,
    /// The commit has begun. An operation that finds this phase follows a dropped commit.
    Preparing,
    /// A commit is on its way, and its outcome is not known.
    InDoubt,
    /// Failed, with cleanup started. Nothing was or will be committed.
    Failed(TxnError),
    /// Committed or rolled back.
    Ended,
}

impl Phase {
    pub(super) fn enter(&mut self, next: Phase) {
        let is_allowed = match next {
            Phase::Open => false,
            Phase::Preparing => matches!(self, Phase::Open | Phase::InDoubt),
            Phase::InDoubt => matches!(self, Phase::Preparing),
            Phase::Failed(_) => !matches!(self, Phase::InDoubt | Phase::Ended),
            Phase::Ended => true,
        };
        debug_assert!(is_allowed, "a transaction cannot go from {self:?} to {next:?}");
        *self = next;
    }

    #[inline]
    pub(super) fn is_open(&self) -> bool {
        matches!(self, Phase::Open)
    }
}

/// The running operation. `TxnHandle::settle` resets it, so that no state outlasts a dropped future.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Operation {
    #[default]
    Ordinary,
    /// A read that is not recorded (TENTATIVE-1).
    Tentative,
    /// A read that may return a provisional version (TXN-PROVISIONAL-1).
    Blind,
    /// It has met an error that fails only the current statement.
    FailedStatement,
}
