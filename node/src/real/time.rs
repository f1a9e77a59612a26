//! The operating system's clocks.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use kv::clock::TimeSource;

use crate::scope::thread_timers;

/// The common origin that aligns all periodic loops in the process.
static FIRST_BEAT: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Wall clock, monotonic clock and timers.
pub struct RealTime {
    start: Instant,
}

impl RealTime {
    /// A source whose monotonic time begins now.
    #[expect(clippy::new_without_default, reason = "reading the clock is not a default")]
    pub fn new() -> Self {
        RealTime { start: Instant::now() }
    }
}

impl TimeSource for RealTime {
    fn wall_ms(&self) -> u64 {
        // A clock before 1970 reads as 1970; the handshake with any other node refuses it.
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn wall_us(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        match Instant::now().checked_add(duration).and_then(thread_timers::Sleep::until) {
            Some(timer) => Box::pin(timer),
            None => Box::pin(tokio::time::sleep(duration)),
        }
    }

    fn pace(&self, period: Duration) -> BoxFuture<'static, ()> {
        sleep_until(*FIRST_BEAT + next_beat(FIRST_BEAT.elapsed(), period))
    }
}

fn sleep_until(deadline: Instant) -> BoxFuture<'static, ()> {
    match thread_timers::Sleep::until(deadline) {
        Some(timer) => Box::pin(timer),
        None => Box::pin(tokio::time::sleep_until(deadline.into())),
    }
}

/// The multiple of a period that is nearest to one period after `now`.
fn next_beat(now: Duration, period: Duration) -> Duration {
    let latest = now + period + period / 2;
    latest - Duration::from_nanos_u128(latest.as_nanos() % period.as_nanos().max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periodic_loops_stay_aligned() {
        let ms = Duration::from_millis;
        let beats = [0, 3, 49, 50, 99, 101].map(|now| next_beat(ms(now), ms(100)));
        assert_eq!(beats, [100, 100, 100, 200, 200, 200].map(ms));
        assert_eq!(next_beat(ms(7), Duration::ZERO), ms(7));
    }
}
