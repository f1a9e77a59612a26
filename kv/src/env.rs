//! The injected environment, which supplies all nondeterminism.
//!
//! Time ([`TimeSource`](crate::clock::TimeSource)), randomness ([`Rng`]), the network
//! ([`Transport`]) and tasks ([`TaskScope`]) each have a real and a simulated implementation in
//! `node`. The disk is behind [`crate::engine::Engine`] and [`crate::log::RaftLog`]. No other
//! module of this crate or `txn` may use a clock, timer, thread, socket or file directly.

mod metered;
mod observer;
mod pacer;

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};

use crate::clock::Clock;
use crate::ids::NodeId;
use crate::mutant::Mutant;
use crate::regions::Regions;
use crate::rpc::{RaftMessage, RpcRequest, RpcResponse};
use crate::version::NodeVersion;

pub use observer::{Admission, Event, Observer, ReplicaStatus, WriteId};
pub use pacer::Pacer;
use pacer::Slice;

/// Random numbers. Each purpose gets its own stream so that one consumer does not shift another.
pub trait Rng: Send + Sync {
    /// The next 64 uniformly random bits.
    fn next_u64(&self) -> u64;

    /// Returns a random number below the non-zero `bound`. Modulo bias is below 2^-32 for small
    /// bounds.
    fn below(&self, bound: u64) -> u64 {
        self.next_u64() % bound
    }
}

/// Why a call to another node gave no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The request certainly never left: send it elsewhere or again.
    #[error("the request was not sent")]
    NotSent,
    /// The request may have been executed, or may yet be: nothing can be concluded.
    #[error("the outcome of the request is unknown")]
    Unknown,
}

/// Carries messages of up to [`crate::rpc::MAX_MESSAGE_BYTES`]. They may be delayed, reordered or
/// lost, and Raft messages may be duplicated.
pub trait Transport: Send + Sync {
    /// Queues Raft messages in order without blocking. Drops them if the queue is full; Raft
    /// retransmits.
    fn send_raft(&self, to: NodeId, messages: Vec<RaftMessage>);
    /// Sends a request, possibly to this node, and awaits the response. It executes at most once,
    /// perhaps after the caller gives up, so a refusal is final. The transport detects dead peers;
    /// the caller must time out slow ones.
    fn call(
        &self,
        to: NodeId,
        request: RpcRequest,
    ) -> BoxFuture<'static, Result<RpcResponse, RpcError>>;
}

/// Where a node's tasks live. A crash drops every task of the scope at its current await.
pub trait TaskScope: Send + Sync {
    /// Starts `task`. The name appears in traces.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);

    /// Starts a `task` that statements must not delay. It must not block or compute for long.
    fn spawn_urgent(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.spawn(name, task);
    }

    /// Starts a long-lived `task` that may block on the disk. In production it gets its own thread.
    fn spawn_blocking_loop(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.spawn(name, task);
    }

    /// Runs a local service call within the caller's task, but tied to this scope's lifetime. If
    /// the scope ends first, the call is dropped and the future completes.
    fn enter(&self, call: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        call
    }

    /// Returns true unless the node is stopped or paused. For fast paths that bypass service calls.
    fn is_running(&self) -> bool {
        true
    }

    /// Yields until this thread has polled its other ready tasks and pending events.
    fn give_way(&self) -> BoxFuture<'static, ()> {
        let mut has_waited = false;
        Box::pin(std::future::poll_fn(move |cx| {
            if std::mem::replace(&mut has_waited, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        }))
    }

    /// Moves this thread's other tasks to another thread, if any, during a computation that cannot
    /// yield.
    fn hand_over(&self) {}

    /// The node's CPU pacer. Without one, background work only yields.
    fn pacer(&self) -> Option<&Arc<Pacer>> {
        None
    }

    /// Returns the CPU time that the node has used, divided by its cores. It keeps up with the
    /// clock while they are all busy, and stays zero if it is unknown.
    fn cpu_time_per_core(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns whether the node's cores were busy since the last call, with its own work or with
    /// that of other processes. Simulated cores always were.
    fn is_saturated(&self) -> bool {
        true
    }

    /// Returns a delay that simulates thread preemption. Only the single-threaded simulator needs
    /// it.
    fn preemption(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// The observer of this process. Only the simulator has one.
    fn observer(&self) -> Option<&dyn Observer> {
        None
    }
}

/// A node's injected environment. Cheap to clone.
#[derive(Clone)]
pub struct Env {
    /// This node.
    pub node_id: NodeId,
    /// Hybrid logical time, and every timer.
    pub clock: Clock,
    /// Seeded in the simulation, the operating system's in the real world.
    pub rng: Arc<dyn Rng>,
    /// Messages to other nodes.
    pub transport: Arc<dyn Transport>,
    /// Owner of every task of this node.
    pub tasks: Arc<dyn TaskScope>,
    /// The supported and active cluster versions, for checking gates.
    pub version: NodeVersion,
    /// The regions of this node and its peers.
    pub regions: Regions,
    /// The deliberate bug of this world, if any. Always `None` in the real one.
    pub mutant: Option<Mutant>,
}

impl Env {
    /// Marks a simulated preemption point: see [`TaskScope::preemption`].
    pub fn preemption(&self) -> OptionFuture<BoxFuture<'static, ()>> {
        self.tasks.preemption().into()
    }

    /// Yields between two slices of background work, and waits while short requests need the CPU.
    /// The caller must hold no latches.
    pub async fn pace(&self) {
        match self.tasks.pacer() {
            Some(pacer) => Box::pin(pacer.wait(self, Slice::Yielding)).await,
            None => self.tasks.give_way().await,
        }
    }

    /// Like [`Env::pace`], but does not yield unless background work is throttled.
    pub async fn throttle(&self) {
        if let Some(pacer) = self.tasks.pacer() {
            Box::pin(pacer.wait(self, Slice::Continuing)).await;
        }
    }

    /// Like [`Env::throttle`], before a response that makes a peer request more background work.
    pub async fn throttle_peer(&self) {
        if let Some(pacer) = self.tasks.pacer() {
            Box::pin(pacer.wait(self, Slice::Requested)).await;
        }
    }

    /// See [`Pacer::note_short`].
    pub fn note_short(&self) {
        if let Some(pacer) = self.tasks.pacer() {
            pacer.note_short();
        }
    }

    /// Builds and reports an event if the node has an observer.
    pub(crate) fn observe<'a>(&self, event: impl FnOnce() -> Event<'a>) {
        if let Some(observer) = self.tasks.observer() {
            observer.observe(event());
        }
    }

    /// True iff the deliberate bug `mutant` is selected.
    pub fn mutation(&self, mutant: Mutant) -> bool {
        let is_selected = self.mutant == Some(mutant);
        if is_selected {
            crate::mutant::note_reached();
        }
        is_selected
    }
}
