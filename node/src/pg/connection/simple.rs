//! The simple protocol: a text, its results, ReadyForQuery.

use sql::error::{SqlError, SqlResult, SqlState};
use sql::session::Step;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Connection, End, terminated, unless_gone};
use crate::pg::codec::backend::{self, Severity};
use crate::pg::codec::recode::recoded;
use crate::pg::session::PgSession;
use crate::pg::sink::WireSink;

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Runs the statements of a text.
    pub(super) async fn query(&mut self, text: &str) -> Result<(), End> {
        let mut step = {
            let mut sink = WireSink::simple(&mut self.wire.writer, &mut self.values);
            let call = self.session.simple_query(text, &mut sink);
            let cancel = &self.registration.signals.cancel;
            let reader = &mut self.wire.reader;
            unless_gone(cancel, reader, &self.clock, call).await?
        };
        // A text may hold several COPY statements.
        let result = loop {
            match step {
                None => break Err(self.cancelled()),
                Some(Ok(Step::Done)) => break Ok(()),
                Some(Err(error)) => break Err(error),
                Some(Ok(Step::CopyIn { format, columns })) => {
                    step = Box::pin(self.copy_in(format, columns, None)).await?;
                }
                Some(Ok(Step::CopyBoth)) => step = Box::pin(self.copy_both()).await?,
            }
        };
        self.finish_simple(result).await
    }

    /// The end of a simple query.
    pub(super) async fn finish_simple(&mut self, result: SqlResult<()>) -> Result<(), End> {
        if let Err(error) = result {
            self.report(&error).await?;
        }
        self.pipeline.end();
        self.ready_for_query().await;
        Ok(())
    }

    /// Sends an error to the client. A statement that was cancelled because its session is being
    /// terminated ends the connection instead, so that a pool does not reuse it.
    pub(super) async fn report(&mut self, error: &SqlError) -> Result<(), End> {
        if self.session.drops_connection() {
            return Err(End::Gone);
        }
        if error.state == SqlState::QUERY_CANCELED && self.registration.signals.end.is_raised() {
            return Err(End::Fatal(terminated()));
        }
        self.session.await_release().await;
        recoded(&mut self.wire.writer.out, self.values.encoding, |out| {
            backend::error_response(out, Severity::Error, error)
        });
        Ok(())
    }
}
