//! A user's new directory outside the checkout.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::process::{Result, run};

/// The directory of one step. The steps of a run share a virtual environment beside it.
pub(super) struct Project {
    /// The checkout.
    pub(super) root: PathBuf,
    pub(super) directory: PathBuf,
    packages: PathBuf,
    readme: String,
}

impl Project {
    pub(super) fn new(root: &Path, packages: &Path, directory: &Path) -> Result<Project> {
        fs::create_dir(directory)?;
        let readme = fs::read_to_string(root.join("README.md"))?;
        let [root, packages, directory] = [root, packages, directory].map(Path::to_owned);
        Ok(Project { root, directory, packages, readme })
    }

    /// Returns the README's first code block in a language that contains `needle`.
    pub(super) fn example(&self, language: &str, needle: &str) -> Result<String> {
        let blocks = self.readme.split("```").skip(1).step_by(2);
        let mut blocks =
            blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
        let found = blocks.find(|block| block.contains(needle));
        Ok(found.ok_or(format!("the README has no {language} block with `{needle}`"))?.to_owned())
    }

    /// Returns the README's first line that begins with `start`.
    pub(super) fn readme_line(&self, start: &str) -> Result<&str> {
        let found = self.readme.lines().find(|line| line.starts_with(start));
        Ok(found.ok_or(format!("the README has no line `{start} ...`"))?)
    }

    pub(super) fn install_wheel(&self) -> Result<()> {
        if !self.directory.with_file_name("venv").join("bin/meridian").exists() {
            self.shell("python3 -m venv ../venv")?;
            self.shell(self.readme_line("pip install")?)?;
        }
        Ok(())
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.directory.join(name), text)?)
    }

    /// Returns a command that runs a script with only the installed copy of Meridian.
    pub(super) fn command(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("PATH=$VIRTUAL_ENV/bin:$PATH\n{script}")]);
        for (name, _) in std::env::vars_os() {
            let prefixes = ["MERIDIAN", "PG", "PYTHON", "PYTEST", "DJANGO"];
            if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                shell.env_remove(name);
            }
        }
        shell.env("VIRTUAL_ENV", self.directory.with_file_name("venv"));
        shell.env("PACKAGES", &self.packages).env("SOURCES", self.root.join("cli/packaging"));
        shell.current_dir(&self.directory);
        shell
    }

    /// Runs a script, which must succeed, and returns its output.
    pub(super) fn shell(&self, script: &str) -> Result<String> {
        run(&mut self.command(script), &self.directory.with_extension("log"))
    }
}

/// Prints an output, or fails if it is not the expected one.
pub(super) fn expect(output: &str, expected: &str) -> Result<()> {
    if output != expected {
        return Err(format!("expected {expected:?}, but found {output:?}").into());
    }
    println!("{output}");
    Ok(())
}
