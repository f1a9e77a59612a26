//! A job queue gets new partitions beside its running workers.
//!
//! `QUEUE` names another script in the format of `queue.sql`, such as an application's statements.

use std::time::Duration;

use sql::session::Session;
use tokio::time::Instant;
use txn_testing::LocalCluster;

use super::{engine, ok, pause, session};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/locks/queue.sql");
const ROUNDS: u64 = 20;

/// Returns how long a query waits. Work takes no virtual time.
async fn wait_of(session: &mut Session, text: &str) -> Duration {
    let start = Instant::now();
    Box::pin(ok(session, text)).await;
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_queue_gets_its_partition_beside_running_workers() {
    let path = std::env::var("QUEUE").unwrap_or_else(|_| SCRIPT.to_owned());
    let script = std::fs::read_to_string(&path).expect(&path);
    let parts = |role: &str| -> Vec<&str> {
        let all = script.split("\n-- == ").filter_map(|part| part.split_once('\n'));
        all.filter(|(name, _)| *name == role).map(|(_, text)| text).collect()
    };
    for level in ["read committed", "serializable"] {
        let cluster = LocalCluster::new();
        let nodes = [engine(&cluster), engine(&cluster)];
        let open = async |number: usize| {
            let mut session = Box::new(session(&nodes[number % 2]));
            ok(&mut session, &format!("set default_transaction_isolation = '{level}'")).await;
            session
        };
        let mut creator = open(0).await;
        for text in parts("setup") {
            ok(&mut creator, text).await;
        }
        let workers = parts("worker").into_iter().enumerate().map(async |(number, text)| {
            let (mut worker, mut longest) = (open(number).await, Duration::ZERO);
            for _ in 0..ROUNDS {
                longest = longest.max(wait_of(&mut worker, text).await);
                pause(70 + 7 * number as u64).await;
            }
            longest
        });
        let create = async {
            let mut waits = Vec::new();
            for text in parts("create") {
                pause(300).await;
                waits.push(wait_of(&mut creator, text).await);
            }
            waits
        };
        let (workers, creations) = tokio::join!(futures::future::join_all(workers), create);
        let report = format!("{level}: workers {workers:?}, creations {creations:?}");
        eprintln!("{report}");
        let longest = workers.iter().chain(&creations).max().expect("the script has statements");
        assert!(*longest < Duration::from_secs(1), "{report}");
        assert_eq!(ok(&mut creator, parts("check")[0]).await[0], "t", "{level}");
    }
}
