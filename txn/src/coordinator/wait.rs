//! The gateway's side of lock waits.
//!
//! A server waits at most [`crate::db::Config::lock_poll`] and then answers `Waiting`, and the
//! gateway resends the batch. This detects dead nodes during a wait and ends the waits of departed
//! clients. The gateway keeps waiting until `lock_timeout` or until the caller drops the operation.
//! Each response resets the operation timeout.
//!
//! - TXN-WAIT-1. `Waiting` guarantees that this delivery had and will have no effect, so even a
//!   non-idempotent batch may be resent.
//! - TXN-WAIT-2. `lock_timeout` applies per key, from when the request began to wait for it.
//! - TXN-WAIT-3. A waiting transaction is in the wait-for graph whenever others can wait for it.
//!   One that has only read has no anchor, but its session may hold advisory locks, schema locks or
//!   leases. Its read then waits as a *stand-in*, which has an anchor and an ID of its own. A push
//!   that finds the stand-in aborted therefore says nothing about the transaction's later writes.
//! - TXN-WAIT-4. A transaction that waits for a separate one of its session has an edge to it,
//!   because the waiters of its own locks depend on that one too.
//! - TXN-WAIT-5. A read that is *suspended*, so that its caller can reconsider a key, keeps its place
//!   in the queue and the start of its wait.
//! - TXN-WAIT-6. A waiter is missing from its server's graph between a response and the resend.
//!   Distant waiters with equal rounds could take turns there forever, and hide their cycle. Their
//!   rounds therefore get random lengths.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::error::TxnError;
use super::policy::OnDeadlock;
use super::row_lock::RowLock;
use super::sender::{Sender, request};
use super::state::new_id;
use super::{Access, TxnHandle};
use crate::api::{
    BatchRequest, BatchResponse, ErrorKind, RequestKind, Ticket, TxnMeta, Wait, WaitPolicy,
};

/// The age from which a distant waiter varies its rounds. Most deadlocks are broken sooner.
const VARIES_AFTER: Duration = Duration::from_secs(1);

/// Lets a layer with waits of its own take part in deadlock detection.
pub trait LockWaitObserver: Send + Sync {
    /// Called a few times a second while `txn` waits for a lock. The observer reports the
    /// transactions that wait for `txn` with [`crate::db::Db::report_wait`].
    fn is_waiting(&self, txn: &TxnMeta);
}

/// Something outside a transaction that its lock waits concern.
pub enum WaitLink<'t> {
    /// The owner of its session's locks ([`super::SessionLocks::owner`]), whose waiters also wait for it.
    Session(Option<TxnMeta>),
    /// A transaction that cannot continue while this one waits (TXN-WAIT-4).
    Main(&'t TxnHandle),
    /// Every other transaction of a deadlock, one of which becomes the victim. Set before the first lock.
    Prevailing,
    /// A layer with waits of its own.
    Observer(Arc<dyn LockWaitObserver>),
    /// Once this holds, waits end with `LockTimeout`. A commit that ends so has a known outcome
    /// (TXN-WAIT-1), unlike one that is dropped.
    Cancellation(Box<dyn Fn() -> bool + Send + Sync>),
}

/// How a transaction waits for locks.
#[derive(Default)]
pub(super) struct WaitOptions {
    /// The transaction that owns this session's advisory locks.
    session: Option<TxnMeta>,
    /// The session's main transaction, if it waits for this one (TXN-WAIT-4).
    main: Option<Box<TxnMeta>>,
    observer: Option<Arc<dyn LockWaitObserver>>,
    /// A deadlock has failed the current statement, and the transaction still has its locks.
    pub(super) is_victim: bool,
    /// The wait that [`TxnHandle::get_many_or_suspend`] resumes. `TxnHandle::settle` resets it.
    pub(super) resumed: Option<SuspendedWait>,
    /// See [`WaitLink::Cancellation`].
    is_cancelled: Option<Box<dyn Fn() -> bool + Send + Sync>>,
}

/// The place of a locking read in a key's queue (TXN-WAIT-5). The default has none.
#[derive(Default)]
pub struct SuspendedWait(BTreeMap<Bytes, (u64, Duration)>);

impl SuspendedWait {
    /// Returns the awaited key.
    pub fn key(&self) -> Option<&Bytes> {
        self.0.keys().next()
    }
}

impl WaitOptions {
    /// Returns whether a locking read must be suspended, because it waits for a new key.
    pub(super) fn suspends(&mut self, wait: &LockWait) -> bool {
        let is_new = |it: &&mut SuspendedWait| !it.0.keys().eq(wait.last.keys());
        let Some(resumed) = self.resumed.as_mut().filter(is_new) else { return false };
        resumed.0.clone_from(&wait.last);
        true
    }

    /// Returns whether `error` is a deadlock that fails only the statement.
    pub(super) fn survives(&mut self, error: &TxnError, policy: OnDeadlock) -> bool {
        self.is_victim =
            policy != OnDeadlock::FailTransaction && matches!(error, TxnError::Deadlock { .. });
        self.is_victim
    }
}

/// An operation's lock waits across resends.
#[derive(Debug, Default)]
pub(super) struct LockWait {
    /// Queue position and start of the wait for each key, from the previous round.
    last: BTreeMap<Bytes, (u64, Duration)>,
    next: BTreeMap<Bytes, (u64, Duration)>,
    /// The ID and anchor under which the operation waits, if not the transaction's (TXN-WAIT-3).
    stand_in: Option<(Bytes, Bytes)>,
    /// The time spent waiting at servers, in the ended rounds and in the current one.
    queued_ms: u32,
    round_ms: u32,
}

impl LockWait {
    /// Begins an operation that keeps the statement's place in a queue, if it meets the same lock.
    pub(super) fn resuming(options: &WaitOptions) -> Self {
        let last = options.resumed.as_ref().map(|it| it.0.clone()).unwrap_or_default();
        LockWait { last, ..LockWait::default() }
    }

    /// Records a response. Returns true if it is `Waiting`.
    pub(super) fn note(&mut self, response: &BatchResponse, now: Duration) -> bool {
        let Some(error) = response.error.as_ref() else { return false };
        if error.kind != ErrorKind::Waiting as i32 {
            return false;
        }
        let Ticket { key, number } = error.ticket.clone().unwrap_or_default();
        let waited = Duration::from_millis(error.waited_ms.into());
        self.round_ms = self.round_ms.max(error.waited_ms);
        let began = now.saturating_sub(waited);
        let since = self.last.get(&key).map_or(began, |(_, since)| *since);
        self.next.insert(key, (number, since));
        true
    }

    /// Ends a round of responses.
    pub(super) fn turn(&mut self) {
        self.last = std::mem::take(&mut self.next);
        self.queued_ms = self.queued_ms.saturating_add(std::mem::take(&mut self.round_ms));
    }

    fn longest(&self, now: Duration) -> Duration {
        let since = self.last.values().map(|(_, since)| *since).min();
        since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Returns the length of the next round (TXN-WAIT-6).
    fn round(&self, sender: &Sender, now: Duration) -> Duration {
        let poll = sender.config.lock_poll;
        let waited = self.longest(now);
        let queued = Duration::from_millis(self.queued_ms.into());
        // Waiters that are missing for under a fifth of the time meet anyway.
        if waited < VARIES_AFTER || queued * 5 > waited * 4 {
            return poll;
        }
        poll - Duration::from_millis(sender.env.rng.below(u64::from(millis(poll)) / 2 + 1))
    }

    /// Returns how long the next batch may wait at the server, or `LockTimeout`.
    pub(super) fn budget(
        &self,
        sender: &Sender,
        lock_timeout: Option<Duration>,
        deadline: Option<Duration>,
    ) -> Result<Duration, TxnError> {
        let now = sender.env.clock.monotonic();
        let of_lock = lock_timeout.map(|limit| limit.saturating_sub(self.longest(now)));
        let of_txn = deadline.map(|deadline| deadline.saturating_sub(now));
        match of_lock.into_iter().chain(of_txn).min() {
            Some(Duration::ZERO) if !self.last.is_empty() => Err(TxnError::LockTimeout),
            // The batch carries whole milliseconds.
            Some(left) => Ok(left.clamp(Duration::from_millis(1), self.round(sender, now))),
            None => Ok(self.round(sender, now)),
        }
    }

    /// Returns the transaction as the wait-for graph knows it during this operation.
    fn waiter(&self, txn: TxnMeta) -> TxnMeta {
        match self.stand_in.clone() {
            Some((id, anchor)) => TxnMeta { id, anchor, ..txn },
            None => txn,
        }
    }

    /// Returns the places in queues that the next delivery regains.
    pub(super) fn tickets(&self) -> Vec<Ticket> {
        let ticket = |(key, (number, _)): (&Bytes, &(u64, Duration))| Ticket {
            key: key.clone(),
            number: *number,
        };
        self.last.iter().map(ticket).collect()
    }

    /// Adds the wait limit and queue tickets to a batch.
    pub(super) fn complete(&self, mut batch: BatchRequest, longest: Duration) -> BatchRequest {
        batch.txn = batch.txn.take().map(|txn| self.waiter(txn));
        BatchRequest { max_wait_ms: Some(millis(longest)), tickets: self.tickets(), ..batch }
    }
}

/// Converts a wait limit for a request.
pub(super) fn millis(limit: Duration) -> u32 {
    u32::try_from(limit.as_millis()).unwrap_or(u32::MAX)
}

/// Reports an edge from `waiter` to `holder` to the wait-for graph.
pub(crate) fn report_wait(sender: &Sender, waiter: &TxnMeta, holder: &TxnMeta) {
    // No lock wait leads to a transaction without an anchor. Those that wait for it through another
    // layer are reported as waiting for the next anchored one (TXN-WAIT-3).
    if waiter.anchor.is_empty() || holder.anchor.is_empty() {
        return;
    }
    let wait = Wait { holder: holder.clone(), key: Bytes::new(), yields: false };
    let batch = BatchRequest {
        txn: Some(waiter.clone()),
        requests: vec![request(RequestKind::ReportWait(Box::new(wait)))],
        ..BatchRequest::default()
    };
    let sender = sender.clone();
    let anchor = waiter.anchor.clone();
    let tasks = sender.env.tasks.clone();
    let report = async move {
        let deadline = sender.deadline_in(sender.config.heartbeat_interval);
        // Reports are repeated, so a loss is harmless.
        let _ = sender.send_to_key(&anchor, Arc::new(batch), true, deadline).await;
    };
    tasks.spawn("tell-session", Box::pin(report));
}

impl TxnHandle {
    /// Returns how long the next batch may wait at the server, or `LockTimeout`.
    pub(super) fn wait_budget(&self, wait: &LockWait) -> Result<Duration, TxnError> {
        if !wait.last.is_empty() {
            if self.waits.is_cancelled.as_ref().is_some_and(|is_cancelled| is_cancelled()) {
                return Err(TxnError::LockTimeout);
            }
            // Only a transaction that waits can be in a cycle. Reports expire, so each round repeats
            // them.
            let waiter = wait.waiter(self.state.meta.clone());
            for blocked in self.waits.session.iter().chain(self.waits.main.as_deref()) {
                report_wait(&self.sender, blocked, &waiter);
            }
            if let Some(observer) = &self.waits.observer {
                observer.is_waiting(&waiter);
            }
        }
        wait.budget(&self.sender, self.policy.lock_timeout.0, self.deadline)
    }

    /// Gives a plain read that has begun to wait a place in the wait-for graph, if it needs one
    /// (TXN-WAIT-3).
    pub(super) fn enter_wait_graph(&self, wait: &mut LockWait) {
        let WaitOptions { session, main, observer, .. } = &self.waits;
        if (session.is_some() || main.is_some() || observer.is_some())
            && self.state.meta.anchor.is_empty()
            && wait.stand_in.is_none()
            && let Some(key) = wait.last.keys().find(|key| !key.is_empty()).cloned()
        {
            wait.stand_in = Some((new_id(&self.sender.env), key));
        }
    }

    /// Like [`crate::db::Access::Lock`], but returns `None` once it has waited a round for another key
    /// than that of `wait`, which then names the new one. Some keys may stay locked.
    #[kv::boxed]
    pub async fn get_many_or_suspend(
        &mut self,
        keys: &[Bytes],
        lock: RowLock,
        wait: &mut SuspendedWait,
    ) -> Result<Option<Vec<Option<Bytes>>>, TxnError> {
        self.begin_read(Access::Lock(lock), keys)?;
        self.waits.resumed = Some(std::mem::take(wait));
        let read = self.read_keys(keys, Some(lock), None).await;
        *wait = self.waits.resumed.take().unwrap_or_default();
        match self.settle(read) {
            Err(TxnError::Locked) if lock.policy == WaitPolicy::Block => Ok(None),
            read => read.map(|read| Some(read.values)),
        }
    }

    /// Replaces the link of this kind.
    pub fn link_waits(&mut self, link: WaitLink<'_>) {
        match link {
            WaitLink::Session(owner) => self.waits.session = owner,
            WaitLink::Main(main) => {
                // Without an anchor it has no locks.
                let main = Some(main.meta()).filter(|meta| !meta.anchor.is_empty());
                self.waits.main = main.cloned().map(Box::new);
            }
            // Retries count up from zero and never get this far.
            WaitLink::Prevailing => self.state.meta.priority = 1 << 30,
            WaitLink::Observer(observer) => self.waits.observer = Some(observer),
            WaitLink::Cancellation(is_cancelled) => self.waits.is_cancelled = Some(is_cancelled),
        }
    }

    /// Returns whether the transaction has survived a deadlock since the last call.
    pub fn take_survived_deadlock(&mut self) -> bool {
        std::mem::take(&mut self.waits.is_victim)
    }
}
