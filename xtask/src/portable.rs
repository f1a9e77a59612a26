//! Compiles the packages' binary so that it also runs on older systems than the build machine.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::install::{self, run_installer};
use crate::external::process::{Result, run_visibly, shell};

/// The minor version of glibc in RHEL 8 and Debian 10.
pub(crate) const GLIBC: u32 = 28;
/// The first version for Apple's processors.
const MACOS: &str = "11.0";

/// A release build for this machine's processor, in a target directory of its own.
pub(crate) struct Build<'a> {
    root: &'a Path,
    pub(crate) directory: PathBuf,
    target: String,
}

impl Build<'_> {
    pub(crate) fn new<'a>(root: &'a Path, name: &str) -> Result<Build<'a>> {
        let directory = install::target_dir().join(name);
        Ok(Build { root, directory, target: rustc("--print=host-tuple")? })
    }

    /// Removes the workspace's compiled crates, and keeps their dependencies.
    pub(crate) fn clean(&self) -> Result<()> {
        let mut clean = shell("cargo clean --release --workspace", self.root);
        run_visibly(clean.args(["--target", &self.target, "--target-dir"]).arg(&self.directory))
    }

    /// Compiles the binary with these variables, and returns its path.
    pub(crate) fn run(&self, variables: &[(&str, &str)]) -> Result<PathBuf> {
        let arguments = "--release --locked -p meridian";
        let mut cargo = if self.target.ends_with("-linux-gnu") {
            // Zig's C compiler and linker have the headers and symbols of each version of glibc.
            let tools = install::python("zig", &self.root.join("xtask/requirements-zig.txt"))?;
            let line = format!("PATH=\"$TOOLS:$PATH\" cargo-zigbuild zigbuild {arguments}");
            let mut cargo = shell(&line, self.root);
            cargo.env("TOOLS", tools).arg(format!("--target={}.2.{GLIBC}", self.target));
            cargo
        } else {
            let mut cargo = shell(&format!("cargo build {arguments}"), self.root);
            cargo.env("MACOSX_DEPLOYMENT_TARGET", MACOS).args(["--target", &self.target]);
            cargo
        };
        run_visibly(
            cargo.arg("--target-dir").arg(&self.directory).envs(variables.iter().copied()),
        )?;
        Ok(self.directory.join(&self.target).join("release/meridian"))
    }
}

/// Returns the compiler's answer to an option such as `-vV`.
pub(crate) fn rustc(question: &str) -> Result<String> {
    Ok(run_installer(Command::new("rustc").arg(question))?.trim().to_owned())
}
