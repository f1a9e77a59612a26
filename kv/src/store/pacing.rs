//! Paces writers by the compaction backlogs of their ranges' replicas.
//!
//! An engine that is behind [names a rate](crate::engine::Engine::write_rate), and each proposer
//! pauses for its own bytes. A node tells its neighbours that rate with its health
//! ([`super::sickness`]), so pacing needs no messages of its own.
//!
//! - PACING-1. A proposer keeps to the lowest rate among the replicas of its ranges.
//! - PACING-2. A follower that is sick or silent paces nobody, and none paces a writer below
//!   [`FOLLOWER_RATE_MIN`]. No follower therefore delays a small write.
//! - PACING-3. A backlog counts as [slowness](super::slowness) once it needs a lower rate than that,
//!   or has lasted for [`PATIENCE`]. Beside a healthy majority, the node then gives its leases away
//!   before its engine halts, and falls behind as if it were down.
//!
//! Loads do not also wait for a follower's level 0 to shrink. That backlog is frequent, and often
//! shorter than the half second in which a leader learns of it.

use std::time::Duration;

use crate::range::descriptor::RangeDescriptor;
use crate::store::shared::Shared;

/// See PACING-2. A write below 1 KiB would pause for less than a millisecond.
const FOLLOWER_RATE_MIN: u64 = 1 << 20;
/// See PACING-3.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time without a backlog makes up for this multiple of it. A node is thus slow only if it holds
/// writers back for over three quarters of the time.
const RELIEF: u32 = 3;
/// Bounds the time that a recovery takes.
const OVERDUE_MAX: Duration = PATIENCE.saturating_mul(4);

impl Shared {
    /// Returns the rate for a write to `ranges` (PACING-1). `own` is that of this node's engine.
    pub(super) fn write_rate<'r>(
        &self,
        own: Option<u64>,
        ranges: impl Iterator<Item = &'r RangeDescriptor>,
    ) -> Option<u64> {
        if !self.health.has_pacing_peer() {
            return own;
        }
        let peers = self.health.peers();
        let replicas = ranges.flat_map(|range| &range.replicas);
        let rates = replicas.filter_map(|replica| peers.get(&replica.node())?.report.pace());
        rates.map(|rate| rate.max(FOLLOWER_RATE_MIN)).chain(own).min()
    }
}

/// Measures this node's backlog for PACING-3.
#[derive(Default)]
pub(super) struct Backlog {
    /// The time with a backlog that has not been made up for.
    overdue: Duration,
}

impl Backlog {
    /// Records a round that has ended with the engine at `rate`. Returns the backlog as a multiple of
    /// its limit.
    pub(super) fn record(&mut self, rate: Option<u64>, length: Duration) -> f64 {
        self.overdue = match rate {
            Some(_) => (self.overdue + length).min(OVERDUE_MAX),
            None => self.overdue.saturating_sub(length * RELIEF),
        };
        let depth = rate.map_or(0.0, |rate| FOLLOWER_RATE_MIN as f64 / rate.max(1) as f64);
        depth.max(self.overdue.div_duration_f64(PATIENCE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{NodeId, ReplicaId};
    use crate::range::descriptor::Replica;
    use crate::rpc::NodeHealth;
    use crate::store::shared::PeerHealth;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_write_keeps_to_the_lowest_rate_of_its_healthy_replicas() {
        let shared = Shared::default();
        let rate = |own: Option<u64>, nodes: &[u64]| {
            let replicas = nodes.iter().map(|id| Replica::voter(ReplicaId(*id), NodeId(*id)));
            let range = RangeDescriptor { replicas: replicas.collect(), ..Default::default() };
            shared.write_rate(own, [&range].into_iter())
        };
        assert_eq!([rate(None, &[1, 2]), rate(Some(7), &[1, 2])], [None, Some(7)]);
        for (id, write_rate, is_slow) in
            [(2, 0, false), (3, 8 * MIB, false), (4, 4 * MIB, false), (5, 1, false), (6, 1, true)]
        {
            let report = NodeHealth { write_rate, is_slow, ..NodeHealth::default() };
            shared.health.change_peers(|peers| {
                peers.insert(NodeId(id), PeerHealth { report, ..PeerHealth::default() });
            });
        }
        assert_eq!(rate(None, &[1, 2, 6, 7]), None, "well, slow or silent");
        assert_eq!(rate(Some(6 * MIB), &[1, 3, 4]), Some(4 * MIB));
        assert_eq!(rate(Some(6 * MIB), &[1, 2, 3]), Some(6 * MIB));
        assert_eq!([rate(None, &[1, 5]), rate(Some(7), &[1, 5])], [Some(MIB), Some(7)]);
    }

    #[test]
    fn only_a_deep_or_lasting_backlog_reaches_its_limit() {
        // Returns the first second at the limit, with a backlog in `behind` of every ten.
        let first = |rate: u64, behind: u32| {
            let mut backlog = Backlog::default();
            (0..1_000_u32).find(|second| {
                backlog.record((second % 10 < behind).then_some(rate), Duration::from_secs(1))
                    >= 1.0
            })
        };
        assert_eq!([first(MIB, 1), first(2 * MIB, 10)], [Some(0), Some(29)]);
        assert_eq!([first(2 * MIB, 7), first(2 * MIB, 9)], [None, Some(45)]);
    }
}
