//! The sending side of a link: a queue of frames that tonic consumes as a stream.
//!
//! tonic packs all waiting frames into one HTTP/2 frame, so that they share a system call. A
//! frame is normally written at once. In a burst of concurrent calls or replies, it waits until the
//! link's thread has run its other ready tasks, and leaves with the frames that they have queued.
//!
//! - TRANSPORT-WRITER-1. Frames are sent in queue order.
//! - TRANSPORT-WRITER-2. A write never waits for another sender or the peer. The connection's task
//!   does large writes.
//! - TRANSPORT-WRITER-3. The queue is bounded in bytes. An empty queue accepts a frame of any size.
//! - TRANSPORT-WRITER-4. Frames numbered at or above the result of [`FrameWriter::end`] are never
//!   sent. A frame counts as possibly sent once tonic has taken its first chunk.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::BoxStream;
use tokio::sync::Notify;

use super::frame::{Checksum, LinkError};
use super::proto::Chunk;
use crate::scope::driver::Driver;

/// A sender writes on its own thread only if at most this many bytes are queued.
const MAX_INLINE_BYTES: usize = 64 << 10;
/// Frames that follow each other within this time form a burst.
const BURST_GAP: Duration = Duration::from_micros(200);
/// A burst is batched only if at least this many other calls are in flight on the link. With fewer,
/// waking the link's task costs more than the system calls that it saves.
const MIN_CONCURRENT: usize = 3;

/// A link's shared write queue.
pub(super) struct FrameWriter {
    state: Mutex<State>,
    bytes_max: usize,
    /// Signalled when a full queue makes progress.
    room: Notify,
    /// Signalled when a frame waits for [`FrameWriter::write_batches`].
    batch_begun: Notify,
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
    /// When a frame last had enough concurrent calls for a batch.
    last_concurrent: Option<Instant>,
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
        let state = Mutex::default();
        let room = Notify::new();
        let batch_begun = Notify::new();
        let writer = Arc::new(FrameWriter { state, bytes_max, room, batch_begun, driver });
        let queue = writer.clone();
        let mut frame = Bytes::new();
        let mut checksum = Checksum::default();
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

    /// Writes queued frames, at once or with the next batch. `others` is the number of other calls
    /// in flight on the link.
    pub(super) fn write_among(&self, others: usize) {
        // An earlier write may have taken the caller's frame along.
        if self.state().frames.is_empty() {
            return;
        }
        match others >= MIN_CONCURRENT && self.continues_burst(Instant::now()) {
            true => self.batch_begun.notify_one(),
            false => self.write(),
        }
    }

    fn continues_burst(&self, now: Instant) -> bool {
        let last = self.state().last_concurrent.replace(now);
        last.is_some_and(|last| now.saturating_duration_since(last) < BURST_GAP)
    }

    /// Writes the batches of [`FrameWriter::write_among`]. Never returns.
    pub(super) async fn write_batches(&self) -> LinkError {
        loop {
            self.batch_begun.notified().await;
            tokio::task::yield_now().await;
            self.write();
        }
    }

    /// Queues a frame and writes.
    pub(super) fn send(&self, frame: Bytes) -> Result<(), NotQueued> {
        self.queue(frame)?;
        self.write();
        Ok(())
    }

    /// Like [`FrameWriter::queue`], but waits for space. Returns false if the connection is over.
    pub(super) async fn queue_when_ready(&self, frame: Bytes) -> bool {
        loop {
            let room = self.room.notified();
            match self.queue(frame.clone()) {
                Err(NotQueued::Full) => room.await,
                queued => return queued.is_ok(),
            }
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

    /// Discards the queue. Returns the number of the first frame known to be unsent
    /// (TRANSPORT-WRITER-4).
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
    async fn a_burst_of_concurrent_calls_leaves_in_one_write() {
        use futures::{FutureExt, StreamExt};
        let (writer, mut chunks) = FrameWriter::new(Default::default(), 1_000);
        let mut drain = || std::iter::from_fn(|| chunks.next().now_or_never()).count();
        let is_written = || writer.state().stream.is_none();
        let call = |others| {
            // The burst must not depend on the speed of this test.
            writer.state().last_concurrent = Some(Instant::now() + Duration::from_secs(3_600));
            writer.queue(Bytes::from_static(b"call")).unwrap();
            writer.write_among(others);
        };
        assert_eq!(drain(), 0);
        call(MIN_CONCURRENT - 1);
        assert_eq!((is_written(), drain()), (true, 1));
        (0..10).for_each(|_| call(MIN_CONCURRENT));
        assert!(!is_written());
        let mut batches = std::pin::pin!(writer.write_batches());
        // The first poll yields to the other tasks.
        assert!(futures::poll!(&mut batches).is_pending() && !is_written());
        assert!(futures::poll!(&mut batches).is_pending());
        assert_eq!((is_written(), drain()), (true, 10));
        let now = Instant::now();
        writer.state().last_concurrent = Some(now);
        assert!(!writer.continues_burst(now + BURST_GAP));
    }

    #[tokio::test]
    async fn queue_to_a_slow_peer_is_bounded_and_ordered() {
        let (frame_writer, chunks) = FrameWriter::new(Default::default(), 200);
        let hello = |n: u64| frame::encode(&proto::Hello { to: n + 1, ..Default::default() });
        let sent = (0..).take_while(|n| frame_writer.send(hello(*n)).is_ok()).count() as u64;
        assert!((50..150).contains(&sent), "{sent}");
        // A waiting sender eventually gets space.
        let last = async {
            assert!(frame_writer.queue_when_ready(hello(sent)).await);
            frame_writer.write();
        };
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
