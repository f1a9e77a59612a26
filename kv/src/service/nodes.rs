//! Node liveness and membership, recorded by the meta range's leaseholder.
//!
//! ```text
//!  every node ── status and address ──▶ meta leaseholder ── changes ──▶ range::nodes
//!             ◀── changes since revision 7 ──
//! ```
//!
//! In a large cluster, a node's delegate ([`crate::tree`]) holds its report until the next second,
//! sends it with the others in one request, and returns the leaseholder's answer.
//!
//! - SERVICE-NODES-1. The start of a node's silence is replicated, so it survives lease changes and
//!   all nodes see it.
//! - SERVICE-NODES-2. A node stops with an error if its registry entry shows it as removed or names
//!   another store. It trusts only the leaseholder's registry for this.
//! - SERVICE-NODES-3. A node can be removed only if it is decommissioning and has no replicas in
//!   the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures::future::BoxFuture;

use super::range_stats::{ReportedStats, StatsReporter};
use super::{Service, health, invalid};
use crate::api::{Protocol, SendError};
use crate::env::Env;
use crate::failure::{Failure, FailureKind};
use crate::ids::{NodeId, RangeId};
use crate::placement::Policy;
use crate::placement::affinity::{Affinity, Group, SAMPLES_MAX};
use crate::range::bootstrap::META_RANGE;
use crate::range::command::CommandKind;
use crate::range::descriptor::{Replica, ReplicaKind};
use crate::range::directory::Directory;
use crate::range::nodes::{MembershipStatus, NODES_MAX, NodeDescriptor, Nodes};
use crate::rounds::Rounds;
use crate::rpc::{
    MembershipChange, NodeOperation, NodeReport, NodesAnswer, NodesRequest, ProgressRequest,
    RangeError, RangeErrorReason, RequestBody, ResponseBody, RpcRequest,
};
use crate::store::large_cluster;

/// Interval between a node's status reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node waits for its delegate before it reports directly. The leaseholder then still
/// hears from it within [`THERE_FOR`].
const DELEGATE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A status request probes the nodes whose last report is older than this.
const OVERDUE_AFTER: Duration = Duration::from_millis(1_500);
/// Placement treats only nodes that reported within this time as live.
const THERE_FOR: Duration = Duration::from_secs(3);
/// A node is marked silent after `dead_after` divided by this.
const SILENT_PART: u32 = 2;
/// Bounds on the silence threshold.
const SILENT_AFTER: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(4)..=Duration::from_secs(15);
/// Maximum attempts at a registry change, which can briefly race with a previous leaseholder's.
const ATTEMPTS: usize = 5;
/// How long a change may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a drain request tries to transfer leases before responding.
const DRAIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The reports received by the meta range's leaseholder.
#[derive(Default)]
pub(super) struct NodeReports {
    received: Mutex<ReportState>,
    /// Serializes registry changes, since each builds on the previous revision.
    turn: tokio::sync::Mutex<()>,
    /// The reports that this node is about to pass on as a delegate.
    delegated: Rounds<NodesRequest, NodesAnswer>,
}

#[derive(Default)]
struct ReportState {
    /// Monotonic time at which this node began collecting reports.
    since: Option<Duration>,
    /// Identifies this collection period by the time of its first response.
    number: Option<u64>,
    /// The last directory whose nodes were all registered.
    directory: Weak<Directory>,
    /// Each node's latest report and its arrival time.
    reports: BTreeMap<NodeId, (Duration, NodeReport)>,
    /// Reported range statistics.
    stats: ReportedStats,
    affinity: Affinity,
}

impl NodeReports {
    fn received(&self) -> MutexGuard<'_, ReportState> {
        self.received.lock().expect("lock poisoned")
    }

    /// Discards all reports after losing the meta lease, since they would become stale.
    pub(super) fn forget(&self) {
        *self.received() = ReportState::default();
    }

    /// The nodes that give their leases away, and take none.
    pub(super) fn draining(&self) -> BTreeSet<NodeId> {
        let received = self.received();
        let draining = received.reports.iter().filter(|(_, (_, report))| report.is_draining);
        draining.map(|(node, _)| *node).collect()
    }

    /// Calls `look` with the statistics of the directory's ranges.
    pub(super) fn with_stats<T>(
        &self,
        directory: &Directory,
        look: impl FnOnce(&ReportedStats) -> T,
    ) -> T {
        let mut received = self.received();
        received.stats.sweep(directory);
        look(&received.stats)
    }

    /// Returns the groups of ranges that commit together.
    pub(super) fn groups(&self, now: Duration) -> Vec<Group> {
        self.received().affinity.groups(now)
    }

    /// Estimates the commits per second that write one of `left` and one of `right`.
    pub(super) fn shared_rate(&self, left: &[RangeId], right: &[RangeId]) -> u64 {
        self.received().affinity.shared_rate(left, right)
    }

    /// Records a lease transfer.
    pub(super) fn given(&self, range: RangeId, to: NodeId) {
        self.received().stats.given(range, to);
    }
}

impl<P: Protocol> Service<P> {
    /// Handles a node registry request.
    pub(super) async fn nodes(&self, request: NodesRequest) -> Result<NodesAnswer, RangeError> {
        match request.operation {
            Some(NodeOperation::Drain(node) | NodeOperation::CheckStop(node))
                if NodeId(node) != self.store.node() =>
            {
                return self.forward(NodeId(node), request).await;
            }
            Some(NodeOperation::Report(_)) if request.is_for_delegate => {
                let answer = self.pass_report_on(request).await;
                return answer.ok_or_else(|| self.store.not_holder(META_RANGE));
            }
            Some(NodeOperation::Drain(_)) => {
                self.store.drain(DRAIN_REQUEST_TIMEOUT).await;
                return Ok(NodesAnswer::default());
            }
            Some(NodeOperation::CheckStop(_)) => {
                let obstacles =
                    Some(Box::pin(health::check_stop(self.router.env(), &self.store)).await);
                return Ok(NodesAnswer { obstacles, ..NodesAnswer::default() });
            }
            Some(NodeOperation::CheckStore(ref check)) => {
                if NodeId(check.node_id) != self.store.node() {
                    return self.forward(NodeId(check.node_id), request).await;
                }
                let check = Some(Box::new(self.store.request_check(check.start.clone())));
                return Ok(NodesAnswer { check, ..NodesAnswer::default() });
            }
            _ => {}
        }
        if self.store.held_range(META_RANGE).is_none() {
            if !request.pass_on {
                return Err(self.store.not_holder(META_RANGE));
            }
            let onwards = NodesRequest { pass_on: false, ..request };
            return self.router.nodes(onwards).await.map_err(to_range_error);
        }
        // Read the epoch first, since the report may be discarded before the response.
        let now = self.store.clock().now().raw();
        let node_reports = *self.node_reports.received().number.get_or_insert(now);
        let joined_as = match request.operation {
            Some(NodeOperation::Report(report)) => {
                for report in std::iter::once(report).chain(request.more_reports) {
                    self.record_report(report).await?;
                }
                0
            }
            Some(NodeOperation::Join(newcomer)) => self.admit(&newcomer).await?.0,
            Some(NodeOperation::Stand(change)) => {
                self.change_membership(change).await?;
                0
            }
            Some(NodeOperation::CheckRemoval(node)) => {
                let check = health::check_removal(self.router.env(), &self.store, NodeId(node));
                let obstacles = Some(Box::pin(check).await);
                return Ok(NodesAnswer { obstacles, ..NodesAnswer::default() });
            }
            Some(NodeOperation::UpgradeStatus(())) => {
                let upgrade = Some(Box::pin(self.upgrade_status()).await);
                return Ok(NodesAnswer { upgrade, ..NodesAnswer::default() });
            }
            Some(NodeOperation::FinalizeUpgrade(())) => {
                let upgrade = Some(Box::pin(self.finalize_upgrade()).await?);
                return Ok(NodesAnswer { upgrade, ..NodesAnswer::default() });
            }
            Some(
                NodeOperation::Drain(_)
                | NodeOperation::CheckStop(_)
                | NodeOperation::CheckStore(_),
            )
            | None => 0,
        };
        let suspects = if request.with_reports { self.suspects().await } else { Vec::new() };
        let nodes = self.store.nodes();
        let reports = if request.with_reports { self.reports(&nodes) } else { Vec::new() };
        let nodes = nodes.since(request.known_revision).cloned().collect();
        Ok(NodesAnswer { nodes, reports, joined_as, node_reports, suspects, ..Default::default() })
    }

    /// Sends a node's status report to the leaseholder, with all others of this interval.
    fn pass_report_on(&self, request: NodesRequest) -> BoxFuture<'static, Option<NodesAnswer>> {
        let env = self.router.env();
        let router = self.router.clone();
        self.node_reports.delegated.join(env, REPORT_INTERVAL, request, move |requests| {
            let known_revision = requests.iter().map(|one| one.known_revision).min().unwrap_or(0);
            let mut more_reports = Vec::new();
            for request in requests {
                if let Some(NodeOperation::Report(report)) = request.operation {
                    more_reports.push(report);
                }
            }
            let operation = more_reports.pop().map(NodeOperation::Report);
            let all =
                NodesRequest { known_revision, operation, more_reports, ..Default::default() };
            // Later the nodes report directly, and these reports would replace newer ones.
            Box::pin(async move {
                router.env().clock.timeout(REPORT_INTERVAL, router.nodes(all)).await?.ok()
            })
        })
    }

    /// Sends this node's status report through its delegate, if it has one that works.
    async fn report_through_delegate(&self, env: &Env, own: &NodesRequest) -> Option<NodesAnswer> {
        let delegate = large_cluster::tree(env, &self.store.shared())?.delegate(env.node_id);
        let body = Some(RequestBody::Nodes(NodesRequest { is_for_delegate: true, ..own.clone() }));
        let call = env.transport.call(delegate, RpcRequest { body });
        match env.clock.timeout(DELEGATE_TIMEOUT, call).await?.ok()?.body? {
            ResponseBody::Nodes(answer) => Some(answer),
            _ => None,
        }
    }

    /// The nodes whose report is overdue and that do not answer a probe. The probe lets a new
    /// lease holder, which has no reports yet, tell live nodes from dead ones.
    async fn suspects(&self) -> Vec<u64> {
        let (now, nodes) = (self.store.clock().monotonic(), self.store.nodes());
        let mut overdue = health::peers(&self.store);
        overdue.retain(|id| {
            let last = self.node_reports.received().reports.get(id).map(|(at, _)| *at);
            nodes.get(*id).is_some_and(|node| node.silent_since_ms == 0)
                && last.is_none_or(|at| now.saturating_sub(at) > OVERDUE_AFTER)
        });
        let answers =
            health::ask(self.router.env(), &overdue, |_| ProgressRequest::default()).await;
        overdue.iter().filter(|id| !answers.contains_key(id)).map(|id| id.0).collect()
    }

    /// Returns a report for each non-removed node. A replica counts once it has its final role,
    /// since it adds no fault tolerance before. On a decommissioning node, all replicas count.
    fn reports(&self, nodes: &Nodes) -> Vec<NodeReport> {
        let mut replicas: BTreeMap<u64, u64> = BTreeMap::new();
        let directory = self.store.shared().directory();
        let rules = self.store.shared().zone_configs();
        for range in directory.from(&[]) {
            let terms = rules.as_ref().map(|rules| rules.of(&range.start));
            let has_followers = terms.is_some_and(|terms| terms.votes() < terms.replicas);
            for member in &range.replicas {
                let leaves = nodes
                    .get(member.node())
                    .is_some_and(|n| n.membership_status() != MembershipStatus::Member);
                let counts = match member.kind() {
                    ReplicaKind::Learner => has_followers,
                    ReplicaKind::Incoming => false,
                    ReplicaKind::Voter | ReplicaKind::Outgoing | ReplicaKind::Demoting => true,
                };
                if leaves || counts {
                    *replicas.entry(member.node_id).or_default() += 1;
                }
            }
        }
        let received = self.node_reports.received();
        let there =
            nodes.iter().filter(|node| node.membership_status() != MembershipStatus::Removed);
        let report = |node: &NodeDescriptor| {
            let reported = received.reports.get(&node.id()).map(|(_, report)| report.clone());
            let replicas = replicas.get(&node.node_id).copied().unwrap_or(0);
            NodeReport { node_id: node.node_id, replicas, ..reported.unwrap_or_default() }
        };
        there.map(report).collect()
    }

    /// Replicates the change computed from the current registry, unless `change` returns `None`.
    pub(super) async fn change_nodes(
        &self,
        change: impl Fn(&Nodes) -> Result<Option<NodeDescriptor>, RangeError>,
    ) -> Result<(), RangeError> {
        if change(&self.store.nodes())?.is_none() {
            return Ok(());
        }
        let _turn = self.node_reports.turn.lock().await;
        for _ in 0..ATTEMPTS {
            let nodes = self.store.nodes();
            let Some(next) = change(&nodes)? else { return Ok(()) };
            let cluster_version = self.cluster_version(&nodes).0.max(next.cluster_version);
            let next = NodeDescriptor { revision: nodes.revision() + 1, cluster_version, ..next };
            // Time out, so that a stuck proposal does not block other changes.
            let proposed = self.propose(META_RANGE, CommandKind::ChangeNode(next));
            let applied = self.store.clock().timeout(CHANGE_TIMEOUT, proposed).await;
            let Some(applied) = applied else { break };
            if applied? != 0 {
                return Ok(());
            }
        }
        Err(self.store.not_holder(META_RANGE))
    }

    /// Records a node's status report.
    async fn record_report(&self, mut report: NodeReport) -> Result<(), RangeError> {
        if report.node_id == 0 {
            return Err(invalid("report has no node ID"));
        }
        let id = NodeId(report.node_id);
        if self.store.nodes().get(id).is_some_and(|known| !is_same(known, &report)) {
            // The node will see its registry entry and stop (SERVICE-NODES-2).
            return Ok(());
        }
        let now = self.store.clock().monotonic();
        {
            let mut received = self.node_reports.received();
            let served = std::mem::take(&mut report.served);
            served.iter().for_each(|range| received.stats.record_stats(id, range, now));
            for sample in std::mem::take(&mut report.commits).into_iter().take(SAMPLES_MAX) {
                let ranges: Vec<RangeId> = sample.ranges.into_iter().map(RangeId).collect();
                received.affinity.record(id, &ranges, sample.weight, now);
            }
            received.reports.insert(id, (now, report.clone()));
        }
        self.change_nodes(|nodes| {
            let known = nodes.get(id).cloned().unwrap_or_default();
            let next = NodeDescriptor {
                node_id: id.0,
                identity: report.identity,
                address: report.address.clone(),
                build: report.build.clone(),
                locality: report.locality.clone(),
                room: report.room,
                is_slow: report.is_slow,
                silent_since_ms: 0,
                ..known.clone()
            };
            Ok((next != known).then_some(next))
        })
        .await
    }

    /// Registers an empty store as a node. A repeated request gets the same ID.
    async fn admit(&self, newcomer: &NodeReport) -> Result<NodeId, RangeError> {
        if newcomer.identity == 0 {
            return Err(invalid("a store without an identity cannot join"));
        }
        // A single node whose clock went back has written ahead of its clock. The newcomer's
        // uncertainty interval would not cover those writes, so it must ask again later.
        let clock = self.store.clock();
        // A quick restart leaves a lead of some milliseconds, which is not worth a refusal.
        let lead = clock.forwarded_lead();
        if !lead.is_zero() && lead < clock.max_offset() {
            clock.sleep(lead + Duration::from_millis(1)).await;
        }
        let lead = clock.forwarded_lead();
        if !lead.is_zero() {
            tracing::warn!(?lead, "the clock went back: nodes can join when it has caught up");
            return Err(self.store.not_holder(META_RANGE));
        }
        let known = |nodes: &Nodes| {
            nodes.iter().find(|node| node.identity == newcomer.identity).map(|node| {
                match node.membership_status() {
                    MembershipStatus::Removed => Err(invalid(&removed(node.id()))),
                    MembershipStatus::Member | MembershipStatus::Leaving => Ok(node.id()),
                }
            })
        };
        let directory = self.store.shared().directory();
        self.change_nodes(|nodes| {
            let supported = newcomer.supported.unwrap_or_default();
            if let Err(error) = supported.check(self.cluster_version(nodes)) {
                return Err(invalid(&format!("cannot join: {error}")));
            }
            if let Some(known) = known(nodes) {
                return known.map(|_| None);
            }
            if nodes.iter().count() >= NODES_MAX {
                return Err(invalid("the cluster has run out of node IDs"));
            }
            Ok(Some(NodeDescriptor {
                node_id: nodes.next_id(&directory).0,
                identity: newcomer.identity,
                address: newcomer.address.clone(),
                build: newcomer.build.clone(),
                locality: newcomer.locality.clone(),
                ..NodeDescriptor::default()
            }))
        })
        .await?;
        let joined = known(&self.store.nodes());
        let joined = joined.unwrap_or_else(|| Err(self.store.not_holder(META_RANGE)))?;
        // Clear the address of any node that used it before. That node lost its store or will
        // report a new one.
        self.change_nodes(|nodes| {
            let mut others = nodes.iter().filter(|node| node.id() != joined);
            let former =
                others.find(|node| !node.address.is_empty() && node.address == newcomer.address);
            Ok(former.map(|node| NodeDescriptor { address: String::new(), ..node.clone() }))
        })
        .await?;
        tracing::info!(node = %joined, address = newcomer.address, "a node has joined");
        Ok(joined)
    }

    /// Changes a node's membership status.
    async fn change_membership(&self, change: MembershipChange) -> Result<(), RangeError> {
        let id = NodeId(change.node_id);
        let membership_status = MembershipStatus::try_from(change.membership_status)
            .map_err(|_| invalid("unknown node status"))?;
        let directory = self.store.shared().directory();
        let replicas = || {
            let members = directory.from(&[]).flat_map(|range| &range.replicas);
            members.filter(|member| member.node() == id).count()
        };
        self.change_nodes(|nodes| {
            let Some(known) = nodes.get(id) else {
                return Err(invalid(&format!(
                    "there is no {id} in this cluster: see \"meridian node status\""
                )));
            };
            match (known.membership_status(), membership_status) {
                (now, next) if now == next => return Ok(None),
                (MembershipStatus::Removed, _) => return Err(invalid(&removed(id))),
                (MembershipStatus::Member, MembershipStatus::Removed) => {
                    return Err(invalid(&format!("{id} must be decommissioning first")));
                }
                (_, MembershipStatus::Removed) if replicas() > 0 => {
                    let what = format!("{id} still has {} replicas", replicas());
                    return Err(invalid(&what));
                }
                _ => {}
            }
            Ok(Some(NodeDescriptor {
                membership_status: membership_status as i32,
                ..known.clone()
            }))
        })
        .await
    }

    /// Passes a request on to the node that it concerns.
    async fn forward(
        &self,
        node: NodeId,
        request: NodesRequest,
    ) -> Result<NodesAnswer, RangeError> {
        match self.router.ask_node(node, RequestBody::Nodes(request)).await {
            Ok(ResponseBody::Nodes(answer)) => Ok(answer),
            Ok(_) | Err(_) => Err(invalid(&format!("{node} does not answer"))),
        }
    }

    /// Registers unknown nodes that hold replicas, as after bootstrap, and marks silent nodes
    /// (SERVICE-NODES-1). Returns the live nodes, or `None` if it is too early to tell.
    pub(super) async fn live_nodes(
        &self,
        env: &Env,
        policy: &Policy,
    ) -> Result<Option<BTreeSet<NodeId>>, RangeError> {
        let now = env.clock.monotonic();
        let since = *self.node_reports.received().since.get_or_insert(now);
        let silent_after =
            (policy.dead_after / SILENT_PART).clamp(*SILENT_AFTER.start(), *SILENT_AFTER.end());
        let nodes = self.store.nodes();
        let directory = self.store.shared().directory();
        let mut all = BTreeSet::new();
        let seen = Arc::downgrade(&directory);
        if !self.node_reports.received().directory.ptr_eq(&seen) {
            let members = directory.from(&[]).flat_map(|range| &range.replicas);
            all.extend(members.map(Replica::node).filter(|id| nodes.get(*id).is_none()));
        }
        if all.is_empty() {
            self.node_reports.received().directory = seen;
        }
        all.extend(nodes.iter().map(NodeDescriptor::id));
        let mut there = BTreeSet::new();
        for id in all {
            let last_report_at = self.node_reports.received().reports.get(&id).map(|(at, _)| *at);
            let silence = now.saturating_sub(last_report_at.unwrap_or(since));
            if last_report_at.is_some() && silence <= THERE_FOR {
                there.insert(id);
            }
            let silent_since = env.clock.now().saturating_sub(silence).wall_ms();
            self.change_nodes(|nodes| {
                let Some(known) = nodes.get(id) else {
                    return Ok(Some(NodeDescriptor { node_id: id.0, ..Default::default() }));
                };
                let is_news = known.silent_since_ms == 0
                    && known.membership_status() != MembershipStatus::Removed
                    && silence > silent_after;
                let silent = NodeDescriptor { silent_since_ms: silent_since, ..known.clone() };
                Ok(is_news.then_some(silent))
            })
            .await?;
        }
        Ok((now.saturating_sub(since) >= THERE_FOR).then_some(there))
    }

    /// Reports this node's status periodically and fetches registry changes. `own` has the static
    /// fields.
    pub async fn presence_loop(self, env: Env, own: NodeReport) {
        let mut tally = StatsReporter::default();
        let mut learned_revision = 0;
        loop {
            let commits = self.router.take_commits();
            let report = NodeReport { commits, ..tally.report(&self.store, &own) };
            let request = NodesRequest {
                known_revision: self.store.nodes().revision(),
                operation: Some(NodeOperation::Report(report)),
                ..NodesRequest::default()
            };
            let mut answer = self.report_through_delegate(&env, &request).await;
            let is_delegated = answer.is_some();
            if !is_delegated {
                // On failure, retry in the next round.
                answer = self.router.nodes(request).await.ok();
            }
            tally.note_receiver_epoch(answer.as_ref().map(|answer| answer.node_reports));
            if let Some(answer) = answer {
                self.store.learn_nodes(answer.nodes);
            }
            let nodes = self.store.nodes();
            if let Some(entry) = nodes.get(env.node_id).filter(|entry| !is_same(entry, &own)) {
                let what = match entry.membership_status() {
                    MembershipStatus::Removed => removed(env.node_id),
                    MembershipStatus::Member | MembershipStatus::Leaving => {
                        format!("node ID {} belongs to a different store", env.node_id)
                    }
                };
                self.store.shared().fail(Failure::new(FailureKind::Removed, what));
                return;
            }
            if nodes.revision() != learned_revision {
                learned_revision = nodes.revision();
                env.regions.learn(env.node_id, &own.locality, &nodes);
            }
            self.router.prefetch();
            self.adopt_version(&nodes).await;
            match is_delegated {
                // The delegate sets the pace. The next report must reach it before its next round.
                true => env.clock.sleep(REPORT_INTERVAL / 2).await,
                false => env.clock.pace(REPORT_INTERVAL).await,
            }
        }
    }
}

/// Returns true if the report matches a registered node that has not been removed.
fn is_same(known: &NodeDescriptor, report: &NodeReport) -> bool {
    let is_it = known.identity == 0 || known.identity == report.identity;
    is_it && known.membership_status() != MembershipStatus::Removed
}

fn removed(node: NodeId) -> String {
    format!("{node} was decommissioned, and is not a node of this cluster any more")
}

fn to_range_error(error: SendError) -> RangeError {
    match error {
        SendError::Invalid(message) => invalid(&message),
        error => RangeError {
            reason: RangeErrorReason::Unavailable as i32,
            message: error.to_string(),
            ..RangeError::default()
        },
    }
}
