//! The median of several runs, with their range.

use super::measurements::{Measurements, median};
use crate::external::process::Result;

/// The most that a spread excuses, as a share of the baseline. Without a limit, one disturbed run
/// would let any regression pass.
const EXCUSED_MAX: f64 = 0.2;

/// The lowest, the median and the highest of some samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) lowest: f64,
    pub(crate) median: f64,
    pub(crate) highest: f64,
}

impl Spread {
    pub(super) fn of(samples: Vec<f64>) -> Option<Spread> {
        let lowest = samples.iter().copied().reduce(f64::min)?;
        let highest = samples.iter().copied().reduce(f64::max)?;
        Some(Spread { lowest, median: median(samples)?, highest })
    }

    /// Adds `PATH/lowest`, `PATH/median` and `PATH/highest`.
    pub(crate) fn write(self, measured: &mut Measurements, path: &str) {
        measured.set(format!("{path}/lowest"), self.lowest);
        measured.set(format!("{path}/median"), self.median);
        measured.set(format!("{path}/highest"), self.highest);
    }

    pub(crate) fn read(measured: &Measurements, path: &str) -> Result<Spread> {
        let get = |end| measured.get(&format!("{path}/{end}"));
        Ok(Spread { lowest: get("lowest")?, median: get("median")?, highest: get("highest")? })
    }

    /// Returns whether the median is below `baseline` by more than noise explains.
    pub(crate) fn falls_below(self, baseline: f64) -> bool {
        baseline - self.median > (self.highest - self.lowest).min(EXCUSED_MAX * baseline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outlier_widens_the_spread_and_leaves_the_median() {
        let spread = Spread::of(vec![3.0, 90.0, 1.0, 4.0, 2.0]);
        assert_eq!(spread, Some(Spread { lowest: 1.0, median: 3.0, highest: 90.0 }));
        assert_eq!(Spread::of(vec![4.0, 1.0, 2.0, 8.0]).unwrap().median, 3.0);
        assert_eq!(Spread::of(Vec::new()), None);
    }

    #[test]
    fn a_figure_may_trail_the_baseline_by_its_spread() {
        let figure = Spread { lowest: 0.9375, median: 1.0, highest: 1.0625 };
        let verdicts = [0.5, 1.0, 1.125, 1.13].map(|baseline| figure.falls_below(baseline));
        assert_eq!(verdicts, [false, false, false, true]);
    }

    #[test]
    fn a_wide_spread_excuses_at_most_a_fifth() {
        let figure = Spread { lowest: 0.1, median: 1.0, highest: 3.0 };
        assert_eq!([1.24, 1.26].map(|baseline| figure.falls_below(baseline)), [false, true]);
    }
}
