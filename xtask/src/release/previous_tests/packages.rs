//! The previous release's tests of the Python and npm packages, on today's packages.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use super::outcome::{NO_SUMMARY, Outcome, count, run_tests};
use crate::external::install;
use crate::external::process::{Result, run_visibly, shell};
use crate::external::servers::default_binary;
use crate::release::builds::export_previous;

const PYTHON: &str = "cli/packaging/python";
const NPM: &str = "cli/packaging/npm";

/// The tests are named `python/ID` and `npm/TITLE`.
pub(super) fn run(root: &Path, directory: &Path) -> Result<Outcome> {
    export_previous(root, &format!("{PYTHON}/tests {NPM}/test"), directory)?;
    let mut outcome = Outcome::default();

    let bin = install::python("python-package", &root.join(PYTHON).join("requirements.txt"))?;
    let mut pytest = Command::new(bin.join("pytest"));
    pytest.args(["-q", "-rfEs", "--color=no", "-p", "no:cacheprovider", "tests"]);
    pytest.current_dir(directory.join(PYTHON)).env("MERIDIAN_BINARY", default_binary());
    pytest.env("PYTHONPATH", root.join(PYTHON)).env("PYTEST_PLUGINS", "meridian.pytest_plugin");
    outcome.add("python/", run_tests(&mut pytest, &directory.join("python.log"), of_pytest)?);

    install::npm_project(&root.join(NPM))?;
    run_visibly(&mut shell("npm run --silent build", &root.join(NPM)))?;
    for name in ["dist", "node_modules", "package.json"] {
        symlink(root.join(NPM).join(name), directory.join(NPM).join(name))?;
    }
    let mut node = shell("node --test --test-reporter=tap test/*.test.mjs", &directory.join(NPM));
    node.env("MERIDIAN_BINARY", default_binary());
    outcome.add("npm/", run_tests(&mut node, &directory.join("npm.log"), of_tap)?);
    Ok(outcome)
}

/// Reads pytest's last summary. The plugin's tests run pytest themselves, and may print others.
fn of_pytest(log: &str) -> Result<Outcome> {
    let (before, summary) = log.trim_end().rsplit_once('\n').ok_or(NO_SUMMARY)?;
    // An error lies outside the test functions, and may hide any number of them.
    if ["error", "errors", "skipped"].iter().any(|word| count(summary, word) > 0) {
        return Err("some tests did not run".into());
    }
    let names = before.lines().rev().take_while(|line| !line.contains("short test summary info"));
    let names = names.filter_map(|line| line.strip_prefix("FAILED ")?.split(" - ").next());
    let failed = names.map(String::from).collect();
    Outcome::new(count(summary, "passed"), count(summary, "failed"), failed)
}

/// Reads the output of Node's test runner.
fn of_tap(log: &str) -> Result<Outcome> {
    let total = |name: &str| {
        let number = |line: &str| line.strip_prefix(name)?.parse::<usize>().ok();
        log.lines().rev().find_map(number).ok_or(NO_SUMMARY)
    };
    let failed = log.lines().map(str::trim_start).filter_map(|line| line.strip_prefix("not ok "));
    let failed = failed.filter_map(|line| Some(line.split_once(" - ")?.1.to_owned()));
    let passed = total("# pass ")?;
    Outcome::new(passed, total("# tests ")?.saturating_sub(passed), failed.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pytest_is_judged_by_its_last_summary() {
        let log = "= short test summary info =\nFAILED inner.py::x\n1 failed in 1s\n\
            = short test summary info =\nFAILED a.py::t[b c] - assert 1\n1 failed, 4 passed in 2s\n";
        let outcome = of_pytest(log).unwrap();
        assert_eq!(
            (outcome.total, Vec::from_iter(outcome.failed)),
            (5, vec!["a.py::t[b c]".into()])
        );
        for summary in ["2 failed, 4 passed", "1 failed, 1 error", "1 failed, 1 skipped"] {
            assert!(of_pytest(&log.replace("1 failed, 4 passed", summary)).is_err(), "{summary}");
        }
        assert!(of_pytest("\nno tests ran in 0.01s\n").is_err());
    }

    #[test]
    fn each_javascript_test_passes_or_is_named() {
        let log = "ok 1 - opens\nnot ok 2 - closes - twice\n1..2\n# tests 2\n# pass 1\n# fail 1\n";
        assert_eq!(Vec::from_iter(of_tap(log).unwrap().failed), ["closes - twice"]);
        assert!(of_tap(&log.replace("# tests 2", "# tests 3")).is_err());
        assert!(of_tap("ok 1 - opens\n").is_err());
    }
}
