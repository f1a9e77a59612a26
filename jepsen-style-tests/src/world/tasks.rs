//! A simulated node's task scope, with crashes, pauses and per-task preemption.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use kv::env::{Pacer, Rng, TaskScope};
use tokio::time::Instant;

use super::link::chance;
use node::scope::ScopeHandle;

/// Per-mille probability and maximum duration of long preemptions: a page fault on a busy disk, and
/// a scheduler time slice. Other preemptions only yield.
const PREEMPTIONS: [(u16, Duration); 2] =
    [(10, Duration::from_millis(200)), (300, Duration::from_millis(4))];

/// The tasks of one node incarnation, shared by clones. A restarted node gets a new scope.
#[derive(Clone)]
pub struct SimScope {
    handle: ScopeHandle,
    /// See [`SimScope::preempted`].
    preemptions: Option<(Arc<dyn Rng>, u16)>,
    /// See [`SimScope::saturate_cpu`].
    saturated_since: Arc<OnceLock<Instant>>,
}

impl SimScope {
    /// An empty scope. Tasks run on the runtime that is current when they are spawned.
    #[expect(clippy::new_without_default, reason = "a node's life begins explicitly")]
    pub fn new() -> Self {
        SimScope {
            handle: ScopeHandle::new(None),
            preemptions: None,
            saturated_since: Arc::default(),
        }
    }

    /// Preempts tasks at each [`TaskScope::preemption`] point with probability `per_mille`.
    pub fn preempted(self, rng: Arc<dyn Rng>, per_mille: u16) -> Self {
        SimScope { preemptions: Some((rng, per_mille)), ..self }
    }

    /// Ends every task where it stands, and drops later ones unstarted. No task is polled again,
    /// but they are dropped only when the runtime gets to it: wait for [`SimScope::gone`] before
    /// restarting the node.
    pub fn crash(&self) {
        self.handle.abort();
    }

    /// Completes when the scope has crashed and all its tasks are dropped.
    pub async fn gone(&self) {
        self.handle.gone().await;
    }

    /// Stops the node's tasks from running, as SIGSTOP does. Its clocks go on, and messages still
    /// queue up.
    pub fn pause(&self) {
        self.handle.pause();
    }

    /// Ends a pause.
    pub fn resume(&self) {
        self.handle.resume();
    }

    /// From now on, the node measures that all its cores are busy. Its tasks still take no time.
    pub fn saturate_cpu(&self) {
        self.saturated_since.get_or_init(Instant::now);
    }

    /// How many tasks are alive.
    pub fn live(&self) -> usize {
        self.handle.live()
    }

    /// Names of tasks that panicked. A simulation that ends with any has failed.
    pub fn panicked(&self) -> Vec<&'static str> {
        self.handle.panicked()
    }
}

impl TaskScope for SimScope {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.handle.spawn(name, task);
    }

    fn pacer(&self) -> Option<&Arc<Pacer>> {
        self.handle.pacer()
    }

    fn cpu_time_per_core(&self) -> Duration {
        self.saturated_since.get().map_or(Duration::ZERO, Instant::elapsed)
    }

    fn preemption(&self) -> Option<BoxFuture<'static, ()>> {
        let (rng, _) = self.preemptions.as_ref().filter(|(rng, often)| chance(&**rng, *often))?;
        Some(match PREEMPTIONS.iter().find(|(often, _)| chance(&**rng, *often)) {
            Some((_, longest)) => {
                let micros = rng.below(longest.as_micros() as u64);
                Box::pin(tokio::time::sleep(Duration::from_micros(micros)))
            }
            None => Box::pin(tokio::task::yield_now()),
        })
    }
}
