//! `cargo xtask suites`: runs drivers' own test suites on PostgreSQL 15 and on Meridian.

#![expect(clippy::disallowed_methods, reason = "the suites use real files")]

mod list;
mod outcomes;
mod source;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use list::{SUITES, Suite};
use outcomes::{Comparison, REQUIRED_PERCENT};

use crate::external::install;
use crate::external::process::{Result, Service};
use crate::external::servers::{Login, Server, postgres_15_bin, random_secret};

/// A variable that is set inside the network namespace.
const ISOLATED: &str = "XTASK_SUITES_ISOLATED";
const DEADLINE: Duration = Duration::from_secs(3600);
const PYTEST_OPTIONS: &str =
    "-p suite_pytest -q --tb=short --maxfail=0 --timeout=120 --cache-clear";

/// Runs the named suites, or all. Calls `build` once their packages are installed.
pub(crate) fn run(names: &[String], build: impl FnOnce() -> Result<()>) -> Result<()> {
    let known: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(format!("unknown suite \"{name}\": choose from {}", known.join(", ")).into());
    }
    let is_chosen =
        |suite: &&Suite| names.is_empty() || names.iter().any(|name| name == suite.name);
    let chosen: Vec<_> =
        SUITES.iter().filter(is_chosen).map(Installed::new).collect::<Result<_>>()?;
    if std::env::var_os(ISOLATED).is_none() {
        build()?;
        return run_isolated(names);
    }
    let mut failed = Vec::new();
    for installed in chosen {
        if let Err(error) = installed.compare() {
            failed.push(format!("{}: {error}", installed.suite.name));
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(failed.join("\n").into()) }
}

/// Runs this task again in a network namespace that has only loopback.
fn run_isolated(names: &[String]) -> Result<()> {
    let mut unshare = Command::new("unshare");
    if fs::metadata("/proc/self")?.uid() != 0 {
        unshare.args(["--map-current-user", "--keep-caps"]);
    }
    unshare.args(["--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"]);
    unshare.arg(std::env::current_exe()?).arg("suites").args(names).env(ISOLATED, "1");
    unshare.env("PG_BINDIR", postgres_15_bin());
    match unshare.status().map_err(|error| format!("cannot start unshare: {error}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("the isolated run ended with {status}").into()),
    }
}

fn scripts() -> PathBuf {
    crate::workspace_root().join("cli/clients/suites")
}

struct Installed {
    suite: &'static Suite,
    version: String,
    requirements: String,
    /// The Python environment's programs.
    bin: PathBuf,
    tree: PathBuf,
}

impl Installed {
    fn new(suite: &'static Suite) -> Result<Installed> {
        let file = scripts().join("requirements.txt");
        let (bin, requirements) = (install::python("suites", &file)?, fs::read_to_string(&file)?);
        let version =
            requirements.lines().find_map(|pin| pin.strip_prefix(suite.name)?.strip_prefix("=="));
        let version = version.ok_or("the suite has no pinned version")?.to_owned();
        let tree = source::get(suite, &version, &bin.join("python"))?;
        Ok(Installed { suite, version, requirements, bin, tree })
    }

    /// Prints the share and the failures. Fails if the share is too low.
    fn compare(&self) -> Result<()> {
        let (name, pins) = (self.suite.name, format!("{:?}\n{}", self.suite, self.requirements));
        let control = install::cached(&format!("{name}-control"), &pins, |directory| {
            let outcomes = self.run_on("postgresql", Server::postgres)?;
            fs::create_dir_all(directory)?;
            Ok(fs::write(directory.join("outcomes.tsv"), outcomes)?)
        })?;
        let postgres = fs::read_to_string(control.join("outcomes.tsv"))?;
        let meridian = self.run_on("meridian", Server::meridian_single)?;
        let comparison = Comparison::new(&postgres, &meridian);
        let (passed, total) = (comparison.passed(), comparison.total);
        let percent = 100.0 * passed as f64 / total as f64;
        println!("{name} {}: {passed} of {total} ({percent:.1}%)", self.version);
        for (test, reason) in &comparison.failures {
            println!("  {test}: {reason}");
        }
        match comparison.is_sufficient() {
            true => Ok(()),
            false => Err(format!("fewer than {REQUIRED_PERCENT}% of the tests pass").into()),
        }
    }

    /// Runs the suite on a new server and returns the outcomes.
    fn run_on(&self, label: &str, start: fn(&Path) -> Result<Server>) -> Result<String> {
        // PostgreSQL may run as a user who cannot enter the workspace.
        let name = format!("{}-{label}-{}", self.suite.name, &random_secret()?[..8]);
        let directory = std::env::temp_dir().join(name);
        eprintln!("running {} on {label}, with logs in {}", self.suite.name, directory.display());
        let server = start(&directory)?;
        // asyncpg's tests name this database.
        let login = Login { database: "postgres".into(), ..server.root.clone() };
        if !login.sql("SHOW server_version_num")?.starts_with("15") {
            return Err("PG_BINDIR must contain PostgreSQL 15".into());
        }
        for statement in self.suite.setup {
            login.sql(statement)?;
        }
        let (file, mut python) = (directory.join("outcomes.tsv"), self.command(&login)?);
        python.env("SUITE_OUTCOMES", &file).env("HOME", &directory);
        let mut tests = Service::start(&mut python, &directory.join("tests.log"))?;
        tests.deadline = DEADLINE;
        let ending: Result<()> = tests.finish().map_err(Into::into);
        let outcomes = fs::read_to_string(file).unwrap_or_default();
        if outcomes::is_complete(&outcomes) {
            return Ok(outcomes);
        }
        ending.and(Err("no test passed".into()))
    }

    fn command(&self, login: &Login) -> Result<Command> {
        let mut python = login.command(self.bin.join("python"));
        let url = format!("{}@127.0.0.1:{}/{}", login.user, login.port, login.database);
        // `-P` keeps the unbuilt driver in the source tree from hiding the installed one.
        if self.suite.arguments.starts_with("-m") {
            python.arg("-P");
        }
        python.args(self.suite.arguments.replace("{url}", &url).split(' '));
        if !self.suite.excluded.is_empty() {
            python.arg("-k").arg(format!("not ({})", self.suite.excluded.join(" or ")));
        }
        python.env_remove("PGPASSWORD").env_remove("PGSSLMODE").current_dir(&self.tree);
        python.env("PATH", format!("{}:{}", self.bin.display(), std::env::var("PATH")?));
        python.env("PYTHONPATH", scripts()).env("PYTEST_ADDOPTS", PYTEST_OPTIONS);
        // The fixed seed gives parameterized tests the same names on both servers.
        python.env("PYTHONHASHSEED", "0").env("PYTHONPYCACHEPREFIX", self.bin.join("../bytecode"));
        Ok(python)
    }
}
