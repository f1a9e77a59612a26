//! Where physical time comes from.

use std::time::Duration;

use futures::future::BoxFuture;

/// A node's physical time and timers. Each simulated node has its own offset and rate.
pub trait TimeSource: Send + Sync {
    /// Milliseconds since the Unix epoch as this node believes; may jump either way.
    fn wall_ms(&self) -> u64;
    /// Returns Unix microseconds for display. The resolution may be only milliseconds.
    fn wall_us(&self) -> u64 {
        self.wall_ms().saturating_mul(1_000)
    }
    /// Returns monotonic time from an arbitrary start. For timeouts; never compared between nodes.
    fn monotonic(&self) -> Duration;
    /// Reads [`TimeSource::wall_ms`] and [`TimeSource::monotonic`] together, which may be cheaper.
    fn both(&self) -> (u64, Duration) {
        (self.wall_ms(), self.monotonic())
    }
    /// Completes after `duration` of this node's time.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
    /// Sleeps for `period`, plus or minus half. This lets a source wake periodic loops together,
    /// since wakeups dominate the cost of an idle node.
    fn pace(&self, period: Duration) -> BoxFuture<'static, ()> {
        self.sleep(period)
    }
}
