//! START_REPLICATION: streams changes in CopyBoth mode until the client sends CopyDone.
//!
//! The client's messages, the session and the socket are served together. A client that does not
//! read only stops the decoding: its confirmations, its timeout and signals still take effect.

use sql::error::{SqlError, SqlResult, SqlState};
use sql::session::Step;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{CLOSE_TIMEOUT, Connection, End, MAX_OUTPUT_BYTES, until_gone, violation};
use crate::pg::codec::{Frame, backend, replication};
use crate::pg::session::PgSession;

/// Why a stream ends, apart from the end of its connection.
enum Stop {
    CopyDone,
    Cancelled,
    Failed(SqlError),
}

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Runs the stream to its end. Returns `None` if it was cancelled.
    pub(super) async fn copy_both(&mut self) -> Result<Option<SqlResult<Step>>, End> {
        replication::copy_both_response(&mut self.wire.writer.out);
        let stop = self.stream().await;
        if !matches!(stop, Ok(Stop::CopyDone)) {
            // A client that reconnects at once, even to another node, should find the slot free.
            let _ = self.clock.timeout(CLOSE_TIMEOUT, self.session.stream_end()).await;
        }
        let error = match stop? {
            Stop::Cancelled => return Ok(None),
            Stop::Failed(error) => error,
            Stop::CopyDone => {
                let cancel = &self.registration.signals.cancel;
                let reader = &mut self.wire.reader;
                match until_gone(cancel, reader, &self.clock, self.session.stream_end()).await? {
                    None => return Ok(None),
                    Some(Err(error)) => error,
                    Some(Ok(())) => {
                        let out = &mut self.wire.writer.out;
                        backend::copy_done(out);
                        // PostgreSQL sends both, and its subscribers expect both.
                        backend::command_complete(out, "COPY 0");
                        backend::command_complete(out, "START_REPLICATION");
                        return Ok(Some(Ok(Step::Done)));
                    }
                }
            }
        };
        Ok(Some(Err(self.session.copy_fail(error))))
    }

    async fn stream(&mut self) -> Result<Stop, End> {
        let signals = self.registration.signals.clone();
        // An empty buffer is not enough, because TLS may hold back what it has accepted.
        let mut is_flushed = false;
        while !self.wire.writer.is_lost() {
            let has_room = self.wire.writer.out.len() <= MAX_OUTPUT_BYTES;
            tokio::select! {
                biased;
                () = signals.ended(true) => {
                    let text = "terminating connection due to administrator command";
                    return Err(End::Fatal(SqlError::new(SqlState::ADMIN_SHUTDOWN, text)));
                }
                () = signals.cancel.wait() => return Ok(Stop::Cancelled),
                frame = self.wire.reader.frame() => {
                    if let Some(stop) = self.take_reply(&frame?.ok_or(End::Gone)?)? {
                        return Ok(stop);
                    }
                }
                messages = self.session.stream_next(has_room) => match messages {
                    Ok(messages) => {
                        let out = &mut self.wire.writer.out;
                        messages.iter().for_each(|sent| replication::stream_message(out, sent));
                        is_flushed = false;
                    }
                    // The client is silent, so it would not read an ordinary error either.
                    Err(error) if error.state.as_str().starts_with("08") => {
                        return Err(End::Fatal(error));
                    }
                    Err(error) => return Ok(Stop::Failed(error)),
                },
                () = self.wire.writer.flush(), if !is_flushed => is_flushed = true,
            }
        }
        Err(End::Gone)
    }

    fn take_reply(&mut self, frame: &Frame) -> Result<Option<Stop>, End> {
        match frame.tag {
            b'd' => {
                let status = replication::standby_status(&frame.body).map_err(End::Fatal)?;
                self.session.stream_reply(status);
                Ok(None)
            }
            b'c' => Ok(Some(Stop::CopyDone)),
            b'X' => Err(End::Gone),
            tag => Err(End::Fatal(violation(&format!("invalid standby message type 0x{tag:02X}")))),
        }
    }
}
