//! Checks that a real process's commits are durable and atomic across crashes.
//!
//! ```text
//!  writers ─▶ process ─▶ store on a disk ◀─ kill -9 or power loss
//!     └ each records its outcomes (ledger)        │
//!                   compare ◀── read all ◀── restart
//! ```
//!
//! - CRASH-1. Each writer has its own rows and one transaction in flight. After a crash, table and
//!   index must hold exactly the acknowledged writes, plus all or none of that transaction.
//! - CRASH-2. Acknowledgements sent after the disk lost power count like any others.
//! - CRASH-3. A crash may occur at any time, including during recovery.
//! - CRASH-4. The test can fail: [`Run::unsynced`] makes syncs no-ops (`unsynced.c`), and power
//!   loss must then be detected. `kill -9` loses nothing, since the page cache survives.
//! - CRASH-5. The simulated disk can misreport a sync that its power loss interrupts. Half of the
//!   losses therefore also kill the process, as a real one does. The others occur between its system
//!   calls, and leave it running.
//!
//! The run stops at the first loss and preserves the store.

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
use crate::sql_client::{AttemptError, judge};
use disk::Disk;
use ledger::{Ledger, Row};

/// Between a restart and the first answer.
const MAX_RECOVERY: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
/// One in this many crashes is followed by another during recovery.
const DURING_RECOVERY: u64 = 5;

/// The kind of crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The process is killed. Its writes survive in the page cache.
    Kill,
    /// The disk loses power and unsynced writes.
    Power,
}

/// Options of a run.
#[derive(Clone, Debug)]
pub struct Run {
    /// The seed for writes and crash times.
    pub seed: u64,
    /// The kind of crash.
    pub kind: Kind,
    /// The number of crashes.
    pub cycles: u64,
    /// Nodes in the process.
    pub nodes: u64,
    /// Clients that write at once.
    pub writers: u64,
    /// Skip syncs as a deliberate bug (CRASH-4).
    pub unsynced: bool,
    /// The server's binary.
    pub binary: PathBuf,
    /// An empty working directory.
    pub directory: PathBuf,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Crashes that were survived.
    pub cycles: u64,
    /// Transactions that were acknowledged.
    pub acknowledged: u64,
    /// Indeterminate transactions that did and did not commit.
    pub open: (u64, u64),
    /// The longest time from a start to the first answer.
    pub recovery: Duration,
    /// The first data loss.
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

/// A client and its ledger.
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
                    continue;
                }
                Err(error) => match judge(&error, true) {
                    AttemptError::Unknown(_) => return Ok(()),
                    AttemptError::Retry(_) => self.ledger.end(false),
                    // The server reports a lost disk with these codes.
                    AttemptError::Fail(message) if message.starts_with("5") => {
                        self.ledger.end(false)
                    }
                    AttemptError::Fail(message) => bail!("writer {}: {message}: {text}", self.id),
                },
            }
            // An error skips the COMMIT of a block, which then stays open.
            if client.batch_execute("ROLLBACK").await.is_err() {
                return Ok(());
            }
        }
    }

    /// Verifies the writer's rows. Returns true if the open transaction committed.
    async fn check(&mut self, client: &Client) -> anyhow::Result<Result<bool, ledger::Lost>> {
        let id = self.id;
        let heads = format!("SELECT last FROM crash_heads WHERE writer = {id}");
        let last = query_rows(client, &heads).await?.first().map_or(Ok(0), |row| number(row, 0))?;
        let rows = format!(
            "SELECT number, part, text FROM crash_rows WHERE writer = {id} ORDER BY number, part"
        );
        let rows = query_rows(client, &rows).await?;
        let row = |row: &SimpleQueryRow| -> anyhow::Result<Row> {
            Ok((number(row, 0)?, number(row, 1)?, row.get(2).unwrap_or("NULL").to_owned()))
        };
        let rows: Vec<Row> = rows.iter().map(row).collect::<anyhow::Result<_>>()?;
        let settled = self.ledger.settle(last, &rows);
        if settled.is_ok()
            && let Some((set, rows)) = self.ledger.newest()
        {
            let by_index = format!("SELECT part FROM crash_rows WHERE name = '{id}.{set}'");
            let found = query_rows(client, &by_index).await?.len() as u64;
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
    // The client reports connection errors.
    tokio::spawn(async move { drop(connection.await) });
    Ok(client)
}

async fn query_rows(client: &Client, text: &str) -> anyhow::Result<Vec<SimpleQueryRow>> {
    let messages = client.simple_query(text).await.with_context(|| text.to_owned())?;
    let row = |message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    };
    Ok(messages.into_iter().filter_map(row).collect())
}

fn number(row: &SimpleQueryRow, at: usize) -> anyhow::Result<u64> {
    let text = row.get(at).context("unexpected NULL")?;
    Ok(text.parse()?)
}

/// Crashes the server repeatedly, calling `on_cycle` after each cycle.
///
/// # Errors
/// When the binary or the disk is unavailable, or statements are rejected.
pub async fn run(run: &Run, on_cycle: &mut dyn FnMut(&Outcome)) -> anyhow::Result<Outcome> {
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
                // A whole table may have been lost.
                Err(error) => outcome.loss = Some(format!("{error:#}")),
            }
        }
        outcome.acknowledged = writers.iter().map(|writer| writer.acknowledged).sum();
        on_cycle(&outcome);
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
        let process = server.id().context("the server is not running")?;
        let end = async {
            tokio::time::sleep(time).await;
            if let Some(disk) = &disk {
                match rng.percent(50) {
                    true => disk.lose_power(Some(process))?,
                    false => disk.lose_power_under(process)?,
                }
                // Keep the writers running to catch acknowledgements after the power loss
                // (CRASH-2).
                tokio::time::sleep(rng.duration_between(Duration::ZERO, PAUSE)).await;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            error = load => return Err(error),
            ended = end => ended?,
        }
        if disk.is_none() && !server.is_alive() {
            bail!("the server exited before it was killed");
        }
        crash(&mut server, disk.as_ref())?;
        outcome.cycles += 1;
        if rng.below(DURING_RECOVERY) == 0 {
            server.start()?;
            tokio::time::sleep(rng.duration_between(Duration::ZERO, Duration::from_millis(500)))
                .await;
            disk.as_ref().map_or(Ok(()), |disk| disk.lose_power(None))?;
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
            query_rows(&client, "SELECT count(*) FROM pg_class").await?;
            anyhow::Ok(client)
        };
        match asked.await {
            Ok(client) => return Ok(client),
            Err(error) if !server.is_alive() || began.elapsed() > MAX_RECOVERY => {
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
