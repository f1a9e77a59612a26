//! `FjallEngine` against a map, with concurrent readers, syncs and compactions. The caches and
//! memtables are tiny, so that evictions and flushes happen all the time.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, RwLock, mpsc};

use bytes::{Buf, Bytes};
use kv::engine::{Engine, EngineBatch, EngineSnapshot};
use kv::env::Rng;
use kv::keys::{Space, engine_key};
use kv_fjall::{FjallEngine, FjallOptions};
use kv_sim::rng::Seeded;

use crate::common::now;

const KEYS: u64 = 120;
/// Half of all accesses go to these first keys.
const HOT_KEYS: u64 = 4;
const BATCHES: usize = 700;
/// Holds the number of the last batch, which tells a reader what its snapshot must contain.
const VERSION: Bytes = Bytes::from_static(b"version");

type Model = BTreeMap<Bytes, Bytes>;
/// The expected contents after each batch.
type Versions = RwLock<Vec<Arc<Model>>>;

fn key(number: u64) -> Bytes {
    engine_key(Space::Data, format!("{number:04}").as_bytes(), b"")
}

fn random_key(rng: &Seeded) -> Bytes {
    key(rng.below([HOT_KEYS, KEYS][rng.index(2)]))
}

/// Applies a random batch and returns its number.
fn write(engine: &FjallEngine, versions: &Versions, rng: &Seeded) -> u64 {
    let mut versions = versions.write().unwrap();
    let (number, mut model) = (versions.len() as u64, Model::clone(versions.last().unwrap()));
    let mut batch = EngineBatch::default();
    batch.put(VERSION, number.to_be_bytes().to_vec().into());
    for _ in 0..=rng.below(8) {
        let key = random_key(rng);
        if rng.below(4) == 0 {
            model.remove(&key);
            batch.delete(key);
        } else {
            let words = [0, 1, 20, 200][rng.index(4)];
            let value = Bytes::from(rng.next_u64().to_be_bytes().repeat(words));
            model.insert(key.clone(), value.clone());
            batch.put(key, value);
        }
    }
    versions.push(Arc::new(model));
    drop(versions);
    engine.apply(batch).unwrap();
    number
}

/// Compares every kind of read with the model, and returns the snapshot's batch number.
fn check(snapshot: &dyn EngineSnapshot, versions: &Versions, rng: &Seeded) -> u64 {
    let number = snapshot.get(&VERSION).unwrap().map_or(0, |mut value| value.get_u64());
    let model = versions.read().unwrap()[number as usize].clone();
    for key in (0..8).map(|_| random_key(rng)) {
        assert_eq!(snapshot.get(&key).unwrap().as_ref(), model.get(&key), "{key:?} at {number}");
    }
    let keys: Vec<Bytes> = (0..8).map(|_| random_key(rng)).collect();
    let (wanted, mut found) = (Vec::from_iter(keys.iter().map(|key| &key[..])), Vec::new());
    let mut add = |at: usize, value: &[u8]| {
        found.push((at, Bytes::copy_from_slice(value)));
        Ok(())
    };
    snapshot.get_each(&wanted, &mut add).unwrap();
    let stored =
        keys.iter().enumerate().filter_map(|(at, key)| Some((at, model.get(key)?.clone())));
    assert_eq!(found, Vec::from_iter(stored), "get_each at {number}");
    let first = rng.below(KEYS).saturating_sub(10);
    let (span, reverse) = (key(first)..key(first + 12), rng.below(2) == 0);
    let mut expected: Vec<_> =
        model.range(span.clone()).map(|(k, v)| (k.clone(), v.clone())).collect();
    let scan = if reverse {
        expected.reverse();
        snapshot.scan_reverse(span.clone())
    } else {
        snapshot.scan(span.clone())
    };
    assert_eq!(scan.map(Result::unwrap).collect::<Vec<_>>(), expected, "scan at {number}");
    let mut visited = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        visited.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        Ok(ControlFlow::Continue(()))
    };
    snapshot.visit(span, reverse, &mut visit).unwrap();
    assert_eq!(visited, expected, "visit at {number}");
    number
}

/// For each applied batch, checks a new snapshot and one that has outlived some flushes.
fn read(engine: &FjallEngine, versions: &Versions, applied: mpsc::Receiver<u64>, rng: &Seeded) {
    let mut old = None;
    for applied in applied {
        let snapshot = engine.snapshot();
        let number = check(&*snapshot, versions, rng);
        assert!(number >= applied, "a snapshot taken after batch {applied} shows {number}");
        let (snapshot, number) = old.get_or_insert((snapshot, number));
        assert_eq!(check(&**snapshot, versions, rng), *number);
        old.take_if(|_| rng.below(100) == 0);
    }
}

fn maintain(engine: &FjallEngine, applied: mpsc::Receiver<u64>) {
    for number in applied.into_iter().filter(|number| number % 25 == 0) {
        now(engine.sync()).unwrap();
        engine.reclaim(number % 200 == 0).unwrap();
    }
}

#[test]
fn concurrent_snapshots_match_the_model() {
    let options = FjallOptions {
        caches: kv::engine::CacheBudget { blocks: 16 << 10, rows: 16 << 10, columns: 0 },
        memtable_bytes: 64 << 10,
        open_files: 10,
        ..FjallOptions::default()
    };
    let dir = tempfile::tempdir().unwrap();
    let (versions, rng) = (&RwLock::new(vec![Arc::default()]), Seeded::new(1));
    for _restart in 0..3 {
        let engine = &FjallEngine::open_with(dir.path(), &options).unwrap();
        let all: Model = engine.snapshot().scan(key(0)..key(KEYS)).map(Result::unwrap).collect();
        assert_eq!(Some(&Arc::new(all)), versions.read().unwrap().last());
        std::thread::scope(|threads| {
            let workers = [true, true, false].map(|is_reader| {
                let (sender, applied) = mpsc::sync_channel(16);
                let rng = Seeded::new(rng.next_u64());
                threads.spawn(move || match is_reader {
                    true => read(engine, versions, applied, &rng),
                    false => maintain(engine, applied),
                });
                sender
            });
            for _ in 0..BATCHES {
                let number = write(engine, versions, &rng);
                workers.iter().for_each(|worker| worker.send(number).unwrap());
            }
        });
    }
}
