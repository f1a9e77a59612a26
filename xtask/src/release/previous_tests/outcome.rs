//! The results of a suite, and the list of the failures that break no promise.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::external::process::{Result, Service};

pub(super) const LIST: &str = "xtask/accepted-failures.tsv";
/// The only reasons why a test of an earlier release may fail. A new capability is a new cluster
/// version, or a statement that now runs and that the release refused as unsupported or as over a
/// limit. Another error code is none.
const KINDS: [&str; 4] = ["wrong result", "privilege hole", "new capability", LISTED_BREAK];
/// The kind of a deliberate break. Its reason quotes the changelog's newest section.
const LISTED_BREAK: &str = "listed break";
/// Allows for a release build before the tests.
const DEADLINE: Duration = Duration::from_secs(3 * 3600);

/// Returns the tests of `suite` that the list names.
pub(super) fn accepted_failures<'l>(
    list: &'l str,
    changelog: &str,
    suite: &str,
) -> Result<BTreeSet<&'l str>> {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let newest = words(changelog.split("\n## ").nth(1).unwrap_or_default());
    let mut tests = BTreeSet::new();
    for (line, number) in list.lines().zip(1..).filter(|(line, _)| !line.starts_with('#')) {
        match line.split('\t').collect::<Vec<_>>()[..] {
            [_, _, LISTED_BREAK, reason] if !newest.contains(&words(reason)) => {
                let place = "the newest section of the changelog";
                return Err(format!("line {number} of {LIST} does not quote {place}").into());
            }
            [own, test, kind, reason] if KINDS.contains(&kind) && !reason.trim().is_empty() => {
                tests.extend((own == suite).then_some(test));
            }
            _ => {
                let fields = format!("a suite, a test, one of {KINDS:?} and a reason");
                return Err(format!("line {number} of {LIST} needs {fields}").into());
            }
        }
    }
    Ok(tests)
}

/// The results of a run that reached its end.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Outcome {
    pub(super) total: usize,
    pub(super) failed: BTreeSet<String>,
}

impl Outcome {
    /// Fails for an empty run, and unless the runner's own count of failures confirms the names.
    pub(super) fn new(passed: usize, failures: usize, failed: BTreeSet<String>) -> Result<Outcome> {
        if passed + failures == 0 {
            return Err("no test has run".into());
        }
        if failed.len() != failures {
            let named = failed.len();
            return Err(format!("the log counts {failures} failures, but names {named}").into());
        }
        Ok(Outcome { total: passed + failures, failed })
    }

    /// Reads the output of a Rust test binary. Child processes write among the lines of single
    /// tests, so only the final summary is reliable.
    pub(super) fn of_rust_tests(log: &str) -> Result<Outcome> {
        let (before, summary) = log.rsplit_once("\ntest result: ").ok_or(NO_SUMMARY)?;
        let summary = summary.lines().next().unwrap_or_default();
        let names = before.rsplit_once("\nfailures:\n").map_or("", |(_, names)| names);
        let names = names.lines().map_while(|line| line.strip_prefix("    "));
        if count(summary, "ignored") > 0 {
            return Err("some tests were ignored".into());
        }
        let failed = names.map(String::from).collect();
        Outcome::new(count(summary, "passed"), count(summary, "failed"), failed)
    }

    /// Adds the results of another part of the suite, whose tests get a prefix.
    pub(super) fn add(&mut self, prefix: &str, other: Outcome) {
        self.total += other.total;
        self.failed.extend(other.failed.iter().map(|test| format!("{prefix}{test}")));
    }

    pub(super) fn check(&self, accepted: &BTreeSet<&str>) -> Result<()> {
        let failed: BTreeSet<&str> = self.failed.iter().map(String::as_str).collect();
        let breaks = failed.difference(accepted).map(|test| format!("\n  not listed: {test}"));
        let stale =
            accepted.difference(&failed).map(|test| format!("\n  listed, but no failure: {test}"));
        match breaks.chain(stale).collect::<String>() {
            problems if problems.is_empty() => Ok(()),
            problems => Err(format!("the failures differ from {LIST}:{problems}").into()),
        }
    }
}

pub(super) const NO_SUMMARY: &str = "the tests did not reach their end";

/// Returns the number before `word` in a summary such as `3 passed; 1 failed`, or else 0.
pub(super) fn count(summary: &str, word: &str) -> usize {
    let words: Vec<_> = summary.split([' ', ',', ';']).collect();
    let pair = words.windows(2).find(|pair| pair[1] == word);
    pair.and_then(|pair| pair[0].parse().ok()).unwrap_or(0)
}

/// Runs tests, which may fail, and gives their output to `parse`.
pub(super) fn run_tests(
    tests: &mut Command,
    log: &Path,
    parse: impl FnOnce(&str) -> Result<Outcome>,
) -> Result<Outcome> {
    let mut tests = Service::start(tests, log)?;
    tests.deadline = DEADLINE;
    let status = tests.wait()?;
    match parse(&tests.log()) {
        Ok(outcome) if status.success() || !outcome.failed.is_empty() => Ok(outcome),
        Ok(_) => Err(tests.failure(&format!("ended with {status}, but names no failure")).into()),
        Err(error) => Err(tests.failure(&format!("ended with {status}: {error}")).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::external::process::shell;
    use crate::external::servers::random_secret;

    fn failing(tests: &[&str]) -> Outcome {
        Outcome { total: 9, failed: tests.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn only_exactly_the_listed_failures_pass() {
        let list = "# note\nsql\ta\twrong result\twhy\ncommands\tb\tprivilege hole\twhy\n";
        let accepted = accepted_failures(list, "", "sql").unwrap();
        failing(&["a"]).check(&accepted).unwrap();
        let error = |tests| failing(tests).check(&accepted).unwrap_err().to_string();
        assert!(error(&["a", "b"]).ends_with(":\n  not listed: b"));
        assert!(error(&[]).ends_with(":\n  listed, but no failure: a"));
    }

    #[test]
    fn a_line_needs_a_known_kind_and_a_reason() {
        for line in ["sql\ta\tflaky\twhy", "sql\ta\twrong result\t ", "sql\ta\twrong result"] {
            let error = accepted_failures(line, "", "commands").unwrap_err();
            assert!(error.to_string().starts_with("line 1 "), "{line}");
        }
    }

    #[test]
    fn a_listed_break_quotes_the_newest_section_of_the_changelog() {
        let changelog =
            "# Changelog\n\n## 2\n\n`--old` is\n  gone.\n\n## 1\n\n`--older` is gone.\n";
        let accepts = |reason| {
            accepted_failures(&format!("sql\ta\tlisted break\t{reason}"), changelog, "sql").is_ok()
        };
        assert_eq!(
            ["`--old` is gone", "`--older` is gone", " "].map(accepts),
            [true, false, false]
        );
    }

    #[test]
    fn a_rust_run_needs_a_summary_that_confirms_its_failures() {
        let log = "test a ... noise FAILED\n\nfailures:\n\n---- a stdout ----\n    detail\n\n\
            failures:\n    a\n    m::b\n\ntest result: FAILED. 7 passed; 2 failed; 0 ignored; 0 measured\n";
        assert_eq!(Outcome::of_rust_tests(log).unwrap(), failing(&["a", "m::b"]));
        let good = "\ntest result: ok. 9 passed; 0 failed; 0 ignored\n";
        assert_eq!(Outcome::of_rust_tests(good).unwrap(), failing(&[]));
        for bad in [
            log.replace("2 failed", "3 failed"),
            log.replace("test result", "SIGSEGV"),
            good.replace("0 ignored", "1 ignored"),
            good.replace("9 passed", "0 passed"),
        ] {
            assert!(Outcome::of_rust_tests(&bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_runner_that_fails_without_a_failed_test_is_an_error() {
        let log = std::env::temp_dir().join(random_secret().unwrap());
        let run = |line, failed: &[&str]| {
            run_tests(&mut shell(line, Path::new(".")), &log, |_| Ok(failing(failed))).is_ok()
        };
        assert_eq!(
            [run("true", &[]), run("false", &["a"]), run("false", &[])],
            [true, true, false]
        );
        std::fs::remove_file(&log).unwrap();
    }
}
