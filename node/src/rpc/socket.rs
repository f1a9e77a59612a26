//! The TCP socket below a connection.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// Bytes that a connection may receive unless it is an admitted link.
const MAX_UNADMITTED_BYTES: usize = 256 << 10;

/// Set when a link is admitted, to the runtime that serves it.
pub(super) type Admission = Arc<OnceLock<Handle>>;

/// A socket that limits its input until admission, and then moves to the link's runtime.
pub(super) struct Socket {
    /// `None` if moving failed.
    io: Option<TcpStream>,
    /// `None` once the socket has moved.
    admission: Option<Admission>,
    bytes_read: usize,
}

impl Socket {
    /// Wraps an accepted socket.
    pub(super) fn new(io: TcpStream, admission: Admission) -> Self {
        Socket { io: Some(io), admission: Some(admission), bytes_read: 0 }
    }

    fn io(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        if let Some(admission) = self.admission.take_if(|admission| admission.get().is_some()) {
            let _runtime = admission.get().map(Handle::enter);
            self.io = self.io.take().map(|io| TcpStream::from_std(io.into_std()?)).transpose()?;
            // Moving discards the wakers of pending reads and writes.
            cx.waker().wake_by_ref();
        }
        self.io.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(self.io(cx)?.poll_read(cx, buf))?;
        if self.admission.is_some() {
            self.bytes_read += buf.filled().len() - before;
            if self.bytes_read > MAX_UNADMITTED_BYTES {
                buf.set_filled(before);
                return Poll::Ready(Err(io::Error::other("the client sent too much data")));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io(cx)?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io(cx)?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io(cx)?.poll_shutdown(cx)
    }
}
