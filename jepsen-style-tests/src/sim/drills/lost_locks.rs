//! The drill of asynchronous locks. A READ COMMITTED block locks a row, whose leaseholder then loses
//! power or transfers its lease. A rival tries to change the row before the block commits. The block
//! must fail if the rival has succeeded, and must commit otherwise.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use kv::ids::NodeId;
use node::node::Node;
use tokio::sync::oneshot;
use tokio::time::timeout;
use txn::db::{Access, Isolation, RowLock, StatementOptions, TxnError, TxnOptions, WaitPolicy};

use super::fixture::{Fixture, LEFT, RIGHT, key};

/// Exceeds the timeouts of a few operations.
const MAX_WAIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct Round {
    /// Otherwise the lease is transferred, and the lock must exclude the rival.
    crashes: bool,
    /// Otherwise the block writes only another row.
    writes_row: bool,
    has_rival: bool,
    /// The block's record is on the other range, unless the row is the first that it locks.
    locks_row_first: bool,
    /// The block's node asks no leaseholder until the rival has finished.
    is_cut_off: bool,
}

fn row() -> Bytes {
    key(RIGHT, "held")
}

/// Locks both rows, reports that, and commits when told to. Returns `None` if it got no locks.
async fn block(
    node: Node,
    round: Round,
    (locked, resume): (oneshot::Sender<()>, oneshot::Receiver<()>),
) -> Option<Result<(), TxnError>> {
    let options = TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() };
    let mut txn = node.db().begin(options);
    txn.configure(StatementOptions { protects_locks: true, ..txn.options() });
    let other = key(LEFT, "held");
    let mut keys = [other.clone(), row()];
    keys.rotate_left(usize::from(round.locks_row_first));
    for key in keys {
        txn.begin_statement().await.ok()?;
        txn.read(key, Access::FOR_UPDATE).await.ok()?;
    }
    locked.send(()).ok()?;
    resume.await.ok()?;
    let written = if round.writes_row { row() } else { other };
    let id = txn.meta().id.clone();
    Some(match txn.put(written, id) {
        Ok(()) => txn.commit().await.map(drop),
        Err(error) => Err(error),
    })
}

/// Changes the row, unless it is locked.
async fn rival(node: Node) -> Result<(), TxnError> {
    let mut txn = node.db().begin(TxnOptions::default());
    // The new lease must precede the lock, or it would abort this transaction too.
    txn.read(row(), Access::Peek).await?;
    txn.read(row(), Access::Lock(RowLock { policy: WaitPolicy::Error, ..RowLock::UPDATE })).await?;
    let id = txn.meta().id.clone();
    txn.put(row(), id)?;
    txn.commit().await.map(drop)
}

async fn disturb(fixture: &Fixture, round: Round, gateway: NodeId) {
    let (range, holder) = fixture.range(RIGHT);
    if !round.crashes {
        let transfer = |node: Node| async move { node.store().transfer_lease(range.id()).await };
        // The transfer may be refused.
        let _ = timeout(MAX_WAIT, fixture.start(holder, transfer)).await;
        return;
    }
    if round.is_cut_off {
        fixture.isolate(gateway);
    }
    fixture.cluster.crash(holder).await;
    fixture.cluster.restart(holder);
}

async fn play(fixture: &Fixture, round: Round) -> Result<()> {
    let [gateway, third] = fixture.others(fixture.range(RIGHT).1);
    // A block that also loses its anchor takes all locks again, before its commit could check them.
    let (left, of_anchor) = fixture.range(LEFT);
    if round.crashes && round.has_rival && !round.locks_row_first && of_anchor != third {
        let give = |node: Node| async move { node.router().give_lease(&left, third).await };
        // A refused transfer only makes the drill weaker.
        let _ = timeout(MAX_WAIT, fixture.start(of_anchor, give)).await;
        fixture.pause(600, 700).await;
    }
    let ((locked, has_locked), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
    let outcome = fixture.start(gateway, |node| block(node, round, (locked, resumed)));
    if timeout(MAX_WAIT, has_locked).await.context("a lock hangs")?.is_err() {
        return Ok(());
    }
    // The longer pauses reach the background round.
    fixture.pause(0, if fixture.rng.percent(75) { 0 } else { 150 }).await;
    let holder = fixture.range(RIGHT).1;
    disturb(fixture, round, gateway).await;
    let mut rivalled = None;
    if round.has_rival {
        rivalled = Some(timeout(MAX_WAIT, fixture.start(third, rival)).await?.ok());
    }
    fixture.recover().await.map_err(|problem| anyhow!(problem))?;
    let _ = resume.send(());
    // If the lease has moved since the round began, the crash may have hit either node.
    let Ok(Some(outcome)) = timeout(MAX_WAIT, outcome).await.context("the commit hangs")? else {
        return Ok(());
    };
    let has_changed = rivalled == Some(Some(Ok(())));
    ensure!(
        !has_changed || outcome.is_err(),
        "ASYNC-LOCKS-1 to ASYNC-LOCKS-3: a block committed although its row had changed"
    );
    let is_unrivalled = rivalled.is_none() || !round.crashes;
    ensure!(
        !is_unrivalled || !outcome.as_ref().is_err_and(TxnError::is_retry),
        "ASYNC-LOCKS-5: {outcome:?} after {holder} left an unchanged row"
    );
    Ok(())
}

pub(super) async fn run(fixture: &Fixture) -> Result<()> {
    let chance = |percent| fixture.rng.percent(percent);
    for (crashes, has_rival, writes_row) in [
        (true, true, true),
        (true, true, false),
        (true, false, chance(50)),
        (false, true, chance(50)),
    ] {
        let (locks_row_first, is_cut_off) = (chance(30), has_rival && chance(50));
        let round = Round { crashes, writes_row, has_rival, locks_row_first, is_cut_off };
        play(fixture, round).await.map_err(|why| anyhow!("{why:#} ({round:?})"))?;
    }
    Ok(())
}
