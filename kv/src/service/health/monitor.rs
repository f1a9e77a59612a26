//! Watches a node's peers and replicas: decides its readiness, and logs each change once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;

use super::survey::{Answers, ask, local_voters, member_count, name_ranges, peers};
use crate::env::Env;
use crate::ids::{NodeId, RangeId};
use crate::node_status::with_addresses;
use crate::rpc::{ProgressRequest, ReplicaProgress};
use crate::store::StoreHandle;

/// The pause between rounds; half of it while the node is not ready.
const INTERVAL: Duration = Duration::from_secs(1);
/// A peer is unreachable after missing this many rounds in a row.
const MISSES: u32 = 3;
/// A node becomes ready when no replica is further behind its leader than this.
const READY_LAG: Duration = Duration::from_secs(2);
/// A ready node stays ready up to this lag, so that a burst of writes does not take it out of
/// its load balancer.
const UNREADY_LAG: Duration = Duration::from_secs(10);
/// A longer gap between rounds means that the process was suspended.
const SUSPENDED_AFTER: Duration = Duration::from_secs(5);
/// Above this many ranges, a healthy node reviews all of them only once in `CALM_ROUNDS`.
const MANY_RANGES: usize = 100;
const CALM_ROUNDS: u64 = 10;

/// The monitor's latest result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// Why the node is not ready, if it is not.
    pub not_ready: Option<String>,
    /// Which of its ranges have fewer reachable voters than they should, if any.
    pub under_replicated: Option<String>,
    /// Which of its ranges have no reachable majority, if any.
    pub lost_quorum: Option<String>,
}

/// A handle to the task that watches a node's health.
pub struct HealthMonitor(watch::Receiver<HealthReport>);

impl HealthMonitor {
    /// Starts the task. It ends with the node.
    pub fn start(env: &Env, store: &StoreHandle) -> HealthMonitor {
        let first = HealthReport { not_ready: Some("starting".into()), ..HealthReport::default() };
        let (reports, receiver) = watch::channel(first);
        env.tasks.spawn_urgent("health", Box::pin(run(env.clone(), store.clone(), reports)));
        HealthMonitor(receiver)
    }

    /// The result of the last round.
    pub fn report(&self) -> HealthReport {
        self.0.borrow().clone()
    }
}

async fn run(env: Env, store: StoreHandle, reports: watch::Sender<HealthReport>) {
    let mut state = State::default();
    while store.failure().is_none() {
        let mut peers = peers(&store);
        // A node that is not ready asks all, because it may not know the members of its ranges.
        if state.is_ready {
            peers.retain(|peer| store.keepalive_pause(*peer).is_none());
        }
        let answers = ask(&env, &peers, |peer| state.request(env.node_id, peer)).await;
        state.note_peers(&store, &peers, &answers);
        reports.send_replace(state.assess(&store, &answers));
        env.clock.pace(if state.is_ready { INTERVAL } else { INTERVAL / 2 }).await;
    }
}

#[derive(Default)]
struct Peer {
    cursor: u64,
    misses: u32,
}

/// An index that a leader had applied at some time, and the local replica has not.
#[derive(Clone, Copy)]
struct Target {
    index: u64,
    since: Duration,
}

#[derive(Default)]
struct State {
    peers: BTreeMap<NodeId, Peer>,
    targets: BTreeMap<RangeId, Target>,
    is_ready: bool,
    /// While not ready: since when the leaders of all local ranges have been answering.
    compared_since: Option<Duration>,
    has_lost_quorum: bool,
    is_under_replicated: bool,
    rounds: u64,
    last_round: Duration,
}

impl State {
    fn request(&self, own: NodeId, peer: NodeId) -> ProgressRequest {
        let known = self.peers.get(&peer).filter(|_| self.is_ready);
        ProgressRequest {
            voter: own.0,
            cursor: known.map_or(0, |peer| peer.cursor),
            ranges: self.targets.keys().map(|range| range.0).collect(),
            leaders_only: true,
        }
    }

    fn note_peers(&mut self, store: &StoreHandle, peers: &BTreeSet<NodeId>, answers: &Answers) {
        self.peers.retain(|id, _| peers.contains(id));
        for id in peers {
            let peer = self.peers.entry(*id).or_default();
            let name = || with_addresses(&store.nodes(), [*id]);
            if let Some(answer) = answers.get(id) {
                if peer.misses >= MISSES {
                    tracing::info!("peer {} is reachable again", name());
                }
                *peer = Peer { cursor: answer.cursor, misses: 0 };
            } else {
                *peer = Peer { cursor: 0, misses: peer.misses.saturating_add(1) };
                if peer.misses == MISSES {
                    tracing::warn!("peer {} is unreachable", name());
                }
            }
        }
    }

    fn assess(&mut self, store: &StoreHandle, answers: &Answers) -> HealthReport {
        let now = store.clock().monotonic();
        let was_suspended = now.saturating_sub(self.last_round) > SUSPENDED_AFTER && self.is_ready;
        (self.last_round, self.rounds) = (now, self.rounds + 1);
        self.update_targets(store, answers, now);

        let down = self.peers.iter().filter(|(_, peer)| peer.misses >= MISSES);
        let down: BTreeSet<NodeId> = down.map(|(id, _)| *id).collect();
        let skips_review = self.is_ready
            && down.is_empty()
            && !self.is_under_replicated
            && !self.rounds.is_multiple_of(CALM_ROUNDS)
            && store.shared().table().len() > MANY_RANGES;
        let local = if skips_review { Vec::new() } else { local_voters(store) };
        let select = |test: &dyn Fn(&ReplicaProgress) -> bool| -> Vec<RangeId> {
            local.iter().filter(|replica| test(replica)).map(ReplicaProgress::range).collect()
        };
        let describe = |what: &str, ranges: &[RangeId]| {
            let cause = match down.is_empty() {
                true => "waiting for new replicas".to_owned(),
                false => format!("cannot reach {}", with_addresses(&store.nodes(), down.clone())),
            };
            (!ranges.is_empty()).then(|| format!("{what} {}: {cause}", name_ranges(ranges)))
        };

        let is_up = |node| !down.contains(&node);
        let members = member_count(store);
        let short = select(&|range| !range.all_voters().all(is_up) || range.lacks_voters(members));
        self.is_under_replicated = !short.is_empty();
        let lost = select(&|range| !range.has_quorum(is_up));
        let lost_quorum = describe("lost quorum for", &lost);
        self.log_quorum(lost_quorum.as_deref());

        let led = answers.values().flat_map(|answer| &answer.replicas);
        let led: BTreeSet<RangeId> = led.map(ReplicaProgress::range).collect();
        let out_of_contact = select(&|range| {
            !self.is_ready
                && !range.is_leader
                && !led.contains(&range.range())
                && range.has_quorum(is_up)
        });
        // While only some ranges lack a quorum, no other node would serve clients better.
        let cannot_compare = if lost_quorum.is_some() && lost.len() == local.len() {
            lost_quorum
                .as_ref()
                .map(|lost| format!("this node does not hear from a majority; {lost}"))
        } else if !out_of_contact.is_empty() {
            Some(format!("waiting to hear from the leader of {}", name_ranges(&out_of_contact)))
        } else {
            was_suspended.then(|| "catching up after the process was suspended".to_owned())
        };
        let not_ready = self.readiness(cannot_compare, now);
        HealthReport {
            not_ready,
            under_replicated: describe("under-replicated:", &short),
            lost_quorum,
        }
    }

    fn log_quorum(&mut self, lost: Option<&str>) {
        match (std::mem::replace(&mut self.has_lost_quorum, lost.is_some()), lost) {
            (false, Some(lost)) => tracing::error!("{lost}"),
            (true, None) => tracing::info!("quorum is restored for all ranges on this node"),
            _ => {}
        }
    }

    /// Keeps the oldest unmet target of each range in which its leader still counts on this node.
    fn update_targets(&mut self, store: &StoreHandle, answers: &Answers, now: Duration) {
        let shared = store.shared();
        let before = std::mem::take(&mut self.targets);
        let leaders = answers.values().flat_map(|answer| &answer.replicas);
        for leader in leaders.filter(|leader| leader.has_voter(store.node())) {
            let range = leader.range();
            let applied = shared.published(range).map_or(0, |local| local.applied_index);
            let newest = Target { index: leader.applied_index, since: now };
            let mut targets = before.get(&range).copied().into_iter().chain([newest]);
            if let Some(target) = targets.find(|target| applied < target.index) {
                self.targets.insert(range, target);
            }
        }
    }

    /// Decides whether the node is ready, and returns the reason if it is not.
    fn readiness(&mut self, cannot_compare: Option<String>, now: Duration) -> Option<String> {
        if cannot_compare.is_some() {
            self.is_ready = false;
            self.compared_since = None;
            return cannot_compare;
        }
        let compared_for = now.saturating_sub(*self.compared_since.get_or_insert(now));
        let allowed = match self.is_ready {
            true => UNREADY_LAG,
            // The first targets are recent however far behind the replicas are.
            false if compared_for < READY_LAG => Duration::ZERO,
            false => READY_LAG,
        };
        let late = self.targets.iter().filter(|(_, target)| now >= target.since + allowed);
        let late: Vec<RangeId> = late.map(|(range, _)| *range).collect();
        self.is_ready = late.is_empty();
        (!self.is_ready)
            .then(|| format!("catching up: this node lags behind in {}", name_ranges(&late)))
    }
}
