//! A filter that lets a lookup skip the memtables that lack its key.
//!
//! A search of a full memtable misses the processor's caches dozens of times, and with large data
//! it rarely finds anything. lsm-tree has filters only for tables.
//!
//! Each key has two slots in one cache line. A slot holds the low byte of the latest memtable that
//! has received one of its keys, so nothing needs clearing when a memtable is sealed.
//!
//! - FJALL-UNFLUSHED-1. The filter learns of a batch before any snapshot sees it. It may attribute
//!   the batch to a later memtable than the true one, but never to an earlier one.

use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicU8, AtomicU64};

use lsm_tree::{Memtable, MemtableId};

const LINE: usize = 64;
/// Gives each entry of a full memtable about ten slots.
const BYTES_MAX: u64 = 4 << 20;

#[repr(align(64))]
struct Line([AtomicU8; LINE]);

pub(crate) struct UnflushedKeys {
    lines: Box<[Line]>,
    /// The first memtable whose keys were all noted. Earlier ones were recovered from the journal.
    first: MemtableId,
    /// At least the highest memtable that any slot stands for.
    latest: AtomicU64,
}

impl UnflushedKeys {
    /// Creates a filter of at most `bytes` for a tree whose active memtable is `active`.
    pub(crate) fn new(bytes: u64, active: &Memtable) -> Self {
        let first = active.id() + u64::from(!active.is_empty());
        let line = |_| Line(std::array::from_fn(|_| (first as u8).wrapping_sub(1).into()));
        let lines = (0..(bytes.min(BYTES_MAX) / LINE as u64).max(1)).map(line).collect();
        UnflushedKeys { lines, first, latest: first.into() }
    }

    fn slots(&self, hash: u64) -> [&AtomicU8; 2] {
        let line = &self.lines[(((hash >> 32) * self.lines.len() as u64) >> 32) as usize];
        [hash, hash >> 8].map(|bits| &line.0[bits as usize % LINE])
    }

    /// Notes the keys of a batch, given the memtable that is active after it. There is one writer.
    pub(crate) fn note(&self, active: MemtableId, hashes: impl Iterator<Item = u64>) {
        self.latest.store(active, Release);
        for slot in hashes.flat_map(|hash| self.slots(hash)) {
            slot.store(active as u8, Release);
        }
    }

    /// Returns false only if the memtable lacks the key of this hash.
    pub(crate) fn may_be_in(&self, memtable: MemtableId, hash: u64) -> bool {
        let distances = self.slots(hash).map(|it| it.load(Acquire).wrapping_sub(memtable as u8));
        // Read after the slots, so that it bounds them.
        let later_memtables = self.latest.load(Acquire).saturating_sub(memtable);
        memtable < self.first || distances.iter().all(|it| u64::from(*it) <= later_memtables)
    }
}

#[cfg(test)]
mod tests {
    use lsm_tree::InternalValue;
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    fn hashes(memtable: u64) -> impl Iterator<Item = u64> {
        (0..100).map(move |key| xxh3_64(&(memtable * 100 + key).to_be_bytes()))
    }

    #[test]
    fn the_filter_hides_no_key_from_a_snapshot_of_any_age_and_rejects_most_others() {
        let filter = UnflushedKeys::new(1 << 10, &Memtable::new(0));
        for active in 0..600 {
            filter.note(active, hashes(active));
            for memtable in (0..=active).step_by(7) {
                assert!(hashes(memtable).all(|hash| filter.may_be_in(memtable, hash)));
            }
            let passed = hashes(active + 1).filter(|hash| filter.may_be_in(active, *hash));
            assert!(passed.count() < 20, "memtable {active}");
        }
    }

    #[test]
    fn a_recovered_memtable_is_always_searched() {
        let recovered = Memtable::new(3);
        recovered.insert(InternalValue::new_tombstone("key", 0));
        let filter = UnflushedKeys::new(1 << 10, &recovered);
        assert!(hashes(0).all(|hash| filter.may_be_in(3, hash) && !filter.may_be_in(4, hash)));
    }
}
