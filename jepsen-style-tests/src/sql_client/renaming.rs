//! Numbers a connection's statements and portals from zero.
//!
//! The driver takes their names from process-wide counters. A gateway forwards them to other nodes, so
//! they would make two runs of one seed differ.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::servers::Pipe;

/// A stream for `tokio_postgres`, which always writes whole messages.
pub(super) struct Renaming {
    pipe: Box<dyn Pipe>,
    numbers: BTreeMap<Vec<u8>, usize>,
    unsent: BytesMut,
}

impl Renaming {
    pub(super) fn new(pipe: Box<dyn Pipe>) -> Renaming {
        Renaming { pipe, numbers: BTreeMap::new(), unsent: BytesMut::new() }
    }

    fn add(&mut self, tag: u8, body: &[u8]) {
        // The bytes before the first name, and the number of names.
        let (offset, names) = match tag {
            b'P' | b'E' => (0, 1),
            b'B' => (0, 2),
            b'D' | b'C' => (1, 1),
            _ => (0, 0),
        };
        let (mut renamed, mut parts) =
            (body[..offset].to_vec(), body[offset..].splitn(names + 1, |byte| *byte == 0));
        for name in parts.by_ref().take(names) {
            if !name.is_empty() {
                let next = self.numbers.len();
                renamed.extend(
                    format!("n{}", self.numbers.entry(name.to_vec()).or_insert(next)).bytes(),
                );
            }
            renamed.push(0);
        }
        renamed.extend(parts.flatten());
        self.unsent.put_u8(tag);
        self.unsent.put_u32(renamed.len() as u32 + 4);
        self.unsent.put_slice(&renamed);
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let count = ready!(Pin::new(&mut self.pipe).poll_write(context, &self.unsent))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.advance(count);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Renaming {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_read(context, buffer)
    }
}

impl AsyncWrite for Renaming {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(context))?;
        let mut rest = bytes;
        // A startup message has no tag, and its length begins with zero.
        while rest.first().is_some_and(|tag| *tag != 0) {
            let (tag, length) = (rest.get_u8(), rest.get_u32() as usize - 4);
            self.add(tag, &rest[..length]);
            rest.advance(length);
        }
        self.unsent.put_slice(rest);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.pipe).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.pipe).poll_shutdown(context)
    }
}
