//! `pg_xact_status`, `pg_current_snapshot` and what a gateway finds out itself, when it fails around a
//! commit.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::scale::{Bench, Layout, Operation};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::in_the_world;

/// Long enough for the gateway to lose its leases and be taken for dead, and within its timeouts.
const OUTAGE: Duration = Duration::from_secs(7);
const RECOVERY: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Crash,
    Partition,
}

/// Returns the first value of a statement, which is repeated while the cluster recovers.
async fn value(cluster: &Cluster, at: NodeId, text: &str) -> String {
    for _ in 0..20 {
        if let Some(mut client) = WireClient::open(cluster, at).await
            && let Ok(mut answer) = client.query(text).await
            && answer.error.is_none()
        {
            return answer.rows.remove(0).remove(0).unwrap_or_else(|| "NULL".to_owned());
        }
        sleep(Duration::from_millis(500)).await;
    }
    panic!("{text} keeps failing on {at}");
}

async fn run(client: &mut WireClient, text: &str) -> Vec<Vec<Option<String>>> {
    let answer = client.query(text).await.unwrap();
    assert_eq!(answer.error, None, "{text}");
    answer.rows
}

fn isolate(cluster: &Cluster, node: NodeId) {
    for other in cluster.ids().into_iter().filter(|other| *other != node) {
        cluster.network.cut(node, other);
        cluster.network.cut(other, node);
    }
}

#[tokio::test(start_paused = true)]
async fn another_node_tells_the_outcome_and_its_answer_holds() {
    in_the_world(async {
        let bench = Bench::start(Layout::even(3), &[Operation::Update]).await.unwrap();
        let (cluster, mut seen) = (&bench.cluster, BTreeSet::new());
        for round in 0..24_u64 {
            let (gateway, other) = (NodeId(1 + round % 3), NodeId(1 + (round + 1) % 3));
            let fault = if round % 4 == 3 { Fault::Crash } else { Fault::Partition };
            // The first row shares its range with the outcomes, and the other does not.
            let row = if round % 8 < 4 { 1 } else { 100 };
            let balance = format!("SELECT balance FROM accounts WHERE id = {row}");
            let before: u64 = value(cluster, other, &balance).await.parse().unwrap();
            let mut client = WireClient::open(cluster, gateway).await.unwrap();
            run(&mut client, "BEGIN").await;
            let id =
                run(&mut client, "SELECT pg_current_xact_id()").await.remove(0).remove(0).unwrap();
            run(
                &mut client,
                &format!("UPDATE accounts SET balance = balance + 1 WHERE id = {row}"),
            )
            .await;
            let status = format!("SELECT pg_xact_status('{id}')");
            assert_eq!(value(cluster, other, &status).await, "in progress");

            let commit = async {
                let answer = timeout(OUTAGE + RECOVERY, client.query("COMMIT")).await;
                match answer.ok().and_then(Result::ok).filter(|answer| answer.is_ready) {
                    Some(answer) => answer.error.map_or("success".to_owned(), |(state, _)| state),
                    None => "lost".to_owned(),
                }
            };
            let fail_and_ask = async {
                sleep(Duration::from_millis(round / 3)).await;
                match fault {
                    Fault::Crash => cluster.crash(gateway).await,
                    Fault::Partition => isolate(cluster, gateway),
                }
                let heal = async {
                    sleep(OUTAGE).await;
                    cluster.network.heal_all();
                    if fault == Fault::Crash {
                        cluster.restart(gateway);
                    }
                };
                tokio::join!(value(cluster, other, &status), heal).0
            };
            let (told, answer) = tokio::join!(commit, fail_and_ask);
            sleep(RECOVERY).await;
            let added = value(cluster, other, &balance).await.parse::<u64>().unwrap() - before;
            for node in cluster.ids() {
                assert_eq!(value(cluster, node, &status).await, answer, "round {round} on {node}");
            }
            let is_right = match (answer.as_str(), told.as_str(), added) {
                ("committed", "success", 1) | ("aborted", "40001" | "58000", 0) => true,
                ("committed", "lost", 1) | ("aborted", "lost", 0) => fault == Fault::Crash,
                _ => false,
            };
            assert!(is_right, "round {round}, {fault:?}: {answer}, {told}, added {added}");
            seen.insert(format!("{fault:?} {answer}"));
        }
        assert_eq!(seen.len(), 4, "{seen:?}");
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_leaseholder_that_was_cut_off_knows_that_its_own_commit_has_failed() {
    in_the_world(async {
        let bench = Bench::start(Layout::even(3), &[Operation::Update]).await.unwrap();
        let (cluster, gateway) = (&bench.cluster, NodeId(1));
        // The gateway has the lease of one of these rows.
        let mut clients = Vec::new();
        for row in [1, 50, 100] {
            let mut client = WireClient::open(cluster, gateway).await.unwrap();
            run(&mut client, "BEGIN").await;
            run(&mut client, &format!("UPDATE accounts SET balance = 77 WHERE id = {row}")).await;
            clients.push(client);
        }
        isolate(cluster, gateway);
        // Only the commit on the gateway's own range waits for a whole timeout before it is settled.
        let healed = Instant::now() + 2 * OUTAGE;
        let mut commits = Vec::new();
        for mut client in clients {
            commits.push(async move {
                let error = client.query("COMMIT").await.unwrap().error;
                (Instant::now() > healed, error.map(|(state, _)| state))
            });
        }
        let heal = async {
            sleep_until(healed).await;
            cluster.network.heal_all();
        };
        let answers = tokio::join!(futures::future::join_all(commits), heal).0;
        let late: Vec<_> = answers.iter().filter(|it| it.0).map(|it| it.1.as_deref()).collect();
        assert_eq!(late, [Some("40001")], "{answers:?}");
        let changed = "SELECT count(*) FROM accounts WHERE balance = 77";
        assert_eq!(value(cluster, gateway, changed).await, "0");
        cluster.stop().await;
    })
    .await;
}

/// Returns the rows of a statement, or `None` if it fails or hangs.
async fn try_run(client: &mut WireClient, text: &str) -> Option<Vec<Vec<Option<String>>>> {
    let answer = timeout(OUTAGE + RECOVERY, client.query(text)).await.ok()?.ok()?;
    (answer.is_ready && answer.error.is_none()).then_some(answer.rows)
}

fn numbers(text: &str) -> Vec<u64> {
    text.split([':', ',']).filter(|it| !it.is_empty()).map(|it| it.parse().unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_calls_visible_exactly_the_committed_ids_that_its_statement_sees() {
    const IDS: &str = "SELECT coalesce(string_agg(id::text, ','), '') FROM outbox";
    const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
    in_the_world(async {
        let bench = Bench::start(Layout::even(3), &[Operation::Update]).await.unwrap();
        let (cluster, seen) = (&bench.cluster, &RefCell::new(Vec::new()));
        let mut client = WireClient::open(cluster, NodeId(1)).await.unwrap();
        run(&mut client, "CREATE TABLE outbox (id bigint PRIMARY KEY)").await;
        let end = Instant::now() + 4 * (OUTAGE + RECOVERY);
        // Writers ask for their ID late and commit later still. Readers read before or after the call.
        let work = |number: u64| async move {
            let (node, mut round) = (NodeId(1 + number % 3), number);
            while Instant::now() < end {
                round += 1;
                let pause = |factor| sleep(Duration::from_millis(round * factor % 400));
                pause(131).await;
                let Some(mut client) = WireClient::open(cluster, node).await else { continue };
                let begin = format!("BEGIN ISOLATION LEVEL {}", LEVELS[round as usize % 3]);
                if try_run(&mut client, &begin).await.is_none() {
                    continue;
                } else if number < 6 {
                    pause(71).await;
                    try_run(&mut client, "INSERT INTO outbox VALUES (txid_current())").await;
                    pause(37).await;
                    try_run(&mut client, "COMMIT").await;
                    continue;
                }
                let mut parts = ["pg_current_snapshot()".to_owned(), format!("({IDS})")];
                parts.rotate_left(round as usize % 2);
                let query = format!("SELECT {}", parts.join(", "));
                if let Some(mut rows) = try_run(&mut client, &query).await {
                    rows[0].rotate_left(round as usize % 2);
                    let [snapshot, ids] = [0, 1].map(|at| numbers(rows[0][at].as_ref().unwrap()));
                    seen.borrow_mut().push((snapshot, ids));
                }
            }
        };
        let faults = async {
            let mut outages = Vec::new();
            for round in 0..4 {
                let node = NodeId(1 + round % 3);
                sleep(RECOVERY).await;
                match round % 2 {
                    0 => isolate(cluster, node),
                    _ => cluster.crash(node).await,
                }
                let before = seen.borrow().len();
                sleep(OUTAGE).await;
                outages.push(seen.borrow().len() - before);
                cluster.network.heal_all();
                if round % 2 == 1 {
                    cluster.restart(node);
                }
            }
            outages
        };
        let outages = tokio::join!(futures::future::join_all((0..9).map(work)), faults).1;
        sleep(RECOVERY).await;
        let (committed, seen) = (numbers(&value(cluster, NodeId(2), IDS).await), seen.take());
        for (snapshot, ids) in &seen {
            for id in &committed {
                let is_visible = *id < snapshot[1] && !snapshot[2..].contains(id);
                assert_eq!(is_visible, ids.contains(id), "{id} in {snapshot:?}");
            }
        }
        let listing = seen.iter().filter(|(snapshot, _)| snapshot.len() > 2).count();
        assert!(committed.len() > 100 && listing > 100, "{} {listing}", committed.len());
        assert!(outages.iter().all(|count| *count > 0), "{outages:?}");
        let last = numbers(&value(cluster, NodeId(3), "SELECT pg_current_snapshot()").await);
        assert!(committed.iter().all(|id| *id < last[0]), "{last:?}");
        cluster.stop().await;
    })
    .await;
}
