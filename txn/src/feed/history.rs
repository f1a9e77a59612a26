//! Reads all changes between two timestamps in key order, for incremental backups.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;

use super::reader::{Interval, Reader};
use super::{Change, Feed};
use crate::api::Span;
use crate::coordinator::TxnError;

/// The changes in a span after `from`, up to and including `to`.
#[derive(Clone)]
struct Window {
    keys: Range<Bytes>,
    from: Timestamp,
    to: Timestamp,
}

impl Window {
    /// Splits the interval. The later half comes first, for pushing onto a stack.
    fn halves(self) -> Result<[Window; 2], TxnError> {
        let middle = Timestamp::from_raw(self.from.raw().midpoint(self.to.raw()));
        if middle == self.from {
            return Err(TxnError::TooLarge);
        }
        Ok([Window { from: middle, ..self.clone() }, Window { to: middle, ..self }])
    }
}

/// A span's changes, ordered by key and then by timestamp. It cannot continue after an error.
pub struct History {
    reader: Reader,
    from: Timestamp,
    /// The unread windows, the next one last.
    unread: Vec<Window>,
}

impl History {
    /// Covers what a new `feed` would deliver up to `to`, which must not be in the future.
    pub fn new(feed: Feed, to: Timestamp) -> Self {
        Self::of(feed.reader, &feed.spans, (feed.resolved, to))
    }

    pub(super) fn of(reader: Reader, spans: &[Span], (from, to): Interval) -> Self {
        let window = |span: &Span| Window { keys: span.start.clone()..span.end.clone(), from, to };
        let unread = spans.iter().rev().map(window).collect();
        History { reader, from, unread }
    }

    /// Leaves out the remaining changes above `to`.
    pub(super) fn end_at(&mut self, to: Timestamp) {
        self.unread.retain(|window| window.from < to);
        self.unread.iter_mut().for_each(|window| window.to = window.to.min(to));
    }

    /// The key from which another reader would return exactly the remaining changes. There is none
    /// at the end, or between the changes of one key.
    pub fn resume_key(&self) -> Option<&Bytes> {
        self.unread.last().filter(|next| next.from == self.from).map(|next| &next.keys.start)
    }

    /// Returns up to a few megabytes of changes, possibly none. Returns `None` at the end.
    #[kv::boxed]
    pub async fn next_page(&mut self) -> Result<Option<Vec<Change>>, TxnError> {
        while let Some(window) = self.unread.pop() {
            let Range { start, end } = window.keys.clone();
            if start >= end {
                continue;
            }
            if let Some((changes, resume)) = self.read(&window).await? {
                // An empty remainder would hide a key's unread intervals from `resume_key`.
                if resume < end {
                    self.unread.push(Window { keys: resume..end, ..window });
                }
                return Ok(Some(changes));
            }
            if end == successor(&start) {
                self.unread.extend(window.halves()?);
                continue;
            }
            // Only a single key can be split by time without breaking the order.
            let key = self.changed_key(&window).await?;
            let parts = [successor(&key)..end, key.clone()..successor(&key), start..key];
            self.unread.extend(parts.map(|keys| Window { keys, ..window.clone() }));
        }
        Ok(None)
    }

    /// Finds a changed key in a window that is too large to read.
    async fn changed_key(&self, window: &Window) -> Result<Bytes, TxnError> {
        let mut untried = VecDeque::from(window.clone().halves()?);
        while let Some(part) = untried.pop_back() {
            match self.read(&part).await? {
                // A page may end before the key. The other intervals are tried first.
                Some((changes, resume)) if changes.is_empty() => {
                    if resume < part.keys.end {
                        untried.push_front(Window { keys: resume..part.keys.end, ..part });
                    }
                }
                Some((changes, _)) => return Ok(changes[0].key.clone()),
                None => untried.extend(part.halves()?),
            }
        }
        Err(TxnError::retry("a range changed while its history was read"))
    }

    /// Reads a window's first page and its end. Returns `None` if a key has too many changes.
    async fn read(&self, window: &Window) -> Result<Option<(Vec<Change>, Bytes)>, TxnError> {
        let Range { start, end } = window.keys.clone();
        self.reader.page(Span { start, end }, (window.from, window.to)).await
    }
}
