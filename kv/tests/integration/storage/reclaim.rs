//! Checks that reclamation frees deleted data and preserves everything else.

#![allow(
    clippy::disallowed_methods,
    reason = "looks at the engine's files, and waits for its threads"
)]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::engine::{Engine, EngineBatch, EngineSnapshot};
use kv::env::Rng;
use kv_fjall::FjallEngine;
use kv_sim::rng::Seeded;

type Model = BTreeMap<Bytes, Bytes>;

fn all(snapshot: &dyn EngineSnapshot) -> Model {
    let range = Bytes::new()..Bytes::from_static(&[0xff; 9]);
    // The engine keeps the link between its journal's batches under a key of its own.
    snapshot.scan(range).map(Result::unwrap).filter(|(key, _)| *key != b"\x01~j"[..]).collect()
}

/// Runs reclamation to completion.
fn reclaim(engine: &FjallEngine) {
    let mut more = engine.reclaim(true).unwrap();
    while more {
        std::thread::sleep(Duration::from_millis(5));
        more = engine.reclaim(false).unwrap();
    }
}

/// Bytes of the tables: the journal has a bound of its own.
fn tables(path: &Path) -> u64 {
    let entries = std::fs::read_dir(path).unwrap().map(Result::unwrap);
    let size = |entry: std::fs::DirEntry| match entry.file_type().unwrap().is_dir() {
        true => tables(&entry.path()),
        false if entry.path().extension().is_some_and(|ext| ext == "jnl") => 0,
        false => entry.metadata().unwrap().len(),
    };
    entries.map(size).sum()
}

fn value(rng: &Seeded, bytes: usize) -> Bytes {
    // Incompressible data.
    (0..bytes / 8).flat_map(|_| rng.next_u64().to_be_bytes()).collect()
}

#[test]
fn deleted_data_frees_disk_space() {
    let (dir, rng) = (tempfile::tempdir().unwrap(), Seeded::new(1));
    let engine = FjallEngine::open(dir.path()).unwrap();
    let key = |n: u32| Bytes::copy_from_slice(&n.to_be_bytes());
    for part in 0..200 {
        let mut batch = EngineBatch::default();
        (0..100).for_each(|n| batch.put(key(100 * part + n), value(&rng, 1_000)));
        engine.apply(batch).unwrap();
    }
    reclaim(&engine);
    let full = tables(dir.path());
    assert!(full > 20_000_000, "{full}");
    let (before, whole) = (engine.snapshot(), all(&*engine.snapshot()));
    for part in 0..200 {
        let mut batch = EngineBatch::default();
        (0..100).filter(|n| n % 10 > 0).for_each(|n| batch.delete(key(100 * part + n)));
        engine.apply(batch).unwrap();
    }
    reclaim(&engine);
    assert!(all(&*before) == whole, "a snapshot does not change");
    drop(before);
    reclaim(&engine);
    let rest = tables(dir.path());
    assert!(rest < full / 5, "{rest} of {full} bytes are left");
    let left = all(&*engine.snapshot());
    assert_eq!(left.len(), 2_000);
    assert!(left.iter().all(|(key, value)| whole.get(key) == Some(value)));
    drop(engine);
    let engine = FjallEngine::open(dir.path()).unwrap();
    assert!(all(&*engine.snapshot()) == left);
}

#[test]
fn reclamation_preserves_live_data() {
    for seed in 0..6 {
        let (dir, rng) = (tempfile::tempdir().unwrap(), Seeded::new(seed));
        let mut engine = FjallEngine::open(dir.path()).unwrap();
        let mut model = Model::new();
        let mut views: Vec<(Arc<dyn EngineSnapshot>, Model)> = Vec::new();
        for step in 0..400 {
            let mut batch = EngineBatch::default();
            for _ in 0..rng.below(20) {
                let key = Bytes::copy_from_slice(&rng.below(200).to_be_bytes());
                if rng.below(2) == 0 {
                    batch.delete(key.clone());
                    model.remove(&key);
                } else {
                    let value = value(&rng, 100);
                    batch.put(key.clone(), value.clone());
                    model.insert(key, value);
                }
            }
            engine.apply(batch).unwrap();
            match rng.below(10) {
                0 => views.push((engine.snapshot(), model.clone())),
                1 if !views.is_empty() => {
                    let (view, then) = views.swap_remove(rng.below(views.len() as u64) as usize);
                    assert!(all(&*view) == then, "seed {seed}, step {step}");
                }
                2 => drop(engine.reclaim(true).unwrap()),
                3..7 => drop(engine.reclaim(false).unwrap()),
                7 if rng.below(20) == 0 => {
                    views.clear();
                    drop(engine);
                    engine = FjallEngine::open(dir.path()).unwrap();
                }
                _ => {}
            }
            assert!(all(&*engine.snapshot()) == model, "seed {seed}, step {step}");
        }
        for (view, then) in views {
            assert!(all(&*view) == then, "seed {seed}");
        }
    }
}
