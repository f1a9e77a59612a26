//! Point reads and upserts of uniformly chosen keys.

use fastrand::Rng;

use crate::connection::Connection;
use crate::options::scaled;
use crate::random::text;

const ROWS: u64 = 100_000;

pub(crate) async fn load(db: &mut Connection, scale: f64) -> anyhow::Result<()> {
    db.query("CREATE TABLE kv (k bigint PRIMARY KEY, v text NOT NULL)").await?;
    let rng = &mut Rng::with_seed(1);
    db.copy("kv", (0..scaled(ROWS, scale)).map(|key| format!("{key}|{}", text(rng, 64..=64)))).await
}

/// Runs one operation and returns its name.
pub(crate) async fn operation(
    db: &mut Connection,
    rng: &mut Rng,
    scale: f64,
    read_percent: u32,
) -> anyhow::Result<&'static str> {
    let key = rng.u64(..scaled(ROWS, scale));
    if rng.u32(..100) < read_percent {
        db.value::<String>("SELECT v FROM kv WHERE k = $1", &[&key]).await?;
        return Ok("read");
    }
    let upsert = "INSERT INTO kv VALUES ($1, $2) ON CONFLICT (k) DO UPDATE SET v = excluded.v";
    db.execute(upsert, &[&key, &text(rng, 64..=64)]).await?;
    Ok("write")
}
