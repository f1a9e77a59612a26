//! The list of recent writes: tells a `Changes` request which keys to read, so that it need not scan.
//!
//! A *section* is a span that a request has lately read the changes of. Writes within a section are
//! listed, and others cost one atomic load. The list holds only keys. Values, old versions and range
//! tombstones come from the snapshot, so a key that is listed needlessly changes no result.
//!
//! - RECENT-WRITES-1. Each key of a section whose newest version is above `complete_from` is listed
//!   at or above that version's timestamp, or lies in such a run. Evicting an entry raises
//!   `complete_from`. A request that starts below it does not use the section.
//! - RECENT-WRITES-2. Each key of a section that has an intent is listed, however old the intent
//!   is. It may still commit at any later timestamp, and it counts as a change before it is
//!   resolved. A request lists an open transaction's many intents as one [`IntentSpan`], so that an
//!   idle transaction costs later requests one read.
//! - RECENT-WRITES-3. A section is used only in the [`LeaseEpoch`] that it was read in, because only
//!   local proposals are listed. Lease changes, snapshots and merges end it. A split passes it to
//!   both sides.
//! - RECENT-WRITES-4. A writer lists its keys before it proposes, and keeps its latches while it
//!   may apply. A request uses and renews a section under a read latch, and passes no proposal.
//!   RECENT-WRITES-1 and RECENT-WRITES-2 thus hold for the keys that it has latched. Only such a
//!   request unlists an intent.
//! - RECENT-WRITES-5. The versions take at most half of the capacity, and sections and intents the
//!   other half.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv::api::{BatchOp, Eval, RangeEvent, WriteBatch};
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::RangeId;
use kv::keys::Space;
use kv::mutant::Mutant;
use kv::range::bulk::Bulk;
use kv::range::descriptor::RangeDescriptor;

use super::column_cache::{LeaseEpoch, OPS_PER_LOCK};
use super::newest::{SLOTS, slot_of, ts_of};
use crate::mvcc::{Candidates, IntentSpan, MAX_CHANGED_KEYS, Seen};
use crate::sync::{Mutex, MutexGuard};

/// Approximate bookkeeping cost of a key, a run or a section.
const ENTRY_BYTES: usize = 160;
/// The most ingested runs that are listed. A request for changed keys looks at each.
const MAX_RUNS: usize = 256;
/// A section that no request has read for this long is dropped, within as long again.
const MAX_UNREAD: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct Section {
    end: Bytes,
    epoch: LeaseEpoch,
    complete_from: Timestamp,
    /// No listed write is above it, including intents and range tombstones.
    newest: Timestamp,
    /// By the monotonic clock.
    read_at: Duration,
}

#[derive(Default)]
struct State {
    /// Disjoint, by start key.
    sections: BTreeMap<Bytes, Section>,
    /// The keys within sections that may have an intent.
    intents: BTreeSet<Bytes>,
    /// The other intents within sections.
    intent_spans: Vec<IntentSpan>,
    section_bytes: usize,
    /// Each written key once, with its highest timestamp.
    by_key: BTreeMap<Bytes, Timestamp>,
    by_time: BTreeSet<(Timestamp, Bytes)>,
    /// The timestamps and spans of ingested runs, in the order of their proposals.
    runs: VecDeque<(Timestamp, Bytes, Bytes)>,
    version_bytes: usize,
    next_sweep: Duration,
}

fn cost(key: &[u8]) -> usize {
    ENTRY_BYTES + key.len()
}

impl State {
    /// Returns the start of the section that contains `key`, or else `key`.
    fn start_of<'k>(&'k self, key: &'k Bytes) -> &'k Bytes {
        let before = self.sections.range::<Bytes, _>(..=key).next_back();
        before.filter(|(_, section)| *key < section.end).map_or(key, |(start, _)| start)
    }

    fn section_of(&mut self, key: &Bytes) -> Option<&mut Section> {
        let (_, section) = self.sections.range_mut::<Bytes, _>(..=key).next_back()?;
        (*key < section.end).then_some(section)
    }

    fn overlapping(&mut self, start: &Bytes, end: &Bytes) -> impl Iterator<Item = &mut Section> {
        let first = self.start_of(start).clone();
        self.sections.range_mut::<Bytes, _>(&first..end).map(|(_, section)| section)
    }

    /// Iterates over the adjacent sections within a span, from the one that contains its start.
    fn adjacent<'s>(
        &'s self,
        start: &'s Bytes,
        end: &'s Bytes,
    ) -> impl Iterator<Item = &'s Section> {
        let mut next = self.start_of(start);
        let sections = self.sections.range::<Bytes, _>(next..end);
        sections.map_while(move |(start, section)| {
            (start == std::mem::replace(&mut next, &section.end)).then_some(section)
        })
    }

    fn insert(&mut self, start: Bytes, section: Section) {
        // The end key is about as long as the start key.
        self.section_bytes += 2 * cost(&start);
        self.sections.insert(start, section);
    }

    /// Divides the section that `key` lies inside of.
    fn cut(&mut self, key: &Bytes) {
        if let Some((_, left)) = self.sections.range_mut::<Bytes, _>(..key).next_back()
            && *key < left.end
        {
            let right = left.clone();
            let key = Bytes::copy_from_slice(key);
            left.end = key.clone();
            self.insert(key, right);
        }
    }

    /// Removes a span from the sections. Its versions stay listed until they are evicted.
    fn remove(&mut self, start: &Bytes, end: &Bytes) {
        self.cut(start);
        self.cut(end);
        while let Some((key, _)) = self.sections.range::<Bytes, _>(start..end).next() {
            let key = key.clone();
            self.section_bytes -= 2 * cost(&key);
            self.sections.remove(&key);
        }
        while let Some(key) = self.intents.range::<Bytes, _>(start..end).next().cloned() {
            self.section_bytes -= cost(&key);
            self.intents.remove(&key);
        }
        let overlaps = |span: &mut IntentSpan| span.start < end && *start < span.end;
        for span in Vec::from_iter(self.intent_spans.extract_if(.., overlaps)) {
            self.section_bytes -= 2 * cost(&span.start);
            let sides = [span.within(&span.start, start), span.within(end, &span.end)];
            sides.into_iter().flatten().for_each(|side| self.add_intent_span(side));
        }
    }

    fn add_intent_span(&mut self, span: IntentSpan) {
        self.section_bytes += 2 * cost(&span.start);
        self.intent_spans.push(span);
    }

    fn remove_section_of(&mut self, key: &Bytes) {
        let start = self.start_of(key).clone();
        if let Some(end) = self.sections.get(&start).map(|section| section.end.clone()) {
            self.remove(&start, &end);
        }
    }

    fn add_intent(&mut self, key: &Bytes) {
        if !self.intents.contains(key) {
            self.section_bytes += cost(key);
            // Copy the key, which may share a large message buffer.
            self.intents.insert(Bytes::copy_from_slice(key));
        }
    }

    fn add_version(&mut self, key: &Bytes, ts: Timestamp) {
        let key = match self.by_key.get_key_value(key) {
            Some((_, listed)) if ts <= *listed => return,
            Some((key, listed)) => {
                let entry = (*listed, key.clone());
                self.by_time.remove(&entry);
                entry.1
            }
            None => {
                self.version_bytes += cost(key);
                Bytes::copy_from_slice(key)
            }
        };
        self.by_key.insert(key.clone(), ts);
        self.by_time.insert((ts, key));
    }

    /// Returns the ascending keys of a span that are listed above `from`. If there are many, also
    /// returns the key from which they were left out.
    fn written(
        &self,
        (start, end): (&Bytes, &Bytes),
        from: Timestamp,
    ) -> (Vec<Bytes>, Option<Bytes>) {
        // Both indexes have the answer. Walking them in step costs twice the shorter walk.
        let mut by_time = self.by_time.range((from.next(), Bytes::new())..);
        let mut keys = Vec::new();
        let mut recent = Vec::new();
        let mut rest = None;
        for (key, ts) in self.by_key.range::<Bytes, _>(start..end) {
            let Some((_, next)) = by_time.next() else {
                recent.sort_unstable();
                keys = recent;
                break;
            };
            recent.extend((start <= next && next < end).then_some(next));
            if keys.len() == MAX_CHANGED_KEYS {
                rest = Some(key.clone());
                break;
            }
            keys.extend((*ts > from).then_some(key));
        }
        (keys.into_iter().cloned().collect(), rest)
    }

    /// Passes the sections of a split range to its sides (RECENT-WRITES-3).
    fn split(&mut self, left: &RangeDescriptor, right: &RangeDescriptor) {
        self.cut(&right.start);
        for side in [left, right] {
            // The others have ended already.
            self.overlapping(&side.start, &side.end).for_each(|it| _ = it.epoch.split(left, side));
        }
    }
}

/// The recent writes of a node's ranges.
pub(super) struct RecentWrites {
    env: Env,
    /// Whether any range with this slot has a section. Changes under the state's lock.
    followed: Box<[AtomicBool]>,
    state: Mutex<State>,
    capacity: usize,
}

impl RecentWrites {
    pub(super) fn new(env: Env, capacity: usize) -> Self {
        let followed = (0..SLOTS).map(|_| AtomicBool::new(false)).collect();
        RecentWrites { env, followed, state: Mutex::default(), capacity }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    fn is_followed(&self, range: RangeId) -> &AtomicBool {
        &self.followed[slot_of(range)]
    }

    fn epoch(&self, eval: &Eval) -> LeaseEpoch {
        let is_ignored = self.env.mutation(Mutant::ListSurvivesLease);
        let lease_sequence = if is_ignored { 0 } else { eval.lease.sequence };
        LeaseEpoch {
            range: eval.descriptor.id(),
            lease_sequence,
            generation: eval.descriptor.generation,
        }
    }

    /// Lists the keys of a latched batch, before it is proposed (RECENT-WRITES-4).
    pub(super) fn note(&self, range: RangeId, batch: &WriteBatch) {
        if !self.is_followed(range).load(Ordering::SeqCst) {
            return;
        }
        let now = self.env.clock.monotonic();
        for ops in batch.ops.chunks(OPS_PER_LOCK) {
            let mut state = self.state();
            self.sweep(&mut state, now);
            // Most keys lie outside all sections, which one search shows for all of them.
            let meets = |(first, last): (&Bytes, &Bytes)| {
                let before = state.sections.range::<Bytes, _>(..=last).next_back();
                before.is_some_and(|(_, section)| *first < section.end)
            };
            if kv::keys::bounds(ops.iter().map(|op| &op.key)).is_some_and(meets)
                || ops.iter().any(|op| op.span_end().is_some())
            {
                ops.iter().for_each(|op| self.note_op(&mut state, op));
            }
        }
        if let Some(Bulk::Ingest(ingested)) = &batch.bulk {
            let (ts, run, mut state) = (ts_of(&ingested.value_prefix), &ingested.run, self.state());
            let sections = state.overlapping(&run.start, &run.end);
            if sections.map(|section| section.newest = section.newest.max(ts)).count() > 0 {
                let [start, end] = [&run.start, &run.end].map(|key| Bytes::copy_from_slice(key));
                state.version_bytes += cost(&start) + cost(&end);
                state.runs.push_back((ts, start, end));
                self.shrink(&mut state, &run.start);
            }
        }
    }

    fn note_op(&self, state: &mut State, op: &BatchOp) {
        // Garbage collection removes only what no request may read.
        let Some(stored) = &op.value else { return };
        // Intents and range tombstones need only an upper bound, which saves decoding them.
        let latest = || self.env.clock.latest_write();
        if let Some(end) = op.span_end() {
            return state
                .overlapping(&op.key, &end)
                .for_each(|it| it.newest = it.newest.max(latest()));
        }
        // A version that goes to the history is below its key's newest, which RECENT-WRITES-1
        // covers.
        let is_intent = op.space == Space::Lock as u32;
        if !is_intent && op.space != Space::Data as u32 {
            return;
        }
        let Some(section) = state.section_of(&op.key) else { return };
        let ts = if is_intent { latest() } else { ts_of(stored) };
        section.newest = section.newest.max(ts);
        match is_intent {
            true if self.env.mutation(Mutant::ListOmitsIntents) => {}
            true => state.add_intent(&op.key),
            false => state.add_version(&op.key, ts),
        }
        self.shrink(state, &op.key);
    }

    /// Restores RECENT-WRITES-5 after the section of `key` has grown.
    fn shrink(&self, state: &mut State, key: &Bytes) {
        if state.section_bytes > self.capacity / 2 {
            // A section cannot do without one of its intents (RECENT-WRITES-2).
            state.remove_section_of(key);
        }
        while state.version_bytes > self.capacity / 2 || state.runs.len() > MAX_RUNS {
            let is_run_next = state.runs.len() > MAX_RUNS
                || state.by_time.first().is_none_or(|(oldest, _)| {
                    state.runs.front().is_some_and(|(ts, ..)| ts < oldest)
                });
            let raise = |section: &mut Section, ts: Timestamp| {
                if !self.env.mutation(Mutant::ListEvictsSilently) {
                    section.complete_from = section.complete_from.max(ts);
                }
            };
            if is_run_next {
                let (ts, start, end) = state.runs.pop_front().expect("only entries count as bytes");
                state.version_bytes -= cost(&start) + cost(&end);
                state.overlapping(&start, &end).for_each(|section| raise(section, ts));
            } else if let Some((ts, key)) = state.by_time.pop_first() {
                state.version_bytes -= cost(&key);
                state.by_key.remove(&key);
                state.section_of(&key).into_iter().for_each(|section| raise(section, ts));
            }
        }
    }

    /// Drops the sections that no request reads any more, so that their writers stop paying.
    fn sweep(&self, state: &mut State, now: Duration) {
        if now < state.next_sweep {
            return;
        }
        let unread = state.sections.iter().filter(|(_, it)| it.read_at + MAX_UNREAD <= now);
        for start in unread.map(|(start, _)| start.clone()).collect::<Vec<_>>() {
            state.remove_section_of(&start);
        }
        if state.sections.is_empty() {
            *state = State::default();
        }
        state.next_sweep = now + MAX_UNREAD;
        let slots: BTreeSet<_> =
            state.sections.values().map(|it| slot_of(it.epoch.range)).collect();
        for (slot, is_followed) in self.followed.iter().enumerate() {
            is_followed.store(slots.contains(&slot), Ordering::SeqCst);
        }
    }

    /// Returns what may have changed after `from` in the first part of a latched span, if the list
    /// is complete there.
    pub(super) fn candidates(
        &self,
        eval: &Eval,
        (start, end): (&Bytes, &Bytes),
        from: Timestamp,
    ) -> Option<Candidates> {
        let (epoch, state) = (self.epoch(eval), self.state());
        let complete = state.adjacent(start, end);
        let complete = complete.take_while(|it| it.epoch == epoch && it.complete_from <= from);
        let (reach, newest) =
            complete.map(|it| (&it.end, it.newest)).reduce(|a, b| (b.0, a.1.max(b.1)))?;
        let mut found = Candidates::nothing(reach.min(end));
        if newest > from {
            let (keys, rest) = state.written((start, &found.end), from);
            found.keys = keys;
            found.end = rest.unwrap_or(found.end);
            let runs =
                state.runs.iter().filter(|run| run.0 > from && run.1 < *end && *start < run.2);
            found.spans = runs.map(|(_, start, end)| (start.clone(), end.clone())).collect();
        }
        // The reader stops at the last one if there are too many.
        let intents = state.intents.range::<Bytes, _>(start..&found.end).take(MAX_CHANGED_KEYS + 1);
        found.intents = Some(intents.cloned().collect());
        let spans = state.intent_spans.iter().filter_map(|span| span.within(start, &found.end));
        found.intent_spans = spans.collect();
        Some(found)
    }

    /// Makes a section of a span whose changes an evaluation has read under its latch
    /// (RECENT-WRITES-4).
    pub(super) fn follow(&self, eval: &Eval, (start, end): (&Bytes, &Bytes), seen: &Seen) {
        let epoch = self.epoch(eval);
        let now = self.env.clock.monotonic();
        let mut state = self.state();
        self.sweep(&mut state, now);
        // Slower readers still need what the earlier sections had.
        let earlier = state.adjacent(start, end).take_while(|it| it.epoch == epoch);
        let earlier = earlier.map(|it| (&it.end, it.complete_from, it.newest));
        let (complete_from, newest) = match earlier.reduce(|a, b| (b.0, a.1.max(b.1), a.2.max(b.2)))
        {
            Some((reach, from, newest)) if reach >= end => (from.min(seen.after), newest),
            _ => (seen.after, Timestamp::ZERO),
        };
        let newest = seen.versions.iter().map(|(_, ts)| *ts).fold(newest, Timestamp::max);
        state.remove(start, end);
        let [start, end] = [start, end].map(|key| Bytes::copy_from_slice(key));
        state.insert(start.clone(), Section { end, epoch, complete_from, newest, read_at: now });
        self.is_followed(epoch.range).store(true, Ordering::SeqCst);
        seen.intents.iter().for_each(|key| state.add_intent(key));
        seen.intent_spans.iter().for_each(|span| state.add_intent_span(span.clone()));
        seen.versions.iter().for_each(|(key, ts)| state.add_version(key, *ts));
        self.shrink(&mut state, &start);
    }

    /// Returns true if no write to a span above `from` has been proposed here. It is only a hint,
    /// since the caller has neither a latch nor a lease.
    pub(super) fn is_quiet(&self, (start, end): (&Bytes, &Bytes), from: Timestamp) -> bool {
        let state = self.state();
        let quiet =
            state.adjacent(start, end).take_while(|it| it.newest.max(it.complete_from) <= from);
        quiet.last().is_some_and(|last| last.end >= *end)
    }

    /// Drops the sections that an event makes unusable (RECENT-WRITES-3).
    pub(super) fn end_epoch(&self, event: &RangeEvent) {
        let mut state = self.state();
        match event {
            RangeEvent::LeaseAcquired { .. } | RangeEvent::LeaseLost { .. }
                if self.env.mutation(Mutant::ListSurvivesLease) => {}
            RangeEvent::LeaseAcquired { descriptor, .. }
            | RangeEvent::LeaseLost { descriptor }
            | RangeEvent::Installed { descriptor }
            | RangeEvent::Merged { merged: descriptor, .. } => {
                state.remove(&descriptor.start, &descriptor.end);
            }
            RangeEvent::Split { left, right } => {
                state.split(left, right);
                let has_sections = state.overlapping(&right.start, &right.end).next().is_some();
                self.is_followed(right.id()).fetch_or(has_sections, Ordering::SeqCst);
            }
        }
    }

    /// Returns the approximate size of the list.
    pub(super) fn bytes(&self) -> usize {
        let state = self.state();
        state.section_bytes + state.version_bytes
    }
}
