//! Prefetches the intents and newest versions for a batch's next writes or resolutions, using a few
//! scans instead of point lookups. Statements write in key order, so the scans meet few other keys.
//!
//! - I1. For its keys, a window returns the same as lookups in the evaluation's snapshot. It has no
//!   information about other keys.
//! - I2. Its lock and read flags stay valid while the batch holds its latches, because other
//!   requests need latches to change them. (Joining a lock queue needs no latch, but grants nothing
//!   yet.)
//!
//! The entries scanned per write, including unrelated ones, and the bytes kept are bounded.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::RangeSnapshot;
use kv::engine::EngineError;
use kv::keys::{self, Space};
use prost::Message;

use crate::mvcc::{Intent, Order, Version, intent};

/// Fewer writes are looked up one by one.
const LEAST: usize = 32;
/// Maximum entries scanned per write.
const ENTRIES_PER_WRITE: usize = 4;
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
    /// Ascending. Omits keys with neither an intent nor a version.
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
        let mut ascending: Vec<&Bytes> = Vec::new();
        for key in next {
            if ascending.last().is_some_and(|last| key < *last) {
                break;
            }
            ascending.push(key);
        }
        if ascending.len() < LEAST {
            return Ok(Window::default());
        }
        let (start, whole) =
            (ascending[0].clone(), keys::successor(ascending[ascending.len() - 1]));
        let mut end = whole.clone();
        let mut found: VecDeque<(Bytes, Prefetched)> = VecDeque::with_capacity(ascending.len());
        let mut wanted = ascending.iter().copied().peekable();
        let (mut left, mut bytes) = (ENTRIES_PER_WRITE * ascending.len(), 0);
        snapshot.visit(Space::Data, (&start, &whole), false, &mut |key, stored| {
            while wanted.next_if(|next| &next[..] < key).is_some() {}
            if let Some(wanted) = wanted.peek().filter(|next| &next[..] == key) {
                let version = Version::decode(Bytes::copy_from_slice(stored))?;
                found.push_back(((*wanted).clone(), (None, Some(version))));
                bytes += stored.len();
            }
            left -= 1;
            if left > 0 && bytes < BYTES {
                return Ok(ControlFlow::Continue(()));
            }
            end = keys::successor(key);
            Ok(ControlFlow::Break(()))
        })?;
        // Bound this scan too: the lock space may hold more entries than the data space.
        let mut left = ENTRIES_PER_WRITE * ascending.len();
        let mut at = 0;
        for entry in intent::scan(snapshot, &start, &end.clone(), Order::Ascending) {
            let (key, intent) = entry?;
            left -= 1;
            bytes += intent.encoded_len();
            if left == 0 || bytes > 2 * BYTES {
                end = key;
                break;
            }
            while found.get(at).is_some_and(|(before, _)| *before < key) {
                at += 1;
            }
            match found.get_mut(at).filter(|(same, _)| *same == key) {
                Some((_, (place, _))) => *place = Some(intent),
                None => found.insert(at, (key, (Some(intent), None))),
            }
        }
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

    /// True iff it is known that no other transaction locks the key.
    pub(super) fn is_free(&self, key: &Bytes) -> bool {
        self.is_free && self.covers(key)
    }

    /// True iff it is known that no read of the key keeps the batch from writing at its timestamp.
    pub(super) fn is_unread(&self, key: &Bytes) -> bool {
        self.is_unread && self.covers(key)
    }
}
