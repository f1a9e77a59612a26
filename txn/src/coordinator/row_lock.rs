//! Lock modes for locking reads.

use crate::api::{LockCondition, LockMode, LockStrength, WaitPolicy};

/// The strength and wait policy of a locking read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowLock {
    /// The lock strength.
    pub strength: LockStrength,
    /// How to handle conflicting locks.
    pub policy: WaitPolicy,
    /// When the read of a key needs the lock. A scan locks the rows that it finds.
    pub condition: LockCondition,
    /// The caller does not write the row without a further locking read. Its lock then holds up no
    /// [`LockCondition::IfAbsent`].
    pub is_query: bool,
}

/// When a lock is written to its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replication {
    /// The commit refreshes the row instead.
    Never,
    /// In the background, if the transaction lasts (`async_locks`).
    Async,
    /// Before the locking read returns.
    Sync,
}

impl RowLock {
    /// SELECT FOR UPDATE.
    pub const UPDATE: RowLock = RowLock {
        strength: LockStrength::Update,
        policy: WaitPolicy::Block,
        condition: LockCondition::Always,
        is_query: false,
    };

    /// The mode of a read that takes no lock: none, unless it leaves out rows that others hold.
    pub(super) fn look_mode(self) -> Option<LockMode> {
        (self.policy == WaitPolicy::Skip).then(|| self.mode(0, Replication::Never))
    }

    pub(super) fn mode(self, number: u32, replication: Replication) -> LockMode {
        let strength = self.strength as i32;
        let policy = self.policy as i32;
        let replicated = replication == Replication::Sync;
        let is_async = replication == Replication::Async;
        let condition = self.condition as i32;
        let is_query = self.is_query;
        LockMode {
            strength,
            policy,
            number,
            replicated,
            is_async,
            condition,
            is_query,
            withdraws_announcement: false,
        }
    }
}
