//! The observer's model of the cluster. The other modules update and check it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::world::SimTime;
use bytes::Bytes;
use kv::clock::Timestamp;
use kv::env::WriteId;
use kv::ids::{NodeId, RangeId};
use kv::log::{GroupWrite, INITIAL_INDEX};
use kv::mutant::Mutant;
use kv::range::descriptor::{RangeDescriptor, Replica as Member, ReplicaKind};
use kv::range::lease::Lease;
use kv::range::merge::Merging;
use kv::range::state::RangeState;
use kv::rpc::SupportAnswer;
use tokio::sync::oneshot;
use txn::api::{LockStrength, SequenceRange, TxnMeta, TxnRecord};
use txn::mvcc::Intent;

use super::paths::{Path, PathCounts};
use super::span_map::{Span, SpanMap};
use super::upgrades::Upgrades;

/// A leader commits under the configuration that it has applied, which may be two behind.
const COMMITTING_CONFIGURATIONS: usize = 3;
/// Number of finished transactions to look for in a new leaseholder's in-memory state.
const MAX_GIVEN_UP: usize = 64;

#[derive(Default)]
pub(super) struct Model {
    pub(super) mutant: Option<Mutant>,
    pub(super) max_offset: Duration,
    pub(super) sync_delay: Duration,
    pub(super) violation: Option<String>,
    pub(super) paths: PathCounts,
    /// Key prefixes whose forwarded commits also count as another path.
    pub(super) counted_prefixes: Vec<(Vec<u8>, Path)>,
    pub(super) trap: Option<Trap>,
    /// The number of the current event, and its true time.
    pub(super) step: u64,
    pub(super) now: Duration,
    pub(super) calm_since: Option<Duration>,
    pub(super) last_takeover: Duration,
    /// The highest timestamp that each incarnation has served.
    pub(super) served: BTreeMap<u64, u64>,

    pub(super) clocks: BTreeMap<NodeId, SimTime>,
    /// The latest process of each node.
    pub(super) processes: BTreeMap<NodeId, Process>,
    pub(super) incarnations: BTreeMap<u64, NodeId>,
    pub(super) replicas: BTreeMap<(NodeId, RangeId), Replica>,
    pub(super) ranges: BTreeMap<RangeId, Range>,
    pub(super) upgrades: Upgrades,
    pub(super) writes: BTreeMap<WriteId, WriteCounts>,
    /// The end of each support, by its number, as far as the supported node has been told.
    pub(super) supports: BTreeMap<u64, u64>,
    /// The latest lease expiration that any holder has relied on.
    pub(super) leased: SpanMap<u64>,
    /// The start of the latest lease that inherited no memory from its predecessor.
    pub(super) taken_over: SpanMap<u64>,
    /// The latest timestamp that any replica has treated as closed.
    pub(super) closed: SpanMap<u64>,
    /// The GC thresholds.
    pub(super) floors: SpanMap<u64>,

    /// The latest read of each key, and its transaction if there is only one.
    pub(super) reads: SpanMap<(u64, Option<TxnId>)>,
    pub(super) keys: BTreeMap<Vec<u8>, Key>,
    /// Range tombstones with their timestamps.
    pub(super) range_tombstones: BTreeSet<(u64, Vec<u8>, Vec<u8>)>,
    pub(super) txns: BTreeMap<TxnId, Txn>,
    pub(super) locks: BTreeMap<Vec<u8>, Vec<Lock>>,
    pub(super) replicated_locks: BTreeSet<(Vec<u8>, TxnId)>,
    /// Recent transactions whose records may no longer be created.
    pub(super) given_up: VecDeque<TxnMeta>,
}

/// A fault that waits for a protocol step.
pub(super) struct Trap {
    pub(super) paths: Vec<Path>,
    pub(super) nodes: Vec<NodeId>,
    pub(super) sender: oneshot::Sender<NodeId>,
}

/// A node's volatile state.
#[derive(Default)]
pub(super) struct Process {
    pub(super) incarnation: u64,
    /// The index and term of the last entry applied to each range.
    pub(super) applied: BTreeMap<RangeId, (u64, u64)>,
    /// Log writes that await a sync, each with its step.
    pub(super) unsynced: VecDeque<(u64, RangeId, GroupWrite)>,
    /// Applied indexes in the engine, and those that it has synced.
    pub(super) written: BTreeMap<RangeId, u64>,
    pub(super) durable: BTreeMap<RangeId, u64>,
    /// The step at which the last completed engine sync started.
    pub(super) durable_step: u64,
    /// The step of the last split or merge that needs a range's log until it is durable.
    pub(super) log_needed: BTreeMap<RangeId, (u64, &'static str)>,
    /// Ranges whose new descriptors must be in the next engine batch.
    pub(super) reshaped: Vec<RangeId>,
    /// The index of each range's last split or membership change, and the status reports since.
    pub(super) owed_commits: BTreeMap<RangeId, (u64, u32)>,
    /// Ranges that this process has written a snapshot for.
    pub(super) snapshots: BTreeSet<RangeId>,
    /// The latest support from each other node.
    pub(super) supported_by: BTreeMap<NodeId, SupportAnswer>,
    /// The lease sequence and generation of each range when its memory was last checked.
    pub(super) probed: BTreeMap<RangeId, (u64, u64)>,
    /// Consecutive status reports in which a range was wrongly quiesced, or its closed timestamp
    /// lagged.
    pub(super) overslept: BTreeMap<RangeId, u32>,
    pub(super) unclosed: BTreeMap<RangeId, u32>,
}

/// A range on one node, across restarts.
#[derive(Default)]
pub(super) struct Replica {
    /// The replica id in its latest message, and the highest id that was removed here.
    pub(super) id: u64,
    pub(super) removed_id: u64,
    /// The last index in the log, and the last index as of the latest sync.
    pub(super) last_index: u64,
    pub(super) synced_index: u64,
    /// The highest values ever synced, logged as committed, and applied.
    pub(super) max_synced: u64,
    pub(super) max_commit: u64,
    pub(super) max_applied: u64,
    /// The synced term and vote.
    pub(super) vote: (u64, u64),
    pub(super) is_absorbed: bool,
}

/// The part of a range's state that batches do not change.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Shape {
    pub(super) descriptor: RangeDescriptor,
    pub(super) lease: Option<Lease>,
    pub(super) merging: Option<Merging>,
}

/// A range's state at one log index.
#[derive(Clone, Debug)]
pub(super) struct Position {
    pub(super) term: u64,
    pub(super) lease_index: u64,
    pub(super) closed: u64,
    /// The timestamp of the entry's write, if it has one.
    pub(super) write_ts: Option<u64>,
    pub(super) shape: Arc<Shape>,
}

#[derive(Default)]
pub(super) struct Range {
    /// One position for each index from `INITIAL_INDEX` on.
    pub(super) log: Vec<Position>,
    /// The indexes at which the members changed, starting with `INITIAL_INDEX`.
    pub(super) configurations: Vec<u64>,
    /// Synced entries that no replica has applied, by index and term.
    pub(super) copies: BTreeMap<(u64, u64), Unapplied>,
    pub(super) elections: BTreeMap<u64, Election>,
    pub(super) fortifications: Vec<Fortification>,
    /// The index and the expiration of the latest claim beyond the lease in the log.
    pub(super) supported: Option<(u64, u64)>,
    /// Processes, by incarnation, that have drained the range and admitted nothing since.
    pub(super) drained: BTreeSet<u64>,
    /// The sequences of leases that ended in a transfer or a freeze.
    pub(super) surrendered: BTreeSet<u64>,
    /// The latest lease sequence and clock reading of an admission.
    pub(super) last_admitted: (u64, u64),
    /// When the descriptor or the merge state last changed.
    pub(super) reshaped_at: Duration,
    pub(super) is_merged_away: bool,
}

#[derive(Default)]
pub(super) struct Unapplied {
    pub(super) data: Bytes,
    /// The nodes that have synced the entry.
    pub(super) nodes: BTreeSet<NodeId>,
}

/// How many proposals with one id were not refused, and how many were applied.
#[derive(Default)]
pub(super) struct WriteCounts {
    pub(super) unrefused: u32,
    pub(super) applied: u32,
}

#[derive(Default)]
pub(super) struct Election {
    /// How many configurations the range had at the first vote.
    pub(super) configurations: usize,
    /// The candidate and the promise in each replica's vote.
    pub(super) votes: BTreeMap<u64, (u64, u64)>,
    pub(super) leader: Option<u64>,
}

/// A follower's fortification of its leader.
pub(super) struct Fortification {
    pub(super) leader: NodeId,
    pub(super) follower: NodeId,
    pub(super) incarnation: u64,
    /// The term and the number of the leader's call.
    pub(super) call: (u64, u64),
    pub(super) support: u64,
    /// The leader may not rely on it beyond this. `u64::MAX` while the pledge stands.
    pub(super) limit: u64,
}

pub(super) type TxnId = u128;

#[derive(Default)]
pub(super) struct Key {
    /// Every committed version by timestamp: the value's fingerprint and the step of its write.
    pub(super) versions: BTreeMap<u64, (Option<u64>, u64)>,
    pub(super) intent: Option<Intent>,
    /// Evaluated one-phase commits by timestamp.
    pub(super) one_phase: BTreeMap<u64, TxnId>,
    /// The timestamps of the versions that are amendments.
    pub(super) amendments: BTreeSet<u64>,
}

impl Key {
    /// Returns the timestamp of the last write by a transaction, up to `ts`.
    pub(super) fn changed_until(&self, ts: u64) -> Option<u64> {
        let mut written = self.versions.range(..=ts).map(|(written, _)| *written);
        written.rfind(|written| !self.amendments.contains(written))
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fate {
    Committed(u64),
    Aborted,
}

#[derive(Default)]
pub(super) struct Txn {
    pub(super) first_seen: Duration,
    /// When a leaseholder last evaluated one of its batches; zero if none has.
    pub(super) last_evaluated: Duration,
    /// The step at which it began; zero if that is unknown.
    pub(super) began: u64,
    pub(super) ended: Option<Duration>,
    pub(super) fate: Option<Fate>,
    pub(super) record: Option<Box<TxnRecord>>,
    pub(super) is_record_forbidden: bool,
    /// A lease holder has evaluated the request that commits its record.
    pub(super) is_commit_evaluated: bool,
    pub(super) ignored: Vec<SequenceRange>,
    /// Keys with intents whose resolution has not been evaluated.
    pub(super) unresolved: BTreeSet<Vec<u8>>,
    /// Its locks may have been released.
    pub(super) is_releasing: bool,
    /// The node whose coordinator has reported its commit.
    pub(super) committer: Option<NodeId>,
    pub(super) has_written: bool,
    /// The writes whose removal a savepoint rollback has requested.
    pub(super) undone: Vec<SequenceRange>,
    /// The latest read that passed over one of its intents.
    pub(super) passed_over: u64,
    /// Another transaction wrote a key that it refreshed.
    pub(super) has_stale_read: bool,
    /// It met a newer version, a later read, a lock or a closed timestamp.
    pub(super) is_contended: bool,
    /// The spans that it has tried to lock or write.
    pub(super) wanted: BTreeSet<(Vec<u8>, Vec<u8>)>,
    /// The key that it is blocked on, and since when.
    pub(super) waiting: Option<(Bytes, Duration)>,
}

pub(super) struct Lock {
    pub(super) owner: TxnId,
    pub(super) strength: LockStrength,
    /// The key's entry in `Model::taken_over` when the lock was granted.
    pub(super) epoch: u64,
}

impl Model {
    /// Counts a path and springs the trap that waits for it.
    pub(super) fn reach(&mut self, node: NodeId, path: Path) {
        self.paths.count(path);
        let matches = |trap: &mut Trap| trap.paths.contains(&path) && trap.nodes.contains(&node);
        if let Some(trap) = self.trap.take_if(matches) {
            // The fault may have stopped waiting.
            let _ = trap.sender.send(node);
        }
    }

    pub(super) fn process(&mut self, node: NodeId) -> &mut Process {
        self.processes.entry(node).or_default()
    }

    pub(super) fn replica(&mut self, node: NodeId, range: RangeId) -> &mut Replica {
        self.replicas.entry((node, range)).or_default()
    }

    pub(super) fn range(&mut self, id: RangeId) -> Result<&mut Range, String> {
        self.ranges.get_mut(&id).ok_or_else(|| format!("no committed split has created {id}"))
    }

    pub(super) fn txn(&mut self, id: TxnId) -> &mut Txn {
        self.txns.entry(id).or_insert_with(|| Txn { first_seen: self.now, ..Txn::default() })
    }

    /// From now on no lease holder may create the transaction's record.
    pub(super) fn forbid_record(&mut self, txn: TxnMeta) {
        self.txn(txn_id(&txn.id)).is_record_forbidden = true;
        self.given_up.push_front(txn);
        self.given_up.truncate(MAX_GIVEN_UP);
    }

    pub(super) fn key(&mut self, key: &[u8]) -> &mut Key {
        self.keys.entry(key.to_vec()).or_default()
    }
}

impl Range {
    pub(super) fn new(initial: Position, now: Duration) -> Self {
        let configurations = vec![INITIAL_INDEX];
        Range { log: vec![initial], configurations, reshaped_at: now, ..Range::default() }
    }

    pub(super) fn last(&self) -> &Position {
        self.log.last().expect("a range has an initial position")
    }

    pub(super) fn last_index(&self) -> u64 {
        INITIAL_INDEX + self.log.len() as u64 - 1
    }

    pub(super) fn at(&self, index: u64) -> Result<&Position, String> {
        let position = index.checked_sub(INITIAL_INDEX).and_then(|at| self.log.get(at as usize));
        let id = self.last().shape.descriptor.id();
        position.ok_or_else(|| format!("no replica has applied index {index} of {id}"))
    }

    /// Whether copies on these nodes are enough to commit an entry.
    pub(super) fn is_committed(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let first = self.configurations.len().saturating_sub(COMMITTING_CONFIGURATIONS);
        self.has_quorum(first, |member| nodes.contains(&member.node()))
    }

    /// Whether `agrees` holds for a quorum in any configuration from number `first` on.
    pub(super) fn has_quorum(&self, first: usize, agrees: impl Fn(&Member) -> bool) -> bool {
        let mut positions = self.configurations.iter().skip(first).flat_map(|at| self.at(*at));
        positions.any(|position| is_quorum(&position.shape.descriptor, &agrees))
    }
}

impl Position {
    pub(super) fn of(state: &RangeState) -> Self {
        let shape = Shape {
            descriptor: state.descriptor.clone(),
            lease: state.lease.clone(),
            merging: state.applied.merging.clone(),
        };
        Position {
            term: state.applied.term,
            lease_index: state.applied.lease_index,
            closed: state.applied.closed_ts,
            write_ts: None,
            shape: Arc::new(shape),
        }
    }

    pub(super) fn matches(&self, state: &RangeState) -> bool {
        let applied = &state.applied;
        (self.term, self.lease_index, self.closed)
            == (applied.term, applied.lease_index, applied.closed_ts)
            && self.shape.descriptor == state.descriptor
            && self.shape.lease == state.lease
            && self.shape.merging == applied.merging
    }
}

impl Shape {
    pub(super) fn span(&self) -> Span<'_> {
        (&self.descriptor.start, &self.descriptor.end)
    }

    /// The lease; all zeros before the first one.
    pub(super) fn lease(&self) -> Lease {
        self.lease.clone().unwrap_or_default()
    }

    /// The lease sequence and the generation.
    pub(super) fn version(&self) -> (u64, u64) {
        (self.lease().sequence, self.descriptor.generation)
    }

    pub(super) fn is_frozen(&self) -> bool {
        matches!(self.merging, Some(Merging::Frozen(_)))
    }

    pub(super) fn is_joint(&self) -> bool {
        self.descriptor.replicas.iter().any(|member| votes_before(member) != votes_after(member))
    }

    pub(super) fn member_on(&self, node: NodeId) -> Option<&Member> {
        self.descriptor.replicas.iter().find(|member| member.node_id == node.0)
    }
}

/// Whether a member votes in the old half of a configuration.
pub(super) fn votes_before(member: &Member) -> bool {
    !matches!(member.kind(), ReplicaKind::Learner | ReplicaKind::Incoming)
}

/// Whether a member votes in the new half of a configuration.
pub(super) fn votes_after(member: &Member) -> bool {
    matches!(member.kind(), ReplicaKind::Voter | ReplicaKind::Incoming)
}

/// Whether `agrees` holds for a majority in both halves of a configuration.
pub(super) fn is_quorum(range: &RangeDescriptor, agrees: impl Fn(&Member) -> bool) -> bool {
    [votes_before, votes_after].iter().all(|votes| {
        let voters = range.replicas.iter().filter(|member| votes(member));
        2 * voters.clone().filter(|member| agrees(member)).count() > voters.count()
    })
}

pub(super) fn txn_id(id: &[u8]) -> TxnId {
    id.try_into().map_or(0, u128::from_be_bytes)
}

/// A raw timestamp, for display and arithmetic.
pub(super) fn time(raw: u64) -> Timestamp {
    Timestamp::from_raw(raw)
}
