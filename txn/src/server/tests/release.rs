//! When a commit is released at its proposal (`server::provisional`).

use kv::ids::RangeId;

use super::*;
use crate::concurrency::{LatchSpan, ProposedCommit};
use crate::server::provisional::Release;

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
    let commit = Commit { txn: txn.meta.clone(), locked: vec![key("own")], ..Commit::default() };
    let release = Release::new(&commit, ProposedCommit::default(), 1, vec![key("k")]);
    let (latch, _) = server.latches.enter(&[LatchSpan::key(key("k"), true)]);
    let has_successors = release.part_appended(server, (RangeId(1), 1), &latch);
    let is_held = |at: &[u8]| server.locks.is_held_by(at, &txn.meta.id);
    assert!(!is_held(b"k") && is_held(b"own"));
    // ONE-PHASE-3: a second release would take this lock.
    lock("k", &txn);
    release.unlock(server);
    assert!(is_held(b"k"));
    has_successors
}

#[tokio::test(start_paused = true)]
async fn only_the_locks_of_others_announce_successors() {
    assert!(!release(None));
    assert!(release(Some("other")));
}
