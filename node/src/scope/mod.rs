//! Groups a node's tasks, and calls running in other tasks ([`call`]), so that they stop together.
//!
//! The production wrapper stops the scope on drop. The simulation wrapper adds crashes and pauses.
//!
//! - SCOPE-1. After [`ScopeHandle::abort`] no task starts or is polled again. A poll in progress
//!   finishes.
//! - SCOPE-2. When [`ScopeHandle::gone`] returns, every task has been dropped, so its files,
//!   sockets and locks are free for a restarted node.
//! - SCOPE-3. Finished tasks are removed, so memory is bounded by the live tasks.
//!
//! HAZARD: tokio catches task panics, so a broken invariant ends only the task that found it. The
//! scope's owner must check [`ScopeHandle::panicked`].

pub(crate) mod after_poll;
mod call;
pub(crate) mod cpu;
pub(crate) mod driver;
pub(crate) mod thread_timers;

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use kv::env::{Pacer, TaskScope};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use self::call::{Call, Slot};

/// Time needed to wake a thread.
const HAND_OVER: Duration = Duration::from_micros(50);

/// The cores that admission control assumes in a simulation.
const SIMULATED_CORES: usize = 2;

/// How many names of panicked tasks are kept.
const MAX_PANICS: usize = 64;

/// A node's tasks. Clones share them; dropping a clone stops nothing.
#[derive(Clone)]
pub struct ScopeHandle {
    inner: Arc<Inner>,
    /// Where to spawn; the runtime of the caller if none is given.
    runtime: Option<Handle>,
}

struct Inner {
    /// The scope's original runtime, which drives the timers of dedicated threads.
    runtime: Option<Handle>,
    pacer: Arc<Pacer>,
    /// The CPU times at the last call of [`TaskScope::is_saturated`].
    cpu_times: Mutex<cpu::Times>,
    state: Mutex<State>,
    paused: AtomicBool,
    /// Lock-free copy of `State::aborted`.
    ended: AtomicBool,
    /// Signalled on abort and when the last task is dropped.
    changed: Notify,
}

#[derive(Default)]
struct State {
    aborted: bool,
    next_id: u64,
    /// Live tasks in start order. The handle is `None` while a spawn is in progress, and for
    /// dedicated threads.
    live: BTreeMap<u64, Option<AbortHandle>>,
    /// Pending calls in registration order.
    calls: BTreeMap<u64, Arc<Slot>>,
    /// Tasks and calls that wanted to be polled during a pause.
    held: BTreeMap<u64, Waker>,
    panicked: Vec<&'static str>,
    /// The first task whose thread could not be started, and the reason.
    unstarted: Option<(&'static str, String)>,
}

impl ScopeHandle {
    /// An empty scope on a runtime, or on that of each spawning caller.
    pub fn new(runtime: Option<Handle>) -> Self {
        let cores = match runtime {
            Some(_) => std::thread::available_parallelism().map_or(1, usize::from),
            None => SIMULATED_CORES,
        };
        let inner = Inner {
            pacer: Arc::new(Pacer::new(cores)),
            cpu_times: Mutex::default(),
            runtime: runtime.clone(),
            state: Mutex::default(),
            paused: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            changed: Notify::new(),
        };
        ScopeHandle { inner: Arc::new(inner), runtime }
    }

    /// The same scope, whose tasks run on another runtime when they are spawned through this
    /// handle.
    pub(crate) fn on(&self, runtime: Handle) -> Self {
        ScopeHandle { inner: self.inner.clone(), runtime: Some(runtime) }
    }

    /// Ends the scope (SCOPE-1). The tasks are dropped by the runtime, soon: see
    /// [`ScopeHandle::gone`].
    pub fn abort(&self) {
        let (handles, calls) = {
            let mut state = self.inner.state();
            state.aborted = true;
            self.inner.ended.store(true, Ordering::SeqCst);
            state.held.clear();
            let handles: Vec<AbortHandle> = state.live.values().flatten().cloned().collect();
            let calls: Vec<_> = state.calls.iter().map(|(id, c)| (*id, c.clone())).collect();
            (handles, calls)
        };
        self.inner.changed.notify_waiters();
        // In the order of their start, so that a simulated crash is the same every time.
        for handle in handles {
            handle.abort();
        }
        for (id, call) in calls {
            if call.end() {
                self.inner.state().calls.remove(&id);
            }
        }
        self.inner.changed.notify_waiters();
    }

    /// How many tasks have neither finished nor been dropped.
    pub fn live(&self) -> usize {
        self.inner.state().live.len()
    }

    /// Names of the tasks that panicked (the first 64).
    pub fn panicked(&self) -> Vec<&'static str> {
        self.inner.state().panicked.clone()
    }

    /// Completes when the scope has been aborted.
    pub async fn aborted(&self) {
        self.wait_until(|state| state.aborted).await;
    }

    /// Completes when the scope has been aborted and its last task dropped (SCOPE-2). Never
    /// completes within a task of the scope.
    pub async fn gone(&self) {
        self.wait_until(State::is_gone).await;
    }

    /// From now until [`ScopeHandle::resume`] no task of the scope is polled.
    pub fn pause(&self) {
        self.inner.paused.store(true, Ordering::SeqCst);
    }

    /// Resumes the scope and wakes held tasks in start order.
    pub fn resume(&self) {
        self.inner.paused.store(false, Ordering::SeqCst);
        let held = std::mem::take(&mut self.inner.state().held);
        for waker in held.into_values() {
            waker.wake();
        }
    }

    async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            let mut changed = pin!(self.inner.changed.notified());
            // Register before checking, so that a concurrent change is not missed.
            changed.as_mut().enable();
            if condition(&self.inner.state()) {
                return;
            }
            changed.await;
        }
    }

    /// The first task whose thread could not be started, and the reason.
    pub(crate) fn unstarted(&self) -> Option<(&'static str, String)> {
        self.inner.state().unstarted.clone()
    }

    fn spawn_thread(
        &self,
        thread: std::thread::Builder,
        name: &'static str,
        task: BoxFuture<'static, ()>,
    ) {
        // The simulation is single-threaded.
        let Some(runtime) = self.inner.runtime.clone() else { return self.spawn(name, task) };
        let Some((_, mut tracked)) = self.track(name, task) else { return };
        tracked.may_block = true;
        let scope = self.clone();
        let run = move || {
            let ended = std::panic::AssertUnwindSafe(|| {
                thread_timers::run(&runtime, async move {
                    let aborted = pin!(scope.aborted());
                    futures::future::select(aborted, tracked).await;
                });
            });
            // `Entry` has already recorded any panic.
            let _ = std::panic::catch_unwind(ended);
        };
        #[expect(clippy::disallowed_methods, reason = "this is where a node's threads are started")]
        let thread = thread.name(name.into()).spawn(run);
        if let Err(error) = thread {
            tracing::error!(%error, task = name, "cannot start a thread");
            self.inner.state().unstarted.get_or_insert((name, error.to_string()));
        }
    }

    /// Registers a task. Returns `None` if the scope has ended.
    fn track(&self, name: &'static str, task: BoxFuture<'static, ()>) -> Option<(u64, Tracked)> {
        let mut state = self.inner.state();
        if state.aborted {
            // Unlock before dropping the task: its destructor may access the scope.
            drop(state);
            return None;
        }
        state.next_id += 1;
        let id = state.next_id;
        state.live.insert(id, None);
        drop(state);
        let entry = Entry { scope: self.inner.clone(), id, name };
        Some((id, Tracked { task, entry, may_block: false }))
    }
}

impl TaskScope for ScopeHandle {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let Some((id, tracked)) = self.track(name, task) else { return };
        // Not under the lock: a runtime that is shutting down drops the task right here.
        let abort = match &self.runtime {
            Some(runtime) => runtime.spawn(tracked),
            #[expect(
                clippy::disallowed_methods,
                reason = "this is where a node's tasks are started"
            )]
            None => tokio::spawn(tracked),
        }
        .abort_handle();
        let mut state = self.inner.state();
        let aborted = state.aborted;
        match state.live.get_mut(&id) {
            Some(slot) if !aborted => *slot = Some(abort),
            Some(_) => {
                drop(state);
                abort.abort();
            }
            // It has finished already.
            None => {}
        }
    }

    fn spawn_urgent(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let runtime = self.inner.runtime.clone();
        ScopeHandle { inner: self.inner.clone(), runtime }.spawn(name, task);
    }

    fn spawn_blocking_loop(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.spawn_thread(std::thread::Builder::new(), name, task);
    }

    fn enter(&self, call: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        Box::pin(Call::new(self.inner.clone(), call))
    }

    fn is_running(&self) -> bool {
        !self.inner.ended.load(Ordering::SeqCst) && !self.inner.paused.load(Ordering::SeqCst)
    }

    fn give_way(&self) -> BoxFuture<'static, ()> {
        // Unlike a task that wakes itself, this lets the runtime look at its sockets and timers
        // first.
        Box::pin(tokio::task::yield_now())
    }

    fn pacer(&self) -> Option<&Arc<Pacer>> {
        Some(&self.inner.pacer)
    }

    fn cpu_time_per_core(&self) -> Duration {
        // A simulation must not depend on the machine that runs it.
        let seconds = self.inner.runtime.as_ref().and_then(|_| cpu::cpu_seconds());
        Duration::from_secs_f64(seconds.unwrap_or(0.0) / self.inner.pacer.cores() as f64)
    }

    fn is_saturated(&self) -> bool {
        // A simulation must not depend on the machine that runs it.
        self.inner.runtime.is_none()
            || cpu::Times::read(self.inner.pacer.cores()).is_some_and(|now| {
                let mut last = self.inner.cpu_times.lock().expect("lock poisoned");
                now.is_saturated_since(&std::mem::replace(&mut last, now))
            })
    }

    fn hand_over(&self) {
        let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
        if matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
            // The rest of the thread's tasks moves to another thread as soon as there is one.
            #[expect(clippy::disallowed_methods, reason = "a thread of the real world")]
            tokio::task::block_in_place(|| std::thread::sleep(HAND_OVER));
        }
    }
}

impl State {
    /// The scope has ended, and nothing of it is left.
    fn is_gone(&self) -> bool {
        self.aborted && self.live.is_empty() && self.calls.is_empty()
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        // Ignore poisoning: the scope must remain stoppable.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A task and its entry in the scope. The order of the fields matters: the entry is dropped last
/// (SCOPE-2).
struct Tracked {
    task: BoxFuture<'static, ()>,
    entry: Entry,
    /// It has its own thread, so nothing may wait for the end of a poll.
    may_block: bool,
}

impl Future for Tracked {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let scope = &self.entry.scope;
        if scope.paused.load(Ordering::SeqCst) {
            scope.state().held.insert(self.entry.id, cx.waker().clone());
            // Recheck: a resume between the check and the insertion missed the waker.
            if scope.paused.load(Ordering::SeqCst) {
                return Poll::Pending;
            }
        }
        let _polling = (!self.may_block).then(after_poll::Polling::begin);
        self.task.as_mut().poll(cx)
    }
}

/// Removes a task from its scope when it is dropped, however it ended.
struct Entry {
    scope: Arc<Inner>,
    id: u64,
    name: &'static str,
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut state = self.scope.state();
        state.live.remove(&self.id);
        state.held.remove(&self.id);
        if std::thread::panicking() {
            tracing::error!(task = self.name, "task panicked");
            if state.panicked.len() < MAX_PANICS {
                state.panicked.push(self.name);
            }
        }
        if state.is_gone() {
            drop(state);
            self.scope.changed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope() -> ScopeHandle {
        ScopeHandle::new(None)
    }

    #[tokio::test]
    async fn finished_tasks_are_forgotten() {
        let scope = scope();
        for _ in 0..100 {
            scope.spawn("short", Box::pin(async {}));
        }
        assert_eq!(scope.live(), 100);
        // tokio polls some 60 tasks at a time.
        while scope.live() > 0 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn after_gone_every_task_is_dropped_and_none_starts() {
        let scope = scope();
        let alive = Arc::new(());
        for _ in 0..3 {
            let alive = alive.clone();
            scope.spawn(
                "for ever",
                Box::pin(async move {
                    std::future::pending::<()>().await;
                    drop(alive);
                }),
            );
        }
        tokio::task::yield_now().await;
        scope.abort();
        scope.gone().await;
        assert_eq!(Arc::strong_count(&alive), 1);
        let late = alive.clone();
        scope.spawn("late", Box::pin(async move { drop(late) }));
        assert_eq!((Arc::strong_count(&alive), scope.live()), (1, 0));
    }

    #[tokio::test]
    async fn pause_holds_tasks_until_resume() {
        let scope = scope();
        let done = Arc::new(AtomicBool::new(false));
        scope.pause();
        let flag = done.clone();
        scope.spawn("held", Box::pin(async move { flag.store(true, Ordering::SeqCst) }));
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        assert!(!done.load(Ordering::SeqCst));
        scope.resume();
        tokio::task::yield_now().await;
        assert!(done.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn a_thread_that_cannot_start_is_reported() {
        let scope = ScopeHandle::new(Some(Handle::current()));
        let impossible = std::thread::Builder::new().stack_size(1 << 60);
        scope.spawn_thread(impossible, "apply", Box::pin(async {}));
        assert_eq!(scope.unstarted().map(|(task, _)| task), Some("apply"));
        assert_eq!(scope.live(), 0);
    }

    #[tokio::test]
    async fn a_panic_is_remembered() {
        let scope = scope();
        scope.spawn("broken", Box::pin(async { panic!("on purpose") }));
        tokio::task::yield_now().await;
        assert_eq!(scope.panicked(), ["broken"]);
        assert_eq!(scope.live(), 0);
    }
}
