//! The drill without faults: planned changes abort nothing, and conflicts end quickly.

use std::time::Duration;

use bytes::Bytes;
use node::node::Node;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use txn::api::TXN_EXPIRY;
use txn::coordinator::TxnError;
use txn::db::{Access, TxnOptions};

use super::fixture::{EXTRA, Fixture, LEFT, RIGHT, key, update};
use crate::observer::{Path, SETTLE};
use crate::sim::settings::{ALL, NODES};

/// The longest time for a short transaction, a deadlock included.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Locks `first`, idles, and then locks `second` and writes both.
async fn lock_both(
    node: Node,
    [first, second]: [Bytes; 2],
    idle: Duration,
) -> Result<(), TxnError> {
    let mut txn = node.db().begin(TxnOptions::default());
    txn.read(first.clone(), Access::FOR_UPDATE).await?;
    node.env().clock.sleep(idle).await;
    txn.read(second.clone(), Access::FOR_UPDATE).await?;
    let id = txn.meta().id.clone();
    txn.put(first, id.clone())?;
    txn.put(second, id)?;
    txn.commit().await.map(drop)
}

async fn within<T>(limit: Duration, what: &str, task: oneshot::Receiver<T>) -> Result<T, String> {
    let result = timeout(limit, task).await.ok().and_then(Result::ok);
    result.ok_or_else(|| format!("calm period: {what} took longer than {limit:?}"))
}

pub(super) async fn run(fixture: &Fixture) -> Result<(), String> {
    let gateway = || *fixture.rng.pick(&NODES);
    let pair = |name| [key(RIGHT, name), key(LEFT, name)];
    let needless = |error| format!("calm period: a transaction without a conflict failed: {error}");

    // The last fault: a gateway dies while it holds a lock, which a later transaction needs.
    let spare = ALL[NODES.len()];
    fixture.start(spare, |node| lock_both(node, pair("orphan"), 2 * SETTLE));
    fixture.pause(2_200, 2_500).await;
    fixture.cluster.crash(spare).await;
    fixture.cluster.restart(spare);
    fixture.observer.set_calm(true);
    sleep(SETTLE).await;
    let mut takeover = fixture.observer.trap(&[Path::LeaseTakenOver], &ALL);

    let idle = TXN_EXPIRY + Duration::from_secs(1);
    let long = fixture.start(gateway(), |node| lock_both(node, pair("long"), idle));
    for round in 0..4 {
        let (range, holder) = fixture.range(RIGHT);
        let change = fixture.start(holder, |node| async move {
            // A change that is refused must do no harm either.
            match round {
                1 => drop(node.router().split(key(EXTRA, "")).await),
                2 => drop(node.router().merge(key(RIGHT, "")).await),
                _ => drop(node.store().transfer_lease(range.id()).await),
            }
        });
        let write = fixture.start(gateway(), |node| update(node, pair("orphan").to_vec()));
        within(MAX_WAIT, "an update", write).await?.map_err(needless)?;
        within(2 * MAX_WAIT, "a range change", change).await?;
    }

    let ([first, second], pause) = (pair("deadlock"), Duration::from_millis(500));
    let orders = [[first.clone(), second.clone()], [second, first]];
    let mut commits = 0;
    for task in orders.map(|keys| fixture.start(gateway(), |node| lock_both(node, keys, pause))) {
        commits += u32::from(within(MAX_WAIT, "a deadlock", task).await?.is_ok());
    }
    if commits == 0 {
        return Err("WAITS-1: both transactions of a deadlock failed".into());
    }
    within(idle + MAX_WAIT, "an idle transaction", long).await?.map_err(needless)?;
    match takeover.try_recv() {
        Ok(_) => Err("calm period: a lease expired although its holder was healthy".into()),
        Err(_) => Ok(()),
    }
}
