//! Nodes that restart from an old image of their disk.

use std::time::Duration;

use kv::failure::FailureKind;
use kv::ids::NodeId;
use tokio::time::sleep;

use super::{holder, in_the_world};
use jepsen_style_tests::nemesis::{Action, Fault};
use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::restore::Restore;
use jepsen_style_tests::sim::settings::ALL;

#[tokio::test(start_paused = true)]
async fn a_restored_store_is_refused_and_the_real_one_is_accepted_again() {
    in_the_world(async {
        let cluster = Cluster::start(super::costs::plain_seed(), None, None).await;
        let node = holder(&cluster).await;
        let failure = |id: NodeId| cluster.node(id).unwrap().0.store().failure().map(|f| f.kind);
        let (mut restore, fault) = (Restore::default(), Fault::RestoreStore(node));
        restore.follow(&cluster, &Action::Inflict(fault.clone())).await;
        sleep(Duration::from_secs(5)).await;
        // The peers' knowledge survives a power loss.
        for id in ALL {
            cluster.crash(id).await;
        }
        ALL.into_iter().for_each(|id| cluster.restart(id));
        restore.advance(&cluster).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(failure(node), Some(FailureKind::Outdated));

        restore.follow(&cluster, &Action::Heal(fault)).await;
        sleep(Duration::from_secs(3)).await;
        assert!(ALL.into_iter().all(|id| failure(id).is_none()));
        cluster.stop().await;
        assert_eq!(*cluster.faults.borrow(), Vec::<String>::new());
    })
    .await;
}
