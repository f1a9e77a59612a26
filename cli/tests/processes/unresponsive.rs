//! The other two nodes must keep serving while one is frozen, slow, full, partitioned or shut down.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::harness::{Cluster, connect, eventually, readiness, wait_until};
use crate::http::metric;
use crate::kill::{Written, write};
use crate::links::Links;

/// Longest allowed stall for clients of the other nodes. Failure detection and lease expiry take
/// about 2 s on an idle machine, and 4 s is guaranteed. The rest is slack for a busy machine.
const MAX_STALL: Duration = Duration::from_secs(9);
/// Longest allowed stall during a graceful shutdown. An idle machine needs a tenth of this, and 500
/// ms is guaranteed. Waiting for leases to expire would take at least 2 s.
const MAX_HANDOVER: Duration = Duration::from_millis(1_500);
/// An outage lasts this much longer than the longest allowed stall.
const MARGIN: Duration = Duration::from_secs(2);
/// The pause between reads, which would otherwise occupy every core.
const PAUSE: Duration = Duration::from_millis(20);

/// Reads through one node until it is told to stop; the longest time without an answer.
async fn read(address: String, stop: Arc<AtomicBool>) -> Duration {
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while !stop.load(Ordering::Relaxed) {
        let Some(client) = connect(&address).await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        while !stop.load(Ordering::Relaxed) && !client.is_closed() {
            if client.query("SELECT writer FROM t WHERE id = 0", &[]).await.is_ok() {
                longest = longest.max(last.elapsed());
                last = Instant::now();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    longest.max(last.elapsed())
}

/// Takes out each node in turn, including the leaseholder, while clients use the others.
fn fall_silent(
    cluster: &mut Cluster,
    (way, stall_max): (&str, Duration),
    silence: impl Fn(&mut Cluster, usize, bool),
) {
    cluster.node(0).sql("CREATE TABLE t (id bigint PRIMARY KEY, writer bigint NOT NULL)");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut all = Written::default();
    for silent in 0..3 {
        let stop = Arc::new(AtomicBool::new(false));
        let others = (0..3).filter(|index| *index != silent);
        let clients: Vec<_> = others
            .map(|other| {
                let address = cluster.node(other).sql.clone();
                let first = i64::try_from(silent * 10 + other).unwrap() * 1_000_000;
                let writer = write(first, 1, vec![address.clone()], stop.clone());
                (other, runtime.spawn(writer), runtime.spawn(read(address, stop.clone())))
            })
            .collect();
        std::thread::sleep(Duration::from_secs(2));
        silence(cluster, silent, true);
        std::thread::sleep(stall_max + MARGIN);
        silence(cluster, silent, false);
        std::thread::sleep(Duration::from_secs(2));
        stop.store(true, Ordering::Relaxed);
        for (other, writer, reader) in clients {
            let written = runtime.block_on(writer).unwrap();
            let (writes, reads) = (written.longest_stall, runtime.block_on(reader).unwrap());
            eprintln!("node {silent} {way}, through {other}: writes {writes:?}, reads {reads:?}");
            assert!(reads < stall_max, "a reader waited {reads:?}");
            all.add(written);
        }
        // The node must report ready again.
        let ready = || readiness(cluster.http_address(silent)).filter(|(status, _)| *status == 200);
        eventually("ready", ready);
    }
    assert!(all.acknowledged.len() > 100, "{} acknowledged", all.acknowledged.len());
    for index in 0..3 {
        all.check(&cluster.node(index).sql("SELECT id FROM t"));
    }
    assert!(all.longest_stall < stall_max, "a client waited {:?}", all.longest_stall);
}

#[test]
fn frozen_node_stalls_clients_only_briefly() {
    let mut cluster = Cluster::temporary();
    fall_silent(&mut cluster, ("stopped", MAX_STALL), |cluster, index, silent| {
        cluster.node(index).signal(if silent { "-STOP" } else { "-CONT" });
    });
    assert_eq!(cluster.terminate(), [Some(0); 3]);
}

/// The node transfers its leases and Raft leadership first, so no failure detection is needed.
#[test]
fn graceful_shutdown_barely_stalls_clients() {
    let mut cluster = Cluster::temporary();
    fall_silent(
        &mut cluster,
        ("told to end", MAX_HANDOVER),
        |cluster, index, silent| match silent {
            true => assert_eq!(cluster.end(index), Some(0)),
            false => cluster.restart(index),
        },
    );
    assert_eq!(cluster.terminate(), [Some(0); 3]);
}

#[test]
fn partitioned_node_stalls_clients_only_briefly() {
    let mut cluster = Cluster::temporary();
    let links = Links::between(&mut cluster);
    fall_silent(&mut cluster, ("cut off", MAX_STALL), |_, index, silent| {
        links.cut_off(index, silent);
    });
    assert_eq!(cluster.terminate(), [Some(0); 3]);
}

#[test]
fn node_reports_a_lost_majority() {
    let mut cluster = Cluster::temporary();
    let http = cluster.http_address(0).to_owned();
    eventually("ready", || readiness(&http).filter(|(status, _)| *status == 200));
    cluster.kill(1);
    cluster.kill(2);
    let not_ready = || readiness(&http).filter(|(status, _)| *status == 503);
    let (_, why) = eventually("not ready", not_ready);
    assert!(why.contains("does not hear from a majority"), "{why}");
    cluster.restart(1);
    eventually("ready", || readiness(&http).filter(|(status, _)| *status == 200));
}

/// Runs updates and reading blocks through the last two nodes, and returns their p99. A statement
/// that fails is a failure of the test.
async fn p99_of_the_others(addresses: &[String], time: Duration) -> Duration {
    let client = async |id: usize| {
        let client = connect(&addresses[1 + id % 2]).await.unwrap();
        let (update, read) = ("UPDATE t SET writer = writer + 1", "SELECT writer FROM t");
        let kinds = [
            vec![format!("{update} WHERE id = {id}")],
            vec!["BEGIN".into(), format!("{read} WHERE id = {id}"), "COMMIT".into()],
        ];
        let (end, mut times) = (Instant::now() + time, Vec::new());
        for statements in kinds.iter().cycle().take_while(|_| Instant::now() < end) {
            let began = Instant::now();
            for statement in statements {
                client.batch_execute(statement).await.unwrap();
            }
            times.push(began.elapsed());
            tokio::time::sleep(PAUSE).await;
        }
        times
    };
    let mut times = futures::future::join_all((0..4).map(client)).await.concat();
    times.sort_unstable();
    times[times.len() * 99 / 100]
}

/// Creates the table of [`p99_of_the_others`], and waits until the first node has a lease to lose.
fn prepare_sickness(cluster: &Cluster) {
    cluster.node(0).sql("CREATE TABLE t (id bigint PRIMARY KEY, writer bigint NOT NULL)");
    cluster.node(0).sql("INSERT INTO t SELECT id, 0 FROM generate_series(0, 3) id");
    // Leases follow the workload.
    wait_until("a lease on the first node", || {
        cluster.node(0).sql(&"SELECT writer FROM t WHERE id = 0;".repeat(500));
        metric(cluster.http_address(0), "meridian_leases") > 0
    });
}

/// A small file system in memory, unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// It is somewhat larger than the smallest disk reserve.
    const MIB: u64 = 320;

    fn mount(path: PathBuf) -> SmallDisk {
        std::fs::create_dir(&path).unwrap();
        let options = format!("size={}m,mode=700", Self::MIB);
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", &options, "none"]).arg(&path).status();
        assert!(mount.unwrap().success(), "cannot mount: run the test under unshare -rm");
        SmallDisk(path)
    }

    /// Takes up to this much space, as another program would.
    fn fill(&self, name: &str, mib: u64) -> std::io::Result<u64> {
        let mut file = File::create(self.0.join(name))?;
        std::io::copy(&mut std::io::repeat(1).take(mib << 20), &mut file)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).status();
    }
}

#[test]
#[ignore = "mounts a file system, and compares latencies: cargo xtask sick-node"]
fn a_full_node_costs_no_more_than_a_dead_one() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path().join("0"));
    let mut cluster = Cluster::start(directory.path());
    prepare_sickness(&cluster);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let addresses = cluster.sql_addresses().to_vec();
    let p99 =
        |seconds| runtime.block_on(p99_of_the_others(&addresses, Duration::from_secs(seconds)));
    let full = std::thread::scope(|scope| {
        let clients = scope.spawn(|| {
            p99(15);
            p99(15)
        });
        disk.fill("most", SmallDisk::MIB - 20).unwrap();
        clients.join().unwrap()
    });
    assert!(cluster.node(0).log().contains("the disk is full"));
    assert_eq!(metric(cluster.http_address(0), "meridian_leases"), 0);
    // The others write more than the full node has room for, but too little to truncate their logs.
    cluster.node(1).sql("CREATE TABLE large (id int PRIMARY KEY, pad text)");
    for first in (0..14).map(|step| step * 100) {
        cluster.node(1).sql(&format!(
            "INSERT INTO large SELECT id, (SELECT string_agg(md5(id || '.' || n), '')
             FROM generate_series(1, 320) n) FROM generate_series({first}, {first} + 99) id"
        ));
    }
    // That backlog must not stop it when the quorum needs it.
    cluster.kill(1);
    std::thread::sleep(Duration::from_secs(15));
    assert!(cluster.node_mut(0).is_alive());
    cluster.restart(1);
    wait_until("a write", || cluster.node(1).try_sql("UPDATE t SET writer = 0").status.success());
    // Without any space, the node stops at its next write.
    std::thread::scope(|scope| {
        scope.spawn(|| p99(10));
        assert!(disk.fill("rest", SmallDisk::MIB).is_err());
    });
    cluster.kill(0);
    std::thread::sleep(Duration::from_secs(10));
    let dead = p99(15);
    eprintln!("p99 beside a full node: {full:?}; beside a dead one: {dead:?}");

    for name in ["most", "rest"] {
        std::fs::remove_file(disk.0.join(name)).unwrap();
    }
    cluster.restart(0);
    assert_eq!(cluster.node(0).sql("SELECT count(*) FROM large"), "1400\n");
    assert!(full <= 3 * dead);
}

#[test]
#[ignore = "takes a minute, and compares latencies: cargo xtask sick-node"]
fn a_mostly_paused_node_costs_no_more_than_a_dead_one() {
    let mut cluster = Cluster::temporary();
    prepare_sickness(&cluster);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let addresses = cluster.sql_addresses().to_vec();
    let p99 =
        |seconds| runtime.block_on(p99_of_the_others(&addresses, Duration::from_secs(seconds)));
    let metric = |name| metric(cluster.http_address(0), name);
    let slow = std::thread::scope(|scope| {
        let clients = scope.spawn(|| {
            p99(15);
            p99(15)
        });
        while !clients.is_finished() {
            for (signal, millis) in [("-STOP", 450), ("-CONT", 50)] {
                cluster.node(0).signal(signal);
                std::thread::sleep(Duration::from_millis(millis));
            }
        }
        clients.join().unwrap()
    });
    assert_eq!(["meridian_node_slow", "meridian_leases"].map(metric), [1, 0]);
    assert_eq!(cluster.node(1).sql("SHOW CLUSTER").matches("live, slow").count(), 1);
    assert_eq!(cluster.node(1).sql("SHOW EVENTS").matches("node_slow").count(), 1);
    cluster.kill(0);
    std::thread::sleep(Duration::from_secs(10));
    let dead = p99(15);
    eprintln!("p99 beside a paused node: {slow:?}; beside a dead one: {dead:?}");
    assert!(slow <= 3 * dead);
}
