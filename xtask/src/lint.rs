//! `cargo xtask lint-scripts` and `lint-packages`: the checks of code that is not Rust.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::install;
use crate::external::process::Result;

/// The linted directories, below `cli/clients`.
const DIRECTORIES: [&str; 5] = ["applications", "consumers", "parallel_reads", "pglite", "suites"];

/// Runs Ruff, mypy, ESLint and ShellCheck. ESLint comes from the web console's tools.
pub(crate) fn scripts(root: &Path) -> Result<()> {
    let clients = root.join("cli/clients");
    let bin = install::python("lint", &clients.join("lint/requirements.txt"))?;
    let mut files = Vec::new();
    for directory in DIRECTORIES.map(|name| clients.join(name)).iter().filter(|path| path.exists())
    {
        collect_files(directory, &mut files)?;
    }
    let check = |extension: &str, program: &Path, arguments: &str| -> Result<()> {
        let matches = |file: &&PathBuf| file.extension().is_some_and(|found| found == extension);
        let files: Vec<_> = files.iter().filter(matches).collect();
        let mut linter = Command::new(program);
        linter.current_dir(&clients).env("MYPY_CACHE_DIR", install::cache().join("mypy"));
        match files.is_empty() || linter.args(arguments.split(' ')).args(files).status()?.success()
        {
            true => Ok(()),
            false => Err(format!("`{} {arguments}` found problems", program.display()).into()),
        }
    };
    check("py", &bin.join("ruff"), "check --no-cache --config lint/ruff.toml")?;
    check("py", &bin.join("ruff"), "format --diff --no-cache --config lint/ruff.toml")?;
    check("py", &bin.join("mypy"), "--config-file lint/mypy.ini")?;
    let eslint = root.join("node/console/node_modules/.bin/eslint");
    let config = "--config ../../node/console/eslint.config.js";
    check("mjs", &eslint, &format!("{config} --rule no-undef:error --max-warnings 0"))?;
    check("sh", Path::new("shellcheck"), "-x")
}

/// Runs Ruff and mypy on the Python package, and Prettier, ESLint and tsc on the npm package.
pub(crate) fn packages(root: &Path) -> Result<()> {
    let (python, npm) = (root.join("cli/packaging/python"), root.join("cli/packaging/npm"));
    let bin = install::python("lint", &root.join("cli/clients/lint/requirements.txt"))?;
    let libraries = install::python("python-package", &python.join("requirements.txt"))?;
    install::npm_project(&npm)?;
    let check = |directory: &Path, program: &Path, arguments: &[&str]| -> Result<()> {
        let mut linter = Command::new(program);
        linter.current_dir(directory).env("MYPY_CACHE_DIR", install::cache().join("mypy"));
        match linter.args(arguments).status()?.success() {
            true => Ok(()),
            false => Err(format!("{} found problems", program.display()).into()),
        }
    };
    check(&python, &bin.join("ruff"), &["check", "--no-cache"])?;
    check(&python, &bin.join("ruff"), &["format", "--diff", "--no-cache"])?;
    let interpreter = libraries.join("python");
    check(&python, &bin.join("mypy"), &["--python-executable", &interpreter.to_string_lossy()])?;
    check(&npm, Path::new("npm"), &["run", "lint"])
}

fn collect_files(directory: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in directory.read_dir()? {
        match entry?.path() {
            path if path.is_dir() => collect_files(&path, files)?,
            path => files.push(path),
        }
    }
    Ok(())
}
