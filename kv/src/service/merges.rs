//! Ranges that merge by themselves: neighbours that are small, and idle.
//!
//! Flow: now and then the holder of a range looks at it and at its right neighbour. Where the two are small together, on the same terms and
//! not in much use, look after look, it gets the neighbour's lease, has the neighbour's replicas brought to its own stores if they are
//! elsewhere, and makes one range of both (`store::merges`). What others have left unfinished it brings to its end at once.
//!
//! - G1. What was split does not merge at once, nor the other way round: both together have a quarter of what a range may have, and
//!   hardly any requests. A split for load stays for ten minutes; one that somebody has asked for stays.
//! - G2. A node merges one pair at a time, and finishes first what is begun.
//! - G3. No range goes over a border of terms.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::{Refusal, Service, invalid};
use crate::env::Env;
use crate::ids::RangeId;
use crate::range::descriptor::RangeDescriptor;
use crate::range::members::Place;
use crate::seam::Protocol;
use crate::store::{Apart, Looks, Pair, StoreConfig, StoreHandle};

/// So many looks in a row have to find two ranges small and idle.
const LOOKS: u32 = 3;
/// Merges that a node makes after one look.
const MERGES_MAX: usize = 16;
/// A lease that has come here for a merge, and was wanted elsewhere, stays there for so long.
const RESPITE: Duration = Duration::from_secs(600);
/// So often a merge is tried again once what was in its way is not any more.
const ATTEMPTS: usize = 4;
/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// Longest time between two looks at what is unfinished.
const LOOK: Duration = Duration::from_secs(1);

/// Neighbours that are small together.
#[derive(Default)]
struct Small {
    /// By the left one: in how many looks in a row they were idle.
    idle: BTreeMap<RangeId, u32>,
    /// What each range was asked for when it was last looked at.
    begun: BTreeMap<RangeId, u64>,
    /// Whose neighbours' leases have come here for a merge, and when.
    brought: BTreeMap<RangeId, Duration>,
}

impl Small {
    /// Looks at all of them, `waited` after the last time. Gives those that are ripe.
    fn take(
        &mut self,
        store: &StoreHandle,
        env: &Env,
        waited: Duration,
        requests_max: u64,
    ) -> Vec<Pair> {
        let requests_max = requests_max.saturating_mul(waited.as_secs().max(1));
        let now = env.clock.monotonic();
        self.brought.retain(|_, since| now.saturating_sub(*since) < RESPITE);
        let (idle, begun) = (std::mem::take(&mut self.idle), std::mem::take(&mut self.begun));
        let mut ripe = Vec::new();
        for pair in store.small_pairs(env.clock.now().wall_ms()) {
            let rate = |(range, now): &(RangeId, u64)| {
                begun.get(range).map_or(u64::MAX, |before| now.saturating_sub(*before))
            };
            let requests = pair.asked.iter().map(rate).fold(0, u64::saturating_add);
            self.begun.extend(pair.asked.iter().copied());
            let looks = idle.get(&pair.left).map_or(1, |looks| looks + 1);
            let was_wanted = pair.elsewhere.is_some() && self.brought.contains_key(&pair.left);
            if requests > requests_max || was_wanted {
                continue;
            }
            // What has become one may go on at once.
            self.idle.insert(pair.left, looks);
            if looks >= LOOKS {
                ripe.push(pair);
            }
        }
        ripe
    }
}

impl<P: Protocol> Service<P> {
    /// Keeps the ranges that this node holds from becoming too many.
    pub async fn merge_loop(self, env: Env, config: StoreConfig) {
        let shared = self.store.shared();
        let mut looks = Small::default();
        let (mut waited, mut unfinished) = (Duration::ZERO, Looks::default());
        loop {
            let since = env.clock.monotonic();
            // A lease has come with a merge that is under way: half of its keys are served by nobody.
            env.clock.timeout(LOOK, shared.merge_due.notified()).await;
            let open = self.store.unfinished_merges(&unfinished.take(&shared));
            for range in open {
                if let Err(why) = self.merge(range).await {
                    unfinished.look_again([range]);
                    tracing::debug!(%range, why = why.message, "a merge is unfinished still");
                }
            }
            waited += env.clock.monotonic().saturating_sub(since);
            if config.merge_interval.is_zero() || waited < config.merge_interval {
                continue;
            }
            let ripe = looks.take(&self.store, &env, waited, config.merge_requests_max);
            waited = Duration::ZERO;
            for pair in ripe.into_iter().take(MERGES_MAX) {
                self.merge_small(&env, pair, &mut looks).await;
            }
        }
    }

    /// Two ranges have been small and idle for long.
    async fn merge_small(&self, env: &Env, Pair { left, elsewhere, .. }: Pair, looks: &mut Small) {
        if let Some(right) = elsewhere {
            // What it is asked for shows when it is here.
            if let Ok(()) = self.router.give_lease(&right, self.store.node()).await {
                looks.idle.remove(&left);
                looks.brought.insert(left, env.clock.monotonic());
                return;
            }
            // Where its replica here only follows, it is made to vote first.
        }
        match self.merge(left).await {
            Ok(now) => {
                let end = now.end.escape_ascii().to_string();
                tracing::info!(range = %left, end, "a small range has taken its neighbour");
            }
            Err(why) => tracing::debug!(range = %left, why = why.message, "not merged"),
        }
    }

    /// Makes one range of a range that this node holds and its right neighbour, wherever that is.
    pub(super) async fn merge(&self, range: RangeId) -> Result<RangeDescriptor, Refusal> {
        let mut why = Apart::NotHere;
        for _ in 0..ATTEMPTS {
            let left = self.store.held_range(range).ok_or_else(|| self.store.not_holder(range))?;
            why = match self.store.merge(range).await {
                Ok(merged) => return Ok(merged),
                Err(why) => why,
            };
            let is_ready = match &why {
                Apart::Served(right) => {
                    self.router.give_lease(right, self.store.node()).await.is_ok()
                }
                Apart::Placed => self.bring(left.end.clone(), &left).await,
                Apart::NotHere => return Err(self.store.not_holder(range)),
                Apart::Never | Apart::Later(_) => false,
            };
            if !is_ready {
                break;
            }
            self.store.clock().sleep(PAUSE).await;
        }
        Err(invalid(&format!("{range} stays apart: {why}")))
    }

    /// The replicas of the range that begins at a key are to be where those of another one are.
    async fn bring(&self, start: Bytes, to: &RangeDescriptor) -> bool {
        let places = to.replicas.iter().map(Place::of).collect();
        match self.router.move_replicas(start, places).await {
            // As placement does: otherwise it would go on from what was.
            Ok(now) => self.router.report(now).await.is_ok(),
            Err(_) => false,
        }
    }
}
