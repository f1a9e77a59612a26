//! SQL row lock modes. The executor maps them to transaction locks.

/// Row lock strengths, strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockStrength {
    /// FOR UPDATE.
    Update,
    /// FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// FOR SHARE.
    Share,
    /// FOR KEY SHARE.
    KeyShare,
}

/// The response to a conflicting lock, strictest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitPolicy {
    /// Fail (NOWAIT).
    Error,
    /// Leave the row out (SKIP LOCKED).
    Skip,
    /// Wait.
    Block,
}

/// How a read locks its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowLock {
    /// The lock strength.
    pub strength: LockStrength,
    /// The response to a conflicting lock.
    pub policy: WaitPolicy,
}

impl RowLock {
    /// SELECT FOR UPDATE.
    pub const UPDATE: RowLock =
        RowLock { strength: LockStrength::Update, policy: WaitPolicy::Block };
    /// The lock of an update. The executor strengthens it if the value of a key changes.
    pub const NO_KEY_UPDATE: RowLock =
        RowLock { strength: LockStrength::NoKeyUpdate, policy: WaitPolicy::Block };
}
