//! Takes a transaction's schema locks, for DDL and for LOCK TABLE
//! (`sql_statement::context::editor::table_locks`).

use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::descriptor::{Descriptor, Header, TableId};
use sql_records::keys;
use sql_rows::{OrSql, from_txn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Txn, TxnError, TxnHandle, TxnOptions, WaitLink};

use super::{Entered, LockMark, SchemaLocks, TxnCatalog, concurrent_change};
use crate::deadlock::{Detector, Holder, Waiter};
use crate::lease::Leases;
use crate::lease_state::Lease;
use crate::level::{Level, generation};
use crate::schema_lock::{SchemaLockGuard, WaitOptions, lock_timeout};
use crate::table_lock::TableLock;

/// How long the first attempt of [`TxnCatalog::lock_when_unused`] makes new users queue. Idle nodes
/// need about half of it.
const BRIEF_WAIT: Duration = Duration::from_millis(400);
/// The pause after an attempt that no session explains, as when a dead node has a lease.
const BETWEEN_WAITS: Duration = Duration::from_millis(1_600);
/// Every so many of those attempts wait longer, to outlast slow nodes.
const LONG_WAIT: Duration = Duration::from_secs(3);
const LONG_WAIT_PERIOD: u32 = 5;
/// The first and the longest pause between two listings of the users.
const FIRST_USERS_POLL: Duration = Duration::from_millis(20);
const USERS_POLL: Duration = Duration::from_millis(250);

/// A transaction's session and start time.
type User = (i32, Option<i64>);
/// Lists the other transactions, on all nodes, for which a change of a table has to wait.
type ListUsers = Box<dyn Fn(TableId) -> BoxFuture<'static, Vec<User>> + Send + Sync>;

/// Chooses how long the attempts of [`TxnCatalog::lock_when_unused`] make new users queue.
#[derive(Default)]
struct AttemptLimits {
    /// How often a user has outlasted the limit.
    overruns: u32,
    /// The failed attempts that no session explains.
    unexplained: u32,
}

impl AttemptLimits {
    /// The first overrun may be one long transaction, which has ended since. After that they
    /// overlap, and only an attempt that outlasts one of them can succeed.
    fn for_users(&self) -> Duration {
        BRIEF_WAIT.saturating_mul(2_u32.saturating_pow(self.overruns.saturating_sub(1)))
    }

    fn for_attempt(&self) -> Duration {
        let is_long = self.unexplained > 0 && self.unexplained.is_multiple_of(LONG_WAIT_PERIOD);
        self.for_users().max(if is_long { LONG_WAIT } else { BRIEF_WAIT })
    }
}

/// Lists a wait for a table's users in `pg_locks`, until it is dropped.
struct ListedWait(Arc<Holder>);

impl Drop for ListedWait {
    fn drop(&mut self) {
        *self.0.awaited() = None;
    }
}

/// A wait for the users of a table, during which the change does not hold its schema lock.
struct UnlockedWait<'w> {
    leases: &'w Arc<Leases>,
    list_users: &'w ListUsers,
    level: Level,
    /// When `lock_timeout` ends the wait.
    give_up: Option<Duration>,
}

impl UnlockedWait<'_> {
    fn left(&self) -> Duration {
        let now = self.leases.env().clock.monotonic();
        self.give_up.map_or(Duration::MAX, |end| end.saturating_sub(now))
    }

    /// Waits until the present users have ended, or for `pause` if there are none. Returns how
    /// long some user is known to have remained, if there were any.
    async fn run(&self, own: Waiter, pause: Duration) -> SqlResult<Option<Duration>> {
        let clock = &self.leases.env().clock;
        let table = TableId(own.table);
        // The users, or the owner of the schema lock, may wait for what this transaction holds.
        let mut behind_owner = Detector::new(self.leases, own.clone());
        let mut behind_users =
            Detector::new(self.leases, Waiter { drains: Some(self.level.into()), ..own });
        let mut awaited = (self.list_users)(table).await;
        let started = clock.monotonic();
        let mut remained = (!awaited.is_empty()).then_some(Duration::ZERO);
        let not_before = if awaited.is_empty() { started + pause } else { started };
        let mut poll = FIRST_USERS_POLL;
        while !awaited.is_empty() || clock.monotonic() < not_before {
            clock.sleep(poll.min(self.left())).await;
            poll = (poll * 2).min(USERS_POLL);
            if self.left().is_zero() {
                return Err(lock_timeout(table.0));
            }
            if behind_users.poll().await.is_some() || behind_owner.poll().await.is_some() {
                let detail = format!("A user of relation {} waits for the change.", table.0);
                return Err(from_txn(TxnError::Deadlock { detail }));
            }
            if !awaited.is_empty() {
                let asked = clock.monotonic();
                let users = (self.list_users)(table).await;
                awaited.retain(|user| users.contains(user));
                if !awaited.is_empty() {
                    remained = Some(asked.saturating_sub(started));
                }
            }
        }
        Ok(remained)
    }
}

impl TxnCatalog {
    /// Lists the transaction as waiting for the users of a table that a change at `level` affects,
    /// until the result is dropped. It is for waits without the schema lock.
    pub fn list_wait(&self, table: TableId, level: Level) -> impl Drop + Send + use<> {
        let lock = match level {
            Level::Structure => TableLock::DrainsAll,
            _ => TableLock::DrainsWriters,
        };
        *self.holder.awaited() = Some((table.0, lock));
        ListedWait(self.holder.clone())
    }

    /// Acquires a table's schema lock before a change (SCHEMA-STORE-2). Fails if the descriptor
    /// changed since it was loaded.
    #[txn::boxed]
    pub async fn begin_change(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        id: TableId,
    ) -> SqlResult<Descriptor> {
        self.begin_change_at(txn, schema_locks, id, self.change_level).await
    }

    /// Like `begin_change`, at the given level.
    #[txn::boxed]
    pub async fn begin_change_at(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        id: TableId,
        level: Level,
    ) -> SqlResult<Descriptor> {
        let gone = || SqlError::new(SqlState::UNDEFINED_TABLE, "the table does not exist any more");
        self.end_sharing(txn, id).await?;
        if self.is_merged(id) {
            return Box::pin(self.begin_merged_change(txn, id, level)).await;
        }
        if self.excludes(id, level) {
            return self.descriptor_by_id(txn, id).await?.ok_or_else(gone);
        }
        // A schema lock from an earlier attempt may have expired.
        schema_locks.0.retain(|_, schema_lock| schema_lock.is_alive());
        self.set_schema_locks(schema_locks);
        let mut options = self.wait_options(txn);
        let before = self.overlay.used.get(&id).filter(|used| !used.is_browsed()).map(|used| {
            (used.table.clone(), if used.is_stale() { Level::Structure } else { Level::Privileges })
        });
        let since = self.first_use(id);
        let own = self.surrender_leases(id);
        self.overlay.used.remove(&id);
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
            Entry::Vacant(place) => place.insert(
                SchemaLockGuard::close(
                    &self.leases,
                    self.place(id).cluster_id(),
                    level,
                    options,
                    own,
                )
                .await?,
            ),
        };
        txn.link_waits(WaitLink::Observer(self.holder.clone()));
        txn.catch_up().await.or_sql()?;
        schema_lock.enter(txn).await?;
        self.entered.insert(id, Entered { level: schema_lock.level(), since, share: None });
        self.overlay.changing.insert(id);
        self.set_schema_locks(schema_locks);
        let table = self.descriptor_by_id(txn, id).await?.ok_or_else(gone)?;
        self.searches.note_change(&table);
        self.unleased_writes.retain(|of, then| *of != id || !Level::Writes.agrees(then, &table));
        // A change takes the list of children from the locked version.
        let has_only_grown = |before: &Descriptor| {
            Level::Writes.agrees(before, &table)
                && generation(before) < generation(&table)
                && (&before.schema, &before.rights) == (&table.schema, &table.rights)
        };
        if before.is_some_and(|(it, known)| !known.agrees(&it, &table) && !has_only_grown(&it)) {
            return Err(concurrent_change());
        }
        Ok(table)
    }

    /// Begins changes for which PostgreSQL makes nobody queue. It waits for the open transactions
    /// without the schema locks, and takes those in a brief attempt once no long transaction is
    /// open. The caller has checked its privileges, and must read the descriptors again.
    #[txn::boxed]
    pub async fn lock_when_unused(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        ids: &[TableId],
        level: Level,
        list_users: ListUsers,
    ) -> SqlResult<()> {
        for id in ids {
            self.end_sharing(txn, *id).await?;
        }
        // A merged change waits at its commit instead (STORE-ROUTINES-3).
        let needs_lock = |id: &TableId| !self.excludes(*id, level) && !self.is_merged(*id);
        let ids: Vec<TableId> = ids.iter().copied().filter(needs_lock).collect();
        ids.iter().for_each(|id| self.do_without_lease(txn, *id));
        let leases = self.leases.clone();
        let now = leases.env().clock.monotonic();
        let wait = UnlockedWait {
            leases: &leases,
            list_users: &list_users,
            level,
            give_up: self.lock_timeout.map(|limit| now.saturating_add(limit)),
        };
        let mut limits = AttemptLimits::default();
        let mut busy = None;
        loop {
            let mut has_overrun = false;
            for id in &ids {
                let own =
                    Waiter { table: id.0, is_unlocked: true, ..self.wait_options(txn).waiter };
                let has_failed = busy == Some(*id);
                let pause = if has_failed { BETWEEN_WAITS } else { Duration::ZERO };
                let _listed = self.list_wait(*id, level);
                match wait.run(own, pause).await? {
                    Some(remained) => has_overrun |= has_failed || remained > limits.for_users(),
                    None => limits.unexplained += u32::from(has_failed),
                }
            }
            busy = None;
            if has_overrun {
                // Another long transaction may have begun meanwhile.
                limits.overruns += 1;
                continue;
            }
            let limit = limits.for_attempt().min(wait.left());
            busy = self.try_locks(txn, schema_locks, &ids, level, limit).await?;
            if busy.is_none() {
                break;
            }
        }
        for id in ids {
            self.begin_change_at(txn, schema_locks, id, level).await?;
        }
        Ok(())
    }

    /// Shuts each schema lock within `limit`. Otherwise puts them back as they were, and returns
    /// the table that stayed in use.
    async fn try_locks(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        ids: &[TableId],
        level: Level,
        limit: Duration,
    ) -> SqlResult<Option<TableId>> {
        let leases = self.leases.clone();
        let mut before = Vec::new();
        let mut failure = None;
        // A schema lock from an earlier attempt of the statement may have expired.
        schema_locks.0.retain(|_, schema_lock| schema_lock.is_alive());
        for id in ids {
            self.set_schema_locks(schema_locks);
            let mut options = WaitOptions { limit: Some(limit), ..self.wait_options(txn) };
            options.waiter.can_requeue = schema_locks.is_empty();
            before.push((*id, schema_locks.0.get(id).map(SchemaLockGuard::level)));
            let shut = match schema_locks.0.entry(*id) {
                Entry::Occupied(held) => held.into_mut().raise(level, options).await,
                Entry::Vacant(place) => {
                    let closing = SchemaLockGuard::close(
                        &leases,
                        self.place(*id).cluster_id(),
                        level,
                        options,
                        Vec::new(),
                    );
                    closing.await.map(|schema_lock| _ = place.insert(schema_lock))
                }
            };
            match shut {
                Ok(()) => continue,
                Err(error) if error.state != SqlState::LOCK_NOT_AVAILABLE => return Err(error),
                Err(_) => failure = Some(*id),
            }
            break;
        }
        if failure.is_none() {
            before.clear();
        }
        for (id, held) in before {
            match (held, schema_locks.0.get_mut(&id)) {
                (Some(held), Some(schema_lock)) if held > level => schema_lock.lower(held).await?,
                (Some(_), _) => {}
                (None, _) => drop(schema_locks.0.remove(&id)),
            }
        }
        self.set_schema_locks(schema_locks);
        Ok(failure)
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
        txn: &mut TxnHandle,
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
        let leased = self.overlay.used.get(&id).filter(|used| used.lease.is_some());
        match self.entered.get(&id) {
            Some(entered) => entered.since,
            None if self.unleased_writes.contains_key(&id) => LockMark::default(),
            None => leased.map_or(self.mark, |used| used.leased_since[0]),
        }
    }

    /// Gives up the transaction's leases on a table. If it may have written under them, the commit
    /// checks the descriptor instead. After writes or row locks, they are returned for the caller to drop.
    fn surrender_leases(&mut self, id: TableId) -> Vec<Lease> {
        self.holder.holdings().leases.remove(&id.0);
        let Some(used) = self.overlay.used.get_mut(&id) else { return Vec::new() };
        // The catalogs of calling statements have clones, for which the change must not wait.
        let [lease, write_lease] =
            [used.lease.take(), used.write_lease.take()].map(|lease| lease.map(Lease::into_sole));
        let lock_lease = used.lock_lease.take().map(|(lease, _)| lease.into_sole());
        match write_lease.as_ref().filter(|_| used.is_in_use) {
            Some(needed) => {
                self.unleased_writes.entry(id).or_insert_with(|| needed.table.clone());
            }
            None if lock_lease.is_none() => return Vec::new(),
            None => {}
        }
        lease.into_iter().chain(lock_lease).chain(write_lease).collect()
    }

    /// Starts a separate transaction for catalog reads, unless this one has uncommitted changes.
    pub(super) fn beside(&self, txn: &TxnHandle) -> Option<Txn> {
        (!self.is_changing()).then(|| self.begin_beside(txn, TxnOptions::default()))
    }

    /// Reads the current descriptor without waiting for the schema lock or acquiring a lease.
    #[txn::boxed]
    pub async fn read_current(
        &self,
        txn: &mut TxnHandle,
        id: TableId,
    ) -> SqlResult<Option<Descriptor>> {
        let key = keys::descriptor(self.database, id);
        let bytes = self.beside(txn).as_deref_mut().unwrap_or(txn).get(key).await.or_sql()?;
        self.decode(id, bytes)
    }

    /// Releases any lease on a table. If writes used it, the commit checks the descriptor
    /// (SCHEMA-STORE-1).
    pub fn do_without_lease(&mut self, txn: &mut TxnHandle, id: TableId) {
        // A merged change gives it up when it begins, and must know the descriptor until then.
        if !self.is_merged(id) {
            self.give_up_leases(txn, id);
        }
    }

    pub(super) fn give_up_leases(&mut self, txn: &mut TxnHandle, id: TableId) {
        if self.overlay.used.get(&id).is_some_and(|used| used.lease.is_some()) {
            // Up to here the lease vouches for the descriptor, from here on the commit checks it.
            self.leases.relied_on_at(txn.read_ts());
            drop(self.surrender_leases(id));
            self.overlay.forget(id);
        }
    }

    /// Locks a table at a level until the transaction ends. Waits for leased users; unleased writers
    /// can no longer commit ([`TxnCatalog::rely_on`]).
    #[txn::boxed]
    pub async fn keep_others_from(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        id: TableId,
        level: Level,
    ) -> SqlResult<Descriptor> {
        let is_kept = self.has_exclusive_use(id) || self.cut_off.contains(&id);
        let table = self.begin_change_at(txn, schema_locks, id, level).await?;
        if !is_kept && let Some(schema_lock) = schema_locks.0.get_mut(&id) {
            self.cut_off.insert(id);
            schema_lock.cutoff().await.or_sql()?;
            txn.catch_up().await.or_sql()?;
        }
        Ok(table)
    }
}
