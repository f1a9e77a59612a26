//! Drills for leases, sleep and closed timestamps that need several faults in a certain order.

use std::time::Duration;

use bytes::Bytes;
use kv::keys::{Space, successor};
use kv::rpc::RaftMessage;
use kv::seam::{Access, Ranges, WriteBatch};
use kv::sim::disk::Stall;
use raft::eraftpb::MessageType;
use tokio::time::timeout;
use txn::db::TxnOptions;

use super::stage::{EXTRA, RIGHT, Stage, key, update};
use crate::observer::Path;

/// A lease rests on one follower alone. That follower restarts as the holder is cut off, so only
/// its vote can tell the next leader how long the old lease lasts.
pub(super) async fn on_one_follower(stage: &Stage) {
    stage.idle().await;
    let (_, holder) = stage.range(RIGHT);
    let [released, pledged] = stage.others(holder);
    stage.cut(holder, released);
    stage.pause(4_000, 6_000).await;
    stage.isolate(holder);
    stage.cluster.crash(pledged).await;
    stage.cluster.restart(pledged);
    stage.idle().await;
}

/// A pledged follower receives the message of a leadership transfer that was given up long ago.
pub(super) async fn late_leader_transfer(stage: &Stage) {
    stage.idle().await;
    let (range, holder) = stage.range(RIGHT);
    let [follower, _] = stage.others(holder);
    let member = |node| range.replicas.iter().find(|member| member.node() == node);
    let (Some(from), Some(to)) = (member(holder), member(follower)) else { return };
    let message = RaftMessage {
        range_id: range.range_id,
        kind: MessageType::MsgTimeoutNow as i32,
        term: stage.observer.term(range.id()),
        from: from.replica_id,
        from_node: holder.0,
        from_store: from.store().0,
        to: to.replica_id,
        to_node: follower.0,
        to_store: to.store().0,
        ..RaftMessage::default()
    };
    stage.start(follower, |node| async move { node.store().receive(holder, vec![message]) });
    stage.pause(300, 600).await;
}

/// A follower hears of closed timestamps while it cannot apply the writes below them.
pub(super) async fn lagging_follower(stage: &Stage) {
    stage.idle().await;
    let (_, holder) = stage.range(RIGHT);
    let [lagging, current] = stage.others(holder);
    stage.cluster.disk(lagging).set_stalled(Some(Stall::Engine));
    stage.start(holder, |node| update(node, vec![key(RIGHT, "a")]));
    stage.pause(5_000, 6_000).await;
    for follower in [lagging, current] {
        stage.start(follower, |node| async move {
            let as_of = Some(node.env().clock.now().saturating_sub(Duration::from_secs(4)));
            node.db()
                .begin(TxnOptions { as_of, ..TxnOptions::default() })
                .get(key(RIGHT, "a"))
                .await
        });
    }
    stage.pause(50, 100).await;
}

/// A range is written, perhaps split, and falls asleep while a follower is cut off. The follower
/// must keep its replica, and its return must wake the leader.
pub(super) async fn absent_follower(stage: &Stage) {
    let (_, holder) = stage.range(RIGHT);
    let [absent, _] = stage.others(holder);
    stage.isolate(absent);
    if stage.rng.percent(50) {
        stage.start(holder, |node| async move { node.router().split(key(EXTRA, "")).await });
    }
    stage.start(holder, |node| update(node, vec![key(RIGHT, "a")]));
    // The longer absences outlast the follower's attempt to ask whether it was removed.
    stage.pause(5_000, 25_000).await;
    if stage.rng.percent(50) {
        stage.cluster.crash(absent).await;
    }
}

/// A new leader cannot apply its log for a while, so it does not know the current lease.
pub(super) async fn slow_new_leader(stage: &Stage) {
    stage.idle().await;
    let (_, holder) = stage.range(RIGHT);
    let survivors = stage.others(holder);
    stage.cluster.crash(holder).await;
    let _ = timeout(Duration::from_secs(5), stage.observer.trap(&[Path::VoteGranted], &survivors))
        .await;
    for node in survivors {
        stage.cluster.disk(node).set_stalled(Some(Stall::Engine));
    }
    stage.pause(500, 1_500).await;
}

/// A write's evaluation stalls. It must hold up a transfer, and must fail under a later lease.
pub(super) async fn slow_evaluation(stage: &Stage, loses_lease: bool) -> Result<(), String> {
    let (range, holder) = stage.range(RIGHT);
    let Some((node, _)) = stage.cluster.node(holder) else { return Ok(()) };
    let (id, unused) = (range.id(), key(RIGHT, "unused"));
    let end = successor(&unused);
    let access = Access::write((&unused, &end), node.env().clock.now());
    let Ok(eval) = node.store().begin(id, &access) else { return Ok(()) };
    let transfer = stage.start(holder, |node| async move { node.store().hand_over(id).await });
    if let Ok(Ok(_)) = transfer.await {
        return Err(format!("I3 of range::tracker: {id} was transferred during an evaluation"));
    }

    if loses_lease {
        stage.isolate(holder);
        stage.pause(5_000, 6_000).await;
        stage.cluster.network.heal_all();
        stage.idle().await;
        let _ = stage
            .start(holder, |node| async move { node.router().give_lease(&range, holder).await })
            .await;
        stage.pause(300, 500).await;
    } else {
        // Long enough for its timestamp to be closed, unless the tracker prevents that.
        stage.pause(3_000, 4_000).await;
    }
    let access = Access::read((&unused, &end), node.env().clock.now());
    let sequence = node.store().begin(id, &access).map(|current| current.lease.sequence);
    let is_outdated = sequence.is_ok_and(|sequence| sequence != eval.lease.sequence);
    let (mut batch, ts) = (WriteBatch::default(), eval.min_write_ts());
    batch.delete(Space::Lock, unused, Bytes::new());
    let proposal = node.store().propose(eval, batch, ts, Box::new(()));
    match timeout(Duration::from_secs(5), proposal).await {
        Ok(Ok(())) if is_outdated => {
            Err(format!("I2 of range::machine: {id} applied a write of an earlier lease"))
        }
        _ => Ok(()),
    }
}
