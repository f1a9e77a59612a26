//! Tests of the store's replication limits.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kv::api::{
    Eval, MAX_BATCH_BYTES, ProposalCallbacks, ProposalOutcome, ProposeError, RangeSnapshot, Ranges,
    Urgency, WriteBatch,
};
use kv::clock::Timestamp;
use kv::engine::{Engine, EngineBatch};
use kv::ids::{NodeId, RangeId, ReplicaId};
use kv::keys::Space;
use kv::log::RaftLog;
use kv::mutant::Mutant;
use kv::range::bootstrap::{FIRST_DATA_RANGE, StoreIdent, bootstrap, read_ident};
use kv::range::command::{Batch, Command, CommandKind, LeaseChange, MAX_COMMAND_BYTES, Truncate};
use kv::range::lease::Lease;
use kv::range::state::RangeState;
use kv::range::tracker::Tracker;
use kv::rpc::{LogEntry, MAX_MESSAGE_BYTES, RaftMessage, RangeErrorReason};
use kv::store::internals::{
    ApplyTask, Input, InstallNote, Proposal, ProposalResult, Staged, Waiter, Work, check_size,
    load_merge_tombstones, note_merge_tombstone,
};
use kv::store::{QueuedBytes, Store};
use kv_sim::damage::damaged;
use kv_sim::disk::SimDisk;
use kv_sim::engine::SimEngine;
use kv_sim::log::SimLog;
use kv_sim::store::{batch, store, store_with};
use protobuf::ProtobufEnum;
use raft::eraftpb::MessageType;
use tokio::sync::oneshot;

/// Runs turns until idle and returns the tasks, as they are queued for the apply loop.
fn turn(store: &mut Store, log: &SimLog) -> Vec<ApplyTask> {
    let mut apply = Vec::new();
    while let Some(mut effects) = store.core.turn().unwrap() {
        log.write(effects.log, effects.must_sync).now_or_never().expect("no latency").unwrap();
        store.core.persisted(effects.persisting);
        effects.apply.iter_mut().for_each(Work::acknowledge);
        apply.extend(effects.apply.into_iter().map(|work| match work {
            Work::Apply(task) => task,
            _ => unreachable!("no snapshots here"),
        }));
    }
    apply
}

/// Ticks until the store leads its ranges.
fn elect(store: &mut Store, log: &SimLog) {
    for _ in 0..25 {
        store.core.step(Timestamp::ZERO, Input::Tick).unwrap();
        for task in turn(store, log) {
            applied(store, &task);
        }
    }
}

/// Reports a task to the core as applied.
fn applied(store: &mut Store, task: &ApplyTask) {
    let (last, _) = task.entries.last().expect("no task is empty");
    let shared = store.handle().shared();
    let mut state = (*shared.published(task.range).expect("it was opened")).clone();
    state.applied_index = last.index;
    shared.notify(|notices| notices.applied(task.range, &Arc::new(state), task.bytes, None));
    store.core.notices().unwrap();
}

fn propose(store: &mut Store, kind: CommandKind) -> oneshot::Receiver<ProposalResult> {
    let (waiter, result) = Waiter::new(None);
    let command = Command { kind: Some(kind), ..Command::default() };
    let proposal = Proposal::of_store(FIRST_DATA_RANGE, command, waiter);
    store.core.step(Timestamp::ZERO, Input::Propose(proposal)).unwrap();
    result
}

/// A split must reach the directory even while the lease is briefly unusable. Otherwise a gateway
/// without replicas cannot route its keys.
#[test]
fn leaseholder_reports_its_range_while_unable_to_serve() {
    let (handle, id) = (store().0.handle(), FIRST_DATA_RANGE);
    assert_eq!(handle.own_range(id), None);
    let shown = handle.shared().published(id).expect("it is here");
    let (node_id, incarnation) = (handle.holder.node.0, handle.holder.incarnation);
    let lease =
        Lease { sequence: 1, node_id, incarnation, expiration: u64::MAX, ..Lease::default() };
    let range = (*shown.descriptor).clone();
    let state = RangeState::initial(range.clone(), Some(lease), Timestamp::ZERO);
    handle.shared().publish(&state, |_, _| {});
    assert_eq!(handle.held_range(id), Some(range.clone()));
    shown.tracker.revoke(1);
    assert_eq!((handle.held_range(id), handle.own_range(id)), (None, Some(range)));
}

#[test]
fn lease_commands_bypass_proposal_backpressure() {
    let (mut store, log, _) = store();
    elect(&mut store, &log);
    let large = || CommandKind::Batch(batch(MAX_BATCH_BYTES - 100).into());
    let mut results: Vec<_> = (0..4).map(|_| propose(&mut store, large())).collect();
    let lease = CommandKind::Lease(LeaseChange::default());
    let mut lease = propose(&mut store, lease);
    let result = |result: &mut oneshot::Receiver<ProposalResult>| result.try_recv().ok();
    let refused = results.iter_mut().map(result).collect::<Vec<_>>();
    let expected = [None, None, Some(ProposalResult::Overloaded), Some(ProposalResult::Overloaded)];
    assert_eq!(refused[..2], expected[..2]);
    assert_eq!(refused[2..], expected[2..], "32 MiB are on their way");
    assert_eq!(lease.try_recv(), Err(oneshot::error::TryRecvError::Empty), "it is in the log");
    // So is a short write.
    let mut short = propose(&mut store, CommandKind::Batch(batch(60_000).into()));
    assert_eq!(short.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    // Applying frees the budget.
    let mut waiting = turn(&mut store, &log);
    while let Some(task) = waiting.pop() {
        applied(&mut store, &task);
        waiting.extend(turn(&mut store, &log));
    }
    assert_eq!(result(&mut propose(&mut store, large())), None);
}

/// With a blocked engine, consensus continues and committed entries wait in the log.
#[test]
fn entries_wait_in_order_under_engine_backpressure() {
    let (mut store, log, _) = store();
    let mut waiting = Vec::new();
    elect(&mut store, &log);
    let mebibyte = || CommandKind::Batch(batch(1 << 20).into());
    let mut results = Vec::new();
    for _ in 0..100 {
        results.push(propose(&mut store, mebibyte()));
        waiting.extend(turn(&mut store, &log));
    }
    let refused =
        results.iter_mut().filter_map(|result| result.try_recv().ok()).collect::<Vec<_>>();
    let taken = 100 - refused.len();
    assert!(refused.iter().all(|result| *result == ProposalResult::Overloaded));
    assert!((25..=32).contains(&taken), "{taken} of a mebibyte, 32 MiB in all");
    let bytes: usize = waiting.iter().map(|task| task.bytes).sum();
    assert!((7 << 20..=8 << 20).contains(&bytes), "8 MiB of one group are on the way: {bytes}");
    assert_eq!(store.handle().queued_bytes().applying, bytes);
    // Despite the backlog, the leader can still commit a lease.
    let lease = CommandKind::Lease(LeaseChange::default());
    let mut lease = propose(&mut store, lease);
    waiting.extend(turn(&mut store, &log));
    assert_eq!(lease.try_recv(), Err(oneshot::error::TryRecvError::Empty), "it is in the log");
    // The engine goes on.
    let (mut indexes, mut next) = (Vec::new(), 0);
    while next < waiting.len() {
        applied(&mut store, &waiting[next]);
        indexes.extend(
            waiting[next].entries.iter().map(|(entry, waiter)| (entry.index, waiter.is_some())),
        );
        waiting.extend(turn(&mut store, &log));
        next += 1;
    }
    assert_eq!(indexes.len(), taken + 1, "with the lease");
    assert!(indexes.windows(2).all(|pair| pair[1].0 == pair[0].0 + 1), "in the order of the log");
    assert!(indexes.iter().all(|(_, is_awaited)| *is_awaited), "every entry keeps its waiter");
    assert_eq!(store.handle().queued_bytes().applying, 0);
    // There is room again.
    let mut result = propose(&mut store, mebibyte());
    let tasks = turn(&mut store, &log);
    assert_eq!((tasks.len(), result.try_recv()), (1, Err(oneshot::error::TryRecvError::Empty)));
}

/// Records a proposal's callbacks.
#[derive(Clone, Default)]
struct CallbackLog(Arc<Mutex<Vec<String>>>);

impl ProposalCallbacks for CallbackLog {
    fn certain(&mut self) {
        self.0.lock().unwrap().push("certain".into());
    }
    fn settled(self: Box<Self>, outcome: ProposalOutcome) {
        self.0.lock().unwrap().push(format!("{outcome:?}"));
    }
}

#[test]
fn a_batch_is_answered_when_it_is_committed_and_nothing_before_it_can_make_it_fail() {
    let (mut store, log, _) = store();
    elect(&mut store, &log);
    let callback_log = CallbackLog::default();
    let write = |store: &mut Store, lease_sequence, key: &'static [u8]| {
        let kind = Some(CommandKind::Batch(batch(1).into()));
        let command = Command { lease_sequence, write_ts: 9, kind, ..Command::default() };
        let (waiter, result) = Waiter::new(Some(Box::new(callback_log.clone())));
        let key = Bytes::from_static(key);
        let proposal = Proposal {
            span: Some((key.clone(), key)),
            ..Proposal::of_store(FIRST_DATA_RANGE, command, waiter)
        };
        store.core.step(Timestamp::ZERO, Input::Propose(proposal)).unwrap();
        result
    };
    let poll_result = |result: &mut oneshot::Receiver<ProposalResult>| result.try_recv().ok();
    // Without a lease, the outcome is left to the apply-time checks.
    let mut early = write(&mut store, 0, b"k");
    let tasks = turn(&mut store, &log);
    assert_eq!(poll_result(&mut early), None);
    let shared = store.handle().shared();
    let mut state = (*shared.published(FIRST_DATA_RANGE).unwrap()).clone();
    state.lease = Some(Lease { sequence: 7, ..Lease::default() });
    state.applied_index = tasks[0].entries.last().unwrap().0.index;
    let bytes = tasks[0].bytes;
    shared.notify(|notices| notices.applied(FIRST_DATA_RANGE, &Arc::new(state), bytes, None));
    store.core.notices().unwrap();
    drop(tasks);
    assert_eq!(*callback_log.0.lock().unwrap(), ["Unknown"], "its task was dropped");
    // With a lease, in-bounds batches are acknowledged at commit. An out-of-bounds one is not.
    let mut certain = [write(&mut store, 7, b"k"), write(&mut store, 7, b"k")];
    let mut outside = write(&mut store, 7, b"\xff\xff");
    let mut tasks = turn(&mut store, &log);
    assert_eq!(
        certain.each_mut().map(poll_result),
        [Some(ProposalResult::Applied(0)), Some(ProposalResult::Applied(0))]
    );
    assert_eq!(poll_result(&mut outside), None);
    assert_eq!(callback_log.0.lock().unwrap()[1..], ["certain", "certain"], "the latches stay");
    // A batch after another kind of command must wait for application.
    let mut cut = propose(&mut store, CommandKind::Truncate(Truncate { index: 1 }));
    assert_eq!(
        poll_result(&mut cut),
        Some(ProposalResult::Rejected(kv::range::rejection::Rejection::Lease))
    );
    let mut lease = propose(&mut store, CommandKind::Lease(LeaseChange::default()));
    let mut behind = write(&mut store, 7, b"k");
    tasks.extend(turn(&mut store, &log));
    assert_eq!((poll_result(&mut lease), poll_result(&mut behind)), (None, None));
}

#[test]
fn full_queue_drops_all_messages_except_heartbeats() {
    let (store, ..) = store();
    let handle = store.handle();
    let message = |bytes: usize| RaftMessage {
        range_id: 3,
        from_node: 2,
        entries: (bytes > 0)
            .then(|| LogEntry { data: vec![0; bytes].into(), ..LogEntry::default() })
            .into_iter()
            .collect(),
        ..RaftMessage::default()
    };
    for _ in 0..100 {
        handle.receive(NodeId(2), vec![message(1 << 20), message(0)]);
    }
    let queued = handle.queued_bytes().received;
    assert!((60 << 20..=QueuedBytes::MAX.received).contains(&queued), "{queued}");
    let Store { mut inputs, .. } = store;
    let (mut large, mut small) = (0, 0);
    while let Ok(Input::Raft(messages, _)) = inputs.try_recv() {
        large += messages.iter().filter(|message| !message.entries.is_empty()).count();
        small += messages.iter().filter(|message| message.entries.is_empty()).count();
    }
    assert_eq!((large, small), (63, 100));
    assert_eq!(handle.queued_bytes().received, 0);
}

#[test]
fn oversized_command_is_never_proposed() {
    let (store, _, engine) = store();
    let handle = store.handle();
    let descriptor = handle.descriptors().into_iter().find(|d| d.id() == FIRST_DATA_RANGE).unwrap();
    let descriptor = Arc::new(descriptor);
    let eval = |ts: u64| {
        let (start, end) = (descriptor.start.clone(), descriptor.end.clone());
        Eval {
            lease: Lease { expiration: u64::MAX, ..Lease::default() },
            descriptor: descriptor.clone(),
            snapshot: RangeSnapshot::new(engine.snapshot(), start, end),
            slot: Arc::<Tracker>::default().enter(1, Some(Timestamp::from_raw(ts))).unwrap(),
            gc_threshold: Timestamp::ZERO,
        }
    };
    let proposed =
        |bytes| handle.propose(eval(1), batch(bytes), Timestamp::from_raw(1), Box::new(()));
    let refused = proposed(MAX_COMMAND_BYTES).now_or_never().expect("at once");
    let Err(ProposeError::Rejected(refusal)) = refused else { panic!("{refused:?}") };
    assert_eq!(refusal.reason(), RangeErrorReason::Invalid);
    let largest = batch(MAX_BATCH_BYTES - 100);
    assert!(largest.bytes() > MAX_BATCH_BYTES - 100 && largest.bytes() <= MAX_BATCH_BYTES);
    assert!(proposed(MAX_BATCH_BYTES - 100).now_or_never().is_none(), "under way");
    // A write below the evaluation's minimum timestamp is also rejected.
    let early = handle.propose(eval(2), batch(1), Timestamp::from_raw(1), Box::new(()));
    let refused = early.now_or_never().expect("at once");
    let Err(ProposeError::Rejected(refusal)) = refused else { panic!("{refused:?}") };
    assert_eq!(refusal.reason(), RangeErrorReason::Unavailable);
}

#[test]
fn batch_size_matches_its_command() {
    use prost::Message;
    let mut batch = batch(1_000);
    for n in 0..300u32 {
        let key = Bytes::from(n.to_be_bytes().to_vec());
        batch.delete(Space::Lock, key.clone(), Bytes::new());
        let mut other = WriteBatch::default();
        other.put(Space::History, key, Bytes::from_static(b"suffix"), vec![0; n as usize].into());
        batch.append(other);
    }
    let bytes = batch.bytes();
    assert_eq!(bytes, Batch { ops: batch.ops, growth: None, bulk: None }.encoded_len());
}

#[test]
fn a_message_that_cannot_be_sent_stops_the_store() {
    let of = |bytes: usize| RaftMessage {
        range_id: 3,
        from_node: 2,
        entries: vec![LogEntry { data: vec![0; bytes].into(), ..LogEntry::default() }],
        ..RaftMessage::default()
    };
    assert!(check_size(NodeId(2), &[of(10), of(MAX_COMMAND_BYTES)]).is_ok());
    let error = check_size(NodeId(2), &[of(10), of(MAX_MESSAGE_BYTES)]).unwrap_err();
    assert!(error.to_string().contains(&RangeId(3).to_string()), "{error}");
}

#[test]
fn a_replica_that_is_being_installed_keeps_its_place() {
    let (mut store, log, _) = store();
    let range = RangeId(105);
    let beat = |to: u64| RaftMessage {
        range_id: range.0,
        kind: MessageType::MsgHeartbeat.value(),
        from: 1,
        to,
        term: 6,
        from_node: 2,
        from_store: 2,
        to_node: 1,
        to_store: 1,
        ..RaftMessage::default()
    };
    let receive_for = |store: &mut Store, to| {
        store.core.step(Timestamp::ZERO, Input::Raft(vec![beat(to)], None)).unwrap();
        turn(store, &log);
        store.core.describe_replica(range).unwrap()
    };
    assert_eq!(receive_for(&mut store, 5), "p5 without data, term 6");
    // Inheriting the previous replica's durable index would look like data loss at startup.
    store.handle().shared().notify(|notices| {
        notices.durable.insert(range, 2_159);
    });
    store.core.notices().unwrap();
    turn(&mut store, &log);
    assert_eq!(log.state(range).unwrap().map_or(0, |state| state.durable_applied), 0);
    // An uninitialised replica yields to one with a higher ID.
    assert_eq!(receive_for(&mut store, 6), "p6 without data, term 6");
    let (answer, _installed) = oneshot::channel();
    let note = InstallNote { index: 156, term: 6, ..InstallNote::default() };
    let staged = Staged { range, replica: ReplicaId(6), from: ReplicaId(1), note, answer };
    store.handle().shared().notify(|notices| notices.staged.push(staged));
    store.core.notices().unwrap();
    assert_eq!(store.core.turn().unwrap().expect("an order").apply.len(), 1);
    // Replacing it now would apply the log reset to p7, which has no data
    // (UNINITIALISED-7).
    assert_eq!(receive_for(&mut store, 7), "p6 without data, term 6, installing");
}

struct WithUrgency(Urgency);

impl ProposalCallbacks for WithUrgency {
    fn certain(&mut self) {}
    fn settled(self: Box<Self>, _: ProposalOutcome) {}
    fn urgency(&self) -> Urgency {
        self.0
    }
}

#[test]
fn urgency_decides_when_a_proposal_wakes_the_loop() {
    // The clock is frozen, so the background proposal's delay never ends.
    for (urgency, expected) in [
        (Urgency::Immediate, [true, false, false]),
        (Urgency::Grouped, [false, true, false]),
        (Urgency::Background, [false, false, true]),
    ] {
        let (store, _, engine) = store();
        let (handle, ts) = (store.handle(), Timestamp::from_raw(1));
        let descriptor = handle.shared().published(FIRST_DATA_RANGE).unwrap().descriptor.clone();
        let (start, end) = (descriptor.start.clone(), descriptor.end.clone());
        let eval = Eval {
            lease: Lease { expiration: u64::MAX, ..Lease::default() },
            descriptor,
            snapshot: RangeSnapshot::new(engine.snapshot(), start, end),
            slot: Arc::<Tracker>::default().enter(1, Some(ts)).unwrap(),
            gc_threshold: Timestamp::ZERO,
        };
        let take_wakeup = || handle.shared().wake.notified().now_or_never().is_some();
        take_wakeup();
        let mut proposal = handle.propose(eval, batch(1), ts, Box::new(WithUrgency(urgency)));
        let [first_poll, second_poll] = [(); 2].map(|()| {
            assert!((&mut proposal).now_or_never().is_none());
            take_wakeup()
        });
        drop(proposal);
        assert_eq!([first_poll, second_poll, take_wakeup()], expected, "{urgency:?}");
    }
}

#[test]
fn far_future_clock_does_not_advance_the_store() {
    let is_dragged = |mutant| {
        let handle = store_with(SimDisk::new(), mutant).0.handle();
        let far = handle.env.clock.now().saturating_add(Duration::from_secs(60));
        let _ = handle.env.clock.update(far);
        handle.env.clock.now() >= far
    };
    assert!(!is_dragged(None));
    assert!(is_dragged(Some(Mutant::ClockFollowsAnybody)));
}

/// All that a store reads of its engine when it starts.
#[tokio::test(start_paused = true)]
async fn damaged_store_metadata_decodes_without_panic() {
    let engine = SimEngine::open(SimDisk::new()).expect("an empty disk opens");
    bootstrap(&engine, &StoreIdent::first(1, NodeId(1)), &[NodeId(1)]).await.expect("it has room");
    let descriptor =
        RangeState::load_all(&*engine.snapshot()).expect("it is whole")[0].descriptor.clone();
    let mut notes = EngineBatch::default();
    note_merge_tombstone(&descriptor, &mut notes);
    InstallNote { descriptor, ..InstallNote::default() }.save(&mut notes);
    engine.apply(notes).expect("it has room");
    let is_read_with = |key: &Bytes, value: Bytes| {
        let mut batch = EngineBatch::default();
        batch.put(key.clone(), value);
        engine.apply(batch).expect("it has room");
        let view = engine.snapshot();
        read_ident(&engine).is_ok()
            & RangeState::load_all(&*view).is_ok()
            & load_merge_tombstones(&*view).is_ok()
            & InstallNote::load_all(&*view).is_ok()
    };
    let all = Bytes::new()..Bytes::from_static(&[Space::RangeLocal as u8]);
    let entries: Vec<_> = engine.snapshot().scan(all).flatten().collect();
    for (key, whole) in entries {
        let refused = damaged(&whole).filter(|value| !is_read_with(&key, value.clone())).count();
        assert!(refused > 0 || whole.is_empty(), "nothing reads {key:?}");
        assert!(is_read_with(&key, whole));
    }
}

#[test]
fn a_joint_proposal_with_an_uncertain_part_appends_nothing() {
    for mutant in [None, Some(Mutant::JointPartsUnchecked)] {
        let (mut store, log, _) = store_with(SimDisk::new(), mutant);
        elect(&mut store, &log);
        let parts = [(FIRST_DATA_RANGE, 0), (kv::range::bootstrap::SYSTEM_RANGE, 7)].map(
            |(range, lease_sequence)| {
                let kind = Some(CommandKind::Batch(batch(1).into()));
                let command = Command { lease_sequence, kind, ..Command::default() };
                Proposal::of_store(range, command, Waiter::new(None).0)
            },
        );
        store.core.step(Timestamp::ZERO, Input::ProposeJointly(parts.into())).unwrap();
        assert_eq!(turn(&mut store, &log).len(), usize::from(mutant.is_some()));
    }
}
