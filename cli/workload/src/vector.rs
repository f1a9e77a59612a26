//! Searches for the ten nearest of clustered vectors, through an HNSW index.

use fastrand::Rng;

use crate::connection::Connection;
use crate::options::scaled;

const ROWS: u64 = 100_000;
const DIMENSIONS: usize = 128;
const CLUSTERS: u64 = 100;
const RECALL_QUERIES: usize = 50;
const SEARCH: &str = "SELECT id FROM item ORDER BY v <=> $1 LIMIT 10";
/// The addition hides the distance from the index.
const EXACT: &str = "SELECT id FROM item ORDER BY (v <=> $1) + 0 LIMIT 10";

fn vector(rng: &mut Rng) -> String {
    let mut centre = Rng::with_seed(rng.u64(..CLUSTERS));
    format!("{:?}", [(); DIMENSIONS].map(|()| centre.i32(-1_000..1_000) + rng.i32(-700..700)))
}

pub(crate) async fn load(db: &mut Connection, scale: f64) -> anyhow::Result<()> {
    db.query("CREATE EXTENSION IF NOT EXISTS vector SCHEMA public").await?;
    db.query(&format!("CREATE TABLE item (id int PRIMARY KEY, v vector({DIMENSIONS}))")).await?;
    let rng = &mut Rng::with_seed(u64::MAX);
    db.copy("item", (0..scaled(ROWS, scale)).map(|id| format!("{id}|{}", vector(rng)))).await?;
    db.script("CREATE INDEX ON item USING hnsw (v vector_cosine_ops)").await
}

pub(crate) async fn search(db: &mut Connection, rng: &mut Rng) -> anyhow::Result<()> {
    db.value::<u64>(SEARCH, &[&vector(rng)]).await.map(drop)
}

/// Returns the share of the true nearest neighbours that searches find.
pub(crate) async fn recall(db: &mut Connection, mut rng: Rng) -> anyhow::Result<f64> {
    let mut hits = 0;
    let mut total = 0;
    for _ in 0..RECALL_QUERIES {
        let query = vector(&mut rng);
        let exact = db.execute(EXACT, &[&query]).await?;
        let found = db.execute(SEARCH, &[&query]).await?;
        hits += exact.iter().filter(|id| found.contains(id)).count();
        total += exact.len();
    }
    Ok(hits as f64 / total as f64)
}
