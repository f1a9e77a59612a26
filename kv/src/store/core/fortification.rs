//! Leader fortification. See [`crate::store::store_liveness`] for the rules.
//!
//! A *call* is a round of fortification requests, and a *pledge* is a follower's acceptance.
//!
//! ```text
//!  leader    only batches for a while ── call ── e.g. a split ── log the lease, end the call
//!                                        │  ▲ lease uses support              │
//!  follower                              ▼  │ pledge                          ▼ released
//! ```
//!
//! Both are piggybacked on heartbeats, appends and their responses. A fortified follower does not
//! tick, so it never campaigns. These events release it:
//!
//! | Event | Why the leader relies on no later promise |
//! |---|---|
//! | The leader's node is silent or restarts | The support epoch has ended |
//! | The leader ends the round | It reports how long it relied on support |
//! | The leader requests votes | It has stepped down, and reports the same |
//! | A later leader, or a candidate with its entry, appears | A released majority has voted |
//!
//! HAZARD: raft-rs would adopt a higher term from any message and then vote, so such messages must
//! not reach a fortified follower's group.

use std::time::Duration;

use raft::eraftpb::MessageType;

use super::{Core, Replica};
use crate::clock::Timestamp;
use crate::ids::{NodeId, RangeId, ReplicaId};
use crate::mutant::Mutant;
use crate::raft::wire::hands_over;
use crate::range::bootstrap::META_RANGE;
use crate::range::command::CommandKind;
use crate::range::descriptor::Replica as Member;
use crate::range::lease::{Holder, Lease};
use crate::range::nodes::DiskStatus;
use crate::rpc::{Fortification, RaftMessage};
use crate::store::shared::{Published, ReceivedSupport, WithdrawnSupport};

/// A follower that answers heartbeats is heard within this many ticks.
const ANSWER_TICKS: u64 = 3;
/// A leader heard within this many ticks counts as live, regardless of store liveness.
const LEADER_LIVE_TICKS: u64 = 5;
/// A leader with expiring support steps down after this many ticks without hearing a quorum, since
/// the partition may be one-way.
const QUORUM_LOSS_TICKS: u64 = 8;

/// A replica's role in fortification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum FortificationRole {
    #[default]
    None,
    /// A fortifying leader, with its fortified followers' nodes (sorted) and support epochs.
    Calls { fortified: Vec<(NodeId, u64)> },
    /// A follower fortified by the leader on node `leader`.
    Follows { leader: NodeId, term: u64, call: u64, support: u64 },
}

/// A replica's fortification state.
#[derive(Default)]
pub(super) struct FortificationState {
    pub(super) bond: FortificationRole,
    /// The leader's latest fortification round.
    call: u64,
    /// Last tick at which an expiration-based lease was required.
    plain_in: u64,
    /// Until when a former leader may rely on this replica.
    promised: Timestamp,
    /// Until when a former leader may rely on this replica's voters.
    voters_promised: Timestamp,
    /// This replica is designated to campaign after the leader's failure.
    pub(super) is_designated_candidate: bool,
    /// Another replica is designated, and this one takes its place if that replica's log is behind.
    is_reserve_candidate: bool,
    /// The last term in which this replica gave up its campaign for a rival's.
    yielded_in: u64,
}

impl FortificationState {
    /// Creates the state for a new group, keeping the promises that the replica made as a follower.
    pub(super) fn after(before: FortificationState, tick: u64) -> FortificationState {
        let bond = if before.follows() { before.bond } else { FortificationRole::None };
        FortificationState {
            bond,
            promised: before.promised,
            plain_in: tick,
            ..FortificationState::default()
        }
    }

    /// Returns true for a fortified follower.
    pub(super) fn follows(&self) -> bool {
        matches!(self.bond, FortificationRole::Follows { .. })
    }

    /// Returns the fortified followers, if this is a fortifying leader.
    pub(super) fn fortified(&self) -> Option<&[(NodeId, u64)]> {
        match &self.bond {
            FortificationRole::Calls { fortified } => Some(fortified),
            FortificationRole::None | FortificationRole::Follows { .. } => None,
        }
    }

    /// Ends any fortification round and delays the next. The leader must be awake.
    pub(super) fn end_call(&mut self, tick: u64) {
        if !self.follows() {
            self.bond = FortificationRole::None;
        }
        self.plain_in = tick;
    }
}

/// The parts of a message that affect fortification.
pub(super) struct MessageSummary {
    from: ReplicaId,
    node: NodeId,
    term: u64,
    /// The leader's fortification request.
    call: Option<Fortification>,
    /// The follower's response.
    fortification: Option<Fortification>,
    promised: Timestamp,
    is_unasked: bool,
    is_candidates: bool,
    is_pre_vote: bool,
    /// A term known to have had a leader: the sending leader's, or that of a candidate's last
    /// entry.
    led_in: u64,
    /// The index of a candidate's last entry.
    last_index: u64,
    hands_over: bool,
}

impl MessageSummary {
    pub(super) fn of(message: &RaftMessage) -> MessageSummary {
        let is_unasked = !message.is_answer();
        let is_candidates = message.is_candidates();
        let led_in = match is_candidates {
            true => message.log_term,
            false if is_unasked => message.term,
            false => 0,
        };
        MessageSummary {
            from: ReplicaId(message.from),
            node: NodeId(message.from_node),
            term: message.term,
            call: message.fortification.filter(|_| is_unasked),
            fortification: message.fortification.filter(|_| !is_unasked),
            promised: Timestamp::from_raw(message.promised),
            is_unasked,
            is_candidates,
            is_pre_vote: message.kind == MessageType::MsgRequestPreVote as i32,
            led_in,
            last_index: message.index,
            hands_over: hands_over(message),
        }
    }
}

/// Per-tick inputs shared by all leaders on a store.
pub(super) struct TickInputs {
    pub(super) tick: u64,
    pub(super) now: Timestamp,
    pub(super) holder: Holder,
    /// Support received from other nodes.
    pub(super) had: ReceivedSupport,
    /// End of this node's support for itself.
    pub(super) own: Timestamp,
    /// Support that ends before this time counts as expiring.
    pub(super) soon: Timestamp,
    /// Idle ticks before a leader fortifies or quiesces.
    pub(super) calm_ticks: u64,
    /// The node is not draining and its disk is not stalled.
    pub(super) is_well: bool,
    /// The neighbours that are out of disk space.
    pub(super) full: Vec<NodeId>,
    /// The selected mutant, if it concerns pledges or sleep.
    pub(super) mutant: Option<Mutant>,
}

impl Replica {
    /// Returns the lease's known end, including support. No new lease may start earlier.
    pub(super) fn lease_end(&self, state: &Published, holder: Holder) -> Timestamp {
        let Some(lease) = &state.lease else { return Timestamp::ZERO };
        match lease.is_held_by(holder) {
            true => state.lease_end(),
            // Only the holder knows how far support has extended its lease. Others assume the
            // latest time that they or their voters have promised (STORE-LIVENESS-2).
            false => lease
                .expiration_ts()
                .max(self.fortifications.voters_promised)
                .max(self.fortifications.promised),
        }
    }

    /// Adds fortification state to a message. `former` bounds promises made before a restart.
    pub(super) fn send_fortifications(&self, message: &mut RaftMessage, former: Timestamp) {
        let FortificationState { bond, call, promised, .. } = &self.fortifications;
        // The message may predate the current term.
        let is_leaders =
            (message.is_leaders() || hands_over(message)) && message.term == self.group.term();
        let is_vote =
            message.kind == MessageType::MsgRequestVoteResponse as i32 || message.is_candidates();
        message.fortification = match *bond {
            FortificationRole::Follows { term, call, support, .. }
                if message.term == term && !is_vote =>
            {
                Some(Fortification { call, is_over: false, support })
            }
            FortificationRole::Calls { .. } if is_leaders => {
                Some(Fortification { call: *call, ..Fortification::default() })
            }
            FortificationRole::None if is_leaders && *call > 0 => {
                Some(Fortification { call: *call, is_over: true, support: 0 })
            }
            _ => None,
        };
        // The next leaseholder learns from these messages how long the old lease may last. A former
        // leader includes the time until which it relied on support itself.
        if is_vote || message.fortification.is_some_and(|round| round.is_over) {
            let own = self.state.as_ref().map_or(Timestamp::ZERO, |state| state.tracker.lasts());
            message.promised = own.max(*promised).max(former).raw();
        }
    }

    /// Starts fortification if allowed, and extends the lease to the end of its support
    /// (STORE-LIVENESS-1 and STORE-LIVENESS-4). Runs on each tick while awake.
    pub(super) fn maintain_fortification(&mut self, outlook: &TickInputs) {
        let is_calling = self.fortifications.fortified().is_some();
        if !is_calling && !self.group.is_leader() {
            return;
        }
        let Some(state) = self.state.clone() else { return };
        let is_own = |lease: &Lease| {
            lease.is_held_by(outlook.holder) && !state.tracker.is_revoked(lease.sequence)
        };
        if !self.group.is_leader() || !state.lease.as_ref().is_some_and(is_own) {
            // Support must not extend a lease that is lost or being transferred.
            if is_calling {
                self.fortifications.end_call(outlook.tick);
                self.quiet_until = Timestamp::ZERO;
            }
            return;
        }
        // An in-flight extension, and the commands after it, must cover all support relied on.
        if !self.has_only_batches_after(state.applied_index) {
            return;
        }
        if let Some(fortified) = self.fortifications.fortified() {
            let lasts = match outlook.mutant {
                Some(Mutant::SupportOfMinority) => outlook.own,
                _ => outlook.had.lasts(fortified, &state.descriptor, outlook.own),
            };
            state.tracker.last_until(lasts);
        } else if outlook.is_well
            && outlook.tick - self.fortifications.plain_in >= outlook.calm_ticks
            && outlook.now < state.lease_end()
            && state.descriptor.id() != META_RANGE
            && !state.descriptor.is_joint()
            && !state.is_frozen()
        {
            // A new round number keeps responses to earlier rounds from counting
            // (STORE-LIVENESS-1).
            self.fortifications.call += 1;
            self.fortifications.bond = FortificationRole::Calls { fortified: Vec::new() };
        }
    }

    /// Returns true if this replica and the voters matching `counts` form a majority.
    fn is_majority(&self, state: &Published, counts: impl Fn(ReplicaId) -> bool) -> bool {
        let voters = state.descriptor.voters().map(Member::id);
        let with = voters.clone().filter(|id| *id == self.group.id() || counts(*id));
        with.count() * 2 > voters.count()
    }
}

impl Core {
    /// Collects this tick's inputs for local leaders.
    pub(super) fn outlook(&self, now: Timestamp) -> TickInputs {
        let is_draining = self.shared.draining.load(std::sync::atomic::Ordering::SeqCst);
        let own = self.shared.supports().limited(now.saturating_add(self.config.support_duration));
        TickInputs {
            tick: self.ticks,
            now,
            holder: self.holder,
            had: self.shared.supports().had().clone(),
            own,
            soon: now.saturating_add(self.support_renewal_margin()),
            calm_ticks: self.quiesce_ticks,
            mutant: [
                Mutant::SupportOfMinority,
                Mutant::SleeperIgnoresReturn,
                Mutant::SleepsBeforeCatchUp,
            ]
            .into_iter()
            .find(|mutant| self.env.mutation(*mutant)),
            is_well: !is_draining && !self.shared.disk.is_suspected(),
            full: self.shared.health.peers_with(|peer| peer.room() == DiskStatus::Out),
        }
    }

    /// Returns the remaining duration below which support counts as expiring.
    fn support_renewal_margin(&self) -> Duration {
        self.config.support_duration / 2
    }

    /// Bounds the support promised to `node` before a restart (STORE-LIVENESS-5).
    pub(super) fn promised_before(&self, node: Option<NodeId>) -> Timestamp {
        if self.env.mutation(Mutant::RestartForgetsPromises) {
            return Timestamp::ZERO;
        }
        let by_clock = match node == Some(self.own.node) || self.promised_before == Timestamp::ZERO
        {
            true => self.promised_before,
            // The other node uses its own clock.
            false => self.promised_before.saturating_add(self.env.clock.max_offset()),
        };
        by_clock.max(self.env.clock.restart_bound())
    }

    /// Returns true if the lease should not be extended through the log. Expiring support requires
    /// an extension, unless the leader hears no quorum: its entries might still arrive and delay
    /// the next leaseholder.
    pub(super) fn rests_on_fortification(
        &mut self,
        range: RangeId,
        now: Timestamp,
        state: &Published,
    ) -> bool {
        let tick = self.ticks;
        let lasts = state.tracker.lasts();
        let due = lasts.saturating_sub(self.support_renewal_margin());
        let calls = |replica: &&mut Replica| replica.fortifications.fortified().is_some();
        let Some(replica) = self.replicas.get_mut(&range).filter(calls) else { return false };
        if now < due {
            replica.quiet_until = due;
            return true;
        }
        let peers = &replica.peers;
        if state.is_plain()
            || replica.is_majority(state, |id| tick - peers.last_message(id) < ANSWER_TICKS)
        {
            return false;
        }
        if !replica.is_majority(state, |id| tick - peers.last_live(id) < QUORUM_LOSS_TICKS) {
            // This leader can send but not receive. Its followers would stay bound to a leader that
            // cannot commit.
            replica.fortifications.end_call(tick);
            replica.group.step_down();
            // Campaigning releases the followers.
            replica.group.campaign();
            self.active.insert(range);
        }
        true
    }

    /// Returns true if the command changes the lease or may read it from replicated state.
    pub(super) fn needs_plain_lease(&self, kind: &CommandKind) -> bool {
        !kind.is_routine()
            && (kind.replaces_lease() || !self.env.mutation(Mutant::LeaseLeftResting))
    }

    /// Ends fortification before a non-routine command. Extends the lease in the log first, unless
    /// the command is itself a lease change (STORE-LIVENESS-4).
    pub(super) fn end_fortification(&mut self, range: RangeId, now: Timestamp, is_lease: bool) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let was_calling = replica.fortifications.fortified().is_some();
        replica.fortifications.end_call(self.ticks);
        if was_calling && !is_lease {
            self.maintain_replica(range, now, false);
        }
    }

    /// Returns false if fortification requires dropping the message. The message may instead
    /// release the follower (STORE-LIVENESS-2 and STORE-LIVENESS-3).
    pub(super) fn admits_message(&mut self, range: RangeId, summary: &MessageSummary) -> bool {
        let follows = |core: &Core| match core.replicas.get(&range)?.fortifications.bond {
            FortificationRole::Follows { leader, term, call, .. } => Some((leader, term, call)),
            FortificationRole::None | FortificationRole::Calls { .. } => None,
        };
        if summary.is_candidates && follows(self).is_some() {
            // The candidate may have noticed the support expire up to a tick earlier.
            self.release_unsupported_followers(self.env.clock.now());
        }
        let Some((leader, term, call)) = follows(self) else {
            // The leader itself is campaigning, so it has stepped down. Forget it, so that this
            // replica can vote at once.
            let has_left = |Replica { group, .. }: &Replica| {
                group.leader() == Some(summary.from) && summary.term > group.term()
            };
            if summary.is_candidates && self.replicas.get(&range).is_some_and(has_left) {
                self.lose_leader(range, Some(summary.node));
            }
            return true;
        };
        // A delayed end of an earlier round must not release the follower
        // (STORE-LIVENESS-3).
        let is_over =
            |round: Fortification| round.is_over && round.call >= call && summary.term == term;
        if summary.led_in > term {
            // The new leader's voters saw their promises expire by their own clocks.
            let theirs = self.env.clock.now().saturating_add(self.env.clock.max_offset());
            let own = self.shared.supports().promised(leader);
            self.release(range, own.max(theirs));
            self.lose_leader(range, None);
        } else if summary.is_candidates && summary.node == leader && summary.term > term {
            // The leader has stepped down, and reports how long it relied on support.
            self.release(range, summary.promised);
            self.lose_leader(range, Some(leader));
        } else if summary.call.is_some_and(is_over) {
            self.release(range, summary.promised);
        } else if summary.is_candidates && self.env.mutation(Mutant::PledgeReleasedEarly) {
            self.release(range, summary.promised);
            self.lose_leader(range, None);
        } else if summary.term > term || summary.hands_over {
            // raft-rs would adopt the term or campaign, and so break the promise not to vote
            // (STORE-LIVENESS-2).
            return self.env.mutation(Mutant::SleepersForced);
        }
        true
    }

    /// Gives up a campaign that crosses a better candidate's, in a range that spans regions.
    ///
    /// Such campaigns last long enough to overlap, and after the loss of a region the winner needs
    /// every remaining vote. Both rivals would pass the pre-vote and then vote for themselves.
    pub(super) fn yield_to_rival(&mut self, range: RangeId, summary: &MessageSummary) {
        if !summary.is_candidates {
            return;
        }
        let Some(Replica { group, fortifications, state: Some(state), .. }) =
            self.replicas.get_mut(&range)
        else {
            return;
        };
        if !group.is_leaderless()
            || summary.term <= group.term()
            || !self.env.regions.has_remote_voter(&state.descriptor)
            || group.is_ahead_of(summary.last_index, summary.led_in)
        {
            return;
        }
        // Between equal logs the lease preference decides, and then an order that varies by range.
        let order = |node: NodeId| (self.shared.rank(&state.descriptor, node), node.0 ^ range.0);
        let is_outranked = group.is_behind(summary.last_index, summary.led_in)
            || order(summary.node) < order(self.env.node_id);
        // A rival that has passed its pre-vote is about to get this replica's vote.
        if summary.is_pre_vote && !is_outranked {
            return;
        }
        fortifications.is_designated_candidate = false;
        // A rival that can send but not receive must not end every campaign.
        if std::mem::replace(&mut fortifications.yielded_in, group.term()) != group.term() {
            group.step_down();
        }
    }

    /// Updates fortification state after the group has processed a message.
    pub(super) fn consider_fortifying(&mut self, range: RangeId, summary: &MessageSummary) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let group = &mut replica.group;
        let fortifications = &mut replica.fortifications;
        // Remember the promises that voters report, since a new lease must start after all of them
        // (STORE-LIVENESS-2).
        if !summary.is_unasked && !self.env.mutation(Mutant::PromisesForgotten) {
            fortifications.voters_promised = fortifications.voters_promised.max(summary.promised);
        }
        // The designated candidate may have been a spare follower (`store::append_batching`), and
        // cannot win without the last entries. Replacing it saves an election timeout.
        if summary.is_candidates
            && fortifications.is_reserve_candidate
            && group.is_leaderless()
            && group.is_ahead_of(summary.last_index, summary.led_in)
        {
            // Only the first campaign starts here, so that a repeated request cannot restart it.
            let is_first = !std::mem::replace(&mut fortifications.is_designated_candidate, true);
            if is_first && !fortifications.follows() && !self.shared.disk.is_suspected() {
                group.campaign();
            }
        }
        fortifications.is_reserve_candidate &= group.leader().is_none();
        // Ignore fortification from earlier terms.
        let is_current = summary.term == group.term();
        let calls = summary.call.filter(|round| is_current && !round.is_over);
        match &mut fortifications.bond {
            // A higher term has deposed this leader.
            FortificationRole::Calls { .. } if !group.is_leader() => {
                fortifications.end_call(self.ticks);
                self.wake(range);
            }
            FortificationRole::Calls { fortified } => {
                let round = summary
                    .fortification
                    .filter(|round| is_current && round.call == fortifications.call);
                let news = round.map(|round| (summary.node, round.support));
                let news = news.filter(|news| !fortified.contains(news));
                if let Some(news) = news {
                    fortified.retain(|(node, _)| *node != summary.node);
                    fortified.push(news);
                    fortified.sort_unstable();
                }
                if news.is_some() || summary.is_unasked {
                    self.wake(range);
                }
            }
            FortificationRole::Follows { call, .. } => {
                *call = calls.map_or(*call, |round| round.call.max(*call))
            }
            // An uninitialised replica may be dropped, which would lose its promise.
            FortificationRole::None
                if replica.state.is_none() || group.leader() != Some(summary.from) => {}
            FortificationRole::None => {
                let Some(Fortification { call, .. }) = calls else { return };
                // A follower is released when its node's support for the leader ends. Without
                // current support, the leader's failure would not release it.
                let given = self.shared.supports().given(summary.node, self.env.clock.now());
                let Some(support) = given.map(|promise| promise.number) else { return };
                fortifications.bond = FortificationRole::Follows {
                    leader: summary.node,
                    term: summary.term,
                    call,
                    support,
                };
                fortifications.is_designated_candidate = false;
                replica.group.shrink();
                self.awake.remove(&range);
                // The replica stops ticking, so `close_idle_ranges` would never withdraw its idle
                // announcement.
                if replica.announced_idle.take().is_some() {
                    self.idle_withdrawals.insert(range);
                }
            }
        }
    }

    /// Releases a fortified follower and resumes its ticks. The leader may rely on it until
    /// `until`.
    fn release(&mut self, range: RangeId, until: Timestamp) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let fortifications = &mut replica.fortifications;
        if let FortificationRole::Follows { leader, .. } = std::mem::take(&mut fortifications.bond)
        {
            // A quiesced leader's silence is not a failure.
            replica.peers.mark_live(leader, self.ticks);
        }
        fortifications.promised = fortifications.promised.max(until);
        fortifications.plain_in = self.ticks;
        self.wake(range);
    }

    /// Forgets the leader so that the replica can vote immediately. If node `gone` is given,
    /// designates a candidate by range ID to spread leaderships.
    fn lose_leader(&mut self, range: RangeId, gone: Option<NodeId>) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        replica.group.forget_leader();
        let (Some(state), Some(gone)) = (&replica.state, gone) else { return };
        let others = state.descriptor.replicas.iter().filter(|member| member.node() != gone);
        let others: Vec<_> =
            others.map(Member::id).filter(|id| state.descriptor.may_lead(*id)).collect();
        let own = replica.group.id();
        let heir = match self.env.regions.has_remote_voter(&state.descriptor) {
            // A single heir may have failed with the leader's region. Every voter campaigns, and
            // all but one yield.
            true => others.iter().find(|id| **id == own),
            false => others.get(range.0 as usize % others.len().max(1)),
        };
        replica.fortifications.is_designated_candidate = heir == Some(&own);
        replica.fortifications.is_reserve_candidate = heir != Some(&own) && others.contains(&own);
    }

    /// Releases followers whose leader's node lost support through silence or a restart. The
    /// designated candidates campaign immediately.
    pub(super) fn release_unsupported_followers(&mut self, now: Timestamp) {
        let ended = self.shared.supports().ended(now);
        if ended.is_empty() {
            return;
        }
        let tick = self.ticks;
        let is_ended = |(range, replica): (&RangeId, &Replica)| {
            let FortificationRole::Follows { leader, support, .. } = replica.fortifications.bond
            else {
                return None;
            };
            let is_it =
                |ended: &&WithdrawnSupport| ended.node == leader && ended.promise.number == support;
            let last_message =
                replica.group.leader().map(|leader| replica.peers.last_message(leader));
            let is_there =
                last_message.is_some_and(|last_message| tick - last_message < LEADER_LIVE_TICKS);
            Some((*range, *ended.iter().find(is_it)?, is_there))
        };
        let released: Vec<_> = self.replicas.iter().filter_map(is_ended).collect();
        for (range, WithdrawnSupport { node, promise }, is_there) in released {
            // Later promises belong to another incarnation or epoch.
            self.release(range, promise.until);
            // The leader is still sending Raft messages, so an election would only disrupt it.
            if is_there {
                continue;
            }
            self.lose_leader(range, Some(node));
            if let Some(replica) = self.replicas.get_mut(&range)
                && replica.fortifications.is_designated_candidate
                && !replica.is_installing
                && !self.shared.disk.is_suspected()
            {
                replica.group.campaign();
            }
        }
    }
}
