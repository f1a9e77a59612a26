//! Wakes a store's apply loop, for its consensus loop and for requests that meet latches.
//!
//! A commit is acknowledged before it is applied (CORE-5), and its latches hide the difference.
//! Until a request meets them, its application can wait and share a wakeup and an engine batch with
//! later ones (`store::apply_queue`).
//!
//! - APPLY-SIGNAL-1. No commit is deferred while an [`ApplyDemand`] exists. Each side writes its
//!   own flag before it reads the other's, so at least one of them wakes the loop.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use tokio::sync::Notify;

use crate::sync::{AtomicBool, AtomicU64};

/// The wakeup of an apply loop.
#[derive(Debug, Default)]
pub struct ApplySignal {
    wake: Notify,
    demands: AtomicU64,
    /// The queue may hold a commit with latches, for which the loop was not woken.
    has_deferred: AtomicBool,
    /// See [`ApplySignal::take_demanded`].
    was_demanded: AtomicBool,
}

/// While it exists, commits are applied as soon as possible (APPLY-SIGNAL-1).
#[derive(Debug)]
pub struct ApplyDemand(Arc<ApplySignal>);

impl ApplySignal {
    /// Ends the deferral of commits. Call this before waiting for latches.
    pub fn demand(self: &Arc<Self>) -> ApplyDemand {
        self.demands.fetch_add(1, SeqCst);
        self.was_demanded.store(true, Relaxed);
        if self.has_deferred.load(SeqCst) {
            self.wake();
        }
        ApplyDemand(self.clone())
    }

    /// Completes after a wakeup, or at once if there was one since the last completion.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Makes the apply loop empty its queue.
    pub(crate) fn wake(&self) {
        self.has_deferred.store(false, SeqCst);
        self.wake.notify_one();
    }

    /// Call after queuing a commit. Returns false if the caller must wake the loop instead
    /// (APPLY-SIGNAL-1).
    pub(crate) fn try_defer(&self) -> bool {
        self.has_deferred.store(true, SeqCst);
        self.demands.load(SeqCst) == 0
    }

    /// Returns whether a demand has begun since the last call.
    pub(crate) fn take_demanded(&self) -> bool {
        self.was_demanded.swap(false, Relaxed)
    }
}

impl Drop for ApplyDemand {
    fn drop(&mut self) {
        self.0.demands.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::sync::explore;

    #[test]
    fn a_demand_that_races_a_deferral_is_not_lost() {
        explore(200, || {
            let signal = Arc::new(ApplySignal::default());
            let shared = signal.clone();
            let request = shuttle::thread::spawn(move || shared.demand());
            let is_deferred = signal.try_defer();
            let _demand = request.join().unwrap();
            assert!(!is_deferred || signal.woken().now_or_never().is_some());
        });
    }
}
