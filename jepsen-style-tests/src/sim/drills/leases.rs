//! Drills for leases, quiescence and closed timestamps that need a sequence of faults.

use std::time::Duration;

use kv::range::members::ReplicaTarget;
use kv::rpc::RaftMessage;
use kv_sim::disk::Stall;
use node::node::Node;
use raft::eraftpb::MessageType;
use tokio::time::timeout;
use txn::db::TxnOptions;

use super::fixture::{EXTRA, Fixture, RIGHT, key, update};
use crate::observer::Path;
use crate::sim::settings::{ALL, NODES};

/// A lease rests on one follower alone. That follower restarts as the holder is cut off, so only
/// its vote can tell the next leader how long the old lease lasts.
pub(super) async fn on_one_follower(fixture: &Fixture) {
    fixture.idle().await;
    let (_, holder) = fixture.range(RIGHT);
    let [released, fortified] = fixture.others(holder);
    fixture.cut(holder, released);
    fixture.pause(4_000, 6_000).await;
    if fixture.rng.percent(50) {
        // The support of the new process counts only once it has pledged again.
        fixture.cluster.crash(fortified).await;
        fixture.cluster.restart(fortified);
        fixture.idle().await;
    }
    fixture.keep_reading(holder);
    fixture.isolate(holder);
    fixture.cluster.crash(fortified).await;
    fixture.cluster.restart(fortified);
    fixture.idle().await;
}

/// A pledged follower receives the message of a leadership transfer that was given up long ago.
pub(super) async fn late_leader_transfer(fixture: &Fixture) {
    fixture.idle().await;
    let (range, holder) = fixture.range(RIGHT);
    let [follower, _] = fixture.others(holder);
    let member = |node| range.replicas.iter().find(|member| member.node() == node);
    let (Some(from), Some(to)) = (member(holder), member(follower)) else { return };
    let message = RaftMessage {
        range_id: range.range_id,
        kind: MessageType::MsgTimeoutNow as i32,
        term: fixture.observer.term(range.id()),
        from: from.replica_id,
        from_node: holder.0,
        from_store: from.store().0,
        to: to.replica_id,
        to_node: follower.0,
        to_store: to.store().0,
        ..RaftMessage::default()
    };
    fixture.start(follower, |node| async move { node.store().receive(holder, vec![message]) });
    fixture.pause(300, 600).await;
}

/// A follower hears of closed timestamps while it cannot apply the writes below them.
pub(super) async fn lagging_follower(fixture: &Fixture) {
    fixture.idle().await;
    let (_, holder) = fixture.range(RIGHT);
    let [lagging, current] = fixture.others(holder);
    fixture.cluster.disk(lagging).set_stalled(Some(Stall::Engine));
    fixture.start(holder, |node| update(node, vec![key(RIGHT, "a")]));
    fixture.pause(5_000, 6_000).await;
    for follower in [lagging, current] {
        fixture.start(follower, |node| async move {
            let as_of = Some(node.env().clock.now().saturating_sub(Duration::from_secs(4)));
            node.db()
                .begin(TxnOptions { as_of, ..TxnOptions::default() })
                .get(key(RIGHT, "a"))
                .await
        });
    }
    fixture.pause(50, 100).await;
}

/// A range is written, perhaps split, and quiesces while a follower is cut off. The follower must
/// keep its replica, and its return must wake the leader.
pub(super) async fn absent_follower(fixture: &Fixture) {
    let (_, holder) = fixture.range(RIGHT);
    let [absent, _] = fixture.others(holder);
    fixture.isolate(absent);
    if fixture.rng.percent(50) {
        fixture.start(holder, |node| async move { node.router().split(key(EXTRA, "")).await });
    }
    fixture.start(holder, |node| update(node, vec![key(RIGHT, "a")]));
    // The longer absences outlast the follower's attempt to ask whether it was removed.
    fixture.pause(5_000, 25_000).await;
    if fixture.rng.percent(50) {
        fixture.cluster.crash(absent).await;
    }
}

/// A new leader cannot apply its log for a while, so it does not know the current lease.
pub(super) async fn slow_new_leader(fixture: &Fixture) {
    fixture.idle().await;
    let (_, holder) = fixture.range(RIGHT);
    let survivors = fixture.others(holder);
    fixture.cluster.crash(holder).await;
    let _ =
        timeout(Duration::from_secs(5), fixture.observer.trap(&[Path::VoteGranted], &survivors))
            .await;
    for node in survivors {
        fixture.cluster.disk(node).set_stalled(Some(Stall::Engine));
    }
    fixture.pause(500, 1_500).await;
}

/// The holder reaches only a fourth replica, which makes no majority whether it votes or not.
pub(super) async fn on_fourth_replica(fixture: &Fixture) {
    let (range, holder) = fixture.range(RIGHT);
    let mut places = NODES.map(ReplicaTarget::first_of).to_vec();
    places.push(ReplicaTarget {
        follows: fixture.rng.percent(60),
        ..ReplicaTarget::first_of(ALL[NODES.len()])
    });
    let grow = |node: Node| async move { node.router().move_replicas(range.start, places).await };
    let _ = fixture.start(holder, grow).await;
    fixture.idle().await;
    fixture.others(holder).into_iter().for_each(|voter| fixture.cut(holder, voter));
    fixture.keep_reading(holder);
    fixture.pause(3_000, 7_000).await;
}
