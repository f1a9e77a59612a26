//! A store's statistics, for metrics and the console. All come from this node's memory, so they
//! are available without a quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::engine::{DiskSpace, EngineStats};
use crate::ids::{NodeId, RangeId, ReplicaId};
use crate::placement::Usage;
use crate::range::bootstrap::META_RANGE;
use crate::range::descriptor::RangeDescriptor;
use crate::range::nodes::{DiskStatus, MembershipStatus};
use crate::store::damage::damaged_ranges;
use crate::store::handle::StoreHandle;
use crate::store::large_cluster;
use crate::store::shared::Published;

/// Peers send clock readings twice a second. One that is silent for this long is unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(2_500);

/// Values that cost the same for any number of ranges. Counters start when the store opens.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// Local replicas.
    pub replicas: u64,
    /// Ranges whose latest lease is this process's.
    pub leases: u64,
    /// Uncompressed bytes of all versions in local replicas.
    pub bytes: u64,
    /// Log positions by which local replicas have advanced.
    pub entries_applied: u64,
    /// Times that a local replica learned of a new leader.
    pub leader_changes: u64,
    /// Times that a local replica saw its range's lease pass to another process.
    pub lease_changes: u64,
    /// Bytes of entries written to the Raft log.
    pub log_bytes: u64,
    /// Syncs of the Raft log.
    pub log_syncs: u64,
    /// The time that those syncs took.
    pub log_sync_micros: u64,
    /// The disk does not complete operations.
    pub is_stalled: bool,
    /// Free space is below the reserve.
    pub is_full: bool,
    /// The resource in which this node is much slower than the others, if any.
    pub slow: Option<&'static str>,
    /// The node is shedding its leases.
    pub is_draining: bool,
    /// Damaged files and differences between replicas that this node has found.
    pub damage_found: u64,
    /// Files repaired in place, and replicas refilled.
    pub damage_repaired: u64,
    /// Time since the last complete check, or since the first began.
    pub check_age: Duration,
}

/// A range's replication state as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RangeHealth {
    /// No majority of its voters is reachable.
    Unavailable,
    /// A voter is unreachable, or the cluster has room for a voter that the range lacks.
    UnderReplicated,
    /// Neither of these.
    Healthy,
}

/// A range as this node sees it.
#[derive(Clone, Debug)]
pub struct RangeStats {
    /// Its span and replicas.
    pub descriptor: Arc<RangeDescriptor>,
    /// The Raft leader, if known.
    pub leader: Option<NodeId>,
    /// The holder of the latest lease, which may have expired.
    pub leaseholder: Option<NodeId>,
    /// The local replica's applied index.
    pub applied_index: u64,
    /// Uncompressed bytes of all versions.
    pub bytes: u64,
    /// Its replication state.
    pub health: RangeHealth,
    /// This node counts the range, so that sums over all nodes count it once: it is the leader or,
    /// without a reachable leader, the reachable voter with the lowest ID.
    pub is_counted_here: bool,
}

/// Returns the store's totals.
pub fn totals(store: &StoreHandle) -> Totals {
    let shared = &store.shared;
    let log = &store.shared.log_counters;
    let table = shared.table();
    let checked_ms = shared.scrub.completed_ms.load(Ordering::Relaxed);
    Totals {
        replicas: table.len() as u64,
        leases: table.leases_of(store.holder),
        bytes: table.bytes(),
        entries_applied: table.entries_applied,
        leader_changes: table.leader_changes,
        lease_changes: table.lease_changes,
        log_bytes: log.bytes.load(Ordering::Relaxed),
        log_syncs: log.syncs.load(Ordering::Relaxed),
        log_sync_micros: log.sync_micros.load(Ordering::Relaxed),
        is_stalled: shared.disk.is_suspected(),
        is_full: shared.room() != DiskStatus::Enough,
        slow: shared.health.speed().slow,
        is_draining: store.is_draining(),
        damage_found: shared.damage.found.load(Ordering::Relaxed),
        damage_repaired: shared.damage.repaired.load(Ordering::Relaxed),
        check_age: Duration::from_millis(
            (store.clock().now_us() / 1_000).saturating_sub(checked_ms),
        ),
    }
}

/// Counts the local replicas that have lost data and await a refill.
pub fn damaged_replicas(store: &StoreHandle) -> u64 {
    damaged_ranges(&store.shared).len() as u64
}

/// Returns the state of the engine and its disk. Blocks if the disk does.
pub fn storage(store: &StoreHandle) -> (EngineStats, Option<DiskSpace>) {
    (store.engine.stats(), store.engine.space())
}

/// Returns this node and the peers that it has recently heard from.
pub fn reachable(store: &StoreHandle) -> BTreeSet<NodeId> {
    let mut up = BTreeSet::from([store.node()]);
    up.extend(store.clock().peers_seen_within(UNREACHABLE_AFTER));
    if let Some(tree) = large_cluster::tree(&store.env, &store.shared) {
        // Other nodes than neighbours pause between their keepalives.
        let distant = store.clock().peers_seen_within(UNREACHABLE_AFTER + tree.pause());
        let supports = store.shared.supports();
        up.extend(distant.into_iter().filter(|peer| !supports.neighbours().contains(peer)));
    }
    up
}

/// Returns the number of requests since the last call, and a uniform sample of their first keys.
pub fn take_key_sample(store: &StoreHandle) -> (u64, Vec<Vec<u8>>) {
    store.shared.key_sample.take()
}

/// Returns all evaluations that each local replica has begun as leaseholder.
pub fn requests(store: &StoreHandle) -> Vec<(RangeId, u64)> {
    store.shared.table().iter().map(|(range, state)| (range, state.tracker.begun())).collect()
}

/// Returns the requests of each local replica that the key sample counts. Both omit the store's own
/// commands, change feeds, and requests that only continue a wait.
pub fn traffic(store: &StoreHandle) -> Vec<(RangeId, u64)> {
    let table = store.shared.table();
    table.iter().map(|(range, state)| (range, state.load.requests.total())).collect()
}

/// Returns the counters from which placement estimates the load of each range that is leased here.
pub fn usage(store: &StoreHandle) -> Vec<(RangeId, Usage)> {
    let (served, _) = store.served(RangeId(0), usize::MAX);
    served.into_iter().map(|counts| (counts.range, counts.usage)).collect()
}

/// Describes the local replicas. The node that counts the meta range adds the directory's ranges
/// that have no reachable voter, because no other node can count them.
pub fn ranges(store: &StoreHandle) -> Vec<RangeStats> {
    let shared = &store.shared;
    let up = reachable(store);
    let local: Vec<Arc<Published>> = shared.table().by_key().cloned().collect();
    let zones = shared.zone_configs();
    let default = shared.default_zone_config();
    let nodes = store.nodes();
    let members = nodes.iter().filter(|node| node.membership_status() == MembershipStatus::Member);
    let members = members.count();
    let first_voter = |range: &RangeDescriptor| {
        range.voters().map(|voter| voter.node()).filter(|node| up.contains(node)).min()
    };
    let describe = |state: &Arc<Published>| {
        let range = &*state.descriptor;
        let wanted = zones.as_ref().map_or(&default, |zones| zones.of(&range.start)).votes();
        let leader = state.leader.and_then(|id| range.node_of(id));
        let counter = leader.filter(|node| up.contains(node)).or_else(|| first_voter(range));
        RangeStats {
            descriptor: state.descriptor.clone(),
            leader,
            leaseholder: state.lease.as_ref().map(|lease| NodeId(lease.node_id)),
            applied_index: state.applied_index,
            bytes: state.size.total(),
            health: health(range, &up, members.min(wanted)),
            is_counted_here: counter == Some(store.node()),
        }
    };
    let mut all: Vec<RangeStats> = local.iter().map(describe).collect();
    if counts_meta_range(&all) {
        let directory = shared.directory();
        let lost = directory.from(&[]).filter(|range| first_voter(range).is_none());
        all.extend(lost.map(|range| RangeStats {
            descriptor: Arc::new(range.clone()),
            leader: None,
            leaseholder: None,
            applied_index: 0,
            bytes: 0,
            health: RangeHealth::Unavailable,
            is_counted_here: true,
        }));
    }
    all
}

/// Returns the number of ranges in the directory, if this node counts the meta range among `ranges`.
/// A sum of the nodes' counts can be wrong while they disagree about a range's leader.
pub fn cluster_ranges(store: &StoreHandle, ranges: &[RangeStats]) -> Option<u64> {
    counts_meta_range(ranges).then(|| store.shared.directory().len() as u64)
}

fn counts_meta_range(ranges: &[RangeStats]) -> bool {
    ranges.iter().any(|range| range.is_counted_here && range.descriptor.id() == META_RANGE)
}

/// Classifies a range that could have `possible` voters.
fn health(range: &RangeDescriptor, up: &BTreeSet<NodeId>, possible: usize) -> RangeHealth {
    let conf = range.conf_state();
    let live = |voters: &[u64]| {
        let nodes = voters.iter().filter_map(|id| range.node_of(ReplicaId(*id)));
        nodes.filter(|node| up.contains(node)).count()
    };
    let has_quorum = |voters: &[u64]| voters.is_empty() || live(voters) * 2 > voters.len();
    // Placement keeps the number of voters odd.
    let target = possible.saturating_sub(usize::from(possible.is_multiple_of(2)));
    if !has_quorum(&conf.voters) || !has_quorum(&conf.voters_outgoing) {
        RangeHealth::Unavailable
    } else if live(&conf.voters) < target.max(conf.voters.len()) {
        RangeHealth::UnderReplicated
    } else {
        RangeHealth::Healthy
    }
}
