//! Requests race the apply loop under shuttle. They must never see a range state whose events the
//! observer has not received (KV-STORE-2).

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use raft::eraftpb::Entry;

use crate::api::{Access, LeaseTransferState, RangeEvent, RangeObserver, Ranges};
use crate::ids::RangeId;
use crate::mutant::Mutant;
use crate::range::bootstrap::{FIRST_DATA_RANGE, SYSTEM_RANGE};
use crate::range::command::{Command, CommandKind, CommitMerge, LeaseChange, PrepareMerge, Split};
use crate::range::descriptor::RangeDescriptor;
use crate::range::lease::Lease;
use crate::range::merge::MergeSource;
use crate::sim::disk::SimDisk;
use crate::sim::store::{batch, store, store_with};
use crate::store::apply::dispatch::Dispatcher;
use crate::store::apply::{ApplyTask, Work};
use crate::store::{StoreConfig, StoreHandle};
use crate::sync::{Mutex, explore};

const SCHEDULES: usize = 100;
const KEY: &[u8] = b"k";

/// Records the generation of the latest descriptor that an event announced.
#[derive(Default)]
struct Observer(Mutex<Option<u64>>);

impl RangeObserver for Observer {
    fn prepare_transfer(&self, _: &RangeDescriptor) -> BoxFuture<'static, LeaseTransferState> {
        unreachable!("these tests transfer no lease")
    }

    fn on_event(&self, event: &RangeEvent) {
        if let RangeEvent::LeaseAcquired { descriptor, .. }
        | RangeEvent::Split { left: descriptor, .. }
        | RangeEvent::Merged { merged: descriptor, .. } = event
        {
            *self.0.lock().unwrap() = Some(descriptor.generation);
        }
    }
}

fn descriptor(store: &StoreHandle, range: RangeId) -> RangeDescriptor {
    (*store.shared.published(range).unwrap().descriptor).clone()
}

fn lease(store: &StoreHandle) -> CommandKind {
    let node_id = store.holder.node.0;
    let incarnation = store.holder.incarnation;
    let next =
        Lease { sequence: 1, replica_id: 1, node_id, incarnation, start: 1, expiration: u64::MAX };
    CommandKind::Lease(LeaseChange { next, ..LeaseChange::default() })
}

fn work(range: RangeId, index: u64, kind: CommandKind) -> Work {
    let max_lease_index = index;
    let kind = Some(kind);
    let command = Command { lease_sequence: 1, max_lease_index, kind, ..Command::default() };
    let entry = Entry { index, term: 6, data: command.to_entry_data(), ..Entry::default() };
    Work::Apply(ApplyTask { range, entries: vec![(entry, None)], bytes: 1 })
}

/// Applies the commands in one pass, each as a task of its own, while another thread reads [`KEY`].
fn race(range: RangeId, commands: fn(&StoreHandle) -> Vec<CommandKind>) {
    explore(SCHEDULES, move || {
        let mut store = store().0;
        let observer = Arc::new(Observer::default());
        let handle = store.handle();
        let applier = store.take_applier(observer.clone());
        let (mut queue, apply_loop) =
            Dispatcher::new(applier, store.stages, &StoreConfig::recommended());
        let first = handle.shared.published(range).unwrap().applied_index + 1;
        let tasks = (first..).zip(commands(&handle)).map(|(index, kind)| work(range, index, kind));
        queue.send(tasks.collect());
        drop(queue);
        let applying = shuttle::thread::spawn(|| apply_loop.now_or_never().unwrap());
        let read = || {
            let eval = handle.begin_here(&Access::read((KEY, b"l"), handle.clock().now()));
            (eval.map(|eval| eval.descriptor.generation), *observer.0.lock().unwrap())
        };
        let reads = [(); 8].map(|()| read());
        applying.join().unwrap();
        for (served, announced) in reads {
            assert!(served <= announced, "served {served:?} with only {announced:?} announced");
        }
        let (served, announced) = read();
        assert!(served.is_some() && served == announced, "every command must take effect");
    });
}

#[test]
fn a_lease_behind_a_batch_is_not_used_before_its_event() {
    race(FIRST_DATA_RANGE, |store| vec![CommandKind::Batch(batch(1).into()), lease(store)]);
}

#[test]
fn a_split_range_is_not_served_before_its_event() {
    race(FIRST_DATA_RANGE, |store| {
        let whole = RangeDescriptor { generation: 2, ..descriptor(store, FIRST_DATA_RANGE) };
        let key = Bytes::from_static(b"m");
        let left = RangeDescriptor { end: key.clone(), ..whole.clone() };
        let right = RangeDescriptor { range_id: 100, start: key, ..whole };
        vec![lease(store), CommandKind::Split(Split { left, right })]
    });
}

#[test]
fn a_merged_range_is_not_served_before_its_event() {
    race(SYSTEM_RANGE, |store| {
        let takes = MergeSource { right: descriptor(store, FIRST_DATA_RANGE), sequence: 0 };
        let commit = CommitMerge { right_id: FIRST_DATA_RANGE.0, ..CommitMerge::default() };
        let prepare = CommandKind::PrepareMerge(PrepareMerge { takes, generation: 1 });
        vec![lease(store), prepare, CommandKind::CommitMerge(commit)]
    });
}

#[test]
fn a_paused_read_resumes_only_while_its_range_is_unchanged() {
    for mutant in [None, Some(Mutant::ResumedReadIsStale)] {
        let mut store = store_with(SimDisk::new(), mutant).0;
        let handle = store.handle();
        let mut applier = store.take_applier(Arc::new(Observer::default()));
        let published = || handle.shared.published(FIRST_DATA_RANGE).unwrap();
        let mut apply = |kind| {
            let index = published().applied_index + 1;
            applier.work(work(FIRST_DATA_RANGE, index, kind)).unwrap();
            assert_eq!(published().applied_index, index);
        };
        apply(lease(&handle));
        let ts = handle.clock().now();
        let paused = || handle.begin_here(&Access::read((KEY, b"l"), ts)).unwrap().pause();
        let next = Access::read((b"m", b"n"), ts);
        assert!(handle.resume_here(paused(), &next).unwrap().snapshot.covers(b"m"));
        assert!(handle.resume_here(paused(), &Access::read(next.span, ts.next())).is_none());
        assert!(handle.resume_here(paused(), &Access::read((b"", b"n"), ts)).is_none());

        let read = paused();
        apply(CommandKind::Batch(batch(1).into()));
        assert_eq!(handle.resume_here(read, &next).is_some(), mutant.is_some());

        let read = paused();
        let tracker = published().tracker.clone();
        assert!(tracker.revoke(1) && tracker.drained().now_or_never().is_some());
        assert!(handle.resume_here(read, &next).is_none());
    }
}
