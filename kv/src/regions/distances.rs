//! Smoothed round-trip times to peers, taken from calls that a node makes anyway.
//!
//! A *probe* is a call that the peer answers at once: the request for lease support, which goes
//! twice a second to each node that shares a range with this one. Any other call includes work, so
//! its duration is only an upper bound. All times are monotonic.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::NodeId;

/// How long a measurement counts. A peer that is not probed is then tried again.
const MEASUREMENT_LIFETIME: Duration = Duration::from_secs(60);
/// How long a peer is avoided after a failed call, unless it answers another.
const AVOID_FOR: Duration = Duration::from_secs(10);
/// A probe is overdue after this time and two round trips.
const OVERDUE_AFTER: Duration = Duration::from_millis(250);
/// Peers are equally near if they differ by at most this time and an eighth.
const TOLERANCE: Duration = Duration::from_millis(2);
/// The time assumed for an unmeasured peer in another region. It is more than within a region, and
/// less than between most, so that the peer gets a call that measures it.
const UNMEASURED_REMOTE: Duration = Duration::from_millis(20);

/// The measurements of all peers.
#[derive(Debug, Default)]
pub(crate) struct Distances(BTreeMap<NodeId, Peer>);

#[derive(Debug, Default)]
struct Peer {
    smoothed: Duration,
    valid_until: Duration,
    /// The start of the first probe since the last answer.
    awaited_since: Option<Duration>,
    avoided_until: Duration,
}

impl Distances {
    pub(super) fn round_trip(&self, node: NodeId, now: Duration) -> Option<Duration> {
        self.0.get(&node).filter(|peer| now < peer.valid_until).map(|peer| peer.smoothed)
    }

    /// Records the start of a probe.
    pub(crate) fn probe_sent(&mut self, node: NodeId, now: Duration) {
        self.0.entry(node).or_default().awaited_since.get_or_insert(now);
    }

    /// Records the answer to a probe.
    pub(crate) fn probe_answered(&mut self, node: NodeId, sample: Duration, now: Duration) {
        let smoothed = match self.round_trip(node, now) {
            // One stalled probe must not send reads to another region.
            Some(old) if sample > old => (old * 7 + sample.min((old + TOLERANCE) * 4)) / 8,
            // Noise only adds time, so a shorter sample has more weight.
            Some(old) => ((old + sample) / 2).min(sample * 2),
            None => sample,
        };
        let valid_until = now + MEASUREMENT_LIFETIME;
        self.0.insert(node, Peer { smoothed, valid_until, ..Peer::default() });
    }

    /// Records the answer to another call, with its duration if that is to bound the round trip.
    pub(crate) fn call_answered(&mut self, node: NodeId, bound: Option<Duration>, now: Duration) {
        let peer = self.0.entry(node).or_default();
        (peer.awaited_since, peer.avoided_until) = (None, Duration::ZERO);
        if let Some(bound) = bound
            && (now >= peer.valid_until || bound < peer.smoothed)
        {
            peer.smoothed = bound;
            peer.valid_until = now + MEASUREMENT_LIFETIME;
        }
    }

    /// Records a probe or call that got no answer.
    pub(crate) fn failed(&mut self, node: NodeId, now: Duration) {
        let peer = self.0.entry(node).or_default();
        (peer.awaited_since, peer.avoided_until) = (None, now + AVOID_FOR);
    }

    /// Returns true if the peer's last call failed, or if its answer to a probe is overdue.
    pub(crate) fn is_silent(&self, node: NodeId, now: Duration) -> bool {
        self.0.get(&node).is_some_and(|peer| {
            let is_overdue = |since| now > since + OVERDUE_AFTER + peer.smoothed * 2;
            now < peer.avoided_until || peer.awaited_since.is_some_and(is_overdue)
        })
    }

    pub(super) fn sort(
        &self,
        nodes: &mut [NodeId],
        now: Duration,
        is_remote: impl Fn(NodeId) -> bool,
    ) {
        let distance = |node: NodeId| {
            let assumed = if is_remote(node) { UNMEASURED_REMOTE } else { Duration::ZERO };
            (self.is_silent(node, now), self.round_trip(node, now).unwrap_or(assumed))
        };
        let Some((_, least)) = nodes.iter().map(|node| distance(*node)).min() else { return };
        let near = least + least / 8 + TOLERANCE;
        nodes.sort_by_key(|node| {
            let (is_silent, time) = distance(*node);
            (is_silent, time.max(near), is_remote(*node))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Nodes 1 and 2 are in the own region.
    fn sorted(distances: &Distances, nodes: [u64; 4], now: u64) -> [u64; 4] {
        let mut nodes = nodes.map(NodeId);
        distances.sort(&mut nodes, ms(now), |node| node.0 > 2);
        nodes.map(|node| node.0)
    }

    fn measured() -> Distances {
        let mut distances = Distances::default();
        for (node, time) in [(1, 1), (2, 2), (3, 150), (4, 70)] {
            distances.probe_answered(NodeId(node), ms(time), ms(0));
        }
        distances
    }

    #[test]
    fn nearest_peers_come_first_and_equals_keep_their_order() {
        assert_eq!(sorted(&Distances::default(), [3, 4, 2, 1], 0), [2, 1, 3, 4]);
        assert_eq!(sorted(&measured(), [3, 4, 2, 1], 0), [2, 1, 4, 3]);
        assert_eq!(sorted(&measured(), [3, 4, 1, 2], 0), [1, 2, 4, 3]);
    }

    #[test]
    fn only_lasting_delays_make_a_peer_distant() {
        let mut distances = measured();
        distances.probe_answered(NodeId(1), ms(1_000), ms(0));
        distances.call_answered(NodeId(4), Some(ms(1_000)), ms(0));
        assert_eq!(sorted(&distances, [1, 2, 3, 4], 0), [1, 2, 4, 3]);
        (0..20).for_each(|_| distances.probe_answered(NodeId(1), ms(300), ms(0)));
        assert_eq!(sorted(&distances, [1, 2, 3, 4], 0), [2, 4, 3, 1]);
    }

    #[test]
    fn silent_peers_come_last_until_they_answer_or_are_tried_again() {
        let mut distances = measured();
        distances.probe_sent(NodeId(1), ms(0));
        distances.failed(NodeId(4), ms(0));
        assert_eq!(sorted(&distances, [1, 2, 3, 4], 100), [1, 2, 3, 4]);
        assert_eq!(sorted(&distances, [1, 2, 3, 4], 300), [2, 3, 1, 4]);
        distances.call_answered(NodeId(1), None, ms(400));
        assert_eq!(sorted(&distances, [1, 2, 3, 4], 10_000), [1, 2, 4, 3]);
    }
}
