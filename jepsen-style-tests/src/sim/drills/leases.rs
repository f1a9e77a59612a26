//! Drills for leases, quiescence and closed timestamps that need a sequence of faults.

use std::time::Duration;

use kv::range::members::Place;
use kv::rpc::RaftMessage;
use kv::sim::disk::Stall;
use node::node::Node;
use raft::eraftpb::MessageType;
use tokio::time::timeout;
use txn::db::TxnOptions;

use super::stage::{EXTRA, RIGHT, Stage, key, update};
use crate::observer::Path;
use crate::sim::settings::{ALL, NODES};

/// A lease rests on one follower alone. That follower restarts as the holder is cut off, so only
/// its vote can tell the next leader how long the old lease lasts.
pub(super) async fn on_one_follower(stage: &Stage) {
    stage.idle().await;
    let (_, holder) = stage.range(RIGHT);
    let [released, pledged] = stage.others(holder);
    stage.cut(holder, released);
    stage.pause(4_000, 6_000).await;
    if stage.rng.percent(50) {
        // The support of the new process counts only once it has pledged again.
        stage.cluster.crash(pledged).await;
        stage.cluster.restart(pledged);
        stage.idle().await;
    }
    stage.keep_reading(holder);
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

/// A range is written, perhaps split, and quiesces while a follower is cut off. The follower must
/// keep its replica, and its return must wake the leader.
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

/// The holder reaches only a fourth replica, which makes no majority whether it votes or not.
pub(super) async fn on_fourth_replica(stage: &Stage) {
    let (range, holder) = stage.range(RIGHT);
    let mut places = NODES.map(Place::first_of).to_vec();
    places.push(Place { follows: stage.rng.percent(60), ..Place::first_of(ALL[NODES.len()]) });
    let grow = |node: Node| async move { node.router().move_replicas(range.start, places).await };
    let _ = stage.start(holder, grow).await;
    stage.idle().await;
    stage.others(holder).into_iter().for_each(|voter| stage.cut(holder, voter));
    stage.keep_reading(holder);
    stage.pause(3_000, 7_000).await;
}
