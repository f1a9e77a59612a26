//! The replication scenario: a consumer reads a slot on changing nodes under all fault kinds, while
//! clients write, load, truncate and alter the published tables, and ranges split.
//!
//! - SIM-REPLICATION-1. The slot's snapshot plus its stream up to an LSN equals the tables at that
//!   LSN.
//! - SIM-REPLICATION-2. Transactions arrive whole: the accounts' total is the same after each of
//!   them.
//! - SIM-REPLICATION-3. A subscriber can apply each message: its row exists, and its key and label
//!   are free.
//! - SIM-REPLICATION-4. LSNs ascend, and a repeated transaction has the same LSNs and bytes.
//! - SIM-REPLICATION-5. The slot is never lost, and the stream catches up after the faults.

mod message;
mod subscriber;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kv::env::Rng;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::{NoTls, SimpleQueryMessage};
use txn::Timestamp;

use crate::nemesis::{FaultPlan, Limits};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::nemesis;
use crate::sim::settings::NODES;
use crate::sql_client::Servers;
use subscriber::{Sent, Subscriber, Tables};

const FAULTS: Duration = Duration::from_secs(30);
/// The limit for one statement. Some seeds have slow links and one-key batches.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(120);
/// A statement that is repeated must succeed within this time.
const TIMEOUT: Duration = Duration::from_secs(900);
/// Enough rows for schema changes to run as jobs.
const ACCOUNTS: u64 = 110;
/// The rows of a load, which is above [`SETTINGS`]' threshold.
const LOAD_ROWS: u64 = 30;

const SETTINGS: &str = "SET ingest_threshold = 20";
const COLUMNS: &str = "id INT PRIMARY KEY, balance INT NOT NULL, label INT UNIQUE";
const CREATE_SLOT: &str = "SELECT pg_create_logical_replication_slot('s', 'pgoutput')";
const POSITION: &str = "SELECT confirmed_flush_lsn - '0/0' FROM pg_replication_slots";

/// Changes of whole tables. `LOAD` inserts many rows, and `PAY` is a transfer.
const CHANGES: [&str; 12] = [
    "TRUNCATE lot",
    "TRUNCATE lot; LOAD",
    "DELETE FROM lot",
    "DELETE FROM lot; LOAD; UPDATE lot SET balance = 7 WHERE id % 9 = 0",
    "UPDATE lot SET balance = balance + 1; ALTER TABLE lot ALTER balance TYPE INT USING balance + 0",
    "ALTER TABLE lot ADD IF NOT EXISTS extra INT DEFAULT (random() * 9)::int",
    "ALTER TABLE lot DROP IF EXISTS extra",
    "ALTER TABLE account ADD IF NOT EXISTS extra INT DEFAULT 1",
    "ALTER TABLE account DROP IF EXISTS extra",
    "ALTER TABLE account ALTER balance TYPE INT USING balance + 0",
    "ALTER TABLE account ALTER id TYPE INT USING id + 0",
    "PAY; ALTER TABLE account ALTER balance TYPE INT USING balance + 0; PAY",
];

/// NULL is empty text.
type Rows = Vec<Vec<String>>;

struct Scenario {
    cluster: Rc<Cluster>,
    rng: SeedRng,
    is_healed: Cell<bool>,
}

/// Runs the scenario on a new cluster, and returns the first violation.
pub(super) async fn run(cluster: Rc<Cluster>) -> Result<(), String> {
    let rng = SeedRng::stream(cluster.seed, "replication", 0);
    let scenario = Scenario { cluster, rng, is_healed: Cell::new(false) };
    Box::pin(scenario.run()).await.map_err(|error| format!("{error:#}"))
}

fn lsn_text(lsn: u64) -> String {
    format!("'{:X}/{:X}'", lsn >> 32, lsn & 0xffff_ffff)
}

/// Returns the SQLSTATE of an error that the server sent.
fn state_of(error: &anyhow::Error) -> Option<&str> {
    Some(error.downcast_ref::<tokio_postgres::Error>()?.code()?.code())
}

/// Returns whether a fault or a concurrent client can explain an error (SIM-REPLICATION-5).
fn is_transient(error: &anyhow::Error) -> bool {
    state_of(error).is_none_or(|state| {
        // 55006 is a slot or a table in use, and XX001 a node that a damaged disk has stopped.
        matches!(&state[..2], "08" | "40" | "53" | "57" | "58")
            || ["55006", "XX001"].contains(&state)
    })
}

impl Scenario {
    async fn run(&self) -> Result<()> {
        let rows = format!("SELECT g, 100, g FROM generate_series(1, {ACCOUNTS}) g");
        let tables = if self.rng.percent(50) { "ALL TABLES" } else { "TABLE account, lot" };
        for text in [
            format!("CREATE TABLE IF NOT EXISTS account ({COLUMNS})"),
            format!("CREATE TABLE IF NOT EXISTS lot ({COLUMNS})"),
            format!("INSERT INTO account {rows} ON CONFLICT DO NOTHING"),
            "ALTER TABLE account SPLIT AT VALUES (1), (40), (80)".to_owned(),
            format!("DROP PUBLICATION IF EXISTS p; CREATE PUBLICATION p FOR {tables}"),
        ] {
            self.retry(&text).await?;
        }
        let faults = async {
            let limits = Limits { last_phase: Duration::ZERO, ..Limits::new(FAULTS) };
            let plan = FaultPlan::generate(&self.rng, &NODES, &limits);
            nemesis::run(self.cluster.clone(), plan, Instant::now(), |_, _| {}).await;
            self.is_healed.set(true);
            anyhow::Ok(())
        };
        let (_, _, _, _, mut subscriber) = futures::try_join!(
            Box::pin(faults),
            Box::pin(self.write()),
            Box::pin(self.write()),
            Box::pin(self.change()),
            Box::pin(self.consume())
        )?;
        // Whatever the faults allowed, every seed decodes each kind of change.
        for text in ["TRUNCATE lot", "LOAD", "DELETE FROM lot; LOAD"] {
            self.retry(&self.expand(text)).await?;
        }
        for text in
            [self.transfer(), self.swap(), self.expand(CHANGES[1]), self.expand(CHANGES[11])]
        {
            self.retry(&text).await?;
        }
        self.catch_up(&mut subscriber).await?;
        self.catch_up(&mut subscriber).await?;
        let counts = subscriber.counts;
        self.cluster.note(&|| format!("replicated {counts:?}"));
        ensure!(counts.truncations > 0 && counts.repeats > 0, "the stream had only {counts:?}");
        Ok(())
    }

    /// Returns conditions for two different accounts, whose IDs may have changed their sign.
    fn two_accounts(&self) -> [String; 2] {
        let one = self.rng.below(ACCOUNTS);
        let other = (one + 1 + self.rng.below(ACCOUNTS - 1)) % ACCOUNTS;
        [one + 1, other + 1].map(|id| format!("id IN ({id}, -{id})"))
    }

    fn transfer(&self) -> String {
        let ([from, to], amount) = (self.two_accounts(), self.rng.between(1, 9));
        format!(
            "UPDATE account SET balance = balance - {amount} WHERE {from}; \
             UPDATE account SET balance = balance + {amount} WHERE {to}"
        )
    }

    /// Exchanges two labels, which no order of two updates can do.
    fn swap(&self) -> String {
        let [one, other] = self.two_accounts();
        format!(
            "DO $$ DECLARE a INT; b INT; BEGIN
                SELECT label INTO a FROM account WHERE {one};
                SELECT label INTO b FROM account WHERE {other};
                UPDATE account SET label = NULL WHERE {one};
                UPDATE account SET label = a WHERE {other};
                UPDATE account SET label = b WHERE {one};
            END $$"
        )
    }

    /// Passes a label on to another account, and gives the first one a new label.
    fn shift(&self) -> String {
        let ([one, other], fresh) = (self.two_accounts(), self.rng.between(1_000, 1 << 30));
        format!(
            "DO $$ DECLARE a INT; BEGIN
                SELECT label INTO a FROM account WHERE {one};
                UPDATE account SET label = {fresh} WHERE {one};
                UPDATE account SET label = a WHERE {other};
            END $$"
        )
    }

    fn expand(&self, change: &str) -> String {
        let first = self.rng.below(1_000) * LOAD_ROWS;
        let last = first + LOAD_ROWS - 1;
        let load =
            format!("INSERT INTO lot SELECT g, 0, -g FROM generate_series({first}, {last}) g");
        change
            .replace("LOAD", &load)
            .replacen("PAY", &self.transfer(), 1)
            .replace("PAY", &self.transfer())
    }

    async fn write(&self) -> Result<()> {
        while !self.is_healed.get() {
            self.pause(400).await;
            let text = match self.rng.below(8) {
                0 => self.swap(),
                1 => self.shift(),
                2 => format!("UPDATE account SET id = -id WHERE {}", self.two_accounts()[0]),
                3 => "UPDATE lot SET balance = balance + 1 WHERE id = (SELECT min(id) FROM lot)"
                    .into(),
                _ => self.transfer(),
            };
            self.attempt(&text).await?;
        }
        Ok(())
    }

    async fn change(&self) -> Result<()> {
        while !self.is_healed.get() {
            self.pause(3_000).await;
            let text = match self.rng.below(10) {
                0 => format!("ALTER TABLE account SPLIT AT VALUES ({})", self.rng.below(ACCOUNTS)),
                1 | 2 => self.expand("LOAD"),
                _ => {
                    let change = *self.rng.pick(&CHANGES);
                    self.expand(change)
                }
            };
            self.attempt(&text).await?;
        }
        Ok(())
    }

    /// Creates the slot while clients write, and follows it until the faults end.
    async fn consume(&self) -> Result<Subscriber> {
        self.pause(2_000).await;
        // An attempt with an unknown outcome may have created it.
        match self.retry(CREATE_SLOT).await {
            Err(error) if state_of(&error) != Some("42710") => return Err(error),
            _ => {}
        }
        let start = self.number(POSITION).await?;
        let mut subscriber = Subscriber::new(self.tables_at(start).await?);
        while !self.is_healed.get() {
            self.pause(1_500).await;
            if self.rng.percent(20) {
                self.catch_up(&mut subscriber).await?;
            } else {
                let limit = self.rng.between(1, 200).to_string();
                subscriber.receive(&self.peek("NULL", &limit).await?)?;
            }
            // Confirming an earlier commit makes the next stream repeat the later ones.
            let confirmed = subscriber.commits().nth_back(self.rng.below(4) as usize);
            if let Some(lsn) = confirmed.filter(|_| self.rng.percent(70)) {
                self.advance(lsn).await?;
            }
        }
        Ok(subscriber)
    }

    async fn advance(&self, lsn: u64) -> Result<()> {
        let text = format!("SELECT pg_replication_slot_advance('s', {})", lsn_text(lsn));
        match self.query(&text).await {
            // 55000 also means that the slot has passed this LSN. `peek` notices a lost slot.
            Err(error) if !is_transient(&error) && state_of(&error) != Some("55000") => {
                Err(error.context(text))
            }
            _ => Ok(()),
        }
    }

    /// Applies the stream up to the present, and compares the tables (SIM-REPLICATION-1).
    async fn catch_up(&self, subscriber: &mut Subscriber) -> Result<()> {
        let lsn = self.number("SELECT pg_current_wal_lsn() - '0/0'").await?;
        // A stream ends at its node's present, and a node with a slower clock can still commit below
        // the LSN. Reading the tables first prevents that.
        let expected = self.tables_at(lsn).await?;
        subscriber.receive(&self.peek(&lsn_text(lsn), "NULL").await?)?;
        let compared = subscriber.compare(&expected);
        compared.with_context(|| {
            format!("the snapshot and the stream up to {lsn:x} differ from the tables")
        })
    }

    async fn peek(&self, upto: &str, limit: &str) -> Result<Vec<Sent>> {
        let text = format!(
            "SELECT lsn - '0/0', encode(data, 'hex') FROM pg_logical_slot_peek_binary_changes(
                's', {upto}, {limit}, 'proto_version', '1', 'publication_names', 'p')"
        );
        let sent = |row: &Vec<String>| {
            let byte = |at: usize| u8::from_str_radix(&row[1][at..at + 2], 16);
            let data = (0..row[1].len()).step_by(2).map(byte).collect::<Result<_, _>>()?;
            anyhow::Ok((row[0].parse()?, data))
        };
        self.retry(&text).await?.iter().map(sent).collect()
    }

    /// Reads the tables with exactly the commits below an LSN that begins a millisecond.
    async fn tables_at(&self, lsn: u64) -> Result<Tables> {
        // A time within a millisecond means its end.
        let nanos = Timestamp::from_raw(lsn).wall_ms() * 1_000_000 - 1;
        let text = format!(
            "BEGIN AS OF SYSTEM TIME '{nanos}'; SELECT 'account', id, balance, label FROM account; \
             SELECT 'lot', id, balance, label FROM lot; COMMIT"
        );
        // A node whose clock lags takes the time for the future (22023).
        let is_early = |error: &anyhow::Error| state_of(error) == Some("22023");
        let mut tables = Tables::new();
        for row in self.retry_if(&text, |error| is_transient(error) || is_early(error)).await? {
            let values = (row[2].parse()?, row[3].parse().ok());
            tables.entry(row[0].clone()).or_default().insert(row[1].parse()?, values);
        }
        Ok(tables)
    }

    async fn number(&self, text: &str) -> Result<u64> {
        Ok(self
            .retry(text)
            .await?
            .concat()
            .first()
            .with_context(|| format!("{text} has no row"))?
            .parse()?)
    }

    async fn pause(&self, most_ms: u64) {
        sleep(Duration::from_millis(self.rng.below(most_ms))).await;
    }

    /// Runs a write that may have any outcome, except an internal error or an error in its text.
    async fn attempt(&self, text: &str) -> Result<()> {
        match self.query(text).await {
            Err(error)
                if state_of(&error)
                    .is_some_and(|it| it == "XX000" || matches!(&it[..2], "42" | "0A")) =>
            {
                Err(error.context(text.to_owned()))
            }
            _ => Ok(()),
        }
    }

    async fn retry(&self, text: &str) -> Result<Rows> {
        self.retry_if(text, is_transient).await
    }

    /// Repeats a statement until it succeeds, or fails for good.
    async fn retry_if(
        &self,
        text: &str,
        may_retry: impl Fn(&anyhow::Error) -> bool,
    ) -> Result<Rows> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.query(text).await {
                Ok(rows) => return Ok(rows),
                Err(error) if !may_retry(&error) => return Err(error.context(text.to_owned())),
                Err(error) if Instant::now() > deadline => bail!("{text} keeps failing: {error:#}"),
                Err(_) => self.pause(1_000).await,
            }
        }
    }

    /// Runs statements as one transaction, on a new connection to any node.
    async fn query(&self, text: &str) -> Result<Rows> {
        let exchange = Box::pin(async {
            let pipe =
                self.cluster.dial(*self.rng.pick(&NODES)).await.context("the node is down")?;
            let (client, connection) = self.cluster.config().connect_raw(pipe, NoTls).await?;
            let reply = async move {
                client.simple_query(SETTINGS).await?;
                client.simple_query(text).await
            };
            anyhow::Ok(futures::join!(reply, connection).0?)
        });
        let mut rows = Vec::new();
        for message in timeout(STATEMENT_TIMEOUT, exchange).await?? {
            let SimpleQueryMessage::Row(row) = message else { continue };
            rows.push(
                (0..row.len()).map(|at| row.get(at).unwrap_or_default().to_owned()).collect(),
            );
        }
        Ok(rows)
    }
}
