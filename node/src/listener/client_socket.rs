//! A SQL client's socket. It limits the input before login, and applies TCP keepalive afterwards.
//! Without keepalive, a client whose machine dies keeps its locks for ever.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use sql::session::Keepalive;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::real::busy_poll;

/// The largest values that Linux accepts.
const MAX_TIME: Duration = Duration::from_secs(32_767);
const MAX_PROBES: u32 = 127;
/// Input that is read before login, including the TLS handshake.
const LOGIN_BYTES: usize = 64 << 10;

/// A client's socket, whose options follow the session's settings.
pub(crate) struct ClientSocket {
    /// Shared with the worker that has sent the latest answer ([`busy_poll`]).
    io: Arc<Mutex<TcpStream>>,
    /// The rest of `LOGIN_BYTES`, or `None` after login.
    allowance: Option<usize>,
    settings: Option<watch::Receiver<Keepalive>>,
}

impl ClientSocket {
    pub(crate) fn new(io: TcpStream) -> Self {
        ClientSocket { io: Arc::new(Mutex::new(io)), allowance: Some(LOGIN_BYTES), settings: None }
    }

    /// Waits for the next byte without consuming it. Returns `None` at the end of the stream.
    pub(crate) async fn peek_byte(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let count =
            poll_fn(|cx| lock(&self.io).poll_peek(cx, &mut ReadBuf::new(&mut byte))).await?;
        Ok((count > 0).then_some(byte[0]))
    }

    /// Lifts the input limit and moves the socket to the current runtime.
    pub(crate) fn begin_session(
        &mut self,
        mut settings: Option<watch::Receiver<Keepalive>>,
    ) -> io::Result<()> {
        // A TLS stream only lends its socket, so register a duplicate and drop the original.
        let duplicate = lock(&self.io).as_fd().try_clone_to_owned()?;
        *lock(&self.io) = TcpStream::from_std(duplicate.into())?;
        settings.iter_mut().for_each(watch::Receiver::mark_changed);
        self.allowance = None;
        self.settings = settings;
        self.follow_settings();
        Ok(())
    }

    fn follow_settings(&mut self) {
        if let Some(settings) = &mut self.settings
            && settings.has_changed().unwrap_or(false)
            && let Err(error) = configure(&lock(&self.io), *settings.borrow_and_update())
        {
            tracing::warn!(%error, "cannot configure TCP keepalive for a client");
        }
    }
}

fn lock(io: &Mutex<TcpStream>) -> MutexGuard<'_, TcpStream> {
    io.lock().unwrap_or_else(PoisonError::into_inner)
}

fn configure(io: &TcpStream, settings: Keepalive) -> io::Result<()> {
    let socket = SockRef::from(io);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(settings.user_timeout)?;
    let keepalive = TcpKeepalive::new()
        .with_time(settings.idle.min(MAX_TIME))
        .with_interval(settings.interval.min(MAX_TIME))
        .with_retries(settings.probes.min(MAX_PROBES));
    socket.set_tcp_keepalive(&keepalive)
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.allowance == Some(0) {
            return Poll::Ready(Err(io::Error::other("too much input before login")));
        }
        let before = buf.filled().len();
        let polled = Pin::new(&mut *lock(&self.io)).poll_read(cx, buf);
        if let Some(allowance) = &mut self.allowance {
            *allowance = allowance.saturating_sub(buf.filled().len() - before);
        }
        polled
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        // The session publishes changes just before ReadyForQuery is written.
        self.follow_settings();
        Pin::new(&mut *lock(&self.io)).poll_write(cx, buf)
    }

    /// Lets rustls send several records with one system call.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.follow_settings();
        Pin::new(&mut *lock(&self.io)).poll_write_vectored(cx, bufs)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        busy_poll::note_answer(&self.io);
        Pin::new(&mut *lock(&self.io)).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.io)).poll_shutdown(cx)
    }
}
