//! Restores of large objects into an existing database, beside sessions, other jobs and crashes.

use std::sync::Arc;

use sql::object_store::MemoryStore;
use sql::session::{Session, SqlEngine, resume_jobs};
use txn_testing::LocalCluster;

use super::backups::attach;
use super::jobs::{comes_to, youngest};
use super::support::*;

const CONTENTS: &str = "SELECT count(DISTINCT loid), md5(string_agg(data::text, '' ORDER BY loid, pageno)) \
    FROM pg_largeobject";
const ORPHANS: &str = "SELECT count(*) FROM pg_largeobject \
    WHERE loid NOT IN (SELECT oid FROM pg_largeobject_metadata)";

/// Backs up 60 objects of two chunks into `/name`, with OIDs after `base`. Returns their digest.
async fn back_up(node: &Arc<SqlEngine>, name: &str, base: u32) -> String {
    ok(&mut session(node), &format!("CREATE DATABASE {name}")).await;
    let mut client = session_in(node, name).await;
    let objects = format!(
        "SELECT lo_from_bytea({base} + n, repeat(md5(n::text), 280)::bytea) FROM generate_series(1, 60) n"
    );
    ok(&mut client, &objects).await;
    ok(&mut client, &format!("BACKUP DATABASE {name} INTO '/{name}'")).await;
    first(&mut client, CONTENTS).await
}

async fn start_restore(client: &mut Session, name: &str) -> String {
    first(client, &format!("RESTORE FROM '/{name}' WITH new_db_name = target, detached")).await
}

async fn until_first_checkpoint(root: &mut Session) {
    while youngest(root).await.2 == 0 {
        assert_eq!(youngest(root).await.1, "running");
        pause(20).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_fails_beside_another_removes_exactly_its_own_chunks() {
    let store = MemoryStore::default();
    let node = attach(engine(&LocalCluster::new()), &store);
    let mut root = session(&node);
    back_up(&node, "one", 0).await;
    let expected = back_up(&node, "two", 1_000).await;
    ok(&mut root, "CREATE DATABASE target").await;
    let mut target = session_in(&node, "target").await;
    store.state().latency_ms = 500;
    let other = start_restore(&mut root, "two").await;
    ok(&mut root, &format!("PAUSE JOB {other}")).await;
    let failing = start_restore(&mut root, "one").await;
    until_first_checkpoint(&mut root).await;
    ok(&mut root, &format!("PAUSE JOB {failing}")).await;
    assert_ne!(first(&mut target, "SELECT count(*) FROM pg_largeobject").await, "0");

    ok(&mut root, &format!("RESUME JOB {other}")).await;
    while first(&mut target, "SELECT count(*) FROM pg_largeobject WHERE loid > 1000").await == "0" {
        pause(100).await;
    }
    ok(&mut root, &format!("PAUSE JOB {other}")).await;
    ok(&mut root, &format!("CANCEL JOB {failing}")).await;
    pause(10_000).await;
    let own = "SELECT count(*) FROM pg_largeobject WHERE loid < 1000";
    assert_eq!(first(&mut target, own).await, "0");
    ok(&mut root, &format!("RESUME JOB {other}")).await;
    pause(120_000).await;
    assert_eq!(first(&mut target, CONTENTS).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_crash_leaves_only_whole_objects_and_another_node_continues() {
    let (cluster, store) = (LocalCluster::new(), MemoryStore::default());
    let survivor = attach(engine(&cluster), &store);
    resume_jobs(&survivor);
    let (mut root, expected) = (session(&survivor), back_up(&survivor, "one", 0).await);
    ok(&mut root, "CREATE DATABASE target").await;
    let mut target = session_in(&survivor, "target").await;
    store.state().latency_ms = 500;
    let (mortal, life) = crashable(&cluster);
    start_restore(&mut session(&attach(mortal, &store)), "one").await;
    until_first_checkpoint(&mut root).await;
    life.crash();
    assert!(youngest(&mut root).await.2 < 180);
    assert_eq!(first(&mut target, ORPHANS).await, "0");
    store.state().latency_ms = 0;
    comes_to(&mut root, "succeeded").await;
    assert_eq!(youngest(&mut root).await.2, 180);
    assert_eq!(first(&mut target, CONTENTS).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_takes_an_oid_gets_none_of_the_restored_bytes() {
    let store = MemoryStore::default();
    let node = attach(engine(&LocalCluster::new()), &store);
    let mut root = session(&node);
    back_up(&node, "one", 0).await;
    ok(&mut root, "CREATE DATABASE target").await;
    let mut target = session_in(&node, "target").await;
    store.state().latency_ms = 500;
    start_restore(&mut root, "one").await;
    ok(&mut target, "SELECT lo_create(60)").await;
    store.state().latency_ms = 0;
    comes_to(&mut root, "failed").await;
    assert_eq!(rows(&mut target, "SELECT oid FROM pg_largeobject_metadata").await, ["60"]);
    assert_eq!(first(&mut target, "SELECT count(*) FROM pg_largeobject").await, "0");
}
