//! The storage layout of versions, private to this module.
//!
//! The newest version is in the data space under the bare key. When superseded, it moves to the
//! history space under the key and its inverted timestamp, so newer versions sort first. A current
//! read is thus one point lookup, a current scan meets no old versions, and a deleted key costs one
//! entry however long its history. A range tombstone ([`super::range_tombstone`]) is one entry,
//! ordered among a key's versions by timestamp alone.
//!
//! - MVCC-LAYOUT-1. A key with stored versions has its newest in the data space, and only older
//!   ones in the history.

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use kv::api::{RangeEntry, RangeSnapshot, Repeated, WriteBatch};
use kv::clock::Timestamp;
use kv::engine::{EngineError, Visit};
use kv::keys::{self, Space};

use super::range_tombstone::RangeTombstones;
use super::version::{Times, Version, VersionRef};

/// The age up to which a replica probably has a version in memory.
const RECENT: Duration = Duration::from_secs(300);

pub(super) fn suffix(ts: Timestamp) -> Bytes {
    kv::transient::concat(&[&(!ts.raw()).to_be_bytes()])
}

/// The newest version that is stored under a key.
pub(crate) fn newest(snapshot: &RangeSnapshot, key: &[u8]) -> Result<Option<Version>, EngineError> {
    newest_encoded(snapshot, key)?.map(Version::decode).transpose()
}

/// Like [`newest`], before [`Version::decode`].
pub(crate) fn newest_encoded(
    snapshot: &RangeSnapshot,
    key: &[u8],
) -> Result<Option<Bytes>, EngineError> {
    snapshot.get(Space::Data, key, &[])
}

/// Returns the timestamp of the newest range tombstone over a key, or zero.
pub(crate) fn erased_at(snapshot: &RangeSnapshot, key: &[u8]) -> Result<Timestamp, EngineError> {
    let range_tombstones = RangeTombstones::over_key(snapshot, key)?;
    Ok(range_tombstones.of(key).first().map_or(Timestamp::ZERO, |newest| newest.ts))
}

/// Stored versions that are older than the newest one and at most `at_most`, newest first. Lazy.
fn older(
    snapshot: &RangeSnapshot,
    key: &[u8],
    at_most: Timestamp,
) -> impl Iterator<Item = Result<Version, EngineError>> {
    let stored = snapshot.suffixes(Space::History, key, &suffix(at_most));
    stored.map(|entry| Version::decode(entry?.1))
}

/// Lends the older versions of a half-open span to `visit`, by key and then newest first. Leaves out
/// those of its first key above `at_most`.
pub(super) fn visit_older(
    snapshot: &RangeSnapshot,
    (start, end): (&[u8], &[u8]),
    at_most: Timestamp,
    visit: &mut Visit<'_>,
) -> Result<(), EngineError> {
    snapshot.visit_from(Space::History, (start, &suffix(at_most)), end, visit)
}

/// Returns whether the key's history has a version in `(after, at_most]`.
pub(crate) fn has_older(
    snapshot: &RangeSnapshot,
    key: &[u8],
    at_most: Timestamp,
    after: Timestamp,
) -> Result<bool, EngineError> {
    let newest = older(snapshot, key, at_most).next().transpose()?;
    Ok(newest.is_some_and(|version| version.ts > after))
}

/// Returns the first key of a half-open span that a transaction has written in `(after, at_most]`.
/// An amendment is no change.
pub(crate) fn first_changed(
    snapshot: &RangeSnapshot,
    (start, end): (&[u8], &[u8]),
    after: Timestamp,
    at_most: Timestamp,
) -> Result<Option<Bytes>, EngineError> {
    let mut changed = None;
    let mut check = |key: &[u8], stored: &[u8]| -> Result<ControlFlow<()>, EngineError> {
        let written = VersionRef::of(stored)?.changed;
        // A newest version above the interval may hide an older one within it.
        let hides_one = || -> Result<bool, EngineError> {
            let hidden = older(snapshot, key, at_most).next().transpose()?;
            Ok(hidden.is_some_and(|version| version.changed > after))
        };
        if written > after && (written <= at_most || hides_one()?) {
            changed = Some(Bytes::copy_from_slice(key));
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    };
    if !is_key(start, end) {
        snapshot.visit(Space::Data, (start, end), false, &mut check)?;
    } else if let Some(stored) = snapshot.get(Space::Data, start, &[])? {
        let _ = check(start, &stored)?;
    }
    Ok(changed)
}

/// Returns the newest version at or below `at_most` that `wanted` accepts. `newest` is the key's
/// newest stored version, and `tombstones` are its range tombstones.
pub(crate) fn find(
    snapshot: &RangeSnapshot,
    key: &[u8],
    newest: Version,
    tombstones: &[Times],
    at_most: Timestamp,
    wanted: impl FnMut(&Version) -> bool,
) -> Result<Option<Version>, EngineError> {
    // Open the history lazily.
    let history = std::iter::once_with(|| older(snapshot, key, at_most)).flatten();
    find_among(newest, history, tombstones, at_most, wanted)
}

/// Like [`find`], given the key's older versions at or below `at_most`, newest first.
pub(super) fn find_among(
    newest: Version,
    history: impl Iterator<Item = Result<Version, EngineError>>,
    tombstones: &[Times],
    at_most: Timestamp,
    mut wanted: impl FnMut(&Version) -> bool,
) -> Result<Option<Version>, EngineError> {
    let newest = Some(newest).filter(|newest| newest.ts <= at_most);
    let mut stored = newest.into_iter().map(Ok).chain(history).peekable();
    let mut tombstones = tombstones.iter().filter(|at| at.ts <= at_most).peekable();
    loop {
        let is_erased_next = match (stored.peek(), tombstones.peek()) {
            (Some(Ok(version)), Some(at)) => version.ts < at.ts,
            (None, Some(_)) => true,
            _ => false,
        };
        let next = match is_erased_next {
            true => tombstones.next().map(|at| Ok(Version::tombstone(*at))),
            false => stored.next(),
        };
        let Some(version) = next.transpose()? else { return Ok(None) };
        if wanted(&version) {
            return Ok(Some(version));
        }
    }
}

/// Returns up to `most` of a key's versions above `ts`, newest first. A range tombstone counts as a
/// deletion.
pub(crate) fn versions_above(
    snapshot: &RangeSnapshot,
    key: &[u8],
    ts: Timestamp,
    most: usize,
) -> Result<Vec<Version>, EngineError> {
    let mut above = Vec::new();
    if let Some(newest) = newest(snapshot, key)? {
        let range_tombstones = RangeTombstones::over_key(snapshot, key)?;
        find(snapshot, key, newest, range_tombstones.of(key), Timestamp::MAX, |version| {
            above.extend((version.ts > ts).then(|| version.clone()));
            version.ts <= ts || above.len() >= most
        })?;
    }
    Ok(above)
}

/// Returns whether a key has a stored deletion in `(after, at_most]`, even under later versions.
pub(crate) fn was_deleted(
    snapshot: &RangeSnapshot,
    key: &[u8],
    after: Timestamp,
    at_most: Timestamp,
) -> Result<bool, EngineError> {
    let Some(newest) = newest(snapshot, key)? else { return Ok(false) };
    let range_tombstones = RangeTombstones::over_key(snapshot, key)?;
    let ends_search = |version: &Version| version.ts <= after || version.value.is_none();
    let found = find(snapshot, key, newest, range_tombstones.of(key), at_most, ends_search)?;
    Ok(found.is_some_and(|version| version.ts > after))
}

/// Returns the highest version or range tombstone timestamp in a half-open span. Stops with a
/// resume key after `most` keys.
pub(crate) fn newest_ts_of_span(
    snapshot: &RangeSnapshot,
    (start, end): (&[u8], &[u8]),
    most: usize,
) -> Result<(Timestamp, Option<Bytes>), EngineError> {
    let range_tombstones = RangeTombstones::over(snapshot, start, end)?;
    let mut newest = range_tombstones.tombstones().map(|at| at.ts).max().unwrap_or_default();
    let mut left = most;
    let mut resume = None;
    // Versions that a range tombstone has deleted are older than it, so they cannot raise the
    // result.
    for (from, to) in range_tombstones.rest_of((start, end), newest) {
        if left == 0 {
            break;
        }
        snapshot.visit(Space::Data, (&from, &to), false, &mut |key, stored| {
            newest = newest.max(VersionRef::of(stored)?.ts);
            left -= 1;
            if left > 0 {
                return Ok(ControlFlow::Continue(()));
            }
            resume = Some(keys::successor(key)).filter(|next| next < end);
            Ok(ControlFlow::Break(()))
        })?;
    }
    Ok((newest, resume))
}

/// The newest stored version of every key of a span, in key order. Lazy.
pub(crate) fn newest_of_span<'s>(
    snapshot: &'s RangeSnapshot,
    start: &[u8],
    end: &[u8],
    order: Order,
) -> Entries<'s, Version> {
    if is_key(start, end) {
        return one(start, newest(snapshot, start));
    }
    order.entries(snapshot, Space::Data, (start, end), Version::decode)
}

/// An iterator over a span's entries.
pub(crate) type Entries<'s, T> = Box<dyn Iterator<Item = Result<(Bytes, T), EngineError>> + 's>;

/// A scan direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Smallest key first.
    Ascending,
    /// Largest key first.
    Descending,
}

impl Order {
    /// Lazily iterates over a span in a space without suffixes.
    pub(crate) fn entries<'s, T: 's>(
        self,
        snapshot: &'s RangeSnapshot,
        space: Space,
        (start, end): (&[u8], &[u8]),
        decode: fn(Bytes) -> Result<T, EngineError>,
    ) -> Entries<'s, T> {
        let decoded = move |entry: Result<RangeEntry, EngineError>| {
            let (key, _, stored) = entry?;
            Ok((key, decode(stored)?))
        };
        match self {
            Order::Ascending => Box::new(snapshot.scan(space, start, end).map(decoded)),
            Order::Descending => Box::new(snapshot.scan_reverse(space, start, end).map(decoded)),
        }
    }
}

/// Returns whether a span can contain only one key. Such spans use a point lookup: an engine scan
/// visits every write to the key since the last flush, and the most refreshed keys are also the
/// most written.
pub(crate) fn is_key(start: &[u8], end: &[u8]) -> bool {
    end.strip_prefix(start) == Some(&[0])
}

/// Wraps the result of a point lookup as an iterator.
pub(crate) fn one<'s, T: 's>(key: &[u8], found: Result<Option<T>, EngineError>) -> Entries<'s, T> {
    let key = Bytes::copy_from_slice(key);
    Box::new(found.transpose().into_iter().map(move |found| Ok((key.clone(), found?))))
}

/// Adds a version to a key whose newest stored version is `newest`. Replaces a version with the
/// same timestamp. The last operation that it adds writes `version`.
pub(crate) fn put(batch: &mut WriteBatch, key: Bytes, version: &Version, newest: Option<&Version>) {
    let stored = version.encode();
    match newest {
        Some(newest) if version.ts < newest.ts => {
            batch.put(Space::History, key, suffix(version.ts), stored);
        }
        Some(newest) if version.ts > newest.ts => {
            let old = newest.stored_len();
            batch.put(Space::History, key.clone(), suffix(newest.ts), newest.encode());
            let is_recent = newest.ts >= version.ts.saturating_sub(RECENT);
            batch.note_repeated(Repeated { space: Space::Data, len: old, is_recent });
            batch.replace(Space::Data, key, Bytes::new(), stored, old);
        }
        Some(newest) => batch.replace(Space::Data, key, Bytes::new(), stored, newest.stored_len()),
        None => batch.put(Space::Data, key, Bytes::new(), stored),
    }
}
