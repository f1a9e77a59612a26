//! A library schema that checks constraints under concurrent writes, at all levels and nodes.
//!
//! - LIBRARY-1. In every snapshot, reader names and ticket seats are unique, readers are found by
//!   name, and every loan has a reader.
//! - LIBRARY-2. A sequence returns each number once.
//! - LIBRARY-3. Only one committed transaction takes each task, and untaken tasks remain.
//! - LIBRARY-4. A few seconds after `setval`, no node issues values from an earlier block.

mod counters;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::cluster::Cluster;
use super::settings::NODES;
use crate::activity::spawn_client;
use crate::rng::SeedRng;
use crate::sql_client::{AttemptError, Link, MinIsolation, Param, SqlClient};
use crate::worker::{Failure, OP_TIMEOUT};

const CLIENTS: u64 = 4;
/// Longest pause between two operations.
const THINK: Duration = Duration::from_millis(250);
/// Readers, and fewer names for them.
const READERS: u64 = 8;
const NAMES: u64 = 6;
/// Interval at which the contended seat number advances.
const SEAT: Duration = Duration::from_millis(250);
/// Time limit for the final check after healing.
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Foreign key violation: the reader is missing or still referenced.
const REFERRED: [&str; 1] = ["23503"];
/// Duplicate reader or name. Sequence-generated keys never conflict.
const TAKEN: [&str; 1] = ["23505"];

/// Creates the tables, with cascading and restricting foreign keys.
pub(super) const CREATION: [&str; 8] = [
    "CREATE TABLE IF NOT EXISTS reader (id INT PRIMARY KEY, name INT NOT NULL UNIQUE)",
    "CREATE TABLE IF NOT EXISTS card \
     (id BIGSERIAL PRIMARY KEY, reader INT NOT NULL REFERENCES reader ON DELETE CASCADE)",
    "CREATE TABLE IF NOT EXISTS loan (id BIGSERIAL PRIMARY KEY, \
     reader INT NOT NULL REFERENCES reader DEFERRABLE INITIALLY DEFERRED)",
    "CREATE INDEX IF NOT EXISTS loan_reader ON loan (reader)",
    "CREATE TABLE IF NOT EXISTS task (id BIGSERIAL PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS ticket (id INT PRIMARY KEY, seat INT NOT NULL UNIQUE)",
    "CREATE SEQUENCE IF NOT EXISTS drawn",
    "CREATE SEQUENCE IF NOT EXISTS moved",
];

/// Queries that return rows only if a constraint is violated (LIBRARY-1).
const BROKEN: [&str; 4] = [
    "SELECT name, count(*) FROM reader GROUP BY name HAVING count(*) > 1",
    "SELECT seat, count(*) FROM ticket GROUP BY seat HAVING count(*) > 1",
    "SELECT card.id FROM card LEFT JOIN reader ON reader.id = card.reader WHERE reader.id IS NULL",
    "SELECT loan.id FROM loan WHERE NOT EXISTS (SELECT FROM reader WHERE reader.id = loan.reader)",
];

/// Committed results.
#[derive(Debug, Default)]
struct Seen {
    cards: BTreeSet<i64>,
    loans: BTreeSet<i64>,
    tasks: BTreeSet<i64>,
    done: BTreeSet<i64>,
    /// An indeterminate transaction may have taken a task.
    is_any_unknown: bool,
}

/// The library workload.
#[derive(Clone)]
pub(crate) struct Library {
    cluster: Rc<Cluster>,
    seen: Rc<RefCell<Seen>>,
}

impl Library {
    /// Creates the workload.
    pub(crate) fn new(cluster: &Rc<Cluster>) -> Self {
        Library { cluster: cluster.clone(), seen: Rc::default() }
    }

    /// Starts the clients.
    pub(crate) fn start(&self, seed: u64, end: Instant) -> Vec<JoinHandle<()>> {
        let client = |number| {
            let rng = SeedRng::stream(seed, "library", number);
            spawn_client("library", self.clone().work(rng, number, end))
        };
        (0..CLIENTS).map(client).chain(counters::start(&self.cluster, seed, end)).collect()
    }

    async fn work(self, rng: SeedRng, number: u64, end: Instant) {
        let client = SqlClient::new(format!("library {number}"), self.cluster.clone(), rng);
        while Instant::now() < end {
            tokio::time::sleep(client.rng.duration_between(Duration::ZERO, THINK)).await;
            let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
            // Ignore the outcome; only the visible state is checked.
            if tokio::time::timeout(OP_TIMEOUT, self.act(&mut link)).await.is_err()
                && let Failure::Info(_) = link.give_up()
            {
                self.seen.borrow_mut().is_any_unknown = true;
            }
            if link.is_usable() {
                link.leave_block().await;
            }
            client.keep(link);
        }
    }

    async fn act(&self, link: &mut Link) -> Result<(), AttemptError> {
        let reader = Param::key(link.roll(READERS));
        let name = Param::key(link.roll(NAMES));
        let host = self.cluster.age().as_millis() / SEAT.as_millis();
        let ticket = [link.fresh_id(), host as u64].map(Param::key).to_vec();
        let (text, params) = match link.roll(19) {
            0..3 => ("INSERT INTO reader (id, name) VALUES ($1, $2)", vec![reader, name]),
            3 => ("UPDATE reader SET name = $2 WHERE id = $1", vec![reader, name]),
            4 | 5 => ("DELETE FROM reader WHERE id = $1", vec![reader]),
            6 => ("DELETE FROM loan WHERE reader = $1", vec![reader]),
            7 | 8 => ("INSERT INTO card (reader) VALUES ($1) RETURNING id", vec![reader]),
            9 => ("INSERT INTO loan (reader) VALUES ($1) RETURNING id", vec![reader]),
            10 => ("INSERT INTO task DEFAULT VALUES RETURNING id", Vec::new()),
            // With LIMIT the row count is unknown in advance, so unused values are returned.
            11 => (
                "INSERT INTO card (reader) SELECT id FROM reader LIMIT 999 RETURNING id",
                Vec::new(),
            ),
            12 | 13 => return self.take(link).await,
            14..18 => ("INSERT INTO ticket (id, seat) VALUES ($1, $2)", ticket),
            _ => return check_state(link).await,
        };
        let is_unique = ["INSERT INTO reader", "INSERT INTO ticket", "UPDATE"];
        let may_be_taken = is_unique.iter().any(|begin| text.starts_with(begin));
        link.expect(if may_be_taken { &TAKEN } else { &REFERRED });
        let in_block = link.roll(2) == 0;
        if in_block {
            link.begin_at(MinIsolation::ReadCommitted).await?;
        }
        let given = link.run(text, &params).await?.rows;
        if in_block {
            link.commit().await?;
        }
        let seen = &mut *self.seen.borrow_mut();
        let numbers = match text {
            _ if text.contains("card") => &mut seen.cards,
            _ if text.contains("loan") => &mut seen.loans,
            _ => &mut seen.tasks,
        };
        for id in given.into_iter().flatten().flatten() {
            if !numbers.insert(id) {
                link.report_violation(format!("{id} was given out before: {text}"));
            }
        }
        Ok(())
    }

    /// Takes the first unlocked task.
    async fn take(&self, link: &mut Link) -> Result<(), AttemptError> {
        link.begin_at(MinIsolation::ReadCommitted).await?;
        let first = "SELECT id FROM task ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
        let Some(task) = link.run(first, &[]).await?.value() else { return link.commit().await };
        link.run("DELETE FROM task WHERE id = $1", &[Param::Big(task)]).await?;
        let committed = link.commit().await;
        let mut seen = self.seen.borrow_mut();
        match &committed {
            Ok(()) if !seen.done.insert(task) => {
                link.report_violation(format!("task {task} is done twice"))
            }
            Err(AttemptError::Unknown(_)) => seen.is_any_unknown = true,
            _ => {}
        }
        committed
    }

    /// Runs the final check after healing and returns the violations.
    pub(crate) async fn judge(&self, rng: SeedRng) -> Vec<String> {
        let client = SqlClient::new("library".into(), self.cluster.clone(), rng);
        let deadline = Instant::now() + FINAL_CHECK_TIMEOUT;
        let mut last = None;
        while Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
            let work = async {
                check_state(&mut link).await?;
                link.run("SELECT id FROM task", &[]).await
            };
            match tokio::time::timeout(OP_TIMEOUT, work).await {
                Ok(Ok(left)) => {
                    return self.judge_tasks(&left.rows.into_iter().flatten().flatten().collect());
                }
                Ok(Err(error)) => last = Some(error),
                Err(_) => last = Some(AttemptError::Fail("timeout".into())),
            }
            link.leave_block().await;
            client.keep(link);
        }
        vec![format!("a healed cluster does not show the library: {last:?}")]
    }

    fn judge_tasks(&self, left: &BTreeSet<i64>) -> Vec<String> {
        let seen = self.seen.borrow();
        let back =
            seen.done.intersection(left).map(|task| format!("task {task} was done, and is there"));
        let is_lost = |task: &&i64| !left.contains(task) && !seen.done.contains(task);
        let lost = seen.tasks.iter().filter(|_| !seen.is_any_unknown).filter(is_lost);
        back.chain(lost.map(|task| format!("task {task} disappeared without being completed")))
            .collect()
    }
}

/// Checks that the constraints hold (LIBRARY-1).
async fn check_state(link: &mut Link) -> Result<(), AttemptError> {
    link.begin_at(MinIsolation::RepeatableRead).await?;
    for text in BROKEN {
        let found = link.run(text, &[]).await?.rows;
        if !found.is_empty() {
            link.report_violation(format!("{text} gives {found:?}"));
        }
    }
    let readers = link.run("SELECT id, name FROM reader ORDER BY name, id", &[]).await?.rows;
    let mut by_name = Vec::new();
    for name in 0..NAMES {
        let text = "SELECT id, name FROM reader WHERE name = $1";
        by_name.extend(link.run(text, &[Param::key(name)]).await?.rows);
    }
    if readers != by_name {
        link.report_violation(format!(
            "the readers are {readers:?}, and by their names {by_name:?}"
        ));
    }
    link.commit().await
}
