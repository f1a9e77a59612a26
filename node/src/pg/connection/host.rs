//! Serves the sessions that other nodes forward, each with an ordinary connection.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::future::{FusedFuture, FutureExt};
use kv::env::Env;
use kv::ids::NodeId;
use kv::range::load::for_gateway;
use kv::report::Reports;
use prost::Message;
use sql::error::SqlResult;
use sql::session::{Gateway, Identity};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;

use super::{Connection, End, Established, Role};
use crate::pg::cancel::{CancelTable, KEY_BYTES};
use crate::pg::forwarding::link::{Link, Pipe, Prelude};
use crate::pg::forwarding::messages::{Opening, Reply, Report, Request, SERVICE};
use crate::pg::session::PgSession;
use crate::pg::wire::Wire;
use crate::scope::driver::Driver;

/// The most hosted sessions. A gateway runs any further one itself.
const MAX_SESSIONS: usize = 4_096;
/// The length of a Sync message.
const SYNC_BYTES: usize = 5;

/// Opens a session for another node's client.
type Open<S> = dyn Fn(&Identity, Arc<dyn Gateway>) -> SqlResult<S> + Send + Sync;

/// A hosted session's link, and the driver of its connection.
type Hosted = (Arc<Link>, Driver);

/// Drops a connection together with its task.
struct Owner(Driver);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// A node's service for gateways. It ends when dropped.
pub struct Host<S> {
    env: Env,
    /// A drain and a shutdown reach the hosted connections through it.
    cancels: CancelTable,
    open: Box<Open<S>>,
    places: Arc<Semaphore>,
    links: Arc<Mutex<BTreeMap<u64, Hosted>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<S: PgSession> Host<S> {
    /// Begins to serve the requests that reach `reports`.
    pub fn start(
        env: Env,
        reports: &Reports,
        cancels: CancelTable,
        open: Box<Open<S>>,
    ) -> Arc<Self> {
        let places = Arc::new(Semaphore::new(MAX_SESSIONS));
        let links = Arc::default();
        let host = Arc::new(Host { env, cancels, open, places, links });
        let weak = Arc::downgrade(&host);
        reports.register(SERVICE, move |request| {
            let host = weak.upgrade();
            Box::pin(async move {
                let request = Request::decode(request).map_err(|error| error.to_string())?;
                let reply = match host {
                    Some(host) => host.serve(request).await,
                    None => Reply::default(),
                };
                Ok(Bytes::from(reply.encode_to_vec()))
            })
        });
        host
    }

    async fn serve(&self, mut request: Request) -> Reply {
        let hosted = match request.opening.take() {
            Some(opening) => self.admit(request.session, &opening),
            None => lock(&self.links).get(&request.session).cloned(),
        };
        let Some((link, driver)) = hosted else { return Reply::default() };
        if let Some(reply) = link.receive(request) {
            return reply;
        }
        // Most exchanges end within this poll. The session's own task continues the others.
        driver.poll(link.take_reader());
        link.reply().await
    }

    fn admit(&self, id: u64, opening: &Opening) -> Option<Hosted> {
        if self.cancels.is_closing() {
            return None;
        }
        let permit = self.places.clone().try_acquire_owned().ok()?;
        let registration = self.cancels.register(KEY_BYTES);
        let clock = self.env.clock.clone();
        let link = Link::new(clock.clone(), registration.signals.clone(), opening);
        let mut session = (self.open)(&opening.identity, link.clone()).ok()?;
        let mut handles = session.attach(link.clone());
        handles.interrupt.take().into_iter().for_each(|it| registration.signals.cancel.attach(it));
        link.aliases.get_or_init(|| handles.row_aliases.clone()).take_unreported();
        let mut wire = Wire::new(Pipe(link.clone()));
        // The link takes any wait for input as the end of an exchange.
        wire.reader.hang_up = Some(link.hang_up.clone());
        let role = Role::Guest(link.clone());
        let connection = Established { wire, session, handles, registration, permit, clock, role };
        let driver = Driver::default();
        let gateway = NodeId(opening.gateway);
        driver.spawn(Box::pin(for_gateway(gateway, Box::pin(connection.serve()))));
        lock(&self.links).insert(id, (link.clone(), driver.clone()));
        let links = self.links.clone();
        let watched = link.clone();
        let owner = Owner(driver.clone());
        let serve = async move {
            let mut connection = pin!(owner.0.clone().run().fuse());
            // The link outlives its connection, until the gateway has fetched the last output.
            let must_drop = tokio::select! {
                biased;
                () = &mut connection => watched.left().await,
                must_drop = watched.left() => must_drop,
            };
            lock(&links).remove(&id);
            if !must_drop && !connection.is_terminated() {
                connection.await;
            }
            drop(owner);
        };
        self.env.tasks.spawn("hosted-session", Box::pin(serve));
        Some((link, driver))
    }
}

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Prepares a hosted session for a message.
    pub(super) fn before_hosted_message(&mut self, tag: u8) -> Result<(), End> {
        let (Role::Guest(link), Some(session)) = (&self.role, self.session.sql()) else {
            return Ok(());
        };
        let ((prelude, has_input), mut has_settings) = (link.before_message(), false);
        if let Some(Prelude { changes, is_chosen_by_key, layouts, trip, unused }) = prelude {
            // The gateway runs a session that does not fit here.
            if let Some(changes) = changes {
                let arrived = session.arrive(*changes, (is_chosen_by_key, &layouts));
                has_settings = arrived.map_err(|_| End::Gone)?;
            }
            session.begin_exchange(trip, unused);
        }
        let rest = self.wire.reader.buffered();
        let is_last = match tag {
            b'Q' | b'S' => rest.is_empty(),
            b'E' => rest.len() == SYNC_BYTES && rest[0] == b'S',
            _ => false,
        };
        session.expect_message(is_last && !has_input, tag == b'S');
        if has_settings {
            self.follow_settings();
        }
        Ok(())
    }

    /// Reports to the gateway, if ReadyForQuery answers the last input of the exchange.
    pub(super) fn report_to_gateway(&mut self) {
        if let (Role::Guest(link), Some(session)) = (&self.role, self.session.sql())
            && self.wire.reader.buffered().is_empty()
            && !link.has_input()
        {
            link.report(Report::of(session));
        }
    }
}
