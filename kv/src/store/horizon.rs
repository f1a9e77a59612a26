//! The commit horizon: a timestamp at or above every commit that has taken effect.
//!
//! A reader at the horizon needs no uncertainty interval. It could reach the same state by waiting
//! for the maximum clock offset; polling the nodes takes one round trip instead.
//!
//! - H1. A node reports the highest timestamp at which it has proposed a write. Its clock would not
//!   do, because a commit can be ahead of every clock. A restarted node has forgotten its writes,
//!   so it does not report before they are more than the maximum offset old.
//! - H2. The poll includes every node that a report names.
//! - H3. Nodes may fail to report only if no reporting node has heard from them recently and they
//!   are too few to be a majority of any range. They cannot have committed anything since then, and
//!   every report covers older commits.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;

use crate::clock::Timestamp;
use crate::env::Env;
use crate::ids::NodeId;
use crate::mutant::Mutant;
use crate::range::descriptor::RangeDescriptor;
use crate::range::nodes::MembershipStatus;
use crate::rpc::{HorizonReport, RequestBody, ResponseBody, RpcRequest};
use crate::store::handle::StoreHandle;
use crate::store::shared::Shared;

/// A node counts as recently heard for this long plus twice the maximum offset. Changes to
/// placement rules reach every node within this time.
const RECENT: Duration = Duration::from_secs(2);

/// Polls the nodes for one gateway. Concurrent callers share a poll.
#[derive(Default)]
pub(crate) struct HorizonPoller {
    polls_started: AtomicU64,
    /// The number and result of the last completed poll. Locked while a poll runs.
    last: tokio::sync::Mutex<(u64, Option<Timestamp>)>,
}

impl HorizonPoller {
    /// The result of a poll that started after this call.
    pub(crate) async fn horizon(
        &self,
        env: &Env,
        shared: &Shared,
        meta: &RangeDescriptor,
    ) -> Option<Timestamp> {
        let outdated = self.polls_started.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if last.0 <= outdated {
            let number = self.polls_started.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, poll(env, shared, meta).await);
        }
        last.1
    }
}

async fn poll(env: &Env, shared: &Shared, meta: &RangeDescriptor) -> Option<Timestamp> {
    let mut reports = vec![report(env, shared)?];
    let (mut asked, mut missing) = (BTreeSet::from([env.node_id.0]), Vec::new());
    loop {
        let named = reports
            .iter()
            .flat_map(|report| report.recent_peers.iter().chain(&report.silent_peers));
        let named = named.copied().chain(meta.replicas.iter().map(|replica| replica.node_id));
        let nodes: Vec<u64> = named.filter(|node| asked.insert(*node)).collect();
        if nodes.is_empty() {
            return combine(&reports, &missing);
        }
        let answers = join_all(nodes.iter().map(|node| ask(env, NodeId(*node)))).await;
        for (node, answer) in nodes.into_iter().zip(answers) {
            match answer {
                Some(report) => reports.push(report),
                None => missing.push(node),
            }
        }
    }
}

async fn ask(env: &Env, node: NodeId) -> Option<HorizonReport> {
    let call = env.transport.call(node, RpcRequest { body: Some(RequestBody::Horizon(())) });
    match env.clock.timeout(env.clock.max_offset(), call).await?.ok()?.body? {
        ResponseBody::Horizon(report) => Some(report),
        _ => None,
    }
}

/// Returns the highest reported timestamp if only a silent minority is missing (H3).
fn combine(reports: &[HorizonReport], missing: &[u64]) -> Option<Timestamp> {
    let tolerated = reports.iter().filter_map(|report| report.tolerated).min().unwrap_or(0);
    let is_recent = |node| reports.iter().any(|report| report.recent_peers.contains(node));
    if missing.len() as u64 > tolerated || missing.iter().any(is_recent) {
        return None;
    }
    reports.iter().map(|report| Timestamp::from_raw(report.latest)).max()
}

fn report(env: &Env, shared: &Shared) -> Option<HorizonReport> {
    let (clock, now) = (&env.clock, env.clock.now());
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
    silent_peers.retain(|node| *node != env.node_id && !recent_peers.contains(node));
    Some(HorizonReport {
        latest: latest.raw(),
        // This walks the directory, so it is skipped while all nodes are up.
        tolerated: if silent_peers.is_empty() { None } else { largest_minority(shared) },
        recent_peers: recent_peers.iter().map(|node| node.0).collect(),
        silent_peers: silent_peers.iter().map(|node| node.0).collect(),
    })
}

/// The largest number of nodes that is a minority of every range, if this node has the directory.
/// The directory can lag, so this also counts the sizes to which placement may be shrinking ranges.
fn largest_minority(shared: &Shared) -> Option<u64> {
    let (directory, rules, nodes) = (shared.directory(), shared.zone_configs()?, shared.nodes());
    let present = directory.from(&[]).map(|range| range.voters().count()).min()?;
    let staying =
        nodes.iter().filter(|node| node.membership_status() == MembershipStatus::Member).count();
    // No nodes are registered where placement is off.
    let possible = if nodes.revision() == 0 { present } else { staying };
    Some(present.min(possible).min(rules.fewest_voters()).saturating_sub(1) as u64 / 2)
}

impl StoreHandle {
    /// Answers another node's poll.
    pub(crate) fn horizon_report(&self) -> Option<HorizonReport> {
        report(&self.env, &self.shared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_silent_minority_may_be_missing() {
        let horizon = |tolerated, missing: &[u64]| {
            let first =
                HorizonReport { latest: 7, recent_peers: vec![2], silent_peers: vec![], tolerated };
            let second =
                HorizonReport { latest: 9, recent_peers: vec![1, 3], ..HorizonReport::default() };
            combine(&[first, second], missing).map(Timestamp::raw)
        };
        assert_eq!(horizon(None, &[]), Some(9));
        assert_eq!(horizon(Some(1), &[4]), Some(9));
        assert_eq!(horizon(Some(1), &[3]), None, "it may have committed through node 2");
        assert_eq!(horizon(Some(1), &[4, 5]), None, "they may be a majority");
        assert_eq!(horizon(None, &[4]), None, "the sizes of ranges are unknown");
    }
}
