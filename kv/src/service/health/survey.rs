//! Asks nodes about their replicas, and answers such requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;

use crate::env::Env;
use crate::ids::{NodeId, RangeId, ReplicaId};
use crate::node_status::list;
use crate::range::nodes::MembershipStatus;
use crate::rpc::{
    ProgressAnswer, ProgressRequest, ReplicaProgress, RequestBody, ResponseBody, RpcRequest,
};
use crate::store::StoreHandle;

/// A node that takes longer to answer counts as unreachable.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The answers of the reachable nodes.
pub(super) type Answers = BTreeMap<NodeId, ProgressAnswer>;

/// All other nodes of the cluster.
pub(in crate::service) fn peers(store: &StoreHandle) -> BTreeSet<NodeId> {
    crate::report::peers(&store.shared(), store.node())
}

/// The number of nodes that can hold replicas, reachable or not.
pub(super) fn member_count(store: &StoreHandle) -> usize {
    store.nodes().iter().filter(|node| node.membership_status() == MembershipStatus::Member).count()
}

/// Asks all of `nodes` at once.
pub(in crate::service) async fn ask(
    env: &Env,
    nodes: &BTreeSet<NodeId>,
    request: impl Fn(NodeId) -> ProgressRequest,
) -> Answers {
    let mut calls = Vec::new();
    for &node in nodes {
        let body = Some(RequestBody::Progress(request(node)));
        let call = env.transport.call(node, RpcRequest { body });
        calls.push(async move {
            match env.clock.timeout(ANSWER_TIMEOUT, call).await?.ok()?.body? {
                ResponseBody::Progress(answer) => Some((node, answer)),
                _ => None,
            }
        });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// Describes the local replicas that `request` selects.
pub(in crate::service) fn progress(
    store: &StoreHandle,
    request: &ProgressRequest,
) -> ProgressAnswer {
    let shared = store.shared();
    let named: BTreeSet<RangeId> = request.ranges.iter().copied().map(RangeId).collect();
    let (mut selected, cursor) = {
        let table = shared.table();
        // A cursor from the future dates from before a restart.
        let since = if request.cursor > table.last_change() { 0 } else { request.cursor };
        let changed = table.changed_since(since).take_while(|_| request.voter != 0);
        (changed.collect::<Vec<_>>(), table.last_change())
    };
    selected.extend(&named);
    selected.sort_unstable();
    selected.dedup();
    let rules = shared.zone_configs();
    let base = shared.default_zone_config();
    let describe = |id: RangeId| {
        let published = shared.published(id)?;
        let range = &published.descriptor;
        let is_leader = published.leader.and_then(|id| range.node_of(id)) == Some(store.node());
        if request.leaders_only && !is_leader {
            return None;
        }
        let nodes = |ids: &[u64]| {
            ids.iter().filter_map(|id| Some(range.node_of(ReplicaId(*id))?.0)).collect()
        };
        let conf = range.conf_state();
        let terms = rules.as_ref().map_or(&base, |rules| rules.of(&range.start));
        let replica = ReplicaProgress {
            range_id: id.0,
            applied_index: published.applied_index,
            is_leader,
            voters: nodes(&conf.voters),
            outgoing_voters: nodes(&conf.voters_outgoing),
            wanted_voters: terms.votes() as u32,
        };
        (replica.has_voter(NodeId(request.voter)) || named.contains(&id)).then_some(replica)
    };
    let replicas = selected.into_iter().filter_map(describe).collect();
    ProgressAnswer { replicas, cursor, is_draining: store.is_draining() }
}

/// The local replicas that vote.
pub(super) fn local_voters(store: &StoreHandle) -> Vec<ReplicaProgress> {
    progress(store, &ProgressRequest { voter: store.node().0, ..ProgressRequest::default() })
        .replicas
}

/// Ranges for a message: "range r3" or "2 ranges (r3, r4)".
pub(super) fn name_ranges(ranges: &[RangeId]) -> String {
    match ranges {
        [range] => format!("range {range}"),
        _ => format!("{} ranges ({})", ranges.len(), list(ranges)),
    }
}

impl ReplicaProgress {
    pub(super) fn range(&self) -> RangeId {
        RangeId(self.range_id)
    }

    /// The voters of both configurations. A node may appear twice.
    pub(super) fn all_voters(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.outgoing_voters).copied().map(NodeId)
    }

    pub(super) fn has_voter(&self, node: NodeId) -> bool {
        self.all_voters().any(|voter| voter == node)
    }

    /// True if the nodes for which `counts` holds can commit by themselves.
    pub(super) fn has_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        [&self.voters, &self.outgoing_voters].into_iter().all(|voters| {
            let counted = voters.iter().filter(|voter| counts(NodeId(**voter))).count();
            voters.is_empty() || counted * 2 > voters.len()
        })
    }

    /// True if placement should add voters in a cluster of `members` nodes. It keeps their number
    /// odd.
    pub(super) fn lacks_voters(&self, members: usize) -> bool {
        let possible = members.min(self.wanted_voters as usize);
        self.voters.len() + usize::from(possible.is_multiple_of(2)) < possible
    }
}
