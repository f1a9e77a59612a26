//! Reads of a snapshot at a timestamp.
//!
//! - MVCC-READ-1. A version is uncertain if and only if it is above the read timestamp, at or below
//!   the global limit, and not known to be written after the reader's observed timestamp for this
//!   leaseholder.
//! - MVCC-READ-2. An intent that may commit at or below the read timestamp, or as an uncertain
//!   version, is a conflict. The versions below it are still examined.
//! - MVCC-READ-3. A transaction's own intents are visible up to the reader's sequence number, and
//!   hide older versions.
//! - MVCC-READ-4. An intent of a transaction known to be finished is read as if resolved.
//! - MVCC-READ-5. A limited scan examines the versions and intents of every key from its starting
//!   point to its resume key, and of no key beyond.
//! - MVCC-READ-6. A dead span is read as empty ([`crate::concurrency::DeadSpans`]).
//! - MVCC-READ-7. An intent whose owner was pushed above the read timestamp is no conflict. It is
//!   not uncertain either, because its owner was still open after the reader began.
//! - MVCC-READ-8. A locking reader applies MVCC-READ-4 and MVCC-READ-7 only to intents whose
//!   strength admits its lock.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::RangeSnapshot;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::{self, Space};

use super::finished::{Finished, Owners};
use super::intent;
use super::layout::{self, Order};
use super::range_tombstone::RangeTombstones;
use super::version::{Times, Version, VersionRef};
use crate::api::{LockStrength, SequenceRange};
use crate::concurrency::{DeadSpan, without};
use crate::mvcc::Intent;
use crate::rows::{Rows, RowsBuilder};

/// Maximum conflicts reported at once. Those of a finished transaction are resolved together.
pub(super) const MAX_CONFLICTS: usize = 256;
/// Result size at which a scan stops with a resume key.
const MAX_BYTES: usize = 4 << 20;
/// Maximum versions that a scan reads before checking their span for intents.
const BATCH_SIZE: usize = 1_024;

/// The limits of a reader's uncertainty interval.
#[derive(Clone, Copy, Debug)]
pub struct Uncertainty {
    /// No version above it can have been acknowledged when the transaction began.
    pub global_limit: Timestamp,
    /// No version with a higher local timestamp was acknowledged before the transaction began.
    pub local_limit: Timestamp,
}

impl Uncertainty {
    /// Nothing is uncertain.
    pub const NONE: Uncertainty =
        Uncertainty { global_limit: Timestamp::ZERO, local_limit: Timestamp::ZERO };

    pub(crate) fn contains(&self, ts: Timestamp, local_ts: Timestamp) -> bool {
        ts <= self.global_limit && local_ts <= self.local_limit
    }
}

/// The context of an MVCC read.
pub struct Reader<'a> {
    /// The snapshot to read.
    pub snapshot: &'a RangeSnapshot,
    /// Whether the snapshot may contain intents on the keys that are read.
    pub has_intents: bool,
    /// Intents written earlier in the same batch.
    pub overlay: &'a BTreeMap<Bytes, Intent>,
    /// The reading transaction.
    pub txn_id: &'a Bytes,
    /// The highest visible sequence number of the transaction's own writes.
    pub sequence: u32,
    /// Rolled-back writes, which are hidden.
    pub ignored: &'a [SequenceRange],
    /// Lets a non-locking reader treat intents as resolved (MVCC-READ-4) or ignore them
    /// (MVCC-READ-7).
    pub owners: &'a Owners,
    /// The read timestamp.
    pub read_ts: Timestamp,
    /// Ignored by a locking reader.
    pub uncertainty: Uncertainty,
    /// Ascending half-open spans known to be empty for this reader.
    pub dead: &'a [(Bytes, Bytes)],
    /// Minimum run of deleted keys to report as a dead span.
    pub dead_min: usize,
    /// The strength of a locking reader. It needs the newest version: every version above `read_ts`
    /// is uncertain, and foreign intents conflict at any timestamp.
    pub lock: Option<LockStrength>,
}

/// The result of a read.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Keys with their values, in the scan's order.
    pub rows: RowsBuilder,
    /// Bytes of the keys and values.
    pub bytes: usize,
    /// The resume key: the start of the remainder, or its exclusive end for a reverse scan.
    pub resume: Option<Bytes>,
    /// The highest uncertain timestamp, to which the reader must advance.
    pub uncertain: Option<Timestamp>,
    /// Keys with a current value that the reader does not see yet. Only for locking readers.
    pub newer: Vec<Bytes>,
    /// Conflicting intents. If there are any, the rest of the result is invalid.
    pub conflicts: Vec<(Bytes, Intent)>,
    /// The number of the last own write that was seen.
    pub own_sequence: u32,
    /// Long runs of deleted keys that the scan found.
    pub dead: Vec<DeadSpan>,
    /// The keys with an intent, or with a version or range tombstone above the read timestamp. A key
    /// with both appears twice. For all other keys, a later read of this snapshot has the same result.
    pub written_later: Vec<Bytes>,
    /// Replaces `MAX_BYTES`.
    max_bytes: Option<usize>,
}

impl Outcome {
    /// Returns whether the result stands without a wait or a refresh.
    pub(crate) fn is_final(&self) -> bool {
        self.conflicts.is_empty() && self.uncertain.is_none()
    }

    fn push(&mut self, key: &[u8], value: &[u8]) {
        self.bytes += key.len() + value.len();
        self.rows.push(key, value);
    }

    fn is_full(&self, limit: usize) -> bool {
        self.rows.len() + self.newer.len() >= limit
            || self.bytes >= self.max_bytes.unwrap_or(MAX_BYTES)
            || self.conflicts.len() >= MAX_CONFLICTS
    }
}

/// A buffer of encoded newest versions that a scan has yet to process.
#[derive(Default)]
struct ScanBuffer {
    bytes: Vec<u8>,
    entries: Vec<ScanBufferEntry>,
}

/// Offsets of a key and its encoded version in the buffer.
struct ScanBufferEntry {
    start: usize,
    key_end: usize,
    end: usize,
}

impl ScanBuffer {
    /// Appends a version whose encoding has been validated.
    fn push(&mut self, key: &[u8], stored: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(stored);
        let end = self.bytes.len();
        self.entries.push(ScanBufferEntry { start, key_end: start + key.len(), end });
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.entries.clear();
    }

    fn seen(&self, entry: &ScanBufferEntry) -> (&[u8], VersionRef<'_>) {
        let seen = VersionRef::of(&self.bytes[entry.key_end..entry.end]);
        (&self.bytes[entry.start..entry.key_end], seen.expect("validated before push"))
    }

    fn versions(&self) -> impl Iterator<Item = (Bytes, Version)> {
        self.entries.iter().map(|entry| copied(self.seen(entry)))
    }
}

fn copied((key, seen): (&[u8], VersionRef<'_>)) -> (Bytes, Version) {
    let value = seen.value.map(Bytes::copy_from_slice);
    let VersionRef { ts, local_ts, changed, .. } = seen;
    (Bytes::copy_from_slice(key), Version { ts, local_ts, changed, value })
}

/// Tracks a run of consecutive deleted keys during a scan.
struct DeadRun {
    order: Order,
    /// Where the engine's scan began, or the first of the keys.
    from: Option<Bytes>,
    /// The last of the keys.
    last: Vec<u8>,
    keys: usize,
    /// The run continues a known dead span.
    goes_on: bool,
    ts: Timestamp,
}

impl DeadRun {
    fn new(order: Order) -> Self {
        let from = None;
        let last = Vec::new();
        let ts = Timestamp::ZERO;
        DeadRun { order, from, last, keys: 0, goes_on: false, ts }
    }

    /// Starts tracking the scan of a half-open span.
    fn begin(&mut self, (start, end): (&Bytes, &Bytes), goes_on: bool) {
        let from = if self.order == Order::Ascending { start } else { end };
        self.from = Some(from.clone());
        self.goes_on = goes_on;
    }

    /// Extends the run by a key deleted at or before `ts`.
    fn add(&mut self, key: &[u8], ts: Timestamp) {
        if self.from.is_none() {
            self.from = Some(match self.order {
                Order::Ascending => Bytes::copy_from_slice(key),
                Order::Descending => keys::successor(key),
            });
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        self.keys += 1;
        self.ts = self.ts.max(ts);
    }

    /// Ends the run. If `to` is given, the span is known to be empty up to it.
    fn end(&mut self, to: Option<&Bytes>, least: usize, found: &mut Vec<DeadSpan>) {
        let from = self.from.take().filter(|_| self.keys > 0);
        // Even a short run is worth reporting if it extends a known span, as at the head of a
        // queue.
        let is_worth_it = self.keys >= least || self.goes_on;
        if let Some(from) = from.filter(|_| is_worth_it) {
            let (start, end) = match self.order {
                Order::Ascending => {
                    (from, to.cloned().unwrap_or_else(|| keys::successor(&self.last)))
                }
                Order::Descending => {
                    (to.cloned().unwrap_or_else(|| Bytes::copy_from_slice(&self.last)), from)
                }
            };
            found.push(DeadSpan { start, end, ts: self.ts });
        }
        self.keys = 0;
        self.goes_on = false;
        self.ts = Timestamp::ZERO;
    }
}

impl Reader<'_> {
    /// Reads a key.
    pub fn get(&self, key: &Bytes) -> Result<Outcome, EngineError> {
        self.get_over(key, layout::newest(self.snapshot, key)?)
    }

    /// Like [`Reader::get`], given the key's newest stored version.
    pub(crate) fn get_over(
        &self,
        key: &Bytes,
        newest: Option<Version>,
    ) -> Result<Outcome, EngineError> {
        let (value, mut outcome) = self.value_over(key, newest)?;
        if let Some(value) = value {
            outcome.push(key, &value);
        }
        Ok(outcome)
    }

    /// Like [`Reader::get`], given the key's stored intent and newest version.
    pub(crate) fn get_prefetched(
        &self,
        key: &Bytes,
        intent: Option<Intent>,
        newest: Option<Version>,
    ) -> Result<Outcome, EngineError> {
        let mut outcome = Outcome::default();
        let intent = self.overlay.get(key).cloned().or(intent);
        let range_tombstones = RangeTombstones::over_key(self.snapshot, key)?;
        if let Some(value) = self.read_key(key, intent, newest, &range_tombstones, &mut outcome)? {
            outcome.push(key, &value);
        }
        Ok(outcome)
    }

    /// Reads a key, returning its value separately from conflicts and uncertainty.
    pub fn value(&self, key: &Bytes) -> Result<(Option<Bytes>, Outcome), EngineError> {
        self.value_over(key, layout::newest(self.snapshot, key)?)
    }

    /// Like [`Reader::value`], given the key's newest stored version.
    pub(crate) fn value_over(
        &self,
        key: &Bytes,
        newest: Option<Version>,
    ) -> Result<(Option<Bytes>, Outcome), EngineError> {
        let mut outcome = Outcome::default();
        // A write earlier in this batch is not in the snapshot yet, and replaces the stored intent.
        let intent = match self.overlay.get(key) {
            Some(intent) => Some(intent.clone()),
            None if self.has_intents => intent::get(self.snapshot, key)?,
            None => None,
        };
        let range_tombstones = RangeTombstones::over_key(self.snapshot, key)?;
        let value = self.read_key(key, intent, newest, &range_tombstones, &mut outcome)?;
        Ok((value, outcome))
    }

    /// Reads keys within a half-open span, in their order. Returns `None` on a conflict or an
    /// uncertain version.
    pub(crate) fn rows(
        &self,
        (start, end): (&[u8], &[u8]),
        wanted: &[&[u8]],
    ) -> Result<Option<Rows>, EngineError> {
        let mut outcome = Outcome::default();
        // The batched lookup sees only versions, so possible intents need a full read of each key.
        if self.has_intents || !self.overlay.is_empty() {
            for key in wanted {
                let (value, one) = self.value(&Bytes::copy_from_slice(key))?;
                if !one.is_final() {
                    return Ok(None);
                }
                value.iter().for_each(|value| outcome.push(key, value));
            }
        } else {
            let range_tombstones = RangeTombstones::over(self.snapshot, start, end)?;
            self.snapshot.get_each(Space::Data, wanted, &mut |at, stored| {
                let newest = VersionRef::of(stored)?;
                self.read_version(wanted[at], newest, &range_tombstones, &mut outcome)
            })?;
        }
        Ok(outcome.uncertain.is_none().then(|| outcome.rows.finish()))
    }

    /// Reads at most `limit` rows of a span.
    ///
    /// It checks for intents only as far as it has read versions. The engine keeps tombstones of
    /// resolved intents for a while, so after a large transaction an unbounded check would pass
    /// over all of them for every page.
    pub fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        order: Order,
        limit: usize,
    ) -> Result<Outcome, EngineError> {
        self.scan_within(start, end, order, limit, None)
    }

    /// Like [`Reader::scan`], but stops once the result has `max_bytes`, if given.
    pub fn scan_within(
        &self,
        start: &[u8],
        end: &[u8],
        order: Order,
        limit: usize,
        max_bytes: Option<usize>,
    ) -> Result<Outcome, EngineError> {
        // A point lookup can use the row cache and bloom filters, which a scan cannot.
        if layout::is_key(start, end) {
            return self.get(&Bytes::copy_from_slice(start));
        }
        let mut outcome = Outcome { max_bytes, ..Outcome::default() };
        let range_tombstones = RangeTombstones::over(self.snapshot, start, end)?;
        // The unread remainder of the span.
        let mut from = Bytes::copy_from_slice(start);
        let mut to = Bytes::copy_from_slice(end);
        let mut buffer = ScanBuffer::default();
        // Start with no more versions than the limit needs. The size doubles while deleted keys
        // keep the result short.
        let mut size = limit.clamp(1, BATCH_SIZE);
        let mut last = None;
        let reverse = order == Order::Descending;
        // Skip the parts that are known to hold no visible version.
        let mut rest = without(range_tombstones.rest_of((start, end), self.read_ts), self.dead);
        if reverse {
            rest.reverse();
        }
        let mut run = DeadRun::new(order);
        let mut dead = Vec::new();
        let mut has_intents = false;
        // Versions are buffered only so that they can be merged with intents.
        let merges = self.has_intents || !self.overlay.is_empty();
        for (start, end) in rest {
            if last.is_some() {
                break;
            }
            let follows =
                |(from, to): &(Bytes, Bytes)| if reverse { *from == end } else { *to == start };
            run.begin((&start, &end), self.dead.iter().any(follows));
            let mut is_whole = true;
            self.snapshot.visit(Space::Data, (&start, &end), reverse, &mut |key, stored| {
                let newest = VersionRef::of(stored)?;
                // The key has no visible version. If it has an intent, `part` still finds that.
                if !range_tombstones.is_empty()
                    && self.is_erased(newest.ts, range_tombstones.of(key))
                {
                    run.add(
                        key,
                        range_tombstones.of(key).first().map_or(newest.ts, |erased| erased.ts),
                    );
                    return Ok(ControlFlow::Continue(()));
                }
                // A deletion above the read timestamp still leaves this reader an older version to
                // see.
                match newest.value.is_none() && newest.ts <= self.read_ts {
                    true => run.add(key, newest.ts),
                    false => run.end(None, self.dead_min, &mut dead),
                }
                if !merges {
                    self.read_version(key, newest, &range_tombstones, &mut outcome)?;
                    if !outcome.is_full(limit) {
                        return Ok(ControlFlow::Continue(()));
                    }
                    last = Some(Bytes::copy_from_slice(key));
                    is_whole = false;
                    return Ok(ControlFlow::Break(()));
                }
                buffer.push(key, stored);
                if buffer.entries.len() < size
                    && buffer.bytes.len() < max_bytes.unwrap_or(MAX_BYTES)
                {
                    return Ok(ControlFlow::Continue(()));
                }
                size = (size * 2).min(BATCH_SIZE);
                let part = match order {
                    Order::Ascending => {
                        let after = keys::successor(key);
                        (std::mem::replace(&mut from, after.clone()), after)
                    }
                    Order::Descending => {
                        let here = Bytes::copy_from_slice(key);
                        (here.clone(), std::mem::replace(&mut to, here))
                    }
                };
                let found =
                    self.part(&part, order, (&buffer, &range_tombstones), limit, &mut outcome)?;
                (last, has_intents) = (found.0, has_intents || found.1);
                buffer.clear();
                let is_over = last.is_some() || from >= to;
                is_whole = !is_over;
                Ok(if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            // A scan that stopped early knows nothing beyond its last key.
            let far = if reverse { &start } else { &end };
            run.end(is_whole.then_some(far), self.dead_min, &mut dead);
        }
        // Intents may lie beyond the last version, even if the buffer is empty (MVCC-READ-5).
        if merges && last.is_none() && from < to {
            let versions = (&buffer, &range_tombstones);
            let found = self.part(&(from, to), order, versions, limit, &mut outcome)?;
            (last, has_intents) = (found.0, has_intents || found.1);
        }
        // A dead span must contain no intent (DEAD-SPANS-1).
        if !has_intents {
            outcome.dead = dead;
        }
        // No resume key is needed if the last key read was the last possible one.
        if let Some(last) = last {
            outcome.resume = match order {
                Order::Ascending => Some(keys::successor(&last)).filter(|next| next < end),
                Order::Descending => Some(last).filter(|last| start < last),
            };
        }
        Ok(outcome)
    }

    /// Returns whether a visible range tombstone hides all of a key's stored versions.
    fn is_erased(&self, newest: Timestamp, tombstones: &[Times]) -> bool {
        tombstones.first().is_some_and(|erased| newest < erased.ts && erased.ts <= self.read_ts)
    }

    /// Reads part of a span, given its newest versions that no range tombstone hides. Returns the
    /// last key read if the result is full, and whether there were intents.
    fn part(
        &self,
        part: &(Bytes, Bytes),
        order: Order,
        (buffer, range_tombstones): (&ScanBuffer, &RangeTombstones),
        limit: usize,
        outcome: &mut Outcome,
    ) -> Result<(Option<Bytes>, bool), EngineError> {
        let mut locks = intent::scan_all(self.snapshot, part, self.dead, order).peekable();
        let mut overlay = self.overlay.range::<Bytes, _>(&part.0..&part.1);
        if locks.peek().is_some() || overlay.next().is_some() {
            let versions = (buffer.versions(), range_tombstones);
            return Ok((self.merge(part, order, locks, versions, limit, outcome)?, true));
        }
        for entry in &buffer.entries {
            let (key, seen) = buffer.seen(entry);
            self.read_version(key, seen, range_tombstones, outcome)?;
            if outcome.is_full(limit) {
                return Ok((Some(Bytes::copy_from_slice(key)), false));
            }
        }
        Ok((None, false))
    }

    /// Reads a key that has no intent, given its newest version.
    #[inline]
    fn read_version(
        &self,
        key: &[u8],
        newest: VersionRef<'_>,
        range_tombstones: &RangeTombstones,
        outcome: &mut Outcome,
    ) -> Result<(), EngineError> {
        let is_last = range_tombstones.is_empty()
            || range_tombstones.of(key).first().is_none_or(|erased| erased.ts < newest.ts);
        // In the common case nothing is newer than the read, so nothing is uncertain and the
        // history is not needed.
        if newest.ts <= self.read_ts && is_last {
            if let Some(value) = newest.value {
                outcome.push(key, value);
            }
            return Ok(());
        }
        let (key, version) = copied((key, newest));
        if let Some(value) = self.read_key(&key, None, Some(version), range_tombstones, outcome)? {
            outcome.push(&key, &value);
        }
        Ok(())
    }

    /// Merges the newest versions of part of a span with its intents. Returns the last key read if
    /// the result is full.
    fn merge(
        &self,
        (from, to): &(Bytes, Bytes),
        order: Order,
        mut locks: Peekable<layout::Entries<'_, Intent>>,
        (versions, range_tombstones): (impl Iterator<Item = (Bytes, Version)>, &RangeTombstones),
        limit: usize,
        outcome: &mut Outcome,
    ) -> Result<Option<Bytes>, EngineError> {
        let mut versions = versions.peekable();
        let overlay = self.overlay.range::<Bytes, _>(from..to);
        let overlay: Box<dyn Iterator<Item = (&Bytes, &Intent)>> = match order {
            Order::Ascending => Box::new(overlay),
            Order::Descending => Box::new(overlay.rev()),
        };
        let mut overlay = overlay.peekable();
        loop {
            let next = [
                peek_key(&mut locks)?,
                overlay.peek().map(|(key, _)| (*key).clone()),
                versions.peek().map(|(key, _)| key.clone()),
            ]
            .into_iter()
            .flatten();
            let next = match order {
                Order::Ascending => next.min(),
                Order::Descending => next.max(),
            };
            let Some(key) = next else { return Ok(None) };
            let stored = take(&mut locks, &key)?;
            let intent = match overlay.next_if(|(k, _)| **k == key) {
                Some((_, intent)) => Some(intent.clone()),
                None => stored,
            };
            let newest = versions.next_if(|(k, _)| *k == key).map(|(_, version)| version);
            if let Some(value) = self.read_key(&key, intent, newest, range_tombstones, outcome)? {
                outcome.push(&key, &value);
            }
            if outcome.is_full(limit) {
                return Ok(Some(key));
            }
        }
    }

    fn read_key(
        &self,
        key: &Bytes,
        intent: Option<Intent>,
        newest: Option<Version>,
        range_tombstones: &RangeTombstones,
        outcome: &mut Outcome,
    ) -> Result<Option<Bytes>, EngineError> {
        if let Some(intent) = intent {
            outcome.written_later.push(key.clone());
            if intent.txn.id == *self.txn_id {
                // If all own writes are rolled back or too new, the committed versions show
                // (MVCC-READ-3).
                if let Some((sequence, value)) = intent.visible_at(self.sequence, self.ignored) {
                    outcome.own_sequence = sequence;
                    return Ok(value);
                }
            } else if let Some(finished) = self.finished_owner(&intent) {
                // A committed intent is the newest version (MVCC-READ-4). An aborted one is
                // ignored.
                if let Some(version) = finished.version_of(&intent) {
                    if version.ts <= self.read_ts {
                        return Ok(version.value);
                    }
                    let uncertain = self.is_uncertain(version.times()).then_some(version.ts);
                    outcome.uncertain = outcome.uncertain.max(uncertain);
                }
            } else if self.conflicts_with(&intent) {
                outcome.conflicts.push((key.clone(), intent));
            }
        }
        let Some(newest) = newest else { return Ok(None) };
        let tombstones = range_tombstones.of(key);
        // A range tombstone above the newest version is the last write to this key.
        let (last, is_live) = match tombstones.first() {
            Some(erased) if newest.ts < erased.ts => (*erased, false),
            _ => (newest.times(), newest.value.is_some()),
        };
        if last.ts <= self.read_ts {
            return Ok(newest.value.filter(|_| is_live));
        }
        outcome.written_later.push(key.clone());
        let mut uncertain = self.is_uncertain(last).then_some(last.ts);
        // The row will be visible once the reader has advanced, so the caller locks it now.
        if self.lock.is_some() && is_live {
            outcome.newer.push(key.clone());
        }
        // A version above the global limit is neither visible nor uncertain: start below it.
        let from = match self.lock.is_some() || uncertain.is_some() {
            true => self.read_ts,
            false => self.read_ts.max(self.uncertainty.global_limit),
        };
        let visible = layout::find(self.snapshot, key, newest, tombstones, from, |version| {
            // Versions come newest first, so the first uncertain one is the highest (MVCC-READ-1).
            if version.ts > self.read_ts
                && uncertain.is_none()
                && self.is_uncertain(version.times())
            {
                uncertain = Some(version.ts);
            }
            version.ts <= self.read_ts
        })?;
        outcome.uncertain = outcome.uncertain.max(uncertain);
        // A locking reader returns a value only after advancing to the newest version.
        Ok(if self.lock.is_some() { None } else { visible.and_then(|version| version.value) })
    }

    /// Returns whether the reader's lock must wait until the intent is resolved (MVCC-READ-8).
    fn is_excluded_by(&self, intent: &Intent) -> bool {
        self.lock.is_some_and(|lock| lock.conflicts(intent.strength()))
    }

    fn finished_owner(&self, intent: &Intent) -> Option<&Finished> {
        self.owners.finished.get(&intent.txn.id).filter(|_| !self.is_excluded_by(intent))
    }

    fn is_uncertain(&self, Times { ts, local_ts }: Times) -> bool {
        self.lock.is_some() || self.uncertainty.contains(ts, local_ts)
    }

    fn conflicts_with(&self, intent: &Intent) -> bool {
        let may_be_seen = intent.ts() <= self.read_ts
            || self.is_uncertain(Times { ts: intent.ts(), local_ts: intent.local_ts() });
        self.is_excluded_by(intent)
            || may_be_seen && !self.owners.is_pushed_above(intent, self.read_ts)
    }
}

type Keyed<T> = Result<(Bytes, T), EngineError>;

fn peek_key<T>(
    entries: &mut Peekable<impl Iterator<Item = Keyed<T>>>,
) -> Result<Option<Bytes>, EngineError> {
    match entries.peek() {
        Some(Ok((key, _))) => Ok(Some(key.clone())),
        None => Ok(None),
        Some(Err(_)) => match entries.next() {
            Some(Err(error)) => Err(error),
            _ => unreachable!("the peeked entry is an error"),
        },
    }
}

fn take<T>(
    entries: &mut Peekable<impl Iterator<Item = Keyed<T>>>,
    key: &Bytes,
) -> Result<Option<T>, EngineError> {
    match entries.next_if(|entry| entry.as_ref().map_or(true, |(k, _)| k == key)) {
        Some(entry) => entry.map(|(_, value)| Some(value)),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::sync::{Arc, Mutex};

    use kv::api::WriteBatch;
    use kv::clock::Timestamp;
    use kv::engine::{Engine, EngineBatch, EngineIter, EngineSnapshot};
    use kv::keys::Space;

    use super::*;
    use crate::api::TxnMeta;
    use crate::mvcc::put_version;
    use crate::testing::TestEngine;

    /// Records the far bound of every engine scan.
    struct Watched(Arc<dyn EngineSnapshot>, Mutex<Vec<Bytes>>);

    impl EngineSnapshot for Watched {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            self.0.get(key)
        }
        fn scan(&self, range: Range<Bytes>) -> EngineIter<'_> {
            self.1.lock().unwrap().push(range.end.clone());
            self.0.scan(range)
        }
        fn scan_reverse(&self, range: Range<Bytes>) -> EngineIter<'_> {
            self.1.lock().unwrap().push(range.start.clone());
            self.0.scan_reverse(range)
        }
    }

    fn key(n: usize) -> Bytes {
        format!("k{n:04}").into()
    }

    /// Of 600 rows, every tenth has an own intent next to it and every third a foreign intent.
    #[test]
    fn a_scan_checks_for_intents_only_up_to_its_last_row() {
        let engine = TestEngine::default();
        let ts = Timestamp::from_raw;
        let mut batch = WriteBatch::default();
        let snapshot = RangeSnapshot::new(engine.snapshot(), "a".into(), "z".into());
        for n in 0..600 {
            let version = Version::new(ts(5), ts(5), Some("old".into()));
            put_version(&snapshot, &mut batch, key(2 * n), &version).unwrap();
            let txn = |id: &'static [u8]| TxnMeta { id: id.into(), ..TxnMeta::default() };
            if n % 10 == 0 {
                let intent = Intent::new(&txn(b"own"), ts(6), ts(6), 1, Some("new".into()));
                intent::put(&mut batch, key(2 * n + 1), &intent, None);
            } else if n % 3 == 0 {
                // Later than the reader.
                let intent = Intent::new(&txn(b"other"), ts(90), ts(90), 1, None);
                intent::put(&mut batch, key(2 * n), &intent, None);
            }
        }
        let mut changes = EngineBatch::default();
        for op in batch.ops {
            let space = Space::keyed_from(op.space).unwrap();
            let at = keys::engine_key(space, &op.key, &op.suffix);
            changes.put(at, op.value.unwrap());
        }
        engine.apply(changes).unwrap();
        let watched = Arc::new(Watched(engine.snapshot(), Mutex::default()));
        let snapshot = RangeSnapshot::new(watched.clone(), "a".into(), "z".into());
        let (overlay, own) = (BTreeMap::new(), Bytes::from_static(b"own"));
        let reader = Reader {
            snapshot: &snapshot,
            has_intents: true,
            overlay: &overlay,
            txn_id: &own,
            sequence: 1,
            ignored: &[],
            owners: &Owners::default(),
            read_ts: ts(10),
            uncertainty: Uncertainty::NONE,
            dead: &[],
            dead_min: 32,
            lock: None,
        };
        for limit in [1, 7, 300, 10_000] {
            let own = (0..60).map(|n| key(20 * n + 1));
            let mut expected: Vec<_> = (0..600).map(|n| key(2 * n)).chain(own).collect();
            expected.sort();
            for order in [Order::Ascending, Order::Descending] {
                let (mut from, mut to) = (Bytes::from_static(b"a"), Bytes::from_static(b"z"));
                let mut seen = Vec::new();
                loop {
                    let outcome = reader.scan(&from, &to, order, limit).unwrap();
                    assert!(outcome.conflicts.is_empty());
                    assert!(outcome.rows.len() <= limit);
                    seen.extend(outcome.rows.iter().map(|(key, _)| Bytes::copy_from_slice(key)));
                    let Some(resume) = outcome.resume else { break };
                    match order {
                        Order::Ascending => from = resume,
                        Order::Descending => to = resume,
                    }
                }
                assert_eq!(seen, expected, "limit {limit}, {order:?}");
                expected.reverse();
            }
        }
        watched.1.lock().unwrap().clear();
        reader.scan(b"a", b"z", Order::Ascending, 3).unwrap();
        let ends = std::mem::take(&mut *watched.1.lock().unwrap());
        let reach = keys::engine_span(Space::Lock, b"a", &keys::successor(&key(4))).end;
        assert_eq!(ends[1..], [reach], "the third row's key, and not the end of the span");
        reader.scan(b"a", b"z", Order::Descending, 3).unwrap();
        let starts = std::mem::take(&mut *watched.1.lock().unwrap());
        let reach = keys::engine_span(Space::Lock, &key(2 * 597), b"z").start;
        assert_eq!(starts[1..], [reach], "backwards as well");
        // A single-key span needs no engine scan.
        let end = keys::successor(&key(20));
        for order in [Order::Ascending, Order::Descending] {
            assert_eq!(reader.scan(&key(20), &end, order, 9).unwrap().rows.len(), 1);
        }
        let refreshed = crate::mvcc::refresh(
            &snapshot,
            (b"own", &Owners::default()),
            ((&key(20), &end), &[]),
            ts(1),
            ts(9),
        );
        assert_eq!(refreshed.unwrap(), crate::mvcc::Refreshed::Changed(key(20)));
        assert!(watched.1.lock().unwrap().is_empty());
    }
}
