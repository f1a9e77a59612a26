//! Finds and removes MVCC garbage.
//!
//! Reads at or below a range's GC threshold are refused. Of a key's versions at or below
//! it, only the newest is needed, and only if it is not a tombstone. Versions hidden by a range
//! tombstone at or below the threshold are garbage too.
//!
//! - MVCC-GARBAGE-1. No read above the GC threshold can see a removed version.
//! - MVCC-GARBAGE-2. Versions are removed before the tombstone that hides them, and a key's newest
//!   version last (MVCC-LAYOUT-1), so collection can proceed in batches.
//! - MVCC-GARBAGE-3. A range tombstone is removed only after its whole span has been cleared of
//!   older versions.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::{RangeSnapshot, WriteBatch};
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::{self, Space};

use super::range_tombstone::RangeTombstones;
use super::version::{Times, VersionRef};

/// Maximum versions scanned per batch.
const VISITS: usize = 4_096;
/// Approximate size limit for a batch of removals.
const BYTES: usize = 128 << 10;
/// Maximum newest versions removed per batch. Other requests wait for these keys meanwhile.
pub(crate) const KEYS: usize = 256;

/// Returns whether a range tombstone at or below the GC threshold hides a version at `ts`.
pub(super) fn is_erased(tombstones: &[Times], ts: Timestamp, gc_threshold: Timestamp) -> bool {
    tombstones.iter().any(|at| ts < at.ts && at.ts <= gc_threshold)
}

/// A resumable pass over a span's history at a fixed GC threshold.
pub(crate) struct HistoryWalk {
    gc_threshold: Timestamp,
    /// The key and suffix to resume from.
    next: (Bytes, Bytes),
    end: Bytes,
    here: Option<CurrentKey>,
    /// See [`HistoryWalk::take_dead`].
    dead: Vec<Bytes>,
}

/// State for the current key.
struct CurrentKey {
    key: Bytes,
    /// A newer version is at or below the GC threshold, so the remaining ones are garbage.
    is_covered: bool,
    /// The newest version is garbage too.
    is_dead: bool,
    /// The suffix and value length of a tombstone to remove after the older versions.
    deletion: Option<(Bytes, usize)>,
}

impl HistoryWalk {
    pub(crate) fn new((start, end): (&Bytes, &Bytes), gc_threshold: Timestamp) -> Self {
        HistoryWalk {
            gc_threshold,
            next: (start.clone(), Bytes::new()),
            end: end.clone(),
            here: None,
            dead: Vec::new(),
        }
    }

    /// Returns the remaining span.
    pub(crate) fn rest(&self) -> (Bytes, Bytes) {
        let key = self.here.as_ref().map_or(&self.next.0, |here| &here.key);
        (key.clone(), self.end.clone())
    }

    /// Returns the ascending keys whose history the batches so far have emptied, and whose newest
    /// version is garbage. That spares a scan of all live keys.
    pub(crate) fn take_dead(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.dead)
    }

    /// Adds the next removals to `batch`. Returns false when done. The next call needs a snapshot
    /// that includes this batch.
    pub(crate) fn chunk(
        &mut self,
        snapshot: &RangeSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<bool, EngineError> {
        let range_tombstones = RangeTombstones::over(snapshot, &self.next.0, &self.end)?;
        let from = (&self.next.0[..], &self.next.1[..]);
        let entries = snapshot.scan_from(Space::History, from, &self.end);
        for (visits, entry) in entries.enumerate() {
            let (key, suffix, stored) = entry?;
            if visits == VISITS || batch.bytes() > BYTES {
                self.next = (key, suffix);
                return Ok(true);
            }
            let version = VersionRef::of(&stored)?;
            let tombstones = range_tombstones.of(&key);
            if self.here.as_ref().is_none_or(|here| here.key != key) {
                self.leave(batch);
                let newest = snapshot.get(Space::Data, &key, &[])?;
                let newest = newest.as_deref().map(VersionRef::of).transpose()?;
                let is_covered = newest.is_some_and(|newest| newest.ts <= self.gc_threshold);
                let is_dead = newest.is_some_and(|it| is_dead(it, tombstones, self.gc_threshold));
                self.here =
                    Some(CurrentKey { key: key.clone(), is_covered, is_dead, deletion: None });
            }
            let here = self.here.as_mut().expect("entered above");
            if here.is_covered || is_erased(tombstones, version.ts, self.gc_threshold) {
                batch.remove(Space::History, key, suffix, stored.len());
            } else if version.ts <= self.gc_threshold {
                // A read just above the threshold sees this version, so it stays. If it is a
                // tombstone, it is removed after the versions that it hides (MVCC-GARBAGE-2).
                here.is_covered = true;
                here.deletion = version.value.is_none().then(|| (suffix, stored.len()));
            }
        }
        self.leave(batch);
        Ok(false)
    }

    /// Removes the current key's pending tombstone, now that its older versions are removed.
    fn leave(&mut self, batch: &mut WriteBatch) {
        let Some(CurrentKey { key, is_dead, deletion, .. }) = self.here.take() else { return };
        self.dead.extend(is_dead.then(|| key.clone()));
        if let Some((suffix, len)) = deletion {
            batch.remove(Space::History, key, suffix, len);
        }
    }
}

/// Returns the ascending keys of a half-open span whose newest version is garbage, and a resume key
/// if incomplete.
pub(crate) fn dead_keys(
    snapshot: &RangeSnapshot,
    (start, end): (&Bytes, &Bytes),
    gc_threshold: Timestamp,
) -> Result<(Vec<Bytes>, Option<Bytes>), EngineError> {
    let range_tombstones = RangeTombstones::over(snapshot, start, end)?;
    let mut dead = Vec::new();
    let mut visits = 0;
    let mut next = None;
    snapshot.visit(Space::Data, (start, end), false, &mut |key, stored| {
        if is_dead(VersionRef::of(stored)?, range_tombstones.of(key), gc_threshold) {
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

fn is_dead(newest: VersionRef<'_>, tombstones: &[Times], gc_threshold: Timestamp) -> bool {
    let is_deletion = newest.value.is_none() && newest.ts <= gc_threshold;
    is_deletion || is_erased(tombstones, newest.ts, gc_threshold)
}

/// Removes a key's newest version if it is garbage. Call with the key latched. Returns false if
/// older versions prevent the removal.
pub(crate) fn remove_dead(
    snapshot: &RangeSnapshot,
    batch: &mut WriteBatch,
    key: &Bytes,
    gc_threshold: Timestamp,
) -> Result<bool, EngineError> {
    let Some(stored) = snapshot.get(Space::Data, key, &[])? else { return Ok(true) };
    let range_tombstones = RangeTombstones::over_key(snapshot, key)?;
    if !is_dead(VersionRef::of(&stored)?, range_tombstones.of(key), gc_threshold) {
        // The key was written after the scan that listed it.
        return Ok(true);
    }
    // Without a newest version, the history would be orphaned (MVCC-LAYOUT-1).
    if snapshot.suffixes(Space::History, key, &[]).next().transpose()?.is_some() {
        return Ok(false);
    }
    batch.remove(Space::Data, key.clone(), Bytes::new(), stored.len());
    Ok(true)
}

/// Removes range tombstones at or below the GC threshold. Call after collecting their spans
/// (MVCC-GARBAGE-3).
pub(crate) fn remove_range_tombstones(
    snapshot: &RangeSnapshot,
    batch: &mut WriteBatch,
    (start, end): (&Bytes, &Bytes),
    gc_threshold: Timestamp,
) -> Result<(), EngineError> {
    for (entry, at) in super::range_tombstone::entries(snapshot, start, end)? {
        if at.ts <= gc_threshold {
            batch.delete(Space::Erased, entry.start.clone(), entry.suffix.clone());
        }
    }
    Ok(())
}
