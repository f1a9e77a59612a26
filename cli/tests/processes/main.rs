//! End-to-end tests of the binary: clusters, the shell, drivers, crashes and bad input.

#![expect(clippy::unwrap_used, reason = "a test that fails says where")]
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "processes have real ports, and take real time"
)]

mod activity;
mod alerts;
mod audit;
mod authentication;
mod backup;
mod backup_bucket;
mod backup_s3;
mod bad_input;
mod certificates;
mod clients;
mod cluster_settings;
mod console;
mod debug;
mod demo;
mod diagnostics;
mod disconnect;
mod disk;
mod dumps;
mod embedded;
mod fast_path;
mod first_steps;
mod forwarding;
mod generate;
mod growth;
mod handshakes;
mod harness;
mod health;
mod host_names;
mod http;
mod isolation;
mod jwt;
mod kill;
mod large;
mod large_range;
mod launch;
mod links;
mod locks;
mod manual;
mod many_locks;
mod metrics;
mod migrate;
mod migrate_store;
mod moved_store;
mod postgres_version;
mod private;
mod recover;
mod released_backup;
mod released_store;
mod restore_times;
mod restores;
mod revocation;
mod row_addresses;
mod secure;
mod session_protocol;
mod shapes;
mod shell;
mod shell_commands;
mod sockets;
mod spill;
mod startup;
mod store_owner;
mod stores;
mod terminal;
mod transfer;
mod truncate;
mod under_load;
mod unresponsive;
mod upgrade;
mod workload;
mod zones;

use harness::{Cluster, Node, eventually, free, readiness, run, text};

#[test]
fn demo_runs_statements_and_exits_with_their_status() {
    let [sql] = free();
    let demo = ["demo", "--sql-addr", &sql];
    let good = run(&[
        &demo[..],
        &["-e", "CREATE TABLE t (a int PRIMARY KEY, b text)"][..],
        &["-e", "INSERT INTO t VALUES (1, 'x'), (2, NULL)", "-e", "SELECT count(*) FROM t"],
        &["-e", "SELECT * FROM t ORDER BY a"],
    ]
    .concat());
    assert_eq!(text(&good.stdout), "2\n1\tx\n2\tNULL\n", "{}", text(&good.stderr));
    assert!(good.status.success());
    let errors = text(&good.stderr);
    assert!(errors.starts_with("postgresql://root@127.0.0.1:"), "{errors}");
    if std::env::var_os("MERIDIAN").is_none() {
        assert_eq!(text(&good.stderr).contains("to measure speed"), cfg!(debug_assertions));
    }
    let bad = run(&[&demo[..], &["-e", "SELECT 1; SELECT nothing; SELECT 2"]].concat());
    assert_eq!((text(&bad.stdout), bad.status.code()), ("1\n".to_owned(), Some(1)));
    assert!(text(&bad.stderr).contains("SQLSTATE: 42703"), "{}", text(&bad.stderr));
}

#[test]
fn single_node_restarts_with_its_data() {
    let directory = tempfile::tempdir().unwrap();
    let addresses = free();
    let node = Node::start_alone(directory.path(), &addresses);
    node.sql("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)");
    let described = node.sql("\\d t");
    assert_eq!(described, "a\tinteger\tnot null\t\nt_pkey\tprimary key\tbtree (a)\n");
    let ready = || readiness(&addresses[2]).filter(|(status, _)| *status == 200);
    assert_eq!(eventually("ready", ready).1, "ok");
    assert_eq!(node.terminate(), Some(0));
    let node = Node::start_alone(directory.path(), &addresses);
    assert_eq!(node.sql("INSERT INTO t VALUES (2); SELECT count(*) FROM t"), "2\n");
}

#[test]
fn a_node_whose_address_for_clients_is_taken_ends_before_it_joins() {
    let directory = tempfile::tempdir().unwrap();
    let [sql, rpc, other] = free();
    let _taken = std::net::TcpListener::bind(&sql).unwrap();
    let mut node = Node::start_or_join(&directory.path().join("n"), &sql, &rpc, Some(&other), &[]);
    assert_eq!(node.ended(), Some(1));
    assert!(node.log().contains(&format!("cannot listen on {sql}")));
}

#[test]
fn three_processes_become_a_cluster_once_and_end_cleanly() {
    let cluster = Cluster::temporary();
    assert!(text(&cluster.init().stderr).contains("initialised already"));
    cluster.node(0).sql("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)");
    for index in [1, 2] {
        assert_eq!(cluster.node(index).sql("SELECT a FROM t"), "1\n");
    }
    assert_eq!(cluster.terminate(), [Some(0); 3]);
}
