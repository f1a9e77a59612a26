//! Restores to arbitrary times beside open transactions. `MERIDIAN_RESTORES` sets their number.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use tokio::runtime::Runtime;

use crate::backup::start;
use crate::harness::connect;
use crate::restores::{run_in, sql_in};

/// How much later than the restored time a write in it may have been sent.
const TOLERANCE_MS: u64 = 250;
const LEVELS: [&str; 3] = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"];

/// A committed transaction.
struct Write {
    id: i32,
    sent_ms: u64,
    acknowledged_ms: u64,
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// Runs transactions that idle before and after their write.
async fn write(address: String, level: &'static str, is_stopped: Arc<AtomicBool>) -> Vec<Write> {
    let (client, mut writes) = (connect(&address).await.unwrap(), Vec::new());
    let idle = |range| tokio::time::sleep(Duration::from_millis(fastrand::u64(range)));
    while !is_stopped.load(Ordering::Relaxed) {
        let begin = format!("BEGIN ISOLATION LEVEL {level}; SELECT * FROM t WHERE id = 0");
        client.batch_execute(&begin).await.unwrap();
        idle(0..2_000).await;
        let sent_ms = now_ms();
        let id = client
            .query_one("INSERT INTO t DEFAULT VALUES RETURNING id", &[])
            .await
            .unwrap()
            .get(0);
        idle(0..400).await;
        client.batch_execute("COMMIT").await.unwrap();
        writes.push(Write { id, sent_ms, acknowledged_ms: now_ms() });
    }
    writes
}

#[test]
fn restores_beside_open_transactions_accept_inserts_and_hold_no_later_write() {
    let restores: u64 =
        std::env::var("MERIDIAN_RESTORES").map_or(5, |count| count.parse().unwrap());
    let (directory, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let node = start(directory.path(), &[]);
    let location = format!("'{}'", directory.path().join("backups").display());
    node.sql(
        "CREATE TABLE t (id serial PRIMARY KEY, code int GENERATED ALWAYS AS IDENTITY UNIQUE)",
    );
    let backup =
        format!("BACKUP DATABASE defaultdb INTO LATEST IN {location} WITH full_after = '3 s'");
    node.sql(&backup);
    let (first_ms, is_stopped) = (now_ms(), Arc::new(AtomicBool::new(false)));
    let writers =
        LEVELS.map(|level| runtime.spawn(write(node.sql.clone(), level, is_stopped.clone())));
    let last_ms = first_ms + 4_000 + 200 * restores;
    while now_ms() < last_ms {
        std::thread::sleep(Duration::from_millis(fastrand::u64(500..1_500)));
        node.sql(&backup);
    }
    is_stopped.store(true, Ordering::Relaxed);
    let writes: Vec<Write> =
        writers.into_iter().flat_map(|writer| runtime.block_on(writer).unwrap()).collect();
    node.sql(&backup);

    let (mut refused, mut late, mut lost) = (Vec::new(), Vec::new(), Vec::new());
    for number in 0..restores {
        let (time_ms, name) = (fastrand::u64(first_ms..last_ms), format!("r{number}"));
        let as_of = format!("AS OF SYSTEM TIME {time_ms}000000");
        node.sql(&format!("RESTORE FROM {location} {as_of} WITH new_db_name = {name}"));
        let ids: Vec<i32> = sql_in(&node, &name, "SELECT id FROM t")
            .lines()
            .map(|id| id.parse().unwrap())
            .collect();
        assert!(ids.iter().all(|id| writes.iter().any(|write| write.id == *id)), "{ids:?}");
        let (held, absent): (Vec<_>, Vec<_>) =
            writes.iter().partition(|write| ids.contains(&write.id));
        let lead_ms = held.iter().map(|write| write.sent_ms.saturating_sub(time_ms)).max();
        late.extend(lead_ms.filter(|lead_ms| *lead_ms > TOLERANCE_MS));
        lost.extend(
            absent
                .iter()
                .filter(|write| write.acknowledged_ms + TOLERANCE_MS < time_ms)
                .map(|write| write.id),
        );
        // Several inserts pass any gap that the other writers left.
        let (output, errors) =
            run_in(&node, &name, "INSERT INTO t SELECT FROM generate_series(1, 10)");
        refused.extend(output.is_none().then_some(errors));
    }
    assert!(
        refused.is_empty() && late.is_empty() && lost.is_empty(),
        "of {restores} restores, {} refused inserts ({:?}) and {} held a write that was sent later \
         (by {late:?} ms); these rows were missing: {lost:?}",
        refused.len(),
        refused.first(),
        late.len(),
    );
}
