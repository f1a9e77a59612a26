//! Cluster settings on real processes: flags, limits, logs and events.

use crate::harness::{Node, eventually, free, run, text, wait_until};

#[test]
fn settings_override_flags_and_are_audited() {
    let directory = tempfile::tempdir().unwrap();
    let (store, audit) = (directory.path().join("store"), directory.path().join("audit"));
    let [sql, rpc] = free();
    let flags = ["--gc-age", "2h", "--audit-log", audit.to_str().unwrap()];
    let node = Node::start_or_join(&store, &sql, &rpc, None, &flags);
    let set = |change: &str| node.sql(&format!("SET CLUSTER SETTING {change}"));
    let show = |name: &str| node.sql(&format!("SHOW CLUSTER SETTING {name}"));
    set("gc.age = '90m'");
    assert_eq!(show("gc.age"), "90min\n");
    set("gc.age = DEFAULT");
    assert_eq!(show("gc.age"), "2h\n");
    eventually("the change is audited", || {
        let lines = std::fs::read_to_string(&audit).ok()?;
        lines.lines().any(|line| line.contains("'90m'") && line.contains("success")).then_some(())
    });

    assert_eq!(show("log.level"), "info\n");
    set("log.level = debug");
    node.sql("CREATE USER ann");
    wait_until("the node logs more", || node.log().contains("client connected"));

    let large = "SELECT length(repeat(chr(g), 25000000)) FROM generate_series(65, 65) g";
    set("sql.memory = '16MiB'");
    assert!(text(&node.try_sql(large).stderr).contains("out of memory"));
    set("sql.memory = DEFAULT");
    assert_eq!(node.sql(large), "25000000\n");

    set("max_connections = 1");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _first = runtime.block_on(crate::harness::connect(&sql)).unwrap();
    let as_ann = || run(&["sql", "--url", &node.url().replace("root", "ann"), "-e", "SELECT 1"]);
    assert!(text(&as_ann().stderr).contains("reserved for superusers"));
    node.sql("ALTER SYSTEM RESET ALL");
    assert!(as_ann().status.success());
}
