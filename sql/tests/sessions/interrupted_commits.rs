//! A timeout or cancel request during a commit reports the true outcome (INTERRUPT-6).

use std::sync::Arc;
use std::time::Duration;

use sql::interrupt::Reason;
use sql::session::Session;
use tokio::time::Instant;
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::{engine, first, ok, outcome, pause, session};

/// Returns a session with an uncommitted insert, and another session.
async fn begin(cluster: &Arc<LocalCluster>) -> (Session, Session) {
    let engine = engine(cluster);
    let mut client = session(&engine);
    ok(&mut client, "create table t (id int primary key)").await;
    ok(&mut client, "set statement_timeout = 100").await;
    ok(&mut client, "begin; insert into t values (1)").await;
    (client, session(&engine))
}

fn fail(cluster: &LocalCluster, request: &str, fate: SendFault, times: u64) {
    cluster.meet(FaultTrigger { request: request.into(), fate, times });
}

#[tokio::test(start_paused = true)]
async fn a_slow_commit_outlasts_its_timeout() {
    let cluster = LocalCluster::new();
    let (mut client, mut other) = begin(&cluster).await;
    fail(&cluster, "commit", SendFault::Late(1_000), 1);
    let began = Instant::now();
    assert_eq!(outcome(&mut client, "commit", 60_000).await, "00000");
    assert!(began.elapsed() >= Duration::from_secs(1));
    assert_eq!(first(&mut other, "select count(*) from t").await, "1");
    assert_eq!(outcome(&mut client, "select pg_sleep(0.05)", 1_000).await, "00000");
}

#[tokio::test(start_paused = true)]
async fn a_cancel_request_during_a_commit_applies_to_the_next_statement_of_its_query() {
    let cluster = LocalCluster::new();
    let (mut client, mut other) = begin(&cluster).await;
    ok(&mut client, "set statement_timeout = 0").await;
    fail(&cluster, "commit", SendFault::Late(1_000), 1);
    let interrupt = client.interrupt();
    let cancel = async {
        pause(100).await;
        interrupt.raise(Reason::User);
        // A connection drops the statement unless this holds.
        assert!(interrupt.answers_cancel());
    };
    let query = outcome(&mut client, "commit; select pg_sleep(100)", 5_000);
    assert_eq!(tokio::join!(query, cancel).0, "57014");
    assert_eq!(first(&mut other, "select count(*) from t").await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_timeout_ends_the_lock_wait_of_a_commit_with_a_known_failure() {
    let cluster = LocalCluster::new();
    let (mut holder, mut client) = begin(&cluster).await;
    ok(&mut holder, "select from t for update").await;
    ok(&mut client, "set statement_timeout = 100").await;
    assert_eq!(outcome(&mut client, "insert into t values (1)", 1_000).await, "57014");
    ok(&mut holder, "rollback").await;
    pause(1_000).await;
    assert_eq!(first(&mut holder, "select count(*) from t").await, "0");
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_silent_range_is_bounded() {
    let cluster = LocalCluster::new();
    let (mut client, _) = begin(&cluster).await;
    for request in ["commit", "query"] {
        fail(&cluster, request, SendFault::Silent, 100);
    }
    assert_eq!(outcome(&mut client, "commit", 5_200).await, "40003");
}
