//! The sending side of a link: a queue of frames that tonic consumes as a stream.
//!
//! tonic packs all waiting frames into one HTTP/2 frame, so that they share a system call.
//!
//! - I1. Frames are sent in queue order.
//! - I2. A write never waits for another sender or the peer. The connection's task does large
//!   writes.
//! - I3. The queue is bounded in bytes. An empty queue accepts a frame of any size.
//! - I4. Frames numbered at or above the result of [`FrameWriter::end`] are never sent. A frame
//!   counts as possibly sent once tonic has taken its first chunk.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use futures::stream::BoxStream;
use tokio::sync::Notify;

use super::frame::Checksum;
use super::proto::Chunk;
use crate::real::rpc::Driver;

/// A sender writes on its own thread only if at most this many bytes are queued.
const MAX_INLINE_BYTES: usize = 64 << 10;

/// A link's shared write queue.
pub(super) struct FrameWriter {
    state: Mutex<State>,
    bytes_max: usize,
    /// Signalled when a full queue makes progress.
    room: Notify,
    driver: Driver,
}

#[derive(Default)]
struct State {
    frames: VecDeque<Bytes>,
    /// Total size of `frames` and of the frame that is being sent.
    bytes: usize,
    /// Size of the frame that is being sent.
    sending_bytes: usize,
    is_full: bool,
    is_ended: bool,
    /// Frames ever queued.
    queued: u64,
    /// Frames that tonic has begun to take.
    begun: u64,
    /// Set while the stream waits for a frame.
    stream: Option<Waker>,
}

/// Why a frame was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotQueued {
    /// There is no room.
    Full,
    /// The connection is over.
    Ended,
}

impl FrameWriter {
    /// Creates a queue of up to `bytes_max` bytes, and the stream that drains it.
    pub(super) fn new(driver: Driver, bytes_max: usize) -> (Arc<Self>, BoxStream<'static, Chunk>) {
        let (state, room) = (Mutex::default(), Notify::new());
        let writer = Arc::new(FrameWriter { state, bytes_max, room, driver });
        let (queue, mut frame, mut checksum) = (writer.clone(), Bytes::new(), Checksum::default());
        let chunks = futures::stream::poll_fn(move |cx| {
            if frame.is_empty() {
                let Some(next) = ready!(queue.poll_frame(cx)) else { return Poll::Ready(None) };
                frame = next;
            }
            Poll::Ready(Some(checksum.next_chunk(&mut frame)))
        });
        (writer, Box::pin(chunks))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a frame for the next [`FrameWriter::write`] and returns its number.
    pub(super) fn queue(&self, frame: Bytes) -> Result<u64, NotQueued> {
        let mut state = self.state();
        if state.is_ended {
            return Err(NotQueued::Ended);
        }
        if state.bytes > 0 && state.bytes + frame.len() > self.bytes_max {
            state.is_full = true;
            return Err(NotQueued::Full);
        }
        state.bytes += frame.len();
        state.frames.push_back(frame);
        state.queued += 1;
        Ok(state.queued - 1)
    }

    /// Writes queued frames without blocking, unless another writer is active.
    pub(super) fn write(&self) {
        let mut state = self.state();
        let Some(stream) = state.stream.take() else { return };
        let is_small = state.bytes <= MAX_INLINE_BYTES;
        drop(state);
        if is_small { self.driver.wake_inline(stream) } else { stream.wake() }
    }

    /// Queues a frame and writes.
    pub(super) fn send(&self, frame: Bytes) -> Result<(), NotQueued> {
        self.queue(frame)?;
        self.write();
        Ok(())
    }

    /// Like [`FrameWriter::send`], but waits for space. A closed connection discards the frame.
    pub(super) async fn send_when_ready(&self, frame: Bytes) {
        loop {
            let room = self.room.notified();
            if self.send(frame.clone()) != Err(NotQueued::Full) {
                return;
            }
            room.await;
        }
    }

    /// Completes when there is room, or the connection is over.
    pub(super) async fn has_room(&self) {
        loop {
            let room = self.room.notified();
            {
                let mut state = self.state();
                if state.bytes < self.bytes_max || state.is_ended {
                    return;
                }
                state.is_full = true;
            }
            room.await;
        }
    }

    /// Frames ever queued.
    pub(super) fn queued(&self) -> u64 {
        self.state().queued
    }

    /// Discards the queue. Returns the number of the first frame known to be unsent (I4).
    pub(super) fn end(&self) -> u64 {
        let mut state = self.state();
        state.is_ended = true;
        state.frames.clear();
        let begun = state.begun;
        drop(state);
        self.room.notify_waiters();
        begun
    }

    /// Releases the previous frame's space and takes the next frame.
    fn poll_frame(&self, cx: &Context<'_>) -> Poll<Option<Bytes>> {
        let mut state = self.state();
        if state.is_ended {
            return Poll::Ready(None);
        }
        let frame = state.frames.pop_front();
        state.bytes -= state.sending_bytes;
        state.sending_bytes = frame.as_ref().map_or(0, Bytes::len);
        match frame {
            Some(_) => state.begun += 1,
            None => state.stream = Some(cx.waker().clone()),
        }
        let was_full = std::mem::take(&mut state.is_full);
        drop(state);
        if was_full {
            self.room.notify_waiters();
        }
        if frame.is_some() { Poll::Ready(frame) } else { Poll::Pending }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{frame, proto};
    use super::*;

    #[tokio::test]
    async fn queue_to_a_slow_peer_is_bounded_and_ordered() {
        let (frame_writer, chunks) = FrameWriter::new(Default::default(), 200);
        let hello = |n: u64| frame::encode(&proto::Hello { to: n + 1, ..Default::default() });
        let sent = (0..).take_while(|n| frame_writer.send(hello(*n)).is_ok()).count() as u64;
        assert!((50..150).contains(&sent), "{sent}");
        // A waiting sender eventually gets space.
        let last = frame_writer.send_when_ready(hello(sent));
        let read = async {
            let mut frame_reader = frame::FrameReader::new(futures::StreamExt::map(chunks, Ok));
            for n in 0..=sent {
                assert_eq!(frame_reader.next::<proto::Hello>(1_000).await.unwrap().to, n + 1);
            }
        };
        futures::future::join(last, read).await;
        assert_eq!(frame_writer.queued(), sent + 1);
        // Frames that were queued but never written are reported as unsent.
        let before = frame_writer.queued();
        (0..100).for_each(|n| frame_writer.queue(hello(n)).map(drop).unwrap_or_default());
        assert_eq!(frame_writer.end(), before);
        assert_eq!(frame_writer.queue(hello(0)), Err(NotQueued::Ended));
    }
}
