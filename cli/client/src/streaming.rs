//! COPY and replication streams that the caller drives, so that it can join two connections.

use anyhow::anyhow;
use bytes::{Buf, Bytes, BytesMut};
use postgres_protocol::message::backend::{Header, Message};
use postgres_protocol::message::frontend::{self, CopyData};

use crate::{Client, Event, Failure, report};

/// The tag of CopyBothResponse, which `postgres-protocol` does not parse.
const COPY_BOTH: u8 = b'W';

impl Client {
    /// Sends a COPY or START_REPLICATION, and waits until the stream is open. After a failure of
    /// this or any other method here, the connection is unusable.
    pub async fn open_stream(&mut self, text: &str) -> Result<(), Failure> {
        let mut out = BytesMut::new();
        frontend::query(text, &mut out)?;
        self.send(&mut out).await?;
        loop {
            let header = Header::parse(&self.input)?;
            let header = header.map(|it| (it.tag(), it.len().unsigned_abs() as usize + 1));
            match header.filter(|(_, size)| *size <= self.input.len()) {
                None => self.fill().await?,
                Some((COPY_BOTH, size)) => {
                    self.input.advance(size);
                    return Ok(());
                }
                Some(_) => match self.stream_message().await? {
                    Message::CopyInResponse(_) | Message::CopyOutResponse(_) => return Ok(()),
                    Message::ReadyForQuery(_) => return Err(anyhow!("no stream was opened").into()),
                    _ => {}
                },
            }
        }
    }

    /// Returns the next row or replication message, or `None` at the end. Is safe to cancel.
    pub async fn read_stream(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            match self.stream_message().await? {
                Message::CopyData(body) => return Ok(Some(body.into_bytes())),
                Message::ReadyForQuery(body) => {
                    self.status = body.status();
                    return Ok(None);
                }
                _ => {}
            }
        }
    }

    /// Sends rows or a replication message.
    pub async fn write_stream(&mut self, data: &[u8]) -> Result<(), Failure> {
        let mut out = BytesMut::new();
        CopyData::new(data)?.write(&mut out);
        Ok(self.send(&mut out).await?)
    }

    /// Fails if the server has already rejected a COPY FROM, whose further data it would discard.
    pub async fn check_stream(&mut self) -> Result<(), Failure> {
        loop {
            tokio::select! {
                biased;
                message = self.stream_message() => drop(message?),
                () = std::future::ready(()) => return Ok(()),
            }
        }
    }

    /// Ends a COPY FROM, and returns its command tag.
    pub async fn close_stream(&mut self) -> Result<String, Failure> {
        let mut out = BytesMut::new();
        let mut tag = String::new();
        frontend::copy_done(&mut out);
        let on_event = |event| {
            if let Event::Complete(text) = event {
                tag = text;
            }
            Ok(())
        };
        self.exchange(out, on_event, || Ok(None)).await?;
        Ok(tag)
    }

    async fn stream_message(&mut self) -> Result<Message, Failure> {
        match self.message().await? {
            Message::ErrorResponse(body) => Err(Failure::Sql(report(body.fields())?.into())),
            message => Ok(message),
        }
    }
}
