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
    samples.get(samples.len() / 2).copied()
}
