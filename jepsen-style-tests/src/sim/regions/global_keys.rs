//! Races for the values of a key that is unique across the partitions of three regions.
//!
//! Clients insert rows, change their keys and move them, at mixed isolation levels. No two rows may
//! ever have the same key, or the same serial number.

use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::clients::{Attempt, Clients};
use crate::sql_client::{Link, MinIsolation, Param};

/// `number` has no constraint, which would hide a repeated value.
pub(super) const CREATION: [&str; 4] = [
    "CREATE TABLE seat (k INT PRIMARY KEY, number BIGSERIAL,
        region TEXT NOT NULL DEFAULT gateway_region()) PARTITION BY LIST (region)",
    "CREATE TABLE seat_us PARTITION OF seat FOR VALUES IN ('us')",
    "CREATE TABLE seat_eu PARTITION OF seat FOR VALUES IN ('eu') LOCALITY REGIONAL IN eu",
    "CREATE TABLE seat_ap PARTITION OF seat FOR VALUES IN ('ap') LOCALITY REGIONAL IN ap",
];
/// All clients want the same key for this many seconds.
const SECONDS_PER_KEY: u64 = 2;

/// Starts a writer on each node, and a client that finds duplicates before they change again.
pub(super) fn start(clients: &Clients) -> Vec<JoinHandle<()>> {
    let (start, nodes) = (Rc::new(Instant::now()), clients.cluster.ids());
    let mut tasks =
        vec![clients.repeat("key checker", nodes.clone(), 2_000..6_000, &Rc::new(()), search)];
    for node in nodes {
        tasks.push(clients.repeat("key writer", vec![node], 500..4_000, &start, write));
    }
    tasks
}

/// Looks for duplicates.
pub(super) async fn finish(clients: &Clients) -> Result<()> {
    clients.complete("the search for duplicates", clients.cluster.ids()[0], &(), search).await
}

fn write<'a>(start: &'a Instant, link: &'a mut Link) -> Attempt<'a> {
    Box::pin(async move {
        let key = [Param::key(start.elapsed().as_secs() / SECONDS_PER_KEY)];
        let text = match link.roll(6) {
            0 => "UPDATE seat SET k = $1 WHERE k = $1 - 2",
            1 => "UPDATE seat SET region = gateway_region() WHERE k BETWEEN $1 - 1 AND $1",
            2 => "INSERT INTO seat (k) VALUES ($1) ON CONFLICT DO NOTHING",
            _ => "INSERT INTO seat (k) VALUES ($1)",
        };
        // The commit validates the other partitions, even at READ COMMITTED.
        link.expect(&["23505", "40001"]);
        if link.roll(3) == 0 {
            return link.run(text, &key).await.map(drop);
        }
        link.begin_at(MinIsolation::ReadCommitted).await?;
        link.run(text, &key).await?;
        sleep(Duration::from_millis(link.roll(500))).await;
        link.commit().await
    })
}

fn search<'a>((): &'a (), link: &'a mut Link) -> Attempt<'a> {
    Box::pin(async move {
        // The client compares the rows, because the planner may assume that keys are unique.
        let rows = link.run("SELECT k, number FROM seat", &[]).await?.rows;
        for (column, name) in ["key", "serial number"].into_iter().enumerate() {
            let mut values: Vec<_> = rows.iter().map(|row| row[column]).collect();
            values.sort_unstable();
            if let Some(pair) = values.windows(2).find(|pair| pair[0] == pair[1]) {
                link.report_violation(format!("two rows have the {name} {:?}", pair[0]));
            }
        }
        Ok(())
    })
}
