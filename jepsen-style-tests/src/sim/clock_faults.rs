//! Faults that concern all clocks of the cluster at once.

use std::time::Duration;

use kv::clock::Timestamp;
use kv::env::TaskScope;
use kv::range::bootstrap::META_RANGE;
use txn::db::{Condition, TxnOptions};

use crate::sim::cluster::{Cluster, EPOCH_MS, MAX_OFFSET};

/// The rows of each range that [`push_commits_ahead`] covers.
const PUSHED_ROWS: usize = 100;
/// A pushing read gives up after this time. The next one follows soon.
const PUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// Restarts all nodes with their clocks moved by `step_ms`.
pub async fn step_across_restart(cluster: &Cluster, step_ms: i64) {
    for node in cluster.ids() {
        cluster.crash(node).await;
    }
    cluster.clock_steps_ms.set(cluster.clock_steps_ms.get() + step_ms);
    for node in cluster.ids() {
        let time = cluster.time(node);
        time.set_offset_ms(time.offset_ms() + step_ms);
        cluster.restart(node);
    }
}

/// Reads every range at a future timestamp, so that the timestamp cache pushes the next writes
/// there, the catalog's included.
pub(super) fn push_commits_ahead(cluster: &Cluster) {
    // Clocks stay within 3/8 of the offset from the true time. At 3/5, the timestamp is ahead of
    // the fastest clock and within the offset of the slowest.
    let ahead_ms = EPOCH_MS + (cluster.age() + MAX_OFFSET * 3 / 5).as_millis() as u64;
    let ts = Timestamp::from_wall_ms(ahead_ms.saturating_add_signed(cluster.clock_steps_ms.get()));
    for (node, scope) in cluster.ids().into_iter().filter_map(|id| cluster.node(id)) {
        for range in node.store().held_ranges().into_iter().filter(|range| range.id() != META_RANGE)
        {
            let (mut txn, clock) =
                (node.db().begin(TxnOptions::default()), node.env().clock.clone());
            txn.require(Condition::After(ts));
            let push = async move {
                if txn.try_catch_up().await == Ok(true) {
                    // Only the entry in the timestamp cache matters.
                    clock
                        .timeout(PUSH_TIMEOUT, txn.scan(range.start, range.end, PUSHED_ROWS))
                        .await;
                }
            };
            scope.spawn("push-ahead", Box::pin(push));
        }
    }
}
