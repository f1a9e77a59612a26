//! Counts the serial round trips between nodes, consensus included, of a web application's requests.
//!
//! Only the links take simulated time, so a request's duration gives its count. The nodes' own count
//! in `pg_stat_statements` and `EXPLAIN ANALYZE` must agree with it.

mod moved;
mod spread;

use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::NODES;
use jepsen_style_tests::sim::wire_client::WireClient;
use jepsen_style_tests::world::LinkProfile;
use kv::ids::NodeId;
use kv::range::bootstrap::{DATA_PREFIX, FIRST_DATA_RANGE};
use tokio::time::{Instant, sleep};

use super::costs::plain_seed;
use super::{holder, in_the_world};

/// A block of nine still ends before its locks are replicated in the background.
const ROUND: Duration = Duration::from_millis(10);
/// The first runs of a request fill caches and the stocks of sequences. The median of the others counts.
const WARM_RUNS: usize = 9;
const RUNS: usize = 5;

const SCHEMA: &str = "CREATE TABLE tenants (id int PRIMARY KEY, name text);
    CREATE TABLE users (id int PRIMARY KEY, tenant int REFERENCES tenants, email text UNIQUE,
        posts int DEFAULT 0);
    CREATE TABLE posts (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        uid uuid UNIQUE DEFAULT gen_random_uuid(), author int REFERENCES users,
        at timestamptz DEFAULT now(), title text);
    CREATE INDEX by_author ON posts (author, id);
    CREATE INDEX by_time ON posts (at);
    CREATE TABLE comments (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
        post bigint REFERENCES posts, author int, body text);
    CREATE INDEX by_post ON comments (post);
    CREATE TABLE jobs (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, payload text);
    INSERT INTO tenants SELECT g, 't' || g FROM generate_series(1, 10) g;
    INSERT INTO users SELECT g, g % 10 + 1, 'u' || g FROM generate_series(1, 40) g;
    INSERT INTO posts (author, title) SELECT g % 40 + 1, 'p' FROM generate_series(1, 60) g;
    INSERT INTO comments (post, author) SELECT g / 2 + 1, g % 40 + 1 FROM generate_series(0, 119) g";

const SPLITS: &str = "ALTER TABLE tenants SPLIT AT VALUES (0);
    ALTER TABLE users SPLIT AT VALUES (0), (20);
    ALTER INDEX users_email_key SPLIT AT VALUES ('');
    ALTER TABLE posts SPLIT AT VALUES (0), (30);
    ALTER INDEX posts_uid_key SPLIT AT VALUES ('00000000-0000-0000-0000-000000000000');
    ALTER INDEX by_author SPLIT AT VALUES (0);
    ALTER INDEX by_time SPLIT AT VALUES ('2000-01-01Z');
    ALTER TABLE comments SPLIT AT VALUES ('00000000-0000-0000-0000-000000000000');
    ALTER INDEX by_post SPLIT AT VALUES (0);
    ALTER TABLE jobs SPLIT AT VALUES (0)";

/// Across ranges, a removal outlasts the background rounds of its locks, which blur its count.
const UNCOUNTED: u64 = u64::MAX;

const INSERT: &str = "INSERT INTO posts (author, title) VALUES (#, 'new') RETURNING id, uid";

/// Each request's name, its most round trips for each [`Placement`], and its statements. `#` stands
/// for the number of the run.
const REQUESTS: [(&str, [u64; 3], &[&str]); 8] = [
    ("unique read", [0, 1, 2], &["SELECT * FROM users WHERE email = 'u#'"]),
    (
        "page",
        [0, 1, 4],
        &["SELECT p.title, u.email, t.name FROM posts p JOIN users u ON u.id = p.author
            JOIN tenants t ON t.id = u.tenant WHERE p.id > # ORDER BY p.id LIMIT 10"],
    ),
    (
        "subqueries",
        [0, 1, 5],
        &["SELECT p.id, (SELECT json_agg(json_build_array(c.body,
                (SELECT email FROM users u WHERE u.id = c.author)))
            FROM comments c WHERE c.post = p.id) FROM posts p WHERE p.id > # ORDER BY p.id LIMIT 10"],
    ),
    ("insert", [1, 2, 4], &[INSERT]),
    (
        "block",
        [1, 6, 9],
        &[
            "BEGIN",
            "SELECT * FROM users WHERE id = #",
            INSERT,
            "UPDATE users SET posts = posts + 1 WHERE id = #",
            "INSERT INTO comments (post, author) VALUES (#, #)",
            "COMMIT",
        ],
    ),
    (
        "nested block",
        [1, 5, UNCOUNTED],
        &[
            "BEGIN",
            "SAVEPOINT s",
            "UPDATE users SET posts = posts + 1 WHERE email = 'u#'",
            INSERT,
            "RELEASE s",
            "COMMIT",
        ],
    ),
    (
        "job",
        [2, 4, 7],
        &[
            "INSERT INTO jobs (payload) VALUES ('#')",
            "DELETE FROM jobs WHERE id =
                (SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING payload",
        ],
    ),
    (
        "removal",
        [1, 3, UNCOUNTED],
        &["BEGIN", "DELETE FROM posts WHERE id = (SELECT max(id) FROM posts)", "COMMIT"],
    ),
];

#[derive(Clone, Copy, PartialEq)]
enum Placement {
    OnLeaseholder,
    OnAnotherNode,
    /// Every table and index has its own ranges, whose leases alternate between the other nodes.
    Split,
}

/// Runs a statement that must succeed, and returns its first value.
async fn run(client: &mut WireClient, text: &str) -> Option<String> {
    let responses = client.query(text).await.unwrap();
    assert_eq!(responses.error, None, "{text}");
    responses.rows.first()?.first()?.clone()
}

/// Deals the leases of the data out to `nodes`, in key order.
pub(super) async fn deal_leases(cluster: &Cluster, nodes: &[NodeId]) {
    let node = cluster.node(nodes[0]).unwrap().0;
    let mut ranges = node.store().descriptors();
    ranges.retain(|range| range.start.first() >= Some(&DATA_PREFIX));
    ranges.sort_by_key(|range| range.start.clone());
    for (range, to) in ranges.iter().zip(nodes.iter().cycle()) {
        let held = || cluster.node(*to).unwrap().0.store().held_ranges();
        let mut attempts = 0;
        while !held().iter().any(|it| it.id() == range.id()) {
            let given = node.router().give_lease(range, *to).await;
            attempts += 1;
            assert!(attempts < 100, "{given:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }
}

async fn check(placement: Placement) {
    let cluster = Cluster::start(plain_seed(), None, None).await;
    NODES.into_iter().for_each(|id| cluster.disk(id).set_latency(None));
    cluster.shape_links(LinkProfile::LAN);
    let at = holder(&cluster).await;
    let others: Vec<_> = NODES.into_iter().filter(|id| *id != at).collect();
    let gateway = if placement == Placement::OnLeaseholder { at } else { others[0] };
    let mut client = WireClient::open(&cluster, gateway).await.unwrap();
    let splits = SPLITS.split(';').filter(|_| placement == Placement::Split);
    for statement in SCHEMA.split(';').chain(splits) {
        run(&mut client, statement).await;
    }
    run(&mut client, "SET default_transaction_isolation = 'read committed'").await;
    run(&mut client, "SET statement_timeout = '30s'").await;
    sleep(Duration::from_secs(1)).await;
    let holders = if placement == Placement::Split { vec![at, others[1]] } else { vec![at] };
    deal_leases(&cluster, &holders).await;
    cluster.shape_links(LinkProfile { base: ROUND / 2, tail: Duration::ZERO, ..LinkProfile::LAN });
    let total =
        "SELECT sum(node_round_trips) FROM pg_stat_statements WHERE query NOT LIKE '%pg_stat%'";
    let mut failed = Vec::new();
    for (name, limits, statements) in REQUESTS {
        let (mut waited, mut totals) = (Vec::new(), Vec::<u64>::new());
        for number in 1..=WARM_RUNS + RUNS {
            let begun = Instant::now();
            for statement in statements {
                run(&mut client, &statement.replace('#', &number.to_string())).await;
            }
            waited.push((begun.elapsed().as_micros() / ROUND.as_micros()) as u64);
            totals.push(run(&mut client, total).await.unwrap().parse().unwrap());
        }
        let shown: Vec<u64> = totals.windows(2).map(|pair| pair[1] - pair[0]).collect();
        let limit = limits[placement as usize];
        eprintln!("{name}: limit {limit}, waited for {waited:?}, shown from the second {shown:?}");
        let [waited, shown] = [waited, shown].map(|mut counts| {
            let mut last = counts.split_off(counts.len() - RUNS);
            last.sort_unstable();
            last[RUNS / 2]
        });
        if limit != UNCOUNTED && (waited > limit || shown != waited) {
            failed.push(name);
        }
        if let [query] = statements
            && query.starts_with("SELECT")
        {
            let explain = format!("EXPLAIN (ANALYZE, NETWORK) {}", query.replace('#', "1"));
            run(&mut client, &explain).await;
            let last = client.query(&explain).await.unwrap().rows.pop().unwrap();
            eprintln!("{name}: EXPLAIN shows {last:?}");
            failed.extend((last[0] != Some(format!("Round Trips: {waited}"))).then_some(name));
        }
    }
    cluster.stop().await;
    assert!(failed.is_empty(), "{failed:?}");
}

#[tokio::test(start_paused = true)]
async fn on_the_leaseholder() {
    in_the_world(check(Placement::OnLeaseholder)).await;
}

#[tokio::test(start_paused = true)]
async fn on_another_node() {
    in_the_world(check(Placement::OnAnotherNode)).await;
}

#[tokio::test(start_paused = true)]
async fn with_everything_split() {
    in_the_world(check(Placement::Split)).await;
}

/// Returns the number of entries that a node has applied to its data ranges.
fn data_entries(cluster: &Cluster, node: NodeId) -> u64 {
    let applied = cluster.node(node).unwrap().0.store().applied_indexes().into_iter();
    applied.filter(|(range, _)| *range >= FIRST_DATA_RANGE).map(|(_, index)| index).sum()
}

#[tokio::test(start_paused = true)]
async fn a_transaction_in_one_range_is_one_entry_at_every_level() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        NODES.into_iter().for_each(|id| cluster.disk(id).set_latency(None));
        cluster.shape_links(LinkProfile::LAN);
        let at = holder(&cluster).await;
        let mut clients = Vec::new();
        for node in [at, NODES.into_iter().find(|id| *id != at).unwrap()] {
            clients.push(WireClient::open(&cluster, node).await.unwrap());
        }
        for statement in SCHEMA.split(';') {
            run(&mut clients[0], statement).await;
        }
        sleep(Duration::from_secs(1)).await;
        // The first pass makes the sequences busy.
        let levels = ["read committed", "read committed", "repeatable read", "serializable"];
        for (pass, level) in levels.into_iter().enumerate() {
            for client in &mut clients {
                run(client, &format!("SET default_transaction_isolation = '{level}'")).await;
            }
            // On the leaseholder, each transaction is one round trip.
            for (name, [transactions, ..], statements) in &REQUESTS[3..] {
                let before = data_entries(&cluster, at);
                for number in 1..=20 {
                    for statement in *statements {
                        let text = statement.replace('#', &number.to_string());
                        run(&mut clients[number % 2], &text).await;
                    }
                }
                sleep(Duration::from_millis(50)).await;
                let entries = data_entries(&cluster, at) - before;
                let allowed = 20 * transactions..=21 * transactions;
                assert!(pass == 0 || allowed.contains(&entries), "{name}, {level}: {entries}");
            }
            // A referenced table's row needs no intent either.
            let before = data_entries(&cluster, at);
            for (number, client) in clients.iter_mut().enumerate() {
                run(client, &format!("DELETE FROM posts WHERE id = {}", 61 + 2 * pass + number))
                    .await;
            }
            sleep(Duration::from_millis(50)).await;
            assert_eq!(data_entries(&cluster, at) - before, 2, "deletions, {level}");
        }
        cluster.stop().await;
    })
    .await;
}

/// The leaseholder fails after its followers have received the commit, and before it can answer.
#[tokio::test(start_paused = true)]
async fn a_commit_has_a_known_outcome_although_its_leaseholder_fails() {
    let update = "UPDATE t SET v = v + 1 WHERE k = 1 RETURNING v";
    for (before, last) in [(&[update][..], update), (&[update, "BEGIN", update][..], "COMMIT")] {
        in_the_world(async move {
            let cluster = Cluster::start(plain_seed(), None, None).await;
            NODES.into_iter().for_each(|id| cluster.disk(id).set_latency(None));
            cluster.shape_links(LinkProfile::LAN);
            let at = holder(&cluster).await;
            let gateway = NODES.into_iter().find(|id| *id != at).unwrap();
            let mut client = WireClient::open(&cluster, gateway).await.unwrap();
            run(&mut client, "CREATE TABLE t (k int PRIMARY KEY, v int)").await;
            run(&mut client, "INSERT INTO t VALUES (1, 0)").await;
            sleep(Duration::from_secs(1)).await;
            deal_leases(&cluster, &[at]).await;
            cluster.shape_links(LinkProfile {
                base: ROUND / 2,
                tail: Duration::ZERO,
                ..LinkProfile::LAN
            });
            for statement in before {
                run(&mut client, statement).await;
            }
            let crash = async {
                sleep(ROUND * 13 / 10).await;
                cluster.crash(at).await;
            };
            let (returned, ()) = tokio::join!(run(&mut client, last), crash);
            assert_eq!(returned.as_deref(), (last == update).then_some("2"));
            assert_eq!(run(&mut client, "SELECT v FROM t").await.unwrap(), "2");
            cluster.stop().await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn sequences_share_their_refills_and_a_failover_skips_at_most_32_values() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        NODES.into_iter().for_each(|id| cluster.disk(id).set_latency(None));
        cluster.shape_links(LinkProfile::LAN);
        let at = holder(&cluster).await;
        let gateway = NODES.into_iter().find(|id| *id != at).unwrap();
        let mut client = WireClient::open(&cluster, gateway).await.unwrap();
        run(&mut client, "CREATE TABLE t (a serial PRIMARY KEY, b serial, c serial)").await;
        run(&mut client, "SELECT nextval('t_b_seq')").await;
        sleep(Duration::from_secs(1)).await;
        deal_leases(&cluster, &[at]).await;
        let mut before = 0;
        for number in 1..=120 {
            let key = run(&mut client, "INSERT INTO t DEFAULT VALUES RETURNING a").await;
            assert_eq!(key, Some(number.to_string()));
            if number == 20 {
                before = data_entries(&cluster, at);
            }
        }
        let entries = data_entries(&cluster, at) - before;
        assert!(entries <= 105, "{entries} entries for 100 inserts");
        cluster.crash(at).await;
        for (name, last) in [("a", 120), ("b", 121), ("c", 120)] {
            let next = run(&mut client, &format!("SELECT nextval('t_{name}_seq')")).await;
            let skipped = next.unwrap().parse::<i64>().unwrap() - last - 1;
            assert!((0..=32).contains(&skipped), "{name} has skipped {skipped}");
        }
        cluster.stop().await;
    })
    .await;
}
