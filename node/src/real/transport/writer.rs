//! The write side of a connection, shared by all senders.
//!
//! ```text
//!   sender ─▶ queue ─┬▶ no active writer: the sender drains the queue
//!                    ├▶ another sender is writing: it also writes this frame
//!                    └▶ socket full or large write: the link task continues
//! ```
//!
//! A message normally reaches the socket without a thread switch, and concurrent messages share a
//! system call.
//!
//! - I1. Frames are sent in queue order.
//! - I2. A write never waits for another sender or the peer. Large writes go to the link task.
//! - I3. The queue is bounded in bytes. An empty queue accepts a frame of any size.
//! - I4. Frames numbered at or above the result of [`FrameWriter::end`] are never sent.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use tokio::io::AsyncWrite;
use tokio::sync::Notify;

use super::frame::LinkError;

/// Frames in one system call.
const FRAMES_AT_ONCE: usize = 64;
/// Maximum bytes that a sender writes before handing over to the link task.
const SENDERS_BYTES_MAX: usize = 64 << 10;

/// A connection's shared write queue.
pub(super) struct FrameWriter {
    state: Mutex<State>,
    bytes_max: usize,
    /// Signalled when a full queue makes progress.
    room: Notify,
}

struct State {
    frames: VecDeque<Bytes>,
    /// Total bytes in `frames` and the socket's batch.
    bytes: usize,
    is_full: bool,
    /// Frames ever queued.
    queued: u64,
    /// Frames ever given to the socket's batch.
    begun: u64,
    pen: WriteOwner,
    /// Wakes the link task.
    task: Option<Waker>,
}

/// Write ownership of the socket.
enum WriteOwner {
    /// No active writer.
    Rests(Socket),
    /// A writer holds the socket.
    InUse,
    /// Handed to the link task.
    Left(Socket),
    /// Closed, with the write error if there was one.
    Broken(Option<io::Error>),
}

struct Socket {
    io: Box<dyn AsyncWrite + Send + Unpin>,
    /// Frames that are being written.
    batch: VecDeque<Bytes>,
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
    /// Creates an outlet that queues up to `bytes_max` bytes.
    pub(super) fn new(io: impl AsyncWrite + Send + Unpin + 'static, bytes_max: usize) -> Self {
        let socket = Socket { io: Box::new(io), batch: VecDeque::new() };
        let state = State {
            frames: VecDeque::new(),
            bytes: 0,
            is_full: false,
            queued: 0,
            begun: 0,
            pen: WriteOwner::Rests(socket),
            task: None,
        };
        FrameWriter { state: Mutex::new(state), bytes_max, room: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a frame for the next [`FrameWriter::write`] and returns its number.
    pub(super) fn queue(&self, frame: Bytes) -> Result<u64, NotQueued> {
        let mut state = self.state();
        if let WriteOwner::Broken(_) = state.pen {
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
        if state.frames.is_empty() {
            return;
        }
        match std::mem::replace(&mut state.pen, WriteOwner::InUse) {
            WriteOwner::Rests(socket) => {
                // No waker is needed: if the socket is full, the link task polls it again.
                let mut nobody = Context::from_waker(Waker::noop());
                let _ = self.write_with(state, socket, &mut nobody, SENDERS_BYTES_MAX);
            }
            other => state.pen = other,
        }
    }

    /// Queues a frame and writes.
    pub(super) fn send(&self, frame: Bytes) -> Result<(), NotQueued> {
        self.queue(frame)?;
        self.write();
        Ok(())
    }

    /// Like [`FrameWriter::send`], but waits for space. A closed connection discards the frame.
    pub(super) async fn send_when_there_is_room(&self, frame: Bytes) {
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
                if state.bytes < self.bytes_max || matches!(state.pen, WriteOwner::Broken(_)) {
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

    /// Finishes the writes handed to the link task. Completes when the connection closes.
    pub(super) async fn carry(&self) -> LinkError {
        poll_fn(|cx| {
            let mut state = self.state();
            if !state.task.as_ref().is_some_and(|task| task.will_wake(cx.waker())) {
                state.task = Some(cx.waker().clone());
            }
            match std::mem::replace(&mut state.pen, WriteOwner::InUse) {
                WriteOwner::Left(socket) => self.write_with(state, socket, cx, usize::MAX),
                WriteOwner::Broken(error) => {
                    state.pen = WriteOwner::Broken(None);
                    let why = error.map_or_else(|| "closed here".to_owned(), |why| why.to_string());
                    Poll::Ready(LinkError::Down(why))
                }
                other => {
                    state.pen = other;
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// Closes the outlet. Returns the number of the first frame known to be unsent (I4).
    pub(super) fn end(&self) -> u64 {
        let mut state = self.state();
        let pen = std::mem::replace(&mut state.pen, WriteOwner::Broken(None));
        (state.bytes, state.is_full) = (0, false);
        let frames = std::mem::take(&mut state.frames);
        let begun = state.begun;
        wake(&state);
        drop(state);
        // Outside of the lock: the socket is closed here.
        drop((pen, frames));
        self.room.notify_waiters();
        begun
    }

    /// Writes until the queue is empty, the socket is full or `budget` is spent. The caller must
    /// have set `WriteOwner::InUse`.
    fn write_with<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        mut socket: Socket,
        cx: &mut Context<'_>,
        mut budget: usize,
    ) -> Poll<LinkError> {
        loop {
            if let WriteOwner::Broken(_) = state.pen {
                // Closed concurrently. Release the lock before dropping the socket.
                drop(state);
                return Poll::Pending;
            }
            let free = FRAMES_AT_ONCE.saturating_sub(socket.batch.len()).min(state.frames.len());
            socket.batch.extend(state.frames.drain(..free));
            state.begun += free as u64;
            if socket.batch.is_empty() {
                state.pen = WriteOwner::Rests(socket);
                return Poll::Pending;
            }
            if budget == 0 || socket.batch.front().is_some_and(|frame| frame.len() > budget) {
                return self.leave(state, socket);
            }
            drop(state);
            let written = socket.write(cx);
            state = self.state();
            match written {
                Poll::Ready(Ok(bytes)) => {
                    budget = budget.saturating_sub(bytes);
                    state.bytes = state.bytes.saturating_sub(bytes);
                    if std::mem::take(&mut state.is_full) {
                        self.room.notify_waiters();
                    }
                }
                Poll::Ready(Err(error)) => {
                    if !matches!(state.pen, WriteOwner::Broken(_)) {
                        state.pen = WriteOwner::Broken(Some(error));
                    }
                    wake(&state);
                    return Poll::Pending;
                }
                Poll::Pending if Waker::noop().will_wake(cx.waker()) => {
                    return self.leave(state, socket);
                }
                Poll::Pending => {
                    if !matches!(state.pen, WriteOwner::Broken(_)) {
                        state.pen = WriteOwner::Left(socket);
                    }
                    return Poll::Pending;
                }
            }
        }
    }

    /// Hands the socket to the link task.
    fn leave(&self, mut state: MutexGuard<'_, State>, socket: Socket) -> Poll<LinkError> {
        if !matches!(state.pen, WriteOwner::Broken(_)) {
            state.pen = WriteOwner::Left(socket);
            wake(&state);
        }
        Poll::Pending
    }
}

fn wake(state: &State) {
    if let Some(task) = &state.task {
        task.wake_by_ref();
    }
}

impl Socket {
    /// Gives the batch to the socket, in one call.
    fn write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut slices = [IoSlice::new(&[]); FRAMES_AT_ONCE];
        for (slice, frame) in slices.iter_mut().zip(&self.batch) {
            *slice = IoSlice::new(frame);
        }
        let slices = &slices[..self.batch.len()];
        let written = std::task::ready!(Pin::new(&mut self.io).poll_write_vectored(cx, slices))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        let mut rest = written;
        while let Some(frame) = self.batch.front_mut() {
            if rest < frame.len() {
                frame.advance(rest);
                break;
            }
            rest -= frame.len();
            self.batch.pop_front();
        }
        Poll::Ready(Ok(written))
    }
}
