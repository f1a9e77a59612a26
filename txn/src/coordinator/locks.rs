//! The locks that a transaction may hold, and their release at a savepoint rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Clock;
use kv::regions::trips::Background;
use tokio::sync::oneshot;

use super::async_locks::AsyncLocks;
use super::buffer::Savepoint;
use super::sender::{FanOutDeadline, Sender, request};
use crate::api::{
    BatchRequest, BatchResponse, HeldLock, LockNumbers, LockStrength, Put, RequestKind, Resolve,
};

/// Completes when the locks are released, or the release has failed and they stay until their owner
/// ends.
pub type Released = oneshot::Receiver<()>;

/// Maximum time to wait for a background lock release.
const RELEASE: Duration = Duration::from_secs(1);

/// A transaction's locks, other than its intents.
pub(super) struct HeldLocks {
    /// Locked keys, with the numbers of their locks.
    pub(super) keys: BTreeMap<Bytes, u32>,
    /// Keys with unreplicated FOR KEY SHARE locks, which need a stricter refresh
    /// (V5 of `isolation`).
    pub(super) kept: BTreeSet<Bytes>,
    /// Rows whose FOR UPDATE locks the leaseholder may not have (V6 of `isolation`).
    pub(super) exclusive: BTreeSet<Bytes>,
    pub(super) asynchronous: AsyncLocks,
    /// See [`super::Txn::protect_locks`].
    pub(super) are_protected: bool,
    /// See [`super::Txn::set_synchronous_locks`].
    pub(super) are_synchronous: bool,
    /// See [`super::Txn::allow_unlocked_reads`].
    pub(super) are_optional: bool,
    pub(super) numbers: LockNumbering,
    /// Locks are being released.
    pub(super) releasing: Option<Released>,
}

impl HeldLocks {
    pub(super) fn new() -> Self {
        HeldLocks {
            keys: BTreeMap::new(),
            kept: BTreeSet::new(),
            exclusive: BTreeSet::new(),
            asynchronous: AsyncLocks::default(),
            are_protected: false,
            are_synchronous: false,
            are_optional: false,
            numbers: LockNumbering::new(),
            releasing: None,
        }
    }

    /// Records the keys that a failed batch locked.
    pub(super) fn note_locked(&mut self, response: &BatchResponse) {
        for key in &response.locked {
            self.keys.entry(key.clone()).or_insert(self.numbers.current);
        }
    }

    /// Forgets a lock that an intent has replaced.
    pub(super) fn forget(&mut self, key: &Bytes) {
        self.keys.remove(key);
        self.kept.remove(key);
        self.exclusive.remove(key);
        self.asynchronous.forget(key);
    }

    /// Adds to writes the locks that they rely on, and that may have been lost.
    pub(super) fn attach(&self, puts: &mut [Put]) {
        self.asynchronous.attach(puts);
        // The row's first lock, or the commit's refresh, already rules out a change.
        let unchecked = HeldLock { since: u64::MAX, strength: LockStrength::Update as i32 };
        for put in puts.iter_mut().filter(|put| self.exclusive.contains(&put.key)) {
            put.lock =
                Some(HeldLock { strength: unchecked.strength, ..put.lock.unwrap_or(unchecked) });
        }
    }

    /// Releases the locks taken since a savepoint, in the background.
    pub(super) fn release_since(&mut self, savepoint: Savepoint, sender: &Sender, txn_id: &Bytes) {
        let Some(numbers) = self.numbers.roll_back(savepoint) else { return };
        self.asynchronous.roll_back(numbers.first);
        let mut keys = Vec::new();
        self.keys.retain(|key, number| {
            let stays = *number < numbers.first;
            if !stays {
                self.kept.remove(key);
                self.exclusive.remove(key);
                keys.push(key.clone());
            }
            stays
        });
        if !keys.is_empty() {
            self.releasing = Some(release(sender, txn_id.clone(), keys, numbers));
        }
    }

    /// Waits up to [`RELEASE`] for the last release.
    pub(super) async fn released(&mut self, clock: &Clock) {
        if let Some(released) = &mut self.releasing {
            let _wait = Background::Cleanup.wait();
            // A timeout or node shutdown needs no handling.
            let _ = clock.timeout(RELEASE, released).await;
        }
        self.releasing = None;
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
    sender.env.tasks.spawn("release-locks", Background::Cleanup.task(Box::pin(release)));
    released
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
