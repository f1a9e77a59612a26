//! The gateway: chooses a transaction's host, and relays the client's bytes and the host's.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kv::env::RpcError;
use kv::ids::NodeId;
use kv::version::Gate;
use sql::session::{Changes, Destination, Placement, Remote, SentValue, Session, TxnStatus};
use tokio::io::{AsyncRead, AsyncWrite};
use txn::db::CommitTicket;

use super::{Connection, End, Role, terminated};
use crate::pg::codec::{Frame, messages};
use crate::pg::forwarding::Destinations;
use crate::pg::forwarding::away::{Away, Exchange};
use crate::pg::forwarding::batch::{Batch, Verb, values};
use crate::pg::forwarding::messages::{
    Action, CHUNK_BYTES, HEARTBEAT, Opening, PARKED_LIFETIME, Progress, Reply, Request,
};
use crate::pg::forwarding::mirror::Mirror;
use crate::pg::session::PgSession;
use crate::pg::wire::WireError;

/// The most hosts that keep a copy of one session.
const MAX_MIRRORS: usize = 4;
/// A cancel request may arrive before its statement, so it is repeated at this interval.
const CANCEL_PERIOD: Duration = Duration::from_millis(100);
/// How often the gateway fetches the notifications of a session that listens on its host.
const LISTEN_PERIOD: Duration = Duration::from_millis(50);

/// A block that has held locks for less time has replicated none (`txn::coordinator::async_locks`).
const YOUNG: Duration = Duration::from_millis(80);

/// To settle a ticket can take this long, and then fail. With a shorter timeout the host asks for its ticket,
/// so that a silent range gives 57014 in time.
const TIME_TO_SETTLE: Duration = Duration::from_secs(11);

/// What a connection keeps for forwarding.
pub(super) struct Forwarding {
    destinations: Arc<Destinations>,
    client: Arc<dyn Remote>,
    /// Keeps the statements of different roles and databases apart among the destinations.
    seed: u64,
    /// The most recently used one is last.
    mirrors: Vec<Mirror>,
    /// The key of the running batch if its destination is unknown, and the values of a write.
    surveyed: Option<(u64, Vec<SentValue>)>,
    /// The last host had to find out by itself whether the schema `$user` exists.
    lacks_user_schema: bool,
    /// The next batch has failed to reach its host.
    pub(super) stays: bool,
}

impl Forwarding {
    pub(super) fn new(
        destinations: Arc<Destinations>,
        client: Arc<dyn Remote>,
        session: &Session,
    ) -> Box<Forwarding> {
        let role = session.identity().login().role();
        let seed = u64::from(session.engine().database.0) << 32 | u64::from(role);
        let mirrors = Vec::new();
        Box::new(Forwarding {
            destinations,
            client,
            seed,
            mirrors,
            surveyed: None,
            lacks_user_schema: false,
            stays: false,
        })
    }
}

/// Where the next transaction goes.
pub(super) struct Route {
    host: NodeId,
    destination: Arc<Destination>,
    key: Option<u64>,
}

/// The SQL session of a connection that forwards.
pub(super) fn sql_of(session: &mut impl PgSession) -> &mut Session {
    session.sql().expect("only an SQL session is forwarded")
}

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Returns the host of the batch that begins with `first`, unless it should run here.
    pub(super) fn route(&mut self, first: &Frame) -> Option<Route> {
        let Role::Gateway(forwarding) = &mut self.role else { return None };
        let session = sql_of(&mut self.session);
        let placement = session.placement();
        if placement == Placement::Here
            || std::mem::take(&mut forwarding.stays)
            || first.thrown_away.is_some()
            || !session.may_leave()
            || !session.engine().env.version.is_active(Gate::Calls5)
        {
            return None;
        }
        let rest = self.wire.reader.buffered();
        let all = || std::iter::once((first.tag, &first.body[..])).chain(messages(rest));
        let batch @ Batch { key, .. } = Batch::read(all(), session, Some(forwarding.seed));
        let is_write = batch.first == Verb::Write;
        let (engine, now) = (session.engine(), self.clock.monotonic());
        if placement == Placement::AnyHost && first.tag != b'X' {
            let destination = Arc::new(Destination::of_database(engine.database));
            let host = destination.leaseholder(&engine.db).unwrap_or(engine.env.node_id);
            return Some(Route { host, destination, key });
        }
        let Some(destination) = forwarding.destinations.get(key?, now) else {
            // Each step of a cold write would cross the regions, so its first run follows a guess.
            if is_write
                && session.status() == TxnStatus::Idle
                && engine.env.regions.are_several()
                && engine.regions().is_none()
                && !session.has_node_blocks()
                && let destination = Destination::of_database(engine.database)
                && let Ok(host) = destination.leaseholder(&engine.db)
                && engine.env.regions.is_remote(host)
                && forwarding.destinations.meet(key?)
            {
                return Some(Route { host, destination: Arc::new(destination), key });
            }
            forwarding.surveyed = Some((key?, if is_write { values(all()) } else { Vec::new() }));
            session.begin_survey();
            return None;
        };
        let mut destination = destination?;
        let mut host = destination.leaseholder(&engine.db);
        // Only a lone statement is sure to need no other row.
        if host.is_err() && is_write && batch.statements == 1 && session.status() == TxnStatus::Idle
        {
            destination = Arc::new(destination.of_row(|| values(all()))?);
            host = destination.leaseholder(&engine.db);
        }
        let host = host.ok()?;
        // A block's later statements may use the data of the client's region, or its node's sequences.
        let is_whole = batch.last == Verb::Commit
            || session.status() == TxnStatus::Idle && batch.first != Verb::Prepare;
        let is_worth = host != engine.env.node_id
            && (is_whole || !(engine.env.regions.is_remote(host) || session.has_node_blocks()));
        // Each further host would read the catalog for that answer. One run here finds it for all.
        let is_further = !forwarding.mirrors.is_empty()
            && forwarding.mirrors.iter().all(|mirror| mirror.host != host);
        if is_further && std::mem::take(&mut forwarding.lacks_user_schema) {
            return None;
        }
        is_worth.then_some(Route { host, destination, key })
    }

    /// Remembers the destination of the batch that has just run here, if that was unknown.
    pub(super) fn learn_destination(&mut self) {
        if let Role::Gateway(forwarding) = &mut self.role
            && let Some((key, values)) = forwarding.surveyed.take()
            && let Some(mut destination) = sql_of(&mut self.session).end_survey()
        {
            destination.iter_mut().for_each(|it| it.find_key(&values));
            forwarding.destinations.insert(key, destination, self.clock.monotonic());
        }
    }

    /// Relays the client's messages until its session is back on this node.
    pub(super) async fn forward(&mut self, route: Route) -> Result<(), End> {
        let Role::Gateway(forwarding) = &mut self.role else { return Ok(()) };
        let (session, now) = (sql_of(&mut self.session), self.clock.monotonic());
        let mirrors = &mut forwarding.mirrors;
        mirrors.retain(|mirror| now < mirror.used + PARKED_LIFETIME / 2);
        let mut mirror = match mirrors.iter().position(|mirror| mirror.host == route.host) {
            Some(at) => mirrors.remove(at),
            None => Mirror::new(&session.engine().env, route.host),
        };
        let opening = (mirror.exchanges == 0)
            .then(|| Box::new(Opening::new(session, &*forwarding.client, mirror.key.clone())));
        let is_in_block = session.status() != TxnStatus::Idle;
        let changes = session.leave(&mut mirror.peer);
        forwarding.lacks_user_schema = changes.has_user_schema.is_none();
        let mut request = Request { opening, changes: Some(changes), ..Request::default() };
        let mut away = Away::new(mirror, is_in_block);
        loop {
            let mut exchange = self.next_exchange(&mut away).await?;
            // The host relies on this node to keep the database in use (PRESENCE-2).
            let presence = sql_of(&mut self.session).engine().presence.as_ref();
            presence.and_then(|it| it.lost()).map_or(Ok(()), |error| Err(End::Fatal(error)))?;
            (exchange.ticket, request.is_ticket_unused) = self.ticket_for(&away, &exchange, &route);
            let Some(reply) = self.exchange(&mut away, &mut exchange, request).await? else {
                return Box::pin(self.lose_host(away, exchange)).await;
            };
            let last_query = away.conclude(exchange, reply, self.clock.monotonic());
            for changes in away.take_settled() {
                self.import(changes, &mut away)?;
            }
            if away.is_anchored
                && let (Role::Gateway(forwarding), Some(key)) = (&self.role, route.key)
            {
                // The next such transaction should anchor its session on the gateway.
                forwarding.destinations.insert(key, None, now);
            }
            if let Some(query) = last_query {
                self.come_back(&query);
                self.keep_mirror(away.mirror);
                self.flush().await;
                return Ok(());
            }
            self.flush_away(&away.mirror).await;
            request = Request::default();
        }
    }

    pub(super) fn import(&mut self, changes: Changes, away: &mut Away) -> Result<(), End> {
        if sql_of(&mut self.session).import(changes, &mut away.mirror.peer).map_err(End::Fatal)? {
            self.follow_settings();
        }
        Ok(())
    }

    pub(super) fn come_back(&mut self, query: &str) {
        sql_of(&mut self.session).come_back(query);
        self.session.set_idle();
        self.formats.clear();
    }

    fn keep_mirror(&mut self, mut mirror: Mirror) {
        let Role::Gateway(forwarding) = &mut self.role else { return };
        if forwarding.mirrors.len() >= MAX_MIRRORS {
            forwarding.mirrors.remove(0);
        }
        mirror.used = self.clock.monotonic();
        forwarding.mirrors.push(mirror);
    }

    /// Returns a ticket if the exchange is likely to commit, and whether that names a new transaction.
    fn ticket_for(
        &mut self,
        away: &Away,
        exchange: &Exchange,
        route: &Route,
    ) -> (Option<CommitTicket>, bool) {
        let session = sql_of(&mut self.session);
        let (engine, batch) = (session.engine(), &exchange.last);
        let is_impatient = session.statement_timeout().is_some_and(|it| it < TIME_TO_SETTLE);
        let is_old = self.clock.monotonic() > away.named_at + YOUNG;
        let is_implicit = !away.is_in_block && batch.first != Verb::Prepare;
        let commits = batch.last == Verb::Commit
            || is_implicit && (route.destination.writes || batch.statements > 1);
        match &away.trace.name {
            _ if !commits || !batch.is_whole || is_impatient => (None, false),
            // Settling a ticket aborts its transaction, and so gives up any replicated lock. The host
            // therefore first shows, by asking, that it is still there.
            Some(_) if is_old => (None, false),
            Some(name) => (engine.db.tickets().for_name(name), false),
            None => (engine.db.tickets().for_span(&route.destination.cover), true),
        }
    }

    /// Waits for the client's next input. An exchange without input fetches what an idle host has to say.
    pub(super) async fn next_exchange(&mut self, away: &mut Away) -> Result<Exchange, End> {
        let is_idle = away.is_ready && !away.is_in_block;
        loop {
            // The first batch has passed this check already.
            if away.has_run && self.registration.signals.must_end(is_idle) {
                return Err(End::Fatal(terminated()));
            }
            if let Some(exchange) = self.take_input(away)? {
                return Ok(exchange);
            }
            let pause = if away.is_listening && is_idle { LISTEN_PERIOD } else { HEARTBEAT };
            tokio::select! {
                biased;
                has_more = self.wire.reader.fill() => {
                    if !has_more? {
                        return Err(End::Gone);
                    }
                }
                () = self.registration.signals.ended(is_idle) => {}
                () = self.clock.sleep(pause), if !away.is_lost => {
                    if away.is_anchored {
                        return Ok(Exchange::default());
                    }
                    // A successor must begin its heartbeats before the block's locks expire.
                    let may_succeed = away.log.is_some() && away.is_ready;
                    if away.mirror.signal(Action::Touch).await.map_or(may_succeed, |it| it.has_more) {
                        return Ok(Exchange::default());
                    }
                }
            }
        }
    }

    /// Takes the input of an exchange from the buffer, if there is enough for one.
    fn take_input(&mut self, away: &mut Away) -> Result<Option<Exchange>, End> {
        let (session, input) = (sql_of(&mut self.session), self.wire.reader.buffered());
        let mut exchange = Exchange::default();
        let mut bytes = away.owed.min(input.len());
        if bytes > 0 {
            away.owed -= bytes;
        } else if input.first() == Some(&b'X') {
            return Err(End::Gone);
        } else {
            // A driver may end each statement of a pipelined block with a Sync.
            let mut is_in_block = away.is_in_block;
            while let batch @ Batch { bytes: 1.., .. } =
                Batch::read(messages(&input[bytes..]), session, None)
                && (batch.is_whole || exchange.batches == 0)
            {
                bytes += batch.bytes;
                exchange.add(batch);
                is_in_block &= !matches!(batch.last, Verb::Commit | Verb::Rollback);
                if !is_in_block || bytes >= CHUNK_BYTES {
                    break;
                }
            }
        }
        // A long message travels in parts, so that only the host needs memory for it.
        if bytes == 0
            && let Some(length) = crate::pg::codec::first_length(input).map_err(WireError::Frame)?
            && input.len() >= CHUNK_BYTES
        {
            (bytes, away.owed) = (input.len(), length - input.len());
        }
        exchange.input = self.wire.reader.take(bytes);
        Ok((bytes > 0).then_some(exchange))
    }

    /// Sends the input, and relays the output until the last reply. Returns `None` if the host is lost.
    async fn exchange(
        &mut self,
        away: &mut Away,
        exchange: &mut Exchange,
        request: Request,
    ) -> Result<Option<Reply>, End> {
        let engine = sql_of(&mut self.session).engine().clone();
        // Ignore cancel requests that arrived while idle.
        if away.is_ready {
            self.registration.signals.cancel.clear();
        }
        away.mirror.exchanges += 1;
        let (input, ticket) = (exchange.input.clone(), exchange.ticket.clone());
        let is_distant = engine.env.regions.is_remote(away.mirror.host);
        let mut next = (Action::Exchange, Request { input, ticket, is_distant, ..request });
        loop {
            let has_ticket = next.1.ticket.is_some();
            let called = self.call_host(&away.mirror, next).await;
            exchange.may_have_run |= !matches!(called, Err(RpcError::NotSent));
            let mut reply = match called {
                Ok(reply) => reply,
                Err(error) => {
                    // The host cannot commit under a ticket that it has never seen.
                    let unseen =
                        exchange.ticket.take_if(|_| has_ticket && error == RpcError::NotSent);
                    unseen.into_iter().for_each(|ticket| engine.db.tickets().take_back(ticket));
                    return Ok(None);
                }
            };
            let returned = exchange.ticket.take_if(|_| reply.returns_ticket);
            returned.into_iter().for_each(|ticket| engine.db.tickets().take_back(ticket));
            self.wire.writer.out.extend_from_slice(&reply.output);
            exchange.deliver(&reply);
            exchange.has_effect |= reply.has_effect;
            next = (Action::Continue, Request::default());
            if let Some(question) = reply.question.take() {
                exchange.earlier.extend(exchange.ticket.take());
                exchange.earlier.retain(|ticket| ticket.outlasts(&question.wanted));
                exchange.ticket = Some(engine.db.tickets().grant(question.wanted));
                (exchange.ending, exchange.follows_commit) =
                    (question.ending, question.follows_commit);
                next.1.ticket.clone_from(&exchange.ticket);
            }
            match reply.progress() {
                Progress::Waiting => {
                    self.registration.signals.cancel.clear();
                    return Ok(Some(reply));
                }
                Progress::Ended => return Err(End::Told),
                _ => self.flush_away(&away.mirror).await,
            }
        }
    }

    /// Makes a call, and meanwhile passes on cancel requests and the client's disconnection.
    async fn call_host(
        &mut self,
        mirror: &Mirror,
        (action, request): (Action, Request),
    ) -> Result<Reply, RpcError> {
        let (signals, clock) = (&self.registration.signals, &self.clock);
        let pass_on = async {
            signals.cancel.wait().await;
            loop {
                let action =
                    if signals.end.is_raised() { Action::Terminate } else { Action::Cancel };
                drop(mirror.signal(action).await);
                clock.sleep(CANCEL_PERIOD).await;
            }
        };
        let gone = async {
            self.wire.reader.hung_up().await;
            loop {
                mirror.tell(Action::HangUp);
                clock.sleep(CANCEL_PERIOD).await;
            }
        };
        tokio::select! {
            biased;
            reply = mirror.call(action, request) => reply,
            never = pass_on => absurd(never),
            never = gone => absurd(never),
        }
    }

    /// Flushes the output. The host must not take a slow client for a dead gateway.
    async fn flush_away(&mut self, mirror: &Mirror) {
        let clock = self.clock.clone();
        let touch = async {
            loop {
                clock.sleep(HEARTBEAT).await;
                drop(mirror.signal(Action::Touch).await);
            }
        };
        tokio::select! {
            biased;
            () = self.flush() => {}
            never = touch => absurd(never),
        }
    }
}

fn absurd<T>(never: Infallible) -> T {
    match never {}
}
