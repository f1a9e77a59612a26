//! Encodes and decodes protocol messages, without I/O.
//!
//! A message is `tag (1 byte) | length (4 bytes, itself included) | body`. The startup packet has
//! no tag.

pub mod backend;
mod fields;
pub mod frontend;
pub mod recode;
pub mod replication;
pub mod sasl;
pub mod startup;

use bytes::{Buf, Bytes, BytesMut};

/// Longest first message: PostgreSQL's own bound.
pub const MAX_STARTUP_BYTES: usize = 10_000;
/// Size limit for messages with SQL text or data. A longer one is read and discarded, so the client
/// gets an error and the connection stays usable, unless the node's SQL memory pays for its values.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// PostgreSQL's limit on the declared length. Exceeding it is a fatal framing error.
pub const MAX_ANNOUNCED_BYTES: usize = (1 << 30) - 1;
/// Size limit for messages without SQL text or data.
pub const MAX_SMALL_MESSAGE_BYTES: usize = 10_000;

/// A complete, undecoded message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Message type.
    pub tag: u8,
    /// The bytes after the length.
    pub body: Bytes,
    /// The length of a body that was too long, and was thrown away.
    pub thrown_away: Option<usize>,
}

impl Frame {
    /// A message that was too long.
    pub fn too_long(tag: u8, length: usize) -> Frame {
        Frame { tag, body: Bytes::new(), thrown_away: Some(length) }
    }
}

/// An item consumed from the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputItem {
    /// A complete message.
    Frame(Frame),
    /// A message over [`MAX_MESSAGE_BYTES`]. Only its header was consumed.
    TooLong {
        /// Message type.
        tag: u8,
        /// Bytes of its body.
        length: usize,
    },
}

/// An unrecoverable framing error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// No message begins with this byte.
    #[error("invalid frontend message type {0}")]
    Tag(u8),
    /// The declared length is out of range.
    #[error("invalid message length")]
    Length,
    /// The startup packet's declared length is out of range.
    #[error("invalid length of startup packet")]
    StartupLength,
}

/// The tag of the first message, and the length that it announces: of itself and the body.
fn first_head(input: &[u8]) -> Result<Option<(u8, usize)>, FrameError> {
    let Some(&tag) = input.first() else { return Ok(None) };
    let max = match tag {
        b'Q' | b'P' | b'B' | b'd' | b'F' => MAX_ANNOUNCED_BYTES,
        b'C' | b'D' | b'E' | b'H' | b'S' | b'X' | b'c' | b'f' | b'p' => MAX_SMALL_MESSAGE_BYTES,
        other => return Err(FrameError::Tag(other)),
    };
    let Some(length) = length_at(input, 1) else { return Ok(None) };
    if !(4..=max).contains(&length) {
        return Err(FrameError::Length);
    }
    Ok(Some((tag, length)))
}

/// Takes the first message off the input, if it is there whole (or too long to wait for).
pub fn take_frame(input: &mut BytesMut) -> Result<Option<InputItem>, FrameError> {
    let Some((tag, length)) = first_head(input)? else { return Ok(None) };
    if length > MAX_MESSAGE_BYTES {
        input.advance(5);
        return Ok(Some(InputItem::TooLong { tag, length: length - 4 }));
    }
    if input.len() < 1 + length {
        return Ok(None);
    }
    let mut whole = input.split_to(1 + length).freeze();
    whole.advance(5);
    Ok(Some(InputItem::Frame(Frame { tag, body: whole, thrown_away: None })))
}

/// Returns the length of the first message with its tag, once its header has arrived.
pub fn first_length(input: &[u8]) -> Result<Option<usize>, FrameError> {
    Ok(first_head(input)?.map(|(_, length)| 1 + length))
}

/// Returns the tags of buffered messages, up to the first incomplete or invalid one.
pub fn tags(input: &[u8]) -> impl Iterator<Item = u8> {
    messages(input).map(|(tag, _)| tag)
}

/// Like [`tags`], with each message's body.
pub fn messages(mut input: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, length) = first_head(input).ok()??;
        let (message, rest) = input.split_at_checked(1 + length)?;
        input = rest;
        Some((tag, &message[5..]))
    })
}

/// Takes the body of a packet without a tag off the input, if it is there whole.
pub fn take_startup(input: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
    let Some(length) = length_at(input, 0) else { return Ok(None) };
    if !(8..=MAX_STARTUP_BYTES).contains(&length) {
        return Err(FrameError::StartupLength);
    }
    if input.len() < length {
        return Ok(None);
    }
    let mut whole = input.split_to(length).freeze();
    whole.advance(4);
    Ok(Some(whole))
}

/// Reads a length as unsigned, so negative values exceed every limit.
fn length_at(input: &[u8], offset: usize) -> Option<usize> {
    let bytes = input.get(offset..offset + 4)?;
    let length = u32::from_be_bytes(bytes.try_into().ok()?);
    Some(usize::try_from(length).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests;
