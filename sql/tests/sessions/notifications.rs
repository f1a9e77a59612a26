//! The order in which listeners receive notifications.

use sql::session::Session;
use txn_testing::LocalCluster;

use super::support::{engine, ok, pause, session, session_in};

fn payloads(listener: &mut Session) -> Vec<String> {
    std::iter::from_fn(|| listener.next_notification()).map(|it| it.payload).collect()
}

#[tokio::test(start_paused = true)]
async fn notifications_with_and_without_writes_arrive_in_commit_order() {
    let engine = engine(&LocalCluster::new());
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
        // Meanwhile, the feed stops reading the earlier rows.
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
