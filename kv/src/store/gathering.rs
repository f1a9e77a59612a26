//! Gathers the commits of a crowd, so that they share a turn, its messages and its sync.
//!
//! ```text
//!  proposals   1   2  3    4   5    6  7   8          9
//!  turns       1───────────2..4────────────5..8───────────────9     the last at the deadline
//! ```
//!
//! A turn costs as much CPU as a short transaction. On a fast disk, few commits arrive during a
//! sync, so most would get their own. After a turn, the loop therefore opens a *window*, in which
//! proposals wait in the queue and wake no thread.
//!
//! - GATHERING-1. A window closes when it has its target of commits, or when it has lasted
//!   [`StoreConfig::commit_window`](super::StoreConfig). The loop keeps a timer for each open one.
//! - GATHERING-2. The target leaves the cores busy. It is at most half of the recent proposers, and
//!   leaves two of them for each core. A window saves only CPU time, so none opens after a tick in
//!   which the cores had time to spare.
//! - GATHERING-3. The target is no more than the commits that recently arrived in a window's time.
//! - GATHERING-4. No request waits for a window. A contended commit closes it, and so does a request
//!   that blocks on a lock, or on the latches of a proposal. While these are frequent, no window opens.

use std::time::Duration;

use crate::sync::Mutex;

/// A larger target would save little more.
const TARGET_MAX: usize = 8;
/// The ticks for which a number of proposers is remembered. Only a pause of the store shows how
/// many clients commit, since most of them are elsewhere at any moment.
const REMEMBERED_TICKS: usize = 10;
/// Contention is frequent if it affects more than one in this many commits.
const CONTENDED_ONE_IN: usize = 8;

/// The window, shared by the proposers and the consensus loop. Times are monotonic.
#[derive(Default)]
pub(crate) struct Gathering(Mutex<State>);

#[derive(Default)]
struct State {
    /// The commits that close a window. Below two, none opens.
    target: usize,
    /// The end of the open window.
    deadline: Option<Duration>,
    /// Commits since the loop last took the proposals.
    arrived: usize,
    /// The most proposers at once in this tick, and in the earlier ones.
    peaks: [usize; REMEMBERED_TICKS],
    /// Commits in this tick, and the contended commits and blocked requests.
    commits: usize,
    contended: usize,
    tick_began: Duration,
}

/// What a proposer does after it has queued a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// Nothing: the loop takes the commit when the window closes.
    Gathered,
    /// It wakes the loop, which takes all commits and opens the next window.
    Last,
    /// It asks for a turn, because commits are not being gathered.
    Alone,
}

impl Gathering {
    fn state(&self) -> impl std::ops::DerefMut<Target = State> {
        self.0.lock().expect("lock poisoned")
    }

    /// Counts a commit that is already queued. `proposers` includes its own.
    pub(super) fn arrive(&self, proposers: usize, is_contended: bool) -> Arrival {
        let mut state = self.state();
        state.peaks[0] = state.peaks[0].max(proposers);
        state.commits += 1;
        state.contended += usize::from(is_contended);
        state.arrived += 1;
        if state.deadline.is_some() && state.arrived < state.target && !is_contended {
            return Arrival::Gathered;
        }
        state.deadline = None;
        if state.target > 1 { Arrival::Last } else { Arrival::Alone }
    }

    /// Counts a blocked request, and closes the window. Returns true if the caller must wake the
    /// loop, because commits have been gathered.
    pub(super) fn interrupt(&self) -> bool {
        let mut state = self.state();
        state.contended += 1;
        state.deadline.take().is_some() && state.arrived > 0
    }

    /// Returns the end of the open window, until which turns must leave batches waiting.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.state().deadline
    }

    /// Returns true if the loop must now take all queued proposals, and then opens the next window.
    /// After a window without commits it opens none, so that an idle loop needs no timer.
    pub(super) fn advance(&self, now: Duration, window: Duration) -> bool {
        let mut state = self.state();
        if state.deadline.is_some_and(|deadline| now < deadline) {
            return false;
        }
        let is_busy = std::mem::take(&mut state.arrived) > 0;
        state.deadline = (is_busy && state.target > 1).then_some(now + window);
        true
    }

    /// Sets the target from the load since the last call (GATHERING-2 to GATHERING-4).
    pub(super) fn tick(
        &self,
        now: Duration,
        window: Duration,
        cores: usize,
        is_saturated: impl FnOnce() -> bool,
    ) {
        let target = self.end_tick(now, window, cores);
        // The measurement reads files, so it runs only for a crowd, and without the lock.
        let target = if target > 1 && is_saturated() { target } else { 0 };
        self.state().target = target;
    }

    /// Resets the counts of a tick, and returns the target that its commits allow.
    fn end_tick(&self, now: Duration, window: Duration, cores: usize) -> usize {
        let state = &mut *self.state();
        // An earlier crowd counts only while half of it still shows up.
        let crowd = state.peaks.into_iter().max().unwrap_or(0).min(2 * state.peaks[0]);
        let elapsed = now.saturating_sub(state.tick_began).max(window).max(Duration::from_nanos(1));
        let expected = (state.commits as f64 * window.div_duration_f64(elapsed)) as usize;
        let target = match state.contended * CONTENDED_ONE_IN > state.commits {
            true => 0,
            false => (crowd / 2).min(crowd.saturating_sub(2 * cores)).min(expected).min(TARGET_MAX),
        };
        state.peaks.rotate_right(1);
        (state.peaks[0], state.commits, state.contended, state.tick_began) = (0, 0, 0, now);
        target
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);
    const WINDOW: Duration = Duration::from_millis(2);

    /// Returns the state after a tick with these commits, of which the first are contended.
    fn after(proposers: usize, commits: usize, contended: usize, cores: usize) -> Gathering {
        let gathering = Gathering::default();
        for commit in 0..commits {
            assert_eq!(gathering.arrive(proposers, commit < contended), Arrival::Alone);
        }
        gathering.tick(TICK, WINDOW, cores, || true);
        gathering
    }

    #[test]
    fn only_a_fast_uncontended_crowd_on_busy_cores_has_a_target() {
        let loads = [(9, 400, 0, 2), (64, 900, 0, 2), (9, 160, 0, 2), (1, 400, 0, 1)];
        let others = [(4, 400, 0, 2), (9, 400, 0, 8), (9, 400, 51, 2), (9, 400, 50, 2)];
        let target = |(most, all, hot, cores)| after(most, all, hot, cores).state().target;
        assert_eq!((loads.map(target), others.map(target)), ([4, 8, 3, 0], [0, 0, 0, 4]));
        let left = after(9, 400, 0, 2);
        (0..400).for_each(|_| _ = left.arrive(1, false));
        left.tick(2 * TICK, WINDOW, 2, || panic!("a lone client needs no measurement"));
        assert_eq!(left.state().target, 0, "one client remains");
    }

    #[test]
    fn a_window_closes_at_its_target_its_deadline_or_a_contended_commit() {
        use Arrival::{Gathered, Last};
        let gathering = after(9, 400, 0, 2);
        assert!(gathering.advance(TICK, WINDOW));
        let arrivals = [(); 4].map(|()| gathering.arrive(9, false));
        assert_eq!((arrivals, gathering.deadline()), ([Gathered, Gathered, Gathered, Last], None));
        assert!(gathering.advance(TICK, WINDOW));
        assert_eq!(gathering.arrive(9, true), Last);
        assert!(gathering.advance(TICK, WINDOW));
        assert_eq!(gathering.arrive(9, false), Gathered);
        assert!(!gathering.advance(TICK + WINDOW / 2, WINDOW));
        assert!(gathering.advance(TICK + WINDOW, WINDOW));
        assert!(gathering.advance(TICK + 2 * WINDOW, WINDOW));
        assert_eq!((gathering.deadline(), gathering.arrive(9, false)), (None, Last));
    }

    #[test]
    fn a_blocked_request_closes_the_window_even_before_its_commit_has_arrived() {
        let gathering = after(9, 400, 0, 2);
        assert!(gathering.advance(TICK, WINDOW));
        assert_eq!(gathering.arrive(9, false), Arrival::Gathered);
        assert_eq!([gathering.interrupt(), gathering.interrupt()], [true, false]);
        assert!(gathering.advance(TICK, WINDOW) && gathering.deadline().is_some());
        assert_eq!((gathering.interrupt(), gathering.arrive(9, false)), (false, Arrival::Last));
    }
}
