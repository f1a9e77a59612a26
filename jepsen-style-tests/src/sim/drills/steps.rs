//! Drills that interrupt an operation at one of its steps.

use std::time::Duration;

use kv::api::Ranges;
use kv::ids::NodeId;
use kv::range::members::ReplicaTarget;
use kv_sim::disk::Stall;
use node::node::Node;
use tokio::sync::oneshot;
use tokio::time::timeout;
use txn::coordinator::TxnError;
use txn::db::{Access, Replicate, TxnOptions};

use super::fixture::{EXTRA, Fixture, LEFT, RIGHT, key, update};
use crate::observer::Path;
use crate::rng::SeedRng;
use crate::sim::settings::{ALL, NODES};

/// An operation that has not reached its step by then goes without a fault.
const MAX_STEP: Duration = Duration::from_secs(5);
/// Long enough for a replica to be removed before its engine has synced a split.
const SLOW_SYNC: Duration = Duration::from_secs(2);
/// Older than any read of a drill.
const GC_AGE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Transfer,
    Split,
    /// Splits a range and removes a replica of its left side, while engines sync slowly.
    SplitAndShrink,
    Merge,
    /// Merges, and then moves the merged range away from the victim.
    MergeAndMove,
    Move,
    OnePhaseCommit,
    StagedCommit,
    /// A parallel commit with a write that waits for a lock.
    BlockedCommit,
}

#[derive(Clone, Copy, Debug)]
enum StepFault {
    Nothing,
    Crash,
    Restart,
    Isolate,
    Pause,
    CrashOther,
    CrashAll,
    /// The node can send but receives nothing, so it cannot learn the outcome of a proposal.
    Deafen,
    StallEngine,
    /// The lease of the range with this key prefix is transferred.
    MoveLease(&'static str),
}

/// A fault for the node that reaches a step of an operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct TargetedFault(Operation, Path, StepFault);

/// One drill for each recovery path, and some random combinations.
pub(super) fn aims(rng: &SeedRng) -> Vec<TargetedFault> {
    use Operation::*;
    use StepFault::*;
    let loss = || *rng.pick(&[Crash, Isolate, Pause]);
    let any =
        || *rng.pick(&[Crash, Restart, Isolate, Pause, CrashOther, CrashAll, Deafen, StallEngine]);
    let at_any = |operation, steps: &[Path]| TargetedFault(operation, *rng.pick(steps), any());
    vec![
        TargetedFault(Transfer, Path::LeaseTransferred, Nothing),
        TargetedFault(Transfer, Path::TransferProposed, *rng.pick(&[Deafen, StallEngine])),
        TargetedFault(Merge, Path::FreezeProposed, *rng.pick(&[Deafen, StallEngine])),
        TargetedFault(
            Merge,
            *rng.pick(&[Path::MergePrepared, Path::FreezeProposed]),
            *rng.pick(&[MoveLease(LEFT), MoveLease(LEFT), MoveLease(RIGHT)]),
        ),
        TargetedFault(SplitAndShrink, Path::ReplicaRemoved, CrashAll),
        TargetedFault(Merge, Path::MergePrepared, Isolate),
        TargetedFault(Merge, Path::Frozen, Isolate),
        TargetedFault(MergeAndMove, Path::Frozen, CrashOther),
        TargetedFault(Move, Path::JointEntered, Isolate),
        TargetedFault(Move, Path::SnapshotInstalled, Restart),
        TargetedFault(OnePhaseCommit, Path::OnePhaseEvaluated, loss()),
        TargetedFault(StagedCommit, Path::Staged, Isolate),
        TargetedFault(BlockedCommit, Path::Staged, Crash),
        at_any(Transfer, &[Path::TransferProposed, Path::LeaseTransferred, Path::VoteGranted]),
        at_any(Split, &[Path::Split, Path::VoteGranted]),
        at_any(Merge, &[Path::MergePrepared, Path::FreezeProposed, Path::Frozen, Path::Merged]),
        at_any(
            Move,
            &[Path::LearnerAdded, Path::SnapshotWritten, Path::JointEntered, Path::JointLeft],
        ),
    ]
}

pub(super) async fn run(fixture: &Fixture, TargetedFault(operation, step, strike): TargetedFault) {
    if fixture.rng.percent(30) {
        // Gives splits, merges and snapshots a GC threshold to carry over.
        let (range, holder) = fixture.range(RIGHT);
        fixture.start(holder, |node: Node| {
            let gc_threshold = node.env().clock.now().saturating_sub(GC_AGE);
            node.store().raise_gc_threshold(range.id(), gc_threshold)
        });
    }
    let is_commit = matches!(step, Path::Staged | Path::OnePhaseEvaluated);
    if !is_commit && fixture.rng.percent(60) {
        fixture.idle().await;
    }
    let locks = hold_locks(fixture).await;
    let trap = fixture.observer.trap(&[step], &ALL);
    begin(fixture, operation);
    let Ok(Ok(mut victim)) = timeout(MAX_STEP, trap).await else { return };
    let cluster = &fixture.cluster;
    match strike {
        StepFault::Nothing => {}
        StepFault::Crash | StepFault::Restart => cluster.crash(victim).await,
        StepFault::Isolate => fixture.isolate(victim),
        StepFault::Pause => cluster.node(victim).iter().for_each(|(_, scope)| scope.pause()),
        StepFault::Deafen => {
            for other in ALL.into_iter().filter(|other| *other != victim) {
                cluster.network.cut(other, victim);
            }
        }
        StepFault::StallEngine => cluster.disk(victim).set_stalled(Some(Stall::Engine)),
        StepFault::MoveLease(side) => {
            let (range, holder) = fixture.range(side);
            fixture
                .start(holder, |node| async move { node.store().transfer_lease(range.id()).await });
        }
        StepFault::CrashOther => {
            [victim, _] = fixture.others(victim);
            cluster.crash(victim).await;
        }
        StepFault::CrashAll => {
            for node in ALL {
                cluster.crash(node).await;
            }
        }
    }
    if matches!(strike, StepFault::Restart | StepFault::CrashAll) {
        ALL.into_iter().for_each(|node| cluster.restart(node));
    }
    fixture.keep_reading(victim);
    // The survivors must take over and handle the victim's leftover state.
    let [survivor, _] = fixture.others(victim);
    fixture.pause(0, 500).await;
    let keys = vec![key(LEFT, "a"), key(RIGHT, "a")];
    let _ = timeout(2 * MAX_STEP, fixture.start(survivor, |node| update(node, keys))).await;
    if operation == Operation::MergeAndMove {
        let _ = timeout(MAX_STEP, move_away(fixture, LEFT, victim)).await;
    }
    drop(locks);
}

/// Holds a plain and a replicated lock on the right range until the result is dropped.
async fn hold_locks(fixture: &Fixture) -> oneshot::Sender<()> {
    let ((release, released), (ready, locked)) = (oneshot::channel(), oneshot::channel());
    // A replicated lock is a write, which unquiesces the range.
    let replicates = fixture.rng.percent(40);
    let gateway = *fixture.rng.pick(&NODES);
    fixture.start(gateway, move |node| async move {
        let mut txn = node.db().begin(TxnOptions::default());
        txn.read(key(RIGHT, "locked"), Access::FOR_UPDATE).await?;
        txn.with(replicates.then_some(Replicate::Always))
            .read(key(RIGHT, "replicated"), Access::FOR_UPDATE)
            .await?;
        let _ = ready.send(());
        let _ = released.await;
        Ok::<(), TxnError>(())
    });
    let _ = locked.await;
    release
}

/// Starts an operation. It may fail; the drill checks the resulting state.
fn begin(fixture: &Fixture, operation: Operation) {
    let ((right, holder), (_, left_holder)) = (fixture.range(RIGHT), fixture.range(LEFT));
    let [other, _] = fixture.others(holder);
    match operation {
        Operation::Transfer => {
            fixture
                .start(holder, |node| async move { node.store().transfer_lease(right.id()).await });
        }
        Operation::Split => {
            fixture.start(holder, |node| async move { node.router().split(key(EXTRA, "")).await });
        }
        Operation::SplitAndShrink => {
            fixture.observer.delay_engine_syncs(SLOW_SYNC);
            fixture.start(holder, |node| async move {
                node.router().split(key(EXTRA, "")).await?;
                let places = [holder, other].map(ReplicaTarget::first_of).to_vec();
                node.router().move_replicas(right.start, places).await
            });
        }
        Operation::Merge | Operation::MergeAndMove => {
            fixture
                .start(left_holder, |node| async move { node.router().merge(key(LEFT, "")).await });
        }
        Operation::Move => drop(move_away(fixture, RIGHT, *fixture.rng.pick(&NODES))),
        Operation::OnePhaseCommit => {
            fixture.start(other, |node| update(node, vec![key(RIGHT, "a")]));
        }
        Operation::StagedCommit => {
            fixture.start(left_holder, |node| update(node, vec![key(LEFT, "a"), key(RIGHT, "a")]));
        }
        Operation::BlockedCommit => {
            fixture.start(left_holder, |node| {
                update(node, vec![key(LEFT, "a"), key(RIGHT, "locked")])
            });
        }
    }
}

/// Replaces a range's replica on `from` by one on a spare node.
fn move_away(fixture: &Fixture, side: &str, from: NodeId) -> oneshot::Receiver<()> {
    let ([first, second], start) = (fixture.others(from), fixture.range(side).0.start);
    let places =
        [first, second, *fixture.rng.pick(&ALL[NODES.len()..])].map(ReplicaTarget::first_of);
    fixture.start(first, |node: Node| async move {
        let _ = node.router().move_replicas(start, places.to_vec()).await;
    })
}
