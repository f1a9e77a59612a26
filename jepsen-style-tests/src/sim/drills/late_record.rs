//! The drill of a key that is awaited long before its owner's record is committed.
//!
//! The owner's gateway has a slow link to the record's leaseholder, and a fast one to the key's.
//! The next writer of the key therefore asks while the record is still staged, and the observer
//! checks that it waits (HANDOFF-1).

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::join;
use kv::ids::NodeId;
use node::node::Node;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use txn::db::{Access, Config, Db, TxnError, TxnOptions};

use super::fixture::{Fixture, LEFT, RIGHT, key, update};
use crate::observer::Path;
use crate::sim::settings::{ALL, NODES};
use crate::world::LinkProfile;

/// It has no replicas, so its slow link delays no replication.
const GATEWAY: NodeId = ALL[NODES.len()];
const SLOW_LINK: Duration = Duration::from_millis(150);
/// The time that the next writer gets to queue for the key.
const QUEUE: Duration = Duration::from_millis(15);
/// The pause between the writes that keep the key's range busy.
const BUSY: Duration = Duration::from_millis(5);
const ROUNDS: usize = 4;
/// Exceeds the timeouts of a few operations.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Writes both ranges in a parallel commit, whatever the seed's limits are.
async fn owner(node: Node, locked: oneshot::Sender<()>) -> Result<(), TxnError> {
    let db = Db::new(node.env().clone(), Arc::new(node.router().clone()), Config::default());
    let mut txn = db.begin(TxnOptions::default());
    for side in [LEFT, RIGHT] {
        txn.read(key(side, "late"), Access::FOR_UPDATE).await?;
        let id = txn.meta().id.clone();
        txn.put(key(side, "late"), id)?;
    }
    // This fails only if the drill has ended.
    let _ = locked.send(());
    node.env().clock.sleep(QUEUE).await;
    txn.commit().await.map(drop)
}

async fn next_writer(node: Node, locked: oneshot::Receiver<()>) -> Result<(), TxnError> {
    // If the owner has failed, this is an ordinary write.
    let _ = locked.await;
    let mut txn = node.db().begin(TxnOptions::default());
    txn.read(key(RIGHT, "late"), Access::FOR_UPDATE).await?;
    let id = txn.meta().id.clone();
    txn.put(key(RIGHT, "late"), id)?;
    txn.commit().await.map(drop)
}

/// Only a busy range hands keys off.
async fn keep_busy(fixture: &Fixture, holder: NodeId) {
    let mut number = 0u8;
    loop {
        number = number.wrapping_add(1);
        fixture.start(holder, |node| update(node, vec![key(RIGHT, &format!("busy{number}"))]));
        sleep(BUSY).await;
    }
}

/// Gives the two ranges different leaseholders. A seed that merges ranges soon undoes that.
async fn separate_leases(fixture: &Fixture) {
    let ((left, of_record), (_, of_key)) = (fixture.range(LEFT), fixture.range(RIGHT));
    if of_record == of_key {
        let [other, _] = fixture.others(of_key);
        let give = |node: Node| async move { node.router().give_lease(&left, other).await };
        // After a refusal the round still runs, without the race.
        let _ = fixture.start(of_key, give).await;
        fixture.pause(50, 100).await;
    }
}

async fn round(fixture: &Fixture) {
    // The seed's distances would blur the race.
    let network = &fixture.cluster.network;
    network.set_profile_all(LinkProfile::LAN);
    separate_leases(fixture).await;
    let ((_, of_record), (_, of_key)) = (fixture.range(LEFT), fixture.range(RIGHT));
    let staged = fixture.observer.trap(&[Path::Staged], &NODES);
    // Any earlier, the delay would let the closed timestamp push the commit into a second phase.
    let slow_down = async {
        let _ = staged.await;
        let slow = LinkProfile { base: SLOW_LINK, ..LinkProfile::LAN };
        network.set_profile(GATEWAY, of_record, slow);
    };
    let (locked, is_locked) = oneshot::channel();
    let first = fixture.start(GATEWAY, |node| owner(node, locked));
    let second = fixture.start(of_key, |node| next_writer(node, is_locked));
    tokio::select! {
        biased;
        // The observer judges them, whatever their outcomes are.
        _ = join(first, second) => {}
        _ = join(slow_down, keep_busy(fixture, of_key)) => {}
    }
}

pub(super) async fn run(fixture: &Fixture) -> Result<()> {
    for _ in 0..ROUNDS {
        timeout(MAX_WAIT, round(fixture)).await.context("a commit hangs")?;
    }
    fixture.cluster.shape_links(LinkProfile::default());
    Ok(())
}
