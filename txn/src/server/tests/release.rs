//! When a commit is released at its proposal (`server::provisional`).

use kv::ids::RangeId;

use super::*;
use crate::concurrency::{LatchSpan, ProposedCommit, ProposedWrite};

/// Appends a write of `k` by a transaction that has also locked `own`, while another holds `other`.
/// Returns whether the commit expects successors.
fn release(other: Option<&str>) -> bool {
    let cluster = LocalCluster::new();
    let (server, txn) = (&cluster.server().0, TestTxn::new(&cluster, 1));
    let lock = |at, txn: &TestTxn| {
        server.locks.acquire(&key(at), &txn.meta, (1, LockStrength::Update), Timestamp::ZERO);
    };
    ["k", "own"].into_iter().for_each(|at| lock(at, &txn));
    other.into_iter().for_each(|at| lock(at, &TestTxn::new(&cluster, 2)));
    let writes =
        vec![ProposedWrite { key: key("k"), value: None, range: RangeId(1), is_locked: true }];
    let txn_id = txn.meta.id.clone();
    let (latch, _) = server.latches.enter(&[LatchSpan::key(key("k"), true)]);
    latch.attach(ProposedCommit { txn_id, writes, parts: 2, kept_locks: 1, ..Default::default() });
    // SERVER-PROVISIONAL-1.
    assert!(!server.part_appended(&latch, RangeId(2), 1));
    assert!(server.locks.is_held_by(b"k", &txn.meta.id));
    let has_successors = server.part_appended(&latch, RangeId(1), 1);
    let is_held = |at: &[u8]| server.locks.is_held_by(at, &txn.meta.id);
    assert!(!is_held(b"k") && is_held(b"own"));
    // ONE-PHASE-3: a second release would take this lock.
    lock("k", &txn);
    server.unlock_written(latch.commit().unwrap());
    assert!(is_held(b"k"));
    has_successors
}

#[tokio::test(start_paused = true)]
async fn only_the_locks_of_others_announce_successors() {
    assert!(!release(None));
    assert!(release(Some("other")));
}
