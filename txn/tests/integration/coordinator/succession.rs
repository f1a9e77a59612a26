//! What a gateway can rely on after it has lost its host.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, ready};
use tokio::time::sleep;
use txn::db::{
    Access, Checkpoint, Db, Isolation, Replay, Settled, SnapshotRule, TxnOptions, Warrant,
    WarrantSource,
};
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::deferred::MOMENT;
use super::end_to_end::{bytes, db};

/// A gateway that the host no longer reaches.
struct CutOff;

impl WarrantSource for CutOff {
    fn obtain(&self, _: Warrant) -> BoxFuture<'_, Option<Warrant>> {
        ready(None).boxed()
    }

    fn conclusion(&self) -> BoxFuture<'static, bool> {
        ready(false).boxed()
    }

    fn has_taken_over(&self) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn the_rollback_of_a_host_leaves_the_commit_of_its_successor() {
    // The first delay keeps the record staged, and the second keeps an intent under a committed one.
    for delayed in ["recover", "resolve"] {
        for isolation in [Isolation::ReadCommitted, Isolation::Serializable] {
            let cluster = LocalCluster::with_splits(&["m"]);
            let (db, keys) = (db(&cluster), ["a", "z"]);
            let [mut host, mut successor] = [(); 2].map(|()| db.begin(TxnOptions::default()));
            host.set_snapshot(SnapshotRule::Level(isolation));
            for key in keys {
                host.read(key.into(), Access::FOR_UPDATE).await.unwrap();
            }
            Warrant::require(&mut host, Arc::new(CutOff), &mut None);
            let checkpoint = Checkpoint::of(&host);
            for step in [
                Replay::Begin(&checkpoint),
                Replay::Exchange(checkpoint.read_ts),
                Replay::End(&checkpoint),
            ] {
                step.apply(&mut successor).await.unwrap();
            }
            assert_eq!(&successor.meta().id, &host.meta().id);
            for key in keys {
                successor.read(key.into(), Access::FOR_UPDATE).await.unwrap();
                successor.put(key.into(), bytes(1)).unwrap();
            }
            let fate = SendFault::Late(500);
            cluster.meet(FaultTrigger { request: delayed.into(), fate, times: 1 });
            successor.commit().await.unwrap();
            sleep(MOMENT).await;
            host.rollback();
            sleep(Duration::from_secs(1)).await;
            for key in keys {
                let found = db.begin(TxnOptions::default()).get(key.into()).await.unwrap();
                assert_eq!(found, Some(bytes(1)), "{key}, {delayed}, {isolation:?}");
            }
        }
    }
}

/// A gateway that grants each warrant, and never shows that it has the outcome.
struct Granting(Db, Mutex<Vec<Warrant>>);

impl WarrantSource for Granting {
    fn obtain(&self, wanted: Warrant) -> BoxFuture<'_, Option<Warrant>> {
        let granted = self.0.warrants().grant(wanted);
        self.1.lock().unwrap().push(granted.clone());
        ready(Some(granted)).boxed()
    }

    fn conclusion(&self) -> BoxFuture<'static, bool> {
        ready(false).boxed()
    }

    fn has_taken_over(&self) -> bool {
        false
    }
}

/// Commits writes of `keys` as a host, and returns its one warrant.
async fn commit_as_host(db: &Db, keys: &[&'static str]) -> Warrant {
    let gateway = Arc::new(Granting(db.clone(), Mutex::default()));
    let mut host = db.begin(TxnOptions::default());
    keys.iter().for_each(|key| host.put((*key).into(), bytes(1)).unwrap());
    Warrant::require(&mut host, gateway.clone(), &mut None);
    host.commit().await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let [warrant] = std::mem::take(&mut *gateway.1.lock().unwrap()).try_into().unwrap();
    warrant
}

#[tokio::test(start_paused = true)]
async fn a_commit_under_an_earlier_warrant_is_found() {
    let cluster = LocalCluster::with_splits(&["m"]);
    let db = db(&cluster);
    let earlier = commit_as_host(&db, &["a"]).await;
    let later = db.warrants().for_name(&earlier).unwrap();
    assert!(earlier.outlasts(&later));
    let committed = Settled::Committed(Bytes::new());
    assert_ne!(db.warrants().settle(std::slice::from_ref(&later)).await, committed);
    assert_eq!(db.warrants().settle(&[earlier, later]).await, committed);
}

#[tokio::test(start_paused = true)]
async fn the_record_of_a_commit_stays_for_its_gateway() {
    // A host may not have heard yet that its gateway has joined.
    for is_alone in [false, true] {
        let cluster = LocalCluster::with_splits(&["m"]);
        let (host, gateway) = (db(&cluster), db(&cluster));
        host.detect_single_node(move || is_alone);
        let warrant = commit_as_host(&host, &["a", "z"]).await;
        cluster.change_lease(b"a");
        assert_eq!(gateway.warrants().settle(&[warrant]).await, Settled::Committed(Bytes::new()));
    }
}
