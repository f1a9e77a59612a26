//! Leaders that sleep: their groups count no time, and nothing is said there.
//!
//! A follower that is pledged ([`super::pledges`]) needs no heartbeats, so a leader sends them only while somebody may lack something. Whatever is
//! proposed wakes it, and it alone: its followers stay pledged, and its lease rests on them as before.
//!
//! Who wakes whom, when somebody was left out (Q6 of `store::support`):
//!
//! | what has happened to a member | what wakes the leader, or the member |
//! |---|---|
//! | its node was gone, cut off or stood still while the leader fell asleep | its node's support, of which the leader's hears again |
//! | its process has begun anew | that is another support than the one by which it was pledged |
//! | it is pledged, and has not heard of what came after | nothing has to: the leader does not fall asleep without it |
//! | it is pledged, and its leader, whose node lives, leads no more | the former leader, which asks for its vote |
//! | it is added, learns, or takes a snapshot | nothing has to: the leader does not sleep until that is done |
//! | it was removed, and has not heard of it | nothing does; it is asked about in turn (`core::members`) |

use std::sync::Arc;

use super::pledges::Outlook;
use super::{Core, Replica};
use crate::clock::Timestamp;
use crate::ids::{NodeId, RangeId};
use crate::range::descriptor::{RangeDescriptor, Replica as Member};
use crate::range::tracker::Tracker;
use crate::store::closing::Place;

/// Ticks between two times that support is asked for. The answers are there when leases are looked at.
const SUPPORT_TICKS: u64 = 5;
/// Ranges that are woken at one look for want of support, or since a node is back. All at once would take so much that supports come
/// late for the next ones, and so on. What has no support now could not be written either.
const WAKES_MAX: usize = 512;

/// On whom leases rest: for thousands of ranges mostly on the same.
struct Pact {
    /// Nodes, and their supports for this one.
    pledged: Vec<(NodeId, u64)>,
    /// One of those ranges, for its members' nodes and who of them votes.
    like: Arc<RangeDescriptor>,
}

impl Pact {
    fn is_for(&self, pledged: &[(NodeId, u64)], range: &RangeDescriptor) -> bool {
        let seat = |member: &Member| (member.node(), member.kind());
        self.pledged == pledged
            && self.like.replicas.iter().map(seat).eq(range.replicas.iter().map(seat))
    }
}

/// A range that sleeps and is led from here. There may be very many: this is all that is looked at as long as nothing happens there.
pub(super) struct Led {
    pub(super) tracker: Arc<Tracker>,
    /// Of its lease.
    pub(super) sequence: u64,
    /// Where its lease ends in its log.
    expiration: Timestamp,
    /// Where its log ends.
    pub(super) place: Place,
    /// As [`Replica::said_quiet`].
    pub(super) said_quiet: Option<Place>,
    pact: Arc<Pact>,
}

impl Led {
    /// As `Published::lease_end`.
    pub(super) fn lease_end(&self) -> Timestamp {
        self.expiration.max(self.tracker.lasts())
    }
}

impl Replica {
    /// True iff this replica leads and may sleep: nothing has happened for long, its lease rests on pledges, and whoever is there is pledged and lacks
    /// nothing. Who is there its node's support says, and not when the replica was last heard.
    pub(super) fn may_sleep(&self, outlook: &Outlook) -> bool {
        let (Some(pledged), Some(state)) = (self.pledges.pledged(), &self.state) else {
            return false;
        };
        let lacks_nothing = |member: &Member| {
            !outlook.had.has(member.node(), outlook.now)
                || !outlook.had.is_news(member.node(), pledged, outlook.now)
                    && self.group.knows_all(member.id())
        };
        outlook.is_well
            && outlook.tick - self.busy_in >= outlook.calm_ticks
            && self.applying == 0
            && self.group.is_settled()
            && outlook.soon < state.tracker.lasts()
            && state.descriptor.replicas.iter().all(lacks_nothing)
    }
}

impl Core {
    /// There is something to do for a replica: it counts time again, unless it is pledged.
    pub(super) fn wake(&mut self, range: RangeId) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        replica.busy_in = self.ticks;
        if replica.pledges.follows() || !self.awake.insert(range) {
            return;
        }
        if let Some(Led { pact, said_quiet, .. }) = self.led.remove(&range) {
            // Nobody was silent who was not asked.
            pact.pledged.iter().for_each(|(node, _)| replica.peers.was_there(*node, self.ticks));
            replica.said_quiet = said_quiet;
        }
        replica.quiet_until = Timestamp::ZERO;
        self.active.insert(range);
    }

    /// Support is asked for in one tick, and in the next one leases of ranges that sleep are made as long as it reaches. A range wakes
    /// where that is too short, and where a member is there that is not pledged: by Q6 of `store::support`.
    pub(super) fn keep_sleeping(&mut self, outlook: &Outlook) {
        if self.ticks % SUPPORT_TICKS == SUPPORT_TICKS - 1 && !self.shared.disk.is_suspected() {
            self.shared.support_due.notify_one();
        }
        if !self.ticks.is_multiple_of(SUPPORT_TICKS) {
            return;
        }
        let Outlook { had, now, own, soon, .. } = outlook;
        // By itself: the trackers of thousands of ranges are in no cache, and plain reads wait for them side by side.
        let revoked = self.led.iter().filter(|(_, led)| led.tracker.is_revoked(led.sequence));
        let woken: Vec<RangeId> = revoked.map(|(range, _)| *range).collect();
        let mut others = Vec::new();
        let mut last: Option<(&Arc<Pact>, Timestamp, bool)> = None;
        for (range, led) in &self.led {
            let (lasts, is_back) = match last {
                Some((pact, lasts, is_back)) if Arc::ptr_eq(pact, &led.pact) => (lasts, is_back),
                _ => {
                    let Pact { pledged, like } = &*led.pact;
                    let lasts = had.lasts(pledged, like, *own);
                    let mut nodes = like.replicas.iter().map(Member::node);
                    let is_back = nodes.any(|node| had.is_news(node, pledged, *now));
                    last = Some((&led.pact, lasts, is_back));
                    (lasts, is_back)
                }
            };
            led.tracker.last_until(lasts);
            let is_due = is_back || led.lease_end() < *soon;
            if is_due && others.len() < WAKES_MAX && woken.binary_search(range).is_err() {
                others.push(*range);
            }
        }
        for range in woken.into_iter().chain(others) {
            self.wake(range);
            if let Some(replica) = self.replicas.get_mut(&range) {
                // Its log extends its lease once it knows that the others answer.
                replica.group.send_heartbeats();
            }
        }
    }

    /// A leader sleeps of which [`Replica::may_sleep`] says so.
    pub(super) fn lie_down(&mut self, range: RangeId) {
        let Some(replica) = self.replicas.get_mut(&range) else { return };
        let pledged = replica.pledges.pledged().expect("who may sleep calls");
        let state = replica.state.as_ref().expect("who calls has something");
        let lease = state.lease.as_ref().expect("who calls has the lease");
        // The neighbour in the list fell asleep with it, most likely.
        let others = [self.led.range(..range).next_back(), self.led.range(range..).next()];
        let mut pacts = others.iter().flatten().map(|(_, other)| &other.pact);
        let same = pacts.find(|pact| pact.is_for(pledged, &state.descriptor)).cloned();
        let own = || Arc::new(Pact { pledged: pledged.to_vec(), like: state.descriptor.clone() });
        let (sequence, given) = (lease.sequence, replica.lease_index);
        let given = if given.0 == sequence { given.1 } else { 0 };
        let led = Led {
            tracker: state.tracker.clone(),
            sequence,
            expiration: lease.expiration_ts(),
            place: Place { sequence, lease_index: given.max(state.lease_index) },
            said_quiet: replica.said_quiet,
            pact: same.unwrap_or_else(own),
        };
        replica.group.shrink();
        self.awake.remove(&range);
        self.led.insert(range, led);
    }

    /// The replica has no group any more.
    pub(super) fn let_go(&mut self, range: RangeId) -> Option<Replica> {
        let replica = self.replicas.remove(&range)?;
        let led = self.led.remove(&range);
        if replica.said_quiet.or_else(|| led?.said_quiet).is_some() {
            self.unsaid.insert(range);
        }
        Some(replica)
    }
}

#[cfg(test)]
impl Core {
    /// Whether a replica sleeps, for scripts.
    pub(crate) fn rest_of(&self, range: RangeId) -> Option<&'static str> {
        let pledges = &self.replicas.get(&range)?.pledges;
        Some(match pledges.pledged() {
            Some(_) if self.led.contains_key(&range) => "sleeps, and leads",
            Some([_, ..]) => "awake, and has pledges",
            None if pledges.follows() => "pledged",
            Some([]) | None => "awake",
        })
    }
}
