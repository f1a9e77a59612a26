//! The core mixes of the Yahoo! Cloud Serving Benchmark, with integer keys.

use std::sync::atomic::{AtomicU64, Ordering};

use fastrand::Rng;

use crate::connection::Connection;
use crate::options::{Mix, scaled};
use crate::random::{text, zipf};

const ROWS: u64 = 100_000;
const FIELDS: usize = 10;
/// A prime above any row count. Multiplying ranks by it spreads popular keys over the table.
const SCATTER: u64 = 2_147_483_647;
const READ: &str = "SELECT * FROM usertable WHERE id = $1";

fn field(rng: &mut Rng) -> String {
    text(rng, 100..=100)
}

pub(crate) async fn load(db: &mut Connection, scale: f64) -> anyhow::Result<()> {
    let columns: Vec<_> = (0..FIELDS).map(|n| format!("field{n} text NOT NULL")).collect();
    let columns = columns.join(", ");
    db.query(&format!("CREATE TABLE usertable (id bigint PRIMARY KEY, {columns})")).await?;
    let rng = &mut Rng::with_seed(1);
    let row = |key| format!("{key}|{}", [(); FIELDS].map(|()| field(rng)).join("|"));
    db.copy("usertable", (0..scaled(ROWS, scale)).map(row)).await
}

/// The state that the clients of one server share.
pub(crate) struct Ycsb {
    mix: Mix,
    loaded: u64,
    next_key: AtomicU64,
}

impl Ycsb {
    pub(crate) async fn new(db: &mut Connection, scale: f64, mix: Mix) -> anyhow::Result<Ycsb> {
        let next_key = AtomicU64::new(db.value("SELECT max(id) + 1 FROM usertable", &[]).await?);
        Ok(Ycsb { mix, loaded: scaled(ROWS, scale), next_key })
    }

    /// Runs one operation and returns its name.
    pub(crate) async fn operation(
        &self,
        db: &mut Connection,
        rng: &mut Rng,
    ) -> anyhow::Result<&'static str> {
        let rank = zipf(rng, self.loaded);
        let key = rank * SCATTER % self.loaded;
        match (self.mix, rng.u32(..100)) {
            (Mix::A, 50..) | (Mix::B, 95..) => update(db, rng, key).await.map(|()| "update"),
            (Mix::D | Mix::E, 95..) => {
                let key = self.next_key.fetch_add(1, Ordering::Relaxed);
                let insert = "INSERT INTO usertable VALUES ($1,$2,$2,$2,$2,$2,$2,$2,$2,$2,$2)";
                db.execute(insert, &[&key, &field(rng)]).await.map(|_| "insert")
            }
            (Mix::D, _) => {
                // The row may be missing while its insert is in flight.
                let recent = self.next_key.load(Ordering::Relaxed).saturating_sub(1 + rank);
                db.execute(READ, &[&recent]).await.map(|_| "read")
            }
            (Mix::E, _) => {
                let scan = "SELECT * FROM usertable WHERE id >= $1 ORDER BY id LIMIT $2";
                db.value::<u64>(scan, &[&key, &rng.u32(1..=100)]).await.map(|_| "scan")
            }
            (Mix::F, 50..) => {
                db.query("BEGIN").await?;
                db.value::<u64>(&format!("{READ} FOR UPDATE"), &[&key]).await?;
                update(db, rng, key).await?;
                db.query("COMMIT").await.map(|_| "read-modify-write")
            }
            _ => db.value::<u64>(READ, &[&key]).await.map(|_| "read"),
        }
    }
}

async fn update(db: &mut Connection, rng: &mut Rng, key: u64) -> anyhow::Result<()> {
    let update = format!("UPDATE usertable SET field{} = $2 WHERE id = $1", rng.usize(..FIELDS));
    db.execute(&update, &[&key, &field(rng)]).await.map(drop)
}
