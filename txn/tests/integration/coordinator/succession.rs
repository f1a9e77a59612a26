//! A host that has not heard of its successor cleans up under the ID that both have.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, ready};
use tokio::time::sleep;
use txn::db::{CommitTicket, Isolation, Replay, TicketSource, TxnOptions};
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::deferred::MOMENT;
use super::end_to_end::{bytes, db};

/// A gateway that the host no longer reaches.
struct CutOff;

impl TicketSource for CutOff {
    fn obtain(&self, _: CommitTicket) -> BoxFuture<'_, Option<CommitTicket>> {
        ready(None).boxed()
    }

    fn announce_effect(&self) -> BoxFuture<'_, bool> {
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
            host.set_isolation(isolation);
            for key in keys {
                host.get_for_update(key.into()).await.unwrap();
            }
            host.commit_through(Arc::new(CutOff), &mut None);
            let trace = host.trace();
            for step in
                [Replay::Begin(&trace), Replay::Exchange(trace.read_ts), Replay::End(&trace)]
            {
                successor.replay(step).await.unwrap();
            }
            assert_eq!(successor.id(), host.id());
            for key in keys {
                successor.get_for_update(key.into()).await.unwrap();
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
