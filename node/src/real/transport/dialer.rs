//! Dials a peer and reconnects with backoff.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv::ids::NodeId;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::Shared;
use super::frame::{FrameReader, HELLO_BYTES_MAX, LinkError, encode};
use super::link::Link;
use super::wire::GREETING;
use super::wire::proto::{Frame, Opening, Purpose};
use super::writer::FrameWriter;
use crate::liveness::RETRY_MAX;

/// The first pause between two attempts; it doubles up to [`RETRY_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Callbacks for the dialling side of a link.
pub(super) trait LinkHandler: Send + Sync {
    /// Bytes that may wait to be sent.
    fn bytes_max(&self) -> usize;

    /// Provides the outlet of a new connection.
    fn opened(&self, frame_writer: Arc<FrameWriter>);

    /// Handles a received frame. `admitted` is the result of the clock check.
    fn heard(&self, frame: Frame, admitted: bool);

    /// The connection is over. Frames from this number on were certainly not sent.
    fn closed(&self, unsent: u64);
}

/// Dials one peer for one link.
pub(super) struct Dialer {
    shared: Arc<Shared>,
    peer: NodeId,
    purpose: Purpose,
    address: watch::Receiver<SocketAddr>,
    failures: u32,
}

impl Dialer {
    pub(super) fn new(
        shared: Arc<Shared>,
        peer: NodeId,
        purpose: Purpose,
        address: watch::Receiver<SocketAddr>,
    ) -> Self {
        Dialer { shared, peer, purpose, address, failures: 0 }
    }

    /// Keeps a link to the peer open, until the peer is removed from the address book.
    pub(super) async fn run<U: LinkHandler>(mut self, user: U) {
        // An error means that the peer was removed.
        while self.address.has_changed().is_ok() {
            let Err(why) = self.link(&user).await else { continue };
            let pause = self.backoff(self.purpose, &why);
            let pause = self.shared.clock().sleep(pause);
            tokio::select! {
                biased;
                _ = self.address.changed() => {}
                () = pause => {}
            }
        }
    }

    /// Runs one connection. Returns `Ok` if the peer's address changed or the peer was removed.
    async fn link<U: LinkHandler>(&mut self, user: &U) -> Result<(), LinkError> {
        let mut link = self.open(self.purpose, user.bytes_max()).await?;
        self.failures = 0;
        user.opened(link.frame_writer().clone());
        self.shared.links_opened.fetch_add(1, Ordering::Relaxed);
        // Notify the user on every exit path.
        let _close = Close { user, frame_writer: link.frame_writer().clone() };
        tokio::select! {
            biased;
            why = link.run(false, |frame, admitted| user.heard(frame, admitted)) => Err(why),
            _ = self.address.changed() => Ok(()),
        }
    }

    /// Connects to the peer and performs the handshake.
    async fn open(&mut self, purpose: Purpose, bytes_max: usize) -> Result<Link, LinkError> {
        let (shared, peer) = (&self.shared, self.peer);
        let address = *self.address.borrow_and_update();
        let mut io = shared.handshake(TcpStream::connect(address)).await?;
        // A failure only costs latency.
        let _ = io.set_nodelay(true);
        let (header, hello) = (shared.header(peer), shared.hello(peer));
        let opening = encode(&Opening { header, hello, purpose: purpose.into() });
        let greeting = [&GREETING[..], &opening].concat();
        shared.handshake(io.write_all(&greeting)).await?;
        let mut frame_reader = FrameReader::new(io);
        let opened = shared.handshake(frame_reader.next(HELLO_BYTES_MAX)).await?;
        let from = shared.check_opened(opened)?;
        if from != peer {
            return Err(LinkError::Refused(format!("{from} answers for {peer}")));
        }
        Ok(Link::new(shared.clone(), peer, frame_reader, bytes_max))
    }

    /// Logs the failure and returns the retry delay. Half is jitter, so peers do not reconnect
    /// together.
    fn backoff(&mut self, link: Purpose, why: &LinkError) -> Duration {
        let peer = self.peer;
        match why {
            LinkError::Refused(_) => tracing::warn!(%peer, ?link, %why, "peer refused"),
            LinkError::Down(_) => tracing::debug!(%peer, ?link, %why, "link down"),
        }
        let full = BACKOFF_MIN.saturating_mul(1 << self.failures.min(16)).min(RETRY_MAX);
        self.failures = self.failures.saturating_add(1);
        let half = full / 2;
        let random = u64::try_from(half.as_micros()).unwrap_or(u64::MAX).max(1);
        half + Duration::from_micros(self.shared.rng.below(random))
    }
}

struct Close<'a, U: LinkHandler> {
    user: &'a U,
    frame_writer: Arc<FrameWriter>,
}

impl<U: LinkHandler> Drop for Close<'_, U> {
    fn drop(&mut self) {
        self.user.closed(self.frame_writer.end());
    }
}
