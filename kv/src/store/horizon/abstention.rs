//! Lets polls leave out a slow node that has given its leases away (HORIZON-6).
//!
//! Every node asks the slow ones for a report twice a second. A report that comes with a promise
//! stands in for the node until the promise ends.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use super::unpacked;
use crate::clock::Timestamp;
use crate::env::Env;
use crate::ids::NodeId;
use crate::rpc::{HorizonReport, RequestBody, ResponseBody, RpcRequest};
use crate::store::handle::StoreHandle;
use crate::store::shared::{Shared, SharedRef};

impl StoreHandle {
    /// Promises to use no lease before the returned time, if this node is slow and not needed.
    pub(super) fn abstain(&self) -> Option<Timestamp> {
        if !self.shared.is_slow() {
            return None;
        }
        let now = self.env.clock.now();
        let offset = self.env.clock.max_offset();
        let supports = self.shared.supports();
        let nodes: Vec<_> = supports.neighbours().iter().copied().chain([self.node()]).collect();
        // The promise ends by the durable clock bound, which a restart awaits (CLOCK-BOUND-2).
        let until = supports.limited(now.saturating_add(self.support_duration + offset));
        let until = until.saturating_sub(offset);
        drop(supports);
        if !self.shared.is_healthy_majority(nodes.into_iter()) {
            return None;
        }
        // A request that finds a later lease in the table also finds the promise.
        let table = self.shared.table();
        (table.leases_of(self.holder) == 0).then(|| {
            self.shared.health.abstains_until.fetch_max(until.raw(), Ordering::SeqCst);
            until
        })
    }

    /// Returns true if this process has promised to use no lease at `now`.
    pub(in crate::store) fn abstains(&self, now: Timestamp) -> bool {
        now.raw() < self.shared.health.abstains_until.load(Ordering::SeqCst)
    }

    /// Like [`Self::abstains`], but includes what the node may have promised before a restart.
    pub(in crate::store) fn may_abstain(&self) -> bool {
        let clock = &self.env.clock;
        let now = self.env.clock.now();
        self.abstains(now) || now < clock.restart_bound()
    }
}

/// Returns a node's last report, if the node cannot have proposed a write since.
pub(super) fn report_of(env: &Env, shared: &Shared, node: NodeId) -> Option<HorizonReport> {
    let reports = shared.health.abstentions();
    let report = reports.get(&node)?;
    let its_clock = env.clock.now().saturating_add(env.clock.max_offset());
    (its_clock.raw() < report.abstains_until).then(|| report.clone())
}

/// Asks each slow node for a new report, in the background.
pub(in crate::store) fn collect_abstentions(env: &Env, shared: &SharedRef) {
    // The registry also names the nodes that are no neighbours, but later.
    let mut slow = BTreeSet::from_iter(shared.health.peers_with(|peer| peer.is_slow));
    let nodes = shared.nodes();
    let listed = nodes.iter().filter(|node| node.is_slow && node.silent_since_ms == 0);
    slow.extend(listed.map(|node| node.id()).filter(|node| *node != env.node_id));
    for node in slow {
        let call = env.transport.call(node, RpcRequest { body: Some(RequestBody::Horizon(())) });
        let clock = env.clock.clone();
        let shared = shared.clone();
        let collect = async move {
            let answer = clock.timeout(super::RECENT, call).await.and_then(Result::ok);
            if let Some(ResponseBody::Horizon(report)) = answer.and_then(|answer| answer.body)
                && let Some(report) = unpacked(report)
            {
                let mut reports = shared.health.abstentions();
                let known = reports.entry(node).or_default();
                if report.abstains_until > known.abstains_until {
                    *known = report;
                }
            }
        };
        env.tasks.spawn_urgent("abstention", Box::pin(collect));
    }
}
