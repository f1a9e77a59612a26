//! Backpressure: byte limits on a store's queues.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Bytes of proposals on their way to the consensus loop; more are refused.
const PROPOSED_BYTES_MAX: usize = 64 << 20;
/// Maximum bytes of queued Raft messages. Above it, only messages without entries are accepted.
const RECEIVED_BYTES_MAX: usize = 64 << 20;
/// Maximum bytes being applied per group. Further entries wait in the log.
const GROUP_APPLYING_BYTES_MAX: usize = 8 << 20;
/// Maximum bytes being applied per store.
const APPLYING_BYTES_MAX: usize = 64 << 20;
/// Batches of committed entries that wait for the apply loop.
pub(crate) const APPLY_TASKS_MAX: usize = 4_096;
/// Queue capacity for other apply work: one incoming snapshot, a few log resets per turn after a
/// restart, and up to 64 replica removals.
pub(crate) const ORDERS_MAX: usize = 1_024;

/// The byte budgets of a store's queues.
pub(crate) struct Credits {
    pub(crate) proposed: Credit,
    pub(crate) received: Credit,
}

impl Default for Credits {
    fn default() -> Self {
        let credit = |max| Credit(Arc::new(Level { used: AtomicUsize::new(0), max }));
        Credits { proposed: credit(PROPOSED_BYTES_MAX), received: credit(RECEIVED_BYTES_MAX) }
    }
}

/// Bytes that a queue may hold.
#[derive(Clone)]
pub(crate) struct Credit(Arc<Level>);

struct Level {
    used: AtomicUsize,
    max: usize,
}

/// A reservation, released on drop.
pub struct Reservation {
    credit: Arc<Level>,
    bytes: usize,
}

impl Credit {
    /// Reserves `bytes` if available. An empty queue accepts any size.
    pub(crate) fn take(&self, bytes: usize) -> Option<Reservation> {
        let level = &self.0;
        let used = level.used.fetch_add(bytes, Ordering::Relaxed);
        let taken = Reservation { credit: level.clone(), bytes };
        (used == 0 || used + bytes <= level.max).then_some(taken)
    }

    /// Returns the reserved bytes.
    pub(crate) fn used(&self) -> usize {
        self.0.used.load(Ordering::Relaxed)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.credit.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Work in flight in the apply loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applying {
    pub(crate) bytes: usize,
    pub(crate) tasks: usize,
}

impl Applying {
    pub(crate) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.tasks += 1;
    }

    /// Adds the counts of `other`.
    pub(crate) fn merge(&mut self, other: Applying) {
        self.bytes += other.bytes;
        self.tasks += other.tasks;
    }

    pub(crate) fn remove(&mut self, done: Applying) {
        self.bytes -= done.bytes;
        self.tasks -= done.tasks;
    }

    /// Returns the budget of a group with `own` bytes in flight. A group with none may send any
    /// size unless the store's budget is exhausted.
    pub(crate) fn room(&self, own: usize) -> usize {
        let left = APPLYING_BYTES_MAX.saturating_sub(self.bytes);
        match own {
            _ if self.tasks >= APPLY_TASKS_MAX || left == 0 => 0,
            0 => usize::MAX,
            _ => left.min(GROUP_APPLYING_BYTES_MAX.saturating_sub(own)),
        }
    }
}

/// Bytes in a store's queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueuedBytes {
    /// Proposals that the consensus loop has not taken.
    pub proposed: usize,
    /// Messages of other replicas that the consensus loop has not taken.
    pub received: usize,
    /// Committed entries that the apply loop has not applied.
    pub applying: usize,
}

impl QueuedBytes {
    /// Upper bounds: each limit plus one maximum-size command or frame.
    pub const MAX: QueuedBytes = QueuedBytes {
        proposed: PROPOSED_BYTES_MAX + crate::range::command::MAX_COMMAND_BYTES,
        received: RECEIVED_BYTES_MAX + crate::rpc::MAX_MESSAGE_BYTES,
        applying: APPLYING_BYTES_MAX + crate::range::command::MAX_COMMAND_BYTES,
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_is_released_on_drop() {
        let credit = Credits::default().proposed;
        let large = credit.take(PROPOSED_BYTES_MAX + 1).expect("the queue is empty");
        assert!(credit.take(1).is_none());
        assert_eq!(credit.used(), PROPOSED_BYTES_MAX + 1);
        drop(large);
        assert_eq!(credit.used(), 0);
        assert!(credit.take(1).is_some());
    }

    #[test]
    fn one_group_leaves_room_for_the_others() {
        let mut all = Applying::default();
        all.add(GROUP_APPLYING_BYTES_MAX);
        assert_eq!(all.room(GROUP_APPLYING_BYTES_MAX), 0);
        assert_eq!(all.room(1), GROUP_APPLYING_BYTES_MAX - 1);
        assert_eq!(all.room(0), usize::MAX);
        all.add(APPLYING_BYTES_MAX);
        assert_eq!(all.room(0), 0, "the store has no more");
        all.remove(Applying { bytes: APPLYING_BYTES_MAX, tasks: 1 });
        assert_eq!(all.room(0), usize::MAX);
    }
}
