//! Fail-stop wrappers for the engine and log. Any I/O error stops the store, even if the caller
//! ignores it. They also track running writes for [`crate::store::stall`].
//!
//! A replica that cannot read its data must lose the lease, so that a healthy one takes over.

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use raft::eraftpb::Entry;

use crate::engine::{
    DiskSpace, Engine, EngineBatch, EngineError, EngineIter, EngineSnapshot, EngineStats,
    FoundValue, Visit,
};
use crate::ids::RangeId;
use crate::log::{GroupState, LogBatch, LogError, RaftLog};
use crate::store::shared::{DiskOperation, Shared, SharedRef};

/// An engine whose errors stop the store.
pub(crate) struct FailStopEngine {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) shared: SharedRef,
}

struct FailStopSnapshot {
    snapshot: Arc<dyn EngineSnapshot>,
    /// Weak to avoid a cycle: the store holds snapshots ([`crate::store::shared::Shared::views`]).
    shared: Weak<Shared>,
}

impl FailStopSnapshot {
    fn watch<T>(&self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        result.inspect_err(|error| {
            if let Some(shared) = self.shared.upgrade() {
                shared.fail(error.into());
            }
        })
    }
}

/// A log whose errors stop the store, except for missing entries, which Raft may request.
pub(crate) struct FailStopLog {
    pub(crate) log: Arc<dyn RaftLog>,
    pub(crate) shared: SharedRef,
}

fn watch<T>(shared: &SharedRef, result: Result<T, EngineError>) -> Result<T, EngineError> {
    result.inspect_err(|error| shared.fail(error.into()))
}

fn watch_log<T>(shared: &SharedRef, result: Result<T, LogError>) -> Result<T, LogError> {
    result.inspect_err(|error| {
        if !matches!(error, LogError::NoEntry { .. }) {
            shared.fail(error.into());
        }
    })
}

impl Engine for FailStopEngine {
    fn backlog(&self) -> Option<BoxFuture<'_, ()>> {
        let backlog = self.engine.backlog()?;
        let wait = async move {
            let _busy = self.shared.disk.begin(DiskOperation::Apply);
            backlog.await;
        };
        Some(wait.boxed())
    }

    fn apply(&self, batch: EngineBatch) -> Result<(), EngineError> {
        let _busy = self.shared.disk.begin(DiskOperation::Apply);
        watch(&self.shared, self.engine.apply(batch))
    }

    fn snapshot(&self) -> Arc<dyn EngineSnapshot> {
        let snapshot = self.engine.snapshot();
        Arc::new(FailStopSnapshot { snapshot, shared: Arc::downgrade(&self.shared) })
    }

    fn is_congested(&self) -> bool {
        self.engine.is_congested()
    }

    fn stats(&self) -> EngineStats {
        self.engine.stats()
    }

    fn space(&self) -> Option<DiskSpace> {
        self.engine.space()
    }

    fn reclaim(&self, begins: bool) -> Result<bool, EngineError> {
        watch(&self.shared, self.engine.reclaim(begins))
    }

    fn sync(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        let sync = self.engine.sync();
        let watched = async move {
            let _busy = self.shared.disk.begin(DiskOperation::Sync);
            watch(&self.shared, sync.await)
        };
        watched.boxed()
    }
}

impl EngineSnapshot for FailStopSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.watch(self.snapshot.get(key))
    }

    fn get_each(&self, keys: &[&[u8]], found: &mut FoundValue<'_>) -> Result<(), EngineError> {
        self.watch(self.snapshot.get_each(keys, found))
    }

    fn scan(&self, range: Range<Bytes>) -> EngineIter<'_> {
        Box::new(self.snapshot.scan(range).map(|entry| self.watch(entry)))
    }

    fn scan_reverse(&self, range: Range<Bytes>) -> EngineIter<'_> {
        Box::new(self.snapshot.scan_reverse(range).map(|entry| self.watch(entry)))
    }

    fn visit(
        &self,
        range: Range<Bytes>,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        self.watch(self.snapshot.visit(range, reverse, visit))
    }
}

impl RaftLog for FailStopLog {
    fn groups(&self) -> Vec<RangeId> {
        self.log.groups()
    }

    fn state(&self, range: RangeId) -> Result<Option<GroupState>, LogError> {
        watch_log(&self.shared, self.log.state(range))
    }

    fn entries(
        &self,
        range: RangeId,
        low: u64,
        high: u64,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, LogError> {
        watch_log(&self.shared, self.log.entries(range, low, high, max_bytes))
    }

    fn term(&self, range: RangeId, index: u64) -> Result<u64, LogError> {
        watch_log(&self.shared, self.log.term(range, index))
    }

    fn is_in_the_way(&self, range: RangeId) -> bool {
        self.log.is_in_the_way(range)
    }

    fn purge(&self) -> Result<(), LogError> {
        watch_log(&self.shared, self.log.purge())
    }

    fn append(&self, batch: LogBatch) -> Result<(), LogError> {
        watch_log(&self.shared, self.log.append(batch))
    }

    fn flush(&self, sync: bool) -> BoxFuture<'_, Result<(), LogError>> {
        let flush = self.log.flush(sync);
        let watched = async move {
            let _busy = self.shared.disk.begin(DiskOperation::Log);
            watch_log(&self.shared, flush.await)
        };
        watched.boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;
    use crate::failure::FailureKind;
    use crate::sim::disk::SimDisk;
    use crate::sim::engine::SimEngine;
    use crate::sim::log::SimLog;

    fn watched(disk: &Arc<SimDisk>) -> (SharedRef, FailStopEngine) {
        let shared = SharedRef::new(Shared::default());
        let engine = Arc::new(SimEngine::open(disk.clone()).unwrap());
        let watched = FailStopEngine { engine, shared: shared.clone() };
        let mut batch = EngineBatch::default();
        batch.put(Bytes::from_static(b"k"), Bytes::from_static(b"v"));
        watched.apply(batch).unwrap();
        (shared, watched)
    }

    fn kind(shared: &SharedRef) -> Option<FailureKind> {
        shared.failure.get().map(|failure| failure.kind)
    }

    /// One read of a snapshot; true iff it failed.
    type Read = fn(&dyn EngineSnapshot, Range<Bytes>) -> bool;

    #[test]
    fn a_read_that_fails_its_checksum_stops_the_store() {
        let reads: [Read; 4] = [
            |snapshot, _| snapshot.get(b"k").is_err(),
            |snapshot, all| snapshot.scan(all).any(|entry| entry.is_err()),
            |snapshot, all| snapshot.scan_reverse(all).any(|entry| entry.is_err()),
            |snapshot, all| {
                snapshot.visit(all, false, &mut |_, _| Ok(ControlFlow::Continue(()))).is_err()
            },
        ];
        for read in reads {
            let disk = SimDisk::new();
            let (shared, engine) = watched(&disk);
            let snapshot = engine.snapshot();
            let all = || Bytes::from_static(b"a")..Bytes::from_static(b"z");
            assert!(!read(&*snapshot, all()));
            assert_eq!(kind(&shared), None);
            disk.set_rotten(true);
            assert!(read(&*snapshot, all()));
            assert_eq!(kind(&shared), Some(FailureKind::Damaged));
        }
    }

    /// A reference cycle would leak the store of a node that stops during a consistency check.
    #[test]
    fn retained_view_does_not_keep_the_store_alive() {
        let disk = SimDisk::new();
        let (shared, engine) = watched(&disk);
        shared.views().keep(RangeId(1), 1, engine.snapshot(), Duration::ZERO);
        drop((shared, engine));
        assert_eq!(Arc::strong_count(&disk), 1);
    }

    #[test]
    fn full_disk_stops_the_store_and_the_first_failure_is_reported() {
        let disk = SimDisk::new();
        let (shared, engine) = watched(&disk);
        disk.set_full(true);
        let mut batch = EngineBatch::default();
        batch.put(Bytes::from_static(b"k"), Bytes::from_static(b"w"));
        assert!(engine.apply(batch).is_err());
        assert_eq!(kind(&shared), Some(FailureKind::DiskFull));
        shared.fail(crate::failure::Failure::new(FailureKind::Bug, "later"));
        let failure = shared.failure.get().unwrap();
        assert_eq!((failure.kind, failure.sqlstate()), (FailureKind::DiskFull, "53100"));
        assert!(failure.what.contains("No space left on device"), "{failure}");
    }

    #[test]
    fn a_log_that_fails_stops_the_store_and_a_missing_entry_does_not() {
        let disk = SimDisk::new();
        let shared = SharedRef::new(Shared::default());
        let log = Arc::new(SimLog::open(disk.clone(), false).unwrap());
        let watched = FailStopLog { log, shared: shared.clone() };
        assert!(watched.entries(RangeId(1), 11, 12, u64::MAX).is_err());
        assert_eq!(kind(&shared), None);
        disk.set_failing(Some(Arc::new(|_, _| true)));
        let write = crate::log::GroupWrite { durable_applied: Some(10), ..Default::default() };
        let batch = LogBatch { groups: vec![(RangeId(1), write)] };
        assert!(watched.write(batch, true).now_or_never().expect("no latency").is_err());
        assert_eq!(kind(&shared), Some(FailureKind::Disk));
    }
}
