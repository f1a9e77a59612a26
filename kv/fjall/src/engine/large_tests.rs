//! Tests of stores with very many tables, or with the options of earlier releases.

#![expect(clippy::disallowed_methods, reason = "compactions run on real threads")]

use std::time::Instant;

use fjall::compaction::Leveled;
use kv::engine::{BulkOp, RunBuilder};
use kv::keys::Space;
use lsm_tree::compaction::PullDown;

use super::*;

const VALUE_BYTES: u64 = 1 << 10;

fn key(number: u64) -> Bytes {
    [&[Space::Data as u8][..], &number.to_be_bytes()].concat().into()
}

/// A value that fills a block of its own and does not compress.
fn value(number: u64, round: u64) -> Bytes {
    let word = |at: u64| xxh3_64(&[number, round, at].map(u64::to_le_bytes).concat()).to_le_bytes();
    (0..VALUE_BYTES / 8).flat_map(word).collect()
}

fn wait_until(what: &str, is_done: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < Duration::from_secs(900), "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Makes a store as 0.2.0 did, with `last` tables in the last level and a tenth of that above it. The
/// upper level replaces every tenth value.
fn write_small_tables(path: &Path, last: u64) {
    let db = Database::builder(path).open().unwrap();
    let options = KeyspaceCreateOptions::default()
        .data_block_size_policy(BlockSizePolicy::all(VALUE_BYTES as u32))
        .compaction_strategy(compactor::idle_strategy());
    let space = db.keyspace(KEYSPACE, || options).unwrap();
    // Two overlapping tables, because lsm-tree would move a single one unchanged.
    let ingest = |numbers: Vec<u64>, round: u64| {
        for half in 0..2 {
            let mut tables = space.tree.ingestion().unwrap();
            // As in a real store, the last level spans all keys.
            if (round, half) == (0, 0) {
                tables.write(&[Space::Store as u8][..], &b""[..]).unwrap();
            }
            for number in numbers.iter().skip(half).step_by(2) {
                tables.write(&key(*number)[..], &value(*number, round)[..]).unwrap();
            }
            if (round, half) == (0, 0) {
                tables.write(reclaim::LAST_KEY, &b""[..]).unwrap();
            }
            tables.finish().unwrap();
        }
    };
    let split = || Arc::new(Leveled::default().with_l0_threshold(1).with_table_target_size(1));
    ingest((0..last).collect(), 0);
    space.tree.major_compact(1, 0).unwrap();
    ingest((0..last).step_by(10).collect(), 1);
    space.tree.compact(split(), 0).unwrap();
    eprintln!(
        "tables: {:?}",
        (0..7).map(|at| space.tree.level_table_count(at)).collect::<Vec<_>>()
    );
}

fn takes_writes_compacts_and_restarts(tables: u64) {
    let (dir, last, began) = (tempfile::tempdir().unwrap(), tables / 11 * 10 + 10, Instant::now());
    let note = |what: &str| eprintln!("{:>6.1} s: {what}", began.elapsed().as_secs_f64());
    write_small_tables(dir.path(), last);
    note("created");
    let options = FjallOptions { memtable_bytes: 16 << 10, ..FjallOptions::default() };
    let engine = FjallEngine::open_with(dir.path(), &options).unwrap();
    note("opened");
    assert!(engine.stats().tables >= tables, "{:?}", engine.stats());
    let (mut written, mut longest) = (BTreeSet::new(), Duration::ZERO);
    // The writes go on while the small tables are merged.
    for at in (0_u64..).take_while(|at| *at < 50 || engine.stats().tables > tables / 2) {
        assert!(began.elapsed() < Duration::from_secs(900), "{:?}", engine.stats());
        std::thread::sleep(Duration::from_millis(20));
        let number = xxh3_64(&at.to_le_bytes()) % last;
        let mut batch = EngineBatch::default();
        batch.put(key(number), value(number, 2));
        let began = Instant::now();
        engine.apply(batch).unwrap();
        longest = longest.max(began.elapsed());
        written.insert(number);
    }
    note(&format!("written, in at most {longest:?} each"));
    let mut is_first = true;
    while engine.reclaim(std::mem::take(&mut is_first)).unwrap() {
        assert!(began.elapsed() < Duration::from_secs(900), "{:?}", engine.stats());
        std::thread::sleep(Duration::from_millis(20));
    }
    note("compacted");
    let check = |engine: &FjallEngine| {
        let in_last = engine.space.tree.level_table_count(6);
        assert!(engine.stats().tables < 16, "{:?}", engine.stats());
        assert_eq!(in_last, Some(engine.space.table_count()));
        let snapshot = engine.snapshot();
        let mut rows = snapshot.scan(key(0)..key(last));
        for number in 0..last {
            let round = if written.contains(&number) { 2 } else { u64::from(number % 10 == 0) };
            assert_eq!(rows.next().unwrap().unwrap(), (key(number), value(number, round)));
        }
        assert!(rows.next().is_none());
    };
    check(&engine);
    drop(engine);
    let engine = FjallEngine::open_with(dir.path(), &options).unwrap();
    note("opened again");
    check(&engine);
}

#[test]
fn a_store_of_a_thousand_small_tables_takes_writes_compacts_and_restarts() {
    takes_writes_compacts_and_restarts(1_000);
}

#[test]
#[ignore = "takes minutes: cargo xtask large-store"]
fn a_store_of_65000_tables_takes_writes_compacts_and_restarts() {
    takes_writes_compacts_and_restarts(65_000);
}

fn load(engine: &FjallEngine, round: u64) {
    let mut batch = EngineBatch::default();
    (0..500).for_each(|number| batch.put(key(number), value(number, round)));
    engine.load(batch, true).unwrap();
}

#[test]
fn ingested_tables_have_partitioned_filters_in_new_and_in_older_stores() {
    for is_older in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        if is_older {
            write_small_tables(dir.path(), 20);
        }
        let engine = FjallEngine::open(dir.path()).unwrap();
        load(&engine, 3);
        let version = engine.space.tree.current_version();
        let newest = version.iter_tables().max_by_key(|table| table.global_seqno()).unwrap();
        assert!(newest.regions.filter_tli.is_some() && newest.regions.index.is_some());
        assert_eq!(engine.present().read(&key(7)).unwrap().unwrap()[..], value(7, 3));
    }
}

fn is_compacting(engine: &FjallEngine) -> bool {
    match &engine.space.tree {
        lsm_tree::AnyTree::Standard(tree) => tree.is_compacting(),
        lsm_tree::AnyTree::Blob(_) => false,
    }
}

#[test]
fn a_load_leaves_level_0_during_a_long_fold() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path()).unwrap();
    for (round, level) in [(0, 6), (1, 5)] {
        let _turn = engine.compactor.share_turn();
        load(&engine, round);
        engine.space.tree.compact(Arc::new(PullDown(0, level)), 0).unwrap();
    }
    drop(engine);
    let compaction_pause = Duration::from_millis(60);
    let options = FjallOptions { compaction_pause, ingest_bytes_min: 0, ..Default::default() };
    let engine = FjallEngine::open_with(dir.path(), &options).unwrap();
    // Ordinary writes start the fold, which takes half a minute.
    for round in 2..6 {
        let mut batch = EngineBatch::default();
        batch.put(key(7), value(7, round));
        engine.apply(batch).unwrap();
        engine.space.rotate_memtable_and_wait().unwrap();
    }
    wait_until("the fold begins", || is_compacting(&engine));
    let tables = |level| engine.space.tree.level_table_count(level).unwrap();
    let user_key = 1_u64 << 40;
    for round in 0..16 {
        let (mut run, mut batch) = (RunBuilder::default(), EngineBatch::default());
        run.push(&user_key.to_be_bytes(), &value(0, round));
        batch.push_bulk(BulkOp::Ingest { run: run.finish().unwrap(), value_prefix: Bytes::new() });
        engine.apply(batch).unwrap();
    }
    wait_until("level 0 is compacted", || tables(0) < 16);
    assert!(tables(4) > 0 && tables(5) > 0 && is_compacting(&engine));
    let check = |engine: &FjallEngine| {
        let loaded = kv::keys::engine_span(Space::Data, &user_key.to_be_bytes(), &[0xff]);
        let snapshot = engine.snapshot();
        assert_eq!(snapshot.scan(loaded).next().unwrap().unwrap().1, value(0, 15));
        assert_eq!(snapshot.get(&key(7)).unwrap(), Some(value(7, 5)));
        assert_eq!(snapshot.get(&key(8)).unwrap(), Some(value(8, 1)));
    };
    check(&engine);
    drop(engine);
    check(&FjallEngine::open(dir.path()).unwrap());
}

#[test]
fn closing_ends_a_long_compaction_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let options =
        FjallOptions { compaction_pause: Duration::from_millis(12), ..Default::default() };
    let engine = FjallEngine::open_with(dir.path(), &options).unwrap();
    (0..16).for_each(|round| load(&engine, round));
    wait_until("a compaction begins", || is_compacting(&engine));
    let tables = engine.stats().tables;
    drop(engine);
    let engine = FjallEngine::open_with(dir.path(), &options).unwrap();
    assert_eq!(engine.stats().tables, tables);
    assert_eq!(engine.present().read(&key(7)).unwrap().unwrap()[..], value(7, 15));
}

#[test]
fn batches_and_reads_take_no_exclusive_lock_of_the_tree() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path()).unwrap();
    let state = || engine.compactor.state().get(&engine.space);
    let before = state();
    let mut batch = EngineBatch::default();
    batch.put(key(0), value(0, 0));
    engine.apply(batch).unwrap();
    assert_eq!(engine.snapshot().scan_reverse(key(0)..key(1)).count(), 1);
    assert!(Arc::ptr_eq(&before, &state()));
    engine.space.rotate_memtable().unwrap();
    assert!(!Arc::ptr_eq(&before, &state()));
}

#[test]
fn a_start_replays_only_the_batches_since_the_last_flush() {
    let dir = tempfile::tempdir().unwrap();
    let put = |engine: &FjallEngine, numbers: std::ops::Range<u64>, round: u64| {
        for number in numbers {
            let mut batch = EngineBatch::default();
            batch.put(key(number), value(number, round));
            engine.apply(batch).unwrap();
        }
    };
    let journal_bytes = || -> Vec<usize> {
        let journals = crate::repair::journals(dir.path()).unwrap();
        let contents = journals.iter().map(|(_, path)| kv::torn::read_sparse(path).unwrap());
        contents.map(|bytes| kv::torn::end_of_data(&bytes)).collect()
    };
    // In the second round, the journal is sealed before the start.
    for round in 0..2 {
        let engine = FjallEngine::open(dir.path()).unwrap();
        put(&engine, 0..5_000, round);
        engine.space.rotate_memtable_and_wait().unwrap();
        put(&engine, 0..10, round + 2);
        drop(engine);
        if round == 1 {
            File::create(dir.path().join("1.jnl")).unwrap();
        }
        assert!(journal_bytes()[0] > 5_000 << 10);

        for _ in 0..2 {
            let engine = FjallEngine::open(dir.path()).unwrap();
            assert!(journal_bytes().iter().sum::<usize>() < 80 << 10, "{:?}", journal_bytes());
            for number in [0, 9, 10, 4_999] {
                let expected = value(number, round + 2 * u64::from(number < 10));
                assert_eq!(engine.snapshot().get(&key(number)).unwrap(), Some(expected));
            }
        }
    }
}
