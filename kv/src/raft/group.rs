//! A replica's consensus: raft-rs's node, its outstanding proposals, its election timeouts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Message, MessageType};
use raft::{Config, ProgressState, RawNode, SnapshotStatus, StateRole};

use crate::env::Rng;
use crate::failure::Failure;
use crate::ids::{RangeId, ReplicaId};
use crate::log::{GroupWrite, LogError};
use crate::raft::{GroupStorage, conf, contradiction, wire};
use crate::rpc::RaftMessage;

/// Ticks without a leader before a replica campaigns, at least; at most twice as many.
pub const ELECTION_TICKS: usize = 10;
/// Ticks between a leader's heartbeats.
const HEARTBEAT_TICKS: usize = 2;
/// Bytes of entries in one message.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Append messages in flight to one follower. Each may hold a command of the largest size.
const INFLIGHT_MESSAGES_MAX: usize = 64;
/// The same for a follower that is far behind. The consensus loop reads those from the disk.
const CATCH_UP_MESSAGES_MAX: usize = 4;
/// Raft's limit on uncommitted bytes. Client proposals hit a lower limit first.
pub(crate) const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;
/// Maximum backlog of withheld committed bytes with which a replica may campaign.
pub const CAMPAIGN_BACKLOG_MAX: usize = 64 << 20;
/// Approximate overhead per entry.
pub const ENTRY_OVERHEAD: usize = 128;
/// Maximum lag, in entries, for promotion to voter. A busy range adds its recent entries.
const PROMOTION_LAG_MAX: u64 = 100;
/// Bytes of committed entries handed out in one turn.
const COMMITTED_BYTES_PER_TURN_MAX: u64 = 4 << 20;

/// A group's effects, in order: send `messages`, write and sync `write`, send `after_sync`, and
/// call [`Group::persisted`] with `number`. The group keeps running, and `committed` can be applied
/// at any time.
pub struct Turn<W> {
    pub(crate) messages: Vec<RaftMessage>,
    /// What to write to the log.
    pub write: GroupWrite,
    pub(crate) must_sync: bool,
    pub(crate) after_sync: Vec<RaftMessage>,
    /// Committed entries, with their waiters if proposed locally.
    pub committed: Vec<(Entry, Option<W>)>,
    /// Proposals which the committed entries prove dead.
    pub superseded: Vec<W>,
    /// The argument for [`Group::persisted`], if this turn writes or depends on an earlier write.
    pub number: Option<u64>,
}

/// A follower's replication state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FollowerState {
    /// Replicating normally.
    Follows,
    /// The leader is probing for the matching index.
    Probed,
    /// It needs a snapshot.
    TakesSnapshot,
    /// It has not responded for a long time.
    Gone,
}

/// Another replica, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Follower {
    pub(crate) state: FollowerState,
    /// The last index that it is known to have, or will have by its snapshot.
    pub(crate) has: u64,
}

/// One replica's consensus.
pub struct Group<W> {
    range: RangeId,
    node: RawNode<GroupStorage>,
    rng: Arc<dyn Rng>,
    /// The timeout in force, and the (term, role) it was drawn for.
    election_timeout: usize,
    drawn_for: (u64, StateRole),
    /// Waiters by index and term. After a leadership change, two terms' proposals can share an
    /// index, and either may commit.
    pending: BTreeMap<(u64, u64), W>,
    /// First and last index of committed entries that wait in the log for apply budget.
    withheld: Option<(u64, u64)>,
    /// Size of the withheld entries.
    withheld_bytes: usize,
    /// Index of a delivered but unapplied membership change, which blocks later entries
    /// (KV-RAFT-6).
    changing: Option<u64>,
    /// Term and vote as the log has them.
    written_vote: (u64, u64),
    /// The turns that are being written: their numbers, and their first entries' indexes.
    writing: VecDeque<(u64, u64)>,
    /// Commit index through which waiters have been notified.
    notified_index: u64,
    /// Commits are broadcast immediately through this index, that of the last urgent entry.
    announce_until: u64,
    /// Replicas that were not in the last commit's quorum.
    spare: Vec<u64>,
    /// Replicas that are sent no entries.
    paused: Vec<ReplicaId>,
    /// The log's last index at each of the last ticks, oldest first.
    recent_ends: [u64; 3],
}

/// Bytes that an entry counts for in a queue.
pub(crate) fn bytes_of(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + ENTRY_OVERHEAD
}

/// Returns true for a membership change.
fn changes_members(entry: &Entry) -> bool {
    entry.entry_type != EntryType::EntryNormal
}

impl<W> Group<W> {
    /// A replica that has applied through `applied`.
    pub fn new(
        range: RangeId,
        replica: ReplicaId,
        storage: GroupStorage,
        applied: u64,
        rng: Arc<dyn Rng>,
    ) -> Result<Self, LogError> {
        let config = Config {
            id: replica.0,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: INFLIGHT_MESSAGES_MAX,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX as u64,
            max_committed_size_per_ready: COMMITTED_BYTES_PER_TURN_MAX,
            // Piggyback the commit index on appends and heartbeats, saving two messages per
            // command. See `announce_until`.
            skip_bcast_commit: true,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, storage, &logger)
            .map_err(|error| LogError::Corrupt(format!("{range}: {error}")))?;
        let written_vote = node.store().first_vote();
        let drawn_for = (node.raft.term, node.raft.state);
        let mut group = Group {
            range,
            node,
            rng,
            election_timeout: 0,
            drawn_for,
            pending: BTreeMap::new(),
            withheld: None,
            withheld_bytes: 0,
            changing: None,
            written_vote,
            writing: VecDeque::new(),
            notified_index: 0,
            announce_until: 0,
            spare: Vec::new(),
            paused: Vec::new(),
            recent_ends: [u64::MAX; 3],
        };
        group.draw_election_timeout();
        Ok(group)
    }

    fn draw_election_timeout(&mut self) {
        let extra = self.rng.below(ELECTION_TICKS as u64) as usize;
        self.election_timeout = ELECTION_TICKS + extra;
        self.node.raft.set_randomized_election_timeout(self.election_timeout);
    }

    /// To be called after everything that may have reset raft-rs's timeout.
    fn fix_election_timeout(&mut self) {
        let now = (self.node.raft.term, self.node.raft.state);
        // Draw once per term and role, so that split votes end. Otherwise restore the timeout,
        // which raft-rs may have replaced with one that the simulator cannot reproduce.
        if now != self.drawn_for {
            self.drawn_for = now;
            self.draw_election_timeout();
        } else {
            self.node.raft.set_randomized_election_timeout(self.election_timeout);
        }
    }

    /// A deliberate bug: disables pre-vote and check-quorum.
    pub(crate) fn elect_unchecked(&mut self) {
        self.node.raft.pre_vote = false;
        self.node.raft.check_quorum = false;
    }

    /// Returns the current hard state. Its commit index may cover entries still being written.
    pub(crate) fn hard_state(&self) -> HardState {
        self.node.raft.hard_state()
    }

    /// This replica.
    pub(crate) fn id(&self) -> ReplicaId {
        ReplicaId(self.node.raft.id)
    }

    /// Returns true if this leader is probing the replica's log.
    pub(crate) fn is_probing(&self, replica: ReplicaId) -> bool {
        let progress = self.node.raft.prs().get(replica.0);
        progress.is_some_and(|progress| progress.state == ProgressState::Probe)
    }

    /// Returns true if this replica may campaign. Its unapplied backlog must be small, since
    /// raft-rs reads it all. A sole voter wins immediately, so its log must be durable first.
    pub fn may_campaign(&self) -> bool {
        let leads_at_once = !self.has_followers() && self.is_writing();
        self.withheld_bytes <= CAMPAIGN_BACKLOG_MAX && !leads_at_once
    }

    /// True iff something of an earlier turn is being written.
    pub(crate) fn is_writing(&self) -> bool {
        !self.writing.is_empty()
    }

    /// Ticks the group, unless this is a follower that may not campaign.
    pub fn tick(&mut self) {
        let end = if self.is_leader() { self.last_index() } else { u64::MAX };
        self.recent_ends = [self.recent_ends[1], self.recent_ends[2], end];
        if !self.is_leader() && !self.may_campaign() {
            return;
        }
        self.node.tick();
        self.fix_election_timeout();
    }

    /// Campaigns immediately. Skips uninitialised replicas: with no members, raft-rs would declare
    /// a win and panic.
    pub fn campaign(&mut self) {
        let raft = &self.node.raft;
        if !self.may_campaign() || raft.prs().get(raft.id).is_none() {
            return;
        }
        // On error, the election timeout retries.
        let _ = self.node.campaign();
        self.fix_election_timeout();
    }

    /// Returns true if no leader is known and this replica is not a candidate.
    pub(crate) fn is_leaderless(&self) -> bool {
        let role = self.node.raft.state;
        self.leader().is_none() && matches!(role, StateRole::Follower | StateRole::PreCandidate)
    }

    /// Transfers leadership to a recently active replica once it catches up. Proposals fail
    /// meanwhile. The transfer aborts after an election timeout.
    pub(crate) fn transfer_to(&mut self, replica: ReplicaId) {
        let raft = &self.node.raft;
        let is_recently_active =
            raft.prs().get(replica.0).is_some_and(|progress| progress.recent_active);
        // A transfer blocks proposals until it times out, so never start one to a silent replica. A
        // new target would also restart that timeout.
        if self.is_leader() && is_recently_active && raft.lead_transferee.is_none() {
            self.node.transfer_leader(replica.0);
            self.fix_election_timeout();
        }
    }

    /// Why the store must stop instead of receiving `message`, if it must.
    pub(crate) fn contradiction(&self, message: &RaftMessage) -> Option<Failure> {
        contradiction::find(&self.node.raft, message)
    }

    /// A message from another replica. Nonsense is ignored.
    pub fn receive(&mut self, message: RaftMessage) {
        // The message is for an earlier or later replica of this range on this store (KV-RAFT-2).
        if message.to != self.node.raft.id {
            return;
        }
        if let Some(message) = wire::decode(message) {
            let committed = self.node.raft.raft_log.committed;
            // Errors indicate a stale message or unknown sender. Raft retransmits as needed.
            let _ = self.node.step(message);
            self.note_spare(committed);
            self.fix_election_timeout();
        }
    }

    /// Records the replicas outside the quorum if the commit index advanced past `before`.
    fn note_spare(&mut self, before: u64) {
        let committed = self.node.raft.raft_log.committed;
        if committed > before && self.is_leader() {
            let lacking = self.node.raft.prs().iter().filter(|(_, has)| has.matched < committed);
            self.spare.clear();
            self.spare.extend(lacking.map(|(id, _)| *id));
        }
    }

    /// Returns true if appends to the replica may be delayed: it was outside the last quorum,
    /// replicates normally and knows all urgent commits.
    pub fn is_spare(&self, replica: ReplicaId) -> bool {
        let raft = &self.node.raft;
        self.spare.contains(&replica.0)
            && raft.lead_transferee.is_none()
            && raft.prs().get(replica.0).is_some_and(|progress| {
                progress.state == ProgressState::Replicate
                    && progress.committed_index >= self.announce_until
            })
    }

    /// Appends a proposal, or returns the waiter if it was definitely not appended. `at_once`
    /// broadcasts its commit immediately.
    pub fn propose(&mut self, data: Bytes, waiter: W, at_once: bool) -> Result<u64, W> {
        // `RawNode::propose` would turn the data into a vector and back.
        let entries = vec![Entry { data, ..Entry::default() }].into();
        let msg_type = MessageType::MsgPropose;
        let from = self.node.raft.id;
        let message = Message { msg_type, from, entries, ..Message::default() };
        if !self.is_leader() || self.node.raft.step(message).is_err() {
            return Err(waiter);
        }
        let index = self.node.raft.raft_log.last_index();
        let term = self.node.raft.term;
        self.pending.insert((index, term), waiter);
        // Followers otherwise learn of a commit only with the next append or heartbeat. `turn`
        // restores that once this entry has committed.
        if at_once {
            self.announce_until = index;
            self.node.raft.skip_bcast_commit(false);
        }
        Ok(index)
    }

    /// Returns the waiter of an undecided proposal.
    pub(crate) fn waiter_at(&mut self, index: u64, term: u64) -> Option<&mut W> {
        self.pending.get_mut(&(index, term))
    }

    /// Like [`Group::propose`], for a change to configuration `next`. Fails during another change
    /// or a leadership transfer, or if a new voter lags.
    pub fn propose_members(&mut self, data: Bytes, next: &ConfState, waiter: W) -> Result<u64, W> {
        let raft = &self.node.raft;
        let last = raft.raft_log.last_index();
        let now = self.node.store().conf();
        let is_caught_up = |id: &u64| {
            let progress = raft.prs().get(*id);
            progress.is_some_and(|progress| {
                progress.state == ProgressState::Replicate
                    && progress.matched + PROMOTION_LAG_MAX >= last.min(self.recent_ends[0])
            })
        };
        let is_free =
            self.is_leader() && !raft.has_pending_conf() && raft.lead_transferee.is_none();
        // A lagging voter would enlarge the quorum without being able to complete it.
        let mut new = next.voters.iter().filter(|id| !now.voters.contains(id));
        let change = conf::change(now, next).filter(|_| is_free && new.all(is_caught_up));
        // A joint configuration can only be left. raft-rs would replace any other change with an
        // empty entry and report success.
        let is_joint = !now.voters_outgoing.is_empty();
        let change = change.filter(|change| change.changes.is_empty() == is_joint);
        let Some(change) = change else { return Err(waiter) };
        if self.node.propose_conf_change(data.to_vec(), change).is_err() {
            return Err(waiter);
        }
        let place = (self.node.raft.raft_log.last_index(), self.node.raft.term);
        self.pending.insert(place, waiter);
        Ok(place.0)
    }

    /// Adopts the configuration of the entry just applied.
    pub fn change_members(&mut self, next: ConfState) -> Result<(), LogError> {
        if let Some(change) = conf::change(self.node.store().conf(), &next) {
            let changed = self.node.apply_conf_change(&change);
            changed.map_err(|why| LogError::Corrupt(format!("{}: {why}", self.range)))?;
            self.fix_election_timeout();
        }
        self.node.mut_store().note_conf(next);
        Ok(())
    }

    /// Returns whether the log is known to be committed through `index`.
    pub(crate) fn is_committed(&self, index: u64) -> bool {
        index <= self.node.raft.raft_log.committed
    }

    /// Returns whether a candidate whose log ends with this entry cannot get this replica's vote.
    pub(crate) fn is_ahead_of(&self, index: u64, term: u64) -> bool {
        !self.node.raft.raft_log.is_up_to_date(index, term)
    }

    /// Returns whether a log that ends with this entry is more recent than this replica's.
    pub(crate) fn is_behind(&self, index: u64, term: u64) -> bool {
        let log = &self.node.raft.raft_log;
        (log.last_term(), log.last_index()) < (term, index)
    }

    /// True iff everything that is known to be committed is applied.
    pub(crate) fn is_applied(&self) -> bool {
        self.node.raft.raft_log.applied == self.node.raft.raft_log.committed
    }

    /// True iff this replica has applied its whole log, and nothing of it is under way.
    pub(crate) fn is_settled(&self) -> bool {
        let raft = &self.node.raft;
        let log = &self.node.raft.raft_log;
        let is_free = self.pending.is_empty() && self.withheld.is_none() && self.changing.is_none();
        is_free
            && !self.is_writing()
            && self.is_applied()
            && log.committed == log.last_index()
            && !raft.has_pending_conf()
            && raft.lead_transferee.is_none()
    }

    /// Forgets a failed leader, so that this follower can vote or campaign immediately.
    pub(crate) fn forget_leader(&mut self) {
        if self.node.raft.state == StateRole::Follower {
            self.step_down();
        }
    }

    /// Becomes a follower with no known leader.
    pub(crate) fn step_down(&mut self) {
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, 0);
        self.fix_election_timeout();
    }

    /// Sends heartbeats immediately, if leader.
    pub(crate) fn send_heartbeats(&mut self) {
        self.node.ping();
    }

    /// Returns true if the follower has this leader's entire log and knows it is committed.
    pub(crate) fn is_up_to_date(&self, replica: ReplicaId) -> bool {
        self.node.raft.prs().get(replica.0).is_some_and(|progress| {
            progress.state == ProgressState::Replicate
                && progress.committed_index.min(progress.matched) == self.last_index()
        })
    }

    /// Frees replication buffers before an idle period.
    pub(crate) fn shrink(&mut self) {
        self.node.raft.maybe_free_inflight_buffers();
        self.node.mut_store().forget_applied();
    }

    /// This replica's role.
    pub fn role(&self) -> StateRole {
        self.node.raft.state
    }

    /// True iff this replica believes to lead.
    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Index of the last entry that this replica has, written or not.
    pub(crate) fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// The replica believed to lead, if any.
    pub(crate) fn leader(&self) -> Option<ReplicaId> {
        let id = self.node.raft.leader_id;
        (id != 0).then_some(ReplicaId(id))
    }

    /// Returns true if the group has more than one voter.
    pub(crate) fn has_followers(&self) -> bool {
        self.node.store().conf().voters.len() > 1
    }

    /// Proposals not decided yet.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Bytes of the log's entries that a leader does not know to be committed.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.node.raft.uncommitted_size()
    }

    /// Returns the other replicas' progress. Meaningful only on the leader.
    pub(crate) fn followers(&self) -> impl Iterator<Item = (ReplicaId, Follower)> {
        let own = self.node.raft.id;
        let others = self.node.raft.prs().iter().filter(move |(id, _)| **id != own);
        others.map(|(id, progress)| {
            let (state, has) = match progress.state {
                ProgressState::Replicate => (FollowerState::Follows, progress.matched),
                ProgressState::Probe => (FollowerState::Probed, progress.matched),
                ProgressState::Snapshot => {
                    (FollowerState::TakesSnapshot, progress.pending_snapshot)
                }
            };
            (ReplicaId(*id), Follower { state, has })
        })
    }

    /// Sends few appends at a time to the followers that lack more than `lag_max` entries.
    pub(crate) fn pace_laggards(&mut self, lag_max: u64) {
        let first = self.truncated_index();
        let last = self.node.raft.raft_log.committed;
        let all = self.node.raft.mut_prs().iter_mut();
        for (_, progress) in all.filter(|(id, _)| !self.paused.contains(&ReplicaId(**id))) {
            let lags = last.saturating_sub(progress.matched.max(first)) > lag_max;
            progress.ins.set_cap(if lags { CATCH_UP_MESSAGES_MAX } else { INFLIGHT_MESSAGES_MAX });
            // If these were lost, raft-rs would forget only one for each heartbeat.
            if lags && progress.ins.count() > CATCH_UP_MESSAGES_MAX {
                progress.ins.reset();
            }
        }
    }

    /// Stops appends to exactly these followers. Only a probe still carries entries.
    pub(crate) fn pause_appends(&mut self, paused: Vec<ReplicaId>) {
        let before = std::mem::replace(&mut self.paused, paused);
        for (id, progress) in self.node.raft.mut_prs().iter_mut() {
            if self.paused.contains(&ReplicaId(*id)) {
                progress.ins.set_cap(0);
            } else if before.contains(&ReplicaId(*id)) {
                progress.ins.set_cap(INFLIGHT_MESSAGES_MAX);
            }
        }
    }

    pub(crate) fn has_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    pub(crate) fn is_paused(&self, replica: ReplicaId) -> bool {
        self.paused.contains(&replica)
    }

    /// Estimates the log size, counting only entries written since the group was opened.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.node.store().bytes()
    }

    /// Index of the entry before the log's first one.
    pub(crate) fn truncated_index(&self) -> u64 {
        self.node.store().truncated_index()
    }

    /// The log now begins after `index`, whose term is known to the log.
    pub(crate) fn note_truncated(&mut self, index: u64, term: u64) {
        self.node.mut_store().note_truncated(index, term);
    }

    /// The term of an entry in the log.
    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        self.node.raft.raft_log.term(index).ok()
    }

    /// The state machine has applied through `index`, an entry of this term.
    pub(crate) fn applied_to(&mut self, index: u64, term: u64) {
        self.node.advance_apply_to(index);
        // Once a membership change has applied, later entries may be delivered (KV-RAFT-6).
        self.changing = self.changing.filter(|change| *change > index);
        // Keep entries cached for followers: a log read would load their entire multi-group batch.
        let has = self.followers().map(|(_, follower)| follower.has).min();
        let had = has.filter(|_| self.is_leader()).unwrap_or(index);
        self.node.mut_store().note_applied(index, term, had);
        self.fix_election_timeout();
    }

    /// Pauses or resumes snapshot requests.
    pub(crate) fn pause_snapshots(&mut self, is_paused: bool) {
        self.node.mut_store().pause_snapshots(is_paused);
    }

    /// Returns true if a snapshot at this entry is useful and discards no acknowledged data: the
    /// entry is beyond the commit index and not in the log.
    pub(crate) fn lacks(&self, index: u64, term: u64) -> bool {
        let log = &self.node.raft.raft_log;
        log.committed < index && !log.match_term(index, term)
    }

    /// Acknowledges the commit index, up to which this log matches any leader's.
    pub(crate) fn acknowledge(&mut self, leader: ReplicaId) {
        let message = Message {
            msg_type: MessageType::MsgAppendResponse,
            from: self.node.raft.id,
            to: leader.0,
            term: self.node.raft.term,
            index: self.node.raft.raft_log.committed,
            ..Message::default()
        };
        self.node.raft.msgs.push(message);
    }

    /// Reports a snapshot's outcome to Raft.
    pub(crate) fn snapshot_sent(&mut self, replica: ReplicaId, has_arrived: bool) {
        let status = match has_arrived {
            true => SnapshotStatus::Finish,
            false => SnapshotStatus::Failure,
        };
        self.node.report_snapshot(replica.0, status);
        self.fix_election_timeout();
    }

    /// True iff [`Group::turn`] has something to do.
    pub fn has_turn(&self) -> bool {
        self.node.has_ready()
    }

    /// Collects the group's effects. Committed entries beyond `room` bytes wait for
    /// [`Group::take_withheld`].
    pub fn turn(&mut self, room: usize) -> Turn<W> {
        let mut ready = self.node.ready();
        let mut messages = self.to_wire(ready.take_messages());
        let mut after_sync = self.to_wire(ready.take_persisted_messages());
        // A commit index change alone needs no write. It is volatile (Raft section 5.2) and can be
        // relearned, and applied entries are known to be committed.
        let vote = |hard_state: &&HardState| (hard_state.term, hard_state.vote);
        let mut hard_state = ready.hs().filter(|state| vote(state) != self.written_vote).cloned();
        if ready.entries().iter().any(changes_members) {
            // Persist the commit index with a membership change (KV-RAFT-7).
            hard_state = Some(self.node.raft.hard_state());
        }
        self.written_vote = hard_state.as_ref().map_or(self.written_vote, |state| vote(&state));
        let write =
            GroupWrite { entries: ready.take_entries(), hard_state, ..GroupWrite::default() };
        let must_sync = ready.must_sync();
        let mut superseded = Vec::new();
        let committed = self.hand_out(ready.take_committed_entries(), room, &mut superseded);
        let number = ready.number();
        let first = write.entries.first().map(|entry| entry.index);
        self.node.mut_store().note_appended(&write.entries);
        self.node.advance_append_async(ready);
        let writes = first.is_some() || write.hard_state.is_some();
        // A response may acknowledge what an earlier turn is still writing, so it waits for that
        // write too (KV-RAFT-1).
        let waits = writes || self.is_writing() && !after_sync.is_empty();
        if waits {
            self.writing.push_back((number, first.unwrap_or(u64::MAX)));
        } else if !self.is_writing() {
            // This turn depends on no pending write.
            self.node.on_persist_ready(number);
            messages.append(&mut after_sync);
        }
        if self.node.raft.raft_log.committed >= self.announce_until {
            self.node.raft.skip_bcast_commit(true);
        }
        self.fix_election_timeout();
        let number = waits.then_some(number);
        Turn { messages, write, must_sync, after_sync, committed, superseded, number }
    }

    fn hand_out(
        &mut self,
        entries: Vec<Entry>,
        room: usize,
        superseded: &mut Vec<W>,
    ) -> Vec<(Entry, Option<W>)> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Vec::new();
        };
        let bytes: usize = entries.iter().map(bytes_of).sum();
        // Membership changes go through `take_withheld`, which delivers them alone (KV-RAFT-6).
        // Nothing may overtake entries that are already withheld (KV-RAFT-5).
        let waits = self.changing.is_some() || entries.iter().any(changes_members);
        if waits || self.withheld.is_some() || bytes > room {
            let first = self.withheld.map_or(first.index, |(first, _)| first);
            self.withheld = Some((first, last.index));
            self.withheld_bytes += bytes;
            return Vec::new();
        }
        self.settle_all(entries, superseded)
    }

    fn settle_all(
        &mut self,
        entries: Vec<Entry>,
        superseded: &mut Vec<W>,
    ) -> Vec<(Entry, Option<W>)> {
        let settle = |entry: Entry| {
            let waiter = self.settle(&entry, superseded);
            (entry, waiter)
        };
        entries.into_iter().map(settle).collect()
    }

    /// True iff committed entries wait for room, or for a change of members.
    pub fn has_withheld(&self) -> bool {
        self.withheld.is_some()
    }

    /// Returns the withheld entries that fit in `room` bytes, possibly none. Adds the waiters of
    /// dead proposals to `superseded`.
    pub fn take_withheld(
        &mut self,
        room: usize,
        superseded: &mut Vec<W>,
    ) -> Result<Vec<(Entry, Option<W>)>, LogError> {
        let waits = self.changing.is_some() || room <= ENTRY_OVERHEAD;
        let Some((first, last)) = self.withheld.filter(|_| !waits) else { return Ok(Vec::new()) };
        let max = (room as u64).min(COMMITTED_BYTES_PER_TURN_MAX);
        let mut entries = self.node.store().read(first, last + 1, max)?;
        // The log gives one entry at least.
        let mut bytes = 0;
        let fitting = entries.iter().take_while(|entry| {
            bytes += bytes_of(entry);
            bytes <= room
        });
        let fitting = fitting.count();
        entries.truncate(fitting);
        if let Some(change) = entries.iter().position(changes_members) {
            // Deliver preceding entries first, then the membership change alone (KV-RAFT-6).
            entries.truncate(change.max(1));
            self.changing = (change == 0).then(|| entries[0].index);
        }
        let Some(taken) = entries.last().map(|entry| entry.index) else { return Ok(Vec::new()) };
        let bytes: usize = entries.iter().map(bytes_of).sum();
        self.withheld_bytes = self.withheld_bytes.saturating_sub(bytes);
        self.withheld = (taken < last).then_some((taken + 1, last));
        Ok(self.settle_all(entries, superseded))
    }

    /// Bytes of the committed entries that wait for room.
    pub fn withheld_bytes(&self) -> usize {
        self.withheld_bytes
    }

    /// Returns a committed entry's waiter, and collects proposals that can never commit
    /// (KV-RAFT-3).
    fn settle(&mut self, entry: &Entry, superseded: &mut Vec<W>) -> Option<W> {
        let mut waiter = None;
        // Terms never decrease along the log, so later proposals of older terms are dead. Any that
        // follow a live proposal are found by a later call.
        while let Some(first) = self.pending.first_entry() {
            let (index, term) = *first.key();
            if index > entry.index && term >= entry.term {
                break;
            }
            let settled = first.remove();
            // Index and term identify an entry. Any other proposal up to here has lost its place.
            if index == entry.index && term == entry.term {
                waiter = Some(settled);
            } else {
                superseded.push(settled);
            }
        }
        waiter
    }

    fn to_wire(&self, messages: Vec<Message>) -> Vec<RaftMessage> {
        let messages = messages.into_iter().map(|message| wire::encode(self.range, message));
        wire::join_appends(messages, MESSAGE_BYTES_MAX as usize)
    }

    /// Records that writes through turn `number` are complete, and synced where required.
    pub fn persisted(&mut self, number: u64) {
        while self.writing.front().is_some_and(|(turn, _)| *turn <= number) {
            self.writing.pop_front();
        }
        // The log cannot supply entries that are still being written, so the cache must keep them.
        let unwritten = self.writing.iter().map(|(_, first)| *first).min();
        self.node.mut_store().unwritten_from(unwritten.unwrap_or(u64::MAX));
        // The leader's own copy counts only now (KV-RAFT-1), and may complete a quorum.
        let committed = self.node.raft.raft_log.committed;
        self.node.on_persist_ready(number);
        self.note_spare(committed);
        self.fix_election_timeout();
    }

    /// Returns the waiters of this leader's proposals committed since the last call, even if not
    /// yet written locally and so not delivered.
    pub(crate) fn newly_committed(&mut self) -> impl Iterator<Item = &mut W> {
        let term = self.node.raft.term;
        let committed = self.node.raft.raft_log.committed;
        let is_leader = self.is_leader();
        let from = (self.notified_index + 1).min(committed);
        self.notified_index = committed;
        let waiting = self.pending.range_mut((from, 0)..=(committed, u64::MAX));
        // Entries from the leader's own term cannot have been replaced.
        waiting.filter(move |((_, of), _)| is_leader && *of == term).map(|(_, waiter)| waiter)
    }
}
