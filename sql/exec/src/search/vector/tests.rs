use std::sync::Arc;

use sql_plan::search::TermKind;
use sql_values::distance::Metric;
use sql_values::types::{Bits, Datum, SqlType, TypeId, vector};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::partitions::Partitions;
use super::{Block, Effort, Part, Search, Target, quantize};

const BLOCK_ROWS: u64 = 250;
const EFFORT: Effort = Effort { entries: 40, breadth: 40, share: 0.0, exact_rows: 500 };
const L2: TermKind = TermKind::Vector(Metric::L2);
/// The number of the first target, which no stored row has.
const TARGETS: u64 = 1 << 40;

/// Returns a pseudo-random number between -1 and 1.
fn random(seed: u64, index: u64) -> f32 {
    (xxh3_64_with_seed(&index.to_le_bytes(), seed) >> 48) as f32 / 32_768.0 - 1.0
}

/// Returns a point near one of some centres. With one centre, the points have no structure.
fn point(row: u64, clusters: u64, dimensions: u64) -> Vec<f32> {
    let centre = |at| if clusters > 1 { random(!(row % clusters), at) } else { 0.0 };
    (0..dimensions).map(|at| centre(at) + 0.3 * random(row, at)).collect()
}

fn dense(elements: &[f32]) -> Datum {
    vector::from_elements(TypeId::Vector, elements).unwrap()
}

struct Index<F> {
    kind: TermKind,
    value: F,
    parts: Vec<Part>,
}

impl<F: Fn(u64) -> Datum> Index<F> {
    fn new(kind: TermKind, rows: u64, value: F) -> Self {
        let mut index = Index { kind, value, parts: Vec::new() };
        index.parts = (0..rows / BLOCK_ROWS).map(|at| index.part(at * BLOCK_ROWS)).collect();
        index.warm();
        index
    }

    fn part(&self, first: u64) -> Part {
        let entry = |row: u64| {
            (row.to_be_bytes(), quantize::encode(self.kind, &(self.value)(row)).unwrap())
        };
        let entries: Vec<_> = (first..first + BLOCK_ROWS).map(entry).collect();
        let block = Block::new(entries.iter().map(|(key, value)| Some((&key[..], &value[..]))));
        Part { block: Arc::new(block.unwrap()), rows: None, is_recent: false }
    }

    /// Searches until the partitions need no more upkeep.
    fn warm(&self) {
        let space = Target::new(self.kind, (self.value)(0)).space;
        for _ in 0..2 {
            self.search(0, EFFORT);
        }
        while self.partitions().maintain(space, EFFORT.exact_rows) > 0 {}
    }

    fn partitions(&self) -> Arc<Partitions> {
        Partitions::of(self.parts.iter().map(|part| &part.block))
    }

    /// Returns the ten best rows with their scores, and the number of distances.
    fn search(&self, row: u64, effort: Effort) -> (Vec<(f64, u64)>, usize) {
        let target = Target::new(self.kind, (self.value)(row));
        let mut search = Search::new(&target, effort);
        self.parts.iter().for_each(|part| search.push(part.clone()));
        let work =
            std::iter::from_fn(|| Some(search.step().unwrap()).filter(|work| *work > 0)).sum();
        let found =
            search.finish().1.map(|it| (it.high, u64::from_be_bytes(it.key.try_into().unwrap())));
        let mut found: Vec<_> = found.collect();
        found.sort_by(|a, b| a.partial_cmp(b).unwrap());
        found.truncate(10);
        (found, work)
    }

    /// Returns the recall in percent, and the mean number of distances.
    fn measure(&self, effort: Effort) -> (usize, usize) {
        let (mut hits, mut work) = (0, 0);
        for row in TARGETS..TARGETS + 10 {
            let (all, _) = self.search(row, Effort { share: 1.0, ..effort });
            let (found, spent) = self.search(row, effort);
            hits += found.iter().filter(|(score, _)| *score <= all[9].0).count();
            work += spent;
        }
        (hits, work / 10)
    }
}

#[test]
fn eight_times_the_rows_need_less_than_twice_the_distances() {
    let [small, large] = [2_000, 16_000]
        .map(|rows| Index::new(L2, rows, |row| dense(&point(row, rows / 100, 16))).measure(EFFORT));
    assert!(small.0 >= 90 && large.0 >= 90 && large.1 < 2 * small.1, "{small:?} {large:?}");
}

#[test]
fn recall_holds_without_clusters_and_follows_the_breadth() {
    let index = Index::new(L2, 4_000, |row| dense(&point(row, 1, 32)));
    let [narrow, usual, wide] =
        [5, 40, 200].map(|breadth| index.measure(Effort { breadth, ..EFFORT }));
    assert!(usual.0 >= 90 && wide.0 == 100, "{usual:?} {wide:?}");
    assert!(narrow.1 < usual.1 / 2 && usual.1 < wide.1, "{narrow:?} {usual:?} {wide:?}");
}

#[test]
fn every_distance_and_type_skips_most_rows() {
    fn check(kind: TermKind, value: impl Fn(u64) -> Datum) {
        let (recall, work) =
            Index::new(kind, 1_250, value).measure(Effort { breadth: 20, ..EFFORT });
        assert!(recall >= 90 && work < 625, "{kind:?}: recall {recall} after {work} distances");
    }
    for metric in [Metric::NegativeInnerProduct, Metric::Cosine, Metric::L1] {
        check(TermKind::Vector(metric), |row| {
            let scale = 1.0 + 0.2 * random(row, 99);
            dense(&Vec::from_iter(point(row, 15, 16).iter().map(|x| x * scale)))
        });
    }
    check(TermKind::Vector(Metric::Cosine), |row| {
        let entry = |at: u64| ((row % 15 * 1_000 + at) as u32, 2.0 + random(row, at));
        vector::from_entries(100_000, (0..6).map(entry).collect()).unwrap()
    });
    for name in ["hamming_distance", "jaccard_distance"] {
        check(TermKind::Bits(name), |row| {
            let mut bits = Bits::zeros(32);
            point(row, 15, 32).iter().enumerate().for_each(|(at, x)| bits.set(at, *x > 0.0));
            bits.datum(SqlType::Bit(None))
        });
    }
}

#[test]
fn partitions_follow_the_data_and_leave_with_it() {
    // The later rows lie far from all that the first centroids were chosen for.
    let shift = |row: u64| if row >= 10_000 { 50.0 } else { 0.0 };
    let value = |row| dense(&Vec::from_iter(point(row, 20, 16).iter().map(|x| x + shift(row))));
    let mut index = Index::new(L2, 2_000, value);
    let partitions = Arc::downgrade(&index.partitions());
    for turn in 0..16 {
        let (first, at) = (10_000 + turn * BLOCK_ROWS, turn as usize % 8);
        let part = index.part(first);
        part.block.succeed(&index.parts[at].block);
        index.parts[at] = part;
        assert_eq!(index.search(first, EFFORT).0[0].1, first, "a new row is found at once");
        index.warm();
        let listed = index.partitions().layout().unwrap().lists().blocks();
        assert!(listed <= 17, "{listed} blocks are listed");
    }
    let (recall, work) = index.measure(EFFORT);
    assert!(recall >= 90 && work < 1_000, "recall {recall} after {work} distances");

    let rows = (0..BLOCK_ROWS as usize).step_by(10).map(|first| first..first + 9);
    index.parts[0].rows = Some(rows.collect());
    for row in 12_007..12_012 {
        let found = index.search(row, EFFORT).0;
        assert_eq!(found.iter().any(|(_, it)| *it == row), row != 12_009, "row {row}");
    }
    assert!(partitions.upgrade().is_some());
    index.parts.clear();
    assert!(partitions.upgrade().is_none());
}

#[test]
fn equal_and_extreme_vectors_are_searched_completely() {
    for scale in [0.0, 3e38] {
        let index =
            Index::new(L2, 750, |row| dense(&[scale * random(row, 0), scale * random(row, 1)]));
        assert!(index.measure(EFFORT).0 >= 90, "scale {scale}");
    }
}
