//! The loop that runs at both ends of an open link.
//!
//! Each side sends at least every [`KEEPALIVE`] and closes the link after [`SILENCE_MAX`] without
//! input: see [`crate::liveness`].

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv::ids::NodeId;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;

use super::Shared;
use super::frame::{FRAME_BYTES_MAX, FrameReader, LinkError};
use super::wire::proto::Frame;
use super::writer::FrameWriter;
use crate::liveness::{KEEPALIVE, SILENCE_MAX};

/// Interval between silence checks. Counting checks instead of elapsed time keeps a paused process
/// from declaring all peers silent.
const LOOK: Duration = Duration::from_millis(250);
const SILENT_LOOKS: u128 = SILENCE_MAX.as_millis() / LOOK.as_millis();
const KEEPALIVE_LOOKS: u128 = KEEPALIVE.as_millis() / LOOK.as_millis();

/// A peer connection after its handshake. Closed on drop.
pub(super) struct Link {
    shared: Arc<Shared>,
    peer: NodeId,
    frame_reader: FrameReader<OwnedReadHalf>,
    frame_writer: Arc<FrameWriter>,
}

impl Link {
    /// Creates a link that queues up to `bytes_max` outgoing bytes.
    pub(super) fn new(
        shared: Arc<Shared>,
        peer: NodeId,
        connection: FrameReader<TcpStream>,
        bytes_max: usize,
    ) -> Self {
        let (frame_reader, write) = connection.divide(TcpStream::into_split);
        let frame_writer = Arc::new(FrameWriter::new(write, bytes_max));
        Link { shared, peer, frame_reader, frame_writer }
    }

    /// Returns the write side.
    pub(super) fn frame_writer(&self) -> &Arc<FrameWriter> {
        &self.frame_writer
    }

    /// Passes each frame and its clock check result to `take` until the link closes. With
    /// `answers`, reading pauses while the outlet is full.
    pub(super) async fn run(
        &mut self,
        answers: bool,
        mut take: impl FnMut(Frame, bool),
    ) -> LinkError {
        let Link { shared, peer, frame_reader, frame_writer } = self;
        let heard = frame_reader.bytes_read();
        let read = async {
            loop {
                let frame: Frame = frame_reader.next(FRAME_BYTES_MAX).await?;
                let admitted = shared.check_header(*peer, frame.header)?;
                take(frame, admitted);
                if answers {
                    frame_writer.has_room().await;
                }
            }
        };
        let read = async {
            let end: Result<std::convert::Infallible, LinkError> = read.await;
            end.unwrap_err()
        };
        let (read, carry) = (pin!(read), pin!(frame_writer.carry()));
        let look = pin!(keep_alive(shared, *peer, frame_writer, &heard));
        tokio::select! {
            biased;
            why = read => why,
            why = carry => why,
            why = look => why,
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.frame_writer.end();
    }
}

/// Sends keepalives until the peer goes silent.
async fn keep_alive(
    shared: &Shared,
    peer: NodeId,
    frame_writer: &FrameWriter,
    heard: &AtomicU64,
) -> LinkError {
    let (mut before, mut silent) = (heard.load(Ordering::Relaxed), 0);
    let (mut said, mut quiet) = (frame_writer.queued(), 0);
    while silent < SILENT_LOOKS {
        shared.clock().pace(LOOK).await;
        let now = heard.load(Ordering::Relaxed);
        silent = if now == before { silent + 1 } else { 0 };
        before = now;
        quiet = if frame_writer.queued() == said { quiet + 1 } else { 0 };
        if quiet >= KEEPALIVE_LOOKS {
            // A full queue needs no keepalive.
            let _ = frame_writer.send(shared.sign_of_life(peer));
            quiet = 0;
        }
        said = frame_writer.queued();
    }
    LinkError::Down("the peer is silent".into())
}
