//! A connection that runs transactions, injects disconnects and tracks in-flight commits.

use std::rc::Rc;
use std::time::Duration;

use kv::env::Rng;
use kv::ids::NodeId;
use tokio::task::JoinHandle;
use tokio_postgres::NoTls;
use tokio_postgres::error::Error;

use super::log::Log;
use super::outcome::{AttemptError, HUNG_UP, describe, is_tolerated, judge};
use super::renaming::Renaming;
use super::servers::Servers;
use super::statement::{Param, Reply, Statements};
use crate::activity::Activity;
use crate::level::Level;
use crate::rng::SeedRng;
use crate::worker::Failure;

/// Time limit for opening a session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Per-mille share of transactions that disconnect before COMMIT. Their locks must be released.
const HANG_UP_BEFORE: u64 = 12;
/// Per-mille share of transactions that disconnect after sending COMMIT.
const HANG_UP_AFTER: u64 = 4;
/// Percentage of statements that get a cancel request, which may hit a later statement.
const CANCEL_PERCENT: u64 = 1;

/// Text in the detail of a 40001 caused by a conflicting write, as opposed to expiry.
const CHANGED_SINCE: &str = "data that was read";

/// The weakest level that is enough for a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MinIsolation {
    /// Each statement is correct on its own or because of earlier locks.
    ReadCommitted,
    /// Reads need a single snapshot.
    RepeatableRead,
}

/// A connection to a node.
pub struct Link {
    name: String,
    node: NodeId,
    servers: Rc<dyn Servers>,
    rng: Rc<SeedRng>,
    statements: Statements,
    /// The connection's I/O task. `None` once detached or aborted.
    task: Option<JoinHandle<()>>,
    in_block: bool,
    /// The block is at READ COMMITTED.
    read_committed: bool,
    /// A statement that may commit is in flight.
    in_doubt: bool,
    broken: bool,
    /// SQLSTATEs that the caller expects, and that are not violations (SQL-CLIENT-2).
    expected: &'static [&'static str],
    /// Receives the statements, if they are recorded.
    pub(super) log: Option<Rc<Log>>,
}

impl Link {
    /// Opens a connection; `None` if the node is down.
    pub async fn open(
        name: &str,
        node: NodeId,
        servers: &Rc<dyn Servers>,
        rng: &Rc<SeedRng>,
    ) -> Option<Link> {
        let opening = async {
            let pipe = servers.dial(node).await?;
            let mut config = servers.config();
            config.application_name(name);
            Some(config.connect_raw(Renaming::new(pipe), NoTls).await)
        };
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, opening).await;
        let (client, connection) = match opened.ok()?? {
            Ok(opened) => opened,
            Err(error) => {
                if !is_tolerated(&error, &**servers) {
                    let why = describe(&error);
                    servers.report_violation(format!("{node} refuses a session: {why}"));
                }
                return None;
            }
        };
        let task = tokio::task::spawn_local(async move {
            // The running statement reports connection errors.
            let _ = connection.await;
        });
        let mut link = Link {
            name: name.to_owned(),
            node,
            servers: servers.clone(),
            rng: rng.clone(),
            statements: Statements::new(client),
            task: Some(task),
            in_block: false,
            read_committed: false,
            in_doubt: false,
            broken: false,
            expected: &[],
            log: None,
        };
        if let Some(level) = servers.isolation() {
            let ask = format!("SET default_transaction_isolation = '{level}'");
            link.run(&ask, &[]).await.ok()?;
        }
        Some(link)
    }

    /// The node at the other end.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// True while it may be used further.
    pub fn is_usable(&self) -> bool {
        !self.broken && !self.statements.is_closed()
    }

    /// Sets the SQLSTATEs to tolerate from now on.
    pub fn expect(&mut self, codes: &'static [&'static str]) {
        self.expected = codes;
    }

    /// Returns a random number below `sides`, to choose among equivalent statements.
    pub fn roll(&self, sides: u64) -> u64 {
        self.rng.below(sides)
    }

    /// Returns a random INT that no client has had, so that a duplicate key is the server's fault.
    pub fn fresh_id(&self) -> u64 {
        loop {
            let id = self.rng.below(1 << 31);
            if self.servers.reserve_id(id) {
                return id;
            }
        }
    }

    /// Closes the connection gracefully.
    pub fn close(mut self) {
        // Detach the task, which ends after sending Terminate.
        self.task = None;
    }

    /// Drops the connection abruptly.
    pub(super) fn cut(&mut self) {
        self.broken = true;
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }

    /// Sends a cancel request after a random delay of up to `longest`.
    pub fn cancel_within(&self, longest: Duration) {
        let after = self.rng.duration_between(Duration::ZERO, longest);
        let token = self.statements.cancel_token();
        let (servers, node) = (self.servers.clone(), self.node);
        tokio::task::spawn_local(async move {
            tokio::time::sleep(after).await;
            if let Some(pipe) = servers.dial(node).await {
                // Cancel requests get no response, and the node may be crashing.
                let _ = token.cancel_query_raw(pipe, NoTls).await;
            }
        });
    }

    /// Drops the connection after a timeout and classifies the outcome.
    pub fn give_up(&mut self) -> Failure {
        self.cut();
        match self.in_doubt {
            true => Failure::Info("timeout".into()),
            false => Failure::Fail("timeout before anything could be committed".into()),
        }
    }

    /// Reports an unexpected error (SQL-CLIENT-2) or an inconsistent read (SQL-CLIENT-3).
    pub fn report_violation(&self, what: impl std::fmt::Display) {
        self.servers.report_violation(format!("{} at {}: {what}", self.name, self.node));
    }

    /// Reports a violation unless `index` has the same rows as `table`, which must be sorted.
    pub fn compare_index(
        &self,
        of: &str,
        table: &[Vec<Option<i64>>],
        mut index: Vec<Vec<Option<i64>>>,
    ) {
        index.sort();
        if table != index {
            let missing: Vec<_> = table.iter().filter(|row| !index.contains(row)).collect();
            let beyond: Vec<_> = index.iter().filter(|row| !table.contains(row)).collect();
            self.report_violation(format!(
                "an index of {of} lacks {missing:?} and has {beyond:?} too many"
            ));
        }
    }

    /// Runs a statement, by any of the three protocols.
    pub async fn run(&mut self, text: &str, params: &[Param]) -> Result<Reply, AttemptError> {
        let _activity = self.activity(text, params);
        if self.rng.percent(CANCEL_PERCENT) {
            self.cancel_within(Duration::from_millis(8));
        }
        let result = match self.roll(3) {
            0 => {
                self.doubt(text);
                self.statements.simple(text, params).await
            }
            1 => {
                self.doubt(text);
                self.statements.unnamed(text, params).await
            }
            _ => match self.statements.prepare(text, params).await {
                Ok(statement) => {
                    self.doubt(text);
                    self.statements.prepared(&statement, params).await
                }
                Err(error) => Err(error),
            },
        };
        self.settle(text, params, result)
    }

    /// Runs a COPY FROM STDIN, with its rows as text.
    pub(crate) async fn copy(&mut self, text: &str, rows: String) -> Result<Reply, AttemptError> {
        let _activity = self.activity(text, &[]);
        self.doubt(text);
        let result = self.statements.copy(text, rows).await;
        // If COPY fails to start, the driver sends a second Sync and mistakes its response for the
        // next statement's. The same happens with PostgreSQL.
        self.broken |= result.is_err();
        self.settle(text, &[], result.flatten())
    }

    /// A query's plan.
    pub async fn explain(&self, query: &str) -> Result<String, String> {
        self.statements.explain(query).await.map_err(|error| describe(&error))
    }

    /// Runs a whole transaction as one simple query.
    pub async fn run_block(&mut self, text: &str) -> Result<(), AttemptError> {
        let _activity = self.activity(text, &[]);
        // An error within leaves the block open.
        self.in_block = true;
        self.doubt(text);
        let result = self.statements.simple(text, &[]).await;
        self.settle(text, &[], result)?;
        self.in_block = false;
        Ok(())
    }

    /// Records that a statement is being sent.
    fn activity(&self, text: &str, params: &[Param]) -> Activity {
        if let Some(log) = &self.log {
            log.sent(text, params);
        }
        Activity::begin(format!("{} at {} runs {text}", self.name, self.node))
    }

    /// Marks the outcome as unknown until the response arrives, if the statement can commit.
    fn doubt(&mut self, text: &str) {
        let reads = ["SELECT", "ROLLBACK", "SET"].iter().any(|read| text.starts_with(read));
        self.in_doubt = text.contains("COMMIT") || (!self.in_block && !reads);
    }

    fn settle(
        &mut self,
        text: &str,
        params: &[Param],
        result: Result<Reply, Error>,
    ) -> Result<Reply, AttemptError> {
        if let Some(log) = &self.log {
            log.answered(&result);
        }
        let description = || match &result {
            Ok(reply) => format!("{:?}, {}", reply.rows, reply.count),
            Err(error) => describe(error),
        };
        let (name, node) = (&self.name, self.node);
        self.servers.note(&|| format!("sql {name} {node} {text} {params:?} -> {}", description()));
        let doubt = std::mem::take(&mut self.in_doubt);
        result.map_err(|error| {
            let description = describe(&error);
            let read_committed = self.read_committed
                || self.servers.isolation() == Some(Level::ReadCommitted.name());
            // READ COMMITTED must not require a retry for a read conflict.
            let is_odd = read_committed
                && description.starts_with("40001")
                && description.contains(CHANGED_SINCE);
            let is_expected = error.code().is_some_and(|code| self.expected.contains(&code.code()));
            if !is_expected && (is_odd || !is_tolerated(&error, &*self.servers)) {
                self.report_violation(&description);
            }
            self.broken |= error.code().is_none();
            judge(&error, doubt)
        })
    }

    /// Begins a transaction. If levels are mixed, it sometimes uses one as weak as `enough`.
    pub async fn begin_at(&mut self, enough: MinIsolation) -> Result<(), AttemptError> {
        if !self.servers.mixes_levels() {
            return self.begin().await;
        }
        let text = match (self.roll(4), enough) {
            (0, _) => "BEGIN ISOLATION LEVEL REPEATABLE READ",
            (1 | 2, MinIsolation::ReadCommitted) => "BEGIN ISOLATION LEVEL READ COMMITTED",
            _ => return self.begin().await,
        };
        self.in_block = true;
        self.run(text, &[]).await?;
        self.read_committed = text.ends_with("COMMITTED");
        Ok(())
    }

    /// Begins a transaction.
    pub async fn begin(&mut self) -> Result<(), AttemptError> {
        let level = self.servers.isolation().unwrap_or("serializable");
        let with_level = format!("BEGIN ISOLATION LEVEL {level}");
        let text = *self.rng.pick(&["BEGIN", "START TRANSACTION", &with_level]);
        // Set this first: ROLLBACK is harmless even if BEGIN fails.
        self.in_block = true;
        self.read_committed = false;
        self.run(text, &[]).await.map(|_| ())
    }

    /// Begins a READ ONLY transaction.
    pub(crate) async fn begin_read_only(&mut self) -> Result<(), AttemptError> {
        (self.in_block, self.read_committed) = (true, false);
        self.run("BEGIN READ ONLY", &[]).await.map(|_| ())
    }

    /// Commits, or occasionally disconnects before sending COMMIT or receiving its response.
    pub async fn commit(&mut self) -> Result<(), AttemptError> {
        let roll = self.roll(1_000);
        if roll < HANG_UP_BEFORE {
            self.cut();
            return Err(AttemptError::Fail(format!("{HUNG_UP} before its commit")));
        }
        if roll < HANG_UP_BEFORE + HANG_UP_AFTER {
            let timeout = self.rng.duration_between(Duration::ZERO, Duration::from_millis(5));
            let commit = tokio::time::timeout(timeout, self.run("COMMIT", &[])).await;
            return match commit {
                Ok(result) => self.committed(result),
                Err(_) => {
                    self.cut();
                    Err(AttemptError::Unknown(format!("{HUNG_UP} at its commit")))
                }
            };
        }
        let result = self.run("COMMIT", &[]).await;
        self.committed(result)
    }

    fn committed(&mut self, result: Result<Reply, AttemptError>) -> Result<(), AttemptError> {
        // A COMMIT cancelled before it starts leaves the transaction open and failed.
        (self.in_block, self.read_committed) = (result.is_err(), false);
        result.map(|_| ())
    }

    /// Rolls a block back that is still open.
    pub async fn leave_block(&mut self) {
        self.read_committed = false;
        if std::mem::take(&mut self.in_block)
            && self.is_usable()
            && self.run("ROLLBACK", &[]).await.is_err()
        {
            self.cut();
        }
    }

    /// Occasionally runs a statement and rolls it back to a savepoint.
    pub async fn roll_back_savepoint(
        &mut self,
        text: &str,
        params: &[Param],
    ) -> Result<(), AttemptError> {
        if !self.rng.percent(8) {
            return Ok(());
        }
        self.run("SAVEPOINT s", &[]).await?;
        self.run(text, params).await?;
        self.run("ROLLBACK TO SAVEPOINT s", &[]).await?;
        if self.rng.percent(50) {
            self.run("RELEASE SAVEPOINT s", &[]).await?;
        }
        Ok(())
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}
