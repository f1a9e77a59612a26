//! Finds a span's committed changes between two timestamps, for change feeds.
//!
//! - MVCC-CHANGES-1. A change is a version in `(from, to]` that sets a value or deletes an existing
//!   one. Deleting an absent key is not a change, because such a tombstone may or may not be
//!   stored.
//! - MVCC-CHANGES-2. The result is complete for the part of the span that it covers. An intent
//!   there that may commit at or below `to` is a conflict, and any conflict invalidates the rest of
//!   the result.
//! - MVCC-CHANGES-3. `later` is at or above each version of that part, and at or above one intent of
//!   each transaction that may have committed there, unless these are at or below `to`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use kv::api::RangeSnapshot;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::{self, Space};

use super::finished::Owners;
use super::intent;
use super::layout::{self, Order};
use super::range_tombstone::RangeTombstones;
use super::read::MAX_CONFLICTS;
use super::version::{Version, VersionRef};
use crate::api::Change;
use crate::mvcc::Intent;

/// Maximum keys scanned per batch. Writers are blocked for these few milliseconds.
const VISITS: usize = 20_000;
/// Maximum changed keys per batch.
pub(crate) const MAX_CHANGED_KEYS: usize = 4_096;
/// Approximate size limit for a batch of changes, and for the changes of one key.
const BYTES: usize = 4 << 20;
/// Overhead per change, excluding key and value.
const OVERHEAD: usize = 32;
/// Passing this many old versions costs about as much as a seek.
const MAX_SKIPPED: usize = 200;
/// From this many intents of an open transaction, later requests check only one ([`IntentSpan`]).
const SPAN_INTENTS: usize = 64;
/// Small keys and values share buffers of this size.
const BUFFER_BYTES: usize = 8 << 10;

/// Copies bytes into the free part of a buffer, which saves an allocation for each copy.
fn copy(buffer: &mut BytesMut, bytes: &[u8]) -> Bytes {
    if buffer.capacity() < bytes.len() {
        *buffer = BytesMut::with_capacity(bytes.len().max(BUFFER_BYTES));
    }
    buffer.extend_from_slice(bytes);
    buffer.split().freeze()
}

/// One batch of changes.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    /// By key, then by time.
    pub(crate) changes: Vec<Change>,
    /// The resume key.
    pub(crate) resume: Option<Bytes>,
    /// Conflicting intents that must be resolved first.
    pub(crate) conflicts: Vec<(Bytes, Intent)>,
    /// The first key's changes alone exceed a batch. Retry with a shorter interval.
    pub(crate) is_too_much: bool,
    /// The highest timestamp of the writes above the interval, or zero (MVCC-CHANGES-3).
    pub(crate) later: Timestamp,
    /// What later requests for the covered span must look at.
    pub(crate) seen: Seen,
}

impl Changed {
    /// Returns true if the changes can be given out (MVCC-CHANGES-2).
    pub(crate) fn is_whole(&self) -> bool {
        self.conflicts.is_empty() && !self.is_too_much
    }
}

/// The keys of a span that may have changes after a batch.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// The end of the batch's interval.
    pub(crate) after: Timestamp,
    /// All keys whose newest version is above that, with its timestamp.
    pub(crate) versions: Vec<(Bytes, Timestamp)>,
    /// All keys with an intent, except those that `intent_spans` covers.
    pub(crate) intents: Vec<Bytes>,
    pub(crate) intent_spans: Vec<IntentSpan>,
}

/// Stands for a transaction's intents in a half-open span, which may hold other intents too.
#[derive(Clone, Debug)]
pub(crate) struct IntentSpan {
    /// The transaction's ID.
    owner: Bytes,
    pub(crate) start: Bytes,
    pub(crate) end: Bytes,
    /// None of the intents is below it.
    oldest: Timestamp,
    /// An upper bound of their number.
    count: usize,
}

impl IntentSpan {
    fn of(key: Bytes, intent: &Intent) -> Self {
        let owner = intent.txn.id.clone();
        let end = keys::successor(&key);
        IntentSpan { owner, start: key, end, oldest: intent.ts(), count: 1 }
    }

    /// Returns the part within a half-open span, if any.
    pub(crate) fn within(&self, start: &Bytes, end: &Bytes) -> Option<IntentSpan> {
        let start = start.max(&self.start);
        let end = end.min(&self.end);
        // The copies keep no large buffer alive.
        let [owner, start, end] = (start < end)
            .then_some([&self.owner, start, end])?
            .map(|it| Bytes::copy_from_slice(it));
        Some(IntentSpan { owner, start, end, ..*self })
    }
}

impl Seen {
    /// Drops what lies beyond `reach`. Joins the spans of each transaction with many intents, and
    /// lists the other intents by key.
    fn condense(&mut self, reach: &Bytes) {
        self.intents.retain(|key| key < reach);
        let mut by_owner = BTreeMap::<Bytes, Vec<IntentSpan>>::new();
        for span in self.intent_spans.drain(..).filter(|span| span.start < reach) {
            by_owner.entry(span.owner.clone()).or_default().push(span);
        }
        let join = |all: IntentSpan, next: IntentSpan| IntentSpan {
            owner: all.owner,
            start: all.start.min(next.start),
            end: all.end.max(next.end),
            oldest: all.oldest.min(next.oldest),
            count: all.count.saturating_add(next.count),
        };
        for spans in by_owner.into_values() {
            // A joined span never has a lower count, so all of these are single keys.
            if spans.len() < SPAN_INTENTS && spans.iter().all(|span| span.count == 1) {
                self.intents.extend(spans.into_iter().map(|span| span.start));
            } else {
                let joined = spans.into_iter().reduce(join);
                self.intent_spans.extend(joined.and_then(|it| it.within(&it.start, reach)));
            }
        }
    }
}

/// A superset of the keys that have a version above some timestamp, or an intent.
#[derive(Debug)]
pub(crate) struct Candidates {
    /// Nothing is known from this key on.
    pub(crate) end: Bytes,
    /// Ascending keys that may have such a version.
    pub(crate) keys: Vec<Bytes>,
    /// Half-open spans in which any key may have one.
    pub(crate) spans: Vec<(Bytes, Bytes)>,
    /// The ascending keys that may have an intent, if they are known. Beyond [`MAX_CHANGED_KEYS`],
    /// one more suffices.
    pub(crate) intents: Option<Vec<Bytes>>,
    /// The intents that `intents` leaves out.
    pub(crate) intent_spans: Vec<IntentSpan>,
}

impl Candidates {
    /// No key before `end` has such a version.
    pub(crate) fn nothing(end: &Bytes) -> Self {
        let keys = Vec::new();
        let spans = Vec::new();
        let intent_spans = Vec::new();
        Candidates { end: end.clone(), keys, spans, intents: None, intent_spans }
    }
}

/// Ascending keys that may have an intent, and ascending, disjoint spans with further ones.
type ListedIntents = (Vec<Bytes>, Vec<(Bytes, Bytes)>);

/// A key that may have changed.
struct Touched {
    key: Bytes,
    /// Its newest stored version.
    newest: Option<Version>,
    /// The version of a committed but unresolved intent.
    latest: Option<Version>,
}

/// A search for the changes in `(from, to]`.
#[derive(Clone, Copy)]
pub(crate) struct ChangeQuery<'a> {
    pub(crate) snapshot: &'a RangeSnapshot,
    pub(crate) owners: &'a Owners,
    /// `from` and `to`.
    pub(crate) times: (Timestamp, Timestamp),
    /// Fill in [`Change::old`].
    pub(crate) with_old_values: bool,
}

/// The older versions that the changes of some ascending keys depend on.
#[derive(Default)]
struct OlderVersions {
    /// The position of the first key that has not been read.
    unread: usize,
    /// With the positions of their keys, newest first for each.
    versions: VecDeque<(usize, Version)>,
    buffer: BytesMut,
}

impl ChangeQuery<'_> {
    fn is_within(&self, ts: Timestamp) -> bool {
        self.times.0 < ts && ts <= self.times.1
    }

    /// Returns the first batch of changes within a half-open span. Without candidates, it scans.
    pub(crate) fn first(
        &self,
        (start, end): (&Bytes, &Bytes),
        candidates: Option<Candidates>,
    ) -> Result<Changed, EngineError> {
        let whole = || vec![(start.clone(), end.clone())];
        let mut candidates =
            candidates.unwrap_or_else(|| Candidates { spans: whole(), ..Candidates::nothing(end) });
        let tombstones = RangeTombstones::over(self.snapshot, start, &candidates.end)?;
        // A range tombstone changes keys without writing them.
        candidates.spans.extend(tombstones.spans_where(|ts| self.is_within(ts)));
        candidates.spans.sort_unstable();
        let mut touched = Vec::new();
        let mut found = Changed::default();
        let mut reach = self.find_versions(start, &candidates, &tombstones, &mut touched)?;
        let unsettled = self.pass_spans((start, &reach), &candidates.intent_spans, &mut found)?;
        if found.conflicts.is_empty() {
            let known = candidates.intents.map(|keys| (keys, unsettled));
            self.find_intents((start, &mut reach), known, &mut touched, &mut found)?;
        }
        if !found.conflicts.is_empty() {
            return Ok(found);
        }
        touched.truncate(touched.partition_point(|it| it.key < reach));
        let is_scanned = !candidates.spans.is_empty();
        self.collect((&touched, is_scanned), &tombstones, &mut reach, &mut found)?;
        let after = self.times.0.max(self.times.1);
        let newest = touched.into_iter().filter(|it| it.key < reach).filter_map(|touched| {
            touched.newest.filter(|it| it.ts > after).map(|it| (touched.key, it.ts))
        });
        found.seen.after = after;
        found.seen.versions = newest.collect();
        let versions = found.seen.versions.iter().map(|(_, ts)| *ts);
        let erasures = tombstones.tombstones().map(|at| at.ts).filter(|ts| *ts > after);
        found.later = versions.chain(erasures).fold(found.later, Timestamp::max);
        found.seen.condense(&reach);
        found.resume = Some(reach).filter(|reach| reach < end);
        Ok(found)
    }

    /// Scans for all changes within a half-open span. Returns `None` if some batch is not whole.
    pub(crate) fn scan_all(
        &self,
        (start, end): (&Bytes, &Bytes),
    ) -> Result<Option<Vec<Change>>, EngineError> {
        let mut changes = Vec::new();
        let mut next = Some(start.clone());
        while let Some(start) = next {
            let found = self.first((&start, end), None)?;
            if !found.is_whole() {
                return Ok(None);
            }
            changes.extend(found.changes);
            next = found.resume;
        }
        Ok(Some(changes))
    }

    /// Visits the candidates in key order until a batch is full. Returns the first key not covered.
    fn find_versions(
        &self,
        start: &Bytes,
        candidates: &Candidates,
        tombstones: &RangeTombstones,
        touched: &mut Vec<Touched>,
    ) -> Result<Bytes, EngineError> {
        let end = &candidates.end;
        let mut reach = None;
        let mut visits = 0;
        let mut bytes = 0;
        let mut buffer = BytesMut::new();
        let mut visit = |key: &[u8], stored: &[u8]| {
            let is_erased = || tombstones.of(key).iter().any(|at| self.is_within(at.ts));
            if VersionRef::of(stored)?.ts > self.times.0 || is_erased() {
                let newest = Some(Version::decode(copy(&mut buffer, stored))?);
                touched.push(Touched { key: copy(&mut buffer, key), newest, latest: None });
                bytes += key.len() + stored.len();
            }
            visits += 1;
            let has_room = visits < VISITS && touched.len() < MAX_CHANGED_KEYS && bytes <= BYTES;
            Ok::<_, EngineError>((!has_room).then(|| keys::successor(key).min(end.clone())))
        };
        let mut keys = candidates.keys.iter().peekable();
        let mut done = start;
        // The empty span at the end takes the keys after the last one.
        for (from, to) in candidates.spans.iter().map(|(from, to)| (from, to)).chain([(end, end)]) {
            let from = from.min(end).max(done);
            let to = to.min(end).max(done);
            while let Some(key) = keys.next_if(|key| *key < from) {
                if key >= done
                    && let Some(stored) = self.snapshot.get(Space::Data, key, &[])?
                    && let Some(reach) = visit(key, &stored)?
                {
                    return Ok(reach);
                }
            }
            if from < to {
                self.snapshot.visit(Space::Data, (from, to), false, &mut |key, stored| {
                    reach = visit(key, stored)?;
                    Ok(if reach.is_some() {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    })
                })?;
            }
            if let Some(reach) = reach {
                return Ok(reach);
            }
            done = to;
        }
        Ok(end.clone())
    }

    /// Passes the spans whose owners commit above the interval, reading at most one intent of each.
    /// Returns the others, which must be scanned, ascending and disjoint.
    fn pass_spans(
        &self,
        (start, reach): (&Bytes, &Bytes),
        spans: &[IntentSpan],
        found: &mut Changed,
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        let to = self.times.1;
        let mut unsettled = Vec::new();
        for span in spans.iter().filter_map(|span| span.within(start, reach)) {
            if to < span.oldest {
                found.later = found.later.max(span.oldest);
                found.seen.intent_spans.push(span);
                continue;
            }
            let first =
                intent::scan(self.snapshot, &span.start, &span.end, Order::Ascending).next();
            let Some((key, intent)) = first.transpose()? else { continue };
            let is_open =
                intent.txn.id == span.owner && !self.owners.finished.contains_key(&span.owner);
            if is_open && self.owners.is_pushed_above(&intent, to) {
                found.seen.intent_spans.push(IntentSpan { start: key, ..span });
            } else if is_open && intent.ts() <= to {
                found.conflicts.push((key, intent));
            } else {
                unsettled.push((key, span.end));
            }
        }
        // A caller that handles conflicts expects them in key order.
        found.conflicts.sort_by(|a, b| a.0.cmp(&b.0));
        found.conflicts.truncate(MAX_CONFLICTS);
        unsettled.sort_unstable();
        unsettled.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps && next.1 > kept.1 {
                kept.1 = next.1.clone();
            }
            overlaps
        });
        Ok(unsettled)
    }

    /// Returns the intents at ascending keys and within ascending, disjoint spans, in key order.
    fn listed_intents<'s>(
        &'s self,
        keys: &'s [Bytes],
        spans: &'s [(Bytes, Bytes)],
    ) -> layout::Entries<'s, Intent> {
        // Lookups do not pass the engine's tombstones of resolved intents, as a scan does.
        let look_up = |keys: &'s [Bytes]| {
            let get =
                |key: &Bytes| Ok(intent::get(self.snapshot, key)?.map(|it| (key.clone(), it)));
            keys.iter().map(get).filter_map(Result::transpose)
        };
        let below = |bound: &Bytes| keys.partition_point(|key| key < bound);
        let last = spans.last().map_or(0, |(_, end)| below(end));
        let mut done = 0;
        let interleaved = spans.iter().flat_map(move |(start, end)| {
            let before = &keys[std::mem::replace(&mut done, below(end))..below(start)];
            look_up(before).chain(intent::scan(self.snapshot, start, end, Order::Ascending))
        });
        Box::new(interleaved.chain(look_up(&keys[last..])))
    }

    /// Finds the conflicts and the committed intents before `reach`. Lowers it if there are many.
    fn find_intents(
        &self,
        (start, reach): (&Bytes, &mut Bytes),
        mut known: Option<ListedIntents>,
        touched: &mut Vec<Touched>,
        found: &mut Changed,
    ) -> Result<(), EngineError> {
        let snapshot = self.snapshot;
        let to = self.times.1;
        let intents = match &mut known {
            None => intent::scan(snapshot, start, reach, Order::Ascending),
            Some((keys, spans)) => {
                keys.retain(|key| key < &*reach);
                if let Some(beyond) = keys.split_off(keys.len().min(MAX_CHANGED_KEYS)).first() {
                    *reach = beyond.clone();
                }
                self.listed_intents(keys, spans)
            }
        };
        let mut bytes = 0;
        let stored = touched.len();
        for (count, entry) in intents.enumerate() {
            let (key, intent) = entry?;
            if count == MAX_CHANGED_KEYS || bytes > BYTES || key >= *reach {
                *reach = key.min(reach.clone());
                break;
            }
            bytes += key.len() + intent.value.as_ref().map_or(0, Bytes::len);
            match self.owners.finished.get(&intent.txn.id) {
                Some(finished) => {
                    found.seen.intents.push(key.clone());
                    let committed = finished.commit_ts.filter(|ts| *ts > to);
                    found.later = found.later.max(committed.unwrap_or_default());
                    let version = finished.version_of(&intent).filter(|it| self.is_within(it.ts));
                    if version.is_some() {
                        match touched[..stored].binary_search_by(|it| it.key.cmp(&key)) {
                            Ok(at) => touched[at].latest = version,
                            Err(_) => {
                                let newest = layout::newest(snapshot, &key)?;
                                touched.push(Touched { key, newest, latest: version });
                            }
                        }
                    }
                }
                // Its owner was still open after the request had arrived.
                None if self.owners.is_pushed_above(&intent, to) => {
                    found.seen.intent_spans.push(IntentSpan::of(key, &intent));
                }
                None if to < intent.ts() => {
                    found.later = found.later.max(intent.ts());
                    found.seen.intent_spans.push(IntentSpan::of(key, &intent));
                }
                None => found.conflicts.push((key, intent)),
            }
            if found.conflicts.len() == MAX_CONFLICTS {
                break;
            }
        }
        if touched.len() > stored {
            touched.sort_by(|a, b| a.key.cmp(&b.key));
        }
        Ok(())
    }

    /// Reads the older versions of the key at `first`, and of as many later ones as one pass over the
    /// history finds cheaply. For each, these are the ones within the interval and the one below it.
    fn read_older(
        &self,
        keys: &[Touched],
        first: usize,
        older: &mut OlderVersions,
    ) -> Result<(), EngineError> {
        let ((from, to), OlderVersions { unread, versions, buffer }) = (self.times, older);
        let mut bytes = 0;
        let mut skipped = 0;
        let mut is_stopped = false;
        // The number and size of the versions of the key at `unread`.
        let mut count = 0;
        let mut size = 0;
        *unread = first;
        let end = keys::successor(&keys[keys.len() - 1].key);
        layout::visit_older(self.snapshot, (&keys[first].key, &end), to, &mut |key, stored| {
            while keys[*unread].key < key {
                (*unread, count, size) = (*unread + 1, 0, 0);
            }
            if keys[*unread].key != key || VersionRef::of(stored)?.ts > to {
                skipped += 1;
            } else if count > 0 || bytes <= BYTES {
                let version = Version::decode(copy(buffer, stored))?;
                let length = version.value.as_ref().map_or(0, Bytes::len) + OVERHEAD;
                (count, size, bytes, skipped) = (count + 1, size + length, bytes + length, 0);
                // The caller gives up on a key with more than that.
                let is_last = version.ts <= from || size > BYTES && count > 1;
                versions.push_back((*unread, version));
                if is_last {
                    (*unread, count, size) = (*unread + 1, 0, 0);
                }
            }
            is_stopped =
                *unread == keys.len() || count == 0 && (skipped > MAX_SKIPPED || bytes > BYTES);
            Ok(if is_stopped { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if !is_stopped {
            *unread = keys.len();
        }
        Ok(())
    }

    /// Reads the changes of the touched keys. Lowers `reach` if they are large.
    fn collect(
        &self,
        (touched, is_scanned): (&[Touched], bool),
        tombstones: &RangeTombstones,
        reach: &mut Bytes,
        found: &mut Changed,
    ) -> Result<(), EngineError> {
        let ((from, to), mut bytes) = (self.times, 0);
        found.changes.reserve(touched.len());
        let mut older = OlderVersions::default();
        let mut versions = Vec::new();
        for (at, Touched { key, newest, latest }) in touched.iter().enumerate() {
            versions.extend(latest.clone());
            let mut size = 0;
            let mut count = 0;
            let mut old = None;
            if let Some(newest) = newest {
                if at >= older.unread && newest.ts > from {
                    // Listed keys lie far apart, so each gets a seek of its own.
                    let ahead = if is_scanned { touched } else { &touched[..=at] };
                    older.versions.clear();
                    self.read_older(ahead, at, &mut older)?;
                }
                while older.versions.pop_front_if(|(of, _)| *of < at).is_some() {}
                let history = std::iter::from_fn(|| older.versions.pop_front_if(|it| it.0 == at));
                let history = history.map(|(_, version)| Ok(version));
                layout::find_among(newest.clone(), history, tombstones.of(key), to, |version| {
                    if version.ts <= from {
                        old.clone_from(&version.value);
                        return true;
                    }
                    size += key.len() + version.value.as_ref().map_or(0, Bytes::len) + OVERHEAD;
                    count += 1;
                    versions.push(version.clone());
                    // Always accept a single version, however large.
                    size > BYTES && count > 1
                })?;
            }
            let length = |value: Option<&Bytes>| value.map_or(0, Bytes::len);
            bytes += size + length(latest.as_ref().and_then(|version| version.value.as_ref()));
            if self.with_old_values {
                let replaced = versions.iter().skip(1).map(|it| it.value.as_ref());
                bytes += replaced.chain([old.as_ref()]).map(length).sum::<usize>();
            }
            if bytes > BYTES && !found.changes.is_empty() {
                *reach = key.clone();
                break;
            }
            if size > BYTES && count > 1 {
                found.is_too_much = true;
                break;
            }
            while let Some(Version { ts, value, .. }) = versions.pop() {
                let next = if versions.is_empty() { None } else { value.clone() };
                let old = std::mem::replace(&mut old, next);
                if value.is_some() || old.is_some() {
                    let old = old.filter(|_| self.with_old_values);
                    found.changes.push(Change { key: key.clone(), ts: ts.raw(), value, old });
                }
            }
        }
        Ok(())
    }
}
