//! The consensus loop's end of the apply loop's queue, which decides when to wake that loop.
//!
//! A wakeup and an engine batch cost more than applying a small entry, so entries share them:
//!
//! | Entry | The loop is woken |
//! |---|---|
//! | A batch without a local proposer, as on a follower | At the next tick, or at a size limit |
//! | An acknowledged commit that holds only latches | The same, or when a request meets any latch |
//! | Any other | At once |
//!
//! - APPLY-QUEUE-1. Deferral changes no order. The entry is durable, keeps its place in the queue,
//!   and holds its latches until it is applied.
//! - APPLY-QUEUE-2. A request that meets a deferred commit waits for two thread switches. Frequent
//!   conflicts therefore suspend deferral, for a number of commits that grows up to
//!   [`StoreConfig::prompt_applies`](super::StoreConfig). A rare one costs less than deferral saves.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use crate::apply_signal::ApplySignal;
use crate::store::apply::Work;

/// The most tasks that wait for a wakeup.
const MAX_TASKS: usize = 64;
/// The most bytes of such tasks.
const MAX_BYTES: usize = 256 << 10;
/// The most deferred commits. Each request checks the latches that they hold.
const MAX_COMMITS: usize = 32;
/// A conflict is rare if it follows this many commits without one.
const CALM_COMMITS: usize = 16;

pub(super) struct ApplyQueue {
    /// Dropped before `signal`, so that the woken loop finds the queue closed.
    queue: mpsc::Sender<Work>,
    signal: WakeOnDrop,
    backlog: Backlog,
    prompt_applies: usize,
    /// The commits for which the last conflict has suspended deferral (APPLY-QUEUE-2).
    suspension: usize,
    /// The commits since that conflict.
    calm: usize,
}

/// What was queued since this end last woke the loop.
#[derive(Default)]
struct Backlog {
    tasks: usize,
    bytes: usize,
    commits: usize,
}

struct WakeOnDrop(Arc<ApplySignal>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.wake();
    }
}

impl ApplyQueue {
    pub(super) fn new(
        queue: mpsc::Sender<Work>,
        signal: Arc<ApplySignal>,
        prompt_applies: usize,
    ) -> Self {
        let (signal, backlog) = (WakeOnDrop(signal), Backlog::default());
        ApplyQueue { queue, signal, backlog, prompt_applies, suspension: 0, calm: CALM_COMMITS }
    }

    /// Queues work in order. A stopped apply loop has recorded a failure, which the next turn sees.
    pub(super) fn send(&mut self, all: Vec<Work>) {
        let (mut is_awaited, mut commits) = (false, 0);
        for work in all {
            self.backlog.tasks += 1;
            match &work {
                Work::Apply(task) if !task.is_awaited() => {
                    self.backlog.bytes += task.bytes;
                    commits += task.entries.iter().filter(|(_, waiter)| waiter.is_some()).count();
                }
                _ => is_awaited = true,
            }
            if let Err(TrySendError::Full(_)) = self.queue.try_send(work) {
                unreachable!("the core counts the tasks");
            }
        }
        is_awaited |= commits > 0 && !self.try_defer(commits);
        if is_awaited || self.backlog.tasks >= MAX_TASKS || self.backlog.bytes >= MAX_BYTES {
            self.flush();
        }
    }

    /// Returns whether the commits that were just queued may wait.
    fn try_defer(&mut self, commits: usize) -> bool {
        if self.signal.0.take_demanded() {
            // Prompt commits cause few conflicts, so the count starts again when deferral resumes.
            let calm = self.calm.checked_sub(self.suspension).unwrap_or(self.calm);
            self.suspension = match calm < CALM_COMMITS {
                true => (2 * self.suspension + 1).min(self.prompt_applies),
                false => self.suspension / 4,
            };
            self.calm = 0;
        }
        let is_prompt = self.calm < self.suspension;
        self.calm = self.calm.saturating_add(commits);
        self.backlog.commits += commits;
        !is_prompt && self.backlog.commits < MAX_COMMITS && self.signal.0.try_defer()
    }

    /// Wakes the apply loop, unless nothing was queued since the last call.
    pub(super) fn flush(&mut self) {
        if std::mem::take(&mut self.backlog).tasks > 0 {
            self.signal.0.wake();
        }
    }
}
