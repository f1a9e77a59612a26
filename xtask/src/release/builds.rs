//! The binaries that a release checks: its own, and the previous release's.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::record::Record;
use crate::external::install::{cached, target_dir};
use crate::external::process::{Result, run_visibly, shell};
use crate::tasks::BUILD_BOTH;

/// Release 0.3.0.
pub(super) const PREVIOUS_RELEASE: &str = "6d1896d8";
/// Makes `cli/build.rs` embed this commit instead of the checked-out one.
const COMMIT_VARIABLE: &str = "MERIDIAN_BUILD_COMMIT";

/// Puts the commit's binary and harness beside its record, where later builds do not replace them.
pub(super) fn build(record: &Record) -> Result<()> {
    let Record { checkout, directory } = record;
    if directory.join("bin").exists() {
        return Ok(());
    }
    run_visibly(shell(BUILD_BOTH, &checkout.root).env(COMMIT_VARIABLE, &checkout.head))?;
    checkout.require_frozen()?;
    let partial = directory.join("bin.partial");
    fs::create_dir_all(&partial)?;
    for program in ["meridian", "jepsen-style-tests"] {
        fs::copy(target_dir().join("release").join(program), partial.join(program))?;
    }
    Ok(fs::rename(partial, directory.join("bin"))?)
}

/// Makes a task use the programs of [`build`].
pub(super) fn select(record: &Record, task: &mut Command) {
    task.env("MERIDIAN", record.directory.join("bin/meridian"));
    task.env(COMMIT_VARIABLE, &record.checkout.head);
}

/// Copies files of the previous release into a directory. Spaces separate the paths.
pub(super) fn export_previous(root: &Path, paths: &str, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    let unpack = format!("git archive {PREVIOUS_RELEASE} {paths} | tar -x -C");
    run_visibly(shell(&unpack, root).arg(directory))
}

/// Returns the previous release's binary: `MERIDIAN_PREVIOUS`, or else a build of its commit.
pub(crate) fn previous(root: &Path) -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("MERIDIAN_PREVIOUS") {
        return Ok(root.join(binary));
    }
    let directory = cached("previous-release", PREVIOUS_RELEASE, |directory| {
        let sources = directory.join("sources");
        export_previous(root, ".", &sources)?;
        // Optimization changes no format, and would take most of an hour.
        run_visibly(shell("cargo build --locked -p meridian", &sources).envs([
            ("CARGO_PROFILE_DEV_OPT_LEVEL", "0"),
            ("CARGO_PROFILE_DEV_DEBUG", "false"),
            ("CARGO_INCREMENTAL", "0"),
            ("CARGO_TARGET_DIR", "target"),
            (COMMIT_VARIABLE, PREVIOUS_RELEASE),
        ]))?;
        fs::rename(sources.join("target/debug/meridian"), directory.join("meridian"))?;
        Ok(fs::remove_dir_all(sources)?)
    })?;
    Ok(directory.join("meridian"))
}
