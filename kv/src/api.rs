//! The complete API between kv and the transaction layer.
//!
//! At the leaseholder, the transaction server takes latches and calls [`Ranges::begin`], which
//! checks the lease and returns a snapshot and a slot. It evaluates the request and passes any
//! writes, with the latches, to [`Ranges::propose`]. Latches are released on application. The
//! response may come earlier, once the batch is committed and cannot fail.
//!
//! - API-1. `begin` requires a lease of this process incarnation, and a timestamp before its stasis
//!   period (expiration minus maximum offset).
//! - API-2. The snapshot includes all commands applied so far, under this and earlier leases.
//! - API-3. A batch applies only under the lease sequence of its evaluation, and only if its keys
//!   are still in the range. Otherwise it is rejected and never takes effect.
//! - API-4. [`RangeObserver`] receives events in apply order, before the range serves the new
//!   state.
//! - API-5. A write is above the closed timestamp at the start of its evaluation, and holds it back
//!   until the write has a log position ([`crate::range::tracker`]).
//! - API-6. Reads at or below the GC threshold are refused, since versions may be missing.
//! - API-7. A transferred lease carries a read summary, regardless of its start
//!   ([`RangeEvent::LeaseAcquired`]).
//! - API-8. A batch's [`ProposalCallbacks`] learn its outcome even if the proposer stops waiting.
//! - API-9. A follower read sees all writes that will ever exist at its timestamp
//!   ([`Ranges::look_back`]; `crate::store`).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use smallvec::SmallVec;

use crate::clock::Timestamp;
use crate::engine::{EngineError, EngineSnapshot, FoundValue, Visit};
use crate::failure::Failure;
use crate::ids::{NodeId, RangeId};
use crate::keys::{self, Space};
use crate::range::descriptor::RangeDescriptor;
use crate::range::lease::Lease;
use crate::range::segments::Segments;
use crate::range::span_entry::SpanEntry;
use crate::range::spans::SpanEntries;
use crate::range::tracker::Slot;
use crate::rpc::{NodesAnswer, RangeError, RangeStatus};

pub use crate::placement::{ResolvedZoneConfig, ZoneConfig, ZoneConfigMap};
pub use crate::range::batch::{BatchOp, Repeated, WriteBatch};
pub use crate::range::command::MAX_BATCH_BYTES;
pub use crate::range::lease::ReadSummary;
pub use crate::range::nodes::DiskStatus;
pub use crate::range::size::Size;

/// An entry of a range: user key, suffix, value.
pub type RangeEntry = (Bytes, Bytes, Bytes);

/// An unchanging view of one range's keyed spaces, bounded to a span within it.
#[derive(Clone)]
pub struct RangeSnapshot {
    engine: Arc<dyn EngineSnapshot>,
    /// The start and the end of the declared span.
    bounds: SmallVec<[u8; 64]>,
    start_len: usize,
    spans: Option<Arc<SpanEntries>>,
    write_bound: Option<(RangeId, Timestamp)>,
    /// The range's applied index and the timestamp, if a store has admitted an evaluation.
    pub(crate) admitted: Option<(u64, Timestamp)>,
}

impl RangeSnapshot {
    /// Creates a view of a half-open user span, without range tombstones.
    pub fn new(engine: Arc<dyn EngineSnapshot>, start: Bytes, end: Bytes) -> Self {
        RangeSnapshot::over(engine, (&start, &end))
    }

    /// Like [`RangeSnapshot::new`], with borrowed bounds.
    pub(crate) fn over(engine: Arc<dyn EngineSnapshot>, (start, end): (&[u8], &[u8])) -> Self {
        let mut bounds = SmallVec::from_slice(start);
        let start_len = start.len();
        bounds.extend_from_slice(end);
        RangeSnapshot { engine, bounds, start_len, spans: None, write_bound: None, admitted: None }
    }

    fn covers_span(&self, start: &[u8], end: &[u8]) -> bool {
        let (from, to) = self.bounds.split_at(self.start_len);
        from <= start && end <= to
    }

    /// Declares another span of the same range.
    pub(crate) fn moved_to(mut self, (start, end): (&[u8], &[u8])) -> Self {
        self.bounds.clear();
        self.bounds.extend_from_slice(start);
        self.bounds.extend_from_slice(end);
        RangeSnapshot { start_len: start.len(), ..self }
    }

    /// Attaches range tombstones. They may predate the engine snapshot if none in this span changed
    /// since.
    pub fn with_spans(self, spans: Arc<SpanEntries>) -> Self {
        RangeSnapshot { spans: Some(spans), ..self }
    }

    /// Attaches the range's stored bound for the timestamps of its versions.
    pub fn with_write_bound(self, range: RangeId, bound: Option<Timestamp>) -> Self {
        RangeSnapshot { write_bound: bound.map(|bound| (range, bound)), ..self }
    }

    /// Returns the ascending parts of a half-open span that may have versions above `ts`. In an
    /// [`Eval`], that holds only for the keys that have no write in flight.
    pub fn written_after(
        &self,
        span: (&Bytes, &Bytes),
        ts: Timestamp,
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        Ok(match self.write_bound {
            Some((_, bound)) if bound <= ts => Vec::new(),
            Some((range, _)) => Segments::load(&*self.engine, range)?.written_after(span, ts),
            None => vec![(span.0.clone(), span.1.clone())],
        })
    }

    /// True iff `key` lies within the declared span, and may therefore be read.
    pub fn covers(&self, key: &[u8]) -> bool {
        let (start, end) = self.bounds.split_at(self.start_len);
        start <= key && key < end
    }

    /// Counts the span entries of the entire range.
    pub fn span_entries(&self) -> usize {
        self.spans.as_ref().map_or(0, |spans| spans.len())
    }

    /// Returns the span entries that overlap the half-open span, unclipped.
    ///
    /// # Panics
    /// When the span is not within the snapshot's.
    pub fn spans<'s>(
        &'s self,
        start: &'s [u8],
        end: &[u8],
    ) -> impl Iterator<Item = &'s SpanEntry> + use<'s> {
        assert!(self.covers_span(start, end), "scan of an undeclared span");
        self.spans.as_ref().map(|spans| spans.overlapping(start, end)).into_iter().flatten()
    }

    /// The value of one entry.
    ///
    /// # Panics
    /// When the key lies outside of the span: the evaluation forgot to declare (and latch) it.
    pub fn get(
        &self,
        space: Space,
        key: &[u8],
        suffix: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        assert!(self.covers(key), "read of an undeclared key");
        keys::with_engine_key(space, key, suffix, |key| self.engine.get(key))
    }

    /// Like [`EngineSnapshot::get_each`], with user keys, for a space without suffixes.
    ///
    /// # Panics
    /// As [`RangeSnapshot::get`].
    pub fn get_each(
        &self,
        space: Space,
        wanted: &[&[u8]],
        found: &mut FoundValue<'_>,
    ) -> Result<(), EngineError> {
        let Some(first) = wanted.first() else { return Ok(()) };
        let key_bytes = keys::engine_key_len_max(first.len(), 0).min(64);
        let mut one = Vec::with_capacity(key_bytes);
        let mut all = Vec::with_capacity(wanted.len() * key_bytes);
        let mut places = Vec::with_capacity(wanted.len());
        for key in wanted {
            assert!(self.covers(key), "read of an undeclared key");
            keys::engine_key_into(space, key, &mut one);
            places.push(all.len()..all.len() + one.len());
            all.extend_from_slice(&one);
        }
        let encoded: Vec<&[u8]> = places.into_iter().map(|place| &all[place]).collect();
        self.engine.get_each(&encoded, found)
    }

    /// Entries of one key with suffixes at or after `from_suffix`, ascending by suffix. Lazy.
    ///
    /// # Panics
    /// As [`RangeSnapshot::get`].
    pub fn suffixes<'s>(
        &'s self,
        space: Space,
        key: &[u8],
        from_suffix: &[u8],
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'s> {
        assert!(self.covers(key), "read of an undeclared key");
        let low = keys::engine_key(space, key, from_suffix);
        let high = keys::engine_key(space, &keys::successor(key), &[]);
        self.entries(low..high).map(|entry| entry.map(|(_, suffix, value)| (suffix, value)))
    }

    /// As [`RangeSnapshot::scan`], from a suffix of the first key on.
    ///
    /// # Panics
    /// When the span is not within the snapshot's.
    pub fn scan_from(
        &self,
        space: Space,
        (start, suffix): (&[u8], &[u8]),
        end: &[u8],
    ) -> impl Iterator<Item = Result<RangeEntry, EngineError>> + '_ {
        assert!(self.covers_span(start, end), "scan of an undeclared span");
        self.entries(keys::engine_key(space, start, suffix)..keys::engine_key(space, end, &[]))
    }

    /// Entries of the half-open user span, in engine order (by key, then by suffix). Lazy.
    ///
    /// # Panics
    /// When the span is not within the snapshot's.
    pub fn scan(
        &self,
        space: Space,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = Result<RangeEntry, EngineError>> + '_ {
        assert!(self.covers_span(start, end), "scan of an undeclared span");
        self.entries(keys::engine_span(space, start, end))
    }

    /// As [`RangeSnapshot::scan`], from the last entry to the first.
    ///
    /// # Panics
    /// When the span is not within the snapshot's.
    pub fn scan_reverse(
        &self,
        space: Space,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = Result<RangeEntry, EngineError>> + '_ {
        assert!(self.covers_span(start, end), "scan of an undeclared span");
        self.engine.scan_reverse(keys::engine_span(space, start, end)).map(range_entry)
    }

    /// Like [`EngineSnapshot::visit`], with user keys, for a space without suffixes.
    ///
    /// # Panics
    /// When the span is not within the snapshot's.
    pub fn visit(
        &self,
        space: Space,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        assert!(self.covers_span(start, end), "scan of an undeclared span");
        let mut key = Vec::new();
        let span = keys::engine_span(space, start, end);
        self.engine.visit(span, reverse, &mut |engine_key, value| match keys::user_key(
            engine_key, &mut key,
        ) {
            Some(key) => visit(key, value),
            None => Err(EngineError::Corrupt(format!("undecodable key {engine_key:?}"))),
        })
    }

    /// Like [`RangeSnapshot::scan_from`], but lends each user key and value to `visit`.
    ///
    /// # Panics
    /// When the span is not within the snapshot's.
    pub fn visit_from(
        &self,
        space: Space,
        (start, suffix): (&[u8], &[u8]),
        end: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        assert!(self.covers_span(start, end), "scan of an undeclared span");
        let mut key = Vec::new();
        let span = keys::engine_key(space, start, suffix)..keys::engine_key(space, end, &[]);
        self.engine.visit(span, false, &mut |engine_key, value| match keys::decode_engine_key_into(
            engine_key, &mut key,
        ) {
            Some(_) => visit(&key, value),
            None => Err(EngineError::Corrupt(format!("undecodable key {engine_key:?}"))),
        })
    }

    fn entries(
        &self,
        span: Range<Bytes>,
    ) -> impl Iterator<Item = Result<RangeEntry, EngineError>> + '_ {
        self.engine.scan(span).map(range_entry)
    }
}

fn range_entry(entry: Result<(Bytes, Bytes), EngineError>) -> Result<RangeEntry, EngineError> {
    let (engine_key, value) = entry?;
    let (key, suffix) = keys::decode_engine_key(&engine_key)
        .ok_or_else(|| EngineError::Corrupt(format!("undecodable key {engine_key:?}")))?;
    Ok((key, suffix, value))
}

/// The keys and timestamps that an evaluation accesses.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    /// The half-open span of user keys.
    pub span: (&'a [u8], &'a [u8]),
    /// The highest timestamp used, which the lease must cover.
    pub ts: Timestamp,
    /// The lowest timestamp that is read at, if the past is read.
    pub oldest_read: Option<Timestamp>,
    /// The lowest timestamp that may be written, if anything is.
    pub min_write_ts: Option<Timestamp>,
    /// The access is no client's traffic, as for a change feed or a repeated lock wait. It counts
    /// neither in the console's rates, nor for or against splitting the range under load.
    pub is_passive: bool,
}

impl<'a> Access<'a> {
    /// Reads a span as of a timestamp.
    pub fn read(span: (&'a [u8], &'a [u8]), ts: Timestamp) -> Self {
        Access { span, ts, oldest_read: Some(ts), min_write_ts: None, is_passive: false }
    }

    /// Writes within a span at or above a timestamp.
    pub fn write(span: (&'a [u8], &'a [u8]), ts: Timestamp) -> Self {
        Access { span, ts, oldest_read: None, min_write_ts: Some(ts), is_passive: false }
    }
}

/// Permission to serve a span at a timestamp, with the state to read. Drop it promptly after
/// evaluation, since other work waits for it.
pub struct Eval {
    /// The lease under which the evaluation runs.
    pub lease: Lease,
    /// The range as it was at `begin`.
    pub descriptor: Arc<RangeDescriptor>,
    /// The data to read.
    pub snapshot: RangeSnapshot,
    /// Registers the evaluation as in flight.
    pub slot: Slot,
    /// The GC threshold. Versions visible only at or below it are garbage.
    pub gc_threshold: Timestamp,
}

/// A range that this node may serve.
#[derive(Clone, Debug)]
pub struct HeldRange {
    /// Bounds and members.
    pub descriptor: Arc<RangeDescriptor>,
    /// As [`Eval::gc_threshold`].
    pub gc_threshold: Timestamp,
    /// The range's size.
    pub size: Size,
    /// The range tombstones.
    pub spans: Arc<SpanEntries>,
    /// The applied index. The range's contents change only when it does.
    pub applied_index: u64,
}

impl Eval {
    /// Returns the requested write timestamp, raised above the closed timestamp. Zero for reads.
    pub fn min_write_ts(&self) -> Timestamp {
        self.slot.min_write_ts()
    }

    /// Ends a read, but keeps its admission for [`Ranges::resume_here`].
    pub fn pause(self) -> PausedRead {
        PausedRead { lease: self.lease, snapshot: self.snapshot, descriptor: self.descriptor }
    }
}

/// The lease check and the snapshot of a finished read. No other work waits for it.
pub struct PausedRead {
    pub(crate) lease: Lease,
    pub(crate) snapshot: RangeSnapshot,
    /// The range that was read.
    pub descriptor: Arc<RangeDescriptor>,
}

/// Why a proposal was not applied.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// It certainly never takes effect.
    #[error("rejected: {}", .0.message)]
    Rejected(RangeError),
    /// It may have been, or may yet be, applied.
    #[error("the outcome of the proposal is unknown")]
    Unknown,
}

/// The outcome of a proposed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// Applied locally and visible to reads.
    Applied,
    /// It certainly never takes effect.
    Never,
    /// It may have been, or may yet be, applied.
    Unknown,
}

/// When a proposal starts a log write (STORE-DRIVER-4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// As soon as possible, or with the other commits of a crowd (`store::gathering`).
    Immediate,
    /// After the proposer's task has made its other proposals.
    Grouped,
    /// Only if no other proposal starts one shortly.
    Background,
}

/// Callbacks for a proposal, mainly to release latches. They run on whichever thread has the store's
/// turn, and must not block. If dropped uncalled, the batch was never proposed.
pub trait ProposalCallbacks: Send {
    /// Signals that the batch is in the log of the leader of `term`, and will apply unless another
    /// leader overwrites it. Called at most once, first (CERTAIN-1).
    fn appended(&mut self, _term: u64) {}
    /// If the batch was evaluated on the results of [appended](Self::appended) ones, returns their
    /// term. It is refused in any other (CERTAIN-2).
    fn required_term(&self) -> Option<u64> {
        None
    }
    /// After [`Self::appended`], returns whether other transactions can use the time of the batch's
    /// sync, which then must not block their thread (STORE-WRITER-3).
    fn has_successors(&self) -> bool {
        false
    }
    /// Returns whether other transactions wait for this one, so that it must not wait for more
    /// commits (GATHERING-4). Called before the batch is queued.
    fn is_contended(&self) -> bool {
        self.required_term().is_some()
    }
    /// Signals that the batch will apply but is not yet visible. Called only if the proposer is
    /// notified before [`Self::settled`], which is rare for a small batch (`store::apply::dispatch`).
    fn certain(&mut self);
    /// Delivers the final outcome.
    fn settled(self: Box<Self>, outcome: ProposalOutcome);
    /// Returns how long the proposal may wait in order to share an fsync.
    fn urgency(&self) -> Urgency {
        Urgency::Immediate
    }
}

/// No-op callbacks.
impl ProposalCallbacks for () {
    fn certain(&mut self) {}
    fn settled(self: Box<Self>, _: ProposalOutcome) {}
}

/// The leaseholder-side API for the transaction server. Implemented by `crate::store::StoreHandle`
/// and by tests.
pub trait Ranges: Send + Sync {
    /// Begins an evaluation if this replica may serve it. Never blocks.
    fn begin(&self, range: RangeId, access: &Access<'_>) -> Result<Eval, RangeError>;
    /// Like [`Ranges::begin`], but [preempted](crate::env::TaskScope::preemption) between the lease
    /// check and the snapshot, or before both if they are atomic.
    fn begin_preempted<'a>(
        &'a self,
        range: RangeId,
        access: &'a Access<'a>,
        preemption: BoxFuture<'static, ()>,
    ) -> BoxFuture<'a, Result<Eval, RangeError>> {
        Box::pin(async move {
            preemption.await;
            self.begin(range, access)
        })
    }
    /// Like [`Ranges::begin`] on the local range containing the span. Returns `None` on any
    /// refusal.
    fn begin_here(&self, _access: &Access<'_>) -> Option<Eval> {
        None
    }
    /// Like [`Ranges::begin_here`] for a further read of one range at one timestamp. Returns `None`
    /// if the range has applied an entry since, so the snapshot is as good as a new one.
    fn resume_here(&self, _read: PausedRead, _access: &Access<'_>) -> Option<Eval> {
        None
    }
    /// Returns a follower read snapshot if the timestamp is closed and applied here, or else
    /// `None`. Writers need not track the read. Never blocks.
    fn look_back(
        &self,
        _range: RangeId,
        _span: (&[u8], &[u8]),
        _ts: Timestamp,
    ) -> Result<Option<RangeSnapshot>, RangeError> {
        Ok(None)
    }
    /// Returns the access to followers that read leases need, if the ranges have any.
    fn replicas(&self) -> Option<&dyn Replicas> {
        None
    }
    /// The ranges that this replica's node may serve now, by id.
    fn held(&self) -> Vec<HeldRange>;
    /// Returns the zone configurations, or `None` before they are loaded. GC and placement must
    /// wait until then.
    fn zone_configs(&self) -> Option<Arc<ZoneConfigMap>> {
        Some(Arc::default())
    }
    /// Replaces all zone configurations, each with its half-open span.
    fn reload_zone_configs(&self, _rules: Vec<(Range<Bytes>, ZoneConfig)>) {}
    /// Raises the GC threshold, at most to the closed timestamp, and returns the value used. It
    /// never decreases.
    fn raise_gc_threshold(
        &self,
        range: RangeId,
        gc_threshold: Timestamp,
    ) -> BoxFuture<'static, Result<Timestamp, ProposeError>>;
    /// Returns a node that is low on disk space, if the range needs it. No rows may then be added.
    fn shortage(&self, _range: &RangeDescriptor) -> Option<DiskShortage> {
        None
    }
    /// True if the range has more than twice its maximum size and a split can be expected.
    fn is_split_overdue(&self, _range: RangeId) -> bool {
        false
    }
    /// Adds the bytes that a scan has read to the range's load, for placement.
    fn note_read(&self, _range: RangeId, _bytes: u64) {}
    /// Notes that an evaluation continued a request, so that placement counts that request once.
    fn note_continued(&self, _range: RangeId) {}
    /// Notes that a request begins to wait for a latch or a lock. Its holder may be a commit that
    /// waits for other commits, which then stops doing so (GATHERING-4).
    fn note_blocked(&self) {}
    /// Returns true while bulk writers should wait for this node's compactions.
    fn is_congested(&self) -> bool {
        false
    }

    /// Returns false if this node has no lease, valid or not, on the range of `key`.
    fn may_serve(&self, _key: &[u8]) -> bool {
        true
    }
    /// Returns the range of the local replica that holds `key`.
    fn local_range(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>>;
    /// Like [`Ranges::propose`] for one range, or for distinct ones whose only replicas are here.
    /// All parts take effect or none does (CORE-JOINT-1). A refusal may be temporary.
    fn propose_jointly(
        &self,
        parts: Vec<JointPart>,
    ) -> BoxFuture<'static, Result<(), ProposeError>>;
    /// Reports a failed read. The store repairs a damaged block, and stops on any other error.
    fn damaged(&self, error: &EngineError);
    /// Replicates a batch evaluated under `eval`. Its highest timestamp, `write_ts`, must be at
    /// least [`Eval::min_write_ts`] and below the lease's expiration, and its size at most
    /// [`MAX_BATCH_BYTES`]. Resolves once the outcome is certain or unknowable. Use `callbacks`
    /// to wait for local application.
    fn propose(
        &self,
        eval: Eval,
        batch: WriteBatch,
        write_ts: Timestamp,
        callbacks: Box<dyn ProposalCallbacks>,
    ) -> BoxFuture<'static, Result<(), ProposeError>> {
        self.propose_jointly(vec![JointPart { eval, batch, write_ts, callbacks }])
    }
}

/// What a local replica has applied.
pub struct ReplicaState {
    /// Bounds and members.
    pub descriptor: Arc<RangeDescriptor>,
    /// The node of the latest lease, which may have expired.
    pub lease_holder: NodeId,
    /// The applied index.
    pub applied_index: u64,
}

/// The local replicas, with or without their ranges' leases.
pub trait Replicas: Send + Sync {
    /// Returns `None` if the range has no replica here, or has never had a lease.
    fn state(&self, range: RangeId) -> Option<ReplicaState>;
    /// Returns a snapshot for reads from `oldest` on, if the replica is intact, contains the span
    /// and has applied `index`. Never blocks.
    fn view(
        &self,
        range: RangeId,
        span: (&[u8], &[u8]),
        index: u64,
        oldest: Timestamp,
    ) -> Result<Option<RangeSnapshot>, RangeError>;
}

/// One range's arguments to [`Ranges::propose_jointly`].
pub struct JointPart {
    /// The evaluation.
    pub eval: Eval,
    /// Its changes.
    pub batch: WriteBatch,
    /// Their highest timestamp.
    pub write_ts: Timestamp,
    /// Receives this part's outcome.
    pub callbacks: Box<dyn ProposalCallbacks>,
}

/// A node whose disk is full, or nearly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskShortage {
    /// The node.
    pub node: NodeId,
    /// The severity.
    pub room: DiskStatus,
}

/// An event on a local replica.
#[derive(Clone, Debug)]
pub enum RangeEvent {
    /// This replica acquired a new lease. Earlier reads are below `lease.start` or in the summary.
    LeaseAcquired {
        /// The range at that moment.
        descriptor: RangeDescriptor,
        /// The new lease.
        lease: Lease,
        /// After a transfer, the previous leaseholder's reads, which may be above `lease.start`.
        summary: Option<ReadSummary>,
        /// The start of the previous lease, or a later timestamp if that is unknown.
        previous_start: Timestamp,
        /// The incarnation of that lease's holder, or zero if that is unknown.
        previous_holder: u64,
    },
    /// This replica's lease was succeeded by another's.
    LeaseLost {
        /// The range at that moment.
        descriptor: RangeDescriptor,
    },
    /// A range was divided. Both sides carry on with the same lease.
    Split {
        /// The left side, which keeps the range's id.
        left: RangeDescriptor,
        /// The new range.
        right: RangeDescriptor,
    },
    /// A range that this node serves has taken its right neighbour's keys.
    Merged {
        /// The range as it is now.
        merged: RangeDescriptor,
        /// The subsumed right range.
        right: RangeDescriptor,
        /// Until when others may have served the right range. `None` if this process served it
        /// until the freeze.
        served_until: Option<Timestamp>,
    },
    /// A snapshot replaced this replica's contents. The replica held no lease.
    Installed {
        /// The snapshot's descriptor.
        descriptor: RangeDescriptor,
    },
}

/// The transaction layer's state for a lease transfer.
pub struct LeaseTransferState {
    /// The read summary for the next leaseholder.
    pub summary: ReadSummary,
    /// The transfer loses no state. If false, the lease is not transferred.
    pub is_whole: bool,
    /// Blocks all requests to the range until dropped.
    pub held: Box<dyn Send>,
}

/// Receives range events synchronously during application, and must not block.
pub trait RangeObserver: Send + Sync {
    /// `event` has been applied; the range does not serve under it before this returns.
    fn on_event(&self, event: &RangeEvent);
    /// Summarizes a drained range for a lease transfer. Resolves once all earlier requests to its
    /// keys are recorded, including those begun on another range.
    fn prepare_transfer(&self, range: &RangeDescriptor) -> BoxFuture<'static, LeaseTransferState>;
    /// Writes to a range what its summary would have no room for, before a transfer that cannot be
    /// put off. The range still serves. The future may be dropped, and ends if it makes no progress.
    fn persist_for_transfer(&self, _range: &RangeDescriptor) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Returns whether two neighbours may merge now. The result has the higher of their GC
    /// thresholds, which the other one may still need to stay below.
    fn may_merge(&self, _neighbours: [&RangeDescriptor; 2]) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(true))
    }
}

/// The upper layer's request and response types. Opaque to kv, and encoded only between nodes.
pub trait Protocol: Send + Sync + 'static {
    /// A request to a range.
    type Request: Message + Default + 'static;
    /// The range's response.
    type Response: Message + Default + 'static;

    /// Returns true if any replica may serve the request. The nearest is then tried first.
    fn is_for_any(_request: &Self::Request) -> bool {
        false
    }

    /// Returns a response's counts of its server's round trips to other nodes and to other regions.
    fn round_trips(_response: &mut Self::Response) -> Option<[&mut u32; 2]> {
        None
    }
}

/// The transaction server of a node.
pub trait RangeService<P: Protocol>: Send + Sync {
    /// Evaluates one batch on a range of this node. May be dropped at any await.
    fn execute(
        &self,
        range: RangeId,
        request: Arc<P::Request>,
    ) -> BoxFuture<'static, Result<P::Response, RangeError>>;
}

/// What the layers above know about keys.
pub trait SplitKeyPolicy: Send + Sync {
    /// The greatest legal boundary at or before `key`, so that no row is divided. Pure.
    fn boundary(&self, key: &[u8]) -> Bytes;
    /// The keys of the database that `key` belongs to, which stay together if they can. A
    /// shard counts as a database of its own. Pure.
    fn database(&self, key: &[u8]) -> Option<Range<Bytes>>;
    /// Like [`SplitKeyPolicy::database`], with all of its shards.
    fn whole_database(&self, key: &[u8]) -> Option<Range<Bytes>>;
    /// Identifies the table that `key` belongs to, whose ranges placement spreads. Pure.
    fn table(&self, key: &[u8]) -> Option<u64>;
}

/// Data that a request needed, and that the leaseholder has lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} has lost a block of range {range}, and no intact replica has taken over")]
pub struct LostData {
    /// The range.
    pub range: RangeId,
    /// The leaseholder.
    pub node: NodeId,
    /// The first lost key that the request reached.
    pub key: Bytes,
}

/// Why the router could not bring back an answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// Certainly not executed: the descriptor is stale. Look the keys up again and address anew.
    #[error("the range has moved or changed its bounds")]
    Moved,
    /// It may have been executed.
    #[error("the outcome of the request is unknown")]
    Unknown,
    /// Certainly not executed, and the deadline has passed or the request fails fast.
    #[error("no replica could serve the range in time")]
    Unavailable,
    /// As [`SendError::Unavailable`], naming the range and its unreachable nodes.
    #[error("{0}")]
    RangeUnavailable(String),
    /// Certainly not executed; the request itself is wrong.
    #[error("invalid request: {0}")]
    Invalid(String),
    /// Certainly not executed: the read is at or below the GC threshold.
    #[error("the read timestamp is at or below the GC threshold")]
    TooOld,
    /// Certainly not executed: no replica that could take the lease has the data.
    #[error("{0}")]
    Damaged(Box<LostData>),
    /// Certainly not executed: the local store has stopped and the node is exiting.
    #[error("this node has stopped: {0}")]
    Stopped(Failure),
}

/// The nodes that serve some keys, as far as a gateway knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaseholders {
    /// It knows of none.
    Unknown,
    /// All that it knows of are this node.
    One(NodeId),
    /// They differ.
    Several,
}

impl Leaseholders {
    /// Returns the leaseholders of both sets of keys.
    #[must_use]
    pub fn and(self, other: Leaseholders) -> Leaseholders {
        match (self, other) {
            (Leaseholders::Unknown, only) | (only, Leaseholders::Unknown) => only,
            _ if self == other => self,
            _ => Leaseholders::Several,
        }
    }
}

/// The gateway's side of ranges: finding and addressing lease holders. Implemented by
/// `crate::router::Router`, and by the transaction layer's tests.
pub trait Routing<P: Protocol>: Send + Sync {
    /// Returns the last known range for `key`, waiting for the directory until `deadline`
    /// ([`crate::clock::Clock::monotonic`]).
    fn lookup(
        &self,
        key: Bytes,
        deadline: std::time::Duration,
    ) -> BoxFuture<'static, Result<RangeDescriptor, SendError>>;
    /// Sends a batch to the leaseholder, retrying through redirects and elections until `deadline`.
    /// Returns the response and its node. Unknown outcomes are retried only if `repeatable`.
    fn send(
        &self,
        descriptor: RangeDescriptor,
        request: Arc<P::Request>,
        repeatable: bool,
        deadline: std::time::Duration,
    ) -> BoxFuture<'static, Result<(P::Response, NodeId), SendError>>;
    /// Divides the range that holds `key`, so that one begins there, if none does.
    fn split(&self, key: Bytes) -> BoxFuture<'static, Result<(), SendError>>;
    /// Like [`Routing::split`], but the sides may merge again after `until_ms`.
    fn split_for_a_while(
        &self,
        key: Bytes,
        _until_ms: u64,
    ) -> BoxFuture<'static, Result<(), SendError>> {
        self.split(key)
    }
    /// Splits at `key` ahead of a bulk load, and moves the right side to less loaded nodes. Unlike
    /// a manual split, it may later be merged.
    fn split_and_scatter(&self, key: Bytes) -> BoxFuture<'static, Result<(), SendError>> {
        self.split(key)
    }

    /// Returns the likely leaseholders of a span, without a request.
    fn leaseholders(&self, _span: &Range<Bytes>) -> Leaseholders {
        Leaseholders::Unknown
    }

    /// Tells placement that a transaction commits with intents on the ascending `keys`.
    fn note_commit(&self, _keys: &[Bytes]) {}

    /// Returns the zone configuration of a key, as far as this node knows it.
    fn zone_config(&self, _key: &[u8]) -> Arc<ResolvedZoneConfig> {
        self.default_zone_config()
    }

    /// See [`ZoneConfigMap::is_everywhere`].
    fn is_everywhere(&self, _key: &[u8]) -> bool {
        false
    }

    /// Returns the lowest closed timestamp of the local replicas, or `None` if there are none.
    fn closed_here(&self) -> Option<Timestamp> {
        None
    }
    /// A timestamp at or above every commit that took effect before the call, or `None` if the
    /// nodes that answer cannot vouch for one.
    fn commit_horizon(&self) -> BoxFuture<'static, Option<Timestamp>> {
        Box::pin(std::future::ready(None))
    }
    /// Polls the nodes of this node's region after the call. Returns, for each that answers in time,
    /// a timestamp at or above both its clock and every write that it has proposed.
    fn regional_horizon(&self) -> BoxFuture<'static, Vec<(NodeId, Timestamp)>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// The range that holds `key`, as its lease holder has it.
    fn status(&self, key: Bytes) -> BoxFuture<'static, Result<RangeStatus, SendError>>;
    /// Returns the default zone configuration.
    fn default_zone_config(&self) -> Arc<ResolvedZoneConfig> {
        Arc::default()
    }
    /// Returns the cluster's nodes and their status. Empty without a cluster.
    fn nodes(&self) -> BoxFuture<'static, Result<NodesAnswer, SendError>> {
        Box::pin(std::future::ready(Ok(NodesAnswer::default())))
    }
}
