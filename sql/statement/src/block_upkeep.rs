//! Maintains a node's blocks of sequence values in the background, in a database with regions.
//!
//! The sequence's state may be in another region. One task therefore reads its mark often enough to
//! keep the block trusted (NODE-BLOCKS-1), and another reserves the next block when half of the
//! current one is used. If either fails, a statement makes the request itself.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use txn::Clock;
use txn::db::{Db, LockTimeout, TxnOptions};

use crate::engine::SqlEngine;
use crate::node_blocks::{self, NodeBlocks, TRUSTED};
use crate::sequence_call::{self, MAX_LOCK_WAIT};
use crate::sequence_steps::{Known, Request, read_mark, take, take_ahead};

/// The time between the starts of two checks. The rest of [`TRUSTED`] is left for the read.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// The time limit of a reservation ahead, during which statements without values wait for it.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks the node's block, or reserves one, for a statement that is about to draw from it.
pub(crate) fn before_use(engine: &SqlEngine, request: Request) -> BoxFuture<'_, ()> {
    let blocks = &engine.node_blocks;
    let clock = &engine.env.clock;
    let id = request.sequence();
    let request = Request { lock_timeout: Some(MAX_LOCK_WAIT), ..request };
    let options = TxnOptions::waiting_at_most(request.lock_timeout);
    let work = async move {
        // A call that is under way renews the block itself.
        let _head = engine.sequence_queues.wait(id.database, id.id).now_or_never()?;
        let check = blocks.begin_check(request.known?.version, clock.monotonic());
        if blocks.has_values(id) {
            let mut txn = engine.db.begin(options);
            blocks.finish_check(id, check, read_mark(&mut txn, request).await.ok()?.ok()?);
            return Some(());
        }
        let reserved = match sequence_call::send(&engine.sequence_call, request).await {
            Some(reserved) => reserved,
            None => {
                let taken = engine.db.run(options, move |txn| take(txn, request));
                taken.await.ok()?.ok()?
            }
        };
        blocks.refill(id, check, reserved.mark?, reserved.revision.stamp, reserved.block);
        Some(())
    };
    Box::pin(async move { _ = clock.timeout(RESERVE_TIMEOUT, work).await })
}

/// Starts the work that is due after a value was issued from a block of `request.size` values.
pub(crate) fn after_use(engine: &SqlEngine, request: Request, known: Known) {
    let blocks = &engine.node_blocks;
    let env = &engine.env;
    let request = Request { lock_timeout: None, ..request };
    // A large CACHE on a short sequence must not be doubled.
    let is_plentiful = request.size <= node_blocks::fair_share(&known.definition);
    let low = if is_plentiful { request.size / 2 } else { 0 };
    let upkeep = blocks.note_use(request.sequence(), low, env.clock.monotonic());
    if upkeep.must_watch {
        let task = watch(engine.db.clone(), env.clock.clone(), blocks.clone(), request);
        env.tasks.spawn("sequence block check", Box::pin(task));
    }
    let Some((mark, stamp)) = upkeep.extend else { return };
    // A clone of the engine would count as a session, and so delay DROP DATABASE.
    let db = engine.db.clone();
    let blocks = blocks.clone();
    let queues = engine.sequence_queues.clone();
    let options = within(&env.clock, RESERVE_TIMEOUT);
    let task = async move {
        let _head = queues.wait(request.database, request.id).await;
        // A statement that exhausts the block without yielding reaches the queue first.
        if !blocks.is_current(request.sequence(), (mark, stamp)) {
            return;
        }
        let taken = db.run(options, move |txn| Box::pin(take_ahead(txn, request, mark))).await;
        if let Ok(Some(reserved)) = taken {
            blocks.extend(request.sequence(), (mark, stamp), reserved.block);
        }
    };
    // A statement that waits in the queue counts the round trips of its head.
    let task = txn::trips::Meter::default().measure(Box::pin(task));
    env.tasks.spawn("sequence block ahead", Box::pin(task));
}

fn within(clock: &Clock, limit: Duration) -> TxnOptions {
    TxnOptions { deadline: Some(clock.monotonic() + limit), ..TxnOptions::default() }
}

async fn watch(db: Db, clock: Clock, blocks: Arc<NodeBlocks>, request: Request) {
    while let Some(check) = blocks.next_check(request.sequence(), clock.monotonic()) {
        let next = clock.monotonic() + CHECK_INTERVAL;
        let lock_timeout = Some(LockTimeout(request.lock_timeout));
        let options = TxnOptions { lock_timeout, ..within(&clock, TRUSTED) };
        let read = read_mark(&mut db.begin(options), request).await;
        if let Ok(Ok(stored)) = read {
            blocks.finish_check(request.sequence(), check, stored);
        }
        clock.sleep(next.saturating_sub(clock.monotonic())).await;
    }
}
