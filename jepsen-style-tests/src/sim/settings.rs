//! Settings derived from a seed: low limits, short timeouts and network latencies.

use std::ops::Range;
use std::time::Duration;

use kv::env::Rng;
use kv::ids::NodeId;
use kv::placement::Policy;
use kv::store::StoreConfig;
use kv::version::{ClusterVersion, VersionRange};
use txn::db::Config;
use txn::garbage::GarbageConfig;

use crate::generator::GeneratorConfig;
use crate::rng::SeedRng;
use crate::sim::wan;

/// The nodes that suffer faults and serve most clients. Each starts with a replica of every range.
pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// With the spare ones: replicas go there, and come back.
pub const ALL: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];

/// Row count from which an eligible delete uses a range tombstone in every seed ([`txn_config`]).
pub(super) const TOMBSTONE_ROWS: u64 = 5;

/// The last two in each group of this many seeds are long: one KV, one SQL.
const LONG_AMONG: u64 = 32;

/// True iff a seed has a [night](super::night), and the bounds and times of production.
pub fn is_long(seed: u64) -> bool {
    seed % LONG_AMONG >= LONG_AMONG - 2
}

/// Maps each seed to a different one with production settings.
pub(crate) fn production_seed(seed: u64) -> u64 {
    seed.wrapping_mul(LONG_AMONG) + (LONG_AMONG - 1)
}

/// Each node's latency to a central point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Distances([Duration; ALL.len()]);

impl Distances {
    /// Draws latencies: all nodes are local in half of the seeds, one is remote in a quarter, and
    /// all in a quarter. Slow messages are more likely to overlap faults.
    pub(crate) fn of_seed(seed: u64) -> Self {
        let rng = SeedRng::stream(seed, "distances", 0);
        let mut from_middle = [Duration::ZERO; ALL.len()];
        match rng.below(4) {
            0 => {
                let far = rng.below(NODES.len() as u64) as usize;
                from_middle[far] = Duration::from_millis(rng.between(5, 30));
            }
            1 => from_middle.fill_with(|| Duration::from_millis(rng.between(1, 12))),
            _ => {}
        }
        Distances(from_middle)
    }

    /// Makes every node remote.
    pub(super) fn apart(seed: u64) -> Self {
        let rng = SeedRng::stream(seed, "distances", 1);
        Distances([(); ALL.len()].map(|()| Duration::from_millis(rng.between(5, 20))))
    }

    /// How much longer a message takes between two nodes than it would in one building.
    pub(super) fn between(&self, one: NodeId, other: NodeId) -> Duration {
        let of =
            |node| ALL.iter().position(|id| *id == node).map_or(Duration::ZERO, |at| self.0[at]);
        of(one) + of(other)
    }

    /// Returns the largest added latency between two nodes.
    pub(super) fn longest(mut self) -> Duration {
        self.0.sort();
        self.0.iter().rev().take(2).sum()
    }
}

/// Returns the gateways. A third of the seeds, and all strict ones, include nodes without replicas,
/// which only see other clocks through their own requests.
pub(super) fn gateways(seed: u64, strict: bool) -> &'static [NodeId] {
    let all = strict || SeedRng::stream(seed, "gateways", 0).below(3) == 0;
    if all { &ALL } else { &NODES }
}

/// In a third of the seeds messages do not move clocks.
pub(super) fn keeps_clocks_apart(seed: u64) -> bool {
    !is_long(seed) && SeedRng::stream(seed, "clocks apart", 0).below(3) == 0
}

/// Returns the per-mille chance of yielding at a preemption point; zero in half of the seeds.
pub fn preemptions_per_mille(seed: u64) -> u16 {
    *SeedRng::stream(seed, "preemptions", 0).pick(&[0, 0, 0, 5, 30, 100])
}

/// How long a sync of a node's disk takes. One disk in twelve is slow.
pub(super) fn sync_latency(seed: u64, node: NodeId) -> Range<Duration> {
    let is_slow = SeedRng::stream(seed, "slow disk", node.0).below(12) == 0;
    Duration::from_micros(200)..Duration::from_millis(if is_slow { 40 } else { 3 })
}

/// Returns the operation mix. In a quarter of the seeds, some locks outlast a lease.
pub(super) fn generator_config(seed: u64) -> GeneratorConfig {
    let has_long_locks = SeedRng::stream(seed, "long locks", 0).below(4) == 0;
    let long_locks_permille = if has_long_locks { 3 } else { 0 };
    GeneratorConfig { long_locks_permille, ..GeneratorConfig::default() }
}

/// Returns the transaction limits. In half of the seeds, most transactions flush writes before
/// commit. Some have small batches, or records too small to list their keys.
pub(super) fn txn_config(seed: u64) -> Config {
    let rng = SeedRng::stream(seed, "settings", 0);
    let mut config = Config::default();
    if is_long(seed) {
        return config;
    }
    if rng.below(2) == 0 {
        config.flush_keys = rng.below(3) as usize;
    }
    if rng.below(4) == 0 {
        config.batch_requests = 1 + rng.below(3) as usize;
    }
    if rng.below(4) == 0 {
        config.max_record_bytes = 20;
    }
    if rng.below(4) == 0 {
        config.max_read_spans = 3;
    }
    if rng.below(2) == 0 {
        // Force evictions from the timestamp cache.
        config.memory.read_spans = 10 + rng.below(60) as usize;
    }
    if rng.below(2) == 0 {
        config.memory.dead_keys = 2 + rng.below(4) as usize;
    }
    let chunks = SeedRng::stream(seed, "column cache", 0);
    if chunks.below(2) == 0 {
        // Push short scans down, and evict chunks on some seeds.
        config.memory.chunk_rows = 2 + chunks.below(7) as u32;
        config.memory.column_bytes = 8 << (10 + chunks.below(8));
    }
    let list = SeedRng::stream(seed, "recent writes", 0);
    if list.below(2) == 0 {
        // Evict listed writes, and drop spans that have several intents.
        config.memory.recent_write_bytes = 1 << (10 + list.below(3));
    }
    let runs = SeedRng::stream(seed, "sorted runs", 0);
    if runs.below(3) > 0 {
        // Send flushed writes, and resolve their intents, as sorted runs.
        config.memory.run_keys = 1 + runs.below(2) as usize;
    }
    let locks = SeedRng::stream(seed, "lock table", 0);
    if locks.below(4) == 0 {
        // Store and spill row locks.
        config.memory.lock_keys = 24 + locks.below(40) as usize;
        config.max_locks = 4 + locks.below(20) as usize;
    }
    if seed % 7 >= 4 {
        // Hold the answers to carried cleanup requests, as real nodes do (DEFERRED-5).
        config.memory.cleanup_answer_period = Duration::from_millis(30);
    }
    let looks = SeedRng::stream(seed, "looks for intents", 0);
    if looks.below(2) == 0 {
        // Check often whether a range is free of intents.
        config.memory.reads_unlooked = 1 + looks.below(20);
    }
    if rng.below(3) == 0 {
        // Shorter than most faults, so other transactions must clean up.
        config.cleanup_timeout = Duration::from_millis(100 + rng.below(2_000));
    }
    if rng.below(4) == 0 {
        // Some commits take two phases.
        config.staged_writes = rng.below(3) as usize;
    }
    let times = SeedRng::stream(seed, "times", 0);
    if times.below(3) == 0 {
        // Make in-flight requests time out and lock waiters poll often.
        config.op_timeout = Duration::from_millis(times.between(2_000, 10_000));
        config.lock_poll = Duration::from_millis(times.between(10, 300));
        config.heartbeat_interval = Duration::from_millis(times.between(100, 2_000));
    }
    // Use range tombstones even for a few rows.
    config.erase_from = 1 + rng.below(TOMBSTONE_ROWS) as usize;
    config
}

/// Returns the store settings. Some seeds close timestamps of running transactions. Half have short
/// logs, so a returning node needs slow, multi-part snapshots.
pub fn store_config(seed: u64) -> StoreConfig {
    let rng = SeedRng::stream(seed, "store settings", 0);
    let mut config = StoreConfig::recommended();
    if is_long(seed) {
        return config;
    }
    if rng.below(6) == 0 {
        config.closed_lag = Duration::from_millis(rng.below(200));
    }
    // In a third of them ranges are small, and split by themselves.
    if rng.below(3) == 0 {
        config.range_bytes_max = 16_000 << rng.below(5);
        // In half of those, a range of that size has several segments.
        config.segments_max = *SeedRng::stream(seed, "segments", 0).pick(&[1, 4]);
        config.range_bytes_max /= config.segments_max;
        config.split_interval = Duration::from_millis(200 + rng.below(3_000));
        config.range_requests_max = rng.below(3) * 300;
        config.load_split = kv::tuning::LoadSplit::Always;
    }
    if rng.below(2) == 0 {
        config.log_entries_max = 10 + rng.below(60);
        config.log_bytes_max = 1 << (15 + rng.below(6));
        config.log_budget_bytes = *SeedRng::stream(seed, "log budget", 0).pick(&[0, 0, 0, 1 << 20]);
        config.snapshot_part_bytes = 1_000 << rng.below(6);
        config.snapshot_bytes_per_second = 1_000_000 << rng.below(4);
    }
    // In a third of them leases, elections and the engine's syncs have other times.
    let times = SeedRng::stream(seed, "store times", 0);
    if times.below(3) == 0 {
        let longer = Duration::from_millis(times.below(2_000));
        let quarter = Duration::from_millis(250);
        config.lease_duration = config.lease_duration - quarter + longer;
        config.support_duration = config.lease_duration - quarter;
        config.tick = Duration::from_millis(times.between(30, 120));
        config.sync_interval = Duration::from_millis(times.between(20, 2_000));
    }
    // In half of the seeds, append batching starts at a lower load than in production.
    let append_batcher = SeedRng::stream(seed, "thrift", 0);
    if append_batcher.below(2) == 0 {
        config.append_batch_period = Duration::from_millis(append_batcher.between(10, 80));
    }
    // In half of the seeds, the apply loop applies every entry, so all certain ones are
    // acknowledged first.
    if SeedRng::stream(seed, "small entries", 0).below(2) == 0 {
        config.small_entry_bytes = 0;
    }
    // In a third, commits are gathered at a lower load than in production.
    let gathering = SeedRng::stream(seed, "commit window", 0);
    if gathering.below(3) == 0 {
        config.commit_window = Duration::from_millis(gathering.between(10, 40));
    }
    // In most seeds, ranges quiesce between writes.
    if rng.below(4) > 0 {
        config.quiesce_after = Duration::from_millis(100 + rng.below(1_000));
    }
    // In half of the seeds, consistency checks run during the load.
    if rng.below(2) == 0 {
        config.check_interval = Duration::from_millis(2_000 + rng.below(10_000));
    }
    // In half of the seeds, small ranges merge regardless of load.
    if rng.below(2) == 0 {
        config.merge_interval = Duration::from_millis(200 + rng.below(5_000));
        config.merge_requests_max = u64::MAX;
    }
    // In a third of the seeds, the cluster counts as large.
    if SeedRng::stream(seed, "fan-out", 0).below(3) == 0 {
        config.fan_out = 2;
    }
    config
}

/// Returns the GC settings. Half of the seeds collect within seconds, under running transactions.
pub(super) fn garbage_config(seed: u64) -> GarbageConfig {
    let rng = SeedRng::stream(seed, "garbage settings", 0);
    if is_long(seed) || rng.below(2) == 0 {
        return GarbageConfig::default();
    }
    let age = Duration::from_millis(3_500 + rng.below(12_000));
    let abandoned_after = Duration::from_millis(6_000 + rng.below(20_000));
    GarbageConfig { abandoned_after, ..GarbageConfig::with_age(age) }
}

/// Ranges are as large as by default, and old versions outlast the seed.
pub fn keeps_range_tombstones(seed: u64) -> bool {
    !is_long(seed)
        && store_config(seed).range_bytes_max == StoreConfig::recommended().range_bytes_max
        && garbage_config(seed).age == GarbageConfig::default().age
}

/// True iff a seed's batches have three keys at most.
pub(super) fn has_tiny_batches(seed: u64) -> bool {
    txn_config(seed).batch_requests <= 3
}

/// The versions of a node that acts as the previous binary.
pub const PREVIOUS_BINARY: VersionRange =
    VersionRange::new(ClusterVersion::OLDEST, ClusterVersion::OLDEST);

/// The version at which a cluster begins. Below the newest, its nodes run mixed binaries.
pub(super) fn first_version(seed: u64, is_drills: bool) -> ClusterVersion {
    match is_drills || seed.is_multiple_of(3) {
        true => PREVIOUS_BINARY.newest(),
        false => ClusterVersion::NEWEST,
    }
}

/// How a seed's cluster grows.
#[derive(Clone, Debug)]
pub struct Growth {
    /// How replicas are placed.
    pub policy: Policy,
    /// The nodes are in three zones, and have as many replicas in each as that allows.
    pub(super) has_zones: bool,
    /// The nodes have the localities of [`wan`].
    pub(super) has_regions: bool,
    /// Messages do not move clocks, whatever the seed says.
    pub(super) keeps_clocks_apart: bool,
    /// The nodes that found the cluster.
    pub founders: &'static [NodeId],
    /// Only the founder runs at first, and it keeps a watermark as a real single node does.
    pub starts_alone: bool,
    /// When a node is lost for good, from the beginning on.
    pub(super) lost_at: Option<Duration>,
    /// Snapshots are sent at a thousand bytes a second.
    pub has_slow_snapshots: bool,
    /// The number of nodes, if they are not [`ALL`]. Each then starts knowing only the founders.
    pub(super) size: Option<u64>,
    /// Replaces the seed's `StoreConfig::fan_out`.
    pub(super) fan_out: Option<usize>,
    /// Replaces the seed's transaction limits.
    pub(crate) txn: Option<Config>,
    /// Replaces the seed's store settings.
    pub store: Option<StoreConfig>,
}

/// How the cluster of this seed grows.
pub fn growth_of(seed: u64) -> Growth {
    let rng = SeedRng::stream(seed, "growth", 0);
    let policy = Policy {
        replicas: NODES.len(),
        dead_after: rng.duration_between(Duration::from_secs(5), Duration::from_secs(20)),
        moves_max: 3 + rng.below(8) as usize,
    };
    let founders = if rng.below(2) == 0 { &NODES[..1] } else { &NODES[..] };
    let lost_at = rng.duration_between(Duration::from_secs(15), Duration::from_secs(40));
    let lost_at = (rng.below(2) == 0).then_some(lost_at);
    let has_zones = rng.below(2) == 0;
    Growth {
        policy,
        has_zones,
        has_regions: false,
        keeps_clocks_apart: false,
        founders,
        starts_alone: false,
        lost_at,
        has_slow_snapshots: false,
        size: None,
        fan_out: None,
        txn: None,
        store: None,
    }
}

impl Growth {
    /// Describes a cluster of `size` nodes with the default placement policy, or without moves.
    pub fn of_size(size: u64, balances: bool) -> Growth {
        let default = Policy::default();
        Growth {
            policy: Policy { moves_max: if balances { default.moves_max } else { 0 }, ..default },
            has_zones: false,
            has_regions: false,
            keeps_clocks_apart: false,
            founders: if size < 3 { &NODES[..1] } else { &NODES[..] },
            starts_alone: false,
            lost_at: None,
            has_slow_snapshots: false,
            size: Some(size),
            fan_out: None,
            txn: None,
            store: None,
        }
    }

    /// Describes the cluster of [`wan`].
    pub fn in_regions() -> Growth {
        Growth { has_regions: true, ..Growth::of_size(wan::SIZE, true) }
    }

    /// Returns the node's locality.
    pub(super) fn locality(&self, node: NodeId) -> String {
        if self.has_regions {
            return wan::locality(node);
        }
        if self.has_zones { format!("region=r,zone=z{}", node.0 % 3) } else { String::new() }
    }
}
