//! A table of a thousand rows that is written to while jobs go through it, and its columns and its key change.
//!
//! Its rows refer to those of another, with a foreign key or without, and clients delete those whether anything refers to them or not. The
//! nodes that run the jobs crash like any other.
//!
//! - H1. An index that queries use has what the table has.
//! - H2. While the foreign key is said to be valid, no row refers to nothing.
//! - H3. With all healed, the jobs that are left come to their ends: both can be had.
//! - H4. Each row has a value of its own in a serial column that was added, and a weight whatever its type has become.
//! - H5. It has the rows of a twin that the same statements write to, and whose schema nobody touches.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::{self, NODES};
use crate::sql_client::{Link, Param, SqlClient, Trouble};
use crate::worker::OP_TIMEOUT;

/// Clients that write.
pub(super) const CLIENTS: u64 = 8;
const ROWS: u64 = 1_000;
const RACKS: u64 = 50;
/// Longest pause between two statements of a client.
const REST: Duration = Duration::from_millis(1_200);
/// One in so many turns of a client looks at the whole table.
const CHECK_EVERY: u64 = 50;

/// What a change may be told whatever the faults: a row refers to nothing; a job is in the way; the key is there already.
pub(super) const REFUSALS: &[&str] = &["23503", "55006", "42710"];

/// The tables of a seed. Where a batch has a few keys, each key of a change takes a round trip: a thousand rows would take minutes there.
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
/// By an index that is built anew when its column gets another type.
const BY_WEIGHT: &str =
    "SELECT id::bigint, weight::bigint FROM crate WHERE weight BETWEEN 0 AND 100000";

/// What is done to the schema, in this order.
pub(super) const CHANGES: [&str; 12] = [
    "ALTER TABLE crate ALTER COLUMN weight TYPE BIGINT",
    "ALTER TABLE crate ALTER COLUMN weight TYPE INT",
    INDEX,
    KEY,
    "ALTER TABLE crate ADD COLUMN IF NOT EXISTS label SERIAL",
    // With what that index computes.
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

async fn turn(link: &mut Link) -> Result<(), Trouble> {
    if link.roll(CHECK_EVERY) == 0 {
        return check(link).await;
    }
    let (id, rack) = (link.roll(ROWS) as i32, link.roll(RACKS) as i32);
    let both = |text: &str| {
        format!("WITH other AS ({}) {}", text.replace("{}", "twin"), text.replace("{}", "crate"))
    };
    let text = match link.roll(6) {
        0 => both("UPDATE {} SET weight = weight + 1 WHERE id = $1"),
        1 => both("DELETE FROM {} WHERE id = $1"),
        // To where a job has been.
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

/// H1, H2, H4 and H5.
async fn check(link: &mut Link) -> Result<(), Trouble> {
    link.begin().await?;
    let table =
        link.run("SELECT id::bigint, weight::bigint FROM crate ORDER BY 1", &[]).await?.rows;
    let indexes = [link.run(BY_INDEX, &[]).await?.rows, link.run(BY_WEIGHT, &[]).await?.rows];
    let twin = link.run("SELECT id::bigint, weight::bigint FROM twin", &[]).await?.rows;
    // Of a column that may not be there.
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
        link.complain(format!("{labels:?} labels of crates are NULL, or there twice"));
    }
    if !orphans.is_empty() {
        link.complain(format!("crates {orphans:?} are on no rack, and their foreign key is valid"));
    }
    Ok(())
}

/// H3, once: it may take several attempts.
pub(super) async fn final_check(link: &mut Link) -> Result<(), Trouble> {
    link.expect(REFUSALS);
    for text in [INDEX, RESTOCK, NO_KEY, KEY] {
        link.run(text, &[]).await?;
    }
    if !link.explain(BY_INDEX).await.is_ok_and(|plan| plan.contains("crate_heavy")) {
        return Err(Trouble::Fail("the job that builds crate_heavy has not ended".into()));
    }
    check(link).await
}
