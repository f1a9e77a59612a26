//! The leader's log truncation policy.
//!
//! - TRUNCATION-1. Unapplied entries are kept. Each store also keeps entries beyond its own durable
//!   applied index (LOG-4).
//! - TRUNCATION-2. Entries needed by a live follower, or following an in-flight snapshot, are kept
//!   up to [`Bounds::retention_factor`] times the larger of the byte limit and the range size.
//!   Large ranges take longer to send, and truncating concurrent writes would cause endless
//!   snapshots.
//! - TRUNCATION-3. A follower being probed blocks truncation for a limited number of checks, then
//!   counts as down.
//! - TRUNCATION-4. Beyond the log's limits, entries are kept for a down follower while they are
//!   smaller than the range, until its node counts as dead. Otherwise it gets a snapshot on return.
//! - TRUNCATION-5. A log within its limits is truncated only when old, and only by entries that no
//!   replica needs.
//! - TRUNCATION-6. A quiesced range never checks its log. Before quiescing, the leader truncates
//!   unneeded entries, unless they are too few to be worth a command.
//! - TRUNCATION-7. What all logs of a store keep beyond their limits has one budget. A full budget
//!   causes snapshots, never a full disk ([`Pressure`]).

use crate::raft::{Follower, FollowerState};
use crate::store::StoreConfig;

/// See [`Bounds`].
const RETENTION_FACTOR: u64 = 4;
/// Ten minutes, at one check per second.
const LOOKS: u64 = 600;
const PROBING_LOOKS: u64 = 10;

/// Entries that a quiesced range may keep. A purge copies fewer than this without delay.
const QUIESCED_ENTRIES: u64 = 32;
/// Log bytes that a quiesced range may keep.
const QUIESCED_BYTES: u64 = 64 << 10;

/// Returns whether a log of this length is truncated before its range quiesces (TRUNCATION-6).
pub(crate) fn is_due_before_quiescing(entries: u64, bytes: u64) -> bool {
    // A truncation leaves its own entry behind, and `bytes` drops only after the next engine sync.
    entries >= QUIESCED_ENTRIES || entries > 1 && bytes >= QUIESCED_BYTES
}

/// How much of the store's budget the logs use (TRUNCATION-7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    #[default]
    Low,
    /// Half: nothing is kept for down followers, so that running snapshots can finish.
    High,
    /// All: a slow follower gets no more than in a range of one segment.
    Full,
}

/// Bounds of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
    /// Multiple of the byte limit allowed for slow, live followers.
    pub(crate) retention_factor: u64,
    /// Checks after which a log within its limits counts as old.
    pub(crate) looks: u64,
    /// Checks after which a probed follower counts as down.
    pub(crate) probing_looks: u64,
    /// Checks for which a down follower may return (TRUNCATION-4).
    pub(crate) absent_looks: u64,
}

impl Bounds {
    /// Reads the limits from the store configuration.
    pub(crate) fn of(config: &StoreConfig, absent_looks: u64) -> Bounds {
        Bounds {
            entries: config.log_entries_max,
            bytes: config.log_bytes_max,
            retention_factor: RETENTION_FACTOR,
            looks: LOOKS,
            probing_looks: PROBING_LOOKS,
            absent_looks,
        }
    }
}

/// A log's size and age.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Length {
    /// Index of the entry before the first.
    pub(crate) truncated: u64,
    pub(crate) applied: u64,
    /// Approximate size of the entries.
    pub(crate) bytes: u64,
    /// The range size, which is the cost of a snapshot.
    pub(crate) range_bytes: u64,
    /// Checks since the last truncation.
    pub(crate) looks: u64,
}

impl Length {
    /// True iff the log has reached one of its bounds.
    pub(crate) fn is_beyond(&self, bounds: &Bounds) -> bool {
        self.applied.saturating_sub(self.truncated) >= bounds.entries || self.bytes >= bounds.bytes
    }
}

/// Returns the index to truncate to, if worthwhile. Each follower comes with the number of checks
/// for which it has been probed or down.
pub(crate) fn cut(
    bounds: &Bounds,
    length: &Length,
    followers: impl Iterator<Item = (Follower, u64)>,
) -> Option<u64> {
    let is_beyond = length.is_beyond(bounds);
    let is_old = length.looks >= bounds.looks;
    if !is_beyond && !is_old {
        return None;
    }
    let is_within_retention =
        length.bytes < bounds.bytes.max(length.range_bytes).saturating_mul(bounds.retention_factor);
    let is_awaited = |follower: Follower, absent: u64| {
        // A new leader does not know what a down follower has, and takes it for zero.
        let can_catch_up = follower.has == 0 || follower.has >= length.truncated;
        can_catch_up && absent < bounds.absent_looks && length.bytes < length.range_bytes
    };
    let needs = |(follower, looks): (Follower, u64)| match follower.state {
        // A down follower must not make the log grow without bound (TRUNCATION-4).
        FollowerState::Gone if is_beyond && !is_awaited(follower, looks) => None,
        FollowerState::Probed if looks >= bounds.probing_looks && is_beyond => None,
        // The follower's position is unknown, so any entry may be needed (TRUNCATION-3).
        FollowerState::Probed => is_within_retention.then_some(length.truncated),
        FollowerState::Gone | FollowerState::Follows | FollowerState::TakesSnapshot => {
            is_within_retention.then_some(follower.has)
        }
    };
    let index = followers.filter_map(needs).min().unwrap_or(u64::MAX).min(length.applied);
    (index > length.truncated).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: Bounds = Bounds {
        entries: 100,
        bytes: 1_000,
        retention_factor: 4,
        looks: 600,
        probing_looks: 10,
        absent_looks: 300,
    };

    fn cut_of(
        applied: u64,
        bytes: u64,
        looks: u64,
        followers: &[(FollowerState, u64, u64)],
    ) -> u64 {
        let length = Length { truncated: 10, applied, bytes, range_bytes: 0, looks };
        let followers =
            followers.iter().map(|&(state, has, probed)| (Follower { state, has }, probed));
        cut(&BOUNDS, &length, followers).unwrap_or(0)
    }

    #[test]
    fn a_log_within_its_bounds_is_left_alone_until_it_is_old() {
        use FollowerState::{Follows, Gone};
        assert_eq!(cut_of(109, 999, 599, &[(Follows, 109, 0)]), 0);
        assert_eq!(cut_of(110, 0, 0, &[(Follows, 105, 0)]), 105, "so many entries");
        assert_eq!(cut_of(20, 1_000, 0, &[(Follows, 15, 0)]), 15, "so many bytes");
        assert_eq!(cut_of(20, 0, 600, &[(Follows, 15, 0), (Gone, 12, 0)]), 12, "so old");
    }

    #[test]
    fn a_down_follower_keeps_a_log_that_is_cheaper_than_a_snapshot() {
        let cut_for = |has, absent, bytes| {
            let length =
                Length { truncated: 10, applied: 900, bytes, range_bytes: 50_000, looks: 0 };
            cut(
                &BOUNDS,
                &length,
                [(Follower { state: FollowerState::Gone, has }, absent)].into_iter(),
            )
        };
        assert_eq!(cut_for(12, 299, 49_999), Some(12));
        assert_eq!(cut_for(0, 299, 49_999), None, "its position is unknown");
        assert_eq!(cut_for(12, 300, 49_999), Some(900), "it is dead");
        assert_eq!(cut_for(12, 299, 50_000), Some(900), "a snapshot is smaller");
        assert_eq!(cut_for(9, 299, 49_999), Some(900), "it needs a snapshot anyway");
    }

    #[test]
    fn truncation_ignores_dead_followers_and_allows_for_slow_ones() {
        use FollowerState::{Follows, Gone, Probed, TakesSnapshot};
        assert_eq!(cut_of(110, 0, 0, &[(Gone, 12, 0), (Follows, 108, 0)]), 108);
        assert_eq!(cut_of(110, 0, 0, &[(TakesSnapshot, 50, 0), (Follows, 108, 0)]), 50);
        assert_eq!(cut_of(110, 0, 0, &[(Follows, 11, 0)]), 11);
        assert_eq!(cut_of(9_000, 3_999, 0, &[(Follows, 11, 0)]), 11, "however many entries");
        assert_eq!(cut_of(110, 4_000, 0, &[(TakesSnapshot, 50, 0)]), 110, "four times the bytes");
        let large =
            Length { truncated: 10, applied: 110, bytes: 7_999, range_bytes: 2_000, looks: 0 };
        let takes = [(Follower { state: TakesSnapshot, has: 50 }, 0)];
        assert_eq!(cut(&BOUNDS, &large, takes.into_iter()), Some(50), "or those of the range");
        assert_eq!(cut_of(110, 0, 0, &[(Probed, 0, 9), (Follows, 108, 0)]), 0);
        assert_eq!(cut_of(110, 0, 0, &[(Probed, 0, 10), (Follows, 108, 0)]), 108);
    }
}
