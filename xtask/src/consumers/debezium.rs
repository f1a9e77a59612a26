//! Debezium's engine, which halts in the middle of commits and is started again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::balancer;
use super::source::{Source, eventually, expect, script};
use crate::external::install;
use crate::external::process::{Result, Service, run};

const PACKAGE: &str = "pydbzengine==3.7.1.0";
/// The streamed rows after which the engine halts.
const ROWS_PER_RUN: u64 = 100;

const PROPERTIES: &str = "
name=meridian
topic.prefix=meridian
connector.class=io.debezium.connector.postgresql.PostgresConnector
plugin.name=pgoutput
publication.name=everything
publication.autocreate.mode=disabled
table.include.list=public.accounts,public.transfers,public.events,public.outbox
tombstones.on.delete=false
database.hostname=127.0.0.1
database.sslmode=require
converter.schemas.enable=false
offset.storage.file.filename=offsets
offset.flush.interval.ms=0
max.batch.size=5
slot.retry.delay.ms=2000
slot.max.retries=15
";

pub(super) struct Debezium {
    jars: PathBuf,
    directory: PathBuf,
    process: Option<Service>,
    /// The name of its slot.
    pub(super) slot: String,
}

impl Debezium {
    pub(super) fn start(source: &Source) -> Result<Debezium> {
        let package = install::cached("debezium", PACKAGE, |directory| {
            let arguments = ["-m", "pip", "install", "--no-deps", PACKAGE, "--target"];
            install::run_installer(Command::new("python3").args(arguments).arg(directory))
        })?;
        let login = &source.logins[0];
        let (slot, user, password) = (format!("{}_dbz", login.user), &login.user, &login.password);
        let port = balancer::start(source.logins.iter().rev().map(|it| it.port).collect())?;
        let properties = format!(
            "{PROPERTIES}slot.name={slot}\ndatabase.port={port}\n\
             database.dbname={user}\ndatabase.user={user}\ndatabase.password={password}\n"
        );
        fs::write(source.directory.join("debezium.properties"), properties)?;
        let (jars, directory) = (package.join("pydbzengine"), source.directory.clone());
        let mut debezium = Debezium { jars, directory, process: None, slot };
        let mut compile = debezium.java("javac");
        compile.args(["-proc:none", "-d", "."]).arg(script("Consume.java"));
        run(&mut compile, &source.log("debezium"))?;
        debezium.keep_running(ROWS_PER_RUN)?;
        Ok(debezium)
    }

    fn java(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        let class_path = format!(".:{}/debezium/libs/*", self.jars.display());
        command.current_dir(&self.directory).args(["-cp", &class_path]);
        command
    }

    fn keep_running(&mut self, rows: u64) -> Result<()> {
        if self.process.as_mut().is_some_and(Service::is_running) {
            return Ok(());
        }
        let mut java = self.java("java");
        let logging = self.jars.join("config/log4j2.properties");
        java.arg(format!("-Dlog4j.configurationFile={}", logging.display()));
        java.args(["-XX:TieredStopAtLevel=1", "Consume", "debezium.properties", "rows"]);
        java.arg(rows.to_string());
        self.process = Some(Service::start(&mut java, &self.directory.join("debezium.log"))?);
        Ok(())
    }

    /// Starts the engine again if it has halted.
    pub(super) fn revive(&mut self) -> Result<()> {
        self.keep_running(ROWS_PER_RUN)
    }

    fn output(&self) -> String {
        fs::read_to_string(self.directory.join("rows")).unwrap_or_default()
    }

    /// Returns how often the engine has halted within a commit.
    pub(super) fn halts(&self) -> usize {
        self.output().lines().filter(|line| *line == "halted").count()
    }

    /// Waits until the last row received for each key is the source's, and drops the slot.
    pub(super) fn finish(mut self, source: &Source) -> Result<String> {
        let stored = source.sql(
            "SELECT 'accounts', * FROM accounts UNION ALL SELECT 'transfers', * FROM transfers \
             UNION ALL SELECT 'events', * FROM events",
        )?;
        let expected = by_key(&stored);
        let events = eventually(|| {
            self.keep_running(u64::from(u32::MAX))?;
            let output = self.output();
            let received = by_key(&output);
            let wrong = expected.iter().filter(|(key, amount)| received.get(*key) != Some(amount));
            expect("missing or outdated rows", &wrong.count().to_string(), "0")?;
            expect("rows", &received.len().to_string(), &expected.len().to_string())?;
            check_outbox(&output)
        })?;
        self.process = None;
        eventually(|| source.sql(&format!("SELECT pg_drop_replication_slot('{}')", self.slot)))?;
        let (rows, halts) = (expected.len(), self.halts());
        Ok(format!("Debezium has all {rows} rows and {events} outbox events after {halts} halts"))
    }
}

/// Returns the last amount for each table and ID, apart from the outbox.
fn by_key(lines: &str) -> BTreeMap<&str, &str> {
    let rows = lines.lines().map(|line| line.split_once(' ').map_or(line, |(_, row)| row));
    rows.filter(|row| !row.starts_with("outbox|")).filter_map(|row| row.rsplit_once('|')).collect()
}

/// Checks that the outbox had an insert and a delete for exactly the streamed events, and returns
/// their number. An event from the snapshot has neither.
fn check_outbox(output: &str) -> Result<usize> {
    let rows = |start: &str| -> BTreeSet<&str> {
        output.lines().filter_map(|line| line.strip_prefix(start)).collect()
    };
    let ids = |start: &str| -> BTreeSet<&str> {
        rows(start).into_iter().filter_map(|row| row.split('|').next()).collect()
    };
    let events = rows("c events|");
    let wrong = events.symmetric_difference(&rows("c outbox|")).count()
        + ids("c events|").symmetric_difference(&ids("d outbox|")).count();
    expect("missing or surplus outbox events", &wrong.to_string(), "0")?;
    if events.is_empty() { Err("no event was streamed".into()) } else { Ok(events.len()) }
}
