//! Leases that rest on support: nodes support each other, by one message a pair, however many ranges they share and whatever happens there.
//!
//! A leader that has the lease calls the others to pledge themselves to it (`store::core::pledges`). From then on nobody extends that lease: it
//! lasts as long as a majority of the range's voters supports the holder's node. Where nothing happens the leader sleeps, too (`store::core::sleep`):
//! such a range has no ticks, no heartbeats and no entries. (These are CockroachDB's leader leases, with promises that travel with votes
//! in the place of promises on the disk: `docs/design/0011`.)
//!
//! ```text
//!  n1, twice a second, for all of its ranges      "support me until 70" ──▶ n2     "until 70, without a break since number 5"
//!  n1, with whatever it says in a range           "this is my call 3" ──▶ replica on n2     "pledged, by call 3, on support number 5"
//!
//!  n2 hears nothing of n1 until its clock shows 70: number 5 is over, and whoever was pledged by it stands, and votes:
//!                            "you have my vote; n1 may serve until 70" ──▶ replica on n3, whose lease begins behind 70
//! ```
//!
//! - Q1. A lease rests on the support of those voters alone that are pledged by the leader's present call, each by the support that goes on
//!   without a break since. It lasts until the latest time that a majority of all voters has promised.
//! - Q2. A replica that is pledged votes for nobody; with each later vote it says until when a former leader may rely on it. No lease begins
//!   before any of the times that its leader was told by its voters: one of them is among those on whom the old lease rests.
//! - Q3. A replica is released only when its leader relies on nothing that is promised later: not by what comes late.
//! - Q4. Batches and truncations are proposed under a lease that rests on support. Before anything else the call ends, and an entry extends the
//!   lease in the log beyond all that it rested on: a split copies it from there, and other members have promised nothing. While an
//!   extension is under way the lease gets no longer otherwise. Nothing ever makes a lease end earlier.
//! - Q5. A store that begins anew says, for as long as its former life can have promised something, the most that this can be.
//! - Q6. Nobody is left behind. A leader sleeps only while the node of each other member supports its own by the very promise under which
//!   that member is pledged, or not at all. So a node that is gone keeps no range awake, and its return wakes those that it
//!   shares.
//!
//! HAZARD: a node whose disk is suspected, or whose consensus loop stands still, asks for no support: its ranges would keep their leader, and
//! could not be written.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::clock::Timestamp;
use crate::env::Env;
use crate::ids::NodeId;
use crate::rpc::{
    Refusal, RefusalReason, RequestBody, ResponseBody, RpcRequest, SupportAnswer, SupportRequest,
};
use crate::store::handle::StoreHandle;
use crate::store::shared::{Promise, SharedRef};

impl StoreHandle {
    /// Another node asks for support. See `Supports::give`.
    pub(crate) fn support(
        &self,
        from: NodeId,
        request: SupportRequest,
    ) -> Result<SupportAnswer, Refusal> {
        let now = self.env.clock.now();
        let until = Timestamp::from_raw(request.until);
        // Nobody whose clock is right asks for more, nor does this store remember more after a restart: Q5.
        let most = now.saturating_add(self.support_duration + self.env.clock.max_offset());
        if self.shared.failure.get().is_some() || until > most {
            return Err(Refusal {
                reason: RefusalReason::Unavailable as i32,
                message: "no support".into(),
                ..Refusal::default()
            });
        }
        let number = self.env.rng.next_u64() | 1;
        let mut supports = self.shared.supports();
        let Promise { number, until } =
            supports.give(from, request.incarnation, until, (now, number));
        Ok(SupportAnswer { number, until: until.raw() })
    }
}

/// Asks each node with which ranges are shared for its support, from now on for so long.
pub(crate) fn ask(
    env: &Env,
    shared: &SharedRef,
    incarnation: u64,
    duration: Duration,
) -> Vec<BoxFuture<'static, ()>> {
    let neighbours = shared.supports().neighbours().clone();
    let ask_one = |node: NodeId| -> BoxFuture<'static, ()> {
        let until = env.clock.now().saturating_add(duration).raw();
        let body = Some(RequestBody::Support(SupportRequest { incarnation, until }));
        let call = env.transport.call(node, RpcRequest { body });
        let (clock, shared) = (env.clock.clone(), shared.clone());
        Box::pin(async move {
            let answer = clock.timeout(duration, call).await.and_then(Result::ok);
            if let Some(ResponseBody::Support(SupportAnswer { number, until })) =
                answer.and_then(|answer| answer.body)
            {
                let until = Timestamp::from_raw(until);
                shared.supports().take(node, Promise { number, until });
            }
        })
    };
    neighbours.into_iter().map(ask_one).collect()
}

/// Asks for support whenever the core says so, for as long as the store runs. Nobody waits for a node that does not answer: there are
/// as many questions under way as fit into their time.
pub(crate) async fn support_loop(
    env: Env,
    shared: SharedRef,
    incarnation: u64,
    duration: Duration,
) {
    while shared.failure.get().is_none() {
        shared.support_due.notified().await;
        for question in ask(&env, &shared, incarnation, duration) {
            env.tasks.spawn_urgent("support", question);
        }
    }
}
