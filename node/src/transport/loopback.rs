//! Delivers a node's Raft messages to itself from a task, because the sender may hold locks that
//! the receiver needs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kv::rpc::RaftMessage;
use prost::Message;
use tokio::sync::mpsc;

use super::Shared;
use crate::inbound::InboundSlot;

/// Messages that may wait.
const MAX_MESSAGES: usize = 4_096;
/// Queue limit in bytes: two maximum-size messages. A single message may exceed it.
const MAX_BYTES: usize = 64 << 20;
/// Messages that are delivered together.
const MAX_BATCH: usize = 256;

/// The senders' end.
pub(super) struct Loopback {
    queue: mpsc::Sender<Queued>,
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

/// The receiving end.
pub(super) struct Queue(mpsc::Receiver<Queued>);

/// A queued message and its size accounting.
struct Queued {
    message: RaftMessage,
    bytes: usize,
    all: Arc<AtomicUsize>,
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Creates the sender and receiver.
pub(super) fn loopback() -> (Loopback, Queue) {
    with_room_for(MAX_BYTES)
}

fn with_room_for(bytes_max: usize) -> (Loopback, Queue) {
    let (queue, queued) = mpsc::channel(MAX_MESSAGES);
    (Loopback { queue, bytes: Arc::default(), bytes_max }, Queue(queued))
}

impl Loopback {
    /// Queues a message if it fits. An empty queue accepts any size.
    pub(super) fn send(&self, message: RaftMessage) -> bool {
        let bytes = message.encoded_len();
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let queued = Queued { message, bytes, all: self.bytes.clone() };
        (before == 0 || before + bytes <= self.bytes_max) && self.queue.try_send(queued).is_ok()
    }
}

impl Queue {
    /// The next messages; none when there are no more to come.
    async fn next(&mut self) -> Vec<RaftMessage> {
        let mut batch = Vec::new();
        self.0.recv_many(&mut batch, MAX_BATCH).await;
        batch.into_iter().map(|mut queued| std::mem::take(&mut queued.message)).collect()
    }

    /// Delivers messages until the scope stops, then unregisters the receiver, which often owns the
    /// transport.
    pub(super) async fn run(mut self, shared: Arc<Shared>) {
        let _unregister = Unregister(shared.slot.clone());
        loop {
            let batch = self.next().await;
            if batch.is_empty() {
                break;
            }
            match shared.slot.get() {
                Some(inbound) => inbound.raft(shared.node_id, batch),
                None => shared.count_raft_dropped(batch.len()),
            }
        }
        // The transport is gone, but its peers may still be served until the scope stops.
        std::future::pending::<()>().await;
    }
}

struct Unregister(InboundSlot);

impl Drop for Unregister {
    fn drop(&mut self) {
        self.0.unregister();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn queue_is_bounded_by_bytes_and_releases_them() {
        let message = |bytes| RaftMessage { context: vec![7; bytes].into(), ..Default::default() };
        let (loopback, mut queue) = with_room_for(1_000);
        assert!(loopback.send(message(5_000)), "an empty queue takes whatever there is");
        assert!(!loopback.send(message(1)));
        assert_eq!(queue.next().await.len(), 1);
        assert!((0..9).all(|_| loopback.send(message(100))));
        assert!(!loopback.send(message(400)));
    }
}
