//! The choice of the default isolation level, and the reports of serialization failures.

use crate::harness::{Node, free, meridian, run, text, wait_until};
use crate::http::send;
use crate::secure::{SecureCluster, fails, path, succeeds};

const SHOW: &str = "SHOW transaction_isolation";

#[test]
fn a_single_node_and_the_demo_start_with_the_chosen_level() {
    let (directory, [sql]) = (tempfile::tempdir().unwrap(), free());
    let store = directory.path().join("store");
    let start = |level: &str| {
        let node = launch::Node::new(meridian(&[]), launch::Role::Single, &store);
        Node::of(node.flags(["--insecure", "--sql-addr", &sql, "--default-isolation", level]), &sql)
    };
    let node = start("read-committed");
    assert_eq!(node.sql(SHOW), "read committed\n");
    wait_until("named", || node.log().contains("  isolation: read committed ("));
    drop(node);
    let node = start("serializable");
    assert_eq!(node.sql(SHOW), "read committed\n");
    assert!(node.log().contains("--default-isolation was not applied"));

    let demo = |flags: &[&str]| run(&[&["demo", "--sql-addr", &sql, "-e", SHOW], flags].concat());
    for (flags, level) in [
        (&[][..], "serializable"),
        (&["--default-isolation", "REPEATABLE READ"], "repeatable read"),
    ] {
        let output = demo(flags);
        assert!(text(&output.stderr).contains(&format!("\nisolation: {level} (")));
        assert_eq!(succeeds(output).trim(), level);
    }
    fails(demo(&["--default-isolation", "snapshot"]), "expected serializable");
}

#[test]
fn init_applies_the_level_on_every_node() {
    let directory = tempfile::tempdir().unwrap();
    let secret = "0123456789abcdef".repeat(2);
    let mut cluster = SecureCluster::new(directory.path(), &["--token", &secret]);
    let join = [0, 1].map(|index| cluster.rpc_address(index)).join(",");
    (0..2).for_each(|index| cluster.spawn(index, &["--join", &join]));
    (0..2).for_each(|index| cluster.await_log(index, "waiting for the cluster"));
    let flags = ["--token", &secret, "--default-isolation", "read-committed"];
    let output = run(&[&["init", "--rpc-addr", cluster.rpc_address(1)], &flags[..]].concat());
    let printed = text(&output.stderr);
    assert!(
        printed.starts_with("cluster ") && printed.contains("\nisolation: read committed ("),
        "{printed}"
    );
    for index in 0..2 {
        let url = format!("postgresql://root@{}/defaultdb", cluster.sql_address(index));
        let certs = cluster.certs(index);
        let shown = run(&["sql", "--url", &url, "--certs-dir", path(&certs), "-e", SHOW]);
        assert_eq!(succeeds(shown), "read committed\n");
    }
}

#[tokio::test]
async fn the_log_the_metrics_and_the_console_name_a_role_whose_commit_fails() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let node = Node::start_alone(directory.path(), &addresses);
    node.sql(
        r#"CREATE USER "My App" SUPERUSER; CREATE USER strict SUPERUSER; CREATE TABLE t (a int);
           ALTER ROLE strict SET default_transaction_isolation = 'read committed'"#,
    );
    for (role, begin) in [("strict", "BEGIN ISOLATION LEVEL SERIALIZABLE"), ("My App", "BEGIN")] {
        let socket = tokio::net::TcpStream::connect(&node.sql).await.unwrap();
        let mut config = tokio_postgres::Config::new();
        config.user(role).dbname("defaultdb");
        let (client, connection) = config.connect_raw(socket, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        client.batch_execute(&format!("{begin}; TABLE t")).await.unwrap();
        node.sql("INSERT INTO t SELECT count(*) FROM t");
        let error = client.batch_execute("INSERT INTO t VALUES (1); COMMIT").await.unwrap_err();
        assert_eq!(error.code().unwrap().code(), "40001");
    }
    let get = |page: &str| {
        let headers = ["X-Meridian-Console: 1", "Host: localhost"];
        send(&addresses[2], None, &format!("GET {page}"), &headers, "").unwrap()
    };
    let remedy = r#"ALTER ROLE "My App" SET default_transaction_isolation = 'read committed'"#;
    wait_until("logged", || node.log().replace('\\', "").contains(remedy));
    assert!(get("/metrics").body.contains(r#"failure_timestamp_seconds{role="My App"}"#));
    let conflicts = get("/api/overview").json()["nodes"][0]["summary"]["conflicts"].take();
    assert_eq!((conflicts[0]["remedy"].as_str(), conflicts.get(1)), (Some(remedy), None));
    node.sql(remedy);
}
