//! Tracks peer clock offsets and decides whether the local clock can be trusted.
//!
//! Each message carries the sender's time and the receiver's lead as observed by the sender. Delays
//! are never negative, so both give a lower bound on a clock's lead. Together they detect an offset
//! of either sign without measuring round trips. A slow network can hide an offset, so the tolerance
//! for a peer in a distant region is lower by a part of the known delay.
//!
//! - CLOCK-PEERS-1. A node stops if its clock does not agree with a majority of nodes, itself
//!   included. Nodes that agree continue, even when some of them are down.
//! - CLOCK-PEERS-2. Clocks disagree beyond [`TOLERATED_PERCENT`] of the maximum offset, so a node
//!   stops before it violates the bound.
//! - CLOCK-PEERS-3. Observations are ignored if they are stale or predate a local clock jump or
//!   restart. Each node numbers its clock epochs (`course`), and a peer reports a lead together
//!   with its epoch.
//! - CLOCK-PEERS-4. In a large cluster, most observations are seconds old and could outvote newer
//!   ones. One disagreement therefore makes a node ask all peers again (LARGE-CLUSTER-2). It does
//!   not serve meanwhile if most of its neighbours disagree.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::NodeId;

/// Beyond this share of the maximum offset a node stops itself.
const TOLERATED_PERCENT: u64 = 80;
/// The delay that may hide an offset without a lower tolerance: half of the remaining margin.
const IGNORED_DELAY: Duration = Duration::from_millis(50);
/// The most that a delay lowers the tolerance, so that a wrong measurement stops no accurate clock.
const MAX_HIDDEN: Duration = Duration::from_millis(100);
/// Maximum age of an observation. Peers send readings twice a second on a stream, and about once a
/// second when rejecting one.
const FRESH: Duration = Duration::from_secs(5);

/// The time in which all peers answer a node that begins to watch them.
const SURVEY: Duration = Duration::from_secs(2);

/// Clock information that a message carries besides its hybrid timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The sender's steady time in Unix milliseconds.
    pub steady_ms: u64,
    /// Lead of the sender's wall clock over its steady time, after an ignored jump.
    pub jump_ms: i64,
    /// How far the receiver's clock is ahead of the sender's, at least, as the sender has seen it.
    pub lead_ms: i64,
    /// The sender's clock epoch. Changes on each start and each followed jump.
    pub course: u64,
    /// The receiver's clock epoch in which the lead was observed, or zero.
    pub lead_course: u64,
}

struct OffsetSample {
    at: Duration,
    course: u64,
    /// How far the peer is ahead, at least.
    ahead_ms: i64,
    /// Lead of the peer's wall clock over the local steady time.
    wall_ahead_ms: i64,
    /// Lower bound on the local clock's lead, or `i64::MIN` if the peer has not seen this epoch.
    behind_ms: i64,
    /// How much of an offset the distance to the peer is assumed to hide.
    hidden_ms: i64,
}

/// The other nodes' clocks.
#[derive(Default)]
pub(super) struct Peers {
    /// Nodes of the cluster, this one included; zero while unknown.
    members: usize,
    /// The other nodes that share ranges with this one.
    pub(super) neighbours: Vec<NodeId>,
    /// The round trips to peers in other regions.
    pub(super) round_trips: BTreeMap<NodeId, Duration>,
    /// The local clock epoch.
    course: u64,
    seen: BTreeMap<NodeId, OffsetSample>,
    /// The peers whose latest sample disagrees with the local clock.
    disagreeing: Vec<NodeId>,
    /// When the first of them appeared.
    disagreeing_since: Duration,
}

impl Peers {
    /// Starts with no peers, using `start_ms` as the clock epoch.
    pub(super) fn new(start_ms: u64) -> Self {
        Peers { course: start_ms, ..Peers::default() }
    }

    pub(super) fn course(&self) -> u64 {
        self.course
    }

    pub(super) fn set_members(&mut self, members: usize) {
        self.members = members;
    }

    /// Returns true if no other member is known.
    pub(super) fn alone(&self) -> bool {
        self.members <= 1
    }

    /// Records a peer's reading, received at steady time `steady_ms` and monotonic time `at`.
    pub(super) fn note(
        &mut self,
        peer: NodeId,
        reading: ClockReading,
        steady_ms: u64,
        at: Duration,
    ) {
        let ahead_ms = difference(reading.steady_ms, steady_ms);
        let wall_ahead_ms = ahead_ms.saturating_add(reading.jump_ms);
        let is_known = reading.lead_course == self.course;
        let behind_ms = if is_known { reading.lead_ms } else { i64::MIN };
        let hidden_ms = self.round_trips.get(&peer).map_or(0, |round_trip| {
            (*round_trip / 2).saturating_sub(IGNORED_DELAY).min(MAX_HIDDEN).as_millis() as i64
        });
        let seen = OffsetSample {
            at,
            course: reading.course,
            ahead_ms,
            wall_ahead_ms,
            behind_ms,
            hidden_ms,
        };
        self.seen.insert(peer, seen);
    }

    /// Updates the list of disagreeing peers after [`Peers::note`].
    pub(super) fn review(&mut self, peer: NodeId, now: Duration, max_offset: Duration) {
        let Peers { seen, disagreeing, disagreeing_since, .. } = self;
        disagreeing.retain(|other| seen.get(other).is_some_and(|seen| seen.at + FRESH >= now));
        if disagreeing.is_empty() {
            *disagreeing_since = now;
        }
        disagreeing.retain(|other| *other != peer);
        if seen.get(&peer).is_some_and(|seen| seen.is_off(tolerated_ms(max_offset))) {
            disagreeing.push(peer);
        }
    }

    /// Returns true if some peer disagrees. Takes constant time, unlike [`Peers::complaint`].
    pub(super) fn has_disagreement(&self) -> bool {
        !self.disagreeing.is_empty()
    }

    /// Returns true while the node must wait for newer observations before it serves
    /// (CLOCK-PEERS-4).
    pub(super) fn awaits_survey(&self, now: Duration) -> bool {
        let near = self.disagreeing.iter().filter(|peer| self.neighbours.contains(peer));
        now < self.disagreeing_since + SURVEY && near.count() * 2 > self.neighbours.len()
    }

    /// Returns a lower bound on the peer's lead, and the peer's clock epoch.
    pub(super) fn lead_of(&self, peer: NodeId) -> (i64, u64) {
        self.seen.get(&peer).map_or((0, 0), |seen| (seen.ahead_ms, seen.course))
    }

    /// Returns a lower bound on the offset from the farthest peer.
    pub(super) fn largest_offset(&self, now: Duration) -> Duration {
        let all =
            self.fresh(Duration::ZERO, now).map(|(_, seen)| seen.ahead_ms.max(seen.behind_ms));
        Duration::from_millis(all.fold(0, i64::max).unsigned_abs())
    }

    pub(super) fn seen_since(&self, since: Duration) -> Vec<NodeId> {
        self.seen.iter().filter(|(_, seen)| seen.at >= since).map(|(peer, _)| *peer).collect()
    }

    /// True if some peer's recent reading was at most two offsets behind the local clock. The
    /// second offset allows for the delay of the message.
    pub(super) fn corroborate(&self, now: Duration, max_offset: Duration) -> bool {
        let lag_max = i64::try_from(2 * max_offset.as_millis()).unwrap_or(i64::MAX);
        self.fresh(Duration::ZERO, now).any(|(_, seen)| seen.ahead_ms >= -lag_max)
    }

    /// Discards observations and starts a new epoch after following a jump (CLOCK-PEERS-3).
    pub(super) fn forget(&mut self) {
        self.seen.clear();
        self.disagreeing.clear();
        self.course += 1;
    }

    /// Returns true if a majority, including this node, has confirmed steady time since `since`.
    pub(super) fn confirm(&self, since: Duration, now: Duration, max_offset: Duration) -> bool {
        let tolerated = tolerated_ms(max_offset);
        let agree = self.fresh(since, now).filter(|(_, seen)| !seen.is_off(tolerated)).count();
        (agree + 1) * 2 > self.nodes(now)
    }

    /// As [`Peers::confirm`], for a wall clock that is ahead of the steady time.
    pub(super) fn confirm_wall(
        &self,
        jump_ms: i64,
        since: Duration,
        now: Duration,
        max_offset: Duration,
    ) -> bool {
        let tolerated = tolerated_ms(max_offset);
        let agrees = |seen: &OffsetSample| {
            seen.wall_ahead_ms.saturating_sub(jump_ms).unsigned_abs() <= tolerated.unsigned_abs()
        };
        let agree = self.fresh(since, now).filter(|(_, seen)| agrees(seen)).count();
        (agree + 1) * 2 > self.nodes(now)
    }

    /// Describes the offsets if the local clock agrees with no majority (CLOCK-PEERS-1).
    pub(super) fn complaint(&self, now: Duration, max_offset: Duration) -> Option<String> {
        let tolerated = tolerated_ms(max_offset);
        let off: Vec<(&NodeId, &OffsetSample)> =
            self.fresh(Duration::ZERO, now).filter(|(_, seen)| seen.is_off(tolerated)).collect();
        let nodes = self.nodes(now);
        if self.alone() || off.is_empty() || (nodes - off.len()) * 2 > nodes {
            return None;
        }
        let each: Vec<String> = off
            .iter()
            .map(|(peer, seen)| match seen.behind_ms > seen.ahead_ms {
                true => format!("{} ms ahead of {peer}'s", seen.behind_ms),
                false => format!("{} ms behind {peer}'s", seen.ahead_ms),
            })
            .collect();
        Some(format!(
            "the clock of this node is {}, of at most {} ms in a cluster",
            each.join(" and "),
            max_offset.as_millis()
        ))
    }

    /// Counts the nodes that share ranges with this one, or those heard from recently if more.
    fn nodes(&self, now: Duration) -> usize {
        self.members.max(self.fresh(Duration::ZERO, now).count() + 1)
    }

    fn fresh(
        &self,
        since: Duration,
        now: Duration,
    ) -> impl Iterator<Item = (&NodeId, &OffsetSample)> + use<'_> {
        let since = since.max(now.saturating_sub(FRESH));
        self.seen.iter().filter(move |(_, seen)| seen.at >= since)
    }
}

impl OffsetSample {
    fn is_off(&self, tolerated_ms: i64) -> bool {
        self.ahead_ms.max(self.behind_ms) > tolerated_ms - self.hidden_ms
    }
}

fn tolerated_ms(max_offset: Duration) -> i64 {
    i64::try_from(max_offset.as_millis() as u64 * TOLERATED_PERCENT / 100).unwrap_or(i64::MAX)
}

/// Returns `a - b`, saturating.
pub(super) fn difference(a: u64, b: u64) -> i64 {
    let size = i64::try_from(a.abs_diff(b)).unwrap_or(i64::MAX);
    if a >= b { size } else { -size }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_OFFSET: Duration = Duration::from_millis(500);
    const NOW: Duration = Duration::from_secs(100);
    const T0: u64 = 1_800_000_000_000;

    /// Builds a node that has observed these peer offsets (positive means ahead).
    fn peers(members: usize, offsets: &[i64]) -> Peers {
        let mut peers = Peers::default();
        peers.set_members(members);
        for (n, offset) in offsets.iter().enumerate() {
            // Only the peer can detect its lag, because locally it looks like message delay.
            let reading = ClockReading {
                steady_ms: T0.saturating_add_signed(*offset),
                jump_ms: 0,
                lead_ms: -offset,
                course: 1,
                lead_course: 0,
            };
            peers.note(NodeId(n as u64 + 2), reading, T0, NOW);
        }
        peers
    }

    fn is_wrong(members: usize, offsets: &[i64]) -> bool {
        peers(members, offsets).complaint(NOW, MAX_OFFSET).is_some()
    }

    #[test]
    fn a_clock_is_wrong_when_it_agrees_with_no_majority() {
        assert!(!is_wrong(3, &[400, -400]), "up to four fifths is tolerated");
        assert!(!is_wrong(3, &[401, 0]), "the other one is wrong");
        assert!(is_wrong(3, &[401, 401]) && is_wrong(3, &[-45_000, -45_000]));
        assert!(!is_wrong(3, &[2_000]), "one is down: nobody knows who of the two is wrong");
        assert!(!is_wrong(5, &[401, -401, 0, 0]) && is_wrong(5, &[401, -401, 900, 0]));
        assert!(is_wrong(2, &[-401]), "of two both stop");
        assert!(!is_wrong(1, &[]) && !is_wrong(0, &[5_000]));
    }

    #[test]
    fn offset_is_reported_and_stale_samples_are_ignored() {
        let peers = peers(3, &[-612, -45_000]);
        let complaint_text = peers.complaint(NOW, MAX_OFFSET).unwrap();
        assert!(
            complaint_text.contains("612 ms ahead of n2's and 45000 ms ahead of n3's"),
            "{complaint_text}"
        );
        assert_eq!(peers.complaint(NOW + FRESH * 2, MAX_OFFSET), None);
    }

    #[test]
    fn samples_from_an_earlier_incarnation_are_ignored() {
        let mut peers = Peers::new(T0);
        peers.set_members(3);
        for lead_course in [T0 - 1, T0] {
            for peer in [2, 3] {
                let reading = ClockReading {
                    steady_ms: T0,
                    jump_ms: 0,
                    lead_ms: 900,
                    course: 7,
                    lead_course,
                };
                peers.note(NodeId(peer), reading, T0, NOW);
            }
            assert_eq!(peers.complaint(NOW, MAX_OFFSET).is_some(), lead_course == T0);
        }
        peers.forget();
        assert_eq!((peers.complaint(NOW, MAX_OFFSET), peers.course()), (None, T0 + 1));
    }

    #[test]
    fn old_samples_do_not_let_a_node_serve_against_its_neighbours() {
        let mut peers = peers(3, &[0, 0, 0, 0, 0, 0, 450, 450]);
        peers.neighbours = vec![NodeId(8), NodeId(9)];
        peers.review(NodeId(8), NOW, MAX_OFFSET);
        assert!(peers.has_disagreement() && !peers.awaits_survey(NOW));
        peers.review(NodeId(9), NOW, MAX_OFFSET);
        assert!(peers.awaits_survey(NOW) && peers.complaint(NOW, MAX_OFFSET).is_none());
        assert!(!peers.awaits_survey(NOW + SURVEY), "the others still agree");
        peers.neighbours = vec![NodeId(2), NodeId(9)];
        assert!(!peers.awaits_survey(NOW), "only one of them is a neighbour");
        peers.review(NodeId(2), NOW + FRESH * 2, MAX_OFFSET);
        assert!(!peers.has_disagreement(), "the two have stopped");
    }

    #[test]
    fn jump_is_judged_by_later_samples() {
        let peers = peers(3, &[3_600_000, 10]);
        assert!(peers.confirm(NOW, NOW, MAX_OFFSET), "one agrees with the steady time");
        assert!(peers.confirm_wall(3_600_100, NOW, NOW, MAX_OFFSET), "and one with the wall");
        let later = NOW + Duration::from_millis(1);
        assert!(!peers.confirm(later, later, MAX_OFFSET));
        assert!(!peers.confirm_wall(3_600_100, later, later, MAX_OFFSET));
    }
}
