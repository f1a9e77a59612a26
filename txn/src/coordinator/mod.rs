//! The transaction coordinator, which runs on the gateway.
//!
//! A [`TxnHandle`] reads one snapshot plus its own writes. On [`Txn::commit`], either all its writes
//! become visible at one timestamp at which its reads are still valid, or none does, or the caller
//! learns that the outcome is unknown. See `isolation` for the weaker levels.
//!
//! The `owner` begins and ends statements and the transaction. Statements get only its handle, and
//! state what each read means by its `access` and a `policy`. They learn about the transaction from its
//! `status`, and `declare` what its commit must meet. A protocol with few callers has a type or a public
//! module of its own, which takes the handle as an argument.
//!
//! The other modules, from the caller down:
//!
//! 1. `buffer` holds writes until the commit, which makes savepoints cheap. A transaction that
//!    outgrows it sends intents early (`flush`) without waiting (`pipeline`), and then tracks only
//!    their spans. Many writes travel as `runs`, and `sorted` ones bypass the buffer.
//! 2. `read` queries leaseholders range by range and overlays the buffer. Locking reads lock and
//!    wait at the leaseholder (`locks`, `async_locks`, `wait`), and plain reads pass idle writers
//!    (`passing`). `scan_stream` has leaseholders compute on long scans. `provisional` lets an update
//!    start before the row's last commit is durable.
//! 3. `refresh` advances the read timestamp when a server requires it, after checking that the read
//!    set (`spans`) is unchanged. `certainty` avoids this for read-only work, and `snapshot` gives a
//!    READ COMMITTED statement a timestamp of its own.
//! 4. `delete_span` deletes whole spans, as a transaction's only write. `amend` writes outside the
//!    transaction. For another node's client, a commit needs a `warrant`, and `succession` continues the
//!    transaction on that node.
//! 5. `commit` uses one phase on a single range. Otherwise it writes intents and a record, in
//!    parallel (`parallel_commit`) or in sequence. `heartbeat` keeps the transaction alive,
//!    `cleanup` resolves intents after the acknowledgement, and `commit_wait` optionally delays the
//!    acknowledgement.
//! 6. `phase` names the states, and `state` holds the timestamps and observed clock readings.
//!    `write_time` bounds how early a commit may be.
//! 7. `session` provides locks that outlive transactions.
//! 8. `sender` finds ranges, divides work among them and retries when they move.
//!
//! Invariants across modules:
//!
//! - TXN-1. The anchor never changes once a request has carried it.
//! - TXN-2. A key enters `locks` before a request that may lock it is sent or, for scans, when the
//!   response or error arrives. All buffered keys count as held from the first intent on. Locks of
//!   an unanswered scan are not tracked. They guard no write, and waiters detect them as orphaned,
//!   because a transaction that may hold locks always reports its end to the anchor.
//! - TXN-3. Every read is recorded before the next request is sent, except a `tentative` one.
//! - TXN-4. After [`TxnError::Retry`] the transaction has failed and its locks are being released.
//! - TXN-5. Heartbeats begin before the first lock or intent can exist, and end with the `TxnHandle`.
//! - TXN-6. The writes do not change once a commit has begun.
//! - TXN-7. Every write is buffered, in flight, a confirmed intent, or rolled back with its
//!   sequence number ignored everywhere (`TxnMeta::ignored`, the record, resolutions). Every key
//!   with an intent is in the buffer or in `sent_spans`.
//!
//! Hazards: a dropped `TxnHandle` rolls back in the background, unless an in-flight commit arrives first.
//! Dropping one of its futures may leave locks, which the rollback releases.
//!
//! Not implemented: flushing the buffer for reads that are evaluated elsewhere.

mod access;
mod amend;
mod announcements;
mod async_locks;
mod budget;
mod buffer;
pub mod bulk;
mod certainty;
pub mod changes;
pub(crate) mod cleanup;
mod commit;
mod commit_wait;
pub(crate) mod config;
mod deadline;
mod declare;
mod delete_span;
mod error;
mod fence;
mod fetch;
mod flush;
mod heartbeat;
mod heartbeat_state;
mod isolation;
mod leased_spans;
pub mod lock_ahead;
mod lock_batch;
mod locks;
mod nested;
mod owner;
mod parallel_commit;
mod passing;
mod phase;
mod pipeline;
mod policy;
mod provisional;
mod read;
mod read_ahead;
mod read_log;
mod receipt;
mod refresh;
mod row_lock;
mod running;
mod runs;
mod scan_stream;
pub(crate) mod sender;
mod session;
mod set_aside;
pub mod shared_snapshot;
mod snapshot;
mod sorted;
mod spans;
pub(crate) mod spill;
mod state;
mod status;
pub mod stock;
mod stored_locks;
mod succession;
mod tentative;
mod wait;
mod warrant;
mod write_time;
pub mod written;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;

pub use access::{Access, Unlocked};
pub use budget::BufferBudget;
pub use buffer::{Savepoint, WriteView};
pub use certainty::{EarlyMove, PlanReads, SnapshotRule};
pub use deadline::CommitDeadline;
pub use declare::{Condition, Expect, KeyRole};
pub use error::{BodyError, RetryCause, TxnError};
pub use flush::Flush;
pub use isolation::Isolation;
pub use lock_batch::LockBatch;
pub use locks::Released;
pub use nested::{OuterReads, ValidatedReads};
pub use owner::{StatementOptions, Txn};
pub use policy::{At, AwaitWritesUntil, LockTimeout, OnDeadlock, OwnWrites, Replicate, Scope};
pub use policy::{SharedAdmission, Validate, WithPolicy, Writers};
pub use read::{LocalRead, PageRead, Prefetch, SpanEnd, SpanPage, bytes_in};
pub use read_ahead::has_read_ahead;
pub use read_log::ReadLog;
pub use row_lock::RowLock;
pub use running::KeyScope;
pub use scan_stream::ScanStream;
pub use sender::Gateway;
pub use session::SessionLocks;
pub(crate) use session::list_locks;
pub use snapshot::StatementSnapshot;
pub use sorted::TakenKey;
pub(crate) use state::new_id;
pub use status::{Attempt, Event, ReadStatus, WriteStatus};
pub use succession::{Checkpoint, Replay};
pub use tentative::TentativeLocks;
pub(crate) use wait::report_wait;
pub use wait::{LockWaitObserver, SuspendedWait, WaitLink};
pub use warrant::{Settled, Warrant, WarrantSource, Warrants};
pub use written::change_tag;

use crate::api::{MAX_KEY_BYTES, MAX_VALUE_BYTES, ReadSeries, Span, TxnMeta, Unlock};
use crate::coordinator::config::TxnOptions;
use crate::observer::{self, TxnEvent};
use crate::task::Start;
use budget::BufferGrant;
use buffer::WriteBuffer;
use certainty::Certainty;
use cleanup::{Outcome, Unresolved};
use commit::CommitState;
use heartbeat::{Heartbeater, aborted_error};
use locks::HeldLocks;
use phase::{Operation, Phase};
use pipeline::{InFlightWrites, Inserts};
use policy::ReadPolicy;
use provisional::ProvisionalReads;
use running::RunningGuard;
use sender::Sender;
use snapshot::Snapshots;
use spans::SpanSet;
use state::{ReadTime, TxnState};
use wait::WaitOptions;
use write_time::RequestTimes;

/// Maximum number of ignored sequence ranges, which arise from rolling back sent writes.
const MAX_IGNORED: usize = 10_000;

/// The handle through which statements and jobs read, lock and write in a transaction. Only the
/// [`Txn`] can commit. Dropping the handle rolls the transaction back.
pub struct TxnHandle {
    sender: Sender,
    state: TxnState,
    buffer: WriteBuffer,
    /// Covers `buffer` and `flight`, as of the last [`crate::db::Flush::IfFull`].
    grant: BufferGrant,
    locks: HeldLocks,
    waits: WaitOptions,
    isolation: Isolation,
    /// The reads that the commit depends on below SERIALIZABLE (`isolation`).
    validated_reads: SpanSet,
    /// `validated_reads` at the start of the current statement.
    validated_before: SpanSet,
    set_aside: set_aside::SetAside,
    /// How often the present statement has been repeated.
    repeats: u32,
    policy: ReadPolicy,
    operation: Operation,
    /// The keys that a tentative read has locked so far.
    tentative_reads: Vec<tentative::Read>,
    /// The keys at which locking reads have recently found its own stored deletions.
    found_deletions: BTreeSet<Bytes>,
    requests: RequestTimes,
    certainty: Certainty,
    snapshots: Snapshots,
    provisional: ProvisionalReads,
    read_log: Option<Box<ReadLog>>,
    /// See [`SharedAdmission`].
    series: Option<Box<ReadSeries>>,
    /// Spans that the commit deletes with range tombstones. Excludes other writes and later reads.
    erased: Vec<Span>,
    /// Covers the keys of writes that have left the buffer, and of `stored_locks`.
    sent_spans: SpanSet,
    /// Pipelined writes that are not yet confirmed as intents.
    flight: Option<InFlightWrites>,
    /// The last sorted inserts, until they are confirmed.
    inserts: Option<Box<Inserts>>,
    /// Intents or unlisted locks may exist: in `sent_spans`, and for the buffered writes.
    flushed: bool,
    /// Runs from before the first lock or intent.
    heartbeater: Option<Heartbeater>,
    phase: Phase,
    commit: CommitState,
    /// See [`crate::db::WriteStatus::is_marked_as_writer`].
    is_marked_as_writer: bool,
    deadline: Option<Duration>,
    /// See [`TxnOptions::scope`].
    scope: Option<KeyScope>,
    /// Holds back garbage collection until the transaction ends, or [`Txn::rest`]s.
    gc_guard: Option<RunningGuard>,
    /// Another transaction may read at one of its earlier snapshots.
    has_exported: bool,
    /// See [`crate::db::WriteStatus::generation`].
    generation: u32,
}

impl TxnHandle {
    /// Returns what all transactions of this node share.
    #[inline]
    pub fn gateway(&self) -> &Gateway {
        &self.sender
    }

    pub(crate) fn begin(sender: Sender, options: TxnOptions) -> Self {
        let mut state = TxnState::begin(&sender.env, options.priority);
        state.meta.stores_locks = true;
        let mut isolation = match sender.env.mutation(Mutant::SerializableInName) {
            true => Isolation::ReadCommitted,
            false => options.isolation,
        };
        if let Some(ts) = options.as_of {
            state.look_back(ts);
            isolation = Isolation::Snapshot;
        }
        observer::report(&sender.env, || TxnEvent::Began(state.meta.id.clone()));
        let gc_guard = sender.running.enter(state.read_ts(), options.scope);
        let mut txn = TxnHandle::new(sender, state, isolation, Phase::Open);
        txn.commit.waits = options.commit_wait;
        txn.deadline = options.deadline;
        txn.scope = options.scope;
        txn.gc_guard = Some(gc_guard);
        if let Some(timeout) = options.lock_timeout {
            txn.policy.lock_timeout = timeout;
        }
        txn
    }

    /// See [`crate::db::Db::placeholder`].
    pub(crate) fn placeholder(sender: Sender) -> Self {
        let state = TxnState::at(&sender.env, Bytes::new(), Timestamp::ZERO, 0);
        TxnHandle::new(sender, state, Isolation::default(), Phase::Ended)
    }

    fn new(sender: Sender, state: TxnState, isolation: Isolation, phase: Phase) -> Self {
        let config = &sender.config;
        let buffer = WriteBuffer::new(config.max_buffer_keys, config.max_buffer_bytes);
        TxnHandle {
            state,
            buffer,
            grant: BufferGrant::default(),
            locks: HeldLocks::new(),
            waits: WaitOptions::default(),
            isolation,
            validated_reads: SpanSet::default(),
            validated_before: SpanSet::default(),
            set_aside: set_aside::SetAside::default(),
            repeats: 0,
            policy: ReadPolicy::new(LockTimeout(Some(config.lock_timeout))),
            operation: Operation::Ordinary,
            tentative_reads: Vec::new(),
            found_deletions: BTreeSet::new(),
            requests: RequestTimes::default(),
            certainty: Certainty::default(),
            snapshots: Snapshots::default(),
            provisional: ProvisionalReads::default(),
            read_log: None,
            series: None,
            erased: Vec::new(),
            sent_spans: SpanSet::default(),
            flight: None,
            inserts: None,
            flushed: false,
            heartbeater: None,
            phase,
            commit: CommitState::default(),
            is_marked_as_writer: false,
            deadline: None,
            scope: None,
            gc_guard: None,
            has_exported: false,
            generation: 0,
            sender,
        }
    }

    /// Returns the metadata that requests carry.
    #[inline]
    pub fn meta(&self) -> &TxnMeta {
        &self.state.meta
    }

    /// The transaction's id: 16 random bytes.
    pub(super) fn id(&self) -> &Bytes {
        &self.state.meta.id
    }

    /// Returns the read timestamp. It may advance, provided that earlier reads remain valid.
    #[inline]
    pub fn read_ts(&self) -> Timestamp {
        self.state.read_ts()
    }

    /// Returns whether the read set is non-empty, which ties the transaction to its read timestamp.
    #[inline]
    pub(super) fn has_read(&self) -> bool {
        !self.state.reads.is_empty()
    }

    /// Advances the read timestamp to the present, and fails the transaction if earlier reads have
    /// changed. Later reads see all previously acknowledged commits, regardless of clock skew.
    #[kv::boxed]
    pub async fn catch_up(&mut self) -> Result<(), TxnError> {
        self.ensure_open()?;
        let now = self.sender.env.clock.now();
        let deadline = self.op_deadline();
        let horizon = self.catch_up_horizon(now).await;
        let moved = self.refresh_reads(now.max(horizon.unwrap_or(now)), deadline).await;
        self.settle(moved)?;
        // A transaction at the horizon already sees every acknowledged commit. Any other needs a
        // new uncertainty interval for those that other clocks put ahead of `now`.
        if horizon.is_none() {
            self.state.renew_uncertainty(&self.sender.env, now);
        }
        Ok(())
    }

    /// Like [`TxnHandle::catch_up`], and advances at least to the write timestamp. If that is impossible,
    /// returns false and leaves the transaction usable. A READ COMMITTED statement, which may
    /// already have sent rows, keeps its uncertainty interval (ISOLATION-4).
    #[kv::boxed]
    pub async fn try_catch_up(&mut self) -> Result<bool, TxnError> {
        self.ensure_open()?;
        // Other transactions rely on reading the same snapshot, or a replay does.
        if self.state.time == ReadTime::Shared || self.state.replayed_at.is_some() {
            return Ok(false);
        }
        let now = self.sender.env.clock.now();
        let deadline = self.op_deadline();
        if self.is_pinned_by_unrecorded_reads() {
            return Ok(false);
        }
        let horizon = self.catch_up_horizon(now).await;
        let to = now.max(self.state.write_ts()).max(horizon.unwrap_or(now));
        let moved = self.refresh_reads(to, deadline).await;
        self.operation = Operation::Ordinary;
        if moved.is_ok() && horizon.is_none() && self.isolation != Isolation::ReadCommitted {
            self.state.renew_uncertainty(&self.sender.env, now);
        }
        match moved {
            Err(error) if error.is_retry() => Ok(false),
            moved => moved.map(|()| true),
        }
    }

    /// Sets a key. Nothing is sent before the commit, or before [`crate::db::Flush::IfFull`].
    pub fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), TxnError> {
        self.ensure_writes()?;
        self.ready(&key)?;
        if value.len() > MAX_VALUE_BYTES {
            return Err(TxnError::RowTooLarge { bytes: value.len() });
        }
        self.requests.note_write();
        self.buffer.put(key, Some(value))
    }

    /// Deletes a key, be it there or not. As [`TxnHandle::put`].
    pub fn delete(&mut self, key: Bytes) -> Result<(), TxnError> {
        self.ensure_writes()?;
        self.ready(&key)?;
        self.requests.note_write();
        self.buffer.put(key, None)
    }

    /// Creates a savepoint for writes and locks.
    pub fn savepoint(&mut self) -> Result<Savepoint, TxnError> {
        self.ensure_open()?;
        self.ensure_no_span_deletion()?;
        let savepoint = self.buffer.savepoint()?;
        self.locks.numbers.mark(savepoint);
        Ok(savepoint)
    }

    /// Undoes the writes since the savepoint and drops later savepoints. Locks taken since are
    /// released in the background; see [`TxnHandle::released`].
    pub fn rollback_to(&mut self, savepoint: Savepoint) -> Result<(), TxnError> {
        self.ensure_open()?;
        if self.state.meta.ignored.len() >= MAX_IGNORED {
            return Err(TxnError::TooLarge);
        }
        if self.mutation(Mutant::SavepointKeepsWrites) {
            return Ok(());
        }
        self.is_marked_as_writer |= !self.has_only_read();
        let undone = self.buffer.rollback_to(savepoint)?;
        if let Some(undone) = undone {
            self.state.ignore(undone);
        }
        self.locks.release_since(savepoint, (undone, self.flushed), &self.sender, &self.state.meta);
        if undone.is_some() {
            self.doubt_announcements();
        }
        // The hidden versions of writes have gone with their savepoint.
        self.unpin();
        Ok(())
    }

    /// Returns whether the deliberate bug `mutant` is enabled. For use by higher layers.
    pub(super) fn mutation(&self, mutant: Mutant) -> bool {
        self.sender.env.mutation(mutant)
    }

    /// Forgets a savepoint and later ones; the writes stay.
    pub fn release(&mut self, savepoint: Savepoint) -> Result<(), TxnError> {
        self.ensure_open()?;
        self.buffer.release(savepoint)?;
        self.locks.numbers.forget(savepoint);
        Ok(())
    }

    /// Waits up to a second for [`TxnHandle::rollback_to`] or [`Txn::rollback`] to release locks, so that
    /// a subsequent non-waiting request does not meet them.
    #[kv::boxed]
    pub async fn released(&mut self) {
        self.locks.released(&self.sender.env.clock).await;
    }

    /// Returns whether the commit has anything to write.
    #[inline]
    pub(super) fn has_writes(&self) -> bool {
        !self.buffer.is_empty() || self.flushed || !self.erased.is_empty()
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
        self.phase.enter(phase);
        self.heartbeater = None;
        self.gc_guard = None;
    }

    fn ready(&mut self, key: &Bytes) -> Result<(), TxnError> {
        self.ensure_open()?;
        self.ensure_no_span_deletion()?;
        check_key(key)
    }

    fn ensure_open(&mut self) -> Result<(), TxnError> {
        match &self.phase {
            // The commit was dropped after staging, so recovery may still commit it.
            Phase::Preparing if self.commit.staged.is_some() => return Err(TxnError::Ambiguous),
            // Intents may already exist, so neither the writes nor the protocol can change.
            Phase::Preparing => {
                return self.settle(Err(TxnError::retry("the commit was interrupted")));
            }
            Phase::Open => self.wake(),
            Phase::Failed(error) => return Err(error.clone()),
            Phase::InDoubt => return Err(TxnError::Ambiguous),
            Phase::Ended => return Err(TxnError::Invalid("the transaction has ended".into())),
        }
        let alive = self.ensure_alive();
        self.settle(alive)
    }

    /// Rejects writes and locks in a historical transaction.
    fn ensure_writes(&self) -> Result<(), TxnError> {
        match self.state.is_historical() {
            true => Err(TxnError::ReadOnly),
            false => Ok(()),
        }
    }

    fn ensure_alive(&self) -> Result<(), TxnError> {
        match self.heartbeater.as_ref().is_some_and(Heartbeater::is_aborted) {
            true if !self.outlives_aborts() => Err(aborted_error()),
            _ => Ok(()),
        }
    }

    /// Fails the transaction if `result` requires a restart (TXN-4).
    fn settle<T>(&mut self, result: Result<T, TxnError>) -> Result<T, TxnError> {
        self.deselect_snapshot();
        self.waits.resumed = None;
        let operation = std::mem::take(&mut self.operation);
        if let Err(error) = &result
            && error.is_retry()
            && operation != Operation::FailedStatement
            && !self.waits.survives(error, self.policy.on_deadlock)
            && !self.outlives(error)
        {
            self.abandon();
            self.end_as(Phase::Failed(error.clone()));
        }
        result
    }

    /// Sets the anchor and starts heartbeats. Call before any request that may lock or write.
    fn hold(&mut self, anchor: &Bytes) {
        self.state.anchor_at(anchor, &self.sender.env);
        if self.heartbeater.is_none() {
            self.heartbeater = Some(Heartbeater::start(&self.sender, self.state.meta.clone()));
        }
    }

    /// Limits the next read to own writes up to `sequence`. `None` shows all.
    fn set_visible_sequence(&mut self, sequence: Option<u32>) {
        self.state.meta.sequence = sequence.unwrap_or(self.buffer.sequence());
    }

    fn held_keys(&self, with_writes: bool) -> BTreeSet<Bytes> {
        let written = self.buffer.iter().filter(|_| with_writes).map(|(key, ..)| key.clone());
        self.locks.keys.keys().cloned().chain(written).collect()
    }

    /// Releases the locks and intents of an unfinished transaction. If a commit was sent, the
    /// record decides (CLEANUP-3).
    fn abandon(&mut self) {
        self.clean_up_from(Start::Apart);
    }

    /// Like [`TxnHandle::abandon`], for a caller that may begin the cleanup itself.
    fn clean_up_from(&mut self, start: Start) {
        // A successor may have the locks by now (SUCCESSION-3).
        if self.commit.warrants.as_ref().is_some_and(|gateway| gateway.has_taken_over()) {
            self.locks.asynchronous.stop();
            self.heartbeater = None;
            return;
        }
        observer::report(&self.sender.env, || TxnEvent::Abandoned(self.id().clone()));
        self.flight = None;
        self.locks.early = None;
        self.locks.reads_ahead = None;
        self.locks.asynchronous.stop();
        // Without heartbeats, nothing was locked or written (TXN-5), or cleanup has begun.
        let Some(heartbeater) = self.heartbeater.take() else { return };
        let is_unrecorded =
            heartbeater.is_first_beat_queued() && heartbeater.lasts().get() == Timestamp::ZERO;
        drop(heartbeater);
        let mut keys = self.held_keys(self.flushed).into_iter().collect();
        let meta = self.state.meta.clone();
        let spans = self.sent_spans.clone();
        let is_in_doubt = self.commit.staged.is_some() || matches!(self.phase, Phase::InDoubt);
        let outcome = match is_in_doubt {
            // The gateway has this commit's warrant, and settles it before any successor begins.
            true => Outcome::InDoubt,
            false if self.commit.warrants.is_some() => Outcome::Contested,
            false => Outcome::Aborted,
        };
        // Without a record or an intent, the locks are all that others can know of the transaction.
        let has_only_locks = is_unrecorded && !self.flushed && spans.is_empty();
        // Waiters on an unlisted lock learn of the end only at the anchor, which a request tells.
        let knows_all = start == Start::Here && !self.locks.may_be_unlisted;
        if has_only_locks && outcome == Outcome::Aborted && knows_all {
            locks::unlock_here(&self.sender, &meta, &mut keys, Unlock::Ended);
            if keys.is_empty() {
                return;
            }
        }
        let unresolved = Unresolved { meta, keys, spans, outcome, intents: self.flushed };
        self.locks.releasing = Some(self.clean_up(unresolved, start));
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

fn check_key(key: &Bytes) -> Result<(), TxnError> {
    if key.is_empty() {
        return Err(TxnError::Invalid("a key must not be empty".into()));
    }
    if key.len() > MAX_KEY_BYTES {
        return Err(TxnError::KeyTooLarge { bytes: key.len() });
    }
    Ok(())
}

/// Truncates an overlong span bound without changing which valid keys the span contains.
fn bound(key: Bytes) -> Bytes {
    if key.len() <= MAX_KEY_BYTES + 1 { key } else { successor(&key[..MAX_KEY_BYTES]) }
}

impl Drop for TxnHandle {
    fn drop(&mut self) {
        // A placeholder has no ID, and has never begun.
        if !self.id().is_empty() {
            self.abandon();
        }
    }
}
