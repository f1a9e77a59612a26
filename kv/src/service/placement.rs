//! Carries out what [`crate::placement`] plans: on the node that has the lease of the meta range, and there alone.
//!
//! - P1. Nothing is remembered that matters: what moves, and where to, follows anew from the directory and the nodes in every
//!   round. A driver that dies leaves replicas that learn, or a joint configuration, and the next one's plan has a use for them or
//!   lets them go.
//! - P2. Two drivers at a time do no harm: the range's lease holder takes one legal step after the other, whoever asks for which.
//! - P3. A range counts as moving until the directory has it as it is then. Otherwise the next round would plan by what it was.
//! - P4. Before the rules of spans are known nothing is planned: what is where a rule has it would be brought back.
//! - P5. A move outlasts the request that asks for it: snapshots wait for each other, and a large one takes minutes. To the next plan
//!   its learner would be in nobody's place, and be let go; and the plan after that would begin it again, for ever.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::Service;
use crate::env::Env;
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::placement::{
    Host, LeaseMove, LeaseWhy, Move, Policy, RangeView, SpanRules, hosts, is_possible, plan,
    plan_leases,
};
use crate::range::bootstrap::META_RANGE;
use crate::range::directory::Directory;
use crate::range::members::Place;
use crate::seam::{Protocol, SendError};

/// Between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// Of more ranges than this a round looks at all only where something has changed, or was planned in the round before,
const MANY: usize = 1_000;
/// and otherwise once in so many.
const CALM_ROUNDS: u32 = 10;
/// A lease that was moved so that nodes serve alike much stays for so long.
const REST: Duration = Duration::from_secs(60);
/// A lease that is to be where a rule prefers it is tried to be moved again after so long.
const RETRY: Duration = Duration::from_secs(5);
/// A move that has not come to its end after so long is planned anew, whatever holds it up.
const MOVE_MAX: Duration = Duration::from_secs(600);

/// What the loop shares with the moves that it has begun.
#[derive(Clone, Default)]
struct Moving {
    /// The ranges that move, and where they go.
    ranges: Arc<Mutex<BTreeMap<RangeId, Vec<Place>>>>,
    /// The nodes as of the last round; none while this node does not plan.
    hosts: Arc<Mutex<Vec<Host>>>,
}

impl Moving {
    fn ranges(&self) -> MutexGuard<'_, BTreeMap<RangeId, Vec<Place>>> {
        self.ranges.lock().expect("no panic while moves are held")
    }

    fn hosts(&self) -> MutexGuard<'_, Vec<Host>> {
        self.hosts.lock().expect("no panic while hosts are held")
    }
}

/// One of them; forgotten when it has been moved, or was not.
struct Busy {
    moving: Moving,
    range: RangeId,
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.moving.ranges().remove(&self.range);
    }
}

/// What the last round went by.
#[derive(Default)]
struct Last {
    hosts: Vec<Host>,
    directory: Arc<Directory>,
    rules: Arc<SpanRules>,
    has_planned: bool,
    skipped: u32,
}

impl Last {
    /// True iff this round can be left out: there are many ranges, and a plan would be what the last one was, which was none.
    fn is_calm(
        &mut self,
        hosts: &[Host],
        directory: &Arc<Directory>,
        rules: &Arc<SpanRules>,
    ) -> bool {
        let is_same = directory.len() > MANY
            && !self.has_planned
            && self.skipped < CALM_ROUNDS
            && Arc::ptr_eq(directory, &self.directory)
            && Arc::ptr_eq(rules, &self.rules)
            && hosts == self.hosts;
        self.skipped = if is_same { self.skipped + 1 } else { 0 };
        if !is_same {
            (self.hosts, self.directory) = (hosts.to_vec(), directory.clone());
            self.rules = rules.clone();
        }
        is_same
    }
}

impl<P: Protocol> Service<P> {
    /// Moves replicas to where they are to live, for as long as this node has the lease of the meta range.
    pub async fn placement_loop(self, env: Env, policy: Policy) {
        let moving = Moving::default();
        // Ranges whose leases were moved, and until when they rest.
        let mut rested: BTreeMap<RangeId, Duration> = BTreeMap::new();
        let mut last = Last::default();
        loop {
            env.clock.pace(INTERVAL).await;
            if self.store.held_range(META_RANGE).is_none() {
                self.census.forget();
                moving.hosts().clear();
                continue;
            }
            // Whoever is not written down, or not as silent, is before anything is planned.
            let Ok(Some(heard)) = self.judge(&env, &policy).await else { continue };
            let Some(rules) = self.store.shared().rules() else { continue };
            let (nodes, directory) = (self.store.nodes(), self.store.shared().directory());
            let (draining, now_ms) = (self.census.draining(), env.clock.now().wall_ms());
            let hosts = hosts(&nodes, &heard, &draining, now_ms, &policy);
            moving.hosts().clone_from(&hosts);
            if last.is_calm(&hosts, &directory, &rules) {
                continue;
            }
            let views = self.views(&directory, &rules);
            let moves = plan(&hosts, views.iter().copied(), &moving.ranges(), &policy);
            last.has_planned = !moves.is_empty() || !moving.ranges().is_empty();
            for planned in moves {
                if let Some(range) = directory.of(planned.range) {
                    let start = range.start.clone();
                    let work = self.clone().move_range(env.clone(), start, planned, moving.clone());
                    env.tasks.spawn("move", Box::pin(work));
                }
            }
            let now = env.clock.monotonic();
            rested.retain(|_, until| now < *until);
            let resting = moving.ranges().keys().chain(rested.keys()).copied().collect();
            let most = policy.lease_moves_among(hosts.len(), views.len());
            for lease in plan_leases(&hosts, views.iter().copied(), &resting, most) {
                last.has_planned = true;
                let rest = if lease.why == LeaseWhy::Levels { REST } else { RETRY };
                rested.insert(lease.range, now + rest);
                let Some(range) = directory.of(lease.range).cloned() else { continue };
                let service = self.clone();
                let work = async move {
                    let LeaseMove { range: id, to, why } = lease;
                    match service.router.give_lease(&range, to).await {
                        Ok(()) => {
                            tracing::info!(range = %id, %to, ?why, "a lease was moved");
                            service.census.given(id, to);
                        }
                        Err(error) => tracing::debug!(range = %id, %to, %error, "a lease stays"),
                    }
                };
                env.tasks.spawn("lease move", Box::pin(work));
            }
        }
    }

    /// All ranges with what is known of them.
    fn views<'r>(&self, directory: &'r Directory, rules: &'r SpanRules) -> Vec<RangeView<'r>> {
        self.census.with_figures(directory, |figures| {
            let view = |range| RangeView {
                range,
                terms: rules.of(&range.start),
                figures: figures.of(range.id()),
            };
            directory.from(&[]).map(view).collect()
        })
    }

    /// Asks for a move. It counts from the call on, and until the future ends.
    fn move_range(
        self,
        env: Env,
        start: bytes::Bytes,
        planned: Move,
        moving: Moving,
    ) -> impl Future<Output = ()> + Send + 'static {
        let Move { range, places, why } = planned;
        moving.ranges().insert(range, places.clone());
        let busy = Busy { moving, range };
        async move {
            tracing::info!(%range, to = ?nodes_of(&places), ?why, "replicas move");
            let deadline = env.clock.monotonic() + MOVE_MAX;
            // By P5.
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
                // By P3. If nobody takes it now, the range's lease holder says so again.
                Ok(now) => drop(self.router.report(now).await),
                // What was done stays. The next round finds out what is left to do.
                Err(why) => tracing::info!(%range, %why, "a move was given up"),
            }
            drop(busy);
        }
    }
}

fn nodes_of(places: &[Place]) -> Vec<NodeId> {
    places.iter().map(|place| NodeId(place.node_id)).collect()
}
