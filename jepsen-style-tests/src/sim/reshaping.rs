//! Splits and merges ranges at random.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kv::env::Rng;

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;

/// Longest time between two splits.
const SPLIT_PAUSE: Duration = Duration::from_secs(8);
/// Longest time between two merges or re-splits.
const MERGE_PAUSE: Duration = Duration::from_secs(5);
/// Merges and such splits of a seed.
const MAX_MERGES: usize = 20;
/// Splits of a seed.
const MAX_SPLITS: usize = 10;

/// Splits ranges at random during the load, regardless of faults.
pub(crate) async fn split(cluster: Rc<Cluster>, seed: u64, mut keys: Vec<Bytes>) {
    let rng = SeedRng::stream(seed, "splits", 0);
    rng.shuffle(&mut keys);
    keys.truncate(MAX_SPLITS);
    for key in keys {
        tokio::time::sleep(rng.duration_between(Duration::ZERO, SPLIT_PAUSE)).await;
        if let Some((node, scope)) = cluster.node(NODES[rng.below(NODES.len() as u64) as usize]) {
            let router = node.router().clone();
            let work = async move {
                // A split that fails for its faults leaves the range as it is; that is all right.
                let _ = router.split(key).await;
            };
            kv::env::TaskScope::spawn(&scope, "split", Box::pin(work));
        }
    }
}

/// In two thirds of the seeds, randomly merges and re-splits ranges during faults.
pub(crate) async fn merge(cluster: Rc<Cluster>, seed: u64, keys: Vec<Bytes>, end: Duration) {
    let rng = SeedRng::stream(seed, "merges", 0);
    if rng.below(3) == 0 || keys.is_empty() {
        return;
    }
    for _ in 0..MAX_MERGES {
        tokio::time::sleep(rng.duration_between(Duration::ZERO, MERGE_PAUSE)).await;
        let (key, is_split) = (rng.pick(&keys).clone(), rng.below(3) == 0);
        let node = cluster.node(NODES[rng.below(NODES.len() as u64) as usize]);
        if cluster.age() > end {
            return;
        }
        let Some((node, scope)) = node else { continue };
        let router = node.router().clone();
        let work = async move {
            // The change may legitimately fail.
            match is_split {
                true => drop(router.split(key).await),
                false => drop(router.merge(key).await),
            }
        };
        kv::env::TaskScope::spawn(&scope, "merge", Box::pin(work));
    }
}
