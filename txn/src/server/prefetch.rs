//! Prefetches the intents and newest versions for a batch's next writes or resolutions, using a few
//! scans instead of point lookups. Statements write in key order, so the scans meet few other keys.
//!
//! - SERVER-PREFETCH-1. For its keys, a window returns the same as lookups in the evaluation's
//!   snapshot. It has no information about other keys.
//! - SERVER-PREFETCH-2. Its lock and read flags stay valid while the batch holds its latches,
//!   because other requests need latches to change them. (Joining a lock queue needs no latch, but
//!   grants nothing yet.)
//!
//! The entries scanned per write, including unrelated ones, and the bytes kept are bounded.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::RangeSnapshot;
use kv::engine::EngineError;
use kv::keys::{self, Space};

use crate::mvcc::intent::Template;
use crate::mvcc::{Intent, Version, find_each};

/// Fewer writes are looked up one by one.
pub(super) const LEAST: usize = 32;
/// Limit for a window's version bytes, which the last version may exceed. Including intents, the
/// limit is twice this.
const BYTES: usize = 1 << 20;

/// A key's intent and newest version.
pub(super) type Prefetched = (Option<Intent>, Option<Version>);

/// Prefetched state of the keys about to be written in a half-open span.
#[derive(Default)]
pub(super) struct Window {
    pub(super) start: Bytes,
    pub(super) end: Bytes,
    /// Ascending.
    found: VecDeque<(Bytes, Prefetched)>,
    /// The span has no lock holders or waiters.
    pub(super) is_free: bool,
    /// No other transaction has read in the span at or above the batch's write timestamp.
    pub(super) is_unread: bool,
}

impl Window {
    /// Prefetches the ascending prefix of `next`. Leaves `is_free` and `is_unread` false.
    pub(super) fn over<'k>(
        snapshot: &RangeSnapshot,
        next: impl Iterator<Item = &'k Bytes>,
    ) -> Result<Window, EngineError> {
        if next.size_hint().1.is_some_and(|most| most < LEAST) {
            return Ok(Window::default());
        }
        let mut keys: Vec<&Bytes> = Vec::new();
        for key in next {
            match keys.last().map(|last| key.cmp(last)) {
                Some(Ordering::Less) => break,
                Some(Ordering::Equal) => {}
                Some(Ordering::Greater) | None => keys.push(key),
            }
        }
        if keys.len() < LEAST {
            return Ok(Window::default());
        }
        let keys: Vec<Bytes> = keys.into_iter().cloned().collect();
        let mut found: Vec<Prefetched> = vec![(None, None); keys.len()];
        let mut bytes = 0;
        let mut count = |stored: &[u8], limit: usize| {
            bytes += stored.len();
            if bytes < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let examined = find_each(snapshot, Space::Data, &keys, |at, stored| {
            found[at].1 = Some(Version::decode(Bytes::copy_from_slice(stored))?);
            Ok(count(stored, BYTES))
        })?;
        let mut last: Option<Template> = None;
        let examined = find_each(snapshot, Space::Lock, &keys[..examined], |at, stored| {
            found[at].0 = last.as_ref().and_then(|last| last.decode(stored));
            if found[at].0.is_none() {
                let intent = Intent::decode_stored(Bytes::copy_from_slice(stored))?;
                last = Some(Template::of(found[at].0.insert(intent)));
            }
            Ok(count(stored, 2 * BYTES))
        })?;
        let start = keys[0].clone();
        let end = keys::successor(&keys[examined - 1]);
        let found = keys.into_iter().zip(found).take(examined).collect();
        Ok(Window { start, end, found, ..Window::default() })
    }

    fn covers(&self, key: &Bytes) -> bool {
        self.start <= *key && *key < self.end
    }

    /// Returns the key's state if prefetched. Call in ascending order: earlier keys are discarded.
    pub(super) fn find(&mut self, key: &Bytes) -> Option<Prefetched> {
        if !self.covers(key) {
            // Drop the window: a later out-of-order key could fall inside it without having been
            // prefetched.
            *self = Window::default();
            return None;
        }
        while self.found.front().is_some_and(|(front, _)| front < key) {
            self.found.pop_front();
        }
        self.start = key.clone();
        let front = self.found.front().filter(|(front, _)| front == key);
        Some(front.map(|(_, found)| found.clone()).unwrap_or_default())
    }

    /// Like [`Window::find`], for a caller that asks for each key once. Avoids the copy.
    pub(super) fn take(&mut self, key: &Bytes) -> Option<Prefetched> {
        self.found.pop_front_if(|(front, _)| front == key).map(|(_, found)| found)
    }

    /// True iff it is known that no other transaction locks the key.
    pub(super) fn is_free(&self, key: &Bytes) -> bool {
        self.is_free && self.covers(key)
    }

    /// True iff it is known that no read of the key keeps the batch from writing at its timestamp.
    pub(super) fn is_unread(&self, key: &Bytes) -> bool {
        self.is_unread && self.covers(key)
    }
}
