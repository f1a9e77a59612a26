//! Notifications on a single node, where a transaction without writes stores none.

use std::sync::Arc;

use sql::session::{Session, SqlEngine};
use txn_testing::LocalCluster;

use super::support::{db, engine_over, ok, pause, session, session_in, state};

fn node(is_single: bool) -> (Arc<LocalCluster>, Arc<SqlEngine>) {
    let cluster = LocalCluster::new();
    let db = db(&cluster);
    db.detect_single_node(move || is_single);
    let engine = engine_over(db, &cluster.env);
    (cluster, engine)
}

fn payloads(listener: &mut Session) -> Vec<String> {
    std::iter::from_fn(|| listener.next_notification()).map(|it| it.payload).collect()
}

#[tokio::test(start_paused = true)]
async fn only_a_cluster_logs_a_transaction_that_just_notifies() {
    for is_single in [true, false] {
        let (cluster, engine) = node(is_single);
        let (mut sender, mut listener) = (session(&engine), session(&engine));
        ok(&mut listener, "listen c").await;
        ok(&mut sender, "select pg_notify('other', '')").await;
        pause(100).await;
        cluster.take_work();
        ok(&mut sender, "notify c, 'a'").await;
        ok(&mut sender, "select pg_notify('c', 'a')").await;
        ok(&mut sender, "begin; notify c, 'b'; notify c, 'b'; notify c, 'c'; commit").await;
        ok(&mut sender, "begin; notify c, 'lost'; rollback").await;
        assert_eq!(state(&mut sender, "notify c, 'lost'; select 1 / 0").await, "22012");
        pause(100).await;
        assert_eq!(payloads(&mut listener), ["a", "a", "b", "c"]);
        assert_eq!(cluster.take_work().log_bytes == 0, is_single);
    }
}

#[tokio::test(start_paused = true)]
async fn posted_and_written_notifications_arrive_in_commit_order() {
    let (_cluster, engine) = node(true);
    let (mut sender, mut listener, mut late) =
        (session(&engine), session(&engine), session(&engine));
    ok(&mut sender, "create table t (n int)").await;
    ok(&mut sender, "create database other").await;
    let mut elsewhere = session_in(&engine, "other").await;
    for session in [&mut listener, &mut elsewhere] {
        ok(session, "listen c").await;
    }
    for n in 0..40 {
        let write = if n % 4 == 1 { "insert into t values (1);" } else { "" };
        ok(&mut sender, &format!("{write} notify c, '{n}'")).await;
        if n == 30 {
            ok(&mut late, "listen c").await;
        }
        // After some rows, there is time to find that no more can follow.
        if n % 16 == 2 {
            pause(12_000).await;
        }
    }
    ok(&mut listener, "notify c, '40'").await;
    listener.wait_for_own_notifications().await;
    let numbers = |first| Vec::from_iter((first..=40).map(|n| n.to_string()));
    assert_eq!(payloads(&mut listener), numbers(0));
    assert_eq!(payloads(&mut late), numbers(31));
    assert_eq!(payloads(&mut elsewhere), [""; 0]);
}
