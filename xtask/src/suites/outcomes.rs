//! Compares the files that `suite_outcomes.py` writes.

use std::collections::BTreeMap;

/// The required share of the tests that pass on PostgreSQL.
pub(super) const REQUIRED_PERCENT: usize = 97;

pub(super) struct Comparison<'a> {
    /// The number of tests that pass on PostgreSQL.
    pub(super) total: usize,
    /// Those that do not pass on Meridian, with the reasons.
    pub(super) failures: Vec<(&'a str, &'a str)>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(postgres: &'a str, meridian: &'a str) -> Comparison<'a> {
        let (mut expected, found) = (parse(postgres), parse(meridian));
        expected.retain(|_, outcome| outcome.is_ok());
        let failures = expected.keys().filter_map(|test| {
            Some((*test, found.get(test).unwrap_or(&Err("did not run")).err()?))
        });
        Comparison { total: expected.len(), failures: failures.collect() }
    }

    pub(super) fn passed(&self) -> usize {
        self.total - self.failures.len()
    }

    pub(super) fn is_sufficient(&self) -> bool {
        self.total > 0 && self.passed() * 100 >= self.total * REQUIRED_PERCENT
    }
}

/// Returns whether the run reached its end and passed at least one test.
pub(super) fn is_complete(text: &str) -> bool {
    ["passed\t", "finished\t"].iter().all(|kind| text.lines().any(|line| line.starts_with(kind)))
}

/// Returns each test's outcome. A test passes only if all its lines say so.
fn parse(text: &str) -> BTreeMap<&str, Result<(), &str>> {
    let mut tests = BTreeMap::new();
    for line in text.lines() {
        if let [kind, test, reason] = line.split('\t').collect::<Vec<_>>()[..] {
            let outcome = tests.entry(test).or_insert(Ok(()));
            if kind != "passed" {
                *outcome = outcome.and(Err(reason));
            }
        }
    }
    tests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_and_missing_tests_and_failed_teardowns_are_failures() {
        let postgres =
            "passed\ta\t\npassed\tb\t\npassed\tc\t\npassed\td\t\nfailed\te\t\nfinished\t\t\n";
        let meridian = "passed\ta\t\nskipped\tb\twhy\npassed\tc\t\nfailed\tc\tlate\npassed\te\t\n";
        let comparison = Comparison::new(postgres, meridian);
        assert_eq!(comparison.failures, [("b", "why"), ("c", "late"), ("d", "did not run")]);
        assert_eq!((comparison.passed(), comparison.total), (1, 4));
        assert!(!comparison.is_sufficient());
        assert!(Comparison::new(postgres, postgres).is_sufficient());
        assert!(!Comparison::new("", "").is_sufficient());
        assert!(is_complete(postgres) && !is_complete(meridian));
    }
}
