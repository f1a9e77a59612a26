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
//! - RECLAIM-4. A run's work is bounded by the store's size ([`work_max`]). It has to empty the upper
//!   levels, which scattered writes refill faster. It would then rewrite the store again and again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::clock::Clock;
use crate::engine::{Engine, EngineError};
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
/// A generous step limit, for a run that only waits for other compactions.
const STEPS_MAX: usize = 100_000;
/// A run may work for a second per this many bytes. A disk rewrites them several times meanwhile, as
/// it must once for each level.
const BYTES_PER_SECOND: u64 = 8 << 20;
/// What any run may work, because a busy machine is slower.
const WORK_MIN: Duration = Duration::from_secs(300);

/// The dropped bytes that justify a run in a store of `held` bytes.
fn cleared_min(held: u64) -> u64 {
    CLEARED_MIN.max(held.saturating_sub(SMALL_STORE) / 32)
}

/// The time for which a run may work on `bytes` of live and removed data (RECLAIM-4).
fn work_max(bytes: u64) -> Duration {
    WORK_MIN.max(Duration::from_secs(bytes / BYTES_PER_SECOND))
}

/// Calls [`Engine::reclaim`] until it is done, or has worked for `left`. Returns the number of steps.
async fn run(
    clock: &Clock,
    mut left: Duration,
    reclaim: impl Fn(bool) -> Result<bool, EngineError>,
) -> usize {
    let mut steps = 0;
    let mut more = reclaim(true);
    while let Ok(true) = more
        && steps < STEPS_MAX
        && !left.is_zero()
    {
        let before = clock.monotonic();
        more = reclaim(false);
        let took = clock.monotonic().saturating_sub(before);
        clock.sleep(took.max(REST_MIN)).await;
        left = left.saturating_sub(took);
        steps += 1;
    }
    steps
}

/// Reclaims space until the store stops.
pub(crate) async fn reclaim_loop(env: Env, engine: Arc<dyn Engine>, shared: SharedRef) {
    let mut last_cleared = 0;
    let mut rest_until = Duration::ZERO;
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
        let reclaim = |begins: bool| match shared.failure.get() {
            None => engine.reclaim(begins),
            Some(_) => Ok(false),
        };
        let steps = run(&env.clock, work_max(held.saturating_add(removed)), reclaim).await;
        let seconds = env.clock.monotonic().saturating_sub(began).as_secs();
        if !is_much {
            rest_until = began + Duration::from_secs(10 * seconds);
        }
        tracing::info!(removed, steps, seconds, "the engine has given back what was removed");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use futures::FutureExt;
    use futures::future::BoxFuture;

    use super::*;
    use crate::clock::TimeSource;

    /// Seconds of work. Pauses take no time.
    #[derive(Default)]
    struct WorkTime(AtomicU64);

    impl TimeSource for WorkTime {
        fn wall_ms(&self) -> u64 {
            1_800_000_000_000
        }

        fn monotonic(&self) -> Duration {
            Duration::from_secs(self.0.load(Ordering::Relaxed))
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            std::future::ready(()).boxed()
        }
    }

    #[test]
    fn a_run_that_writes_prolong_ends_after_work_in_proportion_to_the_store() {
        let steps = |bytes: u64, needed: u64| {
            let time = Arc::new(WorkTime::default());
            let clock = Clock::new(time.clone(), Duration::from_millis(500));
            // Each step takes ten seconds.
            let reclaim = |begins: bool| {
                Ok(begins || time.0.fetch_add(10, Ordering::Relaxed) / 10 + 1 < needed)
            };
            run(&clock, work_max(bytes), reclaim).now_or_never().unwrap()
        };
        assert_eq!(steps(1 << 20, 7), 7);
        assert_eq!([1 << 20, 10 << 30, 100 << 30].map(|it| steps(it, u64::MAX)), [30, 128, 1_280]);
    }

    #[test]
    fn a_small_drop_does_not_compact_a_large_store() {
        assert_eq!([0, 1 << 30].map(cleared_min), [1 << 20; 2]);
        assert_eq!(cleared_min(1 << 40) >> 30, 31);
    }
}
