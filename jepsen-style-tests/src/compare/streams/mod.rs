//! Runs random transactions on Meridian and PostgreSQL, and compares their logical replication
//! streams: that of `test_decoding`, and those of `pgoutput` for two publications.
//!
//! - COMPARE-STREAMS-1. The streams have the same transactions and changes in the same order, apart
//!   from IDs, positions, empty transactions and the order within one statement.
//! - COMPARE-STREAMS-2. Only PostgreSQL emits a message after each statement, which shows where its
//!   changes end. In Meridian such a message would change how the next statement is recorded.
//! - COMPARE-STREAMS-3. A message that the comparison ignores follows each of these. PostgreSQL gives
//!   a message the LSN of its record's end, and a row that of its record's start. If the two belong
//!   to different subtransactions, it can therefore send a row before the message that precedes it.

mod lines;
mod statements;

use super::session::{Response, Session};
use crate::distribution::Conversions;
use crate::rng::SeedRng;
use lines::{Line, Renderer};
use statements::{Generator, Table};

/// The prefix of the messages that end a statement (COMPARE-STREAMS-2).
const BOUNDARY: &str = "boundary";
/// The prefix of the messages that follow them (COMPARE-STREAMS-3).
const PADDING: &str = "padding";

/// Each stream's plugin and options.
const STREAMS: [(&str, &str); 3] = [
    ("test_decoding", "'include-xids', '0'"),
    ("pgoutput", "'proto_version', '1', 'messages', 'true', 'publication_names', 'everything'"),
    ("pgoutput", "'proto_version', '1', 'messages', 'true', 'publication_names', 'chosen'"),
];

/// The servers of a run.
pub struct Setup {
    /// Meridian, as `host=... port=... user=... dbname=...`. The user must be a superuser.
    pub meridian: String,
    /// PostgreSQL 15 with `wal_level = logical`, likewise.
    pub postgres: String,
    /// The prefix of the databases and slots that the run creates and drops.
    pub prefix: String,
    /// The number of transactions in each history.
    pub transactions: u64,
    /// Whether Meridian's database is distributed by tenant for most of them.
    pub distributes: bool,
}

/// The result of one history.
#[derive(Default)]
pub struct Outcome {
    /// The statements that reproduce the history on Meridian.
    pub script: Vec<String>,
    /// The number of transactions that both servers ran.
    pub transactions: u64,
    /// How many of them committed.
    pub committed: u64,
    /// The number of equal changes in all streams.
    pub changes: u64,
    /// The first difference between the servers.
    pub difference: Option<String>,
}

/// One database on each server.
struct History {
    ours: Session,
    theirs: Session,
    rng: SeedRng,
    /// The tables, unless a statement may have changed them.
    tables: Option<Vec<Table>>,
    outcome: Outcome,
}

async fn connect(setup: &Setup, database: Option<&str>) -> anyhow::Result<[Session; 2]> {
    let suffix = database.map_or(String::new(), |name| format!(" dbname={name}"));
    let ours = Session::connect(&format!("{}{suffix}", setup.meridian)).await?;
    let theirs = Session::connect(&format!("{}{suffix}", setup.postgres)).await?;
    for session in [&ours, &theirs] {
        session.rows("SET statement_timeout = 0").await?;
    }
    Ok([ours, theirs])
}

/// Runs the history of a seed in new databases, and drops them afterwards.
pub async fn run(setup: &Setup, seed: u64) -> anyhow::Result<Outcome> {
    let (admins, name) = (connect(setup, None).await?, format!("{}_{seed}", setup.prefix));
    for admin in &admins {
        admin.rows(&format!("CREATE DATABASE {name}")).await?;
    }
    let [ours, theirs] = connect(setup, Some(&name)).await?;
    let rng = SeedRng::stream(seed, "streams", 0);
    let mut history = History { ours, theirs, rng, tables: None, outcome: Outcome::default() };
    let conversions = setup.distributes.then(|| Conversions::new(seed, &name));
    let result = history.run(setup.transactions, &name, conversions).await;
    for admin in &admins {
        admin.rows(&format!("DROP DATABASE {name} WITH (FORCE)")).await?;
    }
    result.map(|()| history.outcome)
}

impl History {
    async fn run(
        &mut self,
        transactions: u64,
        name: &str,
        mut conversions: Option<Conversions>,
    ) -> anyhow::Result<()> {
        self.both(statements::SCHEMA).await?;
        for (number, (plugin, _)) in STREAMS.iter().enumerate() {
            let slot = format!("'{name}_{number}', '{plugin}'");
            self.both(&format!("SELECT pg_create_logical_replication_slot({slot})")).await?;
        }
        let settings = statements::settings(&self.rng);
        self.ours.rows(&settings).await?;
        self.outcome.script.push(settings);
        while self.outcome.transactions < transactions && self.outcome.difference.is_none() {
            if let Some(text) = conversions.as_mut().and_then(|it| it.next(statements::TENANTS)) {
                self.outcome.difference =
                    self.ours.rows(&text).await.err().map(|it| format!("{text}: {it:#}"));
                self.outcome.script.push(text);
                continue;
            }
            self.transaction().await?;
            self.outcome.transactions += 1;
        }
        // PostgreSQL decodes only what a commit has flushed.
        self.both("ROLLBACK").await?;
        self.both("INSERT INTO log VALUES (0, 'end')").await?;
        for (number, (plugin, options)) in STREAMS.iter().enumerate() {
            if self.outcome.difference.is_some() {
                break;
            }
            let query = format!(
                "SELECT encode(data, 'hex') FROM pg_logical_slot_peek_binary_changes('{name}_{number}', NULL, NULL, {options})"
            );
            let expected = stream(&self.theirs, plugin, &query).await?;
            let actual = stream(&self.ours, plugin, &query).await?;
            match compare(&expected, &actual) {
                Ok(changes) => self.outcome.changes += changes,
                Err(text) => self.outcome.difference = Some(format!("{plugin} {options}: {text}")),
            }
        }
        Ok(())
    }

    async fn both(&mut self, text: &str) -> anyhow::Result<()> {
        self.outcome.script.push(text.to_owned());
        let (ours, theirs) = tokio::join!(self.ours.rows(text), self.theirs.rows(text));
        ours.and(theirs).map(drop).map_err(|error| error.context(text.to_owned()))
    }

    async fn transaction(&mut self) -> anyhow::Result<()> {
        if self.rng.percent(15) {
            self.outcome.committed += u64::from(self.statement(false).await?);
            return Ok(());
        }
        self.both("BEGIN").await?;
        let (mut savepoints, mut is_failed) = (0, false);
        for _ in 0..self.rng.between(1, 8) {
            if self.rng.percent(20) {
                self.both("SAVEPOINT s").await?;
                savepoints += 1;
            }
            is_failed = !self.statement(true).await?;
            if self.outcome.difference.is_some() || is_failed && savepoints == 0 {
                break;
            }
            if is_failed || savepoints > 0 && self.rng.percent(15) {
                self.both("ROLLBACK TO s").await?;
                (self.tables, is_failed) = (None, false);
            } else if savepoints > 0 && self.rng.percent(15) {
                self.both("RELEASE s").await?;
                savepoints -= 1;
            }
        }
        if is_failed || self.rng.percent(4) {
            self.tables = None;
            return self.both("ROLLBACK").await;
        }
        self.outcome.committed += 1;
        self.both("COMMIT").await
    }

    /// Runs a random statement on both servers. Returns whether it has succeeded.
    async fn statement(&mut self, is_in_block: bool) -> anyhow::Result<bool> {
        let tables = match self.tables.take() {
            Some(tables) => tables,
            None => Table::all(&self.theirs).await?,
        };
        let number = self.outcome.script.len();
        let text = Generator { rng: &self.rng, tables: &tables, number }.statement();
        if !["ALTER", "CREATE", "DROP"].iter().any(|word| text.starts_with(word)) {
            self.tables = Some(tables);
        }
        let emit = |prefix| format!("; SELECT pg_logical_emit_message(true, '{prefix}', '')");
        let end = emit(BOUNDARY) + &emit(PADDING);
        let bounded = text.clone() + if is_in_block { &end[..] } else { "" };
        let expected = self.theirs.submit(&bounded).await;
        // Meridian lets the rows of one statement swap unique values in any order.
        let is_lenient = matches!(&expected, Response::Refused(state, _) if state == "23505")
            && text.starts_with("UPDATE");
        let text = if is_lenient { "SELECT 1 / 0".to_owned() } else { text };
        let actual = self.ours.submit(&text).await;
        self.outcome.script.push(text.clone());
        match (&expected, &actual) {
            (Response::Rows(_), Response::Rows(_)) => return Ok(true),
            (Response::Refused(..), Response::Refused(state, _)) if !state.starts_with("XX") => {}
            _ => {
                let text = format!("{text}\n  PostgreSQL: {expected:?}\n  Meridian:   {actual:?}");
                self.outcome.difference = Some(text);
            }
        }
        Ok(false)
    }
}

/// A transaction, or a message outside any: its changes, divided by boundaries.
type Transaction = Vec<Vec<String>>;

/// Reads a stream, without its empty transactions.
async fn stream(session: &Session, plugin: &str, query: &str) -> anyhow::Result<Vec<Transaction>> {
    let (mut renderer, mut all, mut open) = (Renderer::default(), Vec::new(), None::<Transaction>);
    for row in session.rows(query).await? {
        let hex = &row[0];
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
        let data = bytes.collect::<Result<Vec<u8>, _>>()?;
        let line = match plugin {
            "pgoutput" => renderer.pgoutput(&data)?,
            _ => lines::test_decoding(&data),
        };
        match line {
            Line::Begin => open = Some(vec![Vec::new()]),
            Line::Commit => all.extend(open.take().filter(|it| !it.concat().is_empty())),
            Line::Schema => {}
            Line::Change(text) if text.contains(PADDING) => {}
            Line::Change(text) => match (&mut open, text.contains(BOUNDARY)) {
                (Some(statements), true) => statements.push(Vec::new()),
                (Some(statements), false) => {
                    let last = statements.len() - 1;
                    statements[last].push(text);
                }
                (None, _) => all.push(vec![vec![text]]),
            },
        }
    }
    Ok(all)
}

/// Returns the number of changes, or the first difference (COMPARE-STREAMS-1).
fn compare(expected: &[Transaction], actual: &[Transaction]) -> Result<u64, String> {
    let sorted = |mut changes: Vec<String>| {
        changes.sort();
        changes
    };
    let mut count = 0;
    for at in 0..expected.len().max(actual.len()) {
        let theirs = expected.get(at).cloned().unwrap_or_default();
        let ours = actual.get(at).map(|it| it.concat()).unwrap_or_default();
        let mut rest = ours.iter().cloned();
        let is_equal = theirs.iter().all(|statement| {
            sorted(statement.clone()) == sorted(rest.by_ref().take(statement.len()).collect())
        });
        if !is_equal || rest.next().is_some() {
            return Err(format!(
                "transaction {at}\n  PostgreSQL: {theirs:#?}\n  Meridian: {ours:#?}"
            ));
        }
        count += ours.len() as u64;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_order_within_a_statement_may_differ() {
        let of = |statements: &[&str]| -> Transaction {
            statements.iter().map(|it| it.chars().map(String::from).collect()).collect()
        };
        let expected = [of(&["ab", "c"])];
        assert_eq!(compare(&expected, &[of(&["bac"])]), Ok(3));
        for wrong in ["acb", "ab", "abcd"] {
            assert!(compare(&expected, &[of(&[wrong])]).is_err(), "{wrong}");
        }
        assert!(compare(&expected, &[of(&["abc"]), of(&["d"])]).is_err());
    }
}
