//! Estimates a column's distribution from a uniform sample of its values.

use std::cmp::Reverse;

use sql_catalog::descriptor::ColumnId;
use sql_catalog::statistics::ColumnStatistics;
use sql_values::types::{Datum, SqlType};

/// One column of a non-empty sample.
#[derive(Default)]
pub(super) struct ColumnSample<'a> {
    /// The values that are neither NULL nor too wide to keep.
    pub(super) values: Vec<&'a Datum>,
    pub(super) nulls: usize,
    /// The number of values that were too wide. They are assumed to be distinct.
    pub(super) wide: usize,
    /// The size of all non-NULL values.
    pub(super) bytes: usize,
}

/// Summarizes a sample of a table with `rows` rows, in at most `target` common values and `target`
/// histogram buckets.
pub(super) fn summarize(
    (id, ty): (ColumnId, SqlType),
    sample: ColumnSample<'_>,
    rows: u64,
    target: usize,
) -> ColumnStatistics {
    let ColumnSample { mut values, nulls, wide, bytes } = sample;
    let rows = rows as f64;
    let present = values.len() + wide;
    let sampled = (present + nulls) as f64;
    let mut statistics = ColumnStatistics {
        id,
        ty,
        null_fraction: nulls as f64 / sampled,
        average_width: (bytes / present.max(1)) as u32,
        distinct: 0.0,
        common: Vec::new(),
        histogram: Vec::new(),
    };
    if present == 0 || !ty.is_ordered() {
        return statistics;
    }
    values.sort_by(|a, b| ty.compare(a, b));
    let groups: Vec<&[&Datum]> = values.chunk_by(|a, b| ty.compare(a, b).is_eq()).collect();
    let singles = groups.iter().filter(|group| group.len() == 1).count() + wide;
    let population = rows * present as f64 / sampled;
    let distinct = estimate_distinct(present, groups.len() + wide, singles, population);
    statistics.distinct = stored_distinct(distinct, rows);

    let mut common: Vec<usize> = (0..groups.len()).filter(|at| groups[*at].len() > 1).collect();
    common.sort_by_key(|at| Reverse(groups[*at].len()));
    common.truncate(target);
    if sampled < rows && common.len() < groups.len() {
        // Keep only the values that are too frequent to be sampling noise among the others.
        let listed: usize = common.iter().map(|at| groups[*at].len()).sum();
        let mean = (present - listed) as f64 / (distinct - common.len() as f64).max(1.0);
        common.retain(|at| groups[*at].len() as f64 > mean + 4.0 * mean.sqrt() + 4.0);
    }
    let with_frequency = |at: &usize| (groups[*at][0].clone(), groups[*at].len() as f64 / sampled);
    statistics.common = common.iter().map(with_frequency).collect();

    common.sort_unstable();
    let others = groups.iter().enumerate().filter(|(at, _)| common.binary_search(at).is_err());
    let others: Vec<&Datum> = others.flat_map(|(_, group)| group.iter().copied()).collect();
    let buckets = (groups.len() - common.len()).saturating_sub(1).min(target);
    if buckets > 0 {
        let bound = |at: usize| others[at * (others.len() - 1) / buckets].clone();
        statistics.histogram = (0..=buckets).map(bound).collect();
    }
    statistics
}

/// A count of many distinct values is assumed to grow with the table, and becomes a negated ratio.
pub(super) fn stored_distinct(distinct: f64, rows: f64) -> f64 {
    if distinct > rows / 10.0 { -distinct / rows } else { distinct }
}

/// The Duj1 estimator of Haas and Stokes. Of the `distinct` values in the sample, `singles`
/// occurred once.
pub(super) fn estimate_distinct(
    sampled: usize,
    distinct: usize,
    singles: usize,
    population: f64,
) -> f64 {
    let [sampled, distinct, singles] = [sampled, distinct, singles].map(|count| count as f64);
    let estimate = sampled * distinct / (sampled - singles + singles * sampled / population);
    estimate.min(population).max(distinct).round()
}
