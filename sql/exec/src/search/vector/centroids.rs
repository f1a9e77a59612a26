//! Chooses the centroids of partitions by k-means over a sample.
//!
//! The centroids are themselves clustered into groups. Placing a point compares it only with the
//! groups and with the centroids of the nearest ones.

use sql_plan::search::TermKind;
use sql_values::distance::Metric;

use super::space::Space;
use super::strings::Strings;

/// The most centroids. Their numbers fit in 16 bits.
const MAX_CENTROIDS: usize = 4_096;
/// The size of the sample, for each centroid.
pub(super) const SAMPLES_PER_CENTROID: usize = 24;
/// The iterations of k-means.
const ROUNDS: usize = 3;
/// The groups in which a point's centroid is sought.
const SEARCHED_GROUPS: usize = 3;
/// The sample points that one step of a training places.
const STEP_POINTS: usize = 128;
/// The number of independent sums, which lets the compiler use SIMD instructions.
const LANES: usize = 16;

/// Returns the number of centroids for some rows. A search then compares about as many centroids
/// as a few partitions have rows.
pub(super) fn count_for(rows: usize) -> usize {
    (2 * rows.isqrt()).clamp(1, MAX_CENTROIDS)
}

#[inline(always)]
fn sum(a: &[f32], b: &[f32], term: impl Fn(f32, f32) -> f32) -> f32 {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<LANES>(), b.as_chunks::<LANES>());
    let mut lanes = [0.0_f32; LANES];
    for (a, b) in a.iter().zip(b) {
        for ((sum, a), b) in lanes.iter_mut().zip(a).zip(b) {
            *sum += term(*a, *b);
        }
    }
    let quarter = |at: usize| (lanes[at] + lanes[at + 4]) + (lanes[at + 8] + lanes[at + 12]);
    let total = (quarter(0) + quarter(2)) + (quarter(1) + quarter(3));
    a_rest.iter().zip(b_rest).fold(total, |total, (a, b)| total + term(*a, *b))
}

fn squared_distance(a: &[f32], b: &[f32]) -> f32 {
    sum(a, b, |a, b| (a - b) * (a - b))
}

/// Returns the number of the candidate nearest to `point`, or zero if no distance is finite.
fn nearest<'c>(point: &[f32], candidates: impl Iterator<Item = (usize, &'c Vec<f32>)>) -> usize {
    let mut best = (f32::INFINITY, 0);
    for (number, candidate) in candidates {
        let distance = squared_distance(point, candidate);
        if distance < best.0 {
            best = (distance, number);
        }
    }
    best.1
}

/// The sums and counts of the points of each cluster.
struct Means(Vec<(Vec<f32>, f32)>);

impl Means {
    fn new(clusters: usize) -> Self {
        Means(vec![(Vec::new(), 0.0); clusters])
    }

    fn add(&mut self, cluster: usize, point: &[f32]) {
        let (sums, count) = &mut self.0[cluster];
        sums.resize(sums.len().max(point.len()), 0.0);
        sums.iter_mut().zip(point).for_each(|(sum, x)| *sum += x);
        *count += 1.0;
    }

    /// Returns the means of the clusters that have points.
    fn finish(self) -> Vec<Vec<f32>> {
        let filled = self.0.into_iter().filter(|(_, count)| *count > 0.0);
        filled.map(|(sums, count)| sums.into_iter().map(|sum| sum / count).collect()).collect()
    }
}

/// At least one centroid.
pub(super) struct Centroids {
    points: Vec<Vec<f32>>,
    /// The mean of each group, and the numbers of its centroids.
    groups: Vec<(Vec<f32>, Vec<usize>)>,
}

impl Centroids {
    /// Groups points that are in random order. Adds the distances that it computes to `work`.
    fn new(points: Vec<Vec<f32>>, work: &mut usize) -> Self {
        let mut means = points[..points.len().isqrt()].to_vec();
        *work += (ROUNDS + 1) * points.len() * means.len();
        for _ in 0..ROUNDS {
            let mut next = Means::new(means.len());
            for point in &points {
                next.add(nearest(point, means.iter().enumerate()), point);
            }
            means = next.finish();
        }
        let mut members = vec![Vec::new(); means.len()];
        for (number, point) in points.iter().enumerate() {
            members[nearest(point, means.iter().enumerate())].push(number);
        }
        let groups = means.into_iter().zip(members).filter(|(_, members)| !members.is_empty());
        Centroids { groups: groups.collect(), points }
    }

    pub(super) fn len(&self) -> usize {
        self.points.len()
    }

    /// Returns the partition for a point. Adds the distances that it computes to `work`.
    pub(super) fn place(&self, point: &[f32], work: &mut usize) -> usize {
        let mut best = [(f32::INFINITY, &[][..]); SEARCHED_GROUPS];
        for (mean, members) in &self.groups {
            let mut group = (squared_distance(point, mean), &members[..]);
            for kept in &mut best {
                if group.0 < kept.0 {
                    std::mem::swap(kept, &mut group);
                }
            }
        }
        *work += self.groups.len() + best.iter().map(|(_, members)| members.len()).sum::<usize>();
        let numbers = best.iter().flat_map(|(_, members)| members.iter());
        nearest(point, numbers.map(|number| (*number, &self.points[*number])))
    }

    /// Returns all partitions, with the most promising one for `point` last.
    pub(super) fn rank(&self, space: Space, point: &[f32]) -> Vec<(f32, u32)> {
        let is_product = space.kind == TermKind::Vector(Metric::NegativeInnerProduct);
        let score = |centroid: &Vec<f32>| match is_product {
            true => -sum(point, centroid, |a, b| a * b),
            false => squared_distance(point, centroid),
        };
        let mut all: Vec<(f32, u32)> = self.points.iter().map(score).zip(0..).collect();
        all.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
        all
    }
}

/// A run of k-means that advances in steps.
pub(super) struct Training {
    sample: Strings,
    centroids: Centroids,
    means: Means,
    /// The sample points that all rounds have placed so far.
    placed: usize,
}

impl Training {
    /// Starts from a sample of entry values in random order, which must not be empty.
    pub(super) fn new(space: Space, sample: Strings, work: &mut usize) -> Self {
        let seed = |at| {
            let mut point = Vec::new();
            space.locate(sample.get(at), &mut point);
            point
        };
        let seeds = (0..sample.len().div_ceil(SAMPLES_PER_CENTROID)).map(seed).collect();
        let centroids = Centroids::new(seeds, work);
        Training { means: Means::new(centroids.len()), centroids, sample, placed: 0 }
    }

    pub(super) fn step(&mut self, space: Space, work: &mut usize) {
        let len = self.sample.len();
        let mut point = Vec::new();
        let first = self.placed % len;
        for at in first..len.min(first + STEP_POINTS) {
            space.locate(self.sample.get(at), &mut point);
            self.means.add(self.centroids.place(&point, work), &point);
            self.placed += 1;
        }
        if self.placed.is_multiple_of(len) {
            let means = std::mem::replace(&mut self.means, Means::new(0));
            self.centroids = Centroids::new(means.finish(), work);
            self.means = Means::new(self.centroids.len());
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.placed >= ROUNDS * self.sample.len()
    }

    pub(super) fn finish(self) -> Centroids {
        self.centroids
    }
}
