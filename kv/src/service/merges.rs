//! Automatically merges small, idle neighbours.
//!
//! A leaseholder periodically checks each range and its right neighbour. If they share a zone
//! configuration and stay small and idle, it takes the neighbour's lease, colocates the replicas
//! and merges them (`store::merges`). It resumes interrupted merges immediately.
//!
//! - SERVICE-MERGES-1. To avoid oscillating with splits, the pair must fit in a quarter of the size
//!   limit and have few requests. Load-based splits last ten minutes, except inside a database
//!   ([`super::rejoin`]), and manual splits indefinitely.
//! - SERVICE-MERGES-2. A node merges one pair at a time, unfinished merges first.
//! - SERVICE-MERGES-3. No merge crosses a zone configuration boundary.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::{RangeError, Service, invalid};
use crate::api::Protocol;
use crate::env::Env;
use crate::ids::RangeId;
use crate::range::descriptor::RangeDescriptor;
use crate::range::members::ReplicaTarget;
use crate::store::{MergeError, Pair, RangeScanner, StoreConfig, StoreHandle};

/// Consecutive checks in which a pair must be small and idle.
const LOOKS: u32 = 3;
/// Maximum merges per check.
const MERGES_MAX: usize = 16;
/// Delay before fetching a lease for a merge again, after it has moved away.
const RESPITE: Duration = Duration::from_secs(600);
/// Maximum merge attempts, clearing an obstacle between each.
const ATTEMPTS: usize = 4;
/// Delay between attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum interval between checks for unfinished merges.
const LOOK: Duration = Duration::from_secs(1);

/// Neighbours that are small together.
#[derive(Default)]
struct MergeCandidate {
    /// Consecutive idle checks, by left range.
    idle: BTreeMap<RangeId, u32>,
    /// Each range's request count at the last check.
    begun: BTreeMap<RangeId, u64>,
    /// When the right range's lease was fetched, by left range.
    brought: BTreeMap<RangeId, Duration>,
}

impl MergeCandidate {
    /// Returns the pairs ready to merge. `waited` is the time since the last check.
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
        let idle = std::mem::take(&mut self.idle);
        let begun = std::mem::take(&mut self.begun);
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
            // Keep the count, so that a merged range can merge again immediately.
            self.idle.insert(pair.left, looks);
            if looks >= LOOKS {
                ripe.push(pair);
            }
        }
        self.longest_waiting(ripe)
    }

    /// Returns the pairs to try in this check. One that keeps failing, for example beside a
    /// protection from garbage collection, must not take the others' turns.
    fn longest_waiting(&self, mut ripe: Vec<Pair>) -> Vec<Pair> {
        if ripe.len() > MERGES_MAX {
            ripe.sort_by_key(|pair| Reverse(self.idle.get(&pair.left)));
            ripe.truncate(MERGES_MAX);
        }
        ripe
    }

    /// Keeps a pair due for the next check, behind all that have waited.
    fn note_failure(&mut self, left: RangeId) {
        self.idle.insert(left, LOOKS - 1);
    }
}

impl<P: Protocol> Service<P> {
    /// Keeps the ranges that this node holds from becoming too many.
    pub async fn merge_loop(self, env: Env, config: StoreConfig) {
        let shared = self.store.shared();
        let mut looks = MergeCandidate::default();
        let mut waited = Duration::ZERO;
        let mut unfinished = RangeScanner::default();
        loop {
            let since = env.clock.monotonic();
            // Wake on acquiring a lease with a pending merge, whose right range may be unavailable.
            env.clock.timeout(LOOK, shared.merge_due.notified()).await;
            let open = self.store.unfinished_merges(&unfinished.take(&shared));
            for range in open {
                if let Err(why) = self.merge(range).await {
                    unfinished.requeue([range]);
                    tracing::debug!(%range, why = why.message, "merge still unfinished");
                }
            }
            waited += env.clock.monotonic().saturating_sub(since);
            if config.merge_interval.is_zero() || waited < config.merge_interval {
                continue;
            }
            let ripe = looks.take(&self.store, &env, waited, config.merge_requests_max);
            waited = Duration::ZERO;
            for pair in ripe {
                self.merge_small(&env, pair, &mut looks).await;
            }
        }
    }

    /// Merges a small, idle pair, or first fetches the right range's lease.
    async fn merge_small(
        &self,
        env: &Env,
        Pair { left, elsewhere, .. }: Pair,
        looks: &mut MergeCandidate,
    ) {
        if let Some(right) = elsewhere {
            // The right range's load is visible only once its lease is here.
            if let Ok(()) = self.router.give_lease(&right, self.store.node()).await {
                looks.idle.remove(&left);
                looks.brought.insert(left, env.clock.monotonic());
                return;
            }
            // If the local replica is a non-voter, the merge promotes it first.
        }
        match self.merge(left).await {
            Ok(now) => {
                let end = now.end.escape_ascii().to_string();
                tracing::info!(range = %left, end, "merged small range with its neighbour");
            }
            Err(why) => {
                looks.note_failure(left);
                tracing::debug!(range = %left, why = why.message, "not merged");
            }
        }
    }

    /// Merges a locally leased range with its right neighbour, colocating them as needed.
    pub(super) async fn merge(&self, range: RangeId) -> Result<RangeDescriptor, RangeError> {
        let mut why = MergeError::NotHere;
        for _ in 0..ATTEMPTS {
            let left = self.store.held_range(range).ok_or_else(|| self.store.not_holder(range))?;
            why = match self.store.merge(range).await {
                Ok(merged) => return Ok(merged),
                Err(why) => why,
            };
            let is_ready = match &why {
                MergeError::Served(right) => {
                    self.router.give_lease(right, self.store.node()).await.is_ok()
                }
                MergeError::Placed => self.colocate(left.end.clone(), &left).await,
                MergeError::NotHere => return Err(self.store.not_holder(range)),
                MergeError::Never | MergeError::Later(_) => false,
            };
            if !is_ready {
                break;
            }
            self.store.clock().sleep(PAUSE).await;
        }
        Err(invalid(&format!("cannot merge {range}: {why}")))
    }

    /// Colocates the range starting at `start` with `to`.
    async fn colocate(&self, start: Bytes, to: &RangeDescriptor) -> bool {
        let places = to.replicas.iter().map(ReplicaTarget::of).collect();
        match self.router.move_replicas(start, places).await {
            // Update the directory, or placement would plan from the old descriptor.
            Ok(now) => self.router.report(now).await.is_ok(),
            Err(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn pairs_that_keep_failing_leave_turns_for_the_others() {
        let all = || (1..=3 * MERGES_MAX as u64).map(RangeId);
        let idle = all().map(|left| (left, LOOKS - 1)).collect();
        let (mut looks, mut tried) =
            (MergeCandidate { idle, ..Default::default() }, BTreeSet::new());
        for _ in 0..3 {
            looks.idle.values_mut().for_each(|count| *count += 1);
            let ripe = all().map(|left| Pair { left, asked: [(left, 0); 2], elsewhere: None });
            for pair in looks.longest_waiting(ripe.collect()) {
                looks.note_failure(pair.left);
                tried.insert(pair.left);
            }
        }
        assert_eq!(tried, all().collect());
    }
}
