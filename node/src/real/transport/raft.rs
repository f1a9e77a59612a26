//! The two non-blocking Raft links to a peer.
//!
//! - TRANSPORT-RAFT-1. Heartbeats, votes and acknowledgements have their own connection, so appends
//!   cannot delay them.
//! - TRANSPORT-RAFT-2. Queues are bounded in bytes. Without space or a connection, messages are
//!   dropped and Raft retransmits.

use std::sync::{Arc, PoisonError, RwLock};

use kv::ids::NodeId;
use kv::rpc::{MAX_MESSAGE_BYTES, RaftMessage};
use prost::Message;

use super::Shared;
use super::dialer::LinkHandler;
use super::proto::Frame;
use super::wire::divide;
use super::writer::FrameWriter;

/// Limit on queued append bytes: two maximum-size messages. A single frame may exceed it.
const MAX_APPEND_BYTES: usize = 64 << 20;
/// Bytes of all other messages that may wait for a peer.
const MAX_URGENT_BYTES: usize = 4 << 20;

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
