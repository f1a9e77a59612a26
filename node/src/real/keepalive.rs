//! TCP keepalive for SQL clients. Without it, a client whose machine dies keeps its locks for ever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use sql::session::Keepalive;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The largest values that Linux accepts.
const TIME_MAX: Duration = Duration::from_secs(32_767);
const PROBES_MAX: u32 = 127;

/// A client's socket, whose options follow the session's settings.
pub(super) struct ClientSocket {
    io: TcpStream,
    settings: Option<watch::Receiver<Keepalive>>,
}

impl ClientSocket {
    pub(super) fn new(io: TcpStream, mut settings: Option<watch::Receiver<Keepalive>>) -> Self {
        settings.iter_mut().for_each(watch::Receiver::mark_changed);
        let mut socket = ClientSocket { io, settings };
        socket.follow_settings();
        socket
    }

    fn follow_settings(&mut self) {
        if let Some(settings) = &mut self.settings
            && settings.has_changed().unwrap_or(false)
            && let Err(error) = configure(&self.io, *settings.borrow_and_update())
        {
            tracing::warn!(%error, "cannot configure TCP keepalive for a client");
        }
    }
}

fn configure(io: &TcpStream, settings: Keepalive) -> io::Result<()> {
    let socket = SockRef::from(io);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(settings.user_timeout)?;
    let keepalive = TcpKeepalive::new()
        .with_time(settings.idle.min(TIME_MAX))
        .with_interval(settings.interval.min(TIME_MAX))
        .with_retries(settings.probes.min(PROBES_MAX));
    socket.set_tcp_keepalive(&keepalive)
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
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
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
