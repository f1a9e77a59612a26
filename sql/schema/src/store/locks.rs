//! Takes a transaction's schema locks, for DDL and for LOCK TABLE
//! (`sql_statement::context::table_locks`).

use std::collections::btree_map::Entry;
use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, Header, Object, TableId};
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Txn, TxnOptions};

use super::{Entered, LockMark, SchemaLocks, TxnCatalog, concurrent_change, find_name};
use crate::lease_state::Lease;
use crate::level::{Level, child_count};
use crate::schema_lock::{SchemaLockGuard, WaitOptions};
use crate::{codec, keys};

/// How long [`TxnCatalog::lock_when_unused`] makes new users queue, and then lets them pass. Idle
/// nodes need about half of the first.
const BRIEF_WAIT: Duration = Duration::from_millis(400);
const BETWEEN_WAITS: Duration = Duration::from_millis(1_600);
/// Every so many attempts wait longer, to outlast overlapping transactions and to find deadlocks.
const LONG_WAIT: Duration = Duration::from_secs(3);
const LONG_WAIT_PERIOD: u32 = 10;

/// A transaction's session and start time.
type User = (i32, Option<i64>);
/// Lists the transactions that use some tables, on all nodes.
type ListUsers = Box<dyn Fn() -> BoxFuture<'static, Vec<User>> + Send + Sync>;

/// Chooses the limits of the long attempts of [`TxnCatalog::lock_when_unused`].
struct LongWaits {
    /// The users at the last attempt that found none of the earlier ones.
    awaited: Vec<User>,
    longest: Duration,
}

impl LongWaits {
    fn next(&mut self, users: Vec<User>) -> Duration {
        // One transaction may stay open for hours, and a longer wait would only delay the others.
        if self.awaited.iter().any(|user| users.contains(user)) {
            return LONG_WAIT;
        }
        // The transactions end but overlap, so only a wait that outlasts one of them can succeed.
        if !self.awaited.is_empty() {
            self.longest = self.longest.saturating_mul(2);
        }
        self.awaited = users;
        self.longest
    }
}

impl TxnCatalog {
    /// Acquires a table's schema lock before a change (C2 of `sql_schema::store`). Fails if the
    /// descriptor changed since it was loaded.
    #[txn::boxed]
    pub async fn begin_change(
        &mut self,
        txn: &mut Txn,
        schema_locks: &mut SchemaLocks,
        id: TableId,
    ) -> SqlResult<Descriptor> {
        self.begin_change_at(txn, schema_locks, id, self.change_level).await
    }

    /// Like `begin_change`, at the given level.
    #[txn::boxed]
    pub async fn begin_change_at(
        &mut self,
        txn: &mut Txn,
        schema_locks: &mut SchemaLocks,
        id: TableId,
        level: Level,
    ) -> SqlResult<Descriptor> {
        let gone = || SqlError::new(SqlState::UNDEFINED_TABLE, "the table does not exist any more");
        if self.excludes(id, level) {
            return self.descriptor_by_id(txn, id).await?.ok_or_else(gone);
        }
        // A schema lock from an earlier attempt may have expired.
        schema_locks.0.retain(|_, schema_lock| schema_lock.is_alive());
        self.set_schema_locks(schema_locks);
        let mut options = self.wait_options(txn);
        let before = self.used.get(&id).filter(|used| !used.is_browsed).map(|used| {
            (used.table.clone(), if used.is_stale { Level::Structure } else { Level::Privileges })
        });
        let since = self.first_use(id);
        let own = self.surrender_leases(id);
        self.used.remove(&id);
        options.waiter.can_requeue = own.is_empty();
        if own.is_empty() {
            options.waiter.holdings.leases.remove(&id.0);
        }
        let schema_lock = match schema_locks.0.entry(id) {
            Entry::Occupied(schema_lock) => {
                // The drain would otherwise wait for this transaction's own leases.
                drop(own);
                options.waiter.holdings.leases.remove(&id.0);
                let schema_lock = schema_lock.into_mut();
                schema_lock.raise(level, options).await?;
                schema_lock
            }
            Entry::Vacant(place) => {
                place.insert(SchemaLockGuard::close(&self.leases, id, level, options, own).await?)
            }
        };
        txn.observe_lock_waits(self.holder.clone());
        txn.catch_up().await.or_sql()?;
        schema_lock.enter(txn).await?;
        self.entered.insert(id, Entered { level: schema_lock.level(), since });
        self.changing.insert(id);
        self.set_schema_locks(schema_locks);
        let table = self.descriptor_by_id(txn, id).await?.ok_or_else(gone)?;
        self.searches.note_change(&table);
        self.unleased_writes.retain(|of, then| *of != id || !Level::Writes.agrees(then, &table));
        // A change takes the list of children from the locked version.
        let has_only_grown = |before: &Descriptor| {
            Level::Writes.agrees(before, &table)
                && child_count(before) < child_count(&table)
                && (&before.schema, &before.rights) == (&table.schema, &table.rights)
        };
        if before.is_some_and(|(it, known)| !known.agrees(&it, &table) && !has_only_grown(&it)) {
            return Err(concurrent_change());
        }
        Ok(table)
    }

    /// Takes the schema locks of tables in brief attempts, so that new users do not queue behind a
    /// long transaction. The caller has checked its privileges, and has not accessed their rows.
    #[txn::boxed]
    pub async fn lock_when_unused(
        &mut self,
        txn: &mut Txn,
        schema_locks: &mut SchemaLocks,
        ids: &[TableId],
        list_users: ListUsers,
    ) -> SqlResult<()> {
        // A restarted statement still has its locks.
        if !schema_locks.is_empty() {
            return Ok(());
        }
        ids.iter().for_each(|id| self.do_without_lease(txn, *id));
        let leases = self.leases.clone();
        let (clock, mut attempts) = (&leases.env().clock, 0);
        let give_up = self.lock_timeout.map(|limit| clock.monotonic().saturating_add(limit));
        let mut long_waits = LongWaits { awaited: Vec::new(), longest: LONG_WAIT };
        'attempts: loop {
            attempts += 1;
            let patience = match attempts % LONG_WAIT_PERIOD {
                0 => long_waits.next(list_users().await),
                _ => BRIEF_WAIT,
            };
            for id in ids {
                let left = give_up.map_or(patience, |end| end.saturating_sub(clock.monotonic()));
                let mut options =
                    WaitOptions { limit: Some(patience.min(left)), ..self.wait_options(txn) };
                options.waiter.can_requeue = schema_locks.is_empty();
                let closing =
                    SchemaLockGuard::close(&leases, *id, Level::Structure, options, Vec::new());
                let error = match closing.await {
                    Ok(schema_lock) => {
                        schema_locks.0.insert(*id, schema_lock);
                        self.set_schema_locks(schema_locks);
                        continue;
                    }
                    Err(error) => error,
                };
                schema_locks.clear();
                self.set_schema_locks(schema_locks);
                let left = give_up.map(|end| end.saturating_sub(clock.monotonic()));
                if error.state != SqlState::LOCK_NOT_AVAILABLE || left == Some(Duration::ZERO) {
                    return Err(error);
                }
                clock.sleep(left.map_or(BETWEEN_WAITS, |left| left.min(BETWEEN_WAITS))).await;
                continue 'attempts;
            }
            return Ok(());
        }
    }

    /// Returns the level at which the transaction holds a table's schema lock.
    pub fn locked_level(&self, id: TableId) -> Option<Level> {
        self.entered.get(&id).map(|entered| entered.level)
    }

    /// Lowers a schema lock to `level`, if the running statement has drained a table's users but
    /// left their version valid. `before` is the descriptor that it found under the schema lock.
    #[txn::boxed]
    pub async fn admit_users(
        &mut self,
        txn: &mut Txn,
        schema_locks: &mut SchemaLocks,
        before: &Header,
        level: Level,
    ) -> SqlResult<()> {
        let id = before.id;
        let (Some(now), Some(schema_lock)) =
            (self.descriptor_by_id(txn, id).await?, schema_locks.0.get_mut(&id))
        else {
            return Ok(());
        };
        if !self.searches.committed(id).is_some_and(|old| level.permits(old, &now)) {
            return Ok(());
        }
        // The users' leases must stay valid after the commit.
        let mut next = now.clone();
        next.version = level.next_version(before.version);
        self.write(txn, Some(&now), next)?;
        self.entered.entry(id).and_modify(|entered| entered.level = level);
        schema_lock.lower(level).await
    }

    /// Returns whether the transaction may change a table at this level without a further lock.
    pub(super) fn excludes(&self, id: TableId, level: Level) -> bool {
        self.created.contains(&id) || self.entered.get(&id).is_some_and(|it| it.level <= level)
    }

    /// Returns whether the session holds a table's schema lock, perhaps from an earlier attempt.
    pub(super) fn holds_schema_lock(&self, id: TableId) -> bool {
        self.entered.contains_key(&id) || self.locked.contains(&id)
    }

    /// Returns since when the transaction's work may depend on its lease or schema lock on a table.
    fn first_use(&self, id: TableId) -> LockMark {
        let leased = self.used.get(&id).filter(|used| used.lease.is_some());
        match self.entered.get(&id) {
            Some(entered) => entered.since,
            None if self.unleased_writes.contains_key(&id) => LockMark::default(),
            None => leased.map_or(self.mark, |used| used.leased_since[0]),
        }
    }

    /// Gives up the transaction's leases on a table. If it may have written under them, the commit
    /// checks the descriptor instead, and the leases are returned for the caller to drop.
    fn surrender_leases(&mut self, id: TableId) -> Vec<Lease> {
        self.holder.holdings().leases.remove(&id.0);
        let Some(used) = self.used.get_mut(&id) else { return Vec::new() };
        // The catalogs of calling statements have clones, for which the change must not wait.
        let [lease, write_lease] =
            [used.lease.take(), used.write_lease.take()].map(|lease| lease.map(Lease::into_sole));
        // Objects that the transaction has created may name any role.
        let needed = if id == ROLES { &lease } else { &write_lease };
        let Some(needed) = needed.as_ref().filter(|_| used.is_in_use) else { return Vec::new() };
        self.unleased_writes.entry(id).or_insert_with(|| needed.table.clone());
        lease.into_iter().chain(write_lease).collect()
    }

    /// Starts a separate transaction for catalog reads, unless this one has uncommitted changes.
    fn beside(&self) -> Option<Txn> {
        let mut txn =
            (!self.is_changing()).then(|| self.leases.db().begin(TxnOptions::default()))?;
        txn.set_lock_timeout(self.lock_timeout);
        Some(txn)
    }

    /// Resolves a name in the current catalog.
    #[txn::boxed]
    pub async fn resolve_current(
        &self,
        txn: &mut Txn,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Object>> {
        find_name(self.beside().as_mut().unwrap_or(txn), self.database, schema, name).await
    }

    /// Reads the current descriptor without waiting for the schema lock or acquiring a lease.
    #[txn::boxed]
    pub async fn read_current(&self, txn: &mut Txn, id: TableId) -> SqlResult<Option<Descriptor>> {
        let key = keys::descriptor(self.database, id);
        let bytes = self.beside().as_mut().unwrap_or(txn).get(key).await.or_sql()?;
        bytes.map(|bytes| codec::read_table(&bytes, txn.version())).transpose()
    }

    /// Releases any lease on a table. If writes used it, the commit checks the descriptor (C1).
    pub fn do_without_lease(&mut self, txn: &mut Txn, id: TableId) {
        if self.used.get(&id).is_some_and(|used| used.lease.is_some()) {
            // Up to here the lease vouches for the descriptor, from here on the commit checks it.
            self.leases.relied_on_at(txn.read_ts());
            drop(self.surrender_leases(id));
            self.forget(id);
        }
    }

    /// Locks a table at a level until the transaction ends. Waits for leased users; unleased writers
    /// can no longer commit ([`TxnCatalog::rely_on`]).
    #[txn::boxed]
    pub async fn keep_others_from(
        &mut self,
        txn: &mut Txn,
        schema_locks: &mut SchemaLocks,
        id: TableId,
        level: Level,
    ) -> SqlResult<Descriptor> {
        let is_kept = self.has_exclusive_use(id) || self.fenced.contains(&id);
        let table = self.begin_change_at(txn, schema_locks, id, level).await?;
        if !is_kept && let Some(schema_lock) = schema_locks.0.get_mut(&id) {
            self.fenced.insert(id);
            schema_lock.fence().await.or_sql()?;
            txn.catch_up().await.or_sql()?;
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transactions_that_end_make_a_wait_longer() {
        let mut waits = LongWaits { awaited: Vec::new(), longest: LONG_WAIT };
        let seen = [[1, 2], [2, 3], [3, 4], [5, 6], [5, 7], [5, 8], [9, 10]];
        let limits = seen.map(|starts| waits.next(starts.map(|at| (1, Some(at))).to_vec()));
        assert_eq!(limits.map(|limit| limit.as_secs()), [3, 3, 6, 12, 3, 3, 24]);
    }
}
