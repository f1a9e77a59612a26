//! A client that adds and drops indexes and columns under load. Index reads must agree with the
//! table (SQL-CLIENT-3). Every change must end, and promptly after healing, whatever the load.

use std::rc::Rc;
use std::time::Duration;

use kv::env::Rng;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{long_txns, partitions, settings, table_rewrite};
use crate::activity::spawn_client;
use crate::distribution;
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;
use crate::sql_client::{AttemptError, Servers, SqlClient, read_every_way};

/// Idempotent schema changes.
const CHANGES: [&str; 9] = [
    "DROP INDEX IF EXISTS account_branch",
    INDEX,
    "CREATE UNIQUE INDEX IF NOT EXISTS account_balance ON account (balance, id)",
    "CREATE INDEX IF NOT EXISTS register_v ON register (v)",
    "ALTER TABLE account ADD COLUMN IF NOT EXISTS note BIGINT NOT NULL DEFAULT 7",
    "DROP INDEX IF EXISTS account_balance",
    "ALTER TABLE account DROP CONSTRAINT IF EXISTS rich, \
     ADD CONSTRAINT rich CHECK (balance < 1000000)",
    "ALTER TABLE account DROP COLUMN IF EXISTS note",
    "DROP INDEX IF EXISTS register_v",
];
const INDEX: &str = "CREATE INDEX IF NOT EXISTS account_branch ON account (branch, balance)";

/// Limit for a change to succeed, fail or disconnect under faults. Covers two waits for long
/// transactions (18 s each), a dead node's change (10 s) and lease (10 s), partitions (14 s) and
/// disk stalls (20 s).
const TIMEOUT: Duration = Duration::from_secs(100);
/// Limit for a retried change to succeed under load after healing. Covers a dead node's change (10
/// s) and lease (10 s), and two waits for long transactions (18 s each): those using the old
/// descriptor, then later ones whose row locks block the backfill.
const MAX_CHANGE: Duration = Duration::from_secs(60);
/// Longest pause between two changes.
const PAUSE: Duration = Duration::from_secs(10);
/// Limit for building an index in a healed, idle cluster.
const GATE: Duration = Duration::from_secs(60);
/// Maximum attempts that are excused because the client cancelled them.
const MAX_CANCELS: u32 = 20;
/// Percentage of changes that the client cancels.
const CANCEL_PERCENT: u64 = 15;
/// The columns by which a seed distributes its tables. Transactions update `v` and `balance`.
const TENANTS: [&str; 6] = ["v", "v", "balance", "branch", "k", "id"];

/// Distributes the loaded tables, before the faults begin. Returns the statement.
pub(crate) async fn distribute(cluster: &Rc<Cluster>, seed: u64) -> String {
    let rng = SeedRng::stream(seed, "distribution", 0);
    let statement = distribution::by(&rng, "defaultdb", rng.pick::<&str>(&TENANTS));
    succeed(cluster, &SqlClient::new("schema".into(), cluster.clone(), rng), &statement, &[]).await;
    statement
}

/// In three seeds of four, starts a client that reverses and repeats the `statement` of [`distribute`],
/// and moves tenants in between.
pub(crate) fn convert(
    cluster: &Rc<Cluster>,
    seed: u64,
    statement: String,
    times: [Instant; 2],
) -> Option<JoinHandle<()>> {
    let rng = SeedRng::stream(seed, "distribution", 1);
    let moves = ["ALTER TENANT 1 ISOLATE", "ALTER TENANT 1 REJOIN"].map(str::to_owned);
    let changes = [distribution::none("defaultdb"), statement].into_iter().chain(moves).collect();
    // A fault may have prevented the conversion that a move needs.
    let converting = change_schema(cluster.clone(), rng, changes, (PAUSE, &["55000"]), times);
    (!seed.is_multiple_of(4)).then(|| spawn_client("schema", converting))
}

/// Starts the schema changers and the clients of their tables, which run until `end`.
pub(crate) fn disturb(
    cluster: &Rc<Cluster>,
    seed: u64,
    calm: Instant,
    end: Instant,
) -> Vec<JoinHandle<()>> {
    let rng = |number: i32| SeedRng::stream(seed, "schema", number.unsigned_abs().into());
    let mut tasks = vec![spawn_client(
        "schema",
        change_schema(
            cluster.clone(),
            rng(0),
            CHANGES.map(str::to_owned).to_vec(),
            (PAUSE, &[]),
            [calm, end],
        ),
    )];
    for table in 0..long_txns::TABLES {
        let (rng, changes) = (rng(1 + table), long_txns::changes(table));
        let changing = change_schema(cluster.clone(), rng, changes, (PAUSE / 5, &[]), [calm, end]);
        tasks.push(spawn_client("schema", changing));
    }
    for number in 0..long_txns::CLIENTS {
        let rng = SeedRng::stream(seed, "linger", number.unsigned_abs().into());
        let lingering = long_txns::linger(cluster.clone(), rng, number, end);
        tasks.push(spawn_client("linger", lingering));
    }
    let changing = change_schema(
        cluster.clone(),
        rng(1 + long_txns::TABLES),
        table_rewrite::CHANGES.map(str::to_owned).to_vec(),
        (PAUSE / 2, table_rewrite::REFUSALS),
        [calm, end],
    );
    tasks.push(spawn_client("schema", changing));
    for number in 0..table_rewrite::CLIENTS {
        let rng = SeedRng::stream(seed, "reshaped", number);
        tasks.push(spawn_client(
            "reshaped",
            table_rewrite::write(cluster.clone(), rng, number, end),
        ));
    }
    for (number, changes) in (2..).zip([&partitions::CHANGES[..], &partitions::TYPE_CHANGES]) {
        let changes = changes.iter().copied().map(str::to_owned).collect();
        let (rng, pace) = (rng(number + long_txns::TABLES), (PAUSE / 4, partitions::REFUSALS));
        let changing = change_schema(cluster.clone(), rng, changes, pace, [calm, end]);
        tasks.push(spawn_client("schema", changing));
    }
    for number in 0..partitions::CLIENTS {
        let rng = SeedRng::stream(seed, "partitioned", number);
        tasks
            .push(spawn_client("partitioned", partitions::work(cluster.clone(), rng, number, end)));
    }
    tasks
}

/// Runs changes in turn, up to `pause` apart. An error in `refusals` also completes a change.
async fn change_schema(
    cluster: Rc<Cluster>,
    rng: SeedRng,
    changes: Vec<String>,
    (pause, refusals): (Duration, &'static [&'static str]),
    [calm, end]: [Instant; 2],
) {
    let client = SqlClient::new("schema".into(), cluster.clone(), rng);
    // In their order, so that nearly every one has something to do.
    let mut turn = client.rng.below(changes.len() as u64) as usize;
    while Instant::now() < end {
        tokio::time::sleep(client.rng.duration_between(Duration::ZERO, pause)).await;
        let text = &changes[turn % changes.len()];
        if Instant::now() >= calm {
            succeed(&cluster, &client, text, refusals).await;
            turn += 1;
            continue;
        }
        let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
        link.expect(refusals);
        turn += 1;
        if client.rng.percent(CANCEL_PERCENT) {
            link.cancel_within(Duration::from_secs(12));
        }
        // Ignore the outcome; the other clients' reads are checked.
        if tokio::time::timeout(TIMEOUT, link.run(text, &[])).await.is_err() {
            link.report_violation(format!("{text} does not end"));
            link.give_up();
        }
        client.keep(link);
    }
}

/// Asks for a change until it succeeds, which it must before long.
async fn succeed(
    cluster: &Cluster,
    client: &SqlClient,
    text: &str,
    refusals: &'static [&'static str],
) {
    // With tiny batches, a backfill takes a round trip per row and can last 40 seconds.
    let deadline =
        Instant::now() + MAX_CHANGE * if settings::has_tiny_batches(cluster.seed) { 2 } else { 1 };
    let mut last = None;
    let tries = async {
        loop {
            if let Some(mut link) = client.link(*client.rng.pick(&NODES)).await {
                link.expect(refusals);
                let done = link.run(text, &[]).await;
                client.keep(link);
                match done {
                    Ok(_) => return,
                    Err(AttemptError::Fail(description))
                        if refusals.iter().any(|code| description.starts_with(code)) =>
                    {
                        return;
                    }
                    Err(error) => last = Some(error),
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    if tokio::time::timeout_at(deadline, tries).await.is_err() {
        cluster.report_violation(format!("{text} does not succeed, with all healed: {last:?}"));
    }
}

/// With all healed: an index can be made, and agrees with its table.
pub(crate) async fn final_check(cluster: &Rc<Cluster>, rng: SeedRng) -> Vec<String> {
    let client = SqlClient::new("schema".into(), cluster.clone(), rng);
    let mut deadline = Instant::now() + GATE;
    let (mut last, mut cancelled) = (None, 0);
    while Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
        let work = async {
            link.run(INDEX, &[]).await?;
            read_every_way(&mut link).await?;
            for table in 0..long_txns::TABLES {
                link.run(&long_txns::index(table), &[]).await?;
                long_txns::check(&mut link, table).await?;
            }
            partitions::final_check(&mut link).await?;
            table_rewrite::final_check(&mut link).await
        };
        // Allow time per table: with one-key batches, an index lookup takes a round trip per row.
        match tokio::time::timeout(TIMEOUT * (long_txns::TABLES as u32 + 2), work).await {
            Ok(Ok(_)) => return Vec::new(),
            // The client cancelled the attempt itself, so restart the deadline.
            Ok(Err(error)) if error.is_injected() && cancelled < MAX_CANCELS => {
                (deadline, cancelled) = (Instant::now() + GATE, cancelled + 1);
            }
            Ok(Err(error)) => last = Some(error),
            Err(_) => last = Some(AttemptError::Fail("timeout".into())),
        }
    }
    vec![format!("a healed cluster makes no index: {last:?}")]
}
