//! Replicas that are pledged to their leader, and the lease that rests on them. The rules are those of [`crate::store::support`].
//!
//! ```text
//!  leader    has the lease, and only batches for a while ── calls, with all that it says ── a split, say ── extends the lease in the log,
//!                                                             │          ▲ rests on them                    says that the call is over
//!  follower                                                   ▼          │ pledged, with all that it says            ▼ released
//! ```
//!
//! Nothing is sent for this alone: calls and pledges go with heartbeats and entries, and with their answers. A replica that is pledged counts no
//! time, so it never stands. What releases it:
//!
//! | what it hears | why its leader relies on nothing that is promised later |
//! |---|---|
//! | nothing of the leader's node, or another life of it | that support is over, and the next one has another number |
//! | that the call is over | the leader has said so, and until when it has relied |
//! | that its leader asks for votes | it leads no more, and says the same |
//! | a later leader, or a candidate that has an entry of one | a majority has voted, and was released before |
//!
//! HAZARD: raft-rs would take a later term from any message, and then vote. So such messages do not reach a group that is pledged.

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
use crate::rpc::{Pledge, RaftMessage};
use crate::store::shared::{Ended, Had, Published};

/// Who answers heartbeats has been heard within fewer ticks than these.
const ANSWER_TICKS: u64 = 3;
/// A leader that was heard within fewer ticks is there, whatever has become of its node's support.
const THERE_TICKS: u64 = 5;
/// A leader whose support runs out, and that has heard no majority for so many ticks, leads no more: it may be heard and not hear.
const DEAF_TICKS: u64 = 8;

/// What ties a replica to others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Bond {
    #[default]
    None,
    /// It leads, and calls. These are pledged: nodes in their order, and their supports for this one.
    Calls { pledged: Vec<(NodeId, u64)> },
    /// It is pledged by a call of its leader, which lives on this node.
    Follows { leader: NodeId, term: u64, call: u64, support: u64 },
}

/// What a replica has promised, and was promised.
#[derive(Default)]
pub(super) struct Pledges {
    pub(super) bond: Bond,
    /// The number of the last call, if it leads.
    call: u64,
    /// The last tick in which there was a reason for a lease that lies in the log.
    plain_in: u64,
    /// Until when a former leader may rely on this replica.
    promised: Timestamp,
    /// Until when a former leader may rely on those who have voted for this replica.
    told: Timestamp,
    /// It is the one to stand, of those whose leader is gone.
    pub(super) is_heir: bool,
}

impl Pledges {
    /// Of a group that is made in this tick. What the replica has promised as a follower outlives the group that it had before.
    pub(super) fn after(before: Pledges, tick: u64) -> Pledges {
        let bond = if before.follows() { before.bond } else { Bond::None };
        Pledges { bond, promised: before.promised, plain_in: tick, ..Pledges::default() }
    }

    /// True iff it is pledged to a leader elsewhere.
    pub(super) fn follows(&self) -> bool {
        matches!(self.bond, Bond::Follows { .. })
    }

    /// Who is pledged to it, if it calls.
    pub(super) fn pledged(&self) -> Option<&[(NodeId, u64)]> {
        match &self.bond {
            Bond::Calls { pledged } => Some(pledged),
            Bond::None | Bond::Follows { .. } => None,
        }
    }

    /// Its call is over, if there is one, and there is no other for a while. Whoever has it has to be awake.
    pub(super) fn end_call(&mut self, tick: u64) {
        if !self.follows() {
            self.bond = Bond::None;
        }
        self.plain_in = tick;
    }
}

/// What a message says of pledges, beside what Raft makes of it.
pub(super) struct Heard {
    from: ReplicaId,
    node: NodeId,
    term: u64,
    /// What a leader says of its calls.
    call: Option<Pledge>,
    /// What a follower answers.
    pledge: Option<Pledge>,
    promised: Timestamp,
    is_unasked: bool,
    is_candidates: bool,
    /// A leader of this term is known to the sender: itself, or whoever made a candidate's last entry.
    led_in: u64,
    hands_over: bool,
}

impl Heard {
    pub(super) fn of(message: &RaftMessage) -> Heard {
        let (is_unasked, is_candidates) = (!message.is_answer(), message.is_candidates());
        let led_in = match is_candidates {
            true => message.log_term,
            false if is_unasked => message.term,
            false => 0,
        };
        Heard {
            from: ReplicaId(message.from),
            node: NodeId(message.from_node),
            term: message.term,
            call: message.pledge.filter(|_| is_unasked),
            pledge: message.pledge.filter(|_| !is_unasked),
            promised: Timestamp::from_raw(message.promised),
            is_unasked,
            is_candidates,
            led_in,
            hands_over: hands_over(message),
        }
    }
}

/// What is the same for all leaders of a store in one tick.
pub(super) struct Outlook {
    pub(super) tick: u64,
    pub(super) now: Timestamp,
    pub(super) holder: Holder,
    /// What others have promised this node.
    pub(super) had: Had,
    /// What it promises itself.
    pub(super) own: Timestamp,
    /// A support that ends before this runs out.
    pub(super) soon: Timestamp,
    /// Ticks of calm before a leader calls, and before it sleeps.
    pub(super) calm_ticks: u64,
    /// The node is neither about to end, nor does its disk stall.
    pub(super) is_well: bool,
    /// The selected mutant, if it concerns pledges or sleep.
    pub(super) mutant: Option<Mutant>,
}

impl Replica {
    /// When a lease of its range ends, as far as is known here: by the log, or by what its holder relies on. None begins before.
    pub(super) fn lease_end(&self, state: &Published, holder: Holder) -> Timestamp {
        let Some(lease) = &state.lease else { return Timestamp::ZERO };
        match lease.is_held_by(holder) {
            true => state.lease_end(),
            false => lease.expiration_ts().max(self.pledges.told).max(self.pledges.promised),
        }
    }

    /// Says in a message what it has to say of pledges. `former`: what the store may have promised in a former life.
    pub(super) fn tell_pledges(&self, message: &mut RaftMessage, former: Timestamp) {
        let Pledges { bond, call, promised, .. } = &self.pledges;
        // It may have been said before all that is known now.
        let is_leaders =
            (message.is_leaders() || hands_over(message)) && message.term == self.group.term();
        let is_vote =
            message.kind == MessageType::MsgRequestVoteResponse as i32 || message.is_candidates();
        message.pledge = match *bond {
            Bond::Follows { term, call, support, .. } if message.term == term && !is_vote => {
                Some(Pledge { call, is_over: false, support })
            }
            Bond::Calls { .. } if is_leaders => Some(Pledge { call: *call, ..Pledge::default() }),
            Bond::None if is_leaders && *call > 0 => {
                Some(Pledge { call: *call, is_over: true, support: 0 })
            }
            _ => None,
        };
        if is_vote || message.pledge.is_some_and(|said| said.is_over) {
            let own = self.state.as_ref().map_or(Timestamp::ZERO, |state| state.tracker.lasts());
            message.promised = own.max(*promised).max(former).raw();
        }
    }

    /// A tick of a replica that is awake: it calls if it may, and makes its lease as long as the pledges reach. By Q1 and Q4 of
    /// `store::support`.
    pub(super) fn keep_pledges(&mut self, outlook: &Outlook) {
        let is_calling = self.pledges.pledged().is_some();
        if !is_calling && !self.group.is_leader() {
            return;
        }
        let Some(state) = self.state.clone() else { return };
        let is_own = |lease: &Lease| {
            lease.is_held_by(outlook.holder) && !state.tracker.is_revoked(lease.sequence)
        };
        if !self.group.is_leader() || !state.lease.as_ref().is_some_and(is_own) {
            if is_calling {
                self.pledges.end_call(outlook.tick);
                self.quiet_until = Timestamp::ZERO;
            }
            return;
        }
        // An extension that is under way has to cover all that is relied on, as has whatever is behind it.
        if !self.sees_all_rules(state.applied_index) {
            return;
        }
        if let Some(pledged) = self.pledges.pledged() {
            let lasts = match outlook.mutant {
                Some(Mutant::SupportOfMinority) => outlook.own,
                _ => outlook.had.lasts(pledged, &state.descriptor, outlook.own),
            };
            state.tracker.last_until(lasts);
        } else if outlook.is_well
            && outlook.tick - self.pledges.plain_in >= outlook.calm_ticks
            && outlook.now < state.lease_end()
            && state.descriptor.id() != META_RANGE
            && !state.descriptor.is_joint()
            && !state.is_frozen()
        {
            self.pledges.call += 1;
            self.pledges.bond = Bond::Calls { pledged: Vec::new() };
        }
    }

    /// True iff this replica and those of which this holds are more than half of the voters.
    fn is_majority(&self, state: &Published, counts: impl Fn(ReplicaId) -> bool) -> bool {
        let voters = state.descriptor.voters().map(Member::id);
        let with = voters.clone().filter(|id| *id == self.group.id() || counts(*id));
        with.count() * 2 > voters.count()
    }
}

impl Core {
    /// How things stand for those who lead here.
    pub(super) fn outlook(&self, now: Timestamp) -> Outlook {
        let is_draining = self.shared.draining.load(std::sync::atomic::Ordering::SeqCst);
        let own = self.shared.supports().limited(now.saturating_add(self.config.support_duration));
        Outlook {
            tick: self.ticks,
            now,
            holder: self.holder,
            had: self.shared.supports().had().clone(),
            own,
            soon: now.saturating_add(self.runs_out()),
            calm_ticks: self.sleep_ticks,
            mutant: [
                Mutant::SupportOfMinority,
                Mutant::SleeperIgnoresReturn,
                Mutant::SleepsBeforeCatchUp,
            ]
            .into_iter()
            .find(|mutant| self.env.mutation(*mutant)),
            is_well: !is_draining && !self.shared.disk.is_suspected(),
        }
    }

    /// A support of which less is left runs out.
    fn runs_out(&self) -> Duration {
        self.config.support_duration / 2
    }

    /// Until when a node may rely on what this store has promised it in a former life, at most: by Q5 of `store::support`.
    pub(super) fn promised_before(&self, node: Option<NodeId>) -> Timestamp {
        if self.env.mutation(Mutant::RestartForgetsPromises) {
            return Timestamp::ZERO;
        }
        let by_clock = match node == Some(self.own.node) || self.promised_before == Timestamp::ZERO
        {
            true => self.promised_before,
            // It counts by its own clock.
            false => self.promised_before.saturating_add(self.env.clock.max_offset()),
        };
        by_clock.max(self.env.clock.restart_bound())
    }

    /// True iff the lease of a range that is led here is left to its pledges. Where they run out its log has to extend it; but not that of a
    /// leader that hears nobody, whose entries may arrive nevertheless, and would keep the next holder waiting.
    pub(super) fn rests_on_pledges(
        &mut self,
        range: RangeId,
        now: Timestamp,
        state: &Published,
    ) -> bool {
        let (tick, lasts) = (self.ticks, state.tracker.lasts());
        let due = lasts.saturating_sub(self.runs_out());
        let calls = |replica: &&mut Replica| replica.pledges.pledged().is_some();
        let Some(replica) = self.replicas.get_mut(&range).filter(calls) else { return false };
        if now < due {
            replica.quiet_until = due;
            return true;
        }
        let peers = &replica.peers;
        if state.is_plain()
            || replica.is_majority(state, |id| tick - peers.spoke(id) < ANSWER_TICKS)
        {
            return false;
        }
        if !replica.is_majority(state, |id| tick - peers.heard(id) < DEAF_TICKS) {
            replica.pledges.end_call(tick);
            replica.group.step_down();
            // By that the others are released.
            replica.group.campaign();
            self.active.insert(range);
        }
        true
    }

    /// True iff such a command is about the lease, or may take it from the log.
    pub(super) fn needs_plain_lease(&self, kind: &CommandKind) -> bool {
        !kind.is_routine()
            && (kind.replaces_lease() || !self.env.mutation(Mutant::LeaseLeftResting))
    }

    /// Such a command is to be proposed: the call is over, and the lease is made a plain one before
    /// anything else, unless that is what is proposed. By Q4 of `store::support`.
    pub(super) fn make_plain(&mut self, range: RangeId, now: Timestamp, is_lease: bool) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let was_calling = replica.pledges.pledged().is_some();
        replica.pledges.end_call(self.ticks);
        if was_calling && !is_lease {
            self.look(range, now, false);
        }
    }

    /// A message has come. False: it is not to reach the group, which is pledged. It may end the pledge instead: Q2 and Q3 of `store::support`.
    pub(super) fn heeds(&mut self, range: RangeId, heard: &Heard) -> bool {
        let follows = |core: &Core| match core.replicas.get(&range)?.pledges.bond {
            Bond::Follows { leader, term, call, .. } => Some((leader, term, call)),
            Bond::None | Bond::Calls { .. } => None,
        };
        if heard.is_candidates && follows(self).is_some() {
            // The candidate may have seen the end of the support less than a tick before this node would.
            self.release_the_leaderless(self.env.clock.now());
        }
        let Some((leader, term, call)) = follows(self) else {
            let has_left = |Replica { group, .. }: &Replica| {
                group.leader() == Some(heard.from) && heard.term > group.term()
            };
            if heard.is_candidates && self.replicas.get(&range).is_some_and(has_left) {
                self.lose_leader(range, Some(heard.node));
            }
            return true;
        };
        let is_over = |said: Pledge| said.is_over && said.call >= call && heard.term == term;
        if heard.led_in > term {
            // Others have elected, whose promises are over by their clocks.
            let theirs = self.env.clock.now().saturating_add(self.env.clock.max_offset());
            let own = self.shared.supports().promised(leader);
            self.release(range, own.max(theirs));
            self.lose_leader(range, None);
        } else if heard.is_candidates && heard.node == leader && heard.term > term {
            self.release(range, heard.promised);
            self.lose_leader(range, Some(leader));
        } else if heard.call.is_some_and(is_over) {
            self.release(range, heard.promised);
        } else if heard.is_candidates && self.env.mutation(Mutant::PledgeReleasedEarly) {
            self.release(range, heard.promised);
            self.lose_leader(range, None);
        } else if heard.term > term || heard.hands_over {
            return self.env.mutation(Mutant::SleepersForced);
        }
        true
    }

    /// A replica's group has taken a message.
    pub(super) fn consider_pledges(&mut self, range: RangeId, heard: &Heard) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let (group, pledges) = (&replica.group, &mut replica.pledges);
        if !heard.is_unasked && !self.env.mutation(Mutant::PromisesForgotten) {
            pledges.told = pledges.told.max(heard.promised);
        }
        // What was said in an earlier term is over.
        let is_current = heard.term == group.term();
        let calls = heard.call.filter(|said| is_current && !said.is_over);
        match &mut pledges.bond {
            // Somebody has a higher term.
            Bond::Calls { .. } if !group.is_leader() => {
                pledges.end_call(self.ticks);
                self.wake(range);
            }
            Bond::Calls { pledged } => {
                let said = heard.pledge.filter(|said| is_current && said.call == pledges.call);
                let news = said.map(|said| (heard.node, said.support));
                let news = news.filter(|news| !pledged.contains(news));
                if let Some(news) = news {
                    pledged.retain(|(node, _)| *node != heard.node);
                    pledged.push(news);
                    pledged.sort_unstable();
                }
                if news.is_some() || heard.is_unasked {
                    self.wake(range);
                }
            }
            Bond::Follows { call, .. } => *call = calls.map_or(*call, |said| said.call.max(*call)),
            // Who has nothing may be forgotten, with what it has promised.
            Bond::None if replica.state.is_none() || group.leader() != Some(heard.from) => {}
            Bond::None => {
                let Some(Pledge { call, .. }) = calls else { return };
                let given = self.shared.supports().given(heard.node, self.env.clock.now());
                let Some(support) = given.map(|promise| promise.number) else { return };
                pledges.bond =
                    Bond::Follows { leader: heard.node, term: heard.term, call, support };
                pledges.is_heir = false;
                replica.group.shrink();
                self.awake.remove(&range);
                if replica.said_quiet.take().is_some() {
                    self.unsaid.insert(range);
                }
            }
        }
    }

    /// A replica is pledged no more, and counts time again. Its leader may rely on it until then.
    fn release(&mut self, range: RangeId, until: Timestamp) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let pledges = &mut replica.pledges;
        if let Bond::Follows { leader, .. } = std::mem::take(&mut pledges.bond) {
            // Its leader may have slept, and was not silent then.
            replica.peers.was_there(leader, self.ticks);
        }
        (pledges.promised, pledges.plain_in) = (pledges.promised.max(until), self.ticks);
        self.wake(range);
    }

    /// A replica need not wait for its leader before it votes. Where that has left this node's place empty, one of the others is to stand: another
    /// one for each range, so that they are spread.
    fn lose_leader(&mut self, range: RangeId, gone: Option<NodeId>) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        replica.group.forget_leader();
        let (Some(state), Some(gone)) = (&replica.state, gone) else { return };
        let others = state.descriptor.replicas.iter().filter(|member| member.node() != gone);
        let others: Vec<_> =
            others.map(Member::id).filter(|id| state.descriptor.may_lead(*id)).collect();
        let heir = others.get(range.0 as usize % others.len().max(1));
        replica.pledges.is_heir = heir == Some(&replica.group.id());
    }

    /// Nodes that this one does not support any more, since they are not heard or have begun anew: whoever is pledged to them is released, and
    /// one replica of each of their ranges stands at once.
    pub(super) fn release_the_leaderless(&mut self, now: Timestamp) {
        let ended = self.shared.supports().ended(now);
        if ended.is_empty() {
            return;
        }
        let tick = self.ticks;
        let is_ended = |(range, replica): (&RangeId, &Replica)| {
            let Bond::Follows { leader, support, .. } = replica.pledges.bond else { return None };
            let is_it = |ended: &&Ended| ended.node == leader && ended.promise.number == support;
            let spoke = replica.group.leader().map(|leader| replica.peers.spoke(leader));
            let is_there = spoke.is_some_and(|spoke| tick - spoke < THERE_TICKS);
            Some((*range, *ended.iter().find(is_it)?, is_there))
        };
        let released: Vec<_> = self.replicas.iter().filter_map(is_ended).collect();
        for (range, Ended { node, promise }, is_there) in released {
            // What was promised later was promised to another life, or on another number.
            self.release(range, promise.until);
            if is_there {
                continue;
            }
            self.lose_leader(range, Some(node));
            if let Some(replica) = self.replicas.get_mut(&range)
                && replica.pledges.is_heir
                && !replica.is_installing
                && !self.shared.disk.is_suspected()
            {
                replica.group.campaign();
            }
        }
    }
}
