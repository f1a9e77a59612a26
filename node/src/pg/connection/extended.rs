//! The extended query protocol. After an error, messages are skipped until Sync.

use kv::mutant::Mutant;
use sql::error::{SqlError, SqlResult};
use sql::session::Step;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Connection, End, unless_cancelled, unless_gone};
use crate::pg::codec::backend;
use crate::pg::codec::frontend::{Bind, Kind, Message};
use crate::pg::session::PgSession;
use crate::pg::sink::{WireSink, row_description};

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Executes a message from the input if that needs no wait. Otherwise returns `None`.
    pub(super) fn step_at_once(&mut self, message: &Message) -> Option<SqlResult<()>> {
        match message {
            Message::Describe(Kind::Statement, name) if self.must_adopt(name) => None,
            Message::Bind(bind) => {
                // Ignore cancel requests that arrived while idle.
                self.registration.signals.cancel.clear();
                let result =
                    self.session.bind_at_once(bind, self.wire.reader.ends_with_execute())?;
                Some(result.map(|()| self.bound(bind)))
            }
            Message::Describe(kind, name) => Some(self.describe(*kind, name)),
            _ => None,
        }
    }

    /// Retries the pipeline after a message's error if it can, and otherwise fails the batch.
    pub(super) async fn recover(&mut self, error: SqlError) -> Result<(), End> {
        match self.repeat_after(error).await? {
            Ok(()) => Ok(()),
            Err(error) => self.batch_failed(&error).await,
        }
    }

    /// Executes a message. `is_newest` means that its successor comes from the input, not from a
    /// replay.
    pub(super) async fn step(
        &mut self,
        message: &Message,
        is_newest: bool,
    ) -> Result<SqlResult<()>, End> {
        if let Message::Describe(Kind::Statement, name)
        | Message::Bind(Bind { statement: name, .. }) = message
            && let Err(error) = self.adopt(name).await
        {
            return Ok(Err(error));
        }
        Ok(match message {
            Message::Parse { name, text, types } => self.parse(name, text, types).await,
            Message::Bind(bind) => self.bind(bind).await,
            Message::Describe(kind, name) => self.describe(*kind, name),
            Message::Execute { portal, max_rows } => {
                self.execute(portal, *max_rows, is_newest).await?
            }
            Message::Close(kind, name) => {
                self.close(*kind, name);
                Ok(())
            }
            // The callers handle all other messages.
            _ => Ok(()),
        })
    }

    /// Fails the batch and skips the rest. Flushes the error, because a skipped Flush would leave
    /// the client waiting.
    pub(super) async fn batch_failed(&mut self, error: &SqlError) -> Result<(), End> {
        self.report(error).await?;
        self.skipping = !self.session.mutation(Mutant::PipelineGoesOn);
        self.session.batch_failed();
        self.flush().await;
        Ok(())
    }

    fn must_adopt(&mut self, statement: &str) -> bool {
        self.session.sql().is_some_and(|session| session.must_adopt(statement))
    }

    /// Prepares a statement that so far only another node has prepared.
    async fn adopt(&mut self, statement: &str) -> SqlResult<()> {
        let Some(session) = self.session.sql().filter(|it| it.must_adopt(statement)) else {
            return Ok(());
        };
        let call = session.adopt_statement(statement);
        let adopted = unless_cancelled(&self.registration.signals.cancel, call).await;
        adopted.unwrap_or_else(|| Err(self.cancelled()))
    }

    async fn parse(&mut self, name: &str, text: &str, types: &[u32]) -> SqlResult<()> {
        let call = self.session.parse(name, text, types);
        match unless_cancelled(&self.registration.signals.cancel, call).await {
            Some(result) => result?,
            None => return Err(self.cancelled()),
        }
        backend::parse_complete(&mut self.wire.writer.out);
        Ok(())
    }

    async fn bind(&mut self, bind: &Bind) -> SqlResult<()> {
        let call = self.session.bind(bind);
        match unless_cancelled(&self.registration.signals.cancel, call).await {
            Some(result) => result?,
            None => return Err(self.cancelled()),
        }
        self.bound(bind);
        Ok(())
    }

    fn bound(&mut self, bind: &Bind) {
        self.formats.set(&bind.portal, &bind.result_formats);
        backend::bind_complete(&mut self.wire.writer.out);
    }

    fn describe(&mut self, kind: Kind, name: &str) -> SqlResult<()> {
        // Ignore cancel requests that arrived while idle.
        self.registration.signals.cancel.clear();
        let out = &mut self.wire.writer.out;
        if kind == Kind::Portal
            && let Some(columns) = self.session.portal_columns(name)
        {
            return row_description(out, columns, self.formats.get(name), self.values.encoding);
        }
        let description = self.session.describe(kind, name)?;
        let formats = match kind {
            Kind::Statement => {
                let oids = description.parameters.iter().map(|ty| ty.oid());
                backend::parameter_description(out, oids);
                &[][..]
            }
            Kind::Portal => self.formats.get(name),
        };
        match description.columns {
            Some(columns) => row_description(out, &columns, formats, self.values.encoding),
            None => {
                backend::no_data(out);
                Ok(())
            }
        }
    }

    async fn execute(
        &mut self,
        portal: &str,
        max_rows: u32,
        is_newest: bool,
    ) -> Result<SqlResult<()>, End> {
        // Most batches are one statement plus Sync. Commit with the statement, so that a
        // serialization failure at commit is retried like one in the statement.
        let last = is_newest && self.wire.reader.next_is(b'S');
        let mut step = {
            let formats = self.formats.get(portal);
            let mut sink = WireSink::portal(&mut self.wire.writer, &mut self.values, formats);
            let call = self.session.execute(portal, max_rows, last, &mut sink);
            let cancel = &self.registration.signals.cancel;
            let reader = &mut self.wire.reader;
            unless_gone(cancel, reader, &self.clock, call).await?
        };
        loop {
            match step {
                None => return Ok(Err(self.cancelled())),
                Some(Ok(Step::Done)) => return Ok(Ok(())),
                Some(Err(error)) => return Ok(Err(error)),
                Some(Ok(Step::CopyIn { format, columns })) => {
                    let formats = self.formats.get(portal).to_vec();
                    step = Box::pin(self.copy_in(format, columns, Some(&formats))).await?;
                }
                Some(Ok(Step::CopyBoth)) => step = Box::pin(self.copy_both()).await?,
            }
        }
    }

    fn close(&mut self, kind: Kind, name: &str) {
        self.session.close(kind, name);
        if kind == Kind::Portal {
            self.formats.set(name, &[]);
        }
        backend::close_complete(&mut self.wire.writer.out);
    }

    /// Commits the implicit transaction, and sends what the commit reports.
    pub(super) async fn end_batch(&mut self) -> SqlResult<()> {
        let mut sink = WireSink::simple(&mut self.wire.writer, &mut self.values);
        self.session.sync(&mut sink).await
    }

    pub(super) async fn sync(&mut self) -> Result<(), End> {
        self.skipping = false;
        if self.session.mutation(Mutant::ReadyBeforeCommit) {
            self.pipeline.end();
            Box::pin(self.ready_for_query()).await;
            // The client already has ReadyForQuery and cannot receive the error.
            let _ = self.end_batch().await;
            return Ok(());
        }
        // Not to be cancelled: it commits, and commits are short.
        if self.session.needs_sync()
            && let Err(error) = self.end_batch().await
            && let Err(error) = Box::pin(self.sync_again(Err(error))).await?
        {
            self.report(&error).await?;
        }
        self.pipeline.end();
        self.ready_for_query().await;
        Ok(())
    }
}
