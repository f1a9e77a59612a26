//! HTTP connections that are limited in number, and end when idle or when the scope stops.
//!
//! axum spawns a task of its own for every accepted connection, which outlives the listener. This
//! wraps the socket so that reading and writing fail as soon as the scope has stopped, and the task
//! ends.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};

use crate::scope::ScopeHandle;

/// After a failure to accept (no file descriptors left, mostly) the next attempt waits this long.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A connection that sends nothing for this long is closed. Longer than any request takes.
pub(crate) const MAX_IDLE: Duration = Duration::from_secs(90);

/// The next connection of a listener.
pub(crate) async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((io, _)) => {
                // A failure only costs latency.
                let _ = io.set_nodelay(true);
                return io;
            }
            Err(error) => {
                tracing::warn!(%error, "connection not accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// A listener that keeps a limited number of connections open. Further clients wait.
pub(crate) struct GuardedListener {
    listener: TcpListener,
    scope: ScopeHandle,
    permits: Arc<Semaphore>,
}

impl GuardedListener {
    pub(crate) fn new(listener: TcpListener, scope: ScopeHandle, connections: usize) -> Self {
        GuardedListener { listener, scope, permits: Arc::new(Semaphore::new(connections)) }
    }

    async fn next(&self) -> (Guarded, SocketAddr) {
        let permit = self.permits.clone().acquire_owned().await.expect("it is never closed");
        loop {
            let io = accept(&self.listener).await;
            // A socket without a peer address is already closed.
            if let Ok(client) = io.peer_addr() {
                return (Guarded::new(io, self.scope.clone(), permit), client);
            }
        }
    }
}

impl axum::serve::Listener for GuardedListener {
    type Io = Guarded;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Guarded, SocketAddr) {
        self.next().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A socket that breaks when the scope stops.
pub(crate) struct Guarded {
    io: TcpStream,
    stopped: BoxFuture<'static, ()>,
    is_stopped: bool,
    idle: Pin<Box<Sleep>>,
    _permit: OwnedSemaphorePermit,
}

impl Guarded {
    fn new(io: TcpStream, scope: ScopeHandle, permit: OwnedSemaphorePermit) -> Self {
        let stopped = Box::pin(async move { scope.aborted().await });
        let idle = Box::pin(tokio::time::sleep(MAX_IDLE));
        Guarded { io, stopped, is_stopped: false, idle, _permit: permit }
    }

    /// Waits for the client's first byte, without consuming it.
    pub(crate) async fn peek_byte(&mut self) -> io::Result<u8> {
        let mut first = [0];
        self.io.peek(&mut first).await.map(|_| first[0])
    }

    /// Fails if stopped or idle, and registers the waker.
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.is_stopped = self.is_stopped
            || self.stopped.as_mut().poll(cx).is_ready()
            || self.idle.as_mut().poll(cx).is_ready();
        if self.is_stopped { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

impl AsyncRead for Guarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        let read = std::task::ready!(Pin::new(&mut self.io).poll_read(cx, buf));
        self.idle.as_mut().reset(Instant::now() + MAX_IDLE);
        Poll::Ready(read)
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
