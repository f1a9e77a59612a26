//! Tests of reads: buffer overlay, range boundaries and refreshes.

use bytes::Bytes;
use kv::api::SendError;
use kv::mutant::Mutant;
use txn::api::{ErrorKind, RequestKind};
use txn::db::{Access, Config, TxnError, TxnOptions};
use txn::mvcc::Order;

use super::fake::{Fate, World};

fn b(text: &'static str) -> Bytes {
    text.into()
}

/// A range may begin at any key, also right before the end of a scan.
#[tokio::test(start_paused = true)]
async fn a_reverse_scan_finds_the_range_that_ends_it() {
    let splits = ["c", "c\0", "c\0\0", "cz", "d", "d\0"];
    let world = World::new(&splits);
    for key in splits {
        world.write(key, "1");
    }
    let ends = ["c", "c\0", "c\0\0", "c\0\0\0", "ca", "cz", "cz\0", "d", "d\0", "d\u{1}", "e"];
    for end in ends {
        let mut txn = world.db().begin(TxnOptions::default());
        let rows = txn
            .read_span((b("a"), b(end)), Order::Descending, 99, Access::Plain)
            .await
            .expect("fine")
            .to_vec();
        let keys: Vec<Bytes> = rows.into_iter().map(|row| row.key).collect();
        let below: Vec<Bytes> =
            splits.iter().rev().filter(|key| **key < end).map(|k| b(k)).collect();
        assert_eq!(keys, below, "{end:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_that_never_stops_moving_ends_at_the_deadline() {
    let world = World::new(&[]);
    world.hook(|_| Fate::Lost(SendError::Moved));
    let mut txn = world.db().begin(TxnOptions::default());
    assert_eq!(txn.get(b("a")).await, Err(TxnError::Unavailable));
    let spent = world.env.clock.monotonic().as_secs();
    assert!((9..=10).contains(&spent), "{spent} s");
}

#[tokio::test(start_paused = true)]
async fn an_uncertain_first_read_just_moves() {
    let world = World::new(&[]);
    let mut txn = world.db().begin(TxnOptions::default());
    let before = txn.read_ts();
    world.write("a", "1");
    assert_eq!(txn.get(b("a")).await, Ok(Some(b("1"))));
    assert!(txn.read_ts() > before);
    assert_eq!(world.take_log(), ["get@1"]);
}

#[tokio::test(start_paused = true)]
async fn a_later_uncertain_read_refreshes_the_earlier_ones_on_every_range() {
    let world = World::new(&["c", "e"]);
    world.write("a", "1");
    let mut txn = world.db().begin(TxnOptions::default());
    txn.get(b("a")).await.expect("fine");
    txn.scan(b("b"), b("d"), 9).await.expect("fine");
    world.write("f", "2");
    assert_eq!(txn.get(b("f")).await, Ok(Some(b("2"))));
    assert_eq!(
        world.take_log(),
        ["get@1", "scan@1", "scan@2", "get@3", "refresh@1", "refresh@1", "refresh@2", "get@3"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_changed_read_fails_the_refresh_and_the_transaction() {
    let world = World::new(&[]);
    world.write("a", "1");
    let mut txn = world.db().begin(TxnOptions::default());
    txn.get(b("a")).await.expect("fine");
    world.write("a", "2");
    world.write("b", "2");
    assert!(txn.get(b("b")).await.expect_err("skewed").is_retry());
    assert!(txn.get(b("c")).await.expect_err("dead").is_retry());
    assert!(txn.commit().await.expect_err("dead").is_retry());

    let mutated = world.clone().with_mutant(Mutant::SkipReadRefresh);
    let mut txn = mutated.db().begin(TxnOptions::default());
    txn.get(b("a")).await.expect("fine");
    world.write("a", "3");
    world.write("b", "3");
    assert_eq!(txn.get(b("b")).await, Ok(Some(b("3"))), "the mutant does not notice");
}

#[tokio::test(start_paused = true)]
async fn timestamp_advances_are_bounded_per_request() {
    let world = World::new(&[]);
    let env = world.env.clone();
    world.hook(move |_| Fate::Refused(ErrorKind::RetryAt, env.clock.now().raw()));
    let mut txn = world.db().begin(TxnOptions::default());
    assert!(txn.get(b("a")).await.expect_err("never settles").is_retry());
    assert_eq!(world.take_log().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn observed_timestamps_are_the_first_of_each_node() {
    let world = World::new(&["m"]);
    let mut txn = world.db().begin(TxnOptions::default());
    let begun = txn.read_ts().raw();
    for key in ["a", "z", "b", "y"] {
        txn.get(b(key)).await.expect("fine");
    }
    let log = std::mem::take(&mut world.state.lock().expect("no panic").log);
    let seen: Vec<Vec<u64>> =
        log.iter().map(|(_, batch)| batch.observed.iter().map(|o| o.node_id).collect()).collect();
    assert_eq!(seen, [vec![99], vec![99, 1], vec![99, 1, 2], vec![99, 1, 2]]);
    assert_eq!(log[3].1.observed[0].ts, begun);
    assert_eq!(log[2].1.observed[1], log[3].1.observed[1]);
    assert!(log.iter().all(|(_, batch)| batch.observed_ts == 0));
    assert!(log[0].1.can_forward && !log[1].1.can_forward);
}

#[tokio::test(start_paused = true)]
async fn many_read_spans_are_condensed_but_still_covered() {
    let world = World::new(&[]);
    let db = world.db_with(Config { max_read_spans: 2, ..Config::default() });
    let mut txn = db.begin(TxnOptions::default());
    for key in ["k/a", "k/c", "k/e", "k/g", "k/i"] {
        txn.get(b(key)).await.expect("fine");
    }
    world.take_log();
    world.write("z", "1");
    txn.get(b("z")).await.expect("fine");
    let log = std::mem::take(&mut world.state.lock().expect("no panic").log);
    let refreshed: Vec<_> =
        log[1].1.requests.iter().map(|r| r.kind.clone().expect("a kind")).collect();
    assert!(refreshed.len() <= 2);
    for key in ["k/a", "k/c", "k/e", "k/g", "k/i"] {
        let covers = |kind: &RequestKind| matches!(kind, RequestKind::Refresh(r) if r.span.start <= key && b(key) < r.span.end);
        assert!(refreshed.iter().any(covers), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resume_key_outside_of_the_span_is_refused() {
    use futures::future::BoxFuture;
    use kv::rpc::RangeStatus;

    use txn::api::{BatchProtocol, BatchRequest, BatchResponse, Response};
    struct Liar(World);
    impl kv::api::Routing<BatchProtocol> for Liar {
        fn split(&self, key: Bytes) -> BoxFuture<'static, Result<(), SendError>> {
            kv::api::Routing::split(&self.0, key)
        }
        fn status(&self, key: Bytes) -> BoxFuture<'static, Result<RangeStatus, SendError>> {
            self.0.status(key)
        }
        fn lookup(
            &self,
            key: Bytes,
            deadline: std::time::Duration,
        ) -> BoxFuture<'static, Result<kv::range::descriptor::RangeDescriptor, SendError>> {
            self.0.lookup(key, deadline)
        }
        fn send(
            &self,
            _: kv::range::descriptor::RangeDescriptor,
            _: std::sync::Arc<BatchRequest>,
            _: bool,
            _: std::time::Duration,
        ) -> BoxFuture<'static, Result<(BatchResponse, kv::ids::NodeId), SendError>> {
            let response = Response { resume: b("a"), ..Response::default() };
            let response = BatchResponse { responses: vec![response], ..BatchResponse::default() };
            Box::pin(async move { Ok((response, kv::ids::NodeId(1))) })
        }
    }
    let world = World::new(&[]);
    let routing = std::sync::Arc::new(Liar(world.clone()));
    let db = txn::db::Db::new(world.env.clone(), routing, Config::default());
    let scanned = db.begin(TxnOptions::default()).scan(b("a"), b("c"), 5).await;
    assert!(matches!(scanned, Err(TxnError::Invalid(_))));
    let scanned = db
        .begin(TxnOptions::default())
        .read_span((b("a"), b("c")), Order::Descending, 5, Access::Plain)
        .await;
    assert!(matches!(scanned, Err(TxnError::Invalid(_))));
}

#[tokio::test(start_paused = true)]
async fn many_keys_follow_ranges_that_move_and_keep_the_bounds_of_a_batch() {
    let world = World::new(&[]);
    let mut txn = world
        .db_with(Config { batch_requests: 3, ..Config::default() })
        .begin(TxnOptions::default());
    let (mover, mut batches) = (world.clone(), 0);
    world.hook(move |_| {
        batches += 1;
        if batches == 2 {
            mover.split(&["e"]);
        }
        Fate::Normal
    });
    let keys: Vec<Bytes> = ["a", "b", "c", "d", "e", "f", "g"].map(b).into();
    assert_eq!(txn.read_many(&keys, Access::Plain).await, Ok(vec![None; 7]));
    let expected = ["get get get@1", "get get get@1", "get@1", "get get get@2"];
    assert_eq!(world.take_batches(), expected, "the second one was refused");
}
