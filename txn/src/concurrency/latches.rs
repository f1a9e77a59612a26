//! Latches: while a latch is held, no conflicting request is evaluated or applied.
//!
//! Two requests conflict if their spans overlap and one of these is written. (Reads below a write's
//! timestamp could proceed, but that timestamp is known only after evaluation.) A request takes all
//! its latches at once and waits for all earlier conflicting requests, which rules out starvation
//! and deadlock.
//!
//! - LATCHES-1. Dropping the guard or the acquiring future releases the latches: a request may be
//!   cancelled at any await.
//! - LATCHES-2. A request enters all its shards while holding all their locks, so two requests have
//!   the same order in every shard. The later one counts the earlier one once, in their first
//!   common shard.
//! - LATCHES-3. A request that has [attached](LatchGuard::attach) or [published](LatchGuard::publish)
//!   its commit no longer blocks the requests that [pass](Passes) it. It takes each step under the
//!   locks of all its shards, so each of them stops counting it exactly once.
//! - LATCHES-4. A [scan that never waits](Latches::try_scan) enters one shard of its own kind, and then
//!   looks for writers. A writer enters its shards, and then looks for such scans. One of the two
//!   therefore sees the other: the scan gives up, or the writer waits.
//!
//! Bulk loads send concurrent requests with thousands of spans each, so conflict checks walk sorted
//! lists instead of comparing all pairs.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kv::keys::successor;
use smallvec::{Array, SmallVec};
use tokio::sync::oneshot;

use super::proposed::{Passes, ProposedCommit};
use super::shards::{SHARDS_MAX, ShardSet, Shards};
use crate::sync::{Mutex, MutexGuard};

/// A span that a request reads or writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LatchSpan {
    /// First key.
    pub start: Bytes,
    /// End key, exclusive. Empty if the span has only its first key.
    pub end: Bytes,
    /// Written, or only read.
    pub write: bool,
}

impl LatchSpan {
    /// The span of one key.
    pub fn key(key: Bytes, write: bool) -> Self {
        LatchSpan { start: key, end: Bytes::new(), write }
    }

    /// Returns whether all its keys are below `key`.
    pub fn is_before(&self, key: &[u8]) -> bool {
        if self.end.is_empty() { *self.start < *key } else { *self.end <= *key }
    }

    fn exclusive_end(&self) -> Bytes {
        if self.end.is_empty() { successor(&self.start) } else { self.end.clone() }
    }
}

/// The latches of one request: on its keys first, and then on its records.
pub(crate) type Guards = SmallVec<[LatchGuard; 2]>;

/// The latches of a node: in each shard the requests, held and waiting, by order of arrival.
#[derive(Clone, Debug, Default)]
pub struct Latches(Arc<Table>);

#[derive(Debug, Default)]
struct Table {
    shards: Shards<Vec<Arc<Request>>>,
    /// The bits of the shards that have a request which writes. Each changes under its shard's
    /// lock.
    written: AtomicU32,
    /// See LATCHES-4. The hint is their number.
    scans: Shards<Scans>,
}

#[derive(Debug, Default)]
struct Scans {
    running: Vec<Scan>,
    last_id: u64,
}

#[derive(Debug)]
struct Scan {
    id: u64,
    span: LatchSpan,
    /// The writers that count it as a blocker.
    blocked: Vec<Arc<Request>>,
}

/// The read latch of [`Latches::try_scan`]. Released on drop.
#[derive(Debug)]
pub(crate) struct ScanGuard<'l> {
    scans: &'l Shards<Scans>,
    shard: usize,
    id: u64,
}

/// The spans of a request: two lists, each ascending and without overlaps.
#[derive(Debug, Default)]
struct Footprint {
    reads: SmallVec<[LatchSpan; 1]>,
    writes: SmallVec<[LatchSpan; 2]>,
}

#[derive(Debug)]
struct Request {
    spans: Footprint,
    shards: ShardSet,
    /// Earlier conflicting requests that are still there.
    blockers: AtomicUsize,
    /// The number of its guards.
    guards: AtomicUsize,
    wake: Mutex<Option<oneshot::Sender<()>>>,
    passes: Passes,
    /// It proposes nothing, and so leaves as soon as it is evaluated.
    is_brief: bool,
    proposed: OnceLock<ProposedCommit>,
    is_published: AtomicBool,
}

impl Request {
    /// Returns whether the requests conflict and this is their first common shard (LATCHES-2).
    fn conflicts_in(&self, other: &Request, shard: usize) -> bool {
        self.shards.meets_first_in(other.shards, shard) && self.spans.conflicts(&other.spans)
    }

    /// Returns whether this request need not wait for an `earlier` one that it conflicts with
    /// (LATCHES-3).
    fn may_pass(&self, earlier: &Request) -> bool {
        let is_published = earlier.is_published.load(Ordering::Acquire);
        earlier.proposed.get().is_some_and(|commit| self.passes.includes(commit, is_published))
    }

    /// Returns whether the wait for an `earlier` request may last until the store has taken its
    /// proposal. A commit that passes others is small, and is attached before it is proposed.
    fn awaits_proposal_of(&self, earlier: &Request) -> bool {
        let ends_at_attachment =
            (self.passes, earlier.passes) == (Passes::Unpublished, Passes::All);
        !(earlier.is_brief || ends_at_attachment)
    }

    fn writes(&self) -> bool {
        !self.spans.writes.is_empty()
    }

    /// Stops counting one blocker.
    fn unblock(&self) {
        if self.blockers.fetch_sub(1, Ordering::AcqRel) == 1
            && let Some(wake) = self.wake().take()
        {
            let _ = wake.send(());
        }
    }

    fn wake(&self) -> MutexGuard<'_, Option<oneshot::Sender<()>>> {
        self.wake.lock().expect("lock poisoned")
    }
}

/// Held latches. Released on drop.
#[derive(Debug)]
pub struct LatchGuard {
    latches: Latches,
    request: Arc<Request>,
    /// The request met others that it may have passed.
    may_have_passed: bool,
    /// It had to wait for a proposal, and not just for an evaluation.
    pub(crate) awaits_proposal: bool,
}

/// A request that has attached its commit, and was passed.
#[derive(Clone, Debug)]
pub(crate) struct Predecessor(Arc<Request>);

impl Predecessor {
    pub(crate) fn commit(&self) -> &ProposedCommit {
        self.0.proposed.get().expect("only a request with a commit is passed")
    }
}

impl Latches {
    /// Creates latches with about this many shards.
    pub(crate) fn new(shards: usize) -> Self {
        Latches(Arc::new(Table { shards: Shards::new(shards), ..Table::default() }))
    }

    /// Waits until all conflicting requests that came before are gone.
    #[kv::boxed]
    pub async fn acquire(&self, spans: Vec<LatchSpan>) -> LatchGuard {
        let (guard, wait) = self.enter(&spans);
        if let Some(wait) = wait {
            // The sender lives as long as the entry, and the entry as long as the guard.
            let _ = wait.await;
        }
        guard
    }

    /// Returns whether any request holds or awaits a write latch on the key.
    pub(crate) fn is_written(&self, key: &[u8]) -> bool {
        self.0.shards.of(key).iter().any(|request| {
            let writes = &request.spans.writes;
            let next = writes.get(writes.partition_point(|span| span.is_before(key)));
            next.is_some_and(|span| span.start <= key)
        })
    }

    /// Returns the smallest span that covers all held or awaited write latches overlapping
    /// `[start, end)`. It may extend beyond these bounds.
    pub(crate) fn written_within(&self, start: &[u8], end: &[u8]) -> Option<(Bytes, Bytes)> {
        let mut cover: Option<(Bytes, Bytes)> = None;
        let shards = self.0.shards.of_span(start, end).bits();
        let written = ShardSet::of_bits(shards & self.0.written.load(Ordering::SeqCst));
        for requests in self.0.shards.each(written) {
            for writes in requests.iter().map(|request| &request.spans.writes) {
                let writes = &writes[writes.partition_point(|span| span.is_before(start))..];
                let writes = &writes[..writes.partition_point(|span| span.start < end)];
                if let (Some(first), Some(last)) = (writes.first(), writes.last()) {
                    let from = first.start.clone();
                    let to = last.exclusive_end();
                    cover = Some(match cover {
                        Some((low, high)) => (low.min(from), high.max(to)),
                        None => (from, to),
                    });
                }
            }
        }
        cover
    }

    /// Latches a half-open span for a read, unless a writer holds or awaits a part of it. Unlike
    /// [`Latches::enter`], it locks only the shards that have writers, and one at a time
    /// (LATCHES-4).
    pub(crate) fn try_scan(&self, start: &Bytes, end: &Bytes) -> Option<ScanGuard<'_>> {
        let scans = &self.0.scans;
        let shard = self.0.scans.number_of(start);
        let guard = {
            let Scans { running, last_id } = &mut *scans.numbered(shard);
            *last_id += 1;
            let span = LatchSpan { start: start.clone(), end: end.clone(), write: false };
            running.push(Scan { id: *last_id, span, blocked: Vec::new() });
            scans.set_hint(shard, running.len() as u64);
            ScanGuard { scans, shard, id: *last_id }
        };
        self.written_within(start, end).is_none().then_some(guard)
    }

    /// Makes a writer that has entered its shards wait for the scans that it overlaps (LATCHES-4).
    /// Returns their number, and their shards, which must stay locked until the writer has counted
    /// them.
    fn meet_scans(&self, writer: &Arc<Request>) -> (usize, Vec<MutexGuard<'_, Scans>>) {
        self.0.written.fetch_or(writer.shards.bits(), Ordering::SeqCst);
        let mut blockers = 0;
        let mut held = Vec::new();
        for mut scans in self.0.scans.hinted(1) {
            let before = blockers;
            for scan in &mut scans.running {
                if overlap(std::slice::from_ref(&scan.span), &writer.spans.writes) {
                    scan.blocked.push(writer.clone());
                    blockers += 1;
                }
            }
            if blockers > before {
                held.push(scans);
            }
        }
        (blockers, held)
    }

    pub(crate) fn enter(&self, spans: &[LatchSpan]) -> (LatchGuard, Option<oneshot::Receiver<()>>) {
        self.enter_passing(spans, Passes::Nothing)
    }

    /// Like [`Latches::enter_passing`], for a request that neither waits nor proposes.
    pub(crate) fn try_enter(&self, spans: &[LatchSpan], passes: Passes) -> Option<LatchGuard> {
        let (guard, wait) = self.enter_as(spans, passes, true);
        wait.is_none().then_some(guard)
    }

    /// Like [`Latches::enter`], but waits for some requests only until it passes their commits.
    pub(crate) fn enter_passing(
        &self,
        spans: &[LatchSpan],
        passes: Passes,
    ) -> (LatchGuard, Option<oneshot::Receiver<()>>) {
        self.enter_as(spans, passes, passes == Passes::Unpublished)
    }

    fn enter_as(
        &self,
        spans: &[LatchSpan],
        passes: Passes,
        is_brief: bool,
    ) -> (LatchGuard, Option<oneshot::Receiver<()>>) {
        let shards = spans.iter().map(|span| match span.end.is_empty() {
            true => self.0.shards.of_key(&span.start),
            false => self.0.shards.of_span(&span.start, &span.end),
        });
        let request = Arc::new(Request {
            spans: Footprint::of(spans),
            shards: shards.fold(ShardSet::default(), ShardSet::union),
            blockers: AtomicUsize::new(0),
            guards: AtomicUsize::new(1),
            wake: Mutex::default(),
            passes,
            is_brief,
            proposed: OnceLock::new(),
            is_published: AtomicBool::new(false),
        });
        // Hold all shard locks until the request has entered every shard. Otherwise two requests
        // could each be first in one shard, and wait for each other (LATCHES-2).
        let mut held = [const { None }; SHARDS_MAX];
        let mut blockers = 0;
        let mut has_met = false;
        let mut awaits_proposal = false;
        for shard in request.shards.numbers() {
            let requests = held[shard].insert(self.0.shards.numbered(shard));
            for other in requests.iter().filter(|other| request.conflicts_in(other, shard)) {
                let blocks = !request.may_pass(other);
                blockers += usize::from(blocks);
                awaits_proposal |= blocks && request.awaits_proposal_of(other);
                has_met = true;
            }
            requests.push(request.clone());
        }
        let (scans, held_scans) =
            if request.writes() { self.meet_scans(&request) } else { (0, Vec::new()) };
        blockers += scans;
        let wait = (blockers > 0).then(|| {
            let (wake, wait) = oneshot::channel();
            request.blockers.store(blockers, Ordering::Release);
            *request.wake() = Some(wake);
            wait
        });
        // Unlock only now, or a blocker could leave before the count and the waker are set.
        drop(held_scans);
        drop(held);
        let may_have_passed = has_met && passes != Passes::Nothing;
        (LatchGuard { latches: self.clone(), request, may_have_passed, awaits_proposal }, wait)
    }
}

impl LatchGuard {
    /// Returns another guard. The latches are released with the last one.
    pub(crate) fn share(&self) -> LatchGuard {
        self.request.guards.fetch_add(1, Ordering::Relaxed);
        let latches = self.latches.clone();
        let request = self.request.clone();
        LatchGuard { latches, request, ..*self }
    }

    /// Attaches the holder's commit, and admits the requests that pass it already (LATCHES-3).
    ///
    /// # Panics
    /// When called twice.
    pub(crate) fn attach(&self, commit: ProposedCommit) {
        let attach = || self.request.proposed.set(commit).expect("a request has one commit");
        self.admit_after(attach, |passes| passes == Passes::Unpublished);
    }

    /// Returns the attached commit.
    pub(crate) fn commit(&self) -> Option<&ProposedCommit> {
        self.request.proposed.get()
    }

    /// Admits the other requests that pass the attached commit (LATCHES-3).
    ///
    /// # Panics
    /// When called twice, or without a commit.
    pub(crate) fn publish(&self) {
        let publish = || {
            let was_published = self.request.is_published.swap(true, Ordering::AcqRel);
            assert!(!was_published && self.commit().is_some(), "a commit is published once");
        };
        self.admit_after(publish, |passes| passes != Passes::Unpublished);
    }

    /// Takes a `step` of the commit, and unblocks the requests that await it and may then pass.
    fn admit_after(&self, step: impl FnOnce(), awaits: impl Fn(Passes) -> bool) {
        let mut held = [const { None }; SHARDS_MAX];
        for shard in self.request.shards.numbers() {
            held[shard] = Some(self.latches.0.shards.numbered(shard));
        }
        step();
        for (shard, requests) in held.iter().enumerate() {
            let Some(requests) = requests else { continue };
            for later in &requests[self.position_in(requests) + 1..] {
                if awaits(later.passes)
                    && later.may_pass(&self.request)
                    && self.request.conflicts_in(later, shard)
                {
                    later.unblock();
                }
            }
        }
    }

    /// Returns the requests that this one has passed and that still hold their latches. Call only
    /// after the wait for the latches.
    pub(crate) fn predecessors(&self) -> Vec<Predecessor> {
        let mut found = Vec::new();
        for shard in self.request.shards.numbers().filter(|_| self.may_have_passed) {
            let requests = self.latches.0.shards.numbered(shard);
            let earlier = requests[..self.position_in(&requests)].iter();
            let passed = earlier.filter(|earlier| self.request.conflicts_in(earlier, shard));
            found.extend(passed.cloned().map(Predecessor));
        }
        found
    }

    fn position_in(&self, requests: &[Arc<Request>]) -> usize {
        let at = requests.iter().position(|request| Arc::ptr_eq(request, &self.request));
        at.expect("a request is in its shards as long as it has its guard")
    }
}

impl Drop for LatchGuard {
    fn drop(&mut self) {
        if self.request.guards.fetch_sub(1, Ordering::AcqRel) > 1 {
            return;
        }
        for shard in self.request.shards.numbers() {
            let mut requests = self.latches.0.shards.numbered(shard);
            let at = self.position_in(&requests);
            requests.remove(at);
            if self.request.writes() && !requests.iter().any(|other| other.writes()) {
                self.latches.0.written.fetch_and(!(1 << shard), Ordering::SeqCst);
            }
            // Only later requests can have counted this one as a blocker.
            for later in &requests[at..] {
                if later.blockers.load(Ordering::Acquire) > 0
                    && !later.may_pass(&self.request)
                    && self.request.conflicts_in(later, shard)
                {
                    later.unblock();
                }
            }
        }
    }
}

impl Drop for ScanGuard<'_> {
    fn drop(&mut self) {
        let running = &mut self.scans.numbered(self.shard).running;
        let at = running.iter().position(|scan| scan.id == self.id);
        let scan = running.swap_remove(at.expect("a scan runs as long as it has its guard"));
        self.scans.set_hint(self.shard, running.len() as u64);
        scan.blocked.iter().for_each(|writer| writer.unblock());
    }
}

impl Footprint {
    fn of(spans: &[LatchSpan]) -> Self {
        Footprint { reads: Self::merged(spans, false), writes: Self::merged(spans, true) }
    }

    /// Returns the read spans or the `write` spans, sorted and without overlaps.
    fn merged<A: Array<Item = LatchSpan>>(spans: &[LatchSpan], write: bool) -> SmallVec<A> {
        let chosen = spans.iter().filter(|span| span.write == write);
        let mut list = SmallVec::<A>::with_capacity(chosen.clone().count());
        list.extend(chosen.cloned());
        list.sort_unstable_by(|a, b| (&a.start, &a.end).cmp(&(&b.start, &b.end)));
        list.dedup_by(|next, last| {
            let overlaps = !last.is_before(&next.start);
            // An empty end is the least. A single key that overlaps is covered already.
            if overlaps && last.end < next.end {
                last.end = next.end.clone();
            }
            overlaps
        });
        list
    }

    fn conflicts(&self, other: &Footprint) -> bool {
        overlap(&self.writes, &other.writes)
            || overlap(&self.writes, &other.reads)
            || overlap(&self.reads, &other.writes)
    }
}

/// Returns whether two ascending lists of disjoint spans overlap, skipping by binary search.
fn overlap(mut a: &[LatchSpan], mut b: &[LatchSpan]) -> bool {
    while let (Some(first), Some(other)) = (a.first(), b.first()) {
        if first.is_before(&other.start) {
            a = &a[a.partition_point(|span| span.is_before(&other.start))..];
        } else if other.is_before(&first.start) {
            b = &b[b.partition_point(|span| span.is_before(&first.start))..];
        } else {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use kv::clock::Timestamp;
    use kv::env::Rng;

    use super::*;
    use crate::testing::TestRng;

    fn span(start: &'static str, end: &'static str, write: bool) -> Vec<LatchSpan> {
        vec![LatchSpan { start: start.into(), end: end.into(), write }]
    }

    #[test]
    fn reads_share_and_a_write_waits_its_turn() {
        let latches = Latches::default();
        let read = latches.acquire(span("a", "c", false)).now_or_never().unwrap();
        let shared = latches.acquire(span("b", "d", false)).now_or_never().unwrap();
        let mut write = Box::pin(latches.acquire(span("b", "b\0", true)));
        assert!(write.as_mut().now_or_never().is_none());
        // A later read does not overtake the waiting write, but a request for other keys does.
        let mut late = Box::pin(latches.acquire(span("a", "c", false)));
        assert!(late.as_mut().now_or_never().is_none());
        assert!(latches.acquire(span("x", "y", true)).now_or_never().is_some());
        drop(read);
        assert!(write.as_mut().now_or_never().is_none());
        drop(shared);
        let write = write.now_or_never().unwrap();
        assert!(late.as_mut().now_or_never().is_none());
        drop(write);
        assert!(late.now_or_never().is_some());
    }

    #[test]
    fn conflicts_match_pairwise_comparison() {
        let rng = TestRng::new(3);
        let spans = || -> Vec<LatchSpan> {
            let span = |_| {
                let start = b'a' + rng.below(20) as u8;
                let end = match rng.below(5) as u8 {
                    0 => vec![],
                    1 => vec![start, 0],
                    wide => vec![start + wide - 1],
                };
                LatchSpan { start: vec![start].into(), end: end.into(), write: rng.below(3) == 0 }
            };
            (0..rng.below(5)).map(span).collect()
        };
        for _ in 0..5_000 {
            let (a, b) = (spans(), spans());
            let meets = |a: &LatchSpan, b: &LatchSpan| {
                (a.write || b.write) && a.start < b.exclusive_end() && b.start < a.exclusive_end()
            };
            let expected = a.iter().any(|a| b.iter().any(|b| meets(a, b)));
            assert_eq!(Footprint::of(&a).conflicts(&Footprint::of(&b)), expected, "{a:?} {b:?}");
        }
    }

    #[test]
    fn request_proceeds_once_earlier_conflicts_are_released() {
        let (rng, latches) = (TestRng::new(5), Latches::default());
        let span = |_| {
            let start = b'a' + rng.below(20) as u8;
            let end = if rng.below(8) == 0 { vec![start + 3] } else { vec![start, 0] };
            LatchSpan { start: vec![start].into(), end: end.into(), write: rng.below(2) == 0 }
        };
        let mut there = Vec::new();
        for _ in 0..5_000 {
            let spans: Vec<_> = (0..=rng.below(4)).map(span).collect();
            there.push((Footprint::of(&spans), latches.enter(&spans)));
            if there.len() > 8 {
                there.remove(rng.below(8) as usize);
            }
            for (at, (spans, (_, wait))) in there.iter().enumerate() {
                let is_blocked = there[..at].iter().any(|(earlier, _)| earlier.conflicts(spans));
                assert_eq!(wait.as_ref().is_some_and(|wait| wait.is_empty()), is_blocked);
            }
        }
    }

    #[test]
    fn only_passing_requests_proceed_behind_a_published_commit() {
        let (rng, latches) = (TestRng::new(7), Latches::default());
        let ts = || Timestamp::from_raw(rng.below(4));
        let span = |_| {
            let start = b'a' + rng.below(6) as u8;
            let end = if rng.below(8) == 0 { vec![start + 3] } else { vec![start, 0] };
            LatchSpan { start: vec![start].into(), end: end.into(), write: rng.below(4) > 0 }
        };
        let (mut there, mut passed) = (Vec::new(), 0);
        for _ in 0..5_000 {
            let spans: Vec<_> = (0..=rng.below(3)).map(span).collect();
            let passes = [Passes::Nothing, Passes::UpTo(ts()), Passes::All, Passes::Unpublished];
            let passes = passes[rng.below(4) as usize];
            there.push((latches.enter_passing(&spans, passes), None));
            if there.len() > 6 {
                there.remove(rng.below(6) as usize);
            }
            let chosen = rng.below(there.len() as u64) as usize;
            let ((guard, wait), published) = &mut there[chosen];
            if published.is_none() && wait.as_ref().is_none_or(|wait| !wait.is_empty()) {
                match guard.commit() {
                    None => guard.attach(ProposedCommit { ts: ts(), ..Default::default() }),
                    Some(commit) => {
                        *published = Some(commit.ts);
                        guard.publish();
                    }
                }
            }
            for (at, ((guard, wait), _)) in there.iter().enumerate() {
                let earlier = there[..at].iter();
                let earlier =
                    earlier.filter(|it| it.0.0.request.spans.conflicts(&guard.request.spans));
                let is_blocked = earlier.clone().any(|it| match (guard.request.passes, it.1) {
                    (Passes::Unpublished, _) => it.0.0.commit().is_none(),
                    (Passes::Nothing, _) | (_, None) => true,
                    (Passes::UpTo(limit), Some(ts)) => ts > limit,
                    (Passes::All, Some(_)) => false,
                });
                assert_eq!(wait.as_ref().is_some_and(|wait| wait.is_empty()), is_blocked);
                if !is_blocked {
                    assert_eq!(guard.predecessors().len(), earlier.count());
                    passed += guard.predecessors().len();
                }
            }
        }
        assert!(passed > 100, "{passed}");
    }

    #[test]
    fn a_scan_yields_to_earlier_writers_and_blocks_later_ones() {
        let latches = Latches::default();
        let scan =
            |start: &'static str, end: &'static str| latches.try_scan(&start.into(), &end.into());
        let (reader, _) = latches.enter(&span("c", "c\0", false));
        let (one, two) = (scan("a", "d").unwrap(), scan("b", "e").unwrap());
        assert!(latches.enter(&span("e", "f", true)).1.is_none(), "it lies beside them");
        let (writer, wait) = latches.enter(&span("c", "c\0", true));
        let mut wait = wait.unwrap();
        assert!(scan("a", "d").is_none() && scan("d", "z").is_some());
        drop((reader, one));
        assert!(wait.try_recv().is_err());
        drop(two);
        assert!(wait.try_recv().is_ok());
        // A shard counts as written until its last writer has left.
        drop(latches.enter(&span("x", "y", true)));
        assert!(scan("a", "d").is_none());
        drop(writer);
        // Without writers, a scan needs none of the shards that other requests enter.
        let _locked: Vec<_> = latches.0.shards.each(ShardSet::ALL).collect();
        assert!(scan("a", "d").is_some());
    }

    /// LATCHES-4.
    #[test]
    fn scans_and_writers_exclude_each_other_in_any_order_of_threads() {
        use shuttle::thread::{sleep, spawn};
        let scanned = Arc::new(AtomicUsize::new(0));
        let all_scanned = scanned.clone();
        crate::sync::in_orders(1_000, move || {
            let (latches, writers) = (Latches::default(), Arc::new(AtomicUsize::new(0)));
            let thread = |(start, end, write): (&'static str, &'static str, bool)| {
                let (latches, writers, scanned) =
                    (latches.clone(), writers.clone(), scanned.clone());
                spawn(move || {
                    if write {
                        let _guard =
                            shuttle::future::block_on(latches.acquire(span(start, end, true)));
                        writers.fetch_add(1, Ordering::SeqCst);
                        sleep(std::time::Duration::ZERO);
                        writers.fetch_sub(1, Ordering::SeqCst);
                    } else if let Some(_guard) = latches.try_scan(&start.into(), &end.into()) {
                        for _ in 0..5 {
                            assert_eq!(writers.load(Ordering::SeqCst), 0);
                            sleep(std::time::Duration::ZERO);
                        }
                        scanned.fetch_add(1, Ordering::SeqCst);
                    }
                })
            };
            let all = [("a", "x", false), ("b", "y", false), ("k", "k\0", true), ("m", "p", true)];
            all.map(thread).into_iter().for_each(|thread| thread.join().unwrap());
        });
        assert!(all_scanned.load(Ordering::SeqCst) > 100);
    }

    #[test]
    fn a_vanished_request_releases_its_latches_held_or_not() {
        let latches = Latches::default();
        let held = latches.acquire(span("a", "b", true)).now_or_never().unwrap();
        let mut waiting = Box::pin(latches.acquire(span("a", "b", true)));
        assert!(waiting.as_mut().now_or_never().is_none());
        let mut last = Box::pin(latches.acquire(span("a", "b", true)));
        assert!(last.as_mut().now_or_never().is_none());
        drop(waiting);
        drop(held);
        assert!(last.now_or_never().is_some());
        assert!(latches.0.shards.each(ShardSet::ALL).all(|requests| requests.is_empty()));
    }
}
