//! Store liveness: one heartbeat per pair of nodes sustains the leases of all their ranges.
//!
//! A leader that holds the lease asks its followers to fortify it (`store::core::fortification`).
//! The lease then needs no extensions: it lasts while a majority of voters supports the
//! leaseholder's node. An idle range also quiesces (`store::core::quiesce`), with no ticks,
//! heartbeats or entries. These are CockroachDB's leader leases, except that promises travel with
//! votes instead of being persisted (`docs/internals/leases.md`).
//!
//! ```text
//!  per node, twice a second  n1 ─▶ n2  request support until 70
//!                            n2 ─▶ n1  granted until 70, support epoch 5
//!  per range, piggybacked    n1 ─▶ n2  fortification round 3
//!                            n2 ─▶ n1  fortified in round 3 under epoch 5
//!
//!  n1 is silent until n2's clock reaches 70. Epoch 5 ends, and n2 may campaign and vote:
//!                            n2 ─▶ n3  vote granted, n1 may serve until 70
//!  n3's lease starts after 70.
//! ```
//!
//! - STORE-LIVENESS-1. A lease counts only voters fortified in the leader's current round, under a
//!   support epoch that has continued since. It lasts until the latest time promised by a majority
//!   of all voters.
//! - STORE-LIVENESS-2. A fortified replica does not vote. Each later vote reports how long a former
//!   leader may rely on it. A new lease starts no earlier than any reported time, and at least one
//!   of the voters supported the old lease.
//! - STORE-LIVENESS-3. A replica is released only when its leader relies on no later promise. A
//!   delayed message cannot release it.
//! - STORE-LIVENESS-4. Only batches and truncations are proposed under a support-based lease.
//!   Before any other command, the round ends and a log entry extends the lease to cover its
//!   support: a split copies the logged lease, and new members have promised nothing. Support does
//!   not extend the lease while that entry is in flight. A lease is never shortened.
//! - STORE-LIVENESS-5. A restarted store reports the latest time that it could have promised, until
//!   that passes.
//! - STORE-LIVENESS-6. A leader stays quiesced only while each other member's node either supports
//!   it under the epoch in which that member was fortified and caught up, or does not support it at
//!   all. A dead node thus keeps no range awake, and its return wakes its ranges.
//!
//! HAZARD: a node with a suspect disk or a stalled consensus loop must not request support. It
//! would keep leading ranges that it cannot write.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::clock::Timestamp;
use crate::env::Env;
use crate::ids::NodeId;
use crate::rpc::{
    RangeError, RangeErrorReason, RequestBody, ResponseBody, RpcRequest, SupportAnswer,
    SupportRequest,
};
use crate::store::handle::StoreHandle;
use crate::store::horizon::collect_abstentions;
use crate::store::shared::{PeerHealth, Promise, SharedRef};

impl StoreHandle {
    /// Another node asks for support. See `StoreLiveness::give`.
    pub fn support(
        &self,
        from: NodeId,
        request: SupportRequest,
    ) -> Result<SupportAnswer, RangeError> {
        let now = self.env.clock.now();
        let until = Timestamp::from_raw(request.until);
        // A correct clock never requests more, and the bound assumed after a restart covers no more
        // (STORE-LIVENESS-5).
        let most = now.saturating_add(self.support_duration + self.env.clock.max_offset());
        if self.shared.failure.get().is_some() || until > most {
            return Err(RangeError {
                reason: RangeErrorReason::Unavailable as i32,
                message: "no support".into(),
                ..RangeError::default()
            });
        }
        let number = self.env.rng.next_u64() | 1;
        let health = Some(self.shared.own_health(self.engine.write_rate()));
        let mut supports = self.shared.supports();
        let Promise { number, until } =
            supports.give(from, request.incarnation, until, (now, number));
        Ok(SupportAnswer { number, until: until.raw(), health })
    }
}

/// Requests support for `duration` from each node that shares a range with this one.
pub fn ask(
    env: &Env,
    shared: &SharedRef,
    incarnation: u64,
    duration: Duration,
) -> Vec<BoxFuture<'static, ()>> {
    let neighbours = shared.supports().neighbours().clone();
    shared.health.change_peers(|peers| peers.retain(|node, _| neighbours.contains(node)));
    let ask_one = |node: NodeId| -> BoxFuture<'static, ()> {
        let until = env.clock.now().saturating_add(duration).raw();
        let body = Some(RequestBody::Support(SupportRequest { incarnation, until }));
        let call = env.transport.call(node, RpcRequest { body });
        let clock = env.clock.clone();
        let shared = shared.clone();
        let regions = env.regions.clone();
        let start = clock.monotonic();
        if let Some(mut distances) = regions.distances() {
            distances.probe_sent(node, start);
        }
        Box::pin(async move {
            let answer = clock.timeout(duration, call).await.and_then(Result::ok);
            if let Some(mut distances) = regions.distances() {
                let now = clock.monotonic();
                match answer {
                    Some(_) => distances.probe_answered(node, now.saturating_sub(start), now),
                    None => distances.failed(node, now),
                }
            }
            let mut health = None;
            if let Some(ResponseBody::Support(answer)) = answer.and_then(|answer| answer.body) {
                let until = Timestamp::from_raw(answer.until);
                shared.supports().take(node, Promise { number: answer.number, until });
                health = answer.health;
            }
            let round_trip = clock.monotonic().saturating_sub(start);
            shared.health.change_peers(|peers| {
                match health {
                    Some(report) => peers.insert(node, PeerHealth { report, round_trip }),
                    None => peers.remove(&node),
                };
            });
        })
    };
    neighbours.into_iter().map(ask_one).collect()
}

/// Requests support whenever the core signals. Requests run concurrently, bounded by their timeout,
/// so an unresponsive node delays no others.
pub(crate) async fn support_loop(
    env: Env,
    shared: SharedRef,
    incarnation: u64,
    duration: Duration,
) {
    while shared.failure.get().is_none() {
        shared.support_due.notified().await;
        if env.regions.are_several() {
            let probed = shared.supports().neighbours().clone();
            let round_trips = env.regions.remote_round_trips(&probed, env.clock.monotonic());
            env.clock.set_round_trips(round_trips);
        }
        for question in ask(&env, &shared, incarnation, duration) {
            env.tasks.spawn_urgent("support", question);
        }
        collect_abstentions(&env, &shared);
    }
}
