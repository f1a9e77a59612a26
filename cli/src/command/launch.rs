//! Serves the program that has started a node: publishes addresses, and notices that program's end.

use std::io::Write;
use std::os::unix::process::parent_id;
use std::time::Duration;

use anyhow::{Context, ensure};
use node::real::PinnedPath;

use crate::args::LaunchArgs;

const PARENT_POLL: Duration = Duration::from_millis(100);

/// Completes when the parent process has ended, and never without `--exit-with-parent`.
///
/// This polls, because Linux sends the signal of `PR_SET_PDEATHSIG` as soon as the parent's
/// spawning thread ends.
pub(super) async fn parent_ended(args: &LaunchArgs) {
    if !args.exit_with_parent {
        return std::future::pending().await;
    }
    let parent = args.parent_pid.unwrap_or_else(parent_id);
    while parent_id() == parent {
        tokio::time::sleep(PARENT_POLL).await;
    }
    tracing::info!(parent, "the parent process has ended");
}

/// A file with one line, which appears complete or not at all. It is deleted on drop.
pub(super) struct AddressFile(PinnedPath);

impl AddressFile {
    pub(super) fn write(path: &PinnedPath, line: &str) -> anyhow::Result<AddressFile> {
        let write = || {
            // Renaming would replace a device, a pipe or a link such as /dev/stdout.
            let is_special = path.symlink_metadata().is_ok_and(|found| !found.is_file());
            ensure!(!is_special, "it is not a regular file");
            let absolute = std::path::absolute(path)?;
            let mut file = tempfile::NamedTempFile::new_in(absolute.parent().unwrap_or(&absolute))?;
            writeln!(file, "{line}")?;
            file.persist(&absolute)?;
            Ok(AddressFile(path.clone()))
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }
}

impl Drop for AddressFile {
    fn drop(&mut self) {
        // The reader may have deleted it.
        let _ = std::fs::remove_file(&self.0);
    }
}
