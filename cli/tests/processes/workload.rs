//! Tests of `meridian workload`.

use crate::harness::{Node, run, text};

/// Returns the output of a command that succeeds, or everything that a failed one printed.
fn workload(node: &Node, arguments: &str) -> Result<String, String> {
    // The command does not wait for a node that is still starting.
    node.sql("SELECT 1");
    let line = format!("workload {arguments} --url {}", node.url());
    let output = run(&line.split(' ').collect::<Vec<_>>());
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    if output.status.success() { Ok(stdout) } else { Err(stdout + &stderr) }
}

fn report(node: &Node, arguments: &str) -> serde_json::Value {
    let json = workload(node, &format!("run {arguments} --json")).expect("the run succeeds");
    serde_json::from_str(&json).expect("the report is JSON")
}

#[test]
fn mixes_report_the_operations_that_they_ran() {
    let node = Node::temporary();
    assert!(workload(&node, "run kv").unwrap_err().contains("meridian workload init"));
    workload(&node, "init kv --scale 0.01").unwrap();
    assert!(workload(&node, "init kv").unwrap_err().contains("--drop"));
    let writes = report(&node, "kv --seconds 1 --clients 1 --read-percent 0");
    assert!(writes["target"]["operations"]["write"]["p99_ms"].as_f64().unwrap() > 0.0);
    workload(&node, "init ycsb --scale 0.01").unwrap();
    let inserts = report(&node, "ycsb --seconds 1 --clients 2 --mix d");
    let inserts = inserts["target"]["operations"]["insert"]["count"].as_u64().unwrap_or(0);
    let added = node.sql("SELECT count(*) - 1000 FROM workload_ycsb.usertable");
    assert_eq!(added, format!("{inserts}\n"));
}

#[test]
fn a_stream_counts_and_consumes_the_writes_of_a_paced_run() {
    let node = Node::temporary();
    workload(&node, "init kv --scale 0.01").unwrap();
    node.sql("CREATE PUBLICATION p FOR ALL TABLES");
    node.sql("SELECT pg_create_logical_replication_slot('s', 'pgoutput')");
    let run = report(&node, "kv --seconds 1 --clients 1 --read-percent 0 --rate 5");
    let writes = run["target"]["operations"]["write"]["count"].as_u64().unwrap();
    assert!((1..=5).contains(&writes), "{writes}");
    for expected in [writes, 0] {
        let stream = workload(&node, "stream --slot s --publication p").unwrap();
        assert!(stream.contains(&format!("changes: {expected}\n")), "{stream}");
    }
}

#[test]
fn tpcc_stays_consistent_and_its_checks_find_damage() {
    let node = Node::temporary();
    workload(&node, "init tpcc --scale 0.01").unwrap();
    workload(&node, "run tpcc --seconds 2 --clients 2").unwrap();
    node.sql("DELETE FROM workload_tpcc.order_line WHERE ol_o_id = 1 AND ol_number = 1");
    let failure = workload(&node, "run tpcc --seconds 1 --clients 1").unwrap_err();
    assert!(failure.contains("an order has all its lines"), "{failure}");
}

#[test]
fn web_sends_every_request_and_its_check_finds_a_partial_block() {
    let node = Node::temporary();
    workload(&node, "init web --scale 0.01 --split 2").unwrap();
    assert_eq!(node.sql("SHOW RANGES FROM INDEX workload_web.posts_token").lines().count(), 2);
    let (mut requests, mut seed) = (std::collections::BTreeSet::new(), 0);
    crate::harness::wait_until("all requests have run", || {
        seed += 1;
        let mix = report(&node, &format!("web --seconds 1 --clients 2 --seed {seed}"));
        requests.extend(mix["target"]["operations"].as_object().unwrap().keys().cloned());
        requests.len() == 8
    });
    node.sql("DELETE FROM workload_web.comments WHERE post_id > 1000");
    let failure = workload(&node, "run web --seconds 1 --clients 1 --request read").unwrap_err();
    assert!(failure.contains("counters differ"), "{failure}");
}

#[test]
fn tenants_runs_every_variant_and_its_check_finds_a_partial_reply() {
    let node = Node::temporary();
    workload(&node, "init tenants --scale 0.01").unwrap();
    for (variant, table) in [
        ("plain", "comments"),
        ("policy", "comments"),
        ("through", "notes"),
        ("uuid", "messages"),
        ("reference", "comments"),
    ] {
        let rows = || node.sql(&format!("SELECT count(*) FROM workload_tenants.{table}"));
        let before: u64 = rows().trim().parse().unwrap();
        let run = format!("tenants --seconds 1 --clients 2 --rate 4 --variant {variant} --action");
        let replies = report(&node, &format!("{run} reply"));
        let replies = replies["target"]["operations"]["reply"]["count"].as_u64().unwrap();
        assert_eq!(rows(), format!("{}\n", before + replies), "{variant}");
        let shows = report(&node, &format!("{run} show"));
        assert!(shows["target"]["operations"]["show"]["count"].as_u64().unwrap() > 0);
    }
    node.sql("DELETE FROM workload_tenants.notes WHERE id > 600");
    let failure = workload(&node, "run tenants --seconds 1 --clients 1").unwrap_err();
    assert!(failure.contains("counters differ"), "{failure}");
}

#[test]
fn a_comparison_fails_when_answers_differ() {
    let node = Node::temporary();
    node.sql("CREATE DATABASE peer");
    let orm = format!("orm --compare {}", node.url().replace("defaultdb", "peer"));
    workload(&node, &format!("init {orm} --scale 0.01")).unwrap();
    let equal = report(&node, &format!("{orm} --repeat 0"));
    assert!(equal["queries"].as_array().unwrap().len() >= 30);
    assert!(equal["time_ratio"]["first"]["geometric_mean"].as_f64().unwrap() > 0.0);
    node.sql("UPDATE workload_orm.orders SET status = 'pending' WHERE id = 1");
    let failure = workload(&node, &format!("run {orm} --queries count-by-index")).unwrap_err();
    assert!(failure.contains("answers differ in row 1"), "{failure}");
}

#[test]
fn oltp_runs_on_split_tables_and_counts_background_work_apart() {
    let node = Node::temporary();
    workload(&node, "init oltp --scale 0.01 --split 4").unwrap();
    assert_eq!(node.sql("SHOW RANGES FROM TABLE workload_oltp.accounts").lines().count(), 4);
    let tpcb = report(&node, "oltp --operation tpcb --seconds 1 --clients 2 --churn 1");
    assert!(tpcb["target"]["background_operations"].as_u64().unwrap() > 0);
    let count = &tpcb["target"]["operations"]["operation"]["count"];
    assert_eq!(node.sql("SELECT count(*) FROM workload_oltp.history"), format!("{count}\n"));
}

#[test]
fn a_bulk_load_receives_the_rows_that_its_preparation_exported() {
    let node = Node::temporary();
    workload(&node, "init bulk --scale 0.01").unwrap();
    workload(&node, "run bulk --queries copy-among").unwrap();
    assert_eq!(node.sql("SELECT count(*) FROM workload_bulk.t"), "10000\n");
}

#[test]
fn scale_relates_each_size_to_the_first() {
    let line = "workload scale --sizes 1,2 --scale 0.01 --split 2 --warm-up 0 --seconds 1 --json";
    let output = run(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{}", text(&output.stderr));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let figure = |row: usize, name: &str| report["results"][row][name].as_f64().unwrap();
    assert_eq!(report["results"][7]["workload"], "serial-insert");
    let expected = figure(4, "busiest_cpu_us") / figure(5, "busiest_cpu_us");
    assert!((figure(5, "capacity") - expected).abs() < 1e-6, "{report}");
}

#[test]
fn scale_marks_a_rate_that_it_cannot_reach() {
    let line = "workload scale --sizes 1 --scale 0.01 --split 1 --warm-up 0 --seconds 1 \
        --workloads point-read,update --rate 10,1000000";
    let output = run(&line.split(' ').collect::<Vec<_>>());
    let report = text(&output.stdout);
    let update = report.lines().find(|line| line.starts_with("update"));
    assert!(update.is_some_and(|line| line.contains("not comparable")), "{}", text(&output.stderr));
}

#[test]
fn scale_reports_jobs_per_row() {
    let line = "workload scale --sizes 1 --scale 0.2 --split 2 --warm-up 0 --json \
        --workloads backup,index-build";
    let output = run(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{}", text(&output.stderr));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    for (row, name) in ["backup", "index-build"].into_iter().enumerate() {
        assert_eq!(report["results"][row]["workload"], name);
        assert!(report["results"][row]["rate_per_node"].as_f64().unwrap() > 0.0, "{report}");
    }
}

#[test]
fn a_run_of_a_prepared_query_binds_a_hundred_values() {
    let node = Node::temporary();
    workload(&node, "init patterns --scale 0.01").unwrap();
    report(&node, "patterns --repeat 0");
    let visits = "SELECT count(*) FROM workload_patterns.visits HAVING count(DISTINCT author) > 10";
    assert_eq!(node.sql(visits), "100\n");
}
