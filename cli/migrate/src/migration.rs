//! One attempt at a migration: its connections, its lock and its state.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};

use crate::connection::{Connection, Endpoint, Interruption};
use crate::definitions::{self, Definitions, PartitionChanges};
use crate::options::Migrate;
use crate::state::State;
use crate::tables::{self, Table};

/// The advisory lock of the command that works on the migration. It gives a second command a clear
/// error. Correctness rests on [`State::begin`] alone.
const WORK_LOCK: &str = "1835365481, 1";
/// The advisory lock of a command that wants to cut over.
const TURN_LOCK: &str = "1835365481, 2";

/// How long the session of a killed command may take to end.
const LOCK_WAIT: Duration = Duration::from_secs(10);
const LOCK_POLL: Duration = Duration::from_millis(100);

/// The command, across its attempts.
pub(crate) struct Job<'a> {
    pub options: &'a Migrate,
    pub source: Endpoint,
    pub target: Endpoint,
    /// The migration's name, once an attempt has read it.
    pub name: RefCell<Option<String>>,
    /// Failed attempts since the last progress.
    pub failures: Cell<u32>,
    pub cutovers: Cell<u32>,
    pub is_verified: Cell<bool>,
    /// `--recopy` has yet to be recorded.
    pub is_recopy_due: Cell<bool>,
    /// The error of the last attempt, if the target has rejected rows.
    pub refusal: RefCell<Option<anyhow::Error>>,
    /// How often that has happened to each table, by its OID.
    pub recopies: RefCell<BTreeMap<u32, u32>>,
    /// The attempt that has stopped the source's writes, while it is certain that Meridian has not
    /// taken over.
    pub pause: RefCell<Option<String>>,
}

impl Job<'_> {
    /// Connects to the target as a replica: triggers and foreign keys have acted in the source.
    pub(crate) async fn connect_to_target(&self) -> anyhow::Result<Connection> {
        let mut target = self.target.connect().await?;
        let is_meridian = target.holds("version() LIKE '%Meridian%'").await?;
        ensure!(is_meridian, "--to must name a Meridian database");
        let is_superuser = target.holds("current_setting('is_superuser') = 'on'").await?;
        ensure!(is_superuser, "--to must name a superuser");
        target.run("SET session_replication_role = replica; SET transaction_timeout = 0").await?;
        // These commands touch none of the source's tables.
        if !(self.options.status || self.options.abandon || self.options.finish) {
            target.run("SET run_as_owner = on").await?;
        }
        Ok(target)
    }

    /// Connects to the source, and returns what identifies its database.
    pub(crate) async fn connect_to_source(&self) -> anyhow::Result<(Connection, String)> {
        let mut source = self.source.connect().await?;
        let is_meridian = source.holds("version() LIKE '%Meridian%'").await?;
        ensure!(!is_meridian, "--from must name the PostgreSQL database, even to switch back");
        let sql = "SELECT system_identifier || '/' || oid FROM pg_control_system(), pg_database \
            WHERE datname = current_database()";
        let identity = source.value(sql).await?;
        Ok((source, identity))
    }

    /// Takes the migration's lock. A cutover asks a running command for it.
    pub(crate) async fn lock(&self, target: &mut Connection) -> anyhow::Result<()> {
        if self.options.cutover && try_for_a_while(target, TURN_LOCK).await? {
            if !try_for_a_while(target, WORK_LOCK).await? {
                eprintln!("Waiting until the running command has verified its copy.");
                target.run(&format!("SELECT pg_advisory_lock({WORK_LOCK})")).await?;
            }
            return Ok(());
        } else if !self.options.cutover && try_for_a_while(target, WORK_LOCK).await? {
            return Ok(());
        }
        let message = "another command is working on this migration. Stop it first, or end its \
            session in the target's pg_stat_activity if its machine has failed";
        // The holder may be this command's own earlier session.
        if self.name.borrow().is_some() {
            bail!(Interruption(message.to_owned()));
        }
        bail!(message)
    }
}

async fn try_for_a_while(target: &mut Connection, lock: &str) -> anyhow::Result<bool> {
    let start = Instant::now();
    while !target.holds(&format!("pg_try_advisory_lock({lock})")).await? {
        if start.elapsed() > LOCK_WAIT {
            return Ok(false);
        }
        tokio::time::sleep(LOCK_POLL).await;
    }
    Ok(true)
}

pub(crate) struct Migration<'a> {
    pub job: &'a Job<'a>,
    pub source: Connection,
    pub target: Connection,
    pub state: State,
    pub tables: Vec<Table>,
    /// The source's definitions when its schema was dumped.
    pub definitions: Definitions,
    /// How its partitions have changed since. `tables` has none of these.
    pub partitions: PartitionChanges,
}

impl Migration<'_> {
    /// Reads the source's tables, unless its schema has changed.
    pub(crate) async fn read_tables(&mut self) -> anyhow::Result<()> {
        self.definitions = Definitions::stored(&mut self.target).await?;
        self.tables = tables::read(&mut self.source, &self.state.scope).await?;
        self.partitions =
            definitions::compare(&mut self.source, &self.state, &self.definitions).await?;
        self.tables.retain(|table| {
            self.definitions.has_relation(table.oid)
                && !self.partitions.outdated.contains(&table.oid)
        });
        Ok(())
    }

    /// Ends the attempt if the source's partitions have changed. The next one follows that.
    pub(crate) async fn ensure_same_schema(&mut self) -> anyhow::Result<()> {
        let found = definitions::compare(&mut self.source, &self.state, &self.definitions).await?;
        if !found.new.is_subset(&self.partitions.new) {
            bail!(Interruption("the source has a new partition".to_owned()));
        }
        found.ensure_none_outdated()
    }

    pub(crate) fn note_progress(&self) {
        self.job.failures.set(0);
    }

    /// Returns whether another command waits to cut over.
    pub(crate) async fn is_turn_wanted(&mut self) -> anyhow::Result<bool> {
        let is_taken = !self.target.holds(&format!("pg_try_advisory_lock({TURN_LOCK})")).await?;
        if !is_taken {
            self.target.run(&format!("SELECT pg_advisory_unlock({TURN_LOCK})")).await?;
        }
        Ok(is_taken)
    }

    /// Lets the other command work, and returns when that has ended.
    pub(crate) async fn give_turn(mut self) -> anyhow::Result<()> {
        self.target.run(&format!("SELECT pg_advisory_unlock({WORK_LOCK})")).await?;
        self.target.run(&format!("SELECT pg_advisory_xact_lock({TURN_LOCK})")).await
    }
}
