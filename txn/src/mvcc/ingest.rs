//! Reads and writes the versions under a sorted run.

use bytes::Bytes;
use kv::api::{RangeSnapshot, WriteBatch};
use kv::clock::Timestamp;
use kv::engine::{EngineError, Run};
use kv::keys::Space;

use super::layout::{self, Entries, Order};
use super::range_tombstone::RangeTombstones;
use super::version::{Times, Version};

/// Stored keys that a scan passes in the time of one point lookup.
const KEYS_PER_LOOKUP: u64 = 4;

/// Finds the stored state of a run's keys by one scan. It changes to point lookups if the run is
/// much sparser than the stored keys.
pub(crate) struct StoredKeys<'s> {
    snapshot: &'s RangeSnapshot,
    range_tombstones: RangeTombstones,
    next: Option<(Bytes, Version)>,
    rest: Entries<'s, Version>,
    /// Keys that the scan may still pass.
    budget: u64,
}

impl<'s> StoredKeys<'s> {
    pub(crate) fn under(snapshot: &'s RangeSnapshot, run: &Run) -> Result<Self, EngineError> {
        let range_tombstones = RangeTombstones::over(snapshot, &run.start, &run.end)?;
        let mut rest = layout::newest_of_span(snapshot, &run.start, &run.end, Order::Ascending);
        let next = rest.next().transpose()?;
        let budget = run.count * KEYS_PER_LOOKUP;
        Ok(StoredKeys { snapshot, range_tombstones, next, rest, budget })
    }

    /// Returns true if the span has no version, and no range tombstone at or above `ts`.
    pub(crate) fn is_unwritten_since(&self, ts: Timestamp) -> bool {
        self.next.is_none() && !self.is_erased_since(ts)
    }

    /// Returns true if the span has a range tombstone at or above `ts`.
    pub(crate) fn is_erased_since(&self, ts: Timestamp) -> bool {
        self.range_tombstones.tombstones().any(|at| at.ts >= ts)
    }

    /// Returns a key's newest version and the timestamp of its newest range tombstone, or zero.
    /// The keys of successive calls must ascend.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<(Option<Version>, Timestamp), EngineError> {
        let erased_at = self.range_tombstones.of(key).first().map_or(Timestamp::ZERO, |at| at.ts);
        while self.next.as_ref().is_some_and(|(next, _)| &next[..] < key) {
            if self.budget == 0 {
                return Ok((layout::newest(self.snapshot, key)?, erased_at));
            }
            self.budget -= 1;
            self.next = self.rest.next().transpose()?;
        }
        let found = self.next.as_ref().filter(|(next, _)| &next[..] == key);
        Ok((found.map(|(_, version)| version.clone()), erased_at))
    }
}

/// Returns true if a key from `start` to before `end` has a version. The bounds may be inverted.
pub(crate) fn has_versions(
    snapshot: &RangeSnapshot,
    start: &[u8],
    end: &[u8],
) -> Result<bool, EngineError> {
    if start >= end {
        return Ok(false);
    }
    let first = layout::newest_of_span(snapshot, start, end, Order::Ascending).next();
    Ok(first.transpose()?.is_some())
}

/// Moves a key's newest version to the history. The batch's run must contain the key.
pub(crate) fn supersede(batch: &mut WriteBatch, key: &[u8], newest: &Version) {
    batch.note_overwritten(key.len() + newest.stored_len());
    let suffix = layout::suffix(newest.ts);
    batch.put(Space::History, Bytes::copy_from_slice(key), suffix, newest.encode());
}

/// Writes the pairs as their keys' newest versions.
pub(crate) fn put_run(batch: &mut WriteBatch, run: Run, Times { ts, local_ts }: Times) {
    batch.ingest(run, Version::new(ts, local_ts, Some(Bytes::new())).encode());
}
