//! The sync loop: makes applied state durable in the background, which allows log truncation.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::engine::Engine;
use crate::env::Env;
use crate::store::clock_bound::ClockBound;
use crate::store::closed_record::ClosedRecorder;
use crate::store::shared::{Shared, SharedRef, Unsynced};
use crate::store::stamps::sync_with_stamp;

/// Syncs the engine now and then, and tells the core how far each range is durable.
pub(crate) async fn sync_loop(
    env: Env,
    engine: Arc<dyn Engine>,
    shared: SharedRef,
    interval: Duration,
    mut clock_bound: ClockBound,
) {
    let mut closed = ClosedRecorder::default();
    while shared.failure.get().is_none() {
        // Sync early on request.
        env.clock.timeout(interval, shared.sync_due.notified()).await;
        let advanced = clock_bound.advance(&*engine, &shared);
        let advanced = advanced.and_then(|()| closed.advance(&env, &*engine, &shared));
        // After a confined error, the next round loads the record again.
        if let Some(error) = advanced.err().filter(|error| !error.is_confined()) {
            shared.fail((&error).into());
            return;
        }
        // Published state is already in the engine, so the sync covers it.
        let unsynced = shared.take_unsynced();
        let began = env.clock.monotonic();
        if let Err(error) = sync_with_stamp(&*engine, &shared).await {
            shared.fail((&error).into());
            return;
        }
        let micros = env.clock.monotonic().saturating_sub(began).as_micros() as u64;
        shared.health.engine_sync_micros.store(micros, Ordering::Relaxed);
        clock_bound.limit_support(&shared);
        notify_synced(&shared, unsynced);
    }
}

/// Notifies the core and waiters of a completed sync.
pub fn notify_synced(shared: &Shared, unsynced: Unsynced) {
    shared.sync_ended(unsynced.number());
    if !unsynced.is_empty() {
        shared.notify(|notices| {
            notices.durable.extend(unsynced.applied);
            notices.staged.extend(unsynced.staged);
            notices.installed.extend(unsynced.installed);
            notices.ended.extend(unsynced.ended);
        });
    }
}
