//! Timers that a dedicated thread waits for itself.
//!
//! A tokio timer wakes a runtime thread when it is set, when it moves down the timer wheel and when
//! it fires, before it wakes its owner. For periodic loops, that costs more than their work.

#![expect(clippy::disallowed_methods, reason = "only real nodes have dedicated threads")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Instant;

use tokio::runtime::Handle;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Executor>>> = const { RefCell::new(None) };
}

struct Executor {
    thread: Thread,
    /// Blocking code in the task may consume the thread's own park token.
    is_woken: AtomicBool,
    timers: Mutex<Timers>,
}

#[derive(Default)]
struct Timers {
    last_id: u64,
    waiting: BTreeMap<(Instant, u64), Waker>,
}

impl Wake for Executor {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

impl Executor {
    fn timers(&self) -> MutexGuard<'_, Timers> {
        self.timers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fires timers until the task is woken.
    fn park(&self) {
        loop {
            let now = Instant::now();
            let mut timers = self.timers();
            let due = timers.waiting.first_entry().filter(|first| first.key().0 <= now);
            let due = due.map(|first| first.remove());
            let next = timers.waiting.keys().next().map(|(deadline, _)| *deadline);
            drop(timers);
            match (due, next) {
                (Some(waker), _) => waker.wake(),
                _ if self.is_woken.swap(false, Ordering::Acquire) => return,
                (None, Some(next)) => thread::park_timeout(next - now),
                (None, None) => thread::park(),
            }
        }
    }
}

/// Dedicates this thread to `task`.
pub(super) fn run(runtime: &Handle, task: impl Future<Output = ()>) {
    let (is_woken, timers) = Default::default();
    let executor = Arc::new(Executor { thread: thread::current(), is_woken, timers });
    CURRENT.set(Some(executor.clone()));
    let mut task = pin!(task);
    let waker = Waker::from(executor.clone());
    let mut cx = Context::from_waker(&waker);
    // `block_on` supplies tokio's context, and the budget that makes a busy task yield.
    while runtime.block_on(async { task.as_mut().poll(&mut cx).is_pending() }) {
        executor.park();
    }
}

/// A timer of the dedicated thread that created it. If it is polled on another thread, it uses a
/// tokio timer instead, because its creator may be blocked on the disk.
pub(crate) struct Sleep {
    executor: Arc<Executor>,
    key: (Instant, u64),
    moved: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl Sleep {
    /// Returns `None` unless this is a dedicated thread.
    pub(crate) fn until(deadline: Instant) -> Option<Sleep> {
        let executor = CURRENT.try_with(|current| current.borrow().clone()).ok()??;
        let mut timers = executor.timers();
        timers.last_id += 1;
        let key = (deadline, timers.last_id);
        drop(timers);
        Some(Sleep { executor, key, moved: None })
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let deadline = self.key.0;
        if Instant::now() >= deadline {
            return Poll::Ready(());
        }
        if thread::current().id() != self.executor.thread.id() {
            let timer = || Box::pin(tokio::time::sleep_until(deadline.into()));
            return self.moved.get_or_insert_with(timer).as_mut().poll(cx);
        }
        // The old waker is dropped without the lock.
        let _old = self.executor.timers().waiting.insert(self.key, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        let _old = self.executor.timers().waiting.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::stream::FuturesUnordered;
    use futures::{FutureExt, StreamExt};

    use super::*;

    #[test]
    fn timers_fire_without_the_runtime_and_after_their_thread_ends() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let after = |ms| Sleep::until(Instant::now() + Duration::from_millis(ms));
        assert!(after(1).is_none());
        let handle = runtime.handle().clone();
        // No thread drives the runtime's timers yet.
        let dedicated = thread::spawn(move || {
            run(&handle, async {
                let start = Instant::now();
                assert_eq!(after(3_600_000).unwrap().now_or_never(), None);
                let timers: FuturesUnordered<_> = [9, 3, 3].into_iter().filter_map(after).collect();
                assert_eq!(timers.count().await, 3);
                assert!(start.elapsed() >= Duration::from_millis(9));
            });
            after(20).unwrap()
        });
        let moved = dedicated.join().unwrap();
        assert!(moved.executor.timers().waiting.is_empty());
        runtime.block_on(moved);
    }
}
