//! Statement cancellation and cooperative scheduling.
//!
//! A statement runs inside polls of its session's task. During a poll, the task receives no
//! messages and the thread runs nothing else. Long-running code therefore reports work units
//! ([`Interrupt::spend`]), which drive cancellation and yielding.
//!
//! - INTERRUPT-1. An interrupted statement (cancel request, timeout or shutdown) fails the next
//!   time it reports work. Another task can raise the interrupt without waiting for this one.
//! - INTERRUPT-2. Operators are asynchronous and yield after [`SLICE`] work units.
//! - INTERRUPT-3. A function call cannot yield, so after [`HAND_OVER`] work units it moves its
//!   thread's other tasks to another thread and continues.
//! - INTERRUPT-4. A client disconnect does not abandon a commit in progress. The session marks the
//!   commit ([`Interrupt::commits`]), and its future is dropped only after the commit ends.
//! - INTERRUPT-5. Work counts depend only on the statement and its data, so simulations yield at
//!   the same points in every run. Only the timeout depends on the clock. Work that a cache may
//!   save is counted apart ([`Interrupt::spend_on_cache`]).
//! - INTERRUPT-6. A commit outlasts a cancel request or timeout by up to `OUTCOME_WAIT`, so that
//!   the client learns its outcome.
//!
//! HAZARD: a loop that reports no work is bounded only by the size of its input, and so by the
//! statement's memory limit. Superlinear loops must report work.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::Poll;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};

use crate::error::{SqlError, SqlResult, SqlState};

/// Work units between clock reads. A unit is about one function call on one row: up to a few
/// microseconds.
const LOOK: u32 = 256;
/// Work units after which an operator yields: one or two milliseconds.
const SLICE: u32 = 2_048;
/// Work units without a yield after which the thread's other tasks move to another thread.
const HAND_OVER: u32 = 16_384;
/// Bytes of a simple scan per work unit.
const UNIT_BYTES: usize = 4_096;
/// Interval between interrupt checks while a statement sleeps.
const WAIT: Duration = Duration::from_millis(20);
/// See INTERRUPT-6. The leases of a failed node move within this time.
const OUTCOME_WAIT: Duration = Duration::from_secs(5);
/// No deadline.
const NEVER: u64 = u64::MAX;

/// The cause of an interrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A cancel request.
    User = 1,
    /// `statement_timeout`.
    Timeout = 2,
    /// The server stops.
    Shutdown = 3,
}

/// The clock and scheduler that a statement runs on.
pub trait Scheduler: Send + Sync {
    /// Time since an arbitrary start; never goes back.
    fn monotonic(&self) -> Duration;
    /// Moves this thread's other tasks elsewhere, if possible, because the caller cannot yield
    /// soon.
    fn hand_over(&self);
    /// Completes after a time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()>;
    /// Yields until the thread's other runnable tasks have been polled, and admission control lets
    /// the statement continue. `is_long` says that much work follows.
    fn give_way(&self, is_long: bool) -> BoxFuture<'_, SqlResult<()>>;
}

/// A session's cancellation and work-counting state. Clones share it.
#[derive(Clone)]
pub struct Interrupt(Arc<Inner>);

struct Inner {
    /// A [`Reason`], or zero.
    reason: AtomicU8,
    committing: AtomicBool,
    answers_cancel: AtomicBool,
    /// Work units since the last yield.
    work: AtomicU32,
    /// Work units that filled caches, since the last hand-over.
    cache_work: AtomicU32,
    /// Microseconds of the monotonic clock.
    deadline: AtomicU64,
    /// Work units before the last yield.
    past: AtomicU64,
    /// Total work budget, enforced only if `world` is `None`.
    bound: u64,
    world: Option<Box<dyn Scheduler>>,
}

impl Interrupt {
    /// Creates the state for a session.
    pub fn new(world: impl Scheduler + 'static) -> Self {
        Self::make(u64::MAX, Some(Box::new(world)))
    }

    /// Creates a standalone work budget. Exceeding `units` fails with 54000.
    pub fn bounded(units: u32) -> Self {
        Self::make(u64::from(units), None)
    }

    /// Returns a shared instance for work that is short for any input.
    pub(crate) fn none() -> &'static Interrupt {
        static NONE: LazyLock<Interrupt> = LazyLock::new(|| Interrupt::bounded(u32::MAX));
        &NONE
    }

    fn make(bound: u64, world: Option<Box<dyn Scheduler>>) -> Self {
        Interrupt(Arc::new(Inner {
            reason: AtomicU8::new(0),
            committing: AtomicBool::new(false),
            answers_cancel: AtomicBool::new(false),
            work: AtomicU32::new(0),
            cache_work: AtomicU32::new(0),
            past: AtomicU64::new(0),
            deadline: AtomicU64::new(NEVER),
            bound,
            world,
        }))
    }

    /// Interrupts the statement. The first reason wins.
    pub fn raise(&self, reason: Reason) {
        let order = Ordering::Relaxed;
        let _ = self.0.reason.compare_exchange(0, reason as u8, order, order);
    }

    /// Clears the interrupt after a statement has ended.
    pub fn clear(&self) {
        self.0.reason.store(0, Ordering::Relaxed);
    }

    /// Marks a commit as in progress until the returned guard is dropped.
    pub fn commits(&self) -> Commits {
        self.0.committing.store(true, Ordering::Relaxed);
        Commits(self.clone())
    }

    /// Like [`Interrupt::commits`], for work that stops by itself after a cancel request.
    pub fn commits_unless_cancelled(&self) -> Commits {
        self.0.answers_cancel.store(true, Ordering::Relaxed);
        self.commits()
    }

    /// True during such work. Dropping it would leave its outcome unknown.
    pub fn answers_cancel(&self) -> bool {
        self.0.answers_cancel.load(Ordering::Relaxed)
    }

    /// True iff a commit has begun and not ended.
    pub fn is_committing(&self) -> bool {
        self.0.committing.load(Ordering::Relaxed)
    }

    /// Sets the statement timeout, measured from now. `None` disables it.
    pub fn set_timeout(&self, timeout: Option<Duration>) {
        let deadline = match (timeout, &self.0.world) {
            (Some(timeout), Some(world)) => micros(world.monotonic().saturating_add(timeout)),
            _ => NEVER,
        };
        self.0.deadline.store(deadline, Ordering::Relaxed);
        // Discard a timeout left over from an earlier statement.
        let order = Ordering::Relaxed;
        let _ = self.0.reason.compare_exchange(Reason::Timeout as u8, 0, order, order);
    }

    /// Fails if the statement was interrupted.
    pub fn check(&self) -> SqlResult<()> {
        match self.0.reason.load(Ordering::Relaxed) {
            0 => Ok(()),
            reason => Err(stopped(reason)),
        }
    }

    /// Counts work that is about to be done. Fails if the statement was asked to stop.
    #[inline]
    pub fn spend(&self, units: u32) -> SqlResult<()> {
        let inner = &*self.0;
        self.check()?;
        let before = inner.work.load(Ordering::Relaxed);
        let after = before.saturating_add(units);
        inner.work.store(after, Ordering::Relaxed);
        if before / LOOK == after / LOOK { Ok(()) } else { self.look(after) }
    }

    /// Reports the work of a simple scan over `bytes` bytes.
    #[inline]
    pub fn spend_bytes(&self, bytes: usize) -> SqlResult<()> {
        self.spend(u32::try_from(bytes / UNIT_BYTES).unwrap_or(u32::MAX / 2))
    }

    /// Like [`Interrupt::spend`], for work that fills a cache of the process. It can be cancelled
    /// and handed over, but it does not move the points at which the statement yields
    /// (INTERRUPT-5).
    pub fn spend_on_cache(&self, units: u32) -> SqlResult<()> {
        let inner = &*self.0;
        let Some(world) = &inner.world else { return self.spend(units) };
        self.check()?;
        let before = inner.cache_work.load(Ordering::Relaxed);
        let after = before.saturating_add(units);
        inner.cache_work.store(if after < HAND_OVER { after } else { 0 }, Ordering::Relaxed);
        if after >= HAND_OVER {
            world.hand_over();
        }
        if before / LOOK == after / LOOK { Ok(()) } else { self.look(0) }
    }

    #[cold]
    fn look(&self, work: u32) -> SqlResult<()> {
        let inner = &*self.0;
        let Some(world) = &inner.world else {
            if !self.is_spent() {
                return Ok(());
            }
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too much work"));
        };
        let deadline = inner.deadline.load(Ordering::Relaxed);
        if deadline != NEVER && micros(world.monotonic()) >= deadline {
            self.raise(Reason::Timeout);
            return self.check();
        }
        if work >= HAND_OVER {
            world.hand_over();
            inner.work.store(SLICE, Ordering::Relaxed);
        }
        Ok(())
    }

    /// True if the work budget is exhausted.
    pub fn is_spent(&self) -> bool {
        let work = u64::from(self.0.work.load(Ordering::Relaxed));
        self.0.past.load(Ordering::Relaxed).saturating_add(work) > self.0.bound
    }

    /// True if the task should yield.
    #[inline]
    pub fn is_due(&self) -> bool {
        self.0.work.load(Ordering::Relaxed) >= SLICE
    }

    /// Yields to other tasks, then checks for an interrupt.
    pub async fn give_way(&self) -> SqlResult<()> {
        self.end_slice(false).await
    }

    /// Like [`Interrupt::give_way`], before the statement starts long work in other tasks.
    pub async fn begin_long_work(&self) -> SqlResult<()> {
        self.end_slice(true).await
    }

    /// True if at least half of the slice is used.
    pub fn is_half_due(&self) -> bool {
        self.0.work.load(Ordering::Relaxed) >= SLICE / 2
    }

    /// Makes the task yield at its next step.
    pub fn make_due(&self) {
        self.0.work.store(SLICE, Ordering::Relaxed);
    }

    async fn end_slice(&self, is_long: bool) -> SqlResult<()> {
        let work = self.0.work.swap(0, Ordering::Relaxed);
        self.0.past.fetch_add(u64::from(work), Ordering::Relaxed);
        if let Some(world) = &self.0.world {
            world.give_way(is_long).await?;
        }
        self.check()
    }
}

impl Interrupt {
    /// Sleeps for `time`, or until the statement is interrupted.
    pub async fn wait(&self, time: Duration) -> SqlResult<()> {
        let Some(world) = &self.0.world else { return Ok(()) };
        let until = world.monotonic().saturating_add(time);
        loop {
            self.look(0)?;
            self.check()?;
            let left = until.saturating_sub(world.monotonic());
            if left.is_zero() {
                return Ok(());
            }
            world.sleep(left.min(WAIT)).await;
        }
    }

    /// Returns `None` if the statement is interrupted while `work` waits. Whoever raises the interrupt
    /// must then poll the statement instead of dropping it ([`Interrupt::answers_cancel`]).
    pub async fn until_raised<T>(&self, mut work: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        let mut answers = None;
        poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending if self.check().is_err() => Poll::Ready(None),
            Poll::Pending => {
                answers.get_or_insert_with(|| self.commits_unless_cancelled());
                Poll::Pending
            }
        })
        .await
    }

    /// Runs a commit, and keeps an interrupt from dropping it for a while (INTERRUPT-6).
    pub async fn await_outcome<T>(&self, mut commit: Pin<&mut impl Future<Output = T>>) -> T {
        if let Some(done) = self.until_raised(commit.as_mut()).await {
            return done;
        }
        if let Some(world) = &self.0.world {
            let _answers = self.commits_unless_cancelled();
            let waited = select(commit.as_mut(), world.sleep(OUTCOME_WAIT)).await;
            if let Either::Left((done, _)) = waited {
                return done;
            }
        }
        commit.await
    }
}

/// Guard for a commit in progress.
#[must_use]
pub struct Commits(Interrupt);

impl Drop for Commits {
    fn drop(&mut self) {
        self.0.0.answers_cancel.store(false, Ordering::Relaxed);
        self.0.0.committing.store(false, Ordering::Relaxed);
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(NEVER - 1)
}

#[cold]
fn stopped(reason: u8) -> SqlError {
    let (state, message) = match reason {
        1 => (SqlState::QUERY_CANCELED, "canceling statement due to user request"),
        2 => (SqlState::QUERY_CANCELED, "canceling statement due to statement timeout"),
        _ => (SqlState::ADMIN_SHUTDOWN, "terminating connection due to administrator command"),
    };
    SqlError::new(state, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_beyond_the_bound_fails_and_a_reason_at_once() {
        let interrupt = Interrupt::bounded(10_000);
        for _ in 0..100 {
            interrupt.spend(100).unwrap();
        }
        let error = (0..10).find_map(|_| interrupt.spend(100).err()).unwrap();
        assert_eq!(error.state, SqlState::PROGRAM_LIMIT_EXCEEDED);
        let interrupt = Interrupt::bounded(u32::MAX);
        interrupt.spend(1).unwrap();
        interrupt.raise(Reason::User);
        interrupt.raise(Reason::Timeout);
        assert_eq!(
            interrupt.spend(0).unwrap_err().message,
            "canceling statement due to user request"
        );
        interrupt.clear();
        interrupt.spend(1).unwrap();
    }

    #[tokio::test]
    async fn operators_are_due_after_a_slice() {
        let interrupt = Interrupt::bounded(u32::MAX);
        interrupt.spend(SLICE - 1).unwrap();
        assert!(!interrupt.is_due());
        interrupt.spend(1).unwrap();
        assert!(interrupt.is_due());
        interrupt.give_way().await.unwrap();
        assert!(!interrupt.is_due());
        let interrupt = Interrupt::bounded(10 * SLICE);
        let mut slices = 0;
        while interrupt.spend(SLICE).is_ok() {
            interrupt.give_way().await.unwrap();
            slices += 1;
        }
        assert_eq!(slices, 10, "the budget covers all slices");
    }
}
