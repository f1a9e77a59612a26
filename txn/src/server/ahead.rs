//! What the keys of a batch's next writes, or of a resolution, have: their intents and newest versions, by a few scans instead of lookups key by
//! key. Statements write in the order of keys, so the scans pass over little else.
//!
//! - I1. A window says what lookups in the evaluation's snapshot would. It covers its keys and nothing else: of what it
//!   does not cover, nothing is known.
//! - I2. What it says of locks and readers holds for as long as the batch has its latches: others enter under latches of
//!   theirs. (Not so a request that queues for a lock, and that has no claim before its turn.)
//!
//! Bounds: so many entries and bytes, also of those in between, for each write.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv::engine::EngineError;
use kv::keys::{self, Space};
use kv::seam::RangeSnapshot;
use prost::Message;

use crate::mvcc::{Intent, Order, Version, intent};

/// Fewer writes are looked up one by one.
const LEAST: usize = 32;
/// Entries that are passed over for each write at most.
const ENTRIES_PER_WRITE: usize = 4;
/// Bytes of versions that a window keeps; its last may go beyond. With its intents, twice as many.
const BYTES: usize = 1 << 20;

/// What a key has: its intent, its newest version.
pub(super) type Found = (Option<Intent>, Option<Version>);

/// What is known of the keys of a half-open span that are about to be written.
#[derive(Default)]
pub(super) struct Window {
    pub(super) start: Bytes,
    pub(super) end: Bytes,
    /// Ascending. A key without either is not in it.
    found: VecDeque<(Bytes, Found)>,
    /// Nobody has a lock within the span, or queues for one.
    pub(super) is_free: bool,
    /// Nobody else has read within the span at or above the batch's write timestamp.
    pub(super) is_unread: bool,
}

impl Window {
    /// Looks at what the first of these keys have, as far as they ascend. Of locks and readers it knows nothing.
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
        let mut found: VecDeque<(Bytes, Found)> = VecDeque::with_capacity(ascending.len());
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
        // As the lock space was left by others, it may hold more than the data do.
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

    /// What the key has, if that is known. To be asked for ascending keys: of those before, nothing is known any more.
    pub(super) fn find(&mut self, key: &Bytes) -> Option<Found> {
        if !self.covers(key) {
            // Whoever comes back from beyond the end may ask for a key that was not looked for.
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
