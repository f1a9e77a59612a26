//! Joint commits on a single node: timestamps, lock waits, splits, refusals and the gate.

use std::sync::Arc;
use std::time::Duration;

use kv::env::Env;
use kv::keys::Space;
use kv::mutant::Mutant;
use tokio::time::sleep;
use txn::api::RequestKind;
use txn::db::{Access, Config, Db, Replicate, Txn, TxnError, TxnOptions};
use txn_testing::{FaultTrigger, LocalCluster, ProposalFault, SendFault};

use super::end_to_end::{bytes, get};

fn single_node(cluster: &Arc<LocalCluster>, env: Env) -> Db {
    let db = Db::new(env, cluster.clone(), Config::default());
    db.detect_single_node(|| true);
    db
}

fn start() -> (Arc<LocalCluster>, Db) {
    let cluster = LocalCluster::with_splits(&["m"]);
    let db = single_node(&cluster, cluster.env.clone());
    (cluster, db)
}

/// Returns a transaction that has set `a`, `n` and `z` to 1.
fn writing(db: &Db) -> Txn {
    let mut txn = db.begin(TxnOptions::default());
    for key in ["a", "n", "z"] {
        txn.put(key.into(), bytes(1)).expect("small");
    }
    txn
}

async fn values(db: &Db) -> [i64; 3] {
    [get(db, "a").await, get(db, "n").await, get(db, "z").await]
}

fn has_staged(cluster: &LocalCluster) -> bool {
    let mut requests = cluster.sent().into_iter().flat_map(|batch| batch.requests);
    requests.any(|request| matches!(request.kind, Some(RequestKind::Stage(_))))
}

/// A read pushes the anchor's write. The writes on the other range must move with it.
#[tokio::test(start_paused = true)]
async fn a_joint_commit_is_one_batch_at_one_timestamp() {
    for mutant in [None, Some(Mutant::JointTimestampsDiffer)] {
        let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
        cluster.split("m");
        let db = single_node(&cluster, cluster.env.clone());
        let mut txn = writing(&db);
        let mut reader = db.begin(TxnOptions::default());
        assert_eq!(reader.get("a".into()).await, Ok(None));
        let before = cluster.sent().len();
        let ts = txn.commit().await.expect("committed");
        assert_eq!(cluster.count(Space::Lock) + cluster.count(Space::RangeLocal), 0);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(cluster.sent().len(), before + 1);
        let at = |ts| db.begin(TxnOptions { as_of: Some(ts), ..TxnOptions::default() });
        assert_eq!(at(ts).get("z".into()).await, Ok(Some(bytes(1))));
        let early = at(reader.read_ts()).get("z".into()).await.expect("read");
        assert_eq!(early.is_some(), mutant.is_some());
    }
}

/// After a second of waiting, the commit writes intents to keep the keys that are free.
#[tokio::test(start_paused = true)]
async fn a_joint_commit_waits_for_a_lock_on_another_range() {
    for (millis, writes_intents) in [(500, false), (3_000, true)] {
        let (cluster, db) = start();
        let mut holder = db.begin(TxnOptions::default());
        holder.read("z".into(), Access::FOR_UPDATE).await.expect("free");
        let mut txn = writing(&db);
        let commit = tokio::spawn(async move { txn.commit().await });
        sleep(Duration::from_millis(millis)).await;
        assert_eq!(cluster.count(Space::Data), 0);
        holder.rollback();
        commit.await.expect("no panic").expect("committed");
        assert_eq!((values(&db).await, has_staged(&cluster)), ([1; 3], writes_intents));
    }
}

#[tokio::test(start_paused = true)]
async fn a_joint_commit_releases_locks_on_ranges_that_it_does_not_write() {
    let (cluster, db) = start();
    let mut txn = db.begin(TxnOptions::default());
    txn.with(Replicate::Always).read("z".into(), Access::FOR_UPDATE).await.expect("free");
    txn.put("a".into(), bytes(1)).expect("small");
    assert_eq!(cluster.count(Space::Held), 1);
    txn.commit().await.expect("committed");
    assert_eq!((cluster.count(Space::Held), cluster.server().locked_keys()), (0, 0));
    assert_eq!((values(&db).await, has_staged(&cluster)), ([1, 0, 0], false));
}

#[tokio::test(start_paused = true)]
async fn a_joint_commit_follows_a_split_and_survives_a_lost_response() {
    for fate in [SendFault::Cut("p".into()), SendFault::Unanswered] {
        let (cluster, db) = start();
        cluster.meet(FaultTrigger { request: "commit".into(), fate, times: 1 });
        writing(&db).commit().await.expect("committed");
        assert_eq!((values(&db).await, has_staged(&cluster)), ([1; 3], false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_joint_commit_uses_intents() {
    let (cluster, db) = start();
    cluster.next_proposal(ProposalFault::Rejected);
    writing(&db).commit().await.expect("committed");
    assert_eq!((values(&db).await, has_staged(&cluster)), ([1; 3], true));
}

#[tokio::test(start_paused = true)]
async fn an_unknown_joint_commit_is_not_reported_as_failed() {
    for (fate, value) in [(ProposalFault::UnknownApplied, 1), (ProposalFault::UnknownLost, 0)] {
        let (cluster, db) = start();
        cluster.next_proposal(fate);
        assert_eq!(writing(&db).commit().await, Err(TxnError::Ambiguous));
        assert_eq!(values(&db).await, [value; 3]);
    }
}
