//! Schedules compactions to reclaim disk space.
//!
//! Collected garbage, dropped tables and removed replicas occupy disk until a compaction. The store
//! counts deleted bytes and requests one when it is worthwhile.
//!
//! - RECLAIM-1. Cost is proportional to deletions: they must reach an eighth of the store's size
//!   and at least [`REMOVED_MIN`].
//! - RECLAIM-2. Reclamation uses at most half a thread: it pauses after each step for that step's
//!   duration.
//! - RECLAIM-3. Much less suffices for dropped data, once its removal has ended ([`cleared_min`]).
//!   Such runs take at most a tenth of the time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::engine::Engine;
use crate::env::Env;
use crate::store::shared::SharedRef;

/// Minimum deleted bytes that justify a compaction.
const REMOVED_MIN: u64 = 32 << 20;
/// Like [`REMOVED_MIN`], for bytes that were removed by span (RECLAIM-3).
const CLEARED_MIN: u64 = 1 << 20;
/// A run can rewrite the whole store. Up to this size, that is cheap enough for any drop.
const SMALL_STORE: u64 = 1 << 30;
/// Interval between checks.
const LOOK: Duration = Duration::from_secs(10);
/// Minimum pause between steps, which may be waiting for a flush.
const REST_MIN: Duration = Duration::from_millis(20);
/// A generous step limit, so that concurrent writes cannot prolong a run forever.
const STEPS_MAX: usize = 100_000;

/// The dropped bytes that justify a run in a store of `held` bytes.
fn cleared_min(held: u64) -> u64 {
    CLEARED_MIN.max(held.saturating_sub(SMALL_STORE) / 32)
}

/// Reclaims space until the store stops.
pub(crate) async fn reclaim_loop(env: Env, engine: Arc<dyn Engine>, shared: SharedRef) {
    let (mut last_cleared, mut rest_until) = (0, Duration::ZERO);
    while shared.failure.get().is_none() {
        env.clock.pace(LOOK).await;
        let removed = shared.removed.load(Ordering::Relaxed);
        let held = shared.table().bytes();
        let cleared = shared.cleared.load(Ordering::Relaxed);
        let is_drop_due = std::mem::replace(&mut last_cleared, cleared) == cleared
            && cleared >= cleared_min(held)
            && env.clock.monotonic() >= rest_until;
        let is_much = removed >= REMOVED_MIN.max(held / 8);
        if !is_much && !is_drop_due {
            continue;
        }
        shared.removed.fetch_sub(removed, Ordering::Relaxed);
        shared.cleared.fetch_sub(cleared, Ordering::Relaxed);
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
        if !is_much {
            rest_until = began + Duration::from_secs(10 * seconds);
        }
        tracing::info!(removed, steps, seconds, "the engine has given back what was removed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_drop_does_not_compact_a_large_store() {
        assert_eq!([0, 1 << 30].map(cleared_min), [1 << 20; 2]);
        assert_eq!(cleared_min(1 << 40) >> 30, 31);
    }
}
