//! The hybrid logical clock.
//!
//! [`Clock::now`] strictly increases within a process. It is never below a timestamp that
//! [`Clock::update`] accepted, or below this node's *steady time*.
//!
//! Steady time follows the wall clock while that advances with the monotonic clock. It ignores
//! jumps beyond the maximum offset in either direction, because timestamps could never return from
//! a wrong future time. The other nodes decide which time is right ([`peers`]):
//!
//! - CLOCK-1. A node follows a jump that a majority of wall clocks also made, and ignores one that
//!   a majority's steady time contradicts. A single node follows a jump that persists for a minute.
//! - CLOCK-2. After a forward jump, the node does not serve until that is decided
//!   ([`Clock::distrust`]). It may have been suspended, along with its monotonic clock, while its
//!   leases expired.
//! - CLOCK-3. A node stops if its steady time agrees with no majority ([`Clock::complaint`]).
//!
//! Every request reads the clock, so only the first reading of a millisecond takes its locks:
//!
//! - CLOCK-4. Later ones reuse its verdict, if it found no jump and no disagreement, both physical
//!   clocks still show that millisecond, and nothing has locked the state since.
//!
//! A timestamp has 42 bits of milliseconds since hlc-gen's epoch and a 22-bit counter. hlc-gen
//! generates timestamps. This module checks drift, because hlc-gen's check cannot be skipped when
//! restoring a persisted bound.
//!
//! HAZARD: uncertainty intervals, leases and the single-key guarantee assume that no two clocks
//! differ by more than [`Clock::max_offset`]. Messages from further ahead are rejected.

mod peers;
mod source;
mod timestamp;
mod watermark;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use hlc_gen::source::ManualClock;
use hlc_gen::{HlcGenerator, HlcTimestamp};

pub use peers::ClockReading;
pub use source::TimeSource;
pub use timestamp::Timestamp;
pub use watermark::WatermarkStore;

use crate::ids::NodeId;
use peers::{Peers, difference};
use watermark::Watermark;

/// How long a wall clock jump must persist before a single node follows it.
const SINGLE_NODE_JUMP_DELAY: Duration = Duration::from_secs(60);

/// A remote timestamp lies too far ahead of this node's physical clock to be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("remote clock is {ahead_ms} ms ahead, more than the maximum offset of {max_offset_ms} ms")]
pub struct ClockError {
    /// How far ahead, in milliseconds.
    pub ahead_ms: u64,
    /// The bound, in milliseconds.
    pub max_offset_ms: u64,
}

/// A node's hybrid logical clock and its timers. Cheap to clone; clones share the state.
#[derive(Clone)]
pub struct Clock(Arc<Inner>);

struct Inner {
    source: Arc<dyn TimeSource>,
    max_offset: Duration,
    steady: Mutex<Steady>,
    /// The [`moment`] of the last reading, while its verdict holds (CLOCK-4). Otherwise zero.
    calm: AtomicU64,
    /// A deliberate bug: see [`Clock::disable_offset_check`].
    is_credulous: AtomicBool,
    /// See [`Clock::restart_bound`].
    restart_bound: AtomicU64,
    /// The highest timestamp passed to [`Clock::forward`].
    forwarded: AtomicU64,
    /// See [`Clock::note_write`].
    latest_write: AtomicU64,
    watermark: OnceLock<Watermark>,
    /// Each of its steps is atomic.
    hlc: HlcGenerator<ManualClock>,
    /// Held from setting the generator's physical time until a step has used it. Another thread could
    /// otherwise set an earlier one in between.
    advancing: Mutex<()>,
}

/// Steady time and the state of jump detection.
struct Steady {
    /// Steady and monotonic time when steady time last followed the wall clock.
    anchor_ms: u64,
    anchor_at: Duration,
    /// Monotonic time of the last reading.
    read_at: Duration,
    /// Size of the wall clock's jump, and when it was detected.
    jump: Option<(i64, Duration)>,
    /// A majority has confirmed the steady time since the jump.
    confirmed: bool,
    peers: Peers,
}

impl Steady {
    /// See [`Clock::distrust`].
    fn distrust(&self) -> Option<String> {
        match self.jump {
            Some((jump_ms, _)) if jump_ms > 0 && !self.confirmed && !self.peers.alone() => {
                Some(format!("the clock of this node has jumped by {jump_ms} ms"))
            }
            _ => None,
        }
    }
}

impl Clock {
    /// A clock over `source`. `max_offset` is one value for the whole cluster.
    pub fn new(source: Arc<dyn TimeSource>, max_offset: Duration) -> Self {
        let hlc = HlcGenerator::<ManualClock>::manual(0);
        let anchor_ms = source.wall_ms();
        let steady = Steady {
            anchor_ms,
            anchor_at: source.monotonic(),
            read_at: Duration::ZERO,
            jump: None,
            confirmed: false,
            peers: Peers::new(anchor_ms),
        };
        Clock(Arc::new(Inner {
            source,
            max_offset,
            steady: Mutex::new(steady),
            calm: AtomicU64::new(0),
            is_credulous: AtomicBool::new(false),
            restart_bound: AtomicU64::new(0),
            forwarded: AtomicU64::new(0),
            latest_write: AtomicU64::new(0),
            watermark: OnceLock::new(),
            hlc,
            advancing: Mutex::default(),
        }))
    }

    /// The largest difference between any two clocks of the cluster.
    pub fn max_offset(&self) -> Duration {
        self.0.max_offset
    }

    /// A new timestamp, greater than every earlier one of this clock.
    pub fn now(&self) -> Timestamp {
        self.next_at(self.steady_ms())
    }

    /// Returns [`Clock::now`] and [`Clock::is_trusted`] from one reading of the physical clocks.
    pub(crate) fn now_and_trust(&self) -> (Timestamp, bool) {
        let (steady_ms, is_trusted) = self.steady_ms_and_trust();
        (self.next_at(steady_ms), is_trusted)
    }

    /// The highest timestamp that this clock has issued or observed. It reads no physical clock.
    pub fn latest(&self) -> Timestamp {
        // A thread that takes a timestamp which this misses must see what the caller has written.
        fence(Ordering::SeqCst);
        self.generated()
    }

    fn generated(&self) -> Timestamp {
        Timestamp::from_raw(self.0.hlc.timestamp().as_u64())
    }

    fn next_at(&self, steady_ms: u64) -> Timestamp {
        let (hlc, _advancing) = (&self.0.hlc, self.advance_to(steady_ms));
        // A physical clock that went back is ignored: the generator keeps the larger reading.
        loop {
            match hlc.next_timestamp() {
                Some(ts) => return Timestamp::from_raw(ts.as_u64()),
                // 2^22 readings within one millisecond: borrow from the next.
                None => forward(hlc, self.generated().next_millisecond()),
            }
        }
    }

    /// The highest timestamp that a commit can have if it took effect before this clock read `now`.
    pub fn uncertainty_limit(&self, now: Timestamp) -> Timestamp {
        now.saturating_add(self.0.max_offset).max(self.restart_bound())
    }

    /// An upper bound of the timestamps in use before this process started (`store::clock_bound`).
    pub(crate) fn restart_bound(&self) -> Timestamp {
        Timestamp::from_raw(self.0.restart_bound.load(Ordering::SeqCst))
    }

    pub(crate) fn set_restart_bound(&self, bound: Timestamp) {
        self.0.restart_bound.store(bound.raw(), Ordering::SeqCst);
    }

    /// Lets a store without peers restart at once ([`watermark`]). Call this before the store opens.
    pub fn keep_watermark_in(&self, store: Arc<dyn WatermarkStore>) {
        self.0.watermark.get_or_init(|| Watermark::new(store));
    }

    /// Returns the watermark, unless the store has had a peer.
    pub(crate) fn watermark(&self) -> Option<&Watermark> {
        self.0.watermark.get().filter(|watermark| !watermark.is_retired())
    }

    /// Raises the watermark, if there is one. After an error, the node must not use `ts`.
    pub(crate) fn cover(&self, ts: Timestamp) -> io::Result<()> {
        self.0.watermark.get().map_or(Ok(()), |watermark| watermark.cover(ts, || self.steady_ms()))
    }

    /// Records that the store has a peer (WATERMARK-5).
    pub(crate) fn retire_watermark(&self) -> io::Result<()> {
        self.0.watermark.get().map_or(Ok(()), Watermark::retire)
    }

    /// Sets [`Clock::alone_since`] to the present.
    pub(crate) fn note_start(&self) {
        if let Some(watermark) = self.watermark() {
            watermark.started.get_or_init(|| self.now());
        }
    }

    /// Returns when this process opened its store, if that has never had a peer. Whatever began
    /// earlier belongs to a process that has ended.
    pub fn alone_since(&self) -> Option<Timestamp> {
        self.watermark()?.started.get().copied()
    }

    /// Records that this node is about to propose a write at `ts`, which may be ahead of every
    /// clock. The clock itself does not move.
    pub fn note_write(&self, ts: Timestamp) {
        self.0.latest_write.fetch_max(ts.raw(), Ordering::SeqCst);
    }

    /// The highest timestamp passed to [`Clock::note_write`].
    pub fn latest_write(&self) -> Timestamp {
        Timestamp::from_raw(self.0.latest_write.load(Ordering::SeqCst))
    }

    /// Returns a lower bound on the offset between this clock and the farthest peer's.
    pub fn largest_offset(&self) -> Duration {
        self.steady().peers.largest_offset(self.monotonic())
    }

    /// The peers from which a message has arrived within `period`.
    pub(crate) fn peers_seen_within(&self, period: Duration) -> Vec<NodeId> {
        self.steady().peers.seen_since(self.monotonic().saturating_sub(period))
    }

    /// True if a recent message from a peer proves that this clock is not far ahead of the peer's.
    pub(crate) fn is_corroborated(&self) -> bool {
        self.steady().peers.corroborate(self.monotonic(), self.0.max_offset)
    }

    /// Returns a timestamp that every clock within the maximum offset has passed.
    pub fn passed_everywhere(&self) -> Timestamp {
        let offset_ms = u64::try_from(self.0.max_offset.as_millis()).unwrap_or(u64::MAX);
        // The last timestamp of the previous millisecond.
        Timestamp::from_wall_ms(self.steady_ms().saturating_sub(offset_ms))
            .prev()
            .unwrap_or_default()
    }

    /// Returns Unix microseconds for display. The milliseconds come from [`Clock::now`] and never
    /// decrease. The fraction comes from the physical clock if the two agree.
    pub fn now_us(&self) -> u64 {
        let physical = self.0.source.wall_us();
        let ms = self.now().wall_ms();
        if physical / 1_000 == ms { physical } else { ms.saturating_mul(1_000) }
    }

    /// Makes the generator's next step reach `steady_ms`. The caller keeps the guard until that step.
    fn advance_to(&self, steady_ms: u64) -> Option<MutexGuard<'_, ()>> {
        if self.generated().wall_ms() >= steady_ms {
            return None;
        }
        let advancing = self.0.advancing.lock().expect("lock poisoned");
        let wall = steady_ms.max(Timestamp::ZERO.wall_ms());
        self.0.hlc.set_current_timestamp(
            i64::try_from(wall).expect("a wall clock before the year 292 million"),
        );
        Some(advancing)
    }

    fn steady(&self) -> MutexGuard<'_, Steady> {
        let steady = self.0.steady.lock().expect("lock poisoned");
        // The caller may change the verdict (CLOCK-4).
        self.0.calm.store(0, Ordering::SeqCst);
        steady
    }

    /// The steady time, in milliseconds of the Unix epoch.
    fn steady_ms(&self) -> u64 {
        self.steady_ms_and_trust().0
    }

    /// The steady time; follows the wall clock while that does not jump.
    fn follow(&self, steady: &mut Steady) -> u64 {
        let (wall, at) = self.0.source.both();
        steady.read_at = at;
        let passed = at.saturating_sub(steady.anchor_at).as_millis();
        let expected = steady.anchor_ms.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX));
        let jump_ms = difference(wall, expected);
        let is_jump = u128::from(jump_ms.unsigned_abs()) > self.0.max_offset.as_millis();
        let since = steady.jump.map_or(at, |(_, since)| since);
        let alone = steady.peers.alone() && at.saturating_sub(since) > SINGLE_NODE_JUMP_DELAY;
        if !is_jump || alone {
            if steady.jump.take().is_some() {
                tracing::warn!(jump_ms, "following the wall clock again after a jump");
            }
            steady.anchor_ms = wall;
            steady.anchor_at = at;
            steady.confirmed = false;
            return wall;
        }
        if steady.jump.is_none() {
            tracing::warn!(
                jump_ms,
                "the wall clock has jumped, and is not followed. Synchronize the clock (NTP, chrony)"
            );
        }
        steady.jump = Some((jump_ms, since));
        expected
    }

    /// Sets the number of nodes that hold this store's ranges, including this node.
    pub fn set_members(&self, members: usize) {
        self.steady().peers.set_members(members);
    }

    /// Sets the other nodes that hold this store's ranges.
    pub(crate) fn set_neighbours(&self, neighbours: Vec<NodeId>) {
        self.steady().peers.neighbours = neighbours;
    }

    /// Sets the round trips to the peers in other regions.
    pub(crate) fn set_round_trips(&self, round_trips: BTreeMap<NodeId, Duration>) {
        self.steady().peers.round_trips = round_trips;
    }

    /// Returns the clock reading to attach to a message for `peer`.
    pub fn reading_for(&self, peer: NodeId) -> ClockReading {
        let mut steady = self.steady();
        let steady_ms = self.follow(&mut steady);
        let jump_ms = steady.jump.map_or(0, |(jump, _)| jump);
        let (lead_ms, lead_course) = steady.peers.lead_of(peer);
        let course = steady.peers.course();
        ClockReading { steady_ms, jump_ms, lead_ms, course, lead_course }
    }

    /// Records a clock reading received from `peer`.
    pub fn observe(&self, peer: NodeId, reading: ClockReading) {
        let mut steady = self.steady();
        let steady_ms = self.follow(&mut steady);
        let now = steady.read_at;
        steady.peers.note(peer, reading, steady_ms, now);
        steady.peers.review(peer, now, self.0.max_offset);
        let Some((jump_ms, since)) = steady.jump else { return };
        if steady.peers.confirm_wall(jump_ms, since, now, self.0.max_offset) {
            tracing::warn!(jump_ms, "following a wall clock jump confirmed by a majority");
            steady.anchor_ms = steady_ms.saturating_add_signed(jump_ms);
            steady.anchor_at = now;
            steady.jump = None;
            steady.confirmed = false;
            steady.peers.forget();
        } else {
            steady.confirmed = steady.peers.confirm(since, now, self.0.max_offset);
        }
    }

    /// Checks in one call that [`Clock::distrust`] and [`Clock::complaint`] are both `None`, and
    /// that no complaint is about to be decided (CLOCK-PEERS-4).
    pub fn is_trusted(&self) -> bool {
        self.steady_ms_and_trust().1
    }

    fn steady_ms_and_trust(&self) -> (u64, bool) {
        let (wall, at) = self.0.source.both();
        if self.0.calm.load(Ordering::SeqCst) == moment(wall, at) {
            return (wall, true);
        }
        let mut steady = self.steady();
        let steady_ms = self.follow(&mut steady);
        let peers = &steady.peers;
        let now = steady.read_at;
        if steady.jump.is_none() && !peers.has_disagreement() {
            self.0.calm.store(moment(steady_ms, now), Ordering::SeqCst);
        }
        // Every request checks this, so it must not walk the peers while they all agree.
        let is_disputed = peers.has_disagreement()
            && (peers.awaits_survey(now) || peers.complaint(now, self.0.max_offset).is_some());
        (steady_ms, steady.distrust().is_none() && !is_disputed)
    }

    /// Returns true if a jump is unresolved, or some peer's clock disagrees with this one.
    pub(crate) fn is_in_doubt(&self) -> bool {
        let mut steady = self.steady();
        self.follow(&mut steady);
        (steady.jump.is_some() && !steady.confirmed) || steady.peers.has_disagreement()
    }

    /// Returns a reason not to serve while a forward jump is unresolved (CLOCK-2).
    pub fn distrust(&self) -> Option<String> {
        let mut steady = self.steady();
        self.follow(&mut steady);
        steady.distrust()
    }

    /// Returns a reason to stop if the clock agrees with no majority (CLOCK-3).
    pub fn complaint(&self) -> Option<String> {
        let mut steady = self.steady();
        // Every turn of the consensus loop checks this.
        if !steady.peers.has_disagreement() {
            return None;
        }
        self.follow(&mut steady);
        steady.peers.complaint(steady.read_at, self.0.max_offset)
    }

    /// Advances the clock past `ts` without an offset check. Restores a bound from before a restart
    /// when no other node's clock matters.
    pub fn forward(&self, ts: Timestamp) {
        self.0.forwarded.fetch_max(ts.raw(), Ordering::SeqCst);
        forward(&self.0.hlc, ts);
    }

    /// Returns how far [`Clock::forward`] has left the timestamps ahead of steady time.
    pub(crate) fn forwarded_lead(&self) -> Duration {
        let forwarded = Timestamp::from_raw(self.0.forwarded.load(Ordering::SeqCst));
        Duration::from_millis(forwarded.wall_ms().saturating_sub(self.steady_ms()))
    }

    /// Rejects a timestamp more than the maximum offset ahead of steady time, so that one faulty
    /// clock cannot advance the others.
    pub fn check(&self, remote: Timestamp) -> Result<(), ClockError> {
        self.check_at(self.steady_ms(), remote)
    }

    fn check_at(&self, wall: u64, remote: Timestamp) -> Result<(), ClockError> {
        let max_offset_ms = self.0.max_offset.as_millis() as u64;
        let ahead_ms = remote.wall_ms().saturating_sub(wall);
        if ahead_ms > max_offset_ms && !self.0.is_credulous.load(Ordering::Relaxed) {
            return Err(ClockError { ahead_ms, max_offset_ms });
        }
        Ok(())
    }

    /// Makes every later reading greater than `remote`, unless [`Clock::check`] refuses that.
    pub fn update(&self, remote: Timestamp) -> Result<(), ClockError> {
        let steady_ms = self.steady_ms();
        self.check_at(steady_ms, remote)?;
        let _advancing = self.advance_to(steady_ms);
        forward(&self.0.hlc, remote);
        Ok(())
    }

    /// A deliberate bug: [`Clock::update`] refuses nothing from now on.
    pub(crate) fn disable_offset_check(&self) {
        self.0.is_credulous.store(true, Ordering::Relaxed);
    }

    /// Time since an arbitrary start, for timeouts on this node.
    pub fn monotonic(&self) -> Duration {
        self.0.source.monotonic()
    }

    /// Completes after `duration` of this node's time.
    pub fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.source.sleep(duration)
    }

    /// Waits until the clock reaches `ts` and returns a new timestamp. A remote commit can be up to
    /// the maximum offset ahead even after it was read here: messages need not advance the clock.
    pub async fn reach(&self, ts: Timestamp) -> Timestamp {
        loop {
            let now = self.now();
            if now >= ts {
                return now;
            }
            self.sleep(Duration::from_millis(ts.wall_ms() - now.wall_ms() + 1)).await;
        }
    }

    /// Sleeps for about `period`, coalescing wakeups: see [`TimeSource::pace`].
    pub fn pace(&self, period: Duration) -> BoxFuture<'static, ()> {
        self.0.source.pace(period)
    }

    /// `future`'s output, or `None` when `limit` of this node's time passes first.
    pub async fn timeout<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let mut future = std::pin::pin!(future);
        let start = self.monotonic();
        // Most futures are ready immediately and need no timer.
        let mut timer = None;
        std::future::poll_fn(|cx| {
            if let Poll::Ready(value) = future.as_mut().poll(cx) {
                return Poll::Ready(Some(value));
            }
            let rest = || self.sleep(limit.saturating_sub(self.monotonic().saturating_sub(start)));
            timer.get_or_insert_with(rest).as_mut().poll(cx).map(|()| None)
        })
        .await
    }
}

/// Identifies the millisecond that both physical clocks show, within half an hour. Never zero.
fn moment(wall_ms: u64, monotonic: Duration) -> u64 {
    wall_ms << 22 | (monotonic.as_millis() as u64 % (1 << 21)) << 1 | 1
}

/// Makes the generator's state at least `to`; a full counter moves on to the next millisecond.
fn forward(hlc: &HlcGenerator<ManualClock>, to: Timestamp) {
    let state = |ts: Timestamp| {
        HlcTimestamp::from_parts(ts.wall_ms() as i64, ts.counter())
            .expect("a timestamp has 42 bits of milliseconds and 22 of counter")
    };
    if hlc.update(&state(to)).is_err() {
        let base = to.max(Timestamp::from_raw(hlc.timestamp().as_u64()));
        hlc.update(&state(base.next_millisecond()))
            .expect("the counter starts anew in a later millisecond");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// The wall clock, and the milliseconds by which the monotonic one is behind it.
    struct ManualSource(AtomicU64, AtomicU64);

    impl TimeSource for ManualSource {
        fn wall_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.wall_ms() - self.1.load(Ordering::Relaxed))
        }
        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            Box::pin(std::future::pending())
        }
    }

    const T0: u64 = 1_800_000_000_000;

    #[test]
    fn threads_get_distinct_timestamps_that_follow_the_wall_clock() {
        let (source, clock) = clock();
        let read = || -> Vec<Timestamp> {
            let reading = |number: u64| {
                let step = u64::from(number.is_multiple_of(16));
                let wall = source.0.fetch_add(step, Ordering::Relaxed) + step;
                let now = clock.now();
                assert!(now.wall_ms() >= wall && clock.latest() >= now);
                now
            };
            (0..1_000).map(reading).collect()
        };
        let read = std::thread::scope(|threads| {
            [(); 4].map(|()| threads.spawn(read)).map(|thread| thread.join().unwrap())
        });
        assert!(read.iter().all(|own| own.is_sorted()));
        assert_eq!(std::collections::BTreeSet::from_iter(read.concat()).len(), 4_000);
    }

    fn clock() -> (Arc<ManualSource>, Clock) {
        let source = Arc::new(ManualSource(AtomicU64::new(T0), AtomicU64::new(T0 - 1_000_000)));
        (source.clone(), Clock::new(source, Duration::from_millis(500)))
    }

    impl ManualSource {
        /// The wall clock is moved, and no time passes.
        fn jump(&self, ms: i64) {
            for part in [&self.0, &self.1] {
                let moved = part.load(Ordering::Relaxed).saturating_add_signed(ms);
                part.store(moved, Ordering::Relaxed);
            }
        }

        /// Time passes on both clocks.
        fn pass(&self, ms: u64) {
            self.0.fetch_add(ms, Ordering::Relaxed);
        }
    }

    fn reading(steady_ms: u64, jump_ms: i64) -> ClockReading {
        ClockReading { steady_ms, jump_ms, ..ClockReading::default() }
    }

    #[test]
    fn forward_clock_jump_does_not_affect_timestamps() {
        let (source, clock) = clock();
        clock.set_members(3);
        clock.now();
        source.jump(45_000);
        source.pass(100);
        assert_eq!(clock.now().wall_ms(), T0 + 100);
        assert!(clock.distrust().is_some(), "it may have been asleep for 45 s");
        clock.observe(NodeId(2), reading(T0 + 100, 0));
        assert_eq!(clock.distrust(), None, "two of three say that it has not");
        assert_eq!(clock.reading_for(NodeId(2)).jump_ms, 45_000);
        source.jump(-45_000);
        source.pass(100);
        assert_eq!(clock.now().wall_ms(), T0 + 200);
        assert_eq!((clock.distrust(), clock.complaint()), (None, None));
    }

    #[test]
    fn a_step_back_does_not_stop_the_time() {
        let (source, clock) = clock();
        clock.set_members(3);
        clock.now();
        source.jump(-60_000);
        source.pass(5_000);
        assert_eq!(clock.now().wall_ms(), T0 + 5_000, "a lease must end");
        assert_eq!(clock.distrust(), None);
    }

    #[test]
    fn resumed_node_follows_peer_clocks() {
        let (source, clock) = clock();
        clock.set_members(3);
        clock.now();
        // The monotonic clock stood still meanwhile.
        source.jump(3_600_000);
        assert!(clock.distrust().is_some());
        clock.observe(NodeId(3), reading(T0 + 3_600_000, 0));
        assert_eq!(clock.distrust(), None);
        assert_eq!(clock.now().wall_ms(), T0 + 3_600_000);
        // All nodes follow a common jump, although no steady time reflects it.
        source.jump(7_200_000);
        clock.observe(NodeId(2), reading(T0 + 3_600_000, 7_200_000));
        assert_eq!(clock.now().wall_ms(), T0 + 10_800_000);
    }

    #[test]
    fn clock_that_disagrees_with_all_peers_is_faulty() {
        let (_, clock) = clock();
        clock.set_members(3);
        clock.observe(NodeId(2), reading(T0 + 700, 0));
        assert_eq!(clock.complaint(), None);
        assert_eq!(clock.reading_for(NodeId(2)).lead_ms, 700);
        // The second peer reports an offset in the opposite direction.
        let lead_course = clock.reading_for(NodeId(3)).course;
        clock.observe(NodeId(3), ClockReading { lead_ms: 650, lead_course, ..reading(T0, 0) });
        let complaint_text = clock.complaint().unwrap();
        assert!(
            complaint_text.contains("700 ms behind n2's and 650 ms ahead of n3's"),
            "{complaint_text}"
        );
    }

    #[test]
    fn a_node_alone_follows_a_jump_after_a_while() {
        let (source, clock) = clock();
        clock.set_members(1);
        clock.now();
        source.jump(300_000);
        assert_eq!((clock.now().wall_ms(), clock.distrust()), (T0, None));
        source.pass(30_000);
        assert_eq!(clock.now().wall_ms(), T0 + 30_000);
        source.pass(31_000);
        assert_eq!(clock.now().wall_ms(), T0 + 361_000);
    }

    #[test]
    fn readings_increase_while_the_physical_clock_stands_still_or_goes_back() {
        let (source, clock) = clock();
        let first = clock.now();
        assert_eq!(first.wall_ms(), T0);
        assert!(clock.now() > first);
        source.0.store(T0 - 1_000, Ordering::Relaxed);
        let second = clock.now();
        assert!(second > first && second.wall_ms() == T0);
    }

    #[test]
    fn a_full_counter_borrows_from_the_next_millisecond() {
        let (_, clock) = clock();
        let full = clock.now().next_millisecond().prev().expect("not zero");
        clock.update(full).expect("within the offset");
        assert!(clock.now() > full);
        assert_eq!(clock.now().wall_ms(), T0 + 1);
    }

    #[test]
    fn an_update_beyond_the_maximum_offset_is_refused_without_effect() {
        let (_, clock) = clock();
        let near = Timestamp::from_wall_ms(T0 + 500);
        clock.update(near).expect("exactly the offset is allowed");
        assert!(clock.now() > near);
        let far = Timestamp::from_wall_ms(T0 + 501);
        assert_eq!(clock.update(far), Err(ClockError { ahead_ms: 501, max_offset_ms: 500 }));
        assert!(clock.now() < far);
    }
}
