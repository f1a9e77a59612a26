//! Single-row statements that race for the same rows, and that each leave a mark of their own.
//!
//! The clients start together at each tick, so that their statements meet. Every statement has a
//! *token*. An UPDATE adds one to the token's digit in a row, and an INSERT stores the token.
//!
//! - TALLY-1. An acknowledged statement has left exactly one mark, a failed one none, and one with
//!   an unknown outcome at most one.
//! - TALLY-2. RETURNING shows the statement's own mark.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::{FIRST_INDEX, TableId};
use sql::row::index_prefix;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::cluster::Cluster;
use super::settings::NODES;
use crate::activity::spawn_client;
use crate::observer::Path;
use crate::rng::SeedRng;
use crate::sql_client::{self, AttemptError, Link, Param, SqlClient};
use crate::worker::OP_TIMEOUT;

const CLIENTS: u64 = 3;
const TICK: Duration = Duration::from_millis(500);
/// The base-4 digits of a row. Two bits also show a statement that took effect twice.
const DIGITS: u64 = 30;
/// The rows of `notch` and of `score_old`, which last for a seed's first minute.
const ROWS: u64 = 12;
/// Time limit for the final check after healing.
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(60);

const TABLES: [&str; 5] = [
    "CREATE TABLE IF NOT EXISTS notch (id INT PRIMARY KEY, marks BIGINT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS stub (id BIGSERIAL PRIMARY KEY, token INT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS score (id INT PRIMARY KEY, marks BIGINT NOT NULL) \
     PARTITION BY RANGE (id)",
    "CREATE TABLE IF NOT EXISTS score_old PARTITION OF score FOR VALUES FROM (0) TO (1000)",
    "CREATE TABLE IF NOT EXISTS score_new PARTITION OF score FOR VALUES FROM (1000) TO (MAXVALUE)",
];

/// The tables whose forwarded commits count as paths of their own.
const COUNTED: [(&str, Path); 3] = [
    ("stub", Path::CallOnSerialKey),
    ("score_old", Path::CallUpdatedPartition),
    ("score_new", Path::CallFilledPartition),
];

/// The statement of a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Update,
    Upsert,
    UpdateThroughParent,
    /// It reads the row before it locks it, and must notice a change in between.
    JoinedUpdate,
    InsertSerial,
    InsertThroughParent,
}

impl Kind {
    fn of(token: u64) -> Kind {
        match token / CLIENTS % 6 {
            0 => Kind::Update,
            1 => Kind::UpdateThroughParent,
            2 => Kind::JoinedUpdate,
            3 => Kind::Upsert,
            4 => Kind::InsertSerial,
            _ => Kind::InsertThroughParent,
        }
    }
}

/// Returns a token's digit in the marks of its row.
fn digit(marks: i64, token: u64) -> usize {
    ((marks >> (2 * (token % DIGITS))) & 3) as usize
}

/// A statement's token, and how many marks it may have left (TALLY-1).
type Outcome = (u64, RangeInclusive<usize>);

/// The workload.
#[derive(Clone)]
pub(super) struct Tally {
    cluster: Rc<Cluster>,
    outcomes: Rc<RefCell<Vec<Outcome>>>,
}

impl Tally {
    /// Creates the tables and their rows.
    pub(super) async fn load(cluster: &Rc<Cluster>) -> Result<Tally, String> {
        let fill = |table: &str| {
            let last = ROWS - 1;
            format!(
                "INSERT INTO {table} SELECT generate_series(0, {last}), 0 ON CONFLICT DO NOTHING"
            )
        };
        let texts = TABLES.map(str::to_owned).into_iter().chain(["notch", "score"].map(fill));
        let statements = texts.map(|text| (text, Vec::new())).collect();
        let rng = SeedRng::stream(cluster.seed, "tally load", 0);
        let mut link = sql_client::load(cluster.clone(), rng, statements).await?;
        for (table, path) in COUNTED {
            let text = format!("SELECT '{table}'::regclass::oid::bigint");
            let oid = loop {
                match link.run(&text, &[]).await {
                    Ok(reply) => break reply.value().and_then(|oid| u32::try_from(oid).ok()),
                    Err(error) if !link.is_usable() => return Err(format!("{text}: {error:?}")),
                    // The client has cancelled the statement.
                    Err(_) => {}
                }
            };
            let table = DatabaseId::FIRST.place(TableId(oid.ok_or("a table has no id")?));
            if let Some(observer) = &*cluster.observer.borrow() {
                observer.count_calls(index_prefix(table, FIRST_INDEX), path);
            }
        }
        Ok(Tally { cluster: cluster.clone(), outcomes: Rc::default() })
    }

    /// Starts the clients.
    pub(super) fn start(&self, end: Instant) -> Vec<JoinHandle<()>> {
        let start = Instant::now();
        let client = |number: u64| spawn_client("tally", self.clone().work(number, start, end));
        (0..CLIENTS).map(client).collect()
    }

    async fn work(self, number: u64, start: Instant, end: Instant) {
        let rng = SeedRng::stream(self.cluster.seed, "tally", number);
        let client = SqlClient::new(format!("tally {number}"), self.cluster.clone(), rng);
        for tick in 0..ROWS * DIGITS / CLIENTS {
            let due = start + TICK * tick as u32;
            if due >= end || due < Instant::now() {
                continue;
            }
            let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
            sleep_until(due).await;
            let token = tick * CLIENTS + number;
            let allowed = match timeout(OP_TIMEOUT, mark(&mut link, token)).await {
                Ok(Ok(())) => 1..=1,
                Ok(Err(AttemptError::Retry(_) | AttemptError::Fail(_))) => 0..=0,
                Ok(Err(AttemptError::Unknown(_))) => 0..=1,
                Err(_) => {
                    link.give_up();
                    0..=1
                }
            };
            self.outcomes.borrow_mut().push((token, allowed));
            if timeout(OP_TIMEOUT, link.leave_block()).await.is_ok() {
                client.keep(link);
            }
        }
    }

    /// Counts the marks after healing, and returns the violations of TALLY-1.
    pub(super) async fn judge(&self) -> Vec<String> {
        let rng = SeedRng::stream(self.cluster.seed, "tally check", 0);
        let client = SqlClient::new("tally".into(), self.cluster.clone(), rng);
        let (deadline, mut last) = (Instant::now() + FINAL_CHECK_TIMEOUT, None);
        let text = "SELECT 0::bigint, id::bigint, marks FROM notch \
                    UNION ALL SELECT 1, id, marks FROM score UNION ALL SELECT 2, token, 0 FROM stub";
        while Instant::now() < deadline {
            sleep(Duration::from_millis(100)).await;
            let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
            match timeout(OP_TIMEOUT, link.run(text, &[])).await {
                Ok(Ok(reply)) => return self.compare(&reply.rows),
                Ok(Err(error)) => last = Some(error),
                Err(_) => last = Some(AttemptError::Fail("timeout".into())),
            }
        }
        vec![format!("a healed cluster does not show the tally: {last:?}")]
    }

    /// Compares the outcomes with `rows`, which have a table's number, an ID and marks.
    fn compare(&self, rows: &[Vec<Option<i64>>]) -> Vec<String> {
        let marks = |table: i64, id: u64| {
            let found = rows.iter().filter(|row| row[..2] == [Some(table), Some(id as i64)]);
            found.filter_map(|row| row[2]).collect::<Vec<i64>>()
        };
        let mut violations = Vec::new();
        for (token, allowed) in self.outcomes.borrow().iter().cloned() {
            let kind = Kind::of(token);
            let in_row = |table: i64| -> usize {
                marks(table, token / DIGITS).into_iter().map(|marks| digit(marks, token)).sum()
            };
            let found = match kind {
                Kind::Update | Kind::Upsert | Kind::JoinedUpdate => in_row(0),
                Kind::UpdateThroughParent => in_row(1),
                Kind::InsertThroughParent => marks(1, 1_000 + token).len(),
                Kind::InsertSerial => marks(2, token).len(),
            };
            if !allowed.contains(&found) {
                violations.push(format!(
                    "TALLY-1: {kind:?} {token} took effect {found} times, not {allowed:?}"
                ));
            }
        }
        violations
    }
}

/// Runs a token's statement.
async fn mark(link: &mut Link, token: u64) -> Result<(), AttemptError> {
    let (row, own) = (token / DIGITS, 1_i64 << (2 * (token % DIGITS)));
    let text = match Kind::of(token) {
        Kind::Update => "UPDATE notch SET marks = marks + $2 WHERE id = $1 RETURNING marks",
        Kind::Upsert => {
            "INSERT INTO notch VALUES ($1, $2) \
             ON CONFLICT (id) DO UPDATE SET marks = notch.marks + excluded.marks RETURNING marks"
        }
        Kind::UpdateThroughParent => {
            "UPDATE score SET marks = marks + $2 WHERE id = $1 RETURNING marks"
        }
        Kind::JoinedUpdate => {
            // The first statement of a transaction could restart instead of checking again.
            let text = format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT marks FROM notch WHERE id = {row}; \
                 UPDATE notch SET marks = marks + due FROM (SELECT {own}::bigint AS due OFFSET 0) d \
                 WHERE id BETWEEN {row} AND {row}; COMMIT"
            );
            return link.run_block(&text).await;
        }
        Kind::InsertSerial => {
            // Only the gateway draws from its node's block.
            link.run(&format!("SET sequence_node_cache = {}", token % 2 * 5), &[]).await?;
            let text = "INSERT INTO stub (token) VALUES ($1)";
            return link.run(text, &[Param::key(token)]).await.map(drop);
        }
        Kind::InsertThroughParent => {
            let text = "INSERT INTO score VALUES ($1, 0)";
            return link.run(text, &[Param::key(1_000 + token)]).await.map(drop);
        }
    };
    let marks = link.run(text, &[Param::key(row), Param::Big(own)]).await?.value();
    if marks.is_none_or(|marks| digit(marks, token) != 1) {
        link.report_violation(format!("TALLY-2: statement {token} returned {marks:?}"));
    }
    Ok(())
}
