//! Read-only work completes beside writers, sees every acknowledged commit, and starts quickly.

use std::cell::Cell;
use std::time::Duration;

use futures::future::{join, join_all};
use jepsen_style_tests::world::LinkProfile;
use kv::ids::NodeId;
use kv::range::bootstrap::FIRST_DATA_RANGE;
use tokio::time::{Instant, sleep};
use txn::db::{Condition, SnapshotRule, TxnOptions};

use super::costs::plain_seed;
use super::{KEY, holder, in_the_world};
use jepsen_style_tests::sim::cluster::{Cluster, MAX_OFFSET};
use jepsen_style_tests::sim::settings::NODES;
use jepsen_style_tests::sim::wire_client::{Responses, WireClient};

const ROWS: usize = 36;
const WRITERS: usize = 6;
const SUM: &str = "SELECT sum(v) FROM t";
/// Its first rows are sent before the second scan begins.
const STREAM: &str = "SELECT v, repeat('x', 4000) FROM t WHERE k < 12 \
                      UNION ALL SELECT v, '' FROM t WHERE k >= 12";

pub(super) async fn run(client: &mut WireClient, text: &str) -> Responses {
    let responses = client.query(text).await.unwrap();
    assert_eq!(responses.error, None, "{text}");
    responses
}

/// The sum of the first column.
pub(super) fn total(responses: Responses) -> i64 {
    assert_eq!(responses.error, None);
    responses.rows.iter().map(|row| row[0].as_ref().unwrap().parse::<i64>().unwrap()).sum()
}

/// Creates a table of six ranges whose leases are spread over the nodes.
async fn create_accounts(cluster: &Cluster, client: &mut WireClient) {
    run(client, "CREATE TABLE t (k INT PRIMARY KEY, v INT)").await;
    run(client, &format!("INSERT INTO t SELECT g - 1, 1 FROM generate_series(1, {ROWS}) g")).await;
    run(client, "ALTER TABLE t SPLIT AT VALUES (6), (12), (18), (24), (30)").await;
    sleep(Duration::from_secs(2)).await;
    let (node, _) = cluster.node(holder(cluster).await).unwrap();
    let ranges = node.store().descriptors().into_iter().filter(|r| r.id() >= FIRST_DATA_RANGE);
    for (at, range) in ranges.enumerate() {
        node.router().give_lease(&range, NODES[at / 2 % NODES.len()]).await.unwrap();
    }
}

/// Transfers between rows that no other writer uses, so that only a reader could make it fail.
async fn transfer(cluster: &Cluster, writer: usize, is_done: &Cell<bool>) -> usize {
    let mut client = WireClient::open(cluster, NODES[writer % NODES.len()]).await.unwrap();
    let mut commits = 0;
    while !is_done.get() {
        let from = (writer + (writer + commits) * WRITERS) % ROWS;
        let to = (from + ROWS / 2) % ROWS;
        run(&mut client, &format!("BEGIN; UPDATE t SET v = v - 1 WHERE k = {from}")).await;
        run(&mut client, &format!("UPDATE t SET v = v + 1 WHERE k = {to}; COMMIT")).await;
        commits += 1;
    }
    commits
}

async fn read_in_every_way(client: &mut WireClient) {
    let expected = ROWS as i64;
    for text in [SUM, STREAM, &format!("SELECT 0; {STREAM}")] {
        assert_eq!(total(run(client, text).await), expected, "{text}");
    }
    client.add(STREAM);
    client.put(b'S', &[]);
    client.send().await.unwrap();
    assert_eq!(total(client.receive(Responses::is_over).await.unwrap()), expected);
    assert_eq!(
        run(client, &format!("COPY ({STREAM}) TO STDOUT")).await.done,
        [format!("COPY {ROWS}")]
    );
    for begin in [
        "BEGIN READ ONLY",
        "BEGIN READ ONLY DEFERRABLE",
        "BEGIN; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY",
    ] {
        run(client, begin).await;
        let first = total(run(client, &format!("{SUM} WHERE k < 12")).await);
        sleep(Duration::from_millis(50)).await;
        let rest = total(run(client, &format!("{SUM} WHERE k >= 12")).await);
        assert_eq!(first + rest, expected, "{begin}");
        run(client, "COMMIT").await;
    }
    run(client, "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY").await;
    assert_eq!(total(run(client, STREAM).await), expected);
    run(client, &format!("DECLARE c CURSOR FOR {STREAM}")).await;
    let first = total(run(client, "FETCH 1 FROM c").await);
    assert_eq!(first + total(run(client, "FETCH ALL FROM c").await), expected);
    run(client, "COMMIT").await;
}

/// Runs `read` beside the transfers, and again with a slow clock.
async fn beside_transfers(read: impl AsyncFn(&mut WireClient)) {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        let mut client = WireClient::open(&cluster, NODES[0]).await.unwrap();
        run(&mut client, "CREATE TABLE quiet (k INT PRIMARY KEY)").await;
        create_accounts(&cluster, &mut client).await;
        cluster.shape_links(LinkProfile { base: Duration::from_millis(5), ..LinkProfile::LAN });
        let is_done = Cell::new(false);
        let writers = join_all((0..WRITERS).map(|writer| transfer(&cluster, writer, &is_done)));
        let reader = async {
            sleep(Duration::from_millis(500)).await;
            read(&mut client).await;
            cluster.set_clock_error(NODES[0], -300);
            read(&mut client).await;
            is_done.set(true);
        };
        let (commits, ()) = join(writers, reader).await;
        assert!(commits.iter().all(|commits| *commits > 20), "{commits:?}");
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn read_only_work_completes_beside_transfers() {
    beside_transfers(read_in_every_way).await;
}

#[tokio::test(start_paused = true)]
async fn a_later_statement_of_a_block_scans_a_busy_table() {
    beside_transfers(async |client| {
        let function = "FUNCTION sum_of_t() RETURNS bigint LANGUAGE plpgsql";
        run(client, &format!("CREATE OR REPLACE {function} AS 'BEGIN RETURN ({SUM}); END'")).await;
        let cursor = "DECLARE c CURSOR FOR SELECT v FROM t; FETCH ALL FROM c";
        let insert = format!("INSERT INTO quiet {SUM} RETURNING k");
        let create = "CREATE TABLE copied AS SELECT v FROM t; TABLE copied";
        for level in ["SERIALIZABLE", "REPEATABLE READ"] {
            for first in ["SELECT * FROM quiet WHERE k = 1", "INSERT INTO quiet VALUES (1)"] {
                let copy = "COPY t TO STDOUT; SELECT v FROM t";
                for scan in [SUM, "SELECT sum_of_t()", cursor, &insert, copy, create] {
                    run(client, &format!("BEGIN ISOLATION LEVEL {level}; {first}")).await;
                    sleep(Duration::from_millis(200)).await;
                    assert_eq!(total(run(client, scan).await), ROWS as i64, "{level} {first}");
                    run(client, "ROLLBACK").await;
                }
            }
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_scan_keeps_the_snapshot_if_earlier_reads_have_changed() {
    beside_transfers(async |client| {
        let busy = format!("{SUM} WHERE k < 5");
        let before = total(run(client, &format!("BEGIN; {busy}")).await);
        sleep(Duration::from_millis(600)).await;
        run(client, "TABLE quiet").await;
        assert_eq!(total(run(client, &busy).await), before);
        run(client, "COMMIT").await;
        sleep(Duration::from_secs(2)).await;
    })
    .await;
}

/// Sums the accounts in a block, with one statement for each. Returns `None` after a 40001.
async fn sum_by_key(client: &mut WireClient, begin: &str) -> Option<i64> {
    run(client, begin).await;
    let mut sum = 0;
    for key in 0..ROWS {
        let responses = client.query(&format!("SELECT v FROM t WHERE k = {key}")).await.unwrap();
        if responses.error.as_ref().is_some_and(|(state, _)| state == "40001") {
            run(client, "ROLLBACK").await;
            return None;
        }
        sum += total(responses);
        sleep(Duration::from_millis(20)).await;
    }
    run(client, "COMMIT").await;
    Some(sum)
}

#[tokio::test(start_paused = true)]
async fn a_repeatable_read_block_that_only_reads_does_not_fail() {
    beside_transfers(async |client| {
        for _ in 0..3 {
            let sum = sum_by_key(client, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
            assert_eq!(sum, Some(ROWS as i64));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_serializable_block_that_only_reads_does_not_fail() {
    beside_transfers(async |client| {
        for _ in 0..3 {
            assert_eq!(sum_by_key(client, "BEGIN").await, Some(ROWS as i64));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_block_that_begins_like_the_writers_and_only_reads_does_not_fail() {
    beside_transfers(async |client| {
        for _ in 0..17 {
            run(client, "BEGIN; SELECT v FROM t WHERE k = 0").await;
            run(client, "INSERT INTO quiet VALUES (1); ROLLBACK").await;
        }
        assert_eq!(sum_by_key(client, "BEGIN").await, Some(ROWS as i64));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_block_polls_unless_it_begins_with_a_lock_or_the_setting_is_off() {
    const READ: &str = "BEGIN; SELECT v FROM t WHERE k = 1";
    const WRITE: &str = "UPDATE t SET v = v + 1 WHERE k = 1; COMMIT";
    const DELAY: Duration = Duration::from_millis(20);
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        let gateway = holder(&cluster).await;
        let mut client = WireClient::open(&cluster, gateway).await.unwrap();
        run(&mut client, "CREATE TABLE t (k INT PRIMARY KEY, v INT)").await;
        run(&mut client, "INSERT INTO t VALUES (1, 0)").await;
        sleep(Duration::from_secs(2)).await;
        cluster.shape_links(LinkProfile { base: DELAY, ..LinkProfile::LAN });
        // The row is local, so only a poll takes a round trip.
        let mut polls = async |first: &str, rest: &str| {
            let start = Instant::now();
            run(&mut client, first).await;
            let has_polled = start.elapsed() >= DELAY;
            run(&mut client, rest).await;
            has_polled
        };
        for block in 0..20 {
            assert!(polls(READ, WRITE).await, "block {block}");
        }
        assert!(!polls(&format!("{READ} FOR UPDATE"), WRITE).await);
        assert!(!polls(&format!("SET stable_reads = off; {READ}"), WRITE).await);
        assert!(polls("BEGIN READ ONLY; SELECT v FROM t WHERE k = 1", "COMMIT").await);
        cluster.stop().await;
    })
    .await;
}

/// Commits ahead of all clocks at one node and reads the value from a stable snapshot at another.
/// Returns the simulated duration of the read.
async fn write_then_read(
    cluster: &Cluster,
    [writer, reader]: [NodeId; 2],
    value: &'static str,
) -> Duration {
    let begin = |id| cluster.node(id).unwrap().0.db().begin(TxnOptions::default());
    let mut txn = begin(writer);
    txn.put(KEY.into(), value.into()).unwrap();
    let later = txn.read_ts().saturating_add(MAX_OFFSET / 2);
    txn.require(Condition::After(later));
    txn.commit().await.unwrap();
    let (mut txn, start) = (begin(reader), Instant::now());
    txn.set_snapshot(SnapshotRule::Stable);
    assert_eq!(txn.get(KEY.into()).await, Ok(Some(value.into())));
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_stable_snapshot_is_current_and_waits_only_just_after_a_failure() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        let writer = holder(&cluster).await;
        let others: Vec<_> = NODES.into_iter().filter(|id| *id != writer).collect();
        let nodes = [writer, others[0]];
        sleep(Duration::from_secs(3)).await;
        assert!(write_then_read(&cluster, nodes, "all up").await < MAX_OFFSET / 10);
        cluster.crash(others[1]).await;
        assert!(write_then_read(&cluster, nodes, "just failed").await >= MAX_OFFSET);
        sleep(Duration::from_secs(4)).await;
        assert!(write_then_read(&cluster, nodes, "one down").await < MAX_OFFSET / 10);
        cluster.stop().await;
    })
    .await;
}
