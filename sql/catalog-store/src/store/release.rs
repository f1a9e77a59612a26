//! Gives up leases and schema locks before their transaction ends.
//!
//! Resolving a name takes a lease, before any privilege can be checked. A statement that then fails
//! must not keep schema changes waiting, although a savepoint keeps its transaction open.
//!
//! - RELEASE-1. Only what was first acquired after a mark is given up, together with all work since
//!   then. No remaining write depends on it.

use sql_catalog::descriptor::TableId;
use sql_records::keys;
use txn::db::{Condition, Isolation, TxnHandle};

use super::{SchemaLocks, TxnCatalog};
use crate::level::Level;

/// A point in a transaction. The default is its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockMark(u64);

impl TxnCatalog {
    /// Separates the leases and schema locks that the transaction has from later ones.
    pub fn mark_locks(&mut self) -> LockMark {
        self.mark = LockMark(self.mark.0 + 1);
        self.mark
    }

    /// Exempts the present leases from release, because work that outlives a savepoint uses them.
    pub fn keep_leases(&mut self) {
        for used in self.overlay.used.values_mut() {
            used.leased_since = Default::default();
            used.lock_lease.iter_mut().for_each(|(_, since)| *since = LockMark::default());
        }
    }

    /// Gives up the leases that were taken since `mark` (RELEASE-1).
    pub fn release_leases(&mut self, txn: &mut TxnHandle, mark: LockMark) {
        let taken = self.overlay.used.iter().filter(|(_, used)| used.lease.is_some());
        let later = taken.filter(|(_, used)| {
            let locked_since = used.lock_lease.iter().map(|(_, since)| since);
            used.leased_since.iter().chain(locked_since).any(|at| *at >= mark)
        });
        let later: Vec<TableId> = later.map(|(id, _)| *id).collect();
        for id in later {
            self.leases.relied_on_at(txn.read_ts());
            let Some(used) = self.overlay.used.get_mut(&id) else { continue };
            if used.leased_since[0] < mark {
                if used.leased_since[1] >= mark {
                    (used.write_lease, used.leased_since[1]) = (None, LockMark::default());
                }
                used.lock_lease.take_if(|(_, since)| *since >= mark);
                let locking = used.lock_lease.as_ref().map(|(lease, _)| lease);
                let widest = used.write_lease.as_ref().or(locking);
                let level = widest.map_or(Level::Structure, |lease| lease.level);
                self.holder.holdings().leases.insert(id.0, level.into());
                continue;
            }
            if txn.isolation() == Isolation::Serializable && txn.reads().has_read {
                // The client may have seen rows. A change that replaces the table's indexes would
                // not show in the spans that were read.
                txn.require(Condition::Unchanged(&keys::descriptor(self.database, id)));
            }
            self.holder.holdings().leases.remove(&id.0);
            self.overlay.forget(id);
        }
    }

    /// Gives up the schema locks of the tables that were first used since `mark` (RELEASE-1).
    ///
    /// The commit still depends on any rows that were read under those locks. This is therefore
    /// meant for denied statements, which have rarely read any.
    pub fn release_schema_locks(&mut self, schema_locks: &mut SchemaLocks, mark: LockMark) {
        let later = self.entered.extract_if(.., |_, entered| entered.since >= mark);
        for id in later.map(|(id, _)| id).collect::<Vec<_>>() {
            self.overlay.changing.remove(&id);
            self.cut_off.remove(&id);
            self.searches.forget_change(id);
            self.overlay.forget(id);
            if let Some(schema_lock) = schema_locks.0.remove(&id) {
                schema_lock.abandon();
            }
        }
        self.set_schema_locks(schema_locks);
    }
}
