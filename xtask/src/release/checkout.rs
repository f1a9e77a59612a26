//! The commit that a release checks.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::process::Result;

/// All files but the figures and seeds that the steps themselves write.
const SOURCES: &str = ". :!README.md :!docs/reference/performance.* :!.ci/mutant-seeds.tsv";

/// A work tree, and its commit when the task began.
pub(super) struct Checkout {
    pub(super) root: PathBuf,
    pub(super) head: String,
}

impl Checkout {
    pub(super) fn at(root: &Path) -> Result<Checkout> {
        Ok(Checkout { root: root.to_owned(), head: git(root, "rev-parse --short=8 HEAD")? })
    }

    /// Fails unless the work tree still has exactly the sources of that commit.
    pub(super) fn require_frozen(&self) -> Result<()> {
        let head = Checkout::at(&self.root)?.head;
        if head != self.head {
            return Err(format!(
                "the run began on commit {}, but {head} is checked out",
                self.head
            )
            .into());
        }
        match git(&self.root, &format!("status --porcelain -- {SOURCES}"))?.lines().next() {
            Some(line) => Err(format!("a release checks one commit: commit `{line}`").into()),
            None => Ok(()),
        }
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
