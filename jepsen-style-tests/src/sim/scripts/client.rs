//! A client that runs scripts, and connects again after a fault.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{sleep, timeout};

use crate::pgbench::{Action, Script, Variables, is_name};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::wire_client::{Responses, WireClient};
use crate::sql_client::{Servers, tolerates};
use crate::worker::OP_TIMEOUT;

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

/// Escapes the control characters of a user's text.
pub(super) fn printable(text: &str) -> String {
    let shown = |sign: char| match sign.is_control() {
        true => sign.escape_debug().to_string(),
        false => sign.to_string(),
    };
    text.chars().map(shown).collect()
}

pub(super) struct Client<'c> {
    cluster: &'c Cluster,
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
}

impl<'c> Client<'c> {
    pub(super) fn new(cluster: &'c Cluster, name: &str, variables: Variables, modes: &str) -> Self {
        Client {
            cluster,
            name: name.to_owned(),
            rng: SeedRng::stream(cluster.seed, &format!("scripts {name}"), 0),
            variables,
            modes: modes.to_owned(),
            patience: OP_TIMEOUT,
            connection: None,
            is_in_block: false,
            has_worked: false,
            commits: 0,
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
        if self.is_in_block {
            // If this fails, the connection closes, which also rolls back.
            let _ = self.send("ROLLBACK").await;
        }
        if !is_refusal(&state) && !state.starts_with("40") {
            // Another node may be healthier.
            self.connection = None;
        }
        let message = printable(&message);
        if state.starts_with("XX") && !tolerates(&state, &message) {
            self.cluster.report_violation(format!("an internal error: {state} {message}"));
        }
        ensure!(is_refusal(&state) || tolerates(&state, &message), "{state} {message}");
        Err(Interruption { cause: state, message }.into())
    }

    async fn send(&mut self, text: &str) -> Result<Responses, Interruption> {
        let answer = match timeout(self.patience, self.exchange(text)).await {
            Ok(answer) => answer.ok_or_else(|| Interruption::of("disconnected")),
            Err(_) => Err(Interruption::of("timed out")),
        };
        self.cluster.note(&|| {
            let outcome = match &answer {
                Ok(Responses { error: Some(error), .. }) => format!("{error:?}"),
                Ok(answer) => format!("{:?} {:?}", answer.done, answer.rows),
                Err(interruption) => interruption.to_string(),
            };
            format!("sql {} {text:?} -> {outcome}", self.name)
        });
        match &answer {
            Ok(answer) => self.count_commits(answer),
            Err(_) => (self.is_in_block, self.has_worked) = (false, false),
        }
        answer
    }

    /// Keeps the connection only if the answer arrives.
    async fn exchange(&mut self, text: &str) -> Option<Responses> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let node = *self.rng.pick(&self.cluster.nodes());
                let mut connection = WireClient::open(self.cluster, node).await?;
                let set = format!("SET SESSION CHARACTERISTICS AS TRANSACTION {}", self.modes);
                connection.query(&set).await.ok().filter(|answer| answer.error.is_none())?;
                connection
            }
        };
        let answer = connection.query(text).await.ok().filter(|answer| answer.is_ready)?;
        self.connection = Some(connection);
        Some(answer)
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
