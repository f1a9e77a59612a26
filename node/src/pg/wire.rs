//! A connection's stream and its input and output buffers.
//!
//! Only the reader detects a disconnect, after all earlier input, so received messages run in order
//! even if the client has left. Output that cannot be written is silently dropped.

use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, Bytes, BytesMut};
use sql::memory::{Memory, Reservation};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

use super::cancel::Signal;
use super::codec::{Frame, FrameError, InputItem, tags, take_frame, take_startup};

/// Buffers above this capacity are freed between messages.
const BUFFER_BYTES_KEPT: usize = 256 << 10;
/// Read-ahead limit while a statement runs.
const READ_AHEAD_BYTES: usize = 64 << 10;
/// Room for each read.
const READ_BYTES: usize = 8 << 10;

/// Why there is no further message.
#[derive(Debug, thiserror::Error)]
pub(super) enum WireError {
    /// The stream is broken, or ends in the middle of a message.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Invalid framing.
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// A message that is too long for the input buffer.
struct Excess {
    tag: u8,
    length: usize,
    /// Bytes that are still to come, or to be taken off the input.
    left: usize,
    /// The body so far and its memory, unless the message is being thrown away.
    kept: Option<(BytesMut, Reservation)>,
}

/// A buffered stream, split for concurrent reading and writing.
pub(super) struct Wire<T> {
    pub(super) reader: Reader<T>,
    pub(super) writer: Writer<T>,
}

/// The input half.
pub(super) struct Reader<T> {
    io: ReadHalf<T>,
    input: BytesMut,
    /// After the login, pays for long messages with values.
    pub(super) memory: Option<Memory>,
    /// If set, [`Reader::hung_up`] waits for this, and reads nothing while a statement runs.
    pub(super) hang_up: Option<Arc<Signal>>,
    excess: Option<Excess>,
    /// The stream has ended.
    ended: bool,
}

/// The output half.
pub(super) struct Writer<T> {
    io: WriteHalf<T>,
    /// Whole messages that wait to be sent.
    pub(super) out: BytesMut,
    /// Where the present statement's messages begin in `out`.
    statement: usize,
    /// Part of the current statement's output has been sent.
    left: bool,
    /// Start of the retry scope's output in `out`. `mark_left` is set once any of it is sent.
    mark: usize,
    mark_left: bool,
    /// The client can no longer be written to.
    lost: bool,
    /// Takes the output of a replay, which the client has received before.
    pub(super) digest: Option<DefaultHasher>,
    /// Takes the first output of a repeated exchange. It stays if that differs from the lost host's.
    repeated: Option<Box<Repeated>>,
}

/// Output that the client has received before (FORWARDING-2).
struct Repeated {
    /// The bytes that are still to come, and the hash of all.
    left: u64,
    expected: u64,
    digest: DefaultHasher,
    is_unverified: Arc<AtomicBool>,
}

/// The state of a [`Reader`] while it reads a replay.
pub(super) struct SetAside {
    input: BytesMut,
    ended: bool,
}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Wire<T> {
    pub(super) fn new(io: T) -> Self {
        let (read, write) = tokio::io::split(io);
        Wire {
            reader: Reader {
                io: read,
                input: BytesMut::new(),
                memory: None,
                hang_up: None,
                excess: None,
                ended: false,
            },
            writer: Writer {
                io: write,
                out: BytesMut::new(),
                statement: 0,
                left: false,
                mark: 0,
                mark_left: false,
                lost: false,
                digest: None,
                repeated: None,
            },
        }
    }

    /// Creates a wire whose first input was already read from `io`.
    pub(super) fn with_input(io: T, input: BytesMut) -> Self {
        let mut wire = Wire::new(io);
        wire.reader.input = input;
        wire
    }

    /// Replaces the stream with the result of `change`, keeping the buffers.
    pub(super) fn map_io<U: AsyncRead + AsyncWrite + Unpin + Send>(
        self,
        change: impl FnOnce(T) -> io::Result<U>,
    ) -> io::Result<Wire<U>> {
        let mut wire = Wire::new(change(self.reader.io.unsplit(self.writer.io))?);
        wire.reader.input = self.reader.input;
        wire.reader.ended = self.reader.ended;
        wire.writer.out = self.writer.out;
        wire.writer.lost = self.writer.lost;
        Ok(wire)
    }

    /// Flushes and shuts down the stream.
    pub(super) async fn shutdown(&mut self) -> io::Result<()> {
        self.writer.flush().await;
        self.writer.io.shutdown().await
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Reader<T> {
    /// Takes the next message if all of it has been received.
    pub(super) fn buffered_frame(&mut self) -> Result<Option<Frame>, WireError> {
        loop {
            if let Some(excess) = &mut self.excess {
                let count = excess.left.min(self.input.len());
                // The boundaries of COPY data have no meaning, so it needs no buffer here.
                if excess.tag == b'd' && excess.kept.is_some() && count > 0 {
                    excess.left -= count;
                    self.excess.take_if(|excess| excess.left == 0);
                    let body = self.input.split_to(count).freeze();
                    return Ok(Some(Frame { tag: b'd', body, thrown_away: None }));
                }
                excess.kept.take_if(|(_, held)| held.grow(count).is_err());
                if let Some((body, _)) = &mut excess.kept {
                    body.extend_from_slice(&self.input[..count]);
                }
                self.input.advance(count);
                excess.left -= count;
                if excess.left == 0 {
                    let frame = match excess.kept.take() {
                        // The session charges the values again when it decodes them.
                        Some((body, _)) => {
                            Frame { tag: excess.tag, body: body.freeze(), thrown_away: None }
                        }
                        None => Frame::too_long(excess.tag, excess.length),
                    };
                    self.excess = None;
                    return Ok(Some(frame));
                }
            } else {
                match take_frame(&mut self.input)? {
                    Some(InputItem::Frame(frame)) => return Ok(Some(frame)),
                    Some(InputItem::TooLong { tag, length }) => {
                        let memory = self.memory.as_ref().filter(|_| matches!(tag, b'B' | b'd'));
                        let kept =
                            memory.map(|it| (BytesMut::new(), it.statement(usize::MAX).reserve()));
                        self.excess = Some(Excess { tag, length, left: length, kept });
                        continue;
                    }
                    None => {}
                }
            }
            return Ok(None);
        }
    }

    /// Reads the next message, or `None` at end of stream. Cancel-safe.
    pub(super) async fn frame(&mut self) -> Result<Option<Frame>, WireError> {
        loop {
            if let Some(frame) = self.buffered_frame()? {
                return Ok(Some(frame));
            }
            if !self.fill().await? {
                return if self.excess.is_some() {
                    Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())
                } else {
                    Ok(None)
                };
            }
        }
    }

    /// Appends the complete CopyData messages that are already buffered. Many clients send one for
    /// each row.
    pub(super) fn join_copy_data(&mut self, first: Bytes) -> Bytes {
        let mut joined = Vec::new();
        while let Some(&[b'd', length @ ..]) = self.input.first_chunk::<5>()
            && let Some(body) = self.input.get(5..=u32::from_be_bytes(length) as usize)
            && first.len() + joined.len() + body.len() <= READ_BYTES
        {
            joined.extend_from_slice(body);
            let length = 5 + body.len();
            self.input.advance(length);
        }
        if joined.is_empty() { first } else { [&first[..], &joined[..]].concat().into() }
    }

    /// Returns the input that has been received, but not taken.
    pub(super) fn buffered(&self) -> &[u8] {
        &self.input
    }

    /// Takes that many buffered bytes.
    pub(super) fn take(&mut self, bytes: usize) -> Bytes {
        self.input.split_to(bytes).freeze()
    }

    /// Puts bytes back in front of the input.
    pub(super) fn unread(&mut self, bytes: &[u8]) {
        let mut input = BytesMut::with_capacity(bytes.len() + self.input.len());
        input.extend_from_slice(bytes);
        input.extend_from_slice(&self.input);
        self.input = input;
    }

    /// Makes the stream consist of `input`, until [`Reader::end_replay`].
    pub(super) fn begin_replay(&mut self, input: Vec<u8>) -> SetAside {
        // The end of this stream is no disconnect.
        self.hang_up = Some(Arc::default());
        let input = std::mem::replace(&mut self.input, Bytes::from(input).into());
        SetAside { input, ended: std::mem::replace(&mut self.ended, true) }
    }

    pub(super) fn end_replay(&mut self, SetAside { input, ended }: SetAside) {
        self.input = input;
        self.ended = ended;
        self.hang_up = None;
    }

    /// Puts a message back in front of the input.
    pub(super) fn unread_frame(&mut self, Frame { tag, body, .. }: &Frame) {
        let length = (4 + body.len() as u32).to_be_bytes();
        self.input = Bytes::from([&[*tag][..], &length, body, &self.input].concat()).into();
    }

    /// True iff the next message is here already, at least its beginning, and has this tag.
    pub(super) fn next_is(&self, tag: u8) -> bool {
        self.input.first() == Some(&tag)
    }

    /// True if the next messages execute the unnamed portal, perhaps after describing it, and end the
    /// batch.
    pub(super) fn ends_with_execute(&self) -> bool {
        let input = self.input.strip_prefix(b"D\0\0\0\x06P\0").unwrap_or(&self.input[..]);
        // The row limit lies between the portal's name and the Sync.
        matches!(input.strip_prefix(b"E\0\0\0\x09\0"), Some([_, _, _, _, b'S', ..]))
    }

    /// Waits for the next message's tag without consuming it; `None` at the end of the stream.
    pub(super) async fn next_tag(&mut self) -> io::Result<Option<u8>> {
        if self.input.is_empty() {
            self.fill().await?;
        }
        Ok(self.input.first().copied())
    }

    /// The body of a packet without a tag; `None` at the end of the stream.
    pub(super) async fn startup(&mut self) -> Result<Option<Bytes>, WireError> {
        loop {
            if let Some(body) = take_startup(&mut self.input)? {
                return Ok(Some(body));
            }
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }

    /// Completes when the stream has ended and no executable message remains. A trailing Sync does
    /// not count: it belongs to the preceding statement. An end of stream beyond `READ_AHEAD_BYTES`
    /// of input is not detected. Cancel-safe.
    pub(super) async fn hung_up(&mut self) {
        while self.input.len() < READ_AHEAD_BYTES {
            if let Some(signal) = &self.hang_up {
                signal.wait().await;
            } else if matches!(self.fill().await, Ok(true)) {
                continue;
            } else {
                // The stream may report an error only once.
                self.ended = true;
            }
            let mut left = tags(&self.input).take_while(|tag| *tag != b'X');
            if left.any(|tag| matches!(tag, b'Q' | b'E' | b'F' | b'd' | b'c')) {
                break;
            }
            return;
        }
        std::future::pending().await
    }

    /// Receives more input. Returns false at the end of the stream. Cancel-safe.
    pub(super) async fn fill(&mut self) -> io::Result<bool> {
        if self.ended {
            return self.end();
        }
        if self.input.is_empty() && self.input.capacity() > BUFFER_BYTES_KEPT {
            self.input = BytesMut::new();
        }
        // Grow with received data, never with a declared length.
        self.input.reserve(READ_BYTES);
        let count = self.io.read_buf(&mut self.input).await?;
        if count == 0 { self.end() } else { Ok(true) }
    }

    /// Handles end of stream, which is an error within a message.
    fn end(&self) -> io::Result<bool> {
        match self.input.is_empty() {
            true => Ok(false),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Writer<T> {
    /// Sends all output, or drops it if the client is unreachable. Cancel-safe.
    pub(super) async fn flush(&mut self) {
        if let Some(digest) = &mut self.digest {
            digest.write(&self.out);
            self.left |= self.out.len() > self.statement;
            return self.drop_output();
        }
        if self.repeated.is_some() {
            self.skip_repeated();
        }
        // Sending lowers the capacity, but keeps the allocation.
        let is_large = self.out.capacity() > BUFFER_BYTES_KEPT;
        if !self.lost
            && let Err(error) = self.send().await
        {
            tracing::debug!(%error, "cannot write to client");
            self.lost = true;
        }
        if self.lost {
            self.drop_output();
        }
        if is_large {
            self.out = BytesMut::new();
        }
    }

    /// Skips the next `bytes` of output. Returns a flag that is cleared if they have the `expected` hash.
    pub(super) fn skip(&mut self, bytes: u64, expected: u64) -> Arc<AtomicBool> {
        let flag = Arc::new(AtomicBool::new(true));
        let digest = DefaultHasher::new();
        let is_unverified = flag.clone();
        self.repeated = Some(Box::new(Repeated { left: bytes, expected, digest, is_unverified }));
        flag
    }

    /// Returns the bytes that [`Writer::skip`] has yet to skip. They are zero if the hash was another.
    pub(super) fn unverified(&self) -> Option<u64> {
        self.repeated.as_ref().map(|repeated| repeated.left)
    }

    /// Lets later output reach the client, although the skipped output was another.
    pub(super) fn end_skip(&mut self) {
        self.repeated = None;
        self.drop_output();
    }

    fn skip_repeated(&mut self) {
        let Some(repeated) = &mut self.repeated else { return };
        let count = self.out.len().min(usize::try_from(repeated.left).unwrap_or(usize::MAX));
        repeated.digest.write(&self.out.split_to(count));
        repeated.left -= count as u64;
        if repeated.left == 0 && repeated.digest.finish() == repeated.expected {
            repeated.is_unverified.store(false, Ordering::Relaxed);
            self.repeated = None;
        }
        self.note_sent(count);
        if self.unverified() == Some(0) {
            self.left = true;
            self.drop_output();
        }
    }

    fn note_sent(&mut self, count: usize) {
        self.left |= count > self.statement;
        self.statement = self.statement.saturating_sub(count);
        self.mark_left |= count > self.mark;
        self.mark = self.mark.saturating_sub(count);
    }

    pub(super) fn drop_output(&mut self) {
        self.out.clear();
        self.statement = 0;
        self.mark = 0;
        self.mark_left = true;
    }

    async fn send(&mut self) -> io::Result<()> {
        while !self.out.is_empty() {
            let count = self.io.write_buf(&mut self.out).await?;
            if count == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.note_sent(count);
        }
        self.io.flush().await
    }

    /// Gives up on a client that does not read: it is told nothing more.
    pub(super) fn lose(&mut self) {
        self.lost = true;
        self.drop_output();
    }

    /// True iff the client can no longer be written to.
    pub(super) fn is_lost(&self) -> bool {
        self.lost
    }

    /// From here on messages belong to a new statement.
    pub(super) fn begin_statement(&mut self) {
        self.statement = self.out.len();
        self.left = false;
    }

    /// Marks the start of output that a retry may discard.
    pub(super) fn mark(&mut self) {
        self.mark = self.out.len();
        self.mark_left = false;
    }

    /// Returns whether all output since the mark is unsent.
    pub(super) fn can_take_back(&self) -> bool {
        !self.mark_left
    }

    /// Takes back all messages since the mark.
    pub(super) fn take_back(&mut self) {
        self.out.truncate(self.mark);
        self.begin_statement();
    }

    /// Bytes of the present statement that are held back.
    pub(super) fn held(&self) -> usize {
        self.out.len() - self.statement
    }

    /// Returns whether all of the current statement's output is unsent.
    pub(super) fn can_discard(&self) -> bool {
        !self.left
    }

    /// Takes the present statement's messages back.
    pub(super) fn discard(&mut self) {
        self.out.truncate(self.statement);
    }
}
