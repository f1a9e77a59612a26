//! Extensible commit deadlines.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv::clock::Timestamp;

/// A timestamp below which transactions must commit. Clones share it, so its owner can extend it
/// during a long commit.
#[derive(Clone, Debug, Default)]
pub struct CommitDeadline(Arc<AtomicU64>);

impl CommitDeadline {
    /// A deadline.
    pub fn new(at: Timestamp) -> Self {
        CommitDeadline(Arc::new(AtomicU64::new(at.raw())))
    }

    /// Extends the deadline. It never moves back.
    pub fn extend(&self, to: Timestamp) {
        self.0.fetch_max(to.raw(), Ordering::Relaxed);
    }

    /// Returns the current deadline.
    pub fn get(&self) -> Timestamp {
        Timestamp::from_raw(self.0.load(Ordering::Relaxed))
    }
}
