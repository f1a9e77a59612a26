//! The advisory locks of a session that runs on a host.
//!
//! The counts move with the session, and the gateway holds the cluster locks (CALLBACK-1). It takes one
//! when the host calls back, and releases it when a report no longer counts it.
//!
//! A replay must not take or release anything, because the gateway has the block's locks already. It
//! runs with an empty set that repeats the host's results.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::function::AdvisoryKey;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Db, SessionLocks, TxnMeta};

use super::{Counts, Name, SessionAdvisory};
use crate::context::callback::{Callback, Callbacks, LockRequest, MovedLock, MovedLocks};

/// The most results that a session notes between two reports.
const MAX_RESULTS: usize = 1 << 16;
/// Stands for an error among the results, which are otherwise 0 and 1.
const FAILED: u8 = 2;

/// Where a session's cluster locks are.
pub(super) enum Place {
    Here,
    Gateway {
        gateway: Arc<dyn Callbacks>,
        /// The locks that the gateway still holds, although nothing counts them.
        unreleased: BTreeSet<Name>,
        /// The results since the last report, and how many precede the running statement.
        results: Vec<u8>,
        settled: usize,
    },
    /// The results to repeat, or `None` once the replay has asked for another.
    Replay(Option<VecDeque<u8>>),
}

impl Place {
    pub(super) fn gateway(&self) -> Option<&Arc<dyn Callbacks>> {
        match self {
            Place::Gateway { gateway, .. } => Some(gateway),
            Place::Here | Place::Replay(_) => None,
        }
    }

    /// Notes whether a call has taken or released its lock, or `None` if it has failed.
    pub(super) fn note_result(&mut self, result: Option<bool>) {
        if let Place::Gateway { results, .. } = self
            && results.len() < MAX_RESULTS
        {
            results.push(result.map_or(FAILED, u8::from));
        }
    }

    pub(super) fn undo_statement(&mut self) {
        if let Place::Gateway { results, settled, .. } = self {
            results.truncate(*settled);
        }
    }

    pub(super) fn end_statement(&mut self, free: impl Iterator<Item = Name>) {
        if let Place::Gateway { unreleased, results, settled, .. } = self {
            unreleased.extend(free);
            *settled = results.len();
        }
    }
}

fn moved((key, is_shared): Name, counts: Counts) -> MovedLock {
    let (kind, key) = match key {
        AdvisoryKey::One(number) => (0, number.cast_unsigned()),
        AdvisoryKey::Two(one, other) => {
            (1, u64::from(one.cast_unsigned()) << 32 | u64::from(other.cast_unsigned()))
        }
        AdvisoryKey::Table(id) => (2, id.into()),
        AdvisoryKey::TableUpkeep(id) => (3, id.into()),
        AdvisoryKey::Snapshot(ts) => (4, ts),
    };
    let depth = counts.txn.map(|depth| depth as u64);
    MovedLock { kind, key, is_shared, session_count: counts.session, depth }
}

fn name_of(lock: &MovedLock) -> Name {
    let key = match lock.kind {
        0 => AdvisoryKey::One(lock.key.cast_signed()),
        1 => AdvisoryKey::Two((lock.key >> 32) as i32, lock.key as i32),
        2 => AdvisoryKey::Table(lock.key as u32),
        3 => AdvisoryKey::TableUpkeep(lock.key as u32),
        _ => AdvisoryKey::Snapshot(lock.key),
    };
    (key, lock.is_shared)
}

impl SessionAdvisory {
    /// Leaves the cluster locks to a gateway.
    pub(in crate::context) fn serve(&mut self, gateway: Arc<dyn Callbacks>) {
        let (unreleased, results) = Default::default();
        self.state.get_mut().unwrap_or_else(PoisonError::into_inner).place =
            Place::Gateway { gateway, unreleased, results, settled: 0 };
    }

    /// Returns the number of locks.
    pub(in crate::context) fn count(&self) -> usize {
        self.used_state().map_or(0, |state| state.held.len())
    }

    /// Returns the counts, for the node that runs the session next.
    pub(in crate::context) fn export(&self) -> Vec<MovedLock> {
        let Some(state) = self.used_state() else { return Vec::new() };
        state.held.iter().map(|(name, (_, counts))| moved(*name, *counts)).collect()
    }

    /// Replaces the counts. A gateway must then [settle](SessionAdvisory::settled) its locks.
    pub(in crate::context) fn import(&self, locks: &[MovedLock]) {
        if locks.is_empty() && !self.is_used() {
            return;
        }
        let mut state = self.state();
        let is_host = state.place.gateway().is_some();
        if is_host {
            state.held = locks.iter().map(|it| (name_of(it), Default::default())).collect();
        }
        state.held.values_mut().for_each(|(_, counts)| *counts = Counts::default());
        for lock in locks {
            if let Some((_, counts)) = state.held.get_mut(&name_of(lock)) {
                let txn = lock.depth.map(|depth| depth as usize);
                *counts = Counts { session: lock.session_count, txn };
            }
        }
    }

    /// Returns a host's results since its last report. The gateway releases the uncounted locks when
    /// it gets this one.
    pub(in crate::context) fn take_results(&self) -> Vec<u8> {
        match self.used_state().as_mut().map(|state| &mut state.place) {
            Some(Place::Gateway { unreleased, results, settled, .. }) => {
                unreleased.clear();
                *settled = 0;
                std::mem::take(results)
            }
            _ => Vec::new(),
        }
    }

    pub(super) async fn lock_on_gateway(
        &self,
        gateway: &(dyn Callbacks + 'static),
        name: Name,
        (waits, timeout): (bool, Option<Duration>),
        txn: &TxnMeta,
    ) -> SqlResult<bool> {
        // If this call is cancelled, the gateway may get the lock all the same.
        if let Place::Gateway { unreleased, .. } = &mut self.state().place {
            unreleased.insert(name);
        }
        let lock = moved(name, Counts::default());
        let txn = txn.clone();
        let timeout = timeout.map(|limit| limit.as_millis() as u64);
        let request = Box::new(LockRequest { lock, waits, timeout, txn });
        let answer = gateway.call(Callback::Lock(request)).await;
        let mut state = self.state();
        if let Place::Gateway { unreleased, .. } = &mut state.place {
            unreleased.remove(&name);
        }
        let is_granted = answer?[0] == 1;
        if is_granted {
            state.held.insert(name, Default::default());
        }
        Ok(is_granted)
    }

    /// Returns the call that releases a host's uncounted locks, if it has any.
    pub(super) fn unlock_on_gateway(&self) -> Option<BoxFuture<'static, ()>> {
        let mut state = self.used_state()?;
        let Place::Gateway { gateway, unreleased, .. } = &mut state.place else { return None };
        let names = std::mem::take(unreleased).into_iter();
        let all: Vec<_> = names.map(|name| moved(name, Counts::default())).collect();
        let gateway = (!all.is_empty()).then(|| gateway.clone())?;
        // A gateway that misses the call releases them after the report.
        Some(Box::pin(
            async move { drop(gateway.send(Callback::Unlock(MovedLocks { all })).await) },
        ))
    }

    /// Returns the gateway's locks. If it is about to take one, `taker` has its node and connection.
    pub fn guarantor(&self, taker: Option<(&Db, i32)>) -> Weak<SessionLocks> {
        let cluster = match taker {
            Some((db, connection)) => Some(self.cluster(db, connection)),
            None => self.used_state().and_then(|state| state.cluster.clone()),
        };
        cluster.as_ref().map(Arc::downgrade).unwrap_or_default()
    }

    /// Takes a lock for a host. Returns false if it is unavailable.
    #[txn::boxed]
    pub async fn lock_for_host(
        &self,
        db: &Db,
        connection: i32,
        request: &LockRequest,
    ) -> SqlResult<bool> {
        let name = name_of(&request.lock);
        // Each entry has its cluster lock, even if no report has counted it yet.
        if self.state().held.contains_key(&name) {
            return self.lost().map_or(Ok(true), Err);
        }
        let terms = (request.waits, request.timeout.map(Duration::from_millis));
        self.acquire(&self.cluster(db, connection), name, terms, &request.txn).await
    }

    /// True if the last report has counted one of these locks.
    pub fn counts_any(&self, locks: &MovedLocks) -> bool {
        let state = self.state();
        let mut found = locks.all.iter().filter_map(|lock| state.held.get(&name_of(lock)));
        found.any(|(_, counts)| *counts != Counts::default())
    }

    /// Releases some locks for a host. The others may have been taken since its last report, and stay
    /// although they have no count.
    #[txn::boxed]
    pub async fn unlock_for_host(&self, locks: &MovedLocks, clock: &txn::Clock) {
        let released = {
            let mut state = self.state();
            let free = locks.all.iter().filter_map(|it| state.held.remove_entry(&name_of(it)));
            let free = free.collect();
            state.release(free)
        };
        super::await_releases(released, clock).await;
    }

    /// Makes an empty set repeat a host's results.
    pub(in crate::context) fn repeat(&self, results: Vec<u8>) {
        self.state().place = Place::Replay(Some(results.into()));
    }

    /// True if a replay has asked for exactly the results that it was given.
    pub fn has_repeated_all(&self) -> bool {
        matches!(&self.state().place, Place::Replay(Some(left)) if left.is_empty())
    }

    /// In a replay, returns the result of the next call.
    pub(super) fn replayed_result(&self) -> Option<SqlResult<bool>> {
        let mut state = self.state();
        let Place::Replay(results) = &mut state.place else { return None };
        let next = results.as_mut().and_then(VecDeque::pop_front).filter(|it| *it != FAILED);
        results.take_if(|_| next.is_none());
        let unknown = || SqlError::new(SqlState::SERIALIZATION_FAILURE, "the replay has diverged");
        Some(next.map(|result| result == 1).ok_or_else(unknown))
    }
}
