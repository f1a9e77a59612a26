//! The store settings that can change while a node runs.

use std::time::Duration;

/// When a range with too many requests is split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadSplit {
    /// Only if its leaseholder is short of CPU, another node could serve one half, and almost no
    /// request spans both, because a transaction across ranges loses its one-phase commit.
    Auto,
    /// Whenever a key divides the load.
    Always,
}

/// Values that replace those of the node's configuration.
#[derive(Clone, Copy, Debug, Default)]
pub struct Overrides {
    /// When busy ranges are split.
    pub load_split: Option<LoadSplit>,
    /// Requests per second above which a range is busy. Zero disables splitting by load.
    pub range_requests_max: Option<u64>,
    /// How fast a snapshot is sent.
    pub snapshot_bytes_per_second: Option<u64>,
    /// The silence after which a node's replicas are rebuilt elsewhere.
    pub dead_after: Option<Duration>,
    /// The period of the scrub. Zero disables it.
    pub check_interval: Option<Duration>,
}
