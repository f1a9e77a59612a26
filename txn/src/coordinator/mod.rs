//! The gateway's side of a transaction.
//!
//! Promise: what a [`Txn`] reads is one state of the database, with its own writes over it; on
//! [`Txn::commit`] all its writes become visible at one timestamp at which all its reads still hold, or none
//! does, or the caller is told that this is not known. Weaker levels promise less of the reads: `isolation`.
//!
//! Flow, from the caller down, each concern a file:
//!
//! 1. `buffer`: writes stay here until the commit; savepoints cost nothing. A transaction that outgrows it sends its
//!    writes as intents before (`flush`), and goes on meanwhile (`pipeline`): from then on the servers have them, and the gateway knows only spans.
//! 2. `read`: reads go to the lease holders, range by range, and the buffer is laid over what comes back.
//!    A locking read takes its locks at the lease holder, where contention waits (`wait`).
//! 3. `refresh`: where a server finds that the read timestamp is too early, everything read so far (`spans`)
//!    is checked to be the same at a later one, and the transaction moves there.
//!    `certainty` spares read-only work these moves.
//! 4. `erase`: the deletion of whole spans, which is all that its transaction writes.
//! 5. `commit`: one phase on one range; otherwise intents, and the record at the anchor beside them (`stage`) or behind them. `heartbeat`
//!    tells others meanwhile that the transaction lives; `cleanup` resolves what is left, after the answer. `commit_wait` holds the answer
//!    back, if it is asked to.
//! 6. `state`: the timestamps, and what is known of the nodes' clocks.
//! 7. `session`: locks that outlive transactions.
//! 8. `sender`: finding ranges, dividing work among them, following them when they move.
//!
//! Invariants (beside those of the files):
//!
//! - G1. The anchor never changes once anything carries it.
//! - G2. A key is in `locks` before a request that may lock it leaves, or (scans) when the answer arrives, be it an
//!   error; all buffered keys count as held from the first intent on. A lock of an unanswered scan is not known here: it
//!   has no version behind it, and whoever waits for it finds out that its owner is gone, since whatever ends a
//!   transaction that may have locked something tells its anchor.
//! - G3. Every read is recorded before the next request leaves.
//! - G4. After [`TxnError::Retry`] the transaction is dead; its locks are on their way to be released.
//! - G5. Heartbeats begin before the first lock or intent can exist, and end with the `Txn`.
//! - G6. Once a commit has begun, the writes do not change.
//! - G7. A write is in the buffer, or in flight, or in an intent that is known to be laid, or undone and its number ignored by
//!   everybody (`TxnMeta::ignored`, the record, the resolutions). Every key with an intent is in the buffer or in `laid`.
//!
//! Hazards: a `Txn` that is dropped is rolled back in the background, unless a commit that was on its way arrives first. A
//! future of it that is dropped may leave locks behind, which its rollback releases.
//!
//! Not done: flushing the buffer for reads that are evaluated elsewhere.

mod buffer;
mod certainty;
pub(crate) mod cleanup;
mod commit;
mod commit_wait;
pub(crate) mod config;
mod deadline;
mod erase;
mod error;
mod flush;
mod heartbeat;
mod isolation;
mod peek;
mod pipeline;
mod read;
mod refresh;
mod row_lock;
mod running;
pub(crate) mod sender;
mod session;
mod shared_snapshot;
mod signs;
mod size;
mod spans;
mod stage;
mod state;
#[cfg(test)]
mod tests;
mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;

pub use buffer::Savepoint;
pub use deadline::CommitDeadline;
pub use error::{BodyError, TxnError};
pub use flush::Suspended;
pub use isolation::Isolation;
pub use row_lock::RowLock;
pub use session::SessionLocks;
pub(crate) use session::shown as shown_locks;
pub(crate) use state::new_id;
use tokio::sync::oneshot;
pub(crate) use wait::tell as report_wait;
pub use wait::{LockWaitObserver, Released};

use crate::api::{MAX_KEY_BYTES, MAX_VALUE_BYTES, Row, Span, TxnMeta};
use crate::coordinator::config::TxnOptions;
use crate::mvcc::Order;
use crate::observer::{self, TxnEvent};
use crate::rows::Rows;
use buffer::WriteBuffer;
use certainty::Certainty;
use cleanup::{Outcome, Unresolved};
use heartbeat::{Heartbeater, aborted_error};
use pipeline::Flight;
use running::Runs;
use sender::Sender;
use spans::SpanSet;
use state::TxnState;
use wait::NumberLine;

/// Returns to a savepoint behind which writes had been sent, at most.
const MAX_IGNORED: usize = 10_000;

/// How far a transaction has come.
enum Phase {
    Open,
    /// Dead, and cleaned up after: nothing was or will be committed.
    Failed(TxnError),
    /// A commit is on its way, and its outcome is not known.
    Committing,
    /// Committed or rolled back.
    Ended,
}

/// A transaction. Dropping it rolls it back.
pub struct Txn {
    sender: Sender,
    state: TxnState,
    buffer: WriteBuffer,
    /// Locked keys, with the numbers of their locks.
    locks: BTreeMap<Bytes, u32>,
    /// Those of them that nobody may take away, and whose locks are not replicated (V5 of `isolation`).
    kept: BTreeSet<Bytes>,
    lock_numbers: NumberLine,
    lock_timeout: Option<Duration>,
    /// Whose the locks of its session are.
    session: Option<TxnMeta>,
    wait_observer: Option<Arc<dyn LockWaitObserver>>,
    isolation: Isolation,
    /// What the commit depends on at a level below SERIALIZABLE (`isolation`).
    firm: SpanSet,
    /// The same when the present statement began.
    firm_before: SpanSet,
    /// How often the present statement has been repeated.
    repeats: u32,
    /// What is read now is firm.
    relies: bool,
    /// Locks are replicated.
    replicates: bool,
    certainty: Certainty,
    /// The last error was about the present statement alone.
    survives: bool,
    /// Locks are being released.
    releasing: Option<oneshot::Receiver<()>>,
    /// Spans that the commit deletes as a whole. Nothing else is written then, or read any more.
    erased: Vec<Span>,
    /// Over the keys of the intents that are no longer in the buffer.
    laid: SpanSet,
    /// Those of them that may not be intents yet.
    flight: Option<Flight>,
    /// Intents may exist: in `laid`, and for the buffered writes.
    flushed: bool,
    /// Plain reads see own writes up to this number, and not what was written through since; see [`Txn::write_through`].
    pinned: Option<u32>,
    /// Runs from before the first lock or intent.
    heartbeater: Option<Heartbeater>,
    phase: Phase,
    /// Since when its record may be staged: others may commit it (`stage`).
    staged: Option<Duration>,
    /// A commit has begun. Open nevertheless: its future was dropped half-way.
    committing: bool,
    /// Its caller hears of the commit when that is past on all clocks.
    commit_wait: bool,
    commit_deadlines: Vec<CommitDeadline>,
    deadline: Option<Duration>,
    /// Until it ends, what it may read is kept.
    runs: Option<Runs>,
}

impl Txn {
    pub(crate) fn begin(sender: Sender, options: TxnOptions) -> Self {
        let mut state = TxnState::begin(&sender.env, options.priority);
        let mut isolation = match sender.env.mutation(Mutant::SerializableInName) {
            true => Isolation::ReadCommitted,
            false => options.isolation,
        };
        if let Some(ts) = options.as_of {
            state.look_back(ts);
            isolation = Isolation::Snapshot;
        }
        observer::report(&sender.env, || TxnEvent::Began(state.meta.id.clone()));
        let runs = sender.running.enter(state.read_ts());
        let config = &sender.config;
        let buffer = WriteBuffer::new(config.max_buffer_keys, config.max_buffer_bytes);
        Txn {
            state,
            buffer,
            locks: BTreeMap::new(),
            kept: BTreeSet::new(),
            lock_numbers: NumberLine::new(),
            lock_timeout: Some(config.lock_timeout),
            session: None,
            wait_observer: None,
            isolation,
            firm: SpanSet::default(),
            firm_before: SpanSet::default(),
            repeats: 0,
            relies: false,
            replicates: false,
            certainty: Certainty::default(),
            survives: false,
            releasing: None,
            erased: Vec::new(),
            laid: SpanSet::default(),
            flight: None,
            flushed: false,
            pinned: None,
            heartbeater: None,
            phase: Phase::Open,
            staged: None,
            committing: false,
            commit_wait: options.commit_wait,
            commit_deadlines: Vec::new(),
            deadline: options.deadline,
            runs: Some(runs),
            sender,
        }
    }

    /// Reads as of `ts` from here on, which is at or before the present: exactly what everybody is shown who reads as of then.
    /// Any replica may serve that, if it is some seconds ago; then it waits for nobody. Writes and locks nothing from here on,
    /// whatever its isolation level was. Only before it has read, locked or written anything.
    pub fn look_back(&mut self, ts: Timestamp) -> Result<(), TxnError> {
        self.ensure_open()?;
        let is_new = !self.has_read() && self.buffer.is_empty() && self.heartbeater.is_none();
        if !is_new || ts > self.sender.env.clock.now() {
            let text = "a transaction that has begun to work, or a time to come";
            return Err(TxnError::Invalid(text.into()));
        }
        self.state.look_back(ts);
        self.isolation = Isolation::Snapshot;
        self.runs = Some(self.sender.running.enter(ts));
        Ok(())
    }

    /// The transaction as others know it.
    pub fn meta(&self) -> &TxnMeta {
        &self.state.meta
    }

    /// The transaction's id: 16 random bytes.
    pub fn id(&self) -> &Bytes {
        &self.state.meta.id
    }

    /// When the transaction began. Unlike its other timestamps, this never changes.
    pub fn began(&self) -> Timestamp {
        Timestamp::from_raw(self.state.meta.began)
    }

    /// The time that its reads see. Moves forward now and then, with all earlier reads still valid.
    pub fn read_ts(&self) -> Timestamp {
        self.state.read_ts()
    }

    /// True iff it has read anything: then its reads are bound to a time.
    pub fn has_read(&self) -> bool {
        !self.state.reads.is_empty()
    }

    /// Reads at the present time from here on, if everything that was read so far is still the same there. If not, the
    /// transaction is dead. What it reads afterwards has all that was acknowledged before, whatever this node's clock shows.
    pub async fn catch_up(&mut self) -> Result<(), TxnError> {
        self.ensure_open()?;
        let (now, deadline) = (self.sender.env.clock.now(), self.op_deadline());
        let horizon = self.catch_up_horizon(now).await;
        let moved = self.refresh_reads(now.max(horizon.unwrap_or(now)), deadline).await;
        self.settle(moved)?;
        if horizon.is_none() {
            self.state.renew_uncertainty(&self.sender.env, now);
        }
        Ok(())
    }

    /// As [`Txn::catch_up`], and not below its own intents, if that is possible; the transaction goes on where it was if not, and this is false.
    /// A statement of READ COMMITTED, whose rows may have left, is uncertain of no more than before (V4 of `isolation`).
    pub async fn try_catch_up(&mut self) -> Result<bool, TxnError> {
        self.ensure_open()?;
        if self.state.is_shared {
            return Ok(false);
        }
        let (now, deadline) = (self.sender.env.clock.now(), self.op_deadline());
        if self.is_pinned_by_unrecorded_reads() {
            return Ok(false);
        }
        let horizon = self.catch_up_horizon(now).await;
        let to = now.max(self.state.write_ts()).max(horizon.unwrap_or(now));
        let moved = self.refresh_reads(to, deadline).await;
        self.survives = false;
        if moved.is_ok() && horizon.is_none() && self.isolation != Isolation::ReadCommitted {
            self.state.renew_uncertainty(&self.sender.env, now);
        }
        match moved {
            Err(error) if error.is_retry() => Ok(false),
            moved => moved.map(|()| true),
        }
    }

    /// The commit must happen below this timestamp (the end of a schema lease, say) and all others that were given, or
    /// it fails with [`TxnError::DeadlineExceeded`].
    pub fn commit_before(&mut self, deadline: CommitDeadline) {
        self.commit_deadlines.push(deadline);
    }

    /// The commit is to happen at this time or later, which is at or before the present on some node's clock: behind whatever was acknowledged by then.
    pub fn commit_after(&mut self, ts: Timestamp) {
        self.state.forward_writes(ts);
    }

    /// The value of a key, if it has one.
    pub async fn get(&mut self, key: Bytes) -> Result<Option<Bytes>, TxnError> {
        if key.len() > MAX_KEY_BYTES {
            return Ok(None);
        }
        self.ready(&key)?;
        self.see_until(self.pinned);
        let read = self.read_key(key, None).await;
        self.settle(read)
    }

    /// As [`Txn::get`], and nobody else writes or locks the key before this transaction ends. Waits for others.
    pub async fn get_for_update(&mut self, key: Bytes) -> Result<Option<Bytes>, TxnError> {
        self.get_locked(key, RowLock::UPDATE).await
    }

    /// The value of a key that is about to be written, without a lock: if nobody else wants it now. None: it takes a lock. Should
    /// somebody come before the commit, this transaction has to run again, and had better lock the key then.
    pub fn get_unlocked(&mut self, key: &Bytes) -> Result<Option<Option<Bytes>>, TxnError> {
        self.ensure_writes()?;
        self.ready(key)?;
        if self.isolation != Isolation::Serializable || self.buffer.get(key).is_some() {
            return Ok(None);
        }
        self.see_until(self.pinned);
        Ok(self.glance(key, true))
    }

    /// As [`Txn::get_for_update`], with another lock. A key that is left out has no value.
    pub async fn get_locked(
        &mut self,
        key: Bytes,
        lock: RowLock,
    ) -> Result<Option<Bytes>, TxnError> {
        self.ensure_writes()?;
        self.ready(&key)?;
        self.see_until(self.pinned);
        let read = self.read_key(key, Some(lock)).await;
        self.settle(read)
    }

    /// The values of many keys, in the order of the keys. A request for each range and portion of a batch's size, not
    /// one for each key.
    pub async fn get_many(&mut self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.many(keys, None).await
    }

    /// As [`Txn::get_many`], bound to nothing: see [`Txn::look_at_rows`].
    pub async fn look_at_many(
        &mut self,
        keys: &[Bytes],
        lock: RowLock,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.many(keys, Some(lock)).await
    }

    async fn many(
        &mut self,
        keys: &[Bytes],
        look: Option<RowLock>,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        let readable = keys.iter().filter(|key| key.len() <= MAX_KEY_BYTES);
        readable.into_iter().try_for_each(|key| self.ready(key))?;
        self.see_until(self.pinned);
        let read = self.read_keys(keys, None, look).await;
        self.settle(read).map(|read| read.values)
    }

    /// As [`Txn::get_many`], with a lock on every key as by [`Txn::get_for_update`]. After an error some may be locked.
    pub async fn get_many_for_update(
        &mut self,
        keys: &[Bytes],
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.get_many_locked(keys, RowLock::UPDATE).await
    }

    /// As [`Txn::get_many_for_update`], with another lock. A key that is left out has no value.
    pub async fn get_many_locked(
        &mut self,
        keys: &[Bytes],
        lock: RowLock,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.ensure_writes()?;
        keys.iter().try_for_each(|key| self.ready(key))?;
        self.see_until(self.pinned);
        let read = self.read_keys(keys, Some(lock), None).await;
        self.settle(read).map(|read| read.values)
    }

    /// The first `limit` rows of `[start, end)`, ascending.
    pub async fn scan(
        &mut self,
        start: Bytes,
        end: Bytes,
        limit: usize,
    ) -> Result<Vec<Row>, TxnError> {
        let rows = self.scan_rows((start, end), Order::Ascending, limit, None).await?;
        Ok(rows.to_vec())
    }

    /// As [`Txn::scan`], with a lock on every row found (and on some beyond, where this transaction's own
    /// writes fill the limit). Keys without a row are not locked.
    pub async fn scan_for_update(
        &mut self,
        start: Bytes,
        end: Bytes,
        limit: usize,
    ) -> Result<Vec<Row>, TxnError> {
        let lock = Some(RowLock::UPDATE);
        let rows = self.scan_rows((start, end), Order::Ascending, limit, lock).await?;
        Ok(rows.to_vec())
    }

    /// The last `limit` rows of `[start, end)`, descending. What lies before them is not read.
    pub async fn scan_reverse(
        &mut self,
        start: Bytes,
        end: Bytes,
        limit: usize,
    ) -> Result<Vec<Row>, TxnError> {
        let rows = self.scan_rows((start, end), Order::Descending, limit, None).await?;
        Ok(rows.to_vec())
    }

    /// The first `limit` rows of `[start, end)` in an order, with a lock on every row found if one is asked for, as by
    /// [`Txn::scan_for_update`].
    pub async fn scan_rows(
        &mut self,
        span: (Bytes, Bytes),
        order: Order,
        limit: usize,
        lock: Option<RowLock>,
    ) -> Result<Rows, TxnError> {
        if lock.is_some() {
            self.ensure_writes()?;
        }
        self.span(span, order, limit, lock, None).await
    }

    /// The rows that [`Txn::scan_rows`] would lock now, without those that others keep it from, for whoever locks some of them and reads
    /// them again: nothing is locked, nobody is waited for, and what was found does not have to hold at the commit, nor with the next page.
    /// Rows are left out only if the lock's policy is to skip them; any other policy makes this a `peek`.
    pub async fn look_at_rows(
        &mut self,
        span: (Bytes, Bytes),
        order: Order,
        limit: usize,
        lock: RowLock,
    ) -> Result<Rows, TxnError> {
        self.span(span, order, limit, None, Some(lock)).await
    }

    async fn span(
        &mut self,
        (start, end): (Bytes, Bytes),
        order: Order,
        limit: usize,
        lock: Option<RowLock>,
        look: Option<RowLock>,
    ) -> Result<Rows, TxnError> {
        self.ensure_open()?;
        self.ensure_goes_on()?;
        self.see_until(self.pinned);
        let read = self.read_span((bound(start), bound(end)), order, limit, lock, look).await;
        self.settle(read)
    }

    /// Sets a key. Nothing is sent before the commit, or before [`Txn::make_room`].
    pub fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), TxnError> {
        self.ensure_writes()?;
        self.ready(&key)?;
        if value.len() > MAX_VALUE_BYTES {
            return Err(TxnError::RowTooLarge { bytes: value.len() });
        }
        self.buffer.put(key, Some(value))
    }

    /// Deletes a key, be it there or not. As [`Txn::put`].
    pub fn delete(&mut self, key: Bytes) -> Result<(), TxnError> {
        self.ensure_writes()?;
        self.ready(&key)?;
        self.buffer.put(key, None)
    }

    /// True iff so many writes, of so many bytes together, can be buffered: none of them fails for being too much.
    pub fn has_room(&self, keys: usize, bytes: usize) -> bool {
        self.buffer.has_room(keys, bytes)
    }

    /// Marks the present state of the writes and of the locks.
    pub fn savepoint(&mut self) -> Result<Savepoint, TxnError> {
        self.ensure_open()?;
        self.ensure_goes_on()?;
        let savepoint = self.buffer.savepoint()?;
        self.lock_numbers.mark(savepoint);
        Ok(savepoint)
    }

    /// Undoes the writes since the savepoint, which stays, while later ones are gone. What was locked since is free for
    /// others soon; [`Txn::released`] says when.
    pub fn rollback_to(&mut self, savepoint: Savepoint) -> Result<(), TxnError> {
        self.ensure_open()?;
        if self.state.meta.ignored.len() >= MAX_IGNORED {
            return Err(TxnError::TooLarge);
        }
        if self.mutation(Mutant::SavepointKeepsWrites) {
            return Ok(());
        }
        if let Some(undone) = self.buffer.rollback_to(savepoint)? {
            self.state.ignore(undone);
        }
        self.release_since(savepoint);
        (self.pinned, self.relies) = (None, false);
        Ok(())
    }

    /// True iff the deliberate bug `mutant` is selected, for what is built on transactions.
    pub fn mutation(&self, mutant: Mutant) -> bool {
        self.sender.env.mutation(mutant)
    }

    /// Forgets a savepoint and later ones; the writes stay.
    pub fn release(&mut self, savepoint: Savepoint) -> Result<(), TxnError> {
        self.ensure_open()?;
        self.buffer.release(savepoint)?;
        self.lock_numbers.forget(savepoint);
        Ok(())
    }

    /// Commits, and returns the timestamp at which it happened. Whatever comes back, the transaction has ended;
    /// [`TxnError::Ambiguous`] is the only error after which its writes may be there.
    pub async fn commit(&mut self) -> Result<Timestamp, TxnError> {
        self.ensure_open()?;
        self.committing = true;
        match self.try_commit().await {
            Ok(ts) => {
                observer::report(&self.sender.env, || TxnEvent::Committed(self.id().clone(), ts));
                let awaited = self.awaited(ts).await;
                // Locks of a transaction that wrote nothing; the others are dealt with.
                if self.buffer.is_empty() && !self.flushed && self.erased.is_empty() {
                    self.abandon();
                    self.end_as(Phase::Ended);
                    self.released().await;
                }
                self.end_as(Phase::Ended);
                if let Some(ts) = awaited {
                    self.pass(ts).await;
                }
                Ok(ts)
            }
            Err(TxnError::Ambiguous) => {
                self.report_failure(&TxnError::Ambiguous);
                self.end_as(Phase::Ended);
                Err(TxnError::Ambiguous)
            }
            Err(error) => {
                self.abandon();
                self.end_as(Phase::Failed(error.clone()));
                Err(error)
            }
        }
    }

    /// Ends the transaction without a trace, unless a commit that is on its way arrives first. What it holds is released in the background; [`Txn::released`] says when.
    pub fn rollback(&mut self) {
        self.abandon();
        self.end_as(Phase::Ended);
    }

    fn report_failure(&self, error: &TxnError) {
        observer::report(&self.sender.env, || TxnEvent::Failed {
            id: self.id().clone(),
            code: error.sqlstate(),
            message: error.to_string(),
        });
    }

    fn end_as(&mut self, phase: Phase) {
        if let Phase::Failed(error) = &phase {
            self.report_failure(error);
        }
        self.phase = phase;
        self.heartbeater = None;
        self.runs = None;
    }

    fn ready(&mut self, key: &Bytes) -> Result<(), TxnError> {
        self.ensure_open()?;
        self.ensure_goes_on()?;
        if key.is_empty() {
            return Err(TxnError::Invalid("a key must not be empty".into()));
        }
        if key.len() > MAX_KEY_BYTES {
            return Err(TxnError::KeyTooLarge { bytes: key.len() });
        }
        Ok(())
    }

    fn ensure_open(&mut self) -> Result<(), TxnError> {
        match &self.phase {
            Phase::Open if self.committing && self.staged.is_some() => {
                return Err(TxnError::Ambiguous);
            }
            // Some intents may be there already, so that neither the writes nor the protocol can change.
            Phase::Open if self.committing => {
                return self.settle(Err(TxnError::retry("the commit was interrupted")));
            }
            Phase::Open => {}
            Phase::Failed(error) => return Err(error.clone()),
            Phase::Committing => return Err(TxnError::Ambiguous),
            Phase::Ended => return Err(TxnError::Invalid("the transaction has ended".into())),
        }
        let alive = self.ensure_alive();
        self.settle(alive)
    }

    /// The past is read, and that is all.
    fn ensure_writes(&self) -> Result<(), TxnError> {
        match self.state.is_past {
            true => Err(TxnError::ReadOnly),
            false => Ok(()),
        }
    }

    fn ensure_alive(&self) -> Result<(), TxnError> {
        match self.heartbeater.as_ref().is_some_and(Heartbeater::is_aborted) {
            true => Err(aborted_error()),
            false => Ok(()),
        }
    }

    /// A transaction that must be run again cannot go on (G4).
    fn settle<T>(&mut self, result: Result<T, TxnError>) -> Result<T, TxnError> {
        let survives = std::mem::take(&mut self.survives);
        if let Err(error) = &result
            && error.is_retry()
            && !survives
        {
            self.abandon();
            self.end_as(Phase::Failed(error.clone()));
        }
        result
    }

    /// Before the first request leaves that may lock something or lay an intent.
    fn hold(&mut self, anchor: &Bytes) {
        self.state.anchor_at(anchor, &self.sender.env);
        if self.heartbeater.is_none() {
            self.heartbeater = Some(Heartbeater::start(&self.sender, self.state.meta.clone()));
        }
    }

    /// Own writes up to this number are seen by what is read next; by default all.
    fn see_until(&mut self, sequence: Option<u32>) {
        self.state.meta.sequence = sequence.unwrap_or(self.buffer.sequence());
    }

    fn held_keys(&self, with_writes: bool) -> BTreeSet<Bytes> {
        let written = self.buffer.iter().filter(|_| with_writes).map(|(key, ..)| key.clone());
        self.locks.keys().cloned().chain(written).collect()
    }

    /// Releases what the transaction holds, if it has not ended. Of a commit that has left, the record decides (C3 of `cleanup`).
    fn abandon(&mut self) {
        observer::report(&self.sender.env, || TxnEvent::Abandoned(self.id().clone()));
        self.flight = None;
        if self.heartbeater.take().is_none() {
            return;
        }
        let keys = self.held_keys(self.flushed).into_iter().collect();
        let (meta, spans) = (self.state.meta.clone(), self.laid.clone());
        let outcome = match self.staged.is_some() || matches!(self.phase, Phase::Committing) {
            true => Outcome::InDoubt,
            false => Outcome::Aborted,
        };
        let unresolved = Unresolved { meta, keys, spans, outcome, intents: self.flushed };
        self.releasing = Some(unresolved.spawn(&self.sender));
    }

    async fn unless_aborted<T>(&self, future: impl Future<Output = T>) -> Result<T, TxnError> {
        match &self.heartbeater {
            Some(heartbeater) => heartbeater.unless_aborted(future).await,
            None => Ok(future.await),
        }
    }

    fn op_deadline(&self) -> Duration {
        let limit = self.sender.deadline_in(self.sender.config.op_timeout);
        self.deadline.map_or(limit, |deadline| limit.min(deadline))
    }
}

/// A bound of a span, no longer than need be: no key lies between what is longer than every key and what it begins with.
fn bound(key: Bytes) -> Bytes {
    if key.len() <= MAX_KEY_BYTES + 1 { key } else { successor(&key[..MAX_KEY_BYTES]) }
}

impl Drop for Txn {
    fn drop(&mut self) {
        self.abandon();
    }
}
