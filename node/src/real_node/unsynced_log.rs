//! The Raft log of `--unsafe-no-fsync`.
//!
//! A flush still hands its batches to the operating system, so they survive the process. The log
//! syncs again once the node has a peer, because a member that forgets entries or votes can make
//! the other members lose data too.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use kv::ids::RangeId;
use kv::log::{GroupState, LogBatch, LogCheck, LogError, RaftLog};
use raft::eraftpb::Entry;

use crate::transport::RealTransport;

/// A log that ignores requests to sync while its node has no peers.
pub(crate) struct UnsyncedLog {
    pub(crate) log: Arc<dyn RaftLog>,
    pub(crate) transport: Weak<RealTransport>,
}

impl RaftLog for UnsyncedLog {
    fn flush(&self, sync: bool) -> BoxFuture<'_, Result<(), LogError>> {
        self.log.flush(sync && self.transport.upgrade().is_none_or(|found| found.has_peers()))
    }

    fn groups(&self) -> Vec<RangeId> {
        self.log.groups()
    }

    fn state(&self, range: RangeId) -> Result<Option<GroupState>, LogError> {
        self.log.state(range)
    }

    fn entries(
        &self,
        range: RangeId,
        low: u64,
        high: u64,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, LogError> {
        self.log.entries(range, low, high, max_bytes)
    }

    fn term(&self, range: RangeId, index: u64) -> Result<u64, LogError> {
        self.log.term(range, index)
    }

    fn is_in_the_way(&self, range: RangeId) -> bool {
        self.log.is_in_the_way(range)
    }

    fn purge(&self) -> Result<(), LogError> {
        self.log.purge()
    }

    fn check(&self) -> Result<LogCheck, LogError> {
        self.log.check()
    }

    fn rewrite(&self) -> Result<(), LogError> {
        self.log.rewrite()
    }

    fn append(&self, batch: LogBatch) -> Result<(), LogError> {
        self.log.append(batch)
    }
}
