//! Intents count in the size of a range.

use std::time::Duration;

use bytes::Bytes;
use kv::placement::ResolvedZoneConfig;
use tokio::time::sleep;
use txn::db::{TxnOptions, bulk};

use super::costs::plain_seed;
use super::{KEY, holder, in_the_world};
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::ALL;

const RANGE_BYTES: u64 = 256 << 10;
const BATCH_BYTES: u64 = 64 << 10;
const BATCHES: u8 = 32;

#[tokio::test(start_paused = true)]
async fn an_uncommitted_load_is_split_as_it_grows_and_is_not_merged() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        for (node, _) in ALL.into_iter().filter_map(|id| cluster.node(id)) {
            node.store().set_default_zone_config(ResolvedZoneConfig {
                range_bytes_max: RANGE_BYTES,
                ..ResolvedZoneConfig::default()
            });
        }
        let (node, _) = cluster.node(holder(&cluster).await).unwrap();
        let key = |n: u8| Bytes::from([KEY, &[n]].concat());
        let sizes = async || -> Vec<u64> {
            let ranges = node.db().ranges(key(0)..key(BATCHES)).await.unwrap();
            ranges.iter().map(|range| range.bytes).collect()
        };
        let value = Some(Bytes::from(vec![b'x'; BATCH_BYTES as usize]));
        let mut txn = node.db().begin(TxnOptions::default());
        // The last write replaces an intent.
        for n in (0..BATCHES).chain([0]) {
            bulk::write_through(&mut txn, [(key(n), value.clone())]).await.unwrap();
            let sizes = sizes().await;
            assert!(
                sizes.iter().all(|size| *size < 4 * RANGE_BYTES),
                "no back-pressure: {sizes:?}"
            );
        }
        // Long enough for small neighbours to merge.
        sleep(Duration::from_secs(45)).await;
        let loaded = sizes().await;
        assert!(loaded.iter().all(|size| *size <= RANGE_BYTES), "{loaded:?}");
        assert!(loaded.iter().sum::<u64>() > u64::from(BATCHES) * BATCH_BYTES, "{loaded:?}");
        txn.rollback();
        txn.released().await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(sizes().await.iter().sum::<u64>(), 0);
        cluster.stop().await;
    })
    .await;
}
