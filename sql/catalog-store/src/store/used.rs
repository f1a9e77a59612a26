//! A transaction's record of a descriptor that it has looked up, with its protection.

use sql_catalog::descriptor::Descriptor;
use txn::Timestamp;

use super::LockMark;
use crate::lease_state::{Lease, Period};

/// How the transaction came to know a descriptor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// It has leased, read or written the descriptor, and may access rows with it (SCHEMA-STORE-1).
    Acquired,
    /// It has only looked, and nothing keeps the descriptor from changing (`browse`).
    Browsed,
    /// It has browsed the descriptor for the current statement alone (`glance`).
    Glanced,
}

/// Whether the current statement has looked for a newer version (ACQUIRE-3).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// It has.
    Current,
    /// It has not, so it has not used the descriptor either.
    Stale,
    /// It has, but has waited since then. It may be using the descriptor (`one_version`).
    Waited,
}

#[derive(Clone)]
pub(super) struct Used {
    pub(super) table: Descriptor,
    /// The lease at level `Structure`.
    pub(super) lease: Option<Lease>,
    /// The lease at level `Writes`.
    pub(super) write_lease: Option<Lease>,
    /// When each of the two leases was taken.
    pub(super) leased_since: [LockMark; 2],
    /// The lease at level `RowLocks`, and when it was taken. It does not limit the commit.
    pub(super) lock_lease: Option<(Lease, LockMark)>,
    /// No such lease was available; see `unleased_writes`.
    pub(super) writes_unleased: bool,
    /// The version at the snapshot when the table was leased, if it existed there.
    pub(super) snapshot_version: Option<u64>,
    /// Otherwise the last read timestamp at which it was found absent.
    pub(super) absent_at: Option<Timestamp>,
    pub(super) access: Access,
    pub(super) freshness: Freshness,
    /// The transaction may have accessed rows with it, rather than only looked it up.
    pub(super) is_in_use: bool,
    /// The transaction found no cutoff on the table, and its commit depends on that.
    pub(super) is_not_cut_off: bool,
    /// A first child of the table would have to wait for this transaction (CHILDREN-3).
    pub(super) stays_childless: bool,
    /// While this lasts, the table has no newer version (`shared`).
    pub(super) period: Option<Period>,
}

impl Used {
    /// A descriptor that the transaction has read or written itself.
    pub(super) fn of(table: Descriptor) -> Used {
        Used {
            table,
            lease: None,
            write_lease: None,
            leased_since: Default::default(),
            lock_lease: None,
            writes_unleased: false,
            snapshot_version: None,
            absent_at: None,
            access: Access::Acquired,
            freshness: Freshness::Current,
            is_in_use: false,
            is_not_cut_off: false,
            stays_childless: false,
            period: None,
        }
    }

    /// A descriptor that the transaction has not acquired.
    pub(super) fn unacquired(table: Descriptor, access: Access) -> Used {
        Used { access, ..Used::of(table) }
    }

    pub(super) fn is_browsed(&self) -> bool {
        self.access != Access::Acquired
    }

    pub(super) fn is_glanced(&self) -> bool {
        self.access == Access::Glanced
    }

    pub(super) fn is_stale(&self) -> bool {
        self.freshness != Freshness::Current
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.lease.iter().chain(&self.write_lease)
    }

    pub(super) fn lacks_write_protection(&self) -> bool {
        self.lease.is_some() && self.write_lease.is_none() && !self.writes_unleased
    }
}
