//! The receiving half of [`kv::env::Transport`], shared by production and simulation.
//!
//! - INBOUND-1. Every message carries a timestamp from the sender's hybrid logical clock, taken
//!   after the message was built. [`ClockGate`] advances the local clock past it before delivery.
//!   This reduces read uncertainty. Nothing needs it for correctness, so the simulator also runs
//!   without it.
//! - INBOUND-2. A message from a clock beyond the maximum offset is rejected and counted.
//! - INBOUND-3. Messages are delivered only while an [`Inbound`] is registered.
//! - INBOUND-4. Every message carries a [`ClockReading`] to measure the offset between the two
//!   clocks. A node whose clock agrees with no majority stops (`kv::clock`).
//! - INBOUND-5. A peer that dials or sends to a node receives its clock reading within about a
//!   second, even if the node rejects its messages and has none to send. The reading travels in the
//!   rejection or on the open stream.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use futures::future::BoxFuture;
use kv::clock::{Clock, ClockReading, Timestamp};
use kv::ids::NodeId;
use kv::rpc::{RaftMessage, RpcRequest, RpcResponse};
use kv::store::StoreHandle;

/// Handles messages from other nodes.
pub trait Inbound: Send + Sync {
    /// Raft messages of a peer, in the order in which they arrived. Must not block.
    fn raft(&self, from: NodeId, messages: Vec<RaftMessage>);
    /// Handles a peer's request. The future runs in the node's task scope and is dropped with it.
    fn serve(&self, from: NodeId, request: RpcRequest) -> BoxFuture<'static, RpcResponse>;
    /// Completes when the node is stalled (immediately if it already is), so that peers can fail
    /// over.
    fn stalled(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
    /// The node's store, against which the transport checks peers (`kv::lineage`).
    fn store(&self) -> Option<&StoreHandle> {
        None
    }
    /// How long unused links to `peer` may pause, or `None` if the node watches it
    /// ([`crate::liveness`]).
    fn keepalive_pause(&self, peer: NodeId) -> Option<Duration> {
        self.store()?.keepalive_pause(peer)
    }
}

/// Holds a node's [`Inbound`]. Initially empty; shared by clones.
#[derive(Clone, Default)]
pub struct InboundSlot(Arc<RwLock<Option<Arc<dyn Inbound>>>>);

impl InboundSlot {
    /// From now on messages go to `inbound`.
    pub fn register(&self, inbound: Arc<dyn Inbound>) {
        self.replace(Some(inbound));
    }

    /// From now on messages are dropped.
    pub fn unregister(&self) {
        self.replace(None);
    }

    /// Returns the registered handler.
    pub fn get(&self) -> Option<Arc<dyn Inbound>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Calls `use_store` with the registered node's store, if there is one.
    pub fn with_store<T>(&self, use_store: impl FnOnce(&StoreHandle) -> T) -> Option<T> {
        self.get()?.store().map(use_store)
    }

    fn replace(&self, inbound: Option<Arc<dyn Inbound>>) {
        // Drop the old handler after releasing the lock: it may own the caller.
        let _old = std::mem::replace(
            &mut *self.0.write().unwrap_or_else(PoisonError::into_inner),
            inbound,
        );
    }
}

/// Admits messages by their clock reading (INBOUND-1, INBOUND-2).
pub struct ClockGate {
    clock: Clock,
    refused: AtomicU64,
    /// Whether admitted timestamps advance the clock.
    forwards: bool,
}

impl ClockGate {
    /// A gate in front of the node with this clock.
    pub fn new(clock: Clock) -> Self {
        ClockGate { clock, refused: AtomicU64::new(0), forwards: true }
    }

    /// Creates a gate that checks timestamps without advancing the clock.
    pub fn without_forwarding(clock: Clock) -> Self {
        ClockGate { forwards: false, ..ClockGate::new(clock) }
    }

    /// The clock behind the gate.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns whether a message that `from` sent at `ts` may be delivered. Always records the
    /// clock reading, because rejected messages are what reveals a faulty clock (INBOUND-4).
    pub fn admit(&self, from: NodeId, ts: Timestamp, reading: Option<ClockReading>) -> bool {
        if let Some(reading) = reading {
            self.clock.observe(from, reading);
        }
        let admitted = if self.forwards { self.clock.update(ts) } else { self.clock.check(ts) };
        match admitted {
            Ok(()) => true,
            Err(error) => {
                self.refused.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(%from, %error, "message refused");
                false
            }
        }
    }

    /// How many messages were refused so far.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use kv::clock::TimeSource;

    use super::*;

    struct Fixed;

    impl TimeSource for Fixed {
        fn wall_ms(&self) -> u64 {
            1_800_000_000_000
        }
        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn gate_advances_the_clock_and_rejects_excessive_offsets() {
        let gate = ClockGate::new(Clock::new(Arc::new(Fixed), Duration::from_millis(500)));
        let near = Timestamp::from_wall_ms(1_800_000_000_400);
        assert!(gate.admit(NodeId(2), near, None));
        assert!(gate.clock().now() > near);
        assert!(!gate.admit(NodeId(2), Timestamp::from_wall_ms(1_800_000_000_600), None));
        assert_eq!(gate.refused(), 1);
    }
}
