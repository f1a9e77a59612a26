//! The gateway's choice of a transaction's host.

use std::sync::Arc;

use bytes::Bytes;
use kv::ids::NodeId;
use kv::version::Gate;
use sql::encoding::Encoding;
use sql::session::{Destination, Placement, Remote, Session, TxnStatus};
use tokio::io::{AsyncRead, AsyncWrite};
use txn::db::Leaseholders;

use super::{Connection, Role};
use crate::pg::codec::frontend::Message;
use crate::pg::codec::{Frame, messages};
use crate::pg::forwarding::Destinations;
use crate::pg::forwarding::batch::{Batch, Verb};
use crate::pg::forwarding::destinations::Known;
use crate::pg::forwarding::mirror::Mirror;
use crate::pg::session::{PgSession, values};

/// A longer message is not decoded for its keys.
const MAX_LOCATED_BYTES: usize = 64 << 10;

/// What a connection keeps for forwarding.
pub(super) struct Forwarding {
    destinations: Arc<Destinations>,
    pub(super) client: Arc<dyn Remote>,
    /// Keeps the statements of different roles and databases apart among the destinations.
    seed: u64,
    /// The most recently used one is last.
    pub(super) mirrors: Vec<Mirror>,
    /// The key of the running batch, if its destination is unknown.
    surveyed: Option<u64>,
    /// The last host had to find out by itself whether the schema `$user` exists.
    pub(super) lacks_user_schema: bool,
    /// The next batch has failed to reach its host.
    pub(super) stays: bool,
    /// The output that the client has from a lost host may end within a message.
    pub(super) is_cut: bool,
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
            is_cut: false,
        })
    }
}

/// Where the next transaction goes.
pub(super) struct Route {
    pub(super) host: NodeId,
    pub(super) known: Arc<Known>,
    /// Set for a block that follows its first keys, to the entry that learns whether that has paid.
    pub(super) by_key: Option<Arc<Known>>,
}

/// The SQL session of a connection that forwards.
pub(super) fn sql_of(session: &mut impl PgSession) -> &mut Session {
    session.sql().expect("only an SQL session is forwarded")
}

/// Returns the keys of a batch's first query, with the values that the client has sent.
fn locate<'a>(
    session: &mut Session,
    key: u64,
    batch: impl Iterator<Item = (u8, &'a [u8])>,
    encoding: Encoding,
) -> Option<Destination> {
    let mut parsed = None;
    for (tag, body) in batch.filter(|(tag, _)| matches!(tag, b'Q' | b'P' | b'B')) {
        let body = Some(body).filter(|it| it.len() <= MAX_LOCATED_BYTES)?;
        let frame = Frame { tag, body: Bytes::copy_from_slice(body), thrown_away: None };
        let is_query = |text: &str| Verb::of(text.as_bytes()) != Verb::Prepare;
        match (Message::decode_from(frame, encoding).ok()?, &parsed) {
            (Message::Query(text), _) => return session.locate_text(key, &text),
            (Message::Parse { name, text, types }, _) => parsed = Some((name, text, types)),
            (Message::Bind(bind), Some((name, text, types))) if *name == bind.statement => {
                if is_query(text) {
                    return session.locate_unprepared(key, text, types, &values(&bind));
                }
            }
            (Message::Bind(bind), _)
                if session.with_statement_text(&bind.statement, is_query)? =>
            {
                return session.locate_prepared(key, &bind.statement, &values(&bind));
            }
            _ => {}
        }
    }
    None
}

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Returns the host of the batch that begins with `first`, unless it should run here.
    pub(super) async fn route(&mut self, first: &Frame) -> Option<Route> {
        let Role::Gateway(forwarding) = &mut self.role else { return None };
        let session = sql_of(&mut self.session);
        let placement = session.placement();
        let writer = &self.wire.writer;
        if placement == Placement::Here
            || writer.digest.is_some()
            || std::mem::take(&mut forwarding.stays)
            || writer.unverified().is_some()
            || first.thrown_away.is_some()
            || !session.may_leave()
            || !session.engine().env.version.is_active(Gate::Calls5)
        {
            return None;
        }
        let rest = self.wire.reader.buffered();
        let all = || std::iter::once((first.tag, &first.body[..])).chain(messages(rest));
        let batch @ Batch { key, .. } = Batch::read(all(), session, Some(forwarding.seed));
        let engine = session.engine();
        let now = self.clock.monotonic();
        if placement == Placement::AnyHost && first.tag != b'X' {
            let destination = Destination::of_database(engine.database);
            let host = destination.leaseholder(&engine.db).unwrap_or(engine.env.node_id);
            return Some(Route { host, known: Known::new(destination), by_key: None });
        }
        // After a host's failure, the gateway could not tell how far such a batch has got.
        let key = key.filter(|_| !batch.outlasts_commit)?;
        let is_idle = session.status() == TxnStatus::Idle;
        let is_current = |known: &Arc<Known>| !known.destination.layouts.are_outdated(engine);
        let entry = forwarding.destinations.get(key, now);
        let Some(known) = entry.filter(|entry| entry.as_ref().is_none_or(is_current)) else {
            // Each step of a cold write would cross the regions, so its first run follows a guess.
            if batch.first == Verb::Write
                && is_idle
                && engine.env.regions.are_several()
                && engine.regions().is_none()
                && !session.has_node_blocks()
                && let destination = Destination::of_database(engine.database)
                && let Ok(host) = destination.leaseholder(&engine.db)
                && engine.env.regions.is_remote(host)
                && forwarding.destinations.meet(key)
            {
                return Some(Route { host, known: Known::new(destination), by_key: None });
            }
            forwarding.surveyed = Some(key);
            session.begin_survey();
            return None;
        };
        let mut known = known?;
        let mut by_key = None;
        let mut found = known.destination.leaseholders(&engine.db);
        if found == Leaseholders::Several {
            let is_alone = is_idle && batch.statements == 1 && batch.first != Verb::Prepare;
            let gains =
                if is_alone { !known.destination.is_one_read } else { known.may_follow_keys() };
            if !gains {
                return None;
            }
            let mut run = locate(session, key, all(), self.values.encoding)?;
            if run.needs_parent() {
                run = Box::pin(session.locate_parent(run)).await?;
            }
            run.writes |= known.destination.writes;
            found = run.leaseholders(&session.engine().db);
            by_key = (!is_alone).then_some(known);
            known = Known::new(run);
        }
        let (Leaseholders::One(host), env) = (found, &session.engine().env) else { return None };
        // A block's later statements may use the data of the client's region, or its node's sequences.
        let is_whole = batch.last == Verb::Commit || is_idle && batch.first != Verb::Prepare;
        let is_worth = host != env.node_id
            && (is_whole || !(env.regions.is_remote(host) || session.has_node_blocks()));
        // Each further host would read the catalog for that answer. One run here finds it for all.
        let is_further = !forwarding.mirrors.is_empty()
            && forwarding.mirrors.iter().all(|mirror| mirror.host != host);
        if is_further && std::mem::take(&mut forwarding.lacks_user_schema) {
            return None;
        }
        is_worth.then_some(Route { host, known, by_key })
    }

    /// Remembers the destination of the batch that has just run here, if that was unknown.
    pub(super) fn learn_destination(&mut self) {
        if let Role::Gateway(forwarding) = &mut self.role
            && let Some(key) = forwarding.surveyed.take()
            && let Some(destination) = sql_of(&mut self.session).end_survey()
        {
            forwarding.destinations.insert(key, destination, self.clock.monotonic());
        }
    }
}
