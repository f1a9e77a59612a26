//! Decides whether a node can be stopped or removed, and says what stands in the way.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::survey::{Answers, ask, local_voters, member_count, name_ranges, peers};
use crate::env::Env;
use crate::ids::{NodeId, RangeId};
use crate::placement::Locality;
use crate::range::descriptor::ReplicaKind;
use crate::range::nodes::{DiskStatus, MembershipStatus, NodeDescriptor};
use crate::rpc::{Obstacles, ProgressRequest, ReplicaProgress};
use crate::store::StoreHandle;

/// A replica lags if it needs longer than this to apply what another one has applied.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The state of the ranges in which one node votes.
struct Assessment {
    /// The most advanced replica of each range.
    ranges: Vec<ReplicaProgress>,
    answers: Answers,
}

impl Assessment {
    /// `known` are the ranges that `node` is believed to have. Leaders add those that are missing.
    async fn take(env: &Env, store: &StoreHandle, node: NodeId, mut known: BTreeSet<u64>) -> Self {
        let mut nodes = peers(store);
        nodes.insert(store.node());
        let ranges = known.iter().copied().collect();
        let request = ProgressRequest { voter: node.0, ranges, ..ProgressRequest::default() };
        let answers = ask(env, &nodes, |_| request.clone()).await;
        let mut newest: BTreeMap<u64, &ReplicaProgress> = BTreeMap::new();
        for replica in answers.values().flat_map(|answer| &answer.replicas) {
            let best = newest.entry(replica.range_id).or_insert(replica);
            if replica.applied_index > best.applied_index {
                *best = replica;
            }
            if replica.is_leader {
                known.insert(replica.range_id);
            }
        }
        newest.retain(|id, range| known.contains(id) && range.has_voter(node));
        let ranges = newest.into_values().cloned().collect();
        let mut assessment = Assessment { ranges, answers };
        if !assessment.is_healthy_without(node) {
            env.clock.sleep(CATCH_UP).await;
            assessment.answers = ask(env, &nodes, |_| request.clone()).await;
        }
        assessment
    }

    fn is_healthy_without(&self, node: NodeId) -> bool {
        self.ranges.iter().all(|range| self.problems(range, node).next().is_none())
    }

    /// Why `range` cannot count on `voter`, if it cannot.
    fn problem(&self, range: &ReplicaProgress, voter: NodeId) -> Option<&'static str> {
        let Some(answer) = self.answers.get(&voter) else { return Some("is unreachable") };
        if answer.is_draining {
            return Some("is drained and has not been restarted");
        }
        let found = answer.replicas.binary_search_by_key(&range.range_id, |other| other.range_id);
        let applied = found.map_or(0, |at| answer.replicas[at].applied_index);
        (applied < range.applied_index).then_some("is catching up")
    }

    /// The problems of all voters other than `node`.
    fn problems(&self, range: &ReplicaProgress, node: NodeId) -> impl Iterator<Item = String> {
        let others = range.all_voters().filter(move |voter| *voter != node);
        others.filter_map(|voter| Some(format!("{voter} {}", self.problem(range, voter)?)))
    }

    /// What prevents stopping `node` in a cluster of `members` nodes.
    fn obstacles_to_stop(&self, node: NodeId, members: usize) -> Obstacles {
        let mut waiting = Findings::default();
        let mut warnings = Findings::default();
        for range in &self.ranges {
            if range.has_quorum(|voter| voter != node && self.problem(range, voter).is_none()) {
                continue;
            }
            let id = range.range();
            if range.has_quorum(|voter| voter != node) {
                for problem in self.problems(range, node) {
                    waiting.add(
                        format!("{problem}, so stopping {node} would leave no quorum for"),
                        id,
                    );
                }
            } else if range.lacks_voters(members) || !range.outgoing_voters.is_empty() {
                waiting.add("more replicas are needed for the under-replicated".into(), id);
            } else {
                warnings
                    .add(format!("while {node} is stopped, too few replicas remain to serve"), id);
            }
        }
        Obstacles {
            waiting: waiting.sentences(),
            warnings: warnings.sentences(),
            ..Obstacles::default()
        }
    }
}

/// Ranges grouped by the beginning of the sentence that names them.
#[derive(Default)]
struct Findings(BTreeMap<String, BTreeSet<RangeId>>);

impl Findings {
    fn add(&mut self, finding: String, range: RangeId) {
        self.0.entry(finding).or_default().insert(range);
    }

    fn sentences(self) -> Vec<String> {
        let sentence =
            |(finding, ranges)| format!("{finding} {}", name_ranges(&Vec::from_iter(ranges)));
        self.0.into_iter().map(sentence).collect()
    }
}

/// What prevents stopping this node. Once it drains, that includes the leases it still holds.
pub(in crate::service) async fn check_stop(env: &Env, store: &StoreHandle) -> Obstacles {
    let node = store.node();
    let local = local_voters(store);
    let known = local.iter().map(|range| range.range_id).collect();
    let assessment = Assessment::take(env, store, node, known).await;
    let mut obstacles = assessment.obstacles_to_stop(node, member_count(store));
    obstacles.is_draining = store.is_draining();
    if obstacles.is_draining {
        let movable = local.iter().filter(|range| range.voters.len() > 1);
        let held: Vec<RangeId> = movable
            .filter(|range| range.is_leader || store.held_range(range.range()).is_some())
            .map(ReplicaProgress::range)
            .collect();
        if !held.is_empty() {
            obstacles.waiting.push(format!("{node} still serves {}", name_ranges(&held)));
        }
    }
    obstacles
}

/// What prevents moving the replicas off `node`. Runs on the meta range's lease holder.
pub(in crate::service) async fn check_removal(
    env: &Env,
    store: &StoreHandle,
    node: NodeId,
) -> Obstacles {
    let shared = store.shared();
    let nodes = store.nodes();
    let directory = shared.directory();
    let rules = shared.zone_configs();
    let base = shared.default_zone_config();
    let ranges: Vec<_> = directory
        .from(&[])
        .filter(|range| range.replicas.iter().any(|replica| replica.node() == node))
        .collect();
    let known = ranges.iter().map(|range| range.range_id).collect();
    let assessment = Assessment::take(env, store, node, known).await;
    let mut waiting = Findings::default();
    let mut blocking = Findings::default();
    for range in &assessment.ranges {
        for problem in assessment.problems(range, node) {
            waiting.add(format!("{problem}, which affects"), range.range());
        }
    }
    let others: Vec<(&NodeDescriptor, Locality)> = nodes
        .iter()
        .filter(|other| other.id() != node && other.membership_status() == MembershipStatus::Member)
        .map(|other| (other, Locality::known(&other.locality)))
        .collect();
    for range in ranges {
        let terms = rules.as_ref().map_or(&base, |rules| rules.of(&range.start));
        let kind_on = |id| range.replicas.iter().find(|r| r.node() == id).map(|r| r.kind());
        if range.replicas.len() > terms.replicas || range.is_joint() {
            waiting.add("replicas are being moved for".into(), range.id());
            continue;
        }
        let has_followers = terms.votes() < terms.replicas;
        let is_free =
            |id| kind_on(id).is_none_or(|kind| kind == ReplicaKind::Learner && !has_followers);
        // No region may get a majority of the voters (KV-PLACEMENT-11).
        let is_capped = terms.must_survive_region() && kind_on(node) == Some(ReplicaKind::Voter);
        let is_allowed = |place: &Locality| {
            let voters = others.iter().filter(|(other, there)| {
                there.region() == place.region() && kind_on(other.id()) == Some(ReplicaKind::Voter)
            });
            terms.allows(place) && (!is_capped || voters.count() < (terms.votes() / 2).max(1))
        };
        let targets =
            others.iter().filter(|(other, place)| is_free(other.id()) && is_allowed(place));
        let problem = |target: &NodeDescriptor| match assessment.answers.contains_key(&target.id())
        {
            false => Some(format!("{} is unreachable", target.id())),
            true => (target.room() != DiskStatus::Enough)
                .then(|| format!("{} has a full disk", target.id())),
        };
        // `None` as soon as one target can take the replica.
        let problems: Option<Vec<String>> = targets.map(|(target, _)| problem(target)).collect();
        let Some(problems) = problems else { continue };
        if problems.is_empty() {
            let suitable =
                if terms.constraints.is_empty() { "" } else { " that meets the constraints" };
            let finding = format!("there is no other node{suitable} to take {node}'s replica of");
            blocking.add(finding, range.id());
        }
        for problem in problems {
            waiting.add(format!("{problem}, so it cannot take"), range.id());
        }
    }
    Obstacles {
        waiting: waiting.sentences(),
        blocking: blocking.sentences(),
        ..Obstacles::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::ProgressAnswer;

    /// The obstacles to stopping n1, given the applied index of each reachable node.
    fn stop(voters: &[u64], outgoing: &[u64], applied: &[(u64, u64)], members: usize) -> Obstacles {
        let replica = |applied_index| ReplicaProgress {
            range_id: 7,
            applied_index,
            is_leader: false,
            voters: voters.to_vec(),
            outgoing_voters: outgoing.to_vec(),
            wanted_voters: 3,
        };
        let answer =
            |index| ProgressAnswer { replicas: vec![replica(index)], ..Default::default() };
        let answers = applied.iter().map(|(node, index)| (NodeId(*node), answer(*index))).collect();
        Assessment { ranges: vec![replica(100)], answers }.obstacles_to_stop(NodeId(1), members)
    }

    #[test]
    fn a_stop_needs_a_caught_up_majority_of_each_configuration() {
        let applied = [(2, 100), (3, 99), (4, 100), (5, 101)];
        let lagging = ["n3 is catching up, so stopping n1 would leave no quorum for range r7"];
        assert_eq!(stop(&[1, 2, 3], &[], &applied, 5).waiting, lagging);
        assert_eq!(stop(&[1, 2, 4], &[1, 2, 3], &applied, 5).waiting, lagging);
        assert_eq!(stop(&[1, 2, 3, 4, 5], &[], &applied, 5), Obstacles::default());
        assert!(stop(&[1, 2, 6], &[], &applied, 6).waiting[0].starts_with("n6 is unreachable"));
    }

    #[test]
    fn a_sole_replica_waits_only_if_more_can_be_added() {
        let counts = [1, 2, 3].map(|members| {
            let obstacles = stop(&[1], &[], &[], members);
            (obstacles.waiting.len(), obstacles.warnings.len())
        });
        assert_eq!(counts, [(0, 1), (0, 1), (1, 0)]);
    }
}
