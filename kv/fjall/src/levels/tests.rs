use std::sync::Arc;

use fjall::config::BlockSizePolicy;
use fjall::{Database, KeyspaceCreateOptions};
use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::compactor::idle_strategy;

/// Levels by their number, tables and MiB.
fn levels(l0_tables: usize, used: &[(u8, u64, u64)]) -> Levels {
    let used = used.iter().map(|&(number, tables, mib)| Level { number, tables, bytes: mib << 20 });
    Levels::new(L1_BYTES, l0_tables, used.collect(), |bytes| bytes < 2 << 40)
}

fn due(levels: &Levels) -> Vec<Due> {
    levels.due(4).into_iter().map(|(due, _)| due).collect()
}

#[test]
fn tables_grow_with_their_level_but_not_at_once() {
    let mib = |tables, mib| levels(0, &[(6, tables, mib)]).table_bytes(6) >> 20;
    assert_eq!([mib(1, 10), mib(40, 640), mib(400, 64_000)], [16, 16, 160]);
    assert_eq!([mib(2_000, 1 << 20), mib(20_000, 10 << 20)], [647, 1_024]);
    assert_eq!(mib(4_000, 64_000), 64);
}

#[test]
fn the_fullest_level_is_compacted_first() {
    let store = |l0, top, next| due(&levels(l0, &[(4, 4, top), (5, 40, next), (6, 200, 5_000)]));
    assert_eq!(store(3, 60, 600), []);
    assert_eq!(store(4, 60, 600), [Due::Top]);
    assert_eq!(store(0, 70, 1_000), [Due::Deep(5), Due::Top]);
    assert_eq!(store(8, 70, 1_000), [Due::Top, Due::Deep(5)]);
    assert_eq!(store(4, 500, 600), [Due::Top, Due::Level0]);
}

#[test]
fn tiers_do_not_halt_the_compactions_below_them() {
    let store =
        |tier, base| due(&levels(0, &[(3, 1, 20), (4, 4, tier), (5, 4, base), (6, 30, 500)]));
    assert_eq!(store(200, 60), []);
    assert_eq!(store(200, 200), [Due::Deep(5)]);
    assert_eq!(store(300, 60), [Due::Deep(4)]);
}

#[test]
fn a_large_last_level_gets_all_its_upper_levels_before_it_is_merged_into() {
    let store = |l0, top| levels(l0, &[(5, 4, top), (6, 2_000, 1 << 20)]);
    let new_top = |levels: Levels| levels.new_top(4).map(|step| (step.0, step.1));
    assert_eq!(due(&store(0, 1_000)), []);
    assert_eq!([store(3, 70), store(4, 60), store(4, 70)].map(new_top), [None, None, Some((0, 4))]);
    assert_eq!(new_top(levels(4, &[(5, 4, 70), (6, 30, 500)])), None);
}

#[test]
fn a_crowded_level_is_rewritten_before_any_compaction_meets_it() {
    let rewritten = |used: &[_]| levels(0, used).rewrite().map(|step| step.0);
    assert_eq!(rewritten(&[(6, 8_000, 128_000)]), None);
    assert_eq!(rewritten(&[(6, 65_000, 1 << 20)]), Some(6));
    assert_eq!(rewritten(&[(5, 4_000, 64_000), (6, 8_000, 128_000)]), Some(5));
    assert_eq!(rewritten(&[(6, 1_000, 10)]), Some(6));
    // A rewrite would not help, and the disk has no room.
    assert_eq!(rewritten(&[(6, 17_000, 1 << 20)]), None);
    assert_eq!(rewritten(&[(6, 200_000, 3 << 20)]), None);

    let store = levels(4, &[(5, 4, 70), (6, 1_000, 500)]);
    assert_eq!((due(&store), store.new_top(4).map(|step| step.1)), (vec![], Some(4)));
    let store = levels(4, &[(4, 1, 1), (5, 50, 700), (6, 1_000, 500)]);
    assert_eq!((due(&store), store.new_top(4).is_some()), (vec![Due::Top], false));
}

/// Drives lsm-tree's real strategy, on a store that is 4,096 times smaller than its real size.
#[test]
fn a_growing_store_gets_larger_tables_and_never_starves_level_0() {
    const L1: u64 = 16 << 10;
    const KEYS: u64 = 10_000;
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    let options = KeyspaceCreateOptions::default()
        .data_block_size_policy(BlockSizePolicy::all(1 << 10))
        .compaction_strategy(idle_strategy());
    let space = db.keyspace("test", || options).unwrap();
    let now = || Levels::of(&space, L1, |_| true);
    let compact = || {
        let (levels, before) = (now(), space.tree.current_version().id());
        let changed = |result: lsm_tree::Result<()>| {
            result.unwrap();
            space.tree.current_version().id() != before
        };
        match levels.new_top(4) {
            Some(step) => changed(space.tree.compact(Arc::new(step), u64::MAX)),
            None => due(&levels).into_iter().any(|due| {
                changed(space.tree.compact(Arc::new(levels.strategy(due, 4)), u64::MAX))
            }),
        }
    };
    let key = |number: u64| xxh3_64(&number.to_le_bytes()).to_be_bytes();
    for number in 0..KEYS {
        // The first and the last key keep each level within the keys of the next.
        let key = match number {
            0 => [0; 8],
            1 => [0xff; 8],
            _ => key(number),
        };
        let value: Vec<u8> = (0..24).flat_map(|at| noise(number, at)).collect();
        space.insert(key, value).unwrap();
        if number % 250 == 249 {
            space.tree.flush_active_memtable(0).unwrap();
            while compact() {}
            assert!(now().l0_tables < 4, "{:?}", now().used);
        }
    }
    let levels = now();
    let last = levels.used.last().unwrap();
    // A table of level 1's size has 5 KiB with its last block.
    assert!(last.bytes / last.tables > 13 << 9, "{:?}", levels.used);
    assert!(!due(&levels).iter().any(|due| matches!(due, Due::Deep(_))), "{:?}", levels.used);
    assert_eq!(space.len().unwrap() as u64, KEYS);
}

fn noise(number: u64, at: u64) -> [u8; 8] {
    xxh3_64(&(number << 8 | at).to_be_bytes()).to_le_bytes()
}
