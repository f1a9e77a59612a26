//! The gateway's side of lock waits.
//!
//! A server waits at most [`crate::db::Config::lock_poll`] and then answers `Waiting`, and the
//! gateway resends the batch. This detects dead nodes during a wait and ends the waits of departed
//! clients. The gateway keeps waiting until `lock_timeout` or until the caller drops the operation.
//! Each response resets the operation timeout.
//!
//! - N1. `Waiting` guarantees that this delivery had and will have no effect, so even a
//!   non-idempotent batch may be resent.
//! - N2. `lock_timeout` applies per key, from when the request began to wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::Txn;
use super::buffer::Savepoint;
use super::error::TxnError;
use super::sender::{FanOutDeadline, Sender, request};
use crate::api::{
    BatchRequest, BatchResponse, ErrorKind, LockNumbers, RequestKind, Resolve, Ticket, TxnMeta,
    Wait,
};

/// Completes when the locks are released, or the release has failed and they stay until their owner
/// ends.
pub type Released = oneshot::Receiver<()>;

/// Maximum time to wait for a background lock release.
const RELEASE: Duration = Duration::from_secs(1);

/// Lets a layer with waits of its own take part in deadlock detection.
pub trait LockWaitObserver: Send + Sync {
    /// Called a few times a second while `txn` waits for a lock. The observer reports the
    /// transactions that wait for `txn` with [`crate::db::Db::report_wait`].
    fn is_waiting(&self, txn: &TxnMeta);
}

/// An operation's lock waits across resends.
#[derive(Debug, Default)]
pub(super) struct LockWait {
    /// Queue position and start of the wait for each key, from the previous round.
    last: BTreeMap<Bytes, (u64, Duration)>,
    next: BTreeMap<Bytes, (u64, Duration)>,
}

impl LockWait {
    /// Records a response. Returns true if it is `Waiting`.
    pub(super) fn note(&mut self, response: &BatchResponse, now: Duration) -> bool {
        let Some(error) = response.error.as_ref() else { return false };
        if error.kind != ErrorKind::Waiting as i32 {
            return false;
        }
        let Ticket { key, number } = error.ticket.clone().unwrap_or_default();
        let waited = Duration::from_millis(error.waited_ms.into());
        let since = self.last.get(&key).map_or(now.saturating_sub(waited), |(_, since)| *since);
        self.next.insert(key, (number, since));
        true
    }

    /// Ends a round of responses.
    pub(super) fn turn(&mut self) {
        self.last = std::mem::take(&mut self.next);
    }

    fn longest(&self, now: Duration) -> Duration {
        let since = self.last.values().map(|(_, since)| *since).min();
        since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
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
            Some(left) => Ok(left.clamp(Duration::from_millis(1), sender.config.lock_poll)),
            None => Ok(sender.config.lock_poll),
        }
    }

    /// Adds the wait limit and queue tickets to a batch.
    pub(super) fn complete(&self, batch: BatchRequest, longest: Duration) -> BatchRequest {
        let ticket = |(key, (number, _)): (&Bytes, &(u64, Duration))| Ticket {
            key: key.clone(),
            number: *number,
        };
        let millis = u32::try_from(longest.as_millis()).unwrap_or(u32::MAX);
        let tickets = self.last.iter().map(ticket).collect();
        BatchRequest { max_wait_ms: Some(millis), tickets, ..batch }
    }
}

/// Releases the locks with these numbers in the background. The receiver signals when the attempt
/// ends.
pub(super) fn release(
    sender: &Sender,
    txn_id: Bytes,
    keys: Vec<Bytes>,
    numbers: LockNumbers,
) -> Released {
    let (done, released) = oneshot::channel();
    let of_task = sender.clone();
    let release = async move {
        let bound = FanOutDeadline { each: of_task.config.op_timeout, end: Duration::MAX };
        let sent = of_task.fan_out(keys, bound, |keys| {
            let resolve = Resolve {
                txn_id: txn_id.clone(),
                keys: keys.to_vec(),
                rolled_back: Some(numbers),
                ..Resolve::default()
            };
            let requests = vec![request(RequestKind::Resolve(Box::new(resolve)))];
            BatchRequest { requests, ..BatchRequest::default() }
        });
        // On failure, waiters detect the locks as orphaned once the transaction has ended.
        let _ = sent.await;
        // The receiver may have been dropped.
        let _ = done.send(());
    };
    sender.env.tasks.spawn("release-locks", Box::pin(release));
    released
}

/// Reports an edge from `waiter` to `holder` to the wait-for graph.
pub(crate) fn tell(sender: &Sender, waiter: &TxnMeta, holder: &TxnMeta) {
    if waiter.anchor.is_empty() || holder.anchor.is_empty() {
        return;
    }
    let wait = Wait { holder: holder.clone(), key: Bytes::new() };
    let batch = BatchRequest {
        txn: Some(waiter.clone()),
        requests: vec![request(RequestKind::ReportWait(Box::new(wait)))],
        ..BatchRequest::default()
    };
    let (sender, anchor) = (sender.clone(), waiter.anchor.clone());
    let tasks = sender.env.tasks.clone();
    let told = async move {
        let deadline = sender.deadline_in(sender.config.heartbeat_interval);
        // Reports are repeated, so a loss is harmless.
        let _ = sender.send_to_key(&anchor, Arc::new(batch), true, deadline).await;
    };
    tasks.spawn("tell-session", Box::pin(told));
}

impl Txn {
    /// Returns how long the next batch may wait at the server, or `LockTimeout`.
    pub(super) fn wait_budget(&self, wait: &LockWait) -> Result<Duration, TxnError> {
        if let Some(owner) = self.session.as_ref().filter(|_| !wait.last.is_empty()) {
            tell(&self.sender, owner, &self.state.meta);
        }
        if let Some(observer) = self.wait_observer.as_ref().filter(|_| !wait.last.is_empty()) {
            observer.is_waiting(&self.state.meta);
        }
        wait.budget(&self.sender, self.lock_timeout, self.deadline)
    }

    /// Sets the observer of this transaction's lock waits.
    pub fn observe_lock_waits(&mut self, observer: Arc<dyn LockWaitObserver>) {
        self.wait_observer = Some(observer);
    }

    /// Links the transaction to its session's locks ([`super::SessionLocks::owner`]) for deadlock
    /// detection: their waiters also wait for this transaction.
    pub fn belongs_to(&mut self, owner: Option<TxnMeta>) {
        self.session = owner;
    }

    /// Makes another transaction the victim of any deadlock. Call this before the first lock.
    pub fn prevail_in_deadlocks(&mut self) {
        // Retries count up from zero and never get this far.
        self.state.meta.priority = 1 << 30;
    }

    /// Sets the lock timeout. `None` waits indefinitely.
    pub fn set_lock_timeout(&mut self, limit: Option<Duration>) {
        self.lock_timeout = limit;
    }

    /// Sets the client's connection ID, for lock diagnostics.
    pub fn set_connection(&mut self, connection: i32) {
        self.state.meta.connection = connection;
    }

    /// Records the keys that a failed batch locked.
    pub(super) fn note_locked(&mut self, response: &BatchResponse) {
        let number = self.lock_numbers.current;
        for key in &response.locked {
            self.locks.entry(key.clone()).or_insert(number);
        }
    }

    /// Releases the locks taken since a savepoint, in the background.
    pub(super) fn release_since(&mut self, savepoint: Savepoint) {
        let Some(numbers) = self.lock_numbers.roll_back(savepoint) else { return };
        self.local_locks.retain(|_, number| *number < numbers.first);
        let mut keys = Vec::new();
        self.locks.retain(|key, number| {
            let stays = *number < numbers.first;
            if !stays {
                self.kept.remove(key);
                keys.push(key.clone());
            }
            stays
        });
        if keys.is_empty() {
            return;
        }
        let txn_id = self.state.meta.id.clone();
        self.releasing = Some(release(&self.sender, txn_id, keys, numbers));
    }

    /// Waits up to a second for [`Txn::rollback_to`] or [`Txn::rollback`] to release locks, so that
    /// a subsequent non-waiting request does not meet them.
    #[kv::boxed]
    pub async fn released(&mut self) {
        if let Some(released) = &mut self.releasing {
            // A timeout or node shutdown needs no handling.
            let _ = self.sender.env.clock.timeout(RELEASE, released).await;
        }
        self.releasing = None;
    }
}

/// Numbers locks by the interval between savepoints in which they were taken.
#[derive(Debug)]
pub(super) struct LockNumbering {
    current: u32,
    /// Something was locked with the current number.
    used: bool,
    /// Savepoints, with the first number after each.
    marks: Vec<(Savepoint, u32)>,
}

impl LockNumbering {
    pub(super) fn new() -> Self {
        LockNumbering { current: 1, used: false, marks: Vec::new() }
    }

    /// The number of a lock that is taken now.
    pub(super) fn take(&mut self) -> u32 {
        self.used = true;
        self.current
    }

    pub(super) fn mark(&mut self, savepoint: Savepoint) {
        if self.used {
            self.current = self.current.saturating_add(1);
            self.used = false;
        }
        self.marks.push((savepoint, self.current));
    }

    /// Drops later savepoints but keeps their locks.
    pub(super) fn keep_since(&mut self, savepoint: Savepoint) {
        if let Some(at) = self.marks.iter().rposition(|(mark, _)| *mark == savepoint) {
            self.marks.truncate(at + 1);
        }
    }

    pub(super) fn forget(&mut self, savepoint: Savepoint) {
        if let Some(at) = self.marks.iter().rposition(|(mark, _)| *mark == savepoint) {
            self.marks.truncate(at);
        }
    }

    /// Returns the lock numbers to release, if any.
    fn roll_back(&mut self, savepoint: Savepoint) -> Option<LockNumbers> {
        let at = self.marks.iter().rposition(|(mark, _)| *mark == savepoint)?;
        self.marks.truncate(at + 1);
        let first = self.marks[at].1;
        let last = self.current;
        if first == last && !self.used {
            return None;
        }
        self.current = last.saturating_add(1);
        self.used = false;
        Some(LockNumbers { first, last })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::buffer::WriteBuffer;

    #[test]
    fn a_savepoint_costs_a_number_only_if_something_is_locked() {
        let mut buffer = WriteBuffer::new(10, 10);
        let mut line = LockNumbering::new();
        for _ in 0..3 {
            let savepoint = buffer.savepoint().unwrap();
            line.mark(savepoint);
            assert_eq!(line.roll_back(savepoint), None);
            line.forget(savepoint);
        }
        assert_eq!(line.take(), 1);
        let outer = buffer.savepoint().unwrap();
        line.mark(outer);
        assert_eq!(line.take(), 2);
        let inner = buffer.savepoint().unwrap();
        line.mark(inner);
        assert_eq!(line.take(), 3);
        assert_eq!(line.roll_back(inner), Some(LockNumbers { first: 3, last: 3 }));
        assert_eq!(line.take(), 4);
        assert_eq!(line.roll_back(outer), Some(LockNumbers { first: 2, last: 4 }));
        assert_eq!(line.roll_back(inner), None, "it is gone");
        assert_eq!(line.take(), 5);
        assert_eq!(line.roll_back(outer), Some(LockNumbers { first: 2, last: 5 }));
    }
}
