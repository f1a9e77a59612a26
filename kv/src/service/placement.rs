//! Executes the plans of [`crate::placement`], only on the meta range's leaseholder.
//!
//! - SERVICE-PLACEMENT-1. Each round plans from the directory and registry, so no essential state
//!   is kept. A failed driver leaves learners or a joint configuration, which the next plan uses or
//!   removes.
//! - SERVICE-PLACEMENT-2. Concurrent drivers are safe, because each range's leaseholder takes one
//!   legal step at a time.
//! - SERVICE-PLACEMENT-3. A range counts as moving until the directory is updated, so no round
//!   plans from its old descriptor.
//! - SERVICE-PLACEMENT-4. Planning waits for the zone configurations, or it would undo their
//!   placement.
//! - SERVICE-PLACEMENT-5. A move outlasts a single request, because snapshots queue and can take
//!   minutes. Otherwise successive plans would remove and re-add the learner forever.
//! - SERVICE-PLACEMENT-6. A round plans from the moves in progress as of before it read the
//!   directory. A move that ends in between would otherwise leave an old descriptor unmarked
//!   (SERVICE-PLACEMENT-3).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::Service;
use super::rejoin::Rejoins;
use crate::api::{Protocol, SendError};
use crate::env::Env;
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::placement::merges::mark_neighbours;
use crate::placement::planner::Survey;
use crate::placement::{
    Host, LeaseMove, Move, MoveReason, Planner, Policy, RangeView, ZoneConfigMap, hosts,
    is_possible,
};
use crate::range::bootstrap::META_RANGE;
use crate::range::descriptor::RangeDescriptor;
use crate::range::directory::Directory;
use crate::range::members::ReplicaTarget;
use crate::store::StoreConfig;

/// Interval between planning rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// Above this many ranges, a round is skipped if nothing changed and the last plan was empty.
const MANY: usize = 1_000;
/// Maximum consecutive skipped rounds.
const CALM_ROUNDS: u32 = 10;
/// Time after which an unfinished move is replanned, and as much again for each GiB of the range.
const MOVE_MAX: Duration = Duration::from_secs(600);

/// State shared between the loop and its running moves.
#[derive(Clone, Default)]
struct ActiveMoves {
    /// The ranges that move, and where they go.
    ranges: Arc<Mutex<BTreeMap<RangeId, Vec<ReplicaTarget>>>>,
    /// The nodes as of the last round; none while this node does not plan.
    hosts: Arc<Mutex<Vec<Host>>>,
}

impl ActiveMoves {
    fn mark(&self, range: RangeId, places: Vec<ReplicaTarget>) -> MoveGuard {
        self.ranges().insert(range, places);
        MoveGuard { moving: self.clone(), range }
    }

    fn ranges(&self) -> MutexGuard<'_, BTreeMap<RangeId, Vec<ReplicaTarget>>> {
        self.ranges.lock().expect("lock poisoned")
    }

    fn hosts(&self) -> MutexGuard<'_, Vec<Host>> {
        self.hosts.lock().expect("lock poisoned")
    }
}

/// Marks a range as moving until dropped.
struct MoveGuard {
    moving: ActiveMoves,
    range: RangeId,
}

impl Drop for MoveGuard {
    fn drop(&mut self) {
        self.moving.ranges().remove(&self.range);
    }
}

/// The inputs of the last round.
#[derive(Default)]
struct LastRound {
    hosts: Vec<Host>,
    directory: Arc<Directory>,
    rules: Arc<ZoneConfigMap>,
    has_planned: bool,
    skipped: u32,
}

impl LastRound {
    /// Returns true if the round can be skipped: many ranges, unchanged inputs and an empty last
    /// plan.
    fn is_calm(
        &mut self,
        hosts: &[Host],
        directory: &Arc<Directory>,
        rules: &Arc<ZoneConfigMap>,
    ) -> bool {
        let is_same = directory.len() > MANY
            && !self.has_planned
            && self.skipped < CALM_ROUNDS
            && Arc::ptr_eq(directory, &self.directory)
            && Arc::ptr_eq(rules, &self.rules)
            && hosts == self.hosts;
        self.skipped = if is_same { self.skipped + 1 } else { 0 };
        if !is_same {
            self.hosts = hosts.to_vec();
            self.directory = directory.clone();
            self.rules = rules.clone();
        }
        is_same
    }
}

impl<P: Protocol> Service<P> {
    /// Runs replica and lease placement whenever this node holds the meta lease.
    pub async fn placement_loop(self, env: Env, policy: Policy, config: StoreConfig) {
        let moving = ActiveMoves::default();
        let mut planner = Planner::default();
        let mut last = LastRound::default();
        let mut rejoins = Rejoins::default();
        loop {
            env.clock.pace(INTERVAL).await;
            if self.store.held_range(META_RANGE).is_none() {
                self.node_reports.forget();
                moving.hosts().clear();
                rejoins = Rejoins::default();
                continue;
            }
            let dead_after = self.store.shared().overrides().dead_after;
            let policy = Policy { dead_after: dead_after.unwrap_or(policy.dead_after), ..policy };
            // Register new and silent nodes before planning.
            let Ok(Some(responsive)) = self.live_nodes(&env, &policy).await else { continue };
            let Some(rules) = self.store.shared().zone_configs() else { continue };
            let in_progress = moving.ranges().clone();
            let nodes = self.store.nodes();
            let directory = self.store.shared().directory();
            let draining = self.node_reports.draining();
            let now_ms = env.clock.now().wall_ms();
            let hosts = hosts(&nodes, &responsive, &draining, now_ms, &policy);
            moving.hosts().clone_from(&hosts);
            if last.is_calm(&hosts, &directory, &rules) {
                continue;
            }
            let mut ranges = self.views(&env, &directory, &rules);
            let pairs = self.due_rejoins(&mut rejoins, &mut ranges, self.load_rules(&config));
            let survey = Survey {
                now: env.clock.monotonic(),
                hosts: &hosts,
                ranges,
                moving: &in_progress,
                groups: self.node_reports.groups(env.clock.monotonic()),
            };
            let (moves, leases) = planner.round(survey, &policy);
            last.has_planned = !moves.is_empty() || !leases.is_empty() || !in_progress.is_empty();
            // A merge needs every replica, and is less urgent than any move.
            let is_whole = |(range, _): &(&RangeDescriptor, u64)| {
                is_possible(&hosts, range, &places_of(range))
            };
            if moves.is_empty()
                && in_progress.is_empty()
                && policy.moves_max > 0
                && !config.merge_interval.is_zero()
                && let Some(pair) = pairs.into_iter().find(|pair| pair.iter().all(is_whole))
            {
                rejoins.postpone(pair[1].0.id(), env.clock.monotonic());
                last.has_planned = true;
                self.start_rejoin(&env, pair, &moving);
            }
            for planned in moves {
                if let Some(range) = directory.of(planned.range) {
                    let start = range.start.clone();
                    let work = self.clone().move_range(env.clone(), start, planned, moving.clone());
                    env.tasks.spawn("move", Box::pin(work));
                }
            }
            for lease in leases {
                let Some(range) = directory.of(lease.range).cloned() else { continue };
                let service = self.clone();
                let work = async move {
                    let LeaseMove { range: id, to, why, .. } = lease;
                    match service.router.give_lease(&range, to).await {
                        Ok(()) => {
                            tracing::info!(range = %id, %to, ?why, "a lease was moved");
                            service.node_reports.given(id, to);
                        }
                        Err(error) => tracing::debug!(range = %id, %to, %error, "lease not moved"),
                    }
                };
                env.tasks.spawn("lease move", Box::pin(work));
            }
        }
    }

    /// Returns all ranges with their configurations and statistics.
    fn views<'r>(
        &self,
        env: &Env,
        directory: &'r Directory,
        rules: &'r ZoneConfigMap,
    ) -> Vec<RangeView<'r>> {
        let now = env.clock.monotonic();
        let mut views: Vec<RangeView<'r>> = self.node_reports.with_stats(directory, |stats| {
            let view = |range: &'r RangeDescriptor| {
                let mut stats = stats.of(range.id(), now);
                if rules.ignores_clients(&range.start, env.regions.are_several()) {
                    stats.rates.foreign = stats.rates.requests;
                }
                // No table has such a number (SPREAD-1).
                let shards = rules.shards_at(&range.start).map(|number| u64::MAX - number as u64);
                RangeView {
                    range,
                    terms: rules.of(&range.start),
                    stats,
                    table: shards.or_else(|| self.policy.table(&range.start)),
                    stays_with_neighbours: false,
                }
            };
            directory.from(&[]).map(view).collect()
        });
        let requests_max = StoreConfig::recommended().merge_requests_max;
        mark_neighbours(&mut views, rules, requests_max, env.clock.now().wall_ms());
        views
    }

    /// Brings two neighbours, given with their sizes, to the same nodes and merges them.
    fn start_rejoin(
        &self,
        env: &Env,
        [left, right]: [(&RangeDescriptor, u64); 2],
        moving: &ActiveMoves,
    ) {
        let (small, large) = if left.1 < right.1 { (left.0, right.0) } else { (right.0, left.0) };
        let places = places_of(large);
        let start = small.start.clone();
        let left = left.0.clone();
        let planned = Move { range: small.id(), places: places.clone(), why: MoveReason::Merges };
        let colocate = (places != places_of(small))
            .then(|| self.clone().move_range(env.clone(), start, planned, moving.clone()));
        let service = self.clone();
        let moving = moving.clone();
        let small = small.id();
        let large = moving.mark(large.id(), places.clone());
        let work = async move {
            if let Some(colocate) = colocate {
                colocate.await;
            }
            let _both = (large, moving.mark(small, places));
            let left = service.store.shared().directory().of(left.id()).cloned().unwrap_or(left);
            match service.router.rejoin(&left).await {
                Ok(()) => tracing::info!(range = %left.id(), "merged two ranges of a database"),
                Err(error) => tracing::debug!(range = %left.id(), %error, "not merged"),
            }
        };
        env.tasks.spawn("rejoin", Box::pin(work));
    }

    /// Runs a move. The range counts as moving from this call until the future ends.
    fn move_range(
        self,
        env: Env,
        start: bytes::Bytes,
        planned: Move,
        moving: ActiveMoves,
    ) -> impl Future<Output = ()> + Send + 'static {
        let Move { range, places, why } = planned;
        let busy = moving.mark(range, places.clone());
        async move {
            tracing::info!(%range, to = ?nodes_of(&places), ?why, "replicas move");
            let now = env.clock.monotonic();
            let directory = self.store.shared().directory();
            let bytes = self.node_reports.with_stats(&directory, |all| all.of(range, now).bytes);
            let deadline = now + MOVE_MAX * (1 + (bytes >> 30) as u32);
            // Keep retrying beyond a single request (SERVICE-PLACEMENT-5).
            let goes_on = || {
                let directory = self.store.shared().directory();
                let hosts = busy.moving.hosts();
                env.mutant != Some(Mutant::MovesForgotten)
                    && env.clock.monotonic() < deadline
                    && directory.of(range).is_some_and(|now| is_possible(&hosts, now, &places))
            };
            let moved = loop {
                match self.router.move_replicas(start.clone(), places.clone()).await {
                    Err(
                        SendError::Unavailable
                        | SendError::RangeUnavailable(_)
                        | SendError::Unknown,
                    ) if goes_on() => {
                        env.clock.sleep(INTERVAL).await;
                    }
                    moved => break moved,
                }
            };
            match moved {
                // Update the directory first (SERVICE-PLACEMENT-3). On failure, the leaseholder
                // reports it later.
                Ok(now) => drop(self.router.report(now).await),
                // Completed steps remain, and the next round plans the rest.
                Err(why) => tracing::info!(%range, %why, "replica move abandoned"),
            }
            drop(busy);
        }
    }
}

fn places_of(range: &RangeDescriptor) -> Vec<ReplicaTarget> {
    let mut places: Vec<_> = range.replicas.iter().map(ReplicaTarget::of).collect();
    places.sort_unstable();
    places
}

fn nodes_of(places: &[ReplicaTarget]) -> Vec<NodeId> {
    places.iter().map(|place| NodeId(place.node_id)).collect()
}
