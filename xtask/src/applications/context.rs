//! The files, logins and checks of one application's run.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::install;
use crate::external::process::{self, Result, Service};
use crate::external::servers::Login;

fn sources(name: &str) -> PathBuf {
    crate::workspace_root().join("cli/clients/applications").join(name)
}

/// Installs an application's Python requirements.
pub(super) fn python(name: &str) -> Result<PathBuf> {
    install::python(name, &sources(name).join("requirements.txt"))
}

/// One run of an application on a server.
pub(super) struct Context {
    /// The directory that the installer returned.
    pub(super) installed: PathBuf,
    /// The working directory. It starts as a copy of the application's scripts.
    pub(super) directory: PathBuf,
    pub(super) log: PathBuf,
    /// The application's login.
    pub(super) login: Login,
    /// The superuser's login to the same database, which is not measured.
    pub(super) root: Login,
    /// The words that follow DISTRIBUTE BY, if this run distributes the database.
    pub(super) tenant: Option<&'static str>,
}

impl Context {
    /// Prepares a working directory in `parent`.
    pub(super) fn new(
        name: &str,
        installed: &Path,
        parent: &Path,
        login: Login,
        root: Login,
    ) -> Result<Context> {
        let directory = parent.join(name);
        process::create_unprivileged_dir(&directory)?;
        let log = directory.with_extension("log");
        let installed = installed.to_owned();
        let context = Context { installed, directory, log, login, root, tenant: None };
        if sources(name).exists() {
            context.copy(&sources(name).join("."))?;
        }
        Ok(context)
    }

    /// Copies a file or directory into the working directory.
    pub(super) fn copy(&self, source: &Path) -> Result<()> {
        self.run(self.command("cp").arg("-R").arg(source).arg(".")).map(drop)
    }

    /// Writes a file in the working directory.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.directory.join(name), text)?)
    }

    /// Creates a command that runs in the working directory with the application's login.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = self.login.command(program);
        command.current_dir(&self.directory).env("DO_NOT_TRACK", "1");
        command.env("HOME", &self.directory).env("PYTHONPATH", &self.directory);
        command
    }

    /// Creates a command from an installed program's name and arguments, separated by spaces.
    pub(super) fn program(&self, line: &str) -> Command {
        let mut words = line.split(' ');
        let mut command = self.command(self.installed.join(words.next().unwrap_or_default()));
        command.args(words);
        command
    }

    /// Runs a command and returns its output.
    pub(super) fn run(&self, command: &mut Command) -> Result<String> {
        process::run(command, &self.log)
    }

    /// Starts a command in the background.
    pub(super) fn start(&self, command: &mut Command) -> Result<Service> {
        Ok(Service::start(command, &self.log)?)
    }

    /// Sends a request such as `GET /path` to a loopback port and returns the successful response.
    pub(super) fn http(&self, port: u16, token: &str, request: &str, json: &str) -> Result<String> {
        let (method, path) = request.split_once(' ').ok_or("the request has no method")?;
        let mut curl = self.command("curl");
        curl.args([
            "-sS",
            "--fail-with-body",
            "-X",
            method,
            &format!("http://127.0.0.1:{port}{path}"),
        ]);
        if !token.is_empty() {
            curl.args(["--oauth2-bearer", token]);
        }
        if !json.is_empty() {
            curl.args(["--json", json]);
        }
        self.run(&mut curl).map_err(|error| format!("{request}: {error}").into())
    }

    /// Distributes the database as its owner, if this run does so. Checks that `table` follows.
    pub(super) fn distribute(&self, table: &str) -> Result<()> {
        let Some(tenant) = self.tenant else { return Ok(()) };
        let owner = Login { port: self.root.port, ..self.login.clone() };
        owner.sql(&format!("ALTER DATABASE {} DISTRIBUTE BY {tenant}", owner.database))?;
        let reversal =
            owner.sql(&format!("EXPLAIN ALTER DATABASE {} DISTRIBUTE NONE", owner.database))?;
        let line = reversal.lines().find(|line| line.contains(&format!(" public.{table}: ")));
        expect_count(line.unwrap_or_default(), "its rows move", 1)
    }

    /// Checks a query's result.
    pub(super) fn expect_rows(&self, query: &str, expected: &str) -> Result<()> {
        match self.root.sql(query)? {
            rows if rows == expected => Ok(()),
            rows => Err(format!("`{query}` returned {rows:?} instead of {expected:?}").into()),
        }
    }
}

/// Checks how often `part` occurs in a response.
pub(super) fn expect_count(response: &str, part: &str, expected: usize) -> Result<()> {
    match response.matches(part).count() {
        found if found == expected => Ok(()),
        found => Err(format!("{part} occurs {found} times, not {expected}, in {response}").into()),
    }
}
