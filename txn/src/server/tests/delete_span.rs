//! Deletions of whole spans.

use std::time::Duration;

use kv::keys::Space;
use kv::mutant::Mutant;

use super::*;

/// Builds a one-phase commit that deletes a span.
fn erase(txn: &mut TestTxn, from: &str, to: &str, locked: &[&str]) -> BatchRequest {
    txn.anchor(from);
    let delete = RequestKind::DeleteSpan(DeleteSpan { span: span(from, to) });
    txn.request(vec![delete, end(true, true, locked)])
}

async fn rows(cluster: &Arc<LocalCluster>, from: &str, to: &str) -> String {
    let mut txn = TestTxn::new(cluster, 99);
    txn.can_forward = true;
    let rows = txn.scan(from, to, 0).await.unwrap().rows();
    let show = |row: &Row| String::from_utf8_lossy(&row.key).into_owned();
    rows.iter().map(show).collect::<Vec<_>>().join(" ")
}

async fn with_rows(keys: &[&str]) -> Arc<LocalCluster> {
    let cluster = LocalCluster::new();
    for key in keys {
        seed(&cluster, key, "v").await;
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn deletion_beyond_its_limits_deletes_nothing() {
    let cluster = with_rows(&["b", "c"]).await;
    let long = "y".repeat(1_025);
    for number in 0..70 {
        let mut txn = TestTxn::new(&cluster, number);
        txn.can_forward = true;
        let request = erase(&mut txn, "a", "c", &[]);
        let answer = txn.send_raw("a", request).await;
        match number < 64 {
            true => drop(answer.unwrap()),
            false => assert_eq!(kind_of(answer), ErrorKind::TooLarge),
        }
    }
    let mut txn = TestTxn::new(&cluster, 79);
    let request = erase(&mut txn, "x", &long, &[]);
    assert_eq!(kind_of(txn.send_raw("x", request).await), ErrorKind::TooLarge);
    // An adjacent span is still below the limit.
    let mut txn = TestTxn::new(&cluster, 80);
    txn.can_forward = true;
    let request = erase(&mut txn, "c", "d", &[]);
    txn.send_raw("c", request).await.unwrap();
    assert_eq!(rows(&cluster, "a", "z").await, "");
}

#[tokio::test(start_paused = true)]
async fn span_deletion_requires_its_own_one_phase_commit() {
    let cluster = with_rows(&["b"]).await;
    let mut txn = TestTxn::new(&cluster, 1);
    txn.anchor("b");
    let delete = || RequestKind::DeleteSpan(DeleteSpan { span: span("b", "d") });
    for kinds in [
        vec![delete()],
        vec![delete(), end(true, false, &[])],
        vec![put("x", "1", 1), delete(), end(true, true, &[])],
        std::iter::repeat_with(delete).take(65).chain([end(true, true, &[])]).collect(),
    ] {
        assert_eq!(kind_of(txn.send("b", kinds).await), ErrorKind::Invalid);
    }
    // The transaction's own intent causes an error, not a wait.
    txn.put("c", "v").await.unwrap();
    let request = erase(&mut txn, "b", "d", &[]);
    assert_eq!(kind_of(txn.send_raw("b", request).await), ErrorKind::Invalid);
    assert_eq!(cluster.count(Space::Erased), 0);
}

/// A write during GC moves a version hidden by a range tombstone into already scanned history. It
/// must not reappear when the tombstone is removed.
#[tokio::test(start_paused = true)]
async fn deletion_survives_concurrent_overwrites() {
    for (mutant, seen) in [(None, None), (Some(Mutant::ErasuresGoFirst), Some("v"))] {
        let cluster = match mutant {
            None => LocalCluster::new(),
            Some(mutant) => LocalCluster::with_mutant(mutant),
        };
        seed(&cluster, "b", "v").await;
        let mut txn = TestTxn::new(&cluster, 1);
        txn.can_forward = true;
        let request = erase(&mut txn, "a", "c", &[]);
        txn.send_raw("a", request).await.unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
        cluster.keep_since(cluster.env.clock.now());
        tokio::time::sleep(Duration::from_millis(10)).await;
        let mut reader = TestTxn::new(&cluster, 2);
        let (server, range) = (cluster.server().clone(), cluster.range_of(b"b"));
        let collecting = tokio::spawn(async move { server.collect(&range).await });
        // Write during the pause after the history pass.
        tokio::time::sleep(Duration::from_millis(1)).await;
        seed(&cluster, "b", "new").await;
        collecting.await.unwrap().unwrap();
        let found = reader.get("b").await.unwrap();
        assert_eq!(found.as_deref(), seen.map(str::as_bytes), "{mutant:?}");
    }
}
