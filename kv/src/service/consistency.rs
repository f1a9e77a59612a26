//! Runs a consistency check (`store::consistency`) on each locally leased range in turn, once per
//! interval.

use std::time::Duration;

use super::Service;
use crate::api::Protocol;
use crate::env::Env;
use crate::ids::RangeId;
use crate::range::descriptor::RangeDescriptor;

/// Maximum delay between checks of the schedule.
const LOOK: Duration = Duration::from_secs(10);
/// Shortest time between two comparisons, however many ranges there are.
const PAUSE_MIN: Duration = Duration::from_millis(10);

impl<P: Protocol> Service<P> {
    /// Runs consistency checks. With a zero interval, the node only answers other nodes' checks.
    pub async fn check_loop(self, env: Env, interval: Duration) {
        // Start at a random range, since a process may not live for a full interval.
        let mut last: Option<RangeId> = None;
        let mut waited = Duration::ZERO;
        loop {
            let held: Vec<RangeId> =
                self.store.held_ranges().iter().map(RangeDescriptor::id).collect();
            let pause = interval / u32::try_from(held.len()).unwrap_or(u32::MAX).max(1);
            let left = pause.saturating_sub(waited).clamp(PAUSE_MIN, LOOK);
            env.clock.sleep(left).await;
            waited += left;
            self.store.shared().views().forget_old(env.clock.monotonic());
            if interval.is_zero() || waited < pause || held.is_empty() {
                continue;
            }
            waited = Duration::ZERO;
            let at = match last {
                Some(last) => held.partition_point(|range| *range <= last),
                None => env.rng.below(held.len() as u64) as usize,
            };
            let range = held[at % held.len()];
            last = Some(range);
            match self.store.check(range).await {
                Ok(None) => tracing::debug!(%range, "consistency check passed"),
                // The store has already logged the difference.
                Ok(Some(_)) => {}
                Err(why) => tracing::debug!(%range, %why, "consistency check skipped"),
            }
        }
    }
}
