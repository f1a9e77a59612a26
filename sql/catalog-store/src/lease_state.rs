//! A node's schema leases and the transactions that use them. See `lease` for the invariants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use sql_catalog::descriptor::database::{ClusterId, DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, Header};
use sql_records::claim::Record;
use txn::Timestamp;
use txn::db::CommitDeadline;

use crate::lease_use::Use;
use crate::level::Level;

/// With this many cached leases, the expired ones are removed before another is added.
pub(crate) const MAX_KEPT: usize = 1_000;

/// The stored form of a node's lease on a table: a raw timestamp per level, zero once released.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct LeaseRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) end: u64,
    /// If absent, `end` applies to this level too.
    #[prost(fixed64, optional, tag = "130")]
    pub(crate) writes_end: Option<u64>,
    #[prost(fixed64, optional, tag = "131")]
    pub(crate) privileges_end: Option<u64>,
    /// The holder's node, or zero if it receives no notices.
    #[prost(uint64, tag = "690")]
    pub(crate) node: u64,
    /// Absent if it equals `end`.
    #[prost(fixed64, optional, tag = "800")]
    pub(crate) row_locks_end: Option<u64>,
}

impl Record for LeaseRecord {
    fn expiry(&self) -> Timestamp {
        self.blocks_until(Level::Structure)
    }
}

impl LeaseRecord {
    pub(crate) fn end_at(&self, level: Level) -> Timestamp {
        Timestamp::from_raw(match level {
            Level::Structure => self.end,
            Level::RowLocks => self.row_locks_end.unwrap_or(self.end),
            Level::Writes => self.writes_end.unwrap_or(self.end),
            Level::Privileges => self.privileges_end.unwrap_or(self.end),
        })
    }

    /// Until when the lease blocks a change at this level.
    pub(crate) fn blocks_until(&self, change: Level) -> Timestamp {
        change.affected().map(|level| self.end_at(level)).max().unwrap_or_default()
    }

    /// The record with `change` applied to the end of each level.
    pub(crate) fn with_ends(self, change: impl Fn(Level, Timestamp) -> Timestamp) -> LeaseRecord {
        let [end, row_locks, writes, privileges] =
            Level::ALL.map(|level| change(level, self.end_at(level)).raw());
        let writes_end = Some(writes);
        let privileges_end = Some(privileges);
        let row_locks_end = (row_locks != end).then_some(row_locks);
        LeaseRecord { end, row_locks_end, writes_end, privileges_end, ..self }
    }
}

/// A transaction's use of a lease. The node keeps the lease while a clone of this exists.
#[derive(Clone)]
pub struct Lease {
    pub(crate) table: Descriptor,
    pub(crate) level: Level,
    pub(crate) start: Timestamp,
    /// The end of the lease when the use began.
    pub end: Timestamp,
    /// Follows the renewals of the lease.
    pub deadline: CommitDeadline,
    usage: Use,
}

impl Lease {
    /// The descriptor, which is current while the lease lasts.
    pub fn descriptor(&self) -> &Descriptor {
        &self.table
    }

    /// Takes the use away from all clones, so that dropping the result ends it.
    pub(crate) fn into_sole(self) -> Lease {
        Lease { usage: self.usage.into_sole(), ..self }
    }

    /// True if a clone has taken the use away.
    pub(crate) fn is_surrendered(&self) -> bool {
        self.usage.is_surrendered()
    }
}

/// A lease that has been written to the catalog.
#[derive(Clone)]
pub struct Taken {
    pub(crate) table: Descriptor,
    pub(crate) level: Level,
    pub(crate) start: Timestamp,
    /// The end that was written.
    pub end: Timestamp,
    /// The widest level at which further transactions may begin to use it.
    pub(crate) shared: Option<Level>,
}

/// A period in which a node shares some leases at every level, and need not renew them
/// (SCHEMA-LEASE-12).
#[derive(Clone, Copy)]
pub(crate) struct Period {
    /// The value of [`Held::withdrawals`].
    pub(crate) withdrawals: u64,
    pub(crate) start: Timestamp,
    pub(crate) until: Timestamp,
}

impl Period {
    /// True if the leases are still shared at `now`.
    pub(crate) fn lasts(self, withdrawals: u64, now: Timestamp) -> bool {
        self.withdrawals == withdrawals && now < self.until
    }

    /// Returns the period in which both hold, unless a withdrawal lies between them.
    pub(crate) fn and(self, other: Period) -> Option<Period> {
        let start = self.start.max(other.start);
        let until = self.until.min(other.until);
        (self.withdrawals == other.withdrawals).then_some(Period { start, until, ..self })
    }
}

/// The use of all leases that the node has had on one epoch of a table.
#[derive(Default)]
pub(crate) struct Uses {
    database: DatabaseId,
    /// The commit deadline, with one reference here and one in each [`Lease`].
    users: Arc<CommitDeadline>,
    /// The latest end.
    pub(crate) end: Timestamp,
    /// Until when a commit with an unknown outcome may still arrive.
    pub(crate) in_doubt: Timestamp,
}

impl Uses {
    /// Whether a commit that relies on one of the leases can still happen.
    fn may_commit(&self, now: Timestamp) -> bool {
        now < self.in_doubt || (now < self.end && self.are_in_use())
    }

    fn are_in_use(&self) -> bool {
        Arc::strong_count(&self.users) > 1
    }

    /// Whether the entry must be kept. A transaction that outlived its lease may still extend it.
    fn matter(&self, now: Timestamp) -> bool {
        now < self.end.max(self.in_doubt) || self.are_in_use()
    }
}

/// The key of [`Uses`]: table, level and epoch.
pub(crate) fn epoch_of(table: &Descriptor, level: Level) -> (ClusterId, Level, u64) {
    (table.place().cluster_id(), level, level.epoch(table.version))
}

/// The leases of a node.
#[derive(Default)]
pub(crate) struct Held {
    /// The leases that transactions may begin to use.
    pub(crate) cached: BTreeMap<ClusterId, Taken>,
    pub(crate) names: BTreeMap<(DatabaseId, String, String), ClusterId>,
    pub(crate) uses: BTreeMap<(ClusterId, Level, u64), Uses>,
    /// Counts the changes other than expiry after which [`Held::shared`] may deny a lease
    /// (SCHEMA-LEASE-12). Readers need no lock.
    pub(crate) withdrawals: Arc<AtomicU64>,
}

impl Held {
    fn note_withdrawal(&self) {
        self.withdrawals.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns a table's lease if transactions may begin to use it at every level.
    pub(crate) fn shared(&self, table: QualifiedTableId) -> Option<&Taken> {
        self.cached.get(&table.cluster_id()).filter(|cached| {
            cached.shared == Some(Level::Privileges)
                && (cached.table.database == table.database || table.id == ROLES)
                && self.uses.contains_key(&epoch_of(&cached.table, Level::Privileges))
        })
    }

    /// Records a lease, and caches it if it may be shared.
    pub(crate) fn install(&mut self, mut taken: Taken) {
        if self.cached.len() >= MAX_KEPT {
            // Its start is about now.
            self.forget(taken.start);
        }
        for level in Level::ALL.into_iter().filter(|level| *level <= taken.level) {
            let uses = self.uses.entry(epoch_of(&taken.table, level)).or_default();
            uses.database = taken.table.database;
            uses.end = uses.end.max(taken.end);
            uses.users.extend(uses.end);
        }
        let id = taken.table.place().cluster_id();
        match self.cached.get(&id) {
            _ if taken.shared.is_none() => return,
            Some(old) if old.table.version > taken.table.version => return,
            Some(old) if old.table.version == taken.table.version => {
                taken.table = old.table.clone();
                taken.start = old.start;
                if taken.shared <= old.shared {
                    taken.end = taken.end.max(old.end);
                }
            }
            _ => {}
        }
        let Header { database, schema, name, .. } = &*taken.table;
        self.names.insert((*database, schema.clone(), name.clone()), id);
        let new = (taken.table.version, taken.shared);
        if self.cached.insert(id, taken).is_some_and(|old| (old.table.version, old.shared) != new) {
            self.note_withdrawal();
        }
    }

    /// Begins to use an installed lease at a level.
    pub(crate) fn begin_use(&self, taken: &Taken, level: Level) -> Option<Lease> {
        let Taken { table, start, end, .. } = taken.clone();
        let users = &self.uses.get(&epoch_of(&table, level))?.users;
        let usage = Use::new(users.clone());
        Some(Lease { table, level, start, end, deadline: CommitDeadline::clone(users), usage })
    }

    /// Removes the leases that have ended.
    pub(crate) fn forget(&mut self, now: Timestamp) {
        self.cached.retain(|_, lease| now < lease.end);
        self.names.retain(|_, named| self.cached.contains_key(named));
        self.uses.retain(|_, uses| uses.matter(now));
    }

    /// The latest end of the table's leases at a level, if no commit can rely on one any more.
    pub(crate) fn unused(&self, id: ClusterId, level: Level, now: Timestamp) -> Option<Timestamp> {
        let all = || self.uses.range((id, level, 0)..=(id, level, u64::MAX)).map(|(_, uses)| uses);
        let is_used = all().any(|uses| uses.may_commit(now));
        all().map(|uses| uses.end).max().filter(|_| !is_used)
    }

    /// Whether the node has a lease on a table that a change at this level waits for.
    pub(crate) fn has_affected(&self, id: ClusterId, change: Level) -> bool {
        let mut all = self.uses.range((id, change, 0)..);
        all.next().is_some_and(|((table, ..), _)| *table == id)
    }

    /// Whether more than `own` transactions use a table or may still commit to it.
    pub(crate) fn has_other_users(&self, id: ClusterId, own: usize, now: Timestamp) -> bool {
        let level = Level::Structure;
        let users =
            |uses: &Uses| Arc::strong_count(&uses.users) - 1 + usize::from(now < uses.in_doubt);
        let all = self.uses.range((id, level, 0)..=(id, level, u64::MAX));
        all.map(|(_, uses)| users(uses)).sum::<usize>() > own
    }

    /// Removes the unused leases at a level that have been released up to `end`.
    pub(crate) fn forget_unused(&mut self, id: ClusterId, level: Level, end: Timestamp) {
        self.uses.retain(|(table, at, _), uses| {
            (*table, *at) != (id, level) || uses.end > end || uses.are_in_use()
        });
        self.note_withdrawal();
    }

    /// The epochs whose lease is in use and ends between `since` and `soon`, widest level first.
    pub(crate) fn in_use_and_ending(
        &self,
        since: Timestamp,
        soon: Timestamp,
    ) -> Vec<(QualifiedTableId, Level, u64)> {
        let all = self.uses.iter().rev();
        all.filter(|(_, uses)| since < uses.end && uses.end <= soon && uses.are_in_use())
            .map(|(&(id, level, epoch), uses)| (uses.database.place(id.id), level, epoch))
            .collect()
    }

    /// Stops handing out the leases on a table that a change at this level waits for.
    pub(crate) fn withdraw(&mut self, id: ClusterId, change: Level) {
        let Some(cached) = self.cached.get_mut(&id) else { return };
        let was_shared = cached.shared == Some(Level::Privileges);
        cached.shared = cached.shared.min(change.unaffected());
        if cached.shared.is_none() {
            self.cached.remove(&id);
            self.names.retain(|_, named| *named != id);
        }
        if was_shared {
            self.note_withdrawal();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sql_catalog::descriptor::{ObjectDefinition, TableId};

    use super::*;

    /// The cache stays bounded as other nodes create and drop tables, and retains leases in use.
    #[test]
    fn leases_that_ended_are_forgotten() {
        let mut held = Held::default();
        let level = Level::Structure;
        let taken = |number: u32| {
            let id = TableId(100_000 + number);
            let name = format!("t{number}");
            let table = Descriptor::object(id, "public", &name, ObjectDefinition::FeatureFlag);
            let start = Timestamp::ZERO.saturating_add(Duration::from_millis(number.into()));
            let end = start.saturating_add(Duration::from_millis(500));
            Taken { table, level, start, end, shared: Some(level) }
        };
        held.install(taken(0));
        let used = held.begin_use(&taken(0), level).unwrap();
        for number in 1..MAX_KEPT as u32 * 3 {
            held.install(taken(number));
            assert!(held.cached.len() <= MAX_KEPT && held.names.len() <= MAX_KEPT);
            assert!(held.uses.len() <= MAX_KEPT + Level::ALL.len());
        }
        let key = epoch_of(&used.table, level);
        assert!(held.uses.contains_key(&key), "a transaction may yet extend its lease");
    }
}
