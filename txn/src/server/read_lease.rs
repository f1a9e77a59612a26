//! Read leases: current reads of a rarely written span, on replicas in other regions. If the span
//! has replicas everywhere, those in the same region serve it too.
//!
//! The range's leaseholder is the *grantor* ([`grants`]), and such a replica is a *holder*
//! ([`held`]). A lease has a span, a log index and an expiry. It exists only in memory.
//!
//! - READ-LEASE-1. A grant's index covers every write to its span that was evaluated before the
//!   grant. The holder serves only after it has applied that index, and leaves intents to the
//!   grantor.
//! - READ-LEASE-2. No write is evaluated while a grant overlaps it. The grant first ends, when its
//!   holder confirms a revocation or the grantor's clock passes its expiry. Resolving an intent is
//!   no write in this sense, because the holder has the intent (READ-LEASE-1).
//! - READ-LEASE-3. An ended grant enters the timestamp cache: at the holder's highest read if the
//!   same process confirmed the revocation, and otherwise at the expiry.
//! - READ-LEASE-4. A holder serves a transaction only if its uncertainty interval and its own
//!   writes are below the expiry. Any write that the holder has missed is above both, so its clock
//!   does not matter.
//! - READ-LEASE-5. A holder ignores the answer to a request that it sent before a revocation
//!   arrived, and the grantor renews no grant that it has begun to revoke.
//! - READ-LEASE-6. A grant expires no later than the range's lease, so the next one starts above
//!   it. A transfer or merge starts earlier, and therefore ends the grants as a write does.

mod grants;
mod held;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{FutureExt, join_all};
use kv::api::{Access, RangeSnapshot};
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::{NodeId, RangeId};
use kv::mutant::Mutant;
use kv::rpc::{RangeError, RangeRequest, RequestBody, ResponseBody, RpcRequest};
use prost::Message;

pub(super) use self::grants::Grants;
use self::grants::{HolderId, Revocations, Revoked, Terms};
pub(super) use self::held::HeldLeases;
use super::ServerState;
use crate::api::{
    BatchRequest, BatchResponse, ReadLease, ReadLeaseCall, Span, TxnMeta, spans_covering,
};
use crate::concurrency::LatchSpan;

/// The interval between a holder's requests.
const RENEWAL: Duration = Duration::from_millis(200);
/// A grant lasts this long beyond the maximum clock offset, which readers cannot use
/// (READ-LEASE-4).
const DURATION: Duration = Duration::from_secs(1);
/// The pause before a failed revocation is sent again.
const RETRY: Duration = Duration::from_millis(100);

/// Returns a snapshot of `span` for a batch, if this replica holds the read leases for all of it.
/// Otherwise it asks for them in the background. `oldest` is the lowest timestamp to be read.
pub(super) fn view(
    server: &ServerState,
    range: RangeId,
    (request, txn): (&BatchRequest, &TxnMeta),
    span: (&[u8], &[u8]),
    oldest: Timestamp,
) -> Result<Option<RangeSnapshot>, RangeError> {
    if request.leased_spans.is_empty() {
        return Ok(None);
    }
    let (env, Some(replicas)) = (&server.env, server.ranges.replicas()) else { return Ok(None) };
    let replica = replicas.state(range).filter(|replica| {
        is_worth_holding(server, replica.lease_holder, span.0)
            && replica.descriptor.contains_span(span.0, span.1)
    });
    let spans = spans_covering(&request.leased_spans, &request.requests);
    let (Some(replica), Some(spans)) = (replica, spans) else { return Ok(None) };
    let clip = |Span { start, end }| Span {
        start: start.max(replica.descriptor.start.clone()),
        end: end.min(replica.descriptor.end.clone()),
    };
    let read_ts = Timestamp::from_raw(txn.read_ts);
    // The offset keeps reads out of the stasis period of the range's lease.
    let limit = Timestamp::from_raw(txn.global_limit.max(txn.write_ts))
        .max(read_ts.saturating_add(env.clock.max_offset()));
    let index = server.held.admit(env, range, spans.into_iter().map(clip), (read_ts, limit));
    if server.held.start_renewals() {
        env.tasks.spawn("renew-read-leases", renew(server.own.clone(), env.clone()).boxed());
    } else if index.is_none() && server.held.has_new() {
        // A cold statement asks one round trip before it reads, so a first request awaits no round.
        let own = server.own.clone();
        let task = async move {
            if let Some(server) = own.upgrade().filter(|server| server.held.has_new()) {
                request_round(&server);
            }
        };
        env.tasks.spawn("request-read-leases", task.boxed());
    }
    let Some(index) = index else { return Ok(None) };
    let index = if env.mutation(Mutant::ReadLeaseBeforeApplied) { 0 } else { index };
    replicas.view(range, span, index, oldest)
}

/// Beside the grantor, a lease saves little, and is one more for writers to wait for. It pays there only
/// if the span's zone configuration asks for it.
fn is_worth_holding(server: &ServerState, grantor: NodeId, key: &[u8]) -> bool {
    server.env.regions.is_remote(grantor)
        || grantor != server.env.node_id
            && server.ranges.zone_configs().is_some_and(|rules| rules.is_everywhere(key))
}

/// Requests the leases in use, with one call to each grantor per round, until none is left.
async fn renew(own: Weak<ServerState>, env: Env) {
    while own.upgrade().and_then(|server| request_round(&server)).is_some() {
        env.clock.sleep(RENEWAL).await;
    }
}

fn request_round(server: &Arc<ServerState>) -> Option<()> {
    let env = &server.env;
    let replicas = server.ranges.replicas()?;
    let mut calls: BTreeMap<NodeId, Vec<ReadLease>> = BTreeMap::new();
    let round = server.held.next_round(env, |range, span| {
        let replica = replicas.state(range).filter(|replica| {
            is_worth_holding(server, replica.lease_holder, &span.start)
                && replica.descriptor.contains_span(&span.start, &span.end)
        });
        let Some(replica) = replica else { return false };
        let wanted = ReadLease { range_id: range.0, span: span.clone(), ..ReadLease::default() };
        calls.entry(replica.lease_holder).or_default().push(wanted);
        true
    })?;
    let node_id = env.node_id.0;
    let incarnation = server.held.incarnation(env);
    for (grantor, leases) in calls {
        let own = server.own.clone();
        let env = env.clone();
        let request = ReadLeaseCall { node_id, incarnation, leases, is_revocation: false };
        // Rounds overlap, because a round trip may take longer than their interval.
        let task = async move {
            if let Some(granted) = call(&env, grantor, request, DURATION).await
                && let Some(server) = own.upgrade()
            {
                server.held.accept(round, granted);
            }
        };
        server.env.tasks.spawn("request-read-leases", task.boxed());
    }
    Some(())
}

async fn call(
    env: &Env,
    node: NodeId,
    request: ReadLeaseCall,
    timeout: Duration,
) -> Option<Vec<ReadLease>> {
    let batch = BatchRequest { read_leases: Some(Box::new(request)), ..BatchRequest::default() };
    let payload = Bytes::from(batch.encode_to_vec());
    let body = Some(RequestBody::Range(RangeRequest { range_id: 0, payload }));
    let answer = env.clock.timeout(timeout, env.transport.call(node, RpcRequest { body })).await;
    let ResponseBody::Payload(payload) = answer?.ok()?.body? else { return None };
    Some(BatchResponse::decode(payload).ok()?.read_leases)
}

/// Answers a holder's request or a grantor's revocation. Never waits.
pub(super) fn serve(server: &ServerState, call: &ReadLeaseCall) -> BatchResponse {
    let env = &server.env;
    let holder = (NodeId(call.node_id), call.incarnation);
    let answer = |lease: &ReadLease| match call.is_revocation {
        false => grant(server, holder, lease),
        // A restarted holder does not know what its earlier process has served (READ-LEASE-3).
        true if call.incarnation != server.held.incarnation(env)
            && !env.mutation(Mutant::RestartedHolderConfirms) =>
        {
            None
        }
        true => {
            let highest_read = server.held.revoke(env, &lease.span).raw();
            Some(ReadLease { highest_read, ..lease.clone() })
        }
    };
    let leases = call.leases.iter().filter(|lease| lease.span.start < lease.span.end);
    BatchResponse { read_leases: leases.filter_map(answer).collect(), ..BatchResponse::default() }
}

fn grant(server: &ServerState, holder: HolderId, wanted: &ReadLease) -> Option<ReadLease> {
    let (range, Span { start, end }) = (RangeId(wanted.range_id), &wanted.span);
    let latch = LatchSpan { start: start.clone(), end: end.clone(), write: false };
    let (_guard, wait) = server.latches.enter(&[latch]);
    let clock = &server.env.clock;
    let now = clock.now();
    // Renewals are no load that a split or a move could relieve.
    let access = Access { is_passive: true, ..Access::read((start, end), now) };
    let eval = server.ranges.begin(range, &access).ok()?;
    server.ranges.note_continued(range);
    // A removed replica must not delay writers.
    eval.descriptor.replicas.iter().find(|replica| replica.node() == holder.0)?;
    // Writers hold their latches until they are applied, so the index covers them all
    // (READ-LEASE-1).
    let applied_index = server.ranges.replicas()?.state(range)?.applied_index;
    let expiry = now.saturating_add(clock.max_offset() + DURATION).min(eval.lease.expiration_ts());
    let index = wait.is_none().then_some(applied_index);
    let terms = Terms { range_lease: (range, eval.lease.sequence), index, expiry };
    let index = server.grants.grant((clock, &server.reads), &wanted.span, holder, terms)?;
    Some(ReadLease { index, expiry: expiry.raw(), ..wanted.clone() })
}

/// Returns the grants that must end before the written spans among `latched` may change
/// (READ-LEASE-2).
pub(super) fn conflicts(
    server: &ServerState,
    bounds: (&Bytes, &Bytes),
    latched: &[LatchSpan],
) -> Option<Revocations> {
    server.grants.begin_revocation((&server.env.clock, &server.reads), bounds, latched)
}

/// Ends grants. If this is cancelled, they remain for the next writer.
pub(super) async fn revoke(server: &ServerState, revocations: Revocations) {
    let each = revocations.into_iter().map(|(holder, grants)| revoke_from(server, holder, grants));
    join_all(each).await;
}

async fn revoke_from(server: &ServerState, holder: HolderId, grants: Vec<Revoked>) {
    let (env, (node, incarnation)) = (&server.env, holder);
    let lease = |grant: &Revoked| ReadLease { span: grant.span.clone(), ..ReadLease::default() };
    let leases = grants.iter().map(lease).collect();
    let request = ReadLeaseCall { node_id: node.0, incarnation, leases, is_revocation: true };
    let expiry = grants.iter().map(|grant| grant.expiry).max().unwrap_or_default();
    let left =
        || Duration::from_millis((expiry.wall_ms() + 1).saturating_sub(env.clock.now().wall_ms()));
    let mut read_until: Vec<Timestamp> = grants.iter().map(|grant| grant.expiry).collect();
    // Writing above the expiry before it has passed would put the commit beyond the uncertainty
    // interval of later readers.
    while !left().is_zero() {
        let answer = call(env, node, request.clone(), left()).await.unwrap_or_default();
        if answer.len() == grants.len() {
            for (until, lease) in read_until.iter_mut().zip(answer) {
                *until = Timestamp::from_raw(lease.highest_read).min(*until);
            }
            break;
        }
        env.clock.sleep(RETRY.min(left())).await;
    }
    for (grant, until) in grants.iter().zip(read_until) {
        if !env.mutation(Mutant::RevocationForgetsReads) {
            server.reads.add(&grant.span.start, &grant.span.end, until, None);
        }
        server.grants.end(&env.clock, holder, grant);
    }
}
