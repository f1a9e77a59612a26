//! Interrupts a snapshot installation at every step, and receives two snapshots together.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kv::engine::{Engine, EngineBatch};
use kv::keys::{self, Space};
use kv::mutant::Mutant;
use kv::range::bootstrap::{DATA_PREFIX, FIRST_DATA_RANGE};
use kv::range::descriptor::RangeDescriptor;
use kv::range::snapshot;
use kv::rpc::{SnapshotHead, SnapshotPart};
use kv::store::internals::{Applier, Stage, Work};
use kv::store::{Store, StoreConfig};
use kv_sim::disk::SimDisk;
use kv_sim::store::{frozen_env, store_with};
use tokio::sync::oneshot;

use super::copies::Unobserved;
use super::scripts::World;

/// Returns the first part of an empty snapshot.
fn first_part(descriptor: RangeDescriptor, large_bytes: u64) -> SnapshotPart {
    let (range_id, member) = (descriptor.range_id, &descriptor.replicas[0]);
    let (replica_id, store_id) = (member.replica_id, member.store().0);
    let head = Some(SnapshotHead { descriptor, index: 99, term: 6, large_bytes, from: 2 });
    SnapshotPart { range_id, replica_id, store_id, head, ..SnapshotPart::default() }
}

fn is_refused(applier: &mut Applier, part: SnapshotPart) -> bool {
    let (answer, mut verdict) = oneshot::channel();
    applier.stage(Stage { part, answer }).unwrap();
    matches!(verdict.try_recv(), Ok(Err(_)))
}

/// A replica that has missed a split deletes its whole old span when it installs the left side.
#[test]
fn a_small_snapshot_waits_for_an_installation_that_deletes_its_keys() {
    for mutant in [None, Some(Mutant::InstallationsOverlap)] {
        let mut store = store_with(SimDisk::new(), mutant).0;
        let shared = store.handle().shared();
        let applier = &mut store.take_applier(Arc::new(Unobserved));
        let whole = applier.states[&FIRST_DATA_RANGE].descriptor.clone();
        let middle = Bytes::from_static(&[DATA_PREFIX, b'm']);
        let left = first_part(RangeDescriptor { end: middle.clone(), ..whole.clone() }, 1);
        let probe = SnapshotPart { is_probe: true, ..left.clone() };
        // Parts may overtake each other and be repeated, but the last one needs all others.
        for (number, refused) in
            [(0, false), (2, false), (2, false), (3, true), (1, false), (3, false)]
        {
            assert!(is_refused(applier, probe.clone()));
            let part = SnapshotPart { number, is_last: number == 3, ..left.clone() };
            assert_eq!(is_refused(applier, part), refused, "part {number}");
        }
        let staged = shared.take_unsynced().staged.remove(0);
        assert_eq!(staged.note.parts, 4);
        applier.work(Work::Install(Box::new(staged))).unwrap();
        assert!(!is_refused(applier, probe));
        let right = first_part(RangeDescriptor { range_id: 9, start: middle, ..whole }, 0);
        assert_eq!(is_refused(applier, right), mutant.is_none());
    }
}

fn finish_batches(applier: &mut Applier) {
    while applier.has_batches() {
        applier.chunk().unwrap();
    }
}

#[test]
fn a_stream_in_place_leaves_only_its_own_keys_and_none_if_it_breaks() {
    let key = |name: u8| keys::engine_key(Space::Data, &[DATA_PREFIX, name], &[]);
    let stored = |engine: &dyn Engine| -> Vec<Bytes> {
        engine.snapshot().scan(key(1)..key(99)).map(|entry| entry.unwrap().0).collect()
    };
    let start = |mut store: Store| store.take_applier(Arc::new(Unobserved));
    for (restarts, mutant) in
        [(true, None), (false, None), (false, Some(Mutant::StreamMeetsRemoval))]
    {
        let (store, log, engine) = store_with(SimDisk::new(), mutant);
        let mut applier = start(store);
        let first = first_part(applier.states[&FIRST_DATA_RANGE].descriptor.clone(), 1);
        applier.work(Work::Remove(FIRST_DATA_RANGE)).unwrap();
        finish_batches(&mut applier);
        let mut revived = EngineBatch::default();
        revived.put(key(15), "old".into());
        engine.apply(revived).unwrap();
        for (number, name) in [(0, 10), (2, 30), (1, 20)] {
            let mut entries = BytesMut::new();
            snapshot::put(&mut entries, &key(name), b"new");
            let (checksum, entries) = (crc32fast::hash(&entries), entries.freeze());
            let part = SnapshotPart { number, checksum, entries, ..first.clone() };
            assert!(!is_refused(&mut applier, part));
        }
        assert_eq!(stored(&*engine), [10, 20, 30].map(key));
        if restarts {
            let config = StoreConfig::recommended();
            applier = start(Store::open(frozen_env(), config, engine.clone(), log).unwrap());
        }
        assert_eq!(is_refused(&mut applier, first.clone()), mutant.is_none());
        finish_batches(&mut applier);
        assert!(stored(&*engine).is_empty());
        assert!(!is_refused(&mut applier, first));
    }
}

/// Stages a snapshot durably on node 2, installs `batches` batches, runs the script `then`, and
/// returns each node's final contents.
fn life(batches: usize, then: &str) -> Vec<String> {
    let keys = |names: &str| -> String {
        names.chars().map(|name| format!("put {name} on=n3\n")).collect()
    };
    let script = format!(
        "logs 8\ntick 30\n{}\nput y on=n3\nsync\ncut n2\n{}\ndelete y on=n3\ntick 50\nsync\ntick 1\n{}\nsync\ntick 20\nheal\ntick 3\n\
         slow n2\nsync n2\nportion n2 {batches}\n{then}\n{}put z on=n3\ntick 5\nkeys\n---\n",
        keys("ab"),
        keys("cdefg"),
        keys("hijklm"),
        "tick 10\nsync\n".repeat(8),
    );
    let shown = goldenscript::generate(&mut World::new(), &script).unwrap();
    let found = shown.lines().filter(|line| line.contains("applied ") && line.starts_with('n'));
    found.map(|line| line[4..].to_owned()).collect()
}

#[test]
fn replica_converges_after_an_interrupted_installation() {
    let mut ends = std::collections::BTreeSet::new();
    for batches in 0..18 {
        for then in [
            "lose n2\nstart n2".to_owned(),
            "kill n2\nstart n2".to_owned(),
            format!("lose n2 seed={batches}\nstart n2"),
            format!("lose n2 seed={}\nstart n2", 100 + batches),
            // Crash after the engine sync.
            "sync n2\nlose n2\nstart n2".to_owned(),
        ] {
            let found = life(batches, &then);
            assert_eq!(found.len(), 3, "{batches} {then}");
            assert!(found.iter().all(|line| *line == found[0]), "{batches} {then}: {found:?}");
            assert!(found[0].ends_with(": a b c d e f g h i j k l m z"), "{found:?}");
            ends.insert(found[0].clone());
        }
    }
    assert_eq!(ends.len(), 1, "no life needs more entries than the others: {ends:?}");
}
