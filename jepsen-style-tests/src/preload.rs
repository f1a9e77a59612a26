//! Compiles C libraries on demand that intercept a process's system calls.

#![expect(clippy::disallowed_methods, reason = "a compiler takes files")]

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

/// Compiles a library in `directory` and returns its path for `LD_PRELOAD`.
///
/// # Errors
/// When `cc` is missing or the system is not Linux-like.
pub(crate) fn build(directory: &Path, name: &str, text: &str) -> anyhow::Result<PathBuf> {
    let library = std::path::absolute(directory.join(name).with_extension("so"))?;
    let source = library.with_extension("c");
    std::fs::write(&source, text)?;
    let mut cc = Command::new("cc");
    finish(cc.args(["-O", "-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl"))?;
    Ok(library)
}

/// Runs a command to completion.
///
/// # Errors
/// Returns its standard error if it fails.
pub(crate) fn finish(command: &mut Command) -> anyhow::Result<()> {
    let shown = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| shown.clone())?;
    if !output.status.success() {
        bail!("{shown}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
