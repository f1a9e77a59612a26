//! Drills in which the evaluation of a write stalls for seconds.

use std::time::Duration;

use bytes::Bytes;
use kv::api::{Access, Ranges, WriteBatch};
use kv::keys::{Space, successor};
use node::node::Node;
use tokio::time::timeout;

use super::fixture::{Fixture, LEFT, RIGHT, key};

/// The event that occurs during the evaluation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ConcurrentEvent {
    /// A transfer and a freeze, which must both wait for the evaluation.
    Surrender,
    /// The lease expires and comes back. The write must fail.
    LeaseReturns,
    /// The range merges with a neighbour that has closed the write's timestamp.
    Merge,
}

pub(super) async fn run(fixture: &Fixture, meanwhile: ConcurrentEvent) -> Result<(), String> {
    let side = if meanwhile == ConcurrentEvent::Merge { LEFT } else { RIGHT };
    let (range, holder) = fixture.range(side);
    let Some((node, _)) = fixture.cluster.node(holder) else { return Ok(()) };
    let (id, unused) = (range.id(), key(side, "unused"));
    let end = successor(&unused);
    let access = Access::write((&unused, &end), node.env().clock.now());
    let Ok(eval) = node.store().begin(id, &access) else { return Ok(()) };
    let merge = |node: Node| async move { node.router().merge(key(LEFT, "")).await };
    match meanwhile {
        ConcurrentEvent::Surrender => {
            let transfer = |node: Node| async move { node.store().transfer_lease(id).await };
            let is_transferred = matches!(fixture.start(holder, transfer).await, Ok(Ok(_)));
            fixture.start(holder, merge);
            fixture.pause(2_500, 3_500).await;
            if is_transferred || fixture.range(RIGHT).0.id() != id {
                return Err(format!("TRACKER-3: {id} was given up during an evaluation"));
            }
        }
        ConcurrentEvent::LeaseReturns => {
            fixture.isolate(holder);
            fixture.pause(5_000, 6_000).await;
            fixture.cluster.network.heal_all();
            fixture.idle().await;
            let take =
                move |node: Node| async move { node.router().give_lease(&range, holder).await };
            let _ = fixture.start(holder, take).await;
            fixture.pause(300, 500).await;
        }
        ConcurrentEvent::Merge => {
            fixture.pause(3_500, 4_000).await;
            fixture.start(holder, merge);
            fixture.pause(500, 1_000).await;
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
            Err(format!("MACHINE-2: {id} applied a write of an earlier lease"))
        }
        _ => Ok(()),
    }
}
