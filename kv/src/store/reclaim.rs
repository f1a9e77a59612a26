//! Space that comes back: when the engine is asked to give back to the disk what was removed.
//!
//! Garbage that was collected, tables that were dropped and replicas that have gone are removed from the engine, which keeps them on the
//! disk until it compacts for reasons of its own. So it is counted how much is removed, and when that is worth it, the engine is
//! asked to compact for the sake of space.
//!
//! - C1. It costs in proportion to what is removed: an eighth of what the store holds must have gone, and [`REMOVED_MIN`] at least.
//! - C2. It takes half of a thread, and no more: between two steps it rests for as long as the last one took.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::engine::Engine;
use crate::env::Env;
use crate::store::shared::SharedRef;

/// Bytes that are not worth a compaction.
const REMOVED_MIN: u64 = 32 << 20;
/// Pause between two looks.
const LOOK: Duration = Duration::from_secs(10);
/// Between two steps, at least: what is waited for may be a flush.
const REST_MIN: Duration = Duration::from_millis(20);
/// More than any compaction takes: what is written meanwhile must not keep one going for ever.
const STEPS_MAX: usize = 100_000;

/// Asks for space, for as long as the store runs.
pub(crate) async fn reclaim_loop(env: Env, engine: Arc<dyn Engine>, shared: SharedRef) {
    while shared.failure.get().is_none() {
        env.clock.pace(LOOK).await;
        let removed = shared.removed.load(Ordering::Relaxed);
        let held = shared.table().bytes();
        if removed < REMOVED_MIN.max(held / 8) {
            continue;
        }
        shared.removed.fetch_sub(removed, Ordering::Relaxed);
        let began = env.clock.monotonic();
        let mut steps = 0;
        let mut more = engine.reclaim(true);
        while let Ok(true) = more
            && steps < STEPS_MAX
            && shared.failure.get().is_none()
        {
            let before = env.clock.monotonic();
            more = engine.reclaim(false);
            let took = env.clock.monotonic().saturating_sub(before);
            env.clock.sleep(took.max(REST_MIN)).await;
            steps += 1;
        }
        let seconds = env.clock.monotonic().saturating_sub(began).as_secs();
        tracing::info!(removed, steps, seconds, "the engine has given back what was removed");
    }
}
