//! The numbers that cases return.

use std::collections::BTreeMap;

use crate::external::process::Result;

/// Numbers by path, such as `update:16/peer`.
#[derive(Debug, Default)]
pub(crate) struct Measurements(BTreeMap<String, f64>);

impl Measurements {
    pub(crate) fn set(&mut self, path: impl Into<String>, value: f64) {
        self.0.insert(path.into(), value);
    }

    /// Adds a number from a report.
    pub(super) fn read(&mut self, path: impl Into<String>, word: &str) -> Result<()> {
        self.set(path, number(word)?);
        Ok(())
    }

    /// Adds other measurements below `parent`.
    pub(super) fn nest(&mut self, parent: &str, other: Measurements) {
        self.0.extend(other.0.into_iter().map(|(path, value)| (format!("{parent}/{path}"), value)));
    }

    /// Returns each path's median over several runs.
    pub(super) fn medians(runs: Vec<Measurements>) -> Measurements {
        let mut samples = BTreeMap::<String, Vec<f64>>::new();
        for (path, value) in runs.into_iter().flat_map(|run| run.0) {
            samples.entry(path).or_default().push(value);
        }
        let medians = samples.into_iter().filter_map(|(path, all)| Some((path, median(all)?)));
        Measurements(medians.collect())
    }

    pub(crate) fn get(&self, path: &str) -> Result<f64> {
        self.0.get(path).copied().ok_or_else(|| format!("\"{path}\" was not measured").into())
    }
}

/// Parses a finite number from a report.
pub(super) fn number(word: &str) -> Result<f64> {
    let value = word.trim_end_matches(',').parse().ok().filter(|value: &f64| value.is_finite());
    value.ok_or_else(|| format!("the report has \"{word}\" in place of a number").into())
}

/// Returns the words of each line of a report.
pub(super) fn lines(report: &str) -> impl Iterator<Item = Vec<&str>> {
    report.lines().map(|line| line.split_whitespace().collect())
}

pub(super) fn median(mut samples: Vec<f64>) -> Option<f64> {
    samples.sort_by(f64::total_cmp);
    let upper = *samples.get(samples.len() / 2)?;
    Some(upper.midpoint(samples[(samples.len() - 1) / 2]))
}

pub(super) fn geometric_mean(samples: &[f64]) -> f64 {
    (samples.iter().map(|sample| sample.ln()).sum::<f64>() / samples.len() as f64).exp()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_path_has_its_own_median() {
        let run = |(log, sync)| Measurements([("log".into(), log), ("sync".into(), sync)].into());
        let medians = Measurements::medians([(1.0, 7.0), (2.0, 9.0), (6.0, 8.0)].map(run).into());
        assert_eq!(["log", "sync"].map(|path| medians.get(path).unwrap()), [2.0, 8.0]);
    }
}
