//! Finds the groups of ranges that commit together, from the gateways' samples of their commits.
//!
//! Each sampled range has a tally of its recent commits over several ranges, and of the other
//! ranges that they wrote. A *bond* joins it to a partner that takes part in most of them. A
//! [`Group`] is a set of ranges that bonds connect.
//!
//! - AFFINITY-1. A bond forms at three quarters of the range's commits, once the samples rule out
//!   chance, and ends at one half. With uniform keys, no range of a split table reaches that share.
//! - AFFINITY-2. A partner with several times the range's commits forms no bond. Such a range, like
//!   that of a shared log table, would join all groups into one.
//! - AFFINITY-3. The tallies are bounded and decay. They only guide placement, so a new planner
//!   starts without them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::{NodeId, RangeId};

/// The most samples in a node's report.
pub const SAMPLES_MAX: usize = 64;
/// A commit over more ranges is ignored.
pub const SAMPLE_RANGES_MAX: usize = 16;
/// The most commits that one sample stands for.
const WEIGHT_MAX: u64 = 1 << 16;
/// The most ranges that have a tally.
const TALLIES_MAX: usize = 32_768;
/// A larger group is ignored.
const GROUP_MAX: usize = 64;
/// The fixed-point representation of one.
const ONE: u64 = 1 << 10;
/// Each second, a tally loses one part in this many.
const DECAY_SECONDS: u64 = 16;
/// A bond needs this many samples if the partner is in all of them, and more if it is not
/// (AFFINITY-1).
const SAMPLES_MIN: u64 = 12;
/// A bond needs a tally of this age, so that one burst of commits moves nothing.
const AGE_MIN: Duration = Duration::from_secs(5);
/// The bonds of a range do not count after this long without a sample.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// A bond forms up to this ratio of commits, and ends at twice the ratio (AFFINITY-2).
const SHARED_RATIO: u64 = 4;

/// Ranges that commit together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The ranges, in ascending order.
    pub ranges: Vec<RangeId>,
    /// The node that coordinates at least three quarters of the busiest range's commits.
    pub gateway: Option<NodeId>,
}

#[derive(Debug)]
struct Partner {
    range: RangeId,
    commits: u64,
    has_bond: bool,
}

/// A range's recent commits. The counts are in units of [`ONE`].
#[derive(Debug)]
struct Tally {
    first_at: Duration,
    last_at: Duration,
    samples: u64,
    commits: u64,
    partners: Vec<Partner>,
    /// The only node that can have a majority of the commits, and its lead over all others
    /// (the Boyer-Moore majority vote).
    gateway: (NodeId, u64),
}

impl Tally {
    /// Adds a sample that wrote `ranges`, which include this tally's range `own`.
    fn add(&mut self, own: RangeId, ranges: &[RangeId], gateway: NodeId, commits: u64) {
        self.samples += ONE;
        self.commits += commits;
        let (leader, lead) = self.gateway;
        self.gateway = match leader == gateway {
            true => (leader, lead + commits),
            false if lead >= commits => (leader, lead - commits),
            false => (gateway, commits - lead),
        };
        for &range in ranges.iter().filter(|range| **range != own) {
            if let Some(known) = self.partners.iter_mut().find(|known| known.range == range) {
                known.commits += commits;
                continue;
            }
            let new = Partner { range, commits, has_bond: false };
            if self.partners.len() < SAMPLE_RANGES_MAX {
                self.partners.push(new);
                continue;
            }
            // Replacing a partner only lowers its count, and one that is in every commit stays.
            let absent = self.partners.iter_mut().filter(|known| !ranges.contains(&known.range));
            if let Some(rarest) = absent.min_by_key(|known| known.commits) {
                *rarest = new;
            }
        }
    }

    /// Multiplies all counts by the fraction `kept`.
    fn decay(&mut self, kept: u64) {
        let partners = self.partners.iter_mut().map(|partner| &mut partner.commits);
        for count in partners.chain([&mut self.samples, &mut self.commits, &mut self.gateway.1]) {
            *count = count.saturating_mul(kept) / ONE;
        }
    }

    /// Forms and ends bonds (AFFINITY-1 and AFFINITY-2). `commits_of` returns the commits of
    /// another range.
    fn update_bonds(&mut self, now: Duration, commits_of: &dyn Fn(RangeId) -> Option<u64>) {
        let samples = self.samples;
        let commits = self.commits.max(1);
        let is_old = now >= self.first_at + AGE_MIN;
        for partner in &mut self.partners {
            // The share of the commits with the partner, less the share of those without it.
            let lead = (2 * partner.commits.min(commits)).saturating_sub(commits) * ONE / commits;
            // The standard deviation of the lead is at most the inverse root of the samples.
            let is_certain = lead * lead / ONE * samples >= SAMPLES_MIN * ONE * ONE;
            let (is_frequent, ratio) = match partner.has_bond {
                true => (lead > 0, 2 * SHARED_RATIO),
                false => (is_old && is_certain && lead >= ONE / 2, SHARED_RATIO),
            };
            partner.has_bond = is_frequent
                && commits_of(partner.range).is_some_and(|theirs| theirs / ratio <= commits);
        }
    }

    fn dominant_gateway(&self) -> Option<NodeId> {
        let (node, lead) = self.gateway;
        (lead >= self.commits / 2).then_some(node)
    }
}

/// The planner's knowledge of which ranges commit together.
#[derive(Debug, Default)]
pub struct Affinity {
    tallies: BTreeMap<RangeId, Tally>,
    decayed_at: Duration,
}

impl Affinity {
    /// Records a sample that stands for `weight` commits of `gateway`, each over `ranges`.
    pub fn record(&mut self, gateway: NodeId, ranges: &[RangeId], weight: u64, now: Duration) {
        if !(2..=SAMPLE_RANGES_MAX).contains(&ranges.len()) {
            return;
        }
        self.decay(now);
        for &range in ranges {
            if self.tallies.len() >= TALLIES_MAX && !self.tallies.contains_key(&range) {
                continue;
            }
            let tally = self.tallies.entry(range).or_insert_with(|| Tally {
                first_at: now,
                last_at: now,
                samples: 0,
                commits: 0,
                partners: Vec::new(),
                gateway: (gateway, 0),
            });
            tally.last_at = now;
            tally.add(range, ranges, gateway, weight.clamp(1, WEIGHT_MAX) * ONE);
        }
    }

    /// Applies the decay of the whole seconds that have passed, and drops empty tallies
    /// (AFFINITY-3).
    fn decay(&mut self, now: Duration) {
        let seconds = now.saturating_sub(self.decayed_at).as_secs();
        if seconds == 0 {
            return;
        }
        self.decayed_at += Duration::from_secs(seconds);
        let kept =
            (0..seconds.min(ONE)).fold(ONE, |kept, _| kept * (DECAY_SECONDS - 1) / DECAY_SECONDS);
        self.tallies.retain(|_, tally| {
            tally.decay(kept);
            tally.samples >= ONE / 2
        });
    }

    /// Estimates the commits per second that write one of `left` and one of `right`, by the pair
    /// that has the most.
    pub fn shared_rate(&self, left: &[RangeId], right: &[RangeId]) -> u64 {
        let seen = |own: &[RangeId], theirs: &[RangeId]| {
            let tallies = own.iter().filter_map(|range| self.tallies.get(range));
            let partners = tallies.flat_map(|tally| &tally.partners);
            partners.filter(|it| theirs.contains(&it.range)).map(|it| it.commits).max()
        };
        seen(left, right).max(seen(right, left)).unwrap_or(0) / ONE / DECAY_SECONDS
    }

    /// Updates the bonds, and returns the groups of ranges that are still committing.
    pub fn groups(&mut self, now: Duration) -> Vec<Group> {
        self.decay(now);
        let ranges: Vec<RangeId> = self.tallies.keys().copied().collect();
        let commits: Vec<u64> = self.tallies.values().map(|tally| tally.commits).collect();
        let position = |range: RangeId| ranges.binary_search(&range).ok();
        let mut parents: Vec<usize> = (0..ranges.len()).collect();
        for (at, tally) in self.tallies.values_mut().enumerate() {
            tally.update_bonds(now, &|range| position(range).map(|other| commits[other]));
            let is_active = now < tally.last_at + IDLE_AFTER;
            let bonds = tally.partners.iter().filter(|partner| is_active && partner.has_bond);
            for other in bonds.filter_map(|partner| position(partner.range)) {
                let own = root(&mut parents, at);
                let theirs = root(&mut parents, other);
                parents[own.max(theirs)] = own.min(theirs);
            }
        }
        let mut members: Vec<(usize, usize)> =
            (0..ranges.len()).map(|at| (root(&mut parents, at), at)).collect();
        members.sort_unstable();
        let group = |members: &[(usize, usize)]| {
            let busiest = members.iter().map(|(_, at)| *at).max_by_key(|at| commits[*at]);
            Group {
                ranges: members.iter().map(|(_, at)| ranges[*at]).collect(),
                gateway: busiest.and_then(|at| self.tallies.get(&ranges[at])?.dominant_gateway()),
            }
        };
        let sets = members.chunk_by(|one, other| one.0 == other.0);
        sets.filter(|set| (2..=GROUP_MAX).contains(&set.len())).map(group).collect()
    }
}

/// Returns the representative of a set in a union-find forest, and halves the path to it.
fn root(parents: &mut [usize], mut at: usize) -> usize {
    while parents[at] != at {
        parents[at] = parents[parents[at]];
        at = parents[at];
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records the same samples in each second. Returns the groups at the end.
    fn run(
        affinity: &mut Affinity,
        seconds: std::ops::Range<u64>,
        samples: &[(u64, [u64; 2])],
    ) -> Vec<(Vec<u64>, Option<u64>)> {
        let mut groups = Vec::new();
        for now in seconds.map(Duration::from_secs) {
            for (gateway, ranges) in samples {
                affinity.record(NodeId(*gateway), &ranges.map(RangeId), 1, now);
            }
            groups = affinity.groups(now);
        }
        let ids = |group: &Group| group.ranges.iter().map(|range| range.0).collect();
        groups.iter().map(|group| (ids(group), group.gateway.map(|node| node.0))).collect()
    }

    #[test]
    fn a_bond_forms_at_three_quarters_and_ends_at_one_half() {
        // Ranges 1 and 2 meet in `together` of their ten commits, and each has many other partners.
        let mixed = |together: u64| -> Vec<(u64, [u64; 2])> {
            let others = (together..10).flat_map(|at| [[1, 10 + at], [2, 20 + at]]);
            (0..together).map(|_| [1, 2]).chain(others).map(|ranges| (7, ranges)).collect()
        };
        let (mut affinity, pair) = (Affinity::default(), [(vec![1, 2], Some(7))]);
        assert_eq!(run(&mut affinity, 0..60, &mixed(7)), []);
        assert_eq!(run(&mut affinity, 60..90, &mixed(9)), pair);
        assert_eq!(run(&mut affinity, 90..150, &mixed(6)), pair);
        assert_eq!(run(&mut affinity, 150..200, &mixed(4)), []);
    }

    #[test]
    fn a_burst_forms_no_group_and_an_idle_one_is_forgotten() {
        let (mut affinity, samples) = (Affinity::default(), [(1, [1, 2]), (2, [1, 2])].repeat(20));
        assert_eq!(run(&mut affinity, 0..4, &samples), []);
        assert_eq!(run(&mut affinity, 4..8, &samples), [(vec![1, 2], None)]);
        assert_eq!(run(&mut affinity, 8..14, &[]), []);
        run(&mut affinity, 14..200, &[]);
        assert!(affinity.tallies.is_empty());
    }

    #[test]
    fn a_range_that_all_groups_write_joins_none_of_them() {
        let mut affinity = Affinity::default();
        for now in (0..30).map(Duration::from_secs) {
            for pair in (1..=10).cycle().take(40) {
                affinity.record(NodeId(1), &[2 * pair, 2 * pair + 1, 99].map(RangeId), 1, now);
            }
        }
        let groups = affinity.groups(Duration::from_secs(30));
        assert_eq!(groups.iter().map(|group| group.ranges.len()).collect::<Vec<_>>(), [2; 10]);
    }
}
