//! Lists in two layouts. A third have a row per element, so appends insert into scanned spans. The
//! rest are text in one row, found by key, index or scan.

use std::time::Duration;

use super::cells;
use super::link::Link;
use super::outcome::AttemptError;
use super::statement::Param;
use crate::client::{Access, Answer};

/// True iff the list has a row for each element.
fn has_rows(key: u64) -> bool {
    key % 3 == 2
}

/// Runs a transaction. A single access may go without a block.
pub(super) async fn run(
    link: &mut Link,
    accesses: &[Access],
    pause: Duration,
) -> Result<Answer, AttemptError> {
    let mut lists = Vec::with_capacity(accesses.len());
    let alone = accesses.len() == 1 && !has_rows(accesses[0].key()) && link.roll(2) == 0;
    if !alone {
        link.begin().await?;
    }
    for (place, access) in accesses.iter().enumerate() {
        if place + 1 == accesses.len() {
            tokio::time::sleep(pause).await;
        }
        lists.push(match *access {
            Access::Read { key } => Some(read(link, key).await?),
            Access::Append { key, element } => {
                append(link, key, element, alone).await?;
                None
            }
            Access::Get { key } => Some(cells::get(link, key).await?),
            Access::Put { key, value } => {
                cells::put(link, key, value).await?;
                None
            }
        });
    }
    if !alone {
        link.commit().await?;
    }
    Ok(Answer::Lists(lists))
}

/// Runs a schema change that must not affect the lists.
pub(super) async fn alter(link: &mut Link) -> Result<Answer, AttemptError> {
    const CHANGES: [&str; 8] = [
        "CREATE INDEX IF NOT EXISTS list_twin ON list (twin)",
        "DROP INDEX IF EXISTS list_twin",
        "CREATE INDEX IF NOT EXISTS item_v ON item (k, place, v)",
        "DROP INDEX IF EXISTS item_v",
        "ALTER TABLE list ADD COLUMN IF NOT EXISTS more INT NOT NULL DEFAULT 7",
        "ALTER TABLE list DROP COLUMN IF EXISTS more",
        "ALTER TABLE item ADD COLUMN IF NOT EXISTS twice BIGINT GENERATED ALWAYS AS (2 * v) STORED",
        "ALTER TABLE item DROP COLUMN IF EXISTS twice",
    ];
    // Concurrent schema changes may conflict.
    link.expect(&["23505", "42P07", "55000", "55006"]);
    let change = CHANGES[link.roll(CHANGES.len() as u64) as usize];
    link.run(change, &[]).await.map(|_| Answer::Done)
}

async fn read(link: &mut Link, key: u64) -> Result<Vec<i64>, AttemptError> {
    let param = [Param::key(key)];
    let text = match (has_rows(key), link.roll(16)) {
        (true, 0..8) => "SELECT v FROM item WHERE k = $1 ORDER BY place",
        (true, _) => "SELECT v FROM item WHERE k >= $1 AND k <= $1 ORDER BY place DESC",
        (false, 0) => {
            let all = link.run("SELECT k::bigint, v FROM list", &[]).await?.rows;
            let mine = all.into_iter().find(|row| row[0] == i64::try_from(key).ok());
            return Ok(mine.map_or(Vec::new(), |row| row.into_iter().skip(1).flatten().collect()));
        }
        (false, 1..6) => "SELECT v FROM list WHERE twin = $1",
        (false, _) => "SELECT v FROM list WHERE k = $1",
    };
    let rows = link.run(text, &param).await?.rows;
    if !has_rows(key) && rows.len() > 1 {
        link.report_violation(format!("list {key} has {} rows", rows.len()));
    }
    let mut list: Vec<i64> = rows.into_iter().flatten().flatten().collect();
    if text.ends_with("DESC") {
        list.reverse();
    }
    Ok(list)
}

/// Appends an element in one statement or by read-modify-write.
async fn append(link: &mut Link, key: u64, element: i64, alone: bool) -> Result<(), AttemptError> {
    let params = [Param::key(key), Param::Big(element)];
    if has_rows(key) {
        let insert = "INSERT INTO item (k, place, v) \
                      SELECT $1, coalesce(max(place), 0) + 1, $2 FROM item WHERE k = $1";
        return one(link, key, insert, &params).await;
    }
    let upsert = "INSERT INTO list (k, twin, v) VALUES ($1, $1, CAST($2 AS TEXT)) \
                  ON CONFLICT (k) DO UPDATE SET v = list.v || ',' || excluded.v";
    if alone || link.roll(3) > 0 {
        return one(link, key, upsert, &params).await;
    }
    let found = match link.roll(2) {
        0 => "SELECT k::bigint FROM list WHERE k = $1 FOR UPDATE",
        _ => "SELECT k::bigint FROM list WHERE twin = $1",
    };
    match link.run(found, &params[..1]).await?.value() {
        Some(_) => {
            let update = "UPDATE list SET v = v || ',' || CAST($2 AS TEXT) WHERE k = $1";
            one(link, key, update, &params).await
        }
        None => {
            let insert = "INSERT INTO list (k, twin, v) VALUES ($1, $1, CAST($2 AS TEXT))";
            one(link, key, insert, &params).await
        }
    }
}

async fn one(link: &mut Link, key: u64, text: &str, params: &[Param]) -> Result<(), AttemptError> {
    let count = link.run(text, params).await?.count;
    if count != 1 {
        link.report_violation(format!("an append to list {key} wrote {count} rows"));
    }
    Ok(())
}
