//! Fail-stop wrappers for the engine and log. Any I/O error stops the store, even if the caller
//! ignores it, so that other replicas take over. They also track running writes for
//! [`crate::store::stall`].
//!
//! The exceptions are a damaged block of the engine ([`crate::store::damage`]), and a damaged log entry
//! that is already applied (LOG-REPAIR-1).

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use raft::eraftpb::Entry;

use crate::engine::{
    DiskSpace, Engine, EngineBatch, EngineError, EngineSnapshot, EngineStats, FileCheck,
    FileChoice, RepeatableRead,
};
use crate::ids::RangeId;
use crate::log::{GroupState, LogBatch, LogCheck, LogError, RaftLog};
use crate::mutant::Mutant;
use crate::store::damage;
use crate::store::mirror::Mirror;
use crate::store::readable::ReadableSnapshot;
use crate::store::shared::{DiskOperation, SharedRef};

/// Attempts at a read that keeps failing although no file has damage.
const FRUITLESS_MAX: usize = 3;

/// An engine whose errors stop the store, and whose damaged files are repaired.
pub struct FailStopEngine {
    engine: Arc<dyn Engine>,
    shared: SharedRef,
    mutant: Option<Mutant>,
    mirror: Mutex<Mirror>,
    /// Shared by writers until the mirror has their changes. Restoring from it is exclusive.
    writing: RwLock<()>,
}

impl FailStopEngine {
    /// Loads the lost spans and the mirror.
    pub(super) fn open(
        engine: Arc<dyn Engine>,
        shared: SharedRef,
        mutant: Option<Mutant>,
    ) -> Result<Self, EngineError> {
        let view = engine.snapshot();
        let mirror = Mirror::load(&*view)
            .map_err(|error| if error.is_confined() { damage::metadata_lost() } else { error })?;
        let lost = damage::load(&*view)?;
        let engine = FailStopEngine {
            engine,
            shared,
            mutant,
            mirror: Mutex::new(mirror),
            writing: RwLock::default(),
        };
        if !lost.is_empty() && !engine.mutation(Mutant::DamageForgotten) {
            engine.shared.damage.grow_to(lost);
        }
        Ok(engine)
    }

    fn mutation(&self, mutant: Mutant) -> bool {
        let is_selected = self.mutant == Some(mutant);
        if is_selected {
            crate::mutant::note_reached();
        }
        is_selected
    }

    fn mirror(&self) -> MutexGuard<'_, Mirror> {
        self.mirror.lock().expect("lock poisoned")
    }

    /// Checks and repairs one file. An error has stopped the store.
    pub fn check(&self, choice: FileChoice) -> Result<Option<FileCheck>, EngineError> {
        let checked = self.check_and_record(choice).and_then(|checked| {
            self.restore_metadata()?;
            Ok(checked)
        });
        checked.inspect_err(|error| self.shared.fail(error.into()))
    }

    fn check_and_record(&self, choice: FileChoice) -> Result<Option<FileCheck>, EngineError> {
        let state = &self.shared.damage;
        let mut changing = None;
        let checked = self.engine.check_file(choice, &mut |blocks: &[Range<Bytes>]| {
            changing = Some(state.changing());
            let mut lost = state.lost().entries.clone();
            let mut batch = EngineBatch::default();
            blocks.iter().for_each(|block| damage::add_block(&mut lost, block));
            damage::save(&lost, &mut batch);
            state.grow_to(lost);
            Ok(batch)
        })?;
        if let Some(FileCheck { damage: Some(what), is_unrepaired, .. }) = &checked {
            let rest = if *is_unrepaired { "; some damage remains" } else { "" };
            state.note(format!("{what}{rest}"));
            let is_repaired = !is_unrepaired && changing.is_none();
            state.repaired.fetch_add(is_repaired.into(), Ordering::Relaxed);
            self.shared.wake.notify_one();
        }
        Ok(checked)
    }

    /// Writes lost metadata again from the mirror.
    fn restore_metadata(&self) -> Result<(), EngineError> {
        let state = &self.shared.damage;
        let mut fruitless = 0;
        while damage::has_metadata(&state.lost().entries) {
            let changing = state.changing();
            let writing = self.writing.write().expect("lock poisoned");
            let mut lost = state.lost().entries.clone();
            let restored = self.mirror().restore(&*self.engine.snapshot(), &lost);
            if let Err(error @ EngineError::Unreadable(_)) = restored {
                drop((writing, changing));
                self.repair_suspect(error, &mut fruitless, Self::check_and_record)?;
                continue;
            }
            let mut batch = restored?;
            damage::metadata().iter().for_each(|span| lost.remove(span));
            damage::save(&lost, &mut batch);
            self.engine.apply(batch)?;
            state.shrink_to(lost);
            state.repaired.fetch_add(1, Ordering::Relaxed);
            self.shared.sync_due.notify_one();
        }
        Ok(())
    }

    /// Checks suspect files until one is repaired. Fails with `error` once that has too often found
    /// nothing.
    fn repair_suspect(
        &self,
        error: EngineError,
        fruitless: &mut usize,
        check: fn(&Self, FileChoice) -> Result<Option<FileCheck>, EngineError>,
    ) -> Result<(), EngineError> {
        let found = self.shared.damage.found.load(Ordering::Relaxed);
        while check(self, FileChoice::Suspect)?.is_some_and(|file| file.damage.is_none()) {}
        // Another thread may have made the repair.
        *fruitless += usize::from(self.shared.damage.found.load(Ordering::Relaxed) == found);
        match error {
            _ if *fruitless < FRUITLESS_MAX => Ok(()),
            EngineError::Unreadable(what) => Err(EngineError::Corrupt(what)),
            error => Err(error),
        }
    }

    /// Repeats an operation that reads the engine until no damaged block is in its way.
    fn retry_after_repair(
        &self,
        mut run: impl FnMut() -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut fruitless = 0;
        loop {
            match run() {
                Err(error @ EngineError::Unreadable(_)) => {
                    watch(&self.shared, self.repair_suspect(error, &mut fruitless, Self::check))?;
                }
                result => return watch(&self.shared, result),
            }
        }
    }

    fn write(&self, batch: EngineBatch) -> Result<(), EngineError> {
        let _busy = self.shared.disk.begin(DiskOperation::Apply);
        let _writing = self.writing.read().expect("lock poisoned");
        let changes = Mirror::changes(&batch);
        self.engine.apply(batch)?;
        self.mirror().apply(changes);
        Ok(())
    }
}

/// A log whose errors stop the store, except for missing entries, which Raft may request.
pub(crate) struct FailStopLog {
    pub(crate) log: Arc<dyn RaftLog>,
    pub(crate) shared: SharedRef,
}

fn watch<T>(shared: &SharedRef, result: Result<T, EngineError>) -> Result<T, EngineError> {
    result.inspect_err(|error| shared.read_failed(error))
}

fn watch_log<T>(shared: &SharedRef, result: Result<T, LogError>) -> Result<T, LogError> {
    result.inspect_err(|error| {
        if !matches!(error, LogError::NoEntry { .. }) {
            shared.fail(error.into());
        }
    })
}

impl FailStopLog {
    /// Watches a read that begins at `index`. Damage to an applied entry only starts a repair
    /// (LOG-REPAIR-1).
    fn watch_read<T>(
        &self,
        (range, index): (RangeId, u64),
        result: Result<T, LogError>,
    ) -> Result<T, LogError> {
        let is_applied =
            || self.shared.published(range).is_some_and(|it| it.applied_index >= index);
        if matches!(result, Err(LogError::Corrupt(_))) && is_applied() {
            self.shared.scrub.is_log_suspect.store(true, Ordering::Relaxed);
            self.shared.scrub.due.notify_one();
            return result;
        }
        watch_log(&self.shared, result)
    }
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
        match batch.reads() {
            true => self.retry_after_repair(|| self.write(batch.clone())),
            false => watch(&self.shared, self.write(batch)),
        }
    }

    fn snapshot(&self) -> Arc<dyn EngineSnapshot> {
        let is_blind = self.mutant == Some(Mutant::DamageServed)
            && !self.shared.damage.lost().entries.is_empty()
            && self.mutation(Mutant::DamageServed);
        Arc::new(ReadableSnapshot::new(&self.shared, is_blind, || self.engine.snapshot()))
    }

    fn read_through(&self, read: &mut RepeatableRead<'_>) -> Result<(), EngineError> {
        self.retry_after_repair(|| {
            loop {
                // No block is discarded during the read, and no metadata awaits its restoration.
                let changing = self.shared.damage.changing();
                if !damage::has_metadata(&self.shared.damage.lost().entries) {
                    return read(&*self.engine.snapshot());
                }
                drop(changing);
                self.restore_metadata()?;
            }
        })
    }

    fn load(&self, batch: EngineBatch, is_last: bool) -> Result<(), EngineError> {
        let _busy = self.shared.disk.begin(DiskOperation::Apply);
        watch(&self.shared, self.engine.load(batch, is_last))
    }

    fn is_congested(&self) -> bool {
        self.engine.is_congested()
    }

    fn write_rate(&self) -> Option<u64> {
        self.engine.write_rate()
    }

    fn progress(&self) -> u64 {
        self.engine.progress()
    }

    fn may_pause(&self) -> bool {
        self.engine.may_pause()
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
        self.watch_read((range, low), self.log.entries(range, low, high, max_bytes))
    }

    fn term(&self, range: RangeId, index: u64) -> Result<u64, LogError> {
        self.watch_read((range, index), self.log.term(range, index))
    }

    fn is_in_the_way(&self, range: RangeId) -> bool {
        self.log.is_in_the_way(range)
    }

    fn purge(&self) -> Result<(), LogError> {
        watch_log(&self.shared, self.log.purge())
    }

    fn check(&self) -> Result<LogCheck, LogError> {
        watch_log(&self.shared, self.log.check())
    }

    fn rewrite(&self) -> Result<(), LogError> {
        watch_log(&self.shared, self.log.rewrite())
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
    use crate::store::shared::Shared;

    fn watched(disk: &Arc<SimDisk>) -> (SharedRef, FailStopEngine) {
        let shared = SharedRef::new(Shared::default());
        let engine = Arc::new(SimEngine::open(disk.clone()).unwrap());
        let watched = FailStopEngine::open(engine, shared.clone(), None);
        let watched = watched.unwrap();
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
    fn a_read_of_a_corrupt_engine_stops_the_store() {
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
