//! The locks that a transaction may hold, and their release at a savepoint rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{FutureExt, Shared};
use kv::clock::{Clock, Timestamp};
use kv::mutant::Mutant;
use kv::regions::trips::Background;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::async_locks::AsyncLocks;
use super::buffer::Savepoint;
use super::cleanup::resolve_all;
use super::config::Config;
use super::read_ahead::ReadsAhead;
use super::sender::Sender;
use super::spans::SpanSet;
use crate::api::{
    Announcement, BatchResponse, HeldLock, LockMode, LockNumbers, LockStrength, Put, Resolve,
    SequenceRange, Span, TxnMeta, Unlock,
};
use crate::task::Start;

/// Completes when the locks are released, or the release has failed and they stay until their owner
/// ends.
pub type Released = Shared<oneshot::Receiver<()>>;

/// Completes when a background attempt to send writes has ended.
pub(super) type WritesSent = Shared<oneshot::Receiver<()>>;

/// Maximum time to wait for a background lock release.
const RELEASE: Duration = Duration::from_secs(1);

/// The numbers of a key's locks.
pub(super) struct KeyNumbers {
    /// Covers all requests, since even a failed one may have locked the key.
    requested: LockNumbers,
    /// The first grant of each strength, strongest first, or zero.
    granted: [u32; 4],
    /// The key had no row at its last locking read.
    is_new: bool,
    pub(super) announcement: Announcement,
}

impl KeyNumbers {
    fn new(requested: LockNumbers, granted: [u32; 4]) -> Self {
        KeyNumbers { requested, granted, is_new: false, announcement: Announcement::None }
    }

    /// Returns the number of the first grant that has at least this strength.
    fn of(&self, strength: LockStrength) -> Option<u32> {
        self.granted[..=strength as usize].iter().copied().filter(|number| *number > 0).min()
    }
}

/// The responses that await their locking reads (LOCK-AHEAD-1).
#[derive(Default)]
pub(super) struct EarlyReads {
    pub(super) ts: Timestamp,
    pub(super) values: BTreeMap<Bytes, (LockMode, Option<Bytes>)>,
    /// A key occurs here once for each further read that its response serves.
    pub(super) repeated: Vec<Bytes>,
}

/// A transaction's locks, other than its intents.
pub(super) struct HeldLocks {
    /// Locked keys, with the numbers of their locks.
    pub(super) keys: BTreeMap<Bytes, KeyNumbers>,
    /// The keys that were requested under a savepoint, ascending by the number of the request. A
    /// rollback visits only its end. It may also have keys that are no longer listed.
    requests: Vec<(u32, Bytes)>,
    /// The locks of the last request are not in `keys` (`stored_locks`).
    pub(super) are_stored: bool,
    /// A lock table was full since the last flush.
    pub(super) was_refused: bool,
    /// A scan was sent as a request, which may have locked rows without returning them.
    pub(super) may_be_unlisted: bool,
    /// Keys with unreplicated FOR KEY SHARE locks, which need a stricter refresh
    /// (ISOLATION-5).
    pub(super) kept: BTreeSet<Bytes>,
    /// Rows whose FOR UPDATE locks the leaseholder may not have (ISOLATION-6).
    pub(super) exclusive: BTreeSet<Bytes>,
    pub(super) asynchronous: AsyncLocks,
    pub(super) early: Option<Box<EarlyReads>>,
    /// The reads that precede locks. A rollback voids them too.
    pub(super) reads_ahead: Option<Box<ReadsAhead>>,
    /// See [`super::StatementOptions::protects_locks`].
    pub(super) are_protected: bool,
    /// See [`super::StatementOptions::has_synchronous_locks`].
    pub(super) are_synchronous: bool,
    /// See [`super::StatementOptions::is_optimistic`].
    pub(super) are_optional: bool,
    pub(super) numbers: LockNumbering,
    /// See [`crate::db::WriteStatus::turns`].
    pub(super) turns: u64,
    /// Locks are being released.
    pub(super) releasing: Option<Released>,
    /// The latest pipelined writes, which a rollback must not overtake.
    pub(super) sending: Option<WritesSent>,
}

impl HeldLocks {
    pub(super) fn new() -> Self {
        HeldLocks {
            keys: BTreeMap::new(),
            requests: Vec::new(),
            are_stored: false,
            was_refused: false,
            may_be_unlisted: false,
            kept: BTreeSet::new(),
            exclusive: BTreeSet::new(),
            asynchronous: AsyncLocks::default(),
            early: None,
            reads_ahead: None,
            are_protected: false,
            are_synchronous: false,
            are_optional: false,
            numbers: LockNumbering::new(),
            turns: 0,
            releasing: None,
            sending: None,
        }
    }

    /// Lists a request for a lock, unless an earlier grant covers it.
    pub(super) fn add(&mut self, key: Bytes, strength: LockStrength) {
        let requested = LockNumbers { first: self.numbers.current, last: self.numbers.current };
        let undoable = self.numbers.has_marks().then(|| key.clone());
        let numbers = self.keys.entry(key).or_insert(KeyNumbers::new(requested, [0; 4]));
        if numbers.of(strength).is_none() {
            numbers.requested.last = requested.last;
            undoable.into_iter().for_each(|key| self.note_request(key));
        }
    }

    /// Notes that a key's last request has the current number.
    fn note_request(&mut self, key: Bytes) {
        match self.requests.len() > 2 * self.keys.len() {
            true => self.list_requests(),
            false => self.requests.push((self.numbers.current, key)),
        }
    }

    /// Builds [`Self::requests`] from the listed keys.
    fn list_requests(&mut self) {
        let undoable = self.keys.iter().take_while(|_| self.numbers.has_marks());
        self.requests = undoable.map(|(key, held)| (held.requested.last, key.clone())).collect();
        self.requests.sort_by_key(|(number, _)| *number);
    }

    /// Forgets the locks with a number from `first` on. Returns their keys, ascending.
    fn forget_since(&mut self, first: u32) -> Vec<Bytes> {
        let later = self.requests.partition_point(|(number, _)| *number < first);
        let mut keys: Vec<_> = self.requests.drain(later..).map(|(_, key)| key).collect();
        keys.sort_unstable();
        keys.retain(|key| {
            let held = self.keys.get_mut(key).filter(|held| held.requested.last >= first);
            let Some(held) = held else { return false };
            held.requested.last = first - 1;
            held.granted = held.granted.map(|it| if it < first { it } else { 0 });
            if held.of(LockStrength::KeyShare).is_none() {
                self.kept.remove(key);
            }
            if held.of(LockStrength::Update).is_none() {
                self.exclusive.remove(key);
            }
            match held.requested.first < first {
                true => self.requests.push((first - 1, key.clone())),
                false => drop(self.keys.remove(key)),
            }
            true
        });
        keys
    }

    /// Notes the grant of a lock, if its key is listed.
    pub(super) fn note_granted(&mut self, key: &[u8], strength: LockStrength) {
        if let Some(numbers) = self.keys.get_mut(key).filter(|it| it.of(strength).is_none()) {
            numbers.granted[strength as usize] = self.numbers.current;
            let before = std::mem::replace(&mut numbers.requested.last, self.numbers.current);
            if before != self.numbers.current && self.numbers.has_marks() {
                self.note_request(Bytes::copy_from_slice(key));
            }
        }
    }

    /// Notes whether a listed key was locked for an insert.
    pub(super) fn note_new(&mut self, key: &[u8], is_new: bool) {
        if let Some(numbers) = self.keys.get_mut(key) {
            numbers.is_new = is_new;
        }
    }

    /// True if only this transaction can have given the key a row.
    pub(super) fn is_new(&self, key: &[u8]) -> bool {
        self.keys.get(key).is_some_and(|numbers| numbers.is_new)
    }

    /// Returns whether the key is listed with a grant of at least this strength.
    pub(super) fn has(&self, key: &Bytes, strength: LockStrength) -> bool {
        self.keys.get(key).is_some_and(|numbers| numbers.of(strength).is_some())
    }

    /// Returns the number under which to request a lock. A stronger lock has a number of its own, so
    /// that a rollback can return to the weaker one.
    pub(super) fn number(&self, key: &Bytes, strength: LockStrength) -> u32 {
        self.keys.get(key).and_then(|numbers| numbers.of(strength)).unwrap_or(self.numbers.current)
    }

    /// Returns the key's value, if the same request at `ts` was answered in advance.
    pub(super) fn take_early(
        &mut self,
        key: &Bytes,
        mode: LockMode,
        ts: Timestamp,
    ) -> Option<Option<Bytes>> {
        let early = self.early.as_mut().filter(|it| it.ts == ts)?;
        let (granted, value) = match early.repeated.binary_search(key) {
            Ok(at) => early.values.get(&early.repeated.remove(at))?.clone(),
            Err(_) => early.values.remove(key)?,
        };
        let covers = granted.strength <= mode.strength
            && granted.is_async == mode.is_async
            && (mode.is_query || !granted.is_query);
        let has_row = value.is_some();
        (covers && (granted.condition().holds(has_row) || !mode.condition().holds(has_row)))
            .then_some(value)
    }

    /// Returns whether [`HeldLocks::take_early`] may have the key.
    pub(super) fn has_early(&self, key: &Bytes) -> bool {
        self.early.as_ref().is_some_and(|early| early.values.contains_key(key))
    }

    /// Records the keys that a failed batch locked.
    pub(super) fn note_locked(&mut self, response: &BatchResponse, strength: LockStrength) {
        if !self.are_stored {
            response.locked.iter().for_each(|key| self.add(key.clone(), strength));
        }
    }

    /// Forgets a lock that an intent has replaced.
    pub(super) fn forget(&mut self, key: &Bytes) {
        self.keys.remove(key);
        self.kept.remove(key);
        self.exclusive.remove(key);
        self.asynchronous.forget(key);
    }

    /// Forgets the grants of a key that have this number. The key stays listed, because a late request
    /// can lock it again (TXN-2).
    pub(super) fn forget_grants(&mut self, key: &Bytes, number: u32) {
        if let Some(held) = self.keys.get_mut(key) {
            held.granted = held.granted.map(|it| if it == number { 0 } else { it });
        }
        if let Some(early) = &mut self.early {
            early.values.remove(key);
        }
        self.asynchronous.forget_number(key, number);
    }

    /// Adds to writes the locks that they rely on, and that may have been lost.
    pub(super) fn attach(&self, puts: &mut [Put]) {
        self.asynchronous.attach(puts);
        // The row's first lock, or the commit's refresh, already rules out a change.
        let unchecked =
            HeldLock { since: u64::MAX, strength: LockStrength::Update as i32, fenced_at: 0 };
        for put in puts.iter_mut().filter(|put| self.exclusive.contains(&put.key)) {
            put.lock =
                Some(HeldLock { strength: unchecked.strength, ..put.lock.unwrap_or(unchecked) });
        }
    }

    /// Releases the locks taken since a savepoint and the intents of the `undone` writes, in the
    /// background. A transaction that `is_stored` may have intents, which hold locks too.
    pub(super) fn release_since(
        &mut self,
        savepoint: Savepoint,
        (undone, is_stored): (Option<SequenceRange>, bool),
        sender: &Sender,
        meta: &TxnMeta,
    ) {
        self.early = None;
        self.reads_ahead = None;
        let spans = self.numbers.take_spans(savepoint);
        let Some(numbers) = self.numbers.roll_back(savepoint) else { return };
        self.asynchronous.roll_back(numbers.first);
        let mut keys = self.forget_since(numbers.first);
        if !is_stored {
            unlock_here(sender, meta, &mut keys, Unlock::RolledBack(numbers));
        }
        if !keys.is_empty() || !spans.is_empty() {
            let txn_id = meta.id.clone();
            let rolled_back = Some(numbers);
            let removes = !sender.env.mutation(Mutant::UndoneWritesCommitted);
            let ignored = undone.into_iter().filter(|_| removes).collect();
            let after = self.sending.clone().filter(|_| !spans.is_empty());
            let all = Resolve { txn_id, keys, spans, ignored, rolled_back, ..Resolve::default() };
            let earlier = self.releasing.take();
            self.releasing = Some(release_after(sender, all, after, earlier));
        }
    }

    /// Waits for all releases of [`HeldLocks::release_since`]. Each of their batches has a timeout.
    pub(super) async fn all_released(&mut self) {
        if let Some(released) = self.releasing.clone() {
            let _wait = Background::Cleanup.wait();
            // A node shutdown needs no handling.
            let _ = released.await;
        }
        self.releasing = None;
    }

    /// Waits up to [`RELEASE`] for the last release.
    pub(super) async fn released(&mut self, clock: &Clock) {
        // After a timeout, a later `all_released` still has to wait.
        if self.releasing.is_some() {
            clock.timeout(RELEASE, self.all_released()).await;
        }
    }
}

/// Releases the locks on few keys that this node serves, and removes those keys.
pub(super) fn unlock_here(sender: &Sender, meta: &TxnMeta, keys: &mut Vec<Bytes>, why: Unlock) {
    if let Some(here) = sender.here().filter(|_| Start::for_release(keys.len()) == Start::Here) {
        keys.retain(|key| here.unlock(meta, key, why).is_err());
    }
}

/// Sends a release of locks to its keys and spans in the background. The receiver signals when the
/// attempt ends.
pub(super) fn release(sender: &Sender, rollback: Resolve, after: Option<WritesSent>) -> Released {
    release_after(sender, rollback, after, None)
}

/// Like [`release`]. The receiver also waits for an `earlier` release.
pub(super) fn release_after(
    sender: &Sender,
    mut rollback: Resolve,
    after: Option<WritesSent>,
    earlier: Option<Released>,
) -> Released {
    let (done, released) = oneshot::channel();
    let of_task = sender.clone();
    let keys = std::mem::take(&mut rollback.keys);
    let spans = std::mem::take(&mut rollback.spans);
    let start = if spans.is_empty() { Start::for_release(keys.len()) } else { Start::Apart };
    let release = async move {
        if let Some(writes) = after {
            // The channel only ever closes.
            let _ = writes.await;
        }
        let of_keys = |keys: &[Bytes]| Resolve { keys: keys.to_vec(), ..rollback.clone() };
        let of_spans = |spans: &[Span]| Resolve { spans: spans.to_vec(), ..rollback.clone() };
        // On failure, waiters detect the locks as orphaned once the transaction has ended.
        resolve_all(&of_task, keys, of_keys, false).await;
        resolve_all(&of_task, spans, of_spans, false).await;
        if let Some(earlier) = earlier {
            let _ = earlier.await;
        }
        // The receiver may have been dropped.
        let _ = done.send(());
    };
    start.spawn(&sender.env, "release-locks", Background::Cleanup.task(Box::pin(release)));
    released.shared()
}

/// Numbers locks by the interval between savepoints or batches in which they were taken.
#[derive(Debug)]
pub(super) struct LockNumbering {
    current: u32,
    /// Something was locked with the current number.
    used: bool,
    marks: SmallVec<[Mark; 1]>,
}

#[derive(Debug)]
struct Mark {
    savepoint: Savepoint,
    /// The first number after the savepoint.
    first: u32,
    /// Covers the writes that were sent and the locks that were stored before the next mark.
    spans: SpanSet,
}

impl LockNumbering {
    pub(super) fn new() -> Self {
        LockNumbering { current: 1, used: false, marks: SmallVec::new() }
    }

    pub(super) fn current(&self) -> u32 {
        self.current
    }

    fn has_marks(&self) -> bool {
        !self.marks.is_empty()
    }

    /// Goes on at a number that another node may have used.
    pub(super) fn continue_at(&mut self, number: u32) {
        self.current = number;
        self.used = true;
    }

    /// The number of a lock that is taken now.
    pub(super) fn take(&mut self) -> u32 {
        self.used = true;
        self.current
    }

    /// Goes on at a number that no lock has yet, and returns it.
    pub(super) fn fresh(&mut self) -> u32 {
        if self.used {
            self.current = self.current.saturating_add(1);
            self.used = false;
        }
        self.current
    }

    pub(super) fn mark(&mut self, savepoint: Savepoint) {
        let first = self.fresh();
        self.marks.push(Mark { savepoint, first, spans: SpanSet::default() });
    }

    fn position(&self, savepoint: Savepoint) -> Option<usize> {
        self.marks.iter().rposition(|mark| mark.savepoint == savepoint)
    }

    /// Returns the spans of the latest savepoint.
    pub(super) fn latest_spans(&mut self) -> Option<&mut SpanSet> {
        self.marks.last_mut().map(|mark| &mut mark.spans)
    }

    /// Moves the spans of the marks from `at` on to the one before them.
    fn pass_spans_up(&mut self, at: usize) {
        let (outer, inner) = self.marks.split_at_mut(at);
        for mark in inner.iter_mut().filter(|mark| !mark.spans.is_empty()) {
            let spans = std::mem::take(&mut mark.spans);
            if let Some(outer) = outer.last_mut() {
                spans.iter().for_each(|span| outer.spans.insert(span.start, span.end));
                outer.spans.cover(&[], &Config::default());
            }
        }
    }

    /// Returns the spans that a rollback to the savepoint must visit.
    fn take_spans(&mut self, savepoint: Savepoint) -> Vec<Span> {
        let Some(at) = self.position(savepoint) else { return Vec::new() };
        self.pass_spans_up(at + 1);
        let spans: Vec<Span> = self.marks[at].spans.iter().collect();
        // They may also cover earlier writes, which an outer savepoint can still undo.
        self.pass_spans_up(at);
        // A rollback needs a number even if it only removes intents.
        self.used |= !spans.is_empty();
        spans
    }

    /// Drops later savepoints but keeps their locks.
    pub(super) fn keep_since(&mut self, savepoint: Savepoint) {
        if let Some(at) = self.position(savepoint) {
            self.pass_spans_up(at + 1);
            self.marks.truncate(at + 1);
        }
    }

    pub(super) fn forget(&mut self, savepoint: Savepoint) {
        if let Some(at) = self.position(savepoint) {
            self.pass_spans_up(at);
            self.marks.truncate(at);
        }
    }

    /// Returns the lock numbers to release, if any.
    fn roll_back(&mut self, savepoint: Savepoint) -> Option<LockNumbers> {
        let at = self.position(savepoint)?;
        self.marks.truncate(at + 1);
        let first = self.marks[at].first;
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
    fn a_rollback_visits_only_the_locks_since_its_savepoint() {
        let (mut buffer, mut locks) = (WriteBuffer::new(10, 10), HeldLocks::new());
        let key = |n: u32| Bytes::from(n.to_be_bytes().to_vec());
        let lock = |locks: &mut HeldLocks, n, strength| {
            locks.numbers.take();
            locks.add(key(n), strength);
            locks.note_granted(&key(n), strength);
        };
        (0..1_000).for_each(|n| lock(&mut locks, n, LockStrength::KeyShare));
        let [outer, inner] = [[2_000, 5], [1_500, 2_000]].map(|[new, upgraded]| {
            let savepoint = buffer.savepoint().unwrap();
            locks.numbers.mark(savepoint);
            lock(&mut locks, new, LockStrength::KeyShare);
            lock(&mut locks, upgraded, LockStrength::Update);
            savepoint
        });
        assert_eq!(locks.requests.len(), 4);
        for (savepoint, released) in [(inner, [1_500, 2_000]), (outer, [5, 2_000])] {
            assert!(locks.has(&key(2_000), LockStrength::KeyShare));
            let first = locks.numbers.roll_back(savepoint).unwrap().first;
            assert_eq!(locks.forget_since(first), released.map(key));
            assert!(!locks.has(&key(2_000), LockStrength::Update));
        }
        assert!(locks.keys.len() == 1_000 && locks.has(&key(5), LockStrength::KeyShare));
    }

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
