//! The modes of row locks, and their stored form.

use super::TxnMeta;

/// PostgreSQL's row lock strengths, strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum LockStrength {
    /// FOR UPDATE: conflicts with every lock.
    Update = 0,
    /// FOR NO KEY UPDATE: conflicts with all but `KeyShare`. Writes need this strength.
    NoKeyUpdate = 1,
    /// FOR SHARE: conflicts with `NoKeyUpdate` and `Update`.
    Share = 2,
    /// FOR KEY SHARE: conflicts with `Update`.
    KeyShare = 3,
}

impl LockStrength {
    /// Returns whether two strengths conflict. The sum of the discriminants reproduces PostgreSQL's
    /// conflict table.
    pub fn conflicts(self, other: LockStrength) -> bool {
        self as i32 + other as i32 <= LockStrength::KeyShare as i32
    }
}

/// How a locking read handles a lock that is not immediately available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum WaitPolicy {
    /// Waits.
    Block = 0,
    /// Answers with `Locked` (NOWAIT).
    Error = 1,
    /// Leaves the row out (SKIP LOCKED).
    Skip = 2,
}

/// Whether a `Get` needs its lock. If not, it neither takes the lock nor waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum LockCondition {
    /// It does.
    Always = 0,
    /// Only if the key has a row. An open transaction's insert does not count.
    IfPresent = 1,
    /// Only if the key has no row. It waits for a transaction that may be writing the row.
    IfAbsent = 2,
}

impl LockCondition {
    /// Returns whether a read with this result needs its lock.
    pub fn holds(self, has_row: bool) -> bool {
        match self {
            LockCondition::Always => true,
            LockCondition::IfPresent => has_row,
            LockCondition::IfAbsent => !has_row,
        }
    }
}

/// How a locking read locks.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LockMode {
    /// The lock strength.
    #[prost(enumeration = "LockStrength", tag = "1")]
    pub strength: i32,
    /// How to handle conflicting locks.
    #[prost(enumeration = "WaitPolicy", tag = "2")]
    pub policy: i32,
    /// Number of the transaction's savepoint under which the lock is taken; see `Resolve`.
    #[prost(uint32, tag = "3")]
    pub number: u32,
    /// The lock is replicated, and outlives its lease holder.
    #[prost(bool, tag = "4")]
    pub replicated: bool,
    /// The lock is asynchronous (`coordinator::async_locks`).
    #[prost(bool, tag = "810")]
    pub is_async: bool,
    /// A leaseholder may ignore this, so the gateway must release the key in any case.
    #[prost(enumeration = "LockCondition", tag = "1300")]
    pub condition: i32,
    /// The transaction will ask for the lock again before it writes the row.
    #[prost(bool, tag = "1301")]
    pub is_query: bool,
    /// A `Get` without a lock reads nothing, and makes the key's lock that of a query.
    #[prost(bool, tag = "1302")]
    pub withdraws_announcement: bool,
}

/// An asynchronous lock that a write relies on.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct HeldLock {
    /// The timestamp of the locking read. The write fails if its key has a later version.
    #[prost(fixed64, tag = "810")]
    pub since: u64,
    /// The lock strength.
    #[prost(enumeration = "LockStrength", tag = "811")]
    pub strength: i32,
    /// As [`super::Refresh::fenced_at`].
    #[prost(fixed64, tag = "812")]
    pub fenced_at: u64,
}

/// A transaction's locks on one key. Replicated locks are stored under the key, after a version
/// byte.
#[derive(Clone, PartialEq, prost::Message)]
pub struct KeyLocks {
    /// The lock holder.
    #[prost(message, required, tag = "1")]
    pub txn: TxnMeta,
    /// When the transaction was certainly alive.
    #[prost(fixed64, tag = "2")]
    pub last_active: u64,
    /// The locks.
    #[prost(message, repeated, tag = "3")]
    pub locks: Vec<NumberedLock>,
    /// If set, every change of the key after this timestamp was made under them.
    #[prost(fixed64, optional, tag = "810")]
    pub held_since: Option<u64>,
}

/// A lock with its savepoint number.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct NumberedLock {
    /// See [`LockMode`].
    #[prost(uint32, tag = "1")]
    pub number: u32,
    /// The lock strength.
    #[prost(enumeration = "LockStrength", tag = "2")]
    pub strength: i32,
}
