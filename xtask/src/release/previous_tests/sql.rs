//! The previous release's SQL scripts and recorded answers.
//!
//! Its Rust tests of sessions are left out, because they call the internal crates.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::outcome::{Outcome, count, run_tests};
use crate::external::process::{Result, shell};
use crate::release::builds::{PREVIOUS_RELEASE, export_previous};
use crate::release::checkout::git;

const SCRIPTS: &str = "sql/testdata/logic";
/// With `meridian` among the packages, only the runner itself is compiled.
const RUNNER: &str =
    "cargo test --release --locked -p meridian -p sql --test logic give_their_recorded_results";
/// A record that must fail. It proves that the runner reads the given directory.
const CONTROL: (&str, &str) = ("negative_control.slt", "query\nSELECT 1\n----\n2\n");
/// Statements and answers whose runners take no other directory. CI runs today's files, so it runs
/// the previous release's too if no line has changed or gone.
const RECORDED: &str = "sql/testdata/privileges sql/testdata/sessions sql/testdata/locks \
    sql/testdata/backup sql/testdata/upgrade sql/testdata/values.tsv sql/testdata/precedence.tsv";

/// Each record of a script is a test, named `SCRIPT:LINE`. So is each changed line of a recording.
pub(super) fn run(root: &Path, directory: &Path) -> Result<Outcome> {
    export_previous(root, SCRIPTS, directory)?;
    let scripts = directory.join(SCRIPTS);
    let mut total = 0;
    for script in fs::read_dir(&scripts)? {
        let is_head = |line: &&str| line.starts_with("statement ") || line.starts_with("query");
        total += fs::read_to_string(script?.path())?.lines().filter(is_head).count();
    }
    fs::write(scripts.join(CONTROL.0), CONTROL.1)?;
    let mut runner = shell(RUNNER, root);
    runner.env("SCRIPTS", scripts).env_remove("ONLY").env_remove("REMOTE");
    let mut outcome = run_tests(&mut runner, &directory.join("logic.log"), failed_records)?;
    outcome.total = total;
    if !outcome.failed.remove(&format!("{}:1", CONTROL.0)) {
        return Err("the runner did not report a deliberately wrong record".into());
    }
    let flags = "--no-color --no-ext-diff --no-renames --no-prefix --unified=0";
    let diff = git(root, &format!("diff {flags} {PREVIOUS_RELEASE} -- {RECORDED}"))?;
    outcome.failed.extend(removed_lines(&diff)?);
    Ok(outcome)
}

/// Reads the runner's log, in which each failed Rust test lists its failed records.
fn failed_records(log: &str) -> Result<Outcome> {
    let tests = Outcome::of_rust_tests(log)?;
    let headings = log.lines().filter(|line| line.ends_with(" failures"));
    let counts: Vec<_> = headings.map(|line| count(line, "failures")).collect();
    // A panic leaves out the remaining scripts, and the list.
    if counts.len() != tests.failed.len() {
        return Err("the runner has panicked".into());
    }
    let names = log.lines().filter_map(|line| {
        let (name, _statement) = line.split_once(": ")?;
        let (_script, number) = name.split_once(".slt:")?;
        number.parse::<usize>().is_ok().then(|| name.to_owned())
    });
    Outcome::new(tests.total, counts.iter().sum(), names.collect())
}

/// Returns `FILE:LINE` for each line that a diff without context changes or removes.
fn removed_lines(diff: &str) -> Result<BTreeSet<String>> {
    let (mut lines, mut file) = (BTreeSet::new(), "");
    for line in diff.lines() {
        if let Some(paths) = line.strip_prefix("diff --git sql/testdata/") {
            file = paths.split(' ').next().unwrap_or_default();
        } else if let Some(hunk) = line.strip_prefix("@@ -") {
            let old = hunk.split(' ').next().unwrap_or_default();
            let (first, count) = old.split_once(',').unwrap_or((old, "1"));
            let numbers = (first.parse::<usize>()?..).take(count.parse()?);
            lines.extend(numbers.map(|number| format!("{file}:{number}")));
        }
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "\nfailures:\n\n---- all stdout ----\n\nthread 'all' panicked at sql/tests/logic.rs:9:5:\n\
        2 failures\na.slt:3: SELECT 1\n\ngave\n1\n\nb.slt:70: SELECT 'x: y'\n\ncompleted\n\n\n\
        failures:\n    all\n\ntest result: FAILED. 1 passed; 1 failed; 0 ignored\n";

    #[test]
    fn each_failed_record_is_named() {
        assert_eq!(Vec::from_iter(failed_records(LOG).unwrap().failed), ["a.slt:3", "b.slt:70"]);
    }

    #[test]
    fn a_panic_or_an_unread_failure_is_an_error() {
        assert!(failed_records(&LOG.replace("2 failures", "index out of bounds")).is_err());
        assert!(failed_records(&LOG.replace("2 failures", "3 failures")).is_err());
    }

    #[test]
    fn only_changed_and_removed_lines_of_a_recording_fail() {
        let diff = "diff --git sql/testdata/p/a sql/testdata/p/a\n@@ -4,0 +5 @@\n+new\n@@ -7 +8 @@ x\n\
            -old\n+new\ndiff --git sql/testdata/b sql/testdata/b\n@@ -1,2 +0,0 @@\n-old\n-old\n";
        assert_eq!(Vec::from_iter(removed_lines(diff).unwrap()), ["b:1", "b:2", "p/a:7"]);
    }
}
