//! A client that runs scripts, and connects again after a fault.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep, timeout};

use super::journal::{Journal, ScriptRun};
use crate::pgbench::{Action, Script, Variables, is_name};
use crate::report::printable;
use crate::rng::SeedRng;
use crate::sim::wire_client::{Responses, WireClient};
use crate::sql_client::{Servers, tolerates};
use crate::worker::OP_TIMEOUT;
use crate::world::TraceSink;

/// The servers of one seed, as its clients see them.
pub(super) struct Site<'s> {
    pub(super) servers: &'s dyn Servers,
    pub(super) seed: u64,
    /// Times in the trace and the journal count from here.
    pub(super) start: Instant,
    pub(super) sink: Option<TraceSink>,
    /// Statements that begin each session.
    pub(super) prelude: String,
    /// How long the servers may need to answer again after the load.
    pub(super) settle: Duration,
}

impl Site<'_> {
    pub(super) fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }
}

/// An error that a fault, a conflict or the application's own rules explain. Any other error of a
/// client is a mistake in its script.
#[derive(Debug)]
pub(super) struct Interruption {
    /// A SQLSTATE, `disconnected` or `timed out`.
    pub(super) cause: String,
    message: String,
}

impl Interruption {
    fn of(cause: &str) -> Self {
        Interruption { cause: cause.to_owned(), message: String::new() }
    }

    fn disconnected(why: &str) -> Self {
        Interruption { message: printable(why), ..Interruption::of("disconnected") }
    }
}

impl std::fmt::Display for Interruption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(format!("{} {}", self.cause, self.message).trim_end())
    }
}

impl std::error::Error for Interruption {}

/// True for the SQLSTATE of a violated constraint or of RAISE EXCEPTION.
pub(super) fn is_refusal(state: &str) -> bool {
    state.starts_with("23") || state == "P0001"
}

pub(super) struct Client<'c> {
    site: &'c Site<'c>,
    name: String,
    pub(super) rng: SeedRng,
    variables: Variables,
    /// The modes of its transactions, as in SET TRANSACTION.
    modes: String,
    /// How long it waits for an answer.
    pub(super) patience: Duration,
    connection: Option<WireClient>,
    is_in_block: bool,
    /// The open transaction has returned or changed a row, or has called a procedure.
    has_worked: bool,
    /// The number of such transactions that it has committed.
    pub(super) commits: u64,
    /// Where it records its statements, and the script that it runs.
    pub(super) journal: Option<(&'c RefCell<Journal>, ScriptRun)>,
    /// The ID of its open transaction in the journal.
    txn: Option<u64>,
}

impl<'c> Client<'c> {
    pub(super) fn new(site: &'c Site<'c>, name: &str, variables: Variables, modes: &str) -> Self {
        Client {
            site,
            name: name.to_owned(),
            rng: SeedRng::stream(site.seed, &format!("scripts {name}"), 0),
            variables,
            modes: modes.to_owned(),
            patience: OP_TIMEOUT,
            connection: None,
            is_in_block: false,
            has_worked: false,
            commits: 0,
            journal: None,
            txn: None,
        }
    }

    /// Runs a script once, up to its first error.
    pub(super) async fn run(&mut self, script: &Script) -> Result<()> {
        let mut next = 0;
        while let Some(command) = script.commands.get(next) {
            let jump = self.step(&command.action).await.with_context(|| command.place.clone())?;
            next = jump.unwrap_or(next + 1);
        }
        ensure!(!self.is_in_block, "{}: the script ends within a transaction", script.name);
        Ok(())
    }

    /// Runs a command, and returns the target if it jumps.
    async fn step(&mut self, action: &Action) -> Result<Option<usize>> {
        let (variables, rng) = (&self.variables, &self.rng);
        match action {
            Action::Sql { text, gset } => {
                let answer = self.query(text).await?;
                gset.iter().try_for_each(|prefix| self.store(prefix, &answer))?;
            }
            Action::Set(name, expression) => {
                let value = expression.evaluate(variables, rng)?;
                self.variables.set(name, value);
            }
            Action::Sleep(amount, unit) => {
                let amount = u64::try_from(amount.evaluate(variables, rng)?.int()?).unwrap_or(0);
                sleep(Duration::from_micros(amount.saturating_mul(*unit))).await;
            }
            Action::Jump { unless: Some(condition), .. }
                if condition.evaluate(variables, rng)?.is_true() => {}
            Action::Jump { to, .. } => return Ok(Some(*to)),
        }
        Ok(None)
    }

    /// Runs `\gset`.
    fn store(&mut self, prefix: &str, answer: &Responses) -> Result<()> {
        let (columns, rows) = answer.last_result().unwrap_or_default();
        ensure!(rows.len() == 1, "\\gset needs one row, but the query returned {}", rows.len());
        for (column, value) in columns.iter().zip(&rows[0]) {
            let name = format!("{prefix}{}", column.name);
            ensure!(is_name(&name), "{name:?} is not a variable name; name the column with AS");
            self.variables.set_text(&name, value.as_deref().unwrap_or_default());
        }
        Ok(())
    }

    /// Sends SQL with its variables substituted. No transaction is open after an error.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Responses> {
        let answer = self.send(&self.variables.substitute(sql)).await?;
        let Some((state, message)) = answer.error.clone() else { return Ok(answer) };
        // If this fails, the connection closes, which also rolls back.
        let _ = self.leave_block().await;
        if !is_refusal(&state) && !state.starts_with("40") {
            // Another node may be healthier.
            self.connection = None;
        }
        let message = printable(&message);
        let is_tolerated = tolerates(&state, &message) || self.site.servers.tolerates(&state);
        if state.starts_with("XX") && !is_tolerated {
            self.site.servers.report_violation(format!("an internal error: {state} {message}"));
        }
        ensure!(is_refusal(&state) || is_tolerated, "{state} {message}");
        Err(Interruption { cause: state, message }.into())
    }

    /// Rolls back the open transaction, if there is one.
    pub(super) async fn leave_block(&mut self) -> Result<(), Interruption> {
        if self.is_in_block {
            self.send("ROLLBACK").await?;
        }
        Ok(())
    }

    /// Sends SQL as it is.
    pub(super) async fn send(&mut self, text: &str) -> Result<Responses, Interruption> {
        let answer = timeout(self.patience, self.exchange(text)).await;
        let answer = answer.unwrap_or_else(|_| Err(Interruption::of("timed out")));
        if let Some(((journal, _), txn)) = self.journal.zip(self.txn) {
            journal.borrow_mut().answered(txn, answer.as_ref().ok(), self.site.now_ns());
        }
        self.txn = self.txn.filter(|_| answer.as_ref().is_ok_and(|answer| answer.is_in_block));
        if let Some(sink) = &self.site.sink {
            let outcome = match &answer {
                Ok(Responses { error: Some(error), .. }) => format!("{error:?}"),
                Ok(answer) => format!("{:?} {:?}", answer.done, answer.rows),
                Err(interruption) => interruption.to_string(),
            };
            let micros = self.site.start.elapsed().as_micros();
            sink(&format!("{micros:>10} sql {} {text:?} -> {outcome}", self.name));
        }
        match &answer {
            Ok(answer) => self.count_commits(answer),
            Err(_) => (self.is_in_block, self.has_worked) = (false, false),
        }
        answer
    }

    /// Keeps the connection only if the answer arrives.
    async fn exchange(&mut self, text: &str) -> Result<Responses, Interruption> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                Box::pin(self.connect()).await.map_err(|why| Interruption::disconnected(&why))?
            }
        };
        if let Some((journal, run)) = self.journal {
            self.txn = Some(journal.borrow_mut().sent(self.txn, run, text, self.site.now_ns()));
        }
        let answer = connection.query(text).await.ok().filter(|answer| answer.is_ready);
        let answer = answer.ok_or_else(|| Interruption::of("disconnected"))?;
        self.connection = Some(connection);
        Ok(answer)
    }

    async fn connect(&self) -> Result<WireClient, String> {
        let Site { servers, prelude, .. } = self.site;
        let node = *self.rng.pick(&servers.nodes());
        let mut connection = WireClient::log_in(*servers, node).await?;
        let set = format!("{prelude}SET SESSION CHARACTERISTICS AS TRANSACTION {}", self.modes);
        match connection.query(&set).await.map_err(|error| error.to_string())?.error {
            Some((state, message)) => Err(format!("{state} {message}")),
            None => Ok(connection),
        }
    }

    fn count_commits(&mut self, answer: &Responses) {
        self.is_in_block = answer.is_in_block;
        for tag in &answer.done {
            match tag.rsplit(' ').next().unwrap_or_default() {
                "COMMIT" => self.commits += u64::from(std::mem::take(&mut self.has_worked)),
                // ROLLBACK TO has the same tag, but stays in its block.
                "ROLLBACK" => self.has_worked &= answer.is_in_block,
                "CALL" | "DO" => self.has_worked = true,
                rows => self.has_worked |= rows.parse::<u64>().is_ok_and(|rows| rows > 0),
            }
        }
        if !answer.is_in_block && std::mem::take(&mut self.has_worked) && answer.error.is_none() {
            self.commits += 1;
        }
    }
}
