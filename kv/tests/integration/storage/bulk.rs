//! Bulk operations on the real engine, through ingestion and through the journal.

#![allow(clippy::disallowed_methods, reason = "reads the engine's files and waits for its threads")]

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use kv::engine::{BulkOp, ChangeRunBuilder, Engine, EngineBatch, EngineSnapshot, RunBuilder};
use kv::env::Rng;
use kv::keys::{self, Space};
use kv_fjall::{FjallEngine, FjallOptions};
use kv_sim::rng::Seeded;

type Model = BTreeMap<Bytes, Bytes>;

fn open(dir: &Path) -> FjallEngine {
    let options = FjallOptions { ingest_bytes_min: 0, compaction_threads: 2, ..Default::default() };
    FjallEngine::open_with(dir, &options).unwrap()
}

fn key(number: u64) -> Bytes {
    keys::engine_key(Space::Data, &number.to_be_bytes(), &[])
}

fn contents(view: &dyn EngineSnapshot) -> Model {
    view.scan(key(0)..key(u64::MAX)).map(Result::unwrap).collect()
}

/// Reads a span as short scans do, through the span cache.
fn visited(view: &dyn EngineSnapshot, span: Range<Bytes>, reverse: bool) -> Model {
    let mut found = Model::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        found.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Ok(ControlFlow::Continue(()))
    };
    view.visit(span, reverse, &mut visit).unwrap();
    found
}

fn noise(rng: &Seeded) -> Bytes {
    (0..128).flat_map(|_| rng.next_u64().to_be_bytes()).collect()
}

fn ingest(batch: &mut EngineBatch, model: &mut Model, numbers: Range<u64>, rng: &Seeded) {
    let mut run = RunBuilder::default();
    for number in numbers {
        let value = noise(rng);
        run.push(&number.to_be_bytes(), &value);
        model.insert(key(number), [b"prefix", &value[..]].concat().into());
    }
    batch.push_bulk(BulkOp::Ingest { run: run.finish().unwrap(), value_prefix: "prefix".into() });
}

fn change(batch: &mut EngineBatch, model: &mut Model, numbers: Range<u64>, rng: &Seeded) {
    let mut run = ChangeRunBuilder::default();
    for number in numbers {
        let value = (rng.below(5) < 3).then(|| noise(rng));
        assert!(run.push(&number.to_be_bytes(), &[], value.as_deref()));
        model.remove(&key(number));
        model.extend(value.map(|value| (key(number), value)));
    }
    batch.push_bulk(BulkOp::Change(run.finish(Space::Data).unwrap()));
}

fn clear(batch: &mut EngineBatch, model: &mut Model, numbers: Range<u64>) {
    let span = key(numbers.start)..key(numbers.end);
    model.retain(|key, _| !span.contains(key));
    batch.push_bulk(BulkOp::Clear { span, entries: 0 });
}

fn put(batch: &mut EngineBatch, model: &mut Model, number: u64, rng: &Seeded) {
    let value = noise(rng).slice(..800);
    batch.put(key(number), value.clone());
    model.insert(key(number), value);
}

fn apply(engine: &FjallEngine, fill: impl FnOnce(&mut EngineBatch)) {
    let mut batch = EngineBatch::default();
    fill(&mut batch);
    engine.apply(batch).unwrap();
}

fn reclaim(engine: &FjallEngine) {
    engine.reclaim(true).unwrap();
    while engine.reclaim(false).unwrap() {
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn allocated(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| allocated(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}

#[test]
fn mixed_batches_match_a_model_in_scans_cached_reads_and_snapshots() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(1), Model::new());
    let mut engine = open(dir.path());
    for step in 0..120 {
        let (before, old) = (engine.snapshot(), model.clone());
        apply(&engine, |batch| {
            for _ in 0..=rng.below(4) {
                let start = rng.below(40);
                let numbers = start..start + 1 + rng.below(10);
                match rng.below(5) {
                    0 => ingest(batch, &mut model, numbers, &rng),
                    4 => change(batch, &mut model, numbers, &rng),
                    1 => clear(batch, &mut model, numbers),
                    _ => put(batch, &mut model, start, &rng),
                }
            }
        });
        for (view, expected) in [(before, &old), (engine.snapshot(), &model)] {
            assert!(contents(&*view) == *expected, "step {step}");
            for key in (0..50).map(key) {
                assert!(view.get(&key).unwrap().as_ref() == expected.get(&key), "step {step}");
            }
            for first in 0..50 {
                let span = key(first)..key(first + 3);
                let found = visited(&*view, span.clone(), first % 2 == 1);
                assert!(found.iter().eq(expected.range(span)), "step {step}");
            }
        }
        if step % 50 == 49 {
            drop(engine);
            engine = open(dir.path());
        }
    }
}

#[test]
fn an_ingestion_and_the_batches_before_it_do_not_need_the_journal() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(2), Model::new());
    let engine = open(dir.path());
    apply(&engine, |batch| put(batch, &mut model, 1, &rng));
    apply(&engine, |batch| {
        ingest(batch, &mut model, 10..20, &rng);
        put(batch, &mut model, 2, &rng);
    });
    drop(engine);
    assert!(dir.path().join("0.jnl").exists());
    std::fs::write(dir.path().join("0.jnl"), []).unwrap();
    assert!(contents(&*open(dir.path()).snapshot()) == model);
}

#[test]
fn change_runs_bypass_the_journal() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(2), Model::new());
    let engine = open(dir.path());
    apply(&engine, |batch| (0..20).for_each(|number| put(batch, &mut model, number, &rng)));
    apply(&engine, |batch| change(batch, &mut model, 10..30, &rng));
    drop(engine);
    std::fs::write(dir.path().join("0.jnl"), []).unwrap();
    assert!(contents(&*open(dir.path()).snapshot()) == model);
}

#[test]
fn the_journal_does_not_restore_a_cleared_and_compacted_span() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(3), Model::new());
    let engine = open(dir.path());
    apply(&engine, |batch| (0..500).for_each(|number| put(batch, &mut model, number, &rng)));
    apply(&engine, |batch| clear(batch, &mut model, 0..500));
    reclaim(&engine);
    drop(engine);
    assert_eq!(contents(&*open(dir.path()).snapshot()).len(), 0);
}

#[test]
fn clearing_frees_tables_and_the_journal() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(4), Model::new());
    let engine = open(dir.path());
    apply(&engine, |batch| ingest(batch, &mut model, 0..4_000, &rng));
    reclaim(&engine);
    apply(&engine, |batch| (4_000..8_000).for_each(|number| put(batch, &mut model, number, &rng)));
    let full = allocated(dir.path());
    apply(&engine, |batch| clear(batch, &mut model, 10..7_990));
    reclaim(&engine);
    assert!(contents(&*engine.snapshot()) == model);
    drop(engine);
    let rest = allocated(dir.path());
    assert!(rest < full / 10, "{rest} of {full} bytes are left");
}

#[test]
fn compacted_loads_hide_older_versions_after_a_restart_and_a_reclamation() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(5), Model::new());
    let engine = open(dir.path());
    apply(&engine, |batch| ingest(batch, &mut model, 0..1_000, &rng));
    reclaim(&engine);
    for round in 0..16 {
        apply(&engine, |batch| put(batch, &mut model, 40 + round, &rng));
        apply(&engine, |batch| match round % 2 {
            0 => ingest(batch, &mut model, round..round + 20, &rng),
            _ => clear(batch, &mut model, 10 + round..45),
        });
        // Sixteen tables start a compaction even during a load.
        let is_compacted = |_| {
            std::thread::sleep(Duration::from_millis(2));
            engine.stats().level0_runs < 16
        };
        assert!((0..60_000).any(is_compacted), "level 0 is never compacted");
        assert!(contents(&*engine.snapshot()) == model, "round {round}");
    }
    drop(engine);
    let engine = open(dir.path());
    for key in (0..60).map(key) {
        assert!(engine.snapshot().get(&key).unwrap().as_ref() == model.get(&key));
    }
    reclaim(&engine);
    assert!(contents(&*engine.snapshot()) == model);
}

#[test]
fn overlapping_runs_of_one_batch_are_ingested_and_the_last_one_wins() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(7), Model::new());
    let engine = open(dir.path());
    apply(&engine, |batch| {
        for numbers in [15..30, 10..20, 40..45, 12..14, 29..31] {
            ingest(batch, &mut model, numbers, &rng);
        }
        put(batch, &mut model, 35, &rng);
    });
    drop(engine);
    std::fs::write(dir.path().join("0.jnl"), []).unwrap();
    assert!(contents(&*open(dir.path()).snapshot()) == model);
}

#[test]
fn only_bulk_loads_report_progress() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(6), Model::new());
    let engine = open(dir.path());
    apply(&engine, |batch| put(batch, &mut model, 1, &rng));
    assert_eq!(engine.progress(), 0);
    apply(&engine, |batch| ingest(batch, &mut model, 10..20, &rng));
    assert!(engine.progress() >= 10);
}

#[test]
fn a_load_replaces_cached_absences_and_keeps_other_writes() {
    let (dir, rng, mut model) = (tempfile::tempdir().unwrap(), Seeded::new(1), Model::new());
    let mut batch = |numbers: Range<u64>| {
        let mut batch = EngineBatch::default();
        for number in numbers {
            let value = noise(&rng).slice(..50);
            model.insert(key(number), value.clone());
            batch.put(key(number), value);
        }
        batch
    };
    let engine = open(dir.path());
    for part in 0..20 {
        engine.load(batch(10 * part..10 * part + 10), false).unwrap();
        engine.apply(batch(500 + part..501 + part)).unwrap();
    }
    assert_eq!(engine.snapshot().get(&key(7)).unwrap(), None);
    assert_eq!(visited(&*engine.snapshot(), key(0)..key(900), false).len(), 20);
    engine.load(batch(200..201), true).unwrap();
    assert!(engine.stats().tables <= 2, "one flush and one ingestion");
    engine.apply(batch(8..9)).unwrap();
    assert_eq!(engine.snapshot().get(&key(7)).unwrap().as_ref(), model.get(&key(7)));
    assert_eq!(visited(&*engine.snapshot(), key(0)..key(900), false), model);
    // A load that the close interrupts leaves nothing.
    let mut unfinished = EngineBatch::default();
    unfinished.put(key(300), noise(&rng));
    engine.load(unfinished, false).unwrap();
    drop(engine);
    assert_eq!(contents(&*open(dir.path()).snapshot()), model);
}
