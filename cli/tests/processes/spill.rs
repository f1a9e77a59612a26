//! Temporary files in the store directory.

use crate::harness::{Node, connect, free, text, wait_until};

#[test]
fn temporary_files_obey_their_quota_and_are_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let (store, [sql, rpc]) = (directory.path().join("store"), free());
    let start = || Node::start_or_join(&store, &sql, &rpc, None, &["--sql-temp-storage", "16MiB"]);
    let files = || std::fs::read_dir(store.join("sql-temp")).map_or(0, Iterator::count);
    let sort = |rows: u32| {
        format!("SELECT g FROM generate_series(1, {rows}) g ORDER BY repeat('x', 500 + 0 * g), -g")
    };
    let mut node = start();
    node.sql("SELECT 1");

    let refused = node.try_sql(&format!("SET work_mem = '1MB'; {}", sort(1_000_000)));
    assert!(text(&refused.stderr).contains("--sql-temp-storage"), "{}", text(&refused.stderr));
    wait_until("the failed sort deletes its files", || files() == 0);

    // A cursor keeps its file until the process is killed.
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = connect(&sql).await.unwrap();
        let declare = format!("SET work_mem = '1MB'; BEGIN; DECLARE c CURSOR FOR {}", sort(5_000));
        client.batch_execute(&declare).await.unwrap();
        assert_eq!(client.query_one("FETCH c", &[]).await.unwrap().get::<_, i32>(0), 5_000);
        node.signal("-KILL");
        node.ended();
    });
    assert_eq!(files(), 1);
    let node = start();
    node.sql("SELECT 1");
    assert_eq!(files(), 0);
}
