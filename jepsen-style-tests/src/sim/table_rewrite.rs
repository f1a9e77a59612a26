//! Writes to a 1,000-row table while schema change jobs alter its columns and primary key.
//!
//! Its rows reference a parent table, with or without a foreign key, and clients delete parents
//! regardless. Nodes that run jobs crash like any other.
//!
//! - TABLE-REWRITE-1. Any index that queries use matches the table.
//! - TABLE-REWRITE-2. While the foreign key is marked valid, no row is orphaned.
//! - TABLE-REWRITE-3. After healing, remaining jobs finish, and the index and foreign key can be
//!   created.
//! - TABLE-REWRITE-4. Each row has a unique value in an added serial column, and keeps a weight
//!   across type changes.
//! - TABLE-REWRITE-5. The table matches a twin that gets the same writes but no schema changes.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::{self, NODES};
use crate::sql_client::{AttemptError, Link, Param, SqlClient};
use crate::worker::OP_TIMEOUT;

/// Clients that write.
pub(super) const CLIENTS: u64 = 8;
const ROWS: u64 = 1_000;
const RACKS: u64 = 50;
/// Longest pause between two statements of a client.
const REST: Duration = Duration::from_millis(1_200);
/// One in this many operations checks the whole table.
const CHECK_EVERY: u64 = 50;

/// Expected errors: an orphaned row, a conflicting job or a duplicate constraint.
pub(super) const REFUSALS: &[&str] = &["23503", "55006", "42710"];

/// Returns the setup SQL. Tiny batches cost a round trip per key, so those seeds get fewer rows.
pub(super) fn creation(seed: u64) -> [String; 7] {
    let rows = if settings::has_tiny_batches(seed) { ROWS / 5 } else { ROWS };
    [
        "CREATE TABLE IF NOT EXISTS rack (id INT PRIMARY KEY)",
        RESTOCK,
        "CREATE TABLE IF NOT EXISTS crate (id INT PRIMARY KEY, rack INT NOT NULL, weight INT NOT NULL)",
        "CREATE INDEX IF NOT EXISTS crate_weight ON crate (weight)",
        &format!(
            "INSERT INTO crate SELECT g, g % 50, g FROM generate_series(0, {rows} - 1) g ON CONFLICT DO NOTHING"
        ),
        "CREATE TABLE IF NOT EXISTS twin (id INT PRIMARY KEY, weight INT NOT NULL)",
        "INSERT INTO twin SELECT id, weight FROM crate ON CONFLICT DO NOTHING",
    ]
    .map(str::to_owned)
}

const RESTOCK: &str = "INSERT INTO rack SELECT generate_series(0, 49) ON CONFLICT DO NOTHING";
const INDEX: &str = "CREATE INDEX IF NOT EXISTS crate_heavy ON crate ((weight % 7))";
const KEY: &str = "ALTER TABLE crate ADD CONSTRAINT crate_rack FOREIGN KEY (rack) REFERENCES rack";
const NO_KEY: &str = "ALTER TABLE crate DROP CONSTRAINT IF EXISTS crate_rack";
const BY_INDEX: &str =
    "SELECT id::bigint, weight::bigint FROM crate WHERE weight % 7 BETWEEN 0 AND 6";
/// `BY_INDEX` for each form of the index expression. As in PostgreSQL, an index keeps its implicit
/// casts when its column's type changes, and only a query with the same casts uses it.
const BY_INDEX_FORMS: [&str; 3] = [
    BY_INDEX,
    "SELECT id::bigint, weight::bigint FROM crate WHERE weight::int % 7 BETWEEN 0 AND 6",
    "SELECT id::bigint, weight::bigint FROM crate WHERE weight::bigint % 7 BETWEEN 0 AND 6",
];
/// Reads through an index that is rebuilt when its column's type changes.
const BY_WEIGHT: &str =
    "SELECT id::bigint, weight::bigint FROM crate WHERE weight BETWEEN 0 AND 100000";

/// The schema changes, in order.
pub(super) const CHANGES: [&str; 12] = [
    "ALTER TABLE crate ALTER COLUMN weight TYPE BIGINT",
    "ALTER TABLE crate ALTER COLUMN weight TYPE INT",
    INDEX,
    KEY,
    "ALTER TABLE crate ADD COLUMN IF NOT EXISTS label SERIAL",
    // Also affects the expression index.
    "ALTER TABLE crate ALTER COLUMN weight TYPE SMALLINT",
    // A crate's rack follows from its id, so both are keys.
    "ALTER TABLE crate DROP CONSTRAINT crate_pkey, ADD PRIMARY KEY (id, rack)",
    NO_KEY,
    "ALTER TABLE crate ALTER COLUMN id TYPE INT USING id + 0",
    "DROP INDEX IF EXISTS crate_heavy",
    "ALTER TABLE crate DROP CONSTRAINT crate_pkey, ADD PRIMARY KEY (id), ALTER COLUMN weight TYPE INT",
    "ALTER TABLE crate DROP COLUMN IF EXISTS label",
];

/// Writes until `end`.
pub(super) async fn write(cluster: Rc<Cluster>, rng: SeedRng, number: u64, end: Instant) {
    let client = SqlClient::new(format!("reshaped {number}"), cluster, rng);
    while Instant::now() < end {
        tokio::time::sleep(client.rng.duration_between(Duration::ZERO, REST)).await;
        let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
        link.expect(&["23503", "23505"]);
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
    if link.roll(CHECK_EVERY) == 0 {
        return check(link, BY_INDEX).await;
    }
    let (id, rack) = (link.roll(ROWS) as i32, link.roll(RACKS) as i32);
    let both = |text: &str| {
        format!("WITH other AS ({}) {}", text.replace("{}", "twin"), text.replace("{}", "crate"))
    };
    let text = match link.roll(6) {
        0 => both("UPDATE {} SET weight = weight + 1 WHERE id = $1"),
        1 => both("DELETE FROM {} WHERE id = $1"),
        // Move the row behind a job's scan position.
        2 => both("UPDATE {} SET id = -id WHERE id = $1"),
        3 => "WITH other AS (INSERT INTO twin VALUES ($1::int + 1000, $1::int)) \
              INSERT INTO crate (id, rack, weight) VALUES ($1::int + 1000, $1::int % 50, $1::int)"
            .to_owned(),
        4 => {
            link.run("DELETE FROM rack WHERE id = $1", &[Param::Int(rack)]).await?;
            tokio::time::sleep(REST / 4).await;
            return link.run(RESTOCK, &[]).await.map(drop);
        }
        _ => return link.run(RESTOCK, &[]).await.map(drop),
    };
    link.run(&text, &[Param::Int(id)]).await.map(drop)
}

/// Checks the indexes (TABLE-REWRITE-1), foreign key (TABLE-REWRITE-2), columns (TABLE-REWRITE-4)
/// and twin (TABLE-REWRITE-5).
async fn check(link: &mut Link, by_index: &str) -> Result<(), AttemptError> {
    link.begin().await?;
    let table =
        link.run("SELECT id::bigint, weight::bigint FROM crate ORDER BY 1", &[]).await?.rows;
    let indexes = [link.run(by_index, &[]).await?.rows, link.run(BY_WEIGHT, &[]).await?.rows];
    let twin = link.run("SELECT id::bigint, weight::bigint FROM twin", &[]).await?.rows;
    // Use `to_jsonb` because the column may not exist.
    let labels = "SELECT l FROM (SELECT to_jsonb(c) -> 'label' AS l FROM crate c) labels WHERE l IS NOT NULL \
                  GROUP BY l HAVING count(*) > 1 OR l = 'null'";
    let labels = link
        .run(&format!("SELECT count(*) FROM ({labels}) wrong HAVING count(*) > 0"), &[])
        .await?
        .rows;
    let orphans = "SELECT id::bigint FROM crate c WHERE NOT EXISTS (SELECT FROM rack r WHERE r.id = c.rack) \
                   AND EXISTS (SELECT FROM pg_constraint WHERE conname = 'crate_rack' AND convalidated)";
    let orphans = link.run(orphans, &[]).await?.rows;
    link.commit().await?;
    indexes.into_iter().for_each(|index| link.compare_index("crate", &table, index));
    link.compare_index("crate (its twin, to be exact)", &table, twin);
    if !labels.is_empty() {
        link.report_violation(format!("{labels:?} labels of crates are NULL, or there twice"));
    }
    if !orphans.is_empty() {
        link.report_violation(format!(
            "crates {orphans:?} are on no rack, and their foreign key is valid"
        ));
    }
    Ok(())
}

/// Checks that the jobs finish (TABLE-REWRITE-3). The caller may need to retry.
pub(super) async fn final_check(link: &mut Link) -> Result<(), AttemptError> {
    link.expect(REFUSALS);
    for text in [INDEX, RESTOCK, NO_KEY, KEY] {
        link.run(text, &[]).await?;
    }
    for query in BY_INDEX_FORMS {
        if link.explain(query).await.map_err(AttemptError::Fail)?.contains("crate_heavy") {
            return check(link, query).await;
        }
    }
    Err(AttemptError::Fail("no query uses crate_heavy: its job may not have ended".into()))
}
