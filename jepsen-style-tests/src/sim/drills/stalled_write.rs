//! Drills in which the evaluation of a write stalls for seconds.

use std::time::Duration;

use bytes::Bytes;
use kv::keys::{Space, successor};
use kv::seam::{Access, Ranges, WriteBatch};
use node::node::Node;
use tokio::time::timeout;

use super::stage::{LEFT, RIGHT, Stage, key};

/// The event that occurs during the evaluation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Meanwhile {
    /// A transfer and a freeze, which must both wait for the evaluation.
    Surrender,
    /// The lease expires and comes back. The write must fail.
    LeaseReturns,
    /// The range merges with a neighbour that has closed the write's timestamp.
    Merge,
}

pub(super) async fn run(stage: &Stage, meanwhile: Meanwhile) -> Result<(), String> {
    let side = if meanwhile == Meanwhile::Merge { LEFT } else { RIGHT };
    let (range, holder) = stage.range(side);
    let Some((node, _)) = stage.cluster.node(holder) else { return Ok(()) };
    let (id, unused) = (range.id(), key(side, "unused"));
    let end = successor(&unused);
    let access = Access::write((&unused, &end), node.env().clock.now());
    let Ok(eval) = node.store().begin(id, &access) else { return Ok(()) };
    let merge = |node: Node| async move { node.router().merge(key(LEFT, "")).await };
    match meanwhile {
        Meanwhile::Surrender => {
            let transfer = |node: Node| async move { node.store().hand_over(id).await };
            let is_transferred = matches!(stage.start(holder, transfer).await, Ok(Ok(_)));
            stage.start(holder, merge);
            stage.pause(2_500, 3_500).await;
            if is_transferred || stage.range(RIGHT).0.id() != id {
                return Err(format!(
                    "I3 of range::tracker: {id} was given up during an evaluation"
                ));
            }
        }
        Meanwhile::LeaseReturns => {
            stage.isolate(holder);
            stage.pause(5_000, 6_000).await;
            stage.cluster.network.heal_all();
            stage.idle().await;
            let take =
                move |node: Node| async move { node.router().give_lease(&range, holder).await };
            let _ = stage.start(holder, take).await;
            stage.pause(300, 500).await;
        }
        Meanwhile::Merge => {
            stage.pause(3_500, 4_000).await;
            stage.start(holder, merge);
            stage.pause(500, 1_000).await;
        }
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
