//! Flips bits in each kind of the engine's files.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use kv::engine::{BulkOp, Engine, EngineBatch, EngineError, FileChoice, RunBuilder};
use kv::keys::{Space, engine_key, engine_span};
use kv_fjall::{FjallEngine, FjallOptions};

use super::{Numbers, copy, newest_journal, sync};

type Model = BTreeMap<Bytes, Bytes>;

/// Two bits, which are beyond correction.
const TWO_BITS: u8 = 0x21;
/// Opening and closing a store mostly waits.
const THREADS: usize = 16;

fn open(dir: &Path) -> Result<FjallEngine, EngineError> {
    let options = FjallOptions {
        caches: kv::engine::CacheBudget { blocks: 0, rows: 0, columns: 0 },
        ingest_bytes_min: 0,
        block_bytes: 512,
        ..FjallOptions::default()
    };
    FjallEngine::open_with(dir, &options)
}

fn key(number: u16) -> Bytes {
    engine_key(Space::Data, &number.to_be_bytes(), &[])
}

fn contents(engine: &FjallEngine) -> Result<Model, EngineError> {
    engine.snapshot().scan(engine_span(Space::Data, &[0], &[0xff])).collect()
}

/// Writes to the journal. `None` deletes.
fn write(engine: &FjallEngine, changes: impl IntoIterator<Item = (u16, Option<Bytes>)>) {
    let mut batch = EngineBatch::default();
    for (number, value) in changes {
        match value {
            Some(value) => batch.put(key(number), value),
            None => batch.delete(key(number)),
        }
    }
    engine.apply(batch).unwrap();
}

/// Flushes the memtable, and then writes a table with these keys.
fn ingest(engine: &FjallEngine, numbers: Range<u16>, value: &[u8]) {
    let (mut run, mut batch) = (RunBuilder::default(), EngineBatch::default());
    numbers.for_each(|number| run.push(&number.to_be_bytes(), value));
    batch.push_bulk(BulkOp::Ingest { run: run.finish().unwrap(), value_prefix: Bytes::new() });
    batch.mark_bulk_load();
    let tables = engine.stats().tables;
    engine.apply(batch).unwrap();
    assert!(engine.stats().tables > tables);
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<PathBuf> = paths.filter(|path| path.is_file()).collect();
    paths.sort_by_key(|path| std::cmp::Reverse(fs::metadata(path).unwrap().len()));
    paths
}

fn flip(path: &Path, at: usize, mask: u8) {
    let (file, mut byte) = (fs::File::options().read(true).write(true).open(path).unwrap(), [0]);
    file.read_exact_at(&mut byte, at as u64).unwrap();
    file.write_all_at(&[byte[0] ^ mask], at as u64).unwrap();
}

/// Runs each case on its own copy of a closed store.
fn on_copies<C: Sync>(store: &Path, cases: &[C], run: impl Fn(&Path, &C) + Sync) {
    let journal = super::journal(store);
    std::thread::scope(|scope| {
        for cases in cases.chunks(cases.len().div_ceil(THREADS)) {
            let (journal, run) = (&journal, &run);
            scope.spawn(move || {
                for case in cases {
                    let dir = tempfile::tempdir().unwrap();
                    copy(store, dir.path());
                    fs::write(newest_journal(dir.path()), journal).unwrap();
                    run(dir.path(), case);
                }
            });
        }
    });
}

/// Checks all files. Returns how many had damage, and the lost spans.
fn check(engine: &FjallEngine) -> (usize, Vec<Range<Bytes>>) {
    let (mut damaged, mut lost, mut below) = (0, Vec::new(), u64::MAX);
    let mut record = |spans: &[Range<Bytes>]| {
        lost.extend_from_slice(spans);
        Ok(EngineBatch::default())
    };
    while let Some(file) = engine.check_file(FileChoice::Below(below), &mut record).unwrap() {
        assert!(!file.is_unrepaired, "{file:?}");
        damaged += usize::from(file.damage.is_some());
        below = file.number;
    }
    (damaged, lost)
}

/// A store opens with a prefix of its batches, or not at all. The Raft log reveals a short prefix.
#[test]
fn every_flipped_byte_of_a_journal_or_a_manifest_is_noticed_or_harmless() {
    let store = tempfile::tempdir().unwrap();
    let engine = open(store.path()).unwrap();
    let mut states = Vec::new();
    write(&engine, [(1, Some("a".into())), (2, Some("b".into()))]);
    ingest(&engine, 1..2, b"ingested");
    states.push(contents(&engine).unwrap());
    // The last three batches have no link.
    let changes = [(2, ""), (3, "c"), (3, "d"), (4, "e"), (3, "f"), (4, "")];
    for (number, value) in changes {
        write(&engine, [(number, (!value.is_empty()).then(|| value.into()))]);
        states.push(contents(&engine).unwrap());
    }
    drop(engine);
    let mut paths = vec![newest_journal(store.path()), store.path().join("version")];
    let keyspaces = fs::read_dir(store.path().join("keyspaces")).unwrap();
    paths.extend(keyspaces.flat_map(|keyspace| files(&keyspace.unwrap().path())));
    let mut cases = Vec::new();
    for path in &paths {
        let mut bytes = fs::read(path).unwrap();
        if path == &paths[0] {
            bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 2);
        }
        // Clearing a bit lowers a sequence number, which makes a batch look flushed.
        let mask = |at: usize, byte: u8| 1 << byte.checked_ilog2().unwrap_or(at as u32 % 8);
        let name = path.strip_prefix(store.path()).unwrap();
        cases.extend(bytes.iter().enumerate().map(|(at, byte)| (name, at, mask(at, *byte))));
    }
    assert!(cases.len() > 700, "{}", cases.len());
    on_copies(store.path(), &cases, |dir, case @ (name, at, mask)| {
        flip(&dir.join(name), *at, *mask);
        let Ok(engine) = open(dir) else { return };
        let found = contents(&engine).unwrap();
        let is_journal = name.extension().is_some();
        let allowed = if is_journal { &states[..] } else { &states[states.len() - 1..] };
        assert!(allowed.contains(&found), "{case:?}: {found:?}");
    });
}

/// A closed store whose largest table overwrites and deletes the keys of an older one.
fn layered() -> (tempfile::TempDir, Model, PathBuf) {
    let store = tempfile::tempdir().unwrap();
    let (engine, mut numbers) = (open(store.path()).unwrap(), Numbers(3));
    // With a fourth table, a compaction could replace the table before a slow test damages it.
    ingest(&engine, 0..200, b"old");
    write(&engine, (0..200).map(|number| (number, (number % 3 > 0).then(|| numbers.bytes(40)))));
    ingest(&engine, 301..302, b"");
    let model = contents(&engine).unwrap();
    drop(engine);
    let table = files(&store.path().join("keyspaces/1/tables")).remove(0);
    let table = table.strip_prefix(store.path()).unwrap().to_owned();
    (store, model, table)
}

/// Offsets in all parts of a file. Its small parts are at the end.
fn offsets(path: &Path) -> Vec<usize> {
    let len = fs::metadata(path).unwrap().len() as usize;
    let end = len.saturating_sub(2_500);
    (0..end).step_by(331).chain((end..len).step_by(53)).collect()
}

fn outside(mut model: Model, lost: &[Range<Bytes>]) -> Model {
    model.retain(|key, _| !lost.iter().any(|span| span.contains(key)));
    model
}

#[test]
fn one_flipped_bit_of_a_table_is_corrected() {
    let (store, model, table) = layered();
    let original = fs::read(store.path().join(&table)).unwrap();
    on_copies(store.path(), &offsets(&store.path().join(&table)), |dir, at| {
        let engine = open(dir).unwrap();
        assert_eq!(check(&engine), (0, Vec::new()));
        flip(&dir.join(&table), *at, 1 << (at % 8));
        assert_eq!(check(&engine), (1, Vec::new()), "{at}");
        assert!(fs::read(dir.join(&table)).unwrap() == original, "{at}");
        assert_eq!(contents(&engine).unwrap(), model);
    });
}

#[test]
fn worse_damage_costs_one_block_and_compaction_gets_past_it() {
    let (store, model, table) = layered();
    on_copies(store.path(), &offsets(&store.path().join(&table)), |dir, at| {
        let engine = open(dir).unwrap();
        assert_eq!(check(&engine), (0, Vec::new()));
        flip(&dir.join(&table), *at, TWO_BITS);
        match contents(&engine) {
            Ok(found) => assert_eq!(found, model, "{at}"),
            Err(error) => assert!(error.is_confined(), "{at}: {error}"),
        }
        let (damaged, lost) = check(&engine);
        let expected = outside(model.clone(), &lost);
        assert!(damaged == 1 && model.len() - expected.len() < 20, "{at}: {lost:?}");
        assert_eq!(check(&engine), (0, Vec::new()), "{at}");
        assert_eq!(outside(contents(&engine).unwrap(), &lost), expected, "{at}");
        // As a refill does: delete what the span shows now, and write it anew.
        let mut batch = EngineBatch::default();
        contents(&engine).unwrap().into_keys().for_each(|key| batch.delete(key));
        model.iter().for_each(|(key, value)| batch.put(key.clone(), value.clone()));
        engine.apply(batch).unwrap();
        let mut round = 0;
        while dir.join(&table).exists() {
            round += 1;
            assert!(round < 500, "{at}: the table is never compacted");
            write(&engine, [(0, None), (199, model.get(&key(199)).cloned())]);
            engine.reclaim(round % 10 == 1).unwrap();
            std::thread::sleep(Duration::from_millis(2));
        }
        assert_eq!(contents(&engine).unwrap(), model, "{at}");
        drop(engine);
        assert_eq!(contents(&open(dir).unwrap()).unwrap(), model, "{at}");
    });
}

#[test]
fn a_table_that_was_damaged_while_closed_costs_at_most_one_block() {
    let (store, model, table) = layered();
    on_copies(store.path(), &offsets(&store.path().join(&table)), |dir, at| {
        flip(&dir.join(&table), *at, TWO_BITS);
        let engine = open(dir).unwrap_or_else(|error| panic!("{at}: {error}"));
        let (_, lost) = check(&engine);
        let expected = outside(model.clone(), &lost);
        assert!(model.len() - expected.len() < 20, "{at}: {lost:?}");
        assert_eq!(outside(contents(&engine).unwrap(), &lost), expected, "{at}");
    });
}

#[test]
fn a_block_is_not_discarded_without_its_record() {
    let (store, _, table) = layered();
    let engine = open(store.path()).unwrap();
    flip(&store.path().join(&table), 2_000, TWO_BITS);
    assert!(contents(&engine).is_err());
    let mut refuse = |_: &[Range<Bytes>]| Err(EngineError::Io("refused".into()));
    let mut next = || engine.check_file(FileChoice::Suspect, &mut refuse).transpose();
    assert!(std::iter::from_fn(&mut next).any(|checked| checked.is_err()));
    assert!(contents(&engine).is_err());
}

#[test]
fn a_check_replaces_the_damaged_journal_and_manifest_of_an_open_store() {
    let (store, mut model, _) = layered();
    for is_journal in [true, false] {
        let engine = open(store.path()).unwrap();
        let value = Bytes::from(is_journal.to_string());
        write(&engine, [(1, Some(value.clone()))]);
        model.insert(key(1), value);
        sync(&engine);
        match is_journal {
            true => flip(&newest_journal(store.path()), 100, TWO_BITS),
            false => flip(&store.path().join("keyspaces/1/current"), 10, TWO_BITS),
        }
        assert_eq!(check(&engine), (1, Vec::new()));
        assert_eq!(check(&engine), (0, Vec::new()));
        drop(engine);
        assert_eq!(contents(&open(store.path()).unwrap()).unwrap(), model);
    }
}
