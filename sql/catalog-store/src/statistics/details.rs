//! The parts of `pg_stats` that tools read and the planner does not.

use std::cmp::Reverse;

use sql_values::types::{Datum, SqlType};

/// A column's correlation and element statistics, with the meanings of `pg_stats`.
#[derive(Default)]
pub struct Details {
    /// The correlation between the order of the values and that of the primary key.
    pub correlation: Option<f64>,
    /// The most common elements of an array column, in ascending order.
    pub elements: Vec<Datum>,
    /// The fraction of arrays that contain each. Then the least and the greatest of these, and the
    /// fraction that contain NULL.
    pub element_frequencies: Vec<f64>,
    /// A histogram of the number of distinct elements in an array, followed by its mean.
    pub element_counts: Vec<f64>,
}

/// Describes a column from its non-NULL values in key order, with at most `target` elements.
pub(super) fn describe(ty: SqlType, values: &[&Datum], target: usize) -> Details {
    if !ty.is_ordered() {
        return Details::default();
    }
    let of_elements = ty.element().map(|element| of_elements(element, values, target));
    Details { correlation: correlation(ty, values), ..of_elements.unwrap_or_default() }
}

/// Spearman's coefficient. Equal values keep their order, so they count as sorted.
fn correlation(ty: SqlType, values: &[&Datum]) -> Option<f64> {
    let mut order: Vec<usize> = (0..values.len()).collect();
    order.sort_by(|a, b| ty.compare(values[*a], values[*b]));
    let squares = order.iter().enumerate().map(|(rank, at)| (rank.abs_diff(*at) as f64).powi(2));
    let count = values.len() as f64;
    (values.len() > 1).then(|| 1.0 - 6.0 * squares.sum::<f64>() / (count * (count * count - 1.0)))
}

fn of_elements(ty: SqlType, arrays: &[&Datum], target: usize) -> Details {
    let mut all = Vec::new();
    let mut counts = Vec::new();
    let mut with_null = 0;
    for array in arrays {
        let Datum::Array(array) = array else { continue };
        let mut own: Vec<&Datum> = array.iter().filter(|element| !element.is_null()).collect();
        with_null += usize::from(own.len() < array.len());
        own.sort_by(|a, b| ty.compare(a, b));
        own.dedup_by(|a, b| ty.compare(a, b).is_eq());
        counts.push(own.len());
        all.append(&mut own);
    }
    if counts.is_empty() {
        return Details::default();
    }
    all.sort_by(|a, b| ty.compare(a, b));
    let runs: Vec<&[&Datum]> = all.chunk_by(|a, b| ty.compare(a, b).is_eq()).collect();
    let mut common: Vec<usize> = (0..runs.len()).collect();
    common.sort_by_key(|at| Reverse(runs[*at].len()));
    common.truncate(target);
    let share = |count: usize| count as f64 / counts.len() as f64;
    let extremes = [common.last(), common.first()].map(|at| at.map(|at| share(runs[*at].len())));
    common.sort_unstable();
    let mut element_frequencies: Vec<f64> =
        common.iter().map(|at| share(runs[*at].len())).collect();
    if let [Some(least), Some(greatest)] = extremes {
        element_frequencies.extend([least, greatest, share(with_null)]);
    }
    let mean = share(all.len());
    counts.sort_unstable();
    let last = target.max(2) - 1;
    let bounds = (0..=last).map(|at| counts[at * (counts.len() - 1) / last] as f64);
    Details {
        correlation: None,
        elements: common.iter().map(|at| runs[*at][0].clone()).collect(),
        element_frequencies,
        element_counts: bounds.chain([mean]).collect(),
    }
}
