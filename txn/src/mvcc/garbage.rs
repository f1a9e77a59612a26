//! Finds and removes MVCC garbage.
//!
//! Reads at or below a range's GC threshold (`floor`) are refused. Of a key's versions at or below
//! it, only the newest is needed, and only if it is not a tombstone. Versions hidden by a range
//! tombstone at or below the threshold are garbage too.
//!
//! - G1. No read above the GC threshold can see a removed version.
//! - G2. Versions are removed before the tombstone that hides them, and a key's newest version last
//!   (I1 of `mvcc::layout`), so collection can proceed in batches.
//! - G3. A range tombstone is removed only after its whole span has been cleared of older versions.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::{self, Space};
use kv::seam::{RangeSnapshot, WriteBatch};

use super::erasure::Erasures;
use super::layout;
use super::version::{Seen, Times};

/// Maximum versions scanned per batch.
const VISITS: usize = 4_096;
/// Approximate size limit for a batch of removals.
const BYTES: usize = 128 << 10;
/// Maximum newest versions removed per batch. Other requests wait for these keys meanwhile.
const KEYS: usize = 256;

/// Returns whether a range tombstone at or below the GC threshold hides a version at `ts`.
fn is_erased(tombstones: &[Times], ts: Timestamp, floor: Timestamp) -> bool {
    tombstones.iter().any(|at| ts < at.ts && at.ts <= floor)
}

/// A resumable pass over a span's history at a fixed GC threshold.
pub(crate) struct HistoryWalk {
    floor: Timestamp,
    /// The key and suffix to resume from.
    next: (Bytes, Bytes),
    end: Bytes,
    here: Option<Here>,
}

/// State for the current key.
struct Here {
    key: Bytes,
    /// A newer version is at or below the GC threshold, so the remaining ones are garbage.
    is_covered: bool,
    /// The suffix and value length of a tombstone to remove after the older versions.
    deletion: Option<(Bytes, usize)>,
}

impl HistoryWalk {
    pub(crate) fn new((start, end): (&Bytes, &Bytes), floor: Timestamp) -> Self {
        HistoryWalk { floor, next: (start.clone(), Bytes::new()), end: end.clone(), here: None }
    }

    /// Returns the remaining span.
    pub(crate) fn rest(&self) -> (Bytes, Bytes) {
        let key = self.here.as_ref().map_or(&self.next.0, |here| &here.key);
        (key.clone(), self.end.clone())
    }

    /// Adds the next removals to `batch`. Returns false when done. The next call needs a snapshot
    /// that includes this batch.
    pub(crate) fn portion(
        &mut self,
        snapshot: &RangeSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<bool, EngineError> {
        let erasures = Erasures::over(snapshot, &self.next.0, &self.end)?;
        let from = (&self.next.0[..], &self.next.1[..]);
        let entries = snapshot.scan_from(Space::History, from, &self.end);
        for (visits, entry) in entries.enumerate() {
            let (key, suffix, stored) = entry?;
            if visits == VISITS || batch.bytes() > BYTES {
                self.next = (key, suffix);
                return Ok(true);
            }
            let version = Seen::of(&stored)?;
            let tombstones = erasures.of(&key);
            if self.here.as_ref().is_none_or(|here| here.key != key) {
                self.leave(batch);
                let newest = layout::newest(snapshot, &key)?;
                let is_covered = newest.is_some_and(|newest| newest.ts <= self.floor);
                self.here = Some(Here { key: key.clone(), is_covered, deletion: None });
            }
            let here = self.here.as_mut().expect("entered above");
            if here.is_covered || is_erased(tombstones, version.ts, self.floor) {
                batch.remove(Space::History, key, suffix, stored.len());
            } else if version.ts <= self.floor {
                here.is_covered = true;
                here.deletion = version.value.is_none().then(|| (suffix, stored.len()));
            }
        }
        self.leave(batch);
        Ok(false)
    }

    /// Removes the current key's pending tombstone, now that its older versions are removed.
    fn leave(&mut self, batch: &mut WriteBatch) {
        if let Some(Here { key, deletion: Some((suffix, len)), .. }) = self.here.take() {
            batch.remove(Space::History, key, suffix, len);
        }
    }
}

/// Returns the ascending keys of a half-open span whose newest version is garbage, and a resume key
/// if incomplete.
pub(crate) fn dead_keys(
    snapshot: &RangeSnapshot,
    (start, end): (&Bytes, &Bytes),
    floor: Timestamp,
) -> Result<(Vec<Bytes>, Option<Bytes>), EngineError> {
    let erasures = Erasures::over(snapshot, start, end)?;
    let (mut dead, mut visits, mut next) = (Vec::new(), 0, None);
    snapshot.visit(Space::Data, (start, end), false, &mut |key, stored| {
        if is_dead(Seen::of(stored)?, erasures.of(key), floor) {
            dead.push(Bytes::copy_from_slice(key));
        }
        visits += 1;
        if visits < VISITS && dead.len() < KEYS {
            return Ok(ControlFlow::Continue(()));
        }
        next = Some(keys::successor(key)).filter(|next| next < end);
        Ok(ControlFlow::Break(()))
    })?;
    Ok((dead, next))
}

fn is_dead(newest: Seen<'_>, tombstones: &[Times], floor: Timestamp) -> bool {
    let is_deletion = newest.value.is_none() && newest.ts <= floor;
    is_deletion || is_erased(tombstones, newest.ts, floor)
}

/// Removes a key's newest version if it is garbage. Call with the key latched. Returns false if
/// older versions prevent the removal.
pub(crate) fn remove_dead(
    snapshot: &RangeSnapshot,
    batch: &mut WriteBatch,
    key: &Bytes,
    floor: Timestamp,
) -> Result<bool, EngineError> {
    let Some(stored) = snapshot.get(Space::Data, key, &[])? else { return Ok(true) };
    let erasures = Erasures::over_key(snapshot, key)?;
    if !is_dead(Seen::of(&stored)?, erasures.of(key), floor) {
        // It was written since.
        return Ok(true);
    }
    if snapshot.suffixes(Space::History, key, &[]).next().transpose()?.is_some() {
        return Ok(false);
    }
    batch.remove(Space::Data, key.clone(), Bytes::new(), stored.len());
    Ok(true)
}

/// Removes range tombstones at or below the GC threshold. Call after collecting their spans (G3).
pub(crate) fn remove_erasures(
    snapshot: &RangeSnapshot,
    batch: &mut WriteBatch,
    (start, end): (&Bytes, &Bytes),
    floor: Timestamp,
) -> Result<(), EngineError> {
    for (entry, at) in super::erasure::entries(snapshot, start, end)? {
        if at.ts <= floor {
            batch.delete(Space::Erased, entry.start.clone(), entry.suffix.clone());
        }
    }
    Ok(())
}
