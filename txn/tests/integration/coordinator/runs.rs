//! Large changes as sorted runs, with the real server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::keys::Space;
use kv::mutant::Mutant;
use txn::db::{
    Access, Config, Db, Isolation, LockStrength, RowLock, StatementOptions, Txn, TxnError,
    TxnHandle, TxnOptions, bulk,
};
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

/// Just enough for a run.
const KEYS: usize = 2_100;

fn db(cluster: &Arc<LocalCluster>) -> Db {
    Db::new(cluster.env.clone(), cluster.clone(), Config::default())
}

fn begin(cluster: &Arc<LocalCluster>) -> Txn {
    db(cluster).begin(TxnOptions::default())
}

fn key(n: usize) -> Bytes {
    format!("k{n:06}").into()
}

fn writes(step: usize, value: Option<&'static str>) -> Vec<(Bytes, Option<Bytes>)> {
    (0..KEYS).map(|n| (key(n * step), value.map(Bytes::from))).collect()
}

fn entries(value: &'static str) -> Vec<(Bytes, Bytes)> {
    (0..KEYS).map(|n| (key(n), value.into())).collect()
}

async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

async fn set(cluster: &Arc<LocalCluster>, keys: impl Iterator<Item = usize>, value: &'static str) {
    let mut txn = begin(cluster);
    keys.for_each(|n| txn.put(key(n), value.into()).unwrap());
    txn.commit().await.unwrap();
    pause(1).await;
}

/// Counts the keys that have a value.
async fn count(txn: &mut TxnHandle, value: &str) -> usize {
    let rows = txn.scan("a".into(), "z".into(), usize::MAX).await.unwrap();
    rows.iter().filter(|row| row.value == value).count()
}

async fn assert_clean(cluster: &Arc<LocalCluster>) {
    pause(5_000).await;
    let left = [Space::Lock, Space::RangeLocal].map(|space| cluster.count(space));
    assert_eq!((left, cluster.server().locked_keys()), ([0, 0], 0));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_key_costs_a_few_log_bytes_and_no_lookup() {
    let cluster = LocalCluster::new();
    set(&cluster, 0..3 * KEYS, "a value of twenty-four b").await;
    cluster.take_work();
    let mut txn = begin(&cluster);
    bulk::write_sorted(&mut txn, writes(3, None)).await.unwrap();
    txn.commit().await.unwrap();
    let written = cluster.take_work();
    assert_clean(&cluster).await;
    let resolved = cluster.take_work();
    assert_eq!(count(&mut begin(&cluster), "a value of twenty-four b").await, 2 * KEYS);
    assert_eq!(cluster.count(Space::History), KEYS);
    // The range has no version as new as the run, so the run reads none.
    assert!(written.lookups + written.scanned < 10, "{written:?}");
    // The commit resolves the anchor together with the record.
    assert_eq!((written.run_entries, resolved.run_entries), (KEYS, 3 * (KEYS - 1)));
    assert!(written.single_entries + resolved.single_entries < 10, "{written:?} {resolved:?}");
    assert!(
        written.log_bytes < 8 * KEYS && resolved.log_bytes < 20 * KEYS,
        "{written:?} {resolved:?}"
    );
    // Two scans of the intents, and one of three versions for each.
    assert!(resolved.lookups < 10 && resolved.scanned < 5 * KEYS + 10, "{resolved:?}");
}

#[tokio::test(start_paused = true)]
async fn sparse_keys_are_looked_up_instead_of_scanned() {
    let cluster = LocalCluster::new();
    let mut txn = begin(&cluster);
    set(&cluster, 0..8 * KEYS, "old").await;
    cluster.take_work();
    bulk::write_sorted(&mut txn, writes(8, Some("new"))).await.unwrap();
    pause(1).await;
    let work = cluster.take_work();
    assert!(work.lookups <= KEYS && work.scanned < KEYS, "{work:?}");
    txn.commit().await.unwrap();
    assert_eq!(count(&mut begin(&cluster), "new").await, KEYS);
}

#[tokio::test(start_paused = true)]
async fn a_write_between_the_keys_of_a_run_does_not_wait() {
    let cluster = LocalCluster::new();
    let mut large = begin(&cluster);
    bulk::write_sorted(&mut large, writes(2, Some("large"))).await.unwrap();
    pause(1).await;
    assert_eq!(cluster.count(Space::Lock), KEYS);
    let began = cluster.env.clock.monotonic();
    set(&cluster, [7].into_iter(), "small").await;
    assert_eq!(cluster.env.clock.monotonic() - began, Duration::from_millis(1));
    large.commit().await.unwrap();
    assert_eq!(count(&mut begin(&cluster), "small").await, 1);
}

/// Returns how many keys have the large transaction's value, after another has held some.
async fn after_contention(cluster: &Arc<LocalCluster>) -> usize {
    set(cluster, [9].into_iter(), "old").await;
    let (mut large, mut small) = (begin(cluster), begin(cluster));
    bulk::write_through(&mut small, [(key(5), Some("small".into()))]).await.unwrap();
    small.read(key(9), Access::FOR_UPDATE).await.unwrap();
    bulk::write_sorted(&mut large, writes(1, Some("large"))).await.unwrap();
    pause(1).await;
    assert_eq!(cluster.count(Space::Lock), KEYS - 1);
    let small = async {
        pause(100).await;
        small.commit().await.unwrap()
    };
    let (large, small) = tokio::join!(large.commit(), small);
    assert!(large.unwrap() > small || cluster.env.mutant.is_some());
    count(&mut begin(cluster), "large").await
}

#[tokio::test(start_paused = true)]
async fn only_the_contended_keys_of_a_run_wait() {
    assert_eq!(after_contention(&LocalCluster::new()).await, KEYS);
    let mutant = LocalCluster::with_mutant(Mutant::RunLeftoversDropped);
    assert_eq!(after_contention(&mutant).await, KEYS - 2);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_in_a_run_waits_for_a_key_share_lock_and_an_update_does_not() {
    for (value, intents) in [(None, KEYS - 1), (Some("new"), KEYS)] {
        let cluster = LocalCluster::new();
        set(&cluster, [3].into_iter(), "old").await;
        let (mut large, mut holder) = (begin(&cluster), begin(&cluster));
        let lock = RowLock { strength: LockStrength::KeyShare, ..RowLock::UPDATE };
        holder.read(key(3), Access::Lock(lock)).await.unwrap();
        bulk::write_sorted(&mut large, writes(1, value)).await.unwrap();
        pause(1).await;
        assert_eq!(cluster.count(Space::Lock), intents);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_lands_above_newer_versions_and_reads_also_after_a_split() {
    for is_read in [false, true] {
        let cluster = LocalCluster::new();
        let mut large = begin(&cluster);
        pause(10).await;
        let mut other = begin(&cluster);
        match is_read {
            true => drop(other.get(key(2_000)).await.unwrap()),
            false => other.put(key(2_000), "other".into()).unwrap(),
        }
        let other = other.commit().await.unwrap();
        cluster.split("k001000");
        bulk::write_sorted(&mut large, writes(1, Some("large"))).await.unwrap();
        assert!(large.commit().await.unwrap() > other, "read: {is_read}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_does_not_write_a_row_that_changed_after_its_lock_was_lost() {
    let cluster = LocalCluster::new();
    set(&cluster, [3].into_iter(), "old").await;
    let options = TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() };
    let mut large = db(&cluster).begin(options);
    large.configure(StatementOptions { protects_locks: true, ..large.options() });
    large.read(key(3), Access::FOR_UPDATE).await.unwrap();
    cluster.change_lease(b"k");
    set(&cluster, [3].into_iter(), "other").await;
    bulk::write_sorted(&mut large, writes(1, Some("large"))).await.unwrap();
    assert!(large.commit().await.unwrap_err().is_retry());
    assert_eq!(count(&mut begin(&cluster), "other").await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_savepoint_restores_an_earlier_run() {
    let cluster = LocalCluster::with_splits(&["k000700"]);
    let mut txn = begin(&cluster);
    txn.put(key(1), "buffered".into()).unwrap();
    bulk::write_sorted(&mut txn, writes(1, Some("first"))).await.unwrap();
    let savepoint = txn.savepoint().unwrap();
    bulk::write_sorted(&mut txn, writes(2, Some("second"))).await.unwrap();
    assert_eq!(count(&mut txn, "second").await, KEYS);
    txn.rollback_to(savepoint).unwrap();
    assert_eq!(count(&mut txn, "first").await, KEYS);
    txn.commit().await.unwrap();
    assert_clean(&cluster).await;
    assert_eq!(
        (count(&mut begin(&cluster), "first").await, cluster.count(Space::Data)),
        (KEYS, KEYS)
    );
}

#[tokio::test(start_paused = true)]
async fn inserts_report_exactly_their_duplicates_however_they_are_delivered() {
    let faults =
        [SendFault::Lost, SendFault::Unanswered, SendFault::Unreachable, SendFault::Cut(key(500))];
    for fault in faults.into_iter().map(Some).chain([None]) {
        let cluster = LocalCluster::new();
        set(&cluster, [4, 6, 900].into_iter(), "old").await;
        let mut txn = begin(&cluster);
        txn.delete(key(6)).unwrap();
        txn.put(key(8), "old".into()).unwrap();
        match fault.clone() {
            Some(fate) => cluster.meet(FaultTrigger { request: "put run".into(), fate, times: 1 }),
            None => cluster.deliver_twice(),
        }
        bulk::insert_sorted(&mut txn, entries("new")).await.unwrap();
        let taken = bulk::confirm_inserts(&mut txn).await.unwrap();
        let positions: Vec<_> = taken.iter().map(|taken| taken.position).collect();
        assert_eq!(positions, [4, 8, 900], "{fault:?}");
        txn.commit().await.unwrap();
        assert_eq!(count(&mut begin(&cluster), "new").await, KEYS - 3, "{fault:?}");
        assert_clean(&cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_insert_waits_for_an_open_insert_of_its_key() {
    for commits in [true, false] {
        let cluster = LocalCluster::new();
        let (mut large, mut small) = (begin(&cluster), begin(&cluster));
        bulk::write_through(&mut small, [(key(5), Some("small".into()))]).await.unwrap();
        bulk::insert_sorted(&mut large, entries("large")).await.unwrap();
        let end = async {
            pause(100).await;
            if commits {
                small.commit().await.unwrap();
            }
            small.rollback();
        };
        let (taken, ()) = tokio::join!(bulk::confirm_inserts(&mut large), end);
        assert_eq!(taken.unwrap().len(), usize::from(commits));
    }
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_inserts_and_unsorted_writes_are_refused() {
    let cluster = LocalCluster::new();
    let mut txn = begin(&cluster);
    let unsorted = bulk::write_sorted(&mut txn, vec![(key(1), None), (key(1), None)]).await;
    assert!(matches!(unsorted, Err(TxnError::Invalid(_))));
    bulk::insert_sorted(&mut txn, entries("new")).await.unwrap();
    assert!(matches!(txn.commit().await, Err(TxnError::Invalid(_))));
    assert_clean(&cluster).await;
    assert_eq!(cluster.count(Space::Data), 0);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_with_intents_locks_other_local_keys_without_requests() {
    let cluster = LocalCluster::new();
    set(&cluster, [1, 3].into_iter(), "old").await;
    let gateway = db(&cluster).beside(cluster.server().local_server());
    let mut large = gateway.begin(TxnOptions::default());
    bulk::write_sorted(&mut large, writes(2, Some("large"))).await.unwrap();
    // The first read of its own intent confirms the record.
    assert_eq!(large.read(key(0), Access::FOR_UPDATE).await.unwrap().unwrap(), "large");
    let before = cluster.sent().len();
    assert_eq!(large.read(key(1), Access::FOR_UPDATE).await.unwrap().unwrap(), "old");
    assert_eq!(cluster.sent().len(), before);
    let values = large.read_many(&[2, 3, 4].map(key), Access::FOR_UPDATE).await.unwrap();
    assert_eq!(values, ["large", "old", "large"].map(|value| Some(Bytes::from(value))));
    let at_once = RowLock { policy: txn::db::WaitPolicy::Error, ..RowLock::UPDATE };
    for n in [1, 3] {
        assert_eq!(
            begin(&cluster).read(key(n), Access::Lock(at_once)).await,
            Err(TxnError::Locked)
        );
    }
    large.commit().await.unwrap();
    assert_clean(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_kept_row_does_not_hide_a_write_that_has_left_the_buffer() {
    let cluster = LocalCluster::new();
    set(&cluster, [1].into_iter(), "old").await;
    let options = TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() };
    let mut txn = db(&cluster).begin(options);
    assert_eq!(txn.read(key(1), Access::FOR_UPDATE).await.unwrap().unwrap(), "old");
    bulk::write_through(&mut txn, [(key(1), Some("new".into()))]).await.unwrap();
    // This read confirms the record, so that the next one could do without a request.
    assert_eq!(txn.get(key(1)).await.unwrap().unwrap(), "new");
    assert_eq!(txn.read(key(1), Access::FOR_UPDATE).await.unwrap().unwrap(), "new");
}
