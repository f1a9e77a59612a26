//! `RaftEngineLog`: the production Raft log, built on the raft-engine crate.
//!
//! - RAFT-ENGINE-1. A flush is one append and, with `sync`, one `fdatasync` for all batches and
//!   groups. It blocks its caller, while others may append for the next flush.
//! - RAFT-ENGINE-2. Entries are stored as raft-engine entries. The hard state, truncation point,
//!   durable applied index and replica ID floor use the keys `h`, `t`, `d` and `f`, each with a
//!   version byte.
//! - RAFT-ENGINE-3. Group states are loaded into memory on open. Entries are read from the files.
//! - RAFT-ENGINE-4. Entries at or below the truncation point are never returned, even if still
//!   stored.
//! - RAFT-ENGINE-5. A flush succeeds only if, after its write, the name of a pinned directory still
//!   leads to the log.
//!
//! Hazards, from the source of raft-engine 0.4.2:
//!
//! - Neither an *empty* write nor `sync()` syncs anything. To sync earlier writes, this module
//!   writes a *sentinel*: an empty entry in a hidden group.
//! - Each thread caches its last block, keyed only by file number, offset and length. Two logs in
//!   one process can collide, return each other's entries and persist them in a purge. A thread
//!   that switches logs first reads the sentinel, whose unique zero-length block evicts the cache.
//!   The sentinel is rewritten before each purge so that it is never packed into another block.
//! - Recovery does not check the entries of all batches: see `raft_engine_repair`.
//! - A gap in the entries or an append below the compacted index panics. `group::check` rejects
//!   both first.
//! - A failed fsync panics, and so does any I/O error in a forced rewrite. [`Files::guard`] reports
//!   both as failures of the disk.
//! - A file is truncated and synced before the next is created, so sealed files have no unsynced
//!   writes.
//! - `Compact` takes the first index to *keep*.
//! - A purge copies live entries out of old files. It runs concurrently with the writer, at most
//!   once per half file written, and only above the threshold. Groups with many old entries are
//!   reported for nine rounds before being copied, and should be truncated
//!   ([`RaftLog::is_in_the_way`]).
//! - A purge deletes files based on possibly unsynced writes. It therefore starts with a sync, and
//!   every flush syncs while it runs.
//! - A purge drops `Compact` and delete records but preserves `Clean`, so copied data can reappear
//!   on open. RAFT-ENGINE-4 hides truncated entries. Other deletions use `Clean` and then rewrite
//!   the surviving values.
//! - A purge may delete a file between an entry's lookup and its read. A retry finds the entry.

mod check;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use futures::future::BoxFuture;
use raft::eraftpb::Entry;
use raft_engine::internals::LogQueue;
use raft_engine::{
    Command, Config, Engine, LogBatch as Records, MessageExt, ReadableSize, RecoveryMode,
};

use super::group::{self, initial};
use super::raft_engine_files::Files;
pub use super::raft_engine_repair::missing_files;
use super::raft_engine_repair::repair;
use super::raft_engine_shrink::ShrinkPolicy;
use super::raft_engine_synced::{Queue, Synced};
use super::{GroupState, GroupWrite, LogBatch, LogCheck, LogError, RaftLog, codec};
use crate::ids::RangeId;
use crate::pinned::PinnedPath;

const HARD_STATE: &[u8] = b"h";
const TRUNCATED: &[u8] = b"t";
const DURABLE_APPLIED: &[u8] = b"d";
const REPLICA_FLOOR: &[u8] = b"f";

/// A key of the sentinel's group that keeps a file from being deleted while the log shrinks.
const PIN: &[u8] = b"p";
/// The sentinel's group ID, which no range uses.
const SENTINEL_GROUP: u64 = u64::MAX;
/// The sentinel's index, chosen so that the entry encodes to zero bytes.
const SENTINEL_INDEX: u64 = 0;

/// Numbers the logs opened by this process. See the hazard of the cache.
static OPENED: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The log of which this thread read entries last.
    static LAST_READ: Cell<u64> = const { Cell::new(0) };
}

/// A smaller active file is verified within milliseconds.
const CHECKPOINT_BYTES: u64 = 4 << 20;

/// The largest write whose buffer is used again.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// Maximum attempts to read entries that a purge may be moving.
const LOOKS: u32 = 3;

/// Tuning options.
#[derive(Clone, Debug)]
pub struct RaftEngineOptions {
    /// Target file size. A purge is considered after each half file of writes.
    pub file_bytes: u64,
    /// Old files are purged when all of them take more than this.
    pub purge_above_bytes: u64,
}

impl RaftEngineOptions {
    /// The options for a disk of this size: the log keeps 1/64 of it, between 64 MiB and 1 GiB, in
    /// 16 files.
    pub fn for_disk(total_bytes: u64) -> Self {
        let file_bytes = (total_bytes >> 30).clamp(4, 64) << 20;
        Self { file_bytes, purge_above_bytes: 16 * file_bytes }
    }

    /// The options for the disk that holds `path`, which need not exist yet.
    pub fn for_path(path: &Path) -> Self {
        let total = path.ancestors().find_map(|dir| fs2::total_space(dir).ok());
        // Some file systems report no size.
        Self::for_disk(total.filter(|total| *total > 0).unwrap_or(u64::MAX))
    }
}

/// State shared by flushes and purges. Its lock is held during each write to the append queue.
#[derive(Default)]
struct Writer {
    /// Something was written and not synced.
    is_unsynced: bool,
    is_purging: bool,
    /// Bytes appended since the log was opened.
    written: u64,
    /// Empty. It takes the place of the records that are being flushed, and so they share two buffers.
    spare: Records,
}

/// Defines the entry type for raft-engine.
struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// A Raft log on a real disk.
pub struct RaftEngineLog {
    engine: Engine<Files>,
    files: Arc<Files>,
    number: u64,
    states: RwLock<BTreeMap<RangeId, GroupState>>,
    /// Records appended since the last flush.
    appended: Mutex<Records>,
    writer: Mutex<Writer>,
    since_purge: AtomicU64,
    purge_every: u64,
    shrink_policy: Mutex<ShrinkPolicy>,
    /// Groups that the last purge reported as needing truncation.
    in_the_way: Mutex<BTreeSet<RangeId>>,
    /// Dropped last (PINNED-1).
    path: PinnedPath,
}

impl RaftEngineLog {
    /// Opens or makes the log in the directory, sized for its disk. A torn tail is cut.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, LogError> {
        Self::open_with(&path, &RaftEngineOptions::for_path(path.as_ref()))
    }

    /// Opens or makes the log in the directory. A torn tail is cut.
    pub fn open_with(
        path: impl AsRef<Path>,
        options: &RaftEngineOptions,
    ) -> Result<Self, LogError> {
        Self::open_pinned(path.as_ref().to_owned().into(), options)
    }

    /// Like [`RaftEngineLog::open_with`], for a directory that may be moved while it is open.
    pub fn open_pinned(path: PinnedPath, options: &RaftEngineOptions) -> Result<Self, LogError> {
        let dir = path.to_str();
        let dir = dir.ok_or_else(|| LogError::Io("the log's path is not valid UTF-8".into()))?;
        repair(&path)?;
        let config = Config {
            dir: dir.to_owned(),
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            target_file_size: ReadableSize(options.file_bytes),
            purge_threshold: ReadableSize(options.purge_above_bytes),
            // Recycled files could not be deleted when the log shrinks.
            enable_log_recycle: false,
            ..Config::default()
        };
        let files = Arc::new(Files::default());
        let engine = files.guard(|| Engine::open_with_file_system(config, files.clone()))??;
        let number = OPENED.fetch_add(1, Ordering::Relaxed) + 1;
        // From here on, an error drops the log, which closes the engine without a panic.
        let mut log = Self {
            engine,
            files,
            number,
            states: RwLock::default(),
            appended: Mutex::default(),
            writer: Mutex::new(Writer { is_unsynced: true, ..Writer::default() }),
            since_purge: AtomicU64::new(0),
            purge_every: options.file_bytes / 2,
            shrink_policy: Mutex::default(),
            in_the_way: Mutex::default(),
            path,
        };
        let synced = Synced::open(&log.path)?;
        log.files.synced.get_or_init(|| synced);
        let mut states = BTreeMap::new();
        for number in log.engine.raft_groups() {
            let range = RangeId(number);
            if number != SENTINEL_GROUP
                && let Some(state) = load(&log.engine, range)?
            {
                states.insert(range, state);
            }
        }
        log.states = RwLock::new(states);
        let mut records = sentinel()?;
        log.files.guard(|| log.engine.write(&mut records, false))??;
        Ok(log)
    }

    fn flush_now(&self, sync: bool) -> Result<(), LogError> {
        let writer = &mut *self.writer();
        // A failed flush may have taken this caller's records, so even an empty one must fail.
        self.files.check()?;
        let sync = sync || writer.is_purging;
        let records = &mut writer.spare;
        debug_assert!(records.is_empty(), "a write that succeeds takes all records");
        std::mem::swap(records, &mut self.appended.lock().expect("lock poisoned"));
        if records.is_empty() {
            if !sync || !writer.is_unsynced {
                return Ok(());
            }
            *records = sentinel()?;
        }
        let written = self.files.guard(|| self.engine.write(records, sync))?;
        let written = written.inspect_err(|error| self.files.stop(error))?;
        // A bulk load must not leave a large buffer behind.
        if written > SPARE_BYTES_MAX {
            *records = Records::default();
        }
        writer.is_unsynced = !sync;
        writer.written += written as u64;
        self.since_purge.fetch_add(written as u64, Ordering::Relaxed);
        Ok(())
    }

    fn purge_now(&self) -> Result<(), LogError> {
        let dir = Path::new(self.engine.path());
        let written = self.writer().written;
        let mut policy = self.shrink_policy.lock().expect("no purge follows a panic");
        if policy.is_due(dir, written) {
            // The scrub deals with a damaged entry, on which the copying would panic.
            if self.unreadable()?.is_empty() {
                self.shrink()?;
            }
            policy.note_shrunk(dir);
        }
        if self.since_purge.load(Ordering::Relaxed) < self.purge_every {
            return Ok(());
        }
        self.since_purge.store(0, Ordering::Relaxed);
        let mut writer = self.writer();
        let mut records = sentinel()?;
        self.files.guard(|| self.engine.write(&mut records, true))??;
        writer.is_unsynced = false;
        writer.is_purging = true;
        drop(writer);
        self.claim_cache()?;
        let laggards = self.files.guard(|| self.engine.purge_expired_files())??;
        self.writer().is_purging = false;
        *self.in_the_way() = laggards.into_iter().map(RangeId).collect();
        Ok(())
    }

    /// Starts a new file if the active one is large, because opening the log verifies all of it.
    /// For a node that has stopped.
    pub fn checkpoint(&self) -> Result<(), LogError> {
        let dir = Path::new(self.engine.path());
        let bytes = Synced::read(dir, Queue::Append).map_or(0, |synced| synced.offset);
        // raft-engine panics if it has no space for the new file.
        let has_room = fs2::available_space(dir).is_ok_and(|free| free > 4 * CHECKPOINT_BYTES);
        match bytes > CHECKPOINT_BYTES && has_room {
            true => self.seal(&mut self.writer()),
            false => Ok(()),
        }
    }

    /// Seals the active file, and keeps its successor from being deleted.
    fn seal(&self, writer: &mut Writer) -> Result<(), LogError> {
        // Step 1 only seals the active file and copies the `Clean` records.
        self.files
            .guard(|| self.engine.purge_manager().must_rewrite_append_queue(None, Some(1)))?;
        let mut records = sentinel()?;
        records.put(SENTINEL_GROUP, PIN.to_vec(), Vec::new())?;
        self.files.guard(|| self.engine.write(&mut records, true))??;
        writer.is_unsynced = false;
        Ok(())
    }

    /// Copies all live records to the rewrite queue and deletes the files that held them.
    fn shrink(&self) -> Result<(), LogError> {
        let purger = self.engine.purge_manager();
        let mut writer = self.writer();
        let sealed = self.engine.file_span(LogQueue::Append).1;
        self.seal(&mut writer)?;
        writer.is_purging = true;
        drop(writer);
        self.claim_cache()?;
        self.files.guard(|| purger.must_rewrite_append_queue(Some(sealed), None))?;
        // This drops the `Clean` records, so the files that they apply to must stay deleted.
        sync_dir(Path::new(self.engine.path()))?;
        self.files.guard(|| purger.must_rewrite_rewrite_queue())?;
        sync_dir(Path::new(self.engine.path()))?;
        self.writer().is_purging = false;
        Ok(())
    }

    /// Adds a validated write to `records` and returns the resulting state.
    fn add(
        &self,
        records: &mut Records,
        range: RangeId,
        before: Option<GroupState>,
        write: &GroupWrite,
    ) -> Result<Option<GroupState>, LogError> {
        let known = before.is_some();
        if write.remove {
            return self.add_removal(records, range, before, write);
        }
        let mut state = before.unwrap_or_else(initial);
        let truncated_before = state.truncated;
        if let Some(reset) = write.reset {
            records.add_command(range.0, Command::Clean);
            let hard_state = codec::encode_hard_state(&state.hard_state)?;
            records.put(range.0, HARD_STATE.to_vec(), hard_state)?;
            for (key, number) in
                [(DURABLE_APPLIED, state.durable_applied), (REPLICA_FLOOR, state.replica_floor)]
            {
                records.put(range.0, key.to_vec(), codec::encode_numbers(&[number]))?;
            }
            state.truncated = reset;
            state.last_index = reset.0;
        }
        if let Some(last) = write.entries.last() {
            records.add_entries::<Entries>(range.0, &write.entries)?;
            state.last_index = last.index;
        }
        if let Some(hard_state) = &write.hard_state {
            records.put(range.0, HARD_STATE.to_vec(), codec::encode_hard_state(hard_state)?)?;
            state.hard_state = hard_state.clone();
        }
        if let Some(durable) = write.durable_applied {
            records.put(range.0, DURABLE_APPLIED.to_vec(), codec::encode_numbers(&[durable]))?;
            state.durable_applied = durable;
        }
        if let Some(floor) = write.replica_floor {
            records.put(range.0, REPLICA_FLOOR.to_vec(), codec::encode_numbers(&[floor]))?;
            state.replica_floor = floor;
        }
        if let Some(to) = write.truncate_to.filter(|to| *to > state.truncated.0) {
            let written = write.entries.iter().find(|entry| entry.index == to);
            let term = match write.truncated_term.or(written.map(|entry| entry.term)) {
                Some(term) => term,
                None => self.term(range, to)?,
            };
            records.add_command(range.0, Command::Compact { index: to + 1 });
            state.truncated = (to, term);
            self.in_the_way().remove(&range);
        }
        // Also written for new groups, so that entries always have a truncation point.
        if !known || write.reset.is_some() || state.truncated != truncated_before {
            let (index, term) = state.truncated;
            records.put(range.0, TRUNCATED.to_vec(), codec::encode_numbers(&[index, term]))?;
        }
        Ok(Some(state))
    }

    /// Adds a group removal to `records` and returns the surviving state.
    fn add_removal(
        &self,
        records: &mut Records,
        range: RangeId,
        before: Option<GroupState>,
        write: &GroupWrite,
    ) -> Result<Option<GroupState>, LogError> {
        if before.is_some() {
            records.add_command(range.0, Command::Clean);
        }
        let Some(state) = group::removed(before.as_ref(), write) else { return Ok(None) };
        let (index, term) = state.truncated;
        records.put(range.0, TRUNCATED.to_vec(), codec::encode_numbers(&[index, term]))?;
        let floor = codec::encode_numbers(&[state.replica_floor]);
        records.put(range.0, REPLICA_FLOOR.to_vec(), floor)?;
        Ok(Some(state))
    }

    /// Evicts another log's block from this thread's cache. Call this before reading entries.
    fn claim_cache(&self) -> Result<(), LogError> {
        if LAST_READ.get() != self.number {
            let read = || self.engine.get_entry::<Entries>(SENTINEL_GROUP, SENTINEL_INDEX);
            if !matches!(read(), Ok(Some(_))) {
                // Another thread is replacing the sentinel.
                let _writer = self.writer();
                read()?.ok_or_else(|| LogError::Corrupt("the marker is gone".into()))?;
            }
            LAST_READ.set(self.number);
        }
        Ok(())
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().expect("no write follows a panic")
    }

    fn in_the_way(&self) -> MutexGuard<'_, BTreeSet<RangeId>> {
        self.in_the_way.lock().expect("lock poisoned")
    }
}

#[expect(clippy::disallowed_methods, reason = "this syncs the real log's directory")]
fn sync_dir(dir: &Path) -> std::io::Result<()> {
    std::fs::File::open(dir)?.sync_all()
}

/// Repeats a read whose file a concurrent purge may have deleted.
fn read_beside_purge<T>(read: impl Fn() -> raft_engine::Result<T>) -> Result<T, LogError> {
    for _ in 1..LOOKS {
        match read() {
            Err(raft_engine::Error::Corruption(_)) => {}
            result => return Ok(result?),
        }
    }
    Ok(read()?)
}

/// A batch with the sentinel alone, in the place of the former one.
fn sentinel() -> Result<Records, LogError> {
    let mut records = Records::default();
    records.add_command(SENTINEL_GROUP, Command::Compact { index: SENTINEL_INDEX + 1 });
    records.add_entries::<Entries>(SENTINEL_GROUP, &[Entry::default()])?;
    Ok(records)
}

/// Loads a group's state. Returns `None` if only remnants exist.
fn load(engine: &Engine<Files>, range: RangeId) -> Result<Option<GroupState>, LogError> {
    let Some(truncated) = engine.get(range.0, TRUNCATED) else {
        return match engine.last_index(range.0) {
            Some(_) => {
                Err(LogError::Corrupt(format!("{range} has entries and no truncation point")))
            }
            None => Ok(None),
        };
    };
    let [index, term] = codec::decode_numbers(truncated)?;
    let durable =
        engine.get(range.0, DURABLE_APPLIED).map(codec::decode_numbers::<1>).transpose()?;
    let floor = engine.get(range.0, REPLICA_FLOOR).map(codec::decode_numbers::<1>).transpose()?;
    let hard_state = engine.get(range.0, HARD_STATE).map(codec::decode_hard_state).transpose()?;
    if engine.first_index(range.0).is_some_and(|first| first > index + 1) {
        return Err(LogError::Corrupt(format!("{range} has no entry {}", index + 1)));
    }
    Ok(Some(GroupState {
        hard_state: hard_state.unwrap_or_default(),
        truncated: (index, term),
        last_index: engine.last_index(range.0).unwrap_or(0).max(index),
        durable_applied: durable.map_or(0, |[durable]| durable),
        replica_floor: floor.map_or(0, |[floor]| floor),
    }))
}

impl Drop for RaftEngineLog {
    fn drop(&mut self) {
        self.files.close();
    }
}

impl RaftLog for RaftEngineLog {
    fn groups(&self) -> Vec<RangeId> {
        self.states.read().expect("lock poisoned").keys().copied().collect()
    }

    fn state(&self, range: RangeId) -> Result<Option<GroupState>, LogError> {
        Ok(self.states.read().expect("lock poisoned").get(&range).cloned())
    }

    fn entries(
        &self,
        range: RangeId,
        low: u64,
        high: u64,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, LogError> {
        if low >= high {
            return Ok(Vec::new());
        }
        let state = self.state(range)?.ok_or(LogError::NoEntry { range, index: low })?;
        if low <= state.truncated.0 {
            return Err(LogError::NoEntry { range, index: low });
        }
        if high > state.last_index + 1 {
            return Err(LogError::NoEntry { range, index: low.max(state.last_index + 1) });
        }
        self.claim_cache()?;
        let bound = Some(usize::try_from(max_bytes).unwrap_or(usize::MAX));
        read_beside_purge(|| {
            let mut found = Vec::new();
            self.engine.fetch_entries_to::<Entries>(range.0, low, high, bound, &mut found)?;
            Ok(found)
        })
    }

    fn term(&self, range: RangeId, index: u64) -> Result<u64, LogError> {
        let missing = LogError::NoEntry { range, index };
        match self.state(range)? {
            Some(state) if state.truncated.0 == index => Ok(state.truncated.1),
            Some(state) if state.truncated.0 < index && index <= state.last_index => {
                self.claim_cache()?;
                let entry = read_beside_purge(|| self.engine.get_entry::<Entries>(range.0, index))?;
                Ok(entry.ok_or(missing)?.term)
            }
            _ => Err(missing),
        }
    }

    fn is_in_the_way(&self, range: RangeId) -> bool {
        self.in_the_way().contains(&range)
    }

    fn purge(&self) -> Result<(), LogError> {
        self.files.check()?;
        self.purge_now()
    }

    fn check(&self) -> Result<LogCheck, LogError> {
        self.check_files()
    }

    fn rewrite(&self) -> Result<(), LogError> {
        self.rewrite_files()
    }

    fn append(&self, batch: LogBatch) -> Result<(), LogError> {
        for (range, write) in &batch.groups {
            group::check(*range, self.state(*range)?.as_ref(), write)?;
        }
        let mut records = self.appended.lock().expect("lock poisoned");
        for (range, write) in &batch.groups {
            let after = self.add(&mut records, *range, self.state(*range)?, write)?;
            let mut states = self.states.write().expect("lock poisoned");
            match after {
                Some(state) => states.insert(*range, state),
                None => states.remove(range),
            };
        }
        Ok(())
    }

    fn flush(&self, sync: bool) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            let flushed = self.flush_now(sync);
            // A deleted directory also explains a failed write (RAFT-ENGINE-5).
            self.path.check()?;
            flushed
        })
    }
}

impl From<raft_engine::Error> for LogError {
    fn from(error: raft_engine::Error) -> Self {
        match error {
            raft_engine::Error::Corruption(what) => LogError::Corrupt(what),
            raft_engine::Error::Io(error) => error.into(),
            // The entry passed its checksum but is not in this log's format.
            raft_engine::Error::Codec(error) => LogError::Corrupt(error.to_string()),
            other => LogError::Io(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scrub's flush can take the records that the log's writer is about to flush.
    #[test]
    fn no_flush_succeeds_after_another_has_lost_records() {
        let dir = tempfile::tempdir().unwrap();
        let log = RaftEngineLog::open(dir.path()).unwrap();
        log.flush_now(true).unwrap();
        let write = GroupWrite { replica_floor: Some(1), ..GroupWrite::default() };
        log.append(LogBatch { groups: vec![(RangeId(1), write)] }).unwrap();
        log.files.refuse_next_write();
        assert!(log.flush_now(true).is_err());
        assert!(log.flush_now(true).is_err());
    }
}
