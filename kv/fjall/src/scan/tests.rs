//! Compares the reads of a view with those of fjall's snapshot, over trees of every shape.

use fjall::config::{BlockSizePolicy, HashRatioPolicy, PartitioningPolicy, RestartIntervalPolicy};
use fjall::{Database, KeyspaceCreateOptions, Readable, Snapshot};
use kv::env::Rng;
use kv_sim::rng::Seeded;

use super::*;
use crate::compactor::idle_strategy;
use crate::state::LatestState;
use crate::view::{KnownMemtables, View};

const KEYS: u64 = 900;

/// Keys of several lengths, some of which are prefixes of others.
fn key(number: u64) -> Bytes {
    format!("key{:03}{}", number / 3, "-".repeat(number as usize % 3 * 70)).into()
}

fn value(rng: &Seeded) -> Vec<u8> {
    rng.next_u64().to_be_bytes().repeat([0, 1, 1, 20][rng.index(4)])
}

/// Compares random scans, and returns the number of their entries.
fn compare(space: &Keyspace, (view, own): &(Snapshot, View), rng: &Seeded) -> usize {
    for key in (0..30).map(|_| key(rng.below(KEYS))) {
        assert_eq!(own.get(&key, None).unwrap(), view.get(space, &key).unwrap(), "{key:?}");
    }
    let mut count = 0;
    for _ in 0..6 {
        let first = rng.below(KEYS);
        let start = if rng.below(12) == 0 { Bytes::new() } else { key(first) };
        let span = start..key(first + 1 + rng.below([3, 150][rng.index(2)]));
        let limit = [1 + rng.index(20), usize::MAX][rng.index(2)];
        let entries = view.range::<&[u8], _>(space, &span.start[..]..&span.end[..]).take(limit);
        let entries = entries.map(|entry| entry.into_inner().unwrap());
        let expected: Vec<_> = entries.map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
        let entries = own.range(&span.start[..]..&span.end[..]).take(limit).map(Result::unwrap);
        assert!(
            entries.map(|it| (it.key.user_key.to_vec(), it.value.to_vec())).eq(expected.clone())
        );
        let Some(sources) = &own.sources else { continue };
        let mut found = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            found.push((key.to_vec(), value.to_vec()));
            Ok(if found.len() == limit {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        };
        let flow = sources.visit(&span, None, |error| panic!("{error}"), &mut visit).unwrap();
        assert_eq!(flow.is_break(), found.len() == limit);
        assert!(found == expected, "{span:?}, {} entries for {}", found.len(), expected.len());
        count += found.len();
    }
    count
}

fn check_scans(seed: u64, options: KeyspaceCreateOptions) {
    let (dir, rng) = (tempfile::tempdir().unwrap(), &Seeded::new(seed));
    let db = Database::builder(dir.path()).worker_threads(1).open().unwrap();
    let space = db.keyspace("test", || options.compaction_strategy(idle_strategy())).unwrap();
    let (tree, mut count) = (&space.tree, 0);
    let mut snapshots: Vec<(Snapshot, View)> = Vec::new();
    let (mut known, latest) = (KnownMemtables::default(), LatestState::default());
    for round in 0..24 {
        for _ in 0..200 {
            // A few keys get versions that fill several blocks.
            let key = key(if rng.below(4) == 0 { rng.below(3) * 300 } else { rng.below(KEYS) });
            match rng.below(4) {
                0 => space.remove(&key[..]).unwrap(),
                _ => space.insert(&key[..], value(rng)).unwrap(),
            }
        }
        match round % 8 {
            // Without a request to the worker, these stay sealed until the next flush.
            0 | 2 | 7 if round > 0 => drop(tree.rotate_memtable().unwrap()),
            1 | 3 => tree.flush_active_memtable(0).unwrap(),
            // This makes one run of many tables, without versions that the open snapshots see
            // (FJALL-SCAN-1).
            5 => tree.major_compact(8 << 10, snapshots[0].0.seqno()).unwrap(),
            6 => {
                let mut tables = tree.ingestion().unwrap();
                for key in (rng.below(KEYS / 2)..KEYS).step_by(7).map(key) {
                    match rng.below(4) {
                        0 => tables.write_tombstone(&key[..]).unwrap(),
                        _ => tables.write(&key[..], value(rng)).unwrap(),
                    }
                }
                tables.finish().unwrap();
            }
            _ => {}
        }
        let view = db.snapshot();
        let own = View::capture(&space, view.seqno(), &mut known, &latest);
        assert!(own.sources.is_some());
        snapshots.push((view, own));
        if snapshots.len() > 4 {
            snapshots.remove(0);
        }
        count += snapshots.iter().map(|snapshot| compare(&space, snapshot, rng)).sum::<usize>();
    }
    assert!(count > 5_000, "{count}");
    let view = db.snapshot();
    let own = View::capture(&space, view.seqno(), &mut KnownMemtables::default(), &latest);
    assert!(own.sources.is_none(), "the sealed memtable is unknown");
    compare(&space, &(view, own), rng);
}

#[test]
fn scans_in_place_match_those_of_fjall() {
    check_scans(1, KeyspaceCreateOptions::default());
}

#[test]
fn scans_in_place_cross_tiny_blocks_and_index_partitions() {
    let options = KeyspaceCreateOptions::default()
        .data_block_size_policy(BlockSizePolicy::all(200))
        .data_block_restart_interval_policy(RestartIntervalPolicy::new([1, 3]))
        .data_block_hash_ratio_policy(HashRatioPolicy::all(1.0))
        .index_block_partitioning_policy(PartitioningPolicy::all(true));
    check_scans(2, options);
}
