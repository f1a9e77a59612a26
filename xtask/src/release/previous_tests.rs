//! `cargo xtask previous-tests`: runs the previous release's own tests, unchanged, on this build.

mod outcome;

mod commands;
mod packages;
mod sql;

use std::fs;
use std::path::Path;

use self::outcome::{LIST, Outcome, accepted_failures};
use crate::external::install::target_dir;
use crate::external::process::Result;

const USAGE: &str = "usage: cargo xtask previous-tests sql|commands|packages";

/// A name, and the function that takes the checkout and an empty directory and runs the tests.
type Suite = (&'static str, fn(&Path, &Path) -> Result<Outcome>);

const CHANGELOG: &str = "CHANGELOG.md";
const SUITES: &[Suite] =
    &[("sql", sql::run), ("commands", commands::run), ("packages", packages::run)];

/// Fails unless exactly those tests of a suite fail that the list accepts.
pub(crate) fn run(root: &Path, args: &[String], build: impl FnOnce() -> Result<()>) -> Result<()> {
    let (name, suite) = SUITES.iter().find(|suite| args == [suite.0]).ok_or(USAGE)?;
    let list = fs::read_to_string(root.join(LIST))?;
    let accepted = accepted_failures(&list, &fs::read_to_string(root.join(CHANGELOG))?, name)?;
    build()?;
    let directory = target_dir().join("previous-tests").join(name);
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    eprintln!("tests and logs: {}", directory.display());
    let outcome = suite(root, &directory)?;
    println!("{} of {} tests failed", outcome.failed.len(), outcome.total);
    outcome.check(&accepted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_of_the_list_belongs_to_a_suite() {
        let list = fs::read_to_string(crate::workspace_root().join(LIST)).unwrap();
        let changelog = fs::read_to_string(crate::workspace_root().join(CHANGELOG)).unwrap();
        let counts =
            SUITES.iter().map(|suite| accepted_failures(&list, &changelog, suite.0).unwrap().len());
        let lines = list.lines().filter(|line| !line.starts_with('#'));
        assert_eq!(counts.sum::<usize>(), lines.count());
    }
}
