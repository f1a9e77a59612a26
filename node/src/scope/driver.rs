//! Futures that the sender of a message polls itself, instead of waking a task.
//!
//! A link drives the futures that hyper spawns for its connection, so a message normally reaches the
//! socket without a thread switch. A host drives a hosted session, so a short statement runs in the
//! task of its request. Owning the futures also lets a node drop them immediately.
//!
//! - SCOPE-DRIVER-1. One thread polls at a time, and no thread waits for another.
//! - SCOPE-DRIVER-2. No wake-up is lost: the polling thread handles it, or else [`Driver::run`] does.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

/// Polling rounds after which a thread leaves the remaining work to [`Driver::run`].
const MAX_ROUNDS: usize = 8;

/// A shared handle to the futures.
#[derive(Clone)]
pub(crate) struct Driver(Arc<Inner>);

struct Inner(Mutex<State>);

#[derive(Default)]
struct State {
    /// `None` while a thread polls the futures, and after closing.
    futures: Option<FuturesUnordered<BoxFuture<'static, ()>>>,
    spawned: Vec<BoxFuture<'static, ()>>,
    is_woken: bool,
    is_closed: bool,
    /// Wakes the task that awaits [`Driver::run`].
    task: Option<Waker>,
}

impl Default for Driver {
    fn default() -> Self {
        let state = State { futures: Some(FuturesUnordered::new()), ..State::default() };
        Driver(Arc::new(Inner(Mutex::new(state))))
    }
}

impl Driver {
    /// Polls the futures until all have completed or the driver is closed. Only one task may await
    /// this at a time.
    pub(crate) async fn run(self) {
        poll_fn(|cx| {
            self.0.state().task = Some(cx.waker().clone());
            self.poll(None);
            if self.0.state().is_closed { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Like [`Driver::poll`], for a write.
    pub(crate) fn wake_inline(&self, future: Waker) {
        // The caller's task may have used up tokio's budget, which would postpone the write.
        tokio::task::unconstrained(async { self.poll(Some(future)) }).now_or_never();
    }

    /// Drops the futures, at once or after their present poll.
    pub(crate) fn close(&self) {
        let closed = State { is_closed: true, ..State::default() };
        // The futures are dropped without the lock, because their destructors wake each other.
        let old = std::mem::replace(&mut *self.0.state(), closed);
        if let Some(task) = old.task {
            task.wake();
        }
    }

    /// Wakes `first` and polls the futures on this thread, unless another thread is polling.
    pub(crate) fn poll(&self, first: Option<Waker>) {
        let futures = self.0.state().futures.take();
        if let Some(first) = first {
            first.wake();
        }
        let Some(mut futures) = futures else { return };
        let waker = Waker::from(self.0.clone());
        let mut cx = Context::from_waker(&waker);
        let mut state = self.0.state();
        for _ in 0..MAX_ROUNDS {
            futures.extend(state.spawned.drain(..));
            state.is_woken = false;
            drop(state);
            while let Poll::Ready(Some(())) = futures.poll_next_unpin(&mut cx) {}
            state = self.0.state();
            if state.is_closed || (futures.is_empty() && state.spawned.is_empty()) {
                drop(state);
                return self.close();
            }
            if !state.is_woken {
                state.futures = Some(futures);
                return;
            }
        }
        state.futures = Some(futures);
        drop(state);
        waker.wake();
    }

    /// Adds a future.
    pub(crate) fn spawn(&self, future: BoxFuture<'static, ()>) {
        let mut state = self.0.state();
        if !state.is_closed {
            state.spawned.push(future);
        }
        drop(state);
        self.0.wake_by_ref();
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Inner {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.state();
        state.is_woken = true;
        let task = if state.futures.is_some() { state.task.take() } else { None };
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }
}
