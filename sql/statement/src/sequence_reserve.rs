//! Values that a node reserves ahead for a busy sequence that no other node uses.
//!
//! A reserved value is issued only after a read shows that the stored sequence is unchanged. Most
//! calls thus cost a read instead of a commit, while values still rise in real time across nodes
//! and `setval` takes effect at once. The node returns unused values when the sequence goes idle,
//! before a schema change and when it stops. They become a gap if the node crashes, or if another
//! node uses the sequence first.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::sequence::{Block, SequenceState};

/// The number of values reserved ahead. A PostgreSQL crash skips as many.
const AHEAD: u64 = 32;
/// A sequence is busy after this many reservations by one node, without a pause or another change.
const BUSY_STREAK: u64 = 500;
/// The same for a cluster's only node, where no other node can turn the reserve into a gap.
const SINGLE_NODE_STREAK: u64 = 8;
/// A sequence is idle after a pause of this length.
pub(crate) const IDLE: Duration = Duration::from_millis(100);

type Key = (DatabaseId, TableId);

/// Identifies one stored state of a sequence.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Revision {
    pub(crate) stamp: u64,
    pub(crate) descriptor_version: u64,
}

/// A node's recently used sequences. Only the head of a sequence's queue changes its entry.
#[derive(Default)]
pub(crate) struct Reserves(Mutex<BTreeMap<Key, Reserve>>);

struct Reserve {
    revision: Revision,
    streak: u64,
    used_at: Duration,
    last_issued: i64,
    unused: Block,
}

impl Reserve {
    fn is_idle(&self, now: Duration) -> bool {
        now >= self.used_at + IDLE
    }

    fn issue(&mut self, count: u64, now: Duration) -> Block {
        let values = self.unused.split_off_front(count);
        self.last_issued = values.last().unwrap_or(self.last_issued);
        self.used_at = now;
        values
    }
}

impl Reserves {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Key, Reserve>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the stamp of the reservation that still has unused values, if any.
    pub(crate) fn pending(&self, key: Key) -> Option<u64> {
        let all = self.all();
        all.get(&key).filter(|one| !one.unused.is_empty()).map(|one| one.revision.stamp)
    }

    /// Returns the sequences that have unused values.
    pub(crate) fn all_pending(&self) -> Vec<Key> {
        self.all().iter().filter(|(_, one)| !one.unused.is_empty()).map(|(key, _)| *key).collect()
    }

    /// Returns the number of extra values that the next reservation should include.
    pub(crate) fn extra(&self, key: Key, now: Duration, is_single_node: bool) -> u64 {
        let busy = if is_single_node { SINGLE_NODE_STREAK } else { BUSY_STREAK };
        match self.all().get(&key) {
            Some(one) if one.streak >= busy && !one.is_idle(now) => AHEAD,
            _ => 0,
        }
    }

    /// Records a committed reservation, and issues its first `count` values.
    pub(crate) fn refill(
        &self,
        key: Key,
        revision: Revision,
        unused: Block,
        count: u64,
        now: Duration,
    ) -> Block {
        let mut all = self.all();
        all.retain(|_, one| !one.is_idle(now) || !one.unused.is_empty());
        let previous = all.get(&key).filter(|one| one.revision.stamp + 1 == revision.stamp);
        let streak = previous.map_or(0, |one| one.streak) + 1;
        let mut reserve = Reserve { revision, streak, used_at: now, last_issued: 0, unused };
        let values = reserve.issue(count, now);
        all.insert(key, reserve);
        values
    }

    /// Issues up to `count` reserved values. Abandons them all if the sequence has changed.
    pub(crate) fn issue(&self, key: Key, stored: Revision, count: u64, now: Duration) -> Block {
        let mut all = self.all();
        if let Some(reserve) = all.get_mut(&key).filter(|one| one.revision == stored) {
            return reserve.issue(count, now);
        }
        all.remove(&key);
        Block::EMPTY
    }

    /// True if this node has issued no value for [`IDLE`].
    pub(crate) fn is_idle(&self, key: Key, now: Duration) -> bool {
        self.all().get(&key).is_none_or(|one| one.is_idle(now))
    }

    /// Gives up the unused values, if any. Returns the last issued value and the stamp.
    pub(crate) fn surrender(&self, key: Key) -> Option<(i64, u64)> {
        let reserve = self.all().remove(&key).filter(|one| !one.unused.is_empty())?;
        Some((reserve.last_issued, reserve.revision.stamp))
    }

    /// Returns a stored state without this node's unused values.
    pub(crate) fn visible(&self, key: Key, stored: SequenceState) -> SequenceState {
        match self.all().get(&key).filter(|one| one.revision.stamp == stored.stamp) {
            Some(one) => SequenceState { last_value: one.last_issued, ..stored },
            None => stored,
        }
    }
}
