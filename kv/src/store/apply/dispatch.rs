//! Decides where and when committed entries are applied.
//!
//! | Entries | Applied | Acknowledged |
//! |---|---|---|
//! | Small batches of local proposers | In the turn that commits them, in one engine batch | Afterwards |
//! | Batches without a local proposer, as on a follower | By the apply loop, at the next tick or a size limit | |
//! | All others | By the apply loop, at once | First, if they are certain (CORE-5) |
//!
//! - DISPATCH-1. A turn applies entries only if they overtake nothing but other ranges' batches.
//! - DISPATCH-2. A turn waits neither for the apply loop nor for an engine that is behind. It
//!   leaves its entries to the apply loop instead.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Mutex, mpsc};

use super::{Applier, ApplierLock, ApplyTask, TASKS_PER_BATCH_MAX, Work};
use crate::range::command::Command;
use crate::store::StoreConfig;
use crate::store::backpressure::{APPLY_TASKS_MAX, ORDERS_MAX};
use crate::store::snapshot::Stage;

/// The most bytes that a turn applies, or that wait for a tick.
const BYTES_MAX: usize = 256 << 10;

/// The consensus loop's end of the apply loop's queue.
pub(crate) struct Dispatcher {
    lock: Arc<ApplierLock>,
    queue: mpsc::Sender<Work>,
    /// Tasks that no proposer awaits. They share a wakeup of the apply loop and an engine batch.
    lazy: Vec<ApplyTask>,
    small_bytes: usize,
}

impl Dispatcher {
    /// Returns the dispatcher, and the apply loop for the caller to run.
    pub(crate) fn new(
        applier: Applier,
        stages: mpsc::Receiver<Stage>,
        config: &StoreConfig,
    ) -> (Self, impl Future<Output = ()> + use<>) {
        let small_bytes = config.small_entry_bytes;
        let (queue, tasks) = mpsc::channel(APPLY_TASKS_MAX + ORDERS_MAX);
        let lock = Arc::new(ApplierLock { applier: Mutex::new(applier), unfinished: 0.into() });
        let apply_loop = lock.clone().run(tasks, stages);
        (Dispatcher { lock, queue, lazy: Vec::new(), small_bytes }, apply_loop)
    }

    /// Applies or queues the work of a turn. An error stops the store, which the next turn sees.
    pub(crate) fn send(&mut self, all: Vec<Work>) {
        let mut small = SmallVec::new();
        let mut bytes = 0;
        for work in all {
            let is_next = |task: &ApplyTask| self.lazy.iter().all(|it| it.range != task.range);
            match work {
                Work::Apply(task)
                    if task.is_small(self.small_bytes)
                        && bytes + task.bytes <= BYTES_MAX
                        && is_next(&task) =>
                {
                    bytes += task.bytes;
                    small.push(task);
                }
                work => {
                    // They may be earlier entries of the same range (DISPATCH-1).
                    self.apply(std::mem::take(&mut small));
                    match work {
                        Work::Apply(task) if !task.is_awaited() => self.postpone(task),
                        work => self.enqueue(work),
                    }
                }
            }
        }
        self.apply(small);
    }

    /// Applies small tasks on this thread if DISPATCH-1 and DISPATCH-2 allow, or else queues them.
    fn apply(&mut self, tasks: SmallVec<[ApplyTask; 2]>) {
        if !tasks.is_empty()
            && self.lock.unfinished.load(Ordering::Acquire) == 0
            && let Ok(mut applier) = self.lock.applier.try_lock()
            && applier.shared.failure.get().is_none()
            && applier.engine.backlog().is_none()
        {
            if let Err(error) = applier.apply_now(tasks) {
                applier.shared.fail((&error).into());
            }
            return;
        }
        tasks.into_iter().for_each(|task| self.enqueue(Work::Apply(task)));
    }

    fn postpone(&mut self, task: ApplyTask) {
        self.lazy.push(task);
        let bytes: usize = self.lazy.iter().map(|task| task.bytes).sum();
        if self.lazy.len() >= TASKS_PER_BATCH_MAX || bytes >= BYTES_MAX {
            self.flush();
        }
    }

    /// Queues the postponed tasks.
    pub(crate) fn flush(&mut self) {
        for task in std::mem::take(&mut self.lazy) {
            self.enqueue(Work::Apply(task));
        }
    }

    /// Queues work behind all that was dispatched before it.
    fn enqueue(&mut self, mut work: Work) {
        self.flush();
        work.acknowledge();
        self.lock.unfinished.fetch_add(1, Ordering::Relaxed);
        // An apply loop that has ended has recorded a failure.
        if let Err(TrySendError::Full(_)) = self.queue.try_send(work) {
            unreachable!("the core counts the tasks");
        }
    }
}

impl ApplyTask {
    /// Returns true if all entries are local proposals that write at most `bytes_max` each.
    fn is_small(&self, bytes_max: usize) -> bool {
        self.entries.iter().all(|(entry, waiter)| {
            let copied = waiter.as_ref().and_then(|waiter| waiter.copied_bytes());
            copied.is_some_and(|copied| entry.data.len() + copied <= bytes_max)
        })
    }

    /// Returns false if the task has only batches of other nodes, whose application may wait.
    fn is_awaited(&self) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|(entry, waiter)| waiter.is_some() || !Command::is_batch(&entry.data))
    }
}
