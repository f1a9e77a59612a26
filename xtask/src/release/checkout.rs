//! Questions to git about the sources of a step.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::process::Result;

/// A set of files: git pathspecs, separated by spaces.
pub(super) type Files = &'static str;

/// The sources of the `meridian` binary.
pub(super) const PRODUCT: Files = "Cargo.toml Cargo.lock rust-toolchain.toml .cargo kv txn sql node cli \
    :!*/tests/* :!*/tests.rs :!*/testdata/* :!*/benches/* :!kv/sim :!sql/testing :!txn/testing \
    :!sql/conformance :!node/console/test :!cli/clients :!cli/packaging";
/// The further sources of the harness.
pub(super) const HARNESS: Files = "jepsen-style-tests/Cargo.toml jepsen-style-tests/src kv/sim";

/// A work tree, and its commit when the task began.
pub(super) struct Checkout {
    pub(super) root: PathBuf,
    pub(super) head: String,
}

impl Checkout {
    pub(super) fn at(root: &Path) -> Result<Checkout> {
        Ok(Checkout { root: root.to_owned(), head: git(root, "rev-parse --short=8 HEAD")? })
    }

    /// Returns the last commit that changed one of the files.
    pub(super) fn last_change(&self, files: Files) -> Result<String> {
        git(&self.root, &format!("log -1 --format=%h --abbrev=8 {} -- {files}", self.head))
    }

    /// Describes how the files differ from those of a commit, if they do.
    pub(super) fn change_since(&self, commit: &str, inputs: &[Files]) -> Result<Option<String>> {
        if git(&self.root, &format!("cat-file -e {commit}^{{commit}}")).is_err() {
            return Ok(Some("this repository lacks that commit".into()));
        }
        let file = self.first_line(&format!("diff --name-only {commit} {}", self.head), inputs)?;
        Ok(file.map(|file| format!("{file} has changed")))
    }

    /// Fails if one of the files has changes that no commit names.
    pub(super) fn require_committed(&self, inputs: &[Files]) -> Result<()> {
        match self.first_line("status --porcelain", inputs)? {
            Some(line) => Err(format!("results are recorded by commit: commit `{line}`").into()),
            None => Ok(()),
        }
    }

    /// Asks about each set separately, so that its exclusions do not apply to the others.
    fn first_line(&self, command: &str, inputs: &[Files]) -> Result<Option<String>> {
        for files in inputs {
            if let Some(line) = git(&self.root, &format!("{command} -- {files}"))?.lines().next() {
                return Ok(Some(line.to_owned()));
            }
        }
        Ok(None)
    }
}

/// Runs git with arguments that are separated by spaces, and returns its trimmed output.
pub(super) fn git(root: &Path, arguments: &str) -> Result<String> {
    let output = Command::new("git").args(arguments.split(' ')).current_dir(root).output();
    let output = output.map_err(|error| format!("cannot start git: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout)?.trim().to_owned()),
        false => Err(format!("git: {}", String::from_utf8_lossy(&output.stderr).trim()).into()),
    }
}
