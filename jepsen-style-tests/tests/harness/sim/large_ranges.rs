//! Ranges that hold a whole database, with segments of 32 KiB instead of 128 MiB.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::{Growth, NODES};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::api::Replicas;
use kv::ids::NodeId;
use kv::mutant::Mutant;
use kv::range::bootstrap::{DATA_PREFIX, FIRST_DATA_RANGE};
use kv::range::members::ReplicaTarget;
use kv::store::StoreConfig;
use node::node::Node;
use sql::catalog::descriptor::TableId;
use sql::catalog::descriptor::database::DatabaseId;
use tokio::time::{Instant, sleep};
use txn::db::{RangeInfo, TxnOptions, bytes_in};

use super::costs::plain_seed;
use super::{holder, in_the_world};

const SEGMENT: u64 = 32 << 10;
const SECOND: Duration = Duration::from_secs(1);
const FIRST: u32 = DatabaseId::FIRST.0;

fn scaled() -> StoreConfig {
    StoreConfig { range_bytes_max: SEGMENT, log_entries_max: 100, ..StoreConfig::recommended() }
}

/// A range counts as overloaded after six seconds instead of sixty.
fn hasty(range_requests_max: u64) -> StoreConfig {
    StoreConfig { range_requests_max, split_interval: SECOND / 10, ..scaled() }
}

fn saturate_cpus(cluster: &Cluster) {
    NODES.into_iter().for_each(|id| cluster.node(id).unwrap().1.saturate_cpu());
}

async fn start(mut growth: Growth, store: StoreConfig, mutant: Option<Mutant>) -> Cluster {
    growth.store = Some(store);
    let cluster = Cluster::start_with(plain_seed(), mutant, None, Some(growth)).await;
    holder(&cluster).await;
    cluster
}

async fn stop(cluster: Cluster) {
    cluster.stop().await;
    assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
}

fn node(cluster: &Cluster, id: NodeId) -> Node {
    cluster.node(id).unwrap().0
}

fn key(database: u32, row: u16) -> Bytes {
    let table = sql::row::table_prefix(DatabaseId(database).place(TableId(90_000)));
    [&table[..], &row.to_be_bytes()].concat().into()
}

async fn write(node: &Node, database: u32, rows: impl IntoIterator<Item = u16>, bytes: usize) {
    let keys: Vec<_> = rows.into_iter().map(|row| key(database, row)).collect();
    let written = node.db().run(TxnOptions::default(), move |txn| {
        let put = |key: &Bytes| txn.put(key.clone(), vec![7; bytes].into());
        Box::pin(std::future::ready(keys.iter().try_for_each(put)))
    });
    written.await.unwrap();
}

async fn read(node: &Node, database: u32, row: u16) {
    node.db().begin(TxnOptions::default()).get(key(database, row)).await.unwrap();
}

async fn ranges(node: &Node, database: u32) -> Vec<RangeInfo> {
    node.db().ranges(key(database, 0)..key(database, u16::MAX)).await.unwrap()
}

async fn value(client: &mut WireClient, query: &str) -> String {
    let mut answer = client.query(query).await.unwrap();
    assert_eq!(answer.error, None, "{query}");
    answer.rows.pop().and_then(|mut row| row.remove(0)).unwrap_or_default()
}

/// Fails unless `at` has the same data in the first range as its leaseholder.
async fn assert_caught_up(cluster: &Cluster, at: NodeId) {
    let applied =
        |node: &Node| node.store().shared().published(FIRST_DATA_RANGE).unwrap().applied_index;
    let leader = node(cluster, holder(cluster).await);
    let index = applied(&leader);
    sleep(3 * SECOND).await;
    assert!(applied(&node(cluster, at)) >= index);
    assert_eq!(leader.store().check(FIRST_DATA_RANGE).await.unwrap().difference, None);
}

/// Moves the range that begins at `start` to these nodes.
async fn place(cluster: &Cluster, gateway: &Node, start: Bytes, nodes: Range<u64>) {
    let places: Vec<_> = nodes.map(NodeId).map(ReplicaTarget::first_of).collect();
    while let Err(error) = gateway.router().move_replicas(start.clone(), places.clone()).await {
        assert!(cluster.age() < 180 * SECOND, "{error}");
        sleep(SECOND / 10).await;
    }
}

/// Stops the leaseholder or a follower during 300 writes. Returns the snapshots that it then needs.
async fn outage(seconds: u32, of_holder: bool, store: StoreConfig, mutant: Option<Mutant>) -> u64 {
    let cluster = start(Growth::of_size(3, false), store, mutant).await;
    let first = holder(&cluster).await;
    let gone = NODES.into_iter().find(|id| (*id == first) == of_holder).unwrap();
    let gateway = node(&cluster, NODES.into_iter().find(|id| *id != gone).unwrap());
    // These entries get truncated. A log that still held them would be larger than a snapshot.
    for row in 1_000..1_208 {
        write(&gateway, FIRST, [row], 2_520).await;
    }
    sleep(15 * SECOND).await;
    cluster.crash(gone).await;
    for row in 0..300 {
        let began = Instant::now();
        // A commit that is sent to the dead node would have an unknown outcome.
        read(&gateway, FIRST, row).await;
        write(&gateway, FIRST, [row], 10).await;
        assert!(began.elapsed() < 5 * SECOND, "the failover is slow");
        sleep(SECOND * seconds / 300).await;
    }
    cluster.restart(gone);
    assert_caught_up(&cluster, gone).await;
    assert_eq!(ranges(&gateway, FIRST).await.len(), 1);
    let installed = node(&cluster, gone).store().snapshots_installed();
    stop(cluster).await;
    installed
}

#[tokio::test(start_paused = true)]
async fn a_replica_catches_up_from_the_log_after_a_minute() {
    // A snapshot of the data would take 32 s, and the replica gets 3 s to catch up.
    let store = StoreConfig {
        // As with the defaults, the writes exceed this limit and the meta range's lease renewals do not.
        log_entries_max: 200,
        log_budget_bytes: 1 << 20,
        snapshot_part_bytes: 1 << 10,
        snapshot_bytes_per_second: 16 << 10,
        ..scaled()
    };
    assert_eq!(in_the_world(outage(60, true, store, None)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_full_log_budget_causes_a_snapshot() {
    for (mutant, snapshots) in [(None, 1), (Some(Mutant::LogBudgetIgnored), 0)] {
        let store = StoreConfig { log_budget_bytes: 100 << 10, log_entries_max: 46, ..scaled() };
        assert_eq!(in_the_world(outage(6, false, store, mutant)).await, snapshots);
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_range_moves_under_writes_and_a_small_one_overtakes_it() {
    in_the_world(async {
        let store = StoreConfig {
            snapshot_part_bytes: 1 << 10,
            snapshot_bytes_per_second: 64 << 10,
            ..scaled()
        };
        let cluster = start(Growth::of_size(4, false), store, None).await;
        let (gateway, new) = (node(&cluster, holder(&cluster).await), NodeId(4));
        let sides = gateway.router().split(key(FIRST, 5_000)).await.unwrap();
        write(&gateway, FIRST, 1_000..1_400, 1 << 10).await;
        let places: Vec<_> = NODES.into_iter().chain([new]).map(ReplicaTarget::first_of).collect();
        let began = Instant::now();
        let grow = async |side: usize| {
            sleep(SECOND * side as u32).await;
            gateway
                .router()
                .move_replicas(sides[side].start.clone(), places.clone())
                .await
                .unwrap();
            began.elapsed()
        };
        let load = async {
            for row in 0..200 {
                write(&gateway, FIRST, [row], 10).await;
                sleep(SECOND / 30).await;
                if row == 50 {
                    let other = NODES.into_iter().find(|id| *id != gateway.env().node_id).unwrap();
                    let refusal = gateway.router().give_lease(&sides[0], other).await.unwrap_err();
                    assert!(refusal.to_string().contains("sending a snapshot"), "{refusal}");
                }
            }
        };
        let ((large, small), ()) = Box::pin(join(join(grow(0), grow(1)), load)).await;
        assert!(small < 3 * SECOND && large > 6 * SECOND, "{small:?} and {large:?}");
        assert_caught_up(&cluster, new).await;
        assert_eq!(node(&cluster, new).store().snapshots_installed(), 2);
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_move_outlasts_a_crash_of_its_receiver() {
    in_the_world(async {
        let store = StoreConfig {
            snapshot_part_bytes: 1 << 10,
            snapshot_bytes_per_second: 32 << 10,
            ..scaled()
        };
        let cluster = start(Growth::of_size(4, false), store, None).await;
        let (gateway, new) = (node(&cluster, holder(&cluster).await), NodeId(4));
        write(&gateway, FIRST, 0..100, 1 << 10).await;
        let grow = place(&cluster, &gateway, Bytes::from_static(&[DATA_PREFIX]), 1..5);
        let crash = async {
            sleep(2 * SECOND).await;
            cluster.crash(new).await;
            cluster.restart(new);
        };
        Box::pin(join(grow, crash)).await;
        assert_caught_up(&cluster, new).await;
        assert_eq!(node(&cluster, new).store().snapshots_installed(), 1);
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn changes_and_comparisons_read_single_segments() {
    in_the_world(async {
        for mutant in [None, Some(Mutant::SegmentBoundKept)] {
            let cluster = start(Growth::of_size(3, false), scaled(), mutant).await;
            let gateway = node(&cluster, holder(&cluster).await);
            write(&gateway, FIRST, 0..300, 1 << 10).await;
            sleep(6 * SECOND).await;
            let since = gateway.env().clock.now();
            write(&gateway, FIRST, [150], 10).await;
            sleep(SECOND).await;
            let (first, end) = (key(FIRST, 0), key(FIRST, 300));
            for replica in NODES.map(|id| node(&cluster, id)) {
                let view =
                    Replicas::view(replica.store(), FIRST_DATA_RANGE, (&first, &end), 0, since);
                let parts = view.unwrap().unwrap().written_after((&first, &end), since).unwrap();
                let is_read = |row: &u16| {
                    parts.iter().any(|(from, to)| (from..to).contains(&&key(FIRST, *row)))
                };
                assert_eq!(is_read(&150), mutant.is_none());
                assert!((0..300).filter(is_read).count() <= 32, "{parts:?}");
            }
            let (mut from, mut steps) = (Some(Bytes::new()), 0);
            while from.is_some() {
                let compared = gateway.store().check_part(FIRST_DATA_RANGE, from).await.unwrap();
                assert_eq!(compared.difference, None);
                (from, steps) = (compared.resume, steps + 1);
            }
            assert!((9..=11).contains(&steps), "{steps} steps");
            stop(cluster).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_small_table_in_a_large_range_shows_its_growth_at_once() {
    in_the_world(async {
        let cluster = start(Growth::of_size(3, false), scaled(), None).await;
        let gateway = node(&cluster, holder(&cluster).await);
        write(&gateway, FIRST, (0..100).map(|row| 100 * row), 1 << 10).await;
        write(&gateway, FIRST, 20_000..20_150, 8 << 10).await;
        sleep(6 * SECOND).await;
        write(&gateway, FIRST, 5_001..5_100, 1 << 10).await;
        sleep(SECOND / 10).await;
        let table = key(FIRST, 0)..key(FIRST, 10_000);
        let sizes =
            bytes_in(&mut gateway.db().begin(TxnOptions::default()), &[table]).await.unwrap();
        let kib = sizes[0] >> 10;
        assert!((195..210).contains(&kib), "{kib} KiB");
        stop(cluster).await;
    })
    .await;
}

const TABLE: &str = "CREATE TABLE t (k int PRIMARY KEY, pad text); \
    INSERT INTO t SELECT n, repeat('x', 70) FROM generate_series(1, 2400) n";

#[tokio::test(start_paused = true)]
async fn work_divides_by_segments_and_leaves_one_range() {
    in_the_world(async {
        for mutant in [None, Some(Mutant::SegmentsSkipRows)] {
            let cluster = start(Growth::of_size(3, false), scaled(), mutant).await;
            let client = &mut WireClient::open(&cluster, NODES[0]).await.unwrap();
            value(client, TABLE).await;
            sleep(3 * SECOND).await;
            value(client, "SET scan_pushdown = always").await;
            let rows = client.query("SELECT k FROM t").await.unwrap().rows.len();
            assert_eq!(rows == 2_400, mutant.is_none(), "{rows} rows");
            if mutant.is_none() {
                let parts = value(client, "SELECT count(*) FROM meridian_table_ranges('t')").await;
                assert!((6..=9).contains(&parts.parse::<u32>().unwrap()), "{parts} parts");
                let size = value(client, "SELECT pg_relation_size('t') / 1000").await;
                assert!((200..260).contains(&size.parse::<u32>().unwrap()), "{size} kB");
                value(client, "CREATE INDEX ON t (pad, k)").await;
                let shown = client.query("SHOW RANGES FROM DATABASE defaultdb").await.unwrap();
                assert_eq!(shown.rows.len(), 1, "{:?}", shown.rows);
            }
            stop(cluster).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn ranges_split_between_databases_first_and_inside_one_at_their_limit() {
    in_the_world(async {
        let store = StoreConfig { segments_max: 8, ..scaled() };
        let cluster = start(Growth::of_size(3, false), store, None).await;
        let (gateway, sizes) =
            (node(&cluster, NODES[0]), [(20_001, 50), (20_002, 200), (20_003, 300)]);
        for (database, kib) in sizes {
            write(&gateway, database, 0..kib, 1 << 10).await;
        }
        sleep(10 * SECOND).await;
        let mut ids = BTreeSet::new();
        for ((database, _), count) in sizes.into_iter().zip([1, 1, 2]) {
            let own = ranges(&gateway, database).await;
            assert!(own.len() == count && own.iter().all(|range| ids.insert(range.id)), "{own:?}");
        }
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn explicit_sizes_and_boundaries_hold_and_other_ranges_merge() {
    in_the_world(async {
        let cluster = start(Growth::of_size(5, true), scaled(), None).await;
        let (gateway, mut client) =
            (node(&cluster, NODES[0]), WireClient::open(&cluster, NODES[0]).await.unwrap());
        value(&mut client, "ALTER SYSTEM SET range.size_max = '64kB'").await;
        gateway.router().split(key(FIRST, 200)).await.unwrap();
        write(&gateway, FIRST, 0..250, 1 << 10).await;
        sleep(10 * SECOND).await;
        let small = ranges(&gateway, FIRST).await;
        assert!(small.iter().all(|range| range.bytes <= 64 << 10), "{small:?}");
        value(&mut client, "ALTER SYSTEM RESET range.size_max").await;
        // Balancing may move the planner between two merges, and its successor waits again.
        while ranges(&gateway, FIRST).await.len() > 2 && cluster.age() < 180 * SECOND {
            sleep(5 * SECOND).await;
        }
        sleep(5 * SECOND).await;
        let merged = ranges(&gateway, FIRST).await;
        assert!(merged.len() == 2 && merged[1].start == key(FIRST, 200), "{merged:?}");
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn load_splits_a_database_only_where_it_cuts_no_commits() {
    in_the_world(async {
        for (other_row, mutant, splits) in
            [(1, None, true), (99, None, false), (99, Some(Mutant::SplitCutsCommits), true)]
        {
            let cluster = start(Growth::of_size(3, false), hasty(200), mutant).await;
            saturate_cpus(&cluster);
            let gateway = node(&cluster, holder(&cluster).await);
            // The commits are too rare to show in a sample of all requests.
            for _ in 0..8 {
                write(&gateway, FIRST, [0, other_row], 10).await;
                for row in 0..300 {
                    read(&gateway, FIRST, row % 100).await;
                    sleep(SECOND / 400).await;
                }
            }
            assert_eq!(ranges(&gateway, FIRST).await.len() > 1, splits, "{other_row} {mutant:?}");
            stop(cluster).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn load_does_not_split_between_joined_rows() {
    in_the_world(async {
        let cluster = start(Growth::of_size(3, false), hasty(10), None).await;
        saturate_cpus(&cluster);
        let first = holder(&cluster).await;
        let mut local = WireClient::open(&cluster, first).await.unwrap();
        value(&mut local, "CREATE TABLE t (id int PRIMARY KEY, parent int)").await;
        value(&mut local, "INSERT INTO t SELECT n, n + 50 FROM generate_series(0, 99) n").await;
        sleep(3 * SECOND).await;
        let other = NODES.into_iter().find(|id| *id != first).unwrap();
        let parent = "(SELECT p.parent FROM t p WHERE p.id = t.parent)";
        for (gateway, column, splits) in
            [(first, parent, false), (other, parent, false), (first, "parent", true)]
        {
            let mut client = WireClient::open(&cluster, gateway).await.unwrap();
            for row in (0..50).cycle().take(440) {
                let pause = sleep(SECOND / 40);
                value(&mut client, &format!("SELECT {column} FROM t WHERE id = {row}")).await;
                pause.await;
            }
            let ranges = local.query("SHOW RANGES FROM TABLE t").await.unwrap().rows;
            assert_eq!(ranges.len() > 1, splits, "{column} on {gateway}: {ranges:?}");
        }
        stop(cluster).await;
    })
    .await;
}

/// Creates a table with indexes, and returns a client of its leaseholder.
async fn indexed_table(cluster: &Cluster) -> WireClient {
    let mut client = WireClient::open(cluster, holder(cluster).await).await.unwrap();
    value(&mut client, "CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE, b int UNIQUE)").await;
    value(&mut client, "INSERT INTO t SELECT 1000 * n, n, n FROM generate_series(0, 49) n").await;
    sleep(3 * SECOND).await;
    client
}

/// Reads all over the table, 40 times a second. Returns the number of its ranges.
async fn read_for(seconds: usize, client: &mut WireClient) -> usize {
    for row in (0..50).cycle().step_by(7).take(40 * seconds) {
        let pause = sleep(SECOND / 40);
        value(client, &format!("SELECT a FROM t WHERE id = {}", 1_000 * row)).await;
        pause.await;
    }
    client.query("SHOW RANGES FROM TABLE t").await.unwrap().rows.len()
}

/// Inserts a row near the start of the table.
async fn insert(client: &mut WireClient, id: u32) {
    value(client, &format!("INSERT INTO t VALUES ({id}, -{id}, -{id})")).await;
}

async fn entries_of_insert(cluster: &Cluster, client: &mut WireClient, id: u32) -> u64 {
    let entries = || -> u64 {
        let mut all: Vec<_> =
            NODES.into_iter().flat_map(|id| node(cluster, id).store().applied_indexes()).collect();
        all.sort_unstable();
        // Keeps the highest index of each range.
        let latest = BTreeMap::from_iter(all);
        latest.range(FIRST_DATA_RANGE..).map(|(_, index)| index).sum()
    };
    // Replicas may defer applying an entry.
    sleep(SECOND / 4).await;
    let before = entries();
    insert(client, id).await;
    sleep(SECOND / 4).await;
    entries() - before
}

#[tokio::test(start_paused = true)]
async fn reads_leave_an_insert_at_one_entry_unless_the_leaseholder_stays_short_of_cpu() {
    in_the_world(async {
        let cluster = start(Growth::of_size(3, true), hasty(10), None).await;
        let client = &mut indexed_table(&cluster).await;
        assert_eq!(read_for(9, client).await, 1, "with CPU to spare");
        assert_eq!(entries_of_insert(&cluster, client, 1).await, 1);
        sleep(SECOND).await;
        saturate_cpus(&cluster);
        assert_eq!(read_for(4, client).await, 1, "after a burst");
        assert_eq!(entries_of_insert(&cluster, client, 2).await, 1);
        assert!(read_for(9, client).await > 1, "under a lasting overload");
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn commits_soon_undo_a_split_by_load() {
    in_the_world(async {
        let cluster = start(Growth::of_size(3, true), hasty(10), None).await;
        let client = &mut indexed_table(&cluster).await;
        saturate_cpus(&cluster);
        assert!(read_for(8, client).await > 1);
        assert!(entries_of_insert(&cluster, client, 1).await > 1);
        for id in 2..200 {
            insert(client, id).await;
            sleep(SECOND / 20).await;
        }
        assert_eq!(entries_of_insert(&cluster, client, 200).await, 1, "after ten seconds");
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn busy_neighbours_merge_if_commits_span_them() {
    in_the_world(async {
        let store = StoreConfig { range_requests_max: 4, merge_requests_max: 0, ..scaled() };
        let cluster = start(Growth::of_size(3, true), store, None).await;
        let (gateway, mut client) =
            (node(&cluster, NODES[0]), WireClient::open(&cluster, NODES[0]).await.unwrap());
        value(&mut client, "ALTER SYSTEM SET range.size_max = '64kB'").await;
        write(&gateway, FIRST, 1..80, 1 << 10).await;
        sleep(4 * SECOND).await;
        assert_eq!(ranges(&gateway, FIRST).await.len(), 2);
        value(&mut client, "ALTER SYSTEM RESET range.size_max").await;
        for _ in 0..330 {
            write(&gateway, FIRST, [0, 99], 10).await;
            sleep(SECOND / 6).await;
        }
        assert_eq!(ranges(&gateway, FIRST).await.len(), 1);
        stop(cluster).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn busy_databases_spread_over_the_nodes() {
    in_the_world(async {
        let store = StoreConfig { range_requests_max: 500, merge_requests_max: 20, ..scaled() };
        let cluster = start(Growth::of_size(3, true), store, None).await;
        let (databases, end) = ([20_001, 20_002, 20_003], Instant::now() + 25 * SECOND);
        while Instant::now() < end {
            for (id, database) in NODES.into_iter().flat_map(|id| databases.map(|it| (id, it))) {
                read(&node(&cluster, id), database, 0).await;
            }
            sleep(SECOND / 12).await;
        }
        let mut holders = BTreeSet::new();
        for database in databases {
            let own = ranges(&node(&cluster, NODES[0]), database).await;
            assert!(own.len() == 1 && holders.insert(own[0].lease_holder), "{holders:?} {own:?}");
        }
        stop(cluster).await;
    })
    .await;
}
