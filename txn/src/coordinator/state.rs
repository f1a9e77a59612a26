//! A transaction's timestamps, read set and observed clock readings.
//!
//! - STATE-1. `read_ts <= write_ts`, and neither decreases. `min_ts` and the ID are fixed once the
//!   transaction holds a lock or intent. `global_limit` rises only when a READ COMMITTED statement
//!   begins or the transaction catches up. These rules treat both as a new beginning.
//! - STATE-2. Every read in `reads` would return the same result at `read_ts`.
//! - STATE-3. `observed[n]` is the first reading of node n's clock after the transaction began. It
//!   applies only to that node: each server picks its own entry.
//! - STATE-4. A historical read has no uncertainty interval: it must not see versions above its
//!   chosen timestamp.
//!
//! STATE-1 to STATE-3 hold separately for each statement snapshot (`snapshot`).

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::NodeId;

use super::leased_spans::LeasedSpans;
use super::sender::Answer;
use super::spans::SpanSet;
use crate::api::{BatchRequest, ObservedTs, Request, SequenceRange, TxnMeta};

/// The first reading of each node's clock (STATE-3). Most transactions meet only the gateway's.
#[derive(Clone)]
struct Observed {
    own: (NodeId, Timestamp),
    others: Vec<(NodeId, Timestamp)>,
    /// The gateway's region has been polled for readings (CERTAINTY-3).
    has_region: bool,
}

impl Observed {
    fn new(env: &Env, now: Timestamp) -> Self {
        Observed { own: (env.node_id, now), others: Vec::new(), has_region: false }
    }

    fn iter(&self) -> impl Iterator<Item = (NodeId, Timestamp)> {
        std::iter::once(self.own).chain(self.others.iter().copied())
    }

    fn get(&self, node: NodeId) -> Option<Timestamp> {
        self.iter().find(|(known, _)| *known == node).map(|(_, ts)| ts)
    }

    /// Records a reading, unless the node has one.
    fn add(&mut self, node: NodeId, ts: Timestamp) {
        if self.get(node).is_none() {
            self.others.push((node, ts));
        }
    }
}

/// Whether a transaction's read timestamp may advance. It never returns to an earlier variant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReadTime {
    Current,
    /// Other transactions read the same snapshot, so a read must not advance it.
    Shared,
    /// The timestamp is fixed, and the transaction cannot write (STATE-4).
    Historical,
}

/// A transaction's timestamps and read set.
pub(crate) struct TxnState {
    pub(crate) meta: TxnMeta,
    pub(crate) reads: SpanSet,
    pub(crate) leased: LeasedSpans,
    pub(crate) time: ReadTime,
    /// Stands for the present while statements are replayed (SUCCESSION-2).
    pub(crate) replayed_at: Option<Timestamp>,
    observed: Observed,
    /// Identifies the uncertainty interval: the clock reading at which it began.
    interval: Timestamp,
}

/// The parts of [`TxnState`] that a statement snapshot has of its own.
pub(crate) struct ReadState {
    read_ts: u64,
    global_limit: u64,
    reads: SpanSet,
    observed: Observed,
    interval: Timestamp,
}

impl ReadState {
    #[inline]
    pub(crate) fn read_ts(&self) -> Timestamp {
        Timestamp::from_raw(self.read_ts)
    }
}

/// 16 random bytes.
pub(crate) fn new_id(env: &Env) -> Bytes {
    let halves = [env.rng.next_u64(), env.rng.next_u64()].map(u128::from);
    // A buffer would allocate again when it is first cloned.
    Bytes::from_owner((halves[0] << 64 | halves[1]).to_be_bytes())
}

impl TxnState {
    /// A transaction that begins now.
    pub(crate) fn begin(env: &Env, priority: u32) -> Self {
        TxnState::at(env, new_id(env), env.clock.now(), priority)
    }

    /// A transaction that began when this node's clock read `now`.
    pub(crate) fn at(env: &Env, id: Bytes, now: Timestamp, priority: u32) -> Self {
        let meta = TxnMeta {
            id,
            anchor: Bytes::new(),
            began: now.raw(),
            min_ts: now.raw(),
            read_ts: now.raw(),
            write_ts: now.raw(),
            global_limit: env.clock.uncertainty_limit(now).raw(),
            priority,
            ..TxnMeta::default()
        };
        // The read timestamp is a reading of this node's own clock.
        let observed = Observed::new(env, now);
        TxnState {
            meta,
            reads: SpanSet::default(),
            leased: LeasedSpans::default(),
            time: ReadTime::Current,
            replayed_at: None,
            observed,
            interval: now,
        }
    }

    /// Copies the read timestamp and its uncertainty, with `reads` as the read set.
    pub(crate) fn fork(&self, reads: SpanSet) -> ReadState {
        let TxnMeta { read_ts, global_limit, .. } = self.meta;
        let observed = self.observed.clone();
        let interval = self.interval;
        ReadState { read_ts, global_limit, reads, observed, interval }
    }

    pub(crate) fn swap(&mut self, other: &mut ReadState) {
        std::mem::swap(&mut self.meta.read_ts, &mut other.read_ts);
        std::mem::swap(&mut self.meta.global_limit, &mut other.global_limit);
        std::mem::swap(&mut self.reads, &mut other.reads);
        std::mem::swap(&mut self.observed, &mut other.observed);
        std::mem::swap(&mut self.interval, &mut other.interval);
    }

    /// Adopts what a snapshot has learned about the same uncertainty interval, so that a restarted
    /// statement keeps it (ISOLATION-4).
    pub(crate) fn learn_from(&mut self, other: &ReadState) {
        if self.interval != other.interval {
            return;
        }
        if other.global_limit < self.meta.global_limit {
            self.limit_uncertainty(Timestamp::from_raw(other.global_limit));
        }
        self.observed.has_region |= other.observed.has_region;
        for (node, ts) in other.observed.iter() {
            self.observed.add(node, ts);
        }
    }

    /// Chooses the anchor, unless there is one. No server can have left a remnant for the
    /// transaction before this, so remnants that were forgotten earlier must not count against it.
    pub(crate) fn anchor_at(&mut self, key: &Bytes, env: &Env) {
        if self.meta.anchor.is_empty() {
            self.meta.anchor = key.clone();
            self.meta.min_ts = env.clock.now().raw();
        }
    }

    /// Assigns a new ID and `min_ts`, keeping the read set. For a transaction that holds nothing
    /// under its old ID and cannot commit with it.
    pub(crate) fn renew(&mut self, env: &Env) {
        let now = env.clock.now();
        self.meta.id = new_id(env);
        self.meta.min_ts = now.raw();
        self.forward_writes(now);
    }

    /// Reads as of `ts` from here on. It has not read or written anything yet.
    pub(crate) fn look_back(&mut self, ts: Timestamp) {
        debug_assert!(self.reads.is_empty(), "no read is valid at an earlier time (STATE-2)");
        self.time = ReadTime::Historical;
        let meta = &mut self.meta;
        meta.read_ts = ts.raw();
        meta.write_ts = ts.raw();
        meta.global_limit = ts.raw();
    }

    /// Fixes the snapshot at `ts`, with no uncertainty interval.
    pub(crate) fn share(&mut self, ts: Timestamp) {
        self.time = self.time.max(ReadTime::Shared);
        self.meta.read_ts = ts.raw();
        self.meta.global_limit = ts.raw();
        self.forward_writes(ts);
    }

    #[inline]
    pub(crate) fn read_ts(&self) -> Timestamp {
        Timestamp::from_raw(self.meta.read_ts)
    }

    pub(crate) fn write_ts(&self) -> Timestamp {
        Timestamp::from_raw(self.meta.write_ts)
    }

    /// Begins a statement that must see all previously acknowledged commits. Only the remaining
    /// read set constrains its timestamp. The clock reading `now` follows the statement's arrival.
    pub(crate) fn begin_statement_at(&mut self, env: &Env, now: Timestamp) {
        if self.reads.is_empty() {
            self.forward(now);
        }
        self.renew_uncertainty(env, now);
    }

    /// Restarts the uncertainty interval at the local clock reading `now`, so that reads see all
    /// commits acknowledged before it. Ignored for historical (STATE-4) and shared snapshots.
    pub(crate) fn renew_uncertainty(&mut self, env: &Env, now: Timestamp) {
        if !self.may_advance() {
            return;
        }
        if self.replayed_at.is_some() {
            return self.limit_uncertainty(self.read_ts());
        }
        self.meta.global_limit = env.clock.uncertainty_limit(now).raw();
        self.observed = Observed::new(env, now);
        self.interval = now;
    }

    /// Ends the uncertainty interval at `horizon` (CERTAINTY-1).
    pub(crate) fn limit_uncertainty(&mut self, horizon: Timestamp) {
        self.meta.global_limit = horizon.raw().max(self.meta.read_ts);
    }

    /// Records upper bounds on the clocks of the gateway's region. A later reading only rules out less.
    pub(crate) fn observe_region(&mut self, readings: Vec<(NodeId, Timestamp)>) {
        readings.into_iter().for_each(|(node, ts)| self.observed.add(node, ts));
        self.observed.has_region = true;
    }

    #[inline]
    pub(crate) fn has_observed_region(&self) -> bool {
        self.observed.has_region
    }

    pub(crate) fn may_advance(&self) -> bool {
        self.time == ReadTime::Current
    }

    pub(crate) fn is_historical(&self) -> bool {
        self.time == ReadTime::Historical
    }

    #[inline]
    pub(crate) fn is_uncertain(&self) -> bool {
        self.meta.read_ts < self.meta.global_limit
    }

    pub(crate) fn global_limit(&self) -> Timestamp {
        Timestamp::from_raw(self.meta.global_limit)
    }

    /// Advances the read timestamp. The caller must have validated the reads at `ts` (STATE-2).
    pub(crate) fn forward(&mut self, ts: Timestamp) {
        self.meta.read_ts = self.meta.read_ts.max(ts.raw());
        self.forward_writes(Timestamp::from_raw(self.meta.read_ts));
    }

    /// The writes cannot commit below `ts`.
    pub(crate) fn forward_writes(&mut self, ts: Timestamp) {
        self.meta.write_ts = self.meta.write_ts.max(ts.raw());
    }

    /// Marks possibly sent writes as rolled back. `undone` must follow or enclose each existing
    /// ignored range.
    pub(crate) fn ignore(&mut self, undone: SequenceRange) {
        let ignored = &mut self.meta.ignored;
        ignored.retain(|range| range.first < undone.first);
        match ignored.last_mut() {
            Some(last) if last.last + 1 >= undone.first => last.last = undone.last,
            _ => ignored.push(undone),
        }
        debug_assert!(
            ignored.iter().rev().take(2).is_sorted_by(|later, it| it.last < later.first),
            "the ignored ranges ascend (TXN-7)"
        );
    }

    /// Returns whether the write with this sequence number was rolled back.
    pub(crate) fn is_undone(&self, sequence: u32) -> bool {
        let ignored = &self.meta.ignored;
        let around = ignored.get(ignored.partition_point(|range| range.last < sequence));
        around.is_some_and(|range| range.first <= sequence)
    }

    /// The first reading of a node's clock since the transaction began.
    pub(crate) fn observed(&self, node: NodeId) -> Option<Timestamp> {
        self.observed.get(node)
    }

    /// Builds a batch. If the read set is empty, the server may advance its timestamp.
    pub(crate) fn batch(&self, requests: Vec<Request>) -> BatchRequest {
        let observed = self.observed.iter();
        self.leased.mark(BatchRequest {
            txn: Some(self.meta.clone()),
            observed_ts: 0,
            can_forward: self.reads.is_empty() && self.may_advance(),
            packs_rows: true,
            of_past: self.is_historical(),
            requests,
            observed: observed
                .map(|(node, ts)| ObservedTs { node_id: node.0, ts: ts.raw() })
                .collect(),
            ..BatchRequest::default()
        })
    }

    /// As [`TxnState::batch`], but the timestamps must stay as they are.
    pub(crate) fn fixed_batch(&self, requests: Vec<Request>) -> BatchRequest {
        BatchRequest { can_forward: false, ..self.batch(requests) }
    }

    /// Updates the timestamps from a response or error. Call before recording that response's
    /// reads, since only earlier reads stop the server from advancing the read timestamp.
    pub(crate) fn learn(&mut self, answer: &Answer) {
        let response = &answer.response;
        if response.now != 0 {
            self.observed.add(answer.node, Timestamp::from_raw(response.now));
        }
        if response.error.is_none() {
            if self.reads.is_empty() {
                self.forward(Timestamp::from_raw(response.read_ts));
            }
            self.forward_writes(Timestamp::from_raw(response.write_ts));
        }
    }
}
