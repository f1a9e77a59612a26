//! The drill of a contended key. Transactions over both ranges queue for one counter, so that their
//! cleanup is deferred and each hands its intent to the next. In half of the seeds, the counter's
//! leaseholder loses power during such a handoff.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use futures::future::join_all;
use node::node::Node;
use tokio::time::timeout;
use txn::db::{Access, TxnError, TxnOptions};

use super::fixture::{Fixture, LEFT, RIGHT, key};
use crate::observer::Path;
use crate::sim::settings::{ALL, NODES};

const CLIENTS: usize = 4;
const ROUNDS: usize = 6;
/// Seeds with slow links have no busy range, and so no handoff.
const MAX_HANDOFF: Duration = Duration::from_secs(1);
/// Exceeds the operation timeout, and the expiry of a dead gateway's locks in every round.
const MAX_WAIT: Duration = Duration::from_secs(180);

/// The counter, whose value is its length.
fn counter() -> Bytes {
    key(RIGHT, "counter")
}

/// Increments the counter in a transaction whose record is on the other range, at `anchor`.
async fn increment(node: Node, anchor: Bytes) -> Result<(), TxnError> {
    let mut txn = node.db().begin(TxnOptions::default());
    txn.read(anchor.clone(), Access::FOR_UPDATE).await?;
    let count = txn.read(counter(), Access::FOR_UPDATE).await?.map_or(0, |value| value.len());
    let id = txn.meta().id.clone();
    txn.put(anchor, id)?;
    txn.put(counter(), vec![b'x'; count + 1].into())?;
    txn.commit().await.map(drop)
}

/// Returns the least and the most increments that a client has made.
async fn client(fixture: &Fixture, number: usize) -> (usize, usize) {
    let (mut least, mut most) = (0, 0);
    for _ in 0..ROUNDS {
        let anchor = key(LEFT, &format!("client{number}"));
        match fixture.start(NODES[number % NODES.len()], |node| increment(node, anchor)).await {
            Ok(Ok(())) => (least, most) = (least + 1, most + 1),
            Ok(Err(error)) if error.is_retry() => {}
            _ => most += 1,
        }
    }
    (least, most)
}

async fn crash_at_handoff(fixture: &Fixture) {
    // The first handoffs complete, so that the crash also meets their results.
    fixture.pause(20, 60).await;
    let reached = fixture.observer.trap(&[Path::IntentHandedOff], &ALL);
    if fixture.rng.percent(50)
        && let Ok(Ok(holder)) = timeout(MAX_HANDOFF, reached).await
    {
        fixture.pause(0, 5).await;
        fixture.cluster.crash(holder).await;
        fixture.cluster.restart(holder);
    }
}

pub(super) async fn run(fixture: &Fixture) -> Result<()> {
    let clients = join_all((0..CLIENTS).map(|number| client(fixture, number)));
    let (counts, ()) = tokio::join!(timeout(MAX_WAIT, clients), crash_at_handoff(fixture));
    let counts = counts.context("an increment hangs")?;
    let least: usize = counts.iter().map(|count| count.0).sum();
    let most: usize = counts.iter().map(|count| count.1).sum();
    fixture.recover().await.map_err(|problem| anyhow!(problem))?;
    let read = fixture.start(NODES[0], |node| async move {
        node.db().run(TxnOptions::default(), |txn| Box::pin(txn.get(counter()))).await
    });
    let count = read.await??.map_or(0, |value| value.len());
    ensure!(
        (least..=most).contains(&count),
        "HANDOFF-2: {least} to {most} increments have left a count of {count}"
    );
    Ok(())
}
