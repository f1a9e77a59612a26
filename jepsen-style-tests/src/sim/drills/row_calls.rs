//! The drill of row calls: one that arrives late, one that changes nothing, and one whose response
//! is lost.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kv::ids::NodeId;
use node::liveness::MAX_SILENCE;
use node::node::Node;
use tokio::time::{sleep, timeout};
use txn::db::{LockStrength, RowCall, Txn, TxnOptions};

use super::fixture::{Fixture, RIGHT, key};
use crate::observer::Path;
use crate::sim::cluster::MAX_OFFSET;

/// An SQL row program of version 1 that inserts the value `x`, and declines if the key is taken.
const INSERT: Bytes = Bytes::from_static(&[0xa0, 0x1f, 1, 0x9a, 0x20, 1, b'x']);
/// One that deletes the row, if there is one.
const DELETE: Bytes = Bytes::from_static(&[0xa0, 0x1f, 1]);
/// A call is declined while its gateway looks for the leaseholder.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(200);

/// Begins a transaction whose commit runs `program` on `key`.
fn prepare(gateway: &Node, key: Bytes, program: Bytes) -> Result<Txn> {
    let mut txn = gateway.db().begin(TxnOptions::default());
    txn.call_row_at_commit(RowCall::new(key, program, LockStrength::Update, false))?;
    Ok(txn)
}

/// Shows that a call on a free key commits. Otherwise the drill could not fail.
async fn insert_free_key(gateway: &Node) -> Result<()> {
    for attempt in 0..ATTEMPTS {
        let free = key(RIGHT, &format!("free{attempt}"));
        if prepare(gateway, free, INSERT)?.commit().await.is_ok() {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    bail!("a healthy cluster takes no row call")
}

/// Lets an older transaction write a key that a call has found absent. The observer checks that the
/// write lands above the call's read (I2 of `command::modify_row`).
async fn write_after_miss(gateway: &Node) -> Result<()> {
    let absent = key(RIGHT, "absent");
    let mut older = gateway.db().begin(TxnOptions::default());
    older.put(absent.clone(), absent.clone())?;
    // The observer accepts any outcome of either commit.
    let _ = prepare(gateway, absent, DELETE)?.commit().await;
    let _ = older.commit().await;
    Ok(())
}

/// Delays a call beyond the maximum clock offset. An earlier one finds a newer version in its
/// uncertainty interval, which hides whether the leaseholder reads the newest of its own accord.
async fn arrive_late(slow: &Node, fast: &Node) -> Result<()> {
    let contested = key(RIGHT, "late");
    let mut late = prepare(slow, contested.clone(), INSERT)?;
    // The slow gateway's clock may be ahead by one offset, and its uncertainty lasts for another.
    sleep(3 * MAX_OFFSET).await;
    let written = fast.db().run(TxnOptions::default(), |txn| {
        Box::pin(std::future::ready(txn.put(contested.clone(), contested.clone())))
    });
    written.await?;
    let inserted = late.commit().await;
    ensure!(inserted.is_err(), "I1 of command::modify_row: a late call inserted a taken key");
    Ok(())
}

/// Drops the response of a call that commits. The observer checks that the gateway does not report
/// a failure (R2 of `coordinator::row_call`).
async fn lose_response(fixture: &Fixture, gateway: &Node, holder: NodeId) -> Result<()> {
    let mut call = prepare(gateway, key(RIGHT, "unanswered"), INSERT)?;
    let evaluated = fixture.observer.trap(&[Path::RowCallCommitted], &[holder]);
    let (network, at) = (&fixture.cluster.network, gateway.env().node_id);
    let cut = async {
        if let Ok(Ok(_)) = timeout(MAX_SILENCE, evaluated).await {
            network.cut(holder, at);
            sleep(2 * MAX_SILENCE).await;
            network.heal(holder, at);
        }
    };
    let (_outcome, ()) = tokio::join!(call.commit(), cut);
    Ok(())
}

pub(super) async fn run(fixture: &Fixture) -> Result<()> {
    let node = |id| fixture.cluster.node(id).map(|(node, _)| node).context("a gateway is down");
    let holder = fixture.range(RIGHT).1;
    let [slow, fast] = fixture.others(holder);
    let (slow, fast) = (node(slow)?, node(fast)?);
    insert_free_key(&slow).await?;
    write_after_miss(&slow).await?;
    arrive_late(&slow, &fast).await?;
    lose_response(fixture, &slow, holder).await
}
