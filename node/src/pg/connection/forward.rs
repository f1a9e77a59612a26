//! The gateway: relays the client's bytes and the host's.

use std::time::Duration;

use kv::env::RpcError;
use sql::session::callback::{Callback, Effect, NumberedCallback};
use sql::session::{Changes, TxnStatus};
use tokio::io::{AsyncRead, AsyncWrite};
use txn::db::Warrant;
use txn::trips::Trips;

use super::route::{Route, sql_of};
use super::{Connection, End, Role, terminated};
use crate::pg::codec::messages;
use crate::pg::forwarding::away::{Away, Exchange};
use crate::pg::forwarding::batch::{Batch, Verb};
use crate::pg::forwarding::messages::{
    Action, CHUNK_BYTES, Opening, PARKED_LIFETIME, Progress, Reply, Request,
};
use crate::pg::forwarding::mirror::Mirror;
use crate::pg::session::PgSession;
use crate::pg::wire::WireError;

/// The most hosts that keep a copy of one session.
const MAX_MIRRORS: usize = 8;
/// ReadyForQuery outside a block.
const READY: &[u8] = b"Z\0\0\0\x05I";

/// A block that has held locks for less time has replicated none (`txn::coordinator::async_locks`).
const YOUNG: Duration = Duration::from_millis(80);

/// To settle a warrant can take this long, and then fail. With a shorter timeout the host asks for its warrant,
/// so that a silent range gives 57014 in time.
const TIME_TO_SETTLE: Duration = Duration::from_secs(11);

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Relays the client's messages until its session is back on this node.
    pub(super) async fn forward(&mut self, route: Route) -> Result<(), End> {
        let Role::Gateway(forwarding) = &mut self.role else { return Ok(()) };
        let session = sql_of(&mut self.session);
        let now = self.clock.monotonic();
        let mirrors = &mut forwarding.mirrors;
        mirrors.retain(|mirror| now < mirror.used + PARKED_LIFETIME / 2);
        let mut mirror = match mirrors.iter().position(|mirror| mirror.host == route.host) {
            Some(at) => mirrors.remove(at),
            None => Mirror::new(&session.engine().env, route.host),
        };
        let opening = (mirror.exchanges == 0)
            .then(|| Box::new(Opening::new(session, &*forwarding.client, mirror.key.clone())));
        let is_in_block = session.status() != TxnStatus::Idle;
        let Trips { nodes: node_trips, regions: region_trips } = session.trips_of_locating();
        let changes = session.leave(&mut mirror.peer).map_err(End::Fatal)?;
        forwarding.lacks_user_schema = changes.has_user_schema.is_none();
        mirror.guarantor = session.guarantor(None);
        let changes = Some(Box::new(changes));
        let is_chosen_by_key = route.by_key.is_some();
        let layouts = route.known.destination.layouts.clone();
        let mut request = Request {
            opening,
            changes,
            is_chosen_by_key,
            layouts,
            node_trips,
            region_trips,
            ..Request::default()
        };
        let mut away = Away::new(mirror, is_in_block);
        loop {
            let mut exchange = self.next_exchange(&mut away).await?;
            // The host relies on this node for its locks, and to keep the database in use (PRESENCE-2).
            sql_of(&mut self.session)
                .lost_state()
                .map_or(Ok(()), |error| Err(End::Fatal(error)))?;
            (exchange.warrant, request.is_warrant_unused) =
                self.warrant_for(&away, &exchange, &route);
            let Some(mut reply) = self.exchange(&mut away, &mut exchange, request).await? else {
                return Box::pin(self.lose_host(away, exchange)).await;
            };
            let has_strayed = reply.report.as_ref().is_some_and(|it| it.has_strayed);
            let has_lease_moved = reply.report.as_ref().is_some_and(|it| it.has_lease_moved);
            if let Some(holdings) = reply.report.as_mut().and_then(|it| it.changes.holdings.take())
            {
                sql_of(&mut self.session).import_holdings(holdings);
                // The client must not hear of a release before it has happened.
                sql_of(&mut self.session).release_uncounted().await;
            }
            let at = (self.clock.monotonic(), self.wire.reader.memory.as_ref());
            let last_query = away.conclude(&exchange, reply, at);
            for changes in away.take_settled() {
                self.import(changes, &mut away)?;
            }
            if let Some(query) = last_query {
                if has_lease_moved {
                    route.known.destination.layouts.find_lease(sql_of(&mut self.session).engine());
                }
                match &route.by_key {
                    Some(known) => known.note_block(has_strayed),
                    None if has_strayed => route.known.expire(),
                    None => {}
                }
                self.come_back(&query);
                self.keep_mirror(away.mirror);
                if self.session.notification_signal().is_some() {
                    Box::pin(self.insert_notifications()).await;
                }
                self.flush().await;
                return Ok(());
            }
            self.flush_away(&away.mirror).await;
            request = Request::default();
        }
    }

    /// Writes the pending notifications before the host's ReadyForQuery (NOTIFY-4).
    async fn insert_notifications(&mut self) {
        let out = &mut self.wire.writer.out;
        // Otherwise a part of that message has left, and they follow it.
        if out.ends_with(READY) {
            out.truncate(out.len() - READY.len());
            self.write_all_notifications().await;
            self.wire.writer.out.extend_from_slice(READY);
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

    /// Returns a warrant if the exchange is likely to commit, and whether that names a new transaction.
    fn warrant_for(
        &mut self,
        away: &Away,
        exchange: &Exchange,
        route: &Route,
    ) -> (Option<Warrant>, bool) {
        let session = sql_of(&mut self.session);
        let engine = session.engine();
        let batch = &exchange.last;
        let destination = &route.known.destination;
        let is_impatient = session.statement_timeout().is_some_and(|it| it < TIME_TO_SETTLE);
        let is_old = self.clock.monotonic() > away.named_at + YOUNG;
        let is_implicit = !away.is_in_block && batch.first != Verb::Prepare;
        let commits = batch.last == Verb::Commit
            || is_implicit && (destination.writes || batch.statements > 1);
        match &away.checkpoint.name {
            _ if !commits || !batch.is_whole || is_impatient => (None, false),
            // Settling a warrant aborts its transaction, and so gives up any replicated lock. The host
            // therefore first shows, by asking, that it is still there.
            Some(_) if is_old => (None, false),
            Some(name) => (engine.db.warrants().for_name(name), false),
            None => (engine.db.warrants().for_span(&destination.cover), true),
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
            tokio::select! {
                biased;
                has_more = self.wire.reader.fill() => {
                    if !has_more? {
                        return Err(End::Gone);
                    }
                }
                () = self.registration.signals.ended(is_idle) => {}
                touched = away.mirror.touch(), if !away.is_lost => {
                    // A successor must begin its heartbeats before the block's locks expire.
                    let may_succeed = away.log.is_some();
                    if touched.map_or(may_succeed, |it| it.has_more) {
                        return Ok(Exchange::default());
                    }
                }
            }
        }
    }

    /// Takes the input of an exchange from the buffer, if there is enough for one.
    fn take_input(&mut self, away: &mut Away) -> Result<Option<Exchange>, End> {
        let session = sql_of(&mut self.session);
        let input = self.wire.reader.buffered();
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
            bytes = input.len();
            away.owed = length - input.len();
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
        let input = exchange.input.clone();
        let warrant = exchange.warrant.clone();
        let is_distant = engine.env.regions.is_remote(away.mirror.host);
        let mut next = (Action::Exchange, Request { input, warrant, is_distant, ..request });
        let mut callback = None;
        exchange.begun = self.clock.monotonic();
        loop {
            let has_warrant = next.1.warrant.is_some();
            let called = match callback.take() {
                Some((number, it)) => Box::pin(self.call_back(&mut away.mirror, number, it)).await,
                None => self.call_host(&away.mirror, next).await,
            };
            exchange.may_have_run |= !matches!(called, Err(RpcError::NotSent));
            let mut reply = match called {
                Ok(reply) => reply,
                Err(error) => {
                    // The host cannot commit under a warrant that it has never seen.
                    let unseen =
                        exchange.warrant.take_if(|_| has_warrant && error == RpcError::NotSent);
                    unseen.into_iter().for_each(|warrant| engine.db.warrants().take_back(warrant));
                    return Ok(None);
                }
            };
            let returned = exchange.warrant.take_if(|_| reply.returns_warrant);
            returned.into_iter().for_each(|warrant| engine.db.warrants().take_back(warrant));
            self.wire.writer.out.extend_from_slice(&reply.output);
            away.deliver(exchange, &reply);
            for alias in &reply.aliases {
                sql_of(&mut self.session).row_aliases().adopt(alias);
            }
            if let Some(NumberedCallback { number, callback: Some(new) }) =
                reply.callback.take().map(|it| *it)
            {
                if new == Callback::Effect(Effect::NeedsGateway.into()) {
                    return Ok(None);
                }
                exchange.has_effect |= sql_of(&mut self.session).forbids_repetition(&new);
                away.log.take_if(|_| new == Callback::Effect(Effect::PreventsReplay.into()));
                callback = Some((number, new));
            }
            next = (Action::Continue, Request::default());
            if let Some(question) = reply.question.take() {
                exchange.earlier.extend(exchange.warrant.take());
                exchange.earlier.retain(|warrant| warrant.outlasts(&question.wanted));
                exchange.warrant = Some(engine.db.warrants().grant(question.wanted));
                exchange.ending = question.ending;
                exchange.follows_commit = question.follows_commit;
                next.1.warrant.clone_from(&exchange.warrant);
            }
            match reply.progress() {
                Progress::Waiting => {
                    self.registration.signals.cancel.clear();
                    return Ok(Some(reply));
                }
                Progress::Ended => return Err(End::Told),
                _ => self.flush_away(&away.mirror).await,
            }
            // Any of several statements may have begun just now.
            if exchange.batches > 1 || exchange.last.statements > 1 {
                exchange.begun = self.clock.monotonic();
            }
        }
    }
}
