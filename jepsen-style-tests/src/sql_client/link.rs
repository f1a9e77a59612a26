//! A connection: blocks and statements, farewells and hang-ups, and whether something that may commit is on its way.

use std::rc::Rc;
use std::time::Duration;

use kv::env::Rng;
use kv::ids::NodeId;
use tokio::task::JoinHandle;
use tokio_postgres::NoTls;
use tokio_postgres::error::Error;

use super::outcome::{Trouble, describe, is_bearable, judge};
use super::servers::Servers;
use super::statement::{Param, Reply, Statements};
use crate::level::Level;
use crate::rng::SeedRng;
use crate::worker::Failure;

/// A client that hears nothing from a node for so long does not wait for a session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Share of blocks, in a thousand, whose client hangs up before it says COMMIT: what they hold must go.
const HANG_UP_BEFORE: u64 = 12;
/// Share of blocks, in a thousand, whose client hangs up after it has said COMMIT.
const HANG_UP_AFTER: u64 = 4;
/// Share of statements for which a cancel request is sent, which may come too late and hit a later one.
const CANCEL_PERCENT: u64 = 1;

/// What the detail of 40001 says when others have changed something; not when a transaction was taken for dead.
const CHANGED_SINCE: &str = "what was read";

/// The weakest level that is enough for a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enough {
    /// Statements that are each right by themselves, or by what was locked before.
    ReadCommitted,
    /// Reads of one time.
    RepeatableRead,
}

/// A connection to a node.
pub struct Link {
    name: String,
    node: NodeId,
    servers: Rc<dyn Servers>,
    rng: Rc<SeedRng>,
    statements: Statements,
    /// Moves the bytes. None: it ends by itself.
    task: Option<JoinHandle<()>>,
    in_block: bool,
    /// The block is at READ COMMITTED.
    read_committed: bool,
    /// Something that may commit is on its way.
    in_doubt: bool,
    broken: bool,
    /// Errors that whoever works with it expects (Q2).
    expected: &'static [&'static str],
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
            Some(config.connect_raw(pipe, NoTls).await)
        };
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, opening).await;
        let (client, connection) = match opened.ok()?? {
            Ok(opened) => opened,
            Err(error) => {
                if !is_bearable(&error, &**servers) {
                    let why = describe(&error);
                    servers.complain(format!("{node} refuses a session: {why}"));
                }
                return None;
            }
        };
        let task = tokio::task::spawn_local(async move {
            // How it ended shows at the statement that was under way.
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

    /// From here on errors of these SQLSTATEs are nothing wrong.
    pub fn expect(&mut self, codes: &'static [&'static str]) {
        self.expected = codes;
    }

    /// A number below `sides`, to choose among ways to say the same.
    pub fn roll(&self, sides: u64) -> u64 {
        self.rng.below(sides)
    }

    /// Says goodbye.
    pub fn close(mut self) {
        // The task ends after the farewell.
        self.task = None;
    }

    /// Hangs up, without a farewell.
    pub(super) fn cut(&mut self) {
        self.broken = true;
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }

    /// Asks the node, at some time from now, to cancel what this connection does then, if anything.
    pub fn cancel_within(&self, longest: Duration) {
        let after = self.rng.duration_between(Duration::ZERO, longest);
        let token = self.statements.cancel_token();
        let (servers, node) = (self.servers.clone(), self.node);
        tokio::task::spawn_local(async move {
            tokio::time::sleep(after).await;
            if let Some(pipe) = servers.dial(node).await {
                // Nothing is ever answered to it; a node that crashes right now does not mind.
                let _ = token.cancel_query_raw(pipe, NoTls).await;
            }
        });
    }

    /// The client's patience is over.
    pub fn give_up(&mut self) -> Failure {
        self.cut();
        match self.in_doubt {
            true => Failure::Info("timeout".into()),
            false => Failure::Fail("timeout before anything could be committed".into()),
        }
    }

    /// Something is wrong that no history shows (Q2, Q3).
    pub fn complain(&self, what: impl std::fmt::Display) {
        self.servers.complain(format!("{} at {}: {what}", self.name, self.node));
    }

    /// Complains unless an index of a table has given the rows that the table has, which are in their order.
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
            self.complain(format!(
                "an index of {of} lacks {missing:?} and has {beyond:?} too many"
            ));
        }
    }

    /// Runs a statement, by any of the three protocols.
    pub async fn run(&mut self, text: &str, params: &[Param]) -> Result<Reply, Trouble> {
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
    pub(super) async fn copy(&mut self, text: &str, rows: String) -> Result<Reply, Trouble> {
        self.doubt(text);
        let result = self.statements.copy(text, rows).await;
        // The driver sends a second Sync behind a COPY that did not begin, and takes the answer to it for that of the next statement.
        // PostgreSQL answers it too.
        self.broken |= result.is_err();
        self.settle(text, &[], result.flatten())
    }

    /// A query's plan.
    pub async fn explain(&self, query: &str) -> Result<String, String> {
        self.statements.explain(query).await.map_err(|error| describe(&error))
    }

    /// Runs a whole block as one text, by the only protocol that takes it.
    pub async fn run_block(&mut self, text: &str) -> Result<(), Trouble> {
        // An error within leaves the block open.
        self.in_block = true;
        self.doubt(text);
        let result = self.statements.simple(text, &[]).await;
        self.settle(text, &[], result)?;
        self.in_block = false;
        Ok(())
    }

    /// From here on the outcome is unknown unless an answer comes, if the statement can commit anything.
    fn doubt(&mut self, text: &str) {
        let reads = ["SELECT", "ROLLBACK", "SET"].iter().any(|read| text.starts_with(read));
        self.in_doubt = text.contains("COMMIT") || (!self.in_block && !reads);
    }

    fn settle(
        &mut self,
        text: &str,
        params: &[Param],
        result: Result<Reply, Error>,
    ) -> Result<Reply, Trouble> {
        let said = || match &result {
            Ok(reply) => format!("{:?}, {}", reply.rows, reply.count),
            Err(error) => describe(error),
        };
        let (name, node) = (&self.name, self.node);
        self.servers.note(&|| format!("sql {name} {node} {text} {params:?} -> {}", said()));
        let doubt = std::mem::take(&mut self.in_doubt);
        result.map_err(|error| {
            let said = describe(&error);
            let read_committed = self.read_committed
                || self.servers.isolation() == Some(Level::ReadCommitted.name());
            // Nobody expects to have to run a transaction again at that level.
            let is_odd =
                read_committed && said.starts_with("40001") && said.contains(CHANGED_SINCE);
            let is_expected = error.code().is_some_and(|code| self.expected.contains(&code.code()));
            if !(is_expected || is_bearable(&error, &*self.servers)) || is_odd {
                self.complain(&said);
            }
            self.broken |= error.code().is_none();
            judge(&error, doubt)
        })
    }

    /// Opens a block that may be at a weaker level than SERIALIZABLE, and is now and then, unless all blocks are at one.
    pub async fn begin_at(&mut self, enough: Enough) -> Result<(), Trouble> {
        if !self.servers.mixes_levels() {
            return self.begin().await;
        }
        let text = match (self.roll(4), enough) {
            (0, _) => "BEGIN ISOLATION LEVEL REPEATABLE READ",
            (1 | 2, Enough::ReadCommitted) => "BEGIN ISOLATION LEVEL READ COMMITTED",
            _ => return self.begin().await,
        };
        self.in_block = true;
        self.run(text, &[]).await?;
        self.read_committed = text.ends_with("COMMITTED");
        Ok(())
    }

    /// Opens a block.
    pub async fn begin(&mut self) -> Result<(), Trouble> {
        let level = self.servers.isolation().unwrap_or("serializable");
        let with_level = format!("BEGIN ISOLATION LEVEL {level}");
        let text = *self.rng.pick(&["BEGIN", "START TRANSACTION", &with_level]);
        // Whatever comes of it, a ROLLBACK does no harm.
        self.in_block = true;
        self.read_committed = false;
        self.run(text, &[]).await.map(|_| ())
    }

    /// Commits the block; or its client hangs up before it could, or before it heard.
    pub async fn commit(&mut self) -> Result<(), Trouble> {
        let roll = self.roll(1_000);
        if roll < HANG_UP_BEFORE {
            self.cut();
            return Err(Trouble::Fail("the client hung up before its commit".into()));
        }
        if roll < HANG_UP_BEFORE + HANG_UP_AFTER {
            let patience = self.rng.duration_between(Duration::ZERO, Duration::from_millis(5));
            let commit = tokio::time::timeout(patience, self.run("COMMIT", &[])).await;
            return match commit {
                Ok(result) => self.committed(result),
                Err(_) => {
                    self.cut();
                    Err(Trouble::Unknown("the client hung up at its commit".into()))
                }
            };
        }
        let result = self.run("COMMIT", &[]).await;
        self.committed(result)
    }

    fn committed(&mut self, result: Result<Reply, Trouble>) -> Result<(), Trouble> {
        // A COMMIT that is cancelled before it begins has failed its block, and not ended it.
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

    /// Now and then: something that is taken back at once, within a block.
    pub async fn detour(&mut self, text: &str, params: &[Param]) -> Result<(), Trouble> {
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
