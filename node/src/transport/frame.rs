//! Splits encoded frames into checksummed gRPC messages (chunks) and reassembles them.
//!
//! - FRAME-1. Chunks are verified before decoding. Corruption that TCP misses closes the link and
//!   never reaches a Raft log. Each checksum continues the previous one, so a lost chunk is
//!   detected too.
//! - FRAME-2. Only a verified chunk shows that the peer is live. A large frame on a slow network
//!   keeps its link open, while a corrupt HTTP/2 or gRPC length that swallows later traffic does
//!   not.
//! - FRAME-3. The reader assembles at most one maximum-size frame, or a few KiB before the
//!   handshake.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use kv::rpc::MAX_MESSAGE_BYTES;
use prost::Message;
use tonic::{Code, Status};

use super::proto::Chunk;

/// Maximum frame size: the largest payload plus its envelope.
pub(super) const MAX_FRAME_BYTES: usize = MAX_MESSAGE_BYTES + 1024;
/// Maximum size of the handshake message.
pub(super) const MAX_HELLO_BYTES: usize = 4 << 10;
/// Maximum data in a chunk.
const CHUNK_DATA_BYTES: usize = 32 << 10;
/// Maximum size of an encoded chunk.
pub(super) const MAX_CHUNK_BYTES: usize = CHUNK_DATA_BYTES + 32;

/// Encodes a frame or a handshake message.
pub(super) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// The running checksum of one direction of a link.
#[derive(Default)]
pub(super) struct Checksum(crc32fast::Hasher);

impl Checksum {
    /// Removes the next chunk from the front of a frame.
    pub(super) fn next_chunk(&mut self, frame: &mut Bytes) -> Chunk {
        let data = match frame.len() > CHUNK_DATA_BYTES {
            true => frame.split_to(CHUNK_DATA_BYTES),
            false => std::mem::take(frame),
        };
        let remaining = u32::try_from(frame.len()).expect("senders limit the size of frames");
        Chunk { checksum: self.add(&data, remaining), data, remaining }
    }

    fn add(&mut self, data: &[u8], remaining: u32) -> u32 {
        self.0.update(data);
        self.0.update(&remaining.to_le_bytes());
        self.0.clone().finalize()
    }
}

/// The receiving side of a link.
pub(super) struct FrameReader {
    chunks: BoxStream<'static, Result<Chunk, Status>>,
    checksum: Checksum,
    /// The beginning of a frame that has several chunks.
    partial: BytesMut,
    last_received: Arc<LastReceived>,
}

/// What a link has received that shows the peer to be live (FRAME-2).
#[derive(Default)]
pub(super) struct LastReceived(Mutex<Signs>);

/// The signs of life since the last [`LastReceived::take`].
#[derive(Clone, Copy, Default)]
pub(super) struct Signs {
    /// When the last verified chunk arrived.
    pub(super) at: Option<Instant>,
    /// The pause that the last complete frame announced.
    pub(super) pause: Option<Duration>,
    /// Some frame, or a part of one, announced no pause.
    pub(super) was_asked: bool,
}

impl LastReceived {
    fn signs(&self) -> MutexGuard<'_, Signs> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_chunk(&self, is_last: bool) {
        let mut signs = self.signs();
        signs.at = Some(Instant::now());
        // The sender of a large frame cannot ask with a keepalive until the frame is through.
        signs.was_asked |= !is_last;
    }

    pub(super) fn record_frame(&self, pause: Duration) {
        let mut signs = self.signs();
        signs.pause = Some(pause);
        signs.was_asked |= pause.is_zero();
    }

    pub(super) fn take(&self) -> Signs {
        std::mem::take(&mut *self.signs())
    }
}

impl FrameReader {
    pub(super) fn new(chunks: impl Stream<Item = Result<Chunk, Status>> + Send + 'static) -> Self {
        FrameReader {
            chunks: chunks.boxed(),
            checksum: Checksum::default(),
            partial: BytesMut::new(),
            last_received: Arc::default(),
        }
    }

    pub(super) fn last_received(&self) -> Arc<LastReceived> {
        self.last_received.clone()
    }

    /// Reads the next message, of at most `bytes_max` bytes. Cancel-safe.
    pub(super) async fn next<M: Message + Default>(
        &mut self,
        bytes_max: usize,
    ) -> Result<M, LinkError> {
        loop {
            // Buffered chunks are always ready, and must not starve the runtime's other tasks.
            tokio::task::coop::consume_budget().await;
            let closed = || LinkError::Down("closed by the peer".into());
            let Chunk { data, remaining, checksum } =
                self.chunks.next().await.ok_or_else(closed)??;
            if checksum != self.checksum.add(&data, remaining) {
                return Err(invalid("wrong checksum"));
            }
            let length = self.partial.len() + data.len() + remaining as usize;
            if length > bytes_max {
                return Err(invalid(format!("{length} bytes exceed the limit of {bytes_max}")));
            }
            self.last_received.record_chunk(remaining == 0);
            if length == data.len() {
                return M::decode(data).map_err(invalid);
            }
            self.partial.reserve(length - self.partial.len());
            self.partial.extend_from_slice(&data);
            if remaining == 0 {
                return M::decode(std::mem::take(&mut self.partial).freeze()).map_err(invalid);
            }
        }
    }
}

fn invalid(why: impl std::fmt::Display) -> LinkError {
    LinkError::Down(format!("invalid frame: {why}"))
}

/// Why a link closed or failed to open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The nodes are incompatible or misconfigured.
    #[error("{0}")]
    Refused(String),
    /// A transient failure.
    #[error("{0}")]
    Down(String),
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // A rejected certificate or an unknown host name, which the operator should see.
            io::ErrorKind::PermissionDenied | io::ErrorKind::NotFound => {
                LinkError::Refused(error.to_string())
            }
            _ => LinkError::Down(error.to_string()),
        }
    }
}

impl From<Status> for LinkError {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::FailedPrecondition => LinkError::Refused(status.message().into()),
            _ => LinkError::Down(status.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::proto::Hello;
    use super::*;

    fn hello(bytes: usize) -> Hello {
        Hello { to: 1, address: "x".repeat(bytes), ..Hello::default() }
    }

    fn chunks(sizes: &[usize]) -> Vec<Chunk> {
        let (mut checksum, mut chunks) = (Checksum::default(), Vec::new());
        for size in sizes {
            let mut frame = encode(&hello(*size));
            while !frame.is_empty() {
                chunks.push(checksum.next_chunk(&mut frame));
            }
        }
        chunks
    }

    fn reader(chunks: Vec<Chunk>) -> FrameReader {
        FrameReader::new(futures::stream::iter(chunks).map(Ok))
    }

    #[tokio::test]
    async fn messages_of_all_sizes_round_trip() {
        let sizes = [0, 100, CHUNK_DATA_BYTES - 6, CHUNK_DATA_BYTES, 5, 3 * CHUNK_DATA_BYTES, 7];
        let chunks = chunks(&sizes);
        assert!(chunks.iter().all(|chunk| chunk.encoded_len() <= MAX_CHUNK_BYTES));
        let mut reader = reader(chunks);
        for size in sizes {
            assert_eq!(reader.next(MAX_FRAME_BYTES).await, Ok(hello(size)));
        }
        assert!(reader.next::<Hello>(MAX_FRAME_BYTES).await.is_err());
    }

    #[tokio::test]
    async fn flipped_bit_closes_the_link() {
        let good = chunks(&[9])[0].encode_to_vec();
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            // tonic fails the stream if a chunk does not decode.
            let Ok(chunk) = Chunk::decode(&bad[..]) else { continue };
            let end = reader(vec![chunk]).next::<Hello>(MAX_FRAME_BYTES).await;
            assert_eq!(end, Err(invalid("wrong checksum")), "bit {bit}");
        }
    }

    #[tokio::test]
    async fn lost_chunk_closes_the_link() {
        let end = reader(chunks(&[1, 2]).split_off(1)).next::<Hello>(MAX_FRAME_BYTES).await;
        assert_eq!(end, Err(invalid("wrong checksum")));
    }

    #[tokio::test]
    async fn unknown_peer_is_limited_to_a_handshake_sized_frame() {
        let end = reader(chunks(&[MAX_HELLO_BYTES])).next::<Hello>(MAX_HELLO_BYTES).await;
        assert!(end.is_err_and(|why| why.to_string().contains("exceed the limit")));
    }
}
