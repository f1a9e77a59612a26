//! The CPU pacer and the queue of long queries. Sleeps stand in for computation.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::costs::plain_seed;
use super::{holder, in_the_world};
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::NODES;
use jepsen_style_tests::sim::wire_client::WireClient;

const MS: Duration = Duration::from_millis(1);
const LONG: &str = "SELECT count(*) FROM generate_series(1, 10000)";

/// Returns the SQLSTATE of a failure, and the whole seconds that the statement took.
async fn run(client: &mut WireClient, text: &str) -> (Option<String>, u64) {
    let start = Instant::now();
    let error = client.query(text).await.unwrap().error;
    (error.map(|(state, _)| state), start.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn background_work_is_throttled_only_beside_many_short_statements() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        let at = holder(&cluster).await;
        let env = cluster.node(at).unwrap().0.env().clone();
        let mut client = WireClient::open(&cluster, at).await.unwrap();
        let threads = Semaphore::new(2);
        // Counts the slices of each task in a second, beside two statements after each pause.
        // A task that `blocks` waits for something else after each slice, like a stage of a scan.
        let mut slices = async |tasks: usize, blocks: bool, pause: Duration| -> Vec<u32> {
            let (counts, end) = (vec![Cell::new(0); tasks], Instant::now() + 1_000 * MS);
            let work = counts.iter().map(async |count| {
                let mut thread = threads.acquire().await;
                while Instant::now() < end {
                    let mut turn = pin!(env.pace());
                    while futures::poll!(&mut turn).is_pending() {
                        drop(thread);
                        futures::pending!();
                        thread = threads.acquire().await;
                    }
                    sleep(MS).await;
                    count.set(count.get() + 1);
                    if blocks {
                        drop(thread);
                        sleep(3 * MS).await;
                        thread = threads.acquire().await;
                    }
                }
            });
            let statements = async {
                while Instant::now() < end {
                    assert_eq!(run(&mut client, "SHOW jit; SHOW jit").await.0, None);
                    sleep(pause).await;
                }
            };
            join(join_all(work), statements).await;
            counts.iter().map(Cell::get).collect()
        };
        let beside_few = slices(1, false, 100 * MS).await[0];
        assert!(beside_few > 950, "{beside_few}");
        sleep(3_000 * MS).await;
        slices(1, false, MS).await;
        // Six tasks share a quarter of two cores.
        for blocks in [false, true] {
            let counts = slices(6, blocks, MS).await;
            assert!(counts.iter().all(|count| (60..130).contains(count)), "{blocks}: {counts:?}");
        }
        let afterwards = slices(1, false, 1_000 * MS).await[0];
        assert!(afterwards > 950, "{afterwards}");
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn long_queries_queue_and_are_shed_but_never_blocked() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        let at = holder(&cluster).await;
        let open = async || WireClient::open(&cluster, at).await.unwrap();
        let (mut admin, mut writer) = (open().await, open().await);
        for text in [
            "CREATE TABLE t (k int PRIMARY KEY)",
            "SET CLUSTER SETTING admission.long_statements = 1",
            "SET CLUSTER SETTING admission.queue_length = 1",
            "SET CLUSTER SETTING admission.queue_timeout = '2500ms'",
        ] {
            assert_eq!(run(&mut admin, text).await.0, None);
        }
        assert_eq!(run(&mut writer, "BEGIN; INSERT INTO t VALUES (1)").await.0, None);
        let sleeper = format!("SELECT pg_sleep(count / 2000) FROM ({LONG}) AS s");
        let crowd = (0..6).map(async |_| run(&mut open().await, &sleeper).await);
        let others = async {
            sleep(200 * MS).await;
            assert_eq!(run(&mut admin, "SELECT 1").await, (None, 0));
            assert_eq!(run(&mut writer, LONG).await, (None, 0), "it has written");
            // Another execution of the crowd's query queues before it can fail on its first row.
            let failing = sleeper.replace("10000", "1").replace("2000", "0");
            // Its client disconnects, which removes it from the queue.
            assert!(timeout(100 * MS, run(&mut open().await, &failing)).await.is_err());
        };
        let (mut results, ()) = join(join_all(crowd), others).await;
        results.sort();
        // A slot expires each second. At the deadline, the queue is shed down to its length.
        let shed = (Some("53000".to_owned()), 2);
        assert_eq!(results, [(None, 5), (None, 6), (None, 7), (None, 7), shed.clone(), shed]);
        for _ in 0..2 {
            assert_eq!(run(&mut admin, LONG).await, (None, 0), "the slot is free");
        }
        cluster.stop().await;
    })
    .await;
}

/// A client that waits for its answers stalls while any node that it needs is in a burst.
#[tokio::test(start_paused = true)]
async fn reads_across_three_nodes_keep_half_of_their_rate_beside_scans() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        holder(&cluster).await;
        let nodes = NODES.map(|id| (cluster.node(id).unwrap().0.env().clone(), Semaphore::new(2)));
        let (reads, slices, start) = (Cell::new(0), Cell::new(0), Instant::now());
        let (from, end) = (start + 500 * MS, start + 2_500 * MS);
        let count = |it: &Cell<u32>| it.set(it.get() + u32::from(Instant::now() > from));
        let scans = (0..6).map(async |scan: u32| {
            let (env, threads) = &nodes[scan as usize % 3];
            sleep(scan % 3 * 5 * MS).await;
            while Instant::now() < end {
                env.pace().await;
                let _thread = threads.acquire().await;
                sleep(2 * MS).await;
                count(&slices);
            }
        });
        // Each of four clients could make a read per millisecond.
        let clients = (0..4).map(async |client: usize| {
            for turn in (0..).take_while(|_| Instant::now() < end) {
                let route = [client, client + 1 + turn % 2].map(|node| &nodes[node % 3]);
                for ((env, threads), (sender, _)) in [(route[1], route[0]), (route[0], route[1])] {
                    drop(threads.acquire().await);
                    env.clock.update(sender.clock.now()).unwrap();
                    env.note_short();
                }
                count(&reads);
                sleep(MS).await;
            }
        });
        join(join_all(scans), join_all(clients)).await;
        let (reads, slices) = (f64::from(reads.get()) / 8e3, f64::from(slices.get()) / 6e3);
        assert!(reads >= 0.5 && slices >= 0.15, "shares: {reads} of reads, {slices} of scans");
        cluster.stop().await;
    })
    .await;
}
