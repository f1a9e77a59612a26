//! The session interface used by connections. Backed by `sql` in production and by a fake in tests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::mutant::Mutant;
use sql::encoding::Encoding;
use sql::error::{SqlError, SqlResult};
use sql::interrupt::Interrupt;
use sql::memory::Memory;
use sql::plan::OutputColumn;
use sql::session::{
    Description, Keepalive, Notification, Remote, ResultSink, StandbyStatus, Step, StreamMessage,
    TxnStatus, Value,
};
use sql::types::tid::aliases::RowAliases;
use tokio::sync::{Notify, watch};

use super::codec::frontend::{Bind, Format, Kind};
use super::forwarding::Destinations;

/// A client's startup parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Startup {
    /// The user.
    pub user: String,
    /// The database, if the client has named one.
    pub database: Option<String>,
    /// The client asks for a logical replication connection.
    pub is_replication: bool,
    /// Only a reserved slot was free, so the factory must refuse all roles but superusers.
    pub has_reserved_slot: bool,
    /// The number that BackendKeyData gives the connection, above zero.
    pub number: u32,
    /// Settings, in the client's order; those of `options` come first.
    pub settings: Vec<(String, String)>,
}

impl Startup {
    /// The refusal of a client for which there is no slot.
    pub fn too_many_clients() -> SqlError {
        let state = sql::error::SqlState::TOO_MANY_CONNECTIONS;
        SqlError::new(state, "sorry, too many clients already")
    }

    /// Returns the requested database, by default the initial one.
    pub fn database_name(&self) -> &str {
        self.database.as_deref().unwrap_or(sql::catalog::descriptor::database::FIRST_NAME)
    }
}

/// The parts of a session that its connection holds.
#[derive(Default)]
pub struct SessionHandles {
    /// Interrupts CPU-bound statements.
    pub interrupt: Option<Interrupt>,
    /// The aliases under which the client receives long `ctid` values in binary.
    pub row_aliases: RowAliases,
    /// The budget for parameters and COPY data that exceed the input buffer.
    pub memory: Option<Memory>,
    /// The TCP keepalive settings, updated by [`PgSession::set_idle`].
    pub keepalive: Option<watch::Receiver<Keepalive>>,
    /// Set if the session's transactions may run on other nodes. It then has [`PgSession::sql`].
    pub destinations: Option<Arc<Destinations>>,
}

/// Makes sessions.
pub trait SessionFactory: Send + Sync + 'static {
    /// The session type.
    type Session: PgSession;
    /// Opens a session, or says why the client gets none.
    fn open(&self, startup: Startup) -> BoxFuture<'_, SqlResult<Self::Session>>;
}

/// A session as seen by the protocol.
///
/// Returned futures are dropped early only on disconnect (followed at most by [`PgSession::disconnect`])
/// or on cancellation (followed immediately by [`PgSession::cancelled`]).
pub trait PgSession: Send + 'static {
    /// Returns the settings that the client receives at startup.
    fn parameters(&self) -> Vec<(String, String)>;
    /// Connects the session to its client. Other sessions cancel or terminate it through `remote`.
    fn attach(&mut self, remote: Arc<dyn Remote>) -> SessionHandles;
    /// Returns the session behind this interface, if its state can move between nodes.
    fn sql(&mut self) -> Option<&mut sql::session::Session> {
        None
    }
    /// True iff a deliberate bug is selected, which it never is in the real world.
    fn mutation(&self, _mutant: Mutant) -> bool {
        false
    }
    /// Returns the transaction status for ReadyForQuery.
    fn status(&self) -> TxnStatus;
    /// Why the connection has to end before its next message, if it has.
    fn fatal_error(&self) -> Option<SqlError> {
        None
    }
    /// Waits briefly until the locks of a failed statement are free.
    fn await_release(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// True if an injected fault closes the connection, in place of reporting the last error.
    fn drops_connection(&self) -> bool {
        false
    }
    /// Returns the current idle timeout after ReadyForQuery. Expiry closes the connection with
    /// 25P03, or 57P05 outside a transaction.
    fn idle_limit(&self) -> Option<Duration>;
    /// Returns the `client_encoding`.
    fn encoding(&self) -> Encoding {
        Encoding::UTF8
    }
    /// Returns the wake-up signal for notifications and termination, or `None` if not listening.
    fn notification_signal(&self) -> Option<Arc<Notify>> {
        None
    }
    /// Marks the session idle, just before ReadyForQuery.
    fn set_idle(&mut self) {}
    /// Waits briefly for the session's own notifications to arrive, before ReadyForQuery.
    fn wait_for_own_notifications(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// The next notification for the client; none within a transaction.
    fn next_notification(&mut self) -> Option<Notification> {
        None
    }
    /// Runs the statements of a text. The first error ends it.
    fn simple_query<'a>(
        &'a mut self,
        text: &'a str,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, SqlResult<Step>>;
    /// Prepares a statement.
    fn parse<'a>(
        &'a mut self,
        name: &'a str,
        text: &'a str,
        types: &'a [u32],
    ) -> BoxFuture<'a, SqlResult<()>>;
    /// Makes a portal.
    fn bind<'a>(&'a mut self, bind: &'a Bind) -> BoxFuture<'a, SqlResult<()>>;
    /// Makes a portal if that needs no wait, and otherwise does nothing and returns `None`. `is_last`
    /// means that the portal's Execute and a Sync follow.
    fn bind_at_once(&mut self, _bind: &Bind, _is_last: bool) -> Option<SqlResult<()>> {
        None
    }
    /// Lends the columns of a portal. After `None`, the caller uses [`PgSession::describe`].
    fn portal_columns(&self, _name: &str) -> Option<&[OutputColumn]> {
        None
    }
    /// Describes a prepared statement, or a portal, which has no parameters.
    fn describe(&mut self, kind: Kind, name: &str) -> SqlResult<Description>;
    /// Runs a portal for up to `max_rows` rows (zero: all). `last` means that Sync follows, so an
    /// implicit transaction may commit immediately.
    fn execute<'a>(
        &'a mut self,
        portal: &'a str,
        max_rows: u32,
        last: bool,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, SqlResult<Step>>;
    /// Closes a statement or portal, if there is one of this name.
    fn close(&mut self, kind: Kind, name: &str);
    /// False if [`PgSession::sync`] has nothing to do.
    fn needs_sync(&self) -> bool {
        true
    }
    /// The end of a batch: commits the implicit transaction, or rolls it back after an error.
    fn sync<'a>(&'a mut self, sink: &'a mut dyn ResultSink) -> BoxFuture<'a, SqlResult<()>>;
    /// Begins a retry scope. Returns false if an open transaction prevents that.
    fn begin_retry_scope(&mut self) -> bool {
        false
    }
    /// Returns whether retrying the scope may succeed after this error.
    fn can_retry(&self, _error: &SqlError) -> bool {
        false
    }
    /// Rolls back the retry scope so that the caller can replay it.
    fn retry_scope<'a>(
        &'a mut self,
        _attempt: u32,
        _sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Records an extended-protocol error from any source. Messages are now skipped until Sync.
    fn batch_failed(&mut self);
    /// Data of the COPY that is under way.
    fn copy_data(&mut self, data: Bytes) -> BoxFuture<'_, SqlResult<()>>;
    /// Finishes the COPY and runs the query's remaining statements.
    fn copy_done<'a>(&'a mut self, sink: &'a mut dyn ResultSink) -> BoxFuture<'a, SqlResult<Step>>;
    /// Aborts the COPY and returns the error to report.
    fn copy_fail(&mut self, why: SqlError) -> SqlError;
    /// Waits for the messages of a START_REPLICATION; for none without `has_room`. Cancel-safe. An
    /// error of class 08 ends the connection.
    fn stream_next(&mut self, _has_room: bool) -> BoxFuture<'_, SqlResult<Vec<StreamMessage>>> {
        Box::pin(std::future::ready(Err(SqlError::unsupported("replication"))))
    }
    /// Takes the consumer's status update, or with `None` another of its messages.
    fn stream_reply(&mut self, _status: Option<StandbyStatus>) {}
    /// Ends the stream, however it stopped. The future may be dropped once it has been polled.
    fn stream_end(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// True if a cancellation must discard the running statement's output.
    fn withholds_result(&self) -> bool {
        false
    }
    /// Handles a call dropped by a cancel request. Returns 57014, or 40003 if the outcome is
    /// unknown.
    fn cancelled(&mut self) -> SqlError;
    /// Rolls back and releases resources after a disconnect.
    fn disconnect(&mut self) {}
}

/// The values of a Bind, each with its format.
pub(crate) fn values(bind: &Bind) -> Vec<Value> {
    let format = |index: usize| match bind.formats.as_slice() {
        [] => Format::Text,
        [all] => *all,
        // The decoder has checked that each value has a format.
        each => each.get(index).copied().unwrap_or(Format::Text),
    };
    let value = |(index, value): (usize, &Option<Bytes>)| match (value, format(index)) {
        (None, _) => Value::Null,
        (Some(bytes), Format::Text) => Value::Text(bytes.clone()),
        (Some(bytes), Format::Binary) => Value::Binary(bytes.clone()),
    };
    bind.values.iter().enumerate().map(value).collect()
}
