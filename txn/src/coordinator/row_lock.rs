//! Lock modes for locking reads.

use crate::api::{LockMode, LockStrength, WaitPolicy};

/// The strength and wait policy of a locking read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowLock {
    /// The lock strength.
    pub strength: LockStrength,
    /// How to handle conflicting locks.
    pub policy: WaitPolicy,
}

impl RowLock {
    /// SELECT FOR UPDATE.
    pub const UPDATE: RowLock =
        RowLock { strength: LockStrength::Update, policy: WaitPolicy::Block };

    /// The mode of a read that takes no lock: none, unless it leaves out rows that others hold.
    pub(super) fn look_mode(self) -> Option<LockMode> {
        (self.policy == WaitPolicy::Skip).then(|| self.mode(0, false))
    }

    pub(super) fn mode(self, number: u32, replicated: bool) -> LockMode {
        let (strength, policy) = (self.strength as i32, self.policy as i32);
        LockMode { strength, policy, number, replicated }
    }
}
