//! Pipeline retries: replays all messages since the last ReadyForQuery, provided no response has
//! been sent.
//!
//! - CONNECTION-PIPELINE-1. Messages are retained from a point with no open transaction, up to
//!   [`MAX_PIPELINE_BYTES`]. The session decides whether their effects can be undone.
//! - CONNECTION-PIPELINE-2. Statements prepared by the pipeline are closed before a replay. An
//!   earlier statement that the client closed, or replaced with another unnamed one, cannot be
//!   restored.

use sql::error::{SqlError, SqlResult};
use sql::session::MAX_SCOPE_ATTEMPTS;
use tokio::io::{AsyncRead, AsyncWrite};

use super::formats::PortalFormats;
use super::{Connection, End};
use crate::pg::codec::frontend::{Kind, Message};
use crate::pg::session::PgSession;
use crate::pg::sink::WireSink;

/// Bytes of messages that are kept.
const MAX_PIPELINE_BYTES: usize = 1 << 20;

/// The messages received since the last ReadyForQuery.
#[derive(Default)]
pub(super) struct Pipeline {
    messages: Vec<Message>,
    bytes: usize,
    /// All messages are retained, and no transaction was open before the first.
    is_whole: bool,
    /// Portal result formats at the start of the pipeline.
    formats: PortalFormats,
}

impl Pipeline {
    /// Discards the retained messages.
    pub(super) fn end(&mut self) {
        self.messages.clear();
        self.bytes = 0;
        self.is_whole = false;
    }

    /// Records an executed message.
    pub(super) fn add(&mut self, message: Message) {
        if !self.is_whole {
            return;
        }
        self.bytes += size_of::<Message>() + message.bytes();
        let is_closed = matches!(&message, Message::Close(Kind::Statement, name)
            if !name.is_empty() && !self.prepared().any(|prepared| prepared == name));
        let is_replaced = matches!(&message, Message::Parse { name, .. } if name.is_empty())
            && self.uses_former_unnamed();
        if is_closed || is_replaced || self.bytes > MAX_PIPELINE_BYTES {
            self.end();
            return;
        }
        self.messages.push(message);
    }

    /// True iff it has used the unnamed statement before it has prepared one.
    fn uses_former_unnamed(&self) -> bool {
        let uses = self.messages.iter().find_map(|message| match message {
            Message::Parse { name, .. } if name.is_empty() => Some(false),
            Message::Bind(bind) if bind.statement.is_empty() => Some(true),
            Message::Describe(Kind::Statement, name) if name.is_empty() => Some(true),
            _ => None,
        });
        uses.unwrap_or(false)
    }

    /// The names of the statements that it has prepared.
    fn prepared(&self) -> impl Iterator<Item = &String> {
        self.messages.iter().filter_map(|message| match message {
            Message::Parse { name, .. } if !name.is_empty() => Some(name),
            _ => None,
        })
    }
}

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Starts recording a pipeline, unless one has already started.
    pub(super) fn begin_pipeline(&mut self) {
        if self.pipeline.messages.is_empty() && !self.pipeline.is_whole && self.pipeline.bytes == 0
        {
            self.pipeline.is_whole = self.session.begin_retry_scope();
            // A nonzero size marks the pipeline as started, even if it cannot be retried.
            self.pipeline.bytes = 1;
            if self.pipeline.is_whole {
                self.pipeline.formats.copy_from(&self.formats);
                self.wire.writer.mark();
            }
        }
    }

    /// Replays the pipeline while its error is retryable. Returns the final result.
    pub(super) async fn repeat_after(&mut self, error: SqlError) -> Result<SqlResult<()>, End> {
        let mut result = Err(error);
        for attempt in 1..MAX_SCOPE_ATTEMPTS {
            match &result {
                Err(error) if self.can_retry(error) => result = self.run_again(attempt).await?,
                _ => break,
            }
        }
        Ok(result)
    }

    /// Replays the pipeline and its Sync while `result` is a retryable error.
    pub(super) async fn sync_again(
        &mut self,
        mut result: SqlResult<()>,
    ) -> Result<SqlResult<()>, End> {
        for attempt in 1..MAX_SCOPE_ATTEMPTS {
            match &result {
                Err(error) if self.can_retry(error) => {
                    result = self.run_again(attempt).await?;
                    if result.is_ok() {
                        result = self.end_batch().await;
                    }
                }
                _ => break,
            }
        }
        Ok(result)
    }

    fn can_retry(&self, error: &SqlError) -> bool {
        self.pipeline.is_whole && self.wire.writer.can_take_back() && self.session.can_retry(error)
    }

    async fn run_again(&mut self, attempt: u32) -> Result<SqlResult<()>, End> {
        self.wire.writer.take_back();
        self.formats.copy_from(&self.pipeline.formats);
        let messages = std::mem::take(&mut self.pipeline.messages);
        for message in &messages {
            if let Message::Parse { name, .. } = message {
                self.session.close(Kind::Statement, name);
            }
        }
        let mut sink = WireSink::simple(&mut self.wire.writer, &mut self.values);
        let mut result = self.session.retry_scope(attempt, &mut sink).await;
        for (at, message) in messages.iter().enumerate() {
            if result.is_ok() {
                result = self.step(message, at + 1 == messages.len()).await?;
            }
        }
        self.pipeline.messages = messages;
        Ok(result)
    }
}
