//! The two non-blocking Raft links to a peer.
//!
//! - TRANSPORT-RAFT-1. Heartbeats, votes and acknowledgements have their own connection, so appends
//!   cannot delay them.
//! - TRANSPORT-RAFT-2. Queues are bounded in bytes. Without space or a connection, messages are
//!   dropped and Raft retransmits.
//! - TRANSPORT-RAFT-3. Frames that have arrived together are delivered together. The receiving
//!   thread may sync the log for each delivery, and the next frames arrive meanwhile.

use std::sync::{Arc, Mutex, PoisonError, RwLock};

use kv::ids::NodeId;
use kv::rpc::{MAX_MESSAGE_BYTES, RaftMessage};
use prost::Message;

use super::Shared;
use super::dialer::LinkHandler;
use super::proto::Frame;
use super::wire::divide;
use super::writer::FrameWriter;
use crate::inbound::InboundSlot;
use crate::scope::after_poll;

/// Limit on queued append bytes: two maximum-size messages. A single frame may exceed it.
const MAX_APPEND_BYTES: usize = 64 << 20;
/// Bytes of all other messages that may wait for a peer.
const MAX_URGENT_BYTES: usize = 4 << 20;
/// Received bytes that are delivered without waiting for more.
const MAX_DELIVERY_BYTES: usize = 256 << 10;

/// The receiving end of a link (TRANSPORT-RAFT-3).
pub(super) struct Deliveries {
    slot: InboundSlot,
    peer: NodeId,
    /// The undelivered messages, and their size.
    received: Mutex<(Vec<RaftMessage>, usize)>,
}

impl Deliveries {
    pub(super) fn new(slot: InboundSlot, peer: NodeId) -> Arc<Self> {
        Arc::new(Deliveries { slot, peer, received: Mutex::default() })
    }

    /// Delivers the messages once the link's task has read all that has arrived.
    pub(super) fn push(self: &Arc<Self>, messages: Vec<RaftMessage>) {
        let mut received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = received.0.is_empty();
        received.1 += messages.iter().map(Message::encoded_len).sum::<usize>();
        received.0.extend(messages);
        let is_full = received.1 >= MAX_DELIVERY_BYTES;
        drop(received);
        if is_full {
            self.deliver();
        } else if is_first {
            let deliveries = self.clone();
            after_poll::run(move || deliveries.deliver());
        }
    }

    fn deliver(&self) {
        let (messages, _) =
            std::mem::take(&mut *self.received.lock().unwrap_or_else(PoisonError::into_inner));
        if let Some(inbound) = self.slot.get().filter(|_| !messages.is_empty()) {
            inbound.raft(self.peer, messages);
        }
    }
}

/// The senders' end of the two lanes.
pub(super) struct RaftLinks {
    urgent: Lane,
    appends: Lane,
}

/// The senders' end of a link, while there is one.
#[derive(Clone)]
pub(super) struct Lane {
    frame_writer: Arc<RwLock<Option<Arc<FrameWriter>>>>,
    bytes_max: usize,
}

impl RaftLinks {
    pub(super) fn new() -> Self {
        let lane = |bytes_max| Lane { frame_writer: Arc::default(), bytes_max };
        RaftLinks { urgent: lane(MAX_URGENT_BYTES), appends: lane(MAX_APPEND_BYTES) }
    }

    /// Returns both lanes, for their dialers.
    pub(super) fn lanes(&self) -> [Lane; 2] {
        [self.urgent.clone(), self.appends.clone()]
    }

    /// Sends each message on its lane. Returns the number dropped.
    pub(super) fn send(&self, shared: &Shared, peer: NodeId, messages: Vec<RaftMessage>) -> usize {
        let (appends, urgent) = messages.into_iter().partition(RaftMessage::is_append);
        self.urgent.send(shared, peer, urgent) + self.appends.send(shared, peer, appends)
    }
}

impl Lane {
    fn send(&self, shared: &Shared, peer: NodeId, mut messages: Vec<RaftMessage>) -> usize {
        if messages.is_empty() {
            return 0;
        }
        let count = messages.len();
        messages.retain(|message| message.encoded_len() <= MAX_MESSAGE_BYTES);
        let mut dropped = count - messages.len();
        if dropped > 0 {
            tracing::error!(%peer, "Raft message too large");
        }
        let frame_writer = self.frame_writer.read().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(frame_writer) = frame_writer else { return count };
        for frame in divide(messages) {
            let length = frame.len();
            if frame_writer.queue(shared.raft_frame(peer, frame)).is_err() {
                dropped += length;
            }
        }
        frame_writer.write();
        dropped
    }

    fn set(&self, frame_writer: Option<Arc<FrameWriter>>) {
        *self.frame_writer.write().unwrap_or_else(PoisonError::into_inner) = frame_writer;
    }
}

impl LinkHandler for Lane {
    fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    fn opened(&self, frame_writer: Arc<FrameWriter>) {
        self.set(Some(frame_writer));
    }

    /// Ignores the frame: peers send only keepalives here.
    fn on_frame(&self, _: Frame, _: bool) {}

    fn closed(&self, _: u64) {
        self.set(None);
    }
}
