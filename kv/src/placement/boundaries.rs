//! Decides which boundaries a load is worth, in ranges whose size nobody has set.
//!
//! | Boundary | Made at | Removed at |
//! |---|---|---|
//! | Between databases | A tenth of `range.requests_max` | SERVICE-MERGES-1 |
//! | Cuts at most one write or lookup in 200 | `range.requests_max`, and a minute short of CPU | Half of that rate, or one write in 32 |
//! | Cuts commits | The same with 16 times that rate, on six nodes or more | Half of that rate |
//!
//! - BOUNDARIES-1. A steady load never alternates splits and merges. The conditions lie well apart,
//!   and a merged range has at most half of its size limit.
//! - BOUNDARIES-2. A load divides a table only if no boundary between tables helps. Indexes follow
//!   the rows, so a boundary inside a table divides its inserts.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::range::load::{Traffic, fair_cut, spanning};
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

/// Why two neighbours in a database should be one range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeReason {
    /// One range can serve their load.
    Calm,
    /// Commits write both.
    Costly,
}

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

    /// Returns why two neighbours in a database should be one range, if they should. All numbers are
    /// per second: their requests, their log entries, and the commits that span their boundary.
    pub(crate) fn merges(&self, rate: u64, entries: u64, spanning: u64) -> Option<MergeReason> {
        let may_merge = self.mode == LoadSplit::Auto && !self.is_saturated(2 * rate);
        if may_merge && spanning > entries / MERGING_PART {
            return Some(MergeReason::Costly);
        }
        let is_calm = self.rate == 0 || rate <= self.rate / 2 || may_merge && self.nodes < 2;
        is_calm.then_some(MergeReason::Calm)
    }
}

/// Returns the useful key that best divides a database's requests (BOUNDARIES-2). `table_of`
/// identifies a key's table, and `row_start` returns the first key of its row.
pub(crate) fn load_cut(
    traffic: &Traffic,
    table_of: impl Fn(&[u8]) -> Option<u64>,
    row_start: impl Fn(&[u8]) -> Bytes,
    is_useful: impl Fn(&Bytes) -> bool,
) -> Option<Bytes> {
    let sample = &traffic.requests;
    // A table's keys begin with the shortest prefix that identifies it.
    let table_start = |key: &Bytes| {
        let table = table_of(&key[..])?;
        let len = (0..=key.len()).find(|len| table_of(&key[..*len]) == Some(table))?;
        Some(key.slice(..len))
    };
    let smaller_side = |cut: &Bytes| {
        let left = sample.iter().filter(|(_, end)| end <= cut).count();
        left.min(sample.iter().filter(|(start, _)| start >= cut).count())
    };
    let starts: BTreeSet<_> = sample.iter().filter_map(|(key, _)| table_start(key)).collect();
    let fair = starts.into_iter().filter(|cut| 4 * smaller_side(cut) >= sample.len());
    let between_tables = fair.filter(&is_useful).max_by_key(smaller_side);
    between_tables.or_else(|| fair_cut(sample).map(|key| row_start(&key[..])).filter(is_useful))
}

/// Takes the first key of each sampled request's database. Returns those at which to split, ascending.
pub(crate) fn database_cuts(mut starts: Vec<Bytes>) -> Vec<Bytes> {
    starts.sort_unstable();
    let least = starts.len().div_ceil(DATABASE_RANGES_MAX);
    let mut last = 0;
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
        let (key, mut outcomes) = (Bytes::from("m"), BTreeSet::new());
        for nodes in [3, 12] {
            let rules = LoadRules { rate: 2_500, mode: LoadSplit::Auto, nodes };
            for (rate, across) in (0..18).flat_map(|power| (0..=20).map(move |n| (1 << power, n))) {
                let write = |n| ("a".into(), if n < across { "z".into() } else { "b".into() });
                let traffic =
                    Traffic { writes: (0..320).map(write).collect(), ..Traffic::default() };
                let splits = rate > rules.rate && rules.splits(&traffic, rate, &key);
                // The two decisions rest on different measurements, so allow for noise.
                let merges = rules.merges(rate * 2 / 3, 320, 2 * across).is_some();
                assert!(!(splits && merges), "{nodes} nodes, {rate} requests, {across} across");
                outcomes.insert((splits, merges));
            }
        }
        assert_eq!(outcomes.len(), 3);
    }

    /// The first byte of a key is its table.
    fn table_of(key: &[u8]) -> Option<u64> {
        key.first().copied().map(u64::from)
    }

    #[test]
    fn a_load_divides_a_table_only_if_no_other_boundary_helps() {
        let rules = LoadRules { rate: 2_500, mode: LoadSplit::Auto, nodes: 3 };
        let cut = |reads: [u8; 3], writes: &[(&'static str, &'static str)]| {
            let read = |table, row| (vec![table, row].into(), vec![table, row, 0].into());
            let tables = (b'a'..).zip(reads);
            let requests = tables.flat_map(|(at, rows)| (0..rows).map(move |row| read(at, row)));
            let writes = writes.iter().map(|(start, end)| ((*start).into(), (*end).into()));
            let (requests, writes) = (requests.collect(), writes.collect());
            let traffic = Traffic { requests, writes, ..Traffic::default() };
            load_cut(&traffic, table_of, Bytes::copy_from_slice, |key| {
                rules.splits(&traffic, 9_000, key)
            })
        };
        assert_eq!(cut([40, 30, 30], &[]), Some("b".into()));
        assert_eq!(cut([40, 30, 30], &[("a1", "b1")]), Some("c".into()));
        assert_eq!(cut([40, 30, 30], &[("a1", "c1")]), None);
        assert_eq!(cut([5, 90, 5], &[]), Some(vec![b'b', 45].into()));
        assert_eq!(cut([5, 90, 5], &[("b\0", "b~")]), None);
    }

    #[test]
    fn databases_with_little_load_stay_with_a_neighbour() {
        let loads = [("a", 100), ("b", 2), ("c", 100), ("d", 100), ("e", 2)];
        let starts = loads.into_iter().flat_map(|(start, count)| vec![Bytes::from(start); count]);
        assert_eq!(database_cuts(starts.collect()), ["b", "d"].map(Bytes::from));
    }
}
