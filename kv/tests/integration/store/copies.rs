//! Commands that copy stored values.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::api::{LeaseTransferState, RangeEvent, RangeObserver, Repeated, WriteBatch};
use kv::engine::{Engine, EngineBatch, EngineError, RunBuilder};
use kv::keys::{self, Space};
use kv::mutant::Mutant;
use kv::range::bootstrap::FIRST_DATA_RANGE;
use kv::range::bulk::ClearedSpan;
use kv::range::command::{Batch, Command, CommandKind};
use kv::range::descriptor::RangeDescriptor;
use kv::range::lease::Lease;
use kv::range::size::Size;
use kv::store::internals::{Applier, ApplyTask, FailStopEngine, Work};
use kv::store::{StoreHandle, stats};
use kv_sim::disk::SimDisk;
use kv_sim::engine::SimEngine;
use kv_sim::store::store_with;
use raft::eraftpb::Entry;

pub(super) struct Unobserved;

impl RangeObserver for Unobserved {
    fn prepare_transfer(&self, _: &RangeDescriptor) -> BoxFuture<'static, LeaseTransferState> {
        unreachable!("these tests transfer no lease")
    }

    fn on_event(&self, _: &RangeEvent) {}
}

/// The apply loop of a store, without its other loops.
struct Replica {
    disk: Arc<SimDisk>,
    handle: StoreHandle,
    engine: Arc<FailStopEngine>,
    applier: Applier,
}

impl Replica {
    fn new(mutant: Option<Mutant>) -> Replica {
        let disk = SimDisk::new();
        let mut store = store_with(disk.clone(), mutant).0;
        let (handle, engine) = (store.handle(), store.engine());
        let mut applier = store.take_applier(Arc::new(Unobserved));
        applier.states.get_mut(&FIRST_DATA_RANGE).expect("it exists").lease =
            Some(Lease::default());
        Replica { disk, handle, engine, applier }
    }

    /// Applies the batches as one task.
    fn apply(&mut self, batches: &[WriteBatch]) {
        let first = self.applier.states[&FIRST_DATA_RANGE].applied.index + 1;
        let entry = |(index, batch): (u64, &WriteBatch)| {
            let kind = Some(CommandKind::Batch(Batch::copying(batch.clone(), true)));
            let command = Command { max_lease_index: index, kind, ..Command::default() };
            (Entry { index, term: 6, data: command.to_entry_data(), ..Entry::default() }, None)
        };
        let entries = (first..).zip(batches).map(entry).collect();
        let task = ApplyTask { range: FIRST_DATA_RANGE, entries, bytes: 0 };
        self.applier.work(Work::Apply(task)).expect("a replica applies every entry");
    }

    fn get(&self, space: Space, key: &str, suffix: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.snapshot().get(&keys::engine_key(space, key.as_bytes(), suffix))
    }

    fn history(&self, key: &str, number: u8) -> Result<Option<Bytes>, EngineError> {
        self.get(Space::History, key, &[number])
    }
}

fn value(number: u8) -> Bytes {
    vec![number; 100].into()
}

fn insert(key: &'static str, value: Bytes) -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.put(Space::Data, key.into(), Bytes::new(), value);
    batch
}

/// Moves `old` to the history, under its first byte, and writes `new`.
fn replace(key: &'static str, old: Bytes, new: Bytes) -> WriteBatch {
    let (mut batch, len) = (WriteBatch::default(), old.len());
    batch.put(Space::History, key.into(), old.slice(..1), old);
    batch.note_repeated(Repeated { space: Space::Data, len, is_recent: true });
    batch.replace(Space::Data, key.into(), Bytes::new(), new, len);
    batch
}

/// Replaces the value with this number by the next.
fn update(key: &'static str, number: u8) -> WriteBatch {
    replace(key, value(number), value(number + 1))
}

fn copies(batch: WriteBatch, has_followers: bool) -> Vec<bool> {
    Batch::copying(batch, has_followers).ops.iter().map(|op| op.copied.is_some()).collect()
}

#[test]
fn a_command_copies_only_what_replicas_have_at_hand() {
    assert_eq!(copies(update("k", 1), true), [true, false]);
    assert!(Batch::from(update("k", 1)).ops.iter().all(|op| op.copied.is_none()));
    assert_eq!(copies(replace("k", "short".into(), value(2)), false), [false, false]);
    let mut twice = update("k", 1);
    twice.append(update("j", 1));
    twice.append(update("k", 1));
    assert_eq!(copies(twice, true), [true, false, true, false, false, false]);
    let mut old = WriteBatch::default();
    old.put(Space::History, "k".into(), "1".into(), value(1));
    old.note_repeated(Repeated { space: Space::Data, len: 100, is_recent: false });
    assert_eq!([copies(old.clone(), false), copies(old, true)], [[true], [false]]);
    let mut many = replace("k", vec![1; 2_000].into(), value(2));
    for number in 0..100_u8 {
        many.put(Space::History, vec![b'm', number].into(), "1".into(), value(1));
        many.note_repeated(Repeated { space: Space::Data, len: 100, is_recent: true });
    }
    let copied = copies(many, false);
    assert!(copied[0] && !copied[1..].contains(&true), "only the long value");
}

#[test]
fn the_result_does_not_depend_on_which_entries_share_a_batch() {
    let (mut run, mut ingest, mut clear) =
        (RunBuilder::default(), WriteBatch::default(), WriteBatch::default());
    run.push(b"k", &value(4)[1..]);
    ingest.ingest(run.finish().unwrap(), value(4).slice(..1));
    clear.clear(ClearedSpan { start: "a".into(), end: "b".into(), entries: 0 }, Size::default());
    let log = [
        insert("k", value(1)),
        update("k", 1),
        update("k", 2),
        ingest,
        clear,
        update("k", 4),
        update("k", 5),
    ];
    let contents = |together: usize, mutant| {
        let mut replica = Replica::new(mutant);
        log.chunks(together).for_each(|some| replica.apply(some));
        let history = [1, 2, 4, 5].map(|number| replica.history("k", number).ok().flatten());
        (replica.get(Space::Data, "k", &[]).unwrap(), history)
    };
    let expected = (Some(value(6)), [1, 2, 4, 5].map(|number| Some(value(number))));
    for together in 1..=log.len() {
        assert_eq!(contents(together, None), expected, "{together} entries at a time");
    }
    assert_ne!(contents(log.len(), Some(Mutant::CopyIgnoresBatch)), expected);
}

#[test]
fn a_copy_from_a_damaged_block_is_lost_too() {
    for mutant in [None, Some(Mutant::FailedCopyIgnored)] {
        let mut replica = Replica::new(mutant);
        replica.apply(&["b", "c", "k"].map(|key| insert(key, value(1))));
        replica.disk.damage(keys::engine_span(Space::Data, b"a", b"d"));
        replica.apply(&[update("b", 1), update("k", 1)]);
        assert_eq!(replica.history("k", 1).unwrap(), Some(value(1)));
        let is_lost = |key| matches!(replica.history(key, 1), Err(EngineError::Lost(_)));
        assert_eq!([is_lost("b"), is_lost("c")], [mutant.is_none(); 2]);
        replica.apply(&[update("c", 1)]);
        assert_eq!(stats::totals(&replica.handle).damage_found, 1, "only the block");
    }
}

#[test]
fn a_copy_of_other_bytes_is_reported_and_never_read() {
    let mut replica = Replica::new(None);
    replica.apply(&[insert("j", value(1)), insert("k", value(9))]);
    replica.apply(&[update("j", 1), update("k", 1)]);
    assert_eq!(replica.history("j", 1).unwrap(), Some(value(1)));
    assert!(matches!(replica.history("k", 1), Err(EngineError::Lost(_))));
    assert_eq!(stats::totals(&replica.handle).damage_found, 1);
}

#[test]
fn short_entries_that_copy_large_values_do_not_share_a_batch() {
    let (mut replica, large) = (Replica::new(None), Bytes::from(vec![1; 1 << 20]));
    // The engine rewrites its journal at three times this size, which the test stays below.
    replica.apply(&[insert("ballast", vec![1; 4 << 20].into())]);
    let names = ["a", "b", "c"];
    replica.apply(&names.map(|key| insert(key, large.clone())));
    let deletions = names.map(|key| replace(key, large.clone(), "gone".into()));
    // The engine's journal has one record per batch, and each has the applied state.
    let state = keys::range_id_key(FIRST_DATA_RANGE, b"a");
    let batches = |replica: &Replica| {
        let journal = replica.disk.read_all(kv_sim::disk::ENGINE_FILE).unwrap();
        memchr::memmem::find_iter(&journal, &state).count()
    };
    let before = batches(&replica);
    replica.apply(&deletions);
    assert_eq!(batches(&replica) - before, 3);
    assert_eq!(replica.history("c", 1).unwrap(), Some(large));
}

#[test]
fn an_engine_refuses_a_copy_that_was_not_filled() {
    let mut batch = EngineBatch::default();
    let source = kv::engine::CopySource { key: "a".into(), len: 1, checksum: 0 };
    batch.put_copy("b".into(), Bytes::new(), source);
    let error = SimEngine::open(SimDisk::new()).unwrap().apply(batch).unwrap_err();
    assert!(error.to_string().contains("lacks the values"), "{error}");
}
