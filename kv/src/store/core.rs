//! The store's sans-I/O consensus core: `step` consumes an input and `turn` returns effects.
//!
//! It owns the Raft groups and makes leaders acquire and extend leases and truncate logs.
//!
//! Leases are tied to leadership ([`leases`]):
//!
//! - CORE-1. A leader proposes a lease only after applying an entry of its own term, so it knows
//!   the current lease.
//! - CORE-2. The lease of another replica or an earlier incarnation is replaced only after it
//!   expires by the local clock, or by a transfer ([`super::lease_transfer`]). A leaseholder never
//!   serves the last maximum offset of its lease, so no clock within the offset sees two holders of
//!   a timestamp. A store without peers need not wait ([`alone`]).
//! - CORE-3. A lease is extended when [`StoreConfig::lease_renewal`] remains, unless fortification
//!   ([`fortification`]) sustains it. A group has at most one lease proposal in flight.
//! - CORE-4. Leadership follows the lease, since only the leaseholder serves and only the leader
//!   proposes. A leader transfers leadership to the leaseholder if the lease will outlast the
//!   transfer, and does so immediately after a lease transfer. A leaseholder without a leader
//!   campaigns repeatedly.
//!
//! Acknowledgements:
//!
//! - CORE-5. As in CockroachDB, a batch may be acknowledged before it is applied if it cannot fail
//!   to apply: all unapplied entries before it are batches under the same lease ([`certain`]). That
//!   happens only if its application has to wait, and in the order of the log. A store without peers
//!   also commits some batches without a sync ([`unsynced`]).
//!
//! See also [`uninitialised`] replicas, [`snapshots`], membership ([`members`]) and quiescence
//! ([`quiesce`]), the [`refill`] of damaged replicas, and [`full_followers`].
//!
//! HAZARD: raft-rs drops proposals during a leadership transfer and aborts it only after an
//! election timeout. The core therefore starts none that could overlap the lease's expiration.

mod alone;
mod certain;
mod closed_ts;
mod fortification;
mod full_followers;
mod joint;
mod leases;
mod members;
mod merges;
mod quiesce;
mod quiesced_ranges;
mod refill;
mod retention;
mod snapshots;
mod uninitialised;
mod unsynced;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use prost::Message;
use raft::eraftpb::Entry;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use crate::clock::Timestamp;
use crate::env::Env;
use crate::ids::{NodeId, RangeId, ReplicaId, StoreId};
use crate::log::{LogBatch, LogError, RaftLog};
use crate::mutant::Mutant;
use crate::raft::{
    Address, EntryCacheBytes, Group, GroupStorage, Peers, SnapshotGate, UNCOMMITTED_BYTES_MAX,
    bytes_of,
};
use crate::range::command::{CommandKind, MAX_COMMAND_BYTES};
use crate::range::lease::{Holder, Lease};
use crate::range::rejection::Rejection;
use crate::rpc::RaftMessage;
use crate::store::StoreConfig;
use crate::store::apply::{ApplyTask, Work};
use crate::store::backpressure::{Applying, Reservation};
use crate::store::proposal::{Proposal, ProposalResult, Waiter};
use crate::store::shared::{Applied, LogPosition, Notices, Published, SharedRef};

/// Maximum undecided proposals per group.
const PENDING_PROPOSALS_MAX: usize = 4_096;
/// Maximum unapplied bytes per group, except for lease proposals. Well below Raft's limit on
/// uncommitted bytes, so that a lease can be extended under any load.
const PENDING_BYTES_MAX: usize = 32 << 20;
/// A command below the first size may exceed that limit by the second, so that a bulk load leaves
/// room for the transactions of its database.
const SHORT_COMMAND_BYTES: usize = 64 << 10;
const SHORT_RESERVE_BYTES: usize = 8 << 20;
/// Room for an entry's version byte, and for the fields of its command that the core fills in.
const STAMP_BYTES: usize = 32;
const _: () = assert!(PENDING_BYTES_MAX + SHORT_RESERVE_BYTES + (1 << 20) <= UNCOMMITTED_BYTES_MAX);
const _: () = assert!(MAX_COMMAND_BYTES <= PENDING_BYTES_MAX);
/// Ticks between campaigns of a leaderless leaseholder, allowing time for responses.
const CANDIDACY_TICKS: u64 = 3;
/// Ticks between log truncation checks.
const TRUNCATION_TICKS: u64 = 10;

/// An input to the core.
pub enum Input {
    /// Messages of other nodes' replicas, and their bytes in the queue.
    Raft(Vec<RaftMessage>, Option<Reservation>),
    /// A command to replicate, if this replica leads.
    Propose(Proposal),
    /// Batches of distinct ranges, to append together or not at all.
    ProposeJointly(Vec<Proposal>),
    /// A unit of time has passed.
    Tick,
}

/// The effects of one turn, in order: send `messages`, dispatch `apply`, write `log`. After the
/// write, call [`Core::persisted`] with `persisting` and send `after_sync`. The core keeps running
/// meanwhile.
#[derive(Default)]
pub struct Effects {
    /// Messages to send at once.
    pub messages: BTreeMap<NodeId, Vec<RaftMessage>>,
    /// Nodes with a message that must not be delayed for batching: see [`super::append_batching`].
    pub(crate) awaited: BTreeSet<NodeId>,
    /// What to write to the log.
    pub log: LogBatch,
    /// The write must be durable before it counts as done.
    pub must_sync: bool,
    /// The argument for [`Core::persisted`] after the write.
    pub persisting: Turns,
    /// Messages to send after the write.
    pub after_sync: BTreeMap<NodeId, Vec<RaftMessage>>,
    /// Work for the apply loop.
    pub apply: Vec<Work>,
    /// Followers may commit the write's entries while it runs.
    pub(crate) has_followers: bool,
    /// Dependent batches may follow while it runs.
    pub(crate) has_dependents: bool,
    /// A log is removed or reset, so this write must complete alone before anything else runs. Then
    /// call [`Core::logs_are_reset`] and dispatch the non-entry work in `apply`.
    pub is_alone: bool,
}

/// A turn of a group whose write is under way.
pub struct Persisting {
    range: RangeId,
    /// Identifies the group instance, which may be replaced during the write.
    group: u64,
    turn: u64,
}

/// The turns that one log write completes.
pub(crate) type Turns = SmallVec<[Persisting; 2]>;

/// A replica of this store, as the core sees it.
struct Replica {
    group: Group<Waiter>,
    /// Distinguishes this group from the range's earlier ones.
    number: u64,
    /// Last applied state reported to the core, or `None` if uninitialised. Its leader may be
    /// stale.
    state: Option<Arc<Published>>,
    /// Addresses of the other replicas.
    peers: Peers,
    /// Bytes of committed entries being applied.
    applying: usize,
    /// Last lease index given out, for this lease sequence.
    lease_index: (u64, u64),
    /// A term, and the index after which its log has only batches. Batches do not affect apply-time
    /// checks.
    last_rule: (u64, u64),
    /// The next turn writes a dependent batch, or one that others may follow ([`certain`]).
    has_dependents: bool,
    /// How many of the next turn's entries need no sync ([`unsynced`]).
    unsynced: usize,
    lease_in_flight: Option<oneshot::Receiver<ProposalResult>>,
    truncation_in_flight: Option<oneshot::Receiver<ProposalResult>>,
    members_in_flight: Option<oneshot::Receiver<ProposalResult>>,
    /// A truncation that was applied, and how far the engine is durable.
    truncate_to: u64,
    durable: u64,
    durable_to_log: bool,
    /// The index and term of a truncation for [`super::log_repair`].
    forced_cut: Option<(u64, u64)>,
    /// This replica's ID must be persisted as the lowest allowed on the store.
    floor_to_log: bool,
    /// The commit index must be persisted (UNINITIALISED-6, KV-RAFT-8).
    commit_to_log: bool,
    /// A snapshot is being installed. The replica sends and receives nothing meanwhile.
    is_installing: bool,
    /// Leadership and lease checks are skipped until this time or the next applied entry.
    quiet_until: Timestamp,
    /// Entries were applied since the last truncation check.
    has_grown: bool,
    /// The tick of the last truncation.
    truncated_in: u64,
    /// Log position at the last closed timestamp side-channel update.
    closed_at: LogPosition,
    /// Log position at which the range was last announced as idle.
    announced_idle: Option<LogPosition>,
    /// Tick at which probing began for each follower.
    probed: BTreeMap<ReplicaId, u64>,
    /// The last term that this replica has led, and the tick of its first truncation check.
    leads_since: (u64, u64),
    fortifications: fortification::FortificationState,
    /// Last tick with activity other than lease maintenance.
    busy_in: u64,
    /// The replicas whose last message reported damage.
    damaged_peers: BTreeSet<ReplicaId>,
}

impl Replica {
    fn new(
        number: u64,
        group: Group<Waiter>,
        state: Option<Arc<Published>>,
        mut peers: Peers,
    ) -> Self {
        if let Some(state) = &state {
            peers.learn(&state.descriptor);
        }
        Replica {
            group,
            number,
            state,
            peers,
            applying: 0,
            lease_index: (0, 0),
            last_rule: (0, 0),
            has_dependents: false,
            unsynced: 0,
            lease_in_flight: None,
            truncation_in_flight: None,
            members_in_flight: None,
            truncate_to: 0,
            durable: 0,
            durable_to_log: false,
            forced_cut: None,
            floor_to_log: false,
            commit_to_log: false,
            is_installing: false,
            quiet_until: Timestamp::ZERO,
            has_grown: true,
            truncated_in: 0,
            closed_at: LogPosition::default(),
            announced_idle: None,
            probed: BTreeMap::new(),
            leads_since: (0, 0),
            fortifications: fortification::FortificationState::default(),
            busy_in: 0,
            damaged_peers: BTreeSet::new(),
        }
    }

    /// Adopts a newly applied state.
    fn adopt_state(&mut self, state: Arc<Published>) -> Result<(), LogError> {
        let is_known = self
            .state
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(&known.descriptor, &state.descriptor));
        if !is_known {
            self.peers.learn(&state.descriptor);
            self.group.change_members(state.descriptor.conf_state())?;
        }
        self.state = Some(state);
        Ok(())
    }

    /// Fills in a message's nodes and stores. Returns false if the destination is unknown.
    fn address(&self, own: Address, message: &mut RaftMessage) -> bool {
        let to = ReplicaId(message.to);
        let Some(address) = self.peers.address(to) else { return false };
        message.from_node = own.node.0;
        message.from_store = own.store.0;
        message.to_node = address.node.0;
        message.to_store = address.store.0;
        if message.is_append()
            && self.group.is_probing(to)
            && let Some(state) = &self.state
        {
            message.start_key = state.descriptor.start.clone();
        }
        true
    }

    /// Returns true if `node` must be ready to replace a `slow` member in the quorum (SICKNESS-3).
    fn may_need(&self, node: NodeId, slow: &[NodeId]) -> bool {
        let has_slow = |state: &Arc<Published>| {
            state.descriptor.voters().any(|voter| slow.contains(&voter.node()))
        };
        !slow.is_empty() && !slow.contains(&node) && self.state.as_ref().is_some_and(has_slow)
    }

    /// Returns the bytes that are uncommitted, awaiting apply budget or being applied.
    fn pending_bytes(&self) -> usize {
        self.group.uncommitted_bytes() + self.group.withheld_bytes() + self.applying
    }
}

/// The groups of one store.
pub struct Core {
    env: Env,
    config: StoreConfig,
    log: Arc<dyn RaftLog>,
    shared: SharedRef,
    holder: Holder,
    own: Address,
    recent: Arc<EntryCacheBytes>,
    replicas: BTreeMap<RangeId, Replica>,
    /// Number of groups created so far.
    groups: u64,
    /// Right sides of splits whose votes are being written, with their left sides.
    late: BTreeMap<RangeId, (RangeId, Arc<Published>)>,
    /// Uninitialised replicas, with the tick of their last message.
    uninitialised: BTreeMap<RangeId, u64>,
    /// Groups whose logs must be reset to follow a snapshot.
    resets: BTreeMap<RangeId, snapshots::Reset>,
    /// The replicas that were removed, or may have been.
    leaving: members::Leaving,
    /// Non-entry work to send to the apply loop in the next turn.
    orders: Vec<Work>,
    /// The small and the large snapshot that are being sent. Raft asks for none during the former.
    sending: [Option<(RangeId, ReplicaId)>; 2],
    gate: Arc<SnapshotGate>,
    /// Ranges whose last snapshot failed, with the tick at which they may retry.
    paused: BTreeMap<RangeId, u64>,
    /// Snapshots that Raft requested but the store declined to send.
    refused: Vec<(RangeId, ReplicaId)>,
    /// Groups that tick. The rest are fortified followers or quiesced leaders.
    awake: BTreeSet<RangeId>,
    /// Quiesced ranges led by this store.
    quiesced_ranges: quiesced_ranges::QuiescedRanges,
    /// Ranges announced as idle whose lease this store no longer holds.
    idle_withdrawals: BTreeSet<RangeId>,
    /// Upper bound, by the local clock, on support promised before a restart. Zero for a new store.
    promised_before: Timestamp,
    /// Groups touched by inputs, notices or ticks. A turn visits only these.
    active: BTreeSet<RangeId>,
    /// Groups whose published leader may be stale.
    turned: BTreeSet<RangeId>,
    /// Empty. It keeps its memory for later notices.
    no_notices: BTreeMap<RangeId, Applied>,
    /// Work in flight in the apply loop.
    applying: Applying,
    /// Groups whose committed entries await apply budget.
    waiting: BTreeSet<RangeId>,
    /// The slow neighbours, as of the last tick.
    slow: Vec<NodeId>,
    refills: refill::Refills,
    retention: retention::Retention,
    ticks: u64,
    /// [`StoreConfig::quiesce_after`] in ticks.
    quiesce_ticks: u64,
}

impl Core {
    pub(crate) fn new(
        env: Env,
        config: StoreConfig,
        log: Arc<dyn RaftLog>,
        shared: SharedRef,
        holder: Holder,
        store: StoreId,
    ) -> Self {
        let own = Address { node: env.node_id, store };
        // Promises are not persisted, so a restarted store assumes that it made one just before it
        // stopped (STORE-LIVENESS-5). A new store has made none.
        let promised_before = match log.groups().is_empty() {
            true => Timestamp::ZERO,
            false => env.clock.now().saturating_add(config.support_duration),
        };
        let quiesce_ticks = config.quiesce_after.as_millis() / config.tick.as_millis().max(1);
        let quiesce_ticks = u64::try_from(quiesce_ticks).unwrap_or(u64::MAX);
        Core {
            env,
            config,
            log,
            shared,
            holder,
            own,
            recent: Arc::default(),
            replicas: BTreeMap::new(),
            groups: 0,
            late: BTreeMap::new(),
            uninitialised: BTreeMap::new(),
            resets: BTreeMap::new(),
            leaving: members::Leaving::default(),
            orders: Vec::new(),
            sending: [None; 2],
            gate: Arc::default(),
            paused: BTreeMap::new(),
            refused: Vec::new(),
            awake: BTreeSet::new(),
            quiesced_ranges: quiesced_ranges::QuiescedRanges::default(),
            idle_withdrawals: BTreeSet::new(),
            promised_before,
            active: BTreeSet::new(),
            turned: BTreeSet::new(),
            no_notices: BTreeMap::new(),
            applying: Applying::default(),
            waiting: BTreeSet::new(),
            slow: Vec::new(),
            refills: refill::Refills::default(),
            retention: retention::Retention::default(),
            ticks: 0,
            quiesce_ticks,
        }
    }

    /// Opens the group of an initialised range, keeping any vote and peers from its uninitialised
    /// replica.
    pub(crate) fn open_group(
        &mut self,
        range: RangeId,
        state: Arc<Published>,
    ) -> Result<(), LogError> {
        let Some(member) = state.descriptor.replica_on(self.own.store) else {
            self.excluded(range);
            return Ok(());
        };
        let id = member.id();
        let conf = state.descriptor.conf_state();
        let is_newer = |other: &Replica| other.group.id() > id;
        if self.replicas.get(&range).is_some_and(is_newer) || self.replica_floor(range)? > id.0 {
            // It was removed since: UNINITIALISED-3.
            self.order_removal(range);
            return Ok(());
        }
        let applied = (state.applied_index, state.applied_term);
        let log = self.log.clone();
        let recent = self.recent.clone();
        let gate = self.gate.clone();
        let storage = GroupStorage::open(log, range, conf, applied, recent, gate)?;
        let group = Group::new(range, id, storage, applied.0, self.env.rng.clone())?;
        self.uninitialised.remove(&range);
        self.leaving.forget(range);
        let before = self.remove_replica(range);
        // The old group may have promised support. The new one must honour that, or it could vote
        // while a leader still relies on it.
        let (peers, before) = before.map(|old| (old.peers, old.fortifications)).unwrap_or_default();
        let fortifications = fortification::FortificationState::after(before, self.ticks);
        self.add(range, group, Some(state), peers).fortifications = fortifications;
        Ok(())
    }

    /// Registers a replica with a new group.
    fn add(
        &mut self,
        range: RangeId,
        group: Group<Waiter>,
        state: Option<Arc<Published>>,
        peers: Peers,
    ) -> &mut Replica {
        self.groups += 1;
        self.active.insert(range);
        self.awake.insert(range);
        let mut replica = Replica::new(self.groups, group, state, peers);
        replica.busy_in = self.ticks;
        if self.env.mutation(Mutant::ElectionsUnchecked) {
            replica.group.elect_unchecked();
        }
        self.replicas.insert(range, replica);
        self.replicas.get_mut(&range).expect("it was just put there")
    }

    /// Takes one input. `now` is the node's hybrid time.
    ///
    /// # Errors
    /// Those of the log, when a replica comes into being.
    pub fn step(&mut self, now: Timestamp, input: Input) -> Result<(), LogError> {
        match input {
            Input::Raft(messages, _queued) => {
                let stalls = self.shared.disk.is_suspected();
                for message in messages {
                    self.receive_message(message, stalls)?;
                }
            }
            Input::Propose(proposal) => {
                self.wake(proposal.range);
                let kind = proposal.command.kind.as_ref();
                if let Some(kind) = kind.filter(|kind| self.needs_plain_lease(kind)) {
                    self.end_fortification(proposal.range, now, kind.replaces_lease());
                }
                self.propose(now, proposal);
            }
            Input::ProposeJointly(parts) => self.propose_jointly(now, parts)?,
            Input::Tick => {
                self.ticks += 1;
                self.tick(now);
            }
        }
        Ok(())
    }

    fn propose(&mut self, now: Timestamp, proposal: Proposal) {
        let Proposal { range, mut command, span, mut waiter, slot, queued } = proposal;
        drop(queued);
        let is_lease = command.kind.as_ref().is_some_and(CommandKind::replaces_lease);
        let needs_plain_lease = command.kind.iter().any(|kind| self.needs_plain_lease(kind));
        let Some(replica) = self.replicas.get_mut(&range) else {
            waiter.settle(ProposalResult::Superseded);
            return;
        };
        let is_batch = matches!(command.kind, Some(CommandKind::Batch(_)));
        let bytes = command.encoded_len();
        let reserve = if bytes < SHORT_COMMAND_BYTES { SHORT_RESERVE_BYTES } else { 0 };
        // Lease proposals bypass the limit, or load could stop all service. At most one is in
        // flight.
        let is_full = replica.group.pending_len() >= PENDING_PROPOSALS_MAX
            || replica.pending_bytes() + bytes > PENDING_BYTES_MAX + reserve;
        if !is_lease && is_full || !replica.has_predecessors(&waiter, &self.env) {
            waiter.settle(ProposalResult::Overloaded);
            return;
        }
        let Some(state) = replica.state.as_ref().filter(|_| !replica.is_installing) else {
            waiter.settle(ProposalResult::Superseded);
            return;
        };
        if !is_lease {
            let current = state.lease.as_ref().map_or(0, |lease| lease.sequence);
            if self.env.mutation(Mutant::WriteOfFormerLease) {
                command.lease_sequence = current;
            }
            // The command was evaluated under another lease, so a later leaseholder may have
            // changed what it read. Every replica would reject it (MACHINE-2).
            if current != command.lease_sequence {
                waiter.settle(ProposalResult::Rejected(Rejection::Lease));
                return;
            }
            if needs_plain_lease && !state.is_plain() && replica.lease_in_flight.is_none() {
                // The lease must first be extended in the log (STORE-LIVENESS-4).
                waiter.settle(ProposalResult::Overloaded);
                return;
            }
            // Under a new sequence everything earlier is applied, so its indexes are known.
            if replica.lease_index.0 != current {
                replica.lease_index = (current, state.lease_index);
            }
            replica.lease_index.1 = replica.lease_index.1.max(state.lease_index) + 1;
            command.max_lease_index = replica.lease_index.1;
            // Stay below the lease's end, so that the next lease starts above the closed timestamp.
            let end = state.lease_end().prev().unwrap_or_default();
            let target = now.saturating_sub(self.config.closed_lag).min(end);
            let closed = match self.env.mutation(Mutant::CloseOverWriters) {
                true => target,
                false => state.tracker.close(target),
            };
            command.closed_ts = closed.raw();
        } else if matches!(&command.kind, Some(CommandKind::Lease(change)) if change.handed_over_by.is_some())
            && !self.env.mutation(Mutant::HandOverForgetsClosed)
        {
            // A lease transfer carries the closed timestamp (CLOSED-TS-3).
            command.closed_ts = state.tracker.close(Timestamp::ZERO).raw();
        }
        if is_batch {
            state.load.note_batch();
        }
        // Release the write's place in the tracker only now that it has a lease index. Commands
        // that close its timestamp then follow it in the log.
        drop(slot);
        waiter.is_certain = is_batch && state.admits(&command, &span) && {
            let applied = state.applied_index;
            replica.has_only_batches_after(applied)
        };
        command.is_unsynced &= waiter.is_certain && replica.may_skip_sync(&self.env);
        let is_unsynced = command.is_unsynced;
        waiter.is_certain |= is_batch && self.env.mutation(Mutant::CertainTooSoon);
        if is_batch && self.env.mutation(Mutant::AnswerWhenProposed) {
            waiter.is_certain = true;
            waiter.committed();
        }
        // Only batches may reach followers late. A delayed split prevents elections in the new
        // range, and a delayed lease causes extra requests.
        let data = command.to_entry_data_in(Vec::with_capacity(bytes + STAMP_BYTES));
        let proposed = match &command.kind {
            Some(CommandKind::ChangeReplicas(next)) => {
                replica.group.propose_members(data, &next.conf_state(), waiter)
            }
            _ => {
                // No limit counts this second copy, so only a short command keeps one.
                waiter.command = (bytes < SHORT_COMMAND_BYTES).then_some(command);
                replica.group.propose(data, waiter, !is_batch)
            }
        };
        match proposed {
            // Until this entry applies, it may invalidate later batches, so those are not
            // acknowledged at commit (CORE-5).
            Ok(index) if !is_batch => replica.last_rule.1 = index,
            Ok(index) => {
                replica.unsynced += usize::from(is_unsynced);
                replica.batch_appended(index, &self.env);
            }
            Err(waiter) => waiter.settle(ProposalResult::Superseded),
        }
        self.active.insert(range);
    }

    /// Ticks every awake group and runs any maintenance that is due.
    fn tick(&mut self, now: Timestamp) {
        // A node with a stalled disk must not win elections, since it could not write the log.
        let may_campaign =
            self.ticks.is_multiple_of(CANDIDACY_TICKS) && !self.shared.disk.is_suspected();
        let looks_at_logs = self.ticks.is_multiple_of(TRUNCATION_TICKS);
        if looks_at_logs {
            self.measure_logs();
        }
        self.release_unsupported_followers(now);
        self.maintain_watermark(now);
        let outlook = self.outlook(now);
        self.slow = self.shared.health.peers_with(|peer| peer.is_slow);
        self.maintain_quiesced(&outlook);
        let mut due = Vec::new();
        let mut idle = Vec::new();
        self.awake.retain(|&range| {
            let Some(replica) = self.replicas.get_mut(&range) else { return false };
            // A fortified follower must not time out and campaign (STORE-LIVENESS-2).
            if replica.fortifications.follows() {
                return false;
            }
            if replica.is_installing {
                return true;
            }
            replica.group.tick();
            replica.maintain_fortification(&outlook);
            replica.spare_full_followers(&outlook);
            if replica.group.has_turn() {
                self.active.insert(range);
            }
            let is_due = match replica.group.is_leader() {
                true => now >= replica.quiet_until || (looks_at_logs && replica.has_grown),
                false => may_campaign && replica.group.is_leaderless(),
            };
            if is_due {
                due.push(range);
            } else if replica.may_quiesce(&outlook) {
                idle.push(range);
            }
            true
        });
        for range in due {
            self.maintain_replica(range, now, looks_at_logs);
        }
        for range in idle {
            if !self.truncate_before_quiescing(range, now) {
                self.quiesce_leader(range);
            }
        }
        if self.ticks.is_multiple_of(closed_ts::interval(&self.env)) {
            self.close_idle_ranges(now);
        }
        self.resume_snapshots();
        self.maintain_refills();
        self.schedule_removal_checks();
        if looks_at_logs {
            self.drop_idle_uninitialised();
        }
    }

    /// Maintains a replica's leadership, lease, configuration and log.
    fn maintain_replica(&mut self, range: RangeId, now: Timestamp, looks_at_log: bool) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        // A frozen range applies no commands.
        let Some(state) = replica.state.clone().filter(|state| !state.is_frozen()) else { return };
        if !replica.group.is_leader() {
            // A leaseholder cannot propose without leading, so it campaigns (CORE-4). So does the
            // replica designated to succeed a failed leader, which saves an election timeout.
            let holds = |lease: &Lease| lease.is_held_by(self.holder) && now < state.lease_end();
            if state.lease.as_ref().is_some_and(holds)
                || replica.fortifications.is_designated_candidate
            {
                replica.group.campaign();
                self.active.insert(range);
            }
            return;
        }
        // Entries of earlier terms may still change the lease (CORE-1).
        if state.applied_term != replica.group.term()
            && !self.env.mutation(Mutant::LeaseBeforeCatchUp)
        {
            return;
        }
        if !self.rests_on_fortification(range, now, &state) {
            self.maintain_lease(range, now, &state);
        }
        // raft-rs may not leave a joint configuration by itself after a leader change
        // (MEMBERS-4).
        if state.descriptor.is_joint() {
            self.leave_joint(range, now, &state);
        }
        if looks_at_log {
            self.maybe_truncate_log(range, now, &state, self.log.is_in_the_way(range));
        }
    }

    /// Processes notices from the apply and sync loops.
    pub fn notices(&mut self) -> Result<(), LogError> {
        let next = Notices { applied: std::mem::take(&mut self.no_notices), ..Notices::default() };
        let mut notices = self.shared.take_notices(next);
        self.refills.lost = self.shared.damage.lost();
        let splits = notices.created.iter().map(|(right, (left, _))| (*right, *left));
        self.leaving.unsynced_splits.extend(splits);
        let late = std::mem::take(&mut self.late);
        for (range, (left, state)) in late.into_iter().chain(notices.created) {
            self.created(left, range, state)?;
        }
        self.end_merged(notices.taken, notices.skipped, notices.ended);
        for now in notices.members {
            self.end_removed(&now)?;
            self.end_superseded(&now);
        }
        if !notices.applied.is_empty() {
            // Apply budget is available again.
            self.active.append(&mut self.waiting);
        }
        while let Some((range, applied)) = notices.applied.pop_first() {
            self.applying.remove(applied.done);
            if let Some(replica) = self.replicas.get_mut(&range) {
                replica.applying -= applied.done.bytes;
                if applied.state.descriptor.replica_on(self.own.store).is_none() {
                    self.excluded(range);
                    continue;
                }
                let index = applied.state.applied_index;
                let term = applied.state.applied_term;
                let sequence = |state: &Published| state.lease.as_ref().map(|lease| lease.sequence);
                let before = replica.state.as_ref().map(|state| sequence(state));
                let changed_hands = before != Some(sequence(&applied.state));
                let is_new_term = replica.state.as_ref().is_some_and(|old| old.applied_term < term);
                let known = replica.state.as_ref().map(|state| state.descriptor.replicas.len());
                let counts = known != Some(applied.state.descriptor.replicas.len());
                let changes_members = applied.state.descriptor.is_joint();
                // Persist the commit index after a membership change (KV-RAFT-8).
                replica.commit_to_log |= replica.state.as_ref().is_some_and(|known| {
                    known.descriptor.replicas != applied.state.descriptor.replicas
                });
                replica.adopt_state(applied.state)?;
                replica.group.applied_to(index, term);
                replica.truncate_to = replica.truncate_to.max(applied.truncate.unwrap_or(0));
                // This mutant does not wait for the engine sync.
                replica.durable_to_log |= self.env.mutation(Mutant::LogCutBeforeSync);
                replica.quiet_until = Timestamp::ZERO;
                replica.has_grown = true;
                replica.fortifications.is_designated_candidate = false;
                self.active.insert(range);
                // Move leadership to a new leaseholder, or acquire the lease as a new leader,
                // immediately.
                if (changed_hands || changes_members || is_new_term) && replica.group.is_leader() {
                    self.maintain_replica(range, self.env.clock.now(), false);
                }
                if counts {
                    self.count_peers();
                }
            }
        }
        self.no_notices = notices.applied;
        for (range, index) in notices.durable {
            self.leaving.unsynced_splits.remove(&range);
            // A removed replica's durable index does not apply to its uninitialised successor.
            if let Some(replica) = self.replicas.get_mut(&range)
                && replica.state.is_some()
                && index > replica.durable
            {
                replica.durable = index;
                replica.durable_to_log = true;
                self.active.insert(range);
            }
        }
        notices.cuts.into_iter().for_each(|(range, cut)| self.force_cut(range, cut));
        for staged in notices.staged {
            self.staged(staged);
        }
        for (range, installed) in notices.installed {
            self.installed(range, installed);
        }
        for (range, to, has_arrived) in notices.sent {
            self.snapshot_sent(range, to, has_arrived);
        }
        self.report_refused_snapshots();
        Ok(())
    }

    /// Collects the next turn of the groups that have one; `None` when there is nothing to do.
    ///
    /// # Errors
    /// Those of the log, when committed entries that have waited there cannot be read.
    pub fn turn(&mut self) -> Result<Option<Effects>, LogError> {
        // The driver asks until there is nothing to do, so every proposal ends here.
        if self.active.is_empty() && self.orders.is_empty() {
            self.publish_apply_load();
            return Ok(None);
        }
        let mut effects = Effects::default();
        let mut snapshots = Vec::new();
        let mut is_turn = false;
        // Votes must report promises from before a restart, but only until those have expired
        // (STORE-LIVENESS-5).
        let before = self.promised_before(None);
        let is_promised = self.env.clock.latest() < before && self.env.clock.now() < before;
        let promised_before = if is_promised { before } else { Timestamp::ZERO };
        let active: SmallVec<[RangeId; 8]> = drain(&mut self.active).collect();
        for range in active {
            if let Some(write) = self.reset(range)? {
                effects.log.groups.push((range, write));
                effects.must_sync = true;
                effects.is_alone = true;
                continue;
            }
            if let Some(write) = self.ending(range) {
                effects.log.groups.push((range, write));
                effects.must_sync = true;
                effects.is_alone = true;
                // Another replica of it may be here by now.
                self.active.insert(range);
                continue;
            }
            let Some(replica) = self.replicas.get_mut(&range) else { continue };
            if replica.is_installing {
                // The log is about to be reset, so the group must neither append nor acknowledge
                // (STORE-SNAPSHOT-8).
                continue;
            }
            let mut write = None;
            let first_task = effects.apply.len();
            // A replica that awaits a refill applies nothing, so that it does not overtake the
            // snapshot.
            let is_held = self.refills.holds(range);
            if replica.group.has_turn() {
                self.turned.insert(range);
                let room = if is_held { 0 } else { self.applying.room(replica.applying) };
                let mut turn = replica.group.turn(room);
                if self.env.mutation(Mutant::AnswerBeforeSync) {
                    turn.messages.append(&mut turn.after_sync);
                }
                for waiter in turn.superseded {
                    waiter.settle(ProposalResult::Superseded);
                }
                for (messages, by_node) in [
                    (turn.messages, &mut effects.messages),
                    (turn.after_sync, &mut effects.after_sync),
                ] {
                    for mut message in messages {
                        if message.is_snapshot() {
                            // Raft only asks for a snapshot. The send loop streams the data
                            // separately.
                            snapshots.push((range, message));
                        } else if replica.address(self.own, &mut message) {
                            replica.send_fortifications(&mut message, promised_before);
                            self.refills.mark(range, replica, &mut message);
                            let node = NodeId(message.to_node);
                            let to = ReplicaId(message.to);
                            // Only appends that the quorum does not need may be delayed for
                            // batching.
                            if !(message.is_append() && replica.group.is_spare(to))
                                || replica.may_need(node, &self.slow)
                            {
                                effects.awaited.insert(node);
                            }
                            by_node.entry(node).or_default().push(message);
                        }
                    }
                }
                effects.must_sync |= !replica.skips_sync(&turn.write, &self.env)
                    && turn.must_sync
                    && !(turn.write.entries.is_empty() && self.env.mutation(Mutant::VotesUnsynced));
                let persisting = |turn| Persisting { range, group: replica.number, turn };
                effects.persisting.extend(turn.number.map(persisting));
                if !turn.write.entries.is_empty() && replica.group.is_leader() {
                    effects.has_followers |= replica.group.has_followers();
                    effects.has_dependents |= std::mem::take(&mut replica.has_dependents);
                }
                is_turn = true;
                if !turn.write.entries.is_empty() || turn.write.hard_state.is_some() {
                    write = Some(turn.write);
                }
                effects.apply.extend(apply_task(
                    range,
                    turn.committed,
                    replica,
                    &mut self.applying,
                ));
            }
            if replica.group.has_withheld() && !is_held {
                let room = self.applying.room(replica.applying);
                let mut superseded = Vec::new();
                let entries = replica.group.take_withheld(room, &mut superseded)?;
                for waiter in superseded {
                    waiter.settle(ProposalResult::Superseded);
                }
                effects.apply.extend(apply_task(range, entries, replica, &mut self.applying));
                if replica.group.has_withheld() {
                    self.waiting.insert(range);
                }
            }
            replica.acknowledge_waiting(&mut effects.apply[first_task..]);
            if std::mem::take(&mut replica.commit_to_log) {
                let write = write.get_or_insert_default();
                write.hard_state = Some(replica.group.hard_state());
                effects.must_sync = true;
            }
            if std::mem::take(&mut replica.floor_to_log) {
                write.get_or_insert_default().replica_floor = Some(replica.group.id().0);
                effects.must_sync = true;
            }
            if replica.durable_to_log {
                replica.durable_to_log = false;
                let write = write.get_or_insert_default();
                write.durable_applied = Some(replica.durable);
                if let Some((cut, term)) = replica.take_cut(&self.env) {
                    write.truncate_to = Some(cut);
                    write.truncated_term = Some(term);
                    replica.group.note_truncated(cut, term);
                }
            }
            if let Some(mut write) = write {
                if let Some(state) = &mut write.hard_state
                    && self.env.mutation(Mutant::CommitIndexUnlogged)
                {
                    state.commit = state.commit.min(replica.durable);
                }
                effects.log.groups.push((range, write));
            }
        }
        for (range, message) in snapshots {
            self.order_snapshot(range, &message);
        }
        effects.apply.append(&mut self.orders);
        self.publish_apply_load();
        let nothing = !is_turn && effects.log.groups.is_empty() && effects.apply.is_empty();
        Ok((!nothing).then_some(effects))
    }

    fn publish_apply_load(&self) {
        self.shared.applying.store(self.applying.bytes, Ordering::Relaxed);
        self.shared.await_room(!self.waiting.is_empty());
    }

    /// Records that these turns' log writes are complete, and synced where required.
    pub fn persisted(&mut self, turns: Turns) {
        for Persisting { range, group, turn } in turns {
            // A write of a replaced group says nothing about its successor's log.
            if let Some(replica) = self.replicas.get_mut(&range)
                && replica.number == group
            {
                replica.group.persisted(turn);
                self.active.insert(range);
            }
        }
    }

    /// Returns whether the range's log is known to be committed through `index`.
    pub(crate) fn is_committed(&self, range: RangeId, index: u64) -> bool {
        self.replicas.get(&range).is_some_and(|replica| replica.group.is_committed(index))
    }

    /// Publishes leader changes.
    pub fn publish_leaders(&mut self) {
        if self.turned.is_empty() {
            return;
        }
        let leader = |range| Some((range, self.replicas.get(&range)?.group.leader()));
        self.shared.publish_leaders(drain(&mut self.turned).filter_map(leader));
    }
}

/// Empties a set in ascending order. Unlike a new set, it keeps the memory for a few members.
fn drain(set: &mut BTreeSet<RangeId>) -> impl Iterator<Item = RangeId> {
    std::iter::from_fn(|| set.pop_first())
}

/// Builds an apply task and charges it to the apply budget.
fn apply_task(
    range: RangeId,
    entries: Vec<(Entry, Option<Waiter>)>,
    replica: &mut Replica,
    applying: &mut Applying,
) -> Option<Work> {
    if entries.is_empty() {
        return None;
    }
    let bytes = entries.iter().map(|(entry, _)| bytes_of(entry)).sum();
    replica.applying += bytes;
    applying.add(bytes);
    Some(Work::Apply(ApplyTask { range, entries, bytes }))
}

/// Returns whether the store's own proposal is still undecided, and clears it otherwise.
fn still_waiting(in_flight: &mut Option<oneshot::Receiver<ProposalResult>>) -> bool {
    match in_flight {
        Some(result) => match result.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => true,
            _ => {
                *in_flight = None;
                false
            }
        },
        None => false,
    }
}
