//! txn-testing: an in-memory cluster for tests. The product does not depend on this crate.

// `txn` also compiles `cluster` into its tests of thread interleavings, where `crate::sync` has
// mutexes that switch threads.
use std::sync;

mod cluster;
mod watched;

pub use cluster::{
    CrashableScope, FaultTrigger, LocalCluster, MAX_OFFSET, ProposalFault, START_MS, SendFault,
    TestEngine, TestRng, Work, paused_time,
};
