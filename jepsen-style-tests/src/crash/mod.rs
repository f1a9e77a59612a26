//! Crashes: what a real process has acknowledged is there after it, whole, and nothing by halves.
//!
//! ```text
//!  writers ─▶ process ─▶ store on a disk ◀─ kill -9, or the disk loses its power
//!     └ each writes down what it was told ([`ledger`])        │
//!                  the same? ◀── everything is read again ◀── restart
//! ```
//!
//! - K1. A writer has rows of its own and one transaction under way. So after a crash there must be what was acknowledged to it, with or
//!   without all of that transaction, to the letter; also by way of an index.
//! - K2. The server says nothing that it might not keep: of a disk that has lost its power acknowledgements are counted like any others.
//! - K3. A crash may come at any time, also while the process recovers from the one before.
//! - K4. The proof can fail: with [`Run::unsynced`] every sync is a lie (`unsynced.c`), and a loss of power has to be noticed. `kill -9` is not: what
//!   was written lives on in the system's memory.
//!
//! The run ends with the first loss, and leaves the store as it is.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "real processes have ports and files, and take real time"
)]

mod disk;
mod ledger;

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::future::try_join_all;
use kv::env::Rng;
use tokio::net::TcpStream;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage, SimpleQueryRow};

use crate::preload;
use crate::rng::SeedRng;
use crate::shapes::server::Server;
use crate::sql_client::{Trouble, judge};
use disk::Disk;
use ledger::{Ledger, Row};

/// Between a restart and the first answer.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
/// One crash of so many comes while the process recovers from another.
const DURING_RECOVERY: u64 = 5;

/// How it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The process is killed; what it wrote is in the system's memory.
    Kill,
    /// The disk loses its power, and what was not synced.
    Power,
}

/// What to do.
#[derive(Clone, Debug)]
pub struct Run {
    /// Decides what is written, and when it ends.
    pub seed: u64,
    /// How it ends.
    pub kind: Kind,
    /// How often.
    pub cycles: u64,
    /// Nodes in the process.
    pub nodes: u64,
    /// Clients that write at once.
    pub writers: u64,
    /// The deliberate bug: see K4.
    pub unsynced: bool,
    /// The server's binary.
    pub binary: PathBuf,
    /// Where everything lies; it is empty.
    pub directory: PathBuf,
}

/// What came of it.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Crashes that were survived.
    pub cycles: u64,
    /// Transactions that were acknowledged.
    pub acknowledged: u64,
    /// Those with an unknown outcome that were there, and that were not.
    pub open: (u64, u64),
    /// The longest time from a start to the first answer.
    pub recovery: Duration,
    /// What must not be.
    pub loss: Option<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (there, not) = self.open;
        writeln!(f, "{} crashes, {} acknowledged transactions", self.cycles, self.acknowledged)?;
        writeln!(f, "{} under way: {there} were there afterwards, {not} were not", there + not)?;
        writeln!(f, "{:.1?} at most until the first answer", self.recovery)?;
        match &self.loss {
            Some(loss) => write!(f, "LOST: {loss}"),
            None => f.write_str("losses: 0"),
        }
    }
}

/// A client: what it has written, and what it will.
struct Writer {
    id: u64,
    rng: SeedRng,
    ledger: Ledger,
    acknowledged: u64,
}

impl Writer {
    /// Writes until the connection ends or an outcome is unknown.
    async fn write(&mut self, config: &Config, address: &str) -> anyhow::Result<()> {
        let Ok(client) = connect(config, address).await else { return Ok(()) };
        loop {
            let text = self.ledger.begin(&self.rng);
            match client.batch_execute(&text).await {
                Ok(()) => {
                    self.acknowledged += 1;
                    self.ledger.end(true);
                }
                Err(error) => match judge(&error, true) {
                    Trouble::Unknown(_) => return Ok(()),
                    Trouble::Retry(_) => self.ledger.end(false),
                    // Whoever has lost the disk says so.
                    Trouble::Fail(said) if said.starts_with("5") => self.ledger.end(false),
                    Trouble::Fail(said) => bail!("writer {}: {said}: {text}", self.id),
                },
            }
        }
    }

    /// Reads everything that it has written. True: with what was open.
    async fn check(&mut self, client: &Client) -> anyhow::Result<Result<bool, ledger::Lost>> {
        let id = self.id;
        let heads = format!("SELECT last FROM crash_heads WHERE writer = {id}");
        let last = ask(client, &heads).await?.first().map_or(Ok(0), |row| number(row, 0))?;
        let rows = format!(
            "SELECT number, part, text FROM crash_rows WHERE writer = {id} ORDER BY number, part"
        );
        let rows = ask(client, &rows).await?;
        let row = |row: &SimpleQueryRow| -> anyhow::Result<Row> {
            Ok((number(row, 0)?, number(row, 1)?, row.get(2).unwrap_or("NULL").to_owned()))
        };
        let rows: Vec<Row> = rows.iter().map(row).collect::<anyhow::Result<_>>()?;
        let settled = self.ledger.settle(last, &rows);
        if settled.is_ok()
            && let Some((set, rows)) = self.ledger.newest()
        {
            let by_index = format!("SELECT part FROM crash_rows WHERE name = '{id}.{set}'");
            let found = ask(client, &by_index).await?.len() as u64;
            if found != rows {
                let lost =
                    format!("writer {id}: set {set} has {rows} rows, and {found} by its index");
                return Ok(Err(ledger::Lost(lost)));
            }
        }
        Ok(settled)
    }
}

async fn connect(config: &Config, address: &str) -> anyhow::Result<Client> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (client, connection) = config.connect_raw(stream, NoTls).await?;
    // Whoever asks hears of its end.
    tokio::spawn(async move { drop(connection.await) });
    Ok(client)
}

async fn ask(client: &Client, text: &str) -> anyhow::Result<Vec<SimpleQueryRow>> {
    let messages = client.simple_query(text).await.with_context(|| text.to_owned())?;
    let row = |message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    };
    Ok(messages.into_iter().filter_map(row).collect())
}

fn number(row: &SimpleQueryRow, at: usize) -> anyhow::Result<u64> {
    let text = row.get(at).context("a number is not NULL")?;
    Ok(text.parse()?)
}

/// Lets the server crash again and again. Each cycle is told.
///
/// # Errors
/// When the world is not as it has to be: no binary, no disk that can lose its power, statements that are refused.
pub async fn run(run: &Run, tell: &mut dyn FnMut(&Outcome)) -> anyhow::Result<Outcome> {
    let disk = match run.kind {
        Kind::Kill => None,
        Kind::Power => Some(Disk::make(&run.directory)?),
    };
    let place = disk.as_ref().map_or(run.directory.as_path(), Disk::path);
    let mut server = Server::own(run.binary.clone(), place.to_owned())?.with_nodes(run.nodes);
    if run.unsynced {
        let lies = preload::build(&run.directory, "unsynced", include_str!("unsynced.c"))?;
        server = server.with_preload(lies);
    }
    let mut config = Config::new();
    config.user("root").dbname("defaultdb");
    let rng = SeedRng::stream(run.seed, "crash", 0);
    let writer = |id| {
        let rng = SeedRng::stream(run.seed, "crash writer", id);
        Writer { id, rng, ledger: Ledger::new(id), acknowledged: 0 }
    };
    let mut writers: Vec<Writer> = (1..=run.writers).map(writer).collect();
    let mut outcome = Outcome::default();
    loop {
        let began = Instant::now();
        let client = match answers(&mut server, &config, began).await {
            Ok(client) => client,
            Err(error) if outcome.cycles > 0 => {
                outcome.loss = Some(format!("the server does not come back: {error:#}"));
                break;
            }
            Err(error) => return Err(error),
        };
        outcome.recovery = outcome.recovery.max(began.elapsed());
        if outcome.cycles == 0 {
            create(&client, run.writers).await?;
        }
        for writer in &mut writers {
            let was_open = writer.ledger.is_open();
            match writer.check(&client).await {
                Ok(Ok(true)) => outcome.open.0 += 1,
                Ok(Ok(false)) => outcome.open.1 += u64::from(was_open),
                Ok(Err(lost)) => outcome.loss = Some(lost.to_string()),
                // Also a table may be what was lost.
                Err(error) => outcome.loss = Some(format!("{error:#}")),
            }
        }
        outcome.acknowledged = writers.iter().map(|writer| writer.acknowledged).sum();
        tell(&outcome);
        if outcome.cycles == run.cycles || outcome.loss.is_some() {
            break;
        }
        let load = async {
            let address = server.address().to_owned();
            let writing = writers.iter_mut().map(|writer| writer.write(&config, &address));
            match try_join_all(writing).await {
                Ok(_) => std::future::pending().await,
                Err(error) => error,
            }
        };
        let time = rng.duration_between(Duration::from_millis(50), Duration::from_millis(2_500));
        let end = async {
            tokio::time::sleep(time).await;
            if let Some(disk) = &disk {
                disk.lose_power()?;
                // By K2 there is somebody to hear what is said now.
                tokio::time::sleep(rng.duration_between(Duration::ZERO, PAUSE)).await;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            error = load => return Err(error),
            ended = end => ended?,
        }
        if disk.is_none() && !server.is_alive() {
            bail!("the server has ended before it was killed");
        }
        crash(&mut server, disk.as_ref())?;
        outcome.cycles += 1;
        if rng.below(DURING_RECOVERY) == 0 {
            server.start()?;
            tokio::time::sleep(rng.duration_between(Duration::ZERO, Duration::from_millis(500)))
                .await;
            disk.as_ref().map_or(Ok(()), Disk::lose_power)?;
            crash(&mut server, disk.as_ref())?;
        }
    }
    Ok(outcome)
}

fn crash(server: &mut Server, disk: Option<&Disk>) -> anyhow::Result<()> {
    server.stop();
    disk.map_or(Ok(()), Disk::come_back)
}

/// Starts the server, and waits until it has answered something.
async fn answers(server: &mut Server, config: &Config, began: Instant) -> anyhow::Result<Client> {
    loop {
        server.start()?;
        let asked = async {
            let client = connect(config, server.address()).await?;
            ask(&client, "SELECT count(*) FROM pg_class").await?;
            anyhow::Ok(client)
        };
        match asked.await {
            Ok(client) => return Ok(client),
            Err(error) if !server.is_alive() || began.elapsed() > RECOVERY_MAX => {
                return Err(error);
            }
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

async fn create(client: &Client, writers: u64) -> anyhow::Result<()> {
    let text = format!(
        "CREATE TABLE crash_heads (writer int PRIMARY KEY, last bigint);
         INSERT INTO crash_heads SELECT writer, 0 FROM generate_series(1, {writers}) writer;
         CREATE TABLE crash_rows (writer int, number bigint, part int, name text, text text, PRIMARY KEY (writer, number, part));
         CREATE INDEX ON crash_rows (name)"
    );
    client.batch_execute(&text).await.context(text)
}
