//! Tracks running disk operations for `store::stall`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

/// More than the operations of one kind that can run at once.
const ROUND: u64 = 1 << 8;

/// A kind of disk operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DiskOperation {
    /// A write of the log.
    Log,
    /// A batch for the engine.
    Apply,
    /// A sync of the engine.
    Sync,
}

impl DiskOperation {
    pub(crate) const ALL: [(DiskOperation, &'static str); 3] = [
        (DiskOperation::Log, "a write of the Raft log"),
        (DiskOperation::Apply, "a write of the storage engine"),
        (DiskOperation::Sync, "a sync of the storage engine"),
    ];
}

/// Running disk operations and the stall flag.
#[derive(Default)]
pub(crate) struct Disk {
    /// Per kind: [`ROUND`] times the number of completed busy periods, plus the running operations.
    works: [AtomicU64; 3],
    suspected: AtomicBool,
    suspicion: Notify,
}

/// Guard for a running operation.
pub(crate) struct OperationGuard<'a>(&'a AtomicU64);

impl Drop for OperationGuard<'_> {
    fn drop(&mut self) {
        if self.0.fetch_sub(1, Ordering::Relaxed) % ROUND == 1 {
            self.0.fetch_add(ROUND, Ordering::Relaxed);
        }
    }
}

impl Disk {
    /// Marks an operation as running until the guard is dropped.
    pub(crate) fn begin(&self, work: DiskOperation) -> OperationGuard<'_> {
        let number = &self.works[work as usize];
        number.fetch_add(1, Ordering::Relaxed);
        OperationGuard(number)
    }

    /// The number of the current busy period, or `None` if no operation of this kind is running.
    pub(crate) fn busy_period(&self, work: DiskOperation) -> Option<u64> {
        let state = self.works[work as usize].load(Ordering::Relaxed);
        (!state.is_multiple_of(ROUND)).then_some(state / ROUND)
    }

    /// Returns true while the disk is stalled (STALL-1).
    pub(crate) fn is_suspected(&self) -> bool {
        self.suspected.load(Ordering::Relaxed)
    }

    /// Completes when the disk is suspected.
    pub(crate) async fn suspected(&self) {
        loop {
            let news = self.suspicion.notified();
            if self.is_suspected() {
                return;
            }
            news.await;
        }
    }

    pub(crate) fn suspect(&self, suspected: bool) {
        if self.suspected.swap(suspected, Ordering::Relaxed) != suspected {
            self.suspicion.notify_waiters();
        }
    }
}
