//! Notices a thread that spins or blocks for too long, however busy the machine is.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

/// The kernel's accounts of a thread's time. Both are zero where the kernel keeps none.
pub(super) struct ThreadTimes(PathBuf);

impl ThreadTimes {
    /// Returns the accounts of the calling thread, which any thread can read.
    pub(super) fn current() -> Self {
        let link = Path::new("/proc/thread-self");
        Self(link.canonicalize().unwrap_or_else(|_| link.into()).join("schedstat"))
    }

    /// Returns how long the thread has run.
    pub(super) fn running(&self) -> Duration {
        self.field(0)
    }

    /// Returns how long the thread has been ready to run, but without a processor.
    fn queued(&self) -> Duration {
        self.field(1)
    }

    fn field(&self, at: usize) -> Duration {
        let text = std::fs::read_to_string(&self.0).unwrap_or_default();
        let nanos = text.split_whitespace().nth(at).and_then(|nanos| nanos.parse().ok());
        Duration::from_nanos(nanos.unwrap_or(0))
    }
}

/// Calls `on_expiry` if the calling thread runs or blocks for `limit` before it drops the result.
pub(super) fn watch(limit: Duration, on_expiry: impl FnOnce() + Send + 'static) -> Sender<()> {
    let times = ThreadTimes::current();
    watch_except(limit, move || times.queued(), on_expiry)
}

/// Does not count the growth of `queued`.
fn watch_except(
    limit: Duration,
    mut queued: impl FnMut() -> Duration + Send + 'static,
    on_expiry: impl FnOnce() + Send + 'static,
) -> Sender<()> {
    let (running, ended) = mpsc::channel();
    let before = queued();
    std::thread::spawn(move || {
        let (mut waited, mut allowed) = (Duration::ZERO, limit);
        while waited < allowed {
            if ended.recv_timeout(allowed - waited) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            (waited, allowed) = (allowed, limit + queued().saturating_sub(before));
        }
        on_expiry();
    });
    running
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(1);

    #[test]
    fn the_limit_is_extended_until_the_thread_stops_waiting_for_a_processor() {
        let (events, seen) = mpsc::channel();
        let (looks, mut turns) = (events.clone(), 0);
        let queued = move || {
            turns += 1;
            looks.send("looked").expect("the test listens");
            LIMIT * turns.min(4)
        };
        let _running = watch_except(LIMIT, queued, move || {
            events.send("expired").expect("the test listens");
        });
        let seen: Vec<_> = seen.iter().collect();
        assert_eq!(seen, ["looked", "looked", "looked", "looked", "looked", "expired"]);
    }

    #[test]
    fn only_a_thread_that_has_not_finished_expires() {
        let (expired, seen) = mpsc::channel();
        let early = expired.clone();
        drop(watch(Duration::from_secs(600), move || early.send("finished").expect("it listens")));
        let _running = watch(LIMIT, move || expired.send("blocked").expect("it listens"));
        assert_eq!(seen.iter().collect::<Vec<_>>(), ["blocked"]);
    }
}
