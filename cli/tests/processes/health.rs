//! Status output, health checks and logs while nodes are down or drained.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use node::drain::Step;
use node::setup::drain_clients;

use crate::harness::{
    Cluster, Node, connect, eventually, free, health, readiness, run, text, wait_until,
};

/// Runs `meridian node` through the first node. Returns its success and all its output.
fn admin(cluster: &Cluster, command: &str) -> (bool, String) {
    let line = format!("node {command} --insecure --rpc-addr {}", cluster.rpc_addresses()[0]);
    let output = run(&Vec::from_iter(line.split(' ')));
    (output.status.success(), text(&output.stdout) + &text(&output.stderr))
}

fn await_replicated(cluster: &Cluster) {
    for http in [0, 1, 2].map(|index| cluster.http_address(index)) {
        eventually("replicated", || health(http, "replicated=1").filter(|(code, _)| *code == 200));
    }
}

/// Waits until all nodes are healthy and have reported their addresses.
fn await_started(cluster: &Cluster) {
    await_replicated(cluster);
    wait_until("all addresses are known", || {
        let status = admin(cluster, "status").1;
        cluster.rpc_addresses().iter().all(|address| status.contains(address))
    });
}

#[test]
fn maintenance_waits_for_a_dead_node() {
    let mut cluster = Cluster::temporary();
    await_started(&cluster);
    let before = cluster.node(0).log().len();
    cluster.kill(2);
    wait_until("suspect", || admin(&cluster, "status").1.contains("suspect"));
    let (drained, printed) = admin(&cluster, "drain 2 --wait 0s");
    assert!(!drained && printed.contains("n3 is unreachable, so stopping n2"), "{printed}");
    let http = cluster.http_address(0);
    let why =
        eventually("degraded", || health(http, "replicated=1").filter(|(code, _)| *code == 503));
    assert!(why.1.contains("under-replicated") && why.1.contains("n3 at"), "{why:?}");
    assert_eq!(readiness(cluster.http_address(1)), Some((200, "ok".into())));

    cluster.restart(2);
    await_replicated(&cluster);
    let log = cluster.node(0).log().split_off(before);
    for change in ["is unreachable", "is reachable again"] {
        let line = format!("peer n3 at {} {change}", cluster.rpc_addresses()[2]);
        assert_eq!(log.matches(&line).count(), 1, "{line}");
    }
    let (left, printed) = admin(&cluster, "decommission 3 --wait 0s");
    assert!(!left && printed.contains("there is no other node to take n3's replica"), "{printed}");
    assert!(!admin(&cluster, "status").1.contains("leaving"));
    let (drained, printed) = admin(&cluster, "drain 2");
    assert!(drained && printed.contains("it may be stopped"), "{printed}");
    let (drained, printed) = admin(&cluster, "drain 3 --wait 0s");
    assert!(!drained && printed.contains("n2 is drained"), "{printed}");
    assert!(admin(&cluster, "drain 3 --force").0);
}

#[test]
fn a_lost_quorum_is_logged_once_and_named_in_errors() {
    let mut cluster = Cluster::temporary();
    await_started(&cluster);
    cluster.node(0).sql("CREATE TABLE t (a int PRIMARY KEY); SELECT * FROM t");
    let before = cluster.node(0).log().len();
    cluster.kill(1);
    cluster.kill(2);
    let logged = || cluster.node(0).log()[before..].matches("lost quorum for").count();
    wait_until("the loss is logged", || logged() > 0);
    let printed = text(&cluster.node(0).try_sql("SELECT * FROM t").stderr);
    let rpc = cluster.rpc_addresses();
    let nodes = format!("cannot reach n2 at {}, n3 at {}", rpc[1], rpc[2]);
    assert!(
        printed.contains("58000") && printed.contains("range r") && printed.contains(&nodes),
        "{printed}"
    );
    assert_eq!(logged(), 1);

    let await_event = |cluster: &Cluster, kind: &str| {
        wait_until(kind, || text(&cluster.node(0).try_sql("SHOW EVENTS").stdout).contains(kind));
    };
    await_event(&cluster, "quorum_lost");
    cluster.restart(1);
    await_event(&cluster, "quorum_restored");
}

/// Starts HAProxy with the packaged example, pointed at `cluster`.
fn haproxy(cluster: &Cluster) -> Node {
    let ([address], path) = (free(), cluster.store(0).with_file_name("haproxy.cfg"));
    let mut config = include_str!("../../packaging/haproxy.cfg")
        .replace("bind :26257", &format!("bind {address}"))
        .replace("inter 1s", "inter 250ms")
        .replace("default-server check-ssl", "#");
    for (index, sql) in cluster.sql_addresses().iter().enumerate() {
        let (_, port) = cluster.http_address(index).rsplit_once(':').unwrap();
        let example = format!("db{}:26257 port 8080", index + 1);
        config = config.replace(&example, &format!("{sql} port {port}"));
    }
    assert!(!config.contains(" db") && !config.contains(" :"), "an example address is left");
    std::fs::write(&path, config).unwrap();
    let mut command = std::process::Command::new("haproxy");
    // An ordinary user's path lacks the directory in which Debian installs it.
    command.env("PATH", std::env::var("PATH").unwrap() + ":/usr/sbin").arg("-f").arg(&path);
    Node::spawn(command, &address, &path)
}

#[test]
fn haproxy_sends_clients_to_the_leaseholder() {
    let mut cluster = Cluster::temporary();
    await_started(&cluster);
    let holders = |cluster: &Cluster, name: &str| -> Vec<usize> {
        let check = |index: &usize| health(cluster.http_address(*index), &format!("lease={name}"));
        (0..3).filter(|index| check(index).is_some_and(|(code, _)| code == 200)).collect()
    };
    let proxy = haproxy(&cluster);
    wait_until("an unknown name looks like a database", || {
        let real = holders(&cluster, "defaultdb");
        real.len() == 1 && holders(&cluster, "app") == real
    });
    cluster.node(0).sql("CREATE DATABASE app");
    let await_routing = |cluster: &Cluster| {
        eventually("connections reach the leaseholder", || {
            let [holder] = holders(cluster, "%61pp")[..] else { return None };
            let node = |via: &Node| via.try_sql("SELECT inet_server_port()").stdout;
            let expected = node(cluster.node(holder));
            (!expected.is_empty() && (0..4).all(|_| node(&proxy) == expected)).then_some(holder)
        })
    };
    let first = await_routing(&cluster);
    cluster.kill(first);
    assert_ne!(await_routing(&cluster), first);
}

/// Plays one connection of a pool with a short lifetime. Returns its number of commits.
async fn pooled_client(address: String, is_done: Arc<AtomicBool>) -> usize {
    let mut commits = 0;
    while !is_done.load(Ordering::Relaxed) {
        let (client, opened) = (connect(&address).await.expect("connects"), Instant::now());
        while opened.elapsed() < Duration::from_millis(500) {
            client.batch_execute("BEGIN; INSERT INTO t VALUES (gen_random_uuid())").await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
            client.batch_execute("COMMIT").await.unwrap();
            commits += 1;
        }
    }
    commits
}

#[test]
fn a_client_drain_hides_a_restart_from_a_pool_behind_haproxy() {
    let mut cluster = Cluster::temporary();
    await_started(&cluster);
    cluster.node(0).sql("CREATE TABLE t (id uuid PRIMARY KEY)");
    let (proxy, runtime) = (haproxy(&cluster), tokio::runtime::Runtime::new().unwrap());
    // HAProxy takes all servers for healthy until it has checked them.
    let index = eventually("the proxy chooses the leaseholder", || {
        let holds = |index: &usize| {
            health(cluster.http_address(*index), "lease=app").is_some_and(|(code, _)| code == 200)
        };
        let port = |via: &Node| via.try_sql("SELECT inet_server_port()").stdout;
        (0..3).find(holds).filter(|index| port(&proxy) == port(cluster.node(*index)))
    });
    let status = admin(&cluster, "status").1;
    let line = status.lines().find(|line| line.contains(&cluster.rpc_addresses()[index]));
    let (id, is_done) =
        (line.unwrap().split(' ').next().unwrap(), Arc::new(AtomicBool::new(false)));
    let pool = [(); 2].map(|()| runtime.spawn(pooled_client(proxy.sql.clone(), is_done.clone())));
    let direct = runtime.block_on(connect(&cluster.sql_addresses()[index])).unwrap();
    let execute = |text| runtime.block_on(direct.batch_execute(text));
    execute("BEGIN; INSERT INTO t VALUES (gen_random_uuid())").unwrap();

    // A transaction that stays open keeps the node from being declared safe to stop.
    std::thread::scope(|scope| {
        let line = format!(
            "node drain {id} --client-wait 5s --insecure --rpc-addr {}",
            cluster.rpc_addresses()[(index + 1) % 3]
        );
        let drain = scope.spawn(move || run(&Vec::from_iter(line.split(' '))));
        wait_until("the node refuses sessions", || {
            std::thread::sleep(Duration::from_millis(500));
            text(&cluster.node(index).try_sql("SELECT 1").stderr).contains("shutting down")
        });
        let (code, why) = readiness(cluster.http_address(index)).unwrap();
        assert!(code == 503 && why.contains("its clients move"), "{why}");
        let (drained, printed) = admin(&cluster, &format!("drain {id} --client-wait 1h --wait 0s"));
        assert!(!drained && printed.contains("1 session in a transaction"), "{printed}");
        assert!(!drain.is_finished());
        execute("COMMIT").unwrap();
        let printed = text(&drain.join().unwrap().stderr);
        assert!(printed.contains("it may be stopped"), "{printed}");
    });
    assert!(execute("SELECT 1").is_err());
    assert_eq!(cluster.end(index), Some(0));
    cluster.restart(index);
    await_replicated(&cluster);
    is_done.store(true, Ordering::Relaxed);
    let commits: usize = pool.map(|client| runtime.block_on(client).unwrap()).iter().sum();
    assert_eq!(cluster.node(index).sql("SELECT count(*) FROM t"), format!("{}\n", commits + 1));

    // The last ready node keeps its clients.
    let address = cluster.rpc_addresses()[0].parse().unwrap();
    let divert = |id| runtime.block_on(drain_clients(address, id, Step::Divert, false, None));
    divert(1).unwrap();
    divert(2).unwrap();
    let refusal = divert(3).unwrap_err().message;
    assert!(refusal.contains("no other node is ready"), "{refusal}");
    assert!(divert(9).unwrap_err().message.contains("n9 is not a member"));
    assert!(
        !runtime
            .block_on(drain_clients(address, 3, Step::Cancel, false, None))
            .unwrap()
            .was_draining
    );
}
