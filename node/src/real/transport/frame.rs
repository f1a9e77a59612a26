//! Frame format: message length, message checksum, checksum of those two fields, message.
//!
//! - I1. Messages are verified before decoding. Corruption that TCP misses closes the link and
//!   never reaches a Raft log.
//! - I2. A corrupt length closes the link immediately. Otherwise the reader would consume later
//!   traffic as part of the frame while the peer still appeared live.
//! - I3. The reader buffers at most one maximum-size frame, or a few KiB before the handshake.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv::rpc::MAX_MESSAGE_BYTES;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

/// Bytes before a message.
const PREFIX: usize = 12;
/// Maximum message size: the largest payload plus its envelope.
pub(super) const FRAME_BYTES_MAX: usize = MAX_MESSAGE_BYTES + 1024;
/// Maximum size of the handshake message.
pub(super) const HELLO_BYTES_MAX: usize = 4 << 10;
/// Read buffer size. Messages are slices, so retaining one pins this much memory or its whole
/// frame.
const READ_BYTES: usize = 64 << 10;
/// The buffer grows when less than this is free.
const READ_BYTES_MIN: usize = 4 << 10;

/// A message in its frame.
pub(super) fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX + length);
    frame.put_u32_le(u32::try_from(length).expect("a message within its bound"));
    frame.put_bytes(0, PREFIX - 4);
    message.encode(&mut frame).expect("the buffer grows");
    let checksum = crc32fast::hash(&frame[PREFIX..]);
    frame[4..8].copy_from_slice(&checksum.to_le_bytes());
    let checksum = crc32fast::hash(&frame[..8]);
    frame[8..PREFIX].copy_from_slice(&checksum.to_le_bytes());
    frame.freeze()
}

/// The reading end of a connection.
pub(super) struct FrameReader<R> {
    io: R,
    /// Bytes read but not yet consumed.
    buffer: BytesMut,
    /// Bytes ever read.
    bytes_read: Arc<AtomicU64>,
}

impl<R> FrameReader<R> {
    pub(super) fn new(io: R) -> Self {
        FrameReader { io, buffer: BytesMut::new(), bytes_read: Arc::default() }
    }

    /// Splits the stream, keeping the buffer with the reading part.
    pub(super) fn divide<S, T>(self, divide: impl FnOnce(R) -> (S, T)) -> (FrameReader<S>, T) {
        let (io, rest) = divide(self.io);
        (FrameReader { io, buffer: self.buffer, bytes_read: self.bytes_read }, rest)
    }

    /// Returns the received-bytes counter, which shows liveness even during a large frame.
    pub(super) fn bytes_read(&self) -> Arc<AtomicU64> {
        self.bytes_read.clone()
    }

    /// Returns the stream, for writes before an [`super::writer`] exists.
    pub(super) fn io(&mut self) -> &mut R {
        &mut self.io
    }
}

impl FrameReader<TcpStream> {
    /// Re-registers the socket with the caller's runtime.
    pub(super) fn move_here(self) -> io::Result<Self> {
        let io = TcpStream::from_std(self.io.into_std()?)?;
        Ok(FrameReader { io, buffer: self.buffer, bytes_read: self.bytes_read })
    }
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Reads the next message, of at most `bytes_max` bytes. Cancel-safe.
    pub(super) async fn next<M: Message + Default>(
        &mut self,
        bytes_max: usize,
    ) -> Result<M, LinkError> {
        loop {
            let missing = match take(&mut self.buffer, bytes_max)? {
                Decoded::Message(message) => return M::decode(message).map_err(garbled),
                Decoded::Missing(bytes) => bytes,
            };
            let room = self.buffer.capacity() - self.buffer.len();
            if room < missing.max(READ_BYTES_MIN) {
                self.buffer.reserve(missing.max(READ_BYTES));
            }
            match self.io.read_buf(&mut self.buffer).await {
                Ok(0) => return Err(LinkError::Down("closed by the peer".into())),
                Ok(bytes) => {
                    self.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

enum Decoded {
    Message(Bytes),
    /// At least this many more bytes are needed.
    Missing(usize),
}

/// Verifies and removes the first message in the buffer.
fn take(buffer: &mut BytesMut, bytes_max: usize) -> Result<Decoded, LinkError> {
    if buffer.len() < PREFIX {
        return Ok(Decoded::Missing(PREFIX - buffer.len()));
    }
    let mut prefix = &buffer[..PREFIX];
    let of_prefix = crc32fast::hash(&prefix[..8]);
    let (length, checksum) = (prefix.get_u32_le() as usize, prefix.get_u32_le());
    if prefix.get_u32_le() != of_prefix {
        return Err(garbled("frame header checksum mismatch"));
    }
    if length > bytes_max {
        return Err(garbled(format!("a frame of {length} bytes")));
    }
    if buffer.len() < PREFIX + length {
        return Ok(Decoded::Missing(PREFIX + length - buffer.len()));
    }
    buffer.advance(PREFIX);
    let message = buffer.split_to(length).freeze();
    if crc32fast::hash(&message) != checksum {
        return Err(garbled("frame checksum mismatch"));
    }
    Ok(Decoded::Message(message))
}

fn garbled(why: impl std::fmt::Display) -> LinkError {
    LinkError::Down(format!("invalid frame: {why}"))
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        LinkError::Down(error.to_string())
    }
}

/// Why a link has ended, or does not begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LinkError {
    /// The nodes are incompatible.
    #[error("{0}")]
    Refused(String),
    /// A transient failure.
    #[error("{0}")]
    Down(String),
}

#[cfg(test)]
mod tests {
    use super::super::wire::proto::Hello;
    use super::*;

    fn hello(address: String) -> Hello {
        Hello { address, ..Hello::default() }
    }

    #[tokio::test]
    async fn messages_of_all_sizes_round_trip() {
        let sent: Vec<_> =
            [0, 1, 100, READ_BYTES, 5, 3 * READ_BYTES, 7].map(|n| hello("x".repeat(n))).into();
        let bytes: Vec<u8> = sent.iter().flat_map(encode).collect();
        // Vary the fragmentation.
        for piece in [1, 7, 4_096, bytes.len()] {
            let (mut far, near) = tokio::io::duplex(piece);
            let mut frame_reader = FrameReader::new(near);
            let write = tokio::io::AsyncWriteExt::write_all(&mut far, &bytes);
            let read = async {
                for message in &sent {
                    assert_eq!(
                        frame_reader.next::<Hello>(FRAME_BYTES_MAX).await.as_ref(),
                        Ok(message)
                    );
                }
            };
            let (written, ()) = futures::future::join(write, read).await;
            written.unwrap();
            drop(far);
            assert!(
                frame_reader.next::<Hello>(FRAME_BYTES_MAX).await.is_err(),
                "nothing more comes"
            );
        }
    }

    #[tokio::test]
    async fn flipped_bit_closes_the_link() {
        let good = encode(&hello("somewhere".into()));
        for place in 0..good.len() {
            let mut bad = good.to_vec();
            bad[place] ^= 0x10;
            // A corrupt length must fail without waiting for more bytes.
            let (mut far, near) = tokio::io::duplex(1 << 10);
            tokio::io::AsyncWriteExt::write_all(&mut far, &bad).await.unwrap();
            let end = FrameReader::new(near).next::<Hello>(FRAME_BYTES_MAX).await;
            assert!(end.is_err(), "byte {place}: {end:?}");
        }
    }

    #[tokio::test]
    async fn unknown_peer_is_limited_to_a_handshake_sized_frame() {
        let long = encode(&hello("x".repeat(HELLO_BYTES_MAX)));
        let end = FrameReader::new(&long[..]).next::<Hello>(HELLO_BYTES_MAX).await;
        assert!(end.is_err_and(|why| why.to_string().contains("a frame of")));
    }
}
