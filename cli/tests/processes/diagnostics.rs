//! Tests of debug bundles, JSON logs, the log level and trace export.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc;

use serde_json::Value;

use crate::harness::{Cluster, Node, eventually, free, run, text, wait_until};

const SECRET: &str = "zebracorn";
const SECRET_HEX: &str = "7a65627261636f726e";
const SECRET_NUMBER: &str = "4111222233334444";

fn bundle(rpc: &str, directory: &Path) -> BTreeMap<String, String> {
    let path = directory.join("bundle.tar.gz");
    let arguments = ["debug", "bundle", "--insecure", "--rpc-addr", rpc, path.to_str().unwrap()];
    wait_until("a bundle", || run(&arguments).status.success());
    assert!(text(&run(&arguments).stderr).contains("already exists"));
    let mut archive =
        tar::Archive::new(flate2::read::GzDecoder::new(std::fs::File::open(&path).unwrap()));
    std::fs::remove_file(&path).unwrap();
    let entries = archive.entries().unwrap().map(Result::unwrap);
    entries
        .map(|entry| (text(&entry.path_bytes()), std::io::read_to_string(entry).unwrap()))
        .collect()
}

#[test]
fn a_bundle_covers_all_nodes_and_holds_no_user_data() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path());
    let (node, rpc) = (cluster.node(0), cluster.rpc_addresses()[0].clone());
    assert!(!node.log().contains("DEBUG"));
    node.sql("SET CLUSTER SETTING log.level = 'debug'");
    let unknown_role = format!("postgresql://{SECRET}_role@{}/defaultdb", node.sql);
    wait_until("an error with user data in the log", || {
        run(&["sql", "--url", &unknown_role, "-e", "SELECT 1"]);
        node.log().contains(&format!("{SECRET}_role"))
    });
    let insert = format!(
        "SET log_min_duration_statement = 0;
        INSERT INTO {SECRET}_table VALUES ('{SECRET}_key', {SECRET_NUMBER}, '{SECRET}_value')"
    );
    node.sql(&format!(
        "CREATE TABLE {SECRET}_table (k text, n bigint, v text UNIQUE, PRIMARY KEY (k, n)); {insert};
        ALTER TABLE {SECRET}_table SPLIT AT VALUES ('{SECRET}_key', {SECRET_NUMBER});
        ALTER SYSTEM SET search_path = '{SECRET}_setting', public"
    ));
    assert!(text(&node.try_sql(&insert).stderr).contains("23505"));
    assert!(node.log().contains(&format!("INSERT INTO {SECRET}_table")));
    assert!(!node.log().contains("h2::"));

    let files = eventually("all nodes answer", || {
        Some(bundle(&rpc, directory.path()))
            .filter(|files| files.keys().filter(|name| !name.ends_with(".error")).count() == 16)
    });
    for id in 1..=3 {
        let file = |name| &files[&format!("bundle/n{id}/{name}")];
        assert!(file("metrics.txt").contains("# TYPE meridian_"));
        assert!(file("settings.json").contains("log.level"));
        assert!(file("ranges.json").contains("\"leader\""));
        assert!(file("log.jsonl").contains("waiting for the cluster"));
    }
    assert!(files.values().any(|text| text.contains("\"error\":\"[redacted]\"")));
    for (name, text) in &files {
        for secret in [SECRET, SECRET_HEX, SECRET_NUMBER, "122, 101, 98"] {
            assert!(!text.to_lowercase().contains(secret), "{name} holds {secret}:\n{text}");
        }
    }

    cluster.kill(1);
    cluster.kill(2);
    let summary = &bundle(&rpc, directory.path())["bundle/summary.txt"];
    assert_eq!([": collected", ": missing"].map(|word| summary.matches(word).count()), [1, 2]);
}

#[test]
fn the_metrics_in_a_bundle_name_no_role_or_slot() {
    let (directory, [sql, rpc]) = (tempfile::tempdir().unwrap(), free());
    let node = Node::start_or_join(&directory.path().join("n"), &sql, &rpc, None, &[]);
    node.sql(&format!("CREATE ROLE {SECRET}_role LOGIN"));
    node.sql(&format!("SELECT pg_create_logical_replication_slot('{SECRET}_slot', 'pgoutput')"));
    let url = format!("postgresql://{SECRET}_role@{}/defaultdb", node.sql);
    let fail = "BEGIN; SELECT 1; DO $$ BEGIN RAISE serialization_failure; END $$";
    assert!(text(&run(&["sql", "--url", &url, "-e", fail]).stderr).contains("40001"));
    wait_until("both series", || {
        let metrics = &bundle(&rpc, directory.path())["bundle/n1/metrics.txt"];
        assert!(!metrics.contains(SECRET), "{metrics}");
        metrics.contains("{role=\"[redacted") && metrics.contains("{slot=\"[redacted")
    });
}

#[test]
fn the_trace_level_logs_no_secrets_and_does_not_flood_bundles() {
    let (directory, [sql, rpc]) = (tempfile::tempdir().unwrap(), free());
    let node =
        Node::start_or_join(&directory.path().join("n"), &sql, &rpc, None, &["--log", "trace"]);
    node.sql(&format!("SELECT hmac('text', '{SECRET}', 'md5')"));
    assert!(!bundle(&rpc, directory.path())["bundle/n1/log.jsonl"].contains("h2::"));
    let log = node.log();
    assert!(log.contains("h2::") && !log.contains(SECRET));
}

/// Starts an OTLP/HTTP collector. Returns its URL and the spans that it receives.
fn collector() -> (String, mpsc::Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, (sender, spans)) =
        (format!("http://{}", listener.local_addr().unwrap()), mpsc::channel());
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let mut socket = BufReader::new(socket.unwrap());
            let head: Vec<_> = (&mut socket)
                .lines()
                .map(Result::unwrap)
                .take_while(|line| !line.is_empty())
                .collect();
            assert_eq!(head[0], "POST /v1/traces HTTP/1.1");
            assert!(head.iter().any(|line| line == "content-type: application/json"));
            let length =
                head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let body: Value = serde_json::from_reader((&mut socket).take(length.unwrap())).unwrap();
            for span in body["resourceSpans"][0]["scopeSpans"][0]["spans"].as_array().unwrap() {
                let _ = sender.send(span.clone());
            }
            let _ = socket.get_mut().write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{}");
        }
    });
    (url, spans)
}

#[test]
fn a_node_logs_json_and_exports_spans() {
    let (directory, [sql, rpc], (url, received)) =
        (tempfile::tempdir().unwrap(), free(), collector());
    let flags = ["--log-format", "json", "--otlp-endpoint", &url];
    let node = Node::start_or_join(&directory.path().join("n"), &sql, &rpc, None, &flags);
    let (trace, parent) = ("ab".repeat(16), "cd".repeat(8));
    node.sql(&format!(
        "SET log_min_duration_statement = 0; CREATE TABLE \"t\"\n(v text);
        DELETE FROM t /*traceparent='00-{trace}-{parent}-00'*/;
        INSERT INTO t VALUES ('{SECRET}') /*traceparent='00-{trace}-{parent}-01'*/"
    ));
    assert!(!node.try_sql(&format!("SELECT '{SECRET}'::int")).status.success());

    let mut spans = Vec::new();
    let mut wait_for = |wanted: &dyn Fn(&Value) -> bool| {
        eventually("a span", || {
            spans.extend(received.try_iter());
            spans.iter().find(|span| wanted(span)).cloned()
        })
    };
    let insert = wait_for(&|span| span["name"] == "INSERT");
    assert!(insert["traceId"] == trace && insert["parentSpanId"] == parent, "{insert}");
    assert!(insert.to_string().contains("INSERT INTO t VALUES ($1)"), "{insert}");
    let commit = wait_for(&|span| span["parentSpanId"] == insert["spanId"]);
    assert!(commit["name"] == "commit" && commit["traceId"] == trace, "{commit}");
    assert_eq!(wait_for(&|span| span.to_string().contains("22P02"))["status"]["code"], 2);
    let all = Value::from(spans).to_string();
    assert!(!all.contains(SECRET) && !all.contains("DELETE"), "{all}");

    let log = eventually("the ready message", || {
        Some(node.log()).filter(|log| log.contains("is ready") && log.ends_with('\n'))
    });
    let entries: Vec<Value> =
        log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(
        entries.iter().all(|entry| entry["timestamp"].is_string() && entry["level"].is_string())
    );
    assert!(
        entries.iter().any(|entry| entry["fields"].to_string().contains("CREATE TABLE")),
        "{log}"
    );
}
