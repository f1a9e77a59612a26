//! The database whose changes a check streams.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::external::process::Result;
use crate::external::servers::{Login, Server, random_secret};

/// The sum of all accounts.
pub(super) const TOTAL: u32 = 100_000;
/// The longest wait for a consumer.
const PATIENCE: Duration = Duration::from_secs(240);

const BANK: &str = "
    CREATE TABLE accounts (id int PRIMARY KEY, amount int NOT NULL);
    CREATE TABLE transfers (id bigserial PRIMARY KEY, amount int NOT NULL);
    CREATE TABLE events (id bigserial PRIMARY KEY, amount int NOT NULL);
    CREATE TABLE outbox (id bigint PRIMARY KEY, amount int NOT NULL);
    INSERT INTO accounts SELECT id, 1000 FROM generate_series(1, 100) id";

/// A database with the bank's tables, and the publication `everything`.
pub(super) struct Source {
    /// For each node, the login of the database's owner, who has REPLICATION but is no superuser.
    pub(super) logins: Vec<Login>,
    pub(super) directory: PathBuf,
}

impl Source {
    pub(super) fn create(cluster: &Server, name: &str, parent: &Path) -> Result<Source> {
        let (name, password) = (format!("to_{name}"), random_secret()?);
        let root = &cluster.root;
        root.sql(&format!("CREATE ROLE {name} LOGIN REPLICATION PASSWORD '{password}'"))?;
        root.sql(&format!("CREATE DATABASE {name} OWNER {name}"))?;
        let root = Login { database: name.clone(), ..root.clone() };
        root.sql("CREATE PUBLICATION everything FOR ALL TABLES")?;
        let owner = Login { user: name.clone(), password, ..root };
        owner.sql(BANK)?;
        let logins =
            cluster.logins().into_iter().map(|it| Login { port: it.port, ..owner.clone() });
        let directory = parent.join(name);
        fs::create_dir(&directory)?;
        Ok(Source { logins: logins.collect(), directory })
    }

    /// Runs SQL on the first node that can.
    pub(super) fn sql(&self, text: &str) -> Result<String> {
        let mut result = Err("the cluster has no nodes".into());
        for login in &self.logins {
            result = result.or_else(|_: Box<dyn std::error::Error>| login.sql(text));
        }
        result
    }

    pub(super) fn log(&self, name: &str) -> PathBuf {
        self.directory.join(name).with_extension("log")
    }
}

/// Returns the path of a script.
pub(super) fn script(name: &str) -> PathBuf {
    crate::workspace_root().join("cli/clients/consumers").join(name)
}

/// Repeats `check` until it succeeds, and returns its last error if that takes too long.
pub(super) fn eventually<T>(mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match check() {
            Err(_) if began.elapsed() < PATIENCE => std::thread::sleep(Duration::from_secs(1)),
            result => return result,
        }
    }
}

/// Fails unless two results are equal.
pub(super) fn expect(what: &str, found: &str, expected: &str) -> Result<()> {
    match found == expected {
        true => Ok(()),
        false => Err(format!("{what}: found {found:?} instead of {expected:?}").into()),
    }
}
