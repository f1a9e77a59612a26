//! Acquires the tables of a cached plan at once, if nothing has changed.
//!
//! This is the outcome of `acquire` for a table whose lease the node shares at every level. A later
//! statement of the transaction compares only the node's count of withdrawals (SCHEMA-LEASE-12).
//! Every other case is left to `acquire`, which may follow at any point.

use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, TableId};
use txn::Timestamp;
use txn::db::TxnHandle;

use super::{Freshness, LockMark, TxnCatalog, Used};
use crate::lease_state::Lease;
use crate::level::{Level, generation};

/// A table as a plan uses it.
#[derive(Clone, Copy)]
pub struct TableUse {
    /// The table.
    pub id: TableId,
    /// The version that the plan was made for.
    pub version: u64,
    /// `Structure` for reads, `RowLocks` or `Writes`.
    pub level: Level,
}

/// True if a table has neither parents nor children, and has never had a child. No other
/// descriptor then decides which rows it has (CHILDREN-3).
pub(super) fn stands_alone(table: &Descriptor) -> bool {
    generation(table) == 0
        && table.relation().is_none_or(|it| !it.has_family() && it.family.parents.is_empty())
}

impl Used {
    pub(super) fn is_leased_at(&self, level: Level) -> bool {
        let is_wide_enough = match level {
            Level::Structure => true,
            Level::RowLocks => self.lock_lease.is_some() || self.write_lease.is_some(),
            Level::Writes | Level::Privileges => self.write_lease.is_some(),
        };
        is_wide_enough && self.lease.is_some() && !self.is_browsed()
    }

    fn add_wider_lease(&mut self, lease: Lease, since: LockMark) {
        if lease.level == Level::RowLocks {
            self.lock_lease = Some((lease, since));
        } else {
            self.write_lease = Some(lease);
            self.leased_since[1] = since;
        }
    }
}

impl TxnCatalog {
    /// Returns a time at or after the start of the running statement, at which the session has read
    /// the clock. A change that was acknowledged before that start has ended its leases by then.
    pub(super) fn statement_time(&self) -> Timestamp {
        self.leases.env().clock.latest()
    }

    /// True if the transaction sees the committed catalog, and has no part in changing it.
    pub(super) fn is_plain(&self) -> bool {
        !(self.overlay.is_past || self.statement.changes_schema)
            && self.overlay.changing.is_empty()
            && self.locked.is_empty()
            && self.overlay.dropped.is_empty()
    }

    /// Returns true after acquiring all tables with their current privileges, if they have the
    /// given versions and nothing needs a wait.
    pub fn acquire_shared(&mut self, txn: &mut TxnHandle, tables: &[TableUse]) -> bool {
        if tables.is_empty() || !self.is_plain() {
            return tables.is_empty();
        }
        let now = self.statement_time();
        tables.iter().all(|table| self.acquire_one(txn, *table, now).is_some())
    }

    fn acquire_one(&mut self, txn: &mut TxnHandle, table: TableUse, now: Timestamp) -> Option<()> {
        let (TableUse { id, version, level }, place) = (table, self.place(table.id));
        let is_wanted = |found: &Descriptor| found.version == version && stands_alone(found);
        if self.overlay.used.get(&id).is_some_and(|used| !used.is_leased_at(level)) {
            self.widen(txn, table, now)?;
        }
        if let Some(used) = self.overlay.used.get_mut(&id) {
            if !is_wanted(&used.table) {
                return None;
            }
            let withdrawals = self.leases.withdrawals();
            if used.is_stale() && !used.period.is_some_and(|it| it.lasts(withdrawals, now)) {
                let (committed, period) = self.leases.shared(place, now)?;
                if !is_wanted(&committed) {
                    return None;
                }
                used.period = Some(period);
                used.stays_childless = true;
            }
            used.freshness = Freshness::Current;
            return Some(());
        }
        let (lease, wider, period) = self.leases.use_shared(place, level, now)?;
        if !is_wanted(&lease.table) || lease.start > txn.read_ts() {
            return None;
        }
        self.note_held(txn, wider.as_ref().unwrap_or(&lease));
        lease.table.types.hold();
        let mut used = Used::of(lease.table.clone());
        used.lease = Some(lease);
        used.leased_since = [self.mark, LockMark::default()];
        used.snapshot_version = Some(version);
        used.period = Some(period);
        used.stays_childless = true;
        if let Some(wider) = wider {
            used.add_wider_lease(wider, self.mark);
        }
        self.overlay.used.insert(id, used);
        Some(())
    }

    /// Adds a lease for row locks or for writes to a table that the transaction has leased for less,
    /// if its snapshot and the node both still have the wanted version.
    fn widen(&mut self, txn: &mut TxnHandle, table: TableUse, now: Timestamp) -> Option<()> {
        let TableUse { id, version, level } = table;
        let used = self.overlay.used.get(&id)?;
        let is_leased = used.is_leased_at(Level::Structure) && !used.writes_unleased;
        if !is_leased || used.table.version != version || used.snapshot_version != Some(version) {
            return None;
        }
        let (_, wider, _) = self.leases.use_shared(self.place(id), level, now)?;
        let wider = wider.filter(|it| it.table.version == version && it.start <= txn.read_ts())?;
        self.note_held(txn, &wider);
        self.overlay.used.get_mut(&id)?.add_wider_lease(wider, self.mark);
        Some(())
    }

    /// Returns the version of the roles as the running statement sees them, if that needs no read.
    pub fn shared_roles_version(&mut self) -> Option<u64> {
        if let Some(used) =
            self.overlay.used.get(&ROLES).filter(|it| !it.is_stale() && !it.is_browsed())
        {
            return Some(used.table.version);
        }
        if !self.is_plain() || self.role_changes.edit.is_some() {
            return None;
        }
        let (roles, _) = self.leases.shared(self.place(ROLES), self.statement_time())?;
        let version = roles.version;
        self.enter(Used::of(roles));
        Some(version)
    }
}
