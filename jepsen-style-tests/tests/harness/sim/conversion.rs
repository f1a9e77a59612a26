//! ALTER DATABASE ... DISTRIBUTE and its reversal, beside writers, while the job's node dies.

use std::cell::Cell;
use std::time::Duration;

use futures::future::{Either, join, select};
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{Growth, NODES};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use sql::jobs::{self, Job};
use tokio::time::{Instant, sleep};

use super::costs::plain_seed;
use super::in_the_world;

const ROWS: i32 = 400;
const CHANGES: [&str; 2] = [
    "ALTER DATABASE defaultdb DISTRIBUTE BY tenant WITH (shards = 4)",
    "ALTER DATABASE defaultdb DISTRIBUTE NONE",
];

/// Recognizes a phase by the job of the database and that of its current table.
type IsReached = fn(&Job, Option<&Job>) -> bool;

const PHASES: [(&str, IsReached); 5] = [
    ("before a table", |_, table| table.is_none()),
    ("before the scan", |_, table| table.is_some_and(|it| it.progress.checkpoint.is_none())),
    ("during the scan", |_, table| has_scanned(table) == Some(false)),
    ("during the rounds", |_, table| has_scanned(table) == Some(true)),
    ("after a table", |database, _| database.progress.rows > 0),
];

fn has_scanned(table: Option<&Job>) -> Option<bool> {
    Some(table?.progress.checkpoint.as_ref()?.unread.is_none())
}

async fn value(client: &mut WireClient, query: &str) -> String {
    let mut answer = client.query(query).await.unwrap();
    assert_eq!(answer.error, None, "{query}");
    answer.rows.pop().and_then(|mut row| row.remove(0)).unwrap_or_default()
}

async fn start(growth: Option<Growth>) -> Cluster {
    let cluster = Cluster::start_with(plain_seed(), None, None, growth).await;
    super::holder(&cluster).await;
    let script = format!(
        "ALTER DATABASE defaultdb SET ingest_threshold = 40;
        ALTER DATABASE defaultdb SET default_transaction_isolation = 'read committed';
        CREATE TABLE account (id int PRIMARY KEY, tenant int, email text UNIQUE, balance int);
        CREATE INDEX ON account (balance);
        CREATE TABLE entry (id int PRIMARY KEY, tenant int, account int REFERENCES account);
        INSERT INTO account SELECT n, n % 9, 'e' || n, 0 FROM generate_series(1, {ROWS}) n;
        INSERT INTO entry SELECT -n, n % 9, n FROM generate_series(1, {ROWS}) n"
    );
    value(&mut WireClient::open(&cluster, NODES[0]).await.unwrap(), &script).await;
    cluster
}

/// What the writer has seen. Each of its transactions adds an entry, and one to a balance.
#[derive(Default)]
struct Writes {
    acknowledged: Vec<i32>,
    errors: Vec<String>,
    longest: Duration,
}

impl Writes {
    async fn run(&mut self, cluster: &Cluster, is_done: &Cell<bool>) {
        let mut client = WireClient::open(cluster, NODES[2]).await.unwrap();
        while !is_done.get() {
            let id = (self.acknowledged.len() + self.errors.len()) as i32;
            let (account, tenant) = (1 + id * 37 % ROWS, id % 7);
            let script = format!(
                "UPDATE account SET balance = balance + 1, tenant = {tenant} WHERE id = {account};
                INSERT INTO entry VALUES ({id}, {tenant}, {account})"
            );
            let began = Instant::now();
            match client.query(&script).await.unwrap().error {
                None => self.acknowledged.push(id),
                Some((state, text)) => self.errors.push(format!("{state} {text}")),
            }
            self.longest = self.longest.max(began.elapsed());
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Checks that no write is lost or half done, in any index, and where the rows lie.
    async fn check(&self, cluster: &Cluster, is_distributed: bool) {
        let client = &mut WireClient::open(cluster, NODES[1]).await.unwrap();
        let ids = &self.acknowledged;
        let kept = format!("SELECT count(*) FROM entry WHERE id = ANY (ARRAY{ids:?}::int[])");
        assert_eq!(value(client, &kept).await, ids.len().to_string());
        let entries = value(client, "SELECT count(*) FROM entry WHERE id + 0 >= 0").await;
        value(client, "SET enable_seqscan = off").await;
        for condition in ["true", "id > 0", "email > ''", "balance >= 0"] {
            let query =
                format!("SELECT count(*) || ' ' || sum(balance) FROM account WHERE {condition}");
            assert_eq!(value(client, &query).await, format!("{ROWS} {entries}"), "{condition}");
        }
        let plan = client.query(&format!("EXPLAIN {}", CHANGES[1])).await.unwrap().rows;
        let moving = plan.iter().filter(|row| row[0].as_ref().unwrap().contains("rows move"));
        assert_eq!(moving.count(), if is_distributed { 2 } else { 0 }, "{plan:?}");
    }
}

async fn active_jobs(cluster: &Cluster, at: NodeId) -> Option<Vec<Job>> {
    jobs::active(cluster.node(at).unwrap().0.db()).await.ok()
}

#[tokio::test(start_paused = true)]
async fn a_conversion_fails_no_write_and_delays_none_for_long() {
    in_the_world(async {
        let cluster = Box::pin(start(None)).await;
        let mut writes = Writes::default();
        for change in CHANGES {
            let is_done = Cell::new(false);
            let changer = async {
                value(&mut WireClient::open(&cluster, NODES[0]).await.unwrap(), change).await;
                is_done.set(true);
            };
            join(changer, writes.run(&cluster, &is_done)).await;
            writes.check(&cluster, change == CHANGES[0]).await;
        }
        assert_eq!(writes.errors, Vec::<String>::new());
        assert!(writes.acknowledged.len() > 10, "{:?}", writes.acknowledged);
        assert!(writes.longest <= Duration::from_secs(2), "{:?}", writes.longest);
        cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_conversion_and_its_reversal_survive_their_node_in_each_phase() {
    in_the_world(async {
        let cluster = Box::pin(start(None)).await;
        let mut writes = Writes::default();
        for ((phase, is_reached), change) in PHASES.iter().flat_map(|it| CHANGES.map(|to| (it, to)))
        {
            let is_done = Cell::new(false);
            let changer = async {
                let mut client = WireClient::open(&cluster, NODES[0]).await.unwrap();
                let kill = async {
                    loop {
                        let all = active_jobs(&cluster, NODES[0]).await.unwrap_or_default();
                        let table = all.iter().find(|job| job.table != 0);
                        if all.iter().any(|job| job.table == 0 && is_reached(job, table)) {
                            return cluster.crash(NODES[0]).await;
                        }
                        sleep(Duration::from_millis(1)).await;
                    }
                };
                match select(Box::pin(client.query(change)), Box::pin(kill)).await {
                    Either::Left((Ok(answer), _)) if answer.is_ready => {
                        panic!("{phase}: {answer:?}")
                    }
                    Either::Left((_, kill)) => kill.await,
                    Either::Right(_) => {}
                }
                let began = Instant::now();
                while active_jobs(&cluster, NODES[1]).await.is_none_or(|all| !all.is_empty()) {
                    assert!(began.elapsed() < Duration::from_secs(120), "{change} {phase}");
                    sleep(Duration::from_millis(200)).await;
                }
                is_done.set(true);
            };
            join(changer, writes.run(&cluster, &is_done)).await;
            cluster.restart(NODES[0]);
            sleep(Duration::from_secs(10)).await;
            writes.check(&cluster, change == CHANGES[0]).await;
        }
        cluster.stop().await;
        assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_conversion_is_refused_if_its_copy_would_fill_the_disks() {
    in_the_world(async {
        // Only nodes with placement report their space.
        let cluster = Box::pin(start(Some(Growth::of_size(3, true)))).await;
        // The disks have a reserve of 1 GiB.
        NODES.into_iter().for_each(|id| cluster.disk(id).set_free(Some((1 << 30) + 10_000)));
        sleep(Duration::from_secs(20)).await;
        let client = &mut WireClient::open(&cluster, NODES[0]).await.unwrap();
        let (state, text) = client.query(CHANGES[0]).await.unwrap().error.expect("an error");
        assert_eq!(
            (&*state, &*text),
            ("53100", "not enough disk space to rewrite table \"account\"")
        );
        Writes::default().check(&cluster, false).await;
        NODES.into_iter().for_each(|id| cluster.disk(id).set_free(None));
        sleep(Duration::from_secs(20)).await;
        value(client, CHANGES[0]).await;
        Writes::default().check(&cluster, true).await;
        cluster.stop().await;
    })
    .await;
}
