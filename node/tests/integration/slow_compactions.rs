//! Three real nodes whose compactions cannot keep up with the writes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kv::store::{StoreConfig, stats};
use node::node::NodeConfig;

use crate::cluster::{Cluster, NODES};

/// fjall halts writes at this many runs in level 0.
const HALT: u64 = 30;
/// Twice as long as the disk watch tolerates a write that nothing excuses.
const HALTED_FOR: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "takes minutes: cargo xtask large-store"]
async fn slow_compactions_delay_writes_and_stop_no_node() {
    let mut config = NodeConfig::from(StoreConfig::recommended());
    config.engine.memtable_bytes = 64 << 10;
    config.engine.compaction_pause = Duration::from_millis(500);
    let cluster = Cluster::start_nodes(config).await;
    let stores = || cluster.nodes.values().map(|node| node.node().store());
    let key = |number: usize| format!("\x03{number:06}");
    let value = |number: usize| Bytes::from(format!("{number:016000}"));
    let (began, mut written) = (Instant::now(), 0);
    let (mut halted_since, mut longest) = (None, Duration::ZERO);
    // Ends with the first write after a long halt.
    while longest < HALTED_FOR {
        let mut write = Box::pin(cluster.put(NODES[written % 3], key(written), value(written)));
        loop {
            let is_done =
                tokio::time::timeout(Duration::from_millis(100), &mut write).await.is_ok();
            stores().for_each(|store| assert!(store.failure().is_none(), "{:?}", store.failure()));
            let runs = stores().map(|store| stats::storage(store).0.level0_runs).max().unwrap();
            halted_since = (runs >= HALT).then(|| halted_since.unwrap_or_else(Instant::now));
            longest = longest.max(halted_since.map_or(Duration::ZERO, |since| since.elapsed()));
            assert!(began.elapsed() < Duration::from_secs(600), "{written} writes, {runs} runs");
            if is_done {
                break;
            }
        }
        written += 1;
    }
    eprintln!("{written} writes in {:?}, with a halt of {longest:?}", began.elapsed());
    for number in 0..written {
        assert_eq!(cluster.get(NODES[0], key(number)).await, Some(value(number)));
    }
}
