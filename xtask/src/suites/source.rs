//! Downloads and unpacks the suites.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::list::{Source, Suite};
use crate::external::install::{cached, debian_source, run_installer};
use crate::external::process::Result;

/// Returns the suite's source tree. A variable such as `PSYCOPG_SOURCE` replaces the download.
pub(super) fn get(suite: &Suite, version: &str, python: &Path) -> Result<PathBuf> {
    let variable = format!("{}_SOURCE", suite.name.to_uppercase());
    if let Some(tree) = std::env::var_os(&variable) {
        return Ok(crate::workspace_root().join(tree));
    }
    let tree = cached(&format!("{}-source", suite.name), version, |tree| {
        let downloads = tree.join("downloads");
        fs::create_dir_all(&downloads)?;
        match suite.source {
            Source::PyPi => {
                let download = "-m pip download --no-deps --no-binary=:all: --no-build-isolation";
                let mut pip = Command::new(python);
                pip.args(download.split(' ')).arg(format!("{}=={version}", suite.name));
                run_installer(pip.current_dir(&downloads))?;
            }
            Source::Debian { package, release } => debian_source(package, release, &downloads)?,
        }
        let endings = [format!("-{version}.tar."), format!("_{version}.orig.tar.")];
        let archive = fs::read_dir(&downloads)?.flatten().find(|file| {
            endings.iter().any(|ending| file.file_name().to_string_lossy().contains(ending))
        });
        let archive = archive.ok_or("the registry has another version")?.path();
        let unpack = ["--strip-components=1", "--no-same-owner", "-xf"];
        run_installer(Command::new("tar").args(unpack).arg(archive).current_dir(tree))?;
        Ok(fs::remove_dir_all(downloads)?)
    });
    let hint = format!("Set {variable} to use a source tree of {} {version}.", suite.name);
    tree.map_err(|error| format!("{error}\n{hint}").into())
}
