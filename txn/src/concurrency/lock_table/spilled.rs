//! Spilled locks: replicated locks that have left a crowded table, so that only their range has them.
//!
//! - SPILLED-1. A span is marked before a lock in it is spilled. Both happen under the key's latch,
//!   so a later request sees the mark and reads the range.
//! - SPILLED-2. A mark ends with the lease, or after a check has found all the span's replicated
//!   locks pinned in the table, if none was spilled since the check began.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv::keys::successor;

use super::LockTable;
use crate::concurrency::span_map::SpanMap;
use crate::sync::Mutex;

/// The time from a span's last spill, release or check to its next check.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// That time while a check is running. It may have to pass the tombstones of millions of locks.
const CHECK_TIMEOUT: Duration = Duration::from_secs(600);
/// The most marked spans in a range.
const MAX_MARKS: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Mark {
    /// The monotonic time of the last spill or check.
    at: Duration,
    is_check: bool,
}

/// The spans that may have spilled locks.
#[derive(Debug, Default)]
pub(super) struct SpilledSpans {
    marks: Mutex<SpanMap<Mark>>,
    /// Lets requests skip the mutex while there are no marks.
    has_marks: AtomicBool,
}

impl SpilledSpans {
    fn with<T>(&self, work: impl FnOnce(&mut SpanMap<Mark>) -> T) -> T {
        let mut marks = self.marks.lock().expect("lock poisoned");
        let result = work(&mut marks);
        self.has_marks.store(!marks.is_empty(), Ordering::SeqCst);
        result
    }

    pub(super) fn clear(&self, start: &Bytes, end: &Bytes) {
        self.with(|marks| marks.set(start, end, None));
    }
}

impl LockTable {
    /// Returns whether a replicated lock on this key, which is in the table, should be spilled.
    pub fn is_crowded(&self, key: &[u8]) -> bool {
        self.with(key, |state| !state.make_room(self.bulk_keys() + 1))
    }

    /// Returns whether the span may have locks that the table lacks.
    pub fn has_spilled(&self, start: &[u8], end: &[u8]) -> bool {
        let spans = &self.0.spilled;
        spans.has_marks.load(Ordering::SeqCst)
            && spans.with(|marks| marks.within(start, end).next().is_some())
    }

    /// Like [`LockTable::has_spilled`], for one key.
    pub fn may_be_spilled(&self, key: &[u8]) -> bool {
        self.0.spilled.has_marks.load(Ordering::SeqCst) && self.has_spilled(key, &successor(key))
    }

    /// Marks a span of a range (SPILLED-1).
    pub fn mark_spilled(&self, span: Range<&Bytes>, range: Range<&Bytes>, now: Duration) {
        let mark = Some(Mark { at: now, is_check: false });
        let [start, end] = [span.start, span.end].map(|key| Bytes::copy_from_slice(key));
        self.0.spilled.with(|marks| {
            marks.set(&start, &end, mark);
            loop {
                let parts = marks.parts(range.start, range.end);
                // The neighbours with the longest common prefix are the likeliest to share a table.
                let closest = parts
                    .windows(2)
                    .max_by_key(|pair| kv::engine::common_prefix(&pair[0].end, &pair[1].start));
                let Some(pair) = closest.filter(|_| parts.len() > MAX_MARKS) else { break };
                marks.set(&pair[0].start, &pair[1].end, mark);
            }
        });
    }

    /// Drops a transaction's locks on a key of a marked span, if the range has all of them.
    pub fn spill(&self, key: &Bytes, txn_id: &[u8]) {
        self.with(key, |state| {
            let Some(holder) = state.holder(key, txn_id) else { return };
            if holder.replicated.as_ref() != Some(&holder.locks) {
                return;
            }
            holder.is_pinned = false;
            if state.keys.get(key).is_some_and(|entry| entry.must_stay()) {
                state.unpinned += 1;
            } else {
                state.keys.remove(key);
            }
        });
    }

    /// Returns whether a transaction's replicated locks on a key are pinned in the table.
    pub fn mirrors(&self, key: &[u8], txn_id: &[u8]) -> bool {
        self.with(key, |state| {
            state.holder(key, txn_id).is_some_and(|it| it.is_pinned && it.replicated.is_some())
        })
    }

    /// Begins the check of a range's marks, if one is due, and returns their extent (SPILLED-2).
    pub fn begin_spill_check(
        &self,
        start: &Bytes,
        end: &Bytes,
        now: Duration,
    ) -> Option<Range<Bytes>> {
        self.0.spilled.with(|marks| {
            let due = |it: &Mark| it.at + if it.is_check { CHECK_TIMEOUT } else { CHECK_INTERVAL };
            marks.within(start, end).map(due).max().filter(|due| *due <= now)?;
            let parts = marks.parts(start, end);
            for part in &parts {
                marks.set(&part.start, &part.end, Some(Mark { at: now, is_check: true }));
            }
            Some(parts.first()?.start.clone()..parts.last()?.end.clone())
        })
    }

    /// Restarts the interval before the next check of a range's marks.
    pub fn postpone_spill_check(&self, start: &Bytes, end: &Bytes, now: Duration) {
        self.0.spilled.with(|marks| {
            for part in marks.parts(start, end) {
                marks.set(&part.start, &part.end, Some(Mark { at: now, is_check: false }));
            }
        });
    }

    /// Unmarks a span in which a check has found no spilled lock (SPILLED-2).
    pub fn unmark_spilled(&self, start: &Bytes, end: &Bytes, began: Duration) {
        self.0.spilled.with(|marks| {
            if marks.within(start, end).all(|mark| *mark == Mark { at: began, is_check: true }) {
                marks.set(start, end, None);
            }
        });
    }
}
