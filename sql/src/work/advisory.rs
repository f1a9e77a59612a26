//! Advisory locks: PostgreSQL's functions over the cluster's locks ([`txn::db::SessionLocks`]).
//!
//! ```text
//!  pg_advisory_lock ─▶ counts of the session and of its transaction ─▶ one lock of the cluster a key and mode
//!  statement ends   ─▶ what nobody counts any more is given back, before the client hears of the end
//! ```
//!
//! - A1. A session has a lock of the cluster as long as it counts one. Reentrant locks are counted here alone.
//! - A2. What a statement has taken or given back is undone if it runs again (T3 of `work::transaction`): so nothing is given
//!   back before its end, and what it has got stays for the next attempt. An error undoes nothing of the session's locks, as
//!   in PostgreSQL.
//! - A3. A transaction's locks go with the transaction, or with the savepoint that they were taken behind.
//! - A4. While a session has locks, its commits are before the time at which others may have them
//!   ([`txn::db::SessionLocks::lasts`]). Once others have, the session ends: its client believes that it has them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::function::{AdvisoryKey, AdvisoryRequest};
use sql_exec::{AdvisoryLocks, OrSql};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::db::{Db, LockStrength, Released, RowLock, SessionLocks, Txn, TxnError, WaitPolicy};

use crate::catalog::keys;

/// Longest that a statement's end waits until others see that its locks are free.
const RELEASE: Duration = Duration::from_secs(1);
/// Locks that a session may have.
const MAX_LOCKS: usize = 10_000;

/// A key, and whether others may share it: a session may have both.
type Name = (AdvisoryKey, bool);

/// Who wants a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    /// How often the session has taken it.
    session: u32,
    /// The transaction has it, and had so many savepoints when it took it.
    txn: Option<usize>,
}

/// A session's advisory locks.
pub(crate) struct SessionAdvisory(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each has locks of its own.
    database: DatabaseId,
    /// None: the session has no lock.
    cluster: Option<Arc<SessionLocks>>,
    /// What the session has of the cluster, with the lock's number there.
    held: BTreeMap<Name, (u32, Counts)>,
    /// What the present statement has changed, as it was before (A2).
    undo: Vec<(Name, Counts)>,
    /// The present statement has taken or given back a lock of the session's own: no rollback undoes that.
    is_changed: bool,
    notices: Vec<SqlError>,
    /// The present statement was a deadlock's victim, and would be again: what it holds stays.
    is_victim: bool,
}

impl State {
    fn count(&mut self, name: Name, change: impl FnOnce(&mut Counts)) {
        if let Some((_, counts)) = self.held.get_mut(&name) {
            let before = *counts;
            self.undo.push((name, before));
            change(counts);
            self.is_changed |= counts.session != before.session;
        }
    }

    /// Gives back what nobody counts.
    fn give_back(&mut self) -> Vec<Released> {
        self.undo.clear();
        let free: Vec<_> = self.held.extract_if(.., |_, (_, c)| *c == Counts::default()).collect();
        let Some(cluster) = &self.cluster else { return Vec::new() };
        if self.held.is_empty() {
            let ended = self.cluster.take().and_then(|cluster| cluster.end());
            return ended.into_iter().collect();
        }
        let unlock = |((key, _), (number, _)): (Name, (u32, Counts))| {
            cluster.unlock(number, &keys::advisory(self.database, key))
        };
        free.into_iter().map(unlock).collect()
    }
}

impl SessionAdvisory {
    /// None yet, of a session in a database.
    pub(crate) fn new(database: DatabaseId) -> Self {
        SessionAdvisory(Mutex::new(State { database, ..State::default() }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The present statement begins anew.
    pub(crate) fn undo(&self) {
        let mut state = self.state();
        state.notices.clear();
        state.is_changed = false;
        while let Some((name, counts)) = state.undo.pop() {
            if let Some((_, present)) = state.held.get_mut(&name) {
                *present = counts;
            }
        }
    }

    /// The present statement is over, however it ended. Others get what it leaves in a moment.
    pub(crate) fn settle(&self) {
        drop(self.state().give_back());
    }

    /// As [`SessionAdvisory::settle`], and waits for that moment.
    pub(crate) async fn settled(&self, clock: &txn::Clock) {
        let released = {
            let mut state = self.state();
            if state.cluster.is_none() {
                return;
            }
            state.give_back()
        };
        // In time or not: there is nothing more to do.
        let _ = clock.timeout(RELEASE, futures::future::join_all(released)).await;
    }

    /// A function has something to say.
    pub(crate) fn say(&self, notice: SqlError) {
        self.state().notices.push(notice);
    }

    /// True iff the statement that has just ended has taken or given back a lock of the session's own.
    pub(crate) fn has_changed_session(&self) -> bool {
        std::mem::take(&mut self.state().is_changed)
    }

    /// What functions had to say.
    pub(crate) fn notices(&self) -> Vec<SqlError> {
        std::mem::take(&mut self.state().notices)
    }

    /// True iff the statement that has just failed is not worth another attempt.
    pub(crate) fn was_victim(&self) -> bool {
        std::mem::take(&mut self.state().is_victim)
    }

    /// The transaction has ended, or has gone back to the savepoint of this place.
    pub(crate) fn roll_back(&self, savepoint: Option<usize>) {
        for (_, counts) in self.state().held.values_mut() {
            counts.txn = counts.txn.filter(|depth| savepoint.is_some_and(|at| *depth <= at));
        }
    }

    /// The savepoint of this place is gone, and those after it.
    pub(crate) fn release(&self, savepoint: usize) {
        for (_, counts) in self.state().held.values_mut() {
            counts.txn = counts.txn.map(|depth| depth.min(savepoint));
        }
    }

    /// Gives back the session's locks (not the transaction's) at the end of the statement.
    pub(crate) fn unlock_all(&self) {
        let mut state = self.state();
        let names: Vec<Name> = state.held.keys().copied().collect();
        names.into_iter().for_each(|name| state.count(name, |counts| counts.session = 0));
    }

    /// A transaction of the session begins to work, or to commit (A4).
    pub(crate) fn bind(&self, txn: &mut Txn, commits: bool) {
        let state = self.state();
        txn.belongs_to(state.cluster.as_ref().map(|cluster| cluster.owner()));
        if let Some(lasts) = state.cluster.as_ref().filter(|_| commits).and_then(|c| c.lasts()) {
            txn.commit_before(lasts);
        }
    }

    /// Why the session has to end, if it has lost its locks.
    pub(crate) fn lost(&self) -> Option<SqlError> {
        let state = self.state();
        state.cluster.as_ref().filter(|cluster| cluster.is_lost())?;
        let text = "terminating connection because its advisory locks were lost";
        let detail =
            "The node could not reach the others for too long, and they took the session for dead.";
        Some(SqlError::new(SqlState::ADMIN_SHUTDOWN, text).detail(detail))
    }

    /// The session is over.
    pub(crate) fn close(&self) {
        *self.state() = State::default();
    }
}

/// The advisory locks as a statement asks for them.
pub(crate) struct StatementAdvisory<'a> {
    pub(crate) db: &'a Db,
    pub(crate) session: &'a SessionAdvisory,
    /// The number of the session's connection.
    pub(crate) connection: i32,
    pub(crate) lock_timeout: Option<Duration>,
    /// Savepoints of the transaction.
    pub(crate) depth: usize,
}

impl StatementAdvisory<'_> {
    fn cluster(&self) -> Arc<SessionLocks> {
        let mut state = self.session.state();
        let new = || Arc::new(self.db.session_locks(self.connection));
        state.cluster.get_or_insert_with(new).clone()
    }

    /// True iff the lock was to be had.
    async fn lock(
        &self,
        txn: &mut Txn,
        (key, shared): Name,
        of_transaction: bool,
        wait: bool,
    ) -> SqlResult<bool> {
        let name = (key, shared);
        if !self.session.state().held.contains_key(&name) {
            if self.session.state().held.len() >= MAX_LOCKS {
                let text = format!("a session has {MAX_LOCKS} advisory locks at most");
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
            }
            let lock = RowLock {
                strength: if shared { LockStrength::Share } else { LockStrength::Update },
                policy: if wait { WaitPolicy::Block } else { WaitPolicy::Error },
            };
            let cluster = self.cluster();
            let place = keys::advisory(self.session.state().database, key);
            let locked = cluster.lock(&place, lock, self.lock_timeout, Some(txn.meta())).await;
            let number = match locked {
                Ok(number) => number,
                Err(TxnError::Locked) => return Ok(false),
                Err(_) if cluster.is_lost() => {
                    let lost = self.session.lost();
                    return Err(lost.unwrap_or_else(|| SqlError::internal("lost by nobody")));
                }
                Err(error) => {
                    self.session.state().is_victim = matches!(error, TxnError::Deadlock { .. });
                    return Err(error).or_sql();
                }
            };
            self.session.state().held.insert(name, (number, Counts::default()));
            txn.belongs_to(Some(cluster.owner()));
            // Who had the lock before may have written something for who has it next.
            txn.try_catch_up().await.or_sql()?;
        }
        let depth = self.depth;
        self.session.state().count(name, |counts| match of_transaction {
            true => counts.txn = Some(counts.txn.unwrap_or(depth)),
            false => counts.session = counts.session.saturating_add(1),
        });
        Ok(true)
    }

    fn unlock(&self, name: Name) -> bool {
        let mut state = self.session.state();
        if state.held.get(&name).is_some_and(|(_, counts)| counts.session > 0) {
            state.count(name, |counts| counts.session -= 1);
            return true;
        }
        let mode = if name.1 { "ShareLock" } else { "ExclusiveLock" };
        let text = format!("you don't own a lock of type {mode}");
        state.notices.push(SqlError::new(SqlState::WARNING, text));
        false
    }
}

impl AdvisoryLocks for StatementAdvisory<'_> {
    fn ask<'f>(
        &'f self,
        txn: &'f mut Txn,
        request: AdvisoryRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async move {
            // `void` is an empty text.
            Ok(match request {
                AdvisoryRequest::Lock { key, shared, of_transaction, wait } => {
                    let is_had = self.lock(txn, (key, shared), of_transaction, wait).await?;
                    if wait { Datum::text("") } else { Datum::Bool(is_had) }
                }
                AdvisoryRequest::Unlock { key, shared } => Datum::Bool(self.unlock((key, shared))),
                AdvisoryRequest::ExportSnapshot => {
                    let (key, identifier) = super::snapshot::export(txn, self.depth).await?;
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
