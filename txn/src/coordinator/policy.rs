//! What a read means, beyond its keys and its lock.
//!
//! A caller states a meaning by making its reads through [`TxnHandle::with`]:
//!
//! ```text
//! txn.with((Validate::AtCommit, Writers::Wait)).get(key).await
//! ```
//!
//! - POLICY-1. A policy holds only within its [`Scope`]. The end of the scope restores the outer
//!   policy, also after an error or a dropped future.
//! - POLICY-2. A scope replaces the parts that it names and inherits the others. A query that runs
//!   inside it, such as a constraint check, therefore has the meaning that its caller gave it.

use std::mem::swap;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use kv::clock::Timestamp;

use super::TxnHandle;
use super::buffer::WriteView;
use crate::api::ReadSeries;

/// The timestamp of plain reads at READ COMMITTED (`snapshot`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum At {
    /// The transaction's. A nested statement may enter a snapshot of its own.
    #[default]
    Transaction,
    /// The snapshot of the innermost running statement.
    Snapshot,
    /// The transaction's, also in nested statements.
    Latest,
}

/// Whether the commit checks that plain reads still hold (ISOLATION-1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Validate {
    /// Only at SERIALIZABLE.
    #[default]
    ByLevel,
    /// At every isolation level.
    AtCommit,
}

/// What a plain read does when it meets the intent of an open transaction (`passing`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Writers {
    /// It passes, unless it has [`Validate::AtCommit`]. The writer's commit would invalidate such a
    /// read.
    #[default]
    PassUnlessValidated,
    /// It waits. A constraint check can then report a violation instead of a conflict.
    Wait,
    /// At READ COMMITTED, even a validated read passes, because a scan must not wait for rows that
    /// it does not lock. If a passed writer commits first, the transaction must be retried.
    Pass,
}

/// Reads that pass writers still wait for the intents that were written up to this time.
#[derive(Clone, Copy, Debug, Default)]
pub struct AwaitWritesUntil(pub Timestamp);

/// The transaction's own writes that plain reads see. Reads of [`TxnHandle::lock_newest`] see all.
#[derive(Clone, Copy, Debug, Default)]
pub struct OwnWrites {
    /// The sequence number of the last visible write, unless all are visible.
    pub(super) until: Option<u32>,
}

impl OwnWrites {
    /// Also those that follow.
    pub const ALL: OwnWrites = OwnWrites { until: None };
    /// None of them.
    pub const NONE: OwnWrites = OwnWrites { until: Some(0) };
}

impl From<&WriteView> for OwnWrites {
    fn from(view: &WriteView) -> Self {
        OwnWrites { until: Some(view.sequence()) }
    }
}

/// What a deadlock does to the operation that waits in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDeadlock {
    /// The victim's transaction fails.
    #[default]
    FailTransaction,
    /// Only the victim's wait ends, as after a lock timeout. The caller must then roll back, at
    /// least to a savepoint, or do without the lock.
    EndWait,
    /// Like `EndWait`, and a plain read is always the victim.
    Yield,
}

/// The longest wait for one lock. `None` waits indefinitely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockTimeout(pub Option<Duration>);

/// When new locks are written to their ranges, so that they survive a lease change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replicate {
    /// As the statement's options and the isolation level require (ISOLATION-2).
    #[default]
    ByOptions,
    /// Before the locking read returns, which costs a round of consensus.
    Always,
}

/// Local reads share their admission (FAST-READ-4). That keeps an engine snapshot, so the scope must
/// end before any wait.
pub struct SharedAdmission(Option<Box<ReadSeries>>);

impl Default for SharedAdmission {
    fn default() -> Self {
        SharedAdmission(Some(Box::default()))
    }
}

/// The meaning of the next read.
pub(super) struct ReadPolicy {
    pub(super) at: At,
    pub(super) validate: Validate,
    pub(super) writers: Writers,
    pub(super) awaits_until: AwaitWritesUntil,
    pub(super) own_writes: OwnWrites,
    pub(super) on_deadlock: OnDeadlock,
    pub(super) lock_timeout: LockTimeout,
    pub(super) replicate: Replicate,
}

impl ReadPolicy {
    pub(super) fn new(lock_timeout: LockTimeout) -> Self {
        ReadPolicy {
            at: At::default(),
            validate: Validate::default(),
            writers: Writers::default(),
            awaits_until: AwaitWritesUntil::default(),
            own_writes: OwnWrites::ALL,
            on_deadlock: OnDeadlock::default(),
            lock_timeout,
            replicate: Replicate::default(),
        }
    }

    #[inline]
    pub(super) fn validates(&self) -> bool {
        self.validate == Validate::AtCommit
    }

    pub(super) fn yields(&self) -> bool {
        self.on_deadlock == OnDeadlock::Yield
    }
}

/// One part of a policy, a tuple of parts, or an optional part. `None` inherits.
///
/// The crate does not export this trait, so only a [`Scope`] can change a policy (POLICY-1).
pub trait Part {
    /// Changes places with the transaction's present value.
    fn exchange(&mut self, txn: &mut TxnHandle);

    /// Like [`Part::exchange`] at the start of a scope, where the outer value may prevail.
    #[inline]
    fn enter(&mut self, txn: &mut TxnHandle) {
        self.exchange(txn);
    }
}

macro_rules! plain_parts {
    ($($part:ty => $field:ident),*) => {$(
        impl Part for $part {
            #[inline]
            fn exchange(&mut self, txn: &mut TxnHandle) {
                swap(self, &mut txn.policy.$field);
            }
        }
    )*};
}

plain_parts! {
    Validate => validate,
    Writers => writers,
    AwaitWritesUntil => awaits_until,
    OwnWrites => own_writes,
    OnDeadlock => on_deadlock,
    LockTimeout => lock_timeout,
    Replicate => replicate
}

impl Part for SharedAdmission {
    #[inline]
    fn exchange(&mut self, txn: &mut TxnHandle) {
        swap(&mut self.0, &mut txn.series);
    }
}

impl<P: Part> Part for Option<P> {
    #[inline]
    fn exchange(&mut self, txn: &mut TxnHandle) {
        self.iter_mut().for_each(|part| part.exchange(txn));
    }

    #[inline]
    fn enter(&mut self, txn: &mut TxnHandle) {
        self.iter_mut().for_each(|part| part.enter(txn));
    }
}

macro_rules! tuple_part {
    ($($part:ident $at:tt),*) => {
        impl<$($part: Part),*> Part for ($($part),*) {
            #[inline]
            fn exchange(&mut self, txn: &mut TxnHandle) {
                $(self.$at.exchange(txn);)*
            }

            #[inline]
            fn enter(&mut self, txn: &mut TxnHandle) {
                $(self.$at.enter(txn);)*
            }
        }
    };
}

tuple_part!(A 0, B 1);
tuple_part!(A 0, B 1, C 2);

/// A transaction, or a context that holds one, whose reads have another policy.
#[must_use = "the policy holds only for reads through this value"]
pub struct Scope<'h, H: AsMut<TxnHandle> + ?Sized, P: Part> {
    holder: &'h mut H,
    /// The values that the scope has replaced.
    outer: P,
}

impl<H: AsMut<TxnHandle> + ?Sized, P: Part> Deref for Scope<'_, H, P> {
    type Target = H;

    fn deref(&self) -> &H {
        self.holder
    }
}

impl<H: AsMut<TxnHandle> + ?Sized, P: Part> DerefMut for Scope<'_, H, P> {
    fn deref_mut(&mut self) -> &mut H {
        self.holder
    }
}

impl<H: AsMut<TxnHandle> + ?Sized, P: Part> Drop for Scope<'_, H, P> {
    fn drop(&mut self) {
        self.outer.exchange(H::as_mut(self.holder));
    }
}

/// [`TxnHandle::with`] for a context that holds a transaction.
pub trait WithPolicy: AsMut<TxnHandle> {
    /// Returns this context with other parts of the policy.
    fn with_policy<P: Part>(&mut self, mut policy: P) -> Scope<'_, Self, P> {
        policy.enter(Self::as_mut(self));
        Scope { holder: self, outer: policy }
    }
}

impl<H: AsMut<TxnHandle> + ?Sized> WithPolicy for H {}

impl AsMut<TxnHandle> for TxnHandle {
    #[inline]
    fn as_mut(&mut self) -> &mut TxnHandle {
        self
    }
}

impl TxnHandle {
    /// Returns this handle with other parts of the policy (POLICY-2).
    pub fn with<P: Part>(&mut self, policy: P) -> Scope<'_, TxnHandle, P> {
        self.with_policy(policy)
    }
}
