//! Tests that reach into the engine's tree.

#![expect(clippy::disallowed_methods, reason = "fjall's worker is a real thread")]

use std::ops::Range;
use std::sync::mpsc;
use std::time::Duration;

use kv::keys::Space;

use super::*;
use crate::rows::MISSES_BEFORE_NEIGHBOURS;
use crate::snapshot::NEIGHBOURS;

fn put(engine: &FjallEngine, key: u64, bytes: usize) -> Result<(), EngineError> {
    let mut batch = EngineBatch::default();
    batch.put(key.to_be_bytes().to_vec().into(), vec![7; bytes].into());
    engine.apply(batch)
}

#[test]
fn a_busy_worker_neither_deadlocks_nor_lets_the_memtable_grow() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path()).unwrap();
    let tree = &engine.space.tree;
    // The worker blocks in its next flush, as it would in a long compaction.
    let busy = tree.get_flush_lock();
    put(&engine, 0, 1).unwrap();
    engine.space.rotate_memtable().unwrap();
    // A full memtable, then more batches than the worker's queue has slots.
    for key in 0..1_200 {
        put(&engine, key, if key < 64 { 1 << 20 } else { 8 }).unwrap();
    }
    let size = tree.active_memtable().size();
    drop(busy);
    assert!(size <= MEMTABLE_BYTES, "the memtable has {size} bytes");
    let is_flushed = |_| {
        std::thread::sleep(Duration::from_millis(10));
        tree.sealed_memtable_count() == 0
    };
    assert!((0..6_000).any(is_flushed));
}

#[test]
fn a_steady_batch_adds_only_its_own_entries() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path()).unwrap();
    let sizes = |keys: Range<u64>| {
        keys.for_each(|key| put(&engine, key, 100).unwrap());
        engine.sync_with(|_| Ok(())).unwrap();
        let mut journal = vec![0; 64 << 10];
        io::Read::read_exact(&mut File::open(dir.path().join("0.jnl")).unwrap(), &mut journal)
            .unwrap();
        (engine.space.approximate_len(), kv::torn::end_of_data(&journal))
    };
    let (before, after) = (sizes(0..10), sizes(10..110));
    // fjall frames a batch with 26 bytes, and an entry with 21.
    assert_eq!((after.0 - before.0, after.1 - before.1), (100, 100 * (26 + 21 + 8 + 100)));
}

/// Misses `key` as often as its table may without caching the `next` one.
fn miss_often(engine: &FjallEngine, key: &[u8], next: &[u8]) {
    let snapshot = engine.present();
    for _ in 0..MISSES_BEFORE_NEIGHBOURS {
        engine.rows.invalidate_all(snapshot.batches);
        snapshot.get(key).unwrap();
        assert_eq!(engine.rows.get_cached(snapshot.batches, &[next]).1, [None]);
    }
}

#[test]
fn a_miss_caches_the_following_rows_as_its_snapshot_sees_them() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path()).unwrap();
    let number = |n: u64| ((Space::Data as u64) << 56) + n;
    let key = |n: u64| number(n).to_be_bytes();
    (0..600).for_each(|n| put(&engine, number(n), 1).unwrap());
    miss_often(&engine, &key(0), &key(1));
    let old = engine.present();
    put(&engine, number(5), 2).unwrap();
    engine.rows.invalidate_all(old.batches);
    engine.rows.invalidate(old.batches + 1, |note| note(xxh3_64(&key(5))));
    let new = engine.present();
    let is_cached = |n: u64| engine.rows.get_cached(new.batches, &[&key(n)]).1[0].is_some();
    old.get(&key(0)).unwrap();
    assert!(is_cached(4) && !is_cached(5));
    assert_eq!(new.get(&key(5)).unwrap().unwrap().len(), 2);
    assert_eq!((6..600).filter(|n| is_cached(*n)).count(), NEIGHBOURS);
    assert_eq!(old.get(&key(5)).unwrap().unwrap().len(), 1);
}

#[test]
fn long_random_keys_have_neighbours() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path()).unwrap();
    let key = |n: u8| [vec![Space::Data as u8; 7], vec![n; 19]].concat();
    let mut batch = EngineBatch::default();
    (0..100).for_each(|n| batch.put(key(n).into(), vec![n].into()));
    engine.apply(batch).unwrap();
    miss_often(&engine, &key(0), &key(1));
    let snapshot = engine.present();
    engine.rows.invalidate_all(snapshot.batches);
    snapshot.get(&key(0)).unwrap();
    assert!(engine.rows.get_cached(snapshot.batches, &[&key(99)[..]]).1[0].is_some());
}

#[test]
fn journals_beyond_the_hard_limit_stop_the_engine() {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions { memtable_bytes: 1 << 10, ..FjallOptions::default() };
    let engine = FjallEngine::open_with(dir.path(), &options).unwrap();
    put(&engine, 0, 2 << 10).unwrap();
    let journal = File::options().write(true).open(dir.path().join("0.jnl")).unwrap();
    journal.set_len(5 * options.journal_bytes).unwrap();
    let error = put(&engine, 1, 2 << 10).unwrap_err().to_string();
    assert!(error.contains("journals have grown to 2560 MiB"), "{error}");
}

#[test]
fn a_batch_is_applied_while_the_journal_is_synced() {
    let dir = tempfile::tempdir().unwrap();
    let engine = &FjallEngine::open(dir.path()).unwrap();
    put(engine, 0, 100).unwrap();
    std::thread::scope(|threads| {
        let slow_fsync = |_: &File| {
            let journal = std::fs::read(dir.path().join("0.jnl"))?;
            assert!(journal[..4096].windows(100).any(|bytes| bytes == [7; 100]));
            let (done, applied) = mpsc::channel();
            threads.spawn(move || done.send(put(engine, 1, 1)));
            applied.recv_timeout(Duration::from_secs(60)).expect("apply is blocked").unwrap();
            Err(io::Error::other("the disk failed"))
        };
        let error = engine.sync_with(slow_fsync).unwrap_err();
        assert!(error.to_string().contains("the disk failed"), "{error}");
    });
}

fn eventually(what: &str, is_done: impl Fn() -> bool) {
    let poll = |_| {
        std::thread::sleep(Duration::from_millis(10));
        is_done()
    };
    assert!((0..6_000).any(poll), "{what}");
}

#[test]
fn an_old_snapshot_keeps_its_entries_but_no_later_memtable() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path()).unwrap();
    put(&engine, 0, 1).unwrap();
    let old = engine.present();
    let memtables = [2, 3, 4].map(|bytes| {
        put(&engine, 0, bytes).unwrap();
        let memtable = Arc::downgrade(&engine.space.tree.active_memtable());
        engine.space.rotate_memtable_and_wait().unwrap();
        memtable
    });
    engine.space.tree.major_compact(1 << 20, u64::MAX).unwrap();
    eventually("later memtables are freed", || {
        memtables[1..].iter().all(|memtable| memtable.strong_count() == 0)
    });
    let (key, end) = (Bytes::from_static(&[0; 8]), Bytes::from_static(&[0; 9]));
    assert_eq!(old.read(&key).unwrap().unwrap().len(), 1);
    assert_eq!(old.scan_reverse(key.clone()..end).next().unwrap().unwrap().1.len(), 1);
    assert_eq!(engine.present().read(&key).unwrap().unwrap().len(), 4);
}

#[test]
fn a_long_compaction_slows_writers_and_counts_as_progress() {
    let dir = tempfile::tempdir().unwrap();
    // With assertions, compactions take a lock that the test can hold.
    let options = FjallOptions { has_assertions: true, ..FjallOptions::default() };
    let engine = &FjallEngine::open_with(dir.path(), &options).unwrap();
    let advances = || engine.progress() != engine.progress();
    std::thread::scope(|threads| {
        let halted = engine.compactor.leveled(|| {
            eventually("a compaction begins", || engine.compactor.is_advancing());
            let mut rates = Vec::new();
            while engine.compactor.level0_runs() < 30 {
                put(engine, 0, 1).unwrap();
                assert_eq!(advances(), engine.write_rate().is_some());
                rates.extend(engine.write_rate());
                engine.space.rotate_memtable_and_wait()?;
            }
            assert!(rates.len() == 4 && rates.is_sorted_by(|a, b| a > b), "{rates:?}");
            let halted = threads.spawn(|| put(engine, 0, 1));
            eventually("the batch arrives", || engine.write_rate() == Some(1));
            assert!(advances() && !halted.is_finished());
            Ok(halted)
        });
        halted.unwrap().join().unwrap().unwrap();
    });
    eventually("writers are free", || put(engine, 0, 1).is_ok() && engine.write_rate().is_none());
    assert!(!advances());
}
