//! Adapts `sql` sessions to the wire protocol, keeping the two layers independent.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::mutant::Mutant;
use sql::error::{SqlError, SqlResult};
pub use sql::memory::{CACHE_PART, DEFAULT_NODE_BYTES, Memory};
use sql::object_store::ObjectStores;
use sql::plan::OutputColumn;
use sql::session::spans::{self, Work, traced};
use sql::session::{
    Description, FaultSequences, Identity, Keepalive, Notification, Remote, ResultSink, Session,
    SqlEngine, StandbyStatus, Step, StreamMessage, TxnStatus, login,
};
use tokio::sync::{Notify, watch};

use crate::node::Node;
use crate::pg::codec::frontend::{Bind, Kind};
use crate::pg::session::{PgSession, SessionFactory, SessionHandles, Startup, values};
use crate::pg::{Destinations, Host};

/// The initial database, and the default for clients.
pub const DATABASE: &str = sql::catalog::descriptor::database::FIRST_NAME;
/// The initial superuser. Other users are created with CREATE ROLE.
pub const USER: &str = "root";

/// Makes the sessions of a node's clients.
pub struct Sessions {
    engine: Arc<SqlEngine>,
    /// Makes counting sessions and registering a new one a single step.
    admission: Mutex<()>,
    /// Set if clients may use `inject_faults`.
    faults: Option<FaultSequences>,
    destinations: Arc<Destinations>,
    /// Runs the transactions of other nodes' clients.
    _host: Arc<Host<NodeSession>>,
}

impl Sessions {
    /// Creates a session factory for `node`. All statements share the budget `memory`.
    pub fn new(node: &Node, memory: Memory) -> Self {
        node.charge_cache_to(&memory);
        crate::settings::apply_to_memory(node.db().settings(), memory.clone());
        let engine = SqlEngine::new(node.db().clone(), node.env().clone(), memory);
        // Jobs and schedules need the audit log from their first run.
        engine.audit.get_or_init(|| node.audit().clone());
        engine.check_setting.get_or_init(|| crate::auth::check_setting);
        sql::cluster_settings::JWT_CLAIM
            .show_default(node.db().settings(), crate::auth::DEFAULT_CLAIM);
        sql::session::resume_jobs(&engine);
        engine.start_statistics();
        engine.presences.keep_catalogs_near();
        crate::events::start(node.env(), node.store().clone(), engine.events.clone());
        let own = engine.clone();
        let open = move |identity: &Identity, gateway| {
            Ok(NodeSession::new(Session::for_gateway(&own, identity, gateway)?, None))
        };
        let env = node.env().clone();
        let cancels = node.cancels().clone();
        Sessions {
            _host: Host::start(env, node.db().reports(), cancels, Box::new(open)),
            destinations: Arc::default(),
            engine,
            admission: Mutex::default(),
            faults: None,
        }
    }

    /// Returns the state that the sessions share.
    pub(crate) fn engine(&self) -> &Arc<SqlEngine> {
        &self.engine
    }

    /// Gives BACKUP and RESTORE access to directories and buckets.
    #[must_use]
    pub fn with_object_stores(self, stores: Arc<dyn ObjectStores>) -> Self {
        self.engine.object_stores.get_or_init(|| stores);
        self
    }

    /// Sets whether clients may use `inject_faults`. By default they may not.
    #[must_use]
    pub fn with_fault_injection(mut self, is_allowed: bool) -> Self {
        self.faults = is_allowed.then(FaultSequences::default);
        self
    }

    /// See [`sql::session::set_initial_root_password`].
    #[kv::boxed]
    pub async fn set_initial_root_password(&self, password: &str) -> SqlResult<bool> {
        sql::session::set_initial_root_password(&self.engine, password).await
    }
}

impl SessionFactory for Sessions {
    type Session = NodeSession;

    fn open(&self, startup: Startup) -> BoxFuture<'_, SqlResult<NodeSession>> {
        Box::pin(self.admit(startup))
    }
}

impl Sessions {
    /// Opens a session: 28000 for an unknown user, 3D000 for an unknown database, in PostgreSQL's
    /// order.
    async fn admit(&self, mut startup: Startup) -> SqlResult<NodeSession> {
        crate::discovery::answer(self.engine.db.reports(), &mut startup.settings).await;
        let Startup { user, settings, number, .. } = &startup;
        let database = startup.database_name();
        // Root can enter the initial database without any reads, so an operator can repair a broken
        // cluster.
        let (login, engine) = match user == USER {
            true => (None, self.engine.of_database(database).await?),
            false => {
                let (login, engine) = login(&self.engine, user, database).await?;
                if startup.has_reserved_slot && !login.is_superuser {
                    return Err(Startup::too_many_clients());
                }
                login.check_startup(settings)?;
                (Some(login), engine)
            }
        };
        let session = Session::new(engine.clone(), user, database, settings)?;
        let session = session.with_faults(self.faults.clone())?;
        let session = match login {
            Some(login) => {
                let _counting = self.admission.lock().unwrap_or_else(PoisonError::into_inner);
                login.check_limits(&engine, user, database)?;
                session.with_connection_id(*number).of_role(login)
            }
            None => session.with_connection_id(*number),
        };
        let mut session = session.with_stored_defaults().await;
        if startup.is_replication {
            session = session.for_replication().await?;
        }
        Ok(NodeSession::new(session, Some(self.destinations.clone())))
    }
}

/// A client's session.
pub struct NodeSession(Session, watch::Sender<Keepalive>, Option<Arc<Destinations>>);

impl NodeSession {
    /// Without `destinations`, all transactions run on this node.
    fn new(session: Session, destinations: Option<Arc<Destinations>>) -> Self {
        let keepalive = watch::Sender::new(session.keepalive());
        NodeSession(session, keepalive, destinations)
    }
}

impl PgSession for NodeSession {
    fn parameters(&self) -> Vec<(String, String)> {
        self.0.parameters()
    }

    fn attach(&mut self, remote: Arc<dyn Remote>) -> SessionHandles {
        self.0.set_remote(remote);
        SessionHandles {
            interrupt: Some(self.0.interrupt()),
            row_aliases: self.0.row_aliases(),
            memory: Some(self.0.node_memory()),
            keepalive: Some(self.1.subscribe()),
            destinations: self.2.take(),
        }
    }

    fn sql(&mut self) -> Option<&mut Session> {
        Some(&mut self.0)
    }

    fn mutation(&self, mutant: Mutant) -> bool {
        self.0.mutation(mutant)
    }

    fn status(&self) -> TxnStatus {
        self.0.status()
    }

    fn encoding(&self) -> sql::encoding::Encoding {
        self.0.encoding()
    }

    fn fatal_error(&self) -> Option<SqlError> {
        self.0.fatal_error()
    }

    fn await_release(&mut self) -> BoxFuture<'_, ()> {
        self.0.await_release()
    }

    fn drops_connection(&self) -> bool {
        self.0.drops_connection()
    }

    fn idle_limit(&self) -> Option<std::time::Duration> {
        self.0.idle_limit()
    }

    fn notification_signal(&self) -> Option<Arc<Notify>> {
        self.0.notification_signal()
    }

    fn set_idle(&mut self) {
        self.0.set_idle();
        let now = self.0.keepalive();
        self.1.send_if_modified(|before| std::mem::replace(before, now) != now);
    }

    fn wait_for_own_notifications(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.wait_for_own_notifications())
    }

    fn next_notification(&mut self) -> Option<Notification> {
        self.0.next_notification()
    }

    fn simple_query<'a>(
        &'a mut self,
        text: &'a str,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, SqlResult<Step>> {
        let span = spans::statement(&self.0, Work::Text(text));
        traced(span, self.0.simple_query(text, sink))
    }

    fn parse<'a>(
        &'a mut self,
        name: &'a str,
        text: &'a str,
        types: &'a [u32],
    ) -> BoxFuture<'a, SqlResult<()>> {
        self.0.parse(name, text, types)
    }

    fn bind<'a>(&'a mut self, bind: &'a Bind) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            let values = values(bind);
            self.0.bind(&bind.portal, &bind.statement, &values).await
        })
    }

    fn bind_at_once(&mut self, bind: &Bind, is_last: bool) -> Option<SqlResult<()>> {
        if !bind.portal.is_empty() {
            return None;
        }
        self.0.bind_at_once(&bind.statement, &values(bind), is_last)
    }

    fn portal_columns(&self, name: &str) -> Option<&[OutputColumn]> {
        self.0.portal_columns(name)
    }

    fn describe(&mut self, kind: Kind, name: &str) -> SqlResult<Description> {
        match kind {
            Kind::Statement => self.0.describe_statement(name),
            Kind::Portal => {
                Ok(Description { parameters: Vec::new(), columns: self.0.describe_portal(name)? })
            }
        }
    }

    fn execute<'a>(
        &'a mut self,
        portal: &'a str,
        max_rows: u32,
        last: bool,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, SqlResult<Step>> {
        let span = spans::statement(&self.0, Work::Portal(portal));
        traced(span, self.0.execute(portal, max_rows, last, sink))
    }

    fn close(&mut self, kind: Kind, name: &str) {
        match kind {
            Kind::Statement => self.0.close_statement(name),
            Kind::Portal => self.0.close_portal(name),
        }
    }

    fn needs_sync(&self) -> bool {
        self.0.needs_sync()
    }

    fn sync<'a>(&'a mut self, sink: &'a mut dyn ResultSink) -> BoxFuture<'a, SqlResult<()>> {
        let span = spans::sync(&self.0);
        traced(span, self.0.end_batch(sink))
    }

    fn begin_retry_scope(&mut self) -> bool {
        self.0.begin_retry_scope()
    }

    fn can_retry(&self, error: &SqlError) -> bool {
        self.0.can_retry(error)
    }

    fn retry_scope<'a>(
        &'a mut self,
        attempt: u32,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(self.0.retry_scope(attempt, sink))
    }

    fn batch_failed(&mut self) {
        self.0.batch_failed();
    }

    fn copy_data(&mut self, data: Bytes) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move { self.0.copy_data(&data).await })
    }

    fn copy_done<'a>(&'a mut self, sink: &'a mut dyn ResultSink) -> BoxFuture<'a, SqlResult<Step>> {
        let span = spans::statement(&self.0, Work::Text("COPY"));
        traced(span, Box::pin(self.0.copy_done(sink)))
    }

    fn copy_fail(&mut self, why: SqlError) -> SqlError {
        self.0.copy_fail(why)
    }

    fn stream_next(&mut self, has_room: bool) -> BoxFuture<'_, SqlResult<Vec<StreamMessage>>> {
        self.0.stream_next(has_room)
    }

    fn stream_reply(&mut self, status: Option<StandbyStatus>) {
        self.0.stream_reply(status);
    }

    fn stream_end(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        self.0.stream_end()
    }

    fn withholds_result(&self) -> bool {
        self.0.withholds_result()
    }

    fn cancelled(&mut self) -> SqlError {
        self.0.cancelled()
    }

    fn disconnect(&mut self) {
        self.0.close();
    }
}
