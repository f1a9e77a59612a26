use std::sync::Mutex;
use std::time::Duration;

use futures::FutureExt;
use kv::keys::Space;
use kv::rpc::RangeErrorReason;

use super::*;
use crate::mvcc::Finished;

#[tokio::test(start_paused = true)]
async fn the_queue_of_a_lock_is_fair_and_no_update_is_lost() {
    let cluster = LocalCluster::new();
    cluster.set_apply_delay(Duration::from_millis(2));
    seed(&cluster, "k", "0").await;
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut tasks = Vec::new();
    for n in 1..=20u8 {
        let (cluster, order) = (cluster.clone(), order.clone());
        tasks.push(tokio::spawn(async move {
            let mut txn = TestTxn::new(&cluster, n);
            txn.can_forward = true;
            let value = txn.lock("k").await.unwrap().unwrap();
            order.lock().unwrap().push(n);
            txn.can_forward = false;
            let next = std::str::from_utf8(&value).unwrap().parse::<u32>().unwrap() + 1;
            // Long enough that the last ones wait for more than the deadlock timeout.
            tokio::time::sleep(Duration::from_millis(90)).await;
            txn.commit(&[("k", &next.to_string())]).await.unwrap();
        }));
        tokio::task::yield_now().await;
    }
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(*order.lock().unwrap(), (1..=20).collect::<Vec<u8>>());
    assert_eq!(TestTxn::new(&cluster, 99).get("k").await.unwrap().unwrap(), "20");
    assert!(cluster.server().0.locks.is_empty());
}

#[tokio::test(start_paused = true)]
async fn deadlock_cycle_has_one_victim() {
    for cycle in [2, 3, 7] {
        let cluster = LocalCluster::new();
        let mut tasks = Vec::new();
        let mut txns: Vec<TestTxn> = (1..=cycle).map(|n| TestTxn::new(&cluster, n)).collect();
        for (n, txn) in txns.iter_mut().enumerate() {
            txn.lock(&format!("k{n}")).await.unwrap();
        }
        for (n, mut txn) in txns.into_iter().enumerate() {
            tasks.push(tokio::spawn(async move {
                let next = format!("k{}", (n + 1) % usize::from(cycle));
                let locked = txn.lock(&next).await;
                txn.resolve(&[format!("k{n}").as_str(), &next], 0).await;
                locked.is_err()
            }));
            tokio::time::sleep(Duration::from_millis(450)).await;
        }
        let mut victims = 0;
        for task in tasks {
            victims += usize::from(task.await.unwrap());
        }
        assert_eq!(victims, 1);
        assert!(cluster.server().0.locks.is_empty() && cluster.server().0.waits.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_deadlock_over_two_nodes_is_broken_within_200_ms() {
    // Vary the anchors, the order and how long the first transaction has waited.
    for (swap, pause) in [(false, 0), (true, 0), (false, 900), (true, 900), (false, 10_050)] {
        let cluster = LocalCluster::pair("m");
        let (mut one, mut two) = (TestTxn::new(&cluster, 1), TestTxn::new(&cluster, 2));
        if swap {
            std::mem::swap(&mut one.meta, &mut two.meta);
        }
        one.lock("a").await.unwrap();
        two.lock("z").await.unwrap();
        let alive = [beat(&one), beat(&two)];
        let mut waiter = one.clone();
        let first = tokio::spawn(async move { waiter.lock("z").await });
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let start = tokio::time::Instant::now();
        let mut closer = two.clone();
        let second = tokio::spawn(async move { closer.lock("a").await });
        let (victim, mut other) = if swap { (first, second) } else { (second, first) };
        let error = victim.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Deadlock);
        assert!(start.elapsed() < Duration::from_millis(200), "{:?}", start.elapsed());
        assert!((&mut other).now_or_never().is_none());
        let (loser, held) = if swap { (&one, "a") } else { (&two, "z") };
        loser.resolve(&[held], 0).await;
        other.await.unwrap().unwrap();
        alive.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

/// Sends a heartbeat every second until the task is aborted.
fn beat(txn: &TestTxn) -> tokio::task::JoinHandle<()> {
    let mut txn = txn.clone();
    let at = String::from_utf8(txn.meta.anchor.to_vec()).unwrap();
    tokio::spawn(async move {
        loop {
            let now = txn.cluster.env.clock.now().raw();
            txn.send(&at, vec![RequestKind::Heartbeat(Heartbeat { now, is_committing: false })])
                .await
                .unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    })
}

#[tokio::test(start_paused = true)]
async fn live_lock_holder_is_never_aborted() {
    let cluster = LocalCluster::new();
    let mut holder = TestTxn::new(&cluster, 1);
    holder.can_forward = true;
    holder.put("k", "v").await.unwrap();
    let alive = beat(&holder);
    // The waiters have a higher priority than the holder.
    let mut waiters = Vec::new();
    for n in 2..8 {
        let mut waiter = TestTxn::new(&cluster, n);
        (waiter.can_forward, waiter.meta.priority) = (true, u32::from(n));
        waiters.push(tokio::spawn(async move { waiter.lock("k").await.map(|_| waiter) }));
    }
    let mut reader = TestTxn::new(&cluster, 9);
    let read = tokio::spawn(async move { reader.get("k").await });
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert!(waiters.iter().all(|waiter| !waiter.is_finished()) && !read.is_finished());
    alive.abort();
    let commit_ts = holder.commit_two_phase(&["k"]).await.unwrap().commit_ts;
    holder.resolve(&["k"], commit_ts).await;
    for waiter in waiters {
        waiter.await.unwrap().unwrap().resolve(&["k"], 0).await;
    }
    assert_eq!(read.await.unwrap().unwrap().unwrap(), "v");
}

#[tokio::test(start_paused = true)]
async fn earlier_builds_wait_for_ten_seconds_and_get_an_error() {
    let cluster = LocalCluster::new();
    let mut holder = TestTxn::new(&cluster, 1);
    holder.put("k", "v").await.unwrap();
    let alive = beat(&holder);
    let start = tokio::time::Instant::now();
    let mut writer = TestTxn::new(&cluster, 3);
    let request = BatchRequest { max_wait_ms: None, ..writer.one_phase(&[("k", "w")]) };
    assert_eq!(kind_of(writer.send_raw("k", request.clone()).await), ErrorKind::LockTimeout);
    assert!(start.elapsed() >= Duration::from_secs(10));
    alive.abort();
    holder.meta.read_ts = holder.meta.write_ts;
    let commit_ts = holder.commit_two_phase(&["k"]).await.unwrap().commit_ts;
    holder.resolve(&["k"], commit_ts).await;
    // A commit reported as failed must not succeed later.
    assert_eq!(kind_of(writer.send_raw("k", request).await), ErrorKind::Aborted);
    assert_eq!(cluster.count(Space::History), 0);
}

#[tokio::test(start_paused = true)]
async fn many_intents_of_one_dead_transaction_are_resolved_together() {
    let cluster = LocalCluster::new();
    let mut lost = TestTxn::new(&cluster, 1);
    let kinds = (0..600u32).map(|n| put(&format!("k{n:03}"), "v", n + 1)).collect();
    lost.anchor("k000");
    lost.send("k000", kinds).await.unwrap();
    lost.send("k000", vec![end(false, false, &["k000"])]).await.unwrap();
    let start = tokio::time::Instant::now();
    let mut reader = TestTxn::new(&cluster, 2);
    assert!(reader.scan("a", "z", 0).await.unwrap().rows().is_empty());
    assert!(start.elapsed() < Duration::from_millis(200));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.count(Space::Lock), 0);
}

/// As waiters resend their requests, one of them must always push the holder.
#[tokio::test(start_paused = true)]
async fn waiter_detects_abandoned_intents() {
    for step in [0, 70, 150, 290] {
        let cluster = LocalCluster::new();
        TestTxn::new(&cluster, 1).put("k", "never").await.unwrap();
        let mut waiters = Vec::new();
        for n in 2..7u8 {
            let mut waiter = TestTxn::new(&cluster, n);
            waiters.push(tokio::spawn(async move {
                match n {
                    2 => waiter.lock("k").await.map(drop),
                    _ => waiter.get("k").await.map(drop),
                }
            }));
            tokio::time::sleep(Duration::from_millis(step)).await;
        }
        let all = tokio::time::timeout(Duration::from_secs(7), futures::future::join_all(waiters));
        for waiter in all.await.expect("in time") {
            waiter.unwrap().unwrap();
        }
    }
}

/// A write must not spin on an intent that cannot be resolved.
#[tokio::test(start_paused = true)]
async fn request_blocked_by_an_unresolvable_intent_fails() {
    let cluster = LocalCluster::new();
    let (mut one, mut other) = (TestTxn::new(&cluster, 1), TestTxn::new(&cluster, 2));
    one.put("k", "v").await.unwrap();
    // Resolution rejects this timestamp.
    let commit_ts = Some(Timestamp::from_raw(u64::MAX));
    let finished = Finished { commit_ts, ..Finished::default() };
    cluster.server().0.finished.learn(&one.meta.id, &finished);
    other.anchor("k");
    let refused = cluster.try_send(b"k", other.request(vec![put("k", "w", 1)])).await;
    assert_eq!(refused.unwrap_err().reason(), RangeErrorReason::Unavailable);
}

/// Like the script `writers_of_free_keys`, for one writer with tickets for both keys. It must not
/// alternate between the two queues forever.
#[tokio::test(start_paused = true)]
async fn writer_with_earlier_tickets_for_two_free_keys_proceeds() {
    let cluster = LocalCluster::new();
    let (server, other) = (cluster.server(), TestTxn::new(&cluster, 2));
    let enter =
        |at| server.0.locks.enqueue(&key(at), &other.meta, Some(LockStrength::Update), None);
    let earlier = ["a", "b"].map(|at| Ticket { key: key(at), number: enter(at).number() });
    let _later = ["a", "b"].map(enter);
    let mut txn = TestTxn::new(&cluster, 1);
    let batch =
        BatchRequest { tickets: earlier.into(), ..txn.one_phase(&[("a", "1"), ("b", "1")]) };
    assert_eq!(cluster.try_send(b"a", batch).await.expect("served").error, None);
}
