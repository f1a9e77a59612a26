//! Latency and faults of a directed link.

use std::time::Duration;

use kv::env::Rng;
use tokio::time::Instant;

use super::keepalive::Keepalives;
use node::liveness::MAX_RETRY;

/// Latency and fault settings of a directed link. Probabilities are per mille.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkProfile {
    /// Minimum latency.
    pub base: Duration,
    /// Mean of the additional random delay: roughly exponential, at most ten times the mean.
    pub tail: Duration,
    /// Probability of loss.
    pub loss: u16,
    /// Probability of duplication.
    pub duplicate: u16,
    /// Probability that a message is delayed out of order. Zero gives FIFO delivery.
    pub reorder: u16,
    /// Maximum extra delay of a reordered message.
    pub reorder_delay: Duration,
}

impl LinkProfile {
    /// A quiet local network: half a millisecond and a little, nothing lost, everything in order.
    pub const LAN: LinkProfile = LinkProfile {
        base: Duration::from_micros(500),
        tail: Duration::from_micros(250),
        loss: 0,
        duplicate: 0,
        reorder: 0,
        reorder_delay: Duration::ZERO,
    };

    /// A slow network that loses, duplicates and reorders messages.
    pub const ROUGH: LinkProfile = LinkProfile {
        base: Duration::from_millis(1),
        tail: Duration::from_millis(10),
        loss: 20,
        duplicate: 20,
        reorder: 50,
        reorder_delay: Duration::from_millis(100),
    };

    fn delay(&self, rng: &dyn Rng) -> Duration {
        let unit = u64::try_from(self.tail.as_nanos() / 3 * 2).unwrap_or(u64::MAX / 32);
        if unit == 0 {
            return self.base;
        }
        // Coin tosses until the first head give the whole steps, with mean one; a uniform part
        // fills the steps. Both together have a mean of one and a half units.
        let steps = u64::from(rng.next_u64().trailing_zeros().min(10));
        let nanos = unit.saturating_mul(steps).saturating_add(rng.below(unit));
        self.base.saturating_add(Duration::from_nanos(nanos))
    }
}

impl Default for LinkProfile {
    fn default() -> Self {
        LinkProfile::LAN
    }
}

/// An ordered message stream, modelling one production connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Raft messages.
    Raft,
    /// Requests and answers.
    Calls,
    /// Large background requests.
    Bulk,
}

/// State of one directed link.
pub(super) struct Link {
    pub(super) cut: bool,
    /// The cut is silent: connections are neither refused nor closed.
    pub(super) black_hole: bool,
    /// Set after a silence timeout; calls fail until the peer responds. Holds the earliest redial
    /// time.
    pub(super) silent_until: Option<Instant>,
    /// The earliest time to send the peer another clock rejection, modelling its redial interval.
    refused_until: Option<Instant>,
    pub(super) profile: LinkProfile,
    pub(super) keepalives: Keepalives,
    /// Raft messages under way, which are bounded.
    pub(super) raft_in_flight: usize,
    /// The latest arrival so far that keeps the order, per lane.
    last: [Option<Instant>; 3],
}

/// When a message arrives: once, twice, or not at all.
pub(super) enum Delivery {
    Lost,
    Arrives(Instant),
    ArrivesTwice(Instant, Instant),
}

impl Link {
    pub(super) fn new(profile: LinkProfile) -> Self {
        Link {
            cut: false,
            black_hole: false,
            silent_until: None,
            refused_until: None,
            profile,
            keepalives: Keepalives::default(),
            raft_in_flight: 0,
            last: [None; 3],
        }
    }

    /// Returns whether to report rejected Raft messages now, at most once per [`MAX_RETRY`].
    pub(super) fn should_report_refusal(&mut self) -> bool {
        let now = Instant::now();
        if self.refused_until.is_some_and(|until| now < until) {
            return false;
        }
        self.refused_until = Some(now + MAX_RETRY);
        true
    }

    /// Draws the fate of one message that is sent now.
    pub(super) fn send(&mut self, lane: Lane, rng: &dyn Rng) -> Delivery {
        let profile = self.profile;
        if chance(rng, profile.loss) {
            return Delivery::Lost;
        }
        let first = self.arrival(lane, rng);
        if chance(rng, profile.duplicate) {
            // The duplicate does not delay later messages.
            return Delivery::ArrivesTwice(first, first + profile.delay(rng));
        }
        Delivery::Arrives(first)
    }

    fn arrival(&mut self, lane: Lane, rng: &dyn Rng) -> Instant {
        let profile = self.profile;
        let due = Instant::now() + profile.delay(rng);
        if chance(rng, profile.reorder) {
            let extra = u64::try_from(profile.reorder_delay.as_nanos()).unwrap_or(u64::MAX);
            return due + Duration::from_nanos(rng.below(extra.max(1)));
        }
        let last = &mut self.last[lane as usize];
        let arrival = last.map_or(due, |last| last.max(due));
        *last = Some(arrival);
        arrival
    }
}

/// True `per_mille` times in a thousand. Draws nothing for zero.
pub(super) fn chance(rng: &dyn Rng, per_mille: u16) -> bool {
    per_mille > 0 && rng.below(1_000) < u64::from(per_mille)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::sim_rng;

    #[test]
    fn delays_have_roughly_the_mean_they_promise() {
        let rng = sim_rng(1, "delay");
        let profile = LinkProfile { tail: Duration::from_millis(30), ..LinkProfile::LAN };
        let total: Duration = (0..10_000).map(|_| profile.delay(&*rng) - profile.base).sum();
        let mean_us = total.as_micros() / 10_000;
        assert!((28_000..32_000).contains(&mean_us), "mean of {mean_us} us");
    }
}
