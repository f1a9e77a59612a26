//! A transaction's place in time: its timestamps, what it read there, and what it knows of the nodes' clocks.
//!
//! - T1. `read_ts <= write_ts`; neither goes back; `min_ts` and the id never change once anything is held by them, and `global_limit` rises only where a
//!   statement of READ COMMITTED begins, or the transaction catches up: to what is said here of transactions, that is a beginning.
//! - T2. Everything in `reads` would read the same at `read_ts` as it did when it was read.
//! - T3. `observed[n]` is the first reading of node n's own clock after the transaction began. It is never used
//!   for another node: the server picks its own.
//! - T4. What reads the past is uncertain of nothing: its time was chosen, and whatever lies later is not to be seen.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::NodeId;

use super::sender::Answer;
use super::spans::SpanSet;
use crate::api::{BatchRequest, ObservedTs, Request, SequenceRange, TxnMeta};

/// See the module.
pub(crate) struct TxnState {
    pub(crate) meta: TxnMeta,
    pub(crate) reads: SpanSet,
    /// It reads as of a time that was chosen for it, and never of another (T4).
    pub(crate) is_past: bool,
    /// Other transactions read the same snapshot, so a read must not advance it.
    pub(crate) is_shared: bool,
    observed: BTreeMap<NodeId, Timestamp>,
}

/// 16 random bytes.
pub(crate) fn new_id(env: &Env) -> Bytes {
    let mut id = BytesMut::with_capacity(16);
    id.extend_from_slice(&env.rng.next_u64().to_be_bytes());
    id.extend_from_slice(&env.rng.next_u64().to_be_bytes());
    id.freeze()
}

impl TxnState {
    /// A transaction that begins now.
    pub(crate) fn begin(env: &Env, priority: u32) -> Self {
        let now = env.clock.now();
        let meta = TxnMeta {
            id: new_id(env),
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
        let observed = BTreeMap::from([(env.node_id, now)]);
        TxnState { meta, reads: SpanSet::default(), is_past: false, is_shared: false, observed }
    }

    /// Chooses the anchor, unless there is one. No server can have left a marker for the
    /// transaction before this, so markers that were forgotten earlier must not count against it.
    pub(crate) fn anchor_at(&mut self, key: &Bytes, env: &Env) {
        if self.meta.anchor.is_empty() {
            (self.meta.anchor, self.meta.min_ts) = (key.clone(), env.clock.now().raw());
        }
    }

    /// The same transaction under another id, for who holds nothing by the old one and cannot commit by it: it counts as
    /// having begun now, and all that it has read stays as it is.
    pub(crate) fn renew(&mut self, env: &Env) {
        let now = env.clock.now();
        (self.meta.id, self.meta.min_ts) = (new_id(env), now.raw());
        self.forward_writes(now);
    }

    /// Reads as of `ts` from here on. It has not read or written anything yet.
    pub(crate) fn look_back(&mut self, ts: Timestamp) {
        self.is_past = true;
        let meta = &mut self.meta;
        (meta.read_ts, meta.write_ts, meta.global_limit) = (ts.raw(), ts.raw(), ts.raw());
    }

    /// Fixes the snapshot at `ts`, with no uncertainty interval.
    pub(crate) fn share(&mut self, ts: Timestamp) {
        self.is_shared = true;
        (self.meta.read_ts, self.meta.global_limit) = (ts.raw(), ts.raw());
        self.forward_writes(ts);
    }

    pub(crate) fn read_ts(&self) -> Timestamp {
        Timestamp::from_raw(self.meta.read_ts)
    }

    pub(crate) fn write_ts(&self) -> Timestamp {
        Timestamp::from_raw(self.meta.write_ts)
    }

    /// A statement begins that has to see all that was acknowledged before, and is bound to no time by what was read
    /// earlier but for what holds now.
    pub(crate) fn begin_statement(&mut self, env: &Env) {
        let now = env.clock.now();
        if self.reads.is_empty() {
            self.forward(now);
        }
        self.renew_uncertainty(env, now);
    }

    /// What is read from here on has all that was acknowledged before `now`, a reading of this node's clock. Not of the past (T4).
    pub(crate) fn renew_uncertainty(&mut self, env: &Env, now: Timestamp) {
        if self.is_past || self.is_shared {
            return;
        }
        self.meta.global_limit = env.clock.uncertainty_limit(now).raw();
        self.observed = BTreeMap::from([(env.node_id, now)]);
    }

    /// Ends the uncertainty interval at `horizon` (U1 of `coordinator::certainty`).
    pub(crate) fn limit_uncertainty(&mut self, horizon: Timestamp) {
        self.meta.global_limit = horizon.raw().max(self.meta.read_ts);
    }

    pub(crate) fn is_uncertain(&self) -> bool {
        self.meta.read_ts < self.meta.global_limit
    }

    pub(crate) fn global_limit(&self) -> Timestamp {
        Timestamp::from_raw(self.meta.global_limit)
    }

    /// The reads hold at `ts`: T2 is the caller's to prove.
    pub(crate) fn forward(&mut self, ts: Timestamp) {
        self.meta.read_ts = self.meta.read_ts.max(ts.raw());
        self.forward_writes(Timestamp::from_raw(self.meta.read_ts));
    }

    /// The writes cannot commit below `ts`.
    pub(crate) fn forward_writes(&mut self, ts: Timestamp) {
        self.meta.write_ts = self.meta.write_ts.max(ts.raw());
    }

    /// Writes that may have been sent are undone. They are later than all that were undone and are still ignored, or
    /// around them.
    pub(crate) fn ignore(&mut self, undone: SequenceRange) {
        let ignored = &mut self.meta.ignored;
        ignored.retain(|range| range.first < undone.first);
        match ignored.last_mut() {
            Some(last) if last.last + 1 >= undone.first => last.last = undone.last,
            _ => ignored.push(undone),
        }
    }

    /// True iff the write of this number is one of those.
    pub(crate) fn is_undone(&self, sequence: u32) -> bool {
        let ignored = &self.meta.ignored;
        let around = ignored.get(ignored.partition_point(|range| range.last < sequence));
        around.is_some_and(|range| range.first <= sequence)
    }

    /// The first reading of a node's clock since the transaction began.
    pub(crate) fn observed(&self, node: NodeId) -> Option<Timestamp> {
        self.observed.get(&node).copied()
    }

    /// A batch of this transaction. With nothing read, the server may move it in time by itself.
    pub(crate) fn batch(&self, requests: Vec<Request>) -> BatchRequest {
        let observed = self.observed.iter();
        BatchRequest {
            txn: Some(self.meta.clone()),
            observed_ts: 0,
            can_forward: self.reads.is_empty() && !self.is_past && !self.is_shared,
            packs_rows: true,
            of_past: self.is_past,
            requests,
            observed: observed
                .map(|(node, ts)| ObservedTs { node_id: node.0, ts: ts.raw() })
                .collect(),
            ..BatchRequest::default()
        }
    }

    /// As [`TxnState::batch`], but the timestamps must stay as they are.
    pub(crate) fn fixed_batch(&self, requests: Vec<Request>) -> BatchRequest {
        BatchRequest { can_forward: false, ..self.batch(requests) }
    }

    /// Learns from an answer, be it an error or not. Before the reads of that answer are recorded: only what
    /// was read earlier forbids the server to have moved the read timestamp.
    pub(crate) fn learn(&mut self, answer: &Answer) {
        let response = &answer.response;
        if response.now != 0 {
            self.observed.entry(answer.node).or_insert(Timestamp::from_raw(response.now));
        }
        if response.error.is_none() {
            if self.reads.is_empty() {
                self.forward(Timestamp::from_raw(response.read_ts));
            }
            self.forward_writes(Timestamp::from_raw(response.write_ts));
        }
    }
}
