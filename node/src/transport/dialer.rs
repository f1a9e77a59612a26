//! Dials a peer and reconnects with backoff.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::Uri;
use kv::ids::NodeId;
use tokio::sync::watch;

use super::Shared;
use super::delay::delayed;
use super::frame::{FrameReader, LinkError, MAX_CHUNK_BYTES, encode};
use super::link::Link;
use super::proto::peer_client::PeerClient;
use super::proto::{Frame, Opened, Opening, Purpose};
use super::writer::FrameWriter;
use crate::liveness::MAX_RETRY;
use crate::pki::NodeTls;
use crate::rpc::{self, Address, Connection};

/// The first pause between two attempts; it doubles up to [`MAX_RETRY`].
const MIN_BACKOFF: Duration = Duration::from_millis(50);
/// A link that keeps being refused logs a warning about every 30 seconds.
const REFUSALS_PER_WARNING: u64 = 40;

/// Callbacks for the dialling side of a link.
pub(super) trait LinkHandler: Send + Sync {
    /// Bytes that may wait to be sent.
    fn bytes_max(&self) -> usize;

    /// Provides the write queue of a new connection.
    fn opened(&self, frame_writer: Arc<FrameWriter>);

    /// Handles a received frame. `admitted` is the result of the clock check.
    fn on_frame(&self, frame: Frame, admitted: bool);

    /// Returns true while a call is pending.
    fn awaits_answer(&self) -> bool {
        false
    }

    /// The connection is over. Frames from this number on were certainly not sent.
    fn closed(&self, unsent: u64);
}

/// Dials one peer for one link.
pub(super) struct Dialer {
    shared: Arc<Shared>,
    peer: NodeId,
    purpose: Purpose,
    address: watch::Receiver<Address>,
    failures: u32,
    refusals: u64,
}

impl Dialer {
    pub(super) fn new(
        shared: Arc<Shared>,
        peer: NodeId,
        purpose: Purpose,
        address: watch::Receiver<Address>,
    ) -> Self {
        Dialer { shared, peer, purpose, address, failures: 0, refusals: 0 }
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
        link.start(self.shared.scope_for(self.purpose));
        self.failures = 0;
        self.refusals = 0;
        user.opened(link.writer.clone());
        self.shared.links_opened.fetch_add(1, Ordering::Relaxed);
        // Notify the user on every exit path.
        let _close = Close { user, frame_writer: link.writer.clone() };
        let take = |frame, admitted| user.on_frame(frame, admitted);
        let awaits = || user.awaits_answer();
        tokio::select! {
            biased;
            why = link.run(&self.shared, self.peer, self.purpose, false, &awaits, take) => Err(why),
            _ = self.address.changed() => Ok(()),
        }
    }

    /// Connects to the peer and performs the handshake.
    async fn open(&mut self, purpose: Purpose, bytes_max: usize) -> Result<Link, LinkError> {
        let shared = &self.shared;
        let peer = self.peer;
        let address = *self.address.borrow_and_update();
        let (link, opened) = dial(shared, peer, address, purpose, bytes_max).await?;
        shared.check_opened(peer, opened)?;
        Ok(link)
    }

    /// Logs the failure and returns the retry delay. Half is jitter, so peers do not reconnect
    /// together.
    fn backoff(&mut self, link: Purpose, why: &LinkError) -> Duration {
        let peer = self.peer;
        match why {
            LinkError::Refused(_) if self.refusals.is_multiple_of(REFUSALS_PER_WARNING) => {
                tracing::warn!(%peer, ?link, %why, "peer refused");
            }
            _ => tracing::debug!(%peer, ?link, %why, "link down"),
        }
        self.refusals += u64::from(matches!(why, LinkError::Refused(_)));
        let full = MIN_BACKOFF.saturating_mul(1 << self.failures.min(16)).min(MAX_RETRY);
        self.failures = self.failures.saturating_add(1);
        let half = full / 2;
        let random = u64::try_from(half.as_micros()).unwrap_or(u64::MAX).max(1);
        half + Duration::from_micros(self.shared.rng.below(random))
    }
}

/// Connects, checks the peer's certificate and calls [`open_link`].
pub async fn dial(
    shared: &Shared,
    peer: NodeId,
    address: Address,
    purpose: Purpose,
    bytes_max: usize,
) -> Result<(Link, Opened), LinkError> {
    let tls = shared.tls.as_ref().map(NodeTls::connector);
    let (io, certified) = rpc::connect(address, tls.as_ref()).await?;
    shared.check_certificate(certified.as_ref().map(|certified| &certified.peer), peer)?;
    let serial = certified.and_then(|certified| certified.serial);
    shared.check_not_revoked(serial.as_ref())?;
    let io = match shared.link_delay.map(|delay| delay(shared.node_id, peer)) {
        Some(delay) if !delay.is_zero() => delayed(io, delay, shared.scope_for(purpose)),
        _ => io,
    };
    let (mut link, opened) = open_link(shared, peer, io, purpose, bytes_max).await?;
    link.serial = serial;
    Ok((link, opened))
}

/// Opens a gRPC stream, sends this node's handshake and returns the peer's, unchecked.
pub async fn open_link(
    shared: &Shared,
    peer: NodeId,
    io: Box<dyn rpc::Stream>,
    purpose: Purpose,
    bytes_max: usize,
) -> Result<(Link, Opened), LinkError> {
    let (connection, client) = shared.handshake(Connection::client(io)).await?;
    let (writer, chunks) = FrameWriter::new(connection.driver(), bytes_max);
    let header = shared.header(peer);
    let hello = shared.hello(peer);
    let opening = encode(&Opening { header, hello, purpose: purpose.into() });
    writer.queue(opening).expect("an empty queue accepts any frame");
    // HTTP/2 requires an authority, which the peer ignores.
    let mut client = PeerClient::with_origin(client, Uri::from_static("http://meridian"))
        .max_decoding_message_size(MAX_CHUNK_BYTES);
    let response = futures::FutureExt::boxed(client.link(chunks));
    let response = shared.handshake(connection.during(response)).await??;
    let mut link =
        Link { connection, reader: FrameReader::new(response.into_inner()), writer, serial: None };
    let opened = shared.handshake(link.handshake()).await?;
    Ok((link, opened))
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
