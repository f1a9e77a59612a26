//! Tracks in-flight evaluations, to advance the closed timestamp and drain a lease safely.
//!
//! ```text
//!  request  begin ─▶ slot: writes at 70 or above ─▶ propose ─▶ in the log: slot released
//!  closed   60 ────▶ at most 69 ─────────────────────────────▶ as far as the lag allows
//! ```
//!
//! No new write occurs at or below the *closed timestamp*. The core attaches one to each command,
//! in log order, so a replica that applies it has all writes up to that time. Before a transfer,
//! the lease is *revoked*: new evaluations are refused and existing ones drain.
//!
//! - TRACKER-1. A new slot writes above the closed timestamp, which stays below every open write
//!   slot.
//! - TRACKER-2. The closed timestamp never regresses, even across other leaseholders, whose
//!   commands carry theirs.
//! - TRACKER-3. No slot is taken under a revoked lease, and none remains after draining.
//!
//! HAZARD: after a split, the right range's tracker does not know of requests that began on the
//! left. Only the transaction layer's latches cover those ([`crate::api::RangeObserver`]).
//!
//! Two buckets suffice: the older one holds back the closed timestamp, and the newer replaces it
//! when it empties. The delay is at most two evaluations, and a slot costs two additions.

use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use tokio::sync::Notify;

use super::cohort::Cohort;
use crate::clock::Timestamp;
use crate::ids::RangeId;
use crate::sync::{AtomicBool, AtomicU64, Mutex};

/// The in-flight evaluations on a local replica.
#[derive(Debug, Default)]
pub struct Tracker {
    open: AtomicU64,
    begun: AtomicU64,
    /// The applied GC threshold.
    gc_threshold: AtomicU64,
    /// Leases through this sequence are revoked.
    revoked: AtomicU64,
    /// End of the local lease as extended by store liveness.
    lasts: AtomicU64,
    /// A task is waiting for all slots to be released.
    is_awaited: AtomicBool,
    left: Notify,
    /// Whether `writers` has a cohort. Lets readers skip the lock otherwise.
    has_cohort: AtomicBool,
    writers: Mutex<Writers>,
}

#[derive(Debug, Default)]
struct Writers {
    closed: Timestamp,
    /// Number of the older bucket; the younger one has the next.
    oldest: u64,
    buckets: [Bucket; 2],
    /// The cohort and this range's ID. Set only while there are no writers.
    cohort: Option<(Arc<Cohort>, RangeId)>,
}

/// A count of write slots with a common lower bound.
#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    /// Lower bound on their write timestamps.
    min: Timestamp,
    count: u64,
}

/// Registers an evaluation until dropped.
#[derive(Debug)]
pub struct Slot {
    tracker: Arc<Tracker>,
    writer: Option<Writer>,
}

#[derive(Debug)]
struct Writer {
    min: Timestamp,
    bucket: u64,
}

impl Tracker {
    /// Takes a slot under lease sequence `lease`, or returns `None` if it is revoked. Writers pass
    /// `min_write_ts`, which is raised above the closed timestamp.
    pub fn enter(self: &Arc<Self>, lease: u64, min_write_ts: Option<Timestamp>) -> Option<Slot> {
        // Count first, then check. Revocation uses the opposite order.
        self.open.fetch_add(1, Ordering::SeqCst);
        self.begun.fetch_add(1, Ordering::Relaxed);
        let mut slot = Slot { tracker: self.clone(), writer: None };
        if self.is_revoked(lease) {
            return None;
        }
        slot.writer = min_write_ts.map(|ts| self.single().enter(ts));
        Some(slot)
    }

    /// Returns the number of evaluations, for statistics only.
    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::Relaxed)
    }

    /// Returns true if this lease sequence is revoked, regardless of its expiration.
    pub fn is_revoked(&self, lease: u64) -> bool {
        lease <= self.revoked.load(Ordering::SeqCst)
    }

    /// Blocks new evaluations under this lease sequence. Returns false if already revoked.
    pub fn revoke(&self, lease: u64) -> bool {
        let is_news = self.revoked.fetch_max(lease, Ordering::SeqCst) < lease;
        // Leave the cohort, which would otherwise keep extending the lease and closing timestamps.
        self.leave();
        is_news
    }

    /// Undoes [`Tracker::revoke`] after a transfer has definitely failed.
    pub fn restore(&self, lease: u64) {
        // If another was revoked meanwhile, that stays.
        let before = lease.saturating_sub(1);
        let order = Ordering::SeqCst;
        let _ = self.revoked.compare_exchange(lease, before, order, order);
    }

    /// Waits until no slot is open. Call only after [`Tracker::revoke`] returned true.
    pub async fn drained(&self) {
        self.is_awaited.store(true, Ordering::SeqCst);
        loop {
            // Register before checking, so that a slot released in between is not missed.
            let left = self.left.notified();
            if self.open.load(Ordering::SeqCst) == 0 {
                self.is_awaited.store(false, Ordering::SeqCst);
                return;
            }
            left.await;
        }
    }

    /// Advances the closed timestamp towards `target` as open slots allow, and returns it.
    pub fn close(&self, target: Timestamp) -> Timestamp {
        let mut writers = self.writers();
        let allowed = match writers.oldest().count {
            0 => target,
            _ => target.min(writers.oldest().min.prev().unwrap_or_default()),
        };
        let common = writers.cohort.as_ref().map(|(cohort, _)| cohort.closed());
        writers.closed = writers.closed.max(allowed).max(common.unwrap_or_default());
        writers.closed
    }

    /// Returns the GC threshold. New reads must be above it.
    pub fn gc_threshold(&self) -> Timestamp {
        Timestamp::from_raw(self.gc_threshold.load(Ordering::SeqCst))
    }

    /// Raises the GC threshold to at least `gc_threshold`.
    pub fn raise_gc_threshold(&self, gc_threshold: Timestamp) {
        self.gc_threshold.fetch_max(gc_threshold.raw(), Ordering::SeqCst);
    }

    /// Returns the end of the local lease as extended by store liveness.
    pub fn lasts(&self) -> Timestamp {
        // Read the cohort first: leaving copies its value here before clearing it.
        let common = match self.has_cohort.load(Ordering::SeqCst) {
            true => self.writers().cohort.as_ref().map(|(cohort, _)| cohort.lasts()),
            false => None,
        };
        Timestamp::from_raw(self.lasts.load(Ordering::SeqCst)).max(common.unwrap_or_default())
    }

    /// Extends the local lease to at least `ts`.
    pub fn last_until(&self, ts: Timestamp) {
        self.lasts.fetch_max(ts.raw(), Ordering::SeqCst);
    }

    /// Adopts a closed timestamp from another leaseholder or an earlier incarnation.
    pub fn learn(&self, ts: Timestamp) {
        let mut writers = self.writers();
        writers.closed = writers.closed.max(ts);
    }

    /// Ties the lease end and closed timestamp to `cohort`. Returns false if there are writers, the
    /// lease is revoked or the cohort is ahead (COHORT-2).
    pub(crate) fn join(&self, cohort: &Arc<Cohort>, range: RangeId, lease: u64) -> bool {
        let lasts = self.lasts();
        let mut writers = self.single();
        let joins = writers.buckets.iter().all(|bucket| bucket.count == 0)
            && !self.is_revoked(lease)
            && cohort.lasts() <= lasts
            && cohort.closed() <= writers.closed;
        writers.cohort = joins.then(|| (cohort.clone(), range));
        self.has_cohort.store(joins, Ordering::SeqCst);
        joins
    }

    /// Leaves its cohort, if it has one.
    pub(crate) fn leave(&self) {
        drop(self.single());
    }

    /// Leaves any cohort and returns the locked writers.
    fn single(&self) -> MutexGuard<'_, Writers> {
        let mut writers = self.writers();
        if let Some((cohort, range)) = writers.cohort.take() {
            let (lasts, closed) = cohort.leave(range);
            writers.closed = writers.closed.max(closed);
            self.last_until(lasts);
            self.has_cohort.store(false, Ordering::SeqCst);
        }
        writers
    }

    fn writers(&self) -> MutexGuard<'_, Writers> {
        self.writers.lock().expect("lock poisoned")
    }
}

impl Writers {
    fn oldest(&mut self) -> &mut Bucket {
        &mut self.buckets[(self.oldest % 2) as usize]
    }

    fn enter(&mut self, ts: Timestamp) -> Writer {
        let min = ts.max(self.closed.next());
        let oldest = self.oldest();
        // Later writers go to the younger bucket, so that the older one empties under steady load
        // and the closed timestamp advances.
        let bucket = match oldest.count == 0 || min <= oldest.min {
            true => self.oldest,
            false => self.oldest + 1,
        };
        let place = &mut self.buckets[(bucket % 2) as usize];
        place.min = if place.count == 0 { min } else { place.min.min(min) };
        place.count += 1;
        Writer { min, bucket }
    }

    fn leave(&mut self, writer: &Writer) {
        self.buckets[(writer.bucket % 2) as usize].count -= 1;
        if self.oldest().count == 0 {
            self.oldest += 1;
        }
    }
}

impl Slot {
    /// Returns the lowest allowed write timestamp, or zero for a read.
    pub fn min_write_ts(&self) -> Timestamp {
        self.writer.as_ref().map_or(Timestamp::ZERO, |writer| writer.min)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(writer) = &self.writer {
            self.tracker.writers().leave(writer);
        }
        let others = self.tracker.open.fetch_sub(1, Ordering::SeqCst) - 1;
        if others == 0 && self.tracker.is_awaited.load(Ordering::SeqCst) {
            self.tracker.left.notify_waiters();
        }
    }
}

#[cfg(test)]
mod threads;

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::env::Rng;
    use crate::sim::rng::Seeded;

    fn ts(raw: u64) -> Timestamp {
        Timestamp::from_raw(raw)
    }

    const RANGE: RangeId = RangeId(7);

    #[test]
    fn leaving_a_cohort_keeps_its_bounds_and_joining_gains_nothing() {
        let (tracker, cohort) = (Arc::new(Tracker::default()), Arc::new(Cohort::default()));
        let move_to = |closed| (cohort.close(ts(closed)), cohort.last_until(ts(closed + 5)));
        let times = || (tracker.close(ts(0)).raw(), tracker.lasts().raw());
        assert!(tracker.join(&cohort, RANGE, 1));
        let _reader = tracker.enter(1, None);
        move_to(10);
        assert_eq!((times(), cohort.take_left()), ((10, 15), vec![]));
        move_to(20);
        let writer = tracker.enter(1, Some(ts(1))).unwrap();
        assert_eq!((writer.min_write_ts(), cohort.take_left()), (ts(21), vec![RANGE]));
        assert!(!tracker.join(&cohort, RANGE, 1), "somebody writes");
        drop(writer);
        move_to(30);
        assert_eq!(times(), (20, 25));
        tracker.close(ts(30));
        assert!(!tracker.join(&cohort, RANGE, 1), "its lease is shorter");
        tracker.last_until(ts(35));
        assert!(tracker.join(&cohort, RANGE, 1));
        tracker.revoke(1);
        assert!(!tracker.join(&cohort, RANGE, 1), "its lease is revoked");
        move_to(40);
        assert_eq!((times(), cohort.take_left()), ((30, 35), vec![RANGE]));
    }

    /// Races leaving with closing (COHORT-1), which the single-threaded simulator cannot.
    #[test]
    fn writer_leaving_a_cohort_writes_above_its_closed_timestamp() {
        for _ in 0..2_000 {
            let (tracker, cohort) = (Arc::new(Tracker::default()), Arc::new(Cohort::default()));
            assert!(tracker.join(&cohort, RANGE, 1));
            std::thread::scope(|threads| {
                let writer = threads.spawn(|| tracker.enter(1, Some(ts(1))).unwrap());
                let stays_at = |closed: &u64| {
                    let was_done = writer.is_finished();
                    cohort.close(ts(*closed));
                    let stays = cohort.take_left().is_empty();
                    assert!(!(stays && was_done), "it has left without saying so");
                    stays
                };
                let promised = (1..u64::MAX).take_while(stays_at).last().unwrap_or(0);
                assert!(ts(promised) < writer.join().unwrap().min_write_ts());
            });
        }
    }

    #[test]
    fn closed_timestamp_stays_below_writers() {
        for seed in 0..200 {
            let rng = Seeded::new(seed);
            let tracker = Arc::new(Tracker::default());
            let mut slots: Vec<Slot> = Vec::new();
            let mut before = Timestamp::ZERO;
            for now in 0..200 {
                match rng.below(3) {
                    0 => {
                        let slot = tracker.enter(1, Some(ts(now.max(5) - rng.below(5)))).unwrap();
                        assert!(slot.min_write_ts() > before, "seed {seed}");
                        slots.push(slot);
                    }
                    1 if !slots.is_empty() => {
                        drop(slots.swap_remove(rng.below(slots.len() as u64) as usize));
                    }
                    _ => {
                        let closed = tracker.close(ts(now));
                        assert!(closed >= before, "seed {seed}");
                        let oldest = slots.iter().map(Slot::min_write_ts).min();
                        assert!(oldest.is_none_or(|oldest| closed < oldest), "seed {seed}");
                        before = closed;
                    }
                }
            }
            slots.clear();
            assert_eq!(tracker.close(ts(500)), ts(500), "nobody holds it up");
            assert_eq!(tracker.enter(1, Some(ts(7))).unwrap().min_write_ts(), ts(501));
            tracker.learn(ts(600));
            assert_eq!(tracker.close(ts(550)), ts(600), "what is closed stays closed");
        }
    }

    #[test]
    fn later_writers_delay_closing_by_at_most_two_generations() {
        let tracker = Arc::new(Tracker::default());
        let mut last = tracker.enter(1, Some(ts(1))).unwrap();
        for now in 2..100 {
            // Keep one writer open at all times.
            let next = tracker.enter(1, Some(ts(now))).unwrap();
            drop(std::mem::replace(&mut last, next));
            assert!(tracker.close(ts(now)) >= ts(now - 2));
        }
    }

    #[test]
    fn revoked_lease_rejects_new_evaluations_and_drains_running_ones() {
        let tracker = Arc::new(Tracker::default());
        let (reader, writer) = (tracker.enter(3, None), tracker.enter(3, Some(ts(9))));
        assert!(tracker.revoke(3) && !tracker.revoke(3));
        assert!(tracker.enter(3, None).is_none() && tracker.enter(2, None).is_none());
        let mut drained = Box::pin(tracker.drained());
        assert!((&mut drained).now_or_never().is_none());
        drop(reader);
        assert!((&mut drained).now_or_never().is_none());
        drop(writer);
        assert!(drained.now_or_never().is_some());
        // This node's next lease, after another node held sequence 4.
        assert!(tracker.enter(5, None).is_some());
        tracker.restore(3);
        assert!(tracker.enter(3, None).is_some());
        assert!(tracker.revoke(5));
        tracker.restore(3);
        assert!(tracker.enter(5, None).is_none(), "that was another one");
    }
}
