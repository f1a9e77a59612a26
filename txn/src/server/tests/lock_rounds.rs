//! A commit races the first background round of its locks (`coordinator::async_locks`). A round that
//! the commit neither stops nor awaits could replicate a lock after its release.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, Shared, pending};
use kv::clock::TimeSource;
use kv::keys::Space;
use shuttle::future::{block_on, yield_now};
use tokio::sync::oneshot;

use super::threads::Threads;
use crate::api::{BatchRequest, RequestKind};
use crate::concurrency::CacheConfig;
use crate::db::{Access, Config, Db, Isolation, StatementOptions, TxnOptions};
use crate::sync::in_orders;
use crate::testing::{LocalCluster, START_MS};

const ORDERS: usize = 400;
/// Sleeps of this length or more never end.
const SHORT: Duration = Duration::from_secs(1);

/// A frozen clock whose short sleeps end once the channel closes.
struct HeldClock(Shared<oneshot::Receiver<()>>);

impl TimeSource for HeldClock {
    fn wall_ms(&self) -> u64 {
        START_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration < SHORT { self.0.clone().map(drop).boxed() } else { pending().boxed() }
    }
}

fn is_commit(batch: &BatchRequest) -> bool {
    batch.requests.iter().any(|request| matches!(request.kind, Some(RequestKind::EndTxn(_))))
}

/// Returns whether the round ran.
async fn race() -> bool {
    let (hold, held) = oneshot::channel();
    let clock = Arc::new(HeldClock(held.shared()));
    let cluster =
        LocalCluster::within((clock, Arc::new(Threads), None), &[], CacheConfig::default());
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    let mut txn =
        db.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() });
    txn.configure(StatementOptions { protects_locks: true, ..txn.options() });
    txn.read("k".into(), Access::FOR_UPDATE).await.unwrap();
    txn.put("k".into(), "v".into()).unwrap();
    drop(hold);
    txn.commit().await.unwrap();
    // Let a stray round send its requests.
    for _ in 0..200 {
        yield_now().await;
    }
    let sent = cluster.sent();
    assert_eq!(sent.iter().position(is_commit), Some(sent.len() - 1), "{sent:?}");
    assert_eq!((cluster.count(Space::Held), cluster.server().locked_keys()), (0, 0));
    sent.len() > 2
}

#[test]
fn no_lock_round_overlaps_the_commit() {
    let rounds = Arc::new(AtomicUsize::new(0));
    let counted = rounds.clone();
    in_orders(ORDERS, move || {
        counted.fetch_add(block_on(race()).into(), Ordering::Relaxed);
    });
    let rounds = rounds.load(Ordering::Relaxed);
    assert!(0 < rounds && rounds < ORDERS, "each side must win sometimes: {rounds}");
}
