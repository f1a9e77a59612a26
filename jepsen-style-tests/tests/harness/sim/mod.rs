//! Simulator scenarios, including that every seed terminates (SIM-3).

mod admission;
mod bad_blocks;
mod bulk_load;
mod clock_steps;
mod cluster_settings;
mod commits;
mod conversion;
mod costs;
mod forwarding;
mod hot_rows;
mod large_cluster;
mod large_ranges;
mod log_bytes;
mod moves;
mod outcomes;
mod quick_restarts;
mod read_committed;
mod read_only;
mod reading_blocks;
mod regions;
mod restore;
mod round_trips;
mod scale;
mod shards;
mod sick_nodes;
mod unsynced;
mod upgrade;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use kv::mutant::Mutant;
use kv::range::bootstrap::{DATA_PREFIX, FIRST_DATA_RANGE, SYSTEM_PREFIX};
use kv::range::descriptor::ReplicaKind;
use kv::store::{ENDED_AFTER, QueuedBytes};
use kv_sim::disk::Stall;
use tokio::task::LocalSet;
use tokio::time::Instant;
use txn::api::TXN_EXPIRY;
use txn::db::{Access, StatementOptions, TxnOptions};

use jepsen_style_tests::client::Workload;
use jepsen_style_tests::generator::{Generator, GeneratorConfig};
use jepsen_style_tests::history::{Call, Recorder};
use jepsen_style_tests::nemesis::{Action, Fault, FaultPlan, Step};
use jepsen_style_tests::rng::SeedRng;
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::kv_client::KvClient;
use jepsen_style_tests::sim::nemesis;
use jepsen_style_tests::sim::schema;
use jepsen_style_tests::sim::settings::{self, ALL, NODES};
use jepsen_style_tests::sql_client::SqlClient;
use jepsen_style_tests::worker::{DbClient, Loads, OP_TIMEOUT, Pace, Worker, drain};

fn in_the_world<'t, T: 't>(test: impl Future<Output = T> + 't) -> LocalBoxFuture<'t, T> {
    Box::pin(async move { LocalSet::new().run_until(test).await })
}

/// Clients must stop even if no node restarts, as when a mutant damages every log.
#[tokio::test(start_paused = true)]
async fn a_client_ends_although_no_node_restarts() {
    let start = Instant::now();
    let cluster = Rc::new(in_the_world(Cluster::start(1, None, None)).await);
    for node in NODES {
        cluster.crash(node).await;
    }
    let config = GeneratorConfig::default();
    let generator = Generator::new(Workload::Register, config, SeedRng::stream(1, "generator", 0));
    let recorder = Rc::new(RefCell::new(Recorder::new(1)));
    let worker = Worker {
        availability: Rc::default(),
        number: 0,
        generator: Rc::new(RefCell::new(generator)),
        recorder: recorder.clone(),
        rng: SeedRng::stream(1, "client", 0),
        client: Rc::new(KvClient { cluster, rng: SeedRng::stream(1, "way", 0) }),
        start,
        think: Duration::from_millis(60),
        is_witness: false,
    };
    worker.run(Duration::from_secs(40)).await;
    assert!(start.elapsed() < Duration::from_secs(60));
    let history = Rc::into_inner(recorder).unwrap().into_inner().finish(start.elapsed());
    assert!(history.ops().is_empty(), "a refused connection is no operation");
}

/// A client that never times out is a violation.
#[tokio::test(start_paused = true)]
async fn clients_that_wait_for_ever_are_a_violation() {
    in_the_world(async {
        use jepsen_style_tests::activity::{Activity, spawn_client};
        let waits = |text: &'static str| {
            spawn_client("bank", async move {
                drop(Activity::begin("BEGIN".into()));
                let _activity = Activity::begin(text.into());
                std::future::pending::<()>().await;
            })
        };
        let ends = tokio::task::spawn_local(tokio::time::sleep(Duration::from_secs(1)));
        let stuck =
            drain(vec![waits("UPDATE"), ends, waits("COMMIT")], Duration::from_secs(5)).await;
        assert_eq!(stuck.as_deref(), Some("2 clients wait for ever: bank: UPDATE; bank: COMMIT"));
        assert_eq!(drain(vec![], Duration::from_secs(5)).await, None);
    })
    .await;
}

const KEY: &[u8] = &[DATA_PREFIX, b'k'];

/// The node that holds the lease of the data.
async fn holder(cluster: &Cluster) -> NodeId {
    loop {
        let holds = |id: &NodeId| {
            cluster.node(*id).is_some_and(|(node, _)| {
                node.store().held_ranges().iter().any(|range| range.id() == FIRST_DATA_RANGE)
            })
        };
        if let Some(id) = NODES.into_iter().find(holds) {
            return id;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Reads or writes through a node until `end`; the longest time without a success.
async fn longest_stall(cluster: Rc<Cluster>, id: NodeId, writes: bool, end: Instant) -> Duration {
    let key = bytes::Bytes::from(KEY);
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while last < end {
        let (node, _) = cluster.node(id).expect("nothing happens to this one");
        let mut txn = node.db().begin(TxnOptions::default());
        let done = match writes {
            true => {
                txn.put(key.clone(), "v".into()).unwrap();
                txn.commit().await.is_ok()
            }
            false => txn.get(key.clone()).await.is_ok(),
        };
        if done {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
        longest = longest.max(last.elapsed());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    longest
}

/// A gateway has no reading of the leaseholder's clock before its first request there.
#[tokio::test(start_paused = true)]
async fn a_remote_read_of_a_busy_key_waits_for_few_writes() {
    const WRITERS: u64 = 3;
    in_the_world(async {
        let cluster = Cluster::start(1, None, None).await;
        let leaseholder = holder(&cluster).await;
        let gateway = NODES.into_iter().find(|id| *id != leaseholder).unwrap();
        let (node, _) = cluster.node(gateway).unwrap();
        let (end, written) = (Instant::now() + Duration::from_secs(3), std::cell::Cell::new(0));
        let write = |_| async {
            while Instant::now() < end {
                let mut txn = node.db().begin(TxnOptions::default());
                txn.put(KEY.into(), "v".into()).unwrap();
                let has_committed = txn.commit().await.is_ok();
                written.set(written.get() + u64::from(has_committed));
            }
        };
        let read = async {
            let mut most = 0;
            while Instant::now() < end {
                let before = written.get();
                node.db().begin(TxnOptions::default()).get(KEY.into()).await.unwrap();
                most = most.max(written.get() - before);
                // Once the lease has followed the load, a read takes no simulated time.
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            most
        };
        let (_, most) = tokio::join!(futures::future::join_all((0..WRITERS).map(write)), read);
        assert!(written.get() > 100 && most <= 4 * WRITERS, "{most} of {written:?}");
        drop(node);
        cluster.stop().await;
    })
    .await;
}

/// A drain transfers the leases first, so other nodes' clients stall for at most 500 ms.
#[tokio::test(start_paused = true)]
async fn graceful_leaseholder_shutdown_barely_stalls_clients() {
    in_the_world(async {
        for seed in 1..=10 {
            let cluster = Rc::new(Cluster::start(seed, None, None).await);
            let ends = holder(&cluster).await;
            let start = Instant::now();
            let end = start + Duration::from_secs(8);
            let others = NODES.into_iter().filter(|id| *id != ends);
            let tasks: Vec<_> = others
                .flat_map(|id| [(id, false), (id, true)])
                .map(|(id, writes)| {
                    tokio::task::spawn_local(longest_stall(cluster.clone(), id, writes, end))
                })
                .collect();
            let at = |seconds, action| Step { at: Duration::from_secs(seconds), action };
            let fault = Fault::Drain(ends);
            let steps =
                vec![at(2, Action::Inflict(fault.clone())), at(6, Action::Heal(fault.clone()))];
            nemesis::run(cluster.clone(), FaultPlan { steps }, start, |_, _| {}).await;
            for task in tasks {
                let stall = task.await.unwrap();
                assert!(stall < Duration::from_millis(500), "seed {seed}: {stall:?}");
            }
            cluster.stop().await;
            assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
        }
    })
    .await;
}

/// With production timeouts, the other two nodes serve within five seconds of any leaseholder
/// failure, even a silent one.
#[tokio::test(start_paused = true)]
async fn a_lease_holder_that_is_gone_stalls_the_majority_for_five_seconds_at_most() {
    let faults: [fn(NodeId) -> Fault; 7] = [
        Fault::Crash,
        Fault::Pause,
        Fault::BlackHole,
        Fault::Isolate,
        Fault::DiskFull,
        Fault::DiskRot,
        Fault::DiskStall,
    ];
    in_the_world(async {
        for (seed, fault) in (1..).zip(faults) {
            let cluster = Rc::new(Cluster::start(seed, None, None).await);
            let gone = holder(&cluster).await;
            let start = Instant::now();
            let end = start + Duration::from_secs(20);
            let tasks: Vec<_> = NODES
                .into_iter()
                .filter(|id| *id != gone)
                .flat_map(|id| [(id, false), (id, true)])
                .map(|(id, writes)| {
                    tokio::task::spawn_local(longest_stall(cluster.clone(), id, writes, end))
                })
                .collect();
            let at = |seconds, action| Step { at: Duration::from_secs(seconds), action };
            let fault = fault(gone);
            let steps =
                vec![at(2, Action::Inflict(fault.clone())), at(15, Action::Heal(fault.clone()))];
            nemesis::run(cluster.clone(), FaultPlan { steps }, start, |_, _| {}).await;
            for task in tasks {
                let stall = task.await.unwrap();
                assert!(stall < Duration::from_secs(5), "{fault:?}: {stall:?}");
                assert!(stall > Duration::from_millis(100), "{fault:?} was felt: {stall:?}");
            }
            cluster.stop().await;
            assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
        }
    })
    .await;
}

/// Returns the longest stall while one of the leaseholder's links is cut, one way or both by seed.
async fn stall_beside_a_broken_link(seed: u64, mutant: Option<Mutant>) -> Duration {
    let cluster = Rc::new(Cluster::start(seed, mutant, None).await);
    let held = holder(&cluster).await;
    let apart = NODES.into_iter().find(|id| *id != held).expect("there are three");
    let end = Instant::now() + Duration::from_secs(15);
    let clients = NODES.into_iter().flat_map(|id| [(id, false), (id, true)]);
    let client = |(id, writes)| {
        tokio::time::timeout_at(end + OP_TIMEOUT, longest_stall(cluster.clone(), id, writes, end))
    };
    let tasks: Vec<_> = clients.map(client).map(tokio::task::spawn_local).collect();
    tokio::time::sleep(Duration::from_secs(2)).await;
    let links = [(apart, held), (held, apart)];
    let broken = [&links[..], &links[..1], &links[1..]][seed as usize % 3];
    broken.iter().for_each(|(from, to)| cluster.network.cut(*from, *to));
    let mut longest = Duration::ZERO;
    for task in tasks {
        longest = longest.max(task.await.unwrap().unwrap_or(Duration::MAX));
    }
    cluster.stop().await;
    assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
    longest
}

/// A gateway reaches the leaseholder through a third node (RELAY-5). Otherwise it would stall, and
/// its locks would block other clients.
#[tokio::test(start_paused = true)]
async fn a_lease_holder_behind_a_broken_link_is_reached_by_way_of_the_third() {
    in_the_world(async {
        for seed in 1..=9 {
            let stall = stall_beside_a_broken_link(seed, None).await;
            assert!(stall < Duration::from_secs(4), "seed {seed}: {stall:?}");
        }
        assert_eq!(stall_beside_a_broken_link(3, Some(Mutant::NoDetours)).await, Duration::MAX);
    })
    .await;
}

/// Creates `8 * crowd` list-append SQL clients that cancel and disconnect but never pause in a
/// transaction. Their history starts now.
async fn lists_without_pauses(cluster: &Rc<Cluster>, crowd: usize) -> Loads {
    schema::load(cluster, SeedRng::stream(cluster.seed, "load", 0), &[], &[]).await.unwrap();
    let servers = cluster.clone();
    let client = move |name, rng| -> Rc<dyn DbClient> {
        Rc::new(SqlClient::new(name, servers.clone(), rng))
    };
    let generator = GeneratorConfig { slow_lists_percent: 0, ..GeneratorConfig::default() };
    let pace = Pace { generator, crowd, ..Pace::default() };
    Loads::new(cluster.seed, Instant::now(), &[Workload::ListAppend], pace, Box::new(client))
}

/// Returns the longest list-append transaction in a cluster without faults.
async fn longest_without_faults() -> Duration {
    let cluster = Rc::new(Cluster::start(1, None, None).await);
    let loads = Box::pin(lists_without_pauses(&cluster, 1)).await;
    let tasks = loads.begin(Duration::from_secs(30));
    assert_eq!(drain(tasks, Duration::from_secs(60)).await, None);
    let (_, histories) = loads.finish().await;
    cluster.stop().await;
    let took = |call: &Call| call.completion.unwrap().time_ns - call.invoke.time_ns;
    Duration::from_nanos(histories[0].1.calls().iter().map(took).max().unwrap())
}

/// Drops a commit while it waits for another transaction. Returns how long its own lock has lasted.
async fn lock_time_of_interrupted_commit(mutant: Option<Mutant>) -> Duration {
    let cluster = Cluster::start(costs::plain_seed(), mutant, None).await;
    let (node, _) = cluster.node(holder(&cluster).await).unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    let [own, taken] = [1, 2].map(|name| bytes::Bytes::from(vec![DATA_PREFIX, name]));
    let begin = || Box::new(node.db().begin(TxnOptions::default()));
    let (start, mut blocker, mut interrupted) = (Instant::now(), begin(), begin());
    blocker.read(taken.clone(), Access::FOR_UPDATE).await.unwrap();
    interrupted.read(own.clone(), Access::FOR_UPDATE).await.unwrap();
    interrupted.put(taken.clone(), taken).unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(50), interrupted.commit()).await.is_err());
    drop(interrupted);
    let mut next = begin();
    next.configure(StatementOptions { lock_timeout: Some(4 * TXN_EXPIRY), ..next.options() });
    next.read(own, Access::FOR_UPDATE).await.unwrap();
    let held = start.elapsed();
    drop((blocker, next, node));
    cluster.stop().await;
    held
}

/// Interrupted commits are cleaned up (CLEANUP-3). Faults hide this in regular seeds.
#[tokio::test(start_paused = true)]
async fn no_wait_needs_transaction_expiry_without_faults() {
    in_the_world(async {
        let longest = Box::pin(longest_without_faults()).await;
        assert!(longest < TXN_EXPIRY / 2, "{longest:?}");
        // The workload's commits take one request, which completes even if it is interrupted.
        let held = Box::pin(lock_time_of_interrupted_commit(None)).await;
        assert!(held < TXN_EXPIRY / 2, "{held:?}");
        let held =
            Box::pin(lock_time_of_interrupted_commit(Some(Mutant::InterruptedCommitLeft))).await;
        assert!(held >= TXN_EXPIRY, "{held:?}");
    })
    .await;
}

/// Tests the disk reserve (DISK-RESERVE-1 and DISK-RESERVE-2).
#[tokio::test(start_paused = true)]
async fn a_disk_that_is_nearly_full_takes_no_rows_until_there_is_room() {
    in_the_world(async {
        // Nodes report their status only with automatic placement. Enable it without moves.
        let mut growth = settings::growth_of(1);
        (growth.founders, growth.policy.moves_max) = (&NODES, 0);
        let cluster = Cluster::start_with(1, None, None, Some(growth)).await;
        let holder = holder(&cluster).await;
        let follower = NODES.into_iter().find(|id| *id != holder).unwrap();
        let (gateway, _) = cluster.node(holder).unwrap();
        let write = async |key: &'static [u8], value: Option<&'static str>| {
            let mut txn = gateway.db().begin(TxnOptions::default());
            txn.get(key.into()).await.unwrap();
            match value {
                Some(value) => txn.put(key.into(), value.into()).unwrap(),
                None => txn.delete(key.into()).unwrap(),
            }
            txn.commit().await.map_or_else(|error| error.sqlstate(), |_| "done")
        };
        // A row is written, a row is deleted, the catalog is written.
        let all = async || {
            tokio::time::sleep(Duration::from_secs(3)).await;
            let system = write(&[SYSTEM_PREFIX, 9], Some("v")).await;
            [write(KEY, Some("v")).await, write(KEY, None).await, system]
        };
        let (short, out) = (Some(512 << 20), Some(100 << 20));
        for (free, expected) in [
            ([None, out], ["done"; 3]),
            ([short, None], ["done"; 3]),
            ([short, out], ["53100", "done", "done"]),
            ([out, out], ["53100", "53100", "done"]),
            ([None, None], ["done"; 3]),
            ([None, out], ["done"; 3]),
        ] {
            cluster.disk(holder).set_free(free[0]);
            cluster.disk(follower).set_free(free[1]);
            assert_eq!(all().await, expected, "{free:?}");
        }
        cluster.crash(follower).await;
        assert_eq!(all().await, ["done"; 3], "a dead node's disk does not count");
        cluster.stop().await;
        assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
    })
    .await;
}

/// Returns whether a 20 kB range gets a voter on a new node, with snapshots at 1 kB/s.
async fn slow_move_ends(mutant: Option<Mutant>) -> bool {
    // Pick a seed whose ranges do not split.
    let seed = (1..).find(|seed| settings::keeps_range_tombstones(*seed)).unwrap();
    let mut growth = settings::growth_of(seed);
    (growth.founders, growth.has_slow_snapshots) = (&NODES, true);
    let cluster = Cluster::start_with(seed, mutant, None, Some(growth)).await;
    let spare = &ALL[NODES.len()..];
    for id in spare {
        cluster.crash(*id).await;
    }
    let (gateway, _) = cluster.node(holder(&cluster).await).unwrap();
    let prefixes = [SYSTEM_PREFIX, DATA_PREFIX];
    for (prefix, row) in prefixes.into_iter().flat_map(|at| (0..20).map(move |row| (at, row))) {
        let mut txn = gateway.db().begin(TxnOptions::default());
        txn.put(vec![prefix, b'z', row].into(), vec![row; 1_000].into()).unwrap();
        txn.commit().await.unwrap();
    }
    spare.iter().for_each(|id| cluster.restart(*id));
    tokio::time::sleep(Duration::from_secs(90)).await;
    // Only the replicas of the meta range have the directory, and that range may have moved too.
    let nodes = ALL.into_iter().filter_map(|id| cluster.node(id));
    let known: Vec<_> = nodes
        .flat_map(|(node, _)| node.store().directory_from(&[SYSTEM_PREFIX], prefixes.len()))
        .collect();
    assert!(!known.is_empty());
    let mut members = known.iter().flat_map(|range| &range.replicas);
    let has_ended =
        members.any(|own| own.kind() == ReplicaKind::Voter && spare.contains(&own.node()));
    cluster.stop().await;
    assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
    has_ended
}

/// A move must survive snapshots that outlast its request, or the replica is recreated forever
/// (SERVICE-PLACEMENT-5).
#[tokio::test(start_paused = true)]
async fn a_move_outlasts_the_request_that_asks_for_it() {
    assert!(in_the_world(slow_move_ends(None)).await);
    assert!(!in_the_world(slow_move_ends(Some(Mutant::MovesForgotten))).await);
}

/// A node with a bad clock must be detected even if a restarted peer rejects its connections and
/// has nothing to send it. Otherwise only one node of three contradicts the clock.
#[tokio::test(start_paused = true)]
async fn excessive_clock_offset_is_detected_with_a_peer_down() {
    in_the_world(async {
        for seed in 1..=10 {
            let cluster = Rc::new(Cluster::start(seed, None, None).await);
            let back = holder(&cluster).await;
            let wrong = NODES.into_iter().find(|id| *id != back).expect("there are three");
            cluster.crash(back).await;
            // Make it contact the dead node until it notices the failure.
            time_of_a_write(&cluster, wrong, KEY).await;
            let at = |ms, action| Step { at: Duration::from_millis(ms), action };
            let beyond = Fault::ClockBeyond { node: wrong, drift_ppm: 365_000 };
            let steps = vec![
                at(0, Action::Inflict(beyond.clone())),
                at(1_400, Action::Heal(Fault::Crash(back))),
                at(12_000, Action::Heal(beyond)),
            ];
            nemesis::run(cluster.clone(), FaultPlan { steps }, Instant::now(), |_, _| {}).await;
            cluster.stop().await;
            assert_eq!(*cluster.faults.borrow(), Vec::<String>::new(), "seed {seed}");
        }
    })
    .await;
}

/// Writes a key through a node until it is acknowledged; how long that took.
async fn time_of_a_write(cluster: &Cluster, id: NodeId, key: &'static [u8]) -> Duration {
    let start = Instant::now();
    loop {
        let (node, _) = cluster.node(id).expect("nothing happens to this one");
        let mut txn = node.db().begin(TxnOptions::default());
        txn.put(bytes::Bytes::from(key), "v".into()).unwrap();
        if txn.commit().await.is_ok() {
            return start.elapsed();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn leader(cluster: &Cluster, asked: NodeId) -> Option<NodeId> {
    cluster.node(asked).and_then(|(node, _)| node.store().leader_of(FIRST_DATA_RANGE))
}

/// After a mid-lease election, leadership returns to the leaseholder before the lease expires.
#[tokio::test(start_paused = true)]
async fn a_leadership_returns_to_the_lease() {
    in_the_world(async {
        let mut longest = Duration::ZERO;
        for seed in 1..=20 {
            let cluster = Cluster::start(seed, None, None).await;
            let held = holder(&cluster).await;
            let other = NODES.into_iter().find(|id| *id != held).expect("there are three");
            time_of_a_write(&cluster, other, KEY).await;
            for (from, to) in Fault::Isolate(held).cut_links(&NODES) {
                cluster.network.cut(from, to);
            }
            while leader(&cluster, other).is_none_or(|leads| leads == held) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            cluster.network.heal_all();
            longest = longest.max(time_of_a_write(&cluster, other, KEY).await);
            cluster.stop().await;
            assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
        }
        // Leadership is not transferred in a lease's last second; writes then await the next lease.
        assert!(longest < Duration::from_millis(2_000), "{longest:?}");
    })
    .await;
}

/// The leaseholder leads a split's right side as soon as the other replicas know of it.
#[tokio::test(start_paused = true)]
async fn split_does_not_stall_clients() {
    in_the_world(async {
        let mut longest = Duration::ZERO;
        for seed in 1..=20 {
            let cluster = Cluster::start(seed, None, None).await;
            let held = holder(&cluster).await;
            time_of_a_write(&cluster, held, KEY).await;
            let (node, _) = cluster.node(held).expect("it runs");
            node.router().split(bytes::Bytes::from(KEY)).await.unwrap();
            drop(node);
            longest = longest.max(time_of_a_write(&cluster, held, KEY).await);
            cluster.stop().await;
        }
        assert!(longest < Duration::from_secs(1), "{longest:?}");
    })
    .await;
}

/// A ten-second engine stall keeps the leader. A longer one stops the node, and the rest continue.
#[tokio::test(start_paused = true)]
async fn an_engine_that_blocks_is_waited_for_and_then_given_up() {
    in_the_world(async {
        for (seed, blocks) in (1..).zip([10, 60]) {
            let cluster = Rc::new(Cluster::start(seed, None, None).await);
            let held = holder(&cluster).await;
            let other = NODES.into_iter().find(|id| *id != held).expect("there are three");
            let start = Instant::now();
            let end = start + ENDED_AFTER + Duration::from_secs(15);
            let tasks: Vec<_> = [false, true]
                .map(|writes| longest_stall(cluster.clone(), other, writes, end))
                .map(tokio::task::spawn_local)
                .into();
            let at = |seconds, action| Step { at: Duration::from_secs(seconds), action };
            let fault = Fault::EngineStall(held);
            let steps = vec![
                at(1, Action::Inflict(fault.clone())),
                at((1 + blocks).min(28), Action::Heal(fault.clone())),
            ];
            nemesis::run(cluster.clone(), FaultPlan { steps }, start, |_, _| {}).await;
            if blocks == 10 {
                assert_eq!(leader(&cluster, other), Some(held));
                assert!(cluster.is_running(held));
            }
            let limit = ENDED_AFTER.min(Duration::from_secs(blocks)) + Duration::from_secs(4);
            for task in tasks {
                let stall = task.await.unwrap();
                assert!(stall < limit, "{blocks} s: {stall:?}");
            }
            cluster.stop().await;
            assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
        }
    })
    .await;
}

/// Writes 256 KiB twice a second until a write succeeds after `end`. Returns false on timeout.
async fn write_much(cluster: Rc<Cluster>, id: NodeId, key: u8, end: Instant) -> bool {
    let value = bytes::Bytes::from(vec![key; 256 << 10]);
    while Instant::now() < end + Duration::from_secs(15) {
        let Some((node, _)) = cluster.node(id) else { return false };
        let mut txn = node.db().begin(TxnOptions::default());
        txn.put(bytes::Bytes::from(vec![DATA_PREFIX, b'm', key]), value.clone()).unwrap();
        if txn.commit().await.is_ok() && Instant::now() > end {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    false
}

/// A ten-second engine stall under load keeps all leaders, and the store's queues stay bounded.
#[tokio::test(start_paused = true)]
async fn an_engine_that_blocks_under_load_keeps_its_leaderships_and_its_bounds() {
    in_the_world(async {
        let cluster = Rc::new(Cluster::start(1, None, None).await);
        let held = holder(&cluster).await;
        let other = NODES.into_iter().find(|id| *id != held).expect("there are three");
        let stalled = Instant::now() + Duration::from_millis(600);
        let healed = stalled + Duration::from_secs(10);
        let writers: Vec<_> = (0..64)
            .map(|key| write_much(cluster.clone(), held, key, healed))
            .map(tokio::task::spawn_local)
            .collect();
        tokio::time::sleep_until(stalled).await;
        cluster.disk(held).set_stalled(Some(Stall::Engine));
        let mut most = 0;
        while Instant::now() < healed {
            let (node, _) = cluster.node(held).expect("it runs");
            let queued = node.store().queued_bytes();
            let max = QueuedBytes::MAX;
            assert!(
                queued.proposed <= max.proposed && queued.received <= max.received,
                "{queued:?}"
            );
            assert!(queued.applying <= max.applying, "{queued:?}");
            most = most.max(queued.applying);
            assert_eq!(leader(&cluster, other), Some(held));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        cluster.disk(held).set_stalled(None);
        // One range has all the load: it may have eight mebibytes on the way.
        assert!((4 << 20..=9 << 20).contains(&most), "{most} bytes were on their way");
        for writer in writers {
            assert!(writer.await.unwrap(), "everybody comes through afterwards");
        }
        assert_eq!(leader(&cluster, other), Some(held));
        assert!(cluster.is_running(held));
        cluster.stop().await;
        assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
    })
    .await;
}
