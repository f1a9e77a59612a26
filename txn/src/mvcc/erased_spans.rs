//! Finds spans in which range tombstones have made every version garbage. One command removes such
//! a span without listing its keys.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::{RangeSnapshot, Size, WriteBatch};
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::Space;
use kv::range::bulk::ClearedSpan;
use kv::range::span_entry::SpanEntry;

use super::garbage::is_erased;
use super::range_tombstone::{RangeTombstones, times};
use super::version::VersionRef;

/// The most entries of each space that one command removes. Every replica scans them.
const ENTRIES_MAX: u64 = 1 << 17;
/// Like [`ENTRIES_MAX`], in bytes.
const BYTES_MAX: i64 = 32 << 20;

/// Returns the union of the range tombstones at or below `ts`, as ascending half-open spans.
pub(crate) fn erased_by<'e>(
    entries: impl Iterator<Item = &'e SpanEntry>,
    ts: Timestamp,
) -> Vec<(Bytes, Bytes)> {
    let old = entries.filter(|entry| times(entry).is_ok_and(|at| at.ts <= ts));
    let mut spans: Vec<_> = old.map(|entry| (entry.start.clone(), entry.end.clone())).collect();
    spans.sort_unstable();
    spans.dedup_by(|next, kept| {
        let overlaps = next.0 < kept.1;
        if overlaps && next.1 > kept.1 {
            kept.1 = next.1.clone();
        }
        overlaps
    });
    spans
}

/// Removes a prefix of a latched span, up to the first key that has a version worth keeping.
/// Returns the end of the prefix, which is `start` if the first key cannot be removed this way.
pub(crate) fn clear_prefix(
    snapshot: &RangeSnapshot,
    batch: &mut WriteBatch,
    (start, end): (&Bytes, &Bytes),
    gc_threshold: Timestamp,
) -> Result<Bytes, EngineError> {
    let range_tombstones = RangeTombstones::over(snapshot, start, end)?;
    let mut size = Size::default();
    let mut entries = 0;
    let mut reach = end.clone();
    snapshot.visit(Space::Data, (start, end), false, &mut |key, stored| {
        let is_full = entries == ENTRIES_MAX || size.data > BYTES_MAX;
        let ts = VersionRef::of(stored)?.ts;
        if is_full || !is_erased(range_tombstones.of(key), ts, gc_threshold) {
            reach = Bytes::copy_from_slice(key);
            return Ok(ControlFlow::Break(()));
        }
        entries += 1;
        size.data += (key.len() + stored.len()) as i64;
        Ok(ControlFlow::Continue(()))
    })?;
    if entries == 0 {
        return Ok(reach);
    }
    // These keys' other versions are older, so they are garbage too.
    for (visits, entry) in (0..).zip(snapshot.scan(Space::History, start, &reach)) {
        let (key, suffix, stored) = entry?;
        if visits == ENTRIES_MAX || size.history > BYTES_MAX {
            return match key > *start {
                true => clear_prefix(snapshot, batch, (start, &key), gc_threshold),
                false => Ok(key),
            };
        }
        entries += 1;
        size.history += (key.len() + suffix.len() + stored.len()) as i64;
    }
    batch.clear(ClearedSpan { start: start.clone(), end: reach.clone(), entries }, size);
    Ok(reach)
}
