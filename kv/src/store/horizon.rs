//! The commit horizon: a timestamp at or above every commit that has taken effect.
//!
//! A reader at the horizon needs no uncertainty interval. It could reach the same state by waiting
//! for the maximum clock offset; polling the nodes takes one round trip instead.
//!
//! - HORIZON-1. A node reports the highest timestamp at which it has proposed a write. Its clock
//!   would not do, because a commit can be ahead of every clock. A restarted node has forgotten its
//!   writes, so it does not report before they are more than the maximum offset old.
//! - HORIZON-2. The poll includes every node that a report names.
//! - HORIZON-3. Nodes may fail to report only if no reporting node has heard from them recently and
//!   they are too few to be a majority of any range. They cannot have committed anything since
//!   then, and every report covers older commits.
//!
//! In a large cluster, polls from every gateway would cost each node in proportion to the number of
//! nodes. A gateway there polls only now and then. Otherwise its request climbs the [`crate::tree`],
//! joining others on the way, and the root polls through a few nodes that each gather a branch.
//!
//! - HORIZON-4. A gathered report covers every node of its branch, or lists it as missing.
//! - HORIZON-5. Each node on the way answers from a request that it sent later (ROUNDS-1).
//!
//! A slow node would delay every poll, so it answers in advance ([`abstention`]).
//!
//! - HORIZON-6. A node without leases may promise to use none before some time. Its report then
//!   holds until that time by every clock, but tells nothing of whom the node has heard since.
//!
//! A poll of one region yields no horizon for the cluster. Each of its reports vouches only for the
//! node that sent it, so any node may be left out.

mod abstention;
mod runs;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};

pub(super) use self::abstention::collect_abstentions;
use crate::clock::Timestamp;
use crate::env::Env;
use crate::ids::NodeId;
use crate::mutant::Mutant;
use crate::range::descriptor::RangeDescriptor;
use crate::range::nodes::MembershipStatus;
use crate::regions::trips::Meter;
use crate::rounds::Rounds;
use crate::rpc::{Branch, HorizonReport, RequestBody, ResponseBody, RpcRequest};
use crate::store::handle::StoreHandle;
use crate::store::large_cluster::tree;
use crate::store::shared::{Shared, SharedRef};

/// A node counts as recently heard for this long plus twice the maximum offset. Changes to
/// placement rules reach the meta range's replicas within this time.
const RECENT: Duration = Duration::from_secs(2);
/// A node of the tree passes requests on at most this often, which bounds every node's cost.
const SPACING: Duration = Duration::from_millis(10);
/// How long a poll of the region waits for a node.
const REGION_TIMEOUT: Duration = Duration::from_millis(50);
/// The fan-out of a poll that asks every node itself.
const DIRECT: usize = usize::MAX;

/// Polls the nodes for one gateway. Concurrent callers share a poll.
#[derive(Default)]
pub(crate) struct HorizonPoller {
    polls_started: AtomicU64,
    /// The number and result of the last completed poll. Locked while a poll runs.
    last: tokio::sync::Mutex<(u64, Option<Timestamp>)>,
    /// Counts a direct poll for the callers that share it.
    meter: Meter,
    /// When a gateway of a large cluster may poll directly again.
    direct_from: Mutex<Duration>,
    through_tree: Rounds<(), Timestamp>,
    of_region: Rounds<(), Vec<(NodeId, Timestamp)>>,
}

impl HorizonPoller {
    /// The result of a poll that started after this call.
    pub(crate) async fn horizon(
        &self,
        env: &Env,
        shared: &SharedRef,
        meta: RangeDescriptor,
    ) -> Option<Timestamp> {
        if !self.may_poll_directly(env, shared) {
            return self.find_through_tree(env, shared, meta).await;
        }
        let outdated = self.polls_started.load(Ordering::SeqCst);
        let wait = self.meter.wait();
        let mut last = self.last.lock().await;
        drop(wait);
        if last.0 <= outdated {
            let _lead = self.meter.lead();
            let number = self.polls_started.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, poll(env, shared, &meta, DIRECT).await);
        }
        last.1
    }

    /// See [`crate::api::Routing::regional_horizon`].
    pub(crate) fn poll_region(
        &self,
        env: &Env,
        shared: &SharedRef,
    ) -> BoxFuture<'static, Vec<(NodeId, Timestamp)>> {
        let spacing = if tree(env, shared).is_some() { SPACING } else { Duration::ZERO };
        let own = env.clone();
        let shared = shared.clone();
        let round = self.of_region.join(env, spacing, (), move |_| {
            Box::pin(async move { Some(ask_region(&own, &shared).await) })
        });
        Box::pin(async move { round.await.unwrap_or_default() })
    }

    /// A direct poll takes one round trip, where the tree takes several. Occasional readers keep
    /// that, at a cost to the other nodes like that of this node's keepalives.
    fn may_poll_directly(&self, env: &Env, shared: &Shared) -> bool {
        let Some(tree) = tree(env, shared) else { return true };
        let mut direct_from = self.direct_from.lock().expect("lock poisoned");
        let now = env.clock.monotonic();
        let is_due = now >= *direct_from;
        if is_due {
            *direct_from = now + tree.pause();
        }
        is_due
    }

    /// Finds the horizon for this node's sessions and children, with one request to its parent.
    pub(crate) fn find_through_tree(
        &self,
        env: &Env,
        shared: &SharedRef,
        meta: RangeDescriptor,
    ) -> BoxFuture<'static, Option<Timestamp>> {
        let own = env.clone();
        let shared = shared.clone();
        self.through_tree.join(env, SPACING, (), move |_| {
            Box::pin(async move { ask_parent_or_poll(&own, &shared, &meta).await })
        })
    }
}

async fn ask_region(env: &Env, shared: &Shared) -> Vec<(NodeId, Timestamp)> {
    let region = env.regions.own();
    let mut calls = Vec::new();
    for node in shared.nodes().iter() {
        let is_live =
            node.membership_status() != MembershipStatus::Removed && node.silent_since_ms == 0;
        if is_live
            && !node.is_slow
            && node.id() != env.node_id
            && env.regions.of(node.id()) == region
        {
            calls.push(ask_neighbour(env, node.id()));
        }
    }
    let own = (env.node_id, env.clock.now().max(env.clock.latest_write()));
    join_all(calls).await.into_iter().flatten().chain([own]).collect()
}

async fn ask_neighbour(env: &Env, node: NodeId) -> Option<(NodeId, Timestamp)> {
    let call = env.transport.call(node, RpcRequest { body: Some(RequestBody::Horizon(())) });
    match env.clock.timeout(REGION_TIMEOUT, call).await?.ok()?.body? {
        ResponseBody::Horizon(report) if report.clock != 0 => {
            Some((node, Timestamp::from_raw(report.latest.max(report.clock))))
        }
        _ => None,
    }
}

async fn ask_parent_or_poll(
    env: &Env,
    shared: &Shared,
    meta: &RangeDescriptor,
) -> Option<Timestamp> {
    let tree = tree(env, shared);
    if let Some(parent) = tree.as_ref().and_then(|tree| tree.parent(env.node_id)) {
        let body = Some(RequestBody::FindHorizon(()));
        let call = env.transport.call(parent, RpcRequest { body });
        // After the maximum offset, the callers no longer need a horizon.
        let answer = env.clock.timeout(env.clock.max_offset(), call).await?;
        if let Some(ResponseBody::Horizon(found)) = answer.ok().and_then(|answer| answer.body) {
            // If the root's poll has failed, one from every node would only add load.
            return (found.latest != 0).then_some(Timestamp::from_raw(found.latest));
        }
    }
    poll(env, shared, meta, tree.map_or(DIRECT, |tree| tree.fan_out)).await
}

async fn poll(
    env: &Env,
    shared: &Shared,
    meta: &RangeDescriptor,
    fan_out: usize,
) -> Option<Timestamp> {
    let mut reports = vec![report(env, shared)?];
    let mut asked = BTreeSet::from([env.node_id.0]);
    let mut missing = Vec::new();
    let mut abstaining = 0;
    loop {
        let named = reports
            .iter()
            .flat_map(|report| report.recent_peers.iter().chain(&report.silent_peers));
        let named = named.copied().chain(meta.replicas.iter().map(|replica| replica.node_id));
        let mut nodes: Vec<u64> = named.filter(|node| asked.insert(*node)).collect();
        if nodes.is_empty() {
            return combine(&reports, &missing, abstaining);
        }
        nodes.retain(|node| {
            let Some(given) = abstention::report_of(env, shared, NodeId(*node)) else {
                return true;
            };
            abstaining += 1;
            reports.push(given);
            false
        });
        // Successive polls then form the same branches, and keep few links in use.
        nodes.sort_unstable();
        let gathered = gather(env, &nodes, fan_out).await;
        missing.extend_from_slice(&gathered.missing);
        reports.push(gathered);
    }
}

/// Merges the reports of `nodes`, with at most `fan_out` concurrent calls.
async fn gather(env: &Env, nodes: &[u64], fan_out: usize) -> HorizonReport {
    let size = if nodes.len() <= fan_out { 1 } else { nodes.len().div_ceil(fan_out).max(fan_out) };
    let mut branches = Vec::new();
    for branch in nodes.chunks(size) {
        branches.push(ask_branch(env, branch));
    }
    merge(join_all(branches).await)
}

/// Asks the first node that answers to gather the nodes after it.
async fn ask_branch(env: &Env, branch: &[u64]) -> HorizonReport {
    let deadline = env.clock.monotonic() + env.clock.max_offset();
    for (at, head) in branch.iter().enumerate() {
        let left = deadline.saturating_sub(env.clock.monotonic());
        let body = match &branch[at + 1..] {
            [] => RequestBody::Horizon(()),
            rest => RequestBody::GatherHorizon(Branch { nodes: rest.to_vec() }),
        };
        let call = env.transport.call(NodeId(*head), RpcRequest { body: Some(body) });
        let Some(answer) = env.clock.timeout(left, call).await else { break };
        if let Some(ResponseBody::Horizon(report)) = answer.ok().and_then(|answer| answer.body)
            && let Some(mut report) = unpacked(report)
        {
            report.missing.extend_from_slice(&branch[..at]);
            return report;
        }
    }
    HorizonReport { missing: branch.to_vec(), ..HorizonReport::default() }
}

/// Returns a report whose size does not grow with the number of nodes that it names.
fn packed(mut report: HorizonReport) -> HorizonReport {
    let recent = std::mem::take(&mut report.recent_peers);
    // The recent nodes fill the gaps between the silent ones, and naming them twice is harmless.
    let mut known = std::mem::take(&mut report.silent_peers);
    known.extend_from_slice(&recent);
    known.sort_unstable();
    known.dedup();
    HorizonReport { recent_runs: runs::pack(&recent), known_runs: runs::pack(&known), ..report }
}

/// Reverses [`packed`]. Returns `None` for a malformed report.
fn unpacked(mut report: HorizonReport) -> Option<HorizonReport> {
    report.recent_peers.extend(runs::unpack(&std::mem::take(&mut report.recent_runs))?);
    report.silent_peers.extend(runs::unpack(&std::mem::take(&mut report.known_runs))?);
    Some(report)
}

/// Returns one report that leads to the same horizon as all of these (HORIZON-4).
fn merge(reports: Vec<HorizonReport>) -> HorizonReport {
    let mut all = HorizonReport::default();
    for report in reports {
        all.latest = all.latest.max(report.latest);
        all.tolerated = all.tolerated.into_iter().chain(report.tolerated).min();
        all.recent_peers.extend(report.recent_peers);
        all.silent_peers.extend(report.silent_peers);
        all.missing.extend(report.missing);
    }
    for nodes in [&mut all.recent_peers, &mut all.silent_peers] {
        nodes.sort_unstable();
        nodes.dedup();
    }
    all
}

/// Returns the highest reported timestamp if only a silent minority is missing (HORIZON-3).
fn combine(reports: &[HorizonReport], missing: &[u64], abstaining: usize) -> Option<Timestamp> {
    let tolerated = reports.iter().filter_map(|report| report.tolerated).min().unwrap_or(0);
    let is_recent = |node| reports.iter().any(|report| report.recent_peers.contains(node));
    // A missing node may have committed through the votes of abstaining ones (HORIZON-6).
    let unheard = if missing.is_empty() { 0 } else { missing.len() + abstaining };
    if unheard as u64 > tolerated || missing.iter().any(is_recent) {
        return None;
    }
    reports.iter().map(|report| Timestamp::from_raw(report.latest)).max()
}

fn report(env: &Env, shared: &Shared) -> Option<HorizonReport> {
    let clock = &env.clock;
    let now = env.clock.now();
    if now < clock.restart_bound() || !clock.is_trusted() {
        return None;
    }
    let latest = match env.mutation(Mutant::HorizonFromClocks) {
        true => now,
        false => clock.latest_write().max(now.saturating_sub(clock.max_offset())),
    };
    let recent_peers = clock.peers_seen_within(RECENT + 2 * clock.max_offset());
    let mut silent_peers = shared.supports().neighbours().clone();
    let nodes = shared.nodes();
    let members = nodes.iter().filter(|node| node.membership_status() != MembershipStatus::Removed);
    silent_peers.extend(members.map(|node| node.id()));
    silent_peers.retain(|node| *node != env.node_id && recent_peers.binary_search(node).is_err());
    Some(HorizonReport {
        latest: latest.raw(),
        tolerated: if silent_peers.is_empty() { None } else { largest_minority(shared) },
        recent_peers: recent_peers.iter().map(|node| node.0).collect(),
        silent_peers: silent_peers.iter().map(|node| node.0).collect(),
        ..HorizonReport::default()
    })
}

/// The largest number of nodes that is a minority of every range, if this node has the directory.
/// The directory can lag, so this also counts the sizes to which placement may be shrinking ranges.
fn largest_minority(shared: &Shared) -> Option<u64> {
    let present = shared.fewest_voters()?;
    let rules = shared.zone_configs()?;
    let nodes = shared.nodes();
    let staying =
        nodes.iter().filter(|node| node.membership_status() == MembershipStatus::Member).count();
    // No nodes are registered where placement is off.
    let possible = if nodes.revision() == 0 { present } else { staying };
    Some(present.min(possible).min(rules.fewest_voters()).saturating_sub(1) as u64 / 2)
}

impl StoreHandle {
    /// Answers another node's poll.
    pub(crate) fn horizon_report(&self) -> Option<HorizonReport> {
        // The promise comes first, so that the report covers every write before it.
        let abstains_until = self.abstain().map_or(0, Timestamp::raw);
        let mut own = HorizonReport { abstains_until, ..report(&self.env, &self.shared)? };
        if self.env.regions.are_several() {
            own.clock = self.env.clock.now().raw();
        }
        Some(packed(own))
    }

    /// Answers a poll for this node and for `branch`.
    pub(crate) async fn gather_horizon(&self, branch: &[u64]) -> Option<HorizonReport> {
        let own = report(&self.env, &self.shared)?;
        let fan_out = self.shared.topology().fan_out.max(2);
        let mut others = gather(&self.env, branch, fan_out).await;
        if self.env.mutation(Mutant::HorizonOmitsBranch) {
            others.latest = 0;
        }
        Some(packed(merge(vec![own, others])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_does_not_grow_with_the_cluster() {
        let sizes = [200, 2_000].map(|nodes: u64| {
            let recent_peers = vec![3, 4, 5, 9, 70];
            let silent_peers = (2..=nodes).filter(|id| !recent_peers.contains(id)).collect();
            let sent = packed(HorizonReport { recent_peers, silent_peers, ..Default::default() });
            let received = unpacked(sent.clone()).unwrap();
            assert_eq!(received.recent_peers, [3, 4, 5, 9, 70]);
            assert_eq!(received.silent_peers, (2..=nodes).collect::<Vec<_>>());
            prost::Message::encoded_len(&sent)
        });
        assert_eq!(sizes[0], sizes[1]);
    }

    #[test]
    fn only_a_silent_minority_may_be_missing() {
        let horizon = |tolerated, missing: &[u64]| {
            let first =
                HorizonReport { latest: 7, recent_peers: vec![2], tolerated, ..Default::default() };
            let second =
                HorizonReport { latest: 9, recent_peers: vec![1, 3], ..HorizonReport::default() };
            let apart = combine(&[first.clone(), second.clone()], missing, 0);
            assert_eq!(combine(&[merge(vec![first, second])], missing, 0), apart);
            apart.map(Timestamp::raw)
        };
        assert_eq!(horizon(None, &[]), Some(9));
        assert_eq!(horizon(Some(1), &[4]), Some(9));
        assert_eq!(horizon(Some(1), &[3]), None, "it may have committed through node 2");
        assert_eq!(horizon(Some(1), &[4, 5]), None, "they may be a majority");
        assert_eq!(horizon(None, &[4]), None, "the sizes of ranges are unknown");
        let reports = [HorizonReport { latest: 7, tolerated: Some(1), ..Default::default() }];
        assert!(combine(&reports, &[], 2).is_some());
        assert_eq!(combine(&reports, &[4], 1), None, "the two may be a majority");
    }
}
