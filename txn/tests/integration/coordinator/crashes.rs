//! Crashes the gateway at every point of a commit, and checks atomicity and progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv::env::{Env, TaskScope};
use txn::db::{Config, Db, TxnOptions};
use txn_testing::{CrashableScope, FaultTrigger, LocalCluster, SendFault};

use super::end_to_end::{bytes, db, get};

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_moment_of_a_commit_leaves_all_or_nothing() {
    let mut seen = [0; 2];
    for moment in 0..24 {
        let cluster = LocalCluster::with_splits(&["m"]);
        cluster.set_apply_delay(Duration::from_millis(50));
        // The batches are sent together. The one without the record is delayed, and arrives only if
        // the gateway is still alive.
        cluster.meet(FaultTrigger { request: "put".into(), fate: SendFault::Late(100), times: 1 });
        let scope = Arc::new(CrashableScope::default());
        let env = Env { tasks: scope.clone(), ..cluster.env.clone() };
        let gateway = Db::new(env, cluster.clone(), Config::default());
        let acknowledged = Arc::new(AtomicBool::new(false));
        let acknowledge = acknowledged.clone();
        scope.spawn(
            "client",
            Box::pin(async move {
                let mut txn = gateway.begin(TxnOptions::default());
                for key in ["a", "z"] {
                    txn.put(key.into(), bytes(1)).expect("small");
                }
                acknowledge.store(txn.commit().await.is_ok(), Ordering::Relaxed);
            }),
        );
        tokio::time::sleep(Duration::from_millis(moment * 10 + 5)).await;
        scope.crash();

        let others = db(&cluster);
        let begun = tokio::time::Instant::now();
        let found = get(&others, "a").await;
        assert!(begun.elapsed() < Duration::from_secs(8), "{:?}", begun.elapsed());
        assert_eq!(get(&others, "z").await, found, "crashed after {} ms", moment * 10 + 5);
        assert!(
            found == 1 || !acknowledged.load(Ordering::Relaxed),
            "what was acknowledged is lost"
        );
        seen[found as usize] += 1;

        let mut txn = others.begin(TxnOptions::default());
        for key in ["a", "z"] {
            txn.put(key.into(), bytes(2)).expect("small");
        }
        txn.commit().await.expect("nothing is in the way");
        assert_eq!((get(&others, "a").await, get(&others, "z").await), (2, 2));
    }
    assert!(seen.iter().all(|n| *n > 3), "{seen:?}");
}
