//! Range tombstones: one entry deletes a whole span.
//!
//! A key's versions are its stored versions plus a tombstone for each covering range tombstone.
//! Redundant tombstones may be omitted: those for a key without stored versions, or directly above
//! another tombstone.
//!
//! - RANGE-TOMBSTONE-1. A new range tombstone covers no intent and only older versions, and later
//!   writes are newer. Timestamps alone therefore order it among the versions, and no data moves.
//! - RANGE-TOMBSTONE-2. A reader sees every range tombstone that overlaps its span: the writer
//!   latches the tombstone's whole span, and the range tracks its tombstones
//!   ([`kv::range::spans`]).
//! - RANGE-TOMBSTONE-3. Parts not written since a range tombstone hold only older versions
//!   (RANGE-TOMBSTONE-1) and can be skipped. Scanning a deleted table is thus free until it is
//!   written or the process restarts.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv::api::RangeSnapshot;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys;
use kv::range::span_entry::SpanEntry;

use super::version::Times;

/// A range tombstone over a half-open span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeTombstone {
    /// First key.
    pub start: Bytes,
    /// End key, exclusive.
    pub end: Bytes,
    /// The deletion's timestamps.
    pub at: Times,
}

impl RangeTombstone {
    /// Returns the stored form. Entries with the same start key sort newest first.
    pub fn entry(&self) -> SpanEntry {
        let mut value = BytesMut::with_capacity(16);
        value.put_u64(self.at.ts.raw());
        value.put_u64(self.at.local_ts.raw());
        SpanEntry {
            start: self.start.clone(),
            end: self.end.clone(),
            suffix: Bytes::copy_from_slice(&(!self.at.ts.raw()).to_be_bytes()),
            value: value.freeze(),
            changed: None,
        }
    }
}

pub(super) fn times(entry: &SpanEntry) -> Result<Times, EngineError> {
    let damaged = || EngineError::Corrupt("undecodable range tombstone".into());
    let mut value = &entry.value[..];
    let mut read = || value.try_get_u64().map(Timestamp::from_raw).map_err(|_| damaged());
    Ok(Times { ts: read()?, local_ts: read()? })
}

/// Returns the range tombstones that overlap a half-open span.
pub(crate) fn entries<'s>(
    snapshot: &'s RangeSnapshot,
    start: &'s [u8],
    end: &[u8],
) -> Result<Vec<(&'s SpanEntry, Times)>, EngineError> {
    snapshot.spans(start, end).map(|entry| Ok((entry, times(entry)?))).collect()
}

/// A span's range tombstones, indexed for lookup by key.
#[derive(Debug, Default)]
pub(crate) struct RangeTombstones {
    /// Ascending and disjoint.
    parts: Vec<Part>,
    /// Half-open spans in which all stored versions are older than a range tombstone at the given
    /// timestamp.
    quiet: Vec<(Timestamp, Bytes, Bytes)>,
}

/// A span of keys covered by the same range tombstones.
#[derive(Debug)]
struct Part {
    start: Bytes,
    end: Bytes,
    /// The newest first.
    tombstones: Vec<Times>,
}

impl RangeTombstones {
    /// Loads the range tombstones that overlap a half-open span.
    pub(crate) fn over(
        snapshot: &RangeSnapshot,
        start: &[u8],
        end: &[u8],
    ) -> Result<RangeTombstones, EngineError> {
        let mut found = entries(snapshot, start, end)?;
        if found.is_empty() {
            return Ok(RangeTombstones::default());
        }
        found.sort_by_key(|(_, at)| std::cmp::Reverse(at.ts));
        let mut bounds: Vec<&Bytes> = found.iter().flat_map(|(e, _)| [&e.start, &e.end]).collect();
        bounds.sort_unstable();
        bounds.dedup();
        let part = |pair: &[&Bytes]| {
            let covers = |entry: &SpanEntry| entry.start <= *pair[0] && *pair[1] <= entry.end;
            let here = found.iter().filter(|(entry, _)| covers(entry));
            Part {
                start: pair[0].clone(),
                end: pair[1].clone(),
                tombstones: here.map(|(_, at)| *at).collect(),
            }
        };
        let quiet = found.iter().flat_map(|(entry, at)| {
            entry.unchanged().map(|(from, to)| (at.ts, from.clone(), to.clone()))
        });
        let mut quiet: Vec<_> = quiet.filter(|(_, from, to)| from < to).collect();
        quiet.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        Ok(RangeTombstones { parts: bounds.windows(2).map(part).collect(), quiet })
    }

    /// Loads the range tombstones that cover one key.
    pub(crate) fn over_key(
        snapshot: &RangeSnapshot,
        key: &[u8],
    ) -> Result<RangeTombstones, EngineError> {
        match snapshot.span_entries() {
            0 => Ok(RangeTombstones::default()),
            _ => Self::over(snapshot, key, &keys::successor(key)),
        }
    }

    /// True iff there are none.
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The tombstones of a key of the span, the newest first.
    pub(crate) fn of(&self, key: &[u8]) -> &[Times] {
        let at = self.parts.partition_point(|part| &part.end[..] <= key);
        match self.parts.get(at).filter(|part| &part.start[..] <= key) {
            Some(part) => &part.tombstones,
            None => &[],
        }
    }

    /// Returns the ascending parts of a half-open span that may hold versions not deleted by a
    /// range tombstone at or below `by`.
    pub(crate) fn rest_of(
        &self,
        (start, end): (&[u8], &[u8]),
        by: Timestamp,
    ) -> Vec<(Bytes, Bytes)> {
        let mut from = Bytes::copy_from_slice(start);
        let end = Bytes::copy_from_slice(end);
        let mut rest = Vec::new();
        for (_, quiet, to) in self.quiet.iter().filter(|(ts, ..)| *ts <= by) {
            if from < *quiet {
                rest.push((from.clone(), quiet.clone().min(end.clone())));
            }
            from = from.max(to.clone());
            if from >= end {
                return rest;
            }
        }
        rest.push((from, end));
        rest
    }

    /// Iterates over the half-open spans with a tombstone whose timestamp is `wanted`.
    pub(crate) fn spans_where(
        &self,
        wanted: impl Fn(Timestamp) -> bool,
    ) -> impl Iterator<Item = (Bytes, Bytes)> {
        let parts =
            self.parts.iter().filter(move |it| it.tombstones.iter().any(|at| wanted(at.ts)));
        parts.map(|part| (part.start.clone(), part.end.clone()))
    }

    /// Iterates over all tombstones.
    pub(crate) fn tombstones(&self) -> impl Iterator<Item = &Times> {
        self.parts.iter().flat_map(|part| &part.tombstones)
    }
}
