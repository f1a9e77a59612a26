//! Limits password guesses for each pair of client address and role.
//!
//! Pairs hash to a fixed number of token buckets. Memory is therefore bounded, and a flood of other
//! names cannot evict a bucket. A successful login refunds nothing, or a busy application would
//! lift the limit for a guesser behind the same address.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Failures that are allowed in quick succession.
const BURST: u32 = 10;
/// One more attempt is allowed after each interval.
const INTERVAL: Duration = Duration::from_secs(6);

pub(super) struct Throttle {
    /// Keeps clients from choosing names that share another role's bucket.
    seed: u64,
    /// The time at which each bucket is full again.
    buckets: Mutex<BTreeMap<u16, Duration>>,
}

impl Throttle {
    pub(super) fn new(seed: u64) -> Self {
        Throttle { seed, buckets: Mutex::default() }
    }

    /// Counts an attempt. Returns the time to wait if the client must not learn its result. The
    /// check and the count are one step, so parallel connections gain no guesses.
    pub(super) fn attempt(
        &self,
        (address, role): (IpAddr, &str),
        is_correct: bool,
        now: Duration,
    ) -> Result<(), Duration> {
        let mut hasher = DefaultHasher::new();
        (self.seed, role).hash(&mut hasher);
        match address.to_canonical() {
            IpAddr::V4(address) => address.hash(&mut hasher),
            // One host usually controls a whole /64.
            IpAddr::V6(address) => address.octets()[..8].hash(&mut hasher),
        }
        let bucket = hasher.finish() as u16;
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        let full_at = buckets.get(&bucket).map_or(now, |full_at| now.max(*full_at)) + INTERVAL;
        let wait = full_at.saturating_sub(now + BURST * INTERVAL);
        if !wait.is_zero() {
            return Err(wait);
        }
        if !is_correct {
            buckets.insert(bucket, full_at);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_throttle_only_their_address_and_role_and_only_for_a_time() {
        let throttle = Throttle::new(1);
        let attempt = |address: &str, role, is_correct, now| {
            throttle.attempt((address.parse().unwrap(), role), is_correct, now)
        };
        for _ in 0..BURST {
            assert_eq!(attempt("fd00::1", "ann", true, Duration::ZERO), Ok(()));
            assert_eq!(attempt("fd00::1", "ann", false, Duration::ZERO), Ok(()));
        }
        assert_eq!(attempt("fd00::1", "ann", true, Duration::ZERO), Err(INTERVAL));
        assert_eq!(attempt("fd00::2", "ann", false, Duration::ZERO), Err(INTERVAL));
        assert_eq!(attempt("fd00::1", "bob", true, Duration::ZERO), Ok(()));
        assert_eq!(attempt("fd01::1", "ann", true, Duration::ZERO), Ok(()));
        assert_eq!(attempt("fd00::1", "ann", false, INTERVAL), Ok(()));
        assert_eq!(attempt("fd00::1", "ann", true, INTERVAL), Err(INTERVAL));
    }
}
