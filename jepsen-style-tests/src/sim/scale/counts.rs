//! Reads the nodes' counters, and reports how much they grew.

use std::collections::BTreeMap;

use kv::ids::RangeId;
use kv::range::bootstrap::DATA_PREFIX;
use kv::store::stats;

use crate::sim::cluster::Cluster;

/// One node's work during a measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Evaluations by its replicas.
    pub requests: u64,
    /// Requests to other nodes.
    pub calls: u64,
    /// Messages sent or received.
    pub messages: u64,
    /// The size of those messages.
    pub bytes: u64,
    /// Raft entries applied.
    pub entries: u64,
    /// Syncs of the Raft log.
    pub syncs: u64,
    /// Leases at the end.
    pub leases: u64,
}

/// The result of a measurement.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Committed transactions.
    pub transactions: u64,
    /// The work of each node, in the order of IDs.
    pub nodes: Vec<Counts>,
    /// Evaluations by each range below the data.
    pub system_requests: BTreeMap<RangeId, u64>,
}

impl Report {
    /// Returns the largest count of any node.
    pub fn busiest(&self, of: fn(&Counts) -> u64) -> f64 {
        self.nodes.iter().map(of).max().unwrap_or(0) as f64
    }

    /// Returns the sum over all nodes.
    pub fn total(&self, of: fn(&Counts) -> u64) -> f64 {
        self.nodes.iter().map(of).sum::<u64>() as f64
    }

    /// Returns the busiest node's count over the mean.
    pub fn imbalance(&self, of: fn(&Counts) -> u64) -> f64 {
        self.busiest(of) * self.nodes.len() as f64 / self.total(of)
    }

    /// Returns the largest share of all requests that one system range evaluated.
    pub fn system_share(&self) -> f64 {
        let most = self.system_requests.values().max().copied().unwrap_or(0);
        most as f64 / self.total(|node| node.requests)
    }
}

/// A node's counters since its start.
#[derive(Default)]
struct NodeCounters {
    counts: Counts,
    requests: BTreeMap<RangeId, u64>,
    system: Vec<RangeId>,
}

/// The counters of all nodes at one time.
pub(super) struct Counters(Vec<NodeCounters>);

impl Counters {
    pub(super) fn read(cluster: &Cluster) -> Counters {
        let of = |id| {
            let (node, _) = cluster.node(id)?;
            let (totals, traffic) = (stats::totals(node.store()), cluster.network.traffic(id));
            let counts = Counts {
                requests: 0,
                calls: traffic.calls,
                messages: traffic.messages,
                bytes: traffic.bytes,
                entries: totals.entries_applied,
                syncs: totals.log_syncs,
                leases: totals.leases,
            };
            let mut system = node.store().descriptors();
            system.retain(|range| range.start.first() < Some(&DATA_PREFIX));
            let system = system.iter().map(|range| range.id()).collect();
            let requests = stats::requests(node.store()).into_iter().collect();
            Some(NodeCounters { counts, requests, system })
        };
        Counters(cluster.ids().into_iter().map(|id| of(id).unwrap_or_default()).collect())
    }

    /// Reports the work since these counters were read.
    pub(super) fn growth(&self, cluster: &Cluster) -> Report {
        let mut report = Report::default();
        for (new, old) in Counters::read(cluster).0.iter().zip(&self.0) {
            // A replica's counter leaves with it, so the differences are taken by range.
            let mut requests = 0;
            for (range, count) in &new.requests {
                let added = count.saturating_sub(old.requests.get(range).copied().unwrap_or(0));
                requests += added;
                if new.system.contains(range) {
                    *report.system_requests.entry(*range).or_default() += added;
                }
            }
            let added = |of: fn(&Counts) -> u64| of(&new.counts).saturating_sub(of(&old.counts));
            report.nodes.push(Counts {
                requests,
                calls: added(|node| node.calls),
                messages: added(|node| node.messages),
                bytes: added(|node| node.bytes),
                entries: added(|node| node.entries),
                syncs: added(|node| node.syncs),
                leases: new.counts.leases,
            });
        }
        report
    }
}
