//! COPY FROM STDIN: receives data until CopyDone.

use sql::error::{SqlError, SqlResult, SqlState};
use sql::session::{CopyFormat, Step};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Connection, End, until_gone};
use crate::pg::codec::Frame;
use crate::pg::codec::backend;
use crate::pg::codec::frontend::{Format, Message};
use crate::pg::session::PgSession;
use crate::pg::sink::WireSink;

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Receives COPY data and resumes execution. Returns `None` if cancelled. `formats` is set if
    /// the COPY runs in a portal.
    pub(super) async fn copy_in(
        &mut self,
        format: CopyFormat,
        columns: usize,
        formats: Option<&[Format]>,
    ) -> Result<Option<SqlResult<Step>>, End> {
        let format = match format {
            CopyFormat::Text => Format::Text,
            CopyFormat::Binary => Format::Binary,
        };
        backend::copy_in_response(&mut self.wire.writer.out, format, columns);
        self.flush().await;
        // Cancel requests now apply to the COPY, even while the client is idle.
        self.registration.signals.cancel.clear();
        let cancel = self.registration.signals.cancel.clone();
        loop {
            let frame = tokio::select! {
                biased;
                () = cancel.wait() => return Ok(None),
                frame = self.read() => frame?,
            };
            let Some(frame) = frame else {
                // Roll back: the client did not send CopyDone.
                self.session.copy_fail(unexpected("the end of the connection"));
                return Err(End::Gone);
            };
            let call = match take(frame) {
                Ok(CopyAction::Nothing) => continue,
                Ok(CopyAction::Data(data)) => {
                    let call = self.session.copy_data(self.wire.reader.join_copy_data(data));
                    until_gone(&cancel, &mut self.wire.reader, &self.clock, call).await?
                }
                Ok(CopyAction::End) => {
                    let mut sink = match formats {
                        Some(formats) => {
                            WireSink::portal(&mut self.wire.writer, &mut self.values, formats)
                        }
                        None => WireSink::simple(&mut self.wire.writer, &mut self.values),
                    };
                    let call = self.session.copy_done(&mut sink);
                    return until_gone(&cancel, &mut self.wire.reader, &self.clock, call).await;
                }
                Err(error) => return Ok(Some(Err(self.session.copy_fail(error)))),
            };
            match call {
                Some(Ok(())) => {}
                Some(Err(error)) => return Ok(Some(Err(error))),
                None => return Ok(None),
            }
        }
    }
}

/// The action for a message received during COPY.
enum CopyAction {
    Data(bytes::Bytes),
    End,
    Nothing,
}

fn take(frame: Frame) -> SqlResult<CopyAction> {
    let tag = frame.tag;
    match Message::decode(frame)? {
        Message::CopyData(data) => Ok(CopyAction::Data(data)),
        Message::CopyDone => Ok(CopyAction::End),
        Message::CopyFail(why) => {
            Err(SqlError::new(SqlState::QUERY_CANCELED, format!("COPY from stdin failed: {why}")))
        }
        // Clients of the extended protocol send them along with Execute.
        Message::Flush | Message::Sync => Ok(CopyAction::Nothing),
        _ => Err(unexpected(&format!("message type 0x{tag:02X}"))),
    }
}

fn unexpected(what: &str) -> SqlError {
    let what = format!("unexpected {what} during COPY from stdin");
    SqlError::new(SqlState::PROTOCOL_VIOLATION, what)
}
