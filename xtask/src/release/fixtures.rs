//! The stores and the backup that each release leaves for the tests of later ones.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::process::{Result, run_visibly};
use crate::external::servers::default_binary;

const FIXTURES: &str = "cli/tests/fixtures";
const ARCHIVES: [&str; 3] = ["store.tar.gz", "cluster.tar.gz", "backup.tar.gz"];
const VERSION: &str = env!("CARGO_PKG_VERSION");

fn directory(root: &Path, version: &str) -> PathBuf {
    root.join(FIXTURES).join(format!("release-{version}"))
}

/// `cargo xtask write-fixtures`. Calls `build` for the binary that writes them.
pub(crate) fn write(root: &Path, build: impl FnOnce() -> Result<()>) -> Result<()> {
    let directory = directory(root, VERSION);
    require_unwritten(&directory)?;
    build()?;
    let mut script = Command::new(root.join(FIXTURES).join("write.sh"));
    run_visibly(script.arg(default_binary()).arg(directory).env("XTASK", std::env::current_exe()?))
}

/// Fails unless this version has its archives.
pub(crate) fn require_own(root: &Path) -> Result<()> {
    require_written(&directory(root, VERSION))
}

fn require_written(directory: &Path) -> Result<()> {
    match ARCHIVES.iter().map(|name| directory.join(name)).find(|archive| !archive.is_file()) {
        Some(it) => {
            Err(format!("{} is missing: run `cargo xtask write-fixtures`", it.display()).into())
        }
        None => Ok(()),
    }
}

/// A later build must not replace what a release has written.
fn require_unwritten(directory: &Path) -> Result<()> {
    let name = directory.display();
    if ARCHIVES.iter().any(|archive| directory.join(archive).exists()) {
        return Err(
            format!("{name} has archives: raise the version, or delete unreleased ones").into()
        );
    }
    match directory.join("load.sql").is_file() {
        true => Ok(()),
        false => {
            Err(format!("{name} needs scripts, as in the previous release's directory").into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn archives_are_required_and_never_replaced() {
        let [released, future] =
            ["0.2.0", "99.0.0"].map(|it| directory(&crate::workspace_root(), it));
        require_written(&released).unwrap();
        assert!(require_unwritten(&released).unwrap_err().to_string().contains("has archives"));
        assert!(require_written(&future).is_err());
        assert!(require_unwritten(&future).unwrap_err().to_string().contains("needs scripts"));
    }

    #[test]
    fn a_process_test_names_each_directory_with_archives() {
        let root = crate::workspace_root();
        let tests = ["released_store", "released_backup", "migrate_store"]
            .map(|name| fs::read_to_string(root.join(format!("cli/tests/processes/{name}.rs"))))
            .map(|source| source.unwrap())
            .concat();
        let directories = fs::read_dir(root.join(FIXTURES)).unwrap().map(|entry| entry.unwrap());
        for directory in directories.filter(|entry| entry.path().is_dir()) {
            let mut files =
                fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().path());
            let name = directory.file_name().into_string().unwrap();
            let is_named =
                [format!("/{name}/"), format!("\"{name}\"")].iter().any(|it| tests.contains(it));
            assert!(
                is_named || !files.any(|file| file.extension() == Some("gz".as_ref())),
                "{name}"
            );
        }
    }
}
