//! Reads of one state of the engine, through its caches.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use fjall::Slice;
use kv::engine::{EngineError, EngineIter, EngineSnapshot, FoundValue, Visit};
use kv::keys::{Space, successor};
use kv::pinned::PinnedPath;

use crate::error::failure;
use crate::hot::{HotKeys, Part};
use crate::read_pool::{ReadPool, pooled, pooled_scan};
use crate::rows::{RowCache, neighbourhood};
use crate::spans::SpanCache;
use crate::suspects::Suspects;
use crate::unflushed::UnflushedKeys;
use crate::view::View;

/// Shorter values are copied, which is cheaper than reference counting and releases their block.
const COPY_BELOW: usize = 1024;
/// The most entries and bytes that a read passes to fill a cache.
pub(crate) const NEIGHBOURS: usize = 256;
const NEIGHBOUR_BYTES: usize = 32 << 10;

pub(crate) struct FjallSnapshot {
    pub(crate) view: View,
    /// The number of batches that the engine had applied.
    pub(crate) batches: u64,
    pub(crate) hot: Arc<HotKeys>,
    pub(crate) unflushed: Arc<UnflushedKeys>,
    pub(crate) rows: Arc<RowCache>,
    pub(crate) spans: Arc<SpanCache>,
    pub(crate) pool: Option<Arc<dyn ReadPool>>,
    pub(crate) suspects: Arc<Suspects>,
    /// Dropped last, because dropping an obsolete table deletes its file (PINNED-1).
    pub(crate) _path: PinnedPath,
}

type Entry = Result<(Bytes, Bytes), EngineError>;

impl FjallSnapshot {
    pub(crate) fn read(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        let found = pooled(self.pool.as_deref(), || self.view.get(key, Some(&self.unflushed)));
        found.map_err(|error| self.suspects.read_failed(error.into(), key, key))
    }

    fn read_span(
        &self,
        span: Range<Bytes>,
        reverse: bool,
    ) -> impl Iterator<Item = Result<(Slice, Slice), EngineError>> {
        let mut entries = self.view.range(&span.start[..]..&span.end[..]);
        let next = move || if reverse { entries.next_back() } else { entries.next() };
        pooled_scan(self.pool.as_deref(), next).map(move |entry| match entry {
            Ok(entry) => Ok((entry.key.user_key, entry.value)),
            Err(error) => Err(self.suspects.read_failed(error.into(), &span.start, &span.end)),
        })
    }

    /// Visits some of the rows from `start` on, for a cache.
    fn visit_neighbours(&self, start: Bytes, visit: &mut Visit<'_>) {
        // A seek lists all tables of its span, so the span covers only keys that begin alike.
        let end = Bytes::from([neighbourhood(&start), &[0xff]].concat());
        let Some(sources) = self.view.sources.as_ref().filter(|_| start < end) else { return };
        let failed = |error: lsm_tree::Error| failure(error);
        // A damaged block must fail only the reads that need it.
        drop(sources.visit_first(&(start..end), NEIGHBOURS, self.pool.as_deref(), failed, visit));
    }

    /// Caches the rows after `key`, up to the first that is cached. A scan finds a row for a small
    /// part of a lookup's cost, so an empty cache becomes useful much sooner.
    fn cache_neighbours(&self, key: &[u8]) {
        let mut bytes = 0;
        let mut add = |key: &[u8], value: &[u8]| {
            bytes += key.len() + value.len();
            let goes_on =
                bytes <= NEIGHBOUR_BYTES && self.rows.add_neighbour(self.batches, key, value);
            Ok(if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        };
        self.visit_neighbours(successor(key), &mut add);
    }

    /// Looks up the entry for a `Part::Key`.
    fn one(&self, key: Bytes) -> Option<Entry> {
        let found = self.read(&key);
        found.map(|value| value.map(|value| (key, to_bytes(value)))).transpose()
    }

    /// Visits a span without the span cache.
    fn visit_stored(
        &self,
        range: Range<Bytes>,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        let mut parts = self.hot.parts(range);
        if !reverse {
            parts.reverse();
        }
        while let Some(part) = parts.pop() {
            let span = match part {
                Part::Span(span) => span,
                Part::Key(key) => {
                    let Some(value) = self.read(&key)? else { continue };
                    if visit(&key, &value)?.is_break() {
                        return Ok(());
                    }
                    continue;
                }
            };
            if let Some(sources) = self.view.sources.as_ref().filter(|_| !reverse) {
                let failed = |error: lsm_tree::Error| {
                    self.suspects.read_failed(error.into(), &span.start, &span.end)
                };
                if sources.visit(&span, self.pool.as_deref(), failed, visit)?.is_break() {
                    return Ok(());
                }
                continue;
            }
            for entry in self.read_span(span, reverse) {
                let (key, value) = entry?;
                if visit(&key, &value)?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the ascending parts of a scan. One of intents begins at the first that it meets: most
    /// spans have none, which the span cache can tell without passing tombstones.
    fn parts_from_first_intent(
        &self,
        mut range: Range<Bytes>,
        reverse: bool,
    ) -> Result<Vec<Part>, EngineError> {
        if range.start.first() == Some(&(Space::Lock as u8)) {
            let mut first = None;
            self.visit(range.clone(), reverse, &mut |key, _| {
                first = Some(Bytes::copy_from_slice(key));
                Ok(ControlFlow::Break(()))
            })?;
            match first {
                None => return Ok(Vec::new()),
                Some(key) if reverse => range.end = successor(&key),
                Some(key) => range.start = key,
            }
        }
        Ok(self.hot.parts(range))
    }

    fn entries(&self, part: Part, reverse: bool) -> EngineIter<'_> {
        match part {
            Part::Key(key) => Box::new(self.one(key).into_iter()),
            Part::Span(span) => Box::new(self.read_span(span, reverse).map(entry)),
        }
    }
}

impl EngineSnapshot for FjallSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.rows.get(self.batches, key, || {
            let value = self.read(key)?;
            if value.as_ref().is_some_and(|it| self.rows.wants_neighbours(self.batches, key, it)) {
                self.cache_neighbours(key);
            }
            Ok(value.map(to_bytes))
        })
    }

    fn get_each(&self, keys: &[&[u8]], found: &mut FoundValue<'_>) -> Result<(), EngineError> {
        let (values, places) = self.rows.get_cached(self.batches, keys);
        for (at, (key, place)) in keys.iter().zip(places).enumerate() {
            if let Some(place) = place {
                found(at, &values[place])?;
            } else if let Some(value) = self.get(key)? {
                found(at, &value)?;
            }
        }
        Ok(())
    }

    fn scan(&self, range: Range<Bytes>) -> EngineIter<'_> {
        let mut parts = match self.parts_from_first_intent(range, false) {
            Ok(parts) => parts,
            Err(error) => return Box::new(std::iter::once(Err(error))),
        };
        match (parts.pop(), parts.is_empty()) {
            (Some(only), true) => self.entries(only, false),
            (last, _) => {
                let parts = parts.into_iter().chain(last);
                Box::new(parts.flat_map(|part| self.entries(part, false)))
            }
        }
    }

    fn scan_reverse(&self, range: Range<Bytes>) -> EngineIter<'_> {
        match self.parts_from_first_intent(range, true) {
            Ok(parts) => Box::new(parts.into_iter().rev().flat_map(|it| self.entries(it, true))),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    fn visit(
        &self,
        range: Range<Bytes>,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        let mut missed_until = None;
        self.spans.visit(self.batches, range, reverse, visit, |part, visit| {
            missed_until = Some(part.end.clone());
            self.visit_stored(part, reverse, visit)
        })?;
        if let Some(end) = missed_until.filter(|end| end.first() == Some(&(Space::Data as u8))) {
            self.spans
                .read_ahead(self.batches, &end, |visit| self.visit_neighbours(end.clone(), visit));
        }
        Ok(())
    }
}

fn entry(found: Result<(Slice, Slice), EngineError>) -> Entry {
    found.map(|(key, value)| (to_bytes(key), to_bytes(value)))
}

fn to_bytes(slice: Slice) -> Bytes {
    if slice.len() < COPY_BELOW { Bytes::copy_from_slice(&slice) } else { Bytes::from_owner(slice) }
}
