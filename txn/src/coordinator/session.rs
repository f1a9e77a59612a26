//! Locks that belong to a session, and outlive its transactions: what advisory locks are made of.
//!
//! Promise: of two sessions whose locks on a key conflict one has none, or has lost it and knows so before it can commit
//! anything more. That holds whatever leases, nodes and clocks (within the maximum offset) do.
//!
//! The locks are replicated locks of a transaction that reads and writes nothing, and ends with the session: so they are
//! queued for, take part in the search for deadlocks, and are free once nobody keeps them alive, as all others. Each has a
//! number of its own, by which it is given back.
//!
//! - S1. The record is written with the first lock, in one command. From then on the session has its locks until somebody ends
//!   it, which nobody does before [`TXN_EXPIRY`] is over since its last sign of life.
//! - S2. [`SessionLocks::lasts`] is before that, by the maximum offset. Transactions of the session that commit before it
//!   ([`super::Txn::commit_before`]) are before all that begin once others have the lock.
//! - S3. A lock that is asked for is given back if nobody waits for the answer any more.
//!
//! Nobody waits twice at a time in a session, but what it waits for may be held by one who waits for its transaction. So the
//! graph of waits is told that the two belong together, once one of them has waited for a while ([`tell`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::range::descriptor::RangeDescriptor;
use kv::seam::SendError;

use super::cleanup::{Outcome, Unresolved};
use super::deadline::CommitDeadline;
use super::error::TxnError;
use super::heartbeat::{Heartbeater, aborted_error};
use super::row_lock::RowLock;
use super::sender::{Backoff, FanOutDeadline, Sender, request};
use super::spans::SpanSet;
use super::state::TxnState;
use super::wait::{LockWait, Released, release, tell};
use crate::api::{
    BatchRequest, ErrorKind, Get, Heartbeat, LockMode, LockNumbers, RequestKind, ShowLocks,
    ShownLock, Span, TxnMeta,
};
use crate::sync::{Mutex, MutexGuard};

/// The locks of a session. Dropping them gives them back.
pub struct SessionLocks {
    sender: Sender,
    state: Mutex<State>,
}

struct State {
    meta: TxnMeta,
    /// Runs from before the first lock.
    heartbeater: Option<Heartbeater>,
    next: u32,
    /// By number: what may be locked.
    locks: BTreeMap<u32, Bytes>,
    /// Something was locked, or may have been.
    has_locked: bool,
}

/// A lock that is being asked for (S3).
struct Asked<'l> {
    locks: &'l SessionLocks,
    number: u32,
    key: &'l Bytes,
    is_answered: bool,
}

impl Drop for Asked<'_> {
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
        let state = State { meta, heartbeater: None, next: 1, locks, has_locked: false };
        SessionLocks { sender, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Locks a key, for `txn` if that waits meanwhile. Returns the lock's number; a lock that the session has on the key does
    /// not keep another out. Fails as a locking read does: the session goes on, with all else that it has, unless
    /// [`SessionLocks::is_lost`].
    pub async fn lock(
        &self,
        key: &Bytes,
        lock: RowLock,
        timeout: Option<Duration>,
        txn: Option<&TxnMeta>,
    ) -> Result<u32, TxnError> {
        let number = self.begin(key);
        let mut asked = Asked { locks: self, number, key, is_answered: false };
        let mut wait = LockWait::default();
        let mut backoff = Backoff::new();
        let mut deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        loop {
            if self.is_lost() && !self.renew(number, key) {
                return Err(aborted_error());
            }
            let range = self.sender.lookup(key, deadline).await.map_err(TxnError::from_send)?;
            let budget = wait.budget(&self.sender, timeout, None)?;
            let (batch, beats) = self.batch(&range, key, lock.mode(number, true));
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
                    tell(&self.sender, txn, &self.state().meta);
                }
                continue;
            }
            if let Some(error) = &answer.error {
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
                // Too many of them, not too large a transaction.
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
            self.state().has_locked = true;
            return Ok(number);
        }
    }

    /// A number for a lock.
    fn begin(&self, key: &Bytes) -> u32 {
        let number = {
            let mut state = self.state();
            let number = state.next;
            state.next += 1;
            state.locks.insert(number, key.clone());
            number
        };
        self.renew(number, key);
        number
    }

    /// Begins anew, if this is the first lock: the lease holder may be younger than the session, and a record that is not
    /// there could not be written any more.
    fn renew(&self, number: u32, key: &Bytes) -> bool {
        let mut state = self.state();
        if state.has_locked || state.locks.keys().any(|other| *other != number) {
            return false;
        }
        let connection = state.meta.connection;
        let begun = TxnState::begin(&self.sender.env, 0).meta;
        state.meta = TxnMeta { connection, anchor: key.clone(), ..begun };
        state.heartbeater = Some(Heartbeater::start(&self.sender, state.meta.clone()));
        true
    }

    /// The request for a lock; true if the record goes with it, for nobody has said that it is there (S1).
    fn batch(&self, range: &RangeDescriptor, key: &Bytes, mode: LockMode) -> (BatchRequest, bool) {
        let now = self.sender.env.clock.now().raw();
        // It reads nothing that anybody writes: the time is of no account, but old ones are refused.
        let (txn, beats) = {
            let state = self.state();
            let has_none = |heartbeater: &Heartbeater| heartbeater.lasts().get() == Timestamp::ZERO;
            let beats = state.heartbeater.as_ref().is_some_and(has_none);
            let txn = TxnMeta { read_ts: now, write_ts: now, ..state.meta.clone() };
            (txn, beats && range.contains_key(&state.meta.anchor))
        };
        let mode = Some(mode);
        let beat = beats.then(|| request(RequestKind::Heartbeat(Heartbeat { now })));
        let get = request(RequestKind::Get(Get { key: key.clone(), lock: true, mode }));
        let requests = beat.into_iter().chain([get]).collect();
        let txn = Some(txn);
        (BatchRequest { txn, requests, packs_rows: true, ..BatchRequest::default() }, beats)
    }

    /// Gives a lock back, in the background. What is received says that it is free for others.
    pub fn unlock(&self, number: u32, key: &Bytes) -> Released {
        let txn_id = {
            let mut state = self.state();
            state.locks.remove(&number);
            state.meta.id.clone()
        };
        let numbers = LockNumbers { first: number, last: number };
        release(&self.sender, txn_id, vec![key.clone()], numbers)
    }

    /// Others have taken the session for dead, and may have its locks.
    pub fn is_lost(&self) -> bool {
        self.state().heartbeater.as_ref().is_some_and(Heartbeater::is_aborted)
    }

    /// Until when the session certainly has its locks: it moves on as long as the cluster can be reached. None before the
    /// first lock.
    pub fn lasts(&self) -> Option<CommitDeadline> {
        let state = self.state();
        state.heartbeater.as_ref().filter(|_| state.has_locked).map(Heartbeater::lasts)
    }

    /// The transaction that the locks are of, for [`super::Txn::belongs_to`].
    pub fn owner(&self) -> TxnMeta {
        self.state().meta.clone()
    }

    /// Gives everything back, in the background.
    pub fn end(&self) -> Option<Released> {
        let mut state = self.state();
        let heartbeater = state.heartbeater.take()?;
        if !state.has_locked && heartbeater.is_silent() {
            return None;
        }
        let mut keys: Vec<_> = std::mem::take(&mut state.locks).into_values().collect();
        // The anchor's may be free already, but there is the record.
        keys.push(state.meta.anchor.clone());
        keys.sort_unstable();
        keys.dedup();
        let (meta, spans) = (state.meta.clone(), SpanSet::default());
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

/// The locks in a span, and who waits for some, as of now or nearly so.
pub(crate) async fn shown(sender: &Sender, span: Span) -> Result<Vec<ShownLock>, TxnError> {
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
