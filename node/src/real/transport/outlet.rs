//! The writing end of a connection, which all who have something to say share.
//!
//! ```text
//!   a sender ─▶ frames ─┬▶ nobody is writing: the sender does, until nothing is left
//!                       ├▶ somebody is: they take it along
//!                       └▶ the socket has no room, or it is much: the link's task goes on
//! ```
//!
//! So a message changes no thread before the socket, and what comes together leaves by one system call.
//!
//! - I1. Frames leave in the order in which they were queued.
//! - I2. Nobody waits here: neither for another sender, nor for the peer. Who would write much leaves it to the link's task.
//! - I3. Frames wait in bounded bytes. An empty queue takes whatever there is.
//! - I4. A frame that is numbered at or above what [`Outlet::end`] returns was not sent, and never will be.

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
/// Bytes that a sender writes itself at most. More are the link's task's.
const SENDERS_BYTES_MAX: usize = 64 << 10;

/// See the module.
pub(super) struct Outlet {
    state: Mutex<State>,
    bytes_max: usize,
    /// Frames were written while there was no room for more.
    room: Notify,
}

struct State {
    frames: VecDeque<Bytes>,
    /// In `frames` and in the socket's batch.
    bytes: usize,
    is_full: bool,
    /// Frames ever queued.
    queued: u64,
    /// Frames ever given to the socket's batch.
    begun: u64,
    pen: Pen,
    /// The link's.
    task: Option<Waker>,
}

/// Who writes.
enum Pen {
    /// Nobody.
    Rests(Socket),
    /// Somebody does.
    InUse,
    /// The link's task is to.
    Left(Socket),
    /// The connection is over, for this reason if it was found out here.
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

impl Outlet {
    /// The writing end of a connection on which so many bytes may wait.
    pub(super) fn new(io: impl AsyncWrite + Send + Unpin + 'static, bytes_max: usize) -> Self {
        let socket = Socket { io: Box::new(io), batch: VecDeque::new() };
        let state = State {
            frames: VecDeque::new(),
            bytes: 0,
            is_full: false,
            queued: 0,
            begun: 0,
            pen: Pen::Rests(socket),
            task: None,
        };
        Outlet { state: Mutex::new(state), bytes_max, room: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a frame, and says which number it has. It leaves with the next [`Outlet::write`].
    pub(super) fn queue(&self, frame: Bytes) -> Result<u64, NotQueued> {
        let mut state = self.state();
        if let Pen::Broken(_) = state.pen {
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

    /// Writes what is queued, as far as the socket takes it at once and nobody else does.
    pub(super) fn write(&self) {
        let mut state = self.state();
        if state.frames.is_empty() {
            return;
        }
        match std::mem::replace(&mut state.pen, Pen::InUse) {
            Pen::Rests(socket) => {
                // Nobody is woken by the socket: where it has no room, the link's task asks it again.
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

    /// As [`Outlet::send`]; waits for room. A connection that is over takes everything.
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
                if state.bytes < self.bytes_max || matches!(state.pen, Pen::Broken(_)) {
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

    /// The link's task's part: writes what senders have left. Completes when the connection is over.
    pub(super) async fn carry(&self) -> LinkError {
        poll_fn(|cx| {
            let mut state = self.state();
            if !state.task.as_ref().is_some_and(|task| task.will_wake(cx.waker())) {
                state.task = Some(cx.waker().clone());
            }
            match std::mem::replace(&mut state.pen, Pen::InUse) {
                Pen::Left(socket) => self.write_with(state, socket, cx, usize::MAX),
                Pen::Broken(error) => {
                    state.pen = Pen::Broken(None);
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

    /// Nothing is sent any more. Returns the number of the first frame that certainly was not (I4).
    pub(super) fn end(&self) -> u64 {
        let mut state = self.state();
        let pen = std::mem::replace(&mut state.pen, Pen::Broken(None));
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

    /// Writes until nothing is left, or the socket has no room, or `budget` bytes are written. `Pen::InUse` stands for whoever
    /// is in here.
    fn write_with<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        mut socket: Socket,
        cx: &mut Context<'_>,
        mut budget: usize,
    ) -> Poll<LinkError> {
        loop {
            if let Pen::Broken(_) = state.pen {
                // It was ended meanwhile. The lock goes first: a socket is closed here.
                drop(state);
                return Poll::Pending;
            }
            let free = FRAMES_AT_ONCE.saturating_sub(socket.batch.len()).min(state.frames.len());
            socket.batch.extend(state.frames.drain(..free));
            state.begun += free as u64;
            if socket.batch.is_empty() {
                state.pen = Pen::Rests(socket);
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
                    if !matches!(state.pen, Pen::Broken(_)) {
                        state.pen = Pen::Broken(Some(error));
                    }
                    wake(&state);
                    return Poll::Pending;
                }
                Poll::Pending if Waker::noop().will_wake(cx.waker()) => {
                    return self.leave(state, socket);
                }
                Poll::Pending => {
                    if !matches!(state.pen, Pen::Broken(_)) {
                        state.pen = Pen::Left(socket);
                    }
                    return Poll::Pending;
                }
            }
        }
    }

    /// The link's task is to go on.
    fn leave(&self, mut state: MutexGuard<'_, State>, socket: Socket) -> Poll<LinkError> {
        if !matches!(state.pen, Pen::Broken(_)) {
            state.pen = Pen::Left(socket);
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
