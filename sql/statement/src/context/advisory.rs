//! PostgreSQL's advisory lock functions, built on cluster-wide [`txn::db::SessionLocks`].
//!
//! ```text
//!  pg_advisory_lock ─▶ session and transaction counts ─▶ one cluster lock per key and mode
//!  statement ends   ─▶ locks with no count are released before the client is answered
//! ```
//!
//! - ADVISORY-1. A session holds a cluster lock while its count is nonzero. Reentrancy is tracked
//!   locally.
//! - ADVISORY-2. A statement retry (TRANSACTION-3) undoes its count changes. Locks are therefore
//!   released only at statement end, and kept across attempts. As in PostgreSQL, an error does not
//!   undo session-level locking.
//! - ADVISORY-3. Transaction-level locks end with the transaction or a rollback to an earlier
//!   savepoint.
//! - ADVISORY-4. A session with locks commits before they can expire
//!   ([`txn::db::SessionLocks::lasts`]). If it loses them it is terminated, because its client
//!   still believes it holds them.

mod hosted;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::function::{AdvisoryKey, AdvisoryRequest};
use sql_catalog_store::store::SessionWaits;
use sql_exec::AdvisoryLocks;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Pool;
use sql_values::types::Datum;
use txn::db::{
    Condition, Db, LockStrength, Released, RowLock, SessionLocks, TxnError, TxnHandle, TxnMeta,
    WaitLink, WaitPolicy,
};

use self::hosted::Place;
use crate::notices::NoticeQueue;

/// Maximum wait at statement end for releases to take effect.
const RELEASE: Duration = Duration::from_secs(1);
/// Locks that a session may have.
const MAX_LOCKS: usize = 10_000;

/// A key and a shared flag. A session may hold both modes.
type Name = (AdvisoryKey, bool);

/// A lock's reference counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    /// How often the session has taken it.
    session: u32,
    /// Savepoint depth at which the transaction acquired it, if it did.
    txn: Option<usize>,
}

/// How often the session has taken each lock.
pub(super) type SessionCounts = BTreeMap<Name, u32>;

/// A session's advisory locks.
pub struct SessionAdvisory {
    state: Mutex<State>,
    /// The state may differ from a new one. Every statement asks about it several times, and most
    /// sessions never use it.
    is_used: AtomicBool,
}

struct State {
    /// Advisory locks are per database.
    database: DatabaseId,
    /// None: the session has no lock.
    cluster: Option<Arc<SessionLocks>>,
    /// An earlier value of `cluster` that can serve again.
    spare: Option<Arc<SessionLocks>>,
    /// Held cluster locks, with their IDs and counts.
    held: BTreeMap<Name, (u32, Counts)>,
    /// The counts before the current statement, for retrying it (ADVISORY-2).
    undo: BTreeMap<Name, Counts>,
    /// The statement changed a session-level lock, which rollback does not undo.
    is_changed: bool,
    notices: NoticeQueue,
    /// The statement was a deadlock victim. A retry would keep its locks and deadlock again.
    is_victim: bool,
    place: Place,
}

impl State {
    fn count(&mut self, name: Name, change: impl FnOnce(&mut Counts)) {
        if let Some((_, counts)) = self.held.get_mut(&name) {
            let before = *counts;
            self.undo.entry(name).or_insert(before);
            change(counts);
            self.is_changed |= counts.session != before.session;
        }
    }

    /// Releases unreferenced locks.
    fn release_all(&mut self) -> Vec<Released> {
        self.undo.clear();
        let free: Vec<_> = self.held.extract_if(.., |_, (_, c)| *c == Counts::default()).collect();
        self.place.end_statement(free.iter().map(|(name, _)| *name));
        self.release(free)
    }

    /// Releases the cluster locks of entries that `held` no longer has.
    fn release(&mut self, free: Vec<(Name, (u32, Counts))>) -> Vec<Released> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        if self.held.is_empty() {
            let ended = cluster.end();
            self.spare = self.cluster.take().filter(|cluster| cluster.is_reusable());
            return ended.into_iter().collect();
        }
        let unlock = |((key, _), (number, _)): (Name, (u32, Counts))| {
            cluster.unlock(number, &keys::advisory(self.database, key))
        };
        free.into_iter().map(unlock).collect()
    }

    /// Returns the owner of the session's locks, if it has any.
    fn owner(&self) -> Option<TxnMeta> {
        match self.place.gateway() {
            Some(gateway) => gateway.guarantees().owner().filter(|_| !self.held.is_empty()),
            None => self.cluster.as_ref().map(|cluster| cluster.owner()),
        }
    }
}

async fn await_releases(released: Vec<Released>, clock: &txn::Clock) {
    if !released.is_empty() {
        // A timeout needs no handling.
        let _ = Box::pin(clock.timeout(RELEASE, futures::future::join_all(released))).await;
    }
}

impl SessionAdvisory {
    /// Creates an empty lock set. Notices are charged to `memory`.
    pub fn new(database: DatabaseId, memory: &Pool) -> Self {
        let state = Mutex::new(State {
            database,
            cluster: None,
            spare: None,
            held: BTreeMap::new(),
            undo: BTreeMap::new(),
            is_changed: false,
            notices: NoticeQueue::new(memory),
            is_victim: false,
            place: Place::Here,
        });
        SessionAdvisory { state, is_used: AtomicBool::new(false) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.is_used.store(true, Ordering::Relaxed);
        // Nothing panics while it is held.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// False if the session has never had a lock or a notice.
    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    fn used_state(&self) -> Option<MutexGuard<'_, State>> {
        self.is_used().then(|| self.state())
    }

    /// Undoes the statement's changes before a retry.
    pub fn undo(&self) {
        let Some(mut state) = self.used_state() else { return };
        state.notices.clear();
        state.is_changed = false;
        state.place.undo_statement();
        while let Some((name, counts)) = state.undo.pop_first() {
            if let Some((_, present)) = state.held.get_mut(&name) {
                *present = counts;
            }
        }
    }

    /// Starts releasing unreferenced locks when a statement succeeds or fails.
    pub fn settle(&self) -> Vec<Released> {
        self.used_state().map(|mut state| state.release_all()).unwrap_or_default()
    }

    /// Like [`SessionAdvisory::settle`], but waits for the releases.
    pub async fn settled(&self, clock: &txn::Clock) {
        let released = self.settle();
        if let Some(unlock) = self.unlock_on_gateway() {
            // No timeout applies, because it would cancel the release.
            return unlock.await;
        }
        await_releases(released, clock).await;
    }

    /// Queues a function's notice. Fails with 53200 if the session's memory is used up.
    pub(crate) fn raise(&self, notice: SqlError) -> SqlResult<()> {
        self.state().notices.push(notice)
    }

    /// Queues a warning or notice, unless notices have used up the session's memory.
    pub fn warn(&self, warning: SqlError) {
        drop(self.raise(warning));
    }

    /// Releases the memory of the notices that were taken. Call between statements.
    pub fn release_notices(&self) {
        self.used_state().iter_mut().for_each(|state| state.notices.release_taken());
    }

    /// Returns true if the session holds no advisory lock.
    pub fn is_empty(&self) -> bool {
        self.used_state().is_none_or(|state| state.held.is_empty())
    }

    /// Returns and clears whether the last statement changed a session-level lock.
    pub fn has_changed_session(&self) -> bool {
        self.used_state().is_some_and(|mut state| std::mem::take(&mut state.is_changed))
    }

    /// Takes the queued notices.
    pub fn notices(&self) -> Vec<SqlError> {
        self.used_state().map(|mut state| state.notices.take()).unwrap_or_default()
    }

    /// Returns and clears whether the statement was a deadlock victim, which must not be retried.
    pub fn was_victim(&self) -> bool {
        self.used_state().is_some_and(|mut state| std::mem::take(&mut state.is_victim))
    }

    /// Drops the transaction-level locks taken since `savepoint`, or all given `None`.
    pub fn roll_back(&self, savepoint: Option<usize>) {
        let Some(mut state) = self.used_state() else { return };
        for (_, counts) in state.held.values_mut() {
            counts.txn = counts.txn.filter(|depth| savepoint.is_some_and(|at| *depth <= at));
        }
    }

    /// Moves the locks of released savepoints to the enclosing level.
    pub fn release(&self, savepoint: usize) {
        let Some(mut state) = self.used_state() else { return };
        for (_, counts) in state.held.values_mut() {
            counts.txn = counts.txn.map(|depth| depth.min(savepoint));
        }
    }

    /// Gives back the session's locks (not the transaction's) at the end of the statement.
    pub fn unlock_all(&self) {
        let mut state = self.state();
        let names: Vec<Name> = state.held.keys().copied().collect();
        names.into_iter().for_each(|name| state.count(name, |counts| counts.session = 0));
    }

    /// Returns the argument of [`Self::restore_session_counts`].
    pub(super) fn session_counts(&self) -> SessionCounts {
        self.state().held.iter().map(|(name, (_, counts))| (*name, counts.session)).collect()
    }

    /// Undoes session-level locking and unlocking within a statement. Every lock that was held then
    /// still is (ADVISORY-2).
    pub(super) fn restore_session_counts(&self, earlier: &SessionCounts) {
        let wanted = |name: &Name| earlier.get(name).copied().unwrap_or(0);
        for (name, _) in self.session_counts().iter().filter(|(name, now)| **now != wanted(name)) {
            self.state().count(*name, |counts| counts.session = wanted(name));
        }
    }

    /// Associates `txn` with the session's locks and, if it `commits`, sets its deadline
    /// (ADVISORY-4). Returns whether the session has ever asked for a lock.
    pub fn bind(&self, txn: &mut TxnHandle, commits: bool) -> bool {
        let Some(state) = self.used_state() else { return false };
        let owner = state.owner();
        let has_owner = owner.is_some();
        txn.link_waits(WaitLink::Session(owner));
        let lasts = match state.place.gateway() {
            _ if !commits => None,
            // CALLBACK-2.
            Some(gateway) => (!state.held.is_empty()).then(|| gateway.guarantees().locks.clone()),
            None => state.cluster.as_ref().and_then(|cluster| cluster.lasts()),
        };
        if let Some(lasts) = lasts {
            txn.require(Condition::Before(lasts));
        }
        has_owner
    }

    /// Returns the owner of the session's locks in the lock table, if it has any.
    pub fn owner(&self) -> Option<TxnMeta> {
        self.used_state()?.owner()
    }

    /// Returns a termination error if the session lost its locks.
    pub fn lost(&self) -> Option<SqlError> {
        let state = self.used_state()?;
        state.cluster.as_ref().filter(|cluster| cluster.is_lost())?;
        let text = "terminating connection because its advisory locks were lost";
        let detail = "The locks expired while the node was partitioned from the cluster.";
        Some(SqlError::new(SqlState::ADMIN_SHUTDOWN, text).detail(detail))
    }

    /// Returns the handle through which this node takes the session's locks.
    fn cluster(&self, db: &Db, connection: i32) -> Arc<SessionLocks> {
        let new = || Arc::new(db.session_locks(connection));
        let State { cluster, spare, .. } = &mut *self.state();
        cluster.get_or_insert_with(|| spare.take().unwrap_or_else(new)).clone()
    }

    /// Takes a cluster lock, which has no count yet. Returns false if it is unavailable.
    async fn acquire(
        &self,
        cluster: &SessionLocks,
        name @ (key, shared): Name,
        (wait, timeout): (bool, Option<Duration>),
        txn: &TxnMeta,
    ) -> SqlResult<bool> {
        let lock = RowLock {
            strength: if shared { LockStrength::Share } else { LockStrength::Update },
            policy: if wait { WaitPolicy::Block } else { WaitPolicy::Error },
            ..RowLock::UPDATE
        };
        let place = keys::advisory(self.state().database, key);
        let number = match cluster.lock(&place, lock, timeout, Some(txn)).await {
            Ok(number) => number,
            Err(TxnError::Locked) => return Ok(false),
            Err(error) => return self.lost().map_or_else(|| Err(error).or_sql(), Err),
        };
        self.state().held.insert(name, (number, Counts::default()));
        Ok(true)
    }

    /// Releases all locks at session end.
    pub fn close(&self) {
        let mut state = self.state();
        state.cluster = None;
        state.held = BTreeMap::new();
        state.undo = BTreeMap::new();
        state.notices.clear();
        state.notices.release_taken();
    }
}

/// A statement's access to advisory locks.
pub(crate) struct StatementAdvisory<'a> {
    pub(crate) db: &'a Db,
    pub(crate) session: &'a SessionAdvisory,
    /// The number of the session's connection.
    pub(crate) connection: i32,
    pub(crate) lock_timeout: Option<Duration>,
    /// The savepoint depth.
    pub(crate) depth: usize,
    pub(crate) waits: SessionWaits,
    /// False in a plain role's historical read, whose importer would evade CONTEXT-HISTORY-1.
    pub(crate) may_export: bool,
}

impl StatementAdvisory<'_> {
    /// Acquires a lock. Returns false if it is unavailable.
    async fn lock(
        &self,
        txn: &mut TxnHandle,
        name: Name,
        of_transaction: bool,
        wait: bool,
    ) -> SqlResult<bool> {
        if let Some(result) = self.session.replayed_result() {
            return result;
        }
        let result = self.take(txn, name, of_transaction, wait).await;
        self.session.state().place.note_result(result.as_ref().ok().copied());
        result
    }

    async fn take(
        &self,
        txn: &mut TxnHandle,
        name: Name,
        of_transaction: bool,
        wait: bool,
    ) -> SqlResult<bool> {
        let session = self.session;
        if !session.state().held.contains_key(&name) {
            if session.state().held.len() >= MAX_LOCKS {
                let text = format!("a session has {MAX_LOCKS} advisory locks at most");
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
            }
            let (gateway, terms) =
                (session.state().place.gateway().cloned(), (wait, self.lock_timeout));
            let locked = match gateway {
                Some(gateway) => {
                    let request = session.lock_on_gateway(&*gateway, name, terms, txn.meta());
                    Box::pin(self.waits.during(|| gateway.guarantees().owner(), request)).await
                }
                None => {
                    let cluster = session.cluster(self.db, self.connection);
                    let request = session.acquire(&cluster, name, terms, txn.meta());
                    self.waits.during(|| Some(cluster.owner()), request).await
                }
            };
            txn.note(txn::db::Event::Turn);
            if let Err(error) = &locked {
                session.state().is_victim = error.state == SqlState::DEADLOCK_DETECTED;
            }
            if !locked? {
                return Ok(false);
            }
            let owner = session.owner();
            txn.link_waits(WaitLink::Session(owner.clone()));
            self.waits.set_owner(owner);
            // Advance the snapshot to see the previous holder's writes.
            txn.try_catch_up().await.or_sql()?;
        }
        let depth = self.depth;
        self.session.state().count(name, |counts| match of_transaction {
            true => counts.txn = Some(counts.txn.unwrap_or(depth)),
            false => counts.session = counts.session.saturating_add(1),
        });
        Ok(true)
    }

    fn unlock(&self, name: Name) -> SqlResult<bool> {
        let replayed = self.session.replayed_result().transpose()?;
        let mut state = self.session.state();
        let is_held = || state.held.get(&name).is_some_and(|(_, counts)| counts.session > 0);
        let is_held = replayed.unwrap_or_else(is_held);
        state.place.note_result(Some(is_held));
        if is_held {
            state.count(name, |counts| counts.session -= 1);
        } else {
            let mode = if name.1 { "ShareLock" } else { "ExclusiveLock" };
            let text = format!("you don't own a lock of type {mode}");
            state.notices.push(SqlError::new(SqlState::WARNING, text))?;
        }
        Ok(is_held)
    }
}

impl AdvisoryLocks for StatementAdvisory<'_> {
    fn ask<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        request: AdvisoryRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async move {
            // `void` is an empty text.
            Ok(match request {
                AdvisoryRequest::Lock { key, shared, of_transaction, wait } => {
                    let is_had = self.lock(txn, (key, shared), of_transaction, wait).await?;
                    if wait { Datum::text("") } else { Datum::Bool(is_had) }
                }
                AdvisoryRequest::Unlock { key, shared } => Datum::Bool(self.unlock((key, shared))?),
                AdvisoryRequest::ExportSnapshot if !self.may_export => {
                    let text = "must be superuser to export a historical snapshot";
                    return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
                }
                AdvisoryRequest::ExportSnapshot => {
                    let (key, identifier) = crate::snapshot::export(txn, self.depth).await?;
                    self.lock(txn, (key, true), true, true).await?;
                    Datum::text(identifier)
                }
                AdvisoryRequest::UnlockAll => {
                    self.session.unlock_all();
                    Datum::text("")
                }
            })
        })
    }
}
