//! Runs the README's commands on the last commit, as a new user would.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::process::{Result, create_unprivileged_dir, run_visibly, shell, unprivileged};
use crate::external::servers::{isolated, random_secret};
use crate::portable::rustc;

const STATEMENTS: &str = "CREATE TABLE t AS SELECT 6 AS n; SELECT n * 7 FROM t;\n";
const ANSWER: &str = "42";

/// Gives the user of the current directory a clone, the toolchain and the downloaded crates. The
/// caller's own may lie in a home directory that this user cannot enter.
const FURNISH: &str = r#"set -e
git clone --quiet --no-hardlinks "$1" meridian
mkdir toolchain .cargo tmp
cp -R "$2/bin" "$2/lib" toolchain
cp -R "${CARGO_HOME:-$HOME/.cargo}/registry" .cargo
chown -R --reference=. ."#;

/// `cargo xtask check-install`.
pub(crate) fn check_install(root: &Path) -> Result<()> {
    let readme = fs::read_to_string(root.join("README.md"))?;
    let line = install_command(&readme)?;
    let scratch = Scratch::new()?;
    let mut cargo = shell(&line, &scratch.0);
    cargo.env("URL", format!("file://{}", root.display())).env("CARGO_INSTALL_ROOT", &scratch.0);
    // Cargo assumes that its own checkouts never change. In a shared target directory, it would
    // take another tree's crates for this commit's, and compile nothing.
    run_visibly(cargo.env("CARGO_TARGET_DIR", scratch.0.join("target")))?;
    let mut meridian = isolated(scratch.0.join("bin/meridian"));
    expect_answer(meridian.args(["sql", "app.db"]).current_dir(&scratch.0), &scratch.0)
}

/// `cargo xtask check-readme`. Root hands the commands to `nobody`.
pub(crate) fn check_first_commands(root: &Path) -> Result<()> {
    let readme = fs::read_to_string(root.join("README.md"))?;
    let [demo, tests] = first_commands(&readme)?;
    let scratch = Scratch::new()?;
    let home = &scratch.0;
    create_unprivileged_dir(home)?;
    run_visibly(&mut shell("cargo fetch --locked", root))?;
    let mut furnish = Command::new("sh");
    furnish.args(["-c", FURNISH, "sh"]).arg(root).arg(rustc("--print=sysroot")?);
    run_visibly(furnish.current_dir(home))?;
    let as_user = |line: &str| {
        eprintln!("+ {line}");
        let mut shell = unprivileged(isolated("/bin/sh"), home);
        shell.args(["-c", line]).current_dir(home.join("meridian")).env("TMPDIR", home.join("tmp"));
        shell.env("PATH", format!("{}/toolchain/bin:/usr/bin:/bin", home.display()));
        shell
    };
    expect_answer(&mut as_user(demo), home)?;
    run_visibly(&mut as_user(tests))
}

/// Returns the commands of the README's first shell block.
fn first_commands(readme: &str) -> Result<[&str; 2]> {
    let block = readme.split_once("```sh\n").map_or("", |(_, rest)| rest);
    let lines: Vec<_> = block.lines().take_while(|line| *line != "```").collect();
    Ok(lines.try_into().map_err(|_| "the README's first shell block must have two commands")?)
}

/// Returns the command that installs from Git, which then takes the variable `URL`.
fn install_command(readme: &str) -> Result<String> {
    let is_it = |line: &&str| line.starts_with("cargo install ") && line.contains(" --git URL ");
    let line = readme.lines().find(is_it).ok_or("the README has no `cargo install --git URL`")?;
    Ok(line.replace(" URL ", " \"$URL\" "))
}

/// Types statements into a SQL shell, which must answer them and exit successfully.
fn expect_answer(shell: &mut Command, directory: &Path) -> Result<()> {
    let (input, output) = (directory.join("input.sql"), directory.join("output"));
    fs::write(&input, STATEMENTS)?;
    run_visibly(shell.stdin(File::open(input)?).stdout(File::create(&output)?))?;
    match fs::read_to_string(output)? {
        text if text.lines().any(|line| line == ANSWER) => Ok(()),
        text => Err(format!("expected the line {ANSWER}, but the shell printed {text:?}").into()),
    }
}

/// A temporary directory. It holds gigabytes, so it is removed after a failure too.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> Result<Scratch> {
        let directory = std::env::temp_dir().join(format!("meridian-{}", &random_secret()?[..8]));
        fs::create_dir(&directory)?;
        Ok(Scratch(directory))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The benchmarks rewrite the README, so its changes cannot outdate the steps that run these.
    #[test]
    fn the_readme_has_the_checked_commands() {
        let readme = fs::read_to_string(crate::workspace_root().join("README.md")).unwrap();
        let commands =
            first_commands(&readme).unwrap().map(|line| line.split("  ").next().unwrap());
        assert_eq!(commands, ["cargo run -- demo", "cargo xtask test"]);
        let install = install_command(&readme).unwrap();
        assert_eq!(install, "cargo install --locked --git \"$URL\" meridian");
        assert!(first_commands("```sh\none\n```\n").is_err() && install_command("").is_err());
    }

    #[test]
    fn a_shell_must_answer_and_succeed() {
        let scratch = Scratch::new().unwrap();
        let passes = |line| expect_answer(&mut shell(line, &scratch.0), &scratch.0).is_ok();
        let lines = ["grep -q SELECT && echo 42", "echo 420", "echo 42; false"];
        assert_eq!(lines.map(passes), [true, false, false]);
    }
}
