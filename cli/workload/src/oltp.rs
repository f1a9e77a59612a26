//! Single kinds of short statements and transactions, on tables like pgbench's and sysbench's.

use fastrand::Rng;

use crate::connection::Connection;
use crate::options::{Operation, scaled};
use crate::random::text;

/// Rows of `accounts` and of `records` at scale 1.
pub(crate) const ROWS: u64 = 100_000;

/// Runs the operation once.
pub(crate) async fn run(
    db: &mut Connection,
    rng: &mut Rng,
    scale: f64,
    operation: Operation,
) -> anyhow::Result<()> {
    let rows = scaled(ROWS, scale);
    let key = match operation {
        // The range or page must be full.
        Operation::Range | Operation::Keyset => rng.u64(1..=rows - 100),
        _ => rng.u64(1..=rows),
    };
    let query = match operation {
        Operation::Constant => return db.value::<u64>("SELECT 1", &[]).await.map(drop),
        Operation::Loop => return db.value::<u64>("SELECT sum_to(1000)", &[]).await.map(drop),
        Operation::Scan => {
            let scan = "SELECT count(*), sum(abalance) FROM accounts WHERE aid % 4 > 0";
            return db.value::<u64>(scan, &[]).await.map(drop);
        }
        Operation::Sort => {
            let sort = "SELECT id FROM records ORDER BY c OFFSET $1";
            return db.value::<u64>(sort, &[&(rows - 1)]).await.map(drop);
        }
        Operation::Update => {
            let update = "UPDATE accounts SET abalance = abalance + 1 WHERE aid = $1";
            return db.execute(update, &[&key]).await.map(drop);
        }
        Operation::Tpcb => return tpcb(db, rng, key, scaled(1, scale)).await,
        Operation::ReadOnly => return sysbench(db, rng, rows, false).await,
        Operation::ReadWrite => return sysbench(db, rng, rows, true).await,
        Operation::PointRead => "SELECT abalance FROM accounts WHERE aid = $1",
        Operation::Range => "SELECT aid, abalance FROM accounts WHERE aid BETWEEN $1 AND $1 + 99",
        Operation::Keyset => "SELECT id, c FROM records WHERE k > $1 ORDER BY k LIMIT 20",
        Operation::Join => {
            "SELECT abalance, bbalance, c FROM records JOIN accounts ON aid = k \
            JOIN branches USING (bid) WHERE id = $1"
        }
        Operation::Function => "SELECT deposit($1, 1)",
    };
    db.value::<i64>(query, &[&key]).await.map(drop)
}

/// Updates random accounts. Ten calls change `percent` of them.
pub(crate) async fn churn(
    db: &mut Connection,
    rng: &mut Rng,
    scale: f64,
    percent: f64,
) -> anyhow::Result<()> {
    let rows = scaled(ROWS, scale);
    let keys = (0..scaled(rows, percent / 1e3)).map(|_| rng.u64(1..=rows).to_string());
    let keys = keys.collect::<Vec<_>>().join(",");
    db.query(&format!("UPDATE accounts SET abalance = abalance + 1 WHERE aid IN ({keys})")).await?;
    Ok(())
}

/// Runs TPC-B's transaction on an account.
pub(crate) async fn tpcb(
    db: &mut Connection,
    rng: &mut Rng,
    aid: u64,
    branches: u64,
) -> anyhow::Result<()> {
    let bid = rng.u64(1..=branches);
    let tid = rng.u64(1..=10 * branches);
    let delta = rng.i32(-5000..=5000);
    db.execute("BEGIN", &[]).await?;
    db.execute("UPDATE accounts SET abalance = abalance + $1 WHERE aid = $2", &[&delta, &aid])
        .await?;
    db.value::<i64>("SELECT abalance FROM accounts WHERE aid = $1", &[&aid]).await?;
    db.execute("UPDATE tellers SET tbalance = tbalance + $1 WHERE tid = $2", &[&delta, &tid])
        .await?;
    db.execute("UPDATE branches SET bbalance = bbalance + $1 WHERE bid = $2", &[&delta, &bid])
        .await?;
    let insert = "INSERT INTO history VALUES ($1, $2, $3, $4, CURRENT_TIMESTAMP)";
    db.execute(insert, &[&tid, &bid, &aid, &delta]).await?;
    db.execute("COMMIT", &[]).await.map(drop)
}

/// Runs ten point reads and four range queries, and optionally four writes, on uniform keys.
async fn sysbench(
    db: &mut Connection,
    rng: &mut Rng,
    rows: u64,
    writes: bool,
) -> anyhow::Result<()> {
    db.execute("BEGIN", &[]).await?;
    for _ in 0..10 {
        db.execute("SELECT c FROM records WHERE id = $1", &[&rng.u64(1..=rows)]).await?;
    }
    for range in [
        "SELECT c FROM records WHERE id BETWEEN $1 AND $2",
        "SELECT sum(k) FROM records WHERE id BETWEEN $1 AND $2",
        "SELECT c FROM records WHERE id BETWEEN $1 AND $2 ORDER BY c",
        "SELECT DISTINCT c FROM records WHERE id BETWEEN $1 AND $2 ORDER BY c",
    ] {
        let first = rng.u64(1..=rows);
        db.execute(range, &[&first, &(first + 99)]).await?;
    }
    if writes {
        let [indexed, plain, replaced, k] = [(); 4].map(|()| rng.u64(1..=rows));
        let c = text(rng, 96..=96);
        // `k` must remain the key of an account, which the join operation relies on.
        db.execute("UPDATE records SET k = $2 WHERE id = $1", &[&indexed, &k]).await?;
        db.execute("UPDATE records SET c = $2 WHERE id = $1", &[&plain, &c]).await?;
        db.execute("DELETE FROM records WHERE id = $1", &[&replaced]).await?;
        // At READ COMMITTED, the DELETE misses a row that another client has just replaced.
        let insert = "INSERT INTO records VALUES ($1, $2, $3, '') ON CONFLICT DO NOTHING";
        db.execute(insert, &[&replaced, &k, &c]).await?;
    }
    db.execute("COMMIT", &[]).await.map(drop)
}
