//! The drill of a sorted run that meets another transaction's intent.
//!
//! Only the stored intent protects its key, because no request has met it yet. The workloads rarely
//! get there: they read or lock most keys first, which enters any intent into the lock table.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use node::node::Node;
use tokio::sync::oneshot;
use tokio::time::timeout;
use txn::Timestamp;
use txn::db::{Config, Db, TxnError, TxnOptions, bulk};

use super::fixture::{Fixture, RIGHT, key};
use crate::sim::settings::NODES;

/// Exceeds the timeouts of a few operations.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The key that both transactions write.
fn shared() -> Bytes {
    key(RIGHT, "run2")
}

/// Writes an intent, reports that, and commits when told to.
async fn owner(
    node: Node,
    (written, resume): (oneshot::Sender<()>, oneshot::Receiver<()>),
) -> Result<Timestamp, TxnError> {
    let mut txn = node.db().begin(TxnOptions::default());
    bulk::write_through(&mut txn, [(shared(), Some(Bytes::from("owner")))]).await?;
    // Either fails only if the drill has ended.
    let _ = written.send(());
    let _ = resume.await;
    txn.commit().await
}

/// Writes the key and its neighbours as a run, whatever the seed's threshold is.
async fn runner(node: Node) -> Result<Timestamp, TxnError> {
    let mut config = Config::default();
    config.memory.run_keys = 1;
    let db = Db::new(node.env().clone(), Arc::new(node.router().clone()), config);
    let mut txn = db.begin(TxnOptions::default());
    let keys = [key(RIGHT, "run1"), shared(), key(RIGHT, "run3")];
    bulk::write_sorted(&mut txn, keys.map(|key| (key, Some(Bytes::from("runner")))).to_vec())
        .await?;
    txn.commit().await
}

pub(super) async fn run(fixture: &Fixture) -> Result<()> {
    let gateway = || *fixture.rng.pick(&NODES);
    let ((written, has_written), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
    let first = fixture.start(gateway(), |node| owner(node, (written, resumed)));
    if timeout(MAX_WAIT, has_written).await.context("a write hangs")?.is_err() {
        return Ok(());
    }
    let second = fixture.start(gateway(), runner);
    fixture.pause(500, 1_000).await;
    let _ = resume.send(());
    let both = timeout(MAX_WAIT, futures::future::join(first, second));
    // A lease change may abort either of them.
    let (Ok(Ok(first)), Ok(Ok(second))) = both.await.context("a commit hangs")? else {
        return Ok(());
    };
    let read = fixture.start(gateway(), |node| async move {
        node.db().run(TxnOptions::default(), |txn| Box::pin(txn.get(shared()))).await
    });
    let value = read.await??;
    ensure!(
        first < second && value == Some(Bytes::from("runner")),
        "PUT-RUN-2: a run committed at {second} over an intent that committed at \
         {first}, and left {value:?}"
    );
    Ok(())
}
