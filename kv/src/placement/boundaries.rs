//! Decides which boundaries a load is worth, in ranges whose size nobody has set.
//!
//! | Boundary | Made at | Removed at |
//! |---|---|---|
//! | Between databases | A tenth of `range.requests_max` | SERVICE-MERGES-1 |
//! | Cuts at most one write or lookup in 200 | `range.requests_max` | Half of that, or one write in 32 |
//! | Cuts commits | 16 times that rate, on six nodes or more | Half of that |
//!
//! - BOUNDARIES-1. A steady load never alternates splits and merges. The conditions lie well apart,
//!   and a merged range has at most half of its size limit.

use bytes::Bytes;

use crate::range::load::{Traffic, spanning};
use crate::tuning::LoadSplit;

/// Databases part at the rate of a busy range divided by this, since no commit spans two.
const DATABASE_PART: u64 = 10;
/// One split makes at most this many ranges of databases.
const DATABASE_RANGES_MAX: usize = 32;
/// At most one request or write in this many may span a new boundary.
pub(crate) const SPANNING_PART: usize = 200;
/// A boundary is removed if one log entry in this many belongs to a commit that spans it.
const MERGING_PART: u64 = 32;
/// A leaseholder counts as saturated at this many times the rate of a busy range.
const SATURATED_FACTOR: u64 = 16;
/// A commit over two ranges costs about twice as much, so fewer nodes gain nothing from it.
const REPAYING_NODES: usize = 6;

/// The settings for splits by load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadRules {
    /// Requests per second that make a range busy. Zero disables splits by load.
    pub(crate) rate: u64,
    pub(crate) mode: LoadSplit,
    pub(crate) nodes: usize,
}

impl LoadRules {
    /// Returns the rate above which the databases of one range part. It stays well above
    /// `merging`, the rate at which small ranges merge (BOUNDARIES-1).
    pub(crate) fn database_rate(&self, merging: u64) -> u64 {
        (self.rate / DATABASE_PART).max(merging.saturating_mul(2)).min(self.rate)
    }

    fn is_saturated(&self, rate: u64) -> bool {
        self.nodes >= REPAYING_NODES && rate > self.rate.saturating_mul(SATURATED_FACTOR)
    }

    /// Returns true if a busy database with this `rate` of requests gains from a boundary at `key`.
    pub(crate) fn splits(&self, traffic: &Traffic, rate: u64, key: &Bytes) -> bool {
        let samples = [&traffic.requests, &traffic.writes, &traffic.steps];
        self.is_saturated(rate)
            || samples.iter().all(|sample| spanning(sample, key) <= sample.len() / SPANNING_PART)
    }

    /// Returns true if two neighbours in a database should be one range. All numbers are per second:
    /// their requests, their log entries, and the commits that write both.
    pub(crate) fn merges(&self, rate: u64, entries: u64, spanning: u64) -> bool {
        let is_calm = self.rate == 0 || rate <= self.rate / 2;
        let is_costly = self.nodes < 2 || spanning > entries / MERGING_PART;
        is_calm || self.mode == LoadSplit::Auto && is_costly && !self.is_saturated(2 * rate)
    }
}

/// Takes the first key of each sampled request's database. Returns those at which to split, ascending.
pub(crate) fn database_cuts(mut starts: Vec<Bytes>) -> Vec<Bytes> {
    starts.sort_unstable();
    let (least, mut last) = (starts.len().div_ceil(DATABASE_RANGES_MAX), 0);
    let mut cuts = Vec::new();
    for (at, pair) in (1..).zip(starts.windows(2)) {
        if pair[0] != pair[1] && at - last >= least && starts.len() - at >= least {
            cuts.push(pair[1].clone());
            last = at;
        }
    }
    cuts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_steady_load_both_splits_and_merges() {
        let (key, mut outcomes) = (Bytes::from("m"), std::collections::BTreeSet::new());
        for nodes in [3, 12] {
            let rules = LoadRules { rate: 2_500, mode: LoadSplit::Auto, nodes };
            for (rate, across) in (0..18).flat_map(|power| (0..=20).map(move |n| (1 << power, n))) {
                let write = |n| ("a".into(), if n < across { "z".into() } else { "b".into() });
                let traffic =
                    Traffic { writes: (0..320).map(write).collect(), ..Traffic::default() };
                let splits = rate > rules.rate && rules.splits(&traffic, rate, &key);
                // The two decisions rest on different measurements, so allow for noise.
                let merges = rules.merges(rate * 2 / 3, 320, 2 * across);
                assert!(!(splits && merges), "{nodes} nodes, {rate} requests, {across} across");
                outcomes.insert((splits, merges));
            }
        }
        assert_eq!(outcomes.len(), 3);
    }

    #[test]
    fn databases_with_little_load_stay_with_a_neighbour() {
        let loads = [("a", 100), ("b", 2), ("c", 100), ("d", 100), ("e", 2)];
        let starts = loads.into_iter().flat_map(|(start, count)| vec![Bytes::from(start); count]);
        assert_eq!(database_cuts(starts.collect()), ["b", "d"].map(Bytes::from));
    }
}
