//! Counts the cost of transactions without faults. Computation takes no simulated time.

use std::rc::Rc;
use std::time::Duration;

use futures::future::{join, join_all};
use jepsen_style_tests::world::LinkProfile;
use kv::range::bootstrap::FIRST_DATA_RANGE;
use kv_sim::disk::Stall;
use tokio::time::Instant;
use txn::db::TxnOptions;

use super::{KEY, holder, in_the_world, lists_without_pauses};
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{self, NODES};
use jepsen_style_tests::sim::wire_client::WireClient;
use jepsen_style_tests::worker::drain;

/// From a leader to its followers and back: far longer than all else takes.
const ROUND: Duration = Duration::from_millis(200);

/// Returns a seed with production settings and no preemption.
pub(super) fn plain_seed() -> u64 {
    let is_plain = |seed: &u64| settings::preemptions_per_mille(*seed) == 0;
    (0..1_000).filter(|seed| settings::is_long(*seed)).find(is_plain).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_read_takes_no_round_of_consensus_and_a_commit_takes_one() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        let at = holder(&cluster).await;
        let mut client = WireClient::open(&cluster, at).await.unwrap();
        let entries = || -> u64 {
            let applied = cluster.node(at).unwrap().0.store().applied_indexes().into_iter();
            applied.filter(|(range, _)| *range >= FIRST_DATA_RANGE).map(|(_, index)| index).sum()
        };
        // Measures consensus rounds until the response, and log entries including cleanup.
        let mut cost = async |statements: &[&str]| {
            let (begun, before) = (Instant::now(), entries());
            for statement in statements {
                assert_eq!(client.query(statement).await.unwrap().error, None, "{statement}");
            }
            let rounds = begun.elapsed().as_millis() / ROUND.as_millis();
            tokio::time::sleep(10 * ROUND).await;
            (rounds, entries() - before)
        };
        let (left, right) = ("UPDATE t SET v = 1 WHERE k = 1", "UPDATE t SET v = 1 WHERE k = 9");
        cost(&[
            "CREATE TABLE t (k INT PRIMARY KEY, v INT)",
            "INSERT INTO t VALUES (1, 0), (9, 0)",
            "ALTER TABLE t SPLIT AT VALUES (5)",
        ])
        .await;
        cost(&[left, right]).await;
        cluster.shape_links(LinkProfile { base: ROUND / 2, ..LinkProfile::LAN });
        assert_eq!(cost(&["SELECT v FROM t WHERE k = 1", "SELECT sum(v) FROM t"]).await, (0, 0));
        assert_eq!(cost(&[left]).await, (1, 1));
        for times in [1, 20] {
            let block = [&["BEGIN"], &[left, right].repeat(times)[..], &["COMMIT"]].concat();
            // Entries: the record with an intent, the other intent, commit with the local intent,
            // the other intent's resolution, record removal.
            assert_eq!(cost(&block).await, (1, 5), "{times} statements for each range");
        }
        cluster.stop().await;
    })
    .await;
}

/// Despite contention and deadlocks on six lists, 8 clients commit 4.5 times as much as one, and 16
/// commit 5.3 times as much.
#[tokio::test(start_paused = true)]
async fn list_throughput_scales_with_clients() {
    in_the_world(async {
        let mut committed = Vec::new();
        for clients in [1, 8, 16] {
            let cluster = Rc::new(Cluster::start(plain_seed(), None, None).await);
            let loads = Box::pin(lists_without_pauses(&cluster, 2)).await;
            let mut tasks = loads.begin(Duration::from_secs(20));
            tasks.drain(clients..).for_each(|task| task.abort());
            assert_eq!(drain(tasks, Duration::from_secs(60)).await, None);
            committed.push(loads.counts().ok);
            cluster.stop().await;
        }
        eprintln!("committed by 1, 8 and 16 clients: {committed:?}");
        assert!(committed[1] >= 4 * committed[0] && committed[2] >= 5 * committed[0]);
    })
    .await;
}

/// The spare follower takes over quickly if the other stalls (APPEND-BATCHING-2).
#[tokio::test(start_paused = true)]
async fn a_spare_replica_syncs_little_and_steps_in_at_once() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        let at = holder(&cluster).await;
        let followers: Vec<_> = NODES.into_iter().filter(|id| *id != at).collect();
        // Only distance tells the replicas apart, and the leader is always among the first.
        NODES.into_iter().for_each(|id| cluster.disk(id).set_latency(None));
        cluster.shape_links(LinkProfile::LAN);
        let db = cluster.node(at).unwrap().0.db().clone();
        // A write each millisecond. The time of the slowest.
        let load = async |writes: u64| {
            let write = async |number: u64| {
                tokio::time::sleep(Duration::from_millis(number)).await;
                let (begun, mut txn) = (Instant::now(), db.begin(TxnOptions::default()));
                txn.put([KEY, &number.to_be_bytes()].concat().into(), "v".into()).unwrap();
                txn.commit().await.unwrap();
                begun.elapsed()
            };
            join_all((0..writes).map(write)).await.into_iter().max().unwrap()
        };
        let syncs = || followers.iter().map(|id| cluster.disk(*id).syncs()).sum::<u64>();
        load(100).await;
        let before = syncs();
        load(1_000).await;
        assert!(syncs() - before < 1_400, "{} syncs for 1,000 writes", syncs() - before);
        // No later write triggers a flush of the last ones.
        for (id, writes) in followers.iter().flat_map(|id| (100..108).map(move |n| (*id, n))) {
            let stall = async {
                tokio::time::sleep(Duration::from_millis(writes - 2)).await;
                cluster.disk(id).set_stalled(Some(Stall::All));
            };
            let (slowest, ()) = join(load(writes), stall).await;
            assert!(slowest < Duration::from_millis(20), "{slowest:?} without {id}");
            cluster.disk(id).set_stalled(None);
        }
        cluster.stop().await;
    })
    .await;
}
