//! The drill of a row call that arrives later than the maximum clock offset.
//!
//! An earlier call finds a newer version in its uncertainty interval. Only a later one shows whether
//! the leaseholder reads the newest version of its own accord (I1 of `command::modify_row`).

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use node::node::Node;
use tokio::time::sleep;
use txn::db::{LockStrength, RowCall, Txn, TxnOptions};

use super::fixture::{Fixture, RIGHT, key};
use crate::sim::cluster::MAX_OFFSET;

/// An SQL row program of version 1 that inserts the value `x`, and declines if the key is taken.
const INSERT: Bytes = Bytes::from_static(&[0xa0, 0x1f, 1, 0x9a, 0x20, 1, b'x']);
/// A call is declined while its gateway looks for the leaseholder.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(200);

/// Begins a transaction whose commit inserts `key`.
fn prepare(gateway: &Node, key: Bytes) -> Result<Txn> {
    let mut txn = gateway.db().begin(TxnOptions::default());
    txn.call_row_at_commit(RowCall::new(key, INSERT, LockStrength::Update, false))?;
    Ok(txn)
}

/// Shows that a call on a free key commits. Otherwise the drill could not fail.
async fn insert_free_key(gateway: &Node) -> Result<()> {
    for attempt in 0..ATTEMPTS {
        if prepare(gateway, key(RIGHT, &format!("free{attempt}")))?.commit().await.is_ok() {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    bail!("a healthy cluster takes no row call")
}

pub(super) async fn run(fixture: &Fixture) -> Result<()> {
    let node = |id| fixture.cluster.node(id).map(|(node, _)| node).context("a gateway is down");
    let [slow, fast] = fixture.others(fixture.range(RIGHT).1);
    let (slow, fast) = (node(slow)?, node(fast)?);
    insert_free_key(&slow).await?;

    let contested = key(RIGHT, "late");
    let mut late = prepare(&slow, contested.clone())?;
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
