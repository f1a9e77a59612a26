//! The fast-path protocol: FunctionCall, FunctionCallResponse, ReadyForQuery.

use sql::error::SqlResult;
use sql::session::fast_path_query;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Connection, End, unless_gone};
use crate::pg::codec::frontend::{Bind, Kind};
use crate::pg::session::PgSession;
use crate::pg::sink::WireSink;

/// The name of a call's statement and portal. Clients cannot send a name with a zero byte.
const NAME: &str = "\0fast path";

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Runs a function call as a prepared statement.
    pub(super) async fn function_call(&mut self, oid: u32, arguments: Bind) -> Result<(), End> {
        let (text, types) = match fast_path_query(oid, arguments.values.len()) {
            Ok(query) => query,
            Err(error) => return self.refuse(error).await,
        };
        let bind = Bind { portal: NAME.into(), statement: NAME.into(), ..arguments };
        let result = {
            let session = &mut self.session;
            let writer = &mut self.wire.writer;
            let mut sink = WireSink::function(writer, &mut self.values, &bind.result_formats);
            let call = async {
                session.parse(NAME, &text, &types).await?;
                session.bind(&bind).await?;
                session.execute(NAME, 0, true, &mut sink).await
            };
            let cancel = &self.registration.signals.cancel;
            let reader = &mut self.wire.reader;
            unless_gone(cancel, reader, &self.clock, call).await?
        };
        let result: SqlResult<()> = match result {
            Some(result) => result.map(drop),
            None => Err(self.cancelled()),
        };
        self.session.close(Kind::Portal, NAME);
        self.session.close(Kind::Statement, NAME);
        let synced = self.end_batch().await;
        self.finish_simple(result.and(synced)).await
    }
}
