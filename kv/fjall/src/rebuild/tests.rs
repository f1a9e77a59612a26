//! Rebuilds a store in which flushed tables, an ingested table and the journal overwrite each other.

use kv::keys::Space;
use tempfile::TempDir;

use super::*;
use crate::{FjallEngine, FjallOptions};

const KEYS: &[u8] = b"abcdefg";
/// The newest value of each key, or a dash.
const WHOLE: &str = "2-3-456";

fn key(name: u8) -> Bytes {
    vec![Space::Data as u8, name].into()
}

fn store() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions { ingest_bytes_min: 1, ..FjallOptions::default() };
    let engine = FjallEngine::open_with(dir.path(), &options).unwrap();
    let batches = ["1111", "2-", "  3", "   -", "    4", "     5", "      6"];
    for (number, values) in batches.into_iter().enumerate() {
        let mut batch = EngineBatch::default();
        for (name, value) in KEYS.iter().zip(values.bytes()) {
            match value {
                b' ' => {}
                b'-' => batch.delete(key(*name)),
                // The journal compresses this one.
                b'6' => batch.put(key(*name), vec![value; 10_000].into()),
                _ => batch.put(key(*name), vec![value; 16].into()),
            }
        }
        if number == 1 {
            batch.mark_bulk_load();
        }
        engine.apply(batch).unwrap();
    }
    assert_eq!(engine.stats().tables, 2);
    dir
}

/// Returns whether a loss is reported, and the values.
fn rebuilt(store: &TempDir) -> (bool, String) {
    let dir = tempfile::tempdir().unwrap();
    let copy = FjallEngine::open(dir.path()).unwrap();
    let loss = rebuild(store.path(), &copy).unwrap();
    let value =
        |name: &u8| copy.snapshot().get(&key(*name)).unwrap().map_or('-', |it| it[9] as char);
    (loss.is_some(), KEYS.iter().map(value).collect())
}

fn destroy(path: &Path) {
    fs::write(path, vec![0xa5; path.metadata().unwrap().len() as usize]).unwrap();
}

fn destroy_batch(store: &TempDir, value: u8) {
    let path = store.path().join("0.jnl");
    let at = read_sparse(&path).unwrap().windows(16).position(|it| it == [value; 16]).unwrap();
    File::options().write(true).open(path).unwrap().write_all_at(&[0; 8], at as u64).unwrap();
}

#[test]
fn the_files_that_hold_no_entries_are_not_needed() {
    for name in ["version", "keyspaces/0/current", "keyspaces/1/current"] {
        let store = store();
        destroy(&store.path().join(name));
        assert!(FjallEngine::open(store.path()).is_err(), "{name}");
        assert_eq!(rebuilt(&store), (false, WHOLE.into()), "{name}");
    }
}

#[test]
fn a_start_keeps_the_tables_of_a_missing_manifest() {
    let store = store();
    fs::remove_file(store.path().join("keyspaces/1/current")).unwrap();
    assert!(FjallEngine::open(store.path()).is_err());
    assert_eq!(rebuilt(&store), (false, WHOLE.into()));
}

#[test]
fn an_ingested_table_keeps_its_place_without_the_manifest() {
    let store = store();
    let keyspace = store.path().join("keyspaces/1");
    destroy(&numbered(&keyspace, "v").unwrap().pop_last().unwrap().1);
    // A compaction gives older entries a newer file.
    let (_, oldest) = numbered(&keyspace.join("tables"), "").unwrap().pop_first().unwrap();
    fs::rename(oldest, keyspace.join("tables/99")).unwrap();
    assert_eq!(rebuilt(&store), (true, WHOLE.into()));
}

#[test]
fn the_batches_after_a_destroyed_one_are_kept() {
    // A table has the first of these batches.
    for (value, expected) in [(b'1', (false, WHOLE)), (b'4', (true, "2-3--56"))] {
        let store = store();
        destroy_batch(&store, value);
        assert_eq!(rebuilt(&store), (expected.0, expected.1.into()));
        // A start cuts the journal there.
        drop(FjallEngine::open(store.path()).unwrap());
        assert_eq!(rebuilt(&store), (expected.0, expected.1.into()));
    }
}

#[test]
fn a_destroyed_table_is_reported() {
    let store = store();
    destroy(&numbered(&store.path().join("keyspaces/1/tables"), "").unwrap().pop_last().unwrap().1);
    assert_eq!(rebuilt(&store), (true, "113-456".into()));
}
