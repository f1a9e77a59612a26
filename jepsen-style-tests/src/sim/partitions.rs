//! Uses a partitioned table while its partitions come and go, and a table whose types change.
//!
//! - PARTITIONS-1. The parent shows each row of its attached partitions once, and no other. A plain
//!   table, which each write changes in the same statement, lists the rows of all partitions.
//! - PARTITIONS-2. No stored value violates a committed constraint of its domain, or lacks a label
//!   in its enum.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;
use crate::sql_client::{AttemptError, Link, Param, SqlClient};
use crate::worker::OP_TIMEOUT;

/// Clients that read and write.
pub(super) const CLIENTS: u64 = 2;
const ROWS: u64 = 60;
const ZONES: u64 = 3;
/// Longest pause between two operations of a client.
const REST: Duration = Duration::from_millis(800);

/// Expected errors: a change that has been made already, a pending detach, a violated domain, or
/// a partition that lacks the constraint which its parent gained while it was detached.
pub(super) const REFUSALS: &[&str] =
    &["42P01", "42809", "42710", "22023", "55000", "23514", "42804"];

/// The setup SQL.
pub(super) const CREATION: [&str; 11] = [
    "CREATE TABLE IF NOT EXISTS shelf (id INT, zone INT, PRIMARY KEY (zone, id)) PARTITION BY LIST (zone)",
    "CREATE TABLE IF NOT EXISTS shelf_0 PARTITION OF shelf FOR VALUES IN (0)",
    "CREATE TABLE IF NOT EXISTS shelf_1 PARTITION OF shelf FOR VALUES IN (1) PARTITION BY RANGE (id)",
    "CREATE TABLE IF NOT EXISTS shelf_low PARTITION OF shelf_1 FOR VALUES FROM (0) TO (30)",
    "CREATE TABLE IF NOT EXISTS shelf_high PARTITION OF shelf_1 FOR VALUES FROM (30) TO (60)",
    "CREATE TABLE IF NOT EXISTS shelf_2 PARTITION OF shelf FOR VALUES IN (2)",
    "CREATE TABLE IF NOT EXISTS shelved (id INT PRIMARY KEY, zone INT NOT NULL)",
    "WITH listed AS (INSERT INTO shelved SELECT g, g % 3 FROM generate_series(0, 59, 2) g \
     ON CONFLICT DO NOTHING RETURNING *) INSERT INTO shelf SELECT * FROM listed",
    "DO 'BEGIN CREATE DOMAIN depth AS INT; CREATE TYPE grade AS ENUM (''a''); \
     EXCEPTION WHEN duplicate_object THEN NULL; END'",
    "CREATE TABLE IF NOT EXISTS gauge (id INT PRIMARY KEY, depth depth, grade grade)",
    "INSERT INTO gauge VALUES (0, 1, 'a') ON CONFLICT DO NOTHING",
];

/// The changes of partitions, in order.
pub(super) const CHANGES: [&str; 8] = [
    "ALTER TABLE shelf DETACH PARTITION shelf_2 CONCURRENTLY",
    "ALTER TABLE shelf_1 DROP CONSTRAINT IF EXISTS sane, ADD CONSTRAINT sane CHECK (id >= 0)",
    "ALTER TABLE shelf ATTACH PARTITION shelf_2 FOR VALUES IN (2)",
    "CREATE INDEX IF NOT EXISTS shelf_rest ON shelf ((id % 7)) WHERE id > 9",
    "ALTER TABLE shelf_1 DETACH PARTITION shelf_high CONCURRENTLY",
    "ALTER TABLE shelf_0 DROP CONSTRAINT IF EXISTS sane, ADD CONSTRAINT sane CHECK (id >= 0)",
    "ALTER TABLE shelf_1 ATTACH PARTITION shelf_high FOR VALUES FROM (30) TO (60)",
    "DROP INDEX IF EXISTS shelf_rest",
];

/// The changes of types, in order.
pub(super) const TYPE_CHANGES: [&str; 6] = [
    "ALTER DOMAIN depth ADD CONSTRAINT shallow CHECK (VALUE < 90)",
    "ALTER TYPE grade ADD VALUE IF NOT EXISTS 'b'",
    "ALTER TYPE grade RENAME VALUE 'a' TO 'z'",
    "ALTER DOMAIN depth DROP CONSTRAINT IF EXISTS shallow",
    "ALTER TYPE grade ADD VALUE IF NOT EXISTS 'c'",
    "ALTER TYPE grade RENAME VALUE 'z' TO 'a'",
];

/// They select all partitions, one that comes and goes on each level, and the partial index.
const FILTERS: [&str; 4] = ["true", "zone = 2", "zone = 1 AND id >= 30", "id % 7 = 3 AND id > 9"];

/// Reads and writes until `end`.
pub(super) async fn work(cluster: Rc<Cluster>, rng: SeedRng, number: u64, end: Instant) {
    let client = SqlClient::new(format!("partitioned {number}"), cluster, rng);
    while Instant::now() < end {
        tokio::time::sleep(client.rng.duration_between(Duration::ZERO, REST)).await;
        let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
        link.expect(&["23505"]);
        let work = async {
            // Any outcome will do.
            let _ = turn(&mut link).await;
            link.leave_block().await;
        };
        if tokio::time::timeout(OP_TIMEOUT, work).await.is_err() {
            link.give_up();
        }
        client.keep(link);
    }
}

async fn turn(link: &mut Link) -> Result<(), AttemptError> {
    let row = [ROWS, ZONES].map(|count| Param::Int(link.roll(count) as i32));
    let text = match link.roll(7) {
        0 | 1 => {
            let filter = FILTERS[link.roll(FILTERS.len() as u64) as usize];
            return check_rows(link, filter).await;
        }
        2 => return change_values(link).await,
        3 | 4 => {
            "WITH added AS (INSERT INTO shelf VALUES ($1, $2) RETURNING *) \
             INSERT INTO shelved SELECT * FROM added"
        }
        5 => {
            "WITH gone AS (DELETE FROM shelf WHERE id = $1 AND zone = $2 RETURNING id) \
             DELETE FROM shelved WHERE id IN (SELECT id FROM gone)"
        }
        _ => {
            "WITH moved AS (UPDATE shelf SET zone = $2 WHERE id = $1 RETURNING *) \
             UPDATE shelved s SET zone = moved.zone FROM moved WHERE s.id = moved.id"
        }
    };
    // A change may begin between the row lock and the write.
    link.begin().await?;
    link.run("SELECT id FROM shelf WHERE id = $1 AND zone = $2 FOR UPDATE", &row).await?;
    tokio::time::sleep(REST / 4).await;
    link.run(text, &row).await?;
    link.commit().await
}

/// Stores a value that the domain's constraint forbids, in a block that a change may overtake.
async fn change_values(link: &mut Link) -> Result<(), AttemptError> {
    link.run("UPDATE gauge SET depth = 1, grade = enum_last(grade)", &[]).await?;
    link.begin().await?;
    link.run("SELECT id FROM gauge", &[]).await?;
    tokio::time::sleep(REST).await;
    link.run("UPDATE gauge SET depth = 95", &[]).await?;
    link.commit().await?;
    check_values(link).await?;
    link.run("UPDATE gauge SET depth = 1", &[]).await.map(drop)
}

/// Checks PARTITIONS-1 for the rows that pass a filter.
async fn check_rows(link: &mut Link, filter: &str) -> Result<(), AttemptError> {
    link.begin().await?;
    let shown = link.run(&format!("SELECT id, zone FROM shelf WHERE {filter}"), &[]).await?.rows;
    let listed = format!(
        "SELECT id, zone FROM shelved WHERE {filter} \
         AND CASE WHEN zone <> 1 THEN 'shelf_' || zone WHEN id < 30 THEN 'shelf_low' ELSE 'shelf_high' END \
         IN (SELECT relname::text FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid \
         WHERE NOT inhdetachpending) ORDER BY 1"
    );
    let listed = link.run(&listed, &[]).await?.rows;
    link.commit().await?;
    link.compare_index(&format!("shelved (shelf WHERE {filter}, to be exact)"), &listed, shown);
    Ok(())
}

/// Checks PARTITIONS-2.
async fn check_values(link: &mut Link) -> Result<(), AttemptError> {
    let text = "SELECT id FROM gauge WHERE grade::text <> ALL (enum_range(grade)::text[]) \
                OR depth >= 90 AND EXISTS (SELECT FROM pg_constraint WHERE conname = 'shallow')";
    if !link.run(text, &[]).await?.rows.is_empty() {
        link.report_violation("a value of gauge violates its domain or its enum");
    }
    Ok(())
}

/// Runs all checks. The caller may need to retry.
pub(super) async fn final_check(link: &mut Link) -> Result<(), AttemptError> {
    for filter in FILTERS {
        check_rows(link, filter).await?;
    }
    check_values(link).await
}
