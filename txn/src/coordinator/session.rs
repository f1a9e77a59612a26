//! Session-level locks, which outlive transactions and implement advisory locks.
//!
//! Two sessions never hold conflicting locks on a key, unless one has lost its lock and learns so
//! before it can commit again. This holds across lease changes, node failures and clock skew within
//! the maximum offset.
//!
//! The locks are replicated locks of a transaction that lasts for the session and accesses no data.
//! They queue, take part in deadlock detection and expire like other locks. Each has a unique
//! number by which it is released.
//!
//! - TXN-SESSION-1. The record is written in the same command as the first lock. The session then
//!   keeps its locks until it is aborted, at the earliest `TXN_EXPIRY` after its last heartbeat.
//! - TXN-SESSION-2. [`SessionLocks::lasts`] precedes that expiry by the maximum offset. Session
//!   transactions that commit before it ([`crate::db::Condition::Before`]) precede all that begin
//!   after another session acquires the lock.
//! - TXN-SESSION-3. A requested lock is released if the request is cancelled.
//! - TXN-SESSION-4. A cluster's only node loses its sessions together with its locks. It therefore
//!   grants a lock from memory, and writes the record and the lock only if that lasts, in case a
//!   node joins.
//!
//! A session waits for one lock at a time, but that lock's holder may be waiting for the session's
//! transaction. After a long wait, [`report_wait`] therefore links the session and its transaction
//! in the wait-for graph.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::range::descriptor::RangeDescriptor;

use super::async_locks::{Grant, ROUND_DELAY, replicate};
use super::cleanup::{Outcome, Unresolved};
use super::deadline::CommitDeadline;
use super::error::TxnError;
use super::heartbeat::{Heartbeater, aborted_error};
use super::locks::{Released, release};
use super::row_lock::{Replication, RowLock};
use super::sender::{Backoff, FanOutDeadline, Sender, request};
use super::spans::SpanSet;
use super::state::TxnState;
use super::wait::{LockWait, report_wait};
use crate::api::{
    BatchRequest, ErrorKind, Get, Heartbeat, LockInfo, LockMode, LockNumbers, LockOn, RequestKind,
    Resolve, ShowLocks, Span, TxnMeta, Unlock,
};
use crate::observer::{self, TxnEvent};
use crate::sync::{Mutex, MutexGuard};

/// A session's locks. Released on drop.
pub struct SessionLocks {
    sender: Sender,
    state: Arc<Mutex<State>>,
}

struct State {
    meta: TxnMeta,
    /// Runs from before the first lock.
    heartbeater: Option<Heartbeater>,
    next: u32,
    /// Possibly locked keys, by lock number.
    locks: BTreeMap<u32, Bytes>,
    /// Something was locked, or may have been.
    has_locked: bool,
    /// A caller was given a lock. Until then, an aborted owner has lost nothing and is replaced.
    has_granted: bool,
    /// The locks that are only in memory, by number (TXN-SESSION-4).
    pending: BTreeMap<u32, Grant>,
    /// A task is running [`replicate_pending`].
    is_replicating: bool,
    /// A batch was sent, which may arrive late or have written the record.
    has_sent: bool,
}

/// Replicates the locks that have lasted for a whole pause, until none is pending (TXN-SESSION-4).
async fn replicate_pending(sender: Sender, shared: Weak<Mutex<State>>, mut due: u32) {
    loop {
        sender.env.clock.sleep(ROUND_DELAY).await;
        let Some(shared) = shared.upgrade() else { return };
        let (mut grants, meta, heartbeats) = {
            let mut state = shared.lock().expect("lock poisoned");
            state.is_replicating = !state.pending.is_empty();
            let Some(beats) = state.heartbeater.as_ref().filter(|_| state.is_replicating) else {
                return;
            };
            let grants: Vec<Grant> = state.pending.range(..due).map(|(_, it)| it.clone()).collect();
            due = state.next;
            let now = sender.env.clock.now().raw();
            let heartbeats = beats.state();
            state.has_sent |= !grants.is_empty();
            (grants, TxnMeta { read_ts: now, write_ts: now, ..state.meta.clone() }, heartbeats)
        };
        if grants.is_empty() {
            continue;
        }
        grants.sort_by(|a, b| a.key.cmp(&b.key));
        let result = Box::pin(replicate(&sender, &meta, &heartbeats, grants.clone())).await;
        let mut state = shared.lock().expect("lock poisoned");
        match result {
            Ok(()) => grants.iter().for_each(|it| drop(state.pending.remove(&it.number))),
            // The range also refuses a lock that the session has released meanwhile.
            Err(TxnError::Retry { .. })
                if grants.iter().all(|it| state.pending.contains_key(&it.number)) =>
            {
                // Without heartbeats, the session's deadline stops too (TXN-SESSION-2).
                heartbeats.set(&heartbeats.ended);
                return heartbeats.set(&heartbeats.aborted);
            }
            Err(_) => {}
        }
    }
}

/// Releases a requested lock if the request is cancelled (TXN-SESSION-3).
struct LockRequestGuard<'l> {
    locks: &'l SessionLocks,
    number: u32,
    key: &'l Bytes,
    is_answered: bool,
}

impl Drop for LockRequestGuard<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.locks.state().has_locked = true;
            drop(self.locks.unlock(self.number, self.key));
        }
    }
}

impl SessionLocks {
    pub(crate) fn new(sender: Sender, connection: i32) -> Self {
        let meta = TxnMeta { connection, ..TxnState::begin(&sender.env, 0).meta };
        let locks = BTreeMap::new();
        let state = State {
            meta,
            heartbeater: None,
            next: 1,
            locks,
            has_locked: false,
            has_granted: false,
            pending: BTreeMap::new(),
            is_replicating: false,
            has_sent: false,
        };
        SessionLocks { sender, state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Locks a key and returns the lock's number. `txn` is the session's transaction, which is
    /// blocked meanwhile. A session's locks never conflict with each other. Fails like a locking
    /// read, and keeps the other locks unless [`SessionLocks::is_lost`].
    pub async fn lock(
        &self,
        key: &Bytes,
        lock: RowLock,
        timeout: Option<Duration>,
        txn: Option<&TxnMeta>,
    ) -> Result<u32, TxnError> {
        let number = self.begin(key);
        let mut asked = LockRequestGuard { locks: self, number, key, is_answered: false };
        let is_async = self.sender.is_single_node.get().is_some_and(|test| test());
        if is_async && !self.is_aborted() && self.lock_here(key, lock, number) {
            asked.is_answered = true;
            return Ok(number);
        }
        Box::pin(self.request(asked, (lock, is_async), timeout, txn)).await
    }

    /// Asks the leaseholder for a lock, and waits for it.
    async fn request(
        &self,
        mut asked: LockRequestGuard<'_>,
        (lock, mut is_async): (RowLock, bool),
        timeout: Option<Duration>,
        txn: Option<&TxnMeta>,
    ) -> Result<u32, TxnError> {
        let key = asked.key;
        let number = asked.number;
        self.state().has_sent = true;
        let mut wait = LockWait::default();
        let mut backoff = Backoff::new();
        let mut deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        loop {
            if self.is_aborted() && !self.renew(number, key) {
                return Err(aborted_error());
            }
            let range = self.sender.lookup(key, deadline).await.map_err(TxnError::from_send)?;
            let budget = wait.budget(&self.sender, timeout, None)?;
            let replication = if is_async { Replication::Async } else { Replication::Sync };
            let since = self.sender.env.clock.now();
            let (batch, beats) = self.batch(&range, key, lock.mode(number, replication), since);
            let batch = wait.complete(batch, budget);
            let sent = self.sender.send(range, Arc::new(batch), true, deadline).await;
            let answer = match sent {
                Ok(answer) => answer.response,
                Err(SendError::Moved) if backoff.pause(&self.sender.env, deadline).await => {
                    continue;
                }
                Err(error) => return Err(TxnError::from_send(error)),
            };
            if wait.note(&answer, self.sender.env.clock.monotonic()) {
                wait.turn();
                deadline = self.sender.deadline_in(self.sender.config.op_timeout);
                if let Some(txn) = txn {
                    report_wait(&self.sender, txn, &self.state().meta);
                }
                continue;
            }
            if let Some(error) = &answer.error {
                // A full lock table admits only replicated locks.
                if error.kind() == ErrorKind::TooLarge && std::mem::take(&mut is_async) {
                    continue;
                }
                if answer.locked.is_empty() {
                    if error.kind() == ErrorKind::Aborted
                        && self.renew(number, key)
                        && backoff.pause(&self.sender.env, deadline).await
                    {
                        continue;
                    }
                    asked.is_answered = true;
                    self.state().locks.remove(&number);
                }
                // Here `TooLarge` means that the lock table is full.
                return Err(match error.kind() {
                    ErrorKind::TooLarge => TxnError::TooManyLocks,
                    _ => TxnError::from_server(error),
                });
            }
            if beats
                && let Some(heartbeater) = &self.state().heartbeater
                && let Some(record) = answer.responses.first().and_then(|r| r.record.as_ref())
            {
                heartbeater.learn(record, &self.sender.env);
            }
            asked.is_answered = true;
            if is_async {
                self.note_pending(key, lock, number, since);
            }
            self.note_granted();
            return Ok(number);
        }
    }

    /// Takes a free lock from this node's memory, without a batch.
    fn lock_here(&self, key: &Bytes, lock: RowLock, number: u32) -> bool {
        let since = self.sender.env.clock.now();
        let txn = TxnMeta { read_ts: since.raw(), write_ts: since.raw(), ..self.owner() };
        let mode = lock.mode(number, Replication::Async);
        let keys = std::slice::from_ref(key);
        let found = &mut Default::default();
        if self
            .sender
            .here()
            .is_none_or(|it| it.lock(&txn, keys, mode, LockOn::Name, found).is_err())
        {
            return false;
        }
        self.note_pending(key, lock, number, since);
        self.note_granted();
        true
    }

    fn note_granted(&self) {
        let mut state = self.state();
        state.has_locked = true;
        state.has_granted = true;
    }

    /// Schedules the replication of a lock that was granted from memory (TXN-SESSION-4).
    fn note_pending(&self, key: &Bytes, lock: RowLock, number: u32, since: Timestamp) {
        let grant =
            Grant { key: key.clone(), number, strength: lock.strength, since, fenced_at: 0 };
        let mut state = self.state();
        if let Some(heartbeater) = &state.heartbeater {
            // Without a record, a pusher judges by the age of a lock, and none is older than its owner.
            heartbeater
                .state()
                .note_alive(Timestamp::from_raw(state.meta.min_ts), &self.sender.env);
        }
        state.pending.insert(grant.number, grant);
        if !std::mem::replace(&mut state.is_replicating, true) {
            let task =
                replicate_pending(self.sender.clone(), Arc::downgrade(&self.state), state.next);
            drop(state);
            self.sender.env.tasks.spawn("replicate-session-locks", Box::pin(task));
        }
    }

    /// Allocates a lock number.
    fn begin(&self, key: &Bytes) -> u32 {
        let number = {
            let mut state = self.state();
            let number = state.next;
            state.next += 1;
            state.locks.insert(number, key.clone());
            number
        };
        // An owner that a cancelled request may have given a lock stays, so that `end` removes it.
        let has_locked = self.state().has_locked;
        if !has_locked {
            self.renew(number, key);
        }
        number
    }

    /// Starts a fresh owner transaction if this is the first lock. An owner older than the lease
    /// could no longer create its record.
    fn renew(&self, number: u32, key: &Bytes) -> bool {
        let mut state = self.state();
        if state.has_granted || state.locks.keys().any(|other| *other != number) {
            return false;
        }
        let connection = state.meta.connection;
        let begun = TxnState::begin(&self.sender.env, 0).meta;
        state.meta = TxnMeta { connection, anchor: key.clone(), ..begun };
        state.heartbeater = Some(Heartbeater::start(&self.sender, state.meta.clone()));
        true
    }

    /// Builds a lock request. Returns true if it also writes the still unconfirmed record
    /// (TXN-SESSION-1).
    fn batch(
        &self,
        range: &RangeDescriptor,
        key: &Bytes,
        mode: LockMode,
        now: Timestamp,
    ) -> (BatchRequest, bool) {
        let now = now.raw();
        // Lock keys are never written, so any timestamp works unless it is refused as too old.
        let (txn, beats) = {
            let state = self.state();
            let has_none = |it: &Heartbeater| !it.state().has_record.load(Ordering::SeqCst);
            let beats = mode.replicated && state.heartbeater.as_ref().is_some_and(has_none);
            let txn = TxnMeta { read_ts: now, write_ts: now, ..state.meta.clone() };
            (txn, beats && range.contains_key(&state.meta.anchor))
        };
        let mode = Some(mode);
        let beat =
            beats.then(|| request(RequestKind::Heartbeat(Heartbeat { now, is_committing: false })));
        let get = request(RequestKind::Get(Get { key: key.clone(), lock: true, mode }));
        let requests = beat.into_iter().chain([get]).collect();
        let txn = Some(txn);
        (BatchRequest { txn, requests, packs_rows: true, ..BatchRequest::default() }, beats)
    }

    /// Releases a lock in the background. The receiver signals completion.
    pub fn unlock(&self, number: u32, key: &Bytes) -> Released {
        let txn_id = {
            let mut state = self.state();
            state.locks.remove(&number);
            state.pending.remove(&number);
            state.has_sent = true;
            state.meta.id.clone()
        };
        let numbers = LockNumbers { first: number, last: number };
        let keys = vec![key.clone()];
        release(
            &self.sender,
            Resolve { txn_id, keys, rolled_back: Some(numbers), ..Resolve::default() },
            None,
        )
    }

    /// Returns whether the owner was aborted as expired, so that other sessions may hold its locks.
    pub fn is_lost(&self) -> bool {
        let has_granted = self.state().has_granted;
        has_granted && self.is_aborted()
    }

    fn is_aborted(&self) -> bool {
        self.state().heartbeater.as_ref().is_some_and(Heartbeater::is_aborted)
    }

    /// Returns the time until which the locks are guaranteed, or `None` before the first lock. It
    /// advances while the cluster is reachable.
    pub fn lasts(&self) -> Option<CommitDeadline> {
        let state = self.state();
        state.heartbeater.as_ref().filter(|_| state.has_granted).map(Heartbeater::lasts)
    }

    /// Returns the transaction that owns the locks, for [`super::WaitLink::Session`].
    pub fn owner(&self) -> TxnMeta {
        self.state().meta.clone()
    }

    /// After [`SessionLocks::end`], returns whether this can take new locks, which then share its
    /// background task.
    pub fn is_reusable(&self) -> bool {
        let state = self.state();
        !state.has_sent && state.next < u32::MAX / 2
    }

    /// Releases all locks, if necessary in the background.
    pub fn end(&self) -> Option<Released> {
        let mut state = self.state();
        let heartbeater = state.heartbeater.take()?;
        if !state.has_locked && heartbeater.is_first_beat_queued() {
            return None;
        }
        if !state.has_sent
            && heartbeater.is_first_beat_queued()
            && let Some(here) = self.sender.here()
        {
            observer::report(&self.sender.env, || TxnEvent::Abandoned(state.meta.id.clone()));
            if state.locks.values().all(|key| here.unlock(&state.meta, key, Unlock::Unused).is_ok())
            {
                state.locks.clear();
                state.pending.clear();
                state.has_locked = false;
                state.has_granted = false;
                return None;
            }
        }
        state.has_sent = true;
        let mut keys: Vec<_> = std::mem::take(&mut state.locks).into_values().collect();
        // The anchor's lock may already be released, but the record remains.
        keys.push(state.meta.anchor.clone());
        keys.sort_unstable();
        keys.dedup();
        let meta = state.meta.clone();
        let spans = SpanSet::default();
        let unresolved =
            Unresolved { meta, keys, spans, outcome: Outcome::Aborted, intents: false };
        Some(unresolved.spawn(&self.sender))
    }
}

impl Drop for SessionLocks {
    fn drop(&mut self) {
        drop(self.end());
    }
}

/// Lists the held and awaited locks in a span. The result may be slightly stale.
pub(crate) async fn list_locks(sender: &Sender, span: Span) -> Result<Vec<LockInfo>, TxnError> {
    let bound = FanOutDeadline { each: sender.config.op_timeout, end: Duration::MAX };
    let sent = sender.fan_out(vec![span], bound, |spans| {
        let show = |span: &Span| request(RequestKind::ShowLocks(ShowLocks { span: span.clone() }));
        BatchRequest { requests: spans.iter().map(show).collect(), ..BatchRequest::default() }
    });
    let mut locks = Vec::new();
    for (_, answer) in sent.await.map_err(TxnError::from_send)? {
        if let Some(error) = &answer.response.error {
            return Err(TxnError::from_server(error));
        }
        locks.extend(answer.response.responses.into_iter().flat_map(|response| response.locks));
    }
    Ok(locks)
}
