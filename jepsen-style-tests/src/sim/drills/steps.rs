//! Drills that interrupt an operation at one of its steps.

use std::time::Duration;

use kv::ids::NodeId;
use kv::range::members::Place;
use kv::seam::Ranges;
use kv::sim::disk::Stall;
use node::node::Node;
use tokio::sync::oneshot;
use tokio::time::timeout;
use txn::coordinator::TxnError;
use txn::db::TxnOptions;

use super::stage::{EXTRA, LEFT, RIGHT, Stage, key, update};
use crate::observer::Path;
use crate::rng::SeedRng;
use crate::sim::settings::{ALL, NODES};

/// An operation that has not reached its step by then goes without a fault.
const STEP_MAX: Duration = Duration::from_secs(5);
/// Long enough for a replica to be removed before its engine has synced a split.
const SLOW_SYNC: Duration = Duration::from_secs(2);
/// Older than any read of a drill.
const FLOOR_AGE: Duration = Duration::from_secs(60);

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
enum Strike {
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
pub(super) struct Aim(Operation, Path, Strike);

/// One drill for each recovery path, and some random combinations.
pub(super) fn aims(rng: &SeedRng) -> Vec<Aim> {
    use Operation::*;
    use Strike::*;
    let loss = || *rng.pick(&[Crash, Isolate, Pause]);
    let any =
        || *rng.pick(&[Crash, Restart, Isolate, Pause, CrashOther, CrashAll, Deafen, StallEngine]);
    let at_any = |operation, steps: &[Path]| Aim(operation, *rng.pick(steps), any());
    vec![
        Aim(Transfer, Path::LeaseTransferred, Nothing),
        Aim(Transfer, Path::TransferProposed, *rng.pick(&[Deafen, StallEngine])),
        Aim(Merge, Path::FreezeProposed, *rng.pick(&[Deafen, StallEngine])),
        Aim(
            Merge,
            *rng.pick(&[Path::MergePrepared, Path::FreezeProposed]),
            *rng.pick(&[MoveLease(LEFT), MoveLease(LEFT), MoveLease(RIGHT)]),
        ),
        Aim(SplitAndShrink, Path::ReplicaRemoved, CrashAll),
        Aim(Merge, Path::MergePrepared, Isolate),
        Aim(Merge, Path::Frozen, Isolate),
        Aim(MergeAndMove, Path::Frozen, CrashOther),
        Aim(Move, Path::JointEntered, Isolate),
        Aim(Move, Path::SnapshotInstalled, Restart),
        Aim(OnePhaseCommit, Path::OnePhaseEvaluated, loss()),
        Aim(StagedCommit, Path::Staged, Isolate),
        Aim(BlockedCommit, Path::Staged, Crash),
        at_any(Transfer, &[Path::TransferProposed, Path::LeaseTransferred, Path::VoteGranted]),
        at_any(Split, &[Path::Split, Path::VoteGranted]),
        at_any(Merge, &[Path::MergePrepared, Path::FreezeProposed, Path::Frozen, Path::Merged]),
        at_any(
            Move,
            &[Path::LearnerAdded, Path::SnapshotWritten, Path::JointEntered, Path::JointLeft],
        ),
    ]
}

pub(super) async fn run(stage: &Stage, Aim(operation, step, strike): Aim) {
    if stage.rng.percent(30) {
        // Gives splits, merges and snapshots a GC threshold to carry over.
        let (range, holder) = stage.range(RIGHT);
        stage.start(holder, |node: Node| {
            let floor = node.env().clock.now().saturating_sub(FLOOR_AGE);
            node.store().raise_floor(range.id(), floor)
        });
    }
    let is_commit = matches!(step, Path::Staged | Path::OnePhaseEvaluated);
    if !is_commit && stage.rng.percent(60) {
        stage.idle().await;
    }
    let locks = hold_locks(stage).await;
    let trap = stage.observer.trap(&[step], &ALL);
    begin(stage, operation);
    let Ok(Ok(mut victim)) = timeout(STEP_MAX, trap).await else { return };
    let cluster = &stage.cluster;
    match strike {
        Strike::Nothing => {}
        Strike::Crash | Strike::Restart => cluster.crash(victim).await,
        Strike::Isolate => stage.isolate(victim),
        Strike::Pause => cluster.node(victim).iter().for_each(|(_, scope)| scope.pause()),
        Strike::Deafen => {
            for other in ALL.into_iter().filter(|other| *other != victim) {
                cluster.network.cut(other, victim);
            }
        }
        Strike::StallEngine => cluster.disk(victim).set_stalled(Some(Stall::Engine)),
        Strike::MoveLease(side) => {
            let (range, holder) = stage.range(side);
            stage.start(holder, |node| async move { node.store().hand_over(range.id()).await });
        }
        Strike::CrashOther => {
            [victim, _] = stage.others(victim);
            cluster.crash(victim).await;
        }
        Strike::CrashAll => {
            for node in ALL {
                cluster.crash(node).await;
            }
        }
    }
    if matches!(strike, Strike::Restart | Strike::CrashAll) {
        ALL.into_iter().for_each(|node| cluster.restart(node));
    }
    stage.keep_reading(victim);
    // The survivors must take over and handle the victim's leftover state.
    let [survivor, _] = stage.others(victim);
    stage.pause(0, 500).await;
    let keys = vec![key(LEFT, "a"), key(RIGHT, "a")];
    let _ = timeout(2 * STEP_MAX, stage.start(survivor, |node| update(node, keys))).await;
    if operation == Operation::MergeAndMove {
        let _ = timeout(STEP_MAX, move_away(stage, LEFT, victim)).await;
    }
    drop(locks);
}

/// Holds a plain and a replicated lock on the right range until the result is dropped.
async fn hold_locks(stage: &Stage) -> oneshot::Sender<()> {
    let ((release, released), (ready, locked)) = (oneshot::channel(), oneshot::channel());
    // A replicated lock is a write, which unquiesces the range.
    let replicates = stage.rng.percent(40);
    let gateway = *stage.rng.pick(&NODES);
    stage.start(gateway, move |node| async move {
        let mut txn = node.db().begin(TxnOptions::default());
        txn.get_for_update(key(RIGHT, "locked")).await?;
        txn.replicate_locks(replicates);
        txn.get_for_update(key(RIGHT, "replicated")).await?;
        let _ = ready.send(());
        let _ = released.await;
        Ok::<(), TxnError>(())
    });
    let _ = locked.await;
    release
}

/// Starts an operation. It may fail; the drill checks the resulting state.
fn begin(stage: &Stage, operation: Operation) {
    let ((right, holder), (_, left_holder)) = (stage.range(RIGHT), stage.range(LEFT));
    let [other, _] = stage.others(holder);
    match operation {
        Operation::Transfer => {
            stage.start(holder, |node| async move { node.store().hand_over(right.id()).await });
        }
        Operation::Split => {
            stage.start(holder, |node| async move { node.router().split(key(EXTRA, "")).await });
        }
        Operation::SplitAndShrink => {
            stage.observer.delay_engine_syncs(SLOW_SYNC);
            stage.start(holder, |node| async move {
                node.router().split(key(EXTRA, "")).await?;
                let places = [holder, other].map(Place::first_of).to_vec();
                node.router().move_replicas(right.start, places).await
            });
        }
        Operation::Merge | Operation::MergeAndMove => {
            stage
                .start(left_holder, |node| async move { node.router().merge(key(LEFT, "")).await });
        }
        Operation::Move => drop(move_away(stage, RIGHT, *stage.rng.pick(&NODES))),
        Operation::OnePhaseCommit => {
            stage.start(other, |node| update(node, vec![key(RIGHT, "a")]));
        }
        Operation::StagedCommit => {
            stage.start(left_holder, |node| update(node, vec![key(LEFT, "a"), key(RIGHT, "a")]));
        }
        Operation::BlockedCommit => {
            stage.start(left_holder, |node| {
                update(node, vec![key(LEFT, "a"), key(RIGHT, "locked")])
            });
        }
    }
}

/// Replaces a range's replica on `from` by one on a spare node.
fn move_away(stage: &Stage, side: &str, from: NodeId) -> oneshot::Receiver<()> {
    let ([first, second], start) = (stage.others(from), stage.range(side).0.start);
    let places = [first, second, *stage.rng.pick(&ALL[NODES.len()..])].map(Place::first_of);
    stage.start(first, |node: Node| async move {
        let _ = node.router().move_replicas(start, places.to_vec()).await;
    })
}
